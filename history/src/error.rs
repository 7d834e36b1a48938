//! The errors of this crate.
//!
//! Each error names the affected file or run, and has a stable code. This crate prints nothing.

use std::io;
use std::path::{Path, PathBuf};

use thiserror::Error;

use crate::codes;

/// The result type of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// An error from writing, reading, searching or removing stored runs.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum Error {
    /// The operating system returned an error.
    #[error("cannot {action} {}: {source}", path.display())]
    Io {
        /// The failed operation, as a verb such as `create` or `read`.
        action: &'static str,
        /// The affected file or directory.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The journal with the events of a run returned an error.
    #[error("cannot access the events of run {run}: {source}")]
    Journal {
        /// The ID of the run.
        run: String,
        /// The error of the journal.
        source: tenon_journal::Error,
    },
    /// A stored event has an unknown format.
    #[error("event {index} of run {run} is damaged: {detail}")]
    Record {
        /// The ID of the run.
        run: String,
        /// The index of the record in the journal of the run.
        index: u64,
        /// A description of the problem.
        detail: String,
    },
    /// `run.json` has an unknown format.
    #[error("cannot read {}: {source}", path.display())]
    Summary {
        /// The path of the file.
        path: PathBuf,
        /// The error of the JSON parser.
        source: serde_json::Error,
    },
    /// No run matches the given name or ID.
    #[error("no run matches \"{0}\"")]
    NotFound(String),
    /// The state directory contains no runs.
    #[error("no runs are stored in {}", .0.display())]
    Empty(PathBuf),
    /// The given ID prefix matches more than one run.
    #[error("\"{what}\" matches {} runs: {}", ids.len(), ids.join(", "))]
    Ambiguous {
        /// The text that was searched for.
        what: String,
        /// The IDs of the matching runs.
        ids: Vec<String>,
    },
    /// Another process is still executing the run.
    #[error("run {0} is still in progress in another process")]
    Busy(String),
    /// A remote source of events, such as a coordinator, returned an error.
    #[error("{0}")]
    Elsewhere(Box<dyn std::error::Error + Send + Sync>),
}

impl Error {
    /// Returns a stable code for programs.
    pub fn code(&self) -> &'static str {
        match self {
            Error::Io { .. } => codes::HISTORY_IO,
            Error::Journal { source, .. } => source.code(),
            Error::Record { .. } => codes::HISTORY_RECORD,
            Error::Summary { .. } => codes::HISTORY_SUMMARY,
            Error::NotFound(_) => codes::HISTORY_NOT_FOUND,
            Error::Empty(_) => codes::HISTORY_EMPTY,
            Error::Ambiguous { .. } => codes::HISTORY_AMBIGUOUS,
            Error::Busy(_) => codes::HISTORY_BUSY,
            Error::Elsewhere(_) => codes::HISTORY_ELSEWHERE,
        }
    }

    pub(crate) fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error + use<> {
        let path = path.to_owned();
        move |source| Error::Io { action, path, source }
    }
}
