//! Reads the events of a run on a cluster in the form that the display of local runs expects.
//!
//! A separate task fetches the events, so that a slow reader of stdout does not delay the
//! connection.

use std::time::Duration;

use tenon_client::{Client, Error, parse_seq};
use tenon_history::{ReadResult, StoredEvent};
use tenon_proto::control::v1::{EventBatch, SubscribeRequest};
use tenon_reporter::follow::Source;
use tenon_reporter::line::EventParser;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::summary_events;

/// The maximum number of event batches to prefetch for the display. Each batch is at most one
/// megabyte.
const MAX_BATCHES_AHEAD: usize = 4;

/// Sends fetched events to the display, in batches.
pub type BatchSender = mpsc::Sender<Result<EventBatch, Error>>;

/// The events of a cluster, which are fetched in the background.
pub struct EventStream {
    run: String,
    batches: mpsc::Receiver<Result<EventBatch, Error>>,
    /// The batch of events that is being read.
    batch: EventBatch,
    lines_read: usize,
    runtime: Handle,
    /// Converts JSON lines to events for a text display. `None` if the lines are printed unchanged.
    restore: Option<EventParser>,
    /// Whether the stream waits for new events. Otherwise, it ends after the events that already
    /// exist.
    follows: bool,
    _feeding: JoinSet<()>,
}

impl EventStream {
    /// Starts fetching the events of each request in turn. If `verbatim` is true, the JSON lines
    /// are passed through unparsed. Otherwise, output arrives in its stored, compressed form.
    pub fn open(client: &Client, requests: Vec<SubscribeRequest>, verbatim: bool) -> EventStream {
        let client = client.clone();
        let request = requests.last().cloned().unwrap_or_default();
        EventStream::spawn(&request.run, request.follow, verbatim, |batches| async move {
            for request in requests {
                let request = SubscribeRequest { accepts_chunks: !verbatim, ..request };
                fetch_events(&batches, &client, request).await?;
            }
            Ok(())
        })
    }

    /// Starts streaming the events needed for a run's final summary. The stream ends when the run
    /// ends.
    pub fn open_summary(client: &Client, run: &str) -> EventStream {
        let (client, id) = (client.clone(), run.to_owned());
        EventStream::spawn(run, true, false, |batches| async move {
            summary_events::send_summary_events(&batches, &client, &id).await
        })
    }

    fn spawn<F>(
        run: &str,
        follows: bool,
        verbatim: bool,
        feeding: impl FnOnce(BatchSender) -> F,
    ) -> EventStream
    where
        F: Future<Output = Result<(), Error>> + Send + 'static,
    {
        let (sender, batches) = mpsc::channel(MAX_BATCHES_AHEAD);
        let runtime = Handle::current();
        let feeding = feeding(sender.clone());
        let mut task = JoinSet::new();
        task.spawn(async move {
            if let Err(error) = feeding.await {
                // The receiver may already be closed.
                let _ = sender.send(Err(error)).await;
            }
        });
        EventStream {
            run: run.to_owned(),
            batches,
            batch: EventBatch::default(),
            lines_read: 0,
            runtime,
            restore: (!verbatim).then(EventParser::default),
            follows,
            _feeding: task,
        }
    }

    /// Returns the next batch of events. Returns `None` after the timeout, and `Some(None)` if
    /// there are no more batches.
    fn receive(&mut self, timeout: Duration) -> Option<Option<Result<EventBatch, Error>>> {
        match self.batches.try_recv() {
            Ok(batch) => return Some(Some(batch)),
            Err(mpsc::error::TryRecvError::Disconnected) => return Some(None),
            Err(mpsc::error::TryRecvError::Empty) => {}
        }
        let batches = &mut self.batches;
        match (self.follows, timeout.is_zero()) {
            (false, _) => Some(self.runtime.block_on(batches.recv())),
            (true, true) => None,
            (true, false) => {
                let wait = async { tokio::time::timeout(timeout, batches.recv()).await };
                self.runtime.block_on(wait).ok()
            }
        }
    }
}

impl Source for EventStream {
    fn next(&mut self, timeout: Duration) -> Result<ReadResult, tenon_history::Error> {
        while self.lines_read == self.batch.lines.len() {
            self.batch = match self.receive(timeout) {
                None => return Ok(ReadResult::Idle),
                Some(None) => return Ok(ReadResult::End),
                Some(Some(batch)) => {
                    batch.map_err(|error| tenon_history::Error::Elsewhere(Box::new(error)))?
                }
            };
            self.lines_read = 0;
        }
        let mut rest = &self.batch.lines[self.lines_read..];
        let line = &rest[0];
        let chunk = parse_seq(line).and_then(|seq| self.batch.chunks.get(&seq));
        let stored: Result<StoredEvent, String> = match (&mut self.restore, chunk) {
            (Some(restore), None) => restore.event(&mut rest),
            (_, chunk) => {
                rest = &rest[1..];
                match chunk {
                    Some(chunk) => EventParser::with_chunk(line, chunk),
                    None => EventParser::verbatim(line),
                }
            }
        };
        self.lines_read = self.batch.lines.len() - rest.len();
        let wrong =
            |detail| tenon_history::Error::Record { run: self.run.clone(), index: 0, detail };
        stored.map(ReadResult::Event).map_err(wrong)
    }

    fn run(&self) -> String {
        self.run.clone()
    }
}

/// Fetches all events of a request, and sends them to `batches`. Stops early if the receiver is
/// closed.
async fn fetch_events(
    batches: &BatchSender,
    client: &Client,
    request: SubscribeRequest,
) -> Result<(), Error> {
    let mut events = client.events(request);
    while let Some(batch) = events.next().await? {
        if batches.send(Ok(batch)).await.is_err() {
            break;
        }
    }
    Ok(())
}
