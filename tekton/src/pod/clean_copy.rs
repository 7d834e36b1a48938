//! Finds the mounts of the workspaces that a task wants to have copied.
//!
//! A Pod has no names of workspaces. They follow from the names of volumes and from mount paths.

use std::path::Path;

use super::{NATIVE_IMAGE, Pod};
use crate::k8s::{Volume, VolumeMount};
use crate::names::workspace_volume_name;

/// The annotation with the names of the workspaces of which a task gets clean copies.
pub const ANNOTATION: &str = "tenon.dev/clean-copy";
/// The start of the names of the volumes that Tekton creates for workspaces.
const WORKSPACE_VOLUME_PREFIX: &str = "ws-";

/// A workspace for which the task's containers mount a clean copy instead of the original.
#[derive(Debug)]
pub struct CopiedWorkspace {
    /// The name of the workspace in the task.
    pub name: String,
    /// The volume with the original.
    pub volume: Volume,
    /// The copied directory in the volume.
    pub sub_path: String,
    mount_paths: Vec<String>,
}

impl CopiedWorkspace {
    /// Returns the mounts of this workspace in all containers.
    pub fn mounts<'a>(&'a self, pod: &'a mut Pod) -> impl Iterator<Item = &'a mut VolumeMount> {
        let of_steps = pod.steps.iter_mut().flat_map(|step| &mut step.volume_mounts);
        let of_sidecars = pod.sidecars.iter_mut().flat_map(|sidecar| &mut sidecar.volume_mounts);
        of_steps.chain(of_sidecars).filter(|mount| self.has_mount(mount))
    }

    pub(super) fn has_mount(&self, mount: &VolumeMount) -> bool {
        mount.name == self.volume.name && self.mount_paths.contains(&mount.mount_path)
    }
}

/// Returns the mounts of all steps and sidecars.
pub fn all_mounts(pod: &Pod) -> impl Iterator<Item = &VolumeMount> {
    mounts_by_container(pod).flatten()
}

fn mounts_by_container(pod: &Pod) -> impl Iterator<Item = &Vec<VolumeMount>> {
    let of_steps = pod.steps.iter().map(|step| &step.volume_mounts);
    of_steps.chain(pod.sidecars.iter().map(|sidecar| &sidecar.volume_mounts))
}

/// Returns the names in the annotation. A checkout and a task without workspaces have none, although
/// they inherit the annotation of their Pipeline.
pub fn requested_names(pod: &Pod) -> Vec<&str> {
    let Some(names) = pod.annotations.get(ANNOTATION) else { return Vec::new() };
    if pod.steps.iter().all(|step| step.image == NATIVE_IMAGE)
        || !all_mounts(pod).any(|mount| mount.name.starts_with(WORKSPACE_VOLUME_PREFIX))
    {
        return Vec::new();
    }
    let mut names: Vec<&str> = names.split(',').map(str::trim).collect();
    names.retain(|name| !name.is_empty());
    names.sort_unstable();
    names.dedup();
    names
}

/// Finds a workspace by its name in the task. The error is a message for the user.
pub fn find_workspace(pod: &Pod, name: &str) -> Result<CopiedWorkspace, &'static str> {
    let default_path = format!("/workspace/{name}");
    let find_volume = |name: &str| pod.volumes.iter().find(|volume| volume.name == name);
    let at_default_path = all_mounts(pod).find(|mount| {
        mount.mount_path == default_path && mount.name.starts_with(WORKSPACE_VOLUME_PREFIX)
    });
    // Workspaces with the same claim share the volume of the first one.
    let volume = find_volume(&workspace_volume_name(name, &[]))
        .or_else(|| find_volume(&at_default_path?.name))
        .ok_or(
            "the task has no such workspace; correct the annotation tenon.dev/clean-copy, or set \
             it to \"\" for this task",
        )?;
    let mut found: Vec<&VolumeMount> = Vec::new();
    let has_default_path = at_default_path.is_some_and(|mount| mount.name == volume.name);
    let is_other_workspace = |path: &str| {
        has_default_path
            && path != default_path
            && Path::new(path).parent() == Some(Path::new("/workspace"))
    };
    let mut is_ambiguous = false;
    for mounts in mounts_by_container(pod) {
        let mut candidates: Vec<_> =
            mounts.iter().filter(|mount| mount.name == volume.name).collect();
        if candidates.iter().any(|mount| mount.mount_path == default_path) {
            candidates.retain(|mount| mount.mount_path == default_path);
        } else if volume.persistent_volume_claim.is_some() {
            candidates.retain(|mount| !is_other_workspace(&mount.mount_path));
        }
        // The mounts have the order of the bindings, of which the first gives the volume its name.
        if candidates.iter().rposition(|mount| mount.read_only) == Some(0) {
            candidates.truncate(1);
        }
        is_ambiguous |= candidates.len() > 1;
        found.extend(candidates);
    }
    let sub_path = found.first().map(|mount| mount.sub_path.clone()).unwrap_or_default();
    if is_ambiguous || found.iter().any(|mount| mount.sub_path != sub_path) {
        return Err("it shares its volume with another mount; remove its mountPath");
    }
    let mount_paths = found.iter().map(|mount| mount.mount_path.clone()).collect();
    Ok(CopiedWorkspace { name: name.to_owned(), volume: volume.clone(), sub_path, mount_paths })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Returns a Pod whose step mounts the claim of a workspace at several paths.
    fn pod_with(workspace: &str, paths: &[&str]) -> Pod {
        let name = workspace_volume_name(workspace, &[]);
        let mounts: Vec<_> =
            paths.iter().map(|path| json!({"name": name, "mountPath": path})).collect();
        serde_json::from_value(json!({
            "annotations": {ANNOTATION: "source, source,"},
            "volumes": [{"name": name, "persistentVolumeClaim": {"claimName": "c"}}],
            "steps": [{"name": "s", "volumeMounts": mounts}],
        }))
        .unwrap()
    }

    #[test]
    fn only_the_named_workspace_is_copied() {
        for (first, paths, expected) in [
            ("source", &["/src"][..], Some("/src")),
            ("source", &["/workspace/source", "/shared"], Some("/workspace/source")),
            ("shared", &["/workspace/shared", "/workspace/source"], Some("/workspace/source")),
            ("source", &["/src", "/shared"], None),
            ("other", &["/workspace/other"], None),
        ] {
            let found = find_workspace(&pod_with(first, paths), "source").ok();
            assert_eq!(found.map(|found| found.mount_paths.join(" ")).as_deref(), expected);
        }
    }

    #[test]
    fn a_read_only_workspace_with_its_own_path_can_share_its_claim() {
        let mut pod = pod_with("source", &["/workspace/project", "/workspace/shared"]);
        pod.steps[0].volume_mounts[0].read_only = true;
        assert_eq!(find_workspace(&pod, "source").unwrap().mount_paths, ["/workspace/project"]);
    }

    #[test]
    fn a_checkout_and_a_task_without_workspaces_ignore_the_annotation() {
        let mut pod = pod_with("source", &["/src"]);
        assert_eq!(requested_names(&pod), ["source"]);
        pod.steps[0].image = NATIVE_IMAGE.to_owned();
        assert!(requested_names(&pod).is_empty());
        assert!(requested_names(&pod_with("source", &[])).is_empty());
    }
}
