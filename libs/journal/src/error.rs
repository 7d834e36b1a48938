//! The errors of a journal, each with a stable code and a hint for the user.

use std::io;
use std::path::{Path, PathBuf};

use crate::codes;

/// An error that occurred while a journal was opened, read or written.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Another process, or another handle in this process, has opened the journal for writing.
    #[error("{}: another process is using this journal; stop that process first", .dir.display())]
    Locked {
        /// The directory of the journal.
        dir: PathBuf,
    },
    /// The journal is corrupted: data on disk differs from what was written and synced.
    #[error(
        "{}: the journal is damaged at byte {offset}: {reason}. No file was changed. Restore the directory from a backup. To \
         continue with the records before the damage instead, move this file and all later files out of the directory",
        .file.display()
    )]
    Damaged {
        /// The damaged segment file.
        file: PathBuf,
        /// The position of the damage in the file, in bytes.
        offset: u64,
        /// A description of the damage.
        reason: String,
    },
    /// The disk is full. All synced records are intact. Buffered records stay in memory, and the
    /// next `sync` tries to write them again.
    #[error("{}: No space left on device. All stored data is intact; free some disk space and try again", .path.display())]
    NoSpace {
        /// The file that could not be written.
        path: PathBuf,
    },
    /// The operating system returned an error.
    #[error("{}: cannot {action}: {source}", .path.display())]
    Io {
        /// The operation that failed, as a verb phrase such as "open the file".
        action: &'static str,
        /// The affected file or directory.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// A write or sync failed earlier, so it is unknown which records are on the disk. The journal
    /// accepts no more records until it is opened again.
    #[error("{}: the journal accepts no more records after a failed write ({reason}); restart this process", .dir.display())]
    Failed {
        /// The directory of the journal.
        dir: PathBuf,
        /// The message of the first failure.
        reason: String,
    },
    /// The requested record was deleted or truncated.
    #[error("record {index} was deleted; the first available record is {first}")]
    Gone {
        /// The index of the requested record.
        index: u64,
        /// The first index that can still be read.
        first: u64,
    },
    /// The record is larger than [`MAX_RECORD`](crate::MAX_RECORD).
    #[error("a record of {length} bytes exceeds the limit of {} bytes", crate::MAX_RECORD)]
    TooLarge {
        /// The size of the record in bytes.
        length: usize,
    },
}

impl Error {
    /// Returns the stable identifier of this kind of error.
    pub fn code(&self) -> &'static str {
        match self {
            Error::Locked { .. } => codes::JOURNAL_LOCKED,
            Error::Damaged { .. } => codes::JOURNAL_DAMAGED,
            Error::NoSpace { .. } => codes::JOURNAL_NO_SPACE,
            Error::Io { .. } => codes::JOURNAL_IO,
            Error::Failed { .. } => codes::JOURNAL_FAILED,
            Error::Gone { .. } => codes::JOURNAL_GONE,
            Error::TooLarge { .. } => codes::JOURNAL_TOO_LARGE,
        }
    }

    /// Converts an I/O error to an [`Error`], for use in `map_err`. A full disk becomes
    /// [`Error::NoSpace`].
    pub(crate) fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error {
        move |source| match source.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
                Error::NoSpace { path: path.to_owned() }
            }
            _ => Error::Io { action, path: path.to_owned(), source },
        }
    }
}
