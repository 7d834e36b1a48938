//! Reads the events of a run in order, and waits for new ones while the run is in progress. Live
//! output and the replay of old runs use the same code.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tenon_engine::{Event, RunId};
use tenon_journal::{DirectoryWatch, output};

use crate::log::JournalReader;
use crate::signal::{WriterSignal, WriterState};
use crate::{Error, Result, record, store};

/// A stored event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredEvent {
    record: Vec<u8>,
    header: usize,
}

impl StoredEvent {
    /// Creates an event from a stored record. Returns a description of the problem if the record is
    /// invalid.
    pub fn new(record: Vec<u8>) -> Result<StoredEvent, String> {
        let header = record::decode(&record)?.0.len();
        Ok(StoredEvent { record, header })
    }

    /// Returns the event as a line of JSON, without the newline. For step output, the JSON has only
    /// the keys shared by all output lines, so `stream` and `line` are missing.
    pub fn header(&self) -> &[u8] {
        &self.record[4..4 + self.header]
    }

    /// Returns the compressed lines of step output. Empty for all other events.
    pub fn chunk(&self) -> &[u8] {
        &self.record[4 + self.header..]
    }

    /// Parses the event, without its compressed lines.
    pub fn event(&self) -> Result<Event, String> {
        serde_json::from_slice(self.header()).map_err(|error| error.to_string())
    }

    /// Returns how many sequence numbers (`seq` and `runSeq`) the event takes up. Step output takes
    /// one per line, and every other event takes exactly one.
    pub fn numbers(&self) -> Result<u64, String> {
        if self.chunk().is_empty() {
            return Ok(1);
        }
        let chunk = output::unpack(self.chunk()).map_err(|error| error.to_string())?;
        Ok(chunk.len().max(1) as u64)
    }
}

/// The result of waiting for the next event of a run.
#[derive(Debug)]
pub enum ReadResult {
    /// The next event.
    Event(StoredEvent),
    /// There was no new event before the timeout, but the run is still in progress.
    Idle,
    /// All events have been read, and no process is writing to the run any more.
    End,
}

/// Reads the events of a run in order.
pub struct RunReader {
    dir: PathBuf,
    run: RunId,
    tail: JournalReader,
    source: Source,
}

enum Source {
    /// This process is writing the run's events.
    Here { signal: Arc<WriterSignal>, seen: WriterState },
    /// Another process is writing the run's events, or no process is.
    Elsewhere { watch: Option<DirectoryWatch>, live: bool },
}

impl RunReader {
    pub(crate) fn open(dir: PathBuf, run: RunId) -> Result<RunReader> {
        if !dir.is_dir() {
            return Err(Error::NotFound(run.to_string()));
        }
        let source = match WriterSignal::find(&dir) {
            Some(signal) => Source::Here { seen: signal.state(), signal },
            None => {
                let live = store::is_being_written(&dir);
                // The kernel closes the lock file when the writer ends for any reason. If the kernel
                // allows no more watches, the reader polls.
                let watch = || DirectoryWatch::new(&dir.join("events"))?.and_closed_files(&dir);
                let watch = if live { watch().ok() } else { None };
                Source::Elsewhere { watch, live }
            }
        };
        Ok(RunReader { tail: JournalReader::open(&dir, &run.to_string())?, dir, run, source })
    }

    /// Returns the ID of the run.
    pub fn run(&self) -> RunId {
        self.run
    }

    /// Returns the next event. While the run is in progress, waits for it up to `timeout`.
    pub fn next(&mut self, timeout: Duration) -> Result<ReadResult> {
        // The writer is checked before the journal is read. Otherwise, its last events could be
        // missed.
        let over = self.is_over();
        if let Some(stored) = self.next_visible()? {
            return Ok(ReadResult::Event(stored));
        }
        if over {
            return Ok(ReadResult::End);
        }
        if timeout.is_zero() {
            return Ok(ReadResult::Idle);
        }
        match &mut self.source {
            Source::Here { signal, seen } => *seen = signal.wait(*seen, timeout),
            Source::Elsewhere { watch, live } => {
                match watch {
                    Some(watch) => _ = watch.wait(timeout),
                    None => std::thread::park_timeout(timeout),
                }
                *live = store::is_being_written(&self.dir);
            }
        }
        match self.next_visible()? {
            Some(stored) => Ok(ReadResult::Event(stored)),
            None => Ok(ReadResult::Idle),
        }
    }

    /// Returns the next event, or `None` if the writer has not made it visible to readers yet.
    fn next_visible(&mut self) -> Result<Option<StoredEvent>> {
        match &self.source {
            Source::Here { signal, .. } => {
                let WriterState { visible, closed } = signal.state();
                // After the writer has ended, unsynced events are visible too, as for readers in
                // other processes.
                if !closed && self.tail.position() > visible {
                    return Ok(None);
                }
            }
            Source::Elsewhere { .. } => {}
        }
        self.tail.next()
    }

    fn is_over(&self) -> bool {
        match &self.source {
            Source::Here { signal, .. } => signal.state().closed,
            Source::Elsewhere { live, .. } => !live,
        }
    }
}
