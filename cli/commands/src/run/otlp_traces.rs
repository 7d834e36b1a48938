//! Exports the trace of a local run to an OpenTelemetry backend after the run has ended.

use std::path::Path;
use std::time::Duration;

use tenon_engine::RunId;
use tenon_history::ReadResult;
use tenon_process::terminal;
use tenon_query::lines::ends_failed_step;
use tenon_reporter::otlp::{Destination, Rejection, Signal, SpanExporter};
use tenon_reporter::spans::{RunTrace, Span};

use super::open_store;
use crate::run_source::LocalLogs;

/// The maximum time that an export to an OpenTelemetry backend delays the end of `tenon run`.
pub const EXPORT_TIMEOUT: Duration = Duration::from_secs(5);
/// The number of spans in one export request. It is small, because some backends discard the whole
/// request if they reject one span.
const SPANS_PER_REQUEST: usize = 64;

/// Exports the trace of a run to the OpenTelemetry backend at `address`. Without an address, uses
/// the environment variables of OpenTelemetry. If the export fails, only prints a note.
pub async fn export_trace(address: Option<&str>, state_dir: &Path, run: RunId) {
    let (mut total, mut accepted, mut first_error) = (0, 0, None);
    let sent = async {
        let destination = Destination::find(Signal::Traces, address);
        let destination = destination.map_err(|error| error.to_string())?;
        let Some(destination) = destination else { return Ok(()) };
        let exporter = SpanExporter::new(destination).map_err(|error| error.to_string())?;
        let spans = create_spans(state_dir, run).map_err(|error| error.to_string())?;
        total = spans.len() as u64;
        for batch in spans.chunks(SPANS_PER_REQUEST) {
            let count = batch.len() as u64;
            let outcome = exporter.export(batch.to_vec()).await;
            let rejection = outcome.unwrap_or_else(|error| Some(Rejection { count, error }));
            accepted += count - rejection.as_ref().map_or(0, |rejection| rejection.count);
            first_error = first_error.take().or(rejection.map(|rejection| rejection.to_string()));
        }
        Ok(())
    };
    let sent = tokio::time::timeout(EXPORT_TIMEOUT, sent).await.unwrap_or_else(|_| {
        Err(format!("the backend did not accept it within {} s", EXPORT_TIMEOUT.as_secs()))
    });
    let Some(why) = first_error.or(sent.err()) else { return };
    let lost = match total - accepted {
        0 => String::new(),
        lost => format!("; {lost} of {total} spans are lost"),
    };
    terminal::note(&format!("the trace of run {run} is incomplete: {why}{lost}"));
}

fn create_spans(state_dir: &Path, run: RunId) -> tenon_reporter::Result<Vec<Span>> {
    let (store, logs) = (open_store(state_dir), LocalLogs::default());
    let mut reader = store.reader(run)?;
    let mut trace = RunTrace::new(None);
    let mut all = Vec::new();
    while let ReadResult::Event(stored) = reader.next(Duration::ZERO)? {
        if let Ok(mut event) = stored.event() {
            if ends_failed_step(&event) {
                // The span is still useful if the log is unreadable.
                let _ = logs.add_error_line(&store, run, &mut event);
            }
            all.extend(trace.add(&event));
        }
    }
    Ok(all)
}
