//! The names of the containers of steps and sidecars.

use tenon_tekton::pod::Pod;

use super::refusal::PodRefusal;

/// Fails if the name of a step or sidecar is unsafe as part of a file name. Tekton does not check
/// the names of sidecars. Dots are refused because the agent appends suffixes to these file names.
pub fn check_container_names(pod: &Pod) -> Result<(), PodRefusal> {
    let is_safe = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
    let steps = pod.steps.iter().map(|step| &step.name);
    let mut names = steps.chain(pod.sidecars.iter().map(|sidecar| &sidecar.name));
    let Some(name) = names.find(|name| !name.chars().all(is_safe)) else { return Ok(()) };
    Err(PodRefusal {
        reason: "PodCreationFailed",
        message: format!(
            "{name:?} is not a valid name of a step or sidecar; use letters, digits and dashes"
        ),
    })
}

/// Returns the name of a container in Kubernetes, `<prefix>-<name>`. It is truncated to 63
/// characters so that it ends with a letter or digit.
pub(super) fn container_name(prefix: &str, name: &str) -> String {
    let mut full = format!("{prefix}-{name}");
    if full.len() > 63 {
        full = full.chars().take(63).collect();
        full.truncate(full.trim_end_matches(|c: char| !c.is_ascii_alphanumeric()).len());
    }
    full
}
