//! Applies the patch formats of Kubernetes to objects.

mod operations;
mod strategic;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::apply::FieldChange;
use crate::kinds::ResourceKind;
use crate::status::Status;
use crate::{body, convert};

/// The format of a patch, which the content type of the request selects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PatchFormat {
    /// JSON Patch: a list of operations (RFC 6902).
    Json,
    /// JSON Merge Patch: the fields to set. A field with the value null is removed (RFC 7386).
    Merge,
    /// Strategic merge patch: like a merge patch, but some lists are merged item by item.
    Strategic,
    /// Server-side apply: all fields that the client wants to own; see [`crate::apply`].
    Apply,
}

const MEDIA_TYPES: [(&str, PatchFormat); 4] = [
    ("application/json-patch+json", PatchFormat::Json),
    ("application/merge-patch+json", PatchFormat::Merge),
    ("application/apply-patch+yaml", PatchFormat::Apply),
    // Must be the last entry, because only built-in kinds support this format.
    ("application/strategic-merge-patch+json", PatchFormat::Strategic),
];

impl PatchFormat {
    /// Selects the patch format for the header `Content-Type`. Fails with code 415 if `kind` does
    /// not support the format.
    pub fn read(content_type: &str, kind: &ResourceKind) -> Result<Self, Status> {
        let count = if kind.is_built_in() { MEDIA_TYPES.len() } else { MEDIA_TYPES.len() - 1 };
        let supported = &MEDIA_TYPES[..count];
        let content_type = body::media_type(content_type);
        let found = supported.iter().find(|(name, _)| *name == content_type);
        found.map(|(_, patch)| *patch).ok_or_else(|| {
            let names: Vec<&str> = supported.iter().map(|(name, _)| *name).collect();
            Status::unsupported_media_type(&names)
        })
    }

    /// Returns the object after the patch. `object` is `None` if the object does not exist, which
    /// only [`PatchFormat::Apply`] allows. That format also updates the owners in `change`.
    pub fn apply(
        self,
        kind: &ResourceKind,
        name: &str,
        object: Option<&Value>,
        patch: &[u8],
        change: &mut FieldChange<'_>,
    ) -> Result<Value, Status> {
        let patch = match self {
            PatchFormat::Apply => body::yaml(patch)?,
            _ => body::json(patch)?,
        };
        if self != PatchFormat::Json && !patch.is_object() {
            return Err(Status::bad_request("the patch must be an object"));
        }
        let mut new = match object {
            _ if self == PatchFormat::Apply => Value::Null,
            Some(object) => convert::shown(kind, object.clone()),
            None => return Err(Status::not_found(kind, name)),
        };
        match self {
            PatchFormat::Json => operations::apply(kind, name, &mut new, &patch)?,
            PatchFormat::Strategic => strategic::merge(&mut new, patch)?,
            PatchFormat::Merge => json_patch::merge(&mut new, &patch),
            PatchFormat::Apply => {
                check_applied_object(name, &patch)?;
                new = change.apply(&patch);
            }
        }
        match new.is_object() {
            true => Ok(new),
            false => Err(Status::patch_failed(kind, name, "the result is not an object")),
        }
    }
}

fn check_applied_object(name: &str, patch: &Value) -> Result<(), Status> {
    let own = patch["metadata"]["name"].as_str().unwrap_or(name);
    if own != name {
        return Err(Status::bad_request(format!(
            "metadata.name: Invalid value: {own:?}: must be {name:?}, as in the path"
        )));
    }
    let is_set = |field: &str| patch[field].as_str().is_some_and(|text: &str| !text.is_empty());
    match ["apiVersion", "kind"].into_iter().find(|field| !is_set(field)) {
        Some(field) => Err(Status::bad_request(format!(
            "{field}: Required value: must be set in an applied object"
        ))),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::kinds;

    fn patch_map(
        format: PatchFormat,
        object: Option<&Value>,
        patch: &[u8],
    ) -> Result<Value, Status> {
        let maps = kinds::find("", "v1", "configmaps").unwrap();
        format.apply(maps, "m", object, patch, &mut FieldChange::new(maps, "test", object, None))
    }

    #[test]
    fn only_built_in_kinds_support_strategic_patches() {
        let (runs, maps) = (
            kinds::find("tekton.dev", "v1", "taskruns").unwrap(),
            kinds::find("", "v1", "configmaps").unwrap(),
        );
        let strategic = "application/strategic-merge-patch+json";
        assert_eq!(PatchFormat::read(strategic, maps), Ok(PatchFormat::Strategic));
        let refused = PatchFormat::read(strategic, runs).unwrap_err();
        assert!(refused.code == 415 && refused.message.ends_with("application/apply-patch+yaml"));
        assert_eq!(
            PatchFormat::read("application/merge-patch+json; charset=utf-8", runs),
            Ok(PatchFormat::Merge)
        );
    }

    #[test]
    fn a_merge_patch_sets_and_removes_fields() {
        let object = json!({"metadata": {"labels": {"a": "1", "b": "2"}}, "data": {"x": "y"}, "list": [1, 2]});
        let patch = br#"{"metadata": {"labels": {"a": null, "c": "3"}}, "data": {"x": {"deep": null}}, "list": [3]}"#;
        let new = patch_map(PatchFormat::Merge, Some(&object), patch).unwrap();
        assert_eq!(
            new,
            json!({"metadata": {"labels": {"b": "2", "c": "3"}}, "data": {"x": {}}, "list": [3]})
        );
        assert_eq!(patch_map(PatchFormat::Merge, None, patch).unwrap_err().code, 404);
        assert_eq!(patch_map(PatchFormat::Merge, Some(&object), b"[]").unwrap_err().code, 400);
    }

    #[test]
    fn apply_creates_a_missing_object() {
        let yaml = b"apiVersion: v1\nkind: ConfigMap\nmetadata: {name: m}\ndata: {a: b}\n";
        let new = patch_map(PatchFormat::Apply, None, yaml).unwrap();
        assert_eq!(new["data"], json!({"a": "b"}));
        let merged =
            patch_map(PatchFormat::Apply, Some(&json!({"data": {"c": "d"}})), yaml).unwrap();
        assert_eq!(merged["data"], json!({"a": "b", "c": "d"}));
        for wrong in [
            "kind: ConfigMap\n",
            "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: other}\n",
            "a: [",
        ] {
            assert_eq!(
                patch_map(PatchFormat::Apply, None, wrong.as_bytes()).unwrap_err().code,
                400
            );
        }
    }
}
