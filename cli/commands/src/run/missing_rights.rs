//! Reports the permissions that the tasks of a local pipeline lack, before its first task starts.
//!
//! This check only uses the values in the pipeline's files. The agent checks each task again when
//! all values are known.

use tenon_engine::resolved::Reference;
use tenon_engine::{RunObject, Submission};
use tenon_process::exit::{Exit, Failure};
use tenon_process::terminal;
use tenon_task::policy::{Policy, REJECTION_REASON};
use tenon_tekton::pod::{Pod, merge_template};
use tenon_tekton::taskrun::merge_pod_templates;
use tenon_tekton::v1::{Param, PipelineRunSpec, PipelineTask};

/// Fails if the run would fail because this machine refuses one of its tasks. Only warns about a
/// task that may be skipped, or whose failure is ignored, and adds that warning to the run.
pub fn check_rights(submission: &mut Submission, policy: &Policy) -> Result<(), Failure> {
    // A single TaskRun needs no early check, because the agent refuses it before anything runs.
    let RunObject::PipelineRun(run) = &submission.run else { return Ok(()) };
    let key = submission.run_reference().map(|reference| reference.key());
    let key = key.or_else(|| Some(run.spec.pipeline_ref.as_ref()?.name.clone()));
    let referenced = key.and_then(|key| submission.pipelines.get(&key)).map(|found| &found.spec);
    let Some(pipeline) = run.spec.pipeline_spec.as_ref().or(referenced) else { return Ok(()) };
    let tasks = || pipeline.tasks.iter().chain(&pipeline.finally);
    // Images are not checked here, because their names often contain unresolved variables.
    let policy = Policy { images: Vec::new(), ..policy.clone() };
    let (mut refusals, mut warnings) = (Vec::new(), Vec::new());
    for task in tasks() {
        let Some(pod) = known_pod(submission, &run.spec, task) else { continue };
        let Err(refusal) = policy.check(&pod) else { continue };
        // Tekton also skips a task that needs a missing result, and the tasks that follow it.
        let may_lack_results = tasks().any(is_optional) && tasks().any(uses_results);
        if is_optional(task) || may_lack_results || submission.rerun.is_some() {
            let (name, why) = (&task.name, refusal.message);
            warnings.push(format!("the task {name:?} will fail if it runs: {why}"));
        } else {
            refusals.push(format!("the task {:?} cannot run: {}", task.name, refusal.message));
        }
    }
    for warning in warnings {
        terminal::note(&format!("warning: {warning}"));
        submission.add_warning(REJECTION_REASON, warning);
    }
    if refusals.is_empty() {
        return Ok(());
    }
    Err(Failure::new(Exit::TaskFailed, format!("{REJECTION_REASON}: {}", refusals.join("\n"))))
}

/// Returns whether a run can succeed even if this task is skipped or fails.
fn is_optional(task: &PipelineTask) -> bool {
    let may_fail = !matches!(task.on_error.as_str(), "" | "stopAndFail");
    // A matrix over an empty array has no TaskRuns.
    !task.when.is_empty() || task.matrix.is_some() || may_fail
}

fn uses_results(task: &PipelineTask) -> bool {
    serde_json::to_string(task).is_ok_and(|text| text.contains("$(tasks."))
}

/// Returns the parts of a task's Pod that need permissions and depend on no variables. Returns
/// `None` if the definition of the task is not known yet.
fn known_pod(submission: &Submission, run: &PipelineRunSpec, task: &PipelineTask) -> Option<Pod> {
    let spec = match (&task.task_spec, &task.task_ref) {
        (Some(embedded), _) => &embedded.task_spec,
        (None, Some(reference)) if reference.api_version.is_empty() || reference.kind == "Task" => {
            let key = key_of("Task", &reference.name, &reference.resolver, &reference.params);
            &submission.tasks.get(&key)?.spec
        }
        (None, _) => return None,
    };
    let mut steps = spec.steps.clone();
    for (index, step) in steps.iter_mut().enumerate() {
        if step.name.is_empty() {
            step.name = format!("unnamed-{index}");
        }
        if let Some(reference) = &step.r#ref {
            let key = key_of("StepAction", &reference.name, &reference.resolver, &reference.params);
            step.security_context
                .clone_from(&submission.step_actions.get(&key)?.spec.security_context);
        }
    }
    if let Some(template) = &spec.step_template {
        merge_template(template, &mut steps);
    }
    let own = run.task_run_specs.iter().find(|own| own.pipeline_task_name == task.name);
    let own = own.and_then(|own| own.pod_template.clone());
    let template =
        merge_pod_templates(own, run.task_run_template.pod_template.clone()).unwrap_or_default();
    let mut volumes = [spec.volumes.clone(), template.volumes].concat();
    volumes
        .retain(|volume| volume.host_path.as_ref().is_some_and(|host| !host.path.contains("$(")));
    Some(Pod {
        steps,
        sidecars: spec.sidecars.clone(),
        volumes,
        security_context: template.security_context,
        host_network: template.host_network,
        ..Pod::default()
    })
}

/// Returns the key of a referenced object in a submission.
fn key_of(kind: &'static str, name: &str, resolver: &str, params: &[Param]) -> String {
    if resolver.is_empty() {
        return name.to_owned();
    }
    Reference { kind, resolver: resolver.to_owned(), params: params.to_vec(), task: None }.key()
}
