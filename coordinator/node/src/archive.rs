//! The archive of the event log: an object store that all nodes share.
//!
//! The leader copies complete parts of the event log to the archive. Each node can then delete
//! these parts from its disk, and reads them from the archive when they are needed. If the archive
//! is not available, the parts stay on the disks.

use std::collections::VecDeque;
use std::fmt::Display;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use tenon_blobs::ObjectStore;
use tenon_consensus::Role;
use tenon_fault::{Fault, Result, codes};
use tenon_replica::archive::{
    Archive, ArchiveFolder, ArchivePart, RECORDS, SEGMENT_BYTES, boundaries_name, name,
    segment_name,
};
use tenon_replica::command::{Command, Retain, RetentionChange};
use tenon_replica::wall_clock::now;
use tenon_service::{EventSource, blocking};

use super::membership::stopping_error;
use super::{Handle, MemberNode};

/// The number of archived parts, segments and lists of segments that are cached in memory. Readers of
/// old events usually need the same one several times.
const MAX_CACHED_PARTS: usize = 6;
/// The maximum number of parts of the event log that are deleted from the archive at once.
const MAX_DELETED_PARTS: u64 = 1000;
/// The approximate number of bytes that are read from the event log at a time.
const READ_BYTES: usize = 1 << 20;
/// The timeout, in milliseconds, for recording the archive's progress in the replicated state.
const CHANGE_TIMEOUT_MS: i64 = 10_000;

/// The in-memory copy of an archived object. It is `None` until the first download has finished.
type CachedPart = Arc<Mutex<Option<StoredPart>>>;

/// An archived object: records, or a list of segment boundaries.
#[derive(Clone)]
enum StoredPart {
    Records(Arc<ArchivePart>),
    /// The first index of each segment of a large part, followed by the end of the last one.
    Boundaries(Vec<u64>),
}

/// The object store that holds the archived event log, with a cache of recently read parts.
pub(crate) struct EventArchive {
    objects: ObjectStore,
    parts: Mutex<VecDeque<(String, CachedPart)>>,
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

    /// Returns a part or segment from the cache, or else from the object store.
    fn fetch(&self, name: &str) -> Result<StoredPart, String> {
        let cache_entry = self.cache_entry(name);
        let mut cache_entry = cache_entry.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(part) = &*cache_entry {
            return Ok(part.clone());
        }
        let part = match self.objects.get_file(name).map_err(|error| error.to_string())? {
            Some(stored) => {
                let part = ArchivePart::decode(&stored);
                StoredPart::Records(Arc::new(part.map_err(|why| self.describe_damage(name, why))?))
            }
            None => {
                let missing = || format!("{} does not contain {name}", self.objects.address());
                StoredPart::Boundaries(self.fetch_boundaries(name)?.ok_or_else(missing)?)
            }
        };
        Ok(cache_entry.insert(part).clone())
    }

    fn describe_damage(&self, name: &str, why: impl Display) -> String {
        format!("cannot read {name} in {}: {why}", self.objects.address())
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
    fn part_containing(&self, shelf: &str, index: u64) -> Result<Arc<ArchivePart>, String> {
        let name = name(shelf, index / RECORDS);
        let boundaries = match self.fetch(&name)? {
            StoredPart::Records(part) => return Ok(part),
            StoredPart::Boundaries(boundaries) => boundaries,
        };
        let mut ranges = boundaries.iter().zip(boundaries.iter().skip(1));
        let range = ranges.find(|(_, end)| index < **end);
        match range
            .map(|(first, end)| self.fetch(&segment_name(&name, *first, *end)))
            .transpose()?
        {
            Some(StoredPart::Records(segment)) => Ok(segment),
            _ => Err(self.describe_damage(&name, format!("no segment holds the record {index}"))),
        }
    }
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
