//! The event log: a journal with the events of all runs in the order of `seq`. It also contains two
//! documents for each run, its submission and its final objects.
//!
//! An event becomes visible to readers as soon as its command is applied. It is stored durably by
//! the next [`EventLog::sync`], which must happen before the replicated state is persisted. After a
//! crash, commands are applied again. Their events are then compared with the existing records
//! instead of being written again. If a record differs in more than the wording of a message,
//! applying commands is not deterministic, and the coordinator stops (invariant 2).

mod archived;
mod compaction;
#[cfg(test)]
pub(crate) mod release_tests;
mod removed;
mod replay;

use std::collections::VecDeque;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use archived::ArchivedRecords;
use tenon_engine::{Event, RunId};
use tenon_history::{self as history, StoredEvent};
use tenon_journal::disk::Disk;
use tenon_journal::{Journal, Options, bugs};
use tokio::sync::watch;

use crate::archive::ArchiveFolder;
use crate::error::{Error, Result};
use crate::pack::pack;
pub use archived::Gap;
pub use compaction::Compactor;
pub use removed::{hide_removed_output, is_removed};

/// Size limit in bytes of the in-memory cache of recent event log records. The cache spares most
/// readers a disk access.
const MAX_RECENT_BYTES: usize = 4 << 20;
/// The size in bytes at which the event log rolls over to a new segment file. Only a
/// [`Compactor`] compresses segments, because step output and documents are compressed already.
pub const SEGMENT_BYTES: u64 = 32 << 20;
/// Approximate number of bytes that are read at once while searching for the next event.
const SCAN_CHUNK_BYTES: usize = 256 << 10;
/// The four-byte marker at the start of a document record, to which the document kind is added. It
/// cannot be confused with an event record, which starts with a much smaller header length.
const DOCUMENT_HEADER: u32 = 0xFFFF_FF00;

/// The kinds of documents that the event log contains for each run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DocumentKind {
    /// The [`tenon_engine::Submission`] as JSON, followed by the encrypted Secrets and ConfigMaps.
    Submission = 1,
    /// The final objects of the run as YAML.
    Objects = 2,
}

/// A decoded record of the event log: an event, or a document about a run.
#[derive(Clone, Debug)]
pub enum Record {
    /// An event of a run, or a compressed chunk of step output.
    Event(StoredEvent),
    /// The submission or the final objects of a run.
    Document {
        /// The kind of the document.
        kind: DocumentKind,
        /// The run that the document belongs to.
        run: RunId,
        /// The uncompressed content of the document.
        content: Vec<u8>,
    },
}

impl Record {
    /// Decodes a record of the event log. If the record is damaged, returns a description of the
    /// problem.
    pub fn parse(bytes: &[u8]) -> Result<Record, String> {
        let head = bytes.first_chunk::<4>().map_or(0, |head| u32::from_le_bytes(*head));
        let kind = match head.checked_sub(DOCUMENT_HEADER) {
            None => return StoredEvent::new(bytes.to_vec()).map(Record::Event),
            Some(1) => DocumentKind::Submission,
            Some(2) => DocumentKind::Objects,
            Some(other) => return Err(format!("unknown document kind {other}")),
        };
        let (run, packed) = bytes[4..].split_first_chunk::<16>().ok_or("incomplete document")?;
        let content = zstd::decode_all(packed).map_err(|error| error.to_string())?;
        Ok(Record::Document { kind, run: RunId(ulid::Ulid::from_bytes(*run)), content })
    }
}

/// Returns true if a record of the event log contains an event and not a document. Only the first
/// bytes are checked.
pub fn is_event(bytes: &[u8]) -> bool {
    bytes.first_chunk::<4>().is_some_and(|head| u32::from_le_bytes(*head) < DOCUMENT_HEADER)
}

/// The writer of the event log. Each coordinator has only one.
pub struct EventLog {
    journal: Journal,
    /// The index that the next record will get.
    next: u64,
    /// Records that are already on disk, with their indexes. When commands are replayed after a
    /// restart, the records they produce are checked against these.
    existing: VecDeque<(u64, Vec<u8>)>,
    /// The index of the first record that readers can see. Earlier records may still be on the
    /// disk.
    begin: Arc<AtomicU64>,
    shelved: ArchivedRecords,
    recent: Arc<Mutex<RecentRecords>>,
    visible: watch::Sender<u64>,
}

/// A handle that lets another thread sync the event log to disk while records are still being
/// appended.
pub struct EventLogSyncer {
    journal: Journal,
}

/// Read access to the event log, even while records are being appended. Clones are cheap.
#[derive(Clone)]
pub struct EventLogReader {
    journal: Journal,
    begin: Arc<AtomicU64>,
    shelved: ArchivedRecords,
    recent: Arc<Mutex<RecentRecords>>,
    visible: watch::Receiver<u64>,
}

/// The latest records of the event log, which are kept in memory.
#[derive(Default)]
struct RecentRecords {
    /// The index of the oldest record in memory.
    first: u64,
    bytes: usize,
    records: VecDeque<Arc<[u8]>>,
}

fn lock(recent: &Mutex<RecentRecords>) -> MutexGuard<'_, RecentRecords> {
    recent.lock().unwrap_or_else(PoisonError::into_inner)
}

impl EventLog {
    /// Opens the event log in a directory. `next` is the index of the next record, as stored in the
    /// replicated state.
    pub fn open(disk: Arc<dyn Disk>, dir: &Path, next: u64) -> Result<EventLog> {
        EventLog::open_with(disk, dir, next, SEGMENT_BYTES)
    }

    /// Opens the event log with a file size other than [`SEGMENT_BYTES`].
    pub fn open_with(
        disk: Arc<dyn Disk>,
        dir: &Path,
        next: u64,
        segment_bytes: u64,
    ) -> Result<EventLog> {
        let options = Options {
            disk,
            segment_bytes,
            verify: tenon_journal::Verify::Tail,
            ..Options::default()
        };
        let (journal, recovered) = Journal::open(dir, options)?;
        if recovered.last_index + 1 < next {
            return Err(Error::Diverged(format!(
                "{} ends with record {}, but the state has applied up to record {}",
                dir.display(),
                recovered.last_index,
                next - 1
            )));
        }
        let (visible, _) = watch::channel(next - 1);
        let recent = RecentRecords { first: next, ..RecentRecords::default() };
        let recent = Arc::new(Mutex::new(recent));
        let (begin, shelved) = Default::default();
        Ok(EventLog { journal, next, existing: VecDeque::new(), begin, shelved, recent, visible })
    }

    /// Returns a handle with which other threads can read this event log.
    pub fn reader(&self) -> EventLogReader {
        EventLogReader {
            journal: self.journal.clone(),
            begin: self.begin.clone(),
            shelved: self.shelved.clone(),
            recent: self.recent.clone(),
            visible: self.visible.subscribe(),
        }
    }

    /// Returns the index that the next record will get.
    pub fn next(&self) -> u64 {
        self.next
    }

    /// Appends an event to the log. Returns the index of its record, and the record's size in bytes.
    pub fn append_event(&mut self, event: &Event) -> Result<(u64, u64)> {
        let record = history::encode(event);
        let bytes = record.len() as u64;
        Ok((self.append(record)?, bytes))
    }

    /// Appends a document about a run to the log and returns the index of its record.
    pub fn append_document(
        &mut self,
        kind: DocumentKind,
        run: RunId,
        content: &[u8],
    ) -> Result<u64> {
        let mut record = (DOCUMENT_HEADER | kind as u32).to_le_bytes().to_vec();
        record.extend_from_slice(&run.0.to_bytes());
        record.extend_from_slice(&pack(content));
        self.append(record)
    }

    fn append(&mut self, mut record: Vec<u8>) -> Result<u64> {
        let index = self.next;
        if index < self.journal.first_index() {
            // The coordinator has received a snapshot, and no longer needs the records before its
            // first event.
        } else if index <= self.journal.last_index() {
            record = self.read_existing(index, &record)?;
        } else {
            self.journal.append(&[&record])?;
        }
        self.next += 1;
        lock(&self.recent).push(index, record.into());
        Ok(index)
    }

    /// Returns the record already stored at `index` while commands are replayed after a restart.
    /// Fails if it differs from `new`.
    fn read_existing(&mut self, index: u64, new: &[u8]) -> Result<Vec<u8>> {
        if self.existing.front().is_none_or(|(at, _)| *at != index) {
            self.existing = self.journal.read_range(index, MAX_RECENT_BYTES)?.into();
        }
        match self.existing.pop_front() {
            Some((at, existing)) if at == index && replay::is_same_record(&existing, new) => {
                Ok(existing)
            }
            _ => Err(Error::Diverged(format!(
                "applying the log again has changed record {index} of the event log"
            ))),
        }
    }

    /// Makes all appended records visible to readers.
    pub fn publish(&mut self) {
        let last = self.next - 1;
        self.visible.send_if_modified(|visible| std::mem::replace(visible, last) != last);
    }

    /// Stores all appended records durably on the disk.
    pub fn sync(&self) -> Result<()> {
        self.syncer().sync()
    }

    /// Returns a handle that lets another thread sync the log to disk.
    pub fn syncer(&self) -> EventLogSyncer {
        EventLogSyncer { journal: self.journal.clone() }
    }

    /// Returns the size of the event log on the disk in bytes.
    pub fn disk_bytes(&self) -> u64 {
        self.journal.disk_bytes()
    }

    /// Returns the index of the first record that readers can see.
    pub fn first_index(&self) -> u64 {
        first_visible_index(&self.journal, &self.begin)
    }

    /// Returns the index of the last record on disk. This can be ahead of the applied commands if
    /// records were received from another coordinator.
    pub fn last_index(&self) -> u64 {
        self.journal.last_index()
    }

    /// Appends records received from another coordinator, starting at index `first`. Existing
    /// records are not replaced.
    ///
    /// A gap before `first` means that the sender has deleted its older records, so the local ones
    /// are deleted too.
    pub fn receive(&mut self, first: u64, records: &[bytes::Bytes]) -> Result<()> {
        if first > self.journal.last_index() + 1 {
            self.journal.reset(first)?;
        }
        let known = (self.journal.last_index() + 1 - first) as usize;
        let new: Vec<&[u8]> = records.iter().skip(known).map(AsRef::as_ref).collect();
        if !new.is_empty() {
            self.journal.append(&new)?;
        }
        Ok(())
    }

    /// Repositions the event log after a Raft snapshot was installed. `next` is the index of the
    /// next record according to the snapshot.
    pub fn installed(&mut self, next: u64) {
        self.next = next;
        self.existing.clear();
        *lock(&self.recent) = RecentRecords { first: next, ..RecentRecords::default() };
        self.publish();
    }

    /// Hides all records before index `first` from readers, because no run needs them.
    pub fn hide_before(&mut self, first: u64) {
        self.begin.store(first, Ordering::Release);
    }

    /// Sets the folders of the archive from which older records can be read.
    pub fn set_shelves(&mut self, shelves: &[ArchiveFolder]) {
        self.shelved.set_shelves(shelves);
    }

    /// Advances the log so that the next record's index is at least `next`.
    ///
    /// If the log ends earlier, all its records are deleted. The gap cannot be filled, because the
    /// other coordinators have already deleted those records.
    pub fn reach(&mut self, next: u64) -> Result<()> {
        if self.journal.last_index() + 1 < next {
            self.journal.reset(next)?;
        }
        Ok(())
    }
}

impl EventLogSyncer {
    /// Syncs all previously appended records to disk.
    pub fn sync(&self) -> Result<()> {
        if !bugs::is_on(bugs::Bug::SkipHistorySync) {
            self.journal.sync()?;
        }
        Ok(())
    }
}

fn first_visible_index(journal: &Journal, begin: &AtomicU64) -> u64 {
    journal.first_index().max(begin.load(Ordering::Acquire))
}

impl RecentRecords {
    fn push(&mut self, index: u64, record: Arc<[u8]>) {
        if self.records.is_empty() {
            self.first = index;
        }
        self.bytes += record.len();
        self.records.push_back(record);
        while self.bytes > MAX_RECENT_BYTES {
            let Some(oldest) = self.records.pop_front() else { break };
            self.bytes -= oldest.len();
            self.first += 1;
        }
    }
}

impl EventLogReader {
    /// Returns the underlying journal, from which records can be copied for other coordinators.
    pub fn journal(&self) -> Journal {
        self.journal.clone()
    }

    /// Returns the index of the last record that readers can see.
    pub fn visible(&self) -> u64 {
        *self.visible.borrow()
    }

    /// Returns a channel that always contains the index of the last record that readers can see.
    pub fn watch(&self) -> watch::Receiver<u64> {
        self.visible.clone()
    }

    /// Returns the index of the first record visible to readers. Coordinators that have applied the
    /// same commands return the same index, even if some still have older records on disk.
    pub fn first_index(&self) -> u64 {
        match self.journal.first_index() <= self.shelved_until() {
            true => self.begin.load(Ordering::Acquire).max(1),
            false => first_visible_index(&self.journal, &self.begin),
        }
    }

    /// Waits until readers can see a record after index `seen`. Returns false if the coordinator
    /// has stopped.
    pub async fn wait(&mut self, seen: u64) -> bool {
        self.visible.wait_for(|visible| *visible > seen).await.is_ok()
    }

    /// Reads event log records, starting with index `from`. Returns about `max_bytes` bytes, but at
    /// least one record if there is any. The result is empty if the records were deleted.
    ///
    /// This method can block, because it reads files or requests older records from the archive.
    /// It fails with [`Error::Gap`] if the archive has lost the record `from`.
    pub fn read(&self, from: u64, max_bytes: usize) -> Result<Vec<(u64, Arc<[u8]>)>> {
        match self.read_stored(from, max_bytes) {
            Err(Error::Gap(gap)) => {
                let last_seq = self.seq_before(gap.end)?;
                Err(Error::Gap(Gap { last_seq, ..gap }))
            }
            records => records,
        }
    }

    /// Returns the sequence number before that of the first existing event from the index `from` on,
    /// or `None` if there is no such event. Can block like [`EventLogReader::read`].
    pub fn seq_before(&self, from: u64) -> Result<Option<u64>> {
        let next = self.first_seq_from(from, self.visible() + 1)?;
        Ok(next.map(|(_, seq)| seq.saturating_sub(1)))
    }

    fn read_stored(&self, from: u64, max_bytes: usize) -> Result<Vec<(u64, Arc<[u8]>)>> {
        let visible = self.visible();
        if let Some(records) = self.read_tail(from, visible, max_bytes) {
            return Ok(records);
        }
        let records = match self.journal.read_range(from, max_bytes) {
            Err(tenon_journal::Error::Gone { .. }) => return self.read_shelved(from, max_bytes),
            records => records?,
        };
        let visible = records.into_iter().take_while(|(index, _)| *index <= visible);
        Ok(visible.map(|(index, record)| (index, record.into())).collect())
    }

    /// Reads records like [`EventLogReader::read`], but never from the disk. Returns `None` if the
    /// records are not in memory.
    pub fn read_tail(
        &self,
        from: u64,
        visible: u64,
        max_bytes: usize,
    ) -> Option<Vec<(u64, Arc<[u8]>)>> {
        let recent = lock(&self.recent);
        if from > visible {
            return Some(Vec::new());
        }
        let start = usize::try_from(from.checked_sub(recent.first)?).ok()?;
        let mut records = Vec::new();
        let mut bytes = 0;
        for (index, record) in
            (from..=visible).zip(recent.records.range(start.min(recent.records.len())..))
        {
            bytes += record.len();
            records.push((index, record.clone()));
            if bytes >= max_bytes {
                break;
            }
        }
        Some(records)
    }

    /// Finds where to resume reading after the event sequence number `seq`, and returns that
    /// record's index.
    ///
    /// A chunk of step output spans several sequence numbers, and is compared by its last one.
    pub fn after(&self, seq: u64) -> Result<u64> {
        let (mut low, mut high) = (self.first_index(), self.visible() + 1);
        // Search only the records on the disk if possible, because the archive is slow.
        let local = self.journal.first_index();
        if low < local && self.first_seq_from(local, high)?.is_some_and(|(_, first)| first <= seq) {
            low = local;
        }
        // All records before `low` end at or before `seq`. All records from `high` on start after
        // it.
        while low < high {
            let middle = low + (high - low) / 2;
            match self.first_seq_from(middle, high)? {
                Some((at, first)) if first <= seq => low = at + 1,
                _ => high = middle,
            }
        }
        // The previous record may be step output that also contains lines after `seq`.
        Ok(self.last_event_before(low)?.unwrap_or(low))
    }

    /// Returns the record index and the sequence number (`seq`) of the first event between the
    /// indexes `from` and `until`. Skips records that the archive has lost.
    fn first_seq_from(&self, from: u64, until: u64) -> Result<Option<(u64, u64)>> {
        let (mut at, mut bytes) = (from, 1);
        while at < until {
            let records = match self.read_stored(at, bytes) {
                Err(Error::Gap(gap)) => {
                    at = gap.end;
                    continue;
                }
                records => records?,
            };
            for (index, record) in records {
                if is_event(&record) {
                    return seq_of(&record).map(|seq| Some((index, seq)));
                }
                at = index;
            }
            at += 1;
            // Read more at once, because there may be many records of removed runs in a row.
            bytes = SCAN_CHUNK_BYTES;
        }
        Ok(None)
    }

    fn last_event_before(&self, index: u64) -> Result<Option<u64>> {
        let mut at = index;
        while at > self.first_index() {
            at -= 1;
            let records = match self.read_stored(at, 1) {
                Err(Error::Gap(_)) => return Ok(None),
                records => records?,
            };
            match records.first() {
                Some((_, record)) if is_event(record) => return Ok(Some(at)),
                // The previous record belongs to a removed run, and has no lines to return.
                Some((_, record)) if is_removed(record) => return Ok(None),
                _ => {}
            }
        }
        Ok(None)
    }
}

/// Returns the events in the given records. Documents and step output are skipped.
pub fn events_of(records: &[(u64, Arc<[u8]>)]) -> Vec<(u64, Event)> {
    let event = |record: &[u8]| {
        let (header, chunk) = history::decode(record).ok().filter(|_| is_event(record))?;
        serde_json::from_slice(header).ok().filter(|_| chunk.is_empty())
    };
    records.iter().filter_map(|(index, record)| Some((*index, event(record)?))).collect()
}

/// Returns the sequence number (`seq`) of the event in a record.
pub fn seq_of(record: &[u8]) -> Result<u64> {
    #[derive(serde::Deserialize)]
    struct Numbered {
        seq: u64,
    }
    let header = history::decode(record).map(|(header, _)| header).map_err(Error::Record)?;
    let numbered: Numbered =
        serde_json::from_slice(header).map_err(|error| Error::Record(error.to_string()))?;
    Ok(numbered.seq)
}
