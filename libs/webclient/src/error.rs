//! Errors of HTTP requests.

/// The result of an HTTP request.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// An error from an HTTP request that produced no usable response. It names the server, but never
/// includes the request's headers, path or query.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The request is invalid and was not sent.
    #[error("{0}")]
    Invalid(String),
    /// The host is in the internal network, and requests to it are not allowed.
    #[error("{host} has a private address, and the operator has not allowed requests to it")]
    NotAllowed { host: String },
    /// The server did not respond completely within the timeout.
    #[error("cannot reach {host}: {why}")]
    Unreachable {
        host: String,
        /// The innermost error message.
        why: String,
    },
    /// A redirect was not followed, because it is not secure or because there were too many.
    #[error("{host} redirects {why}")]
    Redirected {
        /// The server that sent the redirect.
        host: String,
        /// A description of the redirect.
        why: String,
    },
    /// The body of the response exceeds the limit.
    #[error("the response of {host} exceeds {largest} bytes")]
    TooLarge {
        host: String,
        /// The limit in bytes; see [`Request::largest`](crate::Request::largest).
        largest: usize,
    },
}
