//! Generates the OpenAPI document from the table of routes and the message types. A test checks
//! that `docs/openapi.json` is equal to the result, and the server responds with that file.

use schemars::SchemaGenerator;
use schemars::generate::SchemaSettings;
use serde_json::{Map, Value, json};
use tenon_proto::control::v1::Error;

use super::table::{ResponseContent, Route, routes};

/// Generates the content of `docs/openapi.json`. Without the feature `openapi-schemas`, the schemas
/// of requests and responses are empty.
pub fn generate_openapi_document() -> Value {
    let mut settings = SchemaSettings::draft2020_12();
    settings.definitions_path = "/components/schemas".into();
    let mut generator = settings.into_generator();
    let fault = generator.subschema_for::<Error>();
    let mut paths: Map<String, Value> = Map::new();
    for route in routes() {
        let operation = operation(route, &mut generator);
        let path = paths.entry(route.path).or_insert_with(|| json!({}));
        path[route.method.to_ascii_lowercase()] = operation;
    }
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Tenon",
            "version": "v1",
            "description": "Runs Tekton pipelines on your own machines. You can send requests to \
                            any coordinator of a cluster; it forwards writes to the leader. The \
                            header Request-Timeout sets the timeout of a request, for example \
                            2s. The default is 10 seconds, and the maximum is 5 minutes. Reads \
                            see every write that was acknowledged before the request, unless you \
                            set stale=true, which also works without a quorum.",
            "license": {"name": "Apache-2.0", "identifier": "Apache-2.0"},
        },
        "paths": paths,
        "components": {
            "schemas": generator.take_definitions(true),
            "responses": {
                "fault": {
                    "description": "The request has failed. The error code contains the reason.",
                    "content": {"application/json": {"schema": fault}},
                },
            },
        },
    })
}

fn operation(route: &Route, generator: &mut SchemaGenerator) -> Value {
    let mut parameters: Vec<Value> = Vec::new();
    for name in route.path.split('/').filter_map(|part| part.strip_prefix('{')) {
        parameters.push(json!({
            "name": name.trim_end_matches('}'), "in": "path", "required": true,
            "schema": {"type": "string"},
        }));
    }
    for it in route.parameters {
        let one = json!({"type": it.kind});
        let schema = if it.many { json!({"type": "array", "items": one}) } else { one };
        parameters.push(json!({
            "name": it.name, "in": "query", "description": it.description, "schema": schema,
        }));
    }
    let reads = ["/v1/runs", "/v1/events"].iter().any(|path| route.path.starts_with(path));
    if reads && route.method == "GET" {
        parameters.push(json!({
            "name": "stale", "in": "query", "schema": {"type": "boolean"},
            "description": "Allow a response without a quorum, which may miss recent writes",
        }));
    }
    if ["submitRun", "rerunRun"].contains(&route.id) {
        parameters.push(json!({
            "name": "Idempotency-Key", "in": "header",
            "description": "If a request is repeated with the same key, it returns the same run \
                            and starts no other one",
            "schema": {"type": "string", "maxLength": 128},
        }));
    }
    let content = match &route.response {
        ResponseContent::Json(schema) => json!({"application/json": {"schema": schema(generator)}}),
        ResponseContent::Lines(schema) => {
            json!({"application/x-ndjson": {"schema": schema(generator)}})
        }
        ResponseContent::Other(kinds) => {
            kinds.iter().map(|kind| ((*kind).to_owned(), json!({}))).collect::<Map<_, _>>().into()
        }
    };
    let mut responses = Map::new();
    for status in route.statuses {
        let mut response = json!({"description": describe_status(*status)});
        if *status != 204 {
            response["content"] = content.clone();
        }
        responses.insert(status.to_string(), response);
    }
    responses.insert("default".to_owned(), json!({"$ref": "#/components/responses/fault"}));
    let mut operation = json!({
        "operationId": route.id,
        "summary": route.description,
        "responses": responses,
    });
    if !route.details.is_empty() {
        operation["description"] = route.details.into();
    }
    if !parameters.is_empty() {
        operation["parameters"] = parameters.into();
    }
    if let Some(schema) = route.body {
        let mut content = json!({"application/json": {"schema": schema(generator)}});
        if route.takes_yaml {
            content["application/yaml"] =
                json!({"schema": {"type": "string", "description": "The manifest"}});
        }
        operation["requestBody"] = json!({"content": content});
    }
    operation
}

fn describe_status(status: u16) -> &'static str {
    match status {
        200 => "Done.",
        201 => "A run was started.",
        202 => "The request was stored and will be processed.",
        303 => "The browser is redirected.",
        _ => "The stream has ended, and no further events will follow.",
    }
}
