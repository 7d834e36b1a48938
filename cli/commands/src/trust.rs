//! The commands `tenon tokens` and `tenon certificates`, which manage access to a cluster.

use tenon_client::Client;
use tenon_process::exit::{Exit, Failure};
use tenon_process::terminal;
use tenon_proto::control::v1::{
    CreateJoinTokenRequest, CreateTokenRequest, ListCertificatesRequest, ListTokensRequest,
    RevokeCertificateRequest, RevokeTokenRequest, RoleGrant, TokenInfo,
};

use crate::args::{CertificatesCommand, TokensCommand, TokensCreateArgs};
use crate::grants::{format_grants, role_grant};
use crate::output::{format_table, print_output};
use crate::remote::{needs_cluster, with_cluster};
use crate::times::format_minute;

/// Executes a subcommand of `tenon tokens`.
pub fn tokens(command: &TokensCommand, server: Option<&str>) -> Result<Exit, Failure> {
    let server = server.ok_or_else(|| needs_cluster("tokens"))?;
    with_cluster(server, async |remote| {
        let client = &remote.client;
        match command {
            TokensCommand::Create(args) => create_token(client, args).await?,
            TokensCommand::Join(args) => {
                let request = CreateJoinTokenRequest {
                    kind: if args.node { "node" } else { "agent" }.to_owned(),
                    agent: args.agent.clone().unwrap_or_default(),
                    seconds: args.minutes * 60,
                };
                let made = client.create_join_token(request).await?;
                print_output(args.output, &made, || format!("{}\n", made.token))?;
                let what = if args.node { "coordinator" } else { "agent" };
                terminal::note(&format!(
                    "this token can be used once within {} minutes: tenon {what} --server {server} --join TOKEN",
                    args.minutes
                ));
            }
            TokensCommand::List { personal, output } => {
                let list = match personal {
                    true => client.list_personal_tokens(ListTokensRequest {}).await?,
                    false => client.list_tokens(ListTokensRequest {}).await?,
                };
                print_output(*output, &list, || format_tokens(&list.tokens))?;
                for node in &list.missing {
                    terminal::note(&format!(
                        "{node} does not respond, so the last use of tokens may be outdated"
                    ));
                }
            }
            TokensCommand::Revoke { id, personal } => {
                let request = RevokeTokenRequest { id: id.clone() };
                match personal {
                    true => client.revoke_personal_token(request).await?,
                    false => client.revoke_token(request).await?,
                };
                terminal::note(&format!("revoked token {id}"));
            }
        }
        Ok(Exit::Success)
    })
}

async fn create_token(client: &Client, args: &TokensCreateArgs) -> Result<(), Failure> {
    let mut grants = args.grant.iter().map(role_grant);
    let RoleGrant { role, namespaces } = grants.next().unwrap_or_else(|| RoleGrant {
        role: args.role.clone(),
        namespaces: args.namespace.clone(),
    });
    let (name, seconds) = (args.name.clone(), args.hours.unwrap_or(0) * 3600);
    let request =
        CreateTokenRequest { name, role, namespaces, seconds, additional_grants: grants.collect() };
    let created = match args.personal {
        true => client.create_personal_token(request).await?,
        false => client.create_token(request).await?,
    };
    let info = created.info.clone().unwrap_or_default();
    print_output(args.output, &created, || format!("{}\n", created.token))?;
    if let Some(until) = info.expires_at.filter(|_| args.personal) {
        terminal::note(&format!(
            "the token has the roles {}, and expires at {} UTC",
            format_grants(&info.grants),
            format_minute(&until)
        ));
    }
    terminal::note("store the token now, because it is not shown again");
    Ok(())
}

fn format_tokens(tokens: &[TokenInfo]) -> String {
    let rows: Vec<[String; 7]> = tokens
        .iter()
        .map(|token| {
            let until = match (&token.used_at, &token.expires_at) {
                (Some(at), _) => match &token.used_by {
                    Some(by) => format!("used {at} by {} {by}", token.kind),
                    None => format!("used {at}"),
                },
                (None, Some(at)) => at.clone(),
                (None, None) => "-".to_owned(),
            };
            let (role, namespaces) = match (token.grants.len(), token.namespaces.is_empty()) {
                (2.., _) => (format_grants(&token.grants), "-".to_owned()),
                (_, true) => (token.role.clone(), "-".to_owned()),
                (_, false) => (token.role.clone(), token.namespaces.join(",")),
            };
            let name = match &token.person {
                Some(person) => format!("{person}, {}", token.name),
                None => token.name.clone(),
            };
            let last_used = match (&token.last_used_at, &token.last_used_from) {
                (Some(at), Some(from)) => format!("{} from {from}", format_minute(at)),
                _ => "-".to_owned(),
            };
            [token.id.clone(), token.kind.clone(), name, role, namespaces, until, last_used]
        })
        .collect();
    match rows.is_empty() {
        true => "no tokens\n".to_owned(),
        false => {
            format_table(&["ID", "KIND", "NAME", "ROLE", "NAMESPACES", "UNTIL", "LAST USED"], &rows)
        }
    }
}

/// Executes a subcommand of `tenon certificates`.
pub fn certificates(command: &CertificatesCommand, server: Option<&str>) -> Result<Exit, Failure> {
    let server = server.ok_or_else(|| needs_cluster("certificates"))?;
    with_cluster(server, async |remote| {
        let client = &remote.client;
        match command {
            CertificatesCommand::List { output } => {
                let list = client.list_certificates(ListCertificatesRequest {}).await?;
                print_output(*output, &list, || {
                    let rows: Vec<[String; 3]> = list
                        .agents
                        .iter()
                        .map(|it| {
                            let until = it.until.clone().unwrap_or_else(|| "-".to_owned());
                            [it.agent.clone(), it.state.clone(), until]
                        })
                        .collect();
                    match rows.is_empty() {
                        true => "no agent has a certificate\n".to_owned(),
                        false => format_table(&["AGENT", "STATE", "UNTIL"], &rows),
                    }
                })?;
            }
            CertificatesCommand::Revoke { agent } => {
                let request = RevokeCertificateRequest { agent: agent.clone() };
                client.revoke_certificate(request).await?;
                terminal::note(&format!("agent {agent} has no access until it joins again"));
            }
        }
        Ok(Exit::Success)
    })
}
