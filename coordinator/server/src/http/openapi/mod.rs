//! Generates the OpenAPI document from the table of routes and the message types. A test checks
//! that `docs/openapi.json` is equal to the result, and the server responds with that file.

mod responses;
mod values;

use schemars::SchemaGenerator;
use schemars::generate::SchemaSettings;
use serde_json::{Map, Value, json};
use tenon_engine::event_schema::event_schema;

use super::table::{Route, routes};
use crate::access::is_open_method;
use crate::identity::session::COOKIE_NAME;
use crate::runs::public::is_public_route;

/// Generates the schemas of the messages. A key that a request may omit can always be present in a
/// response, so each direction has its own generator.
struct Generators {
    requests: SchemaGenerator,
    responses: SchemaGenerator,
}

impl Generators {
    fn new() -> Generators {
        let mut settings = SchemaSettings::draft2020_12();
        settings.definitions_path = "/components/schemas".into();
        Generators {
            requests: settings.clone().for_deserialize().into_generator(),
            responses: settings.for_serialize().into_generator(),
        }
    }

    /// Returns all schemas by name. A message that occurs in both directions gets the schema for
    /// requests, which requires fewer keys.
    fn into_schemas(mut self) -> Map<String, Value> {
        let mut schemas = self.responses.take_definitions(true);
        for schema in schemas.values_mut() {
            let properties = schema.get_mut("properties").and_then(Value::as_object_mut);
            for (_, property) in properties.into_iter().flatten() {
                values::remove_key(property, "default");
            }
        }
        schemas.extend(self.requests.take_definitions(true));
        values::describe_properties(&mut schemas);
        schemas.extend(responses::untyped_schemas());
        schemas.insert("Event".to_owned(), event_schema());
        schemas
    }
}

/// Generates the content of `docs/openapi.json`. Without the feature `openapi-schemas`, the schemas
/// of requests and responses are empty.
pub fn generate_openapi_document() -> Value {
    let mut generators = Generators::new();
    let faults = responses::describe_faults(&mut generators.responses);
    let mut paths: Map<String, Value> = Map::new();
    for route in routes() {
        let operation = operation(route, &mut generators);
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
                            set stale=true, which also works without a quorum. Later releases \
                            can add keys to responses, and values to enums.",
            "license": {"name": "Apache-2.0", "identifier": "Apache-2.0"},
        },
        "paths": paths,
        "security": [{"token": []}, {"session": []}],
        "components": {
            "schemas": generators.into_schemas(),
            "responses": faults,
            "securitySchemes": {
                "token": {
                    "type": "http",
                    "scheme": "bearer",
                    "description": "An API token. A cluster without TLS needs no credentials.",
                },
                "session": {
                    "type": "apiKey",
                    "in": "cookie",
                    "name": COOKIE_NAME,
                    "description": "The session of a browser that has signed in.",
                },
            },
        },
    })
}

fn operation(route: &Route, generators: &mut Generators) -> Value {
    let mut parameters: Vec<Value> = Vec::new();
    for name in route.path.split('/').filter_map(|part| part.strip_prefix('{')) {
        parameters.push(json!({
            "name": name.trim_end_matches('}'), "in": "path", "required": true,
            "schema": {"type": "string"},
        }));
    }
    for it in route.parameters {
        let mut one = json!({"type": it.kind});
        if it.kind == "integer" {
            one["minimum"] = 0.into();
        } else if it.kind == super::query_parameters::POSITION {
            let now = json!({"type": "string", "enum": ["now"]});
            one = json!({"anyOf": [{"type": "integer", "minimum": 0}, now]});
        }
        values::add_enum(&format!("{}.{}", route.id, it.name), &mut one);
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
    let mut operation = json!({
        "operationId": route.id,
        "summary": route.description,
        "responses": responses::describe_responses(route, &mut generators.responses),
    });
    if is_public_route(route.id) || route.id == super::listeners::POST_OPERATION {
        // The runs of public repositories and signed requests to listeners need no credentials.
        operation["security"] = json!([{"token": []}, {"session": []}, {}]);
    } else if is_open_method(route.permission) {
        operation["security"] = json!([]);
    }
    if !route.details.is_empty() {
        operation["description"] = route.details.into();
    }
    if !parameters.is_empty() {
        operation["parameters"] = parameters.into();
    }
    if let Some(schema) = route.body {
        let schema = schema(&mut generators.requests);
        let mut content = json!({"application/json": {"schema": schema}});
        if route.takes_yaml {
            content["application/yaml"] =
                json!({"schema": {"type": "string", "description": "The manifest"}});
        }
        operation["requestBody"] = json!({"content": content});
    }
    operation
}
