//! The command `tenon claims` for the claims of this machine.

use std::fs::TryLockError;
use std::path::Path;

use tenon_agent::local_claims;
use tenon_input::Project;
use tenon_process::exit::{Exit, Failure};
use tenon_process::terminal;

use crate::args::ClaimsCommand;
use crate::local_claims::{
    LocalClaim, claim_path, io_failure, list_all, open_lock, write_projects,
};
use crate::output::{format_table, print_output};

/// Executes a subcommand of `tenon claims` without a cluster.
pub(super) fn claims(command: &ClaimsCommand, state_dir: &Path) -> Result<Exit, Failure> {
    let root = state_dir.join("claims");
    match command {
        ClaimsCommand::Create(args) => {
            if args.snapshots.is_some() {
                let message =
                    "--snapshots requires a cluster: claims of this machine have no snapshots";
                return Err(Failure::new(Exit::Usage, message));
            }
            let claim = claim_path(&root, args.namespace.as_deref(), &args.name)?;
            let project = Project::current().map(|project| project.directory());
            let claim = claim.create(state_dir, project, args.share)?;
            print_output(args.output, &claim, || {
                format!("claim {} is ready: {}\n", claim.name, claim.path.display())
            })?;
        }
        ClaimsCommand::List(args) => {
            let mut claims = list_all(&root).map_err(|error| io_failure("read", &root, &error))?;
            claims.retain(|it| args.namespace.as_ref().is_none_or(|only| it.namespace == *only));
            let claims = claims.into_iter().map(|claim| claim.with_projects(state_dir));
            let claims = claims.collect::<Result<Vec<_>, _>>()?;
            print_output(args.output, &claims, || format_claims(&claims))?;
        }
        ClaimsCommand::Show(args) => {
            let claim = find_existing(&root, args.namespace.as_deref(), &args.name)?;
            let claim = claim.with_projects(state_dir)?;
            print_output(args.output, &claim, || format_claims(std::slice::from_ref(&claim)))?;
        }
        ClaimsCommand::Remove(args) => {
            let Some(name) = &args.name else {
                let message = "--unused-for requires a cluster: this machine does not record when a claim is used";
                return Err(Failure::new(Exit::Usage, message));
            };
            let claim = find_existing(&root, args.namespace.as_deref(), name)?;
            let lock = open_lock(&root).map_err(|error| io_failure("lock", &root, &error))?;
            match lock.try_lock() {
                Ok(()) => {}
                Err(TryLockError::WouldBlock) => {
                    let message = "a `tenon run` is in progress and may use the claim";
                    return Err(Failure::new(Exit::Usage, message).hint("wait until it has ended"));
                }
                Err(TryLockError::Error(error)) => return Err(io_failure("lock", &root, &error)),
            }
            let data_dir = state_dir.join("agent");
            let removal = local_claims::remove(&data_dir, &claim.path);
            tenon_process::runtime()?.block_on(removal).map_err(|error| {
                let message = format!("cannot remove the claim {name}: {}", error.message);
                Failure::new(Exit::Environment, message).code(error.code)
            })?;
            write_projects(state_dir, &claim.key(), &[])?;
            terminal::remark(&format!("claim {name} is removed"));
        }
    }
    Ok(Exit::Success)
}

fn find_existing(root: &Path, namespace: Option<&str>, name: &str) -> Result<LocalClaim, Failure> {
    let claim = claim_path(root, namespace, name)?;
    match claim.path.is_dir() {
        true => Ok(claim),
        false => {
            let message = format!("there is no claim {name:?} in namespace {}", claim.namespace);
            Err(Failure::new(Exit::Usage, message).hint(
                "`tenon claims list` shows all claims, and `tenon claims create` creates one",
            ))
        }
    }
}

fn format_claims(claims: &[LocalClaim]) -> String {
    if claims.is_empty() {
        return "there are no claims yet\n".to_owned();
    }
    let row = |claim: &LocalClaim| {
        let projects =
            if claim.projects.is_empty() { "-".to_owned() } else { claim.projects.join(", ") };
        [claim.namespace.clone(), claim.name.clone(), claim.path.display().to_string(), projects]
    };
    let rows: Vec<[String; 4]> = claims.iter().map(row).collect();
    format_table(&["NAMESPACE", "NAME", "DIRECTORY", "PROJECTS"], &rows)
}
