//! Determines how the containers of a Pod use its PersistentVolumeClaims.

use std::collections::{BTreeMap, BTreeSet};

use super::clean_copy::{CopiedWorkspace, all_mounts, find_workspace, requested_names};
use super::{DIRECTORY_DRIVER, NATIVE_IMAGE, Pod};

/// The annotation with the paths whose changes stay in a task's own copy of a claim.
pub const PRIVATE_PATHS: &str = "tenon.dev/private-paths";
/// The maximum number of clean copies that are considered. Each one needs a search of all mounts.
const MAX_CLEAN_COPIES: usize = 16;

/// How the containers of a Pod use a PersistentVolumeClaim.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClaimAccess {
    /// True if at least one container can write to the PersistentVolumeClaim. Otherwise, all of
    /// them only read it.
    pub writes: bool,
    /// True if the containers only mount clean copies of the PersistentVolumeClaim.
    pub is_only_copied: bool,
}

impl Pod {
    /// Returns the PersistentVolumeClaims that the Pod uses. The key is the name of the claim.
    pub fn claims(&self) -> BTreeMap<&str, ClaimAccess> {
        self.claims_without(&[])
    }

    /// Like [`Pod::claims`], but the mounts that get a clean copy do not count.
    pub fn claims_beside_clean_copies(&self) -> BTreeMap<&str, ClaimAccess> {
        self.claims_without(&self.clean_copies())
    }

    /// Returns the path of a directory of the user that a container can change.
    pub fn find_written_directory(&self) -> Option<&str> {
        let copied = self.clean_copies();
        let writable = all_mounts(self)
            .filter(|mount| !mount.read_only && !copied.iter().any(|copy| copy.has_mount(mount)));
        let writable: BTreeSet<&str> = writable.map(|mount| mount.name.as_str()).collect();
        let volumes = self.volumes.iter().filter(|volume| writable.contains(volume.name.as_str()));
        volumes
            .filter_map(|volume| volume.csi.as_ref())
            .find(|csi| csi.driver == DIRECTORY_DRIVER && csi.read_only != Some(true))
            .map(|csi| csi.volume_attributes.get("path").map_or("/", String::as_str))
    }

    fn clean_copies(&self) -> Vec<CopiedWorkspace> {
        let names = requested_names(self).into_iter().take(MAX_CLEAN_COPIES);
        names.filter_map(|name| find_workspace(self, name).ok()).collect()
    }

    /// Returns the patterns in [`PRIVATE_PATHS`], which are separated by commas or lines. A checkout
    /// has none, although it inherits the annotation of its run.
    pub fn private_paths(&self) -> Vec<&str> {
        let is_native = self.steps.iter().all(|step| step.image == NATIVE_IMAGE);
        let list = self.annotations.get(PRIVATE_PATHS).filter(|_| !is_native);
        let patterns = list.into_iter().flat_map(|list| list.split([',', '\n'])).map(str::trim);
        patterns.filter(|pattern| !pattern.is_empty()).collect()
    }

    fn claims_without(&self, copied: &[CopiedWorkspace]) -> BTreeMap<&str, ClaimAccess> {
        let (mut mounted, mut writable) = (BTreeSet::new(), BTreeSet::new());
        for mount in
            all_mounts(self).filter(|mount| !copied.iter().any(|copy| copy.has_mount(mount)))
        {
            mounted.insert(mount.name.as_str());
            writable.extend((!mount.read_only).then_some(mount.name.as_str()));
        }
        let mut claims: BTreeMap<&str, ClaimAccess> = BTreeMap::new();
        for volume in &self.volumes {
            let Some(claim) = &volume.persistent_volume_claim else { continue };
            let unused = ClaimAccess { writes: false, is_only_copied: true };
            let access = claims.entry(claim.claim_name.as_str()).or_insert(unused);
            access.writes |= !claim.read_only && writable.contains(volume.name.as_str());
            access.is_only_copied &= !mounted.contains(volume.name.as_str());
        }
        claims
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn claims_are_writable_if_any_mount_is_writable() {
        let volume = |name: &str, claim: &str, read_only: bool| json!({"name": name, "persistentVolumeClaim": {"claimName": claim, "readOnly": read_only}});
        let mount = |name: &str, read_only: bool| json!({"name": name, "mountPath": format!("/{name}"), "readOnly": read_only});
        let pod: Pod = serde_json::from_value(json!({
            "volumes": [
                volume("a", "both", false), volume("b", "both", true), volume("c", "read", false),
                volume("d", "kept", true), volume("e", "unused", false), {"name": "f"},
            ],
            "steps": [{"name": "s", "volumeMounts": [mount("b", false), mount("c", true)]}],
            "sidecars": [{"name": "s", "volumeMounts": [mount("a", false), mount("d", false)]}],
        }))
        .unwrap();
        let claims = pod.claims().into_iter().map(|(name, access)| (name, access.writes));
        let expected = [("both", true), ("kept", false), ("read", false), ("unused", false)];
        assert_eq!(claims.collect::<Vec<_>>(), expected);
    }
}
