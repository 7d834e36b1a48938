//! Directories that users of a cluster send with a run. The agent stores them as claims, copies
//! them into the Kubernetes cluster, and copies the changes back before it reports the end of the
//! last attempt.

use std::sync::PoisonError;
use std::time::Duration;

use tenon_proto::agent::v1::{AttemptId, TaskInvocation};
use tenon_task::backend::Sink;
use tenon_task::cancel::Cancel;
use tenon_task::pod::claims;

use super::run::{self, RunView};
use super::{CLAIMS_DIR, ClusterBackend};

/// The timeout for copying files back from the cluster. The attempt's final report is held back for
/// at most this long.
const COPY_BACK_TIMEOUT: Duration = Duration::from_secs(360);

impl ClusterBackend {
    /// Records where the directories that the user has sent with the run are stored on this
    /// machine.
    pub(super) fn record_claims(&self, task: &TaskInvocation) {
        let Some(attempt) = &task.attempt else { return };
        let runs = self.options.data_dir.join(CLAIMS_DIR);
        let places = task.claim_uses.iter().filter_map(|used| {
            Some((used.name.clone(), claims::place(&runs, &used.owner, &used.name).ok()?))
        });
        let known = self.run_state(&attempt.run_id);
        *known.claims.lock().unwrap_or_else(PoisonError::into_inner) = places.collect();
    }

    /// Copies the run's changed files back from the cluster if this was its last attempt. Must be
    /// called before the attempt's final report is sent, because that report includes a snapshot of
    /// the files.
    pub(super) async fn copy_files_back(
        &self,
        attempt: &AttemptId,
        mut view: RunView,
        sink: &dyn Sink,
        cancel: &Cancel,
    ) {
        if view.place.directories.is_empty() {
            return;
        }
        let known = self.run_state(&attempt.run_id);
        let bring = async {
            if run::is_last(&mut view).await {
                sink.progress("copying the changed files of the run back", 0, 1);
                self.copy_back(&known, Some(sink)).await;
            }
        };
        tokio::select! {
            done = tokio::time::timeout(COPY_BACK_TIMEOUT, bring) => if done.is_err() {
                sink.note(
                    "warning: the changed files of the run were not copied back, because the \
                     cluster does not report whether the run has ended",
                )
                .await;
            },
            () = cancel.unwanted.cancelled() => {}
        }
        // A local process gets the error from `take_back`.
        if !self.options.owner.is_agent() {
            return;
        }
        let error =
            self.copy_errors.lock().unwrap_or_else(PoisonError::into_inner).remove(&attempt.run_id);
        if let Some(error) = error {
            sink.note(&format!("warning: {}", error.message)).await;
        }
    }
}
