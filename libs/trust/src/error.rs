//! The error type of this crate.

use std::path::PathBuf;

use crate::codes;

/// A result with the error type of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// An error about certificates, keys or tokens. Messages never contain secret values.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The text is not a valid token. The value is the expected kind of token, such as "API token".
    #[error(
        "invalid {0}: the text is incomplete, or is not a token of this kind; paste the whole {0}"
    )]
    Token(&'static str),
    /// A certificate is damaged, or was not issued by a Tenon cluster. The value describes the
    /// problem.
    #[error("invalid certificate: {0}")]
    Certificate(String),
    /// A certificate signing request is invalid. The value describes the problem.
    #[error("invalid certificate signing request: {0}")]
    Request(String),
    /// A private key is damaged or does not match its certificate. The value describes the problem.
    #[error("invalid private key: {0}")]
    Key(String),
    /// The agent name is invalid. The value is the beginning of the rejected name.
    #[error("invalid agent name {0:?}: use 1 to 128 letters, digits, dots, dashes and underscores")]
    Name(String),
    /// The operating system did not provide random bytes.
    #[error("the operating system does not provide random numbers")]
    Random,
    /// A file that requests an admin token reset was ignored.
    #[error("{} is ignored: {why}", path.display())]
    Reset {
        /// The path of the ignored file.
        path: PathBuf,
        /// The reason why the file was ignored.
        why: &'static str,
    },
    /// A certificate, key or request file could not be read, written or removed.
    #[error("cannot {action} {}: {source}", path.display())]
    Io {
        /// The failed action as a verb, such as "read".
        action: &'static str,
        /// The path of the file or directory.
        path: PathBuf,
        /// The error that the operating system returned.
        source: std::io::Error,
    },
}

impl Error {
    /// Returns the stable error code for programs, such as `invalid/token`.
    pub fn code(&self) -> &'static str {
        match self {
            Error::Token(_) => codes::INVALID_TOKEN,
            Error::Certificate(_) => codes::INVALID_CERTIFICATE,
            Error::Request(_) => codes::INVALID_CERTIFICATE_REQUEST,
            Error::Key(_) => codes::INVALID_PRIVATE_KEY,
            Error::Name(_) => codes::INVALID_AGENT_NAME,
            Error::Random => codes::INTERNAL_RANDOM,
            Error::Reset { .. } => codes::INVALID_ADMIN_RESET,
            Error::Io { .. } => codes::STATE_IO,
        }
    }
}
