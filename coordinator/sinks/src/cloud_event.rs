//! CloudEvents in Tekton's format (<https://tekton.dev/docs/pipelines/events/>). There is one type
//! for each state of a run, and the data contains the run.

use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use serde_json::{Value, json};
use tenon_engine::event::Status;
use tenon_engine::{Event, Kind, Time};

use crate::delivery::RunLookup;
use crate::message::{Message, id_number};
use crate::v1beta1;

/// The characters that CloudEvents require to be percent-encoded in a header.
const HEADER_ESCAPES: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'%');

/// The attributes of a CloudEvent.
struct Attributes {
    id: String,
    source: String,
    subject: String,
    kind: String,
    time: Time,
    /// The attributes of the extension for distributed tracing.
    trace: Vec<TraceAttribute>,
}

/// The name of an attribute, the name of its header in binary mode, and its value.
type TraceAttribute = (&'static str, &'static str, String);

/// Returns the CloudEvents for an event. Empty if Tekton does not report this kind of event.
pub fn create_messages(event: &Event, structured: bool, runs: &mut dyn RunLookup) -> Vec<Message> {
    let states: &[&str] = match (event.kind, event.status) {
        (Kind::RunStart, _) => &["started", "running"],
        (Kind::TaskStart, _) if event.attempt.unwrap_or(1) == 1 => &["started", "running"],
        (Kind::TaskStart, _) => &["running"],
        (Kind::TaskRetry, _) => &["unknown"],
        (Kind::RunEnd | Kind::TaskEnd, Some(Status::Succeeded)) => &["successful"],
        (Kind::RunEnd | Kind::TaskEnd, _) => &["failed"],
        _ => return Vec::new(),
    };
    // A TaskRun without a pipeline is reported by the events of its task.
    let name = match event.kind {
        Kind::RunStart | Kind::RunEnd => &event.pipeline_run,
        _ => &event.task_run,
    };
    let (Some(run), Some(name)) = (event.run_id, name) else { return Vec::new() };
    let mut object = runs.object(run, name).unwrap_or_else(|| create_partial_object(event, name));
    let api = object["apiVersion"].as_str().unwrap_or("tekton.dev/v1").to_owned();
    v1beta1::convert(&mut object);
    let namespace = event.namespace.as_deref().unwrap_or("default");
    let (resource, key) = match object["kind"].as_str() {
        Some("PipelineRun") => ("pipelinerun", "pipelineRun"),
        Some("CustomRun") => ("customrun", "customRun"),
        _ => ("taskrun", "taskRun"),
    };
    let data = json!({ key: object });
    let create_message = |turn: &&str| {
        let attributes = Attributes {
            id: format!("{run}-{}-{turn}", id_number(event, event.run_seq.unwrap_or_default())),
            source: format!("/apis/{api}/namespaces/{namespace}/{resource}s/{name}"),
            subject: name.clone(),
            kind: format!("dev.tekton.event.{resource}.{turn}.v1"),
            time: event.time,
            trace: trace_attributes(event),
        };
        attributes.message(&data, structured)
    };
    states.iter().map(create_message).collect()
}

/// Returns the W3C trace context of the span to which an event belongs.
fn trace_attributes(event: &Event) -> Vec<TraceAttribute> {
    let (Some(trace), Some(span)) = (&event.trace_id, &event.span_id) else { return Vec::new() };
    let flags = event.trace_flags.as_deref().unwrap_or("01");
    let parent = ("traceparent", "ce-traceparent", format!("00-{trace}-{span}-{flags}"));
    // An invalid header would block the delivery of all later events.
    let is_valid = |state: &String| state.bytes().all(|byte| matches!(byte, b' '..=b'~'));
    let state = event.trace_state.clone().filter(is_valid);
    [parent].into_iter().chain(state.map(|state| ("tracestate", "ce-tracestate", state))).collect()
}

/// Reconstructs a partial object from an event, for use when the run's object has been deleted.
fn create_partial_object(event: &Event, name: &str) -> Value {
    let is_run = matches!(event.kind, Kind::RunStart | Kind::RunEnd);
    let status = match event.status {
        None => "Unknown",
        Some(Status::Succeeded) => "True",
        Some(_) => "False",
    };
    json!({
        "apiVersion": "tekton.dev/v1",
        "kind": if is_run { "PipelineRun" } else { "TaskRun" },
        "metadata": {"name": name, "namespace": event.namespace},
        "status": {"conditions": [{
            "type": "Succeeded",
            "status": status,
            "reason": event.reason,
            "message": event.message,
        }]},
    })
}

impl Attributes {
    fn message(self, data: &Value, structured: bool) -> Message {
        let Attributes { id, source, subject, kind, time, trace } = self;
        // HTTP servers with tracing read the context from the headers of the W3C.
        let mut headers: Vec<_> =
            trace.iter().map(|(name, _, value)| (*name, value.clone())).collect();
        if structured {
            let mut body = json!({
                "specversion": "1.0",
                "id": id,
                "source": source,
                "subject": subject,
                "type": kind,
                "time": time,
                "datacontenttype": "application/json",
                "data": data,
            });
            for (name, _, value) in trace {
                body[name] = value.into();
            }
            let content_type = "application/cloudevents+json";
            return Message { headers, content_type, ..Message::json(id, &body) };
        }
        headers.extend([
            ("ce-specversion", "1.0".to_owned()),
            ("ce-id", id.clone()),
            ("ce-source", source),
            ("ce-subject", subject),
            ("ce-type", kind),
            ("ce-time", time.to_string()),
        ]);
        for (_, header, value) in trace {
            headers.push((header, utf8_percent_encode(&value, HEADER_ESCAPES).to_string()));
        }
        Message { headers, ..Message::json(id, data) }
    }
}

/// Creates a Tenon-specific CloudEvent, for which Tekton has no event type.
fn create_tenon_event(
    id: String,
    turn: &str,
    data: &Value,
    now: Time,
    structured: bool,
) -> Message {
    let attributes = Attributes {
        source: "/tenon".to_owned(),
        subject: turn.to_owned(),
        kind: format!("dev.tenon.{turn}.v1"),
        time: now,
        trace: Vec::new(),
        id,
    };
    attributes.message(data, structured)
}

/// Creates the CloudEvent which reports that events were deleted before they could be sent.
pub fn create_lost_message(id: String, records: u64, now: Time, structured: bool) -> Message {
    create_tenon_event(id, "events.lost", &json!({"records": records}), now, structured)
}

/// Creates the CloudEvent that tests whether the sink can be reached.
pub fn create_test_message(id: String, now: Time, structured: bool) -> Message {
    create_tenon_event(id, "test", &json!({}), now, structured)
}
