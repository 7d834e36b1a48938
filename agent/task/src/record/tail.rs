//! The state of one record file that is being read, and two mechanisms for full disks.
//!
//! The disk space of data that was already reported is freed, so that a step with endless output
//! does not fill the disk. If a writer finds no free space, it touches the record file. If this
//! continues for several seconds without new data, the file is considered stalled.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::time::{Duration, Instant};

use rustix::fs::{FallocateFlags, fallocate};
use tenon_confined::{ConfinedDir, descriptor_path};
use tenon_entrypoint::frame::{Ending, Frame, Reader, Stream};

use super::follow::RecordFile;
use super::inotify::Inotify;
use super::lines::{LineSplitter, OutputPosition};
use super::mark::{IncompleteLine, PendingMark};
use super::packer::ChunkState;

/// The maximum number of bytes that are read from a record file with one system call.
const MAX_READ_BYTES: usize = 256 << 10;
/// The time after which an attempt fails if the disk remains full.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum gap between a container's "disk full" notifications. A blocked container sends them
/// much more often, so a longer gap means that it can write again.
const MAX_TOUCH_INTERVAL: Duration = Duration::from_secs(2);
/// The block size for freeing the disk space of output that has already been reported.
const FREE_BLOCK_BYTES: u64 = 1 << 20;
/// The block size for freeing already reported output while the disk is full. It is smaller than
/// usual, so that space is freed sooner.
const SMALL_FREE_BLOCK_BYTES: u64 = 4 << 10;
/// The number of bytes at the end of a record file that are searched for its last frame.
const LAST_FRAME_BYTES: u64 = 16 << 10;

/// The reader of a record file that is still growing.
pub(super) struct RecordTail {
    file: File,
    /// The inotify watch descriptor of this file.
    pub watch: i32,
    pub sidecar: bool,
    offset: u64,
    /// The length of the file at the latest read.
    pub length: u64,
    /// The offset up to which the file's disk space was freed, or `None` if the file system does
    /// not support this.
    hole: Option<u64>,
    /// The buffer for reading. It starts with the bytes of an incomplete frame. The buffer never
    /// shrinks, because growing it for each small read would be slower than the read itself.
    buffer: Vec<u8>,
    unread: usize,
    pub stdout: LineSplitter,
    pub stderr: LineSplitter,
    pub pack: ChunkState,
    pub flush_at: Option<Instant>,
    pub dead: bool,
    pub has_ended: bool,
    /// The times of the container's first and latest "disk full" notifications since the last
    /// successful read. `None` if there were none.
    touched: Option<(Instant, Instant)>,
}

impl RecordTail {
    /// Opens a record file, and starts to watch it.
    pub fn new(record: &RecordFile, inotify: &mut Inotify) -> io::Result<RecordTail> {
        let (directory, name) = ConfinedDir::containing(&record.path)?;
        // Write access is only needed to free disk space.
        let file = directory.open_writable(name)?;
        let watch = inotify.watch(&descriptor_path(&file))?;
        let mark = record.from.clone();
        let first = mark.first_needed();
        let (mut stdout, mut stderr) = (LineSplitter::default(), LineSplitter::default());
        stdout.resume(&mark.stdout.unwrap_or_default());
        stderr.resume(&mark.stderr.unwrap_or_default());
        Ok(RecordTail {
            file,
            watch,
            sidecar: record.sidecar,
            offset: first,
            length: first,
            hole: Some(first),
            buffer: Vec::new(),
            unread: 0,
            stdout,
            stderr,
            pack: ChunkState::resume(mark),
            flush_at: None,
            dead: false,
            has_ended: record.from.end_reported,
            touched: None,
        })
    }

    /// Returns the offset in the record file of the first byte that was read but not processed yet.
    pub fn unread_from(&self) -> u64 {
        self.offset - self.unread as u64
    }

    /// Begins processing the frame at file offset `at`. Returns `true` if the frame was already
    /// reported before a restart; only its unterminated last line is needed then.
    pub fn begin_frame(&mut self, at: u64) -> bool {
        if at < self.pack.mark.next {
            return true;
        }
        // For the frame at which an earlier reader stopped, the number of reported lines is kept.
        if at > self.pack.mark.next {
            self.pack.mark.reported_lines = 0;
            self.pack.skip = 0;
        }
        self.pack.mark.next = at;
        self.pack.mark.stdout = incomplete_line(&self.stdout);
        self.pack.mark.stderr = incomplete_line(&self.stderr);
        false
    }

    /// Records that a frame was processed completely, and that the next frame starts at the offset
    /// `next`.
    pub fn end_frame(&mut self, next: u64) {
        if next > self.pack.mark.next {
            self.begin_frame(next);
        }
    }

    /// Restores the unterminated last line of a frame that was already reported before a restart.
    pub fn restore(&mut self, at: u64, stream: Stream, bytes: &[u8]) {
        let mark = &self.pack.mark;
        let (lines, pending) = match stream {
            Stream::Stdout => (&mut self.stdout, mark.stdout),
            Stream::Stderr => (&mut self.stderr, mark.stderr),
        };
        let Some(first) = pending.and_then(|pending| Some((pending.frame?, pending.byte))) else {
            return;
        };
        let byte = match at.cmp(&first.0) {
            std::cmp::Ordering::Less => return,
            std::cmp::Ordering::Equal => first.1,
            std::cmp::Ordering::Greater => 0,
        };
        let skip = usize::try_from(byte).unwrap_or(usize::MAX);
        if let Some(rest) = bytes.get(skip..) {
            lines.restore(OutputPosition { frame: at, byte }, rest);
        }
    }

    /// Records that the container has written its last frame. `next` is the offset after this
    /// frame. Returns the final position in the file.
    pub fn end(&mut self, next: u64) -> PendingMark {
        self.end_frame(next);
        self.has_ended = true;
        self.pack.mark.end_reported = true;
        self.pack.marked()
    }

    /// Reads more data from the record file, but not more than the buffer can contain. Returns
    /// false at the current end of the file.
    pub fn read(&mut self) -> io::Result<bool> {
        if self.buffer.is_empty() {
            self.buffer = vec![0; MAX_READ_BYTES];
        }
        if self.buffer.len() < self.unread + MAX_READ_BYTES {
            self.buffer.resize(self.unread + MAX_READ_BYTES, 0);
        }
        let room = &mut self.buffer[self.unread..self.unread + MAX_READ_BYTES];
        let length = self.file.read_at(room, self.offset)?;
        self.unread += length;
        self.offset += length as u64;
        let has_more = length == MAX_READ_BYTES;
        self.length = if has_more { self.file.metadata()?.len() } else { self.offset };
        if length > 0 {
            self.touched = None;
        }
        Ok(length > 0)
    }

    /// Returns whether the file ends with a timeout of its step, without reading the frames before.
    pub fn ends_with_timeout(&self) -> bool {
        let mut end = vec![0; LAST_FRAME_BYTES.min(self.length) as usize];
        let from = self.length - end.len() as u64;
        let is_timeout = |bytes: &[u8]| {
            let mut reader = Reader::new(bytes);
            let Ok(Some(Frame::Ended { ended, .. })) = reader.next() else { return false };
            ended.ending == Ending::TimeoutExceeded && reader.used() == bytes.len()
        };
        self.file.read_exact_at(&mut end, from).is_ok()
            && (0..end.len()).any(|start| is_timeout(&end[start..]))
    }

    /// Returns whether the container waits for space in its record file.
    pub fn is_writer_waiting(&self) -> bool {
        self.touched.is_some()
    }

    /// Returns the buffer with the unprocessed data, and the number of bytes in it. The caller must
    /// return the buffer with [`RecordTail::put_back`].
    pub fn take_unread(&mut self) -> (Vec<u8>, usize) {
        (std::mem::take(&mut self.buffer), self.unread)
    }

    /// Takes back the buffer from [`RecordTail::take_unread`], and removes the `used` bytes that
    /// the caller has processed.
    pub fn put_back(&mut self, mut buffer: Vec<u8>, used: usize) {
        buffer.copy_within(used..self.unread, 0);
        self.unread -= used;
        self.buffer = buffer;
    }

    /// Frees the disk space of the part of the record file that was already reported and stored
    /// safely.
    pub fn free_disk_space(&mut self) {
        self.free_blocks(FREE_BLOCK_BYTES);
    }

    fn free_blocks(&mut self, size: u64) {
        let Some(hole) = self.hole else { return };
        let end = self.pack.kept() / size * size;
        if end <= hole {
            return;
        }
        let mode = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        self.hole = fallocate(&self.file, mode, hole, end - hole).is_ok().then_some(end);
    }

    /// Records that the container has signalled a full disk.
    pub fn record_touch(&mut self) {
        let now = Instant::now();
        self.touched = match self.touched {
            Some((first, last)) if now - last < MAX_TOUCH_INTERVAL => Some((first, now)),
            _ => Some((now, now)),
        };
        self.free_blocks(SMALL_FREE_BLOCK_BYTES);
    }

    /// Returns whether the container could not write its output for too long, because the disk is
    /// full. After it has returned true, the measurement starts again.
    pub fn is_stalled(&mut self) -> bool {
        // If reported data is not stored safely yet, it still uses disk space. This space will be
        // freed soon.
        if self.pack.kept() + FREE_BLOCK_BYTES < self.unread_from() {
            self.touched = None;
        }
        let stalled = !self.has_ended
            && self.touched.is_some_and(|(first, last)| last - first >= STALL_TIMEOUT);
        if stalled {
            self.touched = None;
        }
        stalled
    }
}

fn incomplete_line(lines: &LineSplitter) -> Option<IncompleteLine> {
    let pending = lines.pending();
    (pending.frame.is_some() || pending.continued).then_some(pending)
}
