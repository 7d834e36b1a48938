//! Decides whether a task may use a Git mirror, and which one.
//!
//! Everything with which the author of a task can influence the step either rules out a mirror, or
//! is part of the mirror's key. Tasks with different keys share nothing.

use serde_json::json;
use tenon_proto::agent::v1::TaskInvocation;
use tenon_steps::config::{
    REPOSITORY_CREDENTIALS_VARIABLE, REPOSITORY_URL_VARIABLE, SHARED_URLS_PREFIX,
};
use tenon_tekton::pod::{NATIVE_PROGRAM, NATIVE_SECRET, Pod};
use tenon_tekton::v1::Step;

use super::hash;
use crate::native::BASE_DIR;
use crate::native::git_remote::is_on_a_server;
use crate::pod::{ContainerCommand, ContainerPlan, PodPlan};

/// The credential files that configure Git and SSH. They contain names from Secrets, with which a
/// user could add settings that run programs or select another server.
const CONFIGURATION_FILES: [&str; 2] = [".gitconfig", ".ssh/config"];

/// Identifies the mirror for the first step of a task.
pub(super) struct MirrorKey {
    /// The name of the mirror, which consists of hexadecimal digits.
    pub name: String,
    pub url_hash: String,
}

impl MirrorKey {
    /// Returns `None` if the task must clone without a mirror.
    pub fn of(task: &TaskInvocation, pod: &Pod, plan: &PodPlan) -> Option<MirrorKey> {
        let (step, container) = (pod.steps.first()?, plan.steps.first()?);
        let is_allowed = !task.git_mirror_scope.is_empty()
            && task.directory_caches.is_empty()
            // Other code would share the step's network, and could pose as the Git server.
            && pod.runs_only_tenon()
            && is_unchanged_clone(step, container);
        let url = container.env.get("param:url").filter(|url| is_allowed && is_on_a_server(url))?;
        let files = container.spec.credentials.iter();
        let configuration: Vec<_> = files
            .filter(|file| CONFIGURATION_FILES.contains(&file.path.as_str()))
            .map(|file| (&file.path, &file.contents))
            .collect();
        // A shallow fetch would cut off the history that a deeper fetch has stored.
        let depth = container.env.get("param:depth").filter(|depth| !depth.is_empty());
        let parts = json!({
            "namespace": pod.namespace,
            "scope": task.git_mirror_scope,
            "url": url,
            "depth": depth.unwrap_or("1"),
            "configuration": configuration,
            "network": (&plan.host_aliases, &plan.dns, plan.host_network),
        });
        Some(MirrorKey { name: hash(&parts.to_string()), url_hash: hash(url) })
    }
}

/// Returns whether a step is `git-clone` with nothing but its params.
fn is_unchanged_clone(step: &Step, container: &ContainerPlan) -> bool {
    let is_known_variable = |name: &str| {
        name.starts_with("param:")
            || name.starts_with(SHARED_URLS_PREFIX)
            || [REPOSITORY_URL_VARIABLE, REPOSITORY_CREDENTIALS_VARIABLE].contains(&name)
    };
    let command = [NATIVE_PROGRAM, "native-step", "git-clone"].map(str::to_owned).to_vec();
    container.entry == ContainerCommand::Argv(command)
        && container.working_dir.as_deref() == Some(BASE_DIR)
        && container.spec.stdout_path.is_none()
        && container.spec.stderr_path.is_none()
        && step.env.iter().all(|variable| is_known_variable(&variable.name))
        && step.env_from.iter().all(|source| source.prefix == NATIVE_SECRET)
}
