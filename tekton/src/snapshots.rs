//! Claims that start with saved files. In Kubernetes, `spec.dataSource` of such a claim refers to a
//! `VolumeSnapshot`. Here it refers to a `Snapshot` of `tenon.dev`, whose name is the ID of a saved
//! directory.

use serde_json::json;

use crate::k8s::{ObjectMeta, PersistentVolumeClaim, PersistentVolumeClaimSpec};
use crate::v1::WorkspaceBinding;

pub(crate) const SNAPSHOT_API_GROUP: &str = "tenon.dev";
pub(crate) const SNAPSHOT_KIND: &str = "Snapshot";
/// The name prefix of PersistentVolumeClaims that hold a copy of a user's local directory.
const DIRECTORY_CLAIM_PREFIX: &str = "directory";

/// Creates a PersistentVolumeClaim that is pre-populated from the directory snapshot with the ID
/// `snapshot`.
pub fn directory_claim(snapshot: &str) -> PersistentVolumeClaim {
    PersistentVolumeClaim {
        metadata: ObjectMeta { name: DIRECTORY_CLAIM_PREFIX.to_owned(), ..ObjectMeta::default() },
        spec: PersistentVolumeClaimSpec {
            access_modes: vec!["ReadWriteOnce".to_owned()],
            data_source: json!({"apiGroup": SNAPSHOT_API_GROUP, "kind": SNAPSHOT_KIND, "name": snapshot}),
            ..PersistentVolumeClaimSpec::default()
        },
        ..PersistentVolumeClaim::default()
    }
}

/// Returns the ID of the directory snapshot that pre-populates a PersistentVolumeClaim, or `None`
/// if the claim starts empty.
pub fn snapshot_of(claim: &PersistentVolumeClaim) -> Option<&str> {
    let source = &claim.spec.data_source;
    let is_ours = source["apiGroup"] == SNAPSHOT_API_GROUP && source["kind"] == SNAPSHOT_KIND;
    source["name"].as_str().filter(|_| is_ours)
}

/// Returns the workspaces that are pre-populated from a directory snapshot, each with its snapshot
/// ID.
pub fn initial_snapshots(
    workspaces: &[WorkspaceBinding],
) -> impl Iterator<Item = (&WorkspaceBinding, &str)> {
    workspaces.iter().filter_map(|binding| {
        let claim = binding.volume_claim_template.as_ref()?;
        Some((binding, snapshot_of(claim)?))
    })
}

/// Returns true if the named PersistentVolumeClaim holds a copy of a user's local directory. Such
/// claims are exempt from Tekton's limit of one claim per task.
pub(crate) fn is_directory_claim(name: &str) -> bool {
    let digits = name.strip_prefix(DIRECTORY_CLAIM_PREFIX).and_then(|rest| rest.strip_prefix('-'));
    digits.is_some_and(|it| it.len() == 10 && it.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::names::claim_name;

    #[test]
    fn directory_claims_are_recognised() {
        let claim = directory_claim("abc");
        assert_eq!(snapshot_of(&claim), Some("abc"));
        assert!(is_directory_claim(&claim_name(&claim, "w", "uid")));
        let mut other = claim;
        other.spec.data_source["apiGroup"] = "snapshot.storage.k8s.io".into();
        assert_eq!(snapshot_of(&other), None);
        assert_eq!(snapshot_of(&PersistentVolumeClaim::default()), None);
        for name in ["directory", "directory-of-me", "pvc-0123456789", "directory-0123456789a"] {
            assert!(!is_directory_claim(name), "{name}");
        }
    }
}
