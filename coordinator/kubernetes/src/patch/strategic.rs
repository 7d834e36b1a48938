//! Strategic merge patches: merge patches in which some lists are merged by the key of their items,
//! and in which fields that begin with `$` are directives.

use std::collections::{HashMap, HashSet};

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
        let retained_keys = item_set(&keys);
        fields.retain(|key, _| retained_keys.contains(&Value::from(key.as_str())));
    }
    for (key, value) in patch {
        if let Some(list) = key.strip_prefix("$deleteFromPrimitiveList/") {
            let removed_items = item_set(&value);
            if let Some(items) = fields.get_mut(list).and_then(Value::as_array_mut) {
                items.retain(|item| !removed_items.contains(item));
            }
        } else if key.starts_with("$setElementOrder/") {
            // The order of the items in these lists has no meaning.
        } else if value.is_null() {
            fields.remove(&key);
        } else {
            let merge_key = MERGED_LISTS.iter().find(|(name, _)| *name == key);
            let field = fields.entry(key).or_insert(Value::Null);
            match (merge_key, value) {
                (Some((_, merge_key)), Value::Array(items)) => merge_list(field, items, merge_key)?,
                (_, value) => merge(field, value)?,
            }
        }
    }
    Ok(())
}

fn item_set(list: &Value) -> HashSet<&Value> {
    list.as_array().into_iter().flatten().collect()
}

/// Merges the items of a patch into a list, in linear time. If the patch names an item twice, the
/// second one replaces the first, because each merge can read the whole item.
fn merge_list(target: &mut Value, patch: Vec<Value>, merge_key: &str) -> Result<(), Status> {
    let key_of = |item: &Value| if merge_key.is_empty() { item } else { &item[merge_key] }.clone();
    let is_replaced = patch.iter().any(|item| item["$patch"] == "replace");
    // Deleted items are `None`, so that the positions stay valid.
    let mut items: Vec<Option<Value>> = match target.take() {
        Value::Array(items) if !is_replaced => items.into_iter().map(Some).collect(),
        _ => Vec::new(),
    };
    let mut positions = HashMap::new();
    for (position, item) in items.iter().flatten().enumerate() {
        positions.entry(key_of(item)).or_insert(position);
    }
    let mut patched = HashSet::new();
    for item in patch.into_iter().filter(|item| item["$patch"] != "replace") {
        let key = key_of(&item);
        // Nested lists would copy such a key once for each level.
        if key.is_object() || key.is_array() {
            return Err(Status::bad_request(
                "the merge key of a list item cannot be an object or a list",
            ));
        }
        let position = *positions.entry(key).or_insert_with(|| {
            items.push(None);
            items.len() - 1
        });
        match &mut items[position] {
            known if item["$patch"] == "delete" => *known = None,
            Some(known) if patched.insert(position) => merge(known, item)?,
            known => *known = Some(item),
        }
    }
    *target = items.into_iter().flatten().collect();
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_object_cannot_identify_a_list_item() {
        let patch = json!({"finalizers": [{"finalizers": ["a"]}]});
        assert_eq!(merge(&mut json!({}), patch).unwrap_err().code, 400);
    }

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

    #[test]
    fn long_lists_are_merged_without_comparing_all_pairs() {
        let names: Vec<String> = (0..100_000).map(|number| number.to_string()).collect();
        let mut object = json!({"finalizers": names[..50_000]});
        merge(&mut object, json!({"finalizers": names, "$retainKeys": ["finalizers"]})).unwrap();
        assert_eq!(object, json!({"finalizers": names}));
        merge(&mut object, json!({"$deleteFromPrimitiveList/finalizers": names[1..]})).unwrap();
        assert_eq!(object, json!({"finalizers": ["0"]}));
    }
}
