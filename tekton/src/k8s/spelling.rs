//! The fields whose names contain an acronym. Kubernetes writes `downwardAPI`, but the stored data
//! and the agents of all releases use `downwardApi`.

use serde_json::Value;

/// For each field: the list whose items contain it, its stored name, and its name in Kubernetes.
const SPELLINGS: [(&str, &str, &str); 4] = [
    ("ports", "hostIp", "hostIP"),
    ("sources", "downwardApi", "downwardAPI"),
    ("volumes", "downwardApi", "downwardAPI"),
    ("volumes", "scaleIo", "scaleIO"),
];

/// Returns the name that a field of the Rust types has in Kubernetes.
pub(crate) fn kubernetes_field_name(stored: &str) -> &str {
    SPELLINGS.iter().find(|(_, own, _)| *own == stored).map_or(stored, |(.., name)| name)
}

/// Renames the fields of an encoded object, so that Kubernetes and its tools can read it.
pub fn use_kubernetes_spelling(object: &mut Value) {
    rename_fields(object, &SPELLINGS);
}

/// Like [`use_kubernetes_spelling`], but for JSON text. Text without such fields stays unchanged.
pub fn respell_for_kubernetes(json: String) -> serde_json::Result<String> {
    if !SPELLINGS.iter().any(|(_, stored, _)| json.contains(stored)) {
        return Ok(json);
    }
    let mut object = crate::json::from_str(&json)?;
    use_kubernetes_spelling(&mut object);
    serde_json::to_string(&object)
}

/// Renames the fields of a user's object, so that it can be decoded without the YAML loader.
pub fn use_stored_spelling(object: &mut Value) {
    rename_fields(object, &SPELLINGS.map(|(list, stored, name)| (list, name, stored)));
}

fn rename_fields(value: &mut Value, renames: &[(&str, &str, &str)]) {
    for (list, from, to) in renames {
        let items = value.get_mut(*list).and_then(Value::as_array_mut);
        for fields in items.into_iter().flatten().filter_map(Value::as_object_mut) {
            if let Some(field) = fields.remove(*from) {
                fields.insert((*to).to_owned(), field);
            }
        }
    }
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| rename_fields(item, renames)),
        Value::Object(fields) => {
            fields.values_mut().for_each(|field| rename_fields(field, renames));
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::Object;
    use crate::flags::FeatureFlags;
    use crate::load::{Source, load};

    #[test]
    fn fields_with_acronyms_are_read_and_written_as_in_kubernetes() {
        let fields = json!({"items": [{"path": "a", "fieldRef": {"fieldPath": "metadata.name"}}]});
        let spec = json!({
            "steps": [{"name": "build", "image": "busybox"}],
            "sidecars": [{"name": "db", "image": "db", "ports": [{"hostIP": "127.0.0.1"}]}],
            "volumes": [
                {"name": "a", "downwardAPI": fields},
                {"name": "b", "projected": {"sources": [{"downwardAPI": fields}]}},
                {"name": "c", "scaleIO": {"system": "s"}},
            ],
        });
        let task = json!({
            "apiVersion": "tekton.dev/v1", "kind": "Task", "metadata": {"name": "t"}, "spec": spec,
        });
        let source = Source { name: "task.json".to_owned(), text: task.to_string().into() };
        let loaded = load(&[source], &FeatureFlags::default());
        assert_eq!(loaded.diagnostics, []);
        let Object::Task(task) = &loaded.bundle.documents[0].object else { panic!("not a Task") };

        let stored = json!(task.spec);
        let mut written = stored.clone();
        use_kubernetes_spelling(&mut written);
        assert_eq!(written["volumes"], spec["volumes"]);
        assert_eq!(written["sidecars"][0]["ports"], spec["sidecars"][0]["ports"]);
        use_stored_spelling(&mut written);
        assert_eq!(written, stored);
    }
}
