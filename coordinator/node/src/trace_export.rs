//! Export of OpenTelemetry spans. The stored position of the export is
//! [`tenon_replica::replica::Meta::traced`]. Spans that the backend rejects permanently are dropped,
//! because they would block all later spans.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use tenon_history::StoredEvent;
use tenon_replica::command::Command;
use tenon_replica::event_log::is_event;
use tenon_replica::wall_clock::now;
use tenon_reporter::otlp::{Rejection, SpanExporter};
use tenon_reporter::spans::{self, Span};
use tenon_sinks::{Outbox, Step};

use super::Handle;
use super::event_delivery::{EXPORT_BACKOFF, EventReceiver, StoredPosition};

/// An OpenTelemetry backend for traces.
struct TraceBackend<'a> {
    handle: &'a Handle,
    exporter: &'a SpanExporter,
    outbox: Outbox<Vec<Span>>,
    stored_position: StoredPosition,
}

impl Handle {
    /// Exports spans whenever this node is the leader, until the node stops.
    pub async fn export_traces(self, exporter: SpanExporter) {
        self.shared.sends_spans.store(true, Ordering::Relaxed);
        let begin = |next, stored_position| TraceBackend {
            handle: &self,
            exporter: &exporter,
            outbox: Outbox::new(next, EXPORT_BACKOFF),
            stored_position,
        };
        self.send_to_backend(|meta| meta.traced, begin).await;
    }
}

impl EventReceiver for TraceBackend<'_> {
    fn step(&mut self, visible: u64) -> Option<Step> {
        Some(self.outbox.step(now(), visible))
    }

    fn skip_deleted_records(&mut self, first: u64) {
        let lost = self.outbox.skip_to(first);
        self.handle.metrics().spans_lost.add(lost, &[]);
    }

    async fn add_records(
        &mut self,
        records: Vec<(u64, Arc<[u8]>)>,
        next: u64,
    ) -> Result<(), String> {
        let spans: Vec<Span> =
            records.iter().flat_map(|(_, record)| find_ended_spans(record)).collect();
        self.outbox.fill(next, (!spans.is_empty()).then_some((spans, next)));
        Ok(())
    }

    fn failed(&mut self, why: String) {
        self.handle.metrics().span_failures.add(1, &[]);
        tracing::warn!(%why, "cannot export spans; will retry");
        self.outbox.failed(now(), 0);
    }

    async fn send(&mut self) {
        let spans = self.outbox.next().cloned().unwrap_or_default();
        let (count, metrics) = (spans.len() as u64, self.handle.metrics());
        match self.exporter.export(spans).await {
            Ok(None) => metrics.spans.add(count, &[]),
            Ok(Some(Rejection { count: lost, error })) => {
                metrics.spans.add(count.saturating_sub(lost), &[]);
                metrics.spans_lost.add(lost, &[]);
                tracing::warn!(%error, "the tracing backend rejected {lost} spans, which are lost");
            }
            Err(error) => return self.failed(error.to_string()),
        }
        self.outbox.remove_sent();
    }

    async fn save_position(&mut self) {
        let create_command = |time, next| Command::Traced { time, next };
        self.stored_position.save_position(self.handle, self.outbox.done(), create_command).await;
    }
}

/// Returns the trace spans completed by the event in `record`. To save time, an event is only
/// parsed if its kind can end a span.
fn find_ended_spans(record: &[u8]) -> Vec<Span> {
    let is_end = |record: &[u8]| {
        let head = &record[..record.len().min(40)];
        ["-end\"", "-retry\"", "-lost\"", "-skip\""]
            .iter()
            .any(|end| head.windows(end.len()).any(|window| window == end.as_bytes()))
    };
    if !is_event(record) || !is_end(record) {
        return Vec::new();
    }
    let event = StoredEvent::new(record.to_vec()).and_then(|stored| stored.event());
    event.map(|event| spans::spans_of_event(&event)).unwrap_or_default()
}
