//! The connection of one attempt to the relay on the daemon's machine.
//!
//! If the connection breaks, it is opened again. Orders without a response are then repeated, and
//! the record files continue at their current position.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use tenon_entrypoint::relay::{RelayRequest, RelayResponse};
use tenon_task::error::BackendError;
use tokio::io::AsyncWriteExt as _;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::RemoteFiles;
use super::mirror::RecordMirror;
use crate::codes;

/// The maximum time without a connection to a Docker daemon on another machine. After that, the
/// attempt fails.
pub const RECONNECT_TIMEOUT: Duration = Duration::from_secs(60);
/// The keep-alive interval for an idle relay (the file helper on a remote Docker host). The relay's
/// container exits after an hour without messages.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(600);
/// The time between two attempts to reconnect to the Docker daemon's machine.
const RECONNECT_INTERVAL: Duration = Duration::from_millis(500);

/// A connection to the relay, the program that accesses files on the Docker daemon's machine. It is
/// closed when this value is dropped.
pub struct RelayConnection {
    requests: mpsc::UnboundedSender<ConnectionRequest>,
    failure: watch::Receiver<Option<BackendError>>,
    _work: JoinSet<()>,
}

enum ConnectionRequest {
    Order(Vec<RelayRequest>, oneshot::Sender<()>),
    Follow(Vec<RecordMirror>),
}

impl RelayConnection {
    /// Starts to connect to the relay on the Docker daemon's machine, and returns immediately.
    pub fn open(remote_files: Arc<RemoteFiles>) -> RelayConnection {
        let (requests, received) = mpsc::unbounded_channel();
        let (tell, failure) = watch::channel(None);
        let (mirrors, pending) = (Vec::new(), VecDeque::new());
        let work = RelayWorker {
            remote_files,
            requests: received,
            mirrors,
            pending,
            last: 0,
            broken: None,
        };
        let mut tasks = JoinSet::new();
        tasks.spawn(work.run(tell));
        RelayConnection { requests, failure, _work: tasks }
    }

    /// Sends requests to the relay. Waits until they have been executed and the local copies of all
    /// streamed output files are up to date.
    pub async fn order(&self, orders: Vec<RelayRequest>) -> Result<(), BackendError> {
        let done = self.begin(orders);
        tokio::select! {
            done = done => if done.is_ok() { return Ok(()) },
            () = self.wait_for_failure() => {}
        }
        Err(self.why())
    }

    /// Sends requests to the relay without waiting. The returned receiver is notified once they
    /// have been executed.
    pub fn begin(&self, orders: Vec<RelayRequest>) -> oneshot::Receiver<()> {
        let (done, is_done) = oneshot::channel();
        // If the background task has ended, it has stored the reason.
        let _ = self.requests.send(ConnectionRequest::Order(orders, done));
        is_done
    }

    /// Starts streaming container output files from the remote Docker host. Each entry holds the
    /// remote path, the local path and the start offset.
    pub fn follow(&self, records: Vec<(String, PathBuf, u64)>) -> std::io::Result<()> {
        let mirrors: std::io::Result<Vec<RecordMirror>> = records
            .into_iter()
            .map(|(there, here, from)| RecordMirror::open(there, &here, from))
            .collect();
        let _ = self.requests.send(ConnectionRequest::Follow(mirrors?));
        Ok(())
    }

    /// Waits until the connection to the relay has failed permanently, and returns the error.
    pub async fn failure(&self) -> BackendError {
        self.wait_for_failure().await;
        self.why()
    }

    async fn wait_for_failure(&self) {
        let mut failure = self.failure.clone();
        // An error means that the background task has ended, which is a failure too.
        let _ = failure.wait_for(Option::is_some).await;
    }

    fn why(&self) -> BackendError {
        let why = self.failure.borrow().clone();
        why.unwrap_or_else(|| relay_error("the relay on the daemon's machine has ended".into()))
    }
}

fn relay_error(message: String) -> BackendError {
    BackendError { code: codes::DOCKER_RELAY, message }
}

/// The reason why the connection to the relay, the program on the Docker daemon's machine, has
/// ended.
enum ConnectionEnd {
    /// The agent has closed the connection, because it no longer needs it.
    Unneeded,
    /// The connection was interrupted, and can be opened again.
    Broken(String),
    /// The relay failed to execute a request.
    Failed(BackendError),
}

struct RelayWorker {
    remote_files: Arc<RemoteFiles>,
    requests: mpsc::UnboundedReceiver<ConnectionRequest>,
    mirrors: Vec<RecordMirror>,
    /// The request batches that the relay has not acknowledged yet. Each entry holds the sequence
    /// number, the requests, and the channel to notify.
    pending: VecDeque<(u64, Vec<RelayRequest>, oneshot::Sender<()>)>,
    last: u64,
    /// The time at which the connection to the relay broke, or `None` if data has arrived since
    /// then.
    broken: Option<Instant>,
}

impl RelayWorker {
    async fn run(mut self, failure: watch::Sender<Option<BackendError>>) {
        loop {
            let end = self.serve().await;
            let is_patient =
                self.broken.get_or_insert_with(Instant::now).elapsed() < RECONNECT_TIMEOUT;
            match end {
                ConnectionEnd::Unneeded => return,
                ConnectionEnd::Broken(why) if is_patient => {
                    tracing::warn!(
                        %why,
                        "the connection to the relay was lost and is opened again"
                    );
                    tokio::time::sleep(RECONNECT_INTERVAL).await;
                }
                ConnectionEnd::Broken(why) => {
                    failure.send_replace(Some(relay_error(why)));
                    return;
                }
                ConnectionEnd::Failed(error) => {
                    failure.send_replace(Some(error));
                    return;
                }
            }
        }
    }

    /// Connects to the relay, and exchanges messages with it until the connection ends. Returns the
    /// reason for the end.
    async fn serve(&mut self) -> ConnectionEnd {
        let opened = tokio::time::timeout(RECONNECT_TIMEOUT, self.remote_files.open()).await;
        let connection = match opened {
            Ok(Ok(connection)) => connection,
            Ok(Err(error)) => return ConnectionEnd::Broken(error.message),
            Err(_) => {
                return ConnectionEnd::Broken("the relay did not start in time".to_owned());
            }
        };
        let (mut output, mut input) = (connection.output, connection.input);
        let (send, mut to_send) = mpsc::unbounded_channel::<Vec<u8>>();
        // Orders are sent independently of reading. Otherwise both sides could wait for each other.
        let sending = async move {
            while let Some(bytes) = to_send.recv().await {
                input.write_all(&bytes).await?;
                input.flush().await?;
            }
            std::io::Result::Ok(())
        };
        tokio::pin!(sending);
        // The receiver belongs to the future above, so it still exists.
        let say = |order: &RelayRequest| drop(send.send(order.encode()));
        for (number, mirror) in self.mirrors.iter().enumerate() {
            say(&mirror.follow(number));
        }
        for (number, orders, _) in &self.pending {
            orders.iter().for_each(say);
            say(&RelayRequest::Report { number: *number });
        }
        let mut buffer = Vec::new();
        let mut alive = tokio::time::interval(KEEPALIVE_INTERVAL);
        loop {
            tokio::select! {
                _ = alive.tick() => say(&RelayRequest::Report { number: 0 }),
                sent = &mut sending => {
                    let why = sent.err().map_or_else(String::new, |error| error.to_string());
                    return ConnectionEnd::Broken(format!(
                        "cannot send requests to the relay: {why}"
                    ));
                }
                request = self.requests.recv() => match request {
                    None => return ConnectionEnd::Unneeded,
                    Some(ConnectionRequest::Follow(mirrors)) => {
                        let first = self.mirrors.len();
                        for (number, mirror) in mirrors.iter().enumerate() {
                            say(&mirror.follow(first + number));
                        }
                        self.mirrors.extend(mirrors);
                    }
                    Some(ConnectionRequest::Order(orders, done)) => {
                        self.last += 1;
                        orders.iter().for_each(say);
                        say(&RelayRequest::Report { number: self.last });
                        self.pending.push_back((self.last, orders, done));
                    }
                },
                read = output.next() => {
                    let bytes = match read {
                        Some(Ok(bytes)) => bytes,
                        Some(Err(error)) => return ConnectionEnd::Broken(error.to_string()),
                        None => return ConnectionEnd::Broken("the relay has ended".to_owned()),
                    };
                    self.broken = None;
                    if let bollard::container::LogOutput::StdErr { message } = &bytes {
                        let said = String::from_utf8_lossy(message).into_owned();
                        return ConnectionEnd::Broken(said);
                    }
                    buffer.extend_from_slice(&bytes.into_bytes());
                    let mut used = 0;
                    loop {
                        match RelayResponse::decode(&buffer[used..]) {
                            Ok(Some((answer, length))) => {
                                used += length;
                                match self.take(answer) {
                                    Ok(orders) => orders.iter().for_each(say),
                                    Err(why) => return ConnectionEnd::Failed(why),
                                }
                            }
                            Ok(None) => break,
                            Err(error) => {
                                return ConnectionEnd::Failed(relay_error(format!(
                                    "the relay sent an invalid response: {error}"
                                )));
                            }
                        }
                    }
                    buffer.drain(..used);
                }
            }
        }
    }

    /// Handles a message from the relay. Returns the follow-up request to send, if any.
    fn take(&mut self, answer: RelayResponse) -> Result<Option<RelayRequest>, BackendError> {
        match answer {
            RelayResponse::Done { number } => {
                while let Some((first, ..)) = self.pending.front()
                    && *first <= number
                    && let Some((.., done)) = self.pending.pop_front()
                {
                    let _ = done.send(());
                }
                Ok(None)
            }
            RelayResponse::Failed { message } => {
                Err(relay_error(format!("the relay on the daemon's machine has failed: {message}")))
            }
            RelayResponse::Refused { message } => {
                Err(BackendError { code: codes::DOCKER_PATH_REFUSED, message })
            }
            RelayResponse::Bytes { file, at, bytes } => {
                self.with(file, |mirror| mirror.append(at, &bytes))
            }
            RelayResponse::Touched { file } => self.with(file, RecordMirror::handle_full_disk),
        }
    }

    fn with(
        &mut self,
        file: u32,
        act: impl FnOnce(&mut RecordMirror) -> std::io::Result<Option<u64>>,
    ) -> Result<Option<RelayRequest>, BackendError> {
        let mirror = usize::try_from(file).ok().and_then(|index| self.mirrors.get_mut(index));
        let mirror = mirror
            .ok_or_else(|| relay_error("the relay sent data for an unknown record file".into()))?;
        let kept = act(mirror)
            .map_err(|error| relay_error(format!("cannot write a record file: {error}")))?;
        Ok(kept.map(|upto| RelayRequest::Kept { file, upto }))
    }
}
