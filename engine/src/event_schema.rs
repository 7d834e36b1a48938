//! The JSON Schema of events, which is published as docs/events.schema.json.
//!
//! It is derived from [`Event`] and its comments. The keyword `x-kinds` lists the kinds of events in
//! which a key can occur, with `*` as a wildcard. A key without it can occur in all events. `allOf`
//! lists the keys that each kind requires.

use std::borrow::Cow;
use std::collections::BTreeMap;

use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde_json::{Map, Value, json};

use crate::{Event, Kind, RunId, Time};

/// Returns the JSON Schema (draft 2020-12) of a line of the event stream. It contains no references
/// and no `$schema`, so an OpenAPI 3.1 document can include it unchanged.
pub fn event_schema() -> Value {
    let settings = SchemaSettings::draft2020_12().for_serialize().with(|settings| {
        settings.inline_subschemas = true;
        settings.meta_schema = None;
    });
    let mut schema = settings.into_generator().into_root_schema_for::<Event>().to_value();
    if let Some(keys) = schema["properties"].as_object_mut() {
        keys.extend(output_keys());
    }
    simplify(&mut schema);
    schema["allOf"] = kind_conditions(&schema["properties"]["kind"]["enum"]);
    schema["description"] = "An event of Tenon. New releases can add kinds and keys.".into();
    schema.sort_all_objects();
    schema
}

/// Returns a condition with the required keys for each of the `kinds`.
fn kind_conditions(kinds: &Value) -> Value {
    let condition = |name: &Value| {
        let required = required_keys(serde_json::from_value(name.clone()).ok()?);
        Some(json!({
            "if": {"properties": {"kind": {"const": name}}, "required": ["kind"]},
            "then": {"required": required},
        }))
    };
    kinds.as_array().into_iter().flatten().filter_map(condition).collect()
}

/// Returns the keys that each event of a kind has besides `kind`, `time` and `seq`. Coordinators also
/// serve the stored events of earlier releases, so a new key can never become required.
fn required_keys(kind: Kind) -> Vec<&'static str> {
    const NONE: &[&str] = &[];
    const RUN: &[&str] = &["runSeq", "runId", "namespace", "traceId"];
    const ATTEMPT: &[&str] = &["task", "taskRun", "attempt"];
    let parts: [&[&str]; 3] = match kind {
        Kind::RunStart => [RUN, NONE, NONE],
        Kind::RunQueued => [RUN, NONE, &["reason", "message"]],
        Kind::RunEnd => [RUN, NONE, &["status", "durationMs"]],
        Kind::ResolverStart => [RUN, NONE, &["message"]],
        Kind::ResolverEnd => [RUN, NONE, &["status", "message", "durationMs"]],
        Kind::TaskQueued => [RUN, NONE, &["task"]],
        Kind::TaskSkip => [RUN, NONE, &["task", "status", "reason"]],
        Kind::TaskStart => [RUN, ATTEMPT, NONE],
        Kind::TaskMessage => [RUN, NONE, &["task", "message"]],
        Kind::TaskLost => [RUN, ATTEMPT, &["reason"]],
        Kind::TaskRetry | Kind::TaskEnd => [RUN, ATTEMPT, &["status", "durationMs"]],
        Kind::StepStart | Kind::SidecarStart => [RUN, ATTEMPT, &["step"]],
        Kind::StepLog | Kind::SidecarLog => [RUN, ATTEMPT, &["step", "stream", "line"]],
        Kind::StepEnd | Kind::SidecarEnd => [RUN, ATTEMPT, &["step", "status"]],
        Kind::AgentUp | Kind::AgentReady | Kind::AgentNotReady => [NONE, NONE, &["agent"]],
        Kind::AgentDown => [NONE, NONE, &["agent", "reason"]],
        Kind::LeaderChange => [NONE, NONE, &["node", "term"]],
        Kind::Error | Kind::Debug => [NONE, NONE, &["message"]],
    };
    parts.concat()
}

/// Returns the keys that the reporter adds to each line of [`Event::output`].
fn output_keys() -> impl Iterator<Item = (String, Value)> {
    let count =
        |description: &str| json!({"description": description, "type": "integer", "minimum": 0});
    let stream = json!({
        "description": "The stream to which the line was written.",
        "type": "string",
        "enum": ["stdout", "stderr", "sidecar-stdout", "sidecar-stderr"],
    });
    let line = json!({
        "description": "The line without its line break. Invalid UTF-8 becomes U+FFFD, and secrets \
                        become `***`.",
        "type": "string",
    });
    let partial = json!({
        "description": "`true` if the line continues in the stream's next event, because it exceeds \
                        64 KiB or the other stream interrupted it.",
        "type": "boolean",
    });
    let dropped = json!({
        "description": "Marks a note about discarded output. Add up all such notes.",
        "type": "object",
        "properties": {
            "lines": count("The number of discarded lines."),
            "bytes": count("Their approximate size."),
        },
        "required": ["lines", "bytes"],
    });
    let keys = [("stream", stream), ("line", line), ("partial", partial), ("dropped", dropped)];
    keys.into_iter().map(|(name, mut schema)| {
        schema["x-kinds"] = json!(["*-log"]);
        (name.to_owned(), schema)
    })
}

/// Adapts a derived schema and its parts to the JSON of events, which omits empty values instead of
/// writing `null`.
fn simplify(schema: &mut Value) {
    let Some(schema) = schema.as_object_mut() else { return };
    remove_null(schema);
    schema.remove("default");
    if let Some(Value::Array(variants)) = schema.remove("oneOf") {
        let all = |keyword: &str| variants.iter().map(|it| it[keyword].clone()).collect::<Vec<_>>();
        let mut descriptions = all("description");
        descriptions.iter_mut().for_each(reword);
        schema.insert("type".to_owned(), "string".into());
        schema.insert("enum".to_owned(), all("const").into());
        schema.insert("x-enum-descriptions".to_owned(), descriptions.into());
    }
    for (keyword, value) in schema {
        match (keyword.as_str(), value) {
            ("description", text) => reword(text),
            ("items" | "additionalProperties", part) => simplify(part),
            ("properties", Value::Object(parts)) => parts.values_mut().for_each(simplify),
            _ => {}
        }
    }
}

fn remove_null(schema: &mut Map<String, Value>) {
    if let Some(Value::Array(choices)) = schema.get_mut("anyOf") {
        choices.retain(|choice| choice["type"] != "null");
        if let [Value::Object(only)] = &mut choices[..] {
            let mut only = std::mem::take(only);
            schema.remove("anyOf");
            // The description of the key replaces that of its type.
            only.append(schema);
            *schema = only;
        }
    }
    if let Some(types @ Value::Array(_)) = schema.get_mut("type") {
        let other = types.as_array().into_iter().flatten().find(|name| *name != "null").cloned();
        *types = other.unwrap_or_default();
    }
}

/// Converts a Rust comment to one line that describes JSON.
fn reword(description: &mut Value) {
    if let Value::String(text) = description {
        *text = text.split_whitespace().collect::<Vec<_>>().join(" ").replace("`None`", "Absent");
    }
}

impl JsonSchema for Time {
    fn schema_name() -> Cow<'static, str> {
        "Time".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({"type": "string", "format": "date-time"})
    }
}

impl JsonSchema for RunId {
    fn schema_name() -> Cow<'static, str> {
        "RunId".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({"type": "string", "pattern": "^[0-9A-Z]{26}$"})
    }
}

/// Params or results by name. This type only exists for the schema.
pub(crate) type ParamValues = BTreeMap<String, ParamValueSchema>;

/// Stands for [`tenon_tekton::v1::ParamValue`] in the schema.
pub(crate) enum ParamValueSchema {}

impl JsonSchema for ParamValueSchema {
    fn schema_name() -> Cow<'static, str> {
        "ParamValue".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({"anyOf": [
            {"type": "string"},
            {"type": "array", "items": {"type": "string"}},
            {"type": "object", "additionalProperties": {"type": "string"}},
        ]})
    }
}
