//! Export of step output as OpenTelemetry log records. The stored position of the export is
//! [`tenon_replica::replica::Meta::logged`].
//!
//! The event log does not keep records for this export. Lines that are deleted before they are
//! sent, or that the backend rejects, are counted as lost.

use std::collections::BTreeSet;
use std::sync::Arc;

use tenon_history::StoredEvent;
use tenon_replica::command::Command;
use tenon_replica::event_log::is_event;
use tenon_replica::wall_clock::now;
use tenon_reporter::otlp::{ExportProgress, LineExporter};
use tenon_sinks::{Outbox, Step};

use super::Handle;
use super::event_delivery::{EXPORT_BACKOFF, EventReceiver, StoredPosition};

/// An OpenTelemetry backend for log records.
struct LogBackend<'a> {
    handle: &'a Handle,
    exporter: &'a LineExporter,
    /// The events with step output that still have to be sent, in their stored format.
    outbox: Outbox<Vec<StoredEvent>>,
    /// How much of the current message has been sent. One message can take several requests.
    sent: ExportProgress,
    /// Whether the backend rejected the last log lines. A warning is only logged for the first of
    /// several consecutive rejections.
    refuses: bool,
    stored_position: StoredPosition,
}

impl Handle {
    /// Exports step output whenever this node is the leader, until the node stops.
    pub async fn export_logs(self, exporter: LineExporter) {
        let begin = |next, stored_position| LogBackend {
            handle: &self,
            exporter: &exporter,
            outbox: Outbox::new(next, EXPORT_BACKOFF),
            sent: ExportProgress::default(),
            refuses: false,
            stored_position,
        };
        self.send_to_backend(|meta| meta.logged, begin).await;
    }
}

impl LogBackend<'_> {
    /// Returns whether the next message contains output of a run that was removed after the message
    /// was created, for example while the backend was down.
    fn has_removed_output(&self) -> bool {
        let Some(member) = self.handle.member() else { return false };
        let events = self.outbox.next().into_iter().flatten();
        let runs: BTreeSet<_> = events.filter_map(|stored| stored.event().ok()?.run_id).collect();
        runs.into_iter().any(|run| member.index.contains(run).is_ok_and(|exists| !exists))
    }
}

impl Drop for LogBackend<'_> {
    /// Resets the backlog, which the next leader reports.
    fn drop(&mut self) {
        self.handle.metrics().line_backlog.record(0, &[]);
    }
}

impl EventReceiver for LogBackend<'_> {
    fn step(&mut self, visible: u64) -> Option<Step> {
        let backlog = (visible + 1).saturating_sub(self.outbox.done());
        self.handle.metrics().line_backlog.record(backlog, &[]);
        Some(self.outbox.step(now(), visible))
    }

    fn skip_deleted_records(&mut self, first: u64) {
        let lost = self.outbox.skip_to(first);
        self.handle.metrics().lines_lost.add(lost, &[]);
    }

    async fn add_records(
        &mut self,
        records: Vec<(u64, Arc<[u8]>)>,
        next: u64,
    ) -> Result<(), String> {
        let events = records.iter().filter(|(_, record)| is_event(record));
        let events = events.filter_map(|(_, record)| StoredEvent::new(record.to_vec()).ok());
        let output: Vec<StoredEvent> = events.filter(|event| !event.chunk().is_empty()).collect();
        self.outbox.fill(next, (!output.is_empty()).then_some((output, next)));
        Ok(())
    }

    fn failed(&mut self, why: String) {
        self.handle.metrics().line_failures.add(1, &[]);
        self.handle.metrics().conventions.count_coordinator_error("line-export");
        tracing::warn!(%why, "cannot export step output; will retry");
        self.outbox.failed(now(), 0);
    }

    async fn send(&mut self) {
        if self.has_removed_output() {
            // The message is read again, without this output.
            self.outbox.read_again();
            self.sent = ExportProgress::default();
            return;
        }
        let (taken, refused) = (self.sent.taken, self.sent.refused);
        let output = self.outbox.next().map(Vec::as_slice).unwrap_or_default();
        let outcome = self.exporter.export(output, &mut self.sent).await;
        let (taken, refused) = (self.sent.taken - taken, self.sent.refused - refused);
        self.handle.metrics().lines.add(taken, &[]);
        self.handle.metrics().lines_lost.add(refused, &[]);
        match self.sent.why.take() {
            // A backend that only accepts traces would otherwise cause a warning for each message.
            Some(error) if !self.refuses => {
                tracing::warn!(%error, "the backend rejected {refused} lines of step output, which are lost; further rejections are not logged");
            }
            _ => {}
        }
        self.refuses = refused > 0 || self.refuses && taken == 0;
        match outcome {
            Ok(()) => {
                self.sent = ExportProgress::default();
                self.outbox.remove_sent();
            }
            Err(error) => self.failed(error.to_string()),
        }
    }

    async fn save_position(&mut self) {
        let create_command = |time, next| Command::Logged { time, next };
        self.stored_position.save_position(self.handle, self.outbox.done(), create_command).await;
    }
}
