//! Writes the events and the summary of a run.
//!
//! Events become visible to readers only after they were synced by [`RunWriter::sync`]. If the
//! writer is dropped without a `run-end` event, the run has the status `interrupted`.

use std::fs::{self, File, TryLockError};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tenon_engine::Event;

use crate::log::{JournalReader, JournalWriter};
use crate::signal::WriterSignal;
use crate::store::write_atomically;
use crate::{Error, Result, RunStatus, Summary, record};

/// Writes the events of a run. There is only one writer for each run.
pub struct RunWriter {
    dir: PathBuf,
    log: JournalWriter,
    summary: Summary,
    signal: Arc<WriterSignal>,
    run_seq: u64,
    _lock: File,
}

impl RunWriter {
    pub(crate) fn create(dir: PathBuf, summary: Summary) -> Result<RunWriter> {
        fs::create_dir_all(&dir).map_err(Error::io("create", &dir))?;
        let lock = lock(&dir, &summary)?;
        let log = JournalWriter::open(&dir, &summary.id.to_string())?;
        let writer = RunWriter {
            signal: WriterSignal::register(&dir),
            dir,
            log,
            summary,
            run_seq: 0,
            _lock: lock,
        };
        writer.write_summary()?;
        Ok(writer)
    }

    pub(crate) fn resume(dir: PathBuf, mut summary: Summary) -> Result<RunWriter> {
        let lock = lock(&dir, &summary)?;
        let log = JournalWriter::open(&dir, &summary.id.to_string())?;
        if summary.status == RunStatus::Interrupted {
            summary.status = RunStatus::Running;
        }
        let (summary, run_seq) = summarize_events(&dir, summary)?;
        let signal = WriterSignal::register(&dir);
        signal.advance(log.last_index());
        Ok(RunWriter { signal, dir, log, summary, run_seq, _lock: lock })
    }

    /// Appends events in order. Call [`RunWriter::sync`] to make them durable and visible to
    /// readers.
    pub fn append<'a>(&mut self, events: impl IntoIterator<Item = &'a Event>) -> Result<()> {
        for event in events {
            let lines = event.output.as_ref().map_or(1, |output| u64::from(output.lines.max(1)));
            self.run_seq = event.run_seq.unwrap_or_default() + lines - 1;
            self.summary.observe(event);
            self.summary.last_seq = event.seq + lines - 1;
            self.log.append(&record::encode(event))?;
        }
        Ok(())
    }

    /// Syncs all appended events and makes them visible to readers.
    pub fn sync(&mut self) -> Result<()> {
        let visible = self.log.sync()?;
        self.signal.advance(visible);
        Ok(())
    }

    /// Makes all appended events visible to readers without syncing them to disk. Use this only if
    /// the same data is also stored elsewhere.
    pub fn flush(&mut self) -> Result<()> {
        let visible = self.log.flush()?;
        self.signal.advance(visible);
        Ok(())
    }

    /// Returns the per-run sequence number (`runSeq`) of the last appended event, or 0 if there is
    /// none. After [`crate::Store::resume`], numbering must continue from this value.
    pub fn last_run_seq(&self) -> u64 {
        self.run_seq
    }

    /// Returns the sequence number (`seq`) of the last appended event, or 0 if there is none.
    pub fn last_seq(&self) -> u64 {
        self.summary.last_seq
    }

    /// Returns the summary of all events that were appended so far.
    pub fn summary(&self) -> &Summary {
        &self.summary
    }

    /// Returns the directory of the run, for additional files.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Finishes the run by syncing all events and storing the final objects and the summary.
    ///
    /// `objects_yaml` contains YAML documents, starting with the run object. `exit_code` overrides
    /// the exit code derived from the status. For example, a run that Tekton rejects exits with 4
    /// instead of 5.
    pub fn finish(mut self, objects_yaml: &str, exit_code: Option<i32>) -> Result<Summary> {
        if exit_code.is_some() {
            self.summary.exit_code = exit_code;
        }
        write_atomically(&self.dir.join("objects.yaml"), objects_yaml.as_bytes())?;
        self.write_summary()?;
        self.sync()?;
        Ok(self.summary.clone())
    }

    fn write_summary(&self) -> Result<()> {
        let text = serde_json::to_vec_pretty(&self.summary)
            .expect("a summary can always be written as JSON, because all of its keys are strings");
        write_atomically(&self.dir.join("run.json"), &text)
    }
}

impl Drop for RunWriter {
    fn drop(&mut self) {
        self.signal.close();
    }
}

/// Rebuilds the summary of a run by replaying its events, because `run.json` is only written when
/// the run starts and ends. Also returns the last per-run sequence number (`runSeq`).
pub(crate) fn summarize_events(dir: &Path, summary: Summary) -> Result<(Summary, u64)> {
    let run = summary.id.to_string();
    let mut summary = Summary {
        tasks: crate::TaskCounts::default(),
        usage: None,
        agent_ms: None,
        claim_wait_ms: 0,
        last_seq: 0,
        ..summary
    };
    let mut tail = JournalReader::open(dir, &run)?;
    let mut run_seq = 0;
    let mut last = None;
    let mut index = 0;
    let damaged = |index, detail| Error::Record { run: run.clone(), index, detail };
    while let Some(stored) = tail.next()? {
        let event = stored.event().map_err(|detail| damaged(index, detail))?;
        summary.observe(&event);
        summary.last_seq = event.seq;
        run_seq = event.run_seq.unwrap_or_default();
        last = Some(stored);
        index += 1;
    }
    if let Some(last) = last {
        let more = last.numbers().map_err(|detail| damaged(index - 1, detail))? - 1;
        run_seq += more;
        summary.last_seq += more;
    }
    Ok((summary, run_seq))
}

/// Creates and acquires the lock file that marks the run as in progress.
fn lock(dir: &Path, summary: &Summary) -> Result<File> {
    let path = dir.join("lock");
    // The file is not truncated yet, because it may belong to another process.
    let mut open = File::options();
    let mut file = open
        .write(true)
        .create(true)
        .truncate(false)
        .open(&path)
        .map_err(Error::io("create", &path))?;
    match file.try_lock() {
        Ok(()) => {
            let write = file.set_len(0).and_then(|()| writeln!(file, "{}", std::process::id()));
            write.map_err(Error::io("write", &path))?;
            Ok(file)
        }
        Err(TryLockError::WouldBlock) => Err(Error::Busy(summary.id.to_string())),
        Err(TryLockError::Error(source)) => Err(Error::io("lock", &path)(source)),
    }
}
