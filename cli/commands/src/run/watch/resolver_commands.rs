//! Refuses custom resolvers in `tenon run --watch` if steps can write to the user's files.
//!
//! A custom resolver is a shell command that runs outside of any container. If a step changed its
//! code, the next run would execute that code automatically. Tenon cannot tell which files a
//! resolver loads: even an installed program can import modules from the working directory.

use tenon_process::exit::{Exit, Failure};

use crate::args::RunArgs;
use crate::codes;

/// Fails if a local run has a custom resolver, and its steps can change files of the machine.
pub fn check_resolver_commands(args: &RunArgs) -> Result<(), Failure> {
    let mut workspaces = args.workspace.clone();
    workspaces.retain(|workspace| !tenon_intake::directory(workspace).1);
    let can_write = !tenon_input::bound_directories(&workspaces).is_empty()
        || !args.policy.allow_host_path.is_empty();
    if args.resolvers.resolver.is_empty() || !can_write {
        return Ok(());
    }
    let message = "--watch cannot use --resolver, because a step could change the resolver's code, \
                   which the next run would execute on this machine";
    Err(Failure::new(Exit::Usage, message)
        .code(codes::WATCH_RESOLVER)
        .hint("bind directories with -w NAME=DIR:copy, and omit --allow-host-path"))
}
