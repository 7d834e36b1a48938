//! Strategic merge patches: merge patches in which some lists are merged by the key of their items,
//! and in which fields that begin with `$` are directives.

use serde_json::{Map, Value};

use crate::status::Status;

/// The lists that a strategic merge patch merges item by item, as `(list name, merge key)` pairs.
/// The merge key is empty for lists of strings.
const MERGED_LISTS: [(&str, &str); 4] = [
    ("ownerReferences", "uid"),
    ("finalizers", ""),
    ("secrets", "name"),
    ("imagePullSecrets", "name"),
];

/// Applies a patch to an object.
pub fn merge(target: &mut Value, patch: Value) -> Result<(), Status> {
    let Value::Object(mut patch) = patch else {
        *target = patch;
        return Ok(());
    };
    match patch.remove("$patch").as_ref().and_then(Value::as_str) {
        None | Some("merge") => {}
        Some("replace") => {
            *target = Value::Object(patch);
            return Ok(());
        }
        Some("delete") => {
            *target = Value::Object(Map::new());
            return Ok(());
        }
        Some(other) => {
            let message =
                format!("unknown directive $patch: {other:?} in the strategic merge patch");
            return Err(Status::bad_request(message));
        }
    }
    if !target.is_object() {
        *target = Value::Object(Map::new());
    }
    let Some(fields) = target.as_object_mut() else { return Ok(()) };
    if let Some(keys) = patch.remove("$retainKeys") {
        let retained_keys = keys.as_array().cloned().unwrap_or_default();
        fields.retain(|key, _| retained_keys.iter().any(|it| it == key));
    }
    for (key, value) in patch {
        if let Some(list) = key.strip_prefix("$deleteFromPrimitiveList/") {
            let removed_items = value.as_array().cloned().unwrap_or_default();
            if let Some(items) = fields.get_mut(list).and_then(Value::as_array_mut) {
                items.retain(|item| !removed_items.contains(item));
            }
        } else if key.starts_with("$setElementOrder/") {
            // The order of the items in these lists has no meaning.
        } else if value.is_null() {
            fields.remove(&key);
        } else if let (Some((_, id)), Value::Array(items)) =
            (MERGED_LISTS.iter().find(|(name, _)| *name == key), &value)
        {
            merge_list(fields.entry(key).or_insert(Value::Null), items, id)?;
        } else {
            merge(fields.entry(key).or_insert(Value::Null), value)?;
        }
    }
    Ok(())
}

fn merge_list(target: &mut Value, patch: &[Value], id: &str) -> Result<(), Status> {
    if !target.is_array() {
        *target = Value::Array(Vec::new());
    }
    let Some(items) = target.as_array_mut() else { return Ok(()) };
    let directive = |item: &Value| item["$patch"].as_str().map(str::to_owned);
    if patch.iter().any(|item| directive(item).as_deref() == Some("replace")) {
        items.clear();
    }
    for item in patch {
        let is_same = |known: &Value| match id {
            "" => known == item,
            id => known[id] == item[id],
        };
        let at = items.iter().position(is_same);
        match (directive(item).as_deref(), at) {
            (Some("replace"), _) | (Some("delete"), None) => {}
            (Some("delete"), Some(at)) => drop(items.remove(at)),
            (_, Some(at)) => merge(&mut items[at], item.clone())?,
            (_, None) => items.push(item.clone()),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn directives_change_how_lists_and_objects_are_merged() {
        let account = json!({
            "metadata": {"finalizers": ["a", "b"], "labels": {"x": "1"}},
            "secrets": [{"name": "a"}, {"name": "b", "kind": "Secret"}],
        });
        for (patch, expected) in [
            (
                json!({"secrets": [{"name": "c"}]}),
                json!([{"name": "a"}, {"name": "b", "kind": "Secret"}, {"name": "c"}]),
            ),
            (
                json!({"secrets": [{"name": "a", "$patch": "delete"}, {"name": "b", "kind": null}], "$setElementOrder/secrets": []}),
                json!([{"name": "b"}]),
            ),
            (json!({"secrets": [{"$patch": "replace"}, {"name": "d"}]}), json!([{"name": "d"}])),
            (json!({"secrets": null}), json!(null)),
            (json!({"$patch": "replace", "secrets": []}), json!([])),
            (json!({"$retainKeys": ["secrets"]}), account["secrets"].clone()),
        ] {
            let mut new = account.clone();
            merge(&mut new, patch.clone()).unwrap();
            assert_eq!(new["secrets"], expected, "{patch}");
        }
        let mut new = account;
        merge(&mut new, json!({"metadata": {"$deleteFromPrimitiveList/finalizers": ["a"], "finalizers": ["c"], "labels": {"$patch": "delete"}}})).unwrap();
        assert_eq!(new["metadata"], json!({"finalizers": ["b", "c"], "labels": {}}));
        assert_eq!(merge(&mut new, json!({"$patch": "explode"})).unwrap_err().code, 400);
    }
}
