//! Sends the output lines of steps and sidecars as log records. Each record refers to the span of
//! its step.
//!
//! The compressed output is decompressed only while it is sent, because a step can print millions
//! of lines.

use std::sync::Arc;

use opentelemetry::logs::{AnyValue, LogRecord as _, Logger as _, LoggerProvider as _};
use opentelemetry::{InstrumentationScope, Key, SpanId, StringValue, TraceFlags, TraceId};
use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceRequest;
use opentelemetry_proto::transform::common::tonic::ResourceAttributesWithSchema;
use opentelemetry_proto::transform::logs::tonic::group_logs_by_resource_and_scope;
use opentelemetry_sdk::logs::{LogBatch, SdkLogRecord, SdkLogger, SdkLoggerProvider};
use tenon_engine::{Event, Kind};
use tenon_history::StoredEvent;
use tenon_journal::output::{self, Line, Stream};

use super::resource::tenon_resource;
use super::spans::{scope, system_time};
use super::{Client, Destination, ExportError};

/// Maximum number of output lines per export request. The size of their text is limited too,
/// because collectors accept at most 4 MiB including attributes.
const MAX_BATCH_LINES: usize = 1_000;
const MAX_BATCH_BYTES: usize = 1 << 20;

/// Sends output lines to a backend.
#[derive(Debug)]
pub struct LineExporter {
    client: Client,
    resource: ResourceAttributesWithSchema,
    /// An OpenTelemetry logger that serves only as a factory for log records.
    logger: SdkLogger,
    scope: InstrumentationScope,
}

/// Shows how many output lines were already sent to a backend.
#[derive(Debug, Default)]
pub struct ExportProgress {
    /// The number of lines that the backend has accepted.
    pub taken: u64,
    /// The number of lines that the backend has permanently rejected.
    pub refused: u64,
    /// The reason why lines were rejected.
    pub why: Option<ExportError>,
}

/// The data that all lines of an event have in common.
struct EventContext {
    trace: Option<(TraceId, SpanId, TraceFlags)>,
    attributes: Vec<(Key, AnyValue)>,
}

impl LineExporter {
    /// Creates an exporter, which connects when it first sends data. Must be called within a Tokio
    /// runtime.
    pub fn new(destination: Destination) -> Result<LineExporter, ExportError> {
        let client = Client::new(destination)?;
        let resource = ResourceAttributesWithSchema::from(&tenon_resource());
        let logger = SdkLoggerProvider::builder().build().logger("tenon");
        Ok(LineExporter { client, resource, logger, scope: scope() })
    }

    /// Exports the output lines of the given events and waits until the backend accepts them.
    ///
    /// `sent` tracks the progress, so lines that were already exported are skipped. To retry after
    /// an error, pass the same events and `sent` again.
    pub async fn export(
        &self,
        events: &[StoredEvent],
        sent: &mut ExportProgress,
    ) -> Result<(), ExportError> {
        let mut done = sent.taken + sent.refused;
        let (mut batch, mut bytes) = (Vec::new(), 0);
        for stored in events.iter().filter(|stored| !stored.chunk().is_empty()) {
            // Damaged events are skipped. They are reported by the code that reads the history.
            let (Ok(event), Ok(chunk)) = (stored.event(), output::unpack(stored.chunk())) else {
                continue;
            };
            let frame = EventContext::of(&event);
            for (seq, line) in (event.seq..).zip(chunk.lines()) {
                if done > 0 {
                    done -= 1;
                    continue;
                }
                batch.push(self.record(&frame, seq, &line));
                bytes += line.text.len();
                if batch.len() >= MAX_BATCH_LINES || bytes >= MAX_BATCH_BYTES {
                    self.send(&mut batch, sent).await?;
                    bytes = 0;
                }
            }
        }
        self.send(&mut batch, sent).await
    }

    async fn send(
        &self,
        batch: &mut Vec<SdkLogRecord>,
        sent: &mut ExportProgress,
    ) -> Result<(), ExportError> {
        if batch.is_empty() {
            return Ok(());
        }
        let records: Vec<_> = batch.iter().map(|record| (record, &self.scope)).collect();
        let count = records.len() as u64;
        let resource_logs =
            group_logs_by_resource_and_scope(&LogBatch::new(&records), &self.resource);
        let request = ExportLogsServiceRequest { resource_logs };
        let rejection = self.client.export(&request, count).await?;
        let refused = rejection.as_ref().map_or(0, |rejection| rejection.count);
        sent.taken += count - refused;
        sent.refused += refused;
        if let Some(rejection) = rejection {
            sent.why = Some(rejection.error);
        }
        batch.clear();
        Ok(())
    }

    fn record(&self, frame: &EventContext, seq: u64, line: &Line<'_>) -> SdkLogRecord {
        let mut record = self.logger.create_log_record();
        let time = system_time(line.time_ms);
        record.set_timestamp(time);
        // The exporter requires this time. The agent read the line at the same time.
        record.set_observed_timestamp(time);
        record.set_body(AnyValue::from(line.text.to_owned()));
        if let Some((trace, span, flags)) = frame.trace {
            record.set_trace_context(trace, span, Some(flags));
        }
        record.add_attributes(frame.attributes.iter().cloned());
        let stream = match line.stream {
            Stream::Stdout => "stdout",
            Stream::Stderr => "stderr",
        };
        record.add_attribute("log.iostream", stream);
        record.add_attribute("tenon.seq", seq.cast_signed());
        if line.partial {
            record.add_attribute("tenon.partial", true);
        }
        record
    }
}

impl EventContext {
    fn of(event: &Event) -> EventContext {
        let mut attributes = Vec::new();
        let mut text = |name: &'static str, value: Option<&str>| {
            // All lines share this text.
            let value = value.map(|value| AnyValue::String(StringValue::from(Arc::from(value))));
            attributes.extend(value.map(|value| (Key::from_static_str(name), value)));
        };
        text("cicd.pipeline.name", event.pipeline_name());
        text("cicd.pipeline.run.id", event.run_id.map(|run| run.to_string()).as_deref());
        text("cicd.pipeline.task.name", event.task.as_deref());
        text("cicd.pipeline.task.run.id", event.task_run.as_deref());
        text("cicd.worker.id", event.agent.as_deref());
        text("cicd.worker.name", event.agent.as_deref());
        text("tenon.namespace", event.namespace.as_deref());
        text("tenon.pipeline_run", event.pipeline_run.as_deref());
        let container = if event.kind == Kind::SidecarLog { "tenon.sidecar" } else { "tenon.step" };
        text(container, event.step.as_deref());
        let numbers = [("tenon.attempt", event.attempt), ("tenon.placement", event.placement)];
        for (name, number) in numbers {
            let number = number.map(|number| (Key::from_static_str(name), AnyValue::from(number)));
            attributes.extend(number);
        }
        let ids = event.trace_id.as_deref().zip(event.span_id.as_deref());
        let trace = ids.and_then(|(trace, span)| {
            let flags = match event.trace_flags {
                None => TraceFlags::SAMPLED,
                Some(_) => TraceFlags::default(),
            };
            Some((TraceId::from_hex(trace).ok()?, SpanId::from_hex(span).ok()?, flags))
        });
        EventContext { trace, attributes }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::fixture::{chunk, event, run_id, stored};
    use crate::otlp::Signal;
    use crate::otlp::destination::Protocol;

    #[test]
    fn log_record_refers_to_the_span_of_its_step() {
        let destination = Destination {
            signal: Signal::Logs,
            url: "http://127.0.0.1:1/v1/logs".to_owned(),
            protocol: Protocol::Http,
            timeout: Duration::from_secs(1),
        };
        let exporter = LineExporter::new(destination).unwrap();
        let mut printed = event(Kind::StepLog, 9);
        (printed.step, printed.agent) = (Some("s".to_owned()), Some("a".to_owned()));
        printed.trace_id = Some(run_id().trace_id());
        printed.span_id = Some(run_id().span_id());
        printed.output = Some(chunk(&[(1_500, Stream::Stderr, true, "***")]));
        let printed = stored(&printed);
        let lines = output::unpack(printed.chunk()).unwrap();
        let frame = EventContext::of(&printed.event().unwrap());
        let record = exporter.record(&frame, 9, &lines.lines().next().unwrap());

        assert_eq!(record.body(), Some(&AnyValue::from("***")));
        assert_eq!(record.timestamp(), Some(std::time::UNIX_EPOCH + Duration::from_millis(1_500)));
        let context = record.trace_context().unwrap();
        assert_eq!(context.trace_id.to_string(), run_id().trace_id());
        assert_eq!(context.span_id.to_string(), run_id().span_id());
        let text = |value: &AnyValue| match value {
            AnyValue::String(text) => text.as_str().to_owned(),
            AnyValue::Int(number) => number.to_string(),
            other => format!("{other:?}"),
        };
        let attributes =
            record.attributes_iter().map(|(key, value)| format!("{key}={}", text(value)));
        let run = format!("cicd.pipeline.run.id={}", run_id());
        assert_eq!(
            attributes.collect::<Vec<_>>(),
            [
                "cicd.pipeline.name=p",
                &run,
                "cicd.pipeline.task.name=t",
                "cicd.pipeline.task.run.id=p-run-t",
                "cicd.worker.id=a",
                "cicd.worker.name=a",
                "tenon.namespace=default",
                "tenon.pipeline_run=p-run",
                "tenon.step=s",
                "tenon.attempt=1",
                "log.iostream=stderr",
                "tenon.seq=9",
                "tenon.partial=Boolean(true)",
            ]
        );
    }
}
