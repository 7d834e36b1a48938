//! Converts claims that outlive runs to PersistentVolumeClaims.
//!
//! A claim has no metadata and no specification of its own. What a client writes is stored as an
//! additional object, so that `kubectl apply` finds it again.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use serde_json::{Value, json};
use tenon_engine::RunId;
use tenon_fault::Result;
use tenon_kubernetes::apply::FieldOwners;
use tenon_node::Handle;
use tenon_proto::control::v1::Claim;
use tenon_replica::replica::ObjectKey;

/// The Kubernetes kind under which workspace volumes (claims) are exposed.
pub const KIND: &str = "PersistentVolumeClaim";

/// Returns all claims as Kubernetes objects of the kind PersistentVolumeClaim. Blocks the thread.
pub fn read_all(node: &Handle) -> Result<Vec<Value>> {
    let claims = node.claims()?;
    let mut written = BTreeMap::new();
    if !claims.is_empty() {
        node.visit_stored_objects(KIND, None, &mut |object| {
            written.insert(object.key, object.content);
            ControlFlow::Continue(())
        })?;
    }
    let convert = |claim: &Claim| {
        let written = written.get(&ObjectKey::new(KIND, &claim.namespace, &claim.name));
        to_volume_claim(claim, written.map(|it| &**it))
    };
    Ok(claims.iter().map(convert).collect())
}

/// Converts a claim to a Kubernetes PersistentVolumeClaim.
///
/// `written` is the object that the client originally submitted, if known. It is ignored if it
/// belongs to an earlier claim with the same name.
fn to_volume_claim(claim: &Claim, written: Option<&Value>) -> Value {
    let Claim { namespace, name, created_at, .. } = claim;
    let uid = RunId::default().object_uid(namespace, &format!("{name} {created_at}"));
    let written = written.filter(|it| it["metadata"]["uid"] == *uid);
    let mut object = written.cloned().unwrap_or_else(|| json!({"metadata": {}}));
    FieldOwners::take(&mut object);
    object["apiVersion"] = "v1".into();
    object["kind"] = KIND.into();
    let metadata = &mut object["metadata"];
    metadata["name"] = name.as_str().into();
    metadata["namespace"] = namespace.as_str().into();
    metadata["uid"] = uid.into();
    if let Some(second) = created_at.get(..19) {
        metadata["creationTimestamp"] = format!("{second}Z").into();
    }
    if !object["spec"]["accessModes"].is_array() {
        object["spec"]["accessModes"] = json!(["ReadWriteOnce"]);
    }
    object["status"] = json!({"phase": "Bound", "accessModes": object["spec"]["accessModes"]});
    if let Some(requests) = object.pointer("/spec/resources/requests").cloned() {
        object["status"]["capacity"] = requests;
    }
    object
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_claim_keeps_what_a_client_has_written() {
        let claim = Claim {
            namespace: "ci".to_owned(),
            name: "cache".to_owned(),
            created_at: "2026-01-02T03:04:05.678Z".to_owned(),
            ..Claim::default()
        };
        let plain = to_volume_claim(&claim, None);
        assert_eq!(plain["spec"], json!({"accessModes": ["ReadWriteOnce"]}));
        assert_eq!(plain["metadata"]["creationTimestamp"], "2026-01-02T03:04:05Z");
        let mut written = plain;
        written["metadata"]["labels"] = json!({"team": "blue"});
        written["spec"] = json!({
            "accessModes": ["ReadWriteMany"],
            "resources": {"requests": {"storage": "1Gi"}},
        });
        let shown = to_volume_claim(&claim, Some(&written));
        assert_eq!(shown["spec"], written["spec"]);
        assert_eq!(shown["metadata"], written["metadata"]);
        assert_eq!(shown["status"]["capacity"], json!({"storage": "1Gi"}));
        // The claim was removed, and created again with the same name.
        let later = Claim { created_at: "2026-01-03T03:04:05.678Z".to_owned(), ..claim };
        assert!(to_volume_claim(&later, Some(&written))["metadata"].get("labels").is_none());
    }
}
