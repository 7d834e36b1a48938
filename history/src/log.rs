//! Reads and writes the journal of a run. This is the only file of this crate that accesses the
//! journal.

use std::ops::ControlFlow;
use std::path::Path;

use tenon_journal::{Journal, Options, Reader};

use crate::{Error, Result, StoredEvent};

/// The name of the directory with the events, inside the directory of a run.
const EVENTS_DIRECTORY: &str = "events";

/// The journal of a run, opened for writing.
pub struct JournalWriter {
    run: String,
    journal: Journal,
}

impl JournalWriter {
    pub fn open(dir: &Path, run: &str) -> Result<JournalWriter> {
        let (journal, _) = Journal::open(dir.join(EVENTS_DIRECTORY), Options::default())
            .map_err(journal_error(run))?;
        Ok(JournalWriter { run: run.to_owned(), journal })
    }

    /// Adds a record to the buffer.
    pub fn append(&self, record: &[u8]) -> Result<()> {
        self.journal.append(&[record]).map(drop).map_err(journal_error(&self.run))
    }

    /// Writes the buffered records, so that they can be read. Returns the index of the last one.
    pub fn flush(&self) -> Result<u64> {
        self.journal.flush().map_err(journal_error(&self.run))?;
        Ok(self.journal.last_index())
    }

    /// Writes and syncs the buffered records. Returns the index of the last one.
    pub fn sync(&self) -> Result<u64> {
        self.journal.sync().map_err(journal_error(&self.run))
    }

    /// Returns the index of the last record, or 0 if there are no records.
    pub fn last_index(&self) -> u64 {
        self.journal.last_index()
    }
}

/// The journal of a run, opened for reading while it may still grow.
pub struct JournalReader {
    run: String,
    reader: Reader,
}

impl JournalReader {
    pub fn open(dir: &Path, run: &str) -> Result<JournalReader> {
        let reader = Reader::open(dir.join(EVENTS_DIRECTORY), 1).map_err(journal_error(run))?;
        Ok(JournalReader { run: run.to_owned(), reader })
    }

    /// Returns the index of the next record.
    pub fn position(&self) -> u64 {
        self.reader.position()
    }

    /// Returns the next record, or `None` if it was not written yet.
    pub fn next(&mut self) -> Result<Option<StoredEvent>> {
        let Some(record) = self.reader.next().map_err(journal_error(&self.run))? else {
            return Ok(None);
        };
        let index = record.index;
        StoredEvent::new(record.payload.to_vec()).map(Some).map_err(|detail| Error::Record {
            run: self.run.clone(),
            index,
            detail,
        })
    }
}

/// Calls `see` for each journal record, starting at index `from`. Stops when `see` returns `Break`
/// or the records run out.
pub fn visit(
    dir: &Path,
    run: &str,
    from: u64,
    see: &mut dyn FnMut(u64, &[u8]) -> ControlFlow<()>,
) -> Result<()> {
    let mut reader = Reader::open(dir.join(EVENTS_DIRECTORY), from).map_err(journal_error(run))?;
    while let Some(record) = reader.next().map_err(journal_error(run))? {
        if see(record.index, record.payload).is_break() {
            break;
        }
    }
    Ok(())
}

fn journal_error(run: &str) -> impl FnOnce(tenon_journal::Error) -> Error + use<> {
    let run = run.to_owned();
    move |source| Error::Journal { run, source }
}
