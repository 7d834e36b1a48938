//! Replaces old records by smaller ones, to free disk space in the middle of a journal.
//!
//! All records keep their indices. A new segment file replaces the old one under the same name.
//! After a crash, one of them exists. Readers that have opened the old file can still read it.

use crate::cursor::CursorItem;
use crate::disk::FileWriter;
use crate::journal::{Journal, Segment, Shared, lock};
use crate::maintain::write_bytes;
use crate::{Error, frame};

/// A segment is rewritten only if this frees at least 1/N of its size, where N is this constant.
const MIN_FREED_DENOMINATOR: u64 = 4;

/// A callback that returns a record's new content, or `None` to leave the record unchanged. It is
/// called twice per record and must return the same result both times.
pub type Replacement<'a> = dyn FnMut(u64, &[u8]) -> Option<Vec<u8>> + 'a;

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

    /// Rewrites records before the index `until` to save space, and returns the number of bytes
    /// freed. Skips the newest segment, compressed segments, and segments where the saving would be
    /// too small. Other threads can keep appending meanwhile.
    pub fn replace_records(
        &self,
        until: u64,
        replacement: &mut Replacement<'_>,
    ) -> Result<u64, Error> {
        let segments = {
            let state = self.shared.usable_state()?;
            let ends = state.segments.iter().skip(1).map(|next| next.file.first);
            let ended = state.segments.iter().zip(ends).filter(|(_, end)| *end <= until);
            ended.filter(|(it, _)| !it.file.sealed).map(|(it, _)| it.file.first).collect::<Vec<_>>()
        };
        let mut freed = 0;
        for first in segments {
            let _maintenance = self.shared.lock_maintenance();
            // The segment may have been deleted by another thread.
            let segment = self
                .shared
                .usable_state()?
                .segments
                .iter()
                .find(|it| it.file.first == first)
                .cloned();
            if let Some(segment) = segment.filter(|segment| !segment.file.sealed) {
                freed += self.shared.replace_in_segment(&segment, replacement)?;
            }
        }
        Ok(freed)
    }
}

impl Shared {
    fn replace_in_segment(
        &self,
        old: &Segment,
        replacement: &mut Replacement<'_>,
    ) -> Result<u64, Error> {
        let (mut size, mut freed) = (0, 0);
        self.visit_records(old, |index, record| {
            size += record.len() as u64;
            if let Some(less) = replacement(index, record) {
                freed += record.len().saturating_sub(less.len()) as u64;
            }
            Ok(())
        })?;
        if freed == 0 || freed < size / MIN_FREED_DENOMINATOR {
            return Ok(0);
        }
        // The new segment has no seek points except its first record, which has the same offset in
        // the old and in the new file.
        let new = Segment::new(old.file.clone());
        if let Some(place) = lock(&self.state).segments.iter_mut().find(|it| it.file == old.file) {
            *place = new.clone();
        }
        self.write_segment(&new, |out: &mut FileWriter| {
            let mut bytes = Vec::new();
            self.visit_records(old, |index, record| {
                bytes.clear();
                let less = replacement(index, record);
                // All segments except the newest one are synced. Therefore, each record can state
                // that the previous one was synced.
                frame::encode_record(
                    &mut bytes,
                    self.salt,
                    index,
                    index - 1,
                    less.as_deref().unwrap_or(record),
                );
                write_bytes(out, &bytes, &new)
            })
        })?;
        Ok(freed)
    }

    fn visit_records(
        &self,
        segment: &Segment,
        mut visit_records: impl FnMut(u64, &[u8]) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut cursor = self.open_cursor(segment, segment.file.first)?;
        loop {
            let index = cursor.next_index();
            match cursor.next()? {
                CursorItem::Record(payload) => visit_records(index, &cursor.bytes()[payload])?,
                CursorItem::End => return Ok(()),
                CursorItem::Invalid(reason) => {
                    return Err(segment.file.damaged(cursor.offset(), reason));
                }
            }
        }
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
        let freed = journal.replace_records(200, &mut drop_large).unwrap();
        assert!(freed > 50_000);
        assert!(journal.disk_bytes() + freed <= before + 100);
        assert_eq!(journal.replace_records(200, &mut drop_large).unwrap(), 0);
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
    fn interrupted_replacement_leaves_valid_segments() {
        for seed in 0..60 {
            let disk = SimDisk::new(seed);
            let journal = open(&disk);
            for index in 1..=100 {
                journal.append(&[&record(index)]).unwrap();
            }
            journal.sync().unwrap();
            let mut random = Random::new(seed);
            let fault = Fault {
                on: None,
                after: random.below(25),
                times: 1,
                error: std::io::ErrorKind::StorageFull,
            };
            disk.inject(fault);
            let replaced = journal.replace_records(u64::MAX, &mut drop_large);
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
