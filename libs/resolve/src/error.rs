//! Errors of resolvers. Their messages are the same as in Tekton where possible.

use std::time::Duration;

use tenon_webclient::download;

use crate::fetch::sha256;
use crate::{Reference, codes, redact};

/// The maximum number of characters of a message or suggestion, which can quote a server's response.
const MAX_TEXT_CHARS: usize = 4096;

/// The result type of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// The reason why a reference could not be resolved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// The params of the reference are invalid.
    Invalid,
    /// The object does not exist.
    Missing,
    /// Authentication failed or is required.
    Denied,
    /// The server did not respond in time.
    Unreachable,
    /// The fetched content is invalid.
    Unusable,
    /// The content is not in the cache, and requests are disabled (`--offline`).
    Offline,
    /// The resolver does not exist or is disabled.
    Off,
}

/// An error that occurred while a reference was resolved. It contains no credentials.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// The category of the error.
    pub kind: ErrorKind,
    /// The error message.
    pub message: String,
    /// A suggestion for solving the problem.
    pub help: Option<String>,
    /// How long to wait before retrying. `None` if retrying is pointless, and zero if the server
    /// did not specify a delay.
    pub again: Option<Duration>,
}

impl Error {
    pub(crate) fn new(kind: ErrorKind, message: impl AsRef<str>) -> Error {
        Error { kind, message: clean(message.as_ref()), help: None, again: None }
    }

    /// Creates an error for a server that did not respond. A retry can help.
    pub fn unreachable(message: impl AsRef<str>) -> Error {
        Error { again: Some(Duration::ZERO), ..Error::new(ErrorKind::Unreachable, message) }
    }

    /// Creates an error for a request that the caller does not permit.
    pub fn denied(message: impl AsRef<str>) -> Error {
        Error::new(ErrorKind::Denied, message)
    }

    pub(crate) fn invalid(message: impl AsRef<str>) -> Error {
        Error::new(ErrorKind::Invalid, message)
    }

    pub(crate) fn help(self, help: impl AsRef<str>) -> Error {
        Error { help: Some(clean(help.as_ref())), ..self }
    }

    /// Creates an error for a reference that depends on a value that is not known before the run
    /// starts.
    pub fn not_known(message: &str) -> Error {
        Error::invalid(message)
    }

    /// Formats the error the way Tekton reports it in a run's condition. Tekton resolves each
    /// reference through a ResolutionRequest, so the message includes the name of such a request.
    pub fn in_tektons_words(&self, reference: &Reference, namespace: &str) -> String {
        let resolver = &reference.resolver;
        let digest = sha256(&serde_json::to_vec(reference).unwrap_or_default());
        let request = format!("{namespace}/{resolver}-{}", &digest[..32]);
        let resolver_name = match resolver.as_str() {
            "git" => "Git",
            "hub" => "Hub",
            "http" => "Http",
            "cluster" => "Cluster",
            "bundles" => "bundleresolver",
            other => other,
        };
        match self.kind {
            ErrorKind::Invalid => format!("invalid resource request \"{request}\": {self}"),
            _ => format!("error getting \"{resolver_name}\" \"{request}\": {self}"),
        }
    }

    /// The error code, which never changes.
    pub fn code(&self) -> &'static str {
        match self.kind {
            ErrorKind::Invalid => codes::RESOLVE_PARAMS,
            ErrorKind::Missing => codes::RESOLVE_NOT_FOUND,
            ErrorKind::Denied => codes::RESOLVE_DENIED,
            ErrorKind::Unreachable => codes::RESOLVE_UNREACHABLE,
            ErrorKind::Unusable => codes::RESOLVE_UNUSABLE,
            ErrorKind::Offline => codes::RESOLVE_OFFLINE,
            ErrorKind::Off => codes::RESOLVE_OFF,
        }
    }
}

impl From<download::Error> for Error {
    fn from(error: download::Error) -> Error {
        let kind = match error.kind {
            download::ErrorKind::Invalid => ErrorKind::Invalid,
            download::ErrorKind::Missing => ErrorKind::Missing,
            download::ErrorKind::Denied => ErrorKind::Denied,
            download::ErrorKind::Unreachable | download::ErrorKind::Certificate => {
                ErrorKind::Unreachable
            }
            download::ErrorKind::Unusable => ErrorKind::Unusable,
        };
        let help = error.help.as_deref().map(clean);
        Error { help, again: error.retry_after, ..Error::new(kind, error.message) }
    }
}

/// Removes the credentials from a text, and limits its length.
fn clean(text: &str) -> String {
    redact(text).chars().take(MAX_TEXT_CHARS).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_keeps_only_the_beginning_of_a_long_text() {
        let quoted = "x".repeat(1 << 20);
        let error = Error::unreachable(&quoted).help(&quoted);
        assert_eq!([error.message.len(), error.help.unwrap().len()], [MAX_TEXT_CHARS; 2]);
    }
}
