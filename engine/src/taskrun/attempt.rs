//! The state of one attempt of a TaskRun, including its progress on the current agent.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tenon_tekton::pod::Pod;
use tenon_tekton::v1::{TaskRunResult, TaskSpec};

use super::TaskRunOutcome;
use super::details::PlacementDetails;
use crate::claims::AttemptClaims;
use crate::directory_cache::DirectoryCacheUse;
use crate::host_use::HostUse;
use crate::preparation::Preparation;
use crate::report::{StepEnd, WorkspaceUse};
use crate::test_summary::TestSummary;
use crate::usage::ResourceUsage;
use crate::work::{Requirements, StopReason};
use crate::{AttemptId, RunId, Time};

/// How far an attempt of a TaskRun has progressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum AttemptPhase {
    /// The attempt waits because the run has reached its limit of parallel attempts, or because the
    /// engine is searching the cache for its result.
    Queued,
    /// The attempt waits for an agent.
    Waiting,
    /// The attempt is assigned to an agent, which has not confirmed the start yet.
    Placed,
    /// The agent is executing the attempt.
    Running,
    /// The attempt has ended.
    Over,
}

/// The progress of a step on the current agent.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct StepProgress {
    pub(crate) name: String,
    pub(crate) display_name: Option<String>,
    pub(crate) span_id: String,
    pub(crate) started: Option<Time>,
    pub(crate) end: Option<(Time, StepEnd)>,
    /// Whether the engine itself has created the `step-end` event, because the agent did not report
    /// the end of the step.
    pub(crate) closed: bool,
}

/// The progress of a sidecar on the current agent.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct SidecarProgress {
    pub(crate) name: String,
    pub(crate) span_id: String,
    pub(crate) started: Option<Time>,
    pub(crate) end: Option<SidecarEnd>,
}

/// The way in which a sidecar ended.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct SidecarEnd {
    pub(crate) time: Time,
    pub(crate) exit_code: i32,
    pub(crate) stopped: bool,
    pub(crate) oom_killed: bool,
    pub(crate) image_id: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) image_fingerprint: String,
    pub(crate) container_id: String,
}

/// The reason why an attempt waits for an agent, as a stable code and as a message for users.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct WaitReason {
    pub(crate) reason: String,
    pub(crate) message: String,
}

/// The state of the current attempt of a TaskRun.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Attempt {
    pub(crate) number: u32,
    pub(crate) placement: u32,
    pub(crate) phase: AttemptPhase,
    pub(crate) agent: Option<String>,
    /// The reason why the attempt waits for an agent. `None` if the leader has not reported one.
    pub(crate) waits: Option<WaitReason>,
    /// The time at which the attempt left the queue of the run. Its timeout starts at this time,
    /// which is also Tekton's `status.startTime`.
    pub(crate) start: Option<Time>,
    /// The time at which the agent started the attempt, by the agent's clock.
    pub(super) agent_start: Option<Time>,
    pub(crate) completion: Option<Time>,
    pub(crate) deadline: Option<Time>,
    pub(crate) stopping: Option<StopReason>,
    /// Whether the engine has already created the `task-start` event of this attempt.
    pub(super) announced: bool,
    pub(super) span_id: String,
    /// The name of the attempt's Pod. It is kept after the end of the attempt.
    pub(crate) pod_name: String,
    pub(super) pod: Option<Arc<Pod>>,
    pub(super) requirements: Arc<Requirements>,
    pub(crate) task_spec: Option<Arc<TaskSpec>>,
    pub(crate) steps: Vec<StepProgress>,
    pub(crate) sidecars: Vec<SidecarProgress>,
    pub(crate) verdict: Option<TaskRunOutcome>,
    pub(crate) results: Vec<TaskRunResult>,
    /// The snapshots that the agent has saved and restored. They are shown in the event about the
    /// end of the attempt.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) workspaces: Vec<WorkspaceUse>,
    /// The cached directories, which move to an event in the command that reports them.
    #[serde(skip)]
    pub(super) directory_caches: Vec<DirectoryCacheUse>,
    /// The duration of the agent's preparation before the first step, and the pulled images. They
    /// are shown in the event about the end of the attempt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) prepared: Option<Box<Preparation>>,
    /// The summary of the task's test reports. It is shown in the event about the end of the
    /// attempt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) tests: Option<Box<TestSummary>>,
    /// The hosts that the attempt has tried to reach on the current agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) hosts: Option<Box<HostUse>>,
    /// The message about the first artifact that could not be saved on the current agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) unsaved_artifact: Option<String>,
    /// The number of events with warnings of agents.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(super) warnings: u32,
    /// The earliest time at which the attempt can be assigned to an agent again after an
    /// infrastructure failure.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) not_before: Option<Time>,
    /// `None` if the run has no context, or if the attempt has ended or never left the run's queue.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) details: Option<Box<PlacementDetails>>,
    #[serde(default, skip_serializing_if = "AttemptClaims::is_empty")]
    pub(crate) claims: Box<AttemptClaims>,
}

fn is_zero(count: &u32) -> bool {
    *count == 0
}

impl Attempt {
    /// Returns the time at which the agent started the attempt, by the agent's clock.
    pub(crate) fn agent_start(&self) -> Option<Time> {
        self.agent_start
    }

    pub(super) fn new(run: RunId, task_run: &str, number: u32) -> Self {
        let mut attempt = Attempt {
            number,
            placement: 0,
            phase: AttemptPhase::Queued,
            agent: None,
            waits: None,
            start: None,
            agent_start: None,
            completion: None,
            deadline: None,
            stopping: None,
            announced: false,
            span_id: String::new(),
            pod_name: String::new(),
            pod: None,
            requirements: Arc::default(),
            task_spec: None,
            steps: Vec::new(),
            sidecars: Vec::new(),
            verdict: None,
            results: Vec::new(),
            workspaces: Vec::new(),
            directory_caches: Vec::new(),
            prepared: None,
            tests: None,
            hosts: None,
            unsaved_artifact: None,
            warnings: 0,
            not_before: None,
            details: None,
            claims: Box::default(),
        };
        attempt.next_placement(run, task_run);
        attempt
    }

    /// Prepares the attempt for another agent after an infrastructure failure. All steps and
    /// sidecars start from the beginning.
    pub(super) fn next_placement(&mut self, run: RunId, task_run: &str) {
        self.placement += 1;
        self.agent = None;
        self.waits = None;
        self.agent_start = None;
        self.unsaved_artifact = None;
        self.claims.copies.clear();
        self.claims.repairs.clear();
        let id = AttemptId {
            run,
            task_run: task_run.to_owned(),
            attempt: self.number,
            placement: self.placement,
        };
        self.span_id = id.span_id();
        if let Some(pod) = &self.pod {
            self.steps = pod
                .steps
                .iter()
                .map(|step| StepProgress {
                    name: step.name.clone(),
                    display_name: crate::event_buffer::non_empty(&step.display_name),
                    span_id: id.container_span_id(&format!("step-{}", step.name)),
                    started: None,
                    end: None,
                    closed: false,
                })
                .collect();
            self.sidecars = pod
                .sidecars
                .iter()
                .map(|sidecar| SidecarProgress {
                    name: sidecar.name.clone(),
                    span_id: id.container_span_id(&format!("sidecar-{}", sidecar.name)),
                    started: None,
                    end: None,
                })
                .collect();
        }
    }

    /// Returns the combined resource usage of all steps.
    pub(super) fn usage(&self) -> ResourceUsage {
        let ends = self.steps.iter().filter_map(|step| step.end.as_ref());
        ResourceUsage::all(ends.filter_map(|(_, end)| end.usage))
    }
}
