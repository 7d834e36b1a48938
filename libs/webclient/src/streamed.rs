//! HTTP responses whose body is read in chunks, for large downloads.

use std::ops::Deref;
use std::time::Duration;

use reqwest::Response;
use url::Url;

use crate::client::{timed_out, unreachable};
use crate::{HttpResponse, Result};

/// A response whose body has not been read yet.
pub struct StreamedResponse {
    /// The status and the headers of the response, with an empty body.
    pub head: HttpResponse,
    response: Response,
    chunk_timeout: Duration,
}

impl StreamedResponse {
    pub(crate) fn new(mut response: Response, url: Url, chunk_timeout: Duration) -> Self {
        let headers = std::mem::take(response.headers_mut());
        let head =
            HttpResponse { url, status: response.status().as_u16(), headers, body: Vec::new() };
        StreamedResponse { head, response, chunk_timeout }
    }

    /// Returns the next chunk of the body, or `None` at the end of the body.
    pub async fn chunk(&mut self) -> Result<Option<impl Deref<Target = [u8]> + Send + use<>>> {
        match tokio::time::timeout(self.chunk_timeout, self.response.chunk()).await {
            Ok(chunk) => chunk.map_err(|error| unreachable(&self.head.url, error)),
            Err(_) => Err(timed_out(&self.head.url, self.chunk_timeout)),
        }
    }
}
