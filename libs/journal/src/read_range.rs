//! Reads ranges of records from a journal that this process writes, including records that are not
//! synced.
//!
//! After each range, the journal stores the cursor: an open file with the data that was read ahead.
//! A call that continues at this position can use it. All cursors are removed when stored records
//! change.
//!
//! With [`Verify::Tail`](crate::Verify::Tail), older segments have no seek points after a restart.
//! The journal therefore adds seek points whenever a call scans such a segment for its first record.

use std::sync::{Arc, MutexGuard};

use crate::Error;
use crate::cursor::RecordCursor;
use crate::journal::{Journal, Segment, Shared, lock};
use crate::reader::Reader;

/// Maximum number of cached read cursors. Each cursor holds a read-ahead buffer of a few hundred
/// KiB.
const MAX_CURSORS: usize = 4;

/// A cache of cursors from earlier `read_range` calls, which lets a later call resume where one of
/// them stopped.
#[derive(Default)]
pub(crate) struct ReadCursors {
    /// How many times the cursor cache has been cleared. A cursor opened before the latest clearing
    /// is stale and must not be cached.
    removals: u64,
    cursors: Vec<RecordCursor>,
}

impl ReadCursors {
    pub fn forget(&mut self) {
        self.removals += 1;
        self.cursors.clear();
    }
}

impl Journal {
    /// Reads records starting at index `from`, up to `max_bytes` of payload in total. At least one
    /// record is returned if any exists. The list is empty if `from` has not been appended yet.
    /// Fails with [`Error::Gone`] if `from` was deleted.
    ///
    /// Unsynced records are included. The result may stop short of `max_bytes`; call again with the
    /// next index to continue.
    pub fn read_range(&self, from: u64, max_bytes: usize) -> Result<Vec<(u64, Vec<u8>)>, Error> {
        let (first, file_next, next) = {
            let state = lock(&self.shared.state);
            (state.first(), state.file_next, state.next)
        };
        if from < first {
            return Err(Error::Gone { index: from, first });
        }
        if from >= next {
            return Ok(Vec::new());
        }
        if from >= file_next {
            self.flush()?;
        }
        let until = lock(&self.shared.state).file_next;
        let (removals, cursor) = {
            let mut read_cursors = self.shared.read_cursors();
            let at = read_cursors.cursors.iter().position(|cursor| cursor.next_index() == from);
            (read_cursors.removals, at.map(|at| read_cursors.cursors.remove(at)))
        };
        let mut reader =
            Reader::with_shared(Arc::clone(&self.shared), from, Some(until)).with_cursor(cursor);
        let mut records = Vec::new();
        let mut bytes = 0;
        let mut excess = None;
        while bytes < max_bytes || records.is_empty() {
            let Some(record) = reader.next()? else { break };
            bytes += record.payload.len();
            if bytes > max_bytes && !records.is_empty() {
                excess = Some(record.payload.len());
                break;
            }
            records.push((record.index, record.payload.to_vec()));
        }
        let (cursor, passed) = reader.into_parts();
        if let Some(passed) = passed {
            self.shared.keep_seek_points(&passed, removals);
        }
        let mut read_cursors = self.shared.read_cursors();
        if let Some(mut cursor) = cursor.filter(|_| read_cursors.removals == removals) {
            if let Some(length) = excess {
                cursor.step_back(length);
            }
            if read_cursors.cursors.len() >= MAX_CURSORS {
                read_cursors.cursors.remove(0);
            }
            read_cursors.cursors.push(cursor);
        }
        Ok(records)
    }
}

impl Journal {
    /// Finds where the last `bytes` bytes of the journal begin, rounded to whole segments. Returns
    /// the index of the first record there. If the journal is smaller than `bytes`, returns its
    /// first index.
    pub fn newest(&self, bytes: u64) -> u64 {
        let files: Vec<_> = {
            let state = lock(&self.shared.state);
            state.segments.iter().map(|it| (it.file.first, it.file.path.clone())).collect()
        };
        let (mut sum, mut newest) = (0, self.first_index());
        for (first, path) in files.iter().rev() {
            newest = *first;
            sum += self.shared.disk().length(path).unwrap_or(0);
            if sum >= bytes {
                break;
            }
        }
        newest
    }
}

impl Shared {
    /// Stores the seek points that a reader has found, unless stored records may have changed in the
    /// meantime. `removals` is the value of [`ReadCursors::removals`] before the reader started.
    fn keep_seek_points(&self, passed: &Segment, removals: u64) {
        // A change in progress holds this lock. A completed change has incremented `removals`.
        let Ok(_maintenance) = self.maintenance.try_lock() else { return };
        if self.read_cursors().removals == removals {
            let mut state = lock(&self.state);
            state.segments.iter_mut().for_each(|segment| segment.add_seek_points_of(passed));
        }
    }

    /// Locks and returns the stored cursors.
    pub fn read_cursors(&self) -> MutexGuard<'_, ReadCursors> {
        lock(&self.read_cursors)
    }
}
