//! OpenAPI documents for `kubectl`.
//!
//! `kubectl create` and `kubectl apply` use them to find out whether the server validates fields.
//! `kubectl explain` shows the fields of all kinds. Most of them come from the types of the loader,
//! and the others from `fields.txt`.

mod conversion;

use std::sync::LazyLock;

use serde_json::{Map, Value, json};
use tenon_tekton::load::definitions;

use crate::kinds::{ALL, ResourceKind};
use conversion::{REFERENCE_PREFIX, to_openapi};

/// The content type of the `/openapi/v2` response. Its body is empty, which disables client-side
/// validation.
pub const V2_CONTENT_TYPE: &str = "application/com.github.proto-openapi.spec.v2.v1.0+protobuf";

/// Descriptions of kinds and fields for `kubectl explain`. The file also declares fields that the
/// YAML loader's types lack. Its first line explains the format.
const FIELDS: &str = include_str!("fields.txt");

/// The schemas of all kinds, by name. If a kind exists in both versions, its v1beta1 schema name
/// has the prefix `v1beta1.`.
static SCHEMAS: LazyLock<Map<String, Value>> = LazyLock::new(|| {
    let known = definitions().into_iter();
    let mut schemas: Map<String, Value> =
        known.map(|(name, schema)| (name, to_openapi(schema))).collect();
    for kind in ALL {
        schemas.entry(kind.kind).or_insert_with(|| schema_with_metadata(kind));
    }
    for line in FIELDS.lines().filter(|line| !line.starts_with('#')) {
        if let Some((field, description)) = line.split_once(": ") {
            describe(&mut schemas, field, description);
        }
    }
    schemas
});

/// Creates the schema for a kind that the YAML loader has no type for.
fn schema_with_metadata(kind: &ResourceKind) -> Value {
    let description = match kind.is_ignored {
        true => "Objects of this kind have no effect in Tenon.",
        false => "",
    };
    json!({
        "type": "object",
        "description": description,
        "properties": {
            "apiVersion": {"type": "string", "description": "The version of the object's schema"},
            "kind": {"type": "string", "description": "The type of the object"},
            "metadata": {
                "description": "The name, labels and annotations of the object",
                "allOf": [{"$ref": format!("{REFERENCE_PREFIX}ObjectMeta")}],
            },
        },
    })
}

/// Sets the description of a kind or field in `schemas`, adding the field if it is missing. `field`
/// uses the format of `fields.txt`, such as `Pod.spec.containers[].name string`.
fn describe(schemas: &mut Map<String, Value>, field: &str, description: &str) {
    let (path, r#type) = field.split_once(' ').unwrap_or((field, "object"));
    let (kind, path) = path.split_once('.').unwrap_or((path, ""));
    // Both API versions of a kind have the same description.
    for kind in [kind.to_owned(), format!("v1beta1.{kind}")] {
        let Some(mut schema) = schemas.get_mut(&kind) else { continue };
        for part in path.split('.').filter(|part| !part.is_empty()) {
            if schema["type"] == "array" {
                schema = &mut schema["items"];
            }
            let name = part.trim_end_matches("[]");
            let of_type = |r#type: &str| json!({"type": r#type});
            schema = &mut schema["properties"][name];
            if schema.is_null() {
                *schema = match part == name {
                    true => of_type(r#type),
                    false => json!({"type": "array", "items": of_type(r#type)}),
                };
            }
        }
        schema["description"] = description.into();
    }
}

/// The response to `/openapi/v3`: the URLs of all documents.
pub fn index() -> Value {
    let mut paths = Map::new();
    for kind in ALL {
        let path = document_path(kind);
        // Clients cache a document by its URL. The hash therefore changes with each release.
        let url = format!("/openapi/v3/{path}?hash={}", env!("CARGO_PKG_VERSION"));
        paths.insert(path, json!({"serverRelativeURL": url}));
    }
    json!({"paths": paths})
}

/// The response to `/openapi/v3/apis/GROUP/VERSION`, or to `/openapi/v3/api/v1` if `group` is
/// empty.
pub fn document(group: &str, version: &str) -> Option<Value> {
    let kinds: Vec<&ResourceKind> =
        ALL.iter().filter(|kind| kind.group == group && kind.version == version).collect();
    let root = document_path(kinds.first()?);
    let (mut paths, mut schemas) = (Map::<String, Value>::new(), Map::new());
    for kind in kinds {
        let identity = json!({"group": group, "version": version, "kind": kind.kind});
        let namespace_path = if kind.namespaced { "namespaces/{namespace}/" } else { "" };
        let all = format!("/{root}/{namespace_path}{}", kind.plural);
        let one = format!("{all}/{{name}}");
        for (path, verb, method) in [
            (&all, "list", "get"),
            (&all, "create", "post"),
            (&one, "get", "get"),
            (&one, "update", "put"),
            (&one, "patch", "patch"),
            (&one, "delete", "delete"),
        ] {
            if kind.allows(verb) {
                let action = if verb == "create" { "post" } else { verb };
                let operations = paths.entry(path).or_insert_with(|| json!({}));
                operations[method] = operation(action, &identity);
            }
        }
        let old_name = format!("{version}.{}", kind.kind);
        let name = if SCHEMAS.contains_key(&old_name) { old_name } else { kind.kind.to_owned() };
        let mut schema = collect_schemas(&name, &mut schemas);
        schema["x-kubernetes-group-version-kind"] = json!([identity]);
        schemas.insert(name, schema);
    }
    Some(json!({
        "openapi": "3.0.0",
        "info": {"title": "Tenon", "version": env!("CARGO_PKG_VERSION")},
        "paths": paths,
        "components": {"schemas": schemas},
    }))
}

fn document_path(kind: &ResourceKind) -> String {
    let root = if kind.group.is_empty() { "api" } else { "apis" };
    format!("{root}/{}", kind.api_version())
}

/// Builds the OpenAPI description of an operation. Its parameters tell `kubectl` that the server
/// supports field validation and dry runs.
fn operation(action: &str, identity: &Value) -> Value {
    let parameter = |name: &str| json!({"name": name, "in": "query", "schema": {"type": "string"}});
    json!({
        "parameters": [parameter("dryRun"), parameter("fieldManager"), parameter("fieldValidation")],
        "responses": {"200": {"description": "OK"}},
        "x-kubernetes-action": action,
        "x-kubernetes-group-version-kind": identity,
    })
}

/// Returns the schema of a kind. Every schema it references is added to `schemas`.
fn collect_schemas(name: &str, schemas: &mut Map<String, Value>) -> Value {
    let Some(schema) = SCHEMAS.get(name) else { return json!({"type": "object"}) };
    let mut missing = vec![schema];
    while let Some(schema) = missing.pop() {
        visit_references(schema, &mut |name| {
            if let Some(schema) = SCHEMAS.get(name)
                && !schemas.contains_key(name)
            {
                schemas.insert(name.to_owned(), schema.clone());
                missing.push(schema);
            }
        });
    }
    schema.clone()
}

fn visit_references(schema: &'static Value, found: &mut dyn FnMut(&str)) {
    match schema {
        Value::Object(fields) => {
            if let Some(name) =
                schema["$ref"].as_str().and_then(|it| it.strip_prefix(REFERENCE_PREFIX))
            {
                found(name);
            }
            fields.values().for_each(|schema| visit_references(schema, found));
        }
        Value::Array(items) => items.iter().for_each(|schema| visit_references(schema, found)),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks everything that the templates of `kubectl explain` rely on.
    fn check_schema(schema: &Value, schemas: &Map<String, Value>, place: &str) {
        let fields = schema.as_object().unwrap_or_else(|| panic!("{place}: {schema}"));
        assert!(!fields.is_empty(), "{place}: an empty schema ends kubectl with an error");
        assert!(fields.values().all(|value| !value.is_null()), "{place}: {schema}");
        if let Some(reference) = fields.get("$ref") {
            let name = reference.as_str().unwrap().strip_prefix(REFERENCE_PREFIX).unwrap();
            assert!(schemas.contains_key(name), "{place}: {name}");
        } else {
            let is_combined = fields.contains_key("allOf");
            assert!(is_combined || schema["type"].is_string(), "{place}: {schema}");
        }
        for (name, schema) in
            fields.get("properties").and_then(Value::as_object).into_iter().flatten()
        {
            assert!(schema["description"] != "", "{place}.{name} has no description");
            check_schema(schema, schemas, &format!("{place}.{name}"));
        }
        let parts = ["items", "additionalProperties"].into_iter().filter_map(|key| fields.get(key));
        let parts =
            parts.chain(fields.get("allOf").and_then(Value::as_array).into_iter().flatten());
        parts.for_each(|schema| check_schema(schema, schemas, place));
    }

    #[test]
    fn every_document_contains_the_schemas_that_it_refers_to() {
        let index = index();
        let paths = index["paths"].as_object().unwrap();
        assert!(paths.contains_key("api/v1") && paths.contains_key("apis/tekton.dev/v1beta1"));
        for path in paths.keys() {
            let parts: Vec<&str> = path.split('/').collect();
            let document = match parts[..] {
                ["api", version] => document("", version),
                [_, group, version] => document(group, version),
                _ => None,
            };
            let document = document.unwrap();
            let schemas = document["components"]["schemas"].as_object().unwrap();
            for (name, schema) in schemas {
                check_schema(schema, schemas, &format!("{path} {name}"));
            }
        }
        assert!(document("policy", "v1").is_none());
    }

    #[test]
    fn documents_describe_operations_and_fields_for_kubectl() {
        let document = document("tekton.dev", "v1").unwrap();
        let patch = &document["paths"]["/apis/tekton.dev/v1/namespaces/{namespace}/taskruns/{name}"]
            ["patch"];
        assert_eq!(patch["x-kubernetes-group-version-kind"]["kind"], "TaskRun");
        assert_eq!(patch["parameters"][2]["name"], "fieldValidation");
        let schemas = &document["components"]["schemas"];
        let task = &schemas["Task"];
        assert_eq!(task["x-kubernetes-group-version-kind"][0]["version"], "v1");
        assert!(task["description"].as_str().unwrap().starts_with("Steps that run"));
        assert_eq!(
            schemas["TaskSpec"]["properties"]["steps"]["items"]["$ref"],
            format!("{REFERENCE_PREFIX}Step")
        );
        assert_eq!(schemas["Step"]["properties"]["image"]["type"], "string");
        assert_eq!(schemas["TaskRunStatus"]["properties"]["podName"]["type"], "string");
        let old = super::document("tekton.dev", "v1beta1").unwrap();
        let schemas = &old["components"]["schemas"];
        assert!(schemas["v1beta1.Step"]["properties"]["resources"].is_object());
        assert!(schemas["v1beta1.TaskRunStatus"]["properties"]["taskResults"].is_object());
        let core = super::document("", "v1").unwrap();
        let schemas = &core["components"]["schemas"];
        assert_eq!(schemas["ConfigMap"]["properties"]["data"]["type"], "object");
        let containers = &schemas["Pod"]["properties"]["spec"]["properties"]["containers"];
        assert_eq!(containers["items"]["properties"]["name"]["type"], "string");
        assert_eq!(containers["items"]["properties"]["args"]["items"]["type"], "string");
    }
}
