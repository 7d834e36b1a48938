//! The resolver `native`, which provides the StepActions of Tenon's native steps. They are built
//! in, and are copied to each submission.

use serde_json::{Value, json};
use tenon_engine::Submission;
use tenon_engine::resolved::{Reference, ResolvedReference};
use tenon_steps::config::{
    CREDENTIALS_KEY, REPOSITORY_CREDENTIALS_VARIABLE, REPOSITORY_URL_VARIABLE,
};
use tenon_steps::visit_native_params;
use tenon_tekton::k8s::EnvVar;
use tenon_tekton::load::{Document, Span};
use tenon_tekton::pod::NATIVE_IMAGE;

use super::{PreparedRun, RunMaterials, checkout, withholds_token};

/// The name of the Secret with the Git credentials of a run's repository. The placeholder
/// `{{ git_auth_secret }}` refers to it.
pub const GIT_SECRET_NAME: &str = "pac-git-auth";
pub(super) const GIT_CLONE: &str = "git-clone";

/// Whether a reference refers to one of Tenon's native steps.
pub(super) fn is_native(reference: &Reference) -> bool {
    reference.resolver == tenon_steps::RESOLVER && reference.open_variable().is_none()
}

/// Adds the StepAction of the native step to which the reference refers. If there is no such step,
/// adds an error.
pub(super) fn add(submission: &mut Submission, reference: &Reference) {
    let name = reference.params.iter().find(|param| param.name == "name");
    let name = name.and_then(|param| param.value.as_str());
    let found = match reference.kind {
        "StepAction" => tenon_steps::resolve_native_step(name),
        kind => Err(format!(
            "the native resolver provides only StepActions, not objects of kind {kind}: use it in the ref of a step"
        )),
    };
    let key = reference.key();
    let error = match found {
        Ok(action) => {
            submission.step_actions.insert(key.clone(), action);
            None
        }
        Err(message) => Some(message),
    };
    let what = format!("native: {}", name.unwrap_or_default());
    let resolved =
        ResolvedReference { what, source: Value::Null, error, ..ResolvedReference::default() };
    submission.resolved.insert(key, resolved);
}

/// Returns the names and positions of the Secrets that the native steps of a document get through
/// their param `secret`. A name can contain variables.
pub fn find_native_secrets(document: &Document) -> Vec<(String, Span)> {
    let mut secrets = Vec::from_iter(checkout::find_secret(document));
    visit_native_params(&document.root, &mut |_, param, value| {
        let name = value.as_str().filter(|_| param == "secret");
        secrets.extend(name.map(|name| (name.to_owned(), value.span)));
    });
    secrets.retain(|(name, _)| !name.is_empty());
    secrets
}

/// Returns whether a document uses the native step `git-clone`, directly or through the annotation
/// `tenon.dev/checkout`.
pub fn uses_git_clone(document: &Document) -> bool {
    let mut is_used = checkout::has_checkout(document);
    visit_native_params(&document.root, &mut |step, _, _| is_used |= step == GIT_CLONE);
    is_used
}

/// Passes the URL and the credentials of a run's repository to its steps `git-clone`. Each step
/// compares this URL with its own, which can depend on the results of other tasks.
pub fn offer_repository_credentials(
    url: &str,
    materials: &RunMaterials,
    submission: &mut Submission,
) {
    let secret = materials.secrets.get(GIT_SECRET_NAME);
    let has_credentials = secret
        .map(tenon_tekton::secrets::values)
        .and_then(Result::ok)
        .is_some_and(|values| values.get(CREDENTIALS_KEY).is_some_and(|text| !text.is_empty()));
    if !has_credentials && !secret.is_some_and(withholds_token) {
        return;
    }
    let variables = repository_variables(url);
    for action in submission.step_actions.values_mut() {
        let is_offered = action.spec.env.iter().any(|known| known.name == REPOSITORY_URL_VARIABLE);
        if action.spec.image == NATIVE_IMAGE && action.metadata.name == GIT_CLONE && !is_offered {
            action.spec.env.extend(variables.iter().cloned());
        }
    }
}

/// Returns the variables that let `git-clone` use the run's Git credentials for this URL.
pub(super) fn repository_variables(url: &str) -> Vec<EnvVar> {
    let source = json!({"secretKeyRef": {"name": GIT_SECRET_NAME, "key": CREDENTIALS_KEY}});
    let variables = json!([
        {"name": REPOSITORY_URL_VARIABLE, "value": url},
        {"name": REPOSITORY_CREDENTIALS_VARIABLE, "valueFrom": source},
    ]);
    serde_json::from_value(variables).unwrap_or_default()
}

impl PreparedRun {
    /// Removes the token of the repository, and undoes [`offer_repository_credentials`].
    pub fn remove_repository_token(&mut self) {
        self.materials.secrets.remove(GIT_SECRET_NAME);
        let offered = [REPOSITORY_URL_VARIABLE, REPOSITORY_CREDENTIALS_VARIABLE];
        let actions = self.submission.step_actions.values_mut();
        for action in actions.filter(|action| action.spec.image == NATIVE_IMAGE) {
            action.spec.env.retain(|variable| !offered.contains(&variable.name.as_str()));
        }
    }
}
