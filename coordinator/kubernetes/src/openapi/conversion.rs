//! Converts the JSON schemas of the loader to OpenAPI 3.0.

use serde_json::{Map, Value, json};

pub const REFERENCE_PREFIX: &str = "#/components/schemas/";

/// Keys of a schema whose values are the same in JSON Schema and in OpenAPI 3.0.
const COMMON_KEYS: [&str; 2] = ["description", "pattern"];

/// Converts a JSON Schema to an OpenAPI schema. In the result, each field has a single type and is
/// not nullable. Constraints on which fields must occur together are dropped.
pub fn to_openapi(schema: Value) -> Value {
    let Value::Object(mut fields) = schema else { return any_value() };
    let mut converted = Map::new();
    for key in COMMON_KEYS {
        converted.extend(fields.remove(key).map(|value| (key.to_owned(), value)));
    }
    if let Some(reference) = fields.get("$ref").and_then(Value::as_str) {
        let reference = reference.replace("#/definitions/", REFERENCE_PREFIX);
        let reference = json!({"$ref": reference});
        // In OpenAPI 3.0, a reference cannot have a description of its own.
        return match converted.is_empty() {
            true => reference,
            false => {
                converted.insert("allOf".to_owned(), json!([reference]));
                converted.into()
            }
        };
    }
    if let Some(Value::Array(values)) = fields.remove("enum") {
        let values = values.into_iter().filter(|value| !value.is_null() && value != "");
        converted.insert("enum".to_owned(), values.collect());
    }
    let r#type = match fields.remove("type") {
        // The second type is `null`.
        Some(Value::Array(types)) if types.len() <= 2 => types.into_iter().next(),
        // Several types are allowed, for example for a quantity or a port.
        Some(Value::Array(_)) => Some("string".into()),
        other => other,
    };
    let Some(r#type) = r#type else {
        converted.extend(any_value().as_object().cloned().unwrap_or_default());
        return converted.into();
    };
    converted.insert("type".to_owned(), r#type);
    if let Some(Value::Object(properties)) = fields.remove("properties") {
        let properties = properties.into_iter().map(|(name, schema)| (name, to_openapi(schema)));
        converted.insert("properties".to_owned(), Value::Object(properties.collect()));
    }
    for key in ["items", "additionalProperties"] {
        if let Some(schema) = fields.remove(key).filter(|schema| *schema != false) {
            converted.insert(key.to_owned(), to_openapi(schema));
        }
    }
    converted.into()
}

/// The schema of a field that can contain anything. It must not be empty, because `kubectl explain`
/// fails for an empty schema.
fn any_value() -> Value {
    json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true})
}
