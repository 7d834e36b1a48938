//! Reads a journal, also while it is written by the same or by another process.
//!
//! A reader takes no lock and changes nothing. A reader in the process of the writer only returns
//! synced records. A reader in another process returns all written records. If the last record is
//! invalid, such a reader assumes that it is still being written, unless a later record proves that
//! it had been synced.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use crate::cursor::{CursorItem, RecordCursor, find_block};
use crate::disk::{self, Disk};
use crate::journal::{Segment, Shared, lock};
use crate::segment::{self, SegmentFile, SegmentHeader};
use crate::watch::DirectoryWatch;
use crate::{Error, frame};

/// A record of a journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record<'a> {
    /// The index of the record.
    pub index: u64,
    /// The content of the record.
    pub payload: &'a [u8],
}

/// Reads the records of a journal in order, and can wait for new ones.
pub struct Reader {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    shared: Option<Arc<Shared>>,
    cursor: Option<RecordCursor>,
    next: u64,
    until: Option<u64>,
    watch: Option<DirectoryWatch>,
    /// Set if the file ends with an incomplete record. Holds the record's offset, and the file
    /// length at the time it was found.
    unfinished: Option<(u64, u64)>,
    /// The seek points that the reader has passed on the way to its first record.
    passed: Option<Segment>,
}

impl Reader {
    /// Opens a journal for reading, while another process may write to it. Starts at the record
    /// `from`.
    pub fn open(dir: impl AsRef<Path>, from: u64) -> Result<Reader, Error> {
        let dir = dir.as_ref().to_owned();
        let disk = disk::real();
        disk.read_dir(&dir).map_err(Error::io("read the directory", &dir))?;
        Ok(Reader {
            disk,
            dir,
            shared: None,
            cursor: None,
            next: from.max(1),
            until: None,
            watch: None,
            unfinished: None,
            passed: None,
        })
    }

    pub(crate) fn with_shared(shared: Arc<Shared>, from: u64, until: Option<u64>) -> Reader {
        let dir = shared.dir.clone();
        Reader {
            disk: Arc::clone(&shared.options.disk),
            dir,
            shared: Some(shared),
            cursor: None,
            next: from.max(1),
            until,
            watch: None,
            unfinished: None,
            passed: None,
        }
    }

    /// Lets this reader reuse the open file and the buffer of an earlier reader of the same
    /// journal.
    pub(crate) fn with_cursor(self, cursor: Option<RecordCursor>) -> Reader {
        Reader { cursor, ..self }
    }

    /// Returns what other readers can reuse: the open file with its buffer, and the seek points that
    /// this reader has found.
    pub(crate) fn into_parts(self) -> (Option<RecordCursor>, Option<Segment>) {
        (self.cursor, self.passed)
    }

    /// Returns the index of the record that `next` will return.
    pub fn position(&self) -> u64 {
        self.next
    }

    /// Returns the next record, or `None` if there is none at the moment.
    #[expect(
        clippy::should_implement_trait,
        reason = "an Iterator cannot return records that borrow from it"
    )]
    pub fn next(&mut self) -> Result<Option<Record<'_>>, Error> {
        let limit = self.limit();
        let payload = loop {
            if limit.is_some_and(|limit| self.next >= limit) {
                return Ok(None);
            }
            if self.cursor.is_none() {
                self.cursor = self.open_segment()?;
            }
            let Some(cursor) = self.cursor.as_mut() else {
                return Ok(None);
            };
            match cursor.next()? {
                CursorItem::Record(_) if cursor.next_index() <= self.next => {
                    if !cursor.segment().sealed {
                        let new = || Segment::new(cursor.segment().clone());
                        let passed = self.passed.get_or_insert_with(new);
                        passed.add_seek_point(cursor.next_index(), cursor.offset());
                    }
                }
                CursorItem::Record(payload) => {
                    self.next = cursor.next_index();
                    break payload;
                }
                CursorItem::End => {
                    if !self.move_on(None, limit)? {
                        return Ok(None);
                    }
                }
                CursorItem::Invalid(reason) => {
                    if !self.move_on(Some(reason), limit)? {
                        return Ok(None);
                    }
                }
            }
        };
        let bytes = self.cursor.as_ref().map_or(&[][..], |cursor| &cursor.bytes()[payload]);
        Ok(Some(Record { index: self.next - 1, payload: bytes }))
    }

    /// Waits until the journal may contain a new record, and returns `true`. Returns `false` if the
    /// timeout expires first.
    pub fn wait(&mut self, timeout: Duration) -> Result<bool, Error> {
        if let Some(shared) = &self.shared {
            let state = lock(&shared.state);
            let next = self.next;
            let waited = shared
                .durable_changed
                .wait_timeout_while(state, timeout, |state| state.durable_next <= next);
            let (state, _) = waited.unwrap_or_else(PoisonError::into_inner);
            return Ok(state.durable_next > next);
        }
        match &self.watch {
            Some(watch) => Ok(watch.wait(timeout)),
            None => {
                // Changes before the watch was created cause no event, so the caller has to look
                // for records once more.
                self.watch = Some(DirectoryWatch::new(&self.dir)?);
                Ok(true)
            }
        }
    }

    /// Returns the index of the first record that the reader must not return, for example because
    /// it is not synced yet. `None` means no limit.
    fn limit(&self) -> Option<u64> {
        self.until.or_else(|| self.shared.as_ref().map(|shared| lock(&shared.state).durable_next))
    }

    /// Opens the segment with the next record.
    fn open_segment(&mut self) -> Result<Option<RecordCursor>, Error> {
        // A segment can be compressed or deleted after it was listed. In this case, the directory
        // is listed again.
        for _ in 0..100 {
            let segments = segment::list_segments(&*self.disk, &self.dir)?;
            let at = segments.partition_point(|segment| segment.first <= self.next);
            let Some(segment) = at.checked_sub(1).map(|at| &segments[at]) else {
                return match segments.first() {
                    Some(oldest) => Err(Error::Gone { index: self.next, first: oldest.first }),
                    None => Ok(None),
                };
            };
            let file = match segment.open(&*self.disk) {
                Err(Error::Io { source, .. }) if source.kind() == ErrorKind::NotFound => continue,
                other => other?,
            };
            let Some(head) = SegmentHeader::read(segment, &*file)? else {
                return Ok(None);
            };
            // A compressed segment can be replaced at any time, so its offsets must come from the
            // open file.
            let (index, offset) = if segment.sealed {
                find_block(segment, &*file, self.next)?
            } else {
                self.find_seek_point(segment).unwrap_or((segment.first, 0))
            };
            return Ok(Some(RecordCursor::new(segment.clone(), file, head.salt, index, offset)));
        }
        Ok(None)
    }

    /// Finds the nearest known offset from which the next record can be reached. Returns the record
    /// index and file offset of this seek point. Seek points are only available in the process that
    /// writes the journal.
    fn find_seek_point(&self, file: &SegmentFile) -> Option<(u64, u64)> {
        let state = lock(&self.shared.as_ref()?.state);
        state
            .segments
            .iter()
            .find(|segment| segment.file == *file)
            .map(|segment| segment.seek(self.next))
    }

    /// Handles the end of the current segment, or an invalid record. Returns `true` if reading can
    /// continue, and `false` if there are no more records at the moment.
    fn move_on(&mut self, bad: Option<String>, limit: Option<u64>) -> Result<bool, Error> {
        let Some(cursor) = self.cursor.as_mut() else {
            return Ok(false);
        };
        let (at, offset) = (cursor.next_index(), cursor.offset());
        let current = cursor.segment().clone();
        let later = segment::list_segments(&*self.disk, &self.dir)?
            .into_iter()
            .find(|segment| segment.first > current.first);
        let length = cursor.file().len().map_err(Error::io("stat the file", &current.path))?;
        match (later, bad) {
            (Some(later), None) if later.first == at => {
                self.cursor = None;
                return Ok(true);
            }
            // The writer may have completed this segment after it was read, so it is read again.
            (Some(_), _) if !current.sealed && !is_still_invalid(&*self.disk, cursor)? => {
                cursor.discard_read_ahead();
                return Ok(true);
            }
            (Some(later), None) => return Err(Error::Gone { index: at, first: later.first }),
            (Some(_), Some(reason)) => return Err(current.damaged(offset, reason)),
            (None, Some(reason)) if current.sealed => return Err(current.damaged(offset, reason)),
            (None, Some(reason)) => {
                let seen = Some((offset, length));
                if self.unfinished != seen {
                    let bytes = self.disk.read(&current.path);
                    let bytes = bytes.map_err(Error::io("read the file", &current.path))?;
                    let rest = bytes.get(offset as usize..).unwrap_or_default();
                    let proven = frame::find_proof_of_damage(rest, cursor.salt(), at).is_some();
                    if proven && is_still_invalid(&*self.disk, cursor)? {
                        return Err(current.damaged(offset, reason));
                    }
                    self.unfinished = seen;
                }
            }
            (None, None) if length < offset => {
                return Err(Error::Gone { index: self.next, first: at });
            }
            (None, None) => {}
        }
        if limit.is_some_and(|limit| at < limit) && is_still_invalid(&*self.disk, cursor)? {
            return Err(current.damaged(offset, format!("record {at} is missing")));
        }
        cursor.discard_read_ahead();
        Ok(false)
    }
}

/// Rereads a record that looked invalid. Returns `false` if it is valid now, because the writer has
/// since finished writing it.
fn is_still_invalid(disk: &dyn Disk, cursor: &RecordCursor) -> Result<bool, Error> {
    let (index, offset) = (cursor.next_index(), cursor.offset());
    let file = cursor.segment().open(disk)?;
    let mut again = RecordCursor::new(cursor.segment().clone(), file, cursor.salt(), index, offset);
    Ok(!matches!(again.next()?, CursorItem::Record(_)))
}
