//! Keeps steps from changing a program that the next run of `tenon run --watch` executes on the
//! machine.
//!
//! A custom resolver is a shell command that runs in the working directory. Tenon cannot tell which
//! files it loads, so comparing its script between runs would not be enough.

use std::path::{Path, PathBuf};

use crate::args::RunArgs;
use crate::exit::{Exit, Failure};
use crate::input;

/// Fails if the steps of a local run could change the code of a custom resolver.
pub fn check_resolver_commands(args: &RunArgs) -> Result<(), Failure> {
    let mut workspaces = args.workspace.clone();
    workspaces.retain(|workspace| !tenon_intake::directory(workspace).1);
    let writable = input::bound_directories(&workspaces);
    let mut resolvers = args.resolvers.resolver.iter().filter_map(|it| it.split_once('='));
    match resolvers.find(|(_, command)| may_be_changed(Path::new(command), &writable)) {
        None => Ok(()),
        Some((name, _)) => {
            let message = format!(
                "--watch cannot use the resolver {name}, because a step could change its code, \
                 which the next run would execute on this machine"
            );
            Err(Failure::new(Exit::Usage, message).hint(
                "bind directories with -w NAME=DIR:copy, or let the command be only the absolute \
                 path of a program outside of them",
            ))
        }
    }
}

/// Returns false if there are no `writable` directories, or if the whole command is the absolute
/// path of a file outside of them.
fn may_be_changed(command: &Path, writable: &[PathBuf]) -> bool {
    let is_outside = |path: &Path| {
        path.canonicalize().is_ok_and(|real| !writable.iter().any(|it| real.starts_with(it)))
    };
    let is_installed = command.is_absolute() && command.ancestors().all(is_outside);
    !writable.is_empty() && !is_installed
}
