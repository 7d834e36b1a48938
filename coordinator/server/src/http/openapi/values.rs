//! Describes the strings of the API that are times or have a fixed set of values. In the message
//! types, they are plain strings.

use serde_json::{Map, Value, json};

const ROLES: &str = "viewer submitter operator admin metrics backup join executor";
const RUN_STATUSES: &str =
    "pending running interrupted succeeded failed infrafailed timeout cancelled";
const FINAL_STATUSES: &str = "succeeded failed infrafailed skipped not-run timeout cancelled";
const VERDICT_STATES: &str = "passed failed cancelled running waiting unchecked";
const SINK_FORMATS: &str = "webhook cloudevents slack mattermost teams discord matrix";

/// Stands for the empty string in [`ENUMS`].
const EMPTY: &str = "''";

/// The values of `Schema.property` or `operationId.queryParameter`, separated by spaces.
const ENUMS: &[(&str, &[&str])] = &[
    ("AddRepositoryRequest.forge", &[EMPTY, "github gitlab gitea bitbucket bitbucket-server git"]),
    ("AddScheduleRequest.missed", &[EMPTY, "skip once"]),
    ("AddScheduleRequest.overlap", &[EMPTY, "skip allow replace"]),
    ("AddSinkRequest.format", &[SINK_FORMATS]),
    ("Agent.state", &["up not-ready cordoned draining drained stopped down"]),
    ("AgentCertificates.state", &["good revoked expired"]),
    ("AttemptView.status", &["running lost", FINAL_STATUSES]),
    ("CacheView.status", &["hit stored not-cached"]),
    ("CancelRunRequest.mode", &[EMPTY, "Cancelled CancelledRunFinally StoppedRunFinally"]),
    ("Claim.snapshots", &[EMPTY, "task-end never"]),
    ("Claim.state", &["empty in-use saved on-agent out-of-reach lost"]),
    ("ClusterStatus.role", &["leader follower candidate learner uninitialised"]),
    ("CreateJoinTokenRequest.kind", &[EMPTY, "agent node"]),
    ("CreateTokenRequest.role", &[ROLES]),
    ("Delivery.state", &[EMPTY, "waiting started done"]),
    ("DeliveryStatus.state", &[EMPTY, "running succeeded failed cancelled skipped held"]),
    ("Detail.severity", &["error warning"]),
    ("DirectoryCacheView.status", &["hit miss"]),
    ("HeadSummary.state", &[VERDICT_STATES]),
    ("IdTokenKey.algorithm", &["ES256 RS256"]),
    ("IdTokenKey.state", &["next current previous"]),
    ("LogLine.stream", &["stdout stderr"]),
    ("LoginStatus.state", &["pending confirmed ended"]),
    ("Member.progress", &[EMPTY, "probe replicate snapshot"]),
    ("Member.role", &["voter learner joining leaving"]),
    ("Outcome.status", &[RUN_STATUSES]),
    ("PipelineParam.type", &["string array object"]),
    ("PipelineSummary.lastResult", &[EMPTY, "succeeded failed"]),
    ("PoolTokenInfo.state", &["active expired revoked"]),
    ("RecordSummary.status", &["UNKNOWN SUCCESS FAILURE TIMEOUT CANCELLED"]),
    ("RerunRunRequest.cache", &["off refresh"]),
    ("RoleGrant.role", &[ROLES]),
    ("Run.kind", &["PipelineRun TaskRun"]),
    ("Run.status", &[RUN_STATUSES]),
    (
        "RunOrigin.kind",
        &["person token anonymous push pull-request schedule listener parent-run rerun unknown"],
    ),
    ("SearchEnd.reason", &[EMPTY, "limit deadline"]),
    ("Sink.format", &[SINK_FORMATS]),
    ("Sink.state", &["working failing off"]),
    ("StepView.status", &["running", FINAL_STATUSES]),
    ("SubmitRequest.cache", &["off refresh"]),
    ("TaskRunView.status", &["waiting running", FINAL_STATUSES]),
    ("TaskStatus.status", &["running", FINAL_STATUSES]),
    ("TaskView.status", &[EMPTY, "skipped not-run"]),
    ("TestOutcome.status", &["failed passed flaky"]),
    ("TestView.state", &["broken flaky mended"]),
    ("TokenInfo.kind", &["api agent node"]),
    ("TokenInfo.role", &[EMPTY, ROLES]),
    ("Verdict.state", &[VERDICT_STATES]),
    ("VerdictCheck.state", &["passed failed cancelled running waiting skipped"]),
    ("VerdictSource.kind", &["pull-request branch tag"]),
    ("WaitingItem.kind", &["pull-request approval release"]),
    ("Storage.state", &["available read-only unavailable"]),
    ("WaitingView.waitsFor", &["agent quota storage approval release runs"]),
    ("WhoAmIResponse.role", &[EMPTY, ROLES]),
    ("createClaim.snapshots", &["task-end never"]),
    ("events.format", &["ndjson sse"]),
    ("getUsage.period", &["day week"]),
    ("listRuns.kind", &["PipelineRun TaskRun"]),
    ("readLog.format", &["json text"]),
    ("runEvents.format", &["ndjson sse"]),
    ("submitRun.cache", &["off refresh"]),
];

/// The times that are an empty string if they are unknown. New times are omitted instead.
const TIMES_THAT_CAN_BE_EMPTY: &[&str] = &[
    "Agent.drainDeadline",
    "AttemptView.endedAt",
    "Claim.usedAt",
    "Delivery.receivedAt",
    "PipelineView.brokenSince",
    "RunDecision.time",
    "Sink.sentAt",
    "Sink.since",
    "StepView.endedAt",
    "StepView.startedAt",
    "TaskExplanation.since",
    "TestOutcome.endedAt",
    "TestView.since",
    "WaitingItem.expiresAt",
];

/// Adds the values and the time formats to the properties of all schemas.
pub fn describe_properties(schemas: &mut Map<String, Value>) {
    for (schema_name, schema) in schemas {
        merge_variants(schema);
        let properties = schema.get_mut("properties").and_then(Value::as_object_mut);
        for (name, property) in properties.into_iter().flatten() {
            let full_name = format!("{schema_name}.{name}");
            add_enum(&full_name, property);
            if is_time(name, property) {
                add_time_format(&full_name, property);
            }
        }
    }
}

/// Converts the schema of a Rust enum with documented variants to one list of values. Generators of
/// clients do not recognize a `oneOf` of constants as an enum.
fn merge_variants(schema: &mut Value) {
    let Some(variants) = schema["oneOf"].as_array() else { return };
    let mut values = Vec::new();
    for variant in variants {
        match (&variant["const"], &variant["enum"]) {
            (Value::String(_), _) => values.push(variant["const"].clone()),
            (_, Value::Array(several)) => values.extend(several.iter().cloned()),
            _ => return,
        }
    }
    remove_key(schema, "oneOf");
    schema["type"] = "string".into();
    schema["enum"] = values.into();
}

/// Adds the values of a property or query parameter to its schema, if [`ENUMS`] lists them.
pub fn add_enum(full_name: &str, schema: &mut Value) {
    let Some((_, lists)) = ENUMS.iter().find(|(name, _)| *name == full_name) else { return };
    let words = lists.iter().flat_map(|list| list.split(' '));
    let mut values: Vec<Value> =
        words.map(|word| Value::from(if word == EMPTY { "" } else { word })).collect();
    if has_type(schema, "null") {
        values.push(Value::Null);
    }
    schema["enum"] = values.into();
    remove_key(schema, "default");
}

/// Returns whether a property is a time. By convention, its name or its description says so.
fn is_time(name: &str, property: &Value) -> bool {
    let description = property["description"].as_str().unwrap_or_default().replace('\n', " ");
    has_type(property, "string")
        && (name.ends_with("At") || name.ends_with("_time") || description.contains("(RFC 3339)"))
}

fn add_time_format(full_name: &str, property: &mut Value) {
    remove_key(property, "default");
    if TIMES_THAT_CAN_BE_EMPTY.contains(&full_name) {
        remove_key(property, "type");
        property["anyOf"] =
            json!([{"type": "string", "format": "date-time"}, {"type": "string", "const": ""}]);
    } else {
        property["format"] = "date-time".into();
    }
}

fn has_type(schema: &Value, name: &str) -> bool {
    match &schema["type"] {
        Value::Array(types) => types.iter().any(|one| one == name),
        single => single == name,
    }
}

/// Removes a keyword from a schema.
pub fn remove_key(schema: &mut Value, key: &str) {
    if let Some(schema) = schema.as_object_mut() {
        schema.remove(key);
    }
}
