//! A stream of events that continues after connection errors and failures of coordinators.
//!
//! Each batch contains the last sequence number that it covers. A new connection, to the same or
//! another coordinator, starts after this number. Therefore, no event is lost, and none is returned
//! twice.

use std::time::Duration;

use tenon_proto::control::v1::events_client::EventsClient;
use tenon_proto::control::v1::{EventBatch, GetRunRequest, Run, SINCE_HEADER, SubscribeRequest};
use tokio::time::{Instant, timeout};
use tonic::Streaming;

use crate::client::{Client, Node};
use crate::connect::MAX_MESSAGE;
use crate::error::{Error, Result};

/// Timeout for opening an event subscription. A coordinator that cannot serve events usually
/// reports an error sooner.
const SUBSCRIBE_TIMEOUT: Duration = Duration::from_secs(15);

/// How long a connection must stay open to count as healthy, even without events. If a healthy
/// connection fails, the reconnect timeout starts afresh.
const STABLE_AFTER: Duration = Duration::from_secs(5);

/// A stream of events from a cluster, which [`Client::events`] returns. It reconnects after errors.
pub struct Events {
    client: Client,
    request: SubscribeRequest,
    subscription: Option<Subscription>,
    /// The time at which the coordinators stopped responding, or `None` if the last attempt
    /// succeeded.
    failing_since: Option<Instant>,
    ended: bool,
}

/// An open connection on which a coordinator sends events.
struct Subscription {
    node: Node,
    stream: Streaming<EventBatch>,
    since: Instant,
}

impl Client {
    /// Returns the events after the sequence number `request.since`.
    ///
    /// With `follow`, the stream also waits for new events. It ends when the requested run has
    /// ended. If the request is for all runs, it only ends at its `limit`.
    pub fn events(&self, request: SubscribeRequest) -> Events {
        Events {
            client: self.clone(),
            request,
            subscription: None,
            failing_since: None,
            ended: false,
        }
    }

    /// Waits until a run has ended, however long this takes. Returns the completed run.
    pub async fn wait(&self, run: &str) -> Result<Run> {
        let mut events = self.events(SubscribeRequest {
            run: run.to_owned(),
            kinds: vec!["run-end".to_owned()],
            follow: true,
            ..SubscribeRequest::default()
        });
        while events.next().await?.is_some() {}
        self.get_run(GetRunRequest { id: run.to_owned() }).await
    }
}

impl Events {
    /// Returns the stream's current position as an event sequence number. Pass it as `since` to
    /// resume from this point. With `since_now`, it is 0 until [`Events::next`] has connected.
    pub fn seq(&self) -> u64 {
        self.request.since
    }

    /// Returns the next batch of events, or `None` at the end of the stream.
    ///
    /// Returns an error if the cluster refuses the request, or if no coordinator responds within
    /// [`Options::deadline`](crate::Options::deadline).
    pub async fn next(&mut self) -> Result<Option<EventBatch>> {
        while !self.ended {
            let began = self.failing_since.unwrap_or_else(Instant::now);
            let error = match self.receive_batch(began).await {
                Ok(Some(batch)) => {
                    self.failing_since = None;
                    if !batch.lines.is_empty() {
                        return Ok(Some(batch));
                    }
                    continue;
                }
                Ok(None) => break,
                Err(error) => error,
            };
            if !error.is_passing() {
                return Err(error);
            }
            let began = *self.failing_since.get_or_insert_with(Instant::now);
            if began.elapsed() >= self.client.options().deadline {
                return Err(self.client.timeout_error(began, error));
            }
        }
        self.ended = true;
        self.subscription = None;
        Ok(None)
    }

    /// Receives the next batch of events. Connects to a coordinator first if there is no
    /// connection.
    async fn receive_batch(&mut self, began: Instant) -> Result<Option<EventBatch>> {
        let Subscription { node, mut stream, since } = match self.subscription.take() {
            Some(subscription) => subscription,
            None => self.subscribe(began).await?,
        };
        let error = match stream.message().await {
            Ok(Some(mut batch)) => {
                self.client.record_success(&node.url);
                batch
                    .lines
                    .retain(|line| parse_seq(line).is_none_or(|seq| seq > self.request.since));
                let last = batch.lines.last().and_then(|line| parse_seq(line)).unwrap_or(0);
                self.request.since = self.request.since.max(batch.last_seq).max(last);
                if let Some(limit) = &mut self.request.limit {
                    *limit = limit.saturating_sub(batch.lines.len() as u64);
                    self.ended = *limit == 0;
                }
                self.subscription = (!self.ended).then_some(Subscription { node, stream, since });
                return Ok(Some(batch));
            }
            Ok(None) if self.request.follow && self.request.run.is_empty() => {
                // A stream with the events of all runs never ends by itself, so the coordinator is
                // shutting down.
                let message = "it has ended the event stream".to_owned();
                Error::Unreachable { url: node.url.to_string(), message }
            }
            Ok(None) => {
                self.client.record_success(&node.url);
                return Ok(None);
            }
            Err(status) => Error::of_status(&node.url, &status),
        };
        if error.is_passing() {
            self.client.record_failure(&node.url, &error);
        }
        if since.elapsed() >= STABLE_AFTER {
            self.failing_since = None;
        }
        Err(error)
    }

    async fn subscribe(&mut self, began: Instant) -> Result<Subscription> {
        let node = self.client.connect_node(began).await?;
        let mut service =
            EventsClient::new(node.channel.clone()).max_decoding_message_size(MAX_MESSAGE);
        let request = self.client.options().access.create_request(self.request.clone());
        let error = match timeout(SUBSCRIBE_TIMEOUT, service.subscribe(request)).await {
            Ok(Ok(answer)) => {
                let start = answer.metadata().get(SINCE_HEADER);
                let start = start.and_then(|start| start.to_str().ok()?.parse().ok());
                // A later connection must continue here, and not at its own "now".
                self.request.since = start.unwrap_or(self.request.since);
                self.request.since_now = false;
                let stream = answer.into_inner();
                return Ok(Subscription { node, stream, since: Instant::now() });
            }
            Ok(Err(status)) => Error::of_status(&node.url, &status),
            Err(_) => Error::Unreachable {
                url: node.url.to_string(),
                message: "it does not respond in time".to_owned(),
            },
        };
        if error.is_passing() {
            self.client.record_failure(&node.url, &error);
        }
        Err(error)
    }
}

/// Extracts the sequence number from an event's JSON line. Only the keys `kind` and `time` may
/// precede `seq`.
pub fn parse_seq(line: &[u8]) -> Option<u64> {
    const KEY: &[u8] = b",\"seq\":";
    let head = &line[..line.len().min(128)];
    let at = head.windows(KEY.len()).position(|window| window == KEY)? + KEY.len();
    let digits = head[at..].iter().take_while(|byte| byte.is_ascii_digit());
    let mut seq: Option<u64> = None;
    for digit in digits {
        let more = seq.unwrap_or(0).checked_mul(10)?.checked_add(u64::from(digit - b'0'))?;
        seq = Some(more);
    }
    seq
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_sequence_numbers() {
        let line =
            br#"{"kind":"run-start","time":"2026-01-01T00:00:00.000Z","seq":4711,"runSeq":1}"#;
        assert_eq!(parse_seq(line), Some(4711));
        for invalid in
            [&b"{}"[..], b"", br#"{"x":1,"seq":}"#, br#"{"x":1,"seq":99999999999999999999999}"#]
        {
            assert_eq!(parse_seq(invalid), None);
        }
    }
}
