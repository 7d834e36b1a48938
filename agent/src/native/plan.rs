//! The differences between the container plan of a native step and that of a normal step.

use tenon_steps::{Need, definition};
use tenon_tekton::pod::NATIVE_IMAGE;
use tenon_tekton::v1::Step;

use super::{RESULTS_VARIABLE, ROOTS_VARIABLE};
use crate::pod::Env;

/// Returns whether a step can read the ServiceAccount's credentials. Native (built-in) steps get
/// access only if they need it.
pub(crate) fn sees_credentials(step: &Step) -> bool {
    let needs = step.command.last().and_then(|name| definition(name)).map(|found| found.needs);
    step.image != NATIVE_IMAGE || needs.is_some_and(|needs| needs.contains(&Need::GitCredentials))
}

/// Sets the environment variables that tell a native step which directories it can use, and where
/// to write its results.
pub(crate) fn set_environment(env: &mut Env, step: &Step, index: usize) {
    if step.image != NATIVE_IMAGE {
        return;
    }
    let own = step.volume_mounts.iter().map(|mount| mount.mount_path.as_str());
    let roots: Vec<&str> = ["/workspace", "/tekton/results"].into_iter().chain(own).collect();
    env.set(ROOTS_VARIABLE, roots.join(":"));
    env.set(RESULTS_VARIABLE, format!("/tekton/run/{index}/status/results"));
}
