//! The life cycle of custom tasks within a run, including retries, timeouts and events.

use std::collections::{BTreeMap, BTreeSet};

use tenon_tekton::pipelinerun::{TENON_API_VERSION, display_name, is_custom_task};
use tenon_tekton::rejection::Rejection;
use tenon_tekton::taskrun::{
    ChildInput, ISOLATION_ANNOTATION, build_custom_run, ignored_resources_warning,
    requested_isolation,
};
use tenon_tekton::v1::ParamValue;

use super::TaskPosition;
use super::children::ChildTemplate;
use super::state::Child;
use crate::custom::{
    CustomKind, CustomRunState, CustomStage, CustomTaskUpdate, Decision, DecisionStatus, EndKind,
    ExecutorRequest, ExecutorResponse, MAX_DECISIONS, OutputChunk,
};
use crate::event::{Event, Kind, Output};
use crate::event_buffer::{EventBuffer, non_empty};
use crate::rerun::KeptTaskRun;
use crate::run::{Run, is_pipeline};
use crate::taskrun::{TaskRunOutcome, TaskRunOutcomeKind, condition};
use crate::work::{StopReason, Work};
use crate::{AttemptId, Time, codes};

impl CustomKind {
    /// Returns whether tasks of this kind start a nested run.
    pub(crate) fn starts_run(&self) -> bool {
        self.api_version == TENON_API_VERSION && self.kind == "Run"
    }
}

impl Run {
    pub(super) fn start_custom_run(
        &mut self,
        now: Time,
        log: &mut EventBuffer,
        index: usize,
        position: usize,
        start: &ChildTemplate,
    ) -> Result<(), Rejection> {
        let Some(pipeline) = &self.pipeline else {
            return Ok(());
        };
        let (state, name) = (&pipeline.tasks[index], &start.names[position]);
        let input = ChildInput {
            run: &pipeline.object,
            workspaces: &start.workspaces,
            task: &state.task,
            resolved: None,
            name,
            combination: start.combinations.get(position),
            is_finally: index >= pipeline.dag_len,
            flags: &self.materials.flags,
            budget: &self.materials.budget,
        };
        let mut object = build_custom_run(&input)?;
        input.narrow_hosts(&mut object.metadata)?;
        let budget = &self.materials.budget;
        budget.charge(&display_name(&state.task, &object.spec.params, budget))?;
        TaskPosition::charge(self.position_of(index).as_ref(), budget)?;
        if CustomKind::of(&object).starts_run()
            && let Some(isolation) = requested_isolation(
                &pipeline.object,
                &state.task.name,
                &object.spec.params,
                budget,
            )?
        {
            let isolation = serde_json::json!(isolation).to_string();
            object.metadata.annotations.insert(ISOLATION_ANNOTATION.to_owned(), isolation);
        }
        object.metadata.uid = self.id().object_uid("CustomRun", name);
        object.metadata.creation_timestamp = Some(now.to_seconds_string());
        object.metadata.generation = 1;
        let matrix = start.matrix_cell(&state.task.name, position);
        let warning = ignored_resources_warning(&pipeline.object, &state.task.name);
        let child = self.custom_runs.len();
        self.custom_runs.push(CustomRunState::new(object, (self.level, index), matrix, now));
        self.push_custom_start(now, log, child);
        if let Some(warning) = warning {
            let mut event = self.custom_event(child, Kind::TaskMessage, now);
            event.message = Some(warning.to_owned());
            log.push(&mut self.header, event);
        }
        self.add_child(index, Child::CustomRun(child));
        Ok(())
    }

    /// Creates an event about a CustomRun of the PipelineRun that is being processed.
    fn custom_event(&self, index: usize, kind: Kind, time: Time) -> Event {
        let state = &self.custom_runs[index];
        let task = self.pipeline.as_ref().map(|pipeline| &pipeline.tasks[state.pipeline_task].task);
        let mut event = self.header.event(kind, time);
        event.task = task.map(|task| format!("{}{}", self.path, task.name));
        event.task_run = Some(state.name().to_owned());
        event.attempt = Some(state.attempt.number);
        let id = state.attempt_id(self.header.run);
        if matches!(kind, Kind::StepStart | Kind::StepLog | Kind::StepEnd) {
            let step = CustomKind::of(&state.object).kind.to_lowercase();
            event.span_id = Some(id.container_span_id(&format!("step-{step}")));
            event.step = Some(step);
            return event;
        }
        event.span_id = Some(id.span_id());
        event.matrix = state.matrix.clone();
        self.add_position(state.pipeline_task, &mut event);
        event.custom_kind = Some(CustomKind::of(&state.object).kind);
        if matches!(kind, Kind::TaskRetry | Kind::TaskEnd) {
            event.queued_ms =
                Some((state.attempt.assigned.unwrap_or(time).0 - state.start.0).max(0));
        }
        event.display_name = task.and_then(|task| non_empty(&task.display_name));
        event
    }

    fn push_custom_start(&mut self, now: Time, log: &mut EventBuffer, index: usize) {
        let mut event = self.custom_event(index, Kind::TaskStart, now);
        let kind = CustomKind::of(&self.custom_runs[index].object);
        event.message = Some(format!("custom task of the kind {kind}, which needs an executor"));
        // The kind, names and matrix params can be large, and the attempt's last event repeats
        // them. If they exceed the budget, the run fails when it advances.
        let _ = self.materials.budget.charge_copies(&event, 2);
        log.push(&mut self.header, event);
    }

    /// Returns whether any custom task of the run was ever assigned to an executor.
    pub(crate) fn has_assigned_custom_task(&self) -> bool {
        self.custom_runs.iter().any(CustomRunState::was_assigned)
    }

    /// Returns what the leader has to do for the custom tasks of the run, such as calls to
    /// executors.
    pub(crate) fn custom_work(&self) -> impl Iterator<Item = Work> + '_ {
        self.custom_runs.iter().filter_map(|state| state.work(self.header.run))
    }

    /// Returns the index of the CustomRun that an attempt belongs to. `None` if this is not the
    /// current attempt of the CustomRun.
    fn custom_attempt(&self, id: &AttemptId) -> Option<usize> {
        let index = self.custom_runs.iter().position(|state| state.name() == id.task_run)?;
        let state = &self.custom_runs[index];
        (state.end.is_none() && state.attempt.number == id.attempt).then_some(index)
    }

    /// Returns the information that an executor needs about an attempt. `None` if this is not the
    /// current attempt of the CustomRun.
    pub(crate) fn custom_brief(&self, id: &AttemptId) -> Option<ExecutorRequest<'_>> {
        let state = &self.custom_runs[self.custom_attempt(id)?];
        let attempt = &state.attempt;
        Some(ExecutorRequest {
            object: &state.object,
            key: id.custom_key(),
            phase: attempt.phase,
            version: attempt.version,
            state: &attempt.state.0,
            lines: attempt.lines,
            started: state.start,
            deadline: state.deadline,
            decisions: &attempt.decisions,
            reason: state.verdict().message,
            failures: attempt.failures,
        })
    }

    /// Returns whether a response from an executor would change the state of the attempt.
    pub(crate) fn would_change(
        &self,
        now: Time,
        id: &AttemptId,
        answer: &ExecutorResponse,
    ) -> bool {
        let index = self.custom_attempt(id);
        index.is_some_and(|index| self.custom_runs[index].attempt.would_change(now, answer))
    }

    pub(crate) fn update_custom_task(
        &mut self,
        now: Time,
        log: &mut EventBuffer,
        id: &AttemptId,
        news: CustomTaskUpdate,
    ) {
        let Some(index) = self.custom_attempt(id) else { return };
        let level = self.custom_runs[index].level;
        if self.with_selected(level, |run| run.apply_custom_update(now, log, index, news)) {
            self.advance(now, log);
        }
    }

    /// Applies new information about an attempt of a custom task, such as a response from its
    /// executor. Returns `true` if the attempt has ended or the run has exceeded its budget.
    fn apply_custom_update(
        &mut self,
        now: Time,
        log: &mut EventBuffer,
        index: usize,
        news: CustomTaskUpdate,
    ) -> bool {
        let attempt = &mut self.custom_runs[index].attempt;
        match news {
            CustomTaskUpdate::Waits { reason, message } => {
                let is_news = (&attempt.reason, &attempt.message) != (&reason, &message);
                if attempt.stage != CustomStage::Waiting || !is_news {
                    return false;
                }
                (attempt.reason, attempt.message) = (reason.clone(), message.clone());
                let mut event = self.custom_event(index, Kind::TaskQueued, now);
                (event.reason, event.message) = (Some(reason), Some(message));
                log.push(&mut self.header, event);
            }
            CustomTaskUpdate::Given { executor } => {
                if attempt.stage == CustomStage::Waiting {
                    attempt.stage = CustomStage::Starting;
                    attempt.executor = executor;
                    attempt.assigned.get_or_insert(now);
                    attempt.reason.clear();
                    attempt.message.clear();
                }
            }
            CustomTaskUpdate::Answer(mut answer) => {
                if attempt.stage == CustomStage::Waiting {
                    return false;
                }
                if let Some(output) = answer.output.take().filter(|_| !answer.system_failure) {
                    self.custom_output(now, log, index, output);
                }
                let attempt = &mut self.custom_runs[index].attempt;
                let message = attempt.message.clone();
                let before = attempt.size_of_responses();
                let is_over = attempt.apply_response(now, &answer);
                let growth = attempt.size_of_responses().saturating_sub(before);
                let is_exceeded = growth > 0 && self.materials.budget.charge_size(growth).is_err();
                if is_exceeded {
                    // The PipelineRun fails before it uses the results.
                    attempt.results.clear();
                    attempt.message.clear();
                }
                let goes_on = matches!(attempt.stage, CustomStage::Starting | CustomStage::Running);
                if goes_on && !attempt.message.is_empty() && attempt.message != message {
                    let said = (non_empty(&attempt.reason), Some(attempt.message.clone()));
                    let mut event = self.custom_event(index, Kind::TaskMessage, now);
                    (event.reason, event.message) = said;
                    log.push(&mut self.header, event);
                }
                if is_over {
                    let verdict = self.custom_runs[index].verdict();
                    self.end_custom_attempt(now, log, index, &verdict, true);
                }
                return is_over || is_exceeded;
            }
        }
        false
    }

    /// Creates a log event for a custom task's output. Custom tasks have no steps, so the task's
    /// kind is used as the step name.
    fn custom_output(
        &mut self,
        now: Time,
        log: &mut EventBuffer,
        index: usize,
        output: OutputChunk,
    ) {
        let attempt = &mut self.custom_runs[index].attempt;
        if output.from < attempt.lines || output.lines == 0 {
            return;
        }
        attempt.lines = output.until.max(output.from);
        if attempt.printed.replace(attempt.printed.unwrap_or(now)).is_none() {
            let event = self.custom_event(index, Kind::StepStart, now);
            log.push(&mut self.header, event);
        }
        let mut event = self.custom_event(index, Kind::StepLog, now);
        event.output = Some(Output { lines: output.lines, chunk: output.chunk });
        log.push(&mut self.header, event);
    }

    /// Finds the CustomRuns to which a user's approval or rejection of `task` applies.
    ///
    /// `task` names a PipelineTask, a CustomRun, or a task with a child PipelineRun. If it names a
    /// task with a child PipelineRun or is empty, only CustomRuns that currently accept decisions
    /// match.
    ///
    /// A task inside a child PipelineRun can be named without its path, unless the top-level
    /// Pipeline has a task with the same name.
    pub(crate) fn custom_runs_of(&self, task: &str) -> Vec<usize> {
        let is_outer =
            self.pipeline_at_level(0).is_some_and(|outer| outer.index.contains_key(task));
        let is_meant = |index: usize, state: &CustomRunState| {
            let is_run =
                self.accepts_decisions(index) && state.attempt.stage != CustomStage::Waiting;
            if task.is_empty() || state.name() == task {
                return is_run || !task.is_empty();
            }
            let Some(pipeline) = self.pipeline_at_level(state.level) else { return false };
            let (path, own) =
                (self.path_at_level(state.level), &pipeline.tasks[state.pipeline_task].task.name);
            let is_in_it = path.strip_prefix(task).is_some_and(|rest| rest.starts_with('/'));
            task.strip_prefix(path) == Some(own) || is_run && (is_in_it || !is_outer && task == own)
        };
        let all = self.custom_runs.iter().enumerate();
        all.filter(|(index, state)| is_meant(*index, state)).map(|(index, _)| index).collect()
    }

    pub(crate) fn accepts_decisions(&self, index: usize) -> bool {
        let state = &self.custom_runs[index];
        state.end.is_none()
            && !matches!(state.attempt.stage, CustomStage::Killing | CustomStage::Finalizing)
    }

    /// Returns whether users can currently approve or reject a custom task.
    pub(crate) fn decision_status(&self, task: &str) -> DecisionStatus {
        let runs = self.custom_runs_of(task);
        let may_come = |level: usize| {
            let (pipeline, name) =
                (self.pipeline_at_level(level)?, task.strip_prefix(self.path_at_level(level))?);
            let first = name.split('/').next()?;
            let state = &pipeline.tasks[*pipeline.index.get(first)?];
            // The tasks of a child PipelineRun are unknown until it has started.
            let is_unknown = is_pipeline(&state.task) && state.children.is_empty();
            (is_unknown || first == name && is_custom_task(&state.task)).then_some(())
        };
        if runs.is_empty()
            && !task.is_empty()
            && !(0..=self.inner.len()).any(|it| may_come(it).is_some())
        {
            return DecisionStatus::NoSuchTask;
        }
        let tasks = runs.iter().map(|index| &self.custom_runs[*index]);
        let tasks = tasks.map(|state| (state.level, state.pipeline_task));
        if tasks.collect::<BTreeSet<(usize, usize)>>().len() > 1 {
            return DecisionStatus::Several;
        }
        let mut open = runs.into_iter().filter(|index| self.accepts_decisions(*index)).peekable();
        if open.peek().is_none() {
            return DecisionStatus::NotWaiting;
        }
        let has_room =
            |index: usize| self.custom_runs[index].attempt.decisions.len() < MAX_DECISIONS;
        if open.any(has_room) { DecisionStatus::Open } else { DecisionStatus::Full }
    }

    /// Records a user's approval or rejection of a custom task. If the task has a matrix, the
    /// decision applies to all of its CustomRuns.
    pub(crate) fn decide(
        &mut self,
        now: Time,
        log: &mut EventBuffer,
        task: &str,
        decision: &Decision,
    ) {
        if self.decision_status(task) != DecisionStatus::Open {
            return;
        }
        let mut open = self.custom_runs_of(task);
        open.retain(|index| self.accepts_decisions(*index));
        // Each CustomRun keeps the decision, and its executor gets a copy.
        if self.materials.budget.charge_copies(decision, 2 * open.len()).is_err() {
            self.advance(now, log);
            return;
        }
        for index in open {
            let decisions = &mut self.custom_runs[index].attempt.decisions;
            if decisions.len() < MAX_DECISIONS && !decisions.contains(decision) {
                decisions.push(decision.clone());
            }
        }
    }

    /// Stops a CustomRun of the PipelineRun that is being processed. If no executor has been chosen
    /// yet, the CustomRun ends immediately.
    pub(super) fn stop_custom_run(
        &mut self,
        now: Time,
        log: &mut EventBuffer,
        index: usize,
        why: StopReason,
    ) {
        let Some(state) = self.custom_runs.get_mut(index) else {
            return;
        };
        if state.end.is_some() {
            return;
        }
        let verdict = state.stopped_verdict(why);
        if why != StopReason::TaskTimeout && !state.is_cancelled() {
            state.object.spec.status = "RunCancelled".to_owned();
            state.object.spec.status_message = verdict.message.clone();
            state.attempt.stopping = Some(why);
        }
        state.attempt.stopping.get_or_insert(why);
        if state.attempt.stage == CustomStage::Waiting {
            self.end_custom_attempt(now, log, index, &verdict, false);
        } else {
            state.attempt.kill(now);
        }
    }

    /// Handles an expired deadline of a CustomRun: either its timeout, or the deadline for cleaning
    /// up a stopped attempt.
    pub(super) fn handle_custom_deadline(
        &mut self,
        now: Time,
        log: &mut EventBuffer,
        index: usize,
    ) {
        let state = &self.custom_runs[index];
        if !matches!(state.attempt.stage, CustomStage::Killing | CustomStage::Finalizing) {
            self.stop_custom_run(now, log, index, StopReason::TaskTimeout);
            return;
        }
        let mut verdict = state.verdict();
        if !verdict.message.is_empty() {
            verdict.message.push_str("; ");
        }
        verdict.message.push_str(
            "no executor has confirmed within an hour that the task is removed: check whether any of its processes are still running",
        );
        self.end_custom_attempt(now, log, index, &verdict, false);
    }

    /// Ends all CustomRuns as infrastructure failures, because no coordinator will continue the
    /// run.
    pub(crate) fn abandon_custom_runs(&mut self, now: Time, log: &mut EventBuffer, message: &str) {
        let (kind, reason) = (TaskRunOutcomeKind::Infra, codes::INFRA_ABANDONED.to_owned());
        let verdict = TaskRunOutcome { kind, reason, message: message.to_owned() };
        for index in 0..self.custom_runs.len() {
            let CustomRunState { level, ref end, .. } = self.custom_runs[index];
            if end.is_none() {
                self.with_selected(level, |run| {
                    run.end_custom_attempt(now, log, index, &verdict, false);
                });
            }
        }
    }

    /// Ends an attempt of a CustomRun. If the task can be retried, the next attempt starts.
    /// Otherwise, the CustomRun ends.
    fn end_custom_attempt(
        &mut self,
        now: Time,
        log: &mut EventBuffer,
        index: usize,
        verdict: &TaskRunOutcome,
        may_retry: bool,
    ) {
        let state = &self.custom_runs[index];
        let position = self.position_of(state.pipeline_task);
        // The status of each earlier attempt stays in the run.
        let retry = may_retry
            && state.may_retry(verdict)
            && self.materials.budget.charge(&(state.status(), verdict)).is_ok()
            && TaskPosition::charge(position.as_ref(), &self.materials.budget).is_ok();
        let (start, begun) = (state.start, state.begun.unwrap_or(state.start));
        if let Some(printed) = state.attempt.printed {
            let mut event = self.custom_event(index, Kind::StepEnd, now);
            event.status = Some(verdict.kind.event_status());
            event.duration_ms = Some((now.0 - printed.0).max(0));
            log.push(&mut self.header, event);
        }
        let state = &self.custom_runs[index];
        let kind = if retry { Kind::TaskRetry } else { Kind::TaskEnd };
        let mut event = self.custom_event(index, kind, now);
        event.status = Some(verdict.kind.event_status());
        event.reason = Some(verdict.reason.clone());
        event.message = non_empty(&verdict.message);
        event.duration_ms = Some((now.0 - start.0).max(0));
        if self.requires_objects() && CustomKind::of(&state.object).starts_run() {
            event.workspaces = self.describe_lent_claims(index);
        }
        let has_succeeded = verdict.kind == TaskRunOutcomeKind::Succeeded;
        if !retry {
            event.task_duration_ms = Some((now.0 - begun.0).max(0));
            let results = state.attempt.results.iter().filter(|_| has_succeeded);
            let results =
                results.map(|(name, value)| (name.clone(), ParamValue::String(value.clone())));
            let results: BTreeMap<String, ParamValue> = results.collect();
            event.results = (!results.is_empty()).then_some(results);
        }
        log.push(&mut self.header, event);
        let truth = if has_succeeded { "True" } else { "False" };
        let condition = condition(truth, &verdict.reason, &verdict.message, now);
        let state = &mut self.custom_runs[index];
        state.end = Some((now, EndKind::of(verdict.kind), condition));
        if retry {
            state.retry(now);
            self.push_custom_start(now, log, index);
            return;
        }
        let results = state.status().results;
        let (task, name) = (state.pipeline_task, state.name().to_owned());
        if let Some(pipeline) = &mut self.pipeline {
            let kept = KeptTaskRun { name, results, ..KeptTaskRun::default() };
            pipeline.tasks[task].custom_results.insert(index, kept);
        }
        self.child_ended(Child::CustomRun(index));
    }
}
