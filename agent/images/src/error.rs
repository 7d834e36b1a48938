//! The errors of the image store.

use std::fmt::Display;
use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::codes;

/// The result type of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Maximum length of an error message in characters. Messages can quote text from an image or a
/// registry.
const MAX_MESSAGE_LENGTH: usize = 1000;

/// The reason why an operation of the image store failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ErrorKind {
    /// The name of the image is invalid.
    InvalidName,
    /// The image or the archive does not exist.
    NotFound,
    /// The image is not on this machine, and the pull policy forbids pulling it.
    NotPresent,
    /// The registry requires other credentials.
    Denied,
    /// A proxy or a setting of the machine keeps requests from reaching the registry.
    Blocked,
    /// The registry is unreachable or overloaded. A later pull can succeed.
    Unavailable,
    /// The image was built for another operating system or processor architecture.
    Platform,
    /// The image is damaged, or a layer contains an unsafe entry.
    Invalid,
    /// The image exceeds a limit for its size or its number of files.
    TooLarge,
    /// The disk with the store is full.
    DiskFull,
    /// The image cannot be removed, because a step uses it.
    InUse,
    /// The current user cannot create a user namespace with subordinate IDs.
    UserNamespace,
    /// An option of the store is invalid.
    Settings,
    /// A file in the store cannot be read or written.
    Store,
}

/// An error of the image store. It contains no credentials.
#[derive(Clone, Debug, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// The category of the error.
    pub kind: ErrorKind,
    /// The error message.
    pub message: String,
    /// A suggestion for solving the problem.
    pub help: Option<String>,
}

impl Error {
    /// Creates an error. Control characters are removed from the message, so that text from an
    /// image cannot send commands to the user's terminal.
    pub(crate) fn new(kind: ErrorKind, message: impl Display) -> Error {
        let message = message.to_string();
        let printable = message.chars().filter(|character| !character.is_control());
        Error { kind, message: printable.take(MAX_MESSAGE_LENGTH).collect(), help: None }
    }

    pub(crate) fn invalid(message: impl Display) -> Error {
        Error::new(ErrorKind::Invalid, message)
    }

    pub(crate) fn with_help(self, help: impl Into<String>) -> Error {
        Error { help: Some(help.into()), ..self }
    }

    /// Puts a description of the failed operation before the message.
    pub(crate) fn context(self, operation: impl Display) -> Error {
        Error { message: format!("{operation}: {}", self.message), ..self }
    }

    /// Returns a function that converts the error of a file operation. `action` is a verb, such as
    /// `create`.
    pub(crate) fn io<E: Into<io::Error>>(action: &str, path: &Path) -> impl Fn(E) -> Error {
        move |error| {
            let error = error.into();
            let message = format!("cannot {action} {}: {error}", path.display());
            match error.kind() {
                io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
                    Error::new(ErrorKind::DiskFull, format!("the disk is full: {message}")).with_help(
                        "`tenon images prune --all` removes all unused images; TENON_IMAGES_DIR selects a directory on another disk",
                    )
                }
                _ => Error::new(ErrorKind::Store, message),
            }
        }
    }

    /// Returns the error code, which never changes.
    pub fn code(&self) -> &'static str {
        match self.kind {
            ErrorKind::InvalidName => codes::IMAGE_INVALID_NAME,
            ErrorKind::NotFound => codes::IMAGE_NOT_FOUND,
            ErrorKind::NotPresent => codes::IMAGE_NOT_PRESENT,
            ErrorKind::Denied | ErrorKind::Blocked => codes::IMAGE_DENIED,
            ErrorKind::Unavailable => codes::IMAGE_UNAVAILABLE,
            ErrorKind::Platform => codes::IMAGE_PLATFORM,
            ErrorKind::Invalid => codes::IMAGE_INVALID,
            ErrorKind::TooLarge => codes::IMAGE_TOO_LARGE,
            ErrorKind::DiskFull => codes::IMAGE_DISK_FULL,
            ErrorKind::InUse => codes::IMAGE_IN_USE,
            ErrorKind::UserNamespace => codes::IMAGE_USER_NAMESPACE,
            ErrorKind::Settings => codes::IMAGE_SETTINGS,
            ErrorKind::Store => codes::IMAGE_STORE,
        }
    }

    /// Returns whether the same operation can succeed later without a change by the user.
    pub fn is_retryable(&self) -> bool {
        self.kind == ErrorKind::Unavailable
    }
}

/// Converts the error "file not found" to `None`.
pub(crate) fn if_exists<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
