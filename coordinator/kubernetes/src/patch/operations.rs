//! JSON Patch (RFC 6902) with one difference: `replace` also sets a field that does not exist yet.
//! Tekton's tools rely on this.

use std::sync::LazyLock;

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
        let source = match verb {
            "test" => Some(path),
            "copy" | "move" => text("from"),
            _ => None,
        };
        let result = match verb {
            _ if kind.kind == "Secret" && source.is_some_and(secrets::covers_values) => {
                Err("a patch cannot read the values of a Secret; set them with add or replace")
            }
            "add" => operation
                .get("value")
                .ok_or("the field value is missing")
                .and_then(|value| add(object, path, value.clone())),
            "replace" => operation
                .get("value")
                .ok_or("the field value is missing")
                .and_then(|value| replace(object, path, value.clone())),
            "remove" => remove(object, path).map(drop),
            "test" => {
                let is_same = object.pointer(path).unwrap_or(&Value::Null) == &operation["value"];
                if is_same { Ok(()) } else { Err("the value is different") }
            }
            "copy" | "move" => {
                transfer(object, verb, text("from").unwrap_or("?"), path, &mut copied)
            }
            _ => Err("unknown operation"),
        };
        if let Err(message) = result {
            let message = format!("operation {index} ({verb} {path:?}) failed: {message}");
            return Err(Status::patch_failed(kind, name, &message));
        }
    }
    Ok(())
}

type OperationResult<T = ()> = Result<T, &'static str>;

const PATH_NOT_FOUND: &str = "the path does not exist";
static LIST_TOO_LONG: LazyLock<String> =
    LazyLock::new(|| format!("the list exceeds the limit of {MAX_LIST_ITEMS} items"));

/// Returns the list or object that contains the value at `path`, and the key of the value.
fn parent<'a>(object: &'a mut Value, path: &str) -> OperationResult<(&'a mut Value, String)> {
    let (parent, key) = path.rsplit_once('/').ok_or("the path must start with \"/\"")?;
    let key = key.replace("~1", "/").replace("~0", "~");
    let parent = object.pointer_mut(parent).ok_or(PATH_NOT_FOUND)?;
    if parent.as_array().is_some_and(|items| items.len() > MAX_LIST_ITEMS) {
        return Err(LIST_TOO_LONG.as_str());
    }
    Ok((parent, key))
}

/// Fails if the object would be nested too deeply with `value` at `path`.
fn check_depth(path: &str, value: &Value) -> OperationResult {
    let is_deep = path.matches('/').count() + depth(value) > MAX_DEPTH;
    if is_deep { Err("the value would be nested too deeply") } else { Ok(()) }
}

fn depth(value: &Value) -> usize {
    match value {
        Value::Array(items) => 1 + items.iter().map(depth).max().unwrap_or(0),
        Value::Object(fields) => 1 + fields.values().map(depth).max().unwrap_or(0),
        _ => 0,
    }
}

fn add(object: &mut Value, path: &str, value: Value) -> OperationResult {
    check_depth(path, &value)?;
    if path.is_empty() {
        *object = value;
        return Ok(());
    }
    match parent(object, path)? {
        (Value::Object(fields), key) => {
            fields.insert(key, value);
        }
        (Value::Array(items), key) => {
            let at = if key == "-" { items.len() } else { parse_index(&key)? };
            if at > items.len() {
                return Err("the index is greater than the length of the list");
            }
            items.insert(at, value);
        }
        _ => return Err(PATH_NOT_FOUND),
    }
    Ok(())
}

fn replace(object: &mut Value, path: &str, value: Value) -> OperationResult {
    check_depth(path, &value)?;
    if let Some(target) = object.pointer_mut(path) {
        *target = value;
        return Ok(());
    }
    match parent(object, path)? {
        (Value::Object(fields), key) => {
            fields.insert(key, value);
            Ok(())
        }
        _ => Err(PATH_NOT_FOUND),
    }
}

fn remove(object: &mut Value, path: &str) -> OperationResult<Value> {
    if path.is_empty() {
        return Err("a patch cannot remove the whole object");
    }
    match parent(object, path)? {
        (Value::Object(fields), key) => fields.remove(&key).ok_or(PATH_NOT_FOUND),
        (Value::Array(items), key) => {
            let at = parse_index(&key)?;
            if at < items.len() { Ok(items.remove(at)) } else { Err(PATH_NOT_FOUND) }
        }
        _ => Err(PATH_NOT_FOUND),
    }
}

fn transfer(
    object: &mut Value,
    verb: &str,
    from: &str,
    path: &str,
    copied: &mut usize,
) -> OperationResult {
    let value = object.pointer(from).ok_or(PATH_NOT_FOUND)?;
    *copied = copied.saturating_add(Budget::new().charge_reading(value).unwrap_or(usize::MAX));
    if *copied > MAX_COPIED_BYTES {
        return Err("the operations copy too much data");
    }
    let value = match verb {
        "copy" => value.clone(),
        _ if path.strip_prefix(from).is_some_and(|below| below.starts_with('/')) => {
            return Err("a value cannot be moved into itself");
        }
        _ => remove(object, from)?,
    };
    add(object, path, value)
}

fn parse_index(key: &str) -> OperationResult<usize> {
    let is_plain =
        key.bytes().all(|byte| byte.is_ascii_digit()) && (key == "0" || !key.starts_with('0'));
    key.parse()
        .ok()
        .filter(|_| is_plain)
        .ok_or("the index of a list item must be a non-negative integer")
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
