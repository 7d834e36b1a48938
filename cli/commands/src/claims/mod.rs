//! The command `tenon claims`: manages the PersistentVolumeClaims of a cluster or of this machine.
//! A claim is a directory that is kept after the runs that use it.

mod local;

use std::path::Path;

use tenon_engine::Time;
use tenon_process::exit::{Exit, Failure};
use tenon_process::terminal;
use tenon_proto::control::v1::{
    Claim, CreateClaimRequest, GetClaimRequest, ListClaimsRequest, RemoveClaimRequest,
};
use tenon_reporter::pretty::format_size;
use tenon_tekton::duration::GoDuration;

use crate::args::{ClaimsCommand, ClaimsRemoveArgs, SnapshotsChoice};
use crate::output::{format_table, print_output};
use crate::remote::{self, NameKind, Purpose, Remote, resolve_name, warn_about_unused_namespace};

/// Explains the state `lost`.
const LOST_NOTE: &str = "No task can use a lost claim, unless its agent still has the files.\n\
                         Restore them from a backup, or remove the claim to give them up.\n";

/// Executes a subcommand of `tenon claims`.
pub fn claims(
    command: &ClaimsCommand,
    state_dir: &Path,
    server: Option<&str>,
) -> Result<Exit, Failure> {
    match server {
        Some(server) => {
            remote::with_cluster(server, async |remote| execute(&remote, command).await)
        }
        None => local::claims(command, state_dir),
    }
}

async fn execute(remote: &Remote, command: &ClaimsCommand) -> Result<Exit, Failure> {
    let client = &remote.client;
    match command {
        ClaimsCommand::Create(args) => {
            let snapshots = args.snapshots.map_or("", |choice| match choice {
                SnapshotsChoice::TaskEnd => "task-end",
                SnapshotsChoice::Never => "never",
            });
            let request = CreateClaimRequest {
                namespace: args.namespace.clone().unwrap_or_default(),
                name: args.name.clone(),
                snapshots: snapshots.to_owned(),
            };
            let claim = client.create_claim(request).await?;
            let done =
                || format!("claim {} is ready in namespace {}\n", claim.name, claim.namespace);
            print_output(args.output, &claim, done)?;
            if args.namespace.is_none() {
                let command = format!("tenon claims create {}", claim.name);
                warn_about_unused_namespace(client, &claim.namespace, "claim", &command).await;
            }
        }
        ClaimsCommand::List(args) => {
            let namespace = args.namespace.clone().unwrap_or_default();
            let claims = client.list_claims(ListClaimsRequest { namespace }).await?.claims;
            print_output(args.output, &claims, || format_claims(&claims))?;
        }
        ClaimsCommand::Show(args) => {
            let namespace = args.namespace.as_deref();
            let (namespace, name) =
                resolve_name(client, NameKind::Claim, &args.name, namespace, Purpose::Use).await?;
            let request = GetClaimRequest { namespace, name };
            let claim = client.get_claim(request).await?;
            print_output(args.output, &claim, || format_claim(&claim))?;
        }
        ClaimsCommand::Remove(args) => remove_claims(remote, args).await?,
    }
    Ok(Exit::Success)
}

async fn remove_claims(remote: &Remote, args: &ClaimsRemoveArgs) -> Result<(), Failure> {
    let namespace = args.namespace.as_deref();
    let claims = match (&args.name, &args.unused_for) {
        (Some(name), _) => {
            let (namespace, name) =
                resolve_name(&remote.client, NameKind::Claim, name, namespace, Purpose::Remove)
                    .await?;
            vec![Claim { namespace, name, ..Claim::default() }]
        }
        (None, since) => {
            let namespace = namespace.unwrap_or_default().to_owned();
            let before = time_before(since.as_deref().unwrap_or_default())?;
            let mut claims =
                remote.client.list_claims(ListClaimsRequest { namespace }).await?.claims;
            claims.retain(|claim| is_unused(claim, before));
            claims
        }
    };
    for Claim { namespace, name, .. } in &claims {
        let request = RemoveClaimRequest { namespace: namespace.clone(), name: name.clone() };
        remote.client.remove_claim(request).await?;
        terminal::remark(&format!("claim {name} is removed"));
    }
    if claims.is_empty() {
        terminal::remark("no claim has been unused for that long");
    }
    Ok(())
}

/// Parses a duration such as `12h` and subtracts it from the current time.
fn time_before(text: &str) -> Result<Time, Failure> {
    let age = GoDuration::parse_with_days(text).map_err(|message| {
        Failure::new(Exit::Usage, format!("--unused-for {text}: {message}"))
            .hint("for example 12h or 30d")
    })?;
    Ok(terminal::now().plus_millis(-age.as_millis()))
}

fn is_unused(claim: &Claim, before: Time) -> bool {
    let last = if claim.used_at.is_empty() { &claim.created_at } else { &claim.used_at };
    // All times have the same UTC format, so that their text can be compared.
    claim.runs.is_empty() && *last < before.to_string()
}

fn format_claim_size(claim: &Claim) -> String {
    claim.bytes.map_or("-".to_owned(), format_size)
}

fn format_claims(claims: &[Claim]) -> String {
    if claims.is_empty() {
        return "there are no claims yet\n".to_owned();
    }
    let dash = |text: &str| if text.is_empty() { "-".to_owned() } else { text.to_owned() };
    let rows: Vec<[String; 6]> = claims
        .iter()
        .map(|claim| {
            [
                claim.namespace.clone(),
                claim.name.clone(),
                claim.state.clone(),
                dash(&claim.agent),
                format_claim_size(claim),
                dash(&claim.used_at),
            ]
        })
        .collect();
    let table = format_table(&["NAMESPACE", "NAME", "STATE", "AGENT", "SIZE", "USED"], &rows);
    if claims.iter().any(|claim| claim.state == "lost") { table + LOST_NOTE } else { table }
}

fn format_claim(claim: &Claim) -> String {
    let mut text = format!("{}  {}\n", claim.name, claim.state);
    let mut line = |name: &str, value: &str| {
        if !value.is_empty() {
            text.push_str(&format!("  {name:<11}{value}\n"));
        }
    };
    line("namespace", &claim.namespace);
    line("agent", &claim.agent);
    line("size", &claim.bytes.map(format_size).unwrap_or_default());
    line("snapshots", &claim.snapshots);
    line("created", &claim.created_at);
    line("last used", &claim.used_at);
    line("runs", &claim.runs.join(", "));
    if claim.state == "out-of-reach" {
        text.push_str(&format!(
            "The files of this claim are only on agent {}, which is not available. Start that agent again, or \
             create the claim anew with `tenon claims remove` and `tenon claims create`.\n",
            claim.agent
        ));
    }
    if claim.state == "lost" {
        text.push_str(LOST_NOTE);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn claims_are_unused_if_no_run_has_them_and_the_last_use_is_old() {
        let claim = |used: i64, runs: &[&str]| Claim {
            used_at: if used == 0 { String::new() } else { Time(used).to_string() },
            created_at: Time(1_700_000_000_000).to_string(),
            runs: runs.iter().map(|&run| run.to_owned()).collect(),
            ..Claim::default()
        };
        let before = Time(1_700_000_100_000);
        assert!(is_unused(&claim(0, &[]), before), "it was never used");
        assert!(is_unused(&claim(1_700_000_099_000, &[]), before));
        assert!(!is_unused(&claim(1_700_000_101_000, &[]), before));
        assert!(!is_unused(&claim(1_700_000_099_000, &["run"]), before));
        assert!(super::time_before("30 days").is_err());
    }
}
