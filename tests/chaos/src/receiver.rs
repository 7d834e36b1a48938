//! An HTTP server that receives events from a sink. It is killed repeatedly, sometimes in the
//! middle of a response. After a restart, it only has the events in its file.

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::Failure;
use crate::fleet::NODES;
use crate::network::{Host, Network};
use crate::random::Random;

/// The address to which coordinators send events. The receiver listens on the loopback interface of
/// each simulated machine.
pub const ADDRESS: &str = "127.0.0.1:7071";
const ANSWER: &[u8] = b"HTTP/1.1 200 OK\r\ncontent-length: 5\r\n\r\ntaken";
/// Maximum time to wait for a message before the receiver is killed anyway.
const PATIENCE: Duration = Duration::from_secs(3);

/// The moment at which the receiver is killed while it processes a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Death {
    /// Before it has read the message.
    Reading,
    /// After it has stored the message, and has sent this number of bytes of its response.
    Answering(usize),
}

const DEATHS: [Death; 4] =
    [Death::Reading, Death::Answering(0), Death::Answering(11), Death::Answering(ANSWER.len() - 2)];

/// An HTTP server that receives events from a sink, and is killed repeatedly.
pub struct Receiver {
    network: Rc<Network>,
    file: PathBuf,
    serving: JoinSet<()>,
    /// The number of times that the receiver was killed.
    pub kills: usize,
}

/// The state of the receiver between a start and the next kill.
struct Life {
    file: Mutex<File>,
    death: Mutex<Option<Death>>,
    /// Notified when the receiver has responded to a message.
    answered: Notify,
    died: Notify,
}

impl Receiver {
    /// Creates a receiver that is not running yet.
    pub fn new(network: Rc<Network>, dir: &Path) -> Receiver {
        let file = dir.join("receiver.events");
        Receiver { network, file, serving: JoinSet::new(), kills: 0 }
    }

    /// Returns the path of the file with all received events, one per line.
    pub fn file(&self) -> &Path {
        &self.file
    }

    /// Starts the receiver.
    pub async fn start(&mut self) -> Result<(), Failure> {
        self.begin().await.map(|_| ())
    }

    async fn begin(&mut self) -> Result<Arc<Life>, Failure> {
        self.serving.shutdown().await;
        let file = File::options().create(true).append(true).open(&self.file);
        let life = Arc::new(Life {
            file: Mutex::new(file.map_err(|error| format!("the receiver's file: {error}"))?),
            death: Mutex::default(),
            answered: Notify::new(),
            died: Notify::new(),
        });
        for node in 1..=NODES {
            let listener = self.network.listen(Host::Node(node), ADDRESS)?;
            let listener = TcpListener::from_std(listener).map_err(|error| error.to_string())?;
            self.serving.spawn(accept(listener, life.clone()));
        }
        Ok(life)
    }

    /// Repeatedly kills and restarts the receiver, until this future is dropped.
    pub async fn for_ever(&mut self, random: &mut Random) -> Result<(), Failure> {
        loop {
            let life = self.begin().await?;
            // Wait until a message has been accepted. Otherwise, the backoff of the sink would keep
            // growing.
            let _ = timeout(PATIENCE, life.answered.notified()).await;
            pause(random, 300).await;
            // After a failure, the sink waits a second before it retries. In half of the cases, the
            // receiver therefore stops between two messages, so that most messages arrive without a
            // failure.
            if random.below(2) == 0 {
                *life.death.lock().unwrap_or_else(PoisonError::into_inner) =
                    Some(*random.pick(&DEATHS));
                let _ = timeout(PATIENCE, life.died.notified()).await;
            }
            self.serving.shutdown().await;
            self.kills += 1;
            pause(random, 100).await;
        }
    }
}

async fn pause(random: &mut Random, longest: u64) {
    sleep(Duration::from_millis(random.below(longest))).await;
}

async fn accept(listener: TcpListener, life: Arc<Life>) {
    let mut connections = JoinSet::new();
    while let Ok((connection, _)) = listener.accept().await {
        let life = life.clone();
        // Errors are ignored, because the sender can close the connection at any time.
        connections.spawn(async move { life.serve(connection).await.unwrap_or_default() });
    }
}

impl Life {
    async fn serve(&self, mut connection: TcpStream) -> io::Result<()> {
        loop {
            connection.readable().await?;
            let death = self.death.lock().unwrap_or_else(PoisonError::into_inner).take();
            let body = match death {
                Some(Death::Reading) => None,
                _ => message(&mut connection).await?,
            };
            if let Some(body) = &body {
                self.store(body)?;
                let length = match death {
                    Some(Death::Answering(length)) => length,
                    _ => ANSWER.len(),
                };
                connection.write_all(&ANSWER[..length]).await?;
            }
            if death.is_some() {
                self.died.notify_one();
                // Stop responding to requests.
                std::future::pending::<()>().await;
            }
            if body.is_none() {
                return Ok(());
            }
            self.answered.notify_one();
        }
    }

    /// Stores the events of a message in the file. This is done before the response, so that no
    /// acknowledged event is lost.
    fn store(&self, body: &[u8]) -> io::Result<()> {
        let body: Value = serde_json::from_slice(body)?;
        let events = body["data"]["events"].as_array().into_iter().flatten();
        let lines: String = events.map(|event| format!("{event}\n")).collect();
        self.file.lock().unwrap_or_else(PoisonError::into_inner).write_all(lines.as_bytes())
    }
}

/// Reads the next request and returns its body, or `None` if the connection was closed.
async fn message(connection: &mut TcpStream) -> io::Result<Option<Vec<u8>>> {
    let mut read = Vec::new();
    let (begin, length) = loop {
        if let Some(at) = read.windows(4).position(|end| end == b"\r\n\r\n") {
            let head = String::from_utf8_lossy(&read[..at]).to_ascii_lowercase();
            let length = head.lines().find_map(|line| line.strip_prefix("content-length:"));
            break (at + 4, length.and_then(|length| length.trim().parse().ok()).unwrap_or(0));
        }
        if connection.read_buf(&mut read).await? == 0 {
            return Ok(None);
        }
    };
    while read.len() < begin + length {
        if connection.read_buf(&mut read).await? == 0 {
            return Ok(None);
        }
    }
    Ok(Some(read.split_off(begin)))
}
