//! The executor of the custom task `Run`.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::Value;
use tenon_executor::{Answer, Ended, Executor, Outcome, Task, Trouble};
use tenon_tekton::budget::LIMIT_EXCEEDED;

use super::still_waiting;
use crate::run::pipeline_run;
use crate::run_tree::{RunTrees, child_depth};

/// The interval between two checks of a child run. It is long, because the end of the run triggers a
/// check immediately.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// A run that was started by a `Run` task.
#[derive(Clone, Debug, PartialEq)]
pub struct ChildRun {
    /// The ID of the run.
    pub id: String,
    /// How the run ended. `None` if it is still in progress.
    pub end: Option<ChildRunOutcome>,
}

/// The outcome of a run that was started by a `Run` task.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ChildRunOutcome {
    pub has_succeeded: bool,
    /// The reason in the run's condition `Succeeded`, as in Tekton.
    pub reason: String,
    /// A message for users about the outcome.
    pub message: String,
    /// The results of the run, which become the results of the task.
    pub results: BTreeMap<String, String>,
}

/// Starts and cancels runs for `Run` tasks.
pub trait ChildRunControl: Send + Sync + 'static {
    /// Finds the PipelineRun that a task has started. Its name is the key of the task. The result
    /// must include all runs that were started before the call.
    fn find(&self, task: &Task) -> impl Future<Output = Result<Option<ChildRun>, Trouble>> + Send;

    /// Starts a PipelineRun, or returns the existing run with the same name. The new run can refer
    /// to the Tasks and Pipelines in the documents of the `parent` run. The inner error means that
    /// the run is invalid, so retrying will not help.
    fn start(
        &self,
        parent: &str,
        run: Value,
        within: Duration,
    ) -> impl Future<Output = Result<Result<ChildRun, String>, Trouble>> + Send;

    /// Returns the oldest known ancestor of a run, or the run itself. Its descendants share one
    /// limit. A process that has started all of them itself does not need to look further.
    fn root_of(&self, run: &str) -> impl Future<Output = Result<String, Trouble>> + Send {
        std::future::ready(Ok(run.to_owned()))
    }

    /// Cancels a run. Its `finally` tasks still run. Has no effect if the run has ended.
    fn cancel(&self, id: &str, message: &str) -> impl Future<Output = Result<(), Trouble>> + Send;
}

pub(super) struct RunExecutor<R> {
    pub(super) runs: R,
    pub(super) trees: RunTrees,
}

impl<R: ChildRunControl> Executor for RunExecutor<R> {
    async fn start(&self, task: &Task) -> Outcome {
        let child = match self.runs.find(task).await? {
            Some(child) => child,
            None if task.has_begun => {
                let message = "the started run was removed from the history";
                return Ok(Answer::failed(message).reason("RunRemoved"));
            }
            None => {
                let root = self.runs.root_of(&task.run_id).await?;
                let reservation = match self.trees.reserve(&root, child_depth(&task.object)) {
                    Ok(reservation) => reservation,
                    Err(limit) => {
                        return Ok(
                            Answer::failed_for_good(limit.to_string()).reason(LIMIT_EXCEEDED)
                        );
                    }
                };
                let run = pipeline_run(&task.object, &task.key, &task.run_id, task.number);
                match self.runs.start(&task.run_id, run, task.answer_within).await? {
                    Ok(child) => {
                        reservation.confirm(&child.id);
                        child
                    }
                    Err(why) => {
                        reservation.count_refusal();
                        return Ok(Answer::failed_for_good(why).reason("RunRefused"));
                    }
                }
            }
        };
        let id = &child.id;
        let Some(end) = child.end else {
            let message = format!("run {id} continues: tenon logs {id} --follow");
            return still_waiting(message, CHECK_INTERVAL);
        };
        if !end.has_succeeded {
            let message = format!("run {id}: {}", end.message);
            return Ok(Answer::failed(message).reason(end.reason));
        }
        let with = |answer: Answer, (name, value)| answer.result(name, value);
        Ok(end.results.into_iter().fold(Answer::succeeded(), with))
    }

    async fn kill(&self, task: &Task, reason: &str) -> Result<Ended, Trouble> {
        let Some(child) = self.runs.find(task).await? else {
            return Ok(Ended::Gone);
        };
        if child.end.is_some() {
            return Ok(Ended::Gone);
        }
        let message = format!("cancelled together with run {}: {reason}", task.run_id);
        self.runs.cancel(&child.id, &message).await?;
        let message = format!("run {} is being cancelled", child.id);
        Ok(Ended::NotYet { message, check_after: CHECK_INTERVAL })
    }
}
