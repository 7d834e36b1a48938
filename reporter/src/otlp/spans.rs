//! Sends spans to a backend.

use std::borrow::Cow;
use std::time::{Duration, SystemTime};

use opentelemetry::trace::{
    Link, SpanContext, SpanId, SpanKind, Status, TraceFlags, TraceId, TraceState,
};
use opentelemetry::{InstrumentationScope, KeyValue};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::transform::common::tonic::ResourceAttributesWithSchema;
use opentelemetry_proto::transform::trace::tonic::group_spans_by_resource_and_scope;
use opentelemetry_sdk::trace::{SpanData, SpanEvents, SpanLinks};

use super::resource::tenon_resource;
use super::{Client, Destination, ExportError, Rejection};
use crate::spans::{self, Span, Value};

/// Sends spans to a backend.
#[derive(Debug)]
pub struct SpanExporter {
    client: Client,
    resource: ResourceAttributesWithSchema,
    scope: InstrumentationScope,
}

impl SpanExporter {
    /// Creates an exporter, which connects when it first sends data. Must be called within a Tokio
    /// runtime.
    pub fn new(destination: Destination) -> Result<SpanExporter, ExportError> {
        let resource = ResourceAttributesWithSchema::from(&tenon_resource());
        Ok(SpanExporter { client: Client::new(destination)?, resource, scope: scope() })
    }

    /// Sends spans, and waits for the backend's response. Spans that the backend rejects
    /// permanently are discarded, and reported as `Ok(Some(…))`.
    pub async fn export(&self, spans: Vec<Span>) -> Result<Option<Rejection>, ExportError> {
        let batch: Vec<_> = spans.into_iter().filter_map(|span| self.to_sdk_span(span)).collect();
        let count = batch.len() as u64;
        let resource_spans = group_spans_by_resource_and_scope(batch, &self.resource);
        self.client.export(&ExportTraceServiceRequest { resource_spans }, count).await
    }

    /// Converts a span to the format of the SDK. Returns `None` if its IDs are invalid.
    fn to_sdk_span(&self, span: Span) -> Option<SpanData> {
        let state = span.trace_state.as_deref().map(parse_trace_state).unwrap_or_default();
        let context = |span_id: &str, is_remote| {
            let trace = TraceId::from_hex(&span.trace_id).ok()?;
            let span_id = SpanId::from_hex(span_id).ok()?;
            Some(SpanContext::new(trace, span_id, TraceFlags::SAMPLED, is_remote, state.clone()))
        };
        let parent = span.parent.as_deref().map(SpanId::from_hex).transpose().ok()?;
        let link = span.follows.as_deref().and_then(|follows| context(follows, false));
        let mut links = SpanLinks::default();
        links.links.extend(link.map(|link| Link::new(link, Vec::new(), 0)));
        let attribute = |(name, value): (String, Value)| match value {
            Value::Text(text) => KeyValue::new(name, text),
            Value::Number(number) => KeyValue::new(name, number),
            Value::Decimal(number) => KeyValue::new(name, number),
        };
        Some(SpanData {
            span_context: context(&span.span_id, false)?,
            parent_span_id: parent.unwrap_or(SpanId::INVALID),
            parent_span_is_remote: span.parent_is_remote,
            span_kind: match span.kind {
                spans::SpanKind::Server => SpanKind::Server,
                spans::SpanKind::Internal => SpanKind::Internal,
            },
            name: Cow::Owned(span.name),
            start_time: system_time(span.start.0),
            end_time: system_time(span.end.0),
            attributes: span.attributes.into_iter().map(attribute).collect(),
            dropped_attributes_count: 0,
            events: SpanEvents::default(),
            links,
            status: match span.error {
                Some(why) => Status::error(why),
                // The semantic conventions leave `Ok` to applications.
                None => Status::Unset,
            },
            instrumentation_scope: self.scope.clone(),
        })
    }
}

/// Parses a W3C `tracestate`, which may have spaces and empty members. Returns an empty state if it
/// is invalid.
fn parse_trace_state(text: &str) -> TraceState {
    let members = text.split(',').filter_map(|member| member.trim().split_once('='));
    TraceState::from_key_value(members).unwrap_or_default()
}

/// Returns the instrumentation scope of all data from Tenon.
pub(super) fn scope() -> InstrumentationScope {
    InstrumentationScope::builder("tenon").with_version(env!("CARGO_PKG_VERSION")).build()
}

pub(super) fn system_time(millis: i64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_millis(u64::try_from(millis).unwrap_or(0))
}
