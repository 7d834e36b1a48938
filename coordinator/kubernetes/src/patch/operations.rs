//! Applies a JSON Patch (RFC 6902) with the crate `json-patch`, and limits the work that it causes.
//!
//! As in Kubernetes, `replace` also sets a field that does not exist yet, and `test` treats a missing
//! value as null. Tekton's tools rely on the former.

use json_patch::jsonptr::Pointer;
use json_patch::{AddOperation, CopyOperation, MoveOperation, PatchOperation, ReplaceOperation};
use serde::Deserialize as _;
use serde_json::Value;
use tenon_tekton::budget::Budget;

use crate::kinds::ResourceKind;
use crate::secrets;
use crate::status::Status;

/// Maximum number of operations in a patch. Kubernetes has the same limit.
const MAX_OPERATIONS: usize = 10_000;
/// Maximum length of a list that an operation adds to or removes from, which moves its items.
const MAX_LIST_ITEMS: usize = 10_000;
/// Maximum total size, in bytes of memory, of the values that one patch copies or moves. Each `copy`
/// operation can double an object, so a short patch could otherwise exhaust the memory.
const MAX_COPIED_BYTES: usize = 3 << 20;
/// Maximum nesting depth of the patched object. `serde_json` cannot parse deeper ones.
const MAX_DEPTH: usize = 127;

/// Applies all operations in order. The error message names the operation that failed.
pub fn apply(
    kind: &ResourceKind,
    name: &str,
    object: &mut Value,
    patch: &Value,
) -> Result<(), Status> {
    let Some(operations) = patch.as_array() else {
        return Err(Status::bad_request("a JSON patch must be a list of operations"));
    };
    if operations.len() > MAX_OPERATIONS {
        let count = operations.len();
        let message = format!(
            "the allowed maximum operations in a JSON patch is {MAX_OPERATIONS}, got {count}"
        );
        return Err(Status::bad_request(message));
    }
    let mut copied = 0;
    for (index, operation) in operations.iter().enumerate() {
        let text = |field: &str| operation[field].as_str();
        let (Some(verb), Some(path)) = (text("op"), text("path")) else {
            let message =
                format!("operation {index} of the JSON patch must have the fields op and path");
            return Err(Status::bad_request(message));
        };
        let result = PatchOperation::deserialize(operation)
            .map_err(|error| error.to_string())
            .and_then(|operation| {
                check_secret_access(kind, &operation)?;
                check_limits(object, &operation, &mut copied)?;
                apply_operation(object, &operation)
            });
        if let Err(message) = result {
            let message = format!("operation {index} ({verb} {path:?}) failed: {message}");
            return Err(Status::patch_failed(kind, name, &message));
        }
    }
    Ok(())
}

/// The error describes why an operation has failed.
type OperationResult = Result<(), String>;

fn apply_operation(object: &mut Value, operation: &PatchOperation) -> OperationResult {
    let standard = match operation.clone() {
        PatchOperation::Replace(ReplaceOperation { path, value })
            if find_parent(object, &path).is_some_and(Value::is_object) =>
        {
            PatchOperation::Add(AddOperation { path, value })
        }
        PatchOperation::Test(test)
            if test.value.is_null() && object.pointer(test.path.as_str()).is_none() =>
        {
            return Ok(());
        }
        other => other,
    };
    // A failed patch is discarded, so there is no need to undo the operation.
    json_patch::patch_unsafe(object, &[standard]).map_err(|error| error.kind.to_string())?;
    match operation {
        // The removal of the value can change the list to which the path refers.
        PatchOperation::Move(MoveOperation { path, .. }) => check_list_length(object, path),
        _ => Ok(()),
    }
}

/// Fails if an operation would reveal a value of a Secret.
fn check_secret_access(kind: &ResourceKind, operation: &PatchOperation) -> OperationResult {
    let source = match operation {
        PatchOperation::Test(test) => &test.path,
        PatchOperation::Copy(CopyOperation { from, .. })
        | PatchOperation::Move(MoveOperation { from, .. }) => from,
        PatchOperation::Add(_) | PatchOperation::Remove(_) | PatchOperation::Replace(_) => {
            return Ok(());
        }
    };
    if kind.kind == "Secret" && secrets::covers_values(source.as_str()) {
        return Err(
            "a patch cannot read the values of a Secret; set them with add or replace".to_owned()
        );
    }
    Ok(())
}

/// Fails if an operation would exceed a limit. `copied` counts the bytes that the patch copies.
fn check_limits(object: &Value, operation: &PatchOperation, copied: &mut usize) -> OperationResult {
    let path = operation.path();
    let value = match operation {
        PatchOperation::Test(_) => return Ok(()),
        PatchOperation::Remove(_) => return check_list_length(object, path),
        PatchOperation::Replace(replace) => return check_depth(path, &replace.value),
        PatchOperation::Add(add) => &add.value,
        PatchOperation::Copy(CopyOperation { from, .. })
        | PatchOperation::Move(MoveOperation { from, .. }) => {
            let value = object.pointer(from.as_str()).ok_or("the path in `from` does not exist")?;
            *copied =
                copied.saturating_add(Budget::new().charge_reading(value).unwrap_or(usize::MAX));
            if *copied > MAX_COPIED_BYTES {
                return Err("the operations copy too much data".to_owned());
            }
            value
        }
    };
    if let PatchOperation::Move(MoveOperation { from, .. }) = operation {
        check_list_length(object, from)?;
    }
    check_list_length(object, path)?;
    check_depth(path, value)
}

/// Returns the list or object that contains the value at `path`.
fn find_parent<'a>(object: &'a Value, path: &Pointer) -> Option<&'a Value> {
    object.pointer(path.parent()?.as_str())
}

/// Fails if `path` refers to an item of a list that is too long.
fn check_list_length(object: &Value, path: &Pointer) -> OperationResult {
    match find_parent(object, path) {
        Some(Value::Array(items)) if items.len() > MAX_LIST_ITEMS => {
            Err(format!("the list exceeds the limit of {MAX_LIST_ITEMS} items"))
        }
        _ => Ok(()),
    }
}

/// Fails if the object would be nested too deeply with `value` at `path`.
fn check_depth(path: &Pointer, value: &Value) -> OperationResult {
    let is_deep = path.count() + depth(value) > MAX_DEPTH;
    if is_deep { Err("the value would be nested too deeply".to_owned()) } else { Ok(()) }
}

fn depth(value: &Value) -> usize {
    match value {
        Value::Array(items) => 1 + items.iter().map(depth).max().unwrap_or(0),
        Value::Object(fields) => 1 + fields.values().map(depth).max().unwrap_or(0),
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::kinds;

    fn patched(object: &Value, patch: &Value) -> Result<Value, Status> {
        let kind = kinds::find("tekton.dev", "v1", "pipelineruns").unwrap();
        let mut object = object.clone();
        apply(kind, "x", &mut object, patch).map(|()| object)
    }

    #[test]
    fn operations_are_applied_in_order() {
        let object = json!({"spec": {"a/b": 1, "list": [1, 2]}});
        for (patch, expected) in [
            // `tkn pipelinerun cancel` and Tekton Dashboard send this patch.
            (
                json!([{"op": "replace", "path": "/spec/status", "value": "Cancelled"}]),
                json!({"spec": {"a/b": 1, "list": [1, 2], "status": "Cancelled"}}),
            ),
            (json!([{"op": "remove", "path": "/spec/a~1b"}]), json!({"spec": {"list": [1, 2]}})),
            (
                json!([{"op": "add", "path": "/spec/list/-", "value": 3}, {"op": "remove", "path": "/spec/list/0"}]),
                json!({"spec": {"a/b": 1, "list": [2, 3]}}),
            ),
            (
                json!([{"op": "add", "path": "/spec/list/1", "value": 3}]),
                json!({"spec": {"a/b": 1, "list": [1, 3, 2]}}),
            ),
            (
                json!([{"op": "move", "from": "/spec/list", "path": "/l"}, {"op": "copy", "from": "/l", "path": "/spec/l"}, {"op": "test", "path": "/l/0", "value": 1}]),
                json!({"l": [1, 2], "spec": {"a/b": 1, "l": [1, 2]}}),
            ),
            (json!([{"op": "test", "path": "/none", "value": null}]), object.clone()),
        ] {
            assert_eq!(patched(&object, &patch), Ok(expected), "{patch}");
        }
    }

    #[test]
    fn no_operation_reads_the_values_of_a_secret() {
        let kind = kinds::find("", "v1", "secrets").unwrap();
        let applied = "kubectl.kubernetes.io/last-applied-configuration";
        let metadata = json!({"labels": {"a": "b"}, "annotations": {applied: "{}"}});
        let secret = json!({"metadata": metadata, "data": {"token": "eA=="}, "dataset": 1});
        let patch = |verb: &str, source: &str| {
            let operation = match verb {
                "test" => json!({"op": verb, "path": source, "value": secret.pointer(source)}),
                _ => json!({"op": verb, "from": source, "path": "/copy"}),
            };
            apply(kind, "x", &mut secret.clone(), &json!([operation]))
        };
        let annotation = format!("/metadata/annotations/{}", applied.replace('/', "~1"));
        for verb in ["copy", "move", "test"] {
            for source in
                ["", "/data", "/data/token", "/metadata", "/metadata/annotations", &annotation]
            {
                let error = patch(verb, source).unwrap_err();
                assert!(error.message.contains("cannot read the values"), "{verb} {source}");
            }
            for source in ["/metadata/labels", "/metadata/labels/a", "/dataset"] {
                assert_eq!(patch(verb, source), Ok(()), "{verb} {source}");
            }
        }
    }

    #[test]
    fn invalid_operations_are_rejected() {
        let object = json!({"spec": {"list": [1]}});
        for (patch, code) in [
            (json!({}), 400),
            (json!([1]), 400),
            (json!([{"op": "add"}]), 400),
            (json!([{"op": "add", "path": "/a"}]), 422),
            (
                json!([{"op": "add", "path": "/a", "value": vec![0; MAX_LIST_ITEMS + 1]}, {"op": "remove", "path": "/a/0"}]),
                422,
            ),
            (
                json!([{"op": "add", "path": "/a", "value": [0, [], vec![0; MAX_LIST_ITEMS + 1]]}, {"op": "move", "from": "/a/0", "path": "/a/1/0"}]),
                422,
            ),
            (json!([{"op": "remove", "path": "/spec/status"}]), 422),
            (json!([{"op": "remove", "path": ""}]), 422),
            (json!([{"op": "replace", "path": "/spec/list/1", "value": 1}]), 422),
            (json!([{"op": "add", "path": "/spec/list/2", "value": 1}]), 422),
            (json!([{"op": "add", "path": "/spec/list/00", "value": 1}]), 422),
            (json!([{"op": "add", "path": "/a/b", "value": 1}]), 422),
            (json!([{"op": "add", "path": "a", "value": 1}]), 422),
            (json!([{"op": "test", "path": "/spec", "value": 1}]), 422),
            (json!([{"op": "move", "from": "/spec", "path": "/spec/list"}]), 422),
            (json!([{"op": "copy", "path": "/spec"}]), 422),
            (json!([{"op": "explode", "path": "/spec"}]), 422),
        ] {
            assert_eq!(patched(&object, &patch).unwrap_err().code, code, "{patch}");
        }
        let nest = json!({"op": "copy", "from": "/spec", "path": "/spec/again"});
        let deep = (0..120).fold(json!({}), |inner, _| json!({"again": inner}));
        let error = patched(&json!({"spec": deep}), &vec![nest; 10].into()).unwrap_err();
        assert!(error.message.contains("nested too deeply"), "{}", error.message);
        let large = json!({"spec": "x".repeat(100_000)});
        let copies =
            (0..100).map(|at| json!({"op": "copy", "from": "/spec", "path": format!("/{at}")}));
        let error = patched(&large, &copies.collect()).unwrap_err();
        assert!(error.message.contains("copy too much data"), "{}", error.message);
        let double = json!({"op": "copy", "from": "/spec", "path": "/spec/-"});
        let error = patched(&json!({"spec": [[]]}), &vec![double; 17].into()).unwrap_err();
        assert!(error.message.contains("copy too much data"), "{}", error.message);
    }
}
