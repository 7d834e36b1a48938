//! The commands `tenon tokens` and `tenon certificates`, which manage access to a cluster.

use tenon_proto::control::v1::{
    CreateJoinTokenRequest, CreateTokenRequest, ListCertificatesRequest, ListTokensRequest,
    RevokeCertificateRequest, RevokeTokenRequest, TokenInfo,
};

use crate::args::{CertificatesCommand, TokensCommand};
use crate::exit::{Exit, Failure};
use crate::inspect::{format_table, print_output};
use crate::remote::{needs_cluster, with_cluster};
use crate::terminal;

/// Executes a subcommand of `tenon tokens`.
pub fn tokens(command: &TokensCommand, server: Option<&str>) -> Result<Exit, Failure> {
    let server = server.ok_or_else(|| needs_cluster("tokens"))?;
    with_cluster(server, async |remote| {
        let client = &remote.client;
        match command {
            TokensCommand::Create(args) => {
                let request = CreateTokenRequest {
                    name: args.name.clone(),
                    role: args.role.clone(),
                    namespaces: args.namespace.clone(),
                    seconds: args.hours.unwrap_or(0) * 3600,
                };
                let made = client.create_token(request).await?;
                print_output(args.output, &made, || format!("{}\n", made.token))?;
                terminal::note("store the token now, because it is not shown again");
            }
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
            TokensCommand::List { output } => {
                let list = client.list_tokens(ListTokensRequest {}).await?;
                print_output(*output, &list, || format_tokens(&list.tokens))?;
                for node in &list.missing {
                    terminal::note(&format!(
                        "{node} does not respond, so the last use of tokens may be outdated"
                    ));
                }
            }
            TokensCommand::Revoke { id } => {
                client.revoke_token(RevokeTokenRequest { id: id.clone() }).await?;
                terminal::note(&format!("revoked token {id}"));
            }
        }
        Ok(Exit::Success)
    })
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
            let namespaces = match token.namespaces.is_empty() {
                true => "-".to_owned(),
                false => token.namespaces.join(","),
            };
            let (kind, name) = (token.kind.clone(), token.name.clone());
            let last_used = match (&token.last_used_at, &token.last_used_from) {
                (Some(at), Some(from)) => format!("{} from {from}", format_minute(at)),
                _ => "-".to_owned(),
            };
            [token.id.clone(), kind, name, token.role.clone(), namespaces, until, last_used]
        })
        .collect();
    match rows.is_empty() {
        true => "no tokens\n".to_owned(),
        false => {
            format_table(&["ID", "KIND", "NAME", "ROLE", "NAMESPACES", "UNTIL", "LAST USED"], &rows)
        }
    }
}

/// Shortens an RFC 3339 time to minutes, for a table.
fn format_minute(time: &str) -> String {
    time.get(..16).unwrap_or(time).replace('T', " ")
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
