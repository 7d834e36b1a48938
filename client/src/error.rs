//! Errors of requests to a cluster.

use std::error::Error as _;

use tenon_proto::control::v1::{self as control, Detail};
use tenon_proto::status::from_status;

use crate::codes;
use crate::proxy::ProxyError;

/// The result type of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// The error message that `tonic` uses for a request timeout.
const TONIC_TIMEOUT_MESSAGE: &str = "Timeout expired";

/// The reason why a request to a cluster failed.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// No address of a coordinator was given.
    #[error("no coordinator is specified")]
    NoServer,
    /// An address of a coordinator is invalid.
    #[error("{url}: {reason}")]
    Server {
        /// The invalid address, as the user has written it.
        url: String,
        /// The reason why the address is invalid.
        reason: &'static str,
    },
    /// The token or certificate of the client is invalid. The value is the reason.
    #[error("{0}")]
    Access(&'static str),
    /// The cluster has rejected the request with this error.
    #[error("{}", .0.message)]
    Refused(Box<control::Error>),
    /// A coordinator could not be reached, or the connection was interrupted.
    #[error("{url}: {message}")]
    Unreachable {
        /// The URL of the coordinator.
        url: String,
        /// The reason why the connection failed.
        message: String,
    },
    /// A coordinator could not be reached through the HTTP proxy.
    #[error("{url}: {error}")]
    Proxy {
        /// The URL of the coordinator.
        url: String,
        /// The reason why the connection failed.
        error: ProxyError,
    },
    /// The server has not proved that it belongs to the cluster, so the client has sent no request.
    #[error("cannot verify {url}: {reason}")]
    Unverified {
        /// The URL of the server.
        url: String,
        /// The reason why the server is not trusted.
        reason: String,
    },
    /// A reverse proxy in front of the cluster does not pass gRPC.
    #[error("{url} does not pass gRPC to a coordinator: {reason}")]
    NoGrpc {
        /// The URL of the reverse proxy.
        url: String,
        /// The behaviour that the client has observed.
        reason: String,
    },
    /// No coordinator has accepted the request before its timeout expired.
    #[error("the cluster did not respond within {seconds} s: {}", describe_failures(.tried, .last))]
    Deadline {
        /// The time since the first attempt to send the request, in seconds.
        seconds: u64,
        /// The URL and the latest error of each coordinator that the client has tried.
        tried: Vec<String>,
        /// The error of the last attempt to send the request.
        last: Box<Error>,
    },
    /// The response of a coordinator is invalid.
    #[error("{url} has sent an invalid response: {what}")]
    Answer {
        /// The URL of the coordinator.
        url: String,
        /// The reason why the response is invalid.
        what: String,
    },
}

impl Error {
    /// Returns a stable, machine-readable error code. If the cluster rejected the request, this is
    /// the code from its response.
    pub fn code(&self) -> &str {
        match self {
            Error::NoServer | Error::Server { .. } => codes::INVALID_SERVER,
            Error::Access(_) => codes::INVALID_ACCESS,
            Error::Refused(error) => &error.code,
            Error::Unreachable { .. } => codes::UNAVAILABLE_TRANSPORT,
            Error::Proxy { error, .. } => error.code(),
            Error::Unverified { .. } => codes::UNAVAILABLE_SERVER_CERTIFICATE,
            Error::NoGrpc { .. } => codes::UNSUPPORTED_GRPC,
            Error::Deadline { .. } => codes::UNAVAILABLE_CLUSTER,
            Error::Answer { .. } => codes::INTERNAL_ANSWER,
        }
    }

    /// Returns a hint on how to fix the problem, if there is one.
    pub fn hint(&self) -> Option<&str> {
        match self {
            Error::NoServer => Some(
                "specify one with --server http://host:7070, or with the environment variable TENON_SERVER",
            ),
            Error::Refused(error) if !error.hint.is_empty() => Some(&error.hint),
            Error::Unreachable { .. } => {
                Some("check that the coordinator is running, and that the address is correct")
            }
            Error::Proxy { error, .. } => Some(error.hint()),
            Error::Unverified { .. } => Some(
                "check that the URL and the token belong to the same cluster. Behind a reverse proxy, \
                 the coordinators need --public-url and --trusted-proxy, and agents must connect \
                 directly. Name a private CA with --ca. See docs/operate/setup.md#reverse-proxies",
            ),
            Error::NoGrpc { .. } => Some(
                "check the URL; a reverse proxy must use HTTP/2 for paths that start with /tenon. \
                 (in nginx: http2 and grpc_pass); see docs/operate/setup.md#reverse-proxies",
            ),
            Error::Deadline { last, .. } => last.hint(),
            _ => None,
        }
    }

    /// Returns all errors in the submitted pipeline files, if the cluster has rejected the files.
    pub fn details(&self) -> &[Detail] {
        match self {
            Error::Refused(error) => &error.details,
            _ => &[],
        }
    }

    /// Returns the URL of the cluster's leader, if the coordinator that rejected the request has
    /// named it.
    pub fn leader_url(&self) -> Option<&str> {
        match self {
            Error::Refused(error) if !error.leader_url.is_empty() => Some(&error.leader_url),
            _ => None,
        }
    }

    /// Returns whether the error is transient, so that a retry with the same or another coordinator
    /// may succeed.
    pub fn is_passing(&self) -> bool {
        match self {
            Error::Unreachable { .. } => true,
            Error::Proxy { error, .. } => error.is_transient(),
            // If the cluster has no disk space, a retry within seconds does not help.
            Error::Refused(error)
                if matches!(
                    &*error.code,
                    codes::OVERLOADED_BLOBS_FULL | codes::OVERLOADED_DISK_FULL
                ) =>
            {
                false
            }
            Error::Refused(error) => {
                let category = error.code.split('/').next().unwrap_or_default();
                matches!(category, "unavailable" | "deadline" | "overloaded")
            }
            _ => false,
        }
    }

    /// Returns whether the client has refused the certificate of the server.
    pub fn is_unverified(&self) -> bool {
        matches!(
            self,
            Error::Unverified { .. }
                | Error::Proxy { error: ProxyError::ForeignCertificate { .. }, .. }
        )
    }

    /// Converts the HTTP status of a response that is not a gRPC response to an error.
    pub(crate) fn of_http_status(url: &str, status: u16) -> Error {
        let reason = match status {
            429 | 502..=504 => {
                let message = format!("the reverse proxy reaches no coordinator (HTTP {status})");
                return Error::Unreachable { url: url.to_owned(), message };
            }
            200 => "the response is not gRPC".to_owned(),
            413 => "it limits the size of requests (HTTP 413)".to_owned(),
            505 => "it forwards requests with HTTP/1".to_owned(),
            _ => format!("it responds with the HTTP status {status}"),
        };
        Error::NoGrpc { url: url.to_owned(), reason }
    }

    /// Converts a gRPC error status from the coordinator at `url` to an error.
    pub fn of_status(url: &str, status: &tonic::Status) -> Error {
        let error = from_status(status);
        if status.message() == TONIC_TIMEOUT_MESSAGE {
            let message = "it does not respond in time".to_owned();
            return Error::Unreachable { url: url.to_owned(), message };
        }
        // Caddy ends a stream in this way if its coordinator fails, so a retry may succeed.
        if status.message().starts_with("protocol error: missing grpc-status trailer") {
            let message = "the response is incomplete: a reverse proxy has lost its coordinator, or \
                           does not pass gRPC (see docs/operate/setup.md#reverse-proxies)";
            return Error::Unreachable { url: url.to_owned(), message: message.to_owned() };
        }
        if let Some(http_status) = find_http_status(status) {
            return Error::of_http_status(url, http_status);
        }
        let is_transport = error.code.ends_with("/transport");
        // tonic uses several status codes if a connection is interrupted during a response.
        if is_transport && (status.source().is_some() || status.code() == tonic::Code::Unavailable)
        {
            let message = find_cause(status);
            return Error::Unreachable { url: url.to_owned(), message };
        }
        Error::Refused(Box::new(error))
    }

    pub(crate) fn unreachable(url: &str, error: &(dyn std::error::Error + 'static)) -> Error {
        let mut causes = std::iter::successors(Some(error), |&error| error.source());
        match causes.find_map(|cause| cause.downcast_ref::<ProxyError>()) {
            Some(error) => Error::Proxy { url: url.to_owned(), error: error.clone() },
            None => Error::Unreachable { url: url.to_owned(), message: find_cause(error) },
        }
    }
}

/// Returns the HTTP status of a response that was not valid gRPC. `tonic` reports it only in the
/// message of an error.
fn find_http_status(status: &tonic::Status) -> Option<u16> {
    let message = status.message();
    if !["protocol error: ", "grpc-status header missing"]
        .iter()
        .any(|start| message.starts_with(start))
    {
        return None;
    }
    let markers = ["response with status: ", "HTTP status code "];
    let (_, rest) = markers.iter().find_map(|marker| message.split_once(marker))?;
    rest.get(..3)?.parse().ok()
}

/// Describes why no coordinator has accepted a request. Lists the error of each coordinator in
/// `tried`, or only the `last` error if `tried` is empty.
fn describe_failures(tried: &[String], last: &Error) -> String {
    match tried.is_empty() {
        true => last.to_string(),
        false => tried.join("; "),
    }
}

/// Returns the message of the innermost error, which is the actual cause. The outer errors only
/// name the failed operation.
pub(crate) fn find_cause(error: &dyn std::error::Error) -> String {
    let mut cause = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    simplify_message(&cause.to_string())
}

fn simplify_message(text: &str) -> String {
    // This is the message of the TLS library if the other process was killed.
    if text.contains("close_notify") {
        return "connection closed".to_owned();
    }
    // The number of the operating system error is not useful for most users.
    match text.find(" (os error") {
        Some(end) => text[..end].to_lowercase(),
        None => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distinguishes_temporary_from_permanent_errors() {
        let refused = |code: &str| {
            Error::Refused(Box::new(control::Error { code: code.to_owned(), ..Default::default() }))
        };
        for (code, is_temporary) in [
            ("unavailable/not-leader", true),
            ("unavailable/no-quorum", true),
            ("deadline/exceeded", true),
            ("overloaded/proposals", true),
            ("overloaded/blobs-full", false),
            ("conflict/idempotency-key", false),
            ("invalid/manifest", false),
            ("not-found/run", false),
        ] {
            assert_eq!(refused(code).is_passing(), is_temporary, "{code}");
            assert_eq!(refused(code).code(), code);
        }
        assert!(Error::of_status("u", &tonic::Status::unavailable("x")).is_passing());
    }

    #[test]
    fn a_request_is_repeated_if_a_reverse_proxy_loses_its_coordinator() {
        for (message, is_repeated) in [
            ("protocol error: missing grpc-status trailer, stream was terminated", true),
            ("protocol error: … while receiving response with status: 502 Bad Gateway", true),
            ("grpc-status header missing, mapped from HTTP status code 503", true),
            ("grpc-status header missing, mapped from HTTP status code 505", false),
        ] {
            let error = Error::of_status("u", &tonic::Status::unknown(message));
            assert_eq!(error.is_passing(), is_repeated, "{message}");
        }
    }

    #[test]
    fn simplifies_messages_of_connection_errors() {
        let tls_error =
            "peer closed connection without sending TLS close_notify: https://docs.rs/rustls";
        assert_eq!(simplify_message(tls_error), "connection closed");
        assert_eq!(simplify_message("Connection refused (os error 111)"), "connection refused");
        assert_eq!(simplify_message("operation was canceled"), "operation was canceled");
    }
}
