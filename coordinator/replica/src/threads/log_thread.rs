//! The thread that writes the Raft log. All writes that are waiting share one `fsync`.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, Sender};
use std::time::{Duration, Instant};

use tenon_consensus::{Compaction, LogWriter, Write};

use super::raft_thread::RaftInput;
use super::status::CoordinatorStatus;
use crate::error::Result;
use crate::metrics::Metrics;

/// Maximum number of writes to the Raft log that share one `fsync`.
const MAX_WRITES_PER_SYNC: usize = 256;
/// Interval at which the size of the Raft log on the disk is measured.
const SIZE_INTERVAL: Duration = Duration::from_secs(1);

/// An input for the thread that writes the Raft log.
pub enum LogInput {
    /// Writes entries to the Raft log and stores them durably.
    Write(Write),
    /// Deletes entries that are no longer needed from the Raft log.
    Compact(Compaction),
    /// Stops the log thread.
    Stop,
}

/// The state of the log thread. The simulation calls [`LogThread::take`] and [`LogThread::sync`]
/// directly.
pub struct LogThread {
    log: LogWriter,
    raft: Sender<RaftInput>,
    metrics: Arc<Metrics>,
    standing: Arc<CoordinatorStatus>,
    measured: Option<Instant>,
    /// The sequence number of the latest write that awaits `fsync`, or `None` if all writes are
    /// synced.
    last: Option<u64>,
    compactions: Vec<Compaction>,
}

impl LogThread {
    /// Creates the state of the log thread without starting the thread.
    pub fn new(
        log: LogWriter,
        raft: Sender<RaftInput>,
        metrics: Arc<Metrics>,
        standing: Arc<CoordinatorStatus>,
    ) -> LogThread {
        LogThread {
            log,
            raft,
            metrics,
            standing,
            measured: None,
            last: None,
            compactions: Vec::new(),
        }
    }

    /// Processes inputs until the thread is stopped.
    ///
    /// A disk error must stop the whole coordinator, so that it never acknowledges entries that it
    /// failed to store.
    pub fn run(mut self, inbox: &Receiver<LogInput>) -> Result<()> {
        while let Ok(first) = inbox.recv() {
            let mut goes_on = true;
            for input in std::iter::once(first).chain(inbox.try_iter().take(MAX_WRITES_PER_SYNC)) {
                goes_on = self.take(input)?;
                if !goes_on {
                    break;
                }
            }
            self.sync()?;
            if !goes_on {
                break;
            }
        }
        Ok(())
    }

    /// Processes one input without syncing to disk. Returns false if the thread should stop.
    pub fn take(&mut self, input: LogInput) -> Result<bool> {
        match input {
            LogInput::Write(write) => {
                self.log.write(&write)?;
                self.last = Some(write.number);
            }
            LogInput::Compact(compaction) => self.compactions.push(compaction),
            LogInput::Stop => return Ok(false),
        }
        Ok(true)
    }

    /// Syncs all pending writes to disk, notifies the Raft thread, and then deletes old log
    /// entries.
    pub fn sync(&mut self) -> Result<()> {
        if let Some(number) = self.last.take() {
            let began = Instant::now();
            self.log.sync()?;
            self.metrics.log_sync.record(began.elapsed().as_secs_f64(), &[]);
            // Sending only fails while the process is shutting down.
            let _ = self.raft.send(RaftInput::Persisted(number));
        }
        for compaction in self.compactions.drain(..) {
            self.log.compact(&compaction)?;
        }
        if self.measured.is_none_or(|measured| measured.elapsed() > SIZE_INTERVAL) {
            self.measured = Some(Instant::now());
            self.standing.log_bytes.store(self.log.disk_bytes(), Ordering::Relaxed);
        }
        Ok(())
    }
}
