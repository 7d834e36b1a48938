//! The client of a cluster. It keeps a connection to one coordinator. If a request fails, the
//! client repeats it, if necessary with another coordinator.

use std::ops::ControlFlow;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, sleep_until, timeout_at};
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status};

use crate::access::Access;
use crate::codes;
use crate::connect::{connect, random, urls};
use crate::error::{Error, Result};
use crate::last_node_file::LastNodeFile;
use crate::notice::Notice;
use crate::route::Route;

/// The timeouts, credentials and callbacks of a client.
#[derive(Clone)]
pub struct Options {
    /// The maximum time for a request, including all retries.
    pub deadline: Duration,
    /// The request timeout that applies until any coordinator has responded to this client. A short
    /// timeout reveals a wrong address quickly. Every coordinator is still tried at least once,
    /// even if that takes longer.
    pub patience: Duration,
    /// The timeout for a single attempt with one coordinator. When it expires, the client tries the
    /// next coordinator.
    pub attempt: Duration,
    /// The credentials of the client, and the certificate authority that it trusts.
    pub access: Access,
    /// A callback that notifies the user when the cluster becomes unreachable or reachable again.
    pub on_notice: Arc<dyn Fn(Notice) + Send + Sync>,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            deadline: Duration::from_secs(60),
            patience: Duration::from_secs(60),
            attempt: Duration::from_secs(10),
            access: Access::default(),
            on_notice: Arc::new(|_| {}),
        }
    }
}

/// A client of a cluster. Its clones share the same connection.
#[derive(Clone)]
pub struct Client {
    shared: Arc<Shared>,
}

struct Shared {
    options: Options,
    state: Mutex<State>,
}

struct State {
    route: Route,
    current: Option<Node>,
    /// Whether the user has already been told that no coordinator responds.
    is_user_told: bool,
    /// Whether any coordinator has ever responded to this client, even if only with an error.
    has_responded: bool,
    /// The URL and the latest error of each coordinator that has failed since the last successful
    /// request.
    errors: Vec<(String, String)>,
    /// The cache file that records the last working coordinator, paired with the URL it currently
    /// contains.
    last_node_file: Option<(LastNodeFile, Option<String>)>,
    /// Whether [`Client::status`] queries the other coordinators when the first one does not know
    /// the leader.
    seeks_leader: bool,
}

/// A connection to one coordinator.
#[derive(Clone)]
pub(crate) struct Node {
    pub(crate) url: Arc<str>,
    pub(crate) channel: Channel,
}

/// The retry policy for a request that the cluster may already have executed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Repeat {
    /// Always retry, because the request is idempotent.
    Always,
    /// Retry only if the cluster definitely did not execute the request. Otherwise, return the
    /// error.
    IfRefused,
}

impl Client {
    /// Creates a client. `nodes` contains the addresses of one or more coordinators, in the form
    /// `http://host:port` or `host:port`. The client connects when it sends the first request.
    pub fn new<T: AsRef<str>>(nodes: &[T], options: Options) -> Result<Client> {
        Ok(Client::with_urls(urls(nodes)?, options))
    }

    fn with_urls(urls: Vec<String>, options: Options) -> Client {
        let state = Mutex::new(State {
            route: Route::new(urls, random()),
            current: None,
            is_user_told: false,
            has_responded: false,
            errors: Vec::new(),
            last_node_file: None,
            seeks_leader: false,
        });
        Client { shared: Arc::new(Shared { options, state }) }
    }

    /// Remembers the last working coordinator in a file, so that the next `tenon` command tries it
    /// first.
    ///
    /// If a coordinator hangs, only the first command has to wait for its timeout. The file
    /// contains a URL, but no secrets.
    pub fn remember_node(&self, file: &Path) {
        let mut state = self.state();
        let Some(last_node_file) = LastNodeFile::open(file, state.route.urls()) else { return };
        let stored = last_node_file.read();
        if let Some(url) = &stored {
            state.route.worked(url);
        }
        state.last_node_file = Some((last_node_file, stored));
    }

    /// Makes [`Client::status`] also ask the other coordinators if the first one has no contact to
    /// a leader.
    pub fn seek_leader(&self) {
        self.state().seeks_leader = true;
    }

    pub(crate) fn seeks_leader(&self) -> bool {
        self.state().seeks_leader
    }

    /// Returns the URL of the coordinator that responded last. Before the first response, this is
    /// the coordinator that the client tries first.
    pub fn current_node(&self) -> String {
        self.state().route.current().unwrap_or_default().to_owned()
    }

    /// Creates another client of the same cluster with different timeouts, for requests that
    /// transfer much data. See [`Options::attempt`] and [`Options::deadline`].
    #[must_use]
    pub fn with_time(&self, attempt: Duration, deadline: Duration) -> Client {
        let options = Options { attempt, deadline, ..self.options().clone() };
        let client = Client::with_urls(self.nodes(), options);
        client.state().route.worked(&self.current_node());
        client
    }

    /// Returns the URLs of all known coordinators, in the order in which the client tries them.
    pub fn nodes(&self) -> Vec<String> {
        self.state().route.urls().to_vec()
    }

    pub(crate) fn options(&self) -> &Options {
        &self.shared.options
    }

    /// Adds URLs to the client's list of known coordinators.
    pub(crate) fn add_nodes(&self, urls: impl IntoIterator<Item = String>) {
        self.state().route.learn(urls);
    }

    /// Sends a request to each coordinator in turn until one returns a result or a non-retryable
    /// error.
    pub(crate) async fn call<Q, A, F>(
        &self,
        repeat: Repeat,
        message: Q,
        send: impl Fn(Channel, Request<Q>) -> F,
    ) -> Result<A>
    where
        Q: Clone,
        F: Future<Output = Result<Response<A>, Status>>,
    {
        let began = Instant::now();
        let mut last_error = None;
        loop {
            let (node, until) = self.begin_attempt(began, &mut last_error).await?;
            let mut request = self.options().access.create_request(message.clone());
            request.set_timeout(until.saturating_duration_since(Instant::now()));
            let status = match timeout_at(until, send(node.channel.clone(), request)).await {
                Ok(Ok(response)) => {
                    self.record_success(&node.url);
                    return Ok(response.into_inner());
                }
                Ok(Err(status)) => status,
                Err(_) => Status::new(Code::Unavailable, "it does not respond in time"),
            };
            // The deadline may have left this attempt almost no time, so an earlier error says more.
            if repeat != Repeat::IfRefused
                && began.elapsed() >= self.options().deadline
                && let Some(earlier) = last_error.take()
            {
                let error = Error::of_status(&node.url, &status);
                return Err(
                    self.timeout_error(began, if error.is_passing() { earlier } else { error })
                );
            }
            match self.after_failed_attempt(&node, &status, repeat) {
                ControlFlow::Continue(error) => last_error = Some(error),
                ControlFlow::Break(error) => return Err(error),
            }
        }
    }

    /// Returns the coordinator and the deadline for the next attempt of a request.
    async fn begin_attempt(
        &self,
        began: Instant,
        last_error: &mut Option<Error>,
    ) -> Result<(Node, Instant)> {
        let connected = self.connect_node(began).await;
        let node = connected.map_err(|error| match error {
            Error::Unverified { .. } | Error::NoGrpc { .. } => error,
            _ => self.timeout_error(began, last_error.take().unwrap_or(error)),
        })?;
        let deadline = began + self.options().deadline;
        Ok((node, deadline.min(Instant::now() + self.options().attempt)))
    }

    /// Records the error of an attempt, and decides whether the request is repeated.
    fn after_failed_attempt(
        &self,
        node: &Node,
        status: &Status,
        repeat: Repeat,
    ) -> ControlFlow<Error, Error> {
        let error = Error::of_status(&node.url, status);
        if !error.is_passing() {
            self.record_success(&node.url);
            return ControlFlow::Break(error);
        }
        // A coordinator that is not the leader has not executed the request. After other errors,
        // the cluster may have executed it, so the caller has to decide.
        if repeat == Repeat::IfRefused && error.code() != codes::UNAVAILABLE_NOT_LEADER {
            self.switch_node(&node.url, &error, false);
            return ControlFlow::Break(error);
        }
        self.record_failure(&node.url, &error);
        ControlFlow::Continue(error)
    }

    /// Returns the current coordinator connection, opening one if necessary. Timeouts are measured
    /// from `began`, the start of the request.
    pub(crate) async fn connect_node(&self, began: Instant) -> Result<Node> {
        let deadline = began + self.options().deadline;
        let mut last = None;
        let mut unverified = Vec::new();
        loop {
            let (next, has_responded) = {
                let mut state = self.state();
                if let Some(node) = &state.current {
                    return Ok(node.clone());
                }
                (state.route.next_try(), state.has_responded)
            };
            let at = Instant::now() + next.pause;
            // There is a delay only after all coordinators have failed.
            let is_hopeless = !has_responded
                && next.pause > Duration::ZERO
                && at >= began + self.options().patience;
            if at >= deadline || is_hopeless {
                let message = "no coordinator responds".to_owned();
                let last = last.unwrap_or(Error::Unreachable { url: next.url, message });
                return Err(self.timeout_error(began, last));
            }
            sleep_until(at).await;
            match timeout_at(deadline, connect(&next.url, &self.options().access)).await {
                Ok(Ok(channel)) => {
                    let node = Node { url: next.url.as_str().into(), channel };
                    self.state().current = Some(node.clone());
                    return Ok(node);
                }
                // Another coordinator may still work, but a retry with the same one is pointless
                // unless the cluster has responded before.
                Ok(Err(Error::Unverified { url, reason })) => {
                    unverified.push(url.clone());
                    if !has_responded && self.nodes().iter().all(|url| unverified.contains(url)) {
                        return Err(Error::Unverified { url, reason });
                    }
                    let error = Error::Unreachable { url, message: reason };
                    self.record_failure(&next.url, &error);
                    last = Some(error);
                }
                Ok(Err(error)) => {
                    if !error.is_passing() {
                        return Err(error);
                    }
                    self.record_failure(&next.url, &error);
                    last = Some(error);
                }
                Err(_) => {
                    let message = "it does not accept the connection in time".to_owned();
                    return Err(Error::Unreachable { url: next.url, message });
                }
            }
        }
    }

    /// Records that a coordinator has responded. If the user was warned that the cluster is
    /// unreachable, also reports the recovery.
    pub(crate) fn record_success(&self, url: &str) {
        let (was_unavailable, outdated_file) = {
            let mut state = self.state();
            state.route.worked(url);
            state.has_responded = true;
            state.errors.clear();
            let last_node_file = state.last_node_file.as_mut();
            let outdated = last_node_file.filter(|(_, stored)| stored.as_deref() != Some(url));
            let outdated_file = outdated.map(|(file, stored)| {
                *stored = Some(url.to_owned());
                file.clone()
            });
            (std::mem::take(&mut state.is_user_told), outdated_file)
        };
        if let Some(file) = outdated_file {
            file.store(url);
        }
        if was_unavailable {
            (self.options().on_notice)(Notice::Answering { url: url.to_owned() });
        }
    }

    /// Records that a coordinator has failed, so that the next attempt uses another one.
    pub(crate) fn record_failure(&self, url: &str, error: &Error) {
        self.switch_node(url, error, true);
    }

    /// Records that a coordinator has failed, so that the next attempt uses another one. If
    /// `may_notify` is true, the user may be told that the request is being retried.
    fn switch_node(&self, url: &str, error: &Error, may_notify: bool) {
        let notifies = {
            let mut state = self.state();
            state.has_responded |= matches!(error, Error::Refused(_));
            let why = match error {
                Error::Unreachable { message, .. } => message.clone(),
                other => other.to_string(),
            };
            state.errors.retain(|(node, _)| node != url);
            state.errors.push((url.to_owned(), why));
            // If another request has already selected a new coordinator, this selection stays.
            if state.current.as_ref().is_none_or(|node| *node.url == *url) {
                state.current = None;
                state.route.failed(url, error.leader_url());
            }
            // No message is needed if the coordinator has named the leader, because the next
            // attempt usually succeeds. The same is true if `patience` is short, because the caller
            // then soon gets the error.
            let waits_long =
                state.has_responded || self.options().patience >= self.options().deadline;
            let notifies =
                error.leader_url().is_none() && waits_long && may_notify && !state.is_user_told;
            state.is_user_told |= notifies;
            notifies
        };
        if notifies {
            (self.options().on_notice)(Notice::Retrying { why: error.to_string() });
        }
    }

    /// Builds the error for a request that timed out, listing each coordinator's latest error. If
    /// `last` is not retryable, it is returned unchanged instead.
    pub(crate) fn timeout_error(&self, began: Instant, last: Error) -> Error {
        if !last.is_passing() {
            return last;
        }
        let tried = self.state().errors.iter().map(|(url, why)| format!("{url}: {why}")).collect();
        Error::Deadline {
            seconds: began.elapsed().as_secs_f64().ceil() as u64,
            tried,
            last: Box::new(last),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.shared.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
