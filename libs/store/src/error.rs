//! The errors of a store, each with a stable code and a hint for the user.

use std::io;
use std::path::PathBuf;

use crate::codes;

/// An error that occurred while a store was opened, read or written.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Another process, or another handle in this process, is using the store.
    #[error("{}: another process is using this store; stop that process first", .dir.display())]
    Locked {
        /// The directory of the store.
        dir: PathBuf,
    },
    /// The store is corrupted: data on disk differs from what was written.
    #[error(
        "{}: the store is damaged: {reason}. No file was changed. Restore the directory from a backup. Alternatively, move \
         this directory and the Raft log of the node away, and let the node join its cluster again as a new member",
        .dir.display()
    )]
    Damaged {
        /// The directory of the store.
        dir: PathBuf,
        /// A description of the damage.
        reason: String,
    },
    /// The disk is full. All synced data is intact. The process must be restarted after disk space
    /// was freed.
    #[error("{}: No space left on device. All synced data is intact; free some disk space and restart this process", .dir.display())]
    NoSpace {
        /// The directory of the store.
        dir: PathBuf,
    },
    /// The operating system returned an error. All synced data is intact.
    #[error("{}: cannot {action}: {source}", .dir.display())]
    Io {
        /// The operation that failed, as a verb phrase such as "write the file".
        action: &'static str,
        /// The directory of the store, or the affected file.
        dir: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// An earlier error left the store in an unknown state. It refuses all operations until another
    /// process opens it.
    #[error("{}: the store refuses all operations after an error ({reason}); restart this process", .dir.display())]
    Failed {
        /// The directory of the store.
        dir: PathBuf,
        /// The message of the first error.
        reason: String,
    },
}

impl Error {
    /// Returns the stable identifier of this kind of error.
    pub fn code(&self) -> &'static str {
        match self {
            Error::Locked { .. } => codes::STORE_LOCKED,
            Error::Damaged { .. } => codes::STORE_DAMAGED,
            Error::NoSpace { .. } => codes::STORE_NO_SPACE,
            Error::Io { .. } => codes::STORE_IO,
            Error::Failed { .. } => codes::STORE_FAILED,
        }
    }
}

/// The result type of this crate.
pub type Result<T> = std::result::Result<T, Error>;
