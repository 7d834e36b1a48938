//! The Kubernetes objects of a run, such as its PipelineRun and TaskRuns, with their current
//! status.

use tenon_tekton::Object;
use tenon_tekton::budget::Budget;
use tenon_tekton::v1::{PipelineRun, TaskRun};

use super::Run;
use super::trusted::task_verification_condition;
use crate::resolved::{
    pipeline_run_reference, provenance, step_action_reference, task_reference, task_run_reference,
};
use crate::taskrun::TaskRunState;

impl Run {
    /// Returns the object of the run with its current status, followed by its TaskRuns and other
    /// children in the order of their creation.
    pub(crate) fn objects(&self) -> Vec<Object> {
        if let Some(object) = self.waiting_object() {
            return vec![object];
        }
        self.with_status(self.pipeline_runs(), self.task_runs.iter().map(|it| it.object.clone()))
    }

    /// Consumes the run and returns its objects. This is faster than [`Run::objects`], because the
    /// TaskRuns are not copied.
    pub(crate) fn into_objects(mut self) -> Vec<Object> {
        if let Some(object) = self.waiting_object() {
            return vec![object];
        }
        let runs = self.pipeline_runs();
        let task_runs: Vec<TaskRun> =
            self.task_runs.iter_mut().map(|it| std::mem::take(&mut it.object)).collect();
        self.with_status(runs, task_runs)
    }

    /// Returns the PipelineRuns, TaskRuns and CustomRuns of the run. Adds the current status to the
    /// TaskRuns and CustomRuns.
    fn with_status(
        &self,
        runs: Vec<PipelineRun>,
        task_runs: impl IntoIterator<Item = TaskRun>,
    ) -> Vec<Object> {
        let budget = Budget::new();
        let task_runs = self.task_runs.iter().zip(task_runs).map(|(state, object)| {
            let task_run = TaskRun { status: Some(state.status()), ..object };
            Object::TaskRun(Box::new(self.with_provenance(state, task_run, &budget)))
        });
        let custom_runs = self.custom_runs.iter().map(|run| run.object_with_status());
        let runs = runs.into_iter().map(|run| Object::PipelineRun(Box::new(run)));
        runs.chain(task_runs)
            .chain(custom_runs.map(|run| Object::CustomRun(Box::new(run))))
            .collect()
    }

    /// Returns the run's own PipelineRun and all child PipelineRuns. The list is empty if the run
    /// is a single TaskRun.
    fn pipeline_runs(&self) -> Vec<PipelineRun> {
        let Some(pipeline) = &self.pipeline else { return Vec::new() };
        let mut run = self.pipeline_run_with_status(pipeline, self.start, self.ended_at);
        if let (Some(reference), Some(status)) = (&run.spec.pipeline_ref, &mut run.status) {
            let reference = pipeline_run_reference(&pipeline.object, reference, &Budget::new());
            status.provenance = provenance(&self.materials.resolved, &reference);
        }
        std::iter::once(run).chain(self.child_pipeline_runs()).collect()
    }

    /// Adds the provenance of a remotely fetched Task and StepActions to the TaskRun's status.
    fn with_provenance(
        &self,
        state: &TaskRunState,
        mut task_run: TaskRun,
        budget: &Budget,
    ) -> TaskRun {
        let resolved = &self.materials.resolved;
        let Some(mut status) = task_run.status.take_if(|_| !resolved.is_empty()) else {
            return task_run;
        };
        if let Some(reference) = &task_run.spec.task_ref {
            let reference = match self.pipeline {
                Some(_) => reference.clone(),
                None => task_run_reference(&task_run, reference, budget),
            };
            status.provenance = provenance(resolved, &task_reference(&reference));
            let verdict = self.materials.verdict_of_task(Some(&reference));
            status.conditions.extend(verdict.map(|it| task_verification_condition(it, self.start)));
        }
        let spec = &state.resolved.spec;
        for (state, step) in status.steps.iter_mut().zip(&spec.steps) {
            if let Some(reference) = &step.r#ref {
                let reference =
                    step_action_reference(reference, &spec.params, &task_run.spec.params, budget);
                state.provenance = provenance(resolved, &reference);
            }
        }
        task_run.status = Some(status);
        task_run
    }
}
