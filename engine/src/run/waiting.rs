//! Runs that cannot start yet.
//!
//! A run waits if it is pending, if its remote Tasks and Pipelines have not been fetched, if its
//! concurrency group is full, or if other runs use the memory. The event `run-queued` contains the
//! reason. When the run can start or is cancelled, it is processed as if it had just been submitted.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tenon_tekton::Object;
use tenon_tekton::budget::{Budget, Exceeded, LIMIT_EXCEEDED};
use tenon_tekton::k8s::ObjectMeta;
use tenon_tekton::rejection::Rejection;
use tenon_tekton::v1::{PipelineRunSpec, PipelineRunStatus, TaskRunSpec, TaskRunStatus};

use super::submit::add_server_metadata;
use super::{Run, RunInputs};
use crate::admission::Admission;
use crate::command::{CancelMode, RunObject, Submission};
use crate::event::Kind;
use crate::event_buffer::{EventBuffer, EventHeader};
use crate::groups::{GroupId, GroupState};
use crate::growth::TextWait;
use crate::plan::turn;
use crate::policy::{GroupSettings, RunPolicy};
use crate::taskrun::condition;
use crate::{SEPARATE_WORKSPACES, Time, TraceContext};

const PIPELINE_RUN: &str = "PipelineRunPending";
const TASK_RUN: &str = "TaskRunPending";
/// The reason that is shown for a run that waits or is rejected because its concurrency group is
/// full.
pub(super) const GROUP_FULL: &str = "ConcurrencyLimit";
/// The reason and the message that are shown for a run that waits for memory.
const MEMORY_FULL: &str = "CoordinatorMemoryLimit";
const MEMORY_FULL_MESSAGE: &str = "earlier runs use the share of the coordinators' memory that \
    this namespace can have; the run starts when some of them have ended";

/// The state of a run that waits for its concurrency group or for memory. Its `held` submission lacks
/// the Tasks and Pipelines.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct HeldAsText {
    /// The complete submission as JSON, which needs a tenth of the memory.
    submission: String,
    is_large: bool,
}

/// Returns whether `spec.status` says that the run must wait until a user starts it.
pub(super) fn is_pending(run: &RunObject) -> bool {
    match run {
        RunObject::PipelineRun(run) => run.spec.status == PIPELINE_RUN,
        RunObject::TaskRun(run) => run.spec.status == TASK_RUN,
    }
}

/// Removes the `spec.status` of a run.
pub(super) fn clear_status(run: &mut RunObject) {
    match run {
        RunObject::PipelineRun(run) => run.spec.status.clear(),
        RunObject::TaskRun(run) => run.spec.status.clear(),
    }
}

/// Returns Tekton's reason and message for a run whose remote Tasks and Pipelines have not been
/// fetched yet.
fn resolving_reason(run: &RunObject) -> (&'static str, String) {
    let is_remote = |resolver: Option<&String>| resolver.is_some_and(|it| !it.is_empty());
    let (reason, kind, what) = match run {
        RunObject::PipelineRun(run) => {
            let resolver = run.spec.pipeline_ref.as_ref().map(|it| &it.resolver);
            let is_pipeline = is_remote(resolver);
            let reason = if is_pipeline { "ResolvingPipelineRef" } else { "ResolvingTaskRef" };
            (reason, "PipelineRun", "resource")
        }
        RunObject::TaskRun(run) if is_remote(run.spec.task_ref.as_ref().map(|it| &it.resolver)) => {
            ("ResolvingTaskRef", "TaskRun", "resource")
        }
        RunObject::TaskRun(_) => ("ResolvingStepActionRef", "TaskRun", "StepAction"),
    };
    let ObjectMeta { namespace, name, .. } = run.metadata();
    (reason, format!("{kind} {namespace}/{name} awaiting remote {what}"))
}

impl CancelMode {
    /// Returns this cancel mode as Tekton's value for `spec.status` of a PipelineRun.
    pub fn as_str(self) -> &'static str {
        match self {
            CancelMode::Cancelled => "Cancelled",
            CancelMode::CancelledRunFinally => "CancelledRunFinally",
            CancelMode::StoppedRunFinally => "StoppedRunFinally",
        }
    }
}

/// Charges a waiting run for its submission, Secrets and ConfigMaps, if it shares a size limit with
/// other runs. `ceiling` is the size that they leave for it.
pub(super) fn budget_while_waiting(
    submission: &Submission,
    ceiling: Option<usize>,
) -> Result<Budget, Exceeded> {
    let budget = Budget::with_ceiling(ceiling);
    if ceiling.is_some() {
        budget.charge(submission)?;
        budget.charge_size(submission.materials_size.unwrap_or(0))?;
    }
    Ok(budget)
}

/// Removes everything from a submission except what describes the run.
fn remove_definitions(submission: &mut Submission) {
    submission.tasks.clear();
    submission.pipelines.clear();
    submission.step_actions.clear();
    submission.service_accounts.clear();
    submission.resolved.clear();
    match &mut submission.run {
        RunObject::PipelineRun(run) => run.spec = PipelineRunSpec::default(),
        RunObject::TaskRun(run) => run.spec = TaskRunSpec::default(),
    }
}

impl Run {
    /// Creates a run that cannot start yet. The caller must record the reason.
    pub(super) fn new_held(now: Time, mut submission: Submission, budget: Budget) -> Run {
        let id = submission.run_id;
        let mut header = EventHeader::new(id, TraceContext::of(id, &submission.run));
        header.describe(&submission, now);
        match &mut submission.run {
            RunObject::PipelineRun(run) => {
                add_server_metadata(&mut run.metadata, "PipelineRun", id, now);
                header.pipeline_run = Some(run.metadata.name.clone());
            }
            RunObject::TaskRun(run) => add_server_metadata(&mut run.metadata, "TaskRun", id, now),
        }
        let materials = RunInputs {
            run_uid: String::new(),
            step_actions: BTreeMap::new(),
            service_accounts: BTreeMap::new(),
            flags: submission.flags.clone(),
            parallel: None,
            rerun: submission.rerun.clone(),
            policy: RunPolicy::default(),
            resolved: BTreeMap::new(),
            delegated: submission.delegated,
            library: None,
            verdicts: BTreeMap::new(),
            origin: submission.origin.clone(),
            host_limits: submission.host_limits.clone(),
            budget,
        };
        let object = &submission.run;
        let mut run = Run::new(now, header, object.metadata(), object.workspaces(), materials);
        run.held = Some(Box::new(submission));
        run
    }

    /// Converts a held run to text. It waits for its concurrency group if `group_full` has a message.
    /// Otherwise it has a place there, and waits for memory.
    pub(super) fn wait_as_text(
        &mut self,
        now: Time,
        log: &mut EventBuffer,
        wait: TextWait,
        group_full: Option<String>,
    ) {
        let Some(mut held) = self.held.take() else { return };
        let (Ok(policy), Ok(submission)) = (RunPolicy::of(&held), serde_json::to_string(&held))
        else {
            // The start reports the invalid annotation.
            return self.begin_held(now, log, *held, None);
        };
        let budget = Budget::with_ceiling(Some(wait.room));
        let charged = budget.charge_size(submission.len() + held.materials_size.unwrap_or(0));
        let rest = (held.run.metadata(), held.run.workspaces(), &held.flags, &held.rerun);
        if let Err(exceeded) = charged.and_then(|()| budget.charge_copies(&rest, 2)) {
            return self.begin_held(now, log, *held, Some(exceeded.into()));
        }
        self.header.describe(&held, now);
        remove_definitions(&mut held);
        (self.materials.policy, self.materials.budget) = (policy, budget);
        (self.held, self.held_by_group, self.is_delayed) = (Some(held), group_full, false);
        self.held_as_text = Some(HeldAsText { submission, is_large: wait.is_large });
        self.push_queued_event(now, log);
    }

    /// Lets a run wait for memory after it has waited for its concurrency group.
    pub(crate) fn take_place_in_group(&mut self, now: Time, log: &mut EventBuffer) {
        (self.held_by_group, self.is_delayed) = (None, false);
        self.push_queued_event(now, log);
    }

    pub(crate) fn waits_as_text(&self) -> bool {
        self.held_as_text.is_some()
    }

    /// Returns whether a run that waits as text is large. `None` for other runs.
    pub(crate) fn is_large_text(&self) -> Option<bool> {
        self.held_as_text.as_ref().map(|held| held.is_large)
    }

    /// Returns whether a run that waits for memory is large, and its sort key in the queue.
    pub(crate) fn memory_queue_position(&self) -> Option<(bool, i64)> {
        let waits = !self.is_over() && self.held_by_group.is_none();
        let is_large = self.is_large_text().filter(|_| waits)?;
        Some((is_large, turn(self.materials.policy.priority, self.start)))
    }

    /// Returns the submission of a run that has not started.
    pub(crate) fn held_submission(&self) -> Option<&Submission> {
        self.held.as_deref()
    }

    /// Removes the complete submission from a held run. If it cannot be decoded, also returns an
    /// error, with which the run must end.
    fn take_held(&mut self) -> Option<(Box<Submission>, Option<Rejection>)> {
        let held = self.held.take()?;
        let Some(complete) = self.held_as_text.take() else { return Some((held, None)) };
        Some(match serde_json::from_str(&complete.submission) {
            Ok(complete) => (complete, None),
            Err(error) => {
                let message = format!("the waiting run cannot be read ({error}): start it again");
                (held, Some(Rejection::new(LIMIT_EXCEEDED, message)))
            }
        })
    }

    pub(super) fn push_queued_event(&mut self, now: Time, log: &mut EventBuffer) {
        let Some((reason, message)) = self.waiting_reason() else { return };
        let mut event = self.run_event(Kind::RunQueued, now);
        event.reason = Some(reason.to_owned());
        event.message = Some(message);
        log.push(&mut self.header, event);
    }

    /// Returns the reason and the message for a run that cannot start yet. `None` if the run has
    /// started.
    pub(crate) fn waiting_reason(&self) -> Option<(&'static str, String)> {
        let held = self.held.as_ref()?;
        if let Some(full) = &self.held_by_group {
            return Some((GROUP_FULL, full.clone()));
        }
        if self.held_as_text.is_some() {
            return Some((MEMORY_FULL, MEMORY_FULL_MESSAGE.to_owned()));
        }
        if self.is_resolving() {
            let (reason, message) = resolving_reason(&held.run);
            let why = self.unresolved.iter().map(|why| format!(": {why}"));
            return Some((reason, message + &why.collect::<String>()));
        }
        let (reason, kind) = match held.run {
            RunObject::PipelineRun(_) => (PIPELINE_RUN, "PipelineRun"),
            RunObject::TaskRun(_) => (TASK_RUN, "TaskRun"),
        };
        Some((reason, format!("{kind} \"{}\" is pending", self.name)))
    }

    /// Returns the submission of a run that waits until a user starts it. `None` for other runs.
    pub(crate) fn pending(&self) -> Option<&Submission> {
        let waits = !self.is_over() && self.held_by_group.is_none();
        self.held.as_deref().filter(|held| waits && is_pending(&held.run))
    }

    /// Returns whether the run waits until its remote Tasks and Pipelines have been fetched.
    pub(crate) fn is_resolving(&self) -> bool {
        let held = self.held.as_ref().filter(|_| !self.is_over());
        held.is_some_and(|held| held.to_resolve && !is_pending(&held.run))
    }

    /// Returns the concurrency group that the run will join once its references have been fetched.
    pub(crate) fn group_after_resolving(&self) -> Option<GroupId> {
        let held = self.held.as_deref().filter(|_| self.is_resolving())?;
        Run::future_group_settings(held).map(|(group, _)| group)
    }

    /// Starts a pending run, unless it has to wait because its concurrency group is full.
    pub(crate) fn release(&mut self, now: Time, log: &mut EventBuffer, admission: Admission) {
        if self.pending().is_none() {
            return;
        }
        let Some(mut held) = self.held.take() else { return };
        clear_status(&mut held.run);
        self.continue_start(now, log, held, admission);
    }

    /// Records why the run's remote Tasks and Pipelines could not be fetched. The leader will
    /// retry.
    pub(crate) fn unresolved(&mut self, now: Time, log: &mut EventBuffer, why: String) {
        if self.is_resolving() && self.unresolved.as_ref() != Some(&why) {
            self.unresolved = Some(why);
            self.push_queued_event(now, log);
        }
    }

    /// Continues a run whose remote Tasks and Pipelines have been fetched.
    pub(crate) fn resolve(
        &mut self,
        now: Time,
        log: &mut EventBuffer,
        mut complete: Box<Submission>,
        admission: Admission,
    ) {
        let Some(held) = self.held.take() else { return };
        // Users have already seen the metadata of the waiting run, so it must not change.
        let fetched = std::mem::replace(complete.run.metadata_mut(), held.run.metadata().clone());
        // The exception is a default of the namespace, which only applies if the Pipeline has no value.
        if let Some(value) = fetched.annotations.get(SEPARATE_WORKSPACES) {
            let annotations = &mut complete.run.metadata_mut().annotations;
            annotations.entry(SEPARATE_WORKSPACES.to_owned()).or_insert_with(|| value.clone());
        }
        complete.to_resolve = false;
        // Only released runs are resolved, but `complete` has the status that was submitted.
        if is_pending(&complete.run) {
            clear_status(&mut complete.run);
        }
        self.continue_start(now, log, complete, admission);
    }

    /// Starts the run, unless it still has to wait for another reason.
    fn continue_start(
        &mut self,
        now: Time,
        log: &mut EventBuffer,
        held: Box<Submission>,
        admission: Admission,
    ) {
        let refusal = match admission {
            Admission::Begins if !held.to_resolve => None,
            Admission::Refused(message) => Some(Rejection::new(GROUP_FULL, message)),
            Admission::WaitsAsText(wait, group_full) if !held.to_resolve => {
                (self.held, self.start) = (Some(held), now);
                return self.wait_as_text(now, log, wait, group_full);
            }
            Admission::Begins | Admission::Waits(_) | Admission::WaitsAsText(..) => {
                self.materials.budget =
                    match budget_while_waiting(&held, self.materials.budget.ceiling()) {
                        Ok(budget) => budget,
                        Err(exceeded) => {
                            return self.begin_held(now, log, *held, Some(exceeded.into()));
                        }
                    };
                self.header.describe(&held, now);
                self.held = Some(held);
                self.held_by_group = match admission {
                    Admission::Waits(message) => Some(message),
                    _ => None,
                };
                self.start = now;
                self.push_queued_event(now, log);
                return;
            }
        };
        self.begin_held(now, log, *held, refusal);
    }

    /// Replaces this waiting run with the started run.
    fn begin_held(
        &mut self,
        now: Time,
        log: &mut EventBuffer,
        held: Submission,
        refusal: Option<Rejection>,
    ) {
        let ceiling = self.materials.budget.ceiling();
        *self = Run::begin(now, log, self.header.clone(), held, refusal, ceiling);
    }

    /// Starts a run that has waited for its concurrency group or for memory.
    pub(crate) fn start_waiting_run(&mut self, now: Time, log: &mut EventBuffer) {
        if let Some((held, refusal)) = self.take_held() {
            self.begin_held(now, log, *held, refusal);
        }
    }

    /// Returns the concurrency group that the run would join now, and the run's settings for it.
    /// Returns `None` if the run has no group or cannot start yet.
    pub(crate) fn current_group_settings(
        submission: &Submission,
    ) -> Option<(GroupId, GroupSettings)> {
        // The run was submitted as cancelled, or as pending although no user can start it.
        match submission.run.requested_status() {
            "" if !submission.to_resolve => Run::future_group_settings(submission),
            _ => None,
        }
    }

    /// Returns the concurrency group that a waiting run will join when it starts, with the run's
    /// settings for the group.
    pub(crate) fn future_group_settings(
        submission: &Submission,
    ) -> Option<(GroupId, GroupSettings)> {
        let membership = RunPolicy::of(submission).ok()?.group?;
        let namespace = match submission.run.metadata().namespace.as_str() {
            "" => "default",
            namespace => namespace,
        };
        Some(((namespace.to_owned(), membership.key.clone()), membership))
    }

    /// Returns how many runs of the concurrency group can run at the same time, according to the
    /// settings of this run.
    pub(crate) fn group_limit(&self) -> u32 {
        if self.waits_as_text() {
            return self.materials.policy.group.as_ref().map_or(1, |group| group.limit);
        }
        let held = self.held.as_deref().and_then(Run::future_group_settings);
        held.map_or(1, |(_, membership)| membership.limit)
    }

    /// Returns the run's concurrency group and whether the run is queued or active in it. Returns
    /// `None` if the run is not currently in a group.
    pub(crate) fn group_state(&self) -> Option<(GroupId, GroupState)> {
        if self.is_over() {
            return None;
        }
        if let Some(held) = self.held.as_ref().filter(|_| self.held_as_text.is_none()) {
            self.held_by_group.as_ref()?;
            let (group, _) = Run::future_group_settings(held)?;
            let priority = RunPolicy::of(held).unwrap_or_default().priority;
            return Some((group, GroupState::Waits(turn(priority, self.start))));
        }
        let RunPolicy { group, priority, .. } = &self.materials.policy;
        let state = match self.held_by_group {
            Some(_) => GroupState::Waits(turn(*priority, self.start)),
            None => GroupState::Runs,
        };
        Some(((self.header.namespace.clone(), group.as_ref()?.key.clone()), state))
    }

    /// Cancels a run that has not started.
    ///
    /// A pending run can still execute its `finally` tasks. A run that waits for its concurrency
    /// group or for memory cannot, because there is no room. Neither can a run waiting for remote
    /// objects, because its tasks are unknown.
    pub(super) fn cancel_waiting_run(
        &mut self,
        now: Time,
        log: &mut EventBuffer,
        mode: CancelMode,
        message: &str,
    ) {
        let runs_finally =
            self.held_by_group.is_none() && self.held_as_text.is_none() && !self.is_resolving();
        let mode = if runs_finally { mode } else { CancelMode::Cancelled };
        if let Some((mut held, _)) = self.take_held() {
            match &mut held.run {
                RunObject::PipelineRun(run) => run.spec.status = mode.as_str().to_owned(),
                RunObject::TaskRun(run) => {
                    run.spec.status = "TaskRunCancelled".to_owned();
                    run.spec.status_message = message.to_owned();
                }
            }
            self.begin_held(now, log, *held, None);
        }
    }

    /// Returns the PipelineRun or TaskRun of a run that has never started. The run can already have
    /// ended.
    pub(super) fn waiting_object(&self) -> Option<Object> {
        let complete = self.held_as_text.as_ref().map(|it| serde_json::from_str(&it.submission));
        let complete: Option<Submission> = complete.and_then(Result::ok);
        let held = complete.as_ref().or(self.held.as_deref())?;
        let (reason, message) = self.waiting_reason()?;
        let conditions = vec![match &self.outcome {
            Some(end) => {
                let since = self.ended_at.unwrap_or(self.start);
                condition("False", &end.reason, &end.message, since)
            }
            None => condition("Unknown", reason, &message, self.start),
        }];
        Some(match &held.run {
            RunObject::PipelineRun(run) => {
                let mut run = run.clone();
                run.status = Some(PipelineRunStatus { conditions, ..PipelineRunStatus::default() });
                Object::PipelineRun(run)
            }
            RunObject::TaskRun(run) => {
                let mut run = run.clone();
                run.status = Some(TaskRunStatus { conditions, ..TaskRunStatus::default() });
                Object::TaskRun(run)
            }
        })
    }
}
