//! Reads records from the archive that are no longer on the disk. Readers see one continuous log.

use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use super::EventLogReader;
use super::removed::is_removed;
use crate::archive::{Archive, ArchiveError, ArchiveFolder, RECORDS};
use crate::error::{Error, Result};

/// Number of bytes of the event log that are compared with the archive at a time.
const COMPARISON_BYTES: usize = 1 << 20;

/// Records with their indexes.
type Records = Vec<(u64, Arc<[u8]>)>;

/// Consecutive records whose objects in the archive are missing or damaged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gap {
    /// The index of the first record after the gap.
    pub end: u64,
    /// The sequence number before that of the next existing event, or `None` if no event follows.
    pub last_seq: Option<u64>,
    /// A description that names the first lost object.
    pub reason: String,
}

/// Access to the event log records in the archive, which are older than those on the disk.
#[derive(Clone, Default)]
pub(super) struct ArchivedRecords {
    shelves: Arc<Mutex<Vec<ArchiveFolder>>>,
    archive: Arc<OnceLock<Arc<dyn Archive>>>,
    /// The index of the first archived record and the sequence number of its event. `None` if they
    /// were not read yet.
    first: Arc<Mutex<Option<(u64, u64)>>>,
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl ArchivedRecords {
    /// Sets the folders of the archive from which records can be read.
    pub fn set_shelves(&self, shelves: &[ArchiveFolder]) {
        let mut known = lock(&self.shelves);
        if *known != shelves {
            *known = shelves.to_vec();
        }
    }

    /// Returns the index after the last archived record, or 0 if there is no archive.
    pub fn until(&self) -> u64 {
        let until = lock(&self.shelves).last().map_or(0, |shelf| shelf.until);
        if self.archive.get().is_some() { until } else { 0 }
    }

    /// Reads archived records starting at index `from`, without crossing into the next archive
    /// part or segment. The result is empty if that record is not archived.
    fn read(&self, from: u64, max_bytes: usize) -> Result<Records, ArchiveError> {
        let Some(archive) = self.archive.get() else { return Ok(Vec::new()) };
        let shelf = lock(&self.shelves).iter().find(|shelf| from < shelf.until).cloned();
        let Some(shelf) = shelf else { return Ok(Vec::new()) };
        let part = archive.part_containing(&shelf, from)?;
        let Some(skip) = from.checked_sub(part.first) else { return Ok(Vec::new()) };
        let mut bytes = 0;
        let mut records = Vec::new();
        let rest = part.records.iter().skip(usize::try_from(skip).unwrap_or(usize::MAX));
        for (index, record) in (from..).zip(rest) {
            bytes += record.len();
            records.push((index, record.clone()));
            if bytes >= max_bytes {
                break;
            }
        }
        Ok(records)
    }
}

impl EventLogReader {
    /// Sets the archive from which event log records are read if they are no longer on the disk.
    pub fn attach(&self, archive: Arc<dyn Archive>) {
        // The archive never changes while the process is running.
        let _ = self.shelved.archive.set(archive);
    }

    /// Returns the index after the last archived record, or 0 if there is no archive.
    pub fn shelved_until(&self) -> u64 {
        self.shelved.until()
    }

    /// Reads archived records. The `last_seq` of a gap is not set, because finding it needs further
    /// reads.
    pub(super) fn read_shelved(
        &self,
        from: u64,
        max_bytes: usize,
    ) -> Result<Vec<(u64, Arc<[u8]>)>> {
        self.shelved.read(from, max_bytes).map_err(|error| match error {
            ArchiveError::Unavailable(reason) => Error::Archive(reason),
            ArchiveError::Lost { until, reason } => {
                // The disk may still have the later records of the lost object.
                let end = until.min(self.journal.first_index()).max(from + 1);
                Error::Gap(Gap { end, last_seq: None, reason })
            }
        })
    }

    /// Compares event log records on the disk with their copies in the archive, to verify that they
    /// can be deleted from the disk.
    ///
    /// The comparison starts at index `from` and ends before `until`. Returns the index after the
    /// last verified record. If that is less than `until`, also returns a description of the
    /// problem.
    pub fn verify_archived(&self, from: u64, until: u64) -> (u64, Option<String>) {
        let mut at = from.max(self.journal.first_index());
        while at < until {
            let end = until.min((at / RECORDS + 1) * RECORDS);
            match self.is_archived(at, end) {
                Ok(true) => at = end,
                Ok(false) => {
                    let why = format!(
                        "part {} of the archive differs from the event log on the disk",
                        at / RECORDS
                    );
                    return (at, Some(why));
                }
                Err(error) => return (at, Some(error.to_string())),
            }
        }
        (at, None)
    }

    /// Returns true if the records in `first..end` are identical on disk and in the archive. The
    /// range must lie within one archive part.
    fn is_archived(&self, first: u64, end: u64) -> Result<bool> {
        let mut at = first;
        while at < end {
            let before = at;
            let shelved = self.read_shelved(at, COMPARISON_BYTES)?;
            let local = self.journal.read_range(at, COMPARISON_BYTES)?;
            for ((index, record), (same, copy)) in local.into_iter().zip(shelved) {
                if index >= end {
                    break;
                }
                // If a run was removed, its output may have been deleted in only one of the two
                // copies.
                let is_same = *copy == *record || is_removed(&copy) || is_removed(&record);
                if same != index || !is_same {
                    return Ok(false);
                }
                at = index + 1;
            }
            if at == before {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns the sequence number of the oldest retained event, without contacting the archive. If
    /// that event is only in the archive, this may return the number of the oldest event on disk
    /// instead.
    pub fn first_seq(&self) -> Option<u64> {
        let first = self.first_index();
        let local = self.journal.first_index();
        if first >= local {
            return self.learn_first_seq();
        }
        let known = *lock(&self.shelved.first);
        match known {
            Some((index, seq)) if index == first => Some(seq),
            _ => self.first_seq_from(local, self.visible() + 1).ok().flatten().map(|(_, seq)| seq),
        }
    }

    /// Returns the sequence number of the oldest retained event. This may block while the event is
    /// fetched from the archive.
    pub fn learn_first_seq(&self) -> Option<u64> {
        let first = self.first_index();
        let known = *lock(&self.shelved.first);
        if let Some((_, seq)) = known.filter(|(index, _)| *index == first) {
            return Some(seq);
        }
        let found = self.first_seq_from(first, self.visible() + 1).ok().flatten();
        let (_, seq) = found?;
        *lock(&self.shelved.first) = Some((first, seq));
        Some(seq)
    }
}

#[cfg(test)]
mod tests {
    use tenon_engine::{Event, Kind, Time};

    use super::*;
    use crate::archive::ArchivePart;
    use crate::event_log::EventLog;

    /// An archive in memory.
    #[derive(Default)]
    struct MemoryArchive(Mutex<Vec<ArchivePart>>);

    impl Archive for MemoryArchive {
        fn part_containing(
            &self,
            _: &ArchiveFolder,
            index: u64,
        ) -> Result<Arc<ArchivePart>, ArchiveError> {
            let number = index / RECORDS;
            let part = lock(&self.0).get(usize::try_from(number).unwrap()).cloned();
            let (until, reason) = ((number + 1) * RECORDS, format!("there is no part {number}"));
            part.map(Arc::new).ok_or(ArchiveError::Lost { until, reason })
        }
    }

    #[test]
    fn records_are_deletable_only_if_the_archive_has_them() {
        let dir = tempfile::tempdir().unwrap();
        let mut log = EventLog::open(tenon_journal::disk::real(), dir.path(), 1).unwrap();
        for number in 1..3000 {
            log.append_event(&Event::new(Kind::AgentUp, Time(number))).unwrap();
        }
        log.publish();
        log.sync().unwrap();
        log.set_shelves(&[ArchiveFolder { name: "c".to_owned(), until: 2 * RECORDS }]);
        let reader = log.reader();
        let part = |first: u64, end: u64| {
            let records = reader.read(first, usize::MAX).unwrap().into_iter();
            let records = records.take_while(|(index, _)| *index < end).map(|(_, it)| it);
            ArchivePart { first, records: records.collect() }
        };
        let parts = Arc::new(MemoryArchive::default());
        reader.attach(parts.clone());
        let (first, second) = (part(1, RECORDS), part(RECORDS, 2 * RECORDS));
        let mut torn = second.clone();
        torn.records.truncate(500);
        for (there, until) in [
            (vec![], 1),
            (vec![first.clone()], RECORDS),
            (vec![first.clone(), torn], RECORDS),
            (vec![first.clone(), first.clone()], RECORDS),
            (vec![first, second], 2000),
        ] {
            *lock(&parts.0) = there;
            let (given, why) = reader.verify_archived(0, 2000);
            assert_eq!((given, why.is_none()), (until, until == 2000), "{why:?}");
        }
    }
}
