//! The log in memory, including entries that were not written yet. raft-rs reads the log from here.
//!
//! The view contains the terms and journal positions of all entries since the last compaction, with
//! 16 bytes for each entry. The data of the latest entries is also in memory, up to a limit. Older
//! data is read from the journal.
//!
//! Only the thread of the core adds, replaces and removes entries, because raft-rs reads related
//! values in several calls. The thread of the log writer only updates the journal positions.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use raft::eraftpb::{self, Entry, HardState};
use raft::{GetEntriesContext, RaftState, Storage, StorageError};
use tenon_journal::Journal;

use super::record::{self, Record};
use crate::{Position, SnapshotMeta};

/// Estimated memory in bytes that an entry needs in addition to its data.
const ENTRY_OVERHEAD: usize = 192;
/// Maximum number of bytes that are read from the journal at once.
const READ_SIZE: usize = 1 << 20;

/// The in-memory view of the Raft log, shared by the Raft core and the log writer. Clones refer to
/// the same log.
#[derive(Clone)]
pub struct LogView {
    shared: Arc<Mutex<LogState>>,
}

/// The term of a log entry, and its position in the journal.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EntryLocation {
    pub term: u64,
    /// The index of the journal record that contains the entry, or 0 if the entry was not written
    /// yet.
    pub record: u64,
}

pub(crate) struct LogState {
    journal: Journal,
    /// The position of the last entry that was removed from the start of the log.
    base: Position,
    /// The terms and journal positions of all entries in the log. The first one has the index
    /// `base.index + 1`.
    slots: VecDeque<EntryLocation>,
    /// The latest entries with their data. The data of older entries must be read from the journal.
    recent: VecDeque<Entry>,
    recent_bytes: usize,
    memory_bytes: usize,
    /// The index of the last journal record that is stored durably on the disk.
    durable_record: u64,
    pub hard_state: HardState,
    pub conf_state: eraftpb::ConfState,
    pub offered: Option<SnapshotMeta>,
    /// Whether a peer is waiting for a snapshot that this node does not have yet.
    pub snapshot_wanted: bool,
    /// Whether the log has been reset in memory but not yet in the journal on disk.
    pub reset_pending: bool,
    pub failure: Option<String>,
}

impl LogState {
    pub fn new(
        journal: Journal,
        base: Position,
        slots: VecDeque<EntryLocation>,
        memory: usize,
    ) -> LogState {
        let durable_record = journal.durable_index();
        LogState {
            journal,
            base,
            slots,
            recent: VecDeque::new(),
            recent_bytes: 0,
            memory_bytes: memory,
            durable_record,
            hard_state: HardState::default(),
            conf_state: eraftpb::ConfState::default(),
            offered: None,
            snapshot_wanted: false,
            reset_pending: false,
            failure: None,
        }
    }

    pub fn base(&self) -> Position {
        self.base
    }

    pub fn first(&self) -> u64 {
        self.base.index + 1
    }

    pub fn last(&self) -> u64 {
        self.base.index + self.slots.len() as u64
    }

    fn slot(&self, index: u64) -> Option<&EntryLocation> {
        self.slots.get(usize::try_from(index.checked_sub(self.first())?).ok()?)
    }

    /// Returns the term of the entry at `index`, or `None` if the log does not contain it. The term
    /// of the last compacted entry is still available.
    pub fn term(&self, index: u64) -> Option<u64> {
        if index == self.base.index {
            return Some(self.base.term);
        }
        self.slot(index).map(|slot| slot.term)
    }

    /// Returns the index of the journal record that contains an entry, or `None` if the entry was
    /// not written yet.
    pub fn record_of(&self, index: u64) -> Option<u64> {
        self.slot(index).map(|slot| slot.record).filter(|record| *record > 0)
    }

    /// Appends entries to the log. Any existing entries at or after the index of the first new
    /// entry are discarded.
    pub fn append(&mut self, entries: &[Entry]) {
        let Some(first) = entries.first().map(|entry| entry.index) else { return };
        debug_assert!(first > self.base.index && first <= self.last() + 1, "a gap in the log");
        self.slots.truncate((first - self.first()) as usize);
        while self.recent.back().is_some_and(|entry| entry.index >= first) {
            let dropped = self.recent.pop_back();
            self.recent_bytes -= dropped.as_ref().map_or(0, memory_size);
        }
        for entry in entries {
            self.slots.push_back(EntryLocation { term: entry.term, record: 0 });
            self.recent_bytes += memory_size(entry);
            self.recent.push_back(entry.clone());
        }
        self.remove_cached_data();
    }

    /// Returns the entries in `low..high`, which must be cached in memory. The result is truncated
    /// to `max_bytes`, but always includes at least one entry.
    fn recent(&self, low: u64, high: u64, max_bytes: u64) -> Vec<Entry> {
        let from = self.recent.front().map_or(high, |entry| entry.index);
        let newest = self.recent.range((low - from) as usize..(high - from) as usize);
        let mut bytes = 0;
        let fitting = newest.take_while(|entry| {
            let first = bytes == 0;
            bytes += raft_size(entry);
            first || bytes <= max_bytes
        });
        fitting.cloned().collect()
    }

    /// Notes that `entry` was written to the journal at index `record`. Does nothing if the entry
    /// has since been replaced.
    pub fn written(&mut self, entry: &Entry, record: u64) {
        let Some(at) = entry.index.checked_sub(self.first()) else { return };
        if let Some(slot) = self.slots.get_mut(at as usize).filter(|slot| slot.term == entry.term) {
            slot.record = record;
        }
    }

    /// Records that the journal is stored durably on the disk up to this record.
    pub fn durable(&mut self, record: u64) {
        self.durable_record = record;
        self.remove_cached_data();
    }

    /// Evicts the oldest entries' data from memory while the cache is over its limit. Only data
    /// that is already in the journal is evicted.
    fn remove_cached_data(&mut self) {
        while self.recent_bytes > self.memory_bytes {
            let Some(oldest) = self.recent.front() else { break };
            let record = self.record_of(oldest.index);
            if record.is_none_or(|record| record > self.durable_record) {
                break;
            }
            let dropped = self.recent.pop_front();
            self.recent_bytes -= dropped.as_ref().map_or(0, memory_size);
        }
    }

    /// Removes the entries up to `index` from the log in memory.
    pub fn compact(&mut self, index: u64) {
        let Some(term) = self.term(index).filter(|_| index > self.base.index) else { return };
        self.slots.drain(..(index - self.base.index) as usize);
        while self.recent.front().is_some_and(|entry| entry.index <= index) {
            let dropped = self.recent.pop_front();
            self.recent_bytes -= dropped.as_ref().map_or(0, memory_size);
        }
        self.base = Position { index, term };
        if self.offered.as_ref().is_some_and(|offered| offered.position.index < index) {
            self.offered = None;
        }
    }

    /// Removes all entries from the log in memory. The log then continues after the position
    /// `base`.
    pub fn reset(&mut self, base: Position) {
        self.base = base;
        self.slots.clear();
        self.recent.clear();
        self.recent_bytes = 0;
        self.offered = None;
    }
}

fn memory_size(entry: &Entry) -> usize {
    entry.data.len() + entry.context.len() + ENTRY_OVERHEAD
}

impl LogView {
    pub(crate) fn new(inner: LogState) -> LogView {
        LogView { shared: Arc::new(Mutex::new(inner)) }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, LogState> {
        self.shared.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the index of the first entry in the log.
    pub fn first(&self) -> u64 {
        self.lock().first()
    }

    /// Returns the index of the last entry in the log, or `first() - 1` if the log is empty.
    pub fn last(&self) -> u64 {
        self.lock().last()
    }

    /// Returns the data of all proposed entries after an index, whether they are committed or not.
    /// This is for restoring a group that has permanently lost the majority of its nodes.
    ///
    /// # Errors
    /// Returns [`Error::Invalid`](crate::Error::Invalid) if the entries cannot be read.
    pub fn proposed_after(
        &self,
        index: u64,
    ) -> Result<Vec<(Position, bytes::Bytes)>, crate::Error> {
        use raft::Storage as _;
        let first = (index + 1).max(self.first());
        let last = self.last();
        if first > last {
            return Ok(Vec::new());
        }
        let entries = self.entries(first, last + 1, None, raft::GetEntriesContext::empty(false));
        let entries = entries.map_err(|error| crate::Error::Invalid(error.to_string()))?;
        let proposed =
            entries.into_iter().filter(|it| it.entry_type == raft::eraftpb::EntryType::EntryNormal);
        Ok(proposed.map(|it| (Position { index: it.index, term: it.term }, it.data)).collect())
    }

    /// Returns the index and term of an entry, or `None` if the log does not contain it. The
    /// position of the last compacted entry is still available.
    pub fn position(&self, index: u64) -> Option<Position> {
        self.lock().term(index).map(|term| Position { index, term })
    }

    /// Returns the entries in `low..high`. The result is truncated to `max_bytes`, but always
    /// includes at least one entry.
    pub(crate) fn range(&self, low: u64, high: u64, max_bytes: u64) -> raft::Result<Vec<Entry>> {
        let inner = self.lock();
        if low < inner.first() {
            return Err(StorageError::Compacted.into());
        }
        if high > inner.last() + 1 {
            return Err(StorageError::Unavailable.into());
        }
        if low >= high {
            return Ok(Vec::new());
        }
        // Older data must be read from the journal.
        let recent = inner.recent.front().map_or(high, |entry| entry.index).min(high);
        if low >= recent {
            return Ok(inner.recent(low, high, max_bytes));
        }
        let slots = inner.slots.range((low - inner.first()) as usize..);
        let wanted: Vec<EntryLocation> = slots.take((recent - low) as usize).copied().collect();
        let journal = inner.journal.clone();
        // Release the lock, so that the log writer does not have to wait for this read.
        drop(inner);
        let read = read_from_journal(&journal, low, &wanted, max_bytes).map_err(|problem| {
            self.lock().failure.get_or_insert(problem);
            // raft-rs treats this error as "no entries at the moment". The core reports the
            // failure.
            raft::Error::from(StorageError::LogTemporarilyUnavailable)
        });
        let mut entries = read?;
        let bytes = entries.iter().map(raft_size).sum::<u64>();
        if entries.len() == wanted.len() && bytes < max_bytes && recent < high {
            // In the meantime, the data of more entries may have been removed from memory. Without
            // a size limit, they are read from the journal too.
            let inner = self.lock();
            if inner.recent.front().is_some_and(|entry| entry.index <= recent) {
                entries.extend(inner.recent(recent, high, max_bytes - bytes));
            } else if max_bytes == u64::MAX {
                drop(inner);
                entries.extend(self.range(recent, high, max_bytes)?);
            }
        }
        Ok(entries)
    }
}

/// Returns the size of an entry as raft-rs calculates it for its size limits.
fn raft_size(entry: &Entry) -> u64 {
    raft::util::entry_approximate_size(entry) as u64
}

/// Reads at least one entry from the journal. Returns a description of the problem if this fails.
fn read_from_journal(
    journal: &Journal,
    low: u64,
    wanted: &[EntryLocation],
    max_bytes: u64,
) -> Result<Vec<Entry>, String> {
    let mut entries: Vec<Entry> = Vec::new();
    let mut bytes = 0;
    let Some(mut next) = wanted.first().map(|slot| slot.record) else { return Ok(entries) };
    while entries.len() < wanted.len() && (bytes < max_bytes || entries.is_empty()) {
        let most = usize::try_from(max_bytes - bytes).unwrap_or(usize::MAX).clamp(1, READ_SIZE);
        let records = journal.read_range(next, most).map_err(|error| error.to_string())?;
        let Some((last, _)) = records.last() else {
            return Err(format!("record {next} of the journal is missing"));
        };
        next = last + 1;
        for (at, payload) in records {
            // The journal also contains other records between the entries: hard states, and entries
            // that were replaced.
            let Some(slot) = wanted.get(entries.len()).filter(|slot| slot.record == at) else {
                continue;
            };
            let index = low + entries.len() as u64;
            match record::decode(&payload) {
                Ok(Record::Entry(entry)) if (entry.index, entry.term) == (index, slot.term) => {
                    bytes = bytes.saturating_add(raft_size(&entry));
                    entries.push(entry);
                }
                other => {
                    return Err(format!(
                        "record {at} should contain entry {index}, but contains {other:?}"
                    ));
                }
            }
            if bytes >= max_bytes {
                break;
            }
        }
    }
    Ok(entries)
}

impl Storage for LogView {
    fn initial_state(&self) -> raft::Result<RaftState> {
        let inner = self.lock();
        Ok(RaftState::new(inner.hard_state.clone(), inner.conf_state.clone()))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        context: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        match self.range(low, high, max_size.into().unwrap_or(u64::MAX)) {
            // If raft-rs cannot wait for entries, it would panic on this error. Without entries, it
            // does nothing.
            Err(raft::Error::Store(StorageError::LogTemporarilyUnavailable))
                if !context.can_async() =>
            {
                Ok(Vec::new())
            }
            other => other,
        }
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        let inner = self.lock();
        match inner.term(index) {
            Some(term) => Ok(term),
            None if index < inner.base.index => Err(StorageError::Compacted.into()),
            None => Err(StorageError::Unavailable.into()),
        }
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.first())
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last())
    }

    fn snapshot(&self, request_index: u64, to: u64) -> raft::Result<eraftpb::Snapshot> {
        let mut inner = self.lock();
        // After the snapshot, the peer needs the next entry, so the log must still contain it.
        let needed = request_index.max(inner.base.index);
        // A peer rejects a snapshot from a time when it was not a member.
        let of_use = |offered: &&SnapshotMeta| {
            offered.position.index >= needed && offered.conf_state.contains(to)
        };
        match inner.offered.as_ref().filter(of_use) {
            Some(offered) => Ok(offered.to_raft()),
            None => {
                inner.snapshot_wanted = true;
                Err(StorageError::SnapshotTemporarilyUnavailable.into())
            }
        }
    }
}
