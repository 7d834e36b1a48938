//! HTTP requests and responses.

use std::borrow::Cow;
use std::time::Duration;

use reqwest::header::HeaderMap;
use url::Url;

/// An HTTP request with its timeout and limits.
#[derive(Clone)]
pub struct Request {
    /// The method, for example `GET`.
    pub method: String,
    /// The URL with the scheme `http` or `https`.
    pub url: Url,
    /// The names and values of the headers. If a redirect leads to another server, that server only
    /// receives the headers `accept` and `range`.
    pub headers: Vec<(String, String)>,
    /// The body of the request.
    pub body: Vec<u8>,
    /// The timeout for receiving the complete response.
    pub within: Duration,
    /// Maximum size of the response body in bytes.
    pub largest: usize,
    /// Whether a response body over the size limit is truncated instead of causing an error. If
    /// this is set and `largest` is 0, the client does not wait for the body.
    pub cut: bool,
    /// The redirects that the client follows for this request.
    pub redirects: RedirectPolicy,
}

/// Determines which redirects the client follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RedirectPolicy {
    /// Redirects are not followed. The redirect response is returned to the caller.
    Answer,
    /// Redirects to the same server are followed. Other redirects are returned as the response.
    SameServer,
    /// Redirects are followed, except from https to http, and from a public to an internal address.
    Follow,
}

/// An HTTP response. Its status may indicate success or an error.
#[derive(Debug)]
pub struct HttpResponse {
    /// The URL that sent the response, after all redirects.
    pub url: Url,
    /// The HTTP status, for example 200.
    pub status: u16,
    /// The headers. Their names are in lower case.
    pub headers: HeaderMap,
    /// The body of the response.
    pub body: Vec<u8>,
}

impl Request {
    /// Creates a request without headers and body. The defaults are a timeout of 30 seconds, a
    /// limit of 1 MiB, and no redirects.
    pub fn new(method: impl Into<String>, url: Url) -> Request {
        Request {
            method: method.into(),
            url,
            headers: Vec::new(),
            body: Vec::new(),
            within: Duration::from_secs(30),
            largest: 1 << 20,
            cut: false,
            redirects: RedirectPolicy::Answer,
        }
    }

    /// Creates a GET request.
    pub fn get(url: Url) -> Request {
        Request::new("GET", url)
    }

    /// Creates a POST request.
    pub fn post(url: Url, body: impl Into<Vec<u8>>) -> Request {
        Request { body: body.into(), ..Request::new("POST", url) }
    }

    /// Adds a header.
    pub fn header(mut self, name: &str, value: impl Into<String>) -> Request {
        self.headers.push((name.to_owned(), value.into()));
        self
    }
}

impl HttpResponse {
    /// Whether the status is between 200 and 299.
    pub fn is_success(&self) -> bool {
        (200..300).contains(&self.status)
    }

    /// The value of a header, if it is valid text.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// The body as text. Invalid UTF-8 is replaced.
    pub fn text(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(&self.body)
    }

    /// Returns whether the HTTP status indicates a temporary failure that is worth retrying.
    pub fn is_busy(&self) -> bool {
        matches!(self.status, 408 | 429 | 502 | 503 | 504)
    }
}
