//! Changes to stored records: truncates the end of a journal, deletes its beginning, resets it and
//! compresses segments.
//!
//! After a crash at any point, the journal has no gap and can be opened: truncation removes the
//! newest segment first, and deletion removes the oldest one first. Each removal is synced before
//! the next one.

use std::io::ErrorKind;
use std::path::Path;
use std::sync::MutexGuard;

use crate::active::ActiveSegment;
use crate::cursor::{CursorItem, MIN_BLOCK_SIZE, RecordCursor, encode_block};
use crate::disk::FileWriter;
use crate::journal::{Journal, Segment, Shared, WriterState, find_record_offset, lock};
use crate::segment::{SEGMENT_HEADER_SIZE, SegmentFile, SegmentHeader};
use crate::{Error, Replacement, directory, frame, recover};

/// Size in bytes above which the active segment is replaced by an empty one when none of its
/// records are needed any more.
const MIN_SIZE_TO_REPLACE: u64 = 256 << 10;

impl Journal {
    /// Deletes the record `from` and all later records. The deletion is durable when this method
    /// returns.
    pub fn truncate_suffix(&self, from: u64) -> Result<(), Error> {
        let shared = &self.shared;
        let _maintenance = shared.lock_maintenance();
        let mut writer = lock(&shared.writer);
        drop(shared.usable_state()?);
        if writer.write_undone {
            // An earlier failed write may have left some of these records, or an empty segment for
            // them, on the disk.
            shared.sync_files(&mut writer)?;
        }
        {
            let mut state = shared.usable_state()?;
            if from >= state.next {
                return Ok(());
            }
            if from < state.first() {
                return Err(Error::Gone { index: from, first: state.first() });
            }
            let keep = find_record_offset(&state.pending, state.file_next, from);
            state.pending.truncate(keep);
            state.next = from;
            if from >= state.file_next {
                return Ok(());
            }
            state.file_next = from;
            state.durable_next = state.durable_next.min(from);
        }
        shared.truncate_files(&mut writer, from).map_err(|error| shared.mark_failed(error))
    }

    /// Deletes all segments that only contain records before `keep_from`. Segments are only deleted
    /// as a whole, so some earlier records can remain.
    pub fn delete_prefix(&self, keep_from: u64) -> Result<(), Error> {
        let shared = &self.shared;
        let _maintenance = shared.lock_maintenance();
        let mut writer = lock(&shared.writer);
        let nothing_to_keep = {
            let state = shared.usable_state()?;
            state.durable_next == state.next && keep_from >= state.next
        };
        if nothing_to_keep
            && writer.active.as_ref().is_some_and(|active| active.offset > MIN_SIZE_TO_REPLACE)
        {
            let next = lock(&shared.state).file_next;
            shared.begin_segment(&mut writer, next)?;
            shared.sync_files(&mut writer)?;
        }
        // From here on, appending can continue: new records are written to the newest segment,
        // which is never deleted.
        drop(writer);
        loop {
            let oldest = {
                let state = lock(&shared.state);
                match &state.segments[..] {
                    [oldest, second, ..] if second.file.first <= keep_from => oldest.file.clone(),
                    _ => return Ok(()),
                }
            };
            shared.remove_segment(&oldest)?;
            lock(&shared.state).segments.remove(0);
        }
    }

    /// Continues in a new segment, so that [`Journal::delete_prefix`] can delete all records that
    /// were written so far.
    pub fn close_segment(&self) -> Result<(), Error> {
        let shared = &self.shared;
        let _maintenance = shared.lock_maintenance();
        let mut writer = lock(&shared.writer);
        let next = shared.usable_state()?.file_next;
        if writer.active.as_ref().is_some_and(|active| active.offset > SEGMENT_HEADER_SIZE) {
            shared.begin_segment(&mut writer, next)?;
            shared.sync_files(&mut writer)?;
        }
        Ok(())
    }

    /// Deletes all records and restarts the numbering at `next_index`.
    ///
    /// The reset is atomic: after a crash or a fatal error, either all old records remain or none
    /// do. Any other error leaves the journal unchanged.
    pub fn reset(&self, next_index: u64) -> Result<(), Error> {
        let shared = &self.shared;
        let _maintenance = shared.lock_maintenance();
        let mut writer = lock(&shared.writer);
        drop(shared.usable_state()?);
        let fresh = Segment::new(SegmentFile::new(&shared.dir, next_index.max(1), false));
        let reset_file = shared.create_reset_file(&fresh.file)?;
        let start_over = || {
            recover::complete_reset(shared.disk(), &shared.dir, &reset_file)?;
            ActiveSegment::open(shared.disk(), &fresh.file)
        };
        writer.active = Some(start_over().map_err(|error| shared.mark_failed(error))?);
        writer.unsynced = false;
        writer.directory_unsynced = false;
        writer.write_undone = false;
        let mut state = lock(&shared.state);
        state.pending.clear();
        state.next = fresh.file.first;
        state.file_next = state.next;
        state.durable_next = state.next;
        state.segments = vec![fresh];
        Ok(())
    }

    /// Compresses all complete segments that are not compressed yet. Other threads can append
    /// records at the same time.
    pub fn compress_sealed(&self, level: i32) -> Result<(), Error> {
        self.shared.compress_sealed(level)
    }
}

/// A lock that prevents other threads from removing or replacing stored records at the same time.
pub(crate) struct MaintenanceGuard<'a> {
    shared: &'a Shared,
    _lock: MutexGuard<'a, ()>,
}

impl Drop for MaintenanceGuard<'_> {
    fn drop(&mut self) {
        // The cursors are removed at the end of the change: a concurrent `read_range` could
        // otherwise store an outdated cursor during the change.
        self.shared.read_cursors().forget();
    }
}

impl Shared {
    pub(crate) fn lock_maintenance(&self) -> MaintenanceGuard<'_> {
        MaintenanceGuard { shared: self, _lock: lock(&self.maintenance) }
    }

    /// Creates the `.reset` file, which becomes the journal's first segment after the reset. Once
    /// this file exists, all other segments are obsolete, even after a crash.
    fn create_reset_file(&self, fresh: &SegmentFile) -> Result<SegmentFile, Error> {
        let reset_file = fresh.reset_file();
        let temporary = fresh.path.with_extension("tmp");
        let announce = || {
            let file = self.disk().create(&temporary);
            let file = file.map_err(Error::io("create the file", &temporary))?;
            let head =
                SegmentHeader { salt: self.salt, first: fresh.first, sealed: false }.encode();
            let written = file.write_all_at(&head, 0).and_then(|()| file.sync_data());
            written.map_err(Error::io("write the file", &temporary))?;
            let renamed = self.disk().rename(&temporary, &reset_file.path);
            renamed.map_err(Error::io("rename the file", &temporary))
        };
        announce().inspect_err(|_| drop(self.disk().remove_file(&temporary)))?;
        self.sync_directory()?;
        Ok(reset_file)
    }

    /// Removes the compressed and the uncompressed file of a segment, and syncs the directory.
    fn remove_segment(&self, segment: &SegmentFile) -> Result<(), Error> {
        // If both files exist, the compressed one is valid. It is therefore removed last.
        for sealed in [false, true] {
            let form = SegmentFile::new(&self.dir, segment.first, sealed);
            if form == *segment || self.disk().exists(&form.path) {
                self.remove_file(&form.path)?;
            }
        }
        Ok(())
    }

    fn remove_file(&self, path: &Path) -> Result<(), Error> {
        match self.disk().remove_file(path) {
            // The file was removed by an earlier attempt, which then failed.
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            other => other.map_err(Error::io("remove the file", path))?,
        }
        self.sync_directory()
    }

    fn sync_directory(&self) -> Result<(), Error> {
        directory::sync(self.disk(), &self.dir).map_err(|error| self.mark_failed(error))
    }

    fn truncate_files(&self, writer: &mut WriterState, from: u64) -> Result<(), Error> {
        loop {
            let newest = {
                let mut state = lock(&self.state);
                match state.segments.len() {
                    2.. => state.segments.pop_if(|newest| newest.file.first >= from),
                    _ => None,
                }
            };
            let Some(newest) = newest else { break };
            writer.active = None;
            writer.unsynced = false;
            self.remove_segment(&newest.file)?;
        }
        let Some(tail) = lock(&self.state).segments.last().cloned() else {
            return Ok(());
        };
        let tail = if tail.file.sealed {
            self.decompress_segment(&tail, from)?
        } else {
            self.truncate_segment(tail, from)?
        };
        writer.active = Some(ActiveSegment::open(self.disk(), &tail.file)?);
        if let Some(last) = lock(&self.state).segments.last_mut() {
            *last = tail;
        }
        Ok(())
    }

    fn truncate_segment(&self, mut segment: Segment, from: u64) -> Result<Segment, Error> {
        let mut cursor = self.open_cursor(&segment, from)?;
        while cursor.next_index() < from {
            if let CursorItem::Invalid(reason) = cursor.next()? {
                return Err(segment.file.damaged(cursor.offset(), reason));
            }
        }
        let active = ActiveSegment::open(self.disk(), &segment.file)?;
        active
            .file
            .set_len(cursor.offset())
            .map_err(Error::io("shorten the file", &active.path))?;
        active.file.sync_data().map_err(Error::io("sync the file", &active.path))?;
        segment.remove_seek_points_from(from);
        Ok(segment)
    }

    /// Replaces a compressed segment by an uncompressed one that only has the records before
    /// `from`.
    fn decompress_segment(&self, sealed: &Segment, from: u64) -> Result<Segment, Error> {
        let plain = Segment::new(SegmentFile::new(&self.dir, sealed.file.first, false));
        let mut cursor = self.open_cursor(sealed, sealed.file.first)?;
        let mut record = Vec::new();
        self.write_segment(&plain, |out| {
            while cursor.next_index() < from {
                let index = cursor.next_index();
                match cursor.next()? {
                    CursorItem::Record(payload) => {
                        record.clear();
                        // A compressed segment only contains synced records. Therefore, each record
                        // can state that the previous one was synced.
                        frame::encode_record(
                            &mut record,
                            self.salt,
                            index,
                            index - 1,
                            &cursor.bytes()[payload],
                        );
                        write_bytes(out, &record, &plain)?;
                    }
                    CursorItem::End => {
                        return Err(sealed.file.damaged(cursor.offset(), "records are missing"));
                    }
                    CursorItem::Invalid(reason) => {
                        return Err(sealed.file.damaged(cursor.offset(), reason));
                    }
                }
            }
            Ok(())
        })?;
        self.remove_file(&sealed.file.path)?;
        Ok(plain)
    }

    pub(crate) fn compress_sealed(&self, level: i32) -> Result<(), Error> {
        let _maintenance = self.lock_maintenance();
        let segments = {
            let state = self.usable_state()?;
            let older = state.segments.split_last().map_or(&[][..], |(_, older)| older);
            older.iter().filter(|segment| !segment.file.sealed).cloned().collect::<Vec<_>>()
        };
        for plain in &segments {
            self.compress_segment(plain, level, &mut |_, _| None)?;
        }
        Ok(())
    }

    /// Replaces a closed segment by a compressed one, and returns the new file. The caller holds the
    /// maintenance lock.
    pub(crate) fn compress_segment(
        &self,
        old: &Segment,
        level: i32,
        replacement: &mut Replacement<'_>,
    ) -> Result<SegmentFile, Error> {
        let mut sealed = Segment::new(SegmentFile::new(&self.dir, old.file.first, true));
        let mut seek_points = Vec::new();
        let mut offset = SEGMENT_HEADER_SIZE;
        let mut cursor = self.open_cursor(old, old.file.first)?;
        self.write_segment(&sealed, |out| {
            let mut raw = Vec::new();
            let mut first = old.file.first;
            loop {
                let index = cursor.next_index();
                let next = cursor.next()?;
                if let CursorItem::Record(payload) = &next {
                    match replacement(index, &cursor.bytes()[payload.clone()]) {
                        // A closed segment is synced, so each record can state that the previous
                        // one was synced.
                        Some(new) => {
                            frame::encode_record(&mut raw, self.salt, index, index - 1, &new);
                        }
                        None => raw.extend_from_slice(
                            &cursor.bytes()[payload.start - frame::HEADER_SIZE..payload.end],
                        ),
                    }
                }
                let over = matches!(next, CursorItem::End);
                if let CursorItem::Invalid(reason) = next {
                    return Err(old.file.damaged(cursor.offset(), reason));
                }
                if raw.len() >= MIN_BLOCK_SIZE || (over && !raw.is_empty()) {
                    let block = encode_block(self.salt, first, &raw, level)
                        .map_err(Error::io("compress the file", &old.file.path))?;
                    write_bytes(out, &block, &sealed)?;
                    seek_points.push((first, offset));
                    offset += block.len() as u64;
                    first = cursor.next_index();
                    raw.clear();
                }
                if over {
                    return Ok(());
                }
            }
        })?;
        seek_points.iter().for_each(|(index, offset)| sealed.add_seek_point(*index, *offset));
        let file = sealed.file.clone();
        if let Some(place) =
            lock(&self.state).segments.iter_mut().find(|place| place.file == old.file)
        {
            *place = sealed;
        }
        if !old.file.sealed {
            // From now on, the compressed file is valid. If the uncompressed one cannot be removed,
            // the next `open` removes it.
            let _ = self.remove_file(&old.file.path);
        }
        Ok(file)
    }

    /// Writes and syncs a new segment file, replacing any file with the same name. A compressed or
    /// uncompressed counterpart of the segment is left in place.
    pub(crate) fn write_segment(
        &self,
        new: &Segment,
        fill: impl FnOnce(&mut FileWriter) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let temporary = new.file.path.with_extension("tmp");
        let complete = || {
            let file = self.disk().create(&temporary);
            let mut out = FileWriter::new(file.map_err(Error::io("create the file", &temporary))?);
            let head =
                SegmentHeader { salt: self.salt, first: new.file.first, sealed: new.file.sealed };
            write_bytes(&mut out, &head.encode(), new)?;
            fill(&mut out)?;
            out.finish().map_err(Error::io("write the file", &temporary))?;
            let renamed = self.disk().rename(&temporary, &new.file.path);
            renamed.map_err(Error::io("rename the file", &temporary))
        };
        complete().inspect_err(|_| drop(self.disk().remove_file(&temporary)))?;
        self.sync_directory()
    }

    pub(crate) fn open_cursor(&self, segment: &Segment, index: u64) -> Result<RecordCursor, Error> {
        let (at, offset) = segment.seek(index);
        Ok(RecordCursor::new(
            segment.file.clone(),
            segment.file.open(self.disk())?,
            self.salt,
            at,
            offset,
        ))
    }
}

pub(crate) fn write_bytes(
    out: &mut FileWriter,
    bytes: &[u8],
    segment: &Segment,
) -> Result<(), Error> {
    out.write(bytes).map_err(Error::io("write the file", &segment.file.path))
}
