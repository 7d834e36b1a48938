//! Limits the upload of a run's directories. Tekton does not know the run yet, so it can neither
//! cancel the run nor apply its timeout.

use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use tenon_tekton::duration::GoDuration;
use tokio::sync::watch;

use super::api::Api;
use super::error::{ApiError, ApiErrorKind};
use super::facts::{items, text};
use super::files::{self, Helper};
use super::run::RunLocation;

/// Tekton's default timeout of a run, in seconds.
const DEFAULT_TIMEOUT_SECONDS: i64 = 3600;

/// The upload that precedes the creation of a run.
pub(super) struct Upload<'a> {
    pub helper: Helper<'a>,
    /// The value of `spec.status` with which the user has asked to end the run.
    pub requested_status: &'a watch::Sender<Option<String>>,
}

impl Upload<'_> {
    /// Copies the directories of a run to the cluster, unless the run ends first.
    pub async fn run(
        &self,
        api: &Arc<Api>,
        place: &RunLocation,
        run: &Value,
        note: &Value,
    ) -> Result<(), ApiError> {
        let spec = &run["spec"];
        let (timeout, timed_out, cancelled) = if place.is_task_run {
            (&spec["timeout"], "TaskRunTimeout", "TaskRunCancelled")
        } else {
            (&spec["timeouts"]["pipeline"], "PipelineRunTimeout", "Cancelled")
        };
        let timeout = GoDuration::parse(text(timeout))
            .unwrap_or_else(|_| GoDuration::from_secs(DEFAULT_TIMEOUT_SECONDS));
        let limit = Duration::from_millis(u64::try_from(timeout.as_millis()).unwrap_or(0));
        // After a graceful cancellation, the `finally` tasks still need the files.
        let has_finally = !items(&spec["pipelineSpec"]["finally"]).is_empty();
        let is_aborted = |status: &Option<String>| {
            status.as_ref().is_some_and(|status| status == "Cancelled" || !has_finally)
        };
        let mut status = self.requested_status.subscribe();
        let aborted = async { status.wait_for(is_aborted).await.is_ok() };
        let (reason, end) = tokio::select! {
            biased;
            true = aborted => (cancelled, "was cancelled".to_owned()),
            copied = files::copy_in(api, place, run, note, self.helper) => return copied,
            () = tokio::time::sleep(limit), if !limit.is_zero() => {
                (timed_out, format!("exceeded its timeout of {timeout}"))
            }
        };
        let mut message =
            format!("the run {end} during the upload of its files, and no task has started");
        self.helper.waits.add_problem(None, &mut message).await;
        Err(ApiError::new(ApiErrorKind::NeverCreated(reason), message))
    }
}
