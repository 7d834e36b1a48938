//! The program `tenon` with all commands, including those that run and repair a coordinator.

#![forbid(unsafe_code)]

mod backups;
mod cluster_init;
mod coordinator;
mod lost_data;
mod options;
mod owner;
mod preflight;
mod recovery;

use std::process::ExitCode;

use mimalloc::MiMalloc;
use tenon_commands::CoordinatorCommands;
use tenon_git::GitState;
use tenon_service::parser::{PARSER_COMMAND, run_parser};

/// The memory allocator of the program. A coordinator allocates and frees many small objects on
/// several threads. mimalloc is faster at this than the allocator of the C library, and returns
/// unused memory to the system.
#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

fn main() -> ExitCode {
    // This command is hidden, because only coordinators use it.
    if std::env::args_os().nth(1).is_some_and(|first| first == PARSER_COMMAND) {
        return run_parser(&tenon_node::parser_jobs(&GitState::default()));
    }
    tenon_commands::main(&CoordinatorCommands {
        run: coordinator::coordinator,
        init: cluster_init::init,
        backup: backups::backup,
        list_backups: backups::list,
        verify_backup: backups::verify,
        restore: recovery::restore,
        recover: recovery::recover,
        reset_admin: recovery::reset_admin,
    })
}
