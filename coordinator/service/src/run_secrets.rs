//! The rules for the Secrets of a run that need no knowledge of its repository.

use tenon_engine::Submission;
use tenon_engine::task_cache::HIDDEN_SECRET_MARK;
use tenon_fault::{Fault, Result, codes};
use tenon_intake::{PreparedRun, RunMaterials, SecretAccess};
use tenon_tekton::Object;
use tenon_tekton::external_secret::ExternalSecret;
use tenon_tekton::k8s::Secret;

/// The annotation that marks a run's copy of a Secret as the Secret of a repository. The annotation
/// only restricts the run, so a user gains nothing by forging it.
pub const REPOSITORY_ANNOTATION: &str = "tenon.dev/repository-secret";

/// Returns whether a run's Secret is a copy of a repository's Secret.
pub fn is_of_repository(secret: &Secret) -> bool {
    secret.metadata.annotations.contains_key(REPOSITORY_ANNOTATION)
}

/// Gives a run the access to Secrets with which it was accepted. The access is narrower while its
/// remote Tasks are fetched, and older releases could not read that narrower form from storage.
///
/// Also drops the ExternalSecrets that these Tasks have added under the name of a repository's Secret.
pub fn restore_secret_access(complete: &mut RunMaterials, accepted: &RunMaterials) {
    if let SecretAccess::Except(of_repository) = &complete.secret_access {
        complete.secrets.retain(|name, secret| {
            !of_repository.contains(name)
                || accepted.secrets.contains_key(name)
                || ExternalSecret::from_placeholder(secret).is_none()
        });
    }
    complete.secret_access.clone_from(&accepted.secret_access);
}

/// Fails if a run contains the character that begins the placeholder of a secret value. With it, a
/// param, a comment or a title could insert any Secret of the run into a step.
pub fn check_no_placeholders(submission: &Submission) -> Result<()> {
    if !has_placeholders(submission)? {
        return Ok(());
    }
    let message = "the run contains the character U+F7E0, which Tenon reserves for hiding Secrets";
    Err(Fault::new(codes::INVALID_REPOSITORY_FILES, message)
        .hint("remove it from the params, the files, the title or the comment"))
}

/// Fails if a run has results of another run with placeholders, but no longer has the secret values
/// that these placeholders number. They would then stand for other Secrets.
pub fn check_placeholders_are_valid(prepared: &PreparedRun, numbered: &[String]) -> Result<()> {
    if prepared.materials.values_to_mask() == numbered || !has_placeholders(&prepared.submission)? {
        return Ok(());
    }
    let message = "a result contains a Secret, and the run's Secrets or their limits have changed";
    Err(Fault::new(codes::CONFLICT_REPOSITORY_SECRETS, message)
        .hint("rerun all tasks of the outermost run, without --from-failed"))
}

fn has_placeholders(submission: &Submission) -> Result<bool> {
    Ok(serde_json::to_string(submission).map_err(Fault::internal)?.contains(HIDDEN_SECRET_MARK))
}

/// Makes a rerun repeat the Approval tasks of an earlier run if its Secrets need an approval, because
/// an approval only counts in its own run. `objects` are the final objects of the earlier run.
pub fn repeat_approvals(materials: &RunMaterials, objects: &mut [Object]) {
    if materials.secrets_behind_approval().next().is_none() {
        return;
    }
    for object in objects {
        let Object::CustomRun(run) = object else { continue };
        let reference = run.spec.custom_ref.as_ref();
        if reference.is_some_and(|task| task.kind == "Approval")
            || run.spec.custom_spec["kind"] == "Approval"
        {
            run.status = None;
        }
    }
}
