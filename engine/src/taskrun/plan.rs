//! The creation of Pod specifications for attempts.

use std::collections::BTreeMap;

use tenon_tekton::budget::{Budget, LIMIT_EXCEEDED};
use tenon_tekton::pipelinerun::ResolvedTask;
use tenon_tekton::pod::{Plan, PlanInput, SEVERAL_CLAIMS, SEVERAL_CLAIMS_HINT, plan};
use tenon_tekton::rejection::Rejection;
use tenon_tekton::v1::{Param, StepAction, StepActionSpec, TaskRun, TaskSpec};

use super::{Context, TaskRunState};
use crate::resolved::{self, ResolvedReference, step_action_reference};
use crate::run::RunInputs;

/// The maximum length of a sidecar's or claim's name in bytes. Each piece of a sidecar's output
/// repeats its name, and the record of the run keeps the names of its claims.
const MAX_NAME_BYTES: usize = 253;

/// Creates the Pod specification for the next attempt of a TaskRun.
pub(super) fn plan_pod(task_run: &TaskRunState, ctx: &Context<'_>) -> Result<Plan, Rejection> {
    let retry_count = task_run.retries_status.len();
    let plan = plan_of(&task_run.object, &task_run.resolved, retry_count, ctx.materials)
        .map_err(add_hint)?;
    let sidecars = plan.pod.sidecars.iter().map(|sidecar| ("sidecar", &sidecar.name));
    let claims =
        plan.pod.volumes.iter().filter_map(|volume| volume.persistent_volume_claim.as_ref());
    let mut names = sidecars.chain(claims.map(|claim| ("claim", &claim.claim_name)));
    if let Some((kind, _)) = names.find(|(_, name)| name.len() > MAX_NAME_BYTES) {
        let message = format!("the name of a {kind} exceeds the limit of {MAX_NAME_BYTES} bytes");
        return Err(Rejection::new(LIMIT_EXCEEDED, message));
    }
    Ok(plan)
}

/// Checks that the Pod of the next attempt can be created. The Pod is discarded, so the run is
/// only charged for the operations of a failed check.
pub(super) fn check_pod(task_run: &TaskRunState, ctx: &Context<'_>) -> Result<(), Rejection> {
    let retry_count = task_run.retries_status.len();
    let budget = ctx.materials.budget.clone();
    let TaskRunState { object, resolved, .. } = task_run;
    let checked = plan_within(object, resolved, retry_count, ctx.materials, &budget);
    if checked.is_err() {
        let spent = budget.operations().saturating_sub(ctx.materials.budget.operations());
        // The copy had room for these operations.
        let _ = ctx.materials.budget.charge_operations(spent);
    }
    checked.map(drop).map_err(add_hint)
}

/// Appends to Tekton's message how to allow several claims.
fn add_hint(mut rejection: Rejection) -> Rejection {
    if rejection.message.ends_with(SEVERAL_CLAIMS) {
        rejection.message = format!("{}; {SEVERAL_CLAIMS_HINT}", rejection.message);
    }
    rejection
}

/// Creates the Pod specification for an attempt of a TaskRun. `retry_count` is the number of
/// earlier attempts.
pub(crate) fn plan_of(
    object: &TaskRun,
    resolved: &ResolvedTask,
    retry_count: usize,
    materials: &RunInputs,
) -> Result<Plan, Rejection> {
    plan_within(object, resolved, retry_count, materials, &materials.budget)
}

fn plan_within(
    object: &TaskRun,
    resolved: &ResolvedTask,
    retry_count: usize,
    materials: &RunInputs,
    budget: &Budget,
) -> Result<Plan, Rejection> {
    let known = (&materials.step_actions, &materials.resolved);
    let account = match object.spec.service_account_name.as_str() {
        "" => "default",
        name => name,
    };
    let step_actions = find_step_actions(&resolved.spec, &object.spec.params, known, budget)?;
    let mut planned = plan(&PlanInput {
        task_run: object,
        task_spec: &resolved.spec,
        task_name: resolved.name.as_deref().unwrap_or(&object.metadata.name),
        step_actions: &step_actions,
        service_account: materials.service_accounts.get(account),
        retry_count,
        run_uid: &materials.run_uid,
        flags: &materials.flags,
        budget,
    })?;
    // Steps can read the labels of their Pod.
    if let Some(identity) = materials.rerun.as_ref().and_then(|rerun| rerun.identity.as_ref())
        && let Some(uid) = planned.pod.labels.get_mut("tekton.dev/pipelineRunUID")
        && *uid == materials.run_uid
    {
        uid.clone_from(&identity.uid);
    }
    Ok(planned)
}

/// Returns the StepActions to which the steps of a Task refer, by the index of the step.
pub(crate) fn find_step_actions(
    spec: &TaskSpec,
    given: &[Param],
    (actions, resolved): (&BTreeMap<String, StepAction>, &BTreeMap<String, ResolvedReference>),
    budget: &Budget,
) -> Result<BTreeMap<usize, StepActionSpec>, Rejection> {
    let mut found = BTreeMap::new();
    for (index, step) in spec.steps.iter().enumerate() {
        let Some(reference) = &step.r#ref else {
            continue;
        };
        let missing = |why: String| {
            let name = &step.name;
            let message =
                format!("failed to resolve step ref for step \"{name}\" (index {index}): {why}");
            Rejection::new("TaskRunResolutionFailed", message)
        };
        let action = match reference.resolver.is_empty() {
            true => actions
                .get(&reference.name)
                .ok_or_else(|| missing(not_found("stepactions", &reference.name))),
            false => {
                let reference = step_action_reference(reference, &spec.params, given, budget);
                budget.check()?;
                actions
                    .get(&reference.key())
                    .ok_or_else(|| missing(resolved::missing_object_message(resolved, &reference)))
            }
        }?;
        found.insert(index, budget.copy(&action.spec)?);
    }
    Ok(found)
}

/// Returns the error message of Kubernetes for an object that does not exist.
pub(crate) fn not_found(resource: &str, name: &str) -> String {
    format!("{resource}.tekton.dev \"{name}\" not found")
}
