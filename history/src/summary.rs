//! The summary of a run, which is stored in `run.json`.
//!
//! The summary is derived from the events of the run while they are appended, and can therefore
//! never contradict them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tenon_engine::cancellation::Cancellation;
use tenon_engine::event::{Event, Kind, Status, pipeline_name};
use tenon_engine::test_summary::{TestFailure, TestSummary};
use tenon_engine::usage::ResourceUsage;
use tenon_engine::{RunId, Time};

use crate::CommitDetails;

/// The maximum size in bytes of the failed tests that a summary lists for all tasks together.
const MAX_FAILURES_BYTES: usize = 256 << 10;
/// The maximum size in bytes of the hashes of passed tests for all tasks together.
const MAX_HASHES_BYTES: usize = 16_000;
/// The maximum length in bytes of the message or the Pipeline's name in a summary. Lists of runs
/// read the summaries of all namespaces.
const MAX_TEXT_BYTES: usize = 16 << 10;
/// The size in bytes that a failed test has besides its texts.
const FAILURE_BYTES: usize = 128;

/// The status of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RunStatus {
    /// The run was submitted as pending, and has not been released yet.
    Pending,
    /// The run is in progress.
    Running,
    /// The executing process exited before the run finished.
    Interrupted,
    /// All required tasks have succeeded.
    Succeeded,
    /// A task failed, or the run violates Tekton's rules.
    Failed,
    /// The run failed because of the infrastructure, not because of the pipeline.
    #[serde(rename = "infrafailed")]
    InfraFailed,
    /// The run was stopped by a timeout.
    Timeout,
    Cancelled,
}

impl RunStatus {
    /// Returns the name of the status in JSON and in tables.
    pub fn as_str(self) -> &'static str {
        match self {
            RunStatus::Pending => "pending",
            RunStatus::Running => "running",
            RunStatus::Interrupted => "interrupted",
            RunStatus::Succeeded => "succeeded",
            RunStatus::Failed => "failed",
            RunStatus::InfraFailed => "infrafailed",
            RunStatus::Timeout => "timeout",
            RunStatus::Cancelled => "cancelled",
        }
    }

    /// Returns the exit code of `tenon run` for this status (docs/reference/events.md), or `None` if the run
    /// has not ended.
    pub fn exit_code(self) -> Option<i32> {
        match self {
            RunStatus::Pending | RunStatus::Running | RunStatus::Interrupted => None,
            RunStatus::Succeeded => Some(0),
            RunStatus::Failed => Some(5),
            RunStatus::InfraFailed => Some(3),
            RunStatus::Timeout => Some(6),
            RunStatus::Cancelled => Some(130),
        }
    }
}

impl From<Status> for RunStatus {
    fn from(status: Status) -> RunStatus {
        match status {
            Status::Succeeded | Status::Skipped => RunStatus::Succeeded,
            Status::Failed | Status::NotRun => RunStatus::Failed,
            Status::InfraFailed => RunStatus::InfraFailed,
            Status::Timeout => RunStatus::Timeout,
            Status::Cancelled => RunStatus::Cancelled,
        }
    }
}

/// The number of tasks in a run by status. Each matrix combination counts as a task.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskCounts {
    /// Tasks that have succeeded.
    pub succeeded: u32,
    /// Tasks that failed, timed out, were cancelled or were lost.
    pub failed: u32,
    /// Tasks that were skipped or never started.
    pub skipped: u32,
    /// Tasks that are in progress.
    pub running: u32,
    /// Cancelled tasks, which are also included in `failed`.
    #[serde(default)]
    pub cancelled: u32,
    /// Tasks that a rerun keeps from an earlier run, which are also included in `skipped`.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub reused: u32,
}

/// The summary of a run, which is the content of `run.json`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Summary {
    /// The ID of the run.
    pub id: RunId,
    /// The namespace of the run.
    pub namespace: String,
    /// The name of the PipelineRun or TaskRun.
    pub name: String,
    /// The kind of the run: `PipelineRun` or `TaskRun`.
    pub kind: String,
    /// The name of the Pipeline, or of the Task of a TaskRun. `None` if the specification is
    /// embedded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pipeline: Option<String>,
    /// The status of the run.
    pub status: RunStatus,
    /// The reason for the status, as Tekton defines it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// A human-readable message that explains the status.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// Who or what has cancelled the run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cancellation: Option<Box<Cancellation>>,
    /// The time when the run started.
    pub started: Time,
    /// The time when the run ended, or `None` if it is still in progress.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended: Option<Time>,
    /// The number of tasks by status.
    pub tasks: TaskCounts,
    /// The total resource usage of all steps, including earlier attempts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub usage: Option<ResourceUsage>,
    /// The total time for which the ended attempts of all tasks have occupied agents, in milliseconds.
    /// `None` if an earlier release has started the run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub agent_ms: Option<u64>,
    /// The sum of [`Event::claim_wait_ms`].
    #[serde(default, skip_serializing_if = "is_zero")]
    pub claim_wait_ms: u64,
    /// The test report summaries, keyed by task name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tests: BTreeMap<String, TestSummary>,
    /// The title of the commit for which the run was started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub title: Option<String>,
    /// The author, title and pull request of the commit. Empty for runs from earlier releases.
    #[serde(default, skip_serializing_if = "CommitDetails::is_empty")]
    pub commit: CommitDetails,
    /// The name under which the run is grouped in the Tekton Results API, in the form
    /// `NAMESPACE/results/NAME`. It is read from an annotation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result: Option<String>,
    /// The name of the task that failed first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failed_task: Option<String>,
    /// The exit code of the `tenon run` command for this run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exit_code: Option<i32>,
    /// The labels of the PipelineRun or TaskRun. A cluster stores this field and the following ones
    /// separately from the summary.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// The ID of the original run, if this run is a rerun.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rerun_of: Option<RunId>,
    /// The project directory in which the run was started. `None` for cluster runs and for runs
    /// stored by an older release.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub project: Option<String>,
    /// The sequence number of the last event included in this summary, or 0 if unknown.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub last_seq: u64,
}

/// Returns the part of an event's text that a summary keeps.
fn shorten(text: &str) -> String {
    if text.len() <= MAX_TEXT_BYTES {
        return text.to_owned();
    }
    format!("{}…", &text[..text.floor_char_boundary(MAX_TEXT_BYTES)])
}

fn is_zero<T: Default + PartialEq>(number: &T) -> bool {
    *number == T::default()
}

impl Summary {
    /// Creates the summary of a run that is about to start.
    pub fn new(id: RunId, namespace: &str, name: &str, kind: &str, started: Time) -> Summary {
        Summary {
            id,
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            kind: kind.to_owned(),
            pipeline: None,
            status: RunStatus::Running,
            reason: None,
            message: None,
            cancellation: None,
            started,
            ended: None,
            tasks: TaskCounts::default(),
            usage: None,
            agent_ms: None,
            claim_wait_ms: 0,
            tests: BTreeMap::new(),
            title: None,
            commit: CommitDetails::default(),
            result: None,
            failed_task: None,
            exit_code: None,
            labels: BTreeMap::new(),
            rerun_of: None,
            project: None,
            last_seq: 0,
        }
    }

    /// Updates the summary with the next event of the run.
    pub fn observe(&mut self, event: &Event) {
        if let (Kind::StepEnd, Some(usage)) = (event.kind, event.usage) {
            self.usage = Some(self.usage.unwrap_or_default().and(usage));
        }
        if let (Some(tests), Some(task)) = (&event.tests, event.task.as_ref()) {
            self.add_tests(task, tests, event.kind == Kind::TaskRetry);
        }
        if let (Kind::TaskEnd, None, Some(task)) = (event.kind, &event.tests, &event.task) {
            self.mark_untested(task);
        }
        self.add_agent_time(event);
        let waited = event.claim_wait_ms.unwrap_or(0).unsigned_abs();
        self.claim_wait_ms = self.claim_wait_ms.saturating_add(waited);
        match event.kind {
            Kind::RunQueued => self.status = RunStatus::Pending,
            Kind::RunStart => {
                self.status = RunStatus::Running;
                self.started = event.time;
                if event.pipeline.is_some() {
                    self.pipeline = event.pipeline.as_deref().map(shorten);
                }
            }
            Kind::TaskStart
                if event.attempt.unwrap_or(1) == 1 && event.placement.unwrap_or(1) == 1 =>
            {
                self.tasks.running += 1;
            }
            Kind::TaskEnd => {
                self.tasks.running = self.tasks.running.saturating_sub(1);
                match event.status {
                    Some(Status::Succeeded) => self.tasks.succeeded += 1,
                    Some(Status::Skipped | Status::NotRun) => self.tasks.skipped += 1,
                    status => {
                        self.tasks.failed += 1;
                        self.tasks.cancelled += u32::from(status == Some(Status::Cancelled));
                        if status != Some(Status::Cancelled) && self.failed_task.is_none() {
                            self.failed_task.clone_from(&event.task);
                        }
                    }
                }
            }
            Kind::TaskSkip => {
                self.tasks.skipped += 1;
                self.tasks.reused += u32::from(event.kept_from().is_some());
            }
            Kind::RunEnd => {
                self.ended = Some(event.time);
                self.status = event.status.map_or(RunStatus::Failed, RunStatus::from);
                self.reason.clone_from(&event.reason);
                self.message = event.message.as_deref().map(shorten);
                self.cancellation.clone_from(&event.cancellation);
                self.exit_code = self.status.exit_code();
                self.tasks.running = 0;
            }
            _ => {}
        }
    }

    /// Adds the duration of an attempt on an agent. Custom tasks, such as approvals, have no agent.
    fn add_agent_time(&mut self, event: &Event) {
        match event.kind {
            // The events of earlier releases lack the origin, and their durations include waiting.
            Kind::RunQueued | Kind::RunStart if event.origin.is_some() => {
                self.agent_ms.get_or_insert(0);
            }
            Kind::TaskEnd | Kind::TaskRetry | Kind::TaskLost if event.agent.is_some() => {
                let duration = event.duration_ms.unwrap_or(0).max(0).unsigned_abs();
                self.agent_ms = self.agent_ms.map(|total| total.saturating_add(duration));
            }
            _ => {}
        }
    }

    /// Adds the test reports of one attempt of a task. If the task is retried, its failed tests
    /// count as flaky until they fail again.
    fn add_tests(&mut self, task: &str, tests: &TestSummary, is_tried_again: bool) {
        let mut tests = tests.clone();
        if is_tried_again {
            tests.failures.iter_mut().for_each(|failure| failure.flaky = true);
            tests = TestSummary { failures: tests.failures, ..TestSummary::default() };
        }
        let hashes = self.tests.values().chain([&tests]).map(|tests| tests.passed_hashes.len());
        if hashes.sum::<usize>() > MAX_HASHES_BYTES {
            tests.passed_hashes.clear();
        }
        self.tests.entry(task.to_owned()).or_default().add(&tests);
        self.limit_failures(task);
    }

    /// Removes the last failed tests of a task while those of the run are too large. They are still
    /// counted, and the events list them.
    fn limit_failures(&mut self, task: &str) {
        let size = |it: &TestFailure| {
            FAILURE_BYTES
                + it.name.len()
                + it.message.len()
                + it.file.as_ref().map_or(0, String::len)
        };
        let mut bytes: usize = self.tests.values().flat_map(|it| &it.failures).map(size).sum();
        let Some(tests) = self.tests.get_mut(task) else { return };
        while bytes > MAX_FAILURES_BYTES
            && let Some(removed) = tests.failures.pop()
        {
            bytes -= size(&removed);
        }
        tests.failures.shrink_to_fit();
    }

    /// Records that a task ended without a test report. Tests that failed in earlier attempts are
    /// reclassified from flaky to failed.
    fn mark_untested(&mut self, task: &str) {
        let tests =
            self.tests.get_mut(task).filter(|it| [it.passed, it.failed, it.skipped] == [0; 3]);
        if let Some(tests) = tests {
            tests.failures.iter_mut().for_each(|failure| failure.flaky = false);
            tests.failed = u32::try_from(tests.failures.len()).unwrap_or(u32::MAX);
        }
    }

    /// Returns the pipeline name used to group related runs.
    pub fn pipeline_name(&self) -> &str {
        pipeline_name(self.pipeline.as_deref(), &self.name)
    }

    /// Returns the duration of the run in milliseconds, or `None` if it has not ended.
    pub fn duration_ms(&self) -> Option<i64> {
        self.ended.map(|ended| (ended.0 - self.started.0).max(0))
    }
}
