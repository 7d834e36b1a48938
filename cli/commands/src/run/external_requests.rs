//! Receives requests that other `tenon` processes send to the runs of this process, for example to
//! cancel a run or to approve a task.

use std::collections::BTreeSet;

use tenon_engine::RunId;
use tenon_history::Store;
use tenon_local::LocalCoordinator;
use tenon_process::exit::Failure;
use tenon_process::signals::listen;
use tokio::signal::unix::{Signal, SignalKind};

use crate::run_source::{ApprovalDecision, CancelRequest};

/// Receives requests of other `tenon` processes to cancel a run or to approve a task.
pub struct ExternalRequests {
    signal: Signal,
    /// The requests already handled. Request files are not deleted, so this prevents handling a
    /// request twice.
    processed: BTreeSet<String>,
}

impl ExternalRequests {
    /// Starts to listen for the signal with which other processes announce a request.
    pub fn listen() -> Result<ExternalRequests, Failure> {
        Ok(ExternalRequests {
            signal: listen(SignalKind::user_defined1())?,
            processed: BTreeSet::new(),
        })
    }

    /// Waits until another process announces a request.
    pub async fn wait(&mut self) {
        self.signal.recv().await;
    }

    /// Processes all new requests of other processes. Passes approvals to their tasks, and returns
    /// the runs that the caller must cancel.
    pub async fn process(
        &mut self,
        local: &LocalCoordinator,
        store: &Store,
    ) -> Vec<(RunId, CancelRequest)> {
        let mut cancel_requests = Vec::new();
        // This includes runs that were started by tasks.
        for run in local.live() {
            for decision in ApprovalDecision::load_all(store, run) {
                if self.processed.insert(decision.id.clone()) {
                    let decided = local.decide(run, &decision.task, decision.to_decision()).await;
                    decision.store_result(store, run, decided.err().map(|fault| fault.to_string()));
                }
            }
            if let Some(cancel_request) = CancelRequest::load(store, run)
                && self.processed.insert(format!("{run} {cancel_request:?}"))
            {
                cancel_requests.push((run, cancel_request));
            }
        }
        cancel_requests
    }
}
