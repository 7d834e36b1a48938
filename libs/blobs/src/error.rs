//! The errors of this crate, each with a stable code and a hint for the user.

use std::io;
use std::path::{Path, PathBuf};

use tenon_limits::{Limit, LimitExceeded};

use crate::{ChunkId, codes};

/// An error from storing chunks, or from saving or restoring a directory.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Another process, or another handle in this process, has opened the store.
    #[error("{}: another process is using this chunk store; stop that process first", .dir.display())]
    Locked {
        /// The directory of the store.
        dir: PathBuf,
    },
    /// The disk is full, or the write would leave less than the configured minimum of free space.
    /// All chunks that were stored successfully are intact.
    #[error("{}: No space left on device. All stored data is intact; free some disk space and try again", .path.display())]
    NoSpace {
        /// The file or directory that could not be written.
        path: PathBuf,
    },
    /// The operating system returned an error.
    #[error("{}: cannot {action}: {source}", .path.display())]
    Io {
        /// The failed operation, as a verb such as "open".
        action: &'static str,
        /// The affected file or directory.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// An earlier write or sync failed, so it is unknown which chunks are on the disk. The store
    /// accepts no more chunks until it is opened again.
    #[error("{}: the chunk store accepts no more data after a failed write ({reason}); restart this process", .dir.display())]
    Failed {
        /// The directory of the store.
        dir: PathBuf,
        /// The message of the first failure.
        reason: String,
    },
    /// The store does not contain a chunk that is needed.
    #[error("chunk {id} is missing in the store; save the directory again")]
    Missing {
        /// The ID of the missing chunk.
        id: ChunkId,
    },
    /// The content of a chunk does not match its ID.
    #[error("chunk {id} is damaged: {reason}; save the directory again")]
    Damaged {
        /// The ID of the damaged chunk.
        id: ChunkId,
        /// A description of the damage.
        reason: &'static str,
    },
    /// A snapshot's manifest does not describe a valid directory tree. The restore is aborted,
    /// because the manifest may have been tampered with.
    #[error("the manifest of snapshot {snapshot} is invalid: {reason}")]
    Manifest {
        /// The ID of the snapshot.
        snapshot: ChunkId,
        /// A description of the problem.
        reason: String,
    },
    /// An interrupted restore has left the directory incomplete, so it cannot be saved.
    #[error(
        "{}: this directory is incomplete because a restore was interrupted; repeat the restore or empty the directory", .dir.display()
    )]
    Unfinished {
        /// The incomplete directory.
        dir: PathBuf,
    },
    /// The directory tree is too deep to be saved.
    #[error("{}: the directory tree is too deep to be saved; the limit is {} levels", .path.display(), crate::options::MAX_DEPTH)]
    TooDeep {
        /// The first directory that exceeds the depth limit.
        path: PathBuf,
    },
    /// A directory or a stored snapshot exceeds a limit for snapshots.
    #[error("the snapshot exceeds the limit of {limit} for {}; reduce the files in its directory", .limit.name)]
    TooLarge {
        /// The exceeded limit.
        limit: Limit,
    },
    /// The snapshot does not contain the path that should be restored.
    #[error("the snapshot does not contain {}", .path.display())]
    NoSuchPath {
        /// The missing path.
        path: PathBuf,
    },
    /// The address of an object store is invalid.
    #[error("{url}: {reason}")]
    Address {
        /// The URL of the object store, with passwords removed.
        url: String,
        /// A description of the problem.
        reason: String,
    },
    /// A request to a remote store failed.
    #[error("cannot {action}: {reason}")]
    Remote {
        /// The operation that failed, as a short verb phrase for the error message.
        action: String,
        /// The reason for the failure.
        reason: String,
    },
    /// The caller cancelled the operation.
    #[error("cancelled")]
    Cancelled,
}

impl From<LimitExceeded> for Error {
    fn from(exceeded: LimitExceeded) -> Error {
        Error::TooLarge { limit: exceeded.limit }
    }
}

impl Error {
    /// Returns the stable identifier of this kind of error.
    pub fn code(&self) -> &'static str {
        match self {
            Error::Locked { .. } => codes::BLOBS_LOCKED,
            Error::NoSpace { .. } => codes::BLOBS_NO_SPACE,
            Error::Io { .. } => codes::BLOBS_IO,
            Error::Failed { .. } => codes::BLOBS_FAILED,
            Error::Missing { .. } => codes::BLOBS_MISSING_CHUNK,
            Error::Damaged { .. } => codes::BLOBS_DAMAGED_CHUNK,
            Error::Manifest { .. } => codes::BLOBS_BAD_MANIFEST,
            Error::Unfinished { .. } => codes::BLOBS_UNFINISHED_RESTORE,
            Error::TooDeep { .. } => codes::BLOBS_TOO_DEEP,
            Error::TooLarge { .. } => codes::BLOBS_TOO_LARGE,
            Error::NoSuchPath { .. } => codes::BLOBS_NO_SUCH_PATH,
            Error::Address { .. } => codes::BLOBS_ADDRESS,
            Error::Remote { .. } => codes::BLOBS_REMOTE,
            Error::Cancelled => codes::BLOBS_CANCELLED,
        }
    }

    /// Returns whether the error is transient, so that a later retry may succeed.
    pub fn is_transient(&self) -> bool {
        matches!(self, Error::Remote { .. } | Error::NoSpace { .. })
    }

    /// Returns whether a snapshot is unreadable because of its own data, and not because of a
    /// failure of the store.
    pub fn is_broken_snapshot(&self) -> bool {
        matches!(
            self,
            Error::Missing { .. }
                | Error::Damaged { .. }
                | Error::Manifest { .. }
                | Error::TooLarge { .. }
        )
    }

    /// Converts an I/O error to an [`Error`], for use in `map_err`. A full disk becomes
    /// [`Error::NoSpace`].
    pub(crate) fn io<E: Into<io::Error>>(
        action: &'static str,
        path: &Path,
    ) -> impl FnOnce(E) -> Error {
        move |source| {
            let source = source.into();
            match source.kind() {
                io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
                    Error::NoSpace { path: path.to_owned() }
                }
                _ => Error::Io { action, path: path.to_owned(), source },
            }
        }
    }
}
