//! The error type of this crate.

use std::io;
use std::path::{Path, PathBuf};

use tenon_engine::GENERATION;

use crate::codes;
use crate::event_log::Gap;

/// A result with the error type of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// The reason why a coordinator cannot start, or had to stop.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The operating system returned an error for a file or directory.
    #[error("cannot {action} {}: {source}", path.display())]
    Io {
        /// The failed action as a verb, such as "read".
        action: &'static str,
        /// The path of the file or directory.
        path: PathBuf,
        /// The error that the operating system returned.
        source: io::Error,
    },
    /// Another process is already using this data directory.
    #[error("{} is in use by another process", .0.display())]
    Busy(PathBuf),
    /// Reading or writing a journal, such as the event log, has failed.
    #[error(transparent)]
    Journal(#[from] tenon_journal::Error),
    /// Reading or writing the key-value store has failed.
    #[error(transparent)]
    Store(#[from] tenon_store::Error),
    /// Reading or writing the chunks of workspace snapshots has failed.
    #[error("{message}")]
    Blobs {
        /// The stable error code for programs.
        code: &'static str,
        /// The error message.
        message: String,
    },
    /// Reading or writing the Raft log has failed.
    #[error(transparent)]
    Log(#[from] tenon_consensus::Error),
    /// This release cannot decode an entry of the Raft log.
    #[error("cannot apply entry {index} of the Raft log: {reason}")]
    Undecodable {
        /// The index of the log entry.
        index: u64,
        /// The reason why the entry cannot be decoded.
        reason: crate::entry::EntryError,
    },
    /// The state or the log has runs whose rules this release lacks. Contains their IDs.
    #[error(
        "this release lacks the rules of these runs, which a release before the previous one has \
         started: {0}. Start this coordinator with the previous release again, wait for the runs or \
         cancel them, and then stop and upgrade it"
    )]
    OutdatedRuns(String),
    /// The cluster uses the rules of a later release. Contains its generation.
    #[error(
        "the cluster uses generation {0}, but this release only supports generation {GENERATION}. \
         Upgrade this coordinator"
    )]
    NewerGeneration(u32),
    /// This coordinator's events or state have diverged from the other coordinators or from its own
    /// stored data. Contains a description of the difference.
    #[error(
        "this coordinator's data is inconsistent with its own log or with the other coordinators: {0}. It \
         has stopped to protect the cluster. Remove it from the cluster, empty its data directory \
         and add it again. Please report this as a bug"
    )]
    Diverged(String),
    /// The Raft log is missing entries that this coordinator had already acknowledged to the
    /// leader. Contains a description of the missing entries.
    #[error(
        "this coordinator has lost entries of the Raft log that it had acknowledged ({0}). Its \
         disk does not store data reliably. Remove the coordinator from the cluster, empty its \
         data directory and add it again"
    )]
    Forgotten(String),
    /// A record in the store or in a log is damaged. The value describes the damage.
    #[error("a stored record is damaged: {0}")]
    Record(String),
    /// Events that should be in the archive could not be read. The value describes the error.
    #[error("cannot read events from the archive: {0}")]
    Archive(String),
    /// The archive has lost the requested records.
    #[error("archived events have expired or are damaged: {}", .0.reason)]
    Gap(Gap),
    /// A request to the coordinator has failed.
    #[error(transparent)]
    Request(#[from] crate::coordinator::RequestError),
    /// Writing the events of a local run to its directory has failed.
    #[error(transparent)]
    History(#[from] tenon_history::Error),
    /// The coordinator has already stopped because of an earlier error.
    #[error("the coordinator has stopped")]
    Stopped,
}

impl Error {
    /// Returns the stable error code for programs, such as `state/io`.
    pub fn code(&self) -> &'static str {
        match self {
            Error::Io { .. } => codes::STATE_IO,
            Error::Busy(_) => codes::STATE_BUSY,
            Error::Journal(error) => error.code(),
            Error::Store(error) => error.code(),
            Error::Blobs { code, .. } => code,
            Error::Log(error) => error.code(),
            Error::Undecodable { .. } => codes::STATE_UNDECODABLE,
            Error::OutdatedRuns(_) => codes::STATE_OUTDATED_RUNS,
            Error::NewerGeneration(_) => codes::STATE_NEWER_GENERATION,
            Error::Diverged(_) => codes::STATE_DIVERGED,
            Error::Forgotten(_) => codes::STATE_FORGOTTEN,
            Error::Record(_) => codes::STATE_DAMAGED,
            Error::Archive(_) => codes::UNAVAILABLE_ARCHIVE,
            Error::Gap(_) => codes::GONE_EVENTS,
            Error::Request(error) => error.code(),
            Error::History(error) => error.code(),
            Error::Stopped => codes::COORDINATOR_STOPPED,
        }
    }

    /// Creates an I/O error from the failed action and the path. Pass the result to `map_err`.
    pub fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error + use<> {
        let path = path.to_owned();
        move |source| Error::Io { action, path, source }
    }
}
