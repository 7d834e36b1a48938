//! Verification of signatures on the Tasks and Pipelines that a run uses (Tekton's trusted
//! resources).

use std::collections::BTreeMap;

use tenon_tekton::budget::Budget;
use tenon_tekton::k8s::{Condition, ObjectMeta};
use tenon_tekton::rejection::Rejection;
use tenon_tekton::trusted::{VerificationResult, verify};
use tenon_tekton::v1::{PipelineRun, PipelineTask, TaskRef};

use super::RunInputs;
use super::resolve::Pipelines;
use super::submit::Tasks;
use crate::Time;
use crate::pipeline::PipelineState;
use crate::resolved::{child_pipeline_reference, pipeline_run_reference, task_reference};
use crate::taskrun::condition;

const REASON: &str = "ResourceVerificationFailed";
const CONDITION: &str = "TrustedResourcesVerified";

impl RunInputs {
    /// Verifies the signatures of all Tasks and Pipelines that were fetched from remote sources.
    pub(super) fn verify(&mut self, tasks: &Tasks, pipelines: &Pipelines, namespace: &str) {
        let judged = self.resolved.iter().filter_map(|(key, found)| {
            let task = tasks.get(key).map(|task| &task.metadata);
            let metadata = task.or_else(|| Some(&pipelines.get(key)?.metadata))?;
            let uri = found.source["uri"].as_str().unwrap_or_default();
            Some((key.clone(), verify(metadata, uri, namespace, &self.flags, &self.budget)?))
        });
        self.verdicts = judged.collect::<BTreeMap<_, _>>();
    }

    /// Returns the result of the signature check for the Task of a TaskRun. `None` if the Task was
    /// not checked.
    pub(super) fn verdict_of_task(
        &self,
        reference: Option<&TaskRef>,
    ) -> Option<&VerificationResult> {
        let reference = reference.filter(|it| !it.resolver.is_empty() && !self.verdicts.is_empty());
        self.verdicts.get(&task_reference(reference?).key())
    }

    /// Returns an error if the signature of the TaskRun's Task is invalid.
    pub(super) fn check_task(&self, reference: Option<&TaskRef>) -> Result<(), Rejection> {
        match self.verdict_of_task(reference) {
            Some(VerificationResult::Failed(why)) => Err(Rejection::new(REASON, why.clone())),
            _ => Ok(()),
        }
    }

    /// Returns the result of the signature check for the Pipeline of a PipelineRun. `None` if the
    /// Pipeline was not checked.
    fn verdict_of_run(&self, run: &PipelineRun, budget: &Budget) -> Option<&VerificationResult> {
        let reference = run.spec.pipeline_ref.as_ref().filter(|it| !it.resolver.is_empty())?;
        self.verdicts.get(&pipeline_run_reference(run, reference, budget).key())
    }

    fn verdict_of_pipeline_task(
        &self,
        run: &PipelineRun,
        task: &PipelineTask,
        budget: &Budget,
    ) -> Option<&VerificationResult> {
        let reference = task.pipeline_ref.as_ref().filter(|it| !it.resolver.is_empty());
        match reference {
            Some(it) => self.verdicts.get(&child_pipeline_reference(run, task, it, budget).key()),
            None => self.verdict_of_task(task.task_ref.as_ref()),
        }
    }

    /// Returns an error if the signature of the PipelineRun's Pipeline is invalid. `pipeline` is
    /// the name of the Pipeline.
    pub(super) fn check_run(&self, run: &PipelineRun, pipeline: &str) -> Result<(), Rejection> {
        let verdict = self.verdict_of_run(run, &self.budget);
        self.budget.check()?;
        refuse(verdict, &run.metadata, pipeline)
    }

    /// Returns an error if the signature of a PipelineTask's Task or Pipeline is invalid.
    pub(super) fn check_pipeline_task(
        &self,
        run: &PipelineRun,
        task: &PipelineTask,
    ) -> Result<(), Rejection> {
        let verdict = self.verdict_of_pipeline_task(run, task, &self.budget);
        self.budget.check()?;
        refuse(verdict, &run.metadata, &task.name)
    }

    /// Returns the PipelineRun status condition for signature verification. It reports the first
    /// failed check, or the last check if all passed.
    pub(crate) fn run_verification_condition(
        &self,
        pipeline: &PipelineState,
        since: Time,
    ) -> Option<Condition> {
        if self.verdicts.is_empty() {
            return None;
        }
        let run = &pipeline.object;
        let name = run.metadata.labels.get("tekton.dev/pipeline").map_or("", String::as_str);
        let budget = Budget::new();
        let own = self.verdict_of_run(run, &budget).map(|verdict| (name, verdict));
        let tasks = pipeline.spec.iter().flat_map(|spec| spec.tasks.iter().chain(&spec.finally));
        let of_tasks = tasks.filter_map(|task| {
            Some((task.name.as_str(), self.verdict_of_pipeline_task(run, task, &budget)?))
        });
        let all: Vec<_> = own.into_iter().chain(of_tasks).collect();
        let is_fatal = |(_, verdict): &&(&str, &VerificationResult)| {
            matches!(verdict, VerificationResult::Failed(_))
        };
        let (name, verdict) = all.iter().find(is_fatal).or(all.last())?;
        let message = match verdict {
            VerificationResult::Failed(why) => {
                verification_failed_message(&run.metadata, name, why)
            }
            VerificationResult::Warned(why) => why.clone(),
            VerificationResult::Passed => String::new(),
        };
        Some(verification_condition(verdict, &message, since))
    }
}

fn refuse(
    verdict: Option<&VerificationResult>,
    run: &ObjectMeta,
    name: &str,
) -> Result<(), Rejection> {
    match verdict {
        Some(VerificationResult::Failed(why)) => {
            Err(Rejection::new(REASON, verification_failed_message(run, name, why)))
        }
        _ => Ok(()),
    }
}

fn verification_failed_message(run: &ObjectMeta, name: &str, why: &str) -> String {
    let ObjectMeta { namespace, name: run, .. } = run;
    format!(
        "pipelineRun {namespace}/{run} referred resource {name} failed signature verification: {why}"
    )
}

/// Returns the condition that shows the result of the signature check in the status of a TaskRun.
pub(super) fn task_verification_condition(verdict: &VerificationResult, since: Time) -> Condition {
    let message = match verdict {
        VerificationResult::Failed(why) | VerificationResult::Warned(why) => why,
        VerificationResult::Passed => "",
    };
    verification_condition(verdict, message, since)
}

fn verification_condition(verdict: &VerificationResult, message: &str, since: Time) -> Condition {
    let truth = if *verdict == VerificationResult::Passed { "True" } else { "False" };
    Condition { r#type: CONDITION.to_owned(), ..condition(truth, "", message, since) }
}
