//! The differences between the container plan of a native step and that of a normal step.

use tenon_steps::config::EVENT_REF_ANNOTATION;
use tenon_steps::{Need, definition};
use tenon_tekton::pod::{NATIVE_IMAGE, NATIVE_SECRET, PARAM_PREFIX, Pod};
use tenon_tekton::v1::Step;

use super::{EVENT_REF_VARIABLE, RESULTS_VARIABLE, ROOTS_VARIABLE};
use crate::pod::{ContainerCommand, ContainerPlan, Env, PodPlan};

/// The variables of a `podTemplate` that a native step with credentials gets, in upper or lower case.
/// Many others, such as `PATH` or `LD_PRELOAD`, can make it run programs from a workspace.
const ALLOWED_VARIABLES: [&str; 14] = [
    "ALL_PROXY",
    "HTTP_PROXY",
    "HTTPS_PROXY",
    "NO_PROXY",
    "GIT_SSL_CAINFO",
    "GIT_SSL_CAPATH",
    "GIT_SSL_CERT",
    "GIT_SSL_KEY",
    "GIT_SSL_NO_VERIFY",
    "SSL_CERT_DIR",
    "SSL_CERT_FILE",
    "HOME",
    "TEKTON_HERMETIC",
    "TZ",
];
/// The prefixes of the variables with which Tenon passes params, Secrets and the IDs of the attempt.
const OWN_PREFIXES: [&str; 3] = [PARAM_PREFIX, NATIVE_SECRET, "TENON_"];

/// Returns whether a step can read the ServiceAccount's credentials. Native (built-in) steps get
/// access only if they need it.
pub(crate) fn sees_credentials(step: &Step) -> bool {
    let needs = step.command.last().and_then(|name| definition(name)).map(|found| found.needs);
    step.image != NATIVE_IMAGE || needs.is_some_and(|needs| needs.contains(&Need::GitCredentials))
}

/// Returns whether a step is a native step that gets a Secret or the ServiceAccount's credentials.
pub(crate) fn can_have_credentials(step: &Step) -> bool {
    step.image == NATIVE_IMAGE && (sees_credentials(step) || !step.env_from.is_empty())
}

/// Sets the environment variables that tell a native step which directories it can use, and where
/// to write its results. If the step can have credentials, removes the variables that could expose them.
pub(crate) fn set_environment(env: &mut Env, step: &Step, index: usize) {
    if step.image != NATIVE_IMAGE {
        return;
    }
    env.0.retain(|(name, _)| !is_ignored(step, name));
    let own = step.volume_mounts.iter().map(|mount| mount.mount_path.as_str());
    let roots: Vec<&str> = ["/workspace", "/tekton/results"].into_iter().chain(own).collect();
    env.set(ROOTS_VARIABLE, roots.join(":"));
    env.set(RESULTS_VARIABLE, format!("/tekton/run/{index}/status/results"));
}

/// Passes the ref of a Git event to the step that checks out its commit.
pub(crate) fn pass_event_ref(pod: &Pod, plan: &mut PodPlan) {
    if let Some(name) = pod.annotations.get(EVENT_REF_ANNOTATION)
        && let Some(step) = plan.steps.first_mut().filter(|step| is_clone(step))
    {
        set_variable(step, EVENT_REF_VARIABLE, name);
    }
}

/// Returns whether a container runs the native step `git-clone`.
pub(super) fn is_clone(step: &ContainerPlan) -> bool {
    let ContainerCommand::Argv(command) = &step.entry else { return false };
    step.image == NATIVE_IMAGE && command.last().is_some_and(|name| name == "git-clone")
}

/// Adds an environment variable to the finished plan of a step.
pub(super) fn set_variable(step: &mut ContainerPlan, name: &str, value: &str) {
    step.env.set(name, value.to_owned());
    step.spec.env.push((name.to_owned(), value.to_owned()));
}

/// Returns a warning for each native step that does not get a variable that configures Git.
pub(crate) fn ignored_variable_warnings(steps: &[Step]) -> impl Iterator<Item = String> {
    steps.iter().filter(|step| step.image == NATIVE_IMAGE).filter_map(|step| {
        let mut names = step.env.iter().map(|variable| &variable.name);
        let name = names.find(|name| name.starts_with("GIT_") && is_ignored(step, name))?;
        Some(format!(
            "the native step {:?} ignores {name:?} and most other variables, because they could \
             expose its credentials; to use them, run Git in an ordinary step",
            step.name
        ))
    })
}

/// Returns whether a native step must not get the variable with this name.
fn is_ignored(step: &Step, name: &str) -> bool {
    let is_allowed = OWN_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
        || ALLOWED_VARIABLES.iter().any(|allowed| name.eq_ignore_ascii_case(allowed));
    !is_allowed && can_have_credentials(step)
}
