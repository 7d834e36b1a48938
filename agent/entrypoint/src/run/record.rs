//! Writes frames to the record file. If the disk is full, no output is lost: the data remains in
//! memory until there is space, and the output of the command is not read in the meantime, so that
//! the command has to wait. While the record waits, it updates the times of the file, so that the
//! agent notices the problem.
//!
//! The size of a record is limited. In memory, the limit is lower, because this memory counts for
//! the step. It is also lower on a disk with little free space. The agent frees the space of the
//! parts that it has read. If the limit is reached, the command has to wait as well.

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write};
use std::path::Path;
use std::time::Duration;

use tenon_entrypoint::frame::{Frame, Stream, output_header};

use crate::sys;

/// Maximum number of bytes of output that are written to the record file in one frame.
const MAX_READ_SIZE: usize = 64 << 10;
/// Maximum size of a packet in a pipe, in bytes. If a read requests fewer bytes, the kernel
/// discards the rest of the packet.
const MAX_PACKET_SIZE: usize = 4 << 10;

/// Interval at which a write to a full disk is tried again. The kernel does not report when space
/// becomes available.
pub const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Maximum size in bytes of a record file that is stored in memory.
const MAX_SIZE_IN_MEMORY: u64 = 8 << 20;
/// Maximum size in bytes of a record file that is stored on a disk.
const MAX_SIZE_ON_DISK: u64 = 256 << 20;
/// A record file takes at most the free space of its disk divided by this number, because all steps
/// of an agent can have a backlog at once.
const FREE_SPACE_DIVISOR: u64 = 64;
/// The size in bytes that a record file may reach on any disk.
const MIN_SIZE_LIMIT: u64 = 4 << 20;
/// The number of bytes written between two checks of the record file's size.
const SIZE_CHECK_INTERVAL: u64 = 1 << 20;

pub struct Record {
    file: File,
    /// Maximum size of the record file in bytes. `None` (no limit) if the file system cannot punch
    /// holes in files.
    max_size: Option<u64>,
    /// The number of bytes that were written to the record file since its size was last checked.
    written_since_check: u64,
    /// Encoded frames for the record file. The first `written` bytes are already in the file.
    buffer: Vec<u8>,
    written: usize,
    /// A buffer for the output that is read from the pipes of the command.
    input: Box<[u8]>,
    has_begun: bool,
}

impl Record {
    pub fn open(path: &Path) -> io::Result<Self> {
        let file = OpenOptions::new().append(true).create(true).open(path)?;
        let input = vec![0; MAX_READ_SIZE].into_boxed_slice();
        let max_size = if sys::is_in_memory(&file) { MAX_SIZE_IN_MEMORY } else { MAX_SIZE_ON_DISK };
        let max_size = sys::can_free_ranges(&file).then_some(max_size);
        let buffer = Vec::new();
        Ok(Self {
            file,
            max_size,
            written_since_check: 0,
            buffer,
            written: 0,
            input,
            has_begun: false,
        })
    }

    /// Returns whether some data was not written to the record file yet, for example because the
    /// disk is full.
    pub fn is_behind(&self) -> bool {
        self.written < self.buffer.len()
    }

    /// Writes as much of the buffered data to the record file as there is space for.
    pub fn flush(&mut self) {
        while self.is_behind() {
            if !self.can_grow() {
                self.touch();
                return;
            }
            match self.file.write(&self.buffer[self.written..]) {
                Ok(0) => return,
                Ok(count) => {
                    self.written += count;
                    self.written_since_check += count as u64;
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) if is_disk_full(&error) => {
                    self.touch();
                    return;
                }
                Err(error) => {
                    // The error cannot be reported anywhere, and a step must not run without a
                    // record.
                    eprintln!("tenon-entrypoint: cannot write the record: {error}");
                    std::process::exit(125);
                }
            }
        }
        self.buffer.clear();
        self.written = 0;
    }

    fn can_grow(&mut self) -> bool {
        if let Some(max_size) = self.max_size
            && self.written_since_check >= SIZE_CHECK_INTERVAL
        {
            let share = sys::free_space(&self.file).unwrap_or(u64::MAX) / FREE_SPACE_DIVISOR;
            if tenon_confined::has_data_of_size(&self.file, share.clamp(MIN_SIZE_LIMIT, max_size)) {
                return false;
            }
            self.written_since_check = 0;
        }
        true
    }

    /// Removes the size limit after the command has ended, so that the end of the step does not
    /// wait for the agent. Only the content of the pipes remains to be written.
    pub fn remove_limit(&mut self) {
        self.max_size = None;
    }

    /// Updates the record file's timestamps to tell the agent that the disk is full.
    pub fn touch(&self) {
        sys::touch(&self.file);
    }

    /// Writes a frame to the record file, and waits until there is enough space for it.
    pub fn write(&mut self, frame: &Frame<'_>) {
        frame.encode(&mut self.buffer);
        self.flush_fully();
    }

    /// Records that the command has started. Later calls have no effect.
    pub fn begin(&mut self, time_ms: i64) {
        if !std::mem::replace(&mut self.has_begun, true) {
            self.write(&Frame::Started { time_ms });
        }
    }

    /// Waits until all buffered data was written to the record file.
    pub fn flush_fully(&mut self) {
        self.flush();
        while self.is_behind() {
            sys::sleep(RETRY_INTERVAL);
            self.flush();
        }
    }

    /// Records a message of the entrypoint, as if the step had printed it to standard error.
    pub fn log(&mut self, message: &str) {
        let line = format!("{message}\n");
        self.write(&Frame::Output {
            time_ms: sys::now_ms(),
            stream: Stream::Stderr,
            bytes: line.as_bytes(),
        });
    }

    /// Copies output from `pipe` to the record file, and also passes it to the callback `also`.
    /// Reads once, or drains the pipe if `all` is set. Returns the number of bytes read, or 0 at
    /// end of file.
    ///
    /// Must not be called while [`Record::is_behind`] returns true.
    pub fn copy_from(
        &mut self,
        pipe: &mut File,
        stream: Stream,
        all: bool,
        also: impl FnOnce(&[u8]),
    ) -> io::Result<usize> {
        debug_assert!(!self.is_behind(), "the caller waits until the record has room");
        let mut count = pipe.read(&mut self.input)?;
        if count == 0 {
            return Ok(0);
        }
        // The next call handles the end of the pipe and errors.
        while all
            && MAX_READ_SIZE - count >= MAX_PACKET_SIZE
            && let Ok(more @ 1..) = pipe.read(&mut self.input[count..])
        {
            count += more;
        }
        let bytes = &self.input[..count];
        self.buffer.extend_from_slice(&output_header(sys::now_ms(), stream, count));
        self.buffer.extend_from_slice(bytes);
        also(bytes);
        self.flush();
        Ok(count)
    }

    /// Returns whether a read of `count` bytes has filled the buffer, so that the pipe may contain
    /// more data.
    pub fn is_full(count: usize) -> bool {
        MAX_READ_SIZE - count < MAX_PACKET_SIZE
    }
}

/// Returns whether an error means that the disk is full or that a disk quota is exceeded.
pub fn is_disk_full(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::ENOSPC | libc::EDQUOT))
}
