//! Makes the spans of a container safe to forward: they end up in the trace of the container's run,
//! name their real origin, and contain no secret values.

use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::Span;
use tenon_proto::agent::v1::AttemptId;

use crate::mask::Masker;

/// The prefixes of the attributes that only Tenon sets. A step could otherwise report results in
/// the name of another pipeline.
const RESERVED_PREFIXES: [&str; 2] = ["cicd.", "tenon."];
const SERVICE_NAME: &str = "service.name";
const SPAN_ID_BYTES: usize = 8;

/// The container that sends spans, and its place in the trace of its run.
pub(super) struct SpanOrigin {
    trace_id: Vec<u8>,
    span_id: Vec<u8>,
    /// The name of the step or sidecar.
    name: String,
    /// The resource attributes that identify the container.
    attributes: Vec<KeyValue>,
}

/// The numbers of spans that remain in a request, and that were removed from it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct SpanCounts {
    pub kept: u64,
    pub dropped: u64,
}

impl SpanOrigin {
    /// Returns `None` if the run's trace is not recorded. `kind` is `step` or `sidecar`.
    pub fn new(
        traceparent: &str,
        attempt: &AttemptId,
        kind: &str,
        name: &str,
    ) -> Option<SpanOrigin> {
        let mut fields = traceparent.split('-').skip(1);
        let trace_id = u128::from_str_radix(fields.next()?, 16).ok()?.to_be_bytes().to_vec();
        let span_id = u64::from_str_radix(fields.next()?, 16).ok()?.to_be_bytes().to_vec();
        let is_sampled = u8::from_str_radix(fields.next()?, 16).ok()? & 1 == 1;
        let attributes = vec![
            text_attribute("cicd.pipeline.run.id", &attempt.run_id),
            text_attribute("cicd.pipeline.task.run.id", &attempt.task_run),
            text_attribute(&format!("tenon.{kind}"), name),
        ];
        is_sampled.then(|| SpanOrigin { trace_id, span_id, name: name.to_owned(), attributes })
    }

    /// Rewrites all spans of a request. Removes invalid spans, and those after the first `limit`.
    pub fn rewrite(
        &self,
        request: &mut ExportTraceServiceRequest,
        masker: &Masker,
        limit: u64,
    ) -> SpanCounts {
        let mut counts = SpanCounts::default();
        request.resource_spans.retain_mut(|group| {
            group.scope_spans.retain_mut(|scoped| {
                scoped.spans.retain_mut(|span| {
                    if counts.kept >= limit || !self.is_valid(span) {
                        counts.dropped += 1;
                        return false;
                    }
                    counts.kept += 1;
                    self.move_to_trace(span);
                    clean_span(span, masker);
                    true
                });
                mask_text(&mut scoped.schema_url, masker);
                if let Some(scope) = &mut scoped.scope {
                    mask_text(&mut scope.name, masker);
                    mask_text(&mut scope.version, masker);
                    clean_attributes(&mut scope.attributes, masker);
                }
                !scoped.spans.is_empty()
            });
            if group.scope_spans.is_empty() {
                return false;
            }
            mask_text(&mut group.schema_url, masker);
            self.rewrite_resource(group.resource.get_or_insert_default(), masker);
            true
        });
        counts
    }

    fn is_valid(&self, span: &Span) -> bool {
        is_span_id(&span.span_id) && span.span_id != self.span_id
    }

    /// Moves a span into the trace of the run. Most SDKs ignore `TRACEPARENT` and start their own
    /// traces, whose roots become children of the container's span.
    fn move_to_trace(&self, span: &mut Span) {
        let own_trace = std::mem::replace(&mut span.trace_id, self.trace_id.clone());
        if !is_span_id(&span.parent_span_id) {
            span.parent_span_id.clone_from(&self.span_id);
        }
        span.links
            .retain(|link| link.trace_id.len() == self.trace_id.len() && is_span_id(&link.span_id));
        for link in span.links.iter_mut().filter(|link| link.trace_id == own_trace) {
            link.trace_id.clone_from(&self.trace_id);
        }
    }

    fn rewrite_resource(&self, resource: &mut Resource, masker: &Masker) {
        resource.entity_refs.clear();
        clean_attributes(&mut resource.attributes, masker);
        if resource.attributes.iter().all(|attribute| attribute.key != SERVICE_NAME) {
            resource.attributes.push(text_attribute(SERVICE_NAME, &self.name));
        }
        resource.attributes.extend_from_slice(&self.attributes);
    }
}

fn is_span_id(bytes: &[u8]) -> bool {
    bytes.len() == SPAN_ID_BYTES && bytes.iter().any(|byte| *byte != 0)
}

fn text_attribute(key: &str, text: &str) -> KeyValue {
    let value = AnyValue { value: Some(Value::StringValue(text.to_owned())) };
    KeyValue { key: key.to_owned(), value: Some(value), ..KeyValue::default() }
}

fn clean_span(span: &mut Span, masker: &Masker) {
    mask_text(&mut span.name, masker);
    mask_text(&mut span.trace_state, masker);
    clean_attributes(&mut span.attributes, masker);
    for event in &mut span.events {
        mask_text(&mut event.name, masker);
        clean_attributes(&mut event.attributes, masker);
    }
    for link in &mut span.links {
        mask_text(&mut link.trace_state, masker);
        clean_attributes(&mut link.attributes, masker);
    }
    if let Some(status) = &mut span.status {
        mask_text(&mut status.message, masker);
    }
}

/// Removes reserved attributes, and masks the others.
fn clean_attributes(attributes: &mut Vec<KeyValue>, masker: &Masker) {
    attributes.retain(|attribute| {
        !RESERVED_PREFIXES.iter().any(|prefix| attribute.key.starts_with(prefix))
    });
    for attribute in attributes {
        mask_text(&mut attribute.key, masker);
        if let Some(value) = &mut attribute.value {
            mask_value(value, masker);
        }
    }
}

/// Masks all texts in a value. The decoders limit the depth of this recursion.
fn mask_value(value: &mut AnyValue, masker: &Masker) {
    match &mut value.value {
        Some(Value::StringValue(text)) => mask_text(text, masker),
        Some(Value::BytesValue(bytes)) => masker.mask_into(&std::mem::take(bytes), bytes),
        Some(Value::ArrayValue(array)) => {
            array.values.iter_mut().for_each(|value| mask_value(value, masker));
        }
        Some(Value::KvlistValue(list)) => clean_attributes(&mut list.values, masker),
        _ => {}
    }
}

fn mask_text(text: &mut String, masker: &Masker) {
    *text = masker.mask(text);
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";
    const STEP: &str = "b7ad6b7169203331";

    fn origin(flags: &str) -> Option<SpanOrigin> {
        let attempt = AttemptId { run_id: "run".to_owned(), ..AttemptId::default() };
        SpanOrigin::new(&format!("00-{TRACE}-{STEP}-{flags}"), &attempt, "step", "build")
    }

    /// Rewrites a request with these spans, and returns its only resource as JSON.
    fn rewrite(spans: &serde_json::Value, limit: u64) -> (SpanCounts, serde_json::Value) {
        let request = json!({"resourceSpans": [{}, {"scopeSpans": [{"spans": spans}]}]});
        let mut request = serde_json::from_value(request).unwrap();
        let masker = Masker::new([b"hunter2-secret".as_slice()]);
        let counts = origin("01").unwrap().rewrite(&mut request, &masker, limit);
        assert_eq!(request.resource_spans.len(), 1);
        (counts, serde_json::to_value(&request.resource_spans[0]).unwrap())
    }

    #[test]
    fn spans_of_other_traces_move_below_the_step() {
        let (other, root) = ("11".repeat(16), "22".repeat(8));
        let spans = json!([
            {"traceId": other, "spanId": root},
            {"traceId": other, "spanId": "33".repeat(8), "parentSpanId": root},
            {"traceId": other, "spanId": "44"},
            {"traceId": TRACE, "spanId": STEP},
        ]);
        let (counts, group) = rewrite(&spans, 10);
        assert_eq!(counts, SpanCounts { kept: 2, dropped: 2 });
        assert!(!group.to_string().contains(&other), "{group}");
        let kept = &group["scopeSpans"][0]["spans"];
        assert_eq!([&kept[0]["traceId"], &kept[0]["parentSpanId"]], [TRACE, STEP]);
        assert_eq!([&kept[1]["traceId"], &kept[1]["parentSpanId"]], [TRACE, root.as_str()]);
        assert_eq!(rewrite(&spans, 1).0, SpanCounts { kept: 1, dropped: 3 });
    }

    #[test]
    fn secrets_and_reserved_attributes_are_removed() {
        let secret = json!({"stringValue": "with hunter2-secret"});
        let spans = json!([{
            "spanId": "22".repeat(8),
            "name": "login hunter2-secret",
            "attributes": [
                {"key": "list", "value": {"arrayValue": {"values": [secret]}}},
                {"key": "cicd.pipeline.name", "value": {"stringValue": "deploy"}},
            ],
            "events": [{"attributes": [{"key": "exception.message", "value": secret}]}],
            "status": {"message": "hunter2-secret"},
        }]);
        let text = rewrite(&spans, 10).1.to_string();
        assert_eq!(text.matches("***").count(), 4, "{text}");
        assert!(!text.contains("hunter2") && !text.contains("deploy"), "{text}");
        assert!(text.contains("cicd.pipeline.run.id") && text.contains("tenon.step"), "{text}");
    }

    #[test]
    fn a_run_that_is_not_sampled_gets_no_endpoint() {
        assert!(origin("00").is_none());
    }
}
