//! Classifies failed requests to a registry, and decides whether a retry can help.

use std::time::Duration;

use tenon_registry::error_reason;
use tenon_webclient::{HttpResponse, download};

use crate::{Error, ErrorKind};

const CREDENTIALS_HELP: &str = "check the name of the image; if it is private, run `docker login` or `podman login`, or add an image pull secret to the run";
const NETWORK_HELP: &str = "check the network and the variable HTTPS_PROXY; without a network, add the image with `tenon images load`";
const CERTIFICATE_HELP: &str = "Tenon also reads the certificates of a registry from /etc/docker/certs.d/HOST:PORT/ and /etc/containers/certs.d/HOST:PORT/";
const PROXY_HELP: &str = "a proxy or a firewall blocks this registry; ask its administrator, or name a mirror with --image-map";
const POLICY_HELP: &str = "a rule of the registry blocks this image; ask its administrator";

/// A failed request to a registry.
pub(super) struct RequestFailure {
    pub(super) error: Error,
    /// The minimum delay before a retry, or `None` if a retry cannot help.
    pub(super) retry_after: Option<Duration>,
}

impl RequestFailure {
    /// Creates a temporary failure, meaning that the request should be retried.
    pub(super) fn temporary(message: impl std::fmt::Display) -> RequestFailure {
        let error = Error::new(ErrorKind::Unavailable, message).with_help("try again later");
        RequestFailure { error, retry_after: Some(Duration::ZERO) }
    }

    /// Creates the failure for a response that comes from a proxy instead of the registry.
    pub(super) fn blocked(message: &str) -> RequestFailure {
        let error = Error::new(ErrorKind::Blocked, format!("access denied: {message}"));
        error.with_help(PROXY_HELP).into()
    }

    /// Creates the failure for a response of `server` that has an unexpected status.
    pub(super) fn from_response(server: &str, response: &HttpResponse) -> RequestFailure {
        let reason = error_reason(response);
        let message = format!("{server} responded with the status {}{reason}", response.status);
        match response.status {
            // A registry explains its refusals in JSON.
            403 | 407 | 451 if reason.is_empty() => RequestFailure::blocked(&message),
            401 | 403 => Error::new(ErrorKind::Denied, format!("access denied: {message}"))
                .with_help(CREDENTIALS_HELP)
                .into(),
            408 | 429 | 500.. => {
                let seconds =
                    response.header("retry-after").and_then(|text| text.trim().parse().ok());
                let retry_after = Some(Duration::from_secs(seconds.unwrap_or(0)));
                RequestFailure { retry_after, ..RequestFailure::temporary(message) }
            }
            402 | 407 | 412 | 451 => {
                Error::new(ErrorKind::Denied, format!("access denied: {message}"))
                    .with_help(POLICY_HELP)
                    .into()
            }
            404 | 410 => Error::new(ErrorKind::NotFound, format!("not found: {message}"))
                .with_help("check the name and the tag of the image")
                .into(),
            _ => Error::invalid(format!("the request was rejected: {message}"))
                .with_help("check the name of the image, and that the server is a registry")
                .into(),
        }
    }
}

impl From<Error> for RequestFailure {
    fn from(error: Error) -> RequestFailure {
        RequestFailure { error, retry_after: None }
    }
}

impl From<download::Error> for RequestFailure {
    fn from(cause: download::Error) -> RequestFailure {
        use download::ErrorKind as Cause;
        let error = match cause.kind {
            Cause::Unreachable => {
                Error::new(ErrorKind::Unavailable, &cause).with_help(NETWORK_HELP)
            }
            Cause::Certificate => {
                Error::new(ErrorKind::Unavailable, &cause).with_help(CERTIFICATE_HELP)
            }
            Cause::Unusable => Error::invalid(&cause),
            _ => Error::new(ErrorKind::Denied, &cause).with_help(CREDENTIALS_HELP),
        };
        RequestFailure { error, retry_after: cause.retry_after }
    }
}

impl From<tenon_webclient::Error> for RequestFailure {
    fn from(cause: tenon_webclient::Error) -> RequestFailure {
        match cause {
            tenon_webclient::Error::Unreachable { .. } => download::Error::from(cause).into(),
            _ => Error::invalid(cause).into(),
        }
    }
}
