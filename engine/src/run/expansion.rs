//! Checks before a run is stored that its params and templates fit into the budget of a run.
//!
//! This check gives the submitter an immediate error. The engine does not rely on it, because
//! results and matrices make a run grow later, and stored runs may never have been checked.

use tenon_tekton::budget::{Budget, Exceeded};
use tenon_tekton::pipelinerun::prepare;
use tenon_tekton::pod::{PlanInput, plan};
use tenon_tekton::rejection::Rejection;
use tenon_tekton::v1::{PipelineRun, TaskRun};

use super::{resolve_pipeline, resolve_pipeline_task, resolve_task_run};
use crate::command::{RunObject, Submission};
use crate::taskrun::find_step_actions;

impl Submission {
    /// Fails if the run would exceed its budget before its first task starts.
    pub fn check_expansion(&self) -> Result<(), Exceeded> {
        let budget = Budget::new();
        // The run reports all other rejections in its status, as in Tekton.
        let _ = match &self.run {
            RunObject::PipelineRun(run) => self.expand_pipeline_run(run, &budget),
            RunObject::TaskRun(run) => self.expand_task_run(run, &budget),
        };
        budget.check()
    }

    fn expand_pipeline_run(&self, run: &PipelineRun, budget: &Budget) -> Result<(), Rejection> {
        let mut run = run.clone();
        let (name, referenced) =
            resolve_pipeline(&mut run, &self.pipelines, &self.resolved, budget)?;
        let Some(spec) = referenced.or(run.spec.pipeline_spec.as_ref()) else { return Ok(()) };
        let spec = prepare(&run, spec, &name, &self.flags, budget)?.spec;
        budget.charge(&spec)?;
        for task in spec.tasks.iter().chain(&spec.finally) {
            let known = (&self.tasks, &self.resolved);
            resolve_pipeline_task(task, known, &run.metadata.namespace, &name, budget)?;
        }
        Ok(())
    }

    fn expand_task_run(&self, run: &TaskRun, budget: &Budget) -> Result<(), Rejection> {
        let task = resolve_task_run(run, &self.tasks, &self.resolved, budget)?;
        let known = (&self.step_actions, &self.resolved);
        let step_actions = find_step_actions(&task.spec, &run.spec.params, known, budget)?;
        let input = PlanInput {
            task_run: run,
            task_spec: &task.spec,
            task_name: task.name.as_deref().unwrap_or(&run.metadata.name),
            step_actions: &step_actions,
            service_account: None,
            retry_count: 0,
            run_uid: &run.metadata.uid,
            flags: &self.flags,
            budget,
        };
        plan(&input).map(drop)
    }
}
