//! Tables, in which `kubectl get` receives objects. The server selects the columns.

mod age;
pub mod columns;

use jiff::Timestamp;
use serde_json::{Map, Value, json};

use crate::kinds::ResourceKind;
use crate::status::Status;

/// The format of a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TableFormat {
    /// The API version of `meta.k8s.io`: `v1` or `v1beta1`.
    pub version: &'static str,
    /// How much of each object to include in its table row.
    pub include: IncludedObject,
}

/// How much of an object to include in its table row.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum IncludedObject {
    /// The rows of the table contain only their cells, and no objects.
    None,
    /// Each row contains its cells and the object's metadata.
    #[default]
    Metadata,
    /// Each row contains its cells and the complete object.
    Object,
}

impl IncludedObject {
    /// Parses the query parameter `includeObject`.
    pub fn parse(text: &str) -> Result<Self, Status> {
        match text {
            "" | "Metadata" => Ok(IncludedObject::Metadata),
            "None" => Ok(IncludedObject::None),
            "Object" => Ok(IncludedObject::Object),
            _ => Err(Status::bad_request(format!(
                "unrecognized includeObject value: {text:?}; supported values: None, Metadata, Object"
            ))),
        }
    }
}

/// Creates a table with one row for each object. `resource_version` is the version of the list, or
/// of the object if the client requested a single one.
pub fn table<'a>(
    kind: &ResourceKind,
    objects: impl IntoIterator<Item = &'a Value>,
    resource_version: &str,
    style: TableFormat,
    now: Timestamp,
) -> Value {
    let rows: Vec<Value> =
        objects.into_iter().map(|object| create_row(kind, object, style, now)).collect();
    create_table(resource_version, style, &column_definitions(kind), &rows)
}

/// Creates the table for one watch event. Only the first event of a watch contains the column
/// definitions.
pub fn watch_event_table(
    kind: &ResourceKind,
    object: &Value,
    style: TableFormat,
    now: Timestamp,
    is_first: bool,
) -> Value {
    let version = object.pointer("/metadata/resourceVersion").and_then(Value::as_str);
    let definitions = if is_first { column_definitions(kind) } else { Value::Null };
    create_table(
        version.unwrap_or_default(),
        style,
        &definitions,
        &[create_row(kind, object, style, now)],
    )
}

fn create_table(
    resource_version: &str,
    style: TableFormat,
    definitions: &Value,
    rows: &[Value],
) -> Value {
    let mut metadata = Map::new();
    if !resource_version.is_empty() {
        metadata.insert("resourceVersion".to_owned(), resource_version.into());
    }
    json!({
        "kind": "Table",
        "apiVersion": format!("meta.k8s.io/{}", style.version),
        "metadata": metadata,
        "columnDefinitions": definitions,
        "rows": rows,
    })
}

fn column_definitions(kind: &ResourceKind) -> Value {
    let definition = |column: &columns::TableColumn| {
        json!({
            "name": column.name,
            "type": column.r#type,
            "format": column.format,
            "description": "",
            "priority": column.priority,
        })
    };
    kind.columns.iter().map(definition).collect()
}

/// Creates the row of a table for one object.
pub fn create_row(
    kind: &ResourceKind,
    object: &Value,
    style: TableFormat,
    now: Timestamp,
) -> Value {
    let cells: Vec<Value> = kind.columns.iter().map(|column| (column.cell)(object, now)).collect();
    let object = match style.include {
        IncludedObject::None => return json!({"cells": cells}),
        IncludedObject::Metadata => metadata_only(object, style.version),
        IncludedObject::Object => object.clone(),
    };
    json!({"cells": cells, "object": object})
}

/// Reduces an object to its metadata. `version` is the API version of `meta.k8s.io`.
pub fn metadata_only(object: &Value, version: &str) -> Value {
    json!({
        "kind": "PartialObjectMetadata",
        "apiVersion": format!("meta.k8s.io/{version}"),
        "metadata": object["metadata"],
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kinds::find;

    fn cells(group: &str, version: &str, plural: &str, object: &Value) -> Value {
        let kind = find(group, version, plural).unwrap();
        let style = TableFormat { version: "v1", include: IncludedObject::None };
        let now = "2026-01-01T01:00:00Z".parse().unwrap();
        let mut table = table(kind, [object], "9", style, now);
        assert_eq!(table["metadata"]["resourceVersion"], "9");
        assert!(table["rows"][0].get("object").is_none());
        table["rows"][0]["cells"].take()
    }

    #[test]
    fn tables_have_the_columns_of_their_kind() {
        let metadata = json!({"name": "x", "creationTimestamp": "2026-01-01T00:00:00Z"});
        let run = json!({
            "metadata": metadata,
            "status": {
                "startTime": "2026-01-01T00:55:00Z",
                "conditions": [{"type": "Succeeded", "status": "Unknown", "reason": "Running"}],
            },
        });
        let pod = |phase: &str, state: Value| {
            let statuses = json!([{"ready": phase == "Running", "state": state}]);
            json!({
                "metadata": metadata,
                "spec": {"containers": [{}]},
                "status": {"phase": phase, "containerStatuses": statuses},
            })
        };
        let none = "<none>";
        for (plural, object, expected) in [
            (
                "pods",
                pod("Running", json!({"running": {}})),
                json!(["x", "1/1", "Running", "0", "60m", none, none, none, none]),
            ),
            (
                "pods",
                pod("Succeeded", json!({"terminated": {"reason": "Completed"}})),
                json!(["x", "0/1", "Completed", "0", "60m", none, none, none, none]),
            ),
            (
                "pods",
                pod("Failed", json!({"terminated": {"reason": "Error"}})),
                json!(["x", "0/1", "Error", "0", "60m", none, none, none, none]),
            ),
            (
                "secrets",
                json!({"metadata": metadata, "type": "Opaque", "data": {"a": "", "b": ""}}),
                json!(["x", "Opaque", 2, "60m"]),
            ),
            (
                "configmaps",
                json!({"metadata": metadata, "data": {"a": ""}, "binaryData": {"b": ""}}),
                json!(["x", 2, "60m"]),
            ),
            ("serviceaccounts", json!({"metadata": metadata}), json!(["x", "60m"])),
            (
                "namespaces",
                json!({"metadata": metadata, "status": {"phase": "Active"}}),
                json!(["x", "Active", "60m"]),
            ),
        ] {
            assert_eq!(cells("", "v1", plural, &object), expected, "{plural}");
        }
        assert_eq!(
            cells("tekton.dev", "v1", "pipelineruns", &run),
            json!(["x", "Unknown", "Running", "5m", null])
        );
        assert_eq!(cells("tekton.dev", "v1", "tasks", &run), json!(["x", "60m"]));
        assert_eq!(
            cells("tekton.dev", "v1", "taskruns", &json!({})),
            json!(["", null, null, null, null])
        );
    }
}
