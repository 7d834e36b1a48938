//! The archive of the event log: an object store that all nodes share.
//!
//! The leader copies complete parts of the event log to the archive. Each node can then delete
//! these parts from its disk, and reads them from the archive when they are needed. If the archive
//! is not available, the parts stay on the disks.
//!
//! A store also responds "not found" if its whole bucket or directory is absent. An object therefore
//! only counts as lost if a listing of its folder succeeds.

use std::collections::VecDeque;
use std::fmt::Display;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use tenon_blobs::ObjectStore;
use tenon_consensus::Role;
use tenon_fault::{Fault, Result, codes};
use tenon_replica::archive::{
    Archive, ArchiveError, ArchiveFolder, ArchivePart, FOLDER, RECORDS, SEGMENT_BYTES,
    boundaries_name, name, segment_name,
};
use tenon_replica::command::{Command, Retain, RetentionChange};
use tenon_replica::wall_clock::now;
use tenon_service::{EventSource, blocking};

use super::membership::stopping_error;
use super::{Handle, MemberNode};

/// The number of archived parts, segments and lists of segments that are cached in memory. Readers of
/// old events usually need the same one several times.
const MAX_CACHED_PARTS: usize = 6;
/// The maximum number of lost ranges that are cached. Finding each needs a listing of the archive.
const MAX_CACHED_LOSSES: usize = 64;
/// The time after which a lost object is requested again, because an operator may have restored it.
const LOSS_LIFETIME: Duration = Duration::from_secs(10);
/// The maximum number of parts of the event log that are deleted from the archive at once.
const MAX_DELETED_PARTS: u64 = 1000;
/// The approximate number of bytes that are read from the event log at a time.
const READ_BYTES: usize = 1 << 20;
/// The timeout, in milliseconds, for recording the archive's progress in the replicated state.
const CHANGE_TIMEOUT_MS: i64 = 10_000;

/// The reason why an object that the store does not find cannot be read.
const ABSENT: &str = "it does not exist";

/// The in-memory copy of an archived object. It is `None` until the first download has finished.
type CachedPart = Arc<Mutex<Option<StoredPart>>>;

/// An archived object: records, or a list of segment boundaries.
#[derive(Clone)]
enum StoredPart {
    Records(Arc<ArchivePart>),
    /// The first index of each segment of a large part, followed by the end of the last one.
    Boundaries(Vec<u64>),
}

/// Records that were recently found to be lost.
struct Loss {
    records: Range<u64>,
    reason: String,
    found_at: Instant,
}

/// The object store that holds the archived event log, with a cache of recently read parts.
pub(crate) struct EventArchive {
    objects: ObjectStore,
    parts: Mutex<VecDeque<(String, CachedPart)>>,
    losses: Mutex<VecDeque<Loss>>,
    /// True if the "archive unavailable" warning has already been logged.
    is_unavailable: AtomicBool,
}

impl EventArchive {
    pub fn open(url: &str) -> tenon_replica::Result<EventArchive> {
        let objects = ObjectStore::new(url, ObjectStore::options_of_environment());
        let objects = objects.map_err(|error| tenon_replica::Error::Blobs {
            code: error.code(),
            message: error.to_string(),
        })?;
        Ok(EventArchive {
            objects,
            parts: Mutex::default(),
            losses: Mutex::default(),
            is_unavailable: AtomicBool::new(false),
        })
    }

    /// Copies the records `first..end` from the event log to the archive, as the part `name`.
    fn store_part(&self, name: &str, events: &EventSource, first: u64, end: u64) -> Result<()> {
        let (mut boundaries, mut next) = (vec![first], first);
        loop {
            let segment = read_segment(events, next, end)?;
            let encoded = segment.encode().map_err(Fault::internal)?.into();
            if (segment.first, segment.end()) == (first, end) {
                return self.store(name, &encoded);
            }
            next = segment.end();
            self.store(&segment_name(name, segment.first, next), &encoded)?;
            boundaries.push(next);
            if next >= end {
                let list = serde_json::to_vec(&boundaries).map_err(Fault::internal)?;
                return self.store(&boundaries_name(name), &list.into());
            }
        }
    }

    /// Deletes parts with all their segments.
    fn remove_parts(&self, mut names: Vec<String>) -> Result<(), String> {
        let mut segments = Vec::new();
        for name in names.clone() {
            if let Some(boundaries) = self.fetch_boundaries(&name)? {
                let ranges = boundaries.iter().zip(boundaries.iter().skip(1));
                segments.extend(ranges.map(|(first, end)| segment_name(&name, *first, *end)));
                names.push(boundaries_name(&name));
            }
        }
        // Segments are deleted before their lists, so that a retry after a failure still finds them.
        for names in [segments, names].iter().filter(|names| !names.is_empty()) {
            self.objects.remove_files(names).map_err(|error| error.to_string())?;
        }
        Ok(())
    }

    /// Returns the boundaries of a part's segments, or `None` if it has no list of segments.
    fn fetch_boundaries(&self, part: &str) -> Result<Option<Vec<u64>>, String> {
        let stored =
            self.objects.get_file(&boundaries_name(part)).map_err(|error| error.to_string())?;
        // A damaged list is treated as empty, so that it cannot block the deletion of old parts.
        Ok(stored.map(|stored| serde_json::from_slice(&stored).unwrap_or_default()))
    }

    /// Returns a part or segment from the cache, or else from the object store. Returns `None` if the
    /// store does not find it. `end` is the index after its last record.
    fn fetch(&self, name: &str, end: u64) -> Result<Option<StoredPart>, ArchiveError> {
        let cache_entry = self.cache_entry(name);
        let mut cache_entry = cache_entry.lock().unwrap_or_else(PoisonError::into_inner);
        if cache_entry.is_some() {
            return Ok(cache_entry.clone());
        }
        let part = match self.objects.get_file(name).map_err(unavailable)? {
            Some(stored) => {
                let part = ArchivePart::decode(&stored).map_err(|why| self.lost(name, end, why))?;
                Some(StoredPart::Records(Arc::new(part)))
            }
            None => self.fetch_boundaries(name).map_err(unavailable)?.map(StoredPart::Boundaries),
        };
        // An empty list is damaged, and may be repaired.
        if !matches!(&part, Some(StoredPart::Boundaries(list)) if list.is_empty()) {
            cache_entry.clone_from(&part);
        }
        Ok(part)
    }

    fn lost(&self, name: &str, until: u64, why: impl Display) -> ArchiveError {
        let reason = format!("cannot read {name} in {}: {why}", self.objects.address());
        ArchiveError::Lost { until, reason }
    }

    /// Returns the index of the first record of the next existing part after the part `number`, or the
    /// end of the shelf. Fails if the store is not available.
    fn find_next_part(&self, shelf: &ArchiveFolder, number: u64) -> Result<u64, ArchiveError> {
        // The mount point of an absent file system is an empty directory.
        if self.objects.directory().is_some_and(|dir| !dir.join(FOLDER).is_dir()) {
            return Err(unavailable(format!("{} has no folder {FOLDER}", self.objects.address())));
        }
        let folder = format!("{FOLDER}/{}", shelf.name);
        let files = self.objects.list_files(&folder).map_err(unavailable)?;
        let parts =
            files.iter().filter_map(|(file, _)| file.split('.').next()?.parse::<u64>().ok());
        let next = parts.filter(|part| *part > number).min();
        Ok(next.map_or(shelf.until, |part| part.saturating_mul(RECORDS).min(shelf.until)))
    }

    fn read_part(
        &self,
        shelf: &ArchiveFolder,
        index: u64,
    ) -> Result<Arc<ArchivePart>, ArchiveError> {
        let number = index / RECORDS;
        let (name, end) = (name(&shelf.name, number), (number + 1) * RECORDS);
        let boundaries = match self.fetch(&name, end)? {
            Some(StoredPart::Records(part)) if index < part.end() => return Ok(part),
            Some(StoredPart::Records(_)) => return Err(self.lost(&name, end, "it is incomplete")),
            Some(StoredPart::Boundaries(boundaries)) => boundaries,
            None => return Err(self.lost(&name, self.find_next_part(shelf, number)?, ABSENT)),
        };
        let mut ranges = boundaries.iter().zip(boundaries.iter().skip(1));
        let Some((&first, &end)) = ranges.find(|(_, end)| index < **end) else {
            return Err(self.lost(&name, end, format!("no segment holds the record {index}")));
        };
        let name = segment_name(&name, first, end);
        if let Some(StoredPart::Records(segment)) = self.fetch(&name, end)? {
            return Ok(segment);
        }
        self.find_next_part(shelf, number)?;
        Err(self.lost(&name, end, ABSENT))
    }

    /// Uploads an object to the archive and verifies it by reading it back.
    /// Verification matters because the nodes then delete their local copies.
    fn store(&self, name: &str, part: &Bytes) -> Result<()> {
        let back =
            self.objects.put_file(name, part.clone()).and_then(|()| self.objects.get_file(name));
        let why = match back {
            Ok(Some(back)) if back == *part => return Ok(()),
            Ok(_) => format!(
                "the content of {name} in {} differs from the uploaded content",
                self.objects.address()
            ),
            Err(error) => error.to_string(),
        };
        Err(Fault::new(codes::UNAVAILABLE_ARCHIVE, why))
    }

    /// Returns the cache entry for a part. Concurrent readers of the same part wait for each other,
    /// but not for readers of other parts.
    fn cache_entry(&self, name: &str) -> CachedPart {
        let mut parts = self.parts.lock().unwrap_or_else(PoisonError::into_inner);
        let known = parts.iter().position(|(known, _)| known == name);
        let cache_entry = match known.and_then(|at| parts.remove(at)) {
            Some((_, cache_entry)) => cache_entry,
            None => CachedPart::default(),
        };
        parts.push_back((name.to_owned(), cache_entry.clone()));
        if parts.len() > MAX_CACHED_PARTS {
            parts.pop_front();
        }
        cache_entry
    }
}

impl Archive for EventArchive {
    fn part_containing(
        &self,
        shelf: &ArchiveFolder,
        index: u64,
    ) -> Result<Arc<ArchivePart>, ArchiveError> {
        let losses = || self.losses.lock().unwrap_or_else(PoisonError::into_inner);
        losses().retain(|loss| loss.found_at.elapsed() < LOSS_LIFETIME);
        if let Some(loss) = losses().iter().find(|loss| loss.records.contains(&index)) {
            return Err(ArchiveError::Lost {
                until: loss.records.end,
                reason: loss.reason.clone(),
            });
        }
        let result = self.read_part(shelf, index);
        if let Err(ArchiveError::Lost { until, reason }) = &result {
            let (records, reason) = (index..*until, reason.clone());
            let mut losses = losses();
            losses.push_front(Loss { records, reason, found_at: Instant::now() });
            losses.truncate(MAX_CACHED_LOSSES);
        }
        result
    }
}

fn unavailable(error: impl Display) -> ArchiveError {
    ArchiveError::Unavailable(error.to_string())
}

impl Handle {
    /// Copies all complete parts of the event log to the archive, if this node is the leader. After
    /// an error, the parts stay on the disks.
    pub(crate) async fn archive_events(&self, member: &Arc<MemberNode>) {
        let Some(archive) = &member.archive else { return };
        if member.standing.raft().role != Role::Leader {
            return;
        }
        match self.store_parts(member, archive).await {
            Ok(()) => {
                if archive.is_unavailable.swap(false, Ordering::Relaxed) {
                    tracing::info!("events can be archived again");
                }
            }
            Err(fault) => {
                archive.is_unavailable.store(true, Ordering::Relaxed);
                tracing::warn!(
                    "cannot archive events, so they stay on the disks of the nodes: {}",
                    fault.0.message
                );
            }
        }
    }

    async fn store_parts(
        &self,
        member: &Arc<MemberNode>,
        archive: &Arc<EventArchive>,
    ) -> Result<()> {
        loop {
            let look = |it: &tenon_replica::Coordinator| {
                let meta = it.replica().meta();
                (meta.retention.shelves.clone(), meta.first_record, meta.next_record)
            };
            let (known, needed, persisted) = self.query(look).await.ok_or_else(stopping_error)?;
            let until = known.last().map_or(0, |shelf| shelf.until);
            // Parts that are no longer needed are not copied.
            let part = until.max(needed) / RECORDS;
            let end = (part + 1) * RECORDS;
            if end > persisted {
                return Ok(());
            }
            let shelf = member.identity.cluster.clone();
            let (events, store) = (member.state.events(), archive.clone());
            let name = name(&shelf, part);
            let first = (part * RECORDS).max(1).max(needed);
            blocking(move || store.store_part(&name, &events, first, end)).await?;
            let shelf = ArchiveFolder { name: shelf, until: end };
            let time = now();
            let command = Command::from(Retain { time, change: RetentionChange::Shelved(shelf) });
            self.request(command.into(), time.plus_millis(CHANGE_TIMEOUT_MS)).await?;
        }
    }

    /// Returns the index up to which this node can delete event log records from its disk. Only
    /// archived records that a restart does not need qualify. The newest `bytes` bytes of the log
    /// are always kept.
    pub(crate) async fn find_deletable_records(
        &self,
        member: &Arc<MemberNode>,
        bytes: u64,
    ) -> Result<u64> {
        let look = |it: &tenon_replica::Coordinator| {
            let replica = it.replica();
            (replica.needed_from(), replica.shelved_to(), replica.meta().first_record)
        };
        let (needed, shelved, first) = self.query(look).await.ok_or_else(stopping_error)?;
        if needed != first {
            // Runs were deleted just now. The archive may lack their records, and the disk will
            // free this space soon.
            return Ok(needed);
        }
        let events = member.events.clone();
        blocking(move || {
            events.learn_first_seq();
            let until = events.journal().newest(bytes).min(shelved).min(events.shelved_until());
            let (given, why) = events.verify_archived(needed, until);
            if let Some(why) = why {
                tracing::warn!(
                    "old events stay on this disk, because they are missing in the archive: {why}"
                );
            }
            Ok(given)
        })
        .await
    }

    /// Deletes parts from the archive that no run needs anymore, if this node is the leader.
    pub(crate) async fn clear_archive(&self, member: &Arc<MemberNode>) -> Result<()> {
        let Some(archive) = member.archive.clone() else { return Ok(()) };
        if member.standing.raft().role != Role::Leader {
            return Ok(());
        }
        let look = |it: &tenon_replica::Coordinator| {
            let meta = it.replica().meta();
            (meta.retention.clone(), meta.first_record)
        };
        let (kept, needed) = self.query(look).await.ok_or_else(stopping_error)?;
        // Only parts of this cluster are deleted. After a restore from a backup, the archive can
        // also contain parts that still belong to the original cluster.
        let own = &member.identity.cluster;
        let end = (needed / RECORDS).min(kept.cleared + MAX_DELETED_PARTS);
        if end <= kept.cleared || kept.shelves.last().is_none_or(|shelf| shelf.name != *own) {
            return Ok(());
        }
        let names: Vec<String> = (kept.cleared..end).map(|part| name(own, part)).collect();
        let removed = blocking(move || {
            let removed = archive.remove_parts(names);
            removed.map_err(|why| Fault::new(codes::UNAVAILABLE_ARCHIVE, why))
        })
        .await;
        if let Err(fault) = removed {
            tracing::warn!("cannot delete old events from the archive: {}", fault.0.message);
            return Ok(());
        }
        let time = now();
        let command = Command::from(Retain { time, change: RetentionChange::Cleared(end) });
        self.request(command.into(), time.plus_millis(CHANGE_TIMEOUT_MS)).await?;
        Ok(())
    }
}

/// Reads the records `first..end` from this node's event log, but stops after [`SEGMENT_BYTES`].
fn read_segment(events: &EventSource, first: u64, end: u64) -> Result<ArchivePart> {
    let mut segment = ArchivePart { first, records: Vec::new() };
    let mut bytes = 0;
    while segment.end() < end {
        let next = segment.end();
        let found = events.read(next, READ_BYTES)?;
        if found.first().is_none_or(|(index, _)| *index != next) {
            let message = format!("the event log of this node does not contain record {next}");
            return Err(Fault::new(codes::UNAVAILABLE_ARCHIVE, message));
        }
        for (_, record) in found.into_iter().take_while(|(index, _)| *index < end) {
            bytes += record.len();
            segment.records.push(record);
            if bytes >= SEGMENT_BYTES {
                return Ok(segment);
            }
        }
    }
    Ok(segment)
}
