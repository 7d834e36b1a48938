//! Opens the directory of a journal: finds and checks the segments, and removes an incomplete write
//! from the end.
//!
//! Invariant: only bytes that were never acknowledged are removed. If anything else is wrong, an
//! error is returned and the directory stays unchanged.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};

use crate::active::ActiveSegment;
use crate::cursor::{CursorItem, RecordCursor, is_zero};
use crate::disk::Disk;
use crate::frame::{self, HEADER_SIZE, RecordHeader};
use crate::journal::{Options, Segment, Verify};
use crate::segment::{self, SEGMENT_HEADER_SIZE, SegmentFile, SegmentHeader};
use crate::{Error, directory};

/// Describes a journal that was just opened: its first and last record, and the incomplete write
/// that was removed, if any.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecoveryReport {
    /// The index of the first record, or of the next one if the journal is empty.
    pub first_index: u64,
    /// The index of the last record, or `first_index - 1` if the journal is empty.
    pub last_index: u64,
    /// The incomplete write that was removed from the end of the journal, or `None`. It contained
    /// no synced records.
    pub cut: Option<TornWrite>,
}

/// A partially written record at the end of the journal, which was removed when the journal was
/// opened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TornWrite {
    /// The segment file that contained the torn write.
    pub file: PathBuf,
    /// The length of the file in bytes after the torn write was removed.
    pub offset: u64,
    /// The number of removed bytes.
    pub bytes: u64,
    /// The reason why the bytes are not a valid record.
    pub reason: String,
}

/// The state of a journal after it was opened and checked. The writer continues from this state.
pub(crate) struct RecoveredState {
    pub segments: Vec<Segment>,
    pub salt: u32,
    pub next: u64,
    pub active: Option<ActiveSegment>,
    pub cut: Option<TornWrite>,
    /// The offset in the newest segment up to which records are known to be synced. Recovery
    /// rewrites the records after this offset.
    unproven: u64,
}

/// A plan for removing a torn write from the end of a journal. It is only carried out after all
/// checks have passed.
#[derive(Default)]
struct TailRepair {
    unlink: Option<SegmentFile>,
    shorten: Option<(SegmentFile, u64)>,
}

/// Checks a journal and removes an incomplete write from its end. The caller has locked the
/// directory.
pub(crate) fn recover(dir: &Path, options: &Options) -> Result<RecoveredState, Error> {
    let disk = &*options.disk;
    finish_reset(disk, dir)?;
    let mut files = segment::list_segments(disk, dir)?;
    let mut start = RecoveredState {
        segments: Vec::new(),
        salt: disk.entropy() as u32,
        next: options.first_index.max(1),
        active: None,
        cut: None,
        unproven: 0,
    };
    let mut repair = TailRepair::default();

    let has_no_header = match files.last() {
        Some(last) if !last.sealed => head_is_missing(disk, last)?,
        _ => false,
    };
    if let Some(last) = files.pop_if(|_| has_no_header) {
        start.next = last.first;
        let rest = read_from(disk, &last, 0)?;
        start.cut = Some(describe_torn_write(
            &last,
            0,
            &rest,
            "the file header was never written".to_owned(),
        ));
        repair.unlink = Some(last);
    }
    let mut salt = None;
    for (position, file) in files.iter().enumerate() {
        let successor = files.get(position + 1);
        let handle = file.open(disk)?;
        let head = SegmentHeader::read(file, &*handle)?
            .ok_or_else(|| file.damaged(0, "the file has no header"))?;
        if *salt.get_or_insert(head.salt) != head.salt {
            return Err(file.damaged(0, "the file belongs to another journal"));
        }
        let mut segment = Segment::new(file.clone());
        let is_tail = successor.is_none();
        if !is_tail && options.verify == Verify::Tail {
            start.segments.push(segment);
            continue;
        }
        let mut cursor =
            RecordCursor::new(file.clone(), handle, head.salt, head.first, SEGMENT_HEADER_SIZE);
        // The index and offset of each record that may not have been synced, according to the
        // latest record that was read.
        let mut unproven = VecDeque::new();
        let bad = loop {
            let begin = cursor.offset();
            if cursor.at_seek_point() {
                segment.add_seek_point(cursor.next_index(), cursor.offset());
            }
            match cursor.next()? {
                CursorItem::Record(payload) if is_tail => {
                    let head = RecordHeader::parse(&cursor.bytes()[payload.start - HEADER_SIZE..]);
                    let durable = head.and_then(|head| head.durable_index()).unwrap_or(0);
                    unproven.push_back((cursor.next_index() - 1, begin));
                    while unproven.pop_front_if(|(index, _)| *index <= durable).is_some() {}
                }
                CursorItem::Record(_) => {}
                CursorItem::End => break None,
                CursorItem::Invalid(reason) => break Some(reason),
            }
        };
        let (next, offset) = (cursor.next_index(), cursor.offset());
        match (bad, successor) {
            (None, Some(successor)) if successor.first != next => {
                let reason =
                    format!("records {next} to {} are missing", successor.first.saturating_sub(1));
                return Err(file.damaged(offset, reason));
            }
            (Some(reason), Some(_)) => return Err(file.damaged(offset, reason)),
            (Some(reason), None) if file.sealed || start.cut.is_some() => {
                return Err(file.damaged(offset, reason));
            }
            (Some(reason), None) => {
                let rest = read_from(disk, file, offset)?;
                if frame::find_proof_of_damage(&rest, head.salt, next).is_some() {
                    return Err(file.damaged(offset, reason));
                }
                start.cut = Some(describe_torn_write(file, offset, &rest, reason));
                repair.shorten = Some((file.clone(), offset));
            }
            (None, None) if !file.sealed => {
                let rest = read_from(disk, file, offset)?;
                // Zeros that were written in advance are removed now. Other bytes are the end of a
                // write whose beginning was never written to the disk.
                if !is_zero(&rest) {
                    let reason = format!("record {next} is missing");
                    if start.cut.is_some()
                        || frame::find_proof_of_damage(&rest, head.salt, next).is_some()
                    {
                        return Err(file.damaged(offset, reason));
                    }
                    start.cut = Some(describe_torn_write(file, offset, &rest, reason));
                }
                if !rest.is_empty() {
                    repair.shorten = Some((file.clone(), offset));
                }
            }
            (None, _) => {}
        }
        if is_tail {
            if repair.unlink.is_some() && start.next != next {
                return Err(file
                    .damaged(offset, format!("records {next} to {} are missing", start.next - 1)));
            }
            start.next = next;
            start.unproven = match unproven.front() {
                Some((index, begin)) if *index > head.first => *begin,
                // The segment header was not synced before its first record.
                Some(_) => 0,
                None if next == head.first => 0,
                None => offset,
            };
        }
        start.segments.push(segment);
    }
    start.salt = salt.unwrap_or(start.salt);
    apply_repair(disk, dir, &mut start, repair)?;
    Ok(start)
}

/// Completes a reset of the journal that was interrupted after its `.reset` file was created.
fn finish_reset(disk: &dyn Disk, dir: &Path) -> Result<(), Error> {
    let paths = disk.read_dir(dir).map_err(Error::io("read the directory", dir))?;
    for reset_file in paths.iter().filter_map(|path| SegmentFile::parse_reset_file(path)) {
        let handle = reset_file.open(disk)?;
        if SegmentHeader::read(&reset_file, &*handle)?.is_none() {
            return Err(reset_file.damaged(0, "the file has no header"));
        }
        complete_reset(disk, dir, &reset_file)?;
    }
    Ok(())
}

/// Finishes a journal reset by deleting all old segments and renaming the `.reset` file to a
/// segment. The rename comes last, so an interrupted call can be retried.
pub(crate) fn complete_reset(
    disk: &dyn Disk,
    dir: &Path,
    reset_file: &SegmentFile,
) -> Result<(), Error> {
    // The `.reset` file exists, but may not be synced.
    directory::sync(disk, dir)?;
    for old in segment::list_segments(disk, dir)? {
        for sealed in [false, true] {
            let form = SegmentFile::new(dir, old.first, sealed);
            if disk.exists(&form.path) {
                disk.remove_file(&form.path).map_err(Error::io("remove the file", &form.path))?;
            }
        }
    }
    directory::sync(disk, dir)?;
    let fresh = SegmentFile::new(dir, reset_file.first, false);
    let renamed = disk.rename(&reset_file.path, &fresh.path);
    renamed.map_err(Error::io("rename the file", &reset_file.path))?;
    directory::sync(disk, dir)
}

/// Removes a torn write and deletes obsolete files. Must only be called after all checks have
/// passed.
fn apply_repair(
    disk: &dyn Disk,
    dir: &Path,
    start: &mut RecoveredState,
    repair: TailRepair,
) -> Result<(), Error> {
    if let Some(file) = repair.unlink {
        directory::remove_file(disk, &file.path)?;
    }
    if let Some((file, offset)) = repair.shorten {
        let handle = disk.open_write(&file.path);
        let handle = handle.map_err(Error::io("open the file", &file.path))?;
        handle.set_len(offset).map_err(Error::io("shorten the file", &file.path))?;
        handle.sync_data().map_err(Error::io("sync the file", &file.path))?;
    }
    for segment in start.segments.iter().filter(|segment| segment.file.sealed) {
        let plain = SegmentFile::new(dir, segment.file.first, false);
        if disk.exists(&plain.path) {
            directory::remove_file(disk, &plain.path)?;
        }
    }
    for path in disk.read_dir(dir).map_err(Error::io("read the directory", dir))? {
        if path.extension().is_some_and(|extension| extension == "tmp") {
            directory::remove_file(disk, &path)?;
        }
    }
    // Without this sync, removed files could reappear after a power failure.
    directory::sync(disk, dir)?;
    if let Some(tail) = start.segments.last().filter(|tail| !tail.file.sealed) {
        let active = ActiveSegment::open(disk, &tail.file)?;
        // After a process was killed, some records may only be in the page cache. They count as
        // synced from now on, so they are synced here. If the process ended because of a failed
        // sync, the system may wrongly regard them as written. Therefore, they are also written
        // again.
        let again = active.offset.saturating_sub(start.unproven);
        let mut bytes = vec![0; usize::try_from(again).unwrap_or(0)];
        let read = active.file.read_full_at(&mut bytes, start.unproven);
        let read = read.map_err(Error::io("read the file", &tail.file.path))?;
        let written = active.file.write_all_at(&bytes[..read], start.unproven);
        written.map_err(Error::io("write the file", &tail.file.path))?;
        active.file.sync_data().map_err(Error::io("sync the file", &tail.file.path))?;
        start.active = Some(active);
    }
    Ok(())
}

/// Returns whether a segment file was created, but its header was never written. Returns `false`
/// for damaged files, which are reported later.
fn head_is_missing(disk: &dyn Disk, file: &SegmentFile) -> Result<bool, Error> {
    match file.open(disk).and_then(|handle| SegmentHeader::read(file, &*handle)) {
        Ok(head) => Ok(head.is_none()),
        Err(Error::Damaged { .. }) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Returns the content of a file from `offset` to its end.
fn read_from(disk: &dyn Disk, file: &SegmentFile, offset: u64) -> Result<Vec<u8>, Error> {
    let mut bytes = disk.read(&file.path).map_err(Error::io("read the file", &file.path))?;
    Ok(bytes.split_off(usize::try_from(offset).unwrap_or(usize::MAX).min(bytes.len())))
}

/// Builds the report for a torn write, ignoring its trailing zeros.
fn describe_torn_write(file: &SegmentFile, offset: u64, rest: &[u8], reason: String) -> TornWrite {
    let written = rest.iter().rposition(|byte| *byte != 0).map_or(0, |last| last as u64 + 1);
    TornWrite { file: file.path.clone(), offset, bytes: written, reason }
}
