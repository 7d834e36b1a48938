//! Finds the steps that `tenon logs --failed` prints.

use std::collections::BTreeMap;

use tenon_engine::Kind;
use tenon_engine::event::{Event, Status};
use tenon_process::exit::Failure;
use tenon_proto::control::v1::Run;
use tenon_reporter::filter::Filter;

use crate::run_source::{EventQuery, RunSource};

/// A task that has failed in its last attempt.
pub struct FailedTask {
    /// The name of the task in its pipeline.
    pub name: String,
    pub task_run: String,
    pub message: String,
    /// The steps that have started and failed. Empty if, for example, an image is missing.
    pub steps: Vec<FailedStep>,
}

pub struct FailedStep {
    pub name: String,
    /// The sequence number of the step's start, which excludes the output of earlier attempts.
    pub start_seq: u64,
    pub exit_code: Option<i32>,
}

/// Returns the failed tasks of a run, in the order in which they have ended.
pub fn find_failed_tasks(runs: &dyn RunSource, run: &Run) -> Result<Vec<FailedTask>, Failure> {
    let kinds =
        vec![Kind::StepStart, Kind::StepEnd, Kind::TaskRetry, Kind::TaskLost, Kind::TaskEnd];
    let query = EventQuery { filter: Filter { kinds, ..Filter::default() }, ..EventQuery::of(run) };
    let mut finder = Finder { has_timed_out: run.status == "timeout", ..Finder::default() };
    runs.events(&query)?
        .each(|stored| stored.event().into_iter().for_each(|event| finder.add(event)))?;
    Ok(finder.failed)
}

#[derive(Default)]
struct Finder {
    /// Whether the timeout of the run has cancelled its tasks.
    has_timed_out: bool,
    /// For each unfinished TaskRun, the steps of its current attempt that are running or have failed.
    steps: BTreeMap<String, Vec<FailedStep>>,
    failed: Vec<FailedTask>,
}

impl Finder {
    fn add(&mut self, event: Event) {
        let (task_run, name) = (event.task_run.unwrap_or_default(), event.step.unwrap_or_default());
        let mut steps = self.steps.remove(&task_run).unwrap_or_default();
        match (event.kind, event.status) {
            (Kind::StepStart, _) => {
                steps.push(FailedStep { name, start_seq: event.seq, exit_code: None });
            }
            (Kind::StepEnd, Some(Status::Succeeded | Status::Skipped)) => {
                steps.retain(|step| step.name != name);
            }
            (Kind::StepEnd, _) => {
                let ended = steps.iter_mut().filter(|step| step.name == name);
                ended.for_each(|step| step.exit_code = event.exit_code);
            }
            (Kind::TaskEnd, Some(status)) if self.is_failure(status) => {
                let name = event.task.unwrap_or_else(|| task_run.clone());
                let message = event.message.unwrap_or_default();
                return self.failed.push(FailedTask { name, task_run, message, steps });
            }
            _ => return,
        }
        self.steps.insert(task_run, steps);
    }

    fn is_failure(&self, status: Status) -> bool {
        matches!(status, Status::Failed | Status::InfraFailed | Status::Timeout)
            || status == Status::Cancelled && self.has_timed_out
    }
}
