//! The OpenTelemetry trace context of runs.
//!
//! A run continues the trace of the client that submitted it, if the run has Tekton's annotation
//! `tekton.dev/pipelinerunSpanContext` or `tekton.dev/taskrunSpanContext`. Its value is a JSON
//! object with a W3C `traceparent`. Otherwise, the run starts a new trace.
//!
//! All trace and span IDs are derived from the ID of the run. A new leader or a restarted agent
//! therefore continues the same trace.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{AttemptId, RunId, RunObject};

/// The annotation with the OpenTelemetry trace context of a PipelineRun.
const PIPELINE_RUN: &str = "tekton.dev/pipelinerunSpanContext";
/// The annotation with the OpenTelemetry trace context of a TaskRun.
const TASK_RUN: &str = "tekton.dev/taskrunSpanContext";

/// The OpenTelemetry trace that a run belongs to, and the parent of the run's span.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TraceContext {
    /// The ID of the trace, as 32 hex digits.
    pub trace_id: String,
    /// The span ID of the client that submitted the run, as 16 hex digits. `None` if the run does
    /// not continue a client's trace.
    pub parent: Option<String>,
    /// The W3C `sampled` flag from the client that submitted the run: whether the trace is being
    /// recorded.
    pub sampled: bool,
}

impl TraceContext {
    /// Creates the trace context of a run that starts a new trace.
    pub fn own(run: RunId) -> TraceContext {
        TraceContext { trace_id: run.trace_id(), parent: None, sampled: true }
    }

    /// Returns the trace context from the annotation of a run. If the annotation is missing or
    /// malformed, the run starts a new trace.
    pub fn of(id: RunId, run: &RunObject) -> TraceContext {
        let metadata = run.metadata();
        let given = metadata.annotations.get(annotation(run));
        given.and_then(|text| TraceContext::parse(text)).unwrap_or_else(|| TraceContext::own(id))
    }

    /// Parses a W3C `traceparent`, or a JSON object that contains one. Malformed text yields `None`
    /// instead of an error, because a bad trace context should not cause a run to be rejected.
    pub fn parse(text: &str) -> Option<TraceContext> {
        let carrier: BTreeMap<String, String>;
        let text = if text.trim_start().starts_with('{') {
            carrier = serde_json::from_str(text).ok()?;
            carrier.get("traceparent")?
        } else {
            text
        };
        let mut parts = text.trim().split('-');
        let (version, trace, span, flags) =
            (parts.next()?, parts.next()?, parts.next()?, parts.next()?);
        let hex = |text: &str, length| {
            let digit = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
            text.len() == length && text.bytes().all(digit)
        };
        let zero = |text: &str| text.bytes().all(|byte| byte == b'0');
        // Version 00 has exactly four parts. Later versions can have more.
        let shape = version != "ff" && (version != "00" || parts.next().is_none());
        let well_formed =
            shape && hex(version, 2) && hex(trace, 32) && hex(span, 16) && hex(flags, 2);
        (well_formed && !zero(trace) && !zero(span)).then(|| TraceContext {
            trace_id: trace.to_owned(),
            parent: Some(span.to_owned()),
            sampled: u8::from_str_radix(flags, 16).is_ok_and(|flags| flags & 1 == 1),
        })
    }

    /// Formats a W3C `traceparent` header value with `span` as the parent span.
    pub fn traceparent(&self, span: &str) -> String {
        format!("00-{}-{span}-{:02x}", self.trace_id, u8::from(self.sampled))
    }
}

/// Makes a run continue the OpenTelemetry trace of the client that submits it. Does nothing if the
/// run already has a trace context, or if `traceparent` is malformed.
pub fn continue_trace(run: &mut RunObject, traceparent: &str) {
    if TraceContext::parse(traceparent).is_none() {
        return;
    }
    let key = annotation(run).to_owned();
    let carrier = BTreeMap::from([("traceparent", traceparent.trim())]);
    let value =
        serde_json::to_string(&carrier).expect("a map of strings to strings is always valid JSON");
    run.metadata_mut().annotations.entry(key).or_insert(value);
}

/// Removes the trace context that the files of a run have set, so that the run starts a new trace.
pub fn start_own_trace(run: &mut RunObject) {
    let key = annotation(run);
    run.metadata_mut().annotations.remove(key);
}

/// Returns the key of the annotation with the trace context of a run.
pub(crate) fn annotation(run: &RunObject) -> &'static str {
    match run {
        RunObject::PipelineRun(_) => PIPELINE_RUN,
        RunObject::TaskRun(_) => TASK_RUN,
    }
}

impl AttemptId {
    /// Returns the W3C `traceparent` to pass to a container, so that its programs can add spans to
    /// the run's trace. `container` has the form `step-NAME` or `sidecar-NAME`.
    pub fn traceparent(&self, context: &TraceContext, container: &str) -> String {
        context.traceparent(&self.container_span_id(container))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";
    const SPAN: &str = "b7ad6b7169203331";

    #[test]
    fn a_trace_context_can_be_text_or_json() {
        let text = format!("00-{TRACE}-{SPAN}-01");
        let context = TraceContext::parse(&text).unwrap();
        assert_eq!((&*context.trace_id, context.sampled), (TRACE, true));
        assert_eq!(context.parent.as_deref(), Some(SPAN));
        assert_eq!(TraceContext::parse(&format!("{{\"traceparent\":\"{text}\"}}")), Some(context));
        let unsampled = TraceContext::parse(&format!("00-{TRACE}-{SPAN}-00")).unwrap();
        assert_eq!(unsampled.traceparent(SPAN), format!("00-{TRACE}-{SPAN}-00"));
        // Additional parts of later versions are ignored.
        assert!(TraceContext::parse(&format!("01-{TRACE}-{SPAN}-01-more")).is_some());
    }

    #[test]
    fn malformed_trace_contexts_are_ignored() {
        let zeros = "0".repeat(32);
        for text in [
            "",
            "{}",
            "{\"traceparent\":1}",
            "00",
            &format!("00-{TRACE}-{SPAN}"),
            &format!("ff-{TRACE}-{SPAN}-01"),
            &format!("00-{TRACE}-{SPAN}-01-more"),
            &format!("00-{zeros}-{SPAN}-01"),
            &format!("00-{TRACE}-{}-01", &zeros[..16]),
            &format!("00-{}-{SPAN}-01", TRACE.to_uppercase()),
            &format!("00-{TRACE}-{SPAN}-0g"),
        ] {
            assert_eq!(TraceContext::parse(text), None, "{text}");
        }
    }
}
