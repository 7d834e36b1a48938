//! The request to cancel a run.

use serde::{Deserialize, Serialize};
use tenon_engine::RunId;
use tenon_engine::command::CancelMode;
use tenon_history::{RunFile, Store};

/// A request to cancel a run, with all details.
#[derive(Debug, Serialize, Deserialize)]
pub struct CancelRequest {
    /// What happens to the remaining tasks of the run, as defined by Tekton. For example, `finally`
    /// tasks can still run.
    pub mode: CancelMode,
    /// Whether to kill running steps immediately, instead of giving them time to end.
    pub now: bool,
    /// The reason for the cancellation, which users see in the result of the run.
    pub message: String,
}

impl CancelRequest {
    /// Loads the request to cancel a run that another `tenon` command has stored. The process that
    /// executes the run calls this function.
    pub fn load(store: &Store, run: RunId) -> Option<CancelRequest> {
        serde_json::from_slice(&store.get(run, RunFile::Ending).ok()??).ok()
    }
}
