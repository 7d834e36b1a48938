//! The timeouts of a PipelineRun: `timeouts.pipeline`, `timeouts.tasks` and `timeouts.finally`. The
//! timeouts of TaskRuns are handled in [`crate::taskrun`].

use tenon_tekton::duration::GoDuration;
use tenon_tekton::taskrun;

use super::state::{Child, PipelineState};
use crate::Time;
use crate::event_buffer::EventBuffer;
use crate::run::Run;
use crate::taskrun::TaskRunOutcomeKind;
use crate::work::StopReason;

/// Converts a timeout of 0 to `None`, because 0 means that there is no limit.
fn non_zero(timeout: Option<GoDuration>) -> Option<GoDuration> {
    timeout.filter(|timeout| timeout.0 != 0)
}

impl PipelineState {
    /// Returns the timeout of the whole PipelineRun. 0 means no limit.
    pub(super) fn pipeline_timeout(&self, default_minutes: u32) -> GoDuration {
        let timeouts = self.object.spec.timeouts.as_ref();
        timeouts
            .and_then(|timeouts| timeouts.pipeline)
            .unwrap_or_else(|| GoDuration::from_secs(i64::from(default_minutes) * 60))
    }

    /// Returns the timeout for the regular (non-`finally`) tasks. Defaults to the pipeline timeout
    /// minus the `finally` timeout.
    pub(super) fn tasks_timeout(&self) -> Option<GoDuration> {
        let timeouts = self.object.spec.timeouts.as_ref()?;
        non_zero(taskrun::tasks_timeout(timeouts))
    }

    /// Returns the timeout for `finally` tasks. Defaults to the pipeline timeout minus the timeout
    /// for regular tasks.
    pub(super) fn finally_timeout(&self) -> Option<GoDuration> {
        let timeouts = self.object.spec.timeouts.as_ref()?;
        non_zero(taskrun::finally_timeout(timeouts))
    }
}

fn deadline_after(start: Time, timeout: Option<GoDuration>) -> Option<Time> {
    timeout.map(|timeout| start.plus_millis(timeout.as_millis()))
}

/// The deadlines of a PipelineRun's currently active timeouts.
#[derive(Clone, Copy, Debug, Default)]
struct PipelineDeadlines {
    pipeline: Option<Time>,
    /// The time at which `timeouts.tasks` expires. `None` after all tasks have ended, because this
    /// timeout does not apply to `finally` tasks.
    tasks: Option<Time>,
    finally: Option<Time>,
}

impl PipelineDeadlines {
    fn of(pipeline: &PipelineState, start: Time, default_minutes: u32) -> PipelineDeadlines {
        if pipeline.is_halted() || pipeline.end.is_some() {
            return PipelineDeadlines::default();
        }
        let begins = pipeline.finally_start;
        let for_tasks = !pipeline.tasks_timed_out && begins.is_none() && !pipeline.is_dag_done();
        let for_finally = begins.filter(|_| !pipeline.finally_timed_out);
        PipelineDeadlines {
            pipeline: deadline_after(
                start,
                non_zero(Some(pipeline.pipeline_timeout(default_minutes))),
            ),
            tasks: deadline_after(start, pipeline.tasks_timeout()).filter(|_| for_tasks),
            finally: for_finally
                .and_then(|begins| deadline_after(begins, pipeline.finally_timeout())),
        }
    }

    fn first(self) -> Option<Time> {
        [self.pipeline, self.tasks, self.finally].into_iter().flatten().min()
    }
}

impl Run {
    fn dues(&self, pipeline: Option<&PipelineState>, start: Time) -> PipelineDeadlines {
        let default_minutes = self.materials.flags.default_timeout_minutes;
        pipeline.map_or_else(PipelineDeadlines::default, |it| {
            PipelineDeadlines::of(it, start, default_minutes)
        })
    }

    /// Returns the next time at which a timeout of the run's own PipelineRun (level 0) or of a child
    /// PipelineRun expires.
    pub(crate) fn deadline_at_level(&self, level: usize) -> Option<Time> {
        let start = match level {
            0 => self.start,
            level => self.inner.get(level - 1)?.place.as_ref()?.start,
        };
        self.dues(self.pipeline_at_level(level), start).first()
    }

    /// Returns the next time at which a timeout of a PipelineRun or CustomRun expires.
    pub(crate) fn pipeline_deadline(&self) -> Option<Time> {
        let custom = self.custom_runs.iter().filter_map(|run| run.deadline());
        let inner = self.inner.iter().filter_map(|inner| {
            let place = inner.place.as_ref()?;
            self.dues(place.pipeline.as_ref(), place.start).first()
        });
        let own = self.dues(self.pipeline.as_ref(), self.start).first();
        own.into_iter().chain(inner).chain(custom).min()
    }

    /// Stops the tasks of the PipelineRun whose timeouts have expired.
    pub(crate) fn tick_pipeline(&mut self, now: Time, log: &mut EventBuffer) {
        let due = |time: Option<Time>| time.is_some_and(|time| time <= now);
        let dues = self.dues(self.pipeline.as_ref(), self.start);
        let (pipeline_due, tasks_due, finally_due) =
            (due(dues.pipeline), due(dues.tasks), due(dues.finally));
        let Some(pipeline) = &mut self.pipeline else {
            return;
        };
        if tasks_due {
            pipeline.tasks_timed_out = true;
            pipeline.recheck_all_tasks();
        }
        pipeline.finally_timed_out |= finally_due;
        pipeline.timed_out |= pipeline_due;
        let reason = StopReason::PipelineTimeout;
        if pipeline_due {
            self.stop_tasks(now, log, reason, true, true);
        }
        if tasks_due {
            self.stop_tasks(now, log, reason, true, false);
        }
        if finally_due {
            self.stop_tasks(now, log, reason, false, true);
        }
        let custom_runs = if self.level == 0 { self.custom_runs.len() } else { 0 };
        for index in 0..custom_runs {
            if due(self.custom_runs[index].deadline()) {
                let level = self.custom_runs[index].level;
                self.with_selected(level, |run| run.handle_custom_deadline(now, log, index));
            }
        }
    }

    /// Records that a TaskRun or other child of a PipelineTask has ended. If it was the last one,
    /// the outcome of the task is computed.
    pub(crate) fn child_ended(&mut self, child: Child) {
        let task = match child {
            Child::TaskRun(index) => self.task_runs[index].pipeline_task,
            Child::CustomRun(index) => Some(self.custom_runs[index].pipeline_task),
            Child::Pipeline(index) => Some(self.inner[index].parent.1),
        };
        let Some(task) = task else { return };
        let end = match child {
            Child::TaskRun(index) => self.task_runs[index].end().map(|end| end.kind),
            Child::CustomRun(index) => self.custom_runs[index].end().map(|(kind, _)| kind),
            Child::Pipeline(index) => self.inner[index].end.as_ref().map(|(kind, _)| *kind),
        };
        if end.is_some_and(TaskRunOutcomeKind::is_failure) {
            self.record_failed_child(task, child);
        }
        let Some(pipeline) = &mut self.pipeline else { return };
        let has_failed_fast = pipeline.has_failed_fast(task);
        let state = &mut pipeline.tasks[task];
        pipeline.counters.running = pipeline.counters.running.saturating_sub(1);
        state.running = state.running.saturating_sub(1);
        if state.running == 0 {
            let finish = super::finish::compute_outcome(
                state,
                &self.task_runs,
                &self.custom_runs,
                &self.inner,
                has_failed_fast,
            );
            state.some_failed = !finish.succeeded;
            state.finish = Some(finish);
            pipeline.update_counters(task);
        } else {
            state.some_failed |= end != Some(TaskRunOutcomeKind::Succeeded);
        }
    }
}
