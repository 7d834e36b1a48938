//! The error of creating, verifying or restoring a backup.

use std::fmt;

use tenon_fault::Fault;
use tenon_replica::codes;

pub(super) type Result<T, E = BackupError> = std::result::Result<T, E>;

/// The reason why an operation on a backup has failed.
#[derive(Debug)]
pub enum BackupError {
    /// A request to the cluster has failed.
    Cluster(tenon_client::Error),
    /// The new data directory cannot be written.
    DataDirectory(tenon_replica::Error),
    /// The backup does not exist.
    NotFound(Fault),
    /// The backup is damaged, or a store cannot be read or written.
    Storage(Fault),
}

impl BackupError {
    pub(super) fn damaged(message: impl Into<String>) -> BackupError {
        let fault = Fault::new(codes::STATE_DAMAGED, message);
        BackupError::Storage(fault.hint("use another backup, or another copy of this one"))
    }

    pub(super) fn io(action: &str, what: impl fmt::Display, error: &std::io::Error) -> BackupError {
        let message = format!("cannot {action} {what}: {error}");
        BackupError::Storage(Fault::new(codes::STATE_IO, message))
    }
}

impl fmt::Display for BackupError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            BackupError::Cluster(error) => write!(f, "{error}"),
            BackupError::DataDirectory(error) => write!(f, "{error}"),
            BackupError::NotFound(fault) | BackupError::Storage(fault) => {
                f.write_str(&fault.0.message)
            }
        }
    }
}

impl std::error::Error for BackupError {}

impl From<tenon_client::Error> for BackupError {
    fn from(error: tenon_client::Error) -> BackupError {
        BackupError::Cluster(error)
    }
}

impl From<tenon_replica::Error> for BackupError {
    fn from(error: tenon_replica::Error) -> BackupError {
        BackupError::DataDirectory(error)
    }
}

impl From<tenon_blobs::Error> for BackupError {
    fn from(error: tenon_blobs::Error) -> BackupError {
        BackupError::Storage(Fault::new(error.code(), error.to_string()))
    }
}
