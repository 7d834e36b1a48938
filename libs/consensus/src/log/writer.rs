//! Writes the Raft log to a journal on the disk. All functions can block because of the disk, so
//! they run in a separate thread.
//!
//! Each write consists of a reset, entries and a hard state, in this order. After an incomplete
//! write, the commit index can therefore never refer to entries that are missing or should have
//! been replaced.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use raft::eraftpb::HardState;
use tenon_journal::bugs::{self, Bug};
use tenon_journal::disk::{self, Disk};
use tenon_journal::{Journal, Options};

use super::record;
use super::recover::{LogReplay, RecoveredLog};
use super::view::{LogState, LogView};
use crate::{ConfState, Error, Position, Write};

/// The options for storing a Raft log.
#[derive(Clone, Debug)]
pub struct LogOptions {
    /// Size in bytes of each segment file of the log. Old entries are only deleted in whole
    /// segments.
    pub segment_bytes: u64,
    /// Number of bytes to preallocate in the log file by writing zeros, or 0 to disable this. See
    /// [`Options::prepare_bytes`].
    pub prepare_bytes: u64,
    /// Maximum size in bytes of the latest entries that are kept in memory.
    pub memory_bytes: usize,
    /// The file system that contains the log.
    pub disk: Arc<dyn Disk>,
}

impl Default for LogOptions {
    fn default() -> Self {
        LogOptions {
            segment_bytes: 16 << 20,
            prepare_bytes: 0,
            memory_bytes: 32 << 20,
            disk: disk::real(),
        }
    }
}

/// A token that authorizes deleting log entries from disk, up to a given position. Get it from
/// `Core::compact` and pass it to [`LogWriter::compact`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Compaction {
    /// The position of the last entry that can be deleted.
    pub up_to: Position,
}

/// The result of [`LogWriter::repair`], which repairs a damaged Raft log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RepairResult {
    /// No repair was needed. The log either contains the last applied entry or begins directly
    /// after it.
    NotNeeded,
    /// The log was reset and now continues after the last applied entry. It had fallen behind the
    /// stored state, because the node crashed while installing a snapshot.
    LogReset,
}

/// Writes the Raft log in a directory. Each directory must have only one writer.
pub struct LogWriter {
    dir: PathBuf,
    journal: Journal,
    view: LogView,
    /// The latest term, vote and commit index (Raft's hard state) that were written.
    hard_state: HardState,
    /// The sequence number of the latest write passed to this writer.
    number: u64,
}

impl LogWriter {
    /// Creates the log of a new group with the given membership, and returns the position of an
    /// imaginary first entry. Call this function on all initial members with the same membership.
    /// The owner must store the returned position as applied, together with the membership.
    ///
    /// Nodes that join the group later do not call this function. They open an empty directory
    /// instead.
    ///
    /// # Errors
    /// Returns [`Error::Exists`] if the directory already contains a log, and [`Error::Invalid`] if
    /// the membership is invalid.
    pub fn bootstrap(
        dir: &Path,
        options: LogOptions,
        members: &ConfState,
    ) -> Result<Position, Error> {
        if let Some(problem) = members.find_problem() {
            return Err(Error::Invalid(format!("invalid initial membership: {problem}")));
        }
        let (mut writer, _, recovered) = LogWriter::open(dir, options)?;
        let first = Position { index: 1, term: 1 };
        // After a crash, an earlier call may have created an empty log. In this case, the call is
        // repeated.
        let begun = recovered.first == 2
            && recovered.last == 1
            && recovered.term == 1
            && recovered.vote.is_none();
        if !begun && !recovered.is_empty() {
            return Err(Error::Exists { dir: dir.to_owned() });
        }
        writer.reset_log(first)?;
        Ok(first)
    }

    /// Opens the log in a directory, or creates an empty one.
    ///
    /// # Errors
    /// Returns the errors of the journal, and [`Error::Damaged`] if its records are not a valid
    /// log.
    pub fn open(
        dir: &Path,
        options: LogOptions,
    ) -> Result<(LogWriter, LogView, RecoveredLog), Error> {
        let journal_options = Options {
            segment_bytes: options.segment_bytes,
            prepare_bytes: options.prepare_bytes,
            disk: options.disk,
            ..Options::default()
        };
        let (journal, found) = Journal::open(dir, journal_options)?;
        let replay = LogReplay::of(dir, &journal)?;
        let hard_state = replay.hard_state.clone();
        let base = replay.base();
        let mut inner =
            LogState::new(journal.clone(), base, replay.into_slots(), options.memory_bytes);
        inner.hard_state = hard_state.clone();
        let recovered = RecoveredLog {
            term: hard_state.term,
            vote: Some(hard_state.vote).filter(|vote| *vote != 0),
            commit: hard_state.commit,
            first: inner.first(),
            last: inner.last(),
            cut: found.cut,
        };
        let view = LogView::new(inner);
        let writer =
            LogWriter { dir: dir.to_owned(), journal, view: view.clone(), hard_state, number: 0 };
        Ok((writer, view, recovered))
    }

    /// Makes the log match the state that the owner has stored. Always call this function after
    /// `open` and before `Core::new`.
    ///
    /// If the log does not contain the last applied entry, the node crashed after a snapshot was
    /// installed and before the log was reset. This function then resets the log and syncs it. Term
    /// and vote do not change. In an empty directory, the function creates the log for a state from
    /// a backup.
    ///
    /// # Errors
    /// Returns [`Error::Apart`] if the entries between the state and the beginning of the log are
    /// missing.
    pub fn repair(&mut self, applied: Position) -> Result<RepairResult, Error> {
        let (base, last, term) = {
            let inner = self.view.lock();
            (inner.base(), inner.last(), inner.term(applied.index))
        };
        if applied.index < base.index {
            let first = base.index + 1;
            return Err(Error::Apart { first, last, applied: applied.index });
        }
        if term == Some(applied.term) {
            return Ok(RepairResult::NotNeeded);
        }
        self.reset_log(applied)?;
        Ok(RepairResult::LogReset)
    }

    fn reset_log(&mut self, after: Position) -> Result<(), Error> {
        let mut hard_state = self.hard_state.clone();
        if hard_state.term < after.term {
            hard_state.term = after.term;
            hard_state.vote = 0;
        }
        hard_state.commit = after.index;
        {
            let mut inner = self.view.lock();
            inner.reset(after);
            inner.hard_state = hard_state.clone();
        }
        let number = self.number;
        let write =
            Write { number, hard_state: Some(hard_state), reset: Some(after), entries: Vec::new() };
        self.write(&write)?;
        self.sync()?;
        Ok(())
    }

    /// Appends a write to the journal. All writes must be passed in the order in which the core has
    /// returned them. They are persisted only after `sync`.
    ///
    /// # Errors
    /// Returns the errors of the journal. The node must then be stopped, because the core relies on
    /// every write.
    pub fn write(&mut self, write: &Write) -> Result<(), Error> {
        let reset = write.reset.map(record::reset);
        let entries = write.entries.iter().map(record::entry);
        let hard_state = write.hard_state.as_ref().map(|state| {
            let mut state = state.clone();
            if bugs::is_on(Bug::ForgetVote) {
                state.vote = 0;
            }
            record::hard_state(&state)
        });
        let records: Vec<Vec<u8>> = reset.into_iter().chain(entries).chain(hard_state).collect();
        let records: Vec<&[u8]> = records.iter().map(Vec::as_slice).collect();
        let first = self.journal.append(&records)?;
        if let Some(state) = &write.hard_state {
            self.hard_state = state.clone();
        }
        let first_entry = first + u64::from(write.reset.is_some());
        {
            let mut inner = self.view.lock();
            // If the view was already reset, earlier entries are obsolete, and their positions are
            // ignored.
            if write.reset.is_some() || !inner.reset_pending {
                for (entry, record) in write.entries.iter().zip(first_entry..) {
                    inner.written(entry, record);
                }
            }
        }
        self.number = write.number;
        if write.reset.is_some() {
            self.sync_journal()?;
            self.view.lock().reset_pending = false;
            self.journal.delete_prefix(first)?;
        }
        Ok(())
    }

    /// Syncs all earlier writes and returns the number of the last one. Pass this number to
    /// `Core::persisted`.
    ///
    /// # Errors
    /// Returns the errors of the journal. If the disk is full (`journal/no-space`), the call can be
    /// repeated later, and nothing was acknowledged. After all other errors, the node must be
    /// stopped.
    pub fn sync(&mut self) -> Result<u64, Error> {
        if !bugs::is_on(Bug::SkipLogSync) {
            self.sync_journal()?;
        }
        Ok(self.number)
    }

    fn sync_journal(&mut self) -> Result<(), Error> {
        let durable = self.journal.sync()?;
        self.view.lock().durable(durable);
        Ok(())
    }

    /// Deletes entries that are no longer needed from the disk. A crash during this call does not
    /// affect the other entries.
    ///
    /// # Errors
    /// Returns the errors of the journal. The node must then be stopped, except after
    /// `journal/no-space`.
    pub fn compact(&mut self, compaction: &Compaction) -> Result<(), Error> {
        let (base, keep_from) = {
            let inner = self.view.lock();
            if inner.reset_pending || inner.base() < compaction.up_to {
                // A snapshot is about to replace the whole log.
                return Ok(());
            }
            let oldest = inner.record_of(inner.first());
            if oldest.is_none() && inner.first() <= inner.last() {
                // The first remaining entry replaces an older one, but was not written yet. The
                // older one may be behind the records that would be deleted, so that the log would
                // have a gap. The next compaction deletes these records.
                return Ok(());
            }
            // The view may have been compacted further in the meantime, which is fine.
            (inner.base(), oldest)
        };
        let records = [record::hard_state(&self.hard_state), record::compacted(base)];
        let mark = self.journal.append(&[&records[0], &records[1]])?;
        self.sync_journal()?;
        self.journal.delete_prefix(keep_from.unwrap_or(mark).min(mark))?;
        Ok(())
    }

    /// Returns the size of the log on the disk in bytes.
    pub fn disk_bytes(&self) -> u64 {
        self.journal.disk_bytes()
    }

    /// Returns the directory that contains the log.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns read access to the log for the Raft core.
    pub fn view(&self) -> LogView {
        self.view.clone()
    }
}

impl RecoveredLog {
    /// Returns whether the log is empty. This means that the node has never been part of a Raft
    /// group.
    pub fn is_empty(&self) -> bool {
        self.term == 0 && self.first == 1 && self.last == 0
    }
}
