//! Reports why a Pod does not start. Tekton's messages omit the reason, but the Pod contains it.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use hyper::Method;
use serde_json::Value;
use tenon_proto::agent::v1::ended::Outcome;
use tenon_task::backend::Sink;
use tenon_task::failure::Failure;

use super::api::{Api, Resource};
use super::run::RunView;
use super::state::{AttemptSelector, find_state};

/// The interval at which a waiting Pod is read, and the timeout of each request.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The maximum number of different problems that are reported for one Pod.
const MAX_PROBLEMS: usize = 8;
/// The reasons with which the containers of every Pod wait for a while.
const NORMAL_REASONS: [&str; 2] = ["PodInitializing", "ContainerCreating"];

/// The Pod of an attempt, which may not exist yet.
pub(super) struct AttemptPod<'a> {
    pub api: &'a Api,
    pub view: &'a RunView,
    pub wanted: &'a AttemptSelector,
}

impl AttemptPod<'_> {
    /// Waits for an attempt, and warns while its Pod cannot start. Adds the reason to a refusal.
    pub async fn explain(
        &self,
        attempt: impl Future<Output = Result<Outcome, Failure>>,
        sink: &dyn Sink,
    ) -> Result<Outcome, Failure> {
        let mut outcome = tokio::select! {
            outcome = attempt => outcome?,
            never = self.warn_while_waiting(sink) => match never {},
        };
        if let Outcome::Refused(refused) = &mut outcome {
            self.add_problem(&mut refused.message).await;
        }
        Ok(outcome)
    }

    /// Adds the reason why the Pod has not started to the message of a failure.
    pub async fn add_problem(&self, message: &mut String) {
        if let Some(problem) = self.read_problem().await
            && !message.contains(&problem)
        {
            *message = format!("{message}: {problem}");
        }
    }

    async fn warn_while_waiting(&self, sink: &dyn Sink) -> Infallible {
        let mut reported = BTreeSet::new();
        while reported.len() < MAX_PROBLEMS {
            tokio::time::sleep(POLL_INTERVAL).await;
            if let Some(problem) = self.read_problem().await
                && reported.insert(problem.clone())
            {
                sink.note(&format!("warning: the Pod cannot start: {problem}")).await;
            }
        }
        std::future::pending().await
    }

    /// Returns `None` if a step has started, or if the Pod cannot be read.
    async fn read_problem(&self) -> Option<String> {
        let RunView { place, runs, task_runs, .. } = self.view;
        let state = find_state(self.wanted, place, &runs.borrow(), &task_runs.borrow());
        if state.containers.iter().take(state.steps).any(|step| step.started_ms.is_some()) {
            return None;
        }
        let path = Resource::Pods.object_path(&place.namespace, &state.pod?);
        let request = self.api.send_once(Method::GET, &path, None);
        find_problem(&tokio::time::timeout(POLL_INTERVAL, request).await.ok()?.ok()?)
    }
}

/// Returns the message of the scheduler, or of the first container that the node cannot create.
fn find_problem(pod: &Value) -> Option<String> {
    let list = |key: &str| pod["status"][key].as_array().into_iter().flatten();
    let unscheduled = list("conditions")
        .filter(|condition| condition["type"] == "PodScheduled" && condition["status"] == "False");
    let containers = list("initContainerStatuses").chain(list("containerStatuses"));
    let waiting = containers.map(|container| &container["state"]["waiting"]);
    unscheduled.chain(waiting).find_map(|state| {
        let reason = state["reason"].as_str().filter(|reason| !NORMAL_REASONS.contains(reason))?;
        Some(state["message"].as_str().unwrap_or(reason).to_owned())
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_unusual_reasons_for_waiting_are_problems() {
        let waiting = |state: Value| json!({ "status": { "containerStatuses": [{ "state": { "waiting": state } }] } });
        assert_eq!(find_problem(&waiting(json!({ "reason": "PodInitializing" }))), None);
        let missing = json!({ "reason": "CreateContainerConfigError", "message": "no secret" });
        assert_eq!(find_problem(&waiting(missing)).as_deref(), Some("no secret"));
        let condition = json!({
            "type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": "no cpu",
        });
        let pod = json!({ "status": { "conditions": [condition] } });
        assert_eq!(find_problem(&pod).as_deref(), Some("no cpu"));
    }
}
