//! Hides the values of Secrets. Clients get the keys with empty values. If reading were forbidden,
//! `kubectl apply`, `edit` and `describe` would fail.

use serde_json::Value;

/// The JSON pointer to the annotation in which `kubectl apply` stores a copy of the object. For a
/// Secret, this copy contains the secret values.
const LAST_APPLIED: &str =
    "/metadata/annotations/kubectl.kubernetes.io~1last-applied-configuration";

/// The fields of a Secret that contain its values.
const VALUE_FIELDS: [&str; 2] = ["data", "stringData"];

/// Returns whether the part of a Secret at a JSON pointer can contain hidden values.
pub(crate) fn covers_values(pointer: &str) -> bool {
    let overlaps = |hidden: &str| {
        pointer.split('/').zip(hidden.split('/')).all(|(wanted, hidden)| wanted == hidden)
    };
    overlaps(LAST_APPLIED) || VALUE_FIELDS.iter().any(|field| overlaps(&format!("/{field}")))
}

/// Replaces the values in a Secret by empty strings. Leaves other objects unchanged.
pub fn hide_values(secret: &mut Value) {
    if secret["kind"] != "Secret" {
        return;
    }
    clear_values(secret);
    if let Some(applied) = secret.pointer_mut(LAST_APPLIED) {
        let told = applied.as_str().and_then(|text| serde_json::from_str::<Value>(text).ok());
        *applied = match told {
            Some(mut told) => {
                clear_values(&mut told);
                told.to_string().into()
            }
            None => "".into(),
        };
    }
}

fn clear_values(secret: &mut Value) {
    for field in VALUE_FIELDS {
        let values = secret.get_mut(field).and_then(Value::as_object_mut);
        values.into_iter().flatten().for_each(|(_, value)| *value = "".into());
    }
}

/// Restores the hidden values when a client sends back a Secret. Each empty value is replaced by
/// the stored one.
pub fn restore_values(secret: &mut Value, stored: &Value) {
    let values = secret.get_mut("data").and_then(Value::as_object_mut);
    for (key, value) in values.into_iter().flatten() {
        if value.as_str() == Some("")
            && let Some(known) = stored["data"].get(key)
        {
            *value = known.clone();
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn values_are_hidden_and_restored() {
        let applied = json!({"data": {"a": "c2VjcmV0"}, "stringData": {"b": "secret"}}).to_string();
        let annotations = json!({"kubectl.kubernetes.io/last-applied-configuration": applied});
        let stored = json!({
            "kind": "Secret",
            "metadata": {"annotations": annotations},
            "data": {"a": "c2VjcmV0"},
        });
        let mut shown = stored.clone();
        hide_values(&mut shown);
        let text = shown.to_string();
        assert!(!text.contains("c2VjcmV0") && !text.contains("secret\""), "{text}");
        assert!(text.contains("\\\"b\\\""), "the keys must remain visible: {text}");
        shown["data"]["new"] = "bmV3".into();
        restore_values(&mut shown, &stored);
        assert_eq!(shown["data"], json!({"a": "c2VjcmV0", "new": "bmV3"}));
    }
}
