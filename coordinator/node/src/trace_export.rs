//! Export of OpenTelemetry spans. The stored position of the export is
//! [`tenon_replica::replica::Meta::traced`]. Spans that the backend rejects permanently are dropped,
//! because they would block all later spans.

pub(crate) mod span_source;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use tenon_replica::command::Command;
use tenon_replica::wall_clock::now;
use tenon_reporter::otlp::{Rejection, SpanExporter};
use tenon_reporter::spans::{self, Span};
use tenon_sinks::{Outbox, Step};

use self::span_source::SpanSource;
use super::Handle;
use super::event_delivery::{EXPORT_BACKOFF, EventReceiver, StoredPosition};

/// An OpenTelemetry backend for traces.
struct TraceBackend<'a> {
    handle: &'a Handle,
    exporter: &'a SpanExporter,
    source: SpanSource,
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
            source: SpanSource::default(),
            outbox: Outbox::new(next, EXPORT_BACKOFF),
            stored_position,
        };
        self.send_to_backend(|meta| meta.traced, begin).await;
    }
}

impl Drop for TraceBackend<'_> {
    /// Resets the backlog, which the next leader reports.
    fn drop(&mut self) {
        self.handle.metrics().span_backlog.record(0, &[]);
    }
}

impl EventReceiver for TraceBackend<'_> {
    fn step(&mut self, visible: u64) -> Option<Step> {
        let backlog = (visible + 1).saturating_sub(self.outbox.done());
        self.handle.metrics().span_backlog.record(backlog, &[]);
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
        let spans = self.source.spans(self.handle, records).await;
        let batches = spans::batches(spans.map_err(|error| error.to_string())?);
        // The position only advances when the outbox is empty, after the last batch.
        let done = self.outbox.done();
        self.outbox.fill(next, batches.into_iter().map(|batch| (batch, done)));
        Ok(())
    }

    fn failed(&mut self, why: String) {
        self.handle.metrics().span_failures.add(1, &[]);
        self.handle.metrics().conventions.count_coordinator_error("span-export");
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
