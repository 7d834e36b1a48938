//! The reports that a run sends to the process of `tenon run --watch`.
//!
//! The standard input of the run's process is a socket. The process writes one line of JSON to this
//! socket for each report.

use std::io::{self, Write};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::parent_id;
use std::path::PathBuf;
use std::sync::LazyLock;

use serde::{Deserialize, Serialize};
use tenon_engine::RunId;

use super::watched_paths::find_inputs;
use crate::args::RunArgs;

/// The environment variable with the process ID of `tenon run --watch`.
pub const PARENT_VARIABLE: &str = "TENON_WATCH_PARENT";

/// A message from the process of a run to the process that watches the files.
#[derive(Debug, Serialize, Deserialize)]
pub enum RunReport {
    /// The files and directories that the run reads. They change if the user edits `tenon.toml`.
    Inputs(Vec<PathBuf>),
    /// A run is about to start on this machine. Its steps can change files in the `writable`
    /// directories.
    LocalRun { id: RunId, writable: Vec<PathBuf> },
}

/// Returns whether `tenon run --watch` has started this process for one of its runs.
pub fn is_watched() -> bool {
    // The parent changes if it is killed, so the result is only determined once.
    static IS_WATCHED: LazyLock<bool> = LazyLock::new(|| {
        std::env::var(PARENT_VARIABLE).is_ok_and(|parent| parent == parent_id().to_string())
    });
    *IS_WATCHED
}

/// Tells `tenon run --watch` which files and directories this command reads.
pub fn report_inputs(args: &RunArgs) {
    send(&RunReport::Inputs(find_inputs(args)));
}

/// Tells `tenon run --watch` that a run is about to start. Does nothing without `--watch`.
pub fn report_run(id: RunId, writable: Vec<PathBuf>) {
    send(&RunReport::LocalRun { id, writable });
}

fn send(report: &RunReport) {
    if is_watched()
        && let Ok(line) = serde_json::to_string(report)
        && let Ok(socket) = io::stdin().as_fd().try_clone_to_owned()
    {
        // The write only fails if the parent has exited. A signal then cancels this run.
        let _ = UnixStream::from(socket).write_all(format!("{line}\n").as_bytes());
    }
}
