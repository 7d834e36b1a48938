//! Reads and writes packs with presigned URLs. If that fails although a coordinator can reach the
//! store, the agent only uses the coordinators for a while.

use std::ops::Range;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use tenon_backoff::Backoff;
use tenon_webclient::{Client, HttpResponse, Options, Request, Url};

use super::lock;

/// The timeout for transferring one pack.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// The time for which a request is repeated after an error that object stores have now and then.
const RETRY_DURATION: Duration = Duration::from_secs(3);
/// The time for which a request is repeated while the store has an internal error or throttles its
/// clients. Sending the request through a coordinator would not help.
const BUSY_STORE_RETRY_DURATION: Duration = Duration::from_secs(30);
const RETRY_BACKOFF: Backoff = Backoff::from_millis(100, 1_000);
/// The pauses during which the agent does not try the store.
const PAUSES: Backoff = Backoff::new(Duration::from_secs(15), Duration::from_secs(900));

/// The client with which all transfers of an agent access the object store.
pub(super) struct ObjectStoreClient {
    client: tenon_webclient::Result<Client>,
    outage: Mutex<Option<Outage>>,
}

/// Consecutive failures to reach the store.
struct Outage {
    count: u32,
    paused_until: Instant,
}

impl ObjectStoreClient {
    pub fn new() -> ObjectStoreClient {
        ObjectStoreClient { client: Client::new(&Options::default()), outage: Mutex::default() }
    }

    /// Parses the URL of a grant. Returns `None` if there is none, or during a pause.
    pub fn accept_url(&self, url: &str) -> Option<Url> {
        let is_paused = lock(&self.outage).as_ref().is_some_and(Outage::is_paused);
        url.parse().ok().filter(|_| !is_paused)
    }

    /// Returns a range of a pack. An error is a text without the URL, which is a secret.
    pub async fn read(&self, url: Url, range: Range<u32>) -> Result<Vec<u8>, String> {
        let header = format!("bytes={}-{}", range.start, range.end - 1);
        let request = Request { largest: range.len(), cut: true, ..Request::get(url) };
        let response = self.send(request.header("range", header)).await?;
        // A server that ignores the range sends the pack from its beginning.
        if response.body.len() != range.len() || (response.status != 206 && range.start > 0) {
            return Err("the response does not contain the requested range".to_owned());
        }
        *lock(&self.outage) = None;
        Ok(response.body)
    }

    /// Stores a pack.
    pub async fn write(&self, url: Url, content: &[u8]) -> Result<(), String> {
        let request = Request { body: content.to_vec(), cut: true, ..Request::new("PUT", url) };
        // Azure needs this header, and other stores ignore it.
        let response = self.send(request.header("x-ms-blob-type", "BlockBlob")).await?;
        if response.header("etag").is_none() {
            return Err("the response is not that of an object store".to_owned());
        }
        *lock(&self.outage) = None;
        Ok(())
    }

    /// Begins a pause, because a request has failed that a coordinator could make.
    pub fn pause(&self, reason: &str) {
        let mut outage = lock(&self.outage);
        if outage.as_ref().is_some_and(Outage::is_paused) {
            return;
        }
        let count = outage.as_ref().map_or(0, |outage| outage.count.saturating_add(1));
        if count == 0 {
            tracing::warn!(
                "files pass through the coordinators, because this agent cannot use the object store: {reason}"
            );
        }
        *outage = Some(Outage { count, paused_until: Instant::now() + PAUSES.delay(count) });
    }

    async fn send(&self, request: Request) -> Result<HttpResponse, String> {
        let client = self.client.as_ref().map_err(ToString::to_string)?;
        let server = tenon_webclient::server_of(&request.url);
        let request = Request { within: REQUEST_TIMEOUT, ..request };
        let (mut first_failure, mut delays) = (None, RETRY_BACKOFF.delays());
        loop {
            let (problem, duration) = match client.send(request.clone()).await {
                Ok(response) if response.is_success() => return Ok(response),
                Ok(response) => {
                    let duration = match response.status {
                        429 | 500 | 503 => BUSY_STORE_RETRY_DURATION,
                        _ if response.is_busy() => RETRY_DURATION,
                        _ => Duration::ZERO,
                    };
                    (format!("{server} responds with status {}", response.status), duration)
                }
                // The store can close a connection at any time.
                Err(error) => (error.to_string(), RETRY_DURATION),
            };
            if first_failure.get_or_insert_with(Instant::now).elapsed() >= duration {
                return Err(problem);
            }
            tokio::time::sleep(delays.next_delay()).await;
        }
    }
}

impl Outage {
    fn is_paused(&self) -> bool {
        Instant::now() < self.paused_until
    }
}
