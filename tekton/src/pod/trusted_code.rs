//! Recognises Pods in which the author of the task cannot run own code.

use super::{NATIVE_IMAGE, NATIVE_PROGRAM, NATIVE_SECRET, PARAM_PREFIX, Pod};
use crate::v1::Step;

impl Pod {
    /// Returns whether all containers run native steps with Tenon's own programs.
    pub fn runs_only_tenon(&self) -> bool {
        let is_native = |step: &Step| {
            step.image == NATIVE_IMAGE
                && step.volume_mounts.iter().all(|mount| is_workspace_path(&mount.mount_path))
        };
        self.sidecars.is_empty() && self.breakpoints.is_none() && self.steps.iter().all(is_native)
    }

    /// Returns whether the Pod runs nothing but the native step `git-clone`.
    pub fn only_clones(&self) -> bool {
        let is_clone = |step: &Step| {
            step.script.is_empty() && step.command == [NATIVE_PROGRAM, "native-step", "git-clone"]
        };
        self.runs_only_tenon() && self.steps.iter().all(is_clone)
    }

    /// Returns whether a step has a variable that is not Tenon's, and could make Git run a command.
    pub fn can_configure_git(&self) -> bool {
        let is_own = |name: &str| {
            [PARAM_PREFIX, NATIVE_SECRET, "TENON_"].iter().any(|prefix| name.starts_with(prefix))
        };
        self.steps.iter().any(|step| {
            let names = step.env.iter().map(|variable| variable.name.as_str());
            !names.chain(step.env_from.iter().map(|source| source.prefix.as_str())).all(is_own)
        })
    }
}

/// Returns whether a mount path has the form `/workspace/NAME`. A deeper path could pass through a
/// link in another volume, so that the mount replaces a program such as Git.
fn is_workspace_path(path: &str) -> bool {
    path.strip_prefix("/workspace/").is_some_and(|name| {
        name.starts_with(|first: char| first.is_ascii_alphanumeric())
            && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
    })
}
