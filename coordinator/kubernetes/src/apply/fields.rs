//! Sets of fields, which record the parts of an object that a client has written.

use std::collections::{BTreeMap, HashSet};

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// The lists whose items can have different owners, as `(list name, key of the items)` pairs. The
/// key is empty for lists of strings. Every other list is a single field.
const KEYED_LISTS: [(&str, &str); 3] =
    [("finalizers", ""), ("ownerReferences", "uid"), ("secrets", "name")];

/// A tree of field names. A name without children stands for a value that has no parts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FieldSet(BTreeMap<String, FieldSet>);

impl FieldSet {
    /// Returns all fields in `value`, which is the value of the field `name`.
    pub fn of(name: &str, value: &Value) -> FieldSet {
        let fields = parts(name, value).into_iter().map(|(key, part)| {
            let children = if value.is_array() { FieldSet::default() } else { Self::of(key, part) };
            (key.to_owned(), children)
        });
        FieldSet(fields.collect())
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn get(&self, name: &str) -> Option<&FieldSet> {
        self.0.get(name)
    }

    /// Adds all fields of `other`.
    pub fn add(&mut self, other: &FieldSet) {
        for (name, children) in &other.0 {
            self.0.entry(name.clone()).or_default().add(children);
        }
    }

    /// Removes all fields of `other`.
    pub fn subtract(&mut self, other: &FieldSet) {
        self.0.retain(|name, children| {
            let Some(removed) = other.get(name) else { return true };
            children.subtract(removed);
            !children.is_empty()
        });
    }

    /// Keeps only the fields that are equal in two versions of the value of the field `name`.
    pub fn retain_unchanged(&mut self, name: &str, before: &Value, after: &Value) {
        let (before, after) = (parts(name, before), parts(name, after));
        self.0.retain(|key, children| {
            let (Some(old), Some(new)) = (before.get(key.as_str()), after.get(key.as_str())) else {
                return false;
            };
            if children.is_empty() {
                return old == new;
            }
            children.retain_unchanged(key, old, new);
            !children.is_empty()
        });
    }

    /// Returns those of these fields that `applied` also contains, and that differ in two versions of
    /// the value of the field `name`.
    pub fn find_changed(
        &self,
        applied: &FieldSet,
        name: &str,
        before: &Value,
        after: &Value,
    ) -> FieldSet {
        let (old_parts, new_parts) = (parts(name, before), parts(name, after));
        let changed = self.0.iter().filter_map(|(key, children)| {
            let (applied, old) = (applied.get(key)?, *old_parts.get(key.as_str())?);
            let new = new_parts.get(key.as_str()).copied().unwrap_or(&Value::Null);
            let is_single = before.is_array() || (!old.is_object() && parts(key, old).is_empty());
            let changed = children.find_changed(applied, key, old, new);
            let differs = if is_single { old != new } else { !changed.is_empty() };
            differs.then(|| (key.clone(), changed))
        });
        FieldSet(changed.collect())
    }

    /// Returns the path of each field, such as `.spec.steps`.
    pub fn paths(&self) -> Vec<String> {
        let mut paths = Vec::new();
        for (name, children) in &self.0 {
            paths.extend(children.is_empty().then(|| format!(".{name}")));
            paths.extend(children.paths().iter().map(|rest| format!(".{name}{rest}")));
        }
        paths
    }

    /// Deletes these fields from `value`, which is the value of the field `name`, except those in
    /// `kept`. Also deletes the maps and lists that become empty.
    pub fn delete_from(&self, name: &str, value: &mut Value, kept: Option<&FieldSet>) {
        let kept = |key: &str| kept.and_then(|kept| kept.get(key));
        match value {
            Value::Object(fields) => fields.retain(|key, field| {
                let Some(children) = self.get(key) else { return true };
                children.delete_from(key, field, kept(key));
                kept(key).is_some() || !parts(key, field).is_empty()
            }),
            Value::Array(items) => items.retain(|item| {
                item_key(name, item)
                    .is_none_or(|key| self.get(key).is_none() || kept(key).is_some())
            }),
            _ => {}
        }
    }
}

/// Writes the fields of `applied` into `target`, which is the value of the field `name`.
pub fn merge(name: &str, target: &mut Value, applied: Value) {
    match applied {
        Value::Object(applied) => {
            if !target.is_object() {
                *target = Value::Object(Map::new());
            }
            let Some(fields) = target.as_object_mut() else { return };
            for (key, value) in applied {
                if !value.is_null() {
                    merge(&key, fields.entry(key.as_str()).or_insert(Value::Null), value);
                } else if fields.get(&key).is_some_and(|field| parts(&key, field).is_empty()) {
                    // Templates often produce an empty `labels:`, which must not delete the labels
                    // of other clients. Null therefore only deletes values without parts.
                    fields.remove(&key);
                }
            }
        }
        Value::Array(mut items) => {
            let keys: HashSet<&str> =
                items.iter().filter_map(|item| item_key(name, item)).collect();
            let is_foreign =
                |item: &&Value| item_key(name, item).is_some_and(|key| !keys.contains(key));
            let foreign: Vec<Value> =
                target.as_array().into_iter().flatten().filter(is_foreign).cloned().collect();
            items.extend(foreign);
            *target = items.into();
        }
        value => *target = value,
    }
}

/// Returns the parts of a value that can have different owners: the fields of a map that are not
/// null, or the items of a keyed list.
fn parts<'a>(name: &str, value: &'a Value) -> BTreeMap<&'a str, &'a Value> {
    match value {
        Value::Object(fields) => {
            let fields = fields.iter().filter(|(_, field)| !field.is_null());
            fields.map(|(key, field)| (key.as_str(), field)).collect()
        }
        Value::Array(items) => {
            items.iter().filter_map(|item| Some((item_key(name, item)?, item))).collect()
        }
        _ => BTreeMap::new(),
    }
}

/// Returns the key of an item of the list `name`, or `None` if the list is a single field.
fn item_key<'a>(name: &str, item: &'a Value) -> Option<&'a str> {
    let (_, key) = KEYED_LISTS.iter().find(|(list, _)| *list == name)?;
    if key.is_empty() { item.as_str() } else { item[key].as_str() }
}
