//! Computes the `status` of a PipelineRun as Tekton would write it.

use tenon_tekton::budget::Budget;
use tenon_tekton::pipelinerun::display_name;
use tenon_tekton::v1::{
    ChildStatusReference, PipelineRun, PipelineRunStatus, SkippedTask, TaskRun, WhenExpression,
};

use super::skip::SkipReason;
use super::state::{Child, PipelineState, PipelineTaskState};
use crate::Time;
use crate::run::Run;
use crate::taskrun::condition;

impl Run {
    /// Returns the PipelineRun with its current status.
    pub(crate) fn pipeline_run_with_status(
        &self,
        pipeline: &PipelineState,
        start: Time,
        ended_at: Option<Time>,
    ) -> PipelineRun {
        let (status, reason, message) = pipeline.verdict();
        let since = ended_at.unwrap_or_else(|| self.latest_transition(pipeline, start));
        let budget = Budget::new();
        let children = pipeline.tasks.iter().flat_map(|state| {
            let children = state.children.iter();
            children.map(|child| {
                let mut reference = self.child_reference(pipeline, state, *child, &budget);
                restore_statuses(pipeline, &state.task.name, &mut reference.when_expressions);
                reference
            })
        });
        PipelineRun {
            status: Some(PipelineRunStatus {
                conditions: std::iter::once(condition(status.as_str(), &reason, &message, since))
                    .chain(self.materials.run_verification_condition(pipeline, start))
                    .collect(),
                start_time: Some(start.to_seconds_string()),
                completion_time: ended_at.map(Time::to_seconds_string),
                results: pipeline.results.clone(),
                pipeline_spec: pipeline.spec.clone(),
                skipped_tasks: skipped_tasks(pipeline),
                child_references: children.collect(),
                finally_start_time: pipeline.finally_start.map(Time::to_seconds_string),
                ..PipelineRunStatus::default()
            }),
            ..pipeline.object.clone()
        }
    }

    /// Returns when an active PipelineRun's `Succeeded` condition last changed. The condition
    /// changes as tasks end, because its message counts the finished tasks.
    fn latest_transition(&self, pipeline: &PipelineState, start: Time) -> Time {
        let children = pipeline.tasks.iter().flat_map(|state| &state.children);
        let ends = children.filter_map(|child| match child {
            Child::TaskRun(index) => self.task_runs[*index].attempt.completion,
            Child::CustomRun(index) => self.custom_runs[*index].end.as_ref().map(|end| end.0),
            Child::Pipeline(index) => self.inner[*index].place.as_ref()?.ended_at,
        });
        ends.chain(pipeline.cancelled_at).fold(start, Time::max)
    }

    fn child_reference(
        &self,
        pipeline: &PipelineState,
        state: &PipelineTaskState,
        child: Child,
        budget: &Budget,
    ) -> ChildStatusReference {
        let (api_version, kind, name, params) = match child {
            Child::TaskRun(index) => {
                let TaskRun { metadata, spec, .. } = &self.task_runs[index].object;
                ("tekton.dev/v1", "TaskRun", &metadata.name, &spec.params)
            }
            Child::CustomRun(index) => {
                let object = &self.custom_runs[index].object;
                let (name, params) = (&object.metadata.name, &object.spec.params);
                ("tekton.dev/v1beta1", "CustomRun", name, params)
            }
            Child::Pipeline(index) => {
                let object = self.inner[index].pipeline().map_or(&pipeline.object, |it| &it.object);
                ("tekton.dev/v1", "PipelineRun", &object.metadata.name, &object.spec.params)
            }
        };
        ChildStatusReference {
            api_version: api_version.to_owned(),
            kind: kind.to_owned(),
            name: name.clone(),
            display_name: display_name(&state.task, params, budget),
            pipeline_task_name: state.task.name.clone(),
            when_expressions: state.task.when.clone(),
        }
    }
}

/// Puts variables such as `$(tasks.NAME.status)` back into a `finally` task's `when` expressions.
/// This matches Tekton, which shows them unsubstituted: after the run ends, it only substitutes
/// results.
fn restore_statuses(pipeline: &PipelineState, task: &str, when: &mut [WhenExpression]) {
    let finals = pipeline.spec.iter().flat_map(|spec| &spec.finally);
    let Some(written) = finals.into_iter().find(|it| it.name == task) else {
        return;
    };
    let asks_status = |text: &str| text.contains(".status)") || text.contains(".reason)");
    for (shown, written) in when.iter_mut().zip(&written.when) {
        if asks_status(&written.input) {
            shown.input.clone_from(&written.input);
        }
        if written.values.iter().any(|value| asks_status(value)) {
            shown.values.clone_from(&written.values);
        }
    }
}

/// Builds `status.skippedTasks`. As in Tekton, a `finally` task's `when` expressions are only
/// included if they caused the skip. Tasks reused from an earlier run are listed with the reason
/// `rerun/kept`.
fn skipped_tasks(pipeline: &PipelineState) -> Vec<SkippedTask> {
    let skipped = pipeline.tasks.iter().enumerate();
    skipped
        .filter_map(|(index, state)| {
            let reason = match (state.skip, &state.kept) {
                (Some(skip), _) => state.skip_text(skip),
                (None, Some(kept)) => kept.skip_reason(),
                (None, None) => return None,
            };
            let shows_when = index < pipeline.dag_len || state.skip == Some(SkipReason::When);
            Some(SkippedTask {
                name: state.task.name.clone(),
                reason: reason.to_owned(),
                when_expressions: match shows_when {
                    true => state.task.when.clone(),
                    false => Vec::new(),
                },
            })
        })
        .collect()
}
