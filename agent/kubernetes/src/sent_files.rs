//! Directories that users of a cluster send with a run. The agent stores them as claims, copies
//! them into the Kubernetes cluster, and copies the changes back before it reports the end of the
//! run's observer.

use std::sync::PoisonError;
use std::time::Duration;

use tenon_proto::agent::v1::TaskInvocation;
use tenon_task::backend::Sink;
use tenon_task::cancel::Cancel;
use tenon_task::pod::claims;

use super::run::RunLocation;
use super::{CLAIMS_DIR, ClusterBackend};

/// The timeout for copying files back from the cluster. The observer's final report is held back
/// for at most this long.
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

    /// Copies the changed files of an ended run back from the cluster. Must be called before the
    /// observer's final report is sent, because that report includes a snapshot of the files.
    pub(super) async fn copy_files_back(
        &self,
        place: &RunLocation,
        sink: &dyn Sink,
        cancel: &Cancel,
    ) {
        if place.directories.is_empty() {
            return;
        }
        let known = self.run_state(&place.run);
        sink.progress("copying the changed files of the run back", 0, 1);
        let copy = self.copy_back(&known, Some(sink));
        tokio::select! {
            done = tokio::time::timeout(COPY_BACK_TIMEOUT, copy) => if done.is_err() {
                let warning = format!(
                    "warning: the changed files of the run were not copied back within {} minutes",
                    COPY_BACK_TIMEOUT.as_secs() / 60
                );
                sink.note(&warning).await;
            },
            () = cancel.unwanted.cancelled() => {}
        }
        // A local process gets the error from `take_back`.
        if !self.options.owner.is_agent() {
            return;
        }
        let error =
            self.copy_errors.lock().unwrap_or_else(PoisonError::into_inner).remove(&place.run);
        if let Some(error) = error {
            sink.note(&format!("warning: {}", error.message)).await;
        }
    }
}
