//! Explains everything that the agent waits for on Kubernetes: a run, a task, the TaskRuns that copy
//! files, and the API server itself.

mod pod;

use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde_json::Value;
use tenon_task::backend::Sink;
use tokio::time::Instant;

use super::api::Api;
use super::facts::{condition, items, text};
use super::run::{RunView, is_over};
use super::state::{AttemptSelector, find_state};
use pod::PodReader;

/// The interval at which the local copies of Tekton's objects are checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The interval at which a Pod that has not started is read, and the timeout for reading it.
const POD_INTERVAL: Duration = Duration::from_secs(5);
/// The interval at which a running Pod is read, to notice that Tekton has missed its end.
const RUNNING_POD_INTERVAL: Duration = Duration::from_secs(15);
/// The time after which an unresponsive controller or API server is reported.
const RESPONSE_DELAY: Duration = Duration::from_secs(10);
/// The time after which a Pod that has not started is reported even without a known cause.
const SLOW_START_DELAY: Duration = Duration::from_secs(30);
/// The maximum number of different problems that one watcher reports.
const MAX_PROBLEMS: usize = 16;
/// The reason of a TaskRun whose Pod a ResourceQuota forbids.
const EXCEEDED_QUOTA: &str = "ExceededResourceQuota";
const CONTROLLER_HINT: &str =
    "check that its controller is running: kubectl get pods -n tekton-pipelines";

/// An object of Tekton that must make progress.
pub(super) struct Awaited {
    object: Arc<Value>,
    namespace: String,
    stage: Stage,
}

/// What must happen next. A wait is measured from the last change of this value.
#[derive(Clone, PartialEq, Eq)]
enum Stage {
    /// Tekton must start or continue a PipelineRun that has this resource version.
    IdleRun(String),
    /// Tekton must create the Pod of a TaskRun.
    NoPod,
    /// Kubernetes must start this Pod.
    Starting(String),
    /// The steps of this Pod must end.
    Running(String),
}

impl Stage {
    /// A step that has started still waits if another container keeps the TaskRun pending.
    fn of_pod(task_run: &Value, pod: Option<String>, has_started: bool) -> Stage {
        let is_pending =
            condition(&task_run["status"]).is_some_and(|found| found["reason"] == "Pending");
        match pod {
            None => Stage::NoPod,
            Some(pod) if has_started && !is_pending => Stage::Running(pod),
            Some(pod) => Stage::Starting(pod),
        }
    }
}

impl Awaited {
    /// Returns a PipelineRun if it has not ended, although none of its TaskRuns is active.
    pub fn idle_run(view: &RunView) -> Option<Awaited> {
        let object = Arc::clone(view.runs.borrow().as_ref()?.get(&view.place.name)?);
        let is_idle = !is_over(&object) && view.own_task_runs().iter().all(|child| is_over(child));
        let stage = Stage::IdleRun(text(&object["metadata"]["resourceVersion"]).to_owned());
        is_idle.then(|| Awaited { object, namespace: view.place.namespace.clone(), stage })
    }

    /// Returns the TaskRun of an attempt, even if the attempt has ended.
    pub fn attempt(view: &RunView, wanted: &AttemptSelector) -> Option<Awaited> {
        let state = find_state(wanted, &view.place, &view.runs.borrow(), &view.task_runs.borrow());
        let object = Arc::clone(view.task_runs.borrow().as_ref()?.get(state.task_run.as_ref()?)?);
        let has_started = state.first_step_ms().is_some();
        let stage = Stage::of_pod(&object, state.pod, has_started);
        Some(Awaited { object, namespace: view.place.namespace.clone(), stage })
    }

    /// Returns a TaskRun that has no retries.
    pub fn task_run(namespace: &str, object: Arc<Value>) -> Awaited {
        let status = &object["status"];
        let pod = status["podName"].as_str().filter(|pod| !pod.is_empty()).map(str::to_owned);
        let has_started =
            |step: &Value| step["running"].is_object() || step["terminated"].is_object();
        let stage = Stage::of_pod(&object, pod, items(&status["steps"]).iter().any(has_started));
        Awaited { object, namespace: namespace.to_owned(), stage }
    }

    /// Returns Tekton's last statement about the object, or `None` if it has made none.
    fn tekton_message(&self) -> Option<String> {
        let condition = condition(&self.object["status"])?;
        Some(format!("[{}] {}", text(&condition["reason"]), text(&condition["message"])))
    }

    /// Returns a problem that Tekton's object shows by itself after a wait of this length.
    fn find_problem(&self, waited: Duration) -> Option<String> {
        let condition = condition(&self.object["status"]);
        if let Some(condition) = condition.filter(|found| found["reason"] == EXCEEDED_QUOTA) {
            return Some(format!("the Pod cannot start: {}", text(&condition["message"])));
        }
        let kind = match self.stage {
            _ if waited < RESPONSE_DELAY => return None,
            Stage::IdleRun(_) => "PipelineRun",
            Stage::NoPod => "TaskRun",
            Stage::Starting(_) | Stage::Running(_) => return None,
        };
        let name = format!("{kind} {}/{}", self.namespace, text(&self.object["metadata"]["name"]));
        Some(match self.tekton_message() {
            None => format!("Tekton has not started {name}; {CONTROLLER_HINT}"),
            Some(message) => format!(
                "Tekton does not continue {name}, whose status is {message}; {CONTROLLER_HINT}"
            ),
        })
    }
}

/// The time that an object has spent in its current stage.
struct Wait {
    stage: Stage,
    since: Instant,
    pod_read: Instant,
    /// Whether the steps had ended when the Pod was last read.
    has_pod_ended: bool,
}

/// Warns once about each reason for a wait of one attempt.
pub(super) struct WaitWatcher<'a> {
    api: &'a Api,
    /// `None` if no attempt is left that could show warnings.
    sink: Option<&'a dyn Sink>,
    problems: Mutex<Problems>,
}

#[derive(Default)]
struct Problems {
    reported: Vec<String>,
    /// The latest problem, unless the awaited object has made progress since.
    current: Option<String>,
}

impl<'a> WaitWatcher<'a> {
    pub fn new(api: &'a Api, sink: Option<&'a dyn Sink>) -> WaitWatcher<'a> {
        WaitWatcher { api, sink, problems: Mutex::default() }
    }

    /// Waits for `work`, and meanwhile warns if the object that `awaited` returns makes no progress.
    /// Each warning begins with `prefix`.
    pub async fn explain<T>(
        &self,
        prefix: &str,
        awaited: impl Fn() -> Option<Awaited>,
        work: impl Future<Output = T>,
    ) -> T {
        tokio::select! {
            biased;
            result = work => result,
            never = self.watch(prefix, awaited) => match never {},
        }
    }

    /// Appends the reason why the awaited object has not started to the message of a failure.
    pub async fn add_problem(&self, awaited: Option<Awaited>, message: &mut String) {
        let problem = match awaited.map(|awaited| (awaited.namespace, awaited.stage)) {
            Some((_, Stage::Running(_))) => return,
            Some((namespace, Stage::Starting(pod))) => {
                let reader = PodReader { api: self.api, namespace: &namespace, pod: &pod };
                tokio::time::timeout(POD_INTERVAL, reader.find_obstacle()).await.ok().flatten()
            }
            _ => None,
        };
        // Tekton deletes the Pod of a TaskRun that has timed out.
        let Some(problem) = problem.or_else(|| self.problems().current.clone()) else { return };
        if !message.contains(problem.trim_start_matches("the Pod cannot start: ")) {
            *message = format!("{message}: {problem}");
        }
    }

    fn problems(&self) -> MutexGuard<'_, Problems> {
        self.problems.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn watch(&self, prefix: &str, awaited: impl Fn() -> Option<Awaited>) -> Infallible {
        let (mut wait, mut last_response) = (None::<Wait>, Instant::now());
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let (now, outage) = (Instant::now(), self.api.trouble());
            if !outage.is_empty() {
                // The local copies are outdated, so they show nothing about Tekton.
                wait = None;
                if now - last_response >= RESPONSE_DELAY {
                    self.report(prefix, format!("Tenon keeps retrying, because {outage}")).await;
                }
                continue;
            }
            last_response = now;
            let Some(awaited) = awaited().filter(|awaited| !is_over(&awaited.object)) else {
                wait = None;
                continue;
            };
            wait.take_if(|wait| wait.stage != awaited.stage);
            let wait = wait.get_or_insert_with(|| {
                self.problems().current = None;
                let stage = awaited.stage.clone();
                Wait { stage, since: now, pod_read: now, has_pod_ended: false }
            });
            let problem = match awaited.find_problem(now - wait.since) {
                Some(problem) => Some(problem),
                None => {
                    let read = self.find_problem_of_pod(&awaited, wait);
                    tokio::time::timeout(POD_INTERVAL, read).await.ok().flatten()
                }
            };
            if let Some(problem) = problem {
                self.report(prefix, problem).await;
            }
        }
    }

    /// Reads the Pod if this is due, and returns why its TaskRun makes no progress.
    async fn find_problem_of_pod(&self, awaited: &Awaited, wait: &mut Wait) -> Option<String> {
        let (pod, interval) = match &awaited.stage {
            Stage::Starting(pod) => (pod, POD_INTERVAL),
            Stage::Running(pod) => (pod, RUNNING_POD_INTERVAL),
            Stage::IdleRun(_) | Stage::NoPod => return None,
        };
        if wait.pod_read.elapsed() < interval {
            return None;
        }
        wait.pod_read = Instant::now();
        let reader = PodReader { api: self.api, namespace: &awaited.namespace, pod };
        let is_starting = matches!(awaited.stage, Stage::Starting(_));
        if is_starting && let Some(obstacle) = reader.find_obstacle().await {
            return Some(format!("the Pod cannot start: {obstacle}"));
        }
        let had_ended = std::mem::replace(&mut wait.has_pod_ended, reader.has_ended().await);
        if wait.has_pod_ended {
            let problem = format!("Tekton has missed the end of Pod {pod}; {CONTROLLER_HINT}");
            return had_ended.then_some(problem);
        }
        if !is_starting || wait.since.elapsed() < SLOW_START_DELAY {
            return None;
        }
        let status = reader.describe_delay().await.or_else(|| awaited.tekton_message())?;
        let namespace = &awaited.namespace;
        Some(format!(
            "the Pod has not started yet: {status}; see `kubectl describe pod -n {namespace} {pod}`"
        ))
    }

    async fn report(&self, prefix: &str, problem: String) {
        let warning = format!("warning: {prefix}{problem}");
        {
            let mut problems = self.problems();
            problems.current = Some(problem.clone());
            if problems.reported.len() == MAX_PROBLEMS || problems.reported.contains(&problem) {
                return;
            }
            problems.reported.push(problem);
        }
        if let Some(sink) = self.sink {
            sink.note(&warning).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_object_that_tekton_ignores_is_reported_after_a_delay() {
        let object = Arc::new(json!({ "metadata": { "name": "build" } }));
        let task_run = Awaited::task_run("ci", object);
        assert_eq!(task_run.find_problem(RESPONSE_DELAY / 2), None);
        let problem = task_run.find_problem(RESPONSE_DELAY).unwrap();
        assert!(problem.starts_with("Tekton has not started TaskRun ci/build; check"), "{problem}");

        let condition = json!({ "type": "Succeeded", "reason": "Running", "message": "1 left" });
        let object = Arc::new(json!({ "status": { "conditions": [condition] } }));
        let run = Awaited { object, stage: Stage::IdleRun(String::new()), ..task_run };
        let problem = run.find_problem(RESPONSE_DELAY).unwrap();
        assert!(problem.contains("whose status is [Running] 1 left"), "{problem}");
    }
}
