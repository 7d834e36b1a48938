//! Protects the user's files from the steps of a run.
//!
//! Before a run, [`save_before`] saves the directories that its steps may change. After the run,
//! [`change_report`] records which files were removed or changed, and prints a summary. `tenon runs
//! restore` ([`restore()`]) restores these files, and `--undo` ([`undo`]) reverts restores.
//! [`ownership`] gives the user the files that steps have created as another user.

//! [`upload`] keeps Secrets out of the files that are sent to a cluster.

#![forbid(unsafe_code)]

mod apply_restore;
mod build_output;
mod change_report;
mod clean_copy;
pub mod codes;
mod destination;
mod entry_states;
#[cfg(test)]
mod format_tests;
mod heartbeat;
mod interrupted_run;
mod ownership;
mod record;
mod repositories;
mod restore;
mod restore_output;
mod restore_plan;
mod save;
mod save_filter;
mod save_progress;
mod scan;
mod state_directory;
mod store;
mod undo;
pub mod upload;
mod workspace_files;
mod workspaces;

pub use build_output::is_build_output;
pub use change_report::report_changes;
pub use destination::Destination;
pub use interrupted_run::OpenBackend;
pub use ownership::{clean_up_and_reclaim, reclaim_ownership};
pub use restore::{RestoreRequest, restore};
pub use restore_output::RestoreReport;
pub use save::{ProtectionSettings, SaveOptions, SavedState, save_before};
pub use state_directory::reject_committed_state;
pub use store::{ProtectionStore, disk_usage};
pub use workspace_files::{WorkspaceFiles, copies_directory, read_files};
pub use workspaces::{
    Access, check_bound_directories, check_bound_directory, check_selected_directories,
    enforce_read_only, find_uncopied_directory, uncopied_directories, workspace_access,
    writable_directories,
};
