//! Checks events against docs/events.schema.json. The tests of the engine and of the coordinator
//! include this file too.
//!
//! The check is stricter than the published schema, which permits the keys of later releases: it
//! refuses unknown keys, and keys that the schema does not list for the kind of the event.

use std::path::Path;
use std::sync::LazyLock;

use boon::{Compiler, SchemaIndex, Schemas};
use serde_json::Value;

/// The number of log lines that are checked in one output. Some tests print millions of them.
const MAX_CHECKED_LOG_LINES: usize = 1000;

struct StrictSchema {
    document: Value,
    compiled: Schemas,
    index: SchemaIndex,
}

static SCHEMA: LazyLock<StrictSchema> = LazyLock::new(|| {
    let folders = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors();
    let mut paths = folders.map(|folder| folder.join("docs/events.schema.json"));
    let text = paths.find_map(|path| std::fs::read(path).ok()).expect("the schema is published");
    let mut document: Value = serde_json::from_slice(&text).expect("the schema is JSON");
    forbid_unknown_keys(&mut document);
    let (mut compiled, mut compiler) = (Schemas::new(), Compiler::new());
    compiler.enable_format_assertions();
    compiler.add_resource("events.json", document.clone()).expect("the name is a valid location");
    let index = compiler.compile("events.json", &mut compiled).expect("the schema is valid");
    StrictSchema { document, compiled, index }
});

fn forbid_unknown_keys(schema: &mut Value) {
    if let Some(items) = schema.get_mut("items") {
        forbid_unknown_keys(items);
    }
    if let Some(Value::Object(keys)) = schema.get_mut("properties") {
        keys.values_mut().for_each(forbid_unknown_keys);
        schema["additionalProperties"] = false.into();
    }
}

/// Returns the reason why an event does not match the schema.
pub fn find_schema_violation(event: &Value) -> Option<String> {
    if let Err(error) = SCHEMA.compiled.validate(event, SCHEMA.index) {
        return Some(format!("{error:#}"));
    }
    let kind = event["kind"].as_str()?;
    let is_match = |pattern: &str| match pattern.split_once('*') {
        Some((start, end)) => kind.starts_with(start) && kind.ends_with(end),
        None => kind == pattern,
    };
    let is_misplaced = |key: &&String| {
        let kinds = SCHEMA.document["properties"][key.as_str()]["x-kinds"].as_array();
        kinds.is_some_and(|kinds| !kinds.iter().filter_map(Value::as_str).any(is_match))
    };
    let key = event.as_object()?.keys().find(is_misplaced)?;
    Some(format!("the schema does not list the key {key} for {kind}"))
}

/// Panics unless an event matches the schema.
pub fn assert_matches_schema(event: &Value) {
    if let Some(why) = find_schema_violation(event) {
        panic!("{event} does not match docs/events.schema.json: {why}");
    }
}

/// Panics unless all events in the output of a command or an API stream match the schema. Other lines
/// are ignored, and so is a last line that was cut off.
#[allow(dead_code, reason = "the tests of the engine have no output")]
pub fn assert_events_match_schema(output: &str) {
    let lines = output.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n'));
    let mut log_lines = 0;
    for line in lines.map(|line| line.strip_prefix("data: ").unwrap_or(line)) {
        // Each event begins with the keys `kind`, `time` and `seq`.
        let parts: Vec<&str> = line.splitn(11, '"').collect();
        let ["{", "kind", ":", kind, ",", "time", ":", _, ",", "seq", _] = parts[..] else {
            continue;
        };
        if kind.ends_with("-log") {
            log_lines += 1;
            if log_lines > MAX_CHECKED_LOG_LINES {
                continue;
            }
        }
        assert_matches_schema(&serde_json::from_str(line).expect("an event is JSON"));
    }
}
