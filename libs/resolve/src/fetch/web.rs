//! HTTP requests for references. They follow redirects, are repeated if the server is busy, and
//! return the same error messages as Tekton.

use std::time::Duration;

use tenon_webclient::{Client, HttpResponse, RedirectPolicy, Request, Url};
use tokio::time::Instant;

use crate::error::{Error, ErrorKind, Result};

/// Extra time added to each request's timeout. It lets the overall timeout for resolving the
/// reference expire first, which gives a more helpful error message.
const TIMEOUT_MARGIN: Duration = Duration::from_secs(1);

/// Creates a request. `largest` is the maximum size of the response in bytes.
pub(crate) fn create_request(url: Url, accept: &str, largest: usize, deadline: Instant) -> Request {
    let within = deadline.saturating_duration_since(Instant::now()) + TIMEOUT_MARGIN;
    let redirects = RedirectPolicy::Follow;
    Request { within, largest, redirects, ..Request::get(url) }.header("accept", accept)
}

/// Sends a request, retrying while the server is busy.
pub(crate) async fn send_request(web: &Client, request: Request) -> Result<HttpResponse> {
    web.send_patiently(request).await.map_err(|error| {
        use tenon_webclient::Error as WebError;
        match error {
            WebError::Invalid(_) => {
                Error::invalid("the credentials contain characters that are not allowed in HTTP headers")
            }
            WebError::Unreachable { .. } => Error::unreachable(error.to_string())
                .help("check the URL and the network connection, or use --offline to run with the version that was fetched before"),
            WebError::TooLarge { largest, .. } => {
                let message =
                    format!("response body exceeds maximum allowed size of {largest} bytes");
                Error::new(ErrorKind::Unusable, message)
            }
            WebError::Redirected { .. } => Error::new(ErrorKind::Unusable, error.to_string()),
            WebError::NotAllowed { .. } => Error::new(ErrorKind::Denied, error.to_string()),
        }
    })
}

/// Creates the error for a response with an unexpected status.
pub(crate) fn response_error(answer: &HttpResponse, missing: &str, url: &Url) -> Error {
    let host = url.host_str().unwrap_or_default();
    let status = answer.status;
    let message = format!("{missing}: {host} answers {status}");
    let retry_after = answer.header("retry-after");
    let error = match status {
        401 | 403 => return Error::new(ErrorKind::Denied, message),
        429 => {
            Error::unreachable(format!("{message}, too many requests")).help(match retry_after {
                Some(after) => format!("try again later; the server sent Retry-After: {after}"),
                None => "try again later".to_owned(),
            })
        }
        500.. => Error::unreachable(message),
        _ => return Error::new(ErrorKind::Missing, message),
    };
    let seconds = retry_after.and_then(|after| after.trim().parse().ok());
    let again = error.again.map(|soon| seconds.map_or(soon, Duration::from_secs));
    Error { again, ..error }
}

#[cfg(test)]
mod tests {
    use tenon_webclient::HeaderMap;

    use super::*;

    #[test]
    fn only_temporary_errors_allow_a_retry() {
        let url = Url::parse("https://hub.example/a").unwrap();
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
            .again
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
