//! Applies the `fsGroup` of a Pod: gives the files in its volumes to this group, and allows the
//! group to access them, like the kubelet.

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use tenon_blobs::AccessGrant;
use tenon_confined::ConfinedDir;
use tenon_entrypoint::fs_group::{directory_mode, file_mode, give_to_group};
use tenon_tekton::pod::Pod;

use super::Claims;
use super::build::Volumes;
use crate::access_grants;

/// A Pod's `fsGroup` setting: the group that must own its volume files, and the policy for changing
/// their ownership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FsGroup {
    group: u32,
    /// Whether to skip the ownership change if a claim's root directory already has the right group
    /// (`fsGroupChangePolicy: OnRootMismatch`).
    on_mismatch: bool,
}

impl FsGroup {
    /// Returns the group for the files in the volumes of a Pod, or `None` if the Pod does not
    /// specify `fsGroup`.
    pub fn of(pod: &Pod) -> Option<FsGroup> {
        let context = pod.security_context.as_ref()?;
        let policy = context.fs_group_change_policy.as_deref();
        Some(FsGroup {
            group: u32::try_from(context.fs_group?).ok()?,
            on_mismatch: policy == Some("OnRootMismatch"),
        })
    }

    /// Recursively changes the group of a persistent volume's files to the `fsGroup`. With
    /// `OnRootMismatch`, does nothing if the root directory already has that group.
    pub fn apply_to_claim(self, root: &Path, read_only: bool) -> io::Result<()> {
        let kept = ConfinedDir::open(root)?.find(".")?.metadata;
        let all = directory_mode(read_only);
        if self.on_mismatch && kept.gid() == self.group && kept.mode() & all == all {
            return Ok(());
        }
        let grant = AccessGrant {
            file_mode: file_mode(read_only) as u16,
            directory_mode: all as u16,
            group: Some(self.group),
            ..AccessGrant::default()
        };
        access_grants::record(root, grant)?;
        self.apply(root, read_only)
    }

    /// Recursively changes the group of the files in a Pod-local volume to the `fsGroup`.
    pub fn apply(self, root: &Path, read_only: bool) -> io::Result<()> {
        match give_to_group(root, self.group, read_only) {
            // An agent that is not root cannot change the group. The backend then changes it as the
            // root user of containers.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
            given => given,
        }
    }
}

/// The volumes of a Pod that must belong to its `fsGroup`.
#[derive(Clone, Debug)]
pub struct GroupedVolumes {
    pub group: u32,
    /// The directory of each volume on this machine, and whether the volume is read-only.
    pub volumes: Vec<(PathBuf, bool)>,
}

/// Changes the group of the files in a Pod's volumes to its `fsGroup`, skipping user-specified
/// directories. Returns the affected volumes, or `None` if the Pod has no `fsGroup`.
pub(super) fn apply(
    pod: &Pod,
    claims: &Claims,
    locations: &Volumes,
) -> io::Result<Option<GroupedVolumes>> {
    let Some(group) = FsGroup::of(pod) else { return Ok(None) };
    let mut volumes = Vec::new();
    for volume in &pod.volumes {
        let Some(location) = locations.get(&volume.name) else { continue };
        let (source, read_only) = (&location.source, location.read_only);
        match &volume.persistent_volume_claim {
            // Several volumes can name the same claim.
            Some(_) if volumes.contains(&(source.clone(), read_only)) => continue,
            Some(claim) if claims.is_user_directory(&claim.claim_name) => continue,
            Some(_) => group.apply_to_claim(source, read_only)?,
            None if location.on_host || volume.csi.is_some() => continue,
            None => group.apply(source, read_only)?,
        }
        volumes.push((source.clone(), read_only));
    }
    Ok(Some(GroupedVolumes { group: group.group, volumes }))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::{PermissionsExt as _, symlink};

    use serde_json::json;

    use super::*;

    fn group(policy: &str) -> FsGroup {
        let context = json!({"fsGroup": 2000, "fsGroupChangePolicy": policy});
        FsGroup::of(&serde_json::from_value(json!({"securityContext": context})).unwrap()).unwrap()
    }

    fn is(path: &Path) -> (u32, u32) {
        let known = fs::metadata(path).unwrap();
        (known.gid(), known.mode() & 0o7777)
    }

    #[test]
    #[ignore = "system test: needs root"]
    fn fs_group_applies_to_the_volume_but_not_to_link_targets() {
        let base = tempfile::tempdir().unwrap();
        let (root, other) = (base.path().join("volume"), base.path().join("other"));
        fs::create_dir_all(root.join("d")).unwrap();
        for file in [&root.join("d/f"), &other] {
            fs::write(file, "").unwrap();
            fs::set_permissions(file, fs::Permissions::from_mode(0o600)).unwrap();
        }
        fs::set_permissions(root.join("d"), fs::Permissions::from_mode(0o755)).unwrap();
        symlink(&other, root.join("link")).unwrap();
        let before = is(&other);
        group("Always").apply_to_claim(&root, false).unwrap();
        assert_eq!(fs::metadata(&root).unwrap().uid(), 0, "this test must run as root");
        assert_eq!(is(&root.join("d")), (2000, 0o2775));
        assert_eq!(is(&root.join("d/f")), (2000, 0o660));
        assert_eq!(is(&other), before);

        // With `OnRootMismatch`, only the root directory is checked.
        fs::write(root.join("new"), "").unwrap();
        fs::set_permissions(root.join("new"), fs::Permissions::from_mode(0o600)).unwrap();
        group("OnRootMismatch").apply_to_claim(&root, false).unwrap();
        assert_eq!(is(&root.join("new")).1, 0o600);
        group("Always").apply_to_claim(&root, true).unwrap();
        assert_eq!(is(&root.join("new")).1, 0o640);
    }

    #[test]
    fn pod_without_fs_group_changes_nothing() {
        assert_eq!(FsGroup::of(&Pod::default()), None);
    }
}
