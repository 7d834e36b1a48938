//! The thread that stores the reports of a spool on the disk. Reports that arrive together share
//! one `fdatasync`. The thread also writes checkpoints, and removes acknowledged reports.
//!
//! If the disk is full, the reports use a reserve. A run whose workspace has filled the disk can then
//! still end, which frees the space. When the reserve is empty too, the thread waits for free space.
//! Meanwhile, no report counts as stored, so no reports are sent, and soon no more are accepted.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::Duration;

use tenon_journal::disk::{Reserve, Space};
use tenon_journal::{Error, Journal};
use tokio::sync::watch;

use super::checkpoint::Checkpoint;
use super::{SpoolError, SpoolProgress};

/// The interval at which the agent tries again to store its reports if the disk is full.
const FULL_DISK_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// A request to the thread that stores the agent's reports on the disk.
pub(super) enum WriterRequest {
    /// Write the reports that were added since the last request to the disk.
    Sync,
    /// Persist how far each step's output has been reported, then delete all reports before
    /// `keep_from`.
    Checkpoint {
        /// The number of the checkpoint, starting at 1.
        number: u64,
        checkpoint: Checkpoint,
        keep_from: u64,
    },
}

/// A handle of the thread that stores the agent's reports on the disk. The thread ends when the
/// handle is dropped.
pub(super) struct Writer {
    orders: Option<mpsc::Sender<WriterRequest>>,
    thread: Option<JoinHandle<()>>,
}

impl Writer {
    pub fn start(
        journal: Journal,
        reserve: Arc<Reserve>,
        dir: PathBuf,
        safe: watch::Sender<SpoolProgress>,
    ) -> std::io::Result<Writer> {
        let (orders, ordered) = mpsc::channel();
        let thread = std::thread::Builder::new().name("spool".to_owned()).spawn(move || {
            if let Err(error) = work(&journal, &reserve, &dir, &safe, &ordered) {
                safe.send_modify(|safe| safe.failed = Some(SpoolError::Failed(error.to_string())));
            }
        })?;
        Ok(Writer { orders: Some(orders), thread: Some(thread) })
    }

    /// Sends a request to the thread that stores reports. If the thread has failed, the request is
    /// ignored, because the error was already reported.
    pub fn order(&self, order: WriterRequest) {
        if let Some(orders) = &self.orders {
            let _ = orders.send(order);
        }
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.orders.take();
        if let Some(thread) = self.thread.take() {
            // Wait until the last reports are stored, before another process can open the
            // directory.
            let _ = thread.join();
        }
    }
}

/// Restores the reserve if it was used, and the disk has enough space for other files too.
fn refill(reserve: &Reserve, dir: &Path) {
    let has_space = || Space::for_path(dir).is_ok_and(|space| space.free >= 2 * reserve.size());
    if reserve.left() < reserve.size() && has_space() {
        // A step may have used the space meanwhile. The next call tries again.
        let _ = reserve.refill(u64::MAX);
    }
}

fn work(
    journal: &Journal,
    reserve: &Reserve,
    dir: &Path,
    safe: &watch::Sender<SpoolProgress>,
    orders: &mpsc::Receiver<WriterRequest>,
) -> Result<(), Error> {
    let mut ordered = None;
    let mut waits_for_room = false;
    loop {
        refill(reserve, dir);
        let first = match waits_for_room {
            false => orders.recv().map_err(|_| RecvTimeoutError::Disconnected),
            true => orders.recv_timeout(FULL_DISK_RETRY_INTERVAL),
        };
        match first {
            Ok(first) => {
                for order in std::iter::once(first).chain(orders.try_iter()) {
                    if let WriterRequest::Checkpoint { number, checkpoint, keep_from } = order {
                        ordered = Some((number, checkpoint, keep_from));
                    }
                }
            }
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return Ok(()),
        }
        match journal.sync() {
            Ok(number) => {
                waits_for_room = false;
                safe.send_modify(|safe| safe.number = number);
            }
            Err(Error::NoSpace { path }) => {
                if !waits_for_room {
                    tracing::error!(
                        path = %path.display(),
                        "the disk is full: steps wait for free space"
                    );
                }
                waits_for_room = true;
                continue;
            }
            Err(error) => return Err(error),
        }
        if let Some((number, checkpoint, keep_from)) = ordered.take() {
            // If the checkpoint cannot be written, old reports are kept until the next one
            // succeeds.
            if let Err(error) = checkpoint.write(dir) {
                tracing::warn!(%error, "cannot write a checkpoint of the spool");
                continue;
            }
            safe.send_modify(|safe| safe.checkpoint = number);
            let deleted = journal.close_segment().and_then(|()| journal.delete_prefix(keep_from));
            if let Err(error) = deleted {
                tracing::warn!(%error, "cannot remove acknowledged reports");
            }
        }
    }
}
