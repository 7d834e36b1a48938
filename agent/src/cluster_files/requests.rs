//! Sends the requests of a transfer to one coordinator after another, until one of them responds.

use std::collections::HashMap;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tenon_backoff::Backoff;
use tenon_blobs::Error;
use tenon_client::connect::{connect_for_transfers, random};
use tenon_client::{Access, Error as ClientError};
use tenon_proto::agent::v1::blobs_client::BlobsClient;
use tenon_task::transfers::{Interruption, Patience};
use tokio::runtime::Handle;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use super::lock;
use crate::codes;
use crate::members::Coordinators;
use crate::serve_options::ServeOptions;

/// The timeouts for a response. They grow after each one that expires, so that a transfer also makes
/// progress on a slow network or an overloaded coordinator.
const RESPONSE_TIMEOUTS: Backoff = Backoff::new(Duration::from_secs(30), Duration::from_secs(300));
/// The time for which a coordinator that has failed is only tried after all others.
const AVOID_DURATION: Duration = Duration::from_secs(60);
/// The maximum size of a coordinator's response, in bytes.
const MAX_RESPONSE_BYTES: usize = 20 << 20;

pub(super) type Client = BlobsClient<Channel>;

/// The connections that all transfers of an agent share.
pub(super) struct Connections {
    coordinators: Coordinators,
    access: Access,
    runtime: Handle,
    /// Selects the member at which the next transfer starts.
    next_member: AtomicUsize,
    clients: Mutex<HashMap<String, Client>>,
    failures: Mutex<HashMap<String, Instant>>,
}

/// The reason why a request has no response.
pub(super) struct Failure {
    action: &'static str,
    error: ClientError,
}

impl Failure {
    pub fn code(&self) -> &str {
        self.error.code()
    }

    /// Returns whether another coordinator, or a later attempt, may succeed.
    fn is_transient(&self) -> bool {
        let ClientError::Refused(refusal) = &self.error else { return true };
        let family = refusal.code.split('/').next().unwrap_or_default();
        matches!(family, "unavailable" | "deadline" | "overloaded")
            && refusal.code != codes::OVERLOADED_BLOBS_FULL
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Error {
        match (&failure.error, failure.action) {
            (ClientError::Refused(refusal), action) if !failure.is_transient() => {
                let source = io::Error::other(format!("{} [{}]", refusal.message, refusal.code));
                Error::Io { action, path: "the coordinators".into(), source }
            }
            (error, action) => {
                Error::Remote { action: action.to_owned(), reason: error.to_string() }
            }
        }
    }
}

impl Connections {
    pub fn new(options: &ServeOptions) -> Connections {
        Connections {
            coordinators: options.coordinators.clone(),
            access: options.access.clone(),
            runtime: Handle::current(),
            next_member: AtomicUsize::new(random() as usize),
            clients: Mutex::default(),
            failures: Mutex::default(),
        }
    }

    /// Returns all URLs in the order in which a transfer tries them.
    fn order_urls(&self, first_member: usize) -> Vec<String> {
        let mut urls = self.coordinators.members();
        let shift = first_member % urls.len().max(1);
        urls.rotate_left(shift);
        let mut others = self.coordinators.urls();
        others.retain(|url| !urls.contains(url));
        urls.append(&mut others);
        let mut failures = lock(&self.failures);
        failures.retain(|_, time| time.elapsed() < AVOID_DURATION);
        urls.sort_by_key(|url| failures.get(url).copied());
        urls
    }

    async fn connect(&self, url: &str) -> Result<Client, ClientError> {
        if let Some(client) = lock(&self.clients).get(url) {
            return Ok(client.clone());
        }
        let channel = connect_for_transfers(url, &self.access).await?;
        let client = BlobsClient::new(channel).max_decoding_message_size(MAX_RESPONSE_BYTES);
        lock(&self.clients).insert(url.to_owned(), client.clone());
        Ok(client)
    }

    fn avoid(&self, url: &str) {
        lock(&self.clients).remove(url);
        lock(&self.failures).insert(url.to_owned(), Instant::now());
    }
}

/// The requests of one transfer. They stay with one coordinator while it works, because it remembers
/// which snapshot the agent is reading.
pub(super) struct Requests {
    connections: Arc<Connections>,
    patience: Patience,
    first_member: usize,
    current: Mutex<Option<String>>,
    timeout_count: Mutex<u32>,
    has_failed_over: AtomicBool,
}

impl Requests {
    pub fn new(connections: Arc<Connections>, patience: Patience) -> Requests {
        Requests {
            patience,
            first_member: connections.next_member.fetch_add(1, Ordering::Relaxed),
            connections,
            current: Mutex::default(),
            timeout_count: Mutex::default(),
            has_failed_over: AtomicBool::new(false),
        }
    }

    /// Returns whether a coordinator has failed during this transfer.
    pub fn has_failed_over(&self) -> bool {
        self.has_failed_over.load(Ordering::Relaxed)
    }

    /// Blocks the thread until a request has its response, or until the transfer abandons it.
    pub fn wait_for<T>(&self, request: impl Future<Output = T>) -> Result<T, Interruption> {
        self.connections.runtime.block_on(self.patience.wait_for(request))
    }

    /// Sends a message with `call`. `action` describes the request for error messages.
    #[expect(clippy::needless_pass_by_value, reason = "callers pass a closure")]
    pub fn send<Message: Clone, Reply>(
        &self,
        action: &'static str,
        message: &Message,
        call: impl AsyncFn(&mut Client, Request<Message>) -> Result<Response<Reply>, Status>,
    ) -> Result<Reply, Failure> {
        let mut urls = self.connections.order_urls(self.first_member);
        let current = lock(&self.current).clone();
        urls.sort_by_key(|url| Some(url) != current.as_ref());
        // If a cached connection is broken, a new one to the same coordinator may work.
        urls.extend(urls.first().cloned());
        let timeout_count = *lock(&self.timeout_count);
        let (timeout, began) = (RESPONSE_TIMEOUTS.delay(timeout_count), Instant::now());
        let mut failure = Failure { action, error: ClientError::NoServer };
        for url in urls {
            let mut request = Request::new(message.clone());
            request.set_timeout(timeout);
            let exchange = async {
                let mut client = self.connections.connect(&url).await?;
                let response = tokio::time::timeout(timeout, call(&mut client, request)).await;
                let late = |_| Err(Status::deadline_exceeded("it did not respond in time"));
                response.unwrap_or_else(late).map_err(|it| ClientError::of_status(&url, &it))
            };
            let waited = self.wait_for(exchange);
            if matches!(waited, Err(Interruption::TimedOut)) {
                self.connections.avoid(&url);
            }
            let Ok(response) = waited else {
                let status = Status::deadline_exceeded("it or its store did not respond in time");
                return Err(Failure { action, error: ClientError::of_status(&url, &status) });
            };
            match response {
                Ok(response) => {
                    *lock(&self.current) = Some(url);
                    return Ok(response.into_inner());
                }
                Err(error) => failure.error = error,
            }
            if !failure.is_transient() {
                break;
            }
            self.connections.avoid(&url);
            lock(&self.current).take_if(|current| *current == url);
            self.has_failed_over.store(true, Ordering::Relaxed);
            // A coordinator gives up slightly before the timeout.
            if began.elapsed() > timeout / 2 {
                *lock(&self.timeout_count) = timeout_count + 1;
                break;
            }
        }
        Err(failure)
    }
}
