//! The observer of a run: an attempt without containers that reports Tekton's decisions, until
//! Tekton has ended the run.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use tenon_proto::agent::v1::ended::Outcome;
use tenon_proto::agent::v1::observed::Fact;
use tenon_proto::agent::v1::report::What;
use tenon_proto::agent::v1::{AttemptId, Observed, Ran};
use tenon_task::backend::Sink;
use tenon_task::cancel::Cancel;
use tenon_task::clock::now_ms;
use tenon_task::failure::Failure;
use tenon_tekton::mask::Masker;

use super::api::{Api, Resource};
use super::attempt::CANCEL_TIMEOUT;
use super::error::ApiError;
use super::facts::{FactReader, mask_fact, removal_verdict, verdict};
use super::run::{RunView, removed_run_error};
use super::{ClusterBackend, HandedOverRun};

/// The interval at which the local copy of an ended run's TaskRuns is compared with the cluster.
const CATCH_UP_INTERVAL: Duration = Duration::from_millis(200);

impl ClusterBackend {
    /// Creates a run in the cluster unless it exists, and reports Tekton's decisions about it. An
    /// observer stores nothing: after a restart, a new one reports everything again.
    pub(super) async fn observe(
        &self,
        attempt: &AttemptId,
        sink: &dyn Sink,
        cancel: &Cancel,
    ) -> Result<Outcome, Failure> {
        let view = self.view(attempt, cancel).await?;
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
        tokio::select! {
            biased;
            () = cancel.unwanted.cancelled() => return Err(Failure::Stopped),
            () = cancel.leaving.cancelled() => return Err(Failure::Stopped),
            reported = view.while_visible(sink, report) => reported?,
            () = stopped => return Err(Failure::Stopped),
        }
        self.copy_files_back(attempt, view, sink, cancel).await;
        Ok(Outcome::Ran(Ran {}))
    }
}

/// Sends facts to the coordinators, which cannot mask the values of the cluster's own Secrets.
pub(super) async fn report_facts(sink: &dyn Sink, facts: Vec<Fact>, cluster_secrets: &[Vec<u8>]) {
    let masker = Masker::for_logs(cluster_secrets.iter().map(Vec::as_slice));
    for mut fact in facts {
        mask_fact(&mut fact, &|text| masker.mask(text));
        sink.report(now_ms(), What::Observed(Observed { fact: Some(fact) }), None).await;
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
                report_facts(sink, vec![Fact::Verdict(removed)], &[]).await;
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
            let (values, _) = secrets.read_values(api, &view.place).await;
            report_facts(sink, facts, &values).await;
        }
        if has_ended {
            return Ok(());
        }
        view.changed().await;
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
