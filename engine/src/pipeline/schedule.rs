//! Decides when the tasks of a PipelineRun start, including `finally` tasks, and when the
//! PipelineRun ends.

use tenon_tekton::pipelinerun::apply_statuses;
use tenon_tekton::rejection::Rejection;

use super::skip::{self, SkipReason, TaskDecision};
use super::state::Child;
use super::{CANCELLED_BY_PIPELINE, CANCELLED_BY_TIMEOUT, variables};
use crate::Rules;
use crate::Time;
use crate::command::CancelMode;
use crate::event::{Kind, Status};
use crate::event_buffer::EventBuffer;
use crate::run::Run;
use crate::work::StopReason;

impl Run {
    /// Starts and skips tasks according to the current state of the PipelineRun, and ends the
    /// PipelineRun if nothing is left to do. `Run::advance` calls this function again if an attempt
    /// has ended immediately.
    pub(crate) fn advance_pipeline(&mut self, now: Time, log: &mut EventBuffer) {
        if let Err(exceeded) = self.materials.budget.check()
            && !self.is_halted()
        {
            self.halt(now, log, exceeded.into());
        }
        if self.is_halted() {
            self.end_if_finished(now, log);
            return;
        }
        self.schedule_dag(now, log);
        // Cancelled tasks can end immediately, which changes the decisions about their successors.
        while !self.is_halted() && self.cancel_after_failures(now, log) {
            self.schedule_dag(now, log);
        }
        #[cfg(test)]
        if let Some(pipeline) = self.pipeline.as_ref().filter(|p| p.tasks.len() < 64) {
            pipeline.check_counters(&self.task_runs);
        }
        let dag_done = self.pipeline.as_ref().is_some_and(|p| p.is_dag_done());
        if dag_done && !self.is_halted() {
            self.schedule_finally(now, log);
        }
        self.push_skip_events(now, log, None);
        self.end_if_finished(now, log);
    }

    fn is_halted(&self) -> bool {
        self.pipeline.as_ref().is_some_and(|p| p.is_halted())
    }

    /// Decides for each task that has not started whether it starts, waits or is skipped. Earlier
    /// tasks of the Pipeline are processed first. If a required result is missing, no task starts,
    /// as in Tekton.
    fn schedule_dag(&mut self, now: Time, log: &mut EventBuffer) {
        let Some(pipeline) = &mut self.pipeline else {
            return;
        };
        // The params of `finally` tasks are checked as soon as the results are known. If a result
        // does not fit, the run ends immediately, as in Tekton.
        for index in pipeline.dag_len..pipeline.tasks.len() {
            if pipeline.tasks[index].is_scheduled() {
                continue;
            }
            if let Err(rejection) = skip::apply_available_results(
                pipeline,
                &self.task_runs,
                index,
                &self.materials.budget,
            ) {
                self.halt(now, log, rejection);
                return;
            }
        }
        let stopping = pipeline.is_stopping();
        let mut start = Vec::new();
        let mut found_invalid = false;
        while let Some(index) = pipeline.next_task_to_check() {
            let state = &mut pipeline.tasks[index];
            if state.is_scheduled() || state.invalid.is_some() {
                continue;
            }
            let before = state.skip.take();
            if self.header.rules() == Rules::Current
                && let Err(rejection) = variables::apply_to_task(
                    pipeline,
                    &self.task_runs,
                    index,
                    &self.materials.budget,
                )
            {
                self.halt(now, log, rejection);
                return;
            }
            match skip::decide_task(
                pipeline,
                &self.task_runs,
                index,
                stopping,
                &self.materials.budget,
            ) {
                TaskDecision::Wait => {}
                TaskDecision::Start => start.push(index),
                TaskDecision::Skip(reason) => pipeline.tasks[index].skip = Some(reason),
                TaskDecision::Invalid(message) => {
                    pipeline.tasks[index].invalid = Some(message);
                    pipeline.update_counters(index);
                    let name = format!("{}{}", self.path, pipeline.tasks[index].task.name);
                    pipeline.record_failure(index, &name);
                    found_invalid = true;
                }
                TaskDecision::Fatal(rejection) => {
                    self.halt(now, log, rejection);
                    return;
                }
            }
            if pipeline.tasks[index].skip != before {
                pipeline.update_counters(index);
            }
        }
        if found_invalid {
            // A task with a missing result stops the run. All other tasks are now skipped, so
            // decide again.
            pipeline.recheck_all_tasks();
            self.schedule_dag(now, log);
            return;
        }
        start.sort_unstable();
        for index in start {
            if let Err(rejection) = self.start_task(now, log, index) {
                self.halt(now, log, rejection);
                return;
            }
        }
    }

    /// Starts all `finally` tasks at the same time, after all other tasks have ended.
    fn schedule_finally(&mut self, now: Time, log: &mut EventBuffer) {
        let Some(pipeline) = &mut self.pipeline else {
            return;
        };
        let finals = pipeline.dag_len..pipeline.tasks.len();
        let undecided = |state: &super::PipelineTaskState| {
            !state.is_scheduled() && state.skip.is_none() && state.invalid.is_none()
        };
        if !pipeline.finally_tasks().iter().any(undecided) {
            return;
        }
        let (statuses, aggregate) = pipeline.execution_status();
        let mut start = Vec::new();
        for index in finals {
            if !undecided(&pipeline.tasks[index]) {
                continue;
            }
            let known = statuses
                .iter()
                .map(|(name, status, reason)| (name.as_str(), *status, reason.as_str()));
            apply_statuses(
                &mut pipeline.tasks[index].task,
                known,
                aggregate,
                &self.materials.budget,
            );
            if self.header.rules() == Rules::Current
                && let Err(rejection) = variables::apply_to_task(
                    pipeline,
                    &self.task_runs,
                    index,
                    &self.materials.budget,
                )
            {
                self.halt(now, log, rejection);
                return;
            }
            let fate =
                skip::decide_finally_task(pipeline, &self.task_runs, index, &self.materials.budget);
            if fate != TaskDecision::Skip(SkipReason::Results) {
                pipeline.finally_start.get_or_insert(now);
            }
            match fate {
                TaskDecision::Skip(reason) => {
                    pipeline.tasks[index].skip = Some(reason);
                    pipeline.update_counters(index);
                }
                TaskDecision::Fatal(rejection) => {
                    self.halt(now, log, rejection);
                    return;
                }
                _ => start.push(index),
            }
        }
        for index in start {
            if let Err(rejection) = self.start_task(now, log, index) {
                self.halt(now, log, rejection);
                return;
            }
        }
    }

    /// Ends the PipelineRun because of an error. All active tasks are stopped first.
    fn halt(&mut self, now: Time, log: &mut EventBuffer, why: Rejection) {
        let charged = self.materials.charge_message(&why.message);
        let why = charged.map_or_else(Rejection::from, |()| why);
        if let Some(pipeline) = &mut self.pipeline {
            pipeline.fatal = Some((why.reason.to_owned(), why.message));
        }
        self.stop_tasks(now, log, StopReason::Cancelled, true, true);
    }

    /// Stops the active TaskRuns and other children of the PipelineRun. `dag` selects the regular
    /// tasks, and `finally` selects the `finally` tasks.
    pub(super) fn stop_tasks(
        &mut self,
        now: Time,
        log: &mut EventBuffer,
        reason: StopReason,
        dag: bool,
        finally: bool,
    ) {
        let Some(pipeline) = self.pipeline.as_ref().filter(|it| !it.is_delegated) else {
            return;
        };
        let mut children = Vec::new();
        for (index, state) in pipeline.tasks.iter().enumerate() {
            let is_dag = index < pipeline.dag_len;
            if (is_dag && dag) || (!is_dag && finally) {
                children.extend_from_slice(&state.children);
            }
        }
        let message = match reason {
            StopReason::PipelineTimeout => CANCELLED_BY_TIMEOUT,
            _ => CANCELLED_BY_PIPELINE,
        };
        for child in children {
            match child {
                Child::TaskRun(index) => self.stop(now, log, index, reason, message),
                Child::CustomRun(index) => self.stop_custom_run(now, log, index, reason),
                Child::Pipeline(index) => self.stop_child_pipeline(now, log, index, reason),
            }
        }
    }

    /// Cancels the PipelineRun. If it was already cancelled, the stricter of the two modes applies.
    pub(crate) fn cancel_pipeline(&mut self, now: Time, log: &mut EventBuffer, mode: CancelMode) {
        let Some(pipeline) = &mut self.pipeline else {
            return;
        };
        if pipeline.is_halted()
            || pipeline.cancel.is_some_and(|c| strictness(c) >= strictness(mode))
        {
            return;
        }
        pipeline.cancel = Some(mode);
        pipeline.cancelled_at = Some(now);
        pipeline.recheck_all_tasks();
        pipeline.object.metadata.generation += 1;
        pipeline.object.spec.status = mode.as_str().to_owned();
        match mode {
            CancelMode::Cancelled => self.stop_tasks(now, log, StopReason::Cancelled, true, true),
            CancelMode::CancelledRunFinally => {
                self.stop_tasks(now, log, StopReason::Cancelled, true, false);
            }
            // Running tasks continue. Child PipelineRuns must not start new tasks either.
            CancelMode::StoppedRunFinally => {
                for level in self.child_pipeline_indexes() {
                    self.stop_child_pipeline(now, log, level, StopReason::Cancelled);
                }
            }
        }
    }

    /// Emits a `task-skip` event for each task that will not run. `rest` is the skip reason for
    /// tasks that were still undecided when the run ended.
    pub(crate) fn push_skip_events(
        &mut self,
        now: Time,
        log: &mut EventBuffer,
        rest: Option<&'static str>,
    ) {
        let header = &mut self.header;
        let Some(pipeline) = &mut self.pipeline else {
            return;
        };
        let mut untold = std::mem::take(&mut pipeline.counters.untold);
        if rest.is_some() {
            untold = (0..pipeline.tasks.len()).collect();
        }
        for index in untold {
            let state = &mut pipeline.tasks[index];
            if state.skip_told || (state.is_scheduled() && state.kept.is_none()) {
                continue;
            }
            let Some((status, reason, message)) = skip_event_details(state, rest) else {
                continue;
            };
            state.skip_told = true;
            let mut event = header.event(Kind::TaskSkip, now);
            event.task = Some(format!("{}{}", self.path, state.task.name));
            event.task_run.clone_from(&state.queued_as);
            event.status = Some(status);
            event.reason = Some(reason);
            event.message = message;
            event.display_name = crate::event_buffer::non_empty(&state.task.display_name);
            event.span_id = event.task.as_ref().map(|task| header.run.task_span_id(task));
            if let Some(position) = super::TaskPosition::new(pipeline, &self.path, index) {
                position.add_to(&mut event);
            }
            log.push(header, event);
        }
    }
}

fn strictness(mode: CancelMode) -> u8 {
    match mode {
        CancelMode::StoppedRunFinally => 0,
        CancelMode::CancelledRunFinally => 1,
        CancelMode::Cancelled => 2,
    }
}

/// Returns the status, reason and message for the `task-skip` event of a task. `None` if the task
/// can still start.
fn skip_event_details(
    state: &super::PipelineTaskState,
    rest: Option<&'static str>,
) -> Option<(Status, String, Option<String>)> {
    if let Some(kept) = &state.kept {
        return Some((Status::Skipped, kept.skip_reason().to_owned(), Some(kept.skip_message())));
    }
    if let Some(skip) = state.skip {
        return Some((skip.status(), state.skip_text(skip).to_owned(), None));
    }
    if let Some(message) = &state.invalid {
        let reason = "PipelineValidationFailed".to_owned();
        return Some((Status::NotRun, reason, Some(message.clone())));
    }
    rest.map(|reason| (Status::NotRun, reason.to_owned(), None))
}
