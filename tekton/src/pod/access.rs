//! Determines how the containers of a Pod use its PersistentVolumeClaims.

use std::collections::{BTreeMap, BTreeSet};

use super::Pod;

/// How the containers of a Pod use a PersistentVolumeClaim.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClaimAccess {
    /// True if at least one container can write to the PersistentVolumeClaim. Otherwise, all of
    /// them only read it.
    pub writes: bool,
}

impl Pod {
    /// Returns the PersistentVolumeClaims that the Pod uses. The key is the name of the claim.
    pub fn claims(&self) -> BTreeMap<&str, ClaimAccess> {
        let mut claims: BTreeMap<&str, ClaimAccess> = BTreeMap::new();
        let steps = self.steps.iter().flat_map(|step| &step.volume_mounts);
        let sidecars = self.sidecars.iter().flat_map(|sidecar| &sidecar.volume_mounts);
        let writable = steps.chain(sidecars).filter(|mount| !mount.read_only);
        let writable: BTreeSet<&str> = writable.map(|mount| mount.name.as_str()).collect();
        for volume in &self.volumes {
            let Some(claim) = &volume.persistent_volume_claim else { continue };
            let access = claims.entry(claim.claim_name.as_str()).or_default();
            access.writes |= !claim.read_only && writable.contains(volume.name.as_str());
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
