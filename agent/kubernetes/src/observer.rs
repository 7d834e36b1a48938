//! The observer of a run: an attempt without containers that reports Tekton's decisions, until
//! Tekton has ended the run.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use tenon_proto::agent::v1::ended::Outcome;
use tenon_proto::agent::v1::observed::Fact;
use tenon_proto::agent::v1::report::What;
use tenon_proto::agent::v1::{AttemptId, Observed, Ran, Verdict};
use tenon_task::backend::Sink;
use tenon_task::cancel::Cancel;
use tenon_task::clock::now_ms;
use tenon_task::failure::Failure;
use tenon_tekton::mask::Masker;

use super::api::{Api, Resource};
use super::attempt::{CANCEL_TIMEOUT, request_cancellation};
use super::error::ApiError;
use super::facts::{FactReader, mask_fact, removal_verdict, text, verdict};
use super::run::{RunView, is_over, removed_run_error};
use super::state::parse_time;
use super::waits::{Awaited, WaitWatcher};
use super::{ClusterBackend, HandedOverRun, RUN_REFUSED};

/// The interval at which the local copy of an ended run's TaskRuns is compared with the cluster.
const CATCH_UP_INTERVAL: Duration = Duration::from_millis(200);
/// The interval at which the cluster's Secrets are read again. Kubernetes updates mounted Secrets in
/// running Pods.
const SECRET_REFRESH_INTERVAL: Duration = Duration::from_secs(10);
/// The reasons of a PipelineRun whose TaskRuns must not continue.
const STOPPING_REASONS: [&str; 3] = ["Cancelled", "PipelineRunCancelled", "PipelineRunTimeout"];

impl ClusterBackend {
    /// Creates a run in the cluster unless it exists, and reports Tekton's decisions about it. An
    /// observer stores nothing: after a restart, a new one reports everything again.
    pub(super) async fn observe(
        &self,
        attempt: &AttemptId,
        sink: &dyn Sink,
        cancel: &Cancel,
    ) -> Result<Outcome, Failure> {
        let waits = WaitWatcher::new(&self.api, Some(sink));
        let view = match self.view(attempt, &waits, cancel).await {
            // The run has ended during the upload, so Tekton will never have a verdict.
            Err(Failure::Refused { reason, message }) if reason != RUN_REFUSED => {
                let verdict = Verdict { reason, message, ..Verdict::default() };
                report_facts(sink, now_ms(), vec![Fact::Verdict(verdict)], &[]).await;
                return Ok(Outcome::Ran(Ran {}));
            }
            view => view?,
        };
        let known = self.run_state(&attempt.run_id);
        let stopped = async {
            cancel.stop.cancelled().await;
            let status = known.requested_status.borrow().clone();
            // Even a cancelled run gets its verdict from Tekton, if the cluster responds in time.
            if status.as_deref() == Some("Cancelled") {
                tokio::time::sleep(CANCEL_TIMEOUT).await;
            }
        };
        let report = async {
            let reported = report_decisions(&self.api, &known, &mut view.clone(), sink).await;
            reported
                .map_err(|error| Failure::Infra { reason: error.code(), message: error.message })
        };
        let report = waits.explain("", || Awaited::idle_run(&view), report);
        tokio::select! {
            biased;
            () = cancel.unwanted.cancelled() => return Err(Failure::Stopped),
            () = cancel.leaving.cancelled() => return Err(Failure::Stopped),
            reported = view.while_visible(sink, report) => reported?,
            never = refresh_secrets(&self.api, &known, &view) => match never {},
            () = stopped => return Err(Failure::Stopped),
        }
        self.copy_files_back(&view.place, sink, cancel).await;
        Ok(Outcome::Ran(Ran {}))
    }
}

async fn refresh_secrets(api: &Api, known: &HandedOverRun, view: &RunView) -> Infallible {
    loop {
        tokio::time::sleep(SECRET_REFRESH_INTERVAL).await;
        let secrets = known.secrets(api, &view.place).await;
        secrets.read_values(api, &view.place, &known.masked, None).await;
    }
}

/// Sends facts to the coordinators, which cannot mask the values of the cluster's own Secrets.
/// `time_ms` is the time at which the facts became true.
pub(super) async fn report_facts(
    sink: &dyn Sink,
    time_ms: i64,
    facts: Vec<Fact>,
    cluster_secrets: &[Vec<u8>],
) {
    let masker = Masker::new(cluster_secrets.iter().map(Vec::as_slice));
    for mut fact in facts {
        mask_fact(&mut fact, &|text| masker.mask(text));
        sink.report(time_ms, What::Observed(Observed { fact: Some(fact) }), None).await;
    }
}

/// Reports the TaskRuns and skips of a run as they appear, and finally its verdict.
async fn report_decisions(
    api: &Api,
    known: &HandedOverRun,
    view: &mut RunView,
    sink: &dyn Sink,
) -> Result<(), ApiError> {
    let mut reader = FactReader::default();
    loop {
        let listed = {
            let runs = view.runs.borrow_and_update();
            runs.as_ref().map(|runs| runs.get(&view.place.name).cloned())
        };
        let run = match listed {
            Some(Some(run)) => run,
            Some(None) => {
                let removed = removal_verdict(removed_run_error(&view.place).message);
                report_facts(sink, now_ms(), vec![Fact::Verdict(removed)], &[]).await;
                return Ok(());
            }
            None => {
                view.changed().await;
                continue;
            }
        };
        let end = verdict(&run["status"]);
        let has_ended = end.is_some();
        if has_ended && !view.place.is_task_run {
            wait_for_task_runs(api, view).await?;
            if end.as_ref().is_some_and(|end| STOPPING_REASONS.contains(&end.reason.as_str())) {
                cancel_remaining_task_runs(api, view).await;
            }
        }
        let mut facts = {
            let task_runs = view.task_runs.borrow();
            reader.read(&view.place, &run, task_runs.as_ref().unwrap_or(&Default::default()))
        };
        facts.extend(end.map(Fact::Verdict));
        if !facts.is_empty() {
            let secrets = known.secrets(api, &view.place).await;
            secrets.learn(api, view).await;
            // The attempts that follow the TaskRuns report the same warnings.
            secrets.read_values(api, &view.place, &known.masked, None).await;
            let time_ms = parse_time(run["status"]["completionTime"].as_str());
            let time_ms = time_ms.unwrap_or_else(now_ms);
            report_facts(sink, time_ms, facts, &known.masked.current()).await;
        }
        if has_ended {
            return Ok(());
        }
        view.changed().await;
    }
}

/// Cancels the TaskRuns that Tekton has missed, because it created them while it stopped the run.
async fn cancel_remaining_task_runs(api: &Api, view: &RunView) {
    for task_run in view.own_task_runs() {
        if !is_over(&task_run) && text(&task_run["spec"]["status"]).is_empty() {
            let name = text(&task_run["metadata"]["name"]);
            let path = Resource::TaskRuns.object_path(&view.place.namespace, name);
            request_cancellation(api, &path).await;
        }
    }
}

/// Waits until the local copy contains all TaskRuns of an ended run, and the names of their Pods.
/// They have their own watch, which can be behind that of the run.
async fn wait_for_task_runs(api: &Api, view: &RunView) -> Result<(), ApiError> {
    let collection = Resource::TaskRuns.collection_path(&view.place.namespace);
    let path = format!("{collection}?{}", view.place.task_run_selector());
    loop {
        let list = api.get(&path).await?;
        let mut task_runs = list["items"].as_array().into_iter().flatten();
        let is_current = |copy: &BTreeMap<String, Arc<Value>>| {
            task_runs.all(|listed| {
                let known = copy.get(listed["metadata"]["name"].as_str().unwrap_or_default());
                known.is_some_and(|known| known["status"]["podName"] == listed["status"]["podName"])
            })
        };
        if view.task_runs.borrow().as_ref().is_some_and(is_current) {
            return Ok(());
        }
        tokio::time::sleep(CATCH_UP_INTERVAL).await;
    }
}
