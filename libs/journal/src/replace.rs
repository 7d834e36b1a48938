//! Replaces old records by smaller ones, to free disk space in the middle of a journal.
//!
//! All records keep their indices. A compressed segment file replaces the old one. After a crash,
//! one of them is valid. Readers that have opened the old file can still read it.

use std::ops::Range;

use crate::Error;
use crate::journal::{Journal, lock};

/// The zstd level of a segment whose records were replaced.
const COMPRESSION_LEVEL: i32 = 3;

/// A callback that returns a record's new content, or `None` to leave the record unchanged.
pub type Replacement<'a> = dyn FnMut(u64, &[u8]) -> Option<Vec<u8>> + 'a;

/// A segment to which no more records are appended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClosedSegment {
    /// The indices of the records in the segment.
    pub records: Range<u64>,
    /// The size of the file in bytes.
    pub bytes: u64,
    /// Whether the file is compressed.
    pub is_compressed: bool,
}

impl Journal {
    /// Rolls over to a new segment if the current segment has at least `bytes` bytes. This makes
    /// its records eligible for [`Journal::replace_records`].
    pub fn end_segment(&self, bytes: u64) -> Result<(), Error> {
        let _maintenance = self.shared.lock_maintenance();
        let mut writer = lock(&self.shared.writer);
        let next = self.shared.usable_state()?.file_next;
        if writer.active.as_ref().is_some_and(|active| active.offset >= bytes) {
            self.shared.begin_segment(&mut writer, next)?;
            self.shared.sync_files(&mut writer)?;
        }
        Ok(())
    }

    /// Returns all segments except the newest one, oldest first.
    pub fn closed_segments(&self) -> Vec<ClosedSegment> {
        let files: Vec<_> =
            lock(&self.shared.state).segments.iter().map(|segment| segment.file.clone()).collect();
        let pairs = files.iter().zip(files.iter().skip(1));
        let closed = pairs.filter_map(|(file, next)| {
            // Another thread may have deleted the file.
            let bytes = self.shared.disk().length(&file.path).ok()?;
            Some(ClosedSegment {
                records: file.first..next.first,
                bytes,
                is_compressed: file.sealed,
            })
        });
        closed.collect()
    }

    /// Rewrites a segment with replaced records, and compresses it. Returns the number of bytes
    /// freed. Does nothing if the segment no longer exists. Other threads can keep appending
    /// meanwhile.
    pub fn replace_records(
        &self,
        segment: &ClosedSegment,
        replacement: &mut Replacement<'_>,
    ) -> Result<u64, Error> {
        let shared = &self.shared;
        let _maintenance = shared.lock_maintenance();
        let old = shared.usable_state()?.segments.windows(2).find_map(|pair| match pair {
            [old, next] if segment.records == (old.file.first..next.file.first) => {
                Some(old.clone())
            }
            _ => None,
        });
        let Some(old) = old else { return Ok(0) };
        let new = shared.compress_segment(&old, COMPRESSION_LEVEL, replacement)?;
        let bytes =
            shared.disk().length(&new.path).map_err(Error::io("stat the file", &new.path))?;
        Ok(segment.bytes.saturating_sub(bytes))
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::Options;
    use crate::disk::sim::{Fault, Random, SimDisk};

    /// Creates a test record. Every third record is 1000 bytes long, and the others are 10 bytes
    /// long.
    fn record(index: u64) -> Vec<u8> {
        vec![index as u8; if index.is_multiple_of(3) { 1000 } else { 10 }]
    }

    fn open(disk: &SimDisk) -> Journal {
        let options = Options { disk: disk.mount(), segment_bytes: 10_000, ..Options::default() };
        Journal::open("/j", options).unwrap().0
    }

    fn drop_large(_: u64, record: &[u8]) -> Option<Vec<u8>> {
        (record.len() > 500).then(|| b"gone".to_vec())
    }

    /// Applies [`drop_large`] to all segments that end at or before `until`.
    fn replace_before(journal: &Journal, until: u64) -> Result<u64, Error> {
        let segments = journal.closed_segments();
        let selected = segments.iter().filter(|segment| segment.records.end <= until);
        selected.map(|segment| journal.replace_records(segment, &mut drop_large)).sum()
    }

    fn contents(journal: &Journal) -> Vec<(u64, Vec<u8>)> {
        journal.iter(journal.first_index()).map(Result::unwrap).collect()
    }

    #[test]
    fn replaced_records_keep_their_indices() {
        let disk = SimDisk::new(1);
        let journal = open(&disk);
        for index in 1..=300 {
            journal.append(&[&record(index)]).unwrap();
        }
        journal.sync().unwrap();
        let before = journal.disk_bytes();
        // This reader has opened a segment that is replaced below.
        let mut reader = journal.reader(10);
        assert_eq!(reader.next().unwrap().unwrap().index, 10);
        assert_eq!(journal.read_range(10, 100).unwrap()[0].0, 10);

        journal.end_segment(1).unwrap();
        let freed = replace_before(&journal, 200).unwrap();
        assert!(freed > 50_000);
        assert!(journal.disk_bytes() + freed <= before + 100);
        assert_eq!(replace_before(&journal, 200).unwrap(), 0);
        let now = contents(&journal);
        assert_eq!(now.len(), 300);
        let is_short = |index: &u64| now[*index as usize - 1].1 == b"gone";
        assert!((1..150).filter(|index| index % 3 == 0).all(|index| is_short(&index)));
        assert!((200..=300).all(|index| now[index as usize - 1].1 == record(index)));
        assert_eq!(journal.read(101).unwrap(), Some(record(101)));
        for index in 11..=300 {
            assert_eq!(reader.next().unwrap().unwrap().index, index);
        }
        drop((reader, journal));
        assert_eq!(contents(&open(&disk)), now);
    }

    #[test]
    fn reading_starts_at_any_record_of_a_segment_that_was_rewritten_twice() {
        let disk = SimDisk::new(1);
        let options =
            || Options { disk: disk.mount(), verify: crate::Verify::Tail, ..Options::default() };
        let journal = Journal::open("/j", options()).unwrap().0;
        for index in 1..=4000 {
            journal.append(&[&record(index)]).unwrap();
        }
        journal.sync().unwrap();
        journal.end_segment(1).unwrap();
        let mut expected: Vec<_> = (0..=4000).map(record).collect();
        for divisor in [7, 5] {
            let mut replacement =
                |index: u64, _: &[u8]| index.is_multiple_of(divisor).then(Vec::new);
            journal.replace_records(&journal.closed_segments()[0], &mut replacement).unwrap();
            expected.iter_mut().step_by(divisor as usize).for_each(Vec::clear);
        }
        let assert_readable = |journal: &Journal| {
            for index in (1..=4000).step_by(93) {
                let records = journal.read_range(index, 1).unwrap();
                assert_eq!(records[0], (index, expected[index as usize].clone()));
            }
        };
        assert_readable(&journal);
        drop(journal);
        assert_readable(&Journal::open("/j", options()).unwrap().0);
    }

    #[test]
    fn interrupted_replacement_leaves_valid_segments() {
        for seed in 0..60 {
            let disk = SimDisk::new(seed);
            let journal = open(&disk);
            for index in 1..=100 {
                journal.append(&[&record(index)]).unwrap();
            }
            journal.sync().unwrap();
            // The oldest segments are already compressed.
            for segment in journal.closed_segments().iter().take(seed as usize % 3) {
                journal.replace_records(segment, &mut |_, _| None).unwrap();
            }
            let mut random = Random::new(seed);
            let fault = Fault {
                on: None,
                after: random.below(25),
                times: 1,
                error: std::io::ErrorKind::StorageFull,
            };
            disk.inject(fault);
            let replaced = replace_before(&journal, u64::MAX);
            disk.clear_faults();
            if replaced.is_err() && seed % 2 == 0 {
                // The journal accepts more records, unless the content of the disk is unknown.
                if journal.append(&[&record(101)]).is_ok() && journal.sync().is_ok() {
                    assert_eq!(contents(&journal).len(), 101);
                }
            }
            disk.crash(&mut random);
            drop(journal);
            let journal = open(&disk);
            for (index, content) in contents(&journal) {
                assert!(
                    content == record(index) || content == b"gone",
                    "record {index}, seed {seed}"
                );
            }
            assert!(journal.last_index() >= 100);
            assert!(
                !disk
                    .files()
                    .iter()
                    .any(|(path, _)| path.extension().is_some_and(|it| it == "tmp"))
            );
            assert!(disk.content(Path::new("/j")).is_none());
        }
    }
}
