//! Exports the log lines of a local run to an OpenTelemetry backend while the run is in progress.
//!
//! A separate thread reads the lines from the stored events. A slow backend therefore neither
//! delays the run nor fills the memory.

use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use tenon_engine::{Kind, RunId};
use tenon_history::{ReadResult, RunReader, StoredEvent};
use tenon_process::terminal;
use tenon_reporter::otlp::{Destination, ExportError, ExportProgress, LineExporter, Signal};
use tokio::sync::oneshot;

use super::open_store;
use super::otlp_traces::EXPORT_TIMEOUT;

/// The approximate amount of log output that one export request contains, in bytes.
const BATCH_BYTES: usize = 256 << 10;
/// The delay before polling for new log lines or retrying a failed export.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Exports the log lines of a run to an OpenTelemetry backend in the background.
pub struct LogExport {
    run: RunId,
    state: Arc<Mutex<ExportState>>,
    /// Completes when all log lines have been exported. If it is dropped, the export soon stops.
    done: oneshot::Receiver<()>,
}

/// How much of the log has been exported, and the latest error.
#[derive(Default)]
struct ExportState {
    taken: u64,
    why: String,
}

fn lock(state: &Mutex<ExportState>) -> MutexGuard<'_, ExportState> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Starts to export the log lines of a run to the OpenTelemetry backend at `address`.
///
/// Without an address, uses the environment variables of OpenTelemetry. Returns `None` if these do
/// not enable the export.
pub fn start_export(address: Option<&str>, reader: RunReader) -> Option<LogExport> {
    let run = reader.run();
    let state = Arc::<Mutex<ExportState>>::default();
    let (end, done) = oneshot::channel();
    match Destination::find(Signal::Logs, address) {
        Ok(None) => return None,
        Ok(Some(destination)) => {
            let told = Arc::clone(&state);
            thread::spawn(move || {
                if let Err(why) = export_lines(destination, reader, &told, &end) {
                    lock(&told).why = why;
                }
                // The receiver may already be dropped.
                let _ = end.send(());
            });
        }
        Err(error) => lock(&state).why = error.to_string(),
    }
    Some(LogExport { run, state, done })
}

fn export_lines(
    destination: Destination,
    mut reader: RunReader,
    state: &Mutex<ExportState>,
    end: &oneshot::Sender<()>,
) -> Result<(), String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| error.to_string())?;
    runtime.block_on(async {
        let exporter = LineExporter::new(destination).map_err(|error| error.to_string())?;
        let mut is_over = false;
        while !is_over && !end.is_closed() {
            let (mut output, mut bytes) = (Vec::new(), 0);
            while bytes < BATCH_BYTES {
                let patience = if output.is_empty() { POLL_INTERVAL } else { Duration::ZERO };
                match reader.next(patience).map_err(|error| error.to_string())? {
                    ReadResult::Event(event) if !event.chunk().is_empty() => {
                        bytes += event.chunk().len();
                        output.push(event);
                    }
                    ReadResult::Event(event) => is_over = is_end(&event),
                    ReadResult::Idle => break,
                    ReadResult::End => is_over = true,
                }
                if is_over {
                    break;
                }
            }
            let (mut sent, mut counted) = (ExportProgress::default(), 0);
            loop {
                let outcome = exporter.export(&output, &mut sent).await;
                record_progress(state, &mut sent, &mut counted, outcome.as_ref().err());
                if outcome.is_ok() || end.is_closed() {
                    break;
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    })
}

/// Records how many lines the OpenTelemetry backend has accepted, and the latest error.
fn record_progress(
    state: &Mutex<ExportState>,
    sent: &mut ExportProgress,
    counted: &mut u64,
    error: Option<&ExportError>,
) {
    let mut state = lock(state);
    state.taken += sent.taken - std::mem::replace(counted, sent.taken);
    let refused = sent.why.take().map(|why| why.to_string());
    if let Some(why) = error.map(ToString::to_string).or(refused) {
        state.why = why;
    }
}

fn is_end(event: &StoredEvent) -> bool {
    event.event().is_ok_and(|event| event.kind == Kind::RunEnd)
}

impl LogExport {
    /// Waits up to a few seconds for the remaining log lines to be exported after the run. Then
    /// reports how many were not exported, if any.
    pub async fn finish(self, state_dir: &Path) {
        let LogExport { run, state, done } = self;
        let is_done = tokio::time::timeout(EXPORT_TIMEOUT, done).await.is_ok();
        let ExportState { taken, mut why } = std::mem::take(&mut *lock(&state));
        if is_done && why.is_empty() {
            return;
        }
        if why.is_empty() {
            why = format!("the backend did not accept them within {} s", EXPORT_TIMEOUT.as_secs());
        }
        let printed = count_lines(state_dir, run).unwrap_or(taken);
        if printed > taken {
            let lost = printed - taken;
            terminal::note(&format!(
                "{lost} of {printed} log lines of run {run} were not exported: {why}; OTEL_LOGS_EXPORTER=none disables the export"
            ));
        }
    }
}

/// Returns the number of log lines that a run has written.
fn count_lines(state_dir: &Path, run: RunId) -> tenon_reporter::Result<u64> {
    let mut reader = open_store(state_dir).reader(run)?;
    let mut lines = 0;
    while let ReadResult::Event(event) = reader.next(Duration::ZERO)? {
        if !event.chunk().is_empty() {
            lines += event.numbers().unwrap_or(0);
        }
    }
    Ok(lines)
}
