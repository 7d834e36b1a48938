//! Requests for small files, such as Tekton objects and access tokens. They follow redirects, are
//! repeated if the server is busy, and return the same error messages as Tekton.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use tokio::time::Instant;

use crate::{Client, HttpResponse, RedirectPolicy, Request, Url};

/// Extra time added to each request's timeout. It lets the caller's overall timeout expire
/// first, which gives a more helpful error message.
const TIMEOUT_MARGIN: Duration = Duration::from_secs(1);
const NETWORK_HELP: &str = "check the URL and the network connection, or use --offline to run with the version that was fetched before";

/// The reason why a download failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// The request is invalid.
    Invalid,
    /// The file does not exist.
    Missing,
    /// Authentication failed or is required, or the host is not allowed.
    Denied,
    /// The server did not respond in time, or is overloaded.
    Unreachable,
    /// The client or the server has rejected the other's TLS certificate.
    Certificate,
    /// The response is invalid or too large.
    Unusable,
}

/// A failed download.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    pub kind: ErrorKind,
    pub message: String,
    /// A suggestion for solving the problem.
    pub help: Option<String>,
    /// The minimum delay before a retry, or `None` if a retry cannot help.
    pub retry_after: Option<Duration>,
}

impl Error {
    /// Creates an error for which a retry cannot help.
    pub fn new(kind: ErrorKind, message: impl std::fmt::Display) -> Error {
        Error { kind, message: message.to_string(), help: None, retry_after: None }
    }
}

impl From<crate::Error> for Error {
    fn from(error: crate::Error) -> Error {
        use crate::Error as WebError;
        match error {
            WebError::Invalid(_) => Error::new(
                ErrorKind::Invalid,
                "the credentials contain characters that are not allowed in HTTP headers",
            ),
            WebError::Unreachable { is_certificate: true, .. } => {
                Error::new(ErrorKind::Certificate, error)
            }
            WebError::Unreachable { is_permanent, .. } => Error {
                help: Some(NETWORK_HELP.to_owned()),
                retry_after: (!is_permanent).then_some(Duration::ZERO),
                ..Error::new(ErrorKind::Unreachable, error)
            },
            WebError::TooLarge { largest, .. } => {
                let message =
                    format!("response body exceeds maximum allowed size of {largest} bytes");
                Error::new(ErrorKind::Unusable, message)
            }
            WebError::Redirected { .. } => Error::new(ErrorKind::Unusable, error),
            WebError::NotAllowed { .. } => Error::new(ErrorKind::Denied, error),
        }
    }
}

/// Creates a request. `largest` is the maximum size of the response in bytes.
pub fn create_request(url: Url, accept: &str, largest: usize, deadline: Instant) -> Request {
    let within = deadline.saturating_duration_since(Instant::now()) + TIMEOUT_MARGIN;
    let redirects = RedirectPolicy::Follow;
    Request { within, largest, redirects, ..Request::get(url) }.header("accept", accept)
}

/// Sends a request, retrying while the server is busy.
pub async fn send_request(web: &Client, request: Request) -> Result<HttpResponse, Error> {
    Ok(web.send_patiently(request).await?)
}

/// Returns the value of the header `authorization` for a user name and a password.
pub fn basic(user: &str, password: &str) -> String {
    format!("Basic {}", STANDARD.encode(format!("{user}:{password}")))
}

/// Creates the error for a response with an unexpected status.
pub fn response_error(answer: &HttpResponse, missing: &str, url: &Url) -> Error {
    let host = url.host_str().unwrap_or_default();
    let status = answer.status;
    let message = format!("{missing}: {host} answers {status}");
    let retry_after = answer.header("retry-after");
    let error = match status {
        401 | 403 => return Error::new(ErrorKind::Denied, message),
        429 => Error {
            help: Some(match retry_after {
                Some(after) => format!("try again later; the server sent Retry-After: {after}"),
                None => "try again later".to_owned(),
            }),
            ..Error::new(ErrorKind::Unreachable, format!("{message}, too many requests"))
        },
        500.. => Error::new(ErrorKind::Unreachable, message),
        _ => return Error::new(ErrorKind::Missing, message),
    };
    let seconds = retry_after.and_then(|after| after.trim().parse().ok());
    Error { retry_after: Some(Duration::from_secs(seconds.unwrap_or(0))), ..error }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::HeaderMap;

    #[test]
    fn only_temporary_errors_allow_a_retry() {
        let url = Url::parse("https://certificates.example/a").unwrap();
        let response_error = |status, after: Option<&str>| {
            let mut headers = HeaderMap::new();
            if let Some(after) = after {
                headers.insert("retry-after", after.parse().unwrap());
            }
            response_error(
                &HttpResponse { url: url.clone(), status, headers, body: Vec::new() },
                "not found",
                &url,
            )
            .retry_after
        };
        for status in [400, 401, 403, 404, 410] {
            assert_eq!(response_error(status, Some("5")), None, "{status}");
        }
        assert_eq!(response_error(429, Some("5")), Some(Duration::from_secs(5)));
        assert_eq!(
            response_error(503, Some("Fri, 31 Dec 2027 23:59:59 GMT")),
            Some(Duration::ZERO)
        );
        assert_eq!(response_error(500, None), Some(Duration::ZERO));
    }
}
