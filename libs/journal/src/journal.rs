//! The writing side of a journal: appends records, writes them to segment files, and syncs the
//! files.
//!
//! The lock `state` is only held for a short time, and `writer` while files are written and synced.
//! Concurrent callers of `sync` wait for `writer`. The first one writes and syncs everything that
//! is buffered, so that the others have nothing left to do.
//!
//! Lock order: `maintenance`, then `writer`, then `state`. No lock is taken while `read_cursors` is
//! held.
//!
//! Invariants:
//! - `durable_next <= file_next <= next`
//! - Records below `durable_next` survive a power failure.
//! - Records from `file_next` on are complete and in order in `pending`, even after a failed write.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

use crate::active::ActiveSegment;
use crate::disk::{self, DirectoryLock, Disk};
use crate::frame::{self, HEADER_SIZE, MAX_RECORD, RecordHeader};
use crate::read_range::ReadCursors;
use crate::reader::Reader;
use crate::recover::{RecoveryReport, recover};
use crate::segment::{SEGMENT_HEADER_SIZE, SegmentFile, SegmentHeader};
use crate::{Error, directory};

/// Minimum distance in bytes between two seek points in a segment. A seek point is a known offset
/// that a reader can jump to directly.
const MIN_SEEK_DISTANCE: u64 = 32 << 10;

/// The options of a journal.
#[derive(Clone, Debug)]
pub struct Options {
    /// The size in bytes at which the journal rolls over to a new segment file.
    pub segment_bytes: u64,
    /// The zstd level for compressing full segments, or `None` to leave them uncompressed.
    ///
    /// Compression runs inside the call that fills the segment, after its records are synced. To
    /// avoid that delay, call [`Journal::compress_sealed`] from another thread instead.
    pub compress_sealed: Option<i32>,
    /// Selects the segments that are checked for damage when the journal is opened.
    pub verify: Verify,
    /// The index of the first record in a new journal.
    pub first_index: u64,
    /// Number of bytes to preallocate with zeros after the last record, or 0 to disable this.
    /// Overwriting zeros leaves the file's length and blocks unchanged, which roughly halves the
    /// time of a sync.
    pub prepare_bytes: u64,
    /// Size limit of the buffer for new records, in bytes. When it is reached, `append` writes the
    /// buffer to the file, without a sync.
    pub buffer_limit: usize,
    /// The file system that contains the journal.
    pub disk: Arc<dyn Disk>,
}

impl Default for Options {
    fn default() -> Self {
        Options {
            segment_bytes: 64 << 20,
            compress_sealed: None,
            verify: Verify::All,
            first_index: 1,
            prepare_bytes: 0,
            buffer_limit: 8 << 20,
            disk: disk::real(),
        }
    }
}

/// Selects the segments that are checked for damage when a journal is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verify {
    /// All segments.
    All,
    /// Only the newest segment. Damage in an older segment is reported when it is read.
    Tail,
}

/// A journal that is open for writing. Clones refer to the same journal.
#[derive(Clone)]
pub struct Journal {
    pub(crate) shared: Arc<Shared>,
}

type Listener = Arc<dyn Fn(u64) + Send + Sync>;

pub(crate) struct Shared {
    pub dir: PathBuf,
    pub options: Options,
    pub salt: u32,
    pub state: Mutex<JournalState>,
    pub durable_changed: Condvar,
    pub writer: Mutex<WriterState>,
    /// Prevents several threads from removing, shortening or replacing segments at the same time.
    pub maintenance: Mutex<()>,
    listeners: Mutex<Vec<Listener>>,
    /// Cached cursors from recent `read_range` calls, which let the next call resume where one of
    /// them stopped.
    pub read_cursors: Mutex<ReadCursors>,
    /// The lock on the directory, which prevents a second writer.
    _lock: DirectoryLock,
}

pub(crate) struct JournalState {
    pub next: u64,
    pub file_next: u64,
    pub durable_next: u64,
    pub pending: Vec<u8>,
    pub segments: Vec<Segment>,
    pub failed: Option<String>,
}

impl JournalState {
    pub fn first(&self) -> u64 {
        self.segments.first().map_or(self.file_next, |segment| segment.file.first)
    }
}

/// A segment file, and the positions in it at which reading can start (seek points).
#[derive(Clone)]
pub(crate) struct Segment {
    pub file: SegmentFile,
    seek_points: Vec<(u64, u64)>,
}

impl Segment {
    pub fn new(file: SegmentFile) -> Segment {
        Segment { seek_points: vec![(file.first, SEGMENT_HEADER_SIZE)], file }
    }

    /// Records that the record `index` starts at `offset`, so that readers can jump there. Does
    /// nothing if the previous seek point is too close.
    pub fn add_seek_point(&mut self, index: u64, offset: u64) {
        if self.seek_points.last().is_none_or(|(_, last)| offset >= last + MIN_SEEK_DISTANCE) {
            self.seek_points.push((index, offset));
        }
    }

    /// Adds the seek points of `other` that follow the known ones, if both describe the same file.
    pub fn add_seek_points_of(&mut self, other: &Segment) {
        if self.file == other.file {
            for (index, offset) in &other.seek_points {
                self.add_seek_point(*index, *offset);
            }
        }
    }

    /// Finds the nearest seek point at or before the record `index`. Returns the record index and
    /// file offset of that seek point.
    pub fn seek(&self, index: u64) -> (u64, u64) {
        let after = self.seek_points.partition_point(|(first, _)| *first <= index);
        after
            .checked_sub(1)
            .map_or((self.file.first, SEGMENT_HEADER_SIZE), |at| self.seek_points[at])
    }

    pub fn remove_seek_points_from(&mut self, index: u64) {
        let first = self.file.first;
        self.seek_points.retain(|(at, _)| *at < index || *at == first);
    }
}

pub(crate) struct WriterState {
    pub active: Option<ActiveSegment>,
    /// Whether the active segment contains bytes that were not synced.
    pub unsynced: bool,
    /// Whether a failed write was rolled back in the active segment and the rollback has not been
    /// synced yet.
    pub write_undone: bool,
    /// Whether the directory needs a sync because a file was created in it. Until then, a power
    /// failure could lose the file.
    pub directory_unsynced: bool,
    spare_buffer: Vec<u8>,
    sealed: bool,
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Journal {
    /// Opens the journal in a directory, or creates it. Locks the directory, and removes an
    /// incomplete write from the end of the journal.
    pub fn open(
        dir: impl AsRef<Path>,
        options: Options,
    ) -> Result<(Journal, RecoveryReport), Error> {
        let dir = dir.as_ref().to_owned();
        directory::create(&*options.disk, &dir)?;
        let lock = options.disk.lock_dir(&dir).map_err(Error::io("lock the directory", &dir))?;
        let Some(lock) = lock else {
            return Err(Error::Locked { dir });
        };
        let start = recover(&dir, &options)?;
        let state = JournalState {
            next: start.next,
            file_next: start.next,
            durable_next: start.next,
            pending: Vec::new(),
            segments: start.segments,
            failed: None,
        };
        let recovered = RecoveryReport {
            first_index: state.first(),
            last_index: start.next - 1,
            cut: start.cut,
        };
        let writer = WriterState {
            active: start.active,
            unsynced: false,
            write_undone: false,
            directory_unsynced: false,
            spare_buffer: Vec::new(),
            sealed: false,
        };
        let shared = Shared {
            dir,
            options,
            salt: start.salt,
            state: Mutex::new(state),
            durable_changed: Condvar::new(),
            writer: Mutex::new(writer),
            maintenance: Mutex::new(()),
            listeners: Mutex::new(Vec::new()),
            read_cursors: Mutex::default(),
            _lock: lock,
        };
        Ok((Journal { shared: Arc::new(shared) }, recovered))
    }

    /// Adds records to the buffer and returns the index of the first one. The records survive a
    /// crash only after the next `sync`. If an error is returned, no record was added.
    pub fn append(&self, records: &[&[u8]]) -> Result<u64, Error> {
        if let Some(record) = records.iter().find(|record| record.len() > MAX_RECORD) {
            return Err(Error::TooLarge { length: record.len() });
        }
        let mut state = self.shared.usable_state()?;
        if state.pending.len() >= self.shared.options.buffer_limit {
            drop(state);
            self.flush()?;
            state = self.shared.usable_state()?;
        }
        let first = state.next;
        let durable = state.durable_next - 1;
        for record in records {
            let index = state.next;
            frame::encode_record(&mut state.pending, self.shared.salt, index, durable, record);
            state.next += 1;
        }
        Ok(first)
    }

    /// Writes the buffered records to the file, so that other processes can read them. This does
    /// not protect them from a power failure; use `sync` for that.
    pub fn flush(&self) -> Result<(), Error> {
        self.shared.commit(false).map(drop)
    }

    /// Writes and syncs all records that were appended before this call. Returns the index of the
    /// last synced record. Concurrent callers share one `fdatasync`. After [`Error::NoSpace`], the
    /// records are still in the buffer, and the next `sync` tries again.
    pub fn sync(&self) -> Result<u64, Error> {
        self.shared.commit(true)
    }

    /// Returns a record, or `None` if it was not appended yet. Returns [`Error::Gone`] if it was
    /// deleted.
    pub fn read(&self, index: u64) -> Result<Option<Vec<u8>>, Error> {
        if index > self.last_index() {
            return Ok(None);
        }
        match self.iter(index).next() {
            Some(Ok((_, record))) => Ok(Some(record)),
            Some(Err(error)) => Err(error),
            None => Ok(None),
        }
    }

    /// Returns an iterator over the records from the index `from` to the last one that exists now.
    /// Records that are appended later are not included.
    pub fn iter(&self, from: u64) -> Iter {
        let flushed = self.flush();
        let until = lock(&self.shared.state).file_next;
        Iter {
            reader: Reader::with_shared(Arc::clone(&self.shared), from, Some(until)),
            failed: flushed.err(),
            over: false,
        }
    }

    /// Returns a reader for the synced records, starting at index `from`. The reader can also wait
    /// for new records.
    pub fn reader(&self, from: u64) -> Reader {
        Reader::with_shared(Arc::clone(&self.shared), from, None)
    }

    /// Returns the index of the first record. For an empty journal, this is the index of the next
    /// record.
    pub fn first_index(&self) -> u64 {
        lock(&self.shared.state).first()
    }

    /// Returns the index of the last appended record, or `first_index() - 1` if the journal is
    /// empty.
    pub fn last_index(&self) -> u64 {
        lock(&self.shared.state).next - 1
    }

    /// Returns the index of the last synced record.
    pub fn durable_index(&self) -> u64 {
        lock(&self.shared.state).durable_next - 1
    }

    /// Returns the total size of the segment files in bytes.
    pub fn disk_bytes(&self) -> u64 {
        let files: Vec<_> =
            lock(&self.shared.state).segments.iter().map(|s| s.file.path.clone()).collect();
        files.iter().filter_map(|file| self.shared.disk().length(file).ok()).sum()
    }

    /// Registers a callback that runs whenever `sync` makes new records durable. The callback
    /// receives the index of the last durable record, and runs on the thread that called `sync`.
    pub fn on_durable(&self, listener: impl Fn(u64) + Send + Sync + 'static) {
        lock(&self.shared.listeners).push(Arc::new(listener));
    }
}

impl Shared {
    /// Returns the file system that contains the journal.
    pub fn disk(&self) -> &dyn Disk {
        &*self.options.disk
    }

    /// Locks and returns the state of the journal. Returns [`Error::Failed`] if an earlier error
    /// has stopped the journal, so that it accepts no more records.
    pub fn usable_state(&self) -> Result<MutexGuard<'_, JournalState>, Error> {
        let state = lock(&self.state);
        match &state.failed {
            Some(reason) => Err(Error::Failed { dir: self.dir.clone(), reason: reason.clone() }),
            None => Ok(state),
        }
    }

    /// Marks the journal as failed and returns the error. After a failed sync or an incomplete
    /// change, the content of the disk is unknown, so nothing more may be written.
    pub fn mark_failed(&self, error: Error) -> Error {
        lock(&self.state).failed.get_or_insert_with(|| error.to_string());
        error
    }

    fn commit(&self, durable: bool) -> Result<u64, Error> {
        let target = {
            let state = self.usable_state()?;
            if durable && state.durable_next >= state.next {
                return Ok(state.durable_next - 1);
            }
            state.next
        };
        let mut writer = lock(&self.writer);
        let (batch, first) = {
            let mut state = self.usable_state()?;
            if durable && state.durable_next >= target {
                return Ok(state.durable_next - 1);
            }
            let spare_buffer = std::mem::take(&mut writer.spare_buffer);
            (std::mem::replace(&mut state.pending, spare_buffer), state.file_next)
        };
        if let Err((written, error)) = self.write(&mut writer, &batch, first) {
            let mut state = lock(&self.state);
            let later = std::mem::take(&mut state.pending);
            state.pending.extend_from_slice(&batch[written..]);
            state.pending.extend_from_slice(&later);
            return Err(error);
        }
        writer.spare_buffer = batch;
        writer.spare_buffer.clear();
        writer.spare_buffer.shrink_to(self.options.buffer_limit);
        let sealed = std::mem::take(&mut writer.sealed);
        let moved = if durable { Some(self.sync_files(&mut writer)?) } else { None };
        drop(writer);
        if let Some(last) = moved {
            let listeners: Vec<_> = lock(&self.listeners).clone();
            listeners.iter().for_each(|listener| listener(last));
        }
        if let Some(level) = self.options.compress_sealed.filter(|_| sealed) {
            // An error is ignored: the records are synced, and the segment stays uncompressed.
            let _ = self.compress_sealed(level);
        }
        Ok(lock(&self.state).durable_next - 1)
    }

    /// Syncs the files to which records were written, and updates the index of the last synced
    /// record.
    pub fn sync_files(&self, writer: &mut WriterState) -> Result<u64, Error> {
        if let Some(active) = writer.active.as_ref().filter(|_| writer.unsynced) {
            let synced = active.file.sync_data().map_err(Error::io("sync the file", &active.path));
            synced.map_err(|error| self.mark_failed(error))?;
            writer.unsynced = false;
        }
        if std::mem::take(&mut writer.directory_unsynced) {
            directory::sync(self.disk(), &self.dir).map_err(|error| self.mark_failed(error))?;
        }
        writer.write_undone = false;
        let mut state = lock(&self.state);
        state.durable_next = state.file_next;
        self.durable_changed.notify_all();
        Ok(state.durable_next - 1)
    }

    /// Writes whole records, starting new segment files as needed. On failure, also reports how
    /// many bytes were written before the error.
    fn write(
        &self,
        writer: &mut WriterState,
        batch: &[u8],
        first: u64,
    ) -> Result<(), (usize, Error)> {
        let mut written = 0;
        let mut index = first;
        while written < batch.len() {
            let offset = writer.active.as_ref().map(|active| active.offset);
            if offset.is_none_or(|offset| {
                offset >= self.options.segment_bytes && offset > SEGMENT_HEADER_SIZE
            }) {
                self.begin_segment(writer, index).map_err(|error| (written, error))?;
            }
            let Some(active) = writer.active.as_mut() else {
                break;
            };
            let mut seek_points = Vec::new();
            let mut length = 0;
            let mut next = index;
            while let Some(head) = RecordHeader::parse(&batch[written + length..]) {
                let at = active.offset + length as u64;
                if length > 0 && at + head.total_size() as u64 > self.options.segment_bytes {
                    break;
                }
                seek_points.push((next, at));
                length += head.total_size();
                next += 1;
            }
            let piece = &batch[written..written + length];
            let options = &self.options;
            active.write_zeros(length as u64, options.prepare_bytes, options.segment_bytes);
            if let Err(error) = active.file.write_all_at(piece, active.offset) {
                // A part of the records may have been written. If it stayed there, and the next
                // write were shorter, the rest would follow the new records.
                self.read_cursors().forget();
                let shortened = active.shorten();
                writer.unsynced = true;
                writer.write_undone = true;
                let error = Error::io("write the file", &active.path)(error);
                let error = if shortened.is_err() || !matches!(error, Error::NoSpace { .. }) {
                    self.mark_failed(error)
                } else {
                    error
                };
                return Err((written, error));
            }
            active.offset += length as u64;
            active.length = active.length.max(active.offset);
            writer.unsynced = true;
            written += length;
            index = next;
            let mut state = lock(&self.state);
            state.file_next = index;
            if let Some(segment) = state.segments.last_mut() {
                seek_points
                    .iter()
                    .for_each(|(index, offset)| segment.add_seek_point(*index, *offset));
            }
        }
        Ok(())
    }

    /// Finishes the current segment file and starts a new one.
    pub fn begin_segment(&self, writer: &mut WriterState, first: u64) -> Result<(), Error> {
        if let Some(active) = writer.active.as_mut().filter(|active| active.length > active.offset)
        {
            active.shorten().map_err(Error::io("shorten the file", &active.path))?;
            writer.unsynced = true;
        }
        // Recovery accepts an incomplete write only at the end of the last segment. Therefore, this
        // segment is synced before the next one is created.
        self.sync_files(writer)?;
        let segment = SegmentFile::new(&self.dir, first, false);
        let head = SegmentHeader { salt: self.salt, first, sealed: false }.encode();
        let file = self.disk().create(&segment.path);
        let file = file.map_err(Error::io("create the file", &segment.path))?;
        if let Err(error) = file.write_all_at(&head, 0) {
            let error = Error::io("write the file", &segment.path)(error);
            writer.directory_unsynced = true;
            writer.write_undone = true;
            // If the file stayed in the directory, it would later look like the successor of the
            // active segment.
            let removed = self.disk().remove_file(&segment.path);
            return Err(if removed.is_err() { self.mark_failed(error) } else { error });
        }
        writer.sealed |= writer.active.is_some();
        let (path, offset) = (segment.path.clone(), SEGMENT_HEADER_SIZE);
        writer.active = Some(ActiveSegment { file, path, offset, length: offset });
        writer.unsynced = true;
        writer.directory_unsynced = true;
        lock(&self.state).segments.push(Segment::new(segment));
        Ok(())
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        // These records were never reported as synced, but they are written so that a normal exit
        // does not lose them.
        let _ = self.commit(false);
    }
}

/// Returns the byte offset of the record with the index `at` in a buffer of encoded records.
/// `first` is the index of the first record in the buffer.
pub(crate) fn find_record_offset(encoded: &[u8], first: u64, at: u64) -> usize {
    let mut offset = 0;
    for _ in first..at {
        let Some(head) =
            encoded.get(offset..).and_then(|rest| RecordHeader::parse(rest.get(..HEADER_SIZE)?))
        else {
            break;
        };
        offset += head.total_size();
    }
    offset
}

/// An iterator over the records of a journal; see [`Journal::iter`].
pub struct Iter {
    reader: Reader,
    failed: Option<Error>,
    over: bool,
}

impl Iterator for Iter {
    type Item = Result<(u64, Vec<u8>), Error>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.over {
            return None;
        }
        let item = match self.failed.take() {
            Some(error) => Err(error),
            None => self
                .reader
                .next()
                .map(|record| record.map(|record| (record.index, record.payload.to_vec()))),
        };
        self.over = !matches!(item, Ok(Some(_)));
        item.transpose()
    }
}
