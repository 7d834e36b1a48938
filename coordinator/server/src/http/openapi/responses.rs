//! Describes the successful responses and the errors of each HTTP route.

use schemars::SchemaGenerator;
use serde_json::{Map, Value, json};
use tenon_proto::control::v1::Error;

use crate::http::plain_text::is_text;
use crate::http::table::{ResponseContent, Route};

/// Returns the responses of a route by status.
pub fn describe_responses(route: &Route, generator: &mut SchemaGenerator) -> Value {
    let content = describe_content(route, generator);
    let mut responses = Map::new();
    for status in route.statuses {
        let response = match status {
            201 => json!({"description": "A run was started.", "content": content}),
            202 => json!({
                "description": "The request was stored and will be processed.",
                "content": content,
            }),
            204 => json!({"description": "The stream has ended, and no events will follow."}),
            303 => json!({
                "description": "The browser is redirected.",
                "headers": {"Location": {"required": true, "schema": {"type": "string"}}},
            }),
            _ => json!({"description": "Done.", "content": content}),
        };
        responses.insert(status.to_string(), response);
    }
    let fault = match route.response {
        _ if route.path.starts_with(crate::results::ROOT) => "resultsFault",
        ResponseContent::Other(["text/html"]) => "pageFault",
        _ => "fault",
    };
    let fault = json!({"$ref": format!("#/components/responses/{fault}")});
    responses.insert("default".to_owned(), fault);
    responses.into()
}

/// Returns the schemas of a route's successful responses by media type.
fn describe_content(route: &Route, generator: &mut SchemaGenerator) -> Value {
    let text = json!({"schema": {"type": "string"}});
    let mut content = match &route.response {
        ResponseContent::Json(schema) => json!({"application/json": {"schema": schema(generator)}}),
        ResponseContent::Lines(schema) => {
            let line = json!({"anyOf": [schema(generator), reference("StreamError")]});
            json!({"application/x-ndjson": {"schema": line}})
        }
        ResponseContent::Events => {
            let lines = ["Event", "StreamHeartbeat", "StreamError"].map(reference);
            let line = json!({"anyOf": lines});
            json!({"application/x-ndjson": {"schema": line}, "text/event-stream": text})
        }
        ResponseContent::Other(media_types) => {
            let describe = |media_type: &&str| {
                let schema = match *media_type {
                    "application/json" => json!({"type": "object"}),
                    "application/octet-stream" => json!({"type": "string", "format": "binary"}),
                    _ => json!({"type": "string"}),
                };
                ((*media_type).to_owned(), json!({"schema": schema}))
            };
            media_types.iter().map(describe).collect::<Map<_, _>>().into()
        }
    };
    let has_text = content.as_object().is_some_and(|all| all.keys().any(|name| is_text(name)));
    if has_text || route.id == "readLog" {
        content["text/plain"] = text;
    }
    content
}

/// Returns the error responses to which the operations refer.
pub fn describe_faults(generator: &mut SchemaGenerator) -> Value {
    let error = generator.subschema_for::<Error>();
    json!({
        "fault": {
            "description": "The request has failed. The error code contains the reason.",
            "content": {"application/json": {"schema": error}},
        },
        "pageFault": {
            "description": "Signing in has failed, and a page says why. If the request itself \
                            is refused, the response is an error in JSON.",
            "content": {
                "application/*": {"schema": error},
                "text/html": {"schema": {"type": "string"}},
            },
        },
        "resultsFault": {
            "description": "The request has failed.",
            "content": {"application/json": {"schema": reference("ResultsError")}},
        },
    })
}

/// Returns the schemas of the messages that have no Rust type, by name.
pub fn untyped_schemas() -> [(String, Value); 3] {
    let results_error = json!({
        "description": "An error of the Tekton Results API.",
        "type": "object",
        "properties": {
            "code": {
                "description": "The number of the gRPC status, or the HTTP status if the request \
                                was refused before it reached this API.",
                "type": "integer",
            },
            "message": {"description": "A description of the error.", "type": "string"},
        },
        "additionalProperties": true,
        "required": ["code", "message"],
    });
    let stream_error = json!({
        "description": "The last line of a stream that was interrupted.",
        "type": "object",
        "properties": {
            "kind": {"type": "string", "const": "stream-error"},
            "error": reference("Error"),
        },
        "required": ["kind", "error"],
    });
    let heartbeat = json!({
        "description": "A line of an idle event stream, if the request has heartbeat=true.",
        "type": "object",
        "properties": {
            "kind": {"type": "string", "const": "stream-heartbeat"},
            "seq": {
                "description": "The position of the stream. A new request can continue after it.",
                "type": "integer",
                "minimum": 0,
            },
        },
        "required": ["kind", "seq"],
    });
    [("ResultsError", results_error), ("StreamError", stream_error), ("StreamHeartbeat", heartbeat)]
        .map(|(name, schema)| (name.to_owned(), schema))
}

fn reference(name: &str) -> Value {
    json!({"$ref": format!("#/components/schemas/{name}")})
}
