//! The spool: stores numbered reports until the coordinators acknowledge them.
//!
//! An agent in a cluster stores its reports on the disk ([`DiskSpool`]), and continues their
//! numbers after a crash. A report is only sent after it was stored, so that its number can never
//! be assigned to another report. `tenon run` stores the reports in memory, because its coordinator
//! ends with the same process.

mod checkpoint;
mod disk;
mod dropped;
mod memory;
mod writer;

use tenon_proto::agent::v1::{AttemptId, Output, Report, report};
use tenon_task::record::PendingMark;
use tokio::sync::watch;

use crate::codes;
pub use disk::{DiskSpool, RecoveredSpool, SpoolOptions};
pub(crate) use memory::MemorySpool;

/// An error from storing the agent's reports.
#[derive(Clone, Debug, thiserror::Error)]
pub enum SpoolError {
    /// Another agent uses the same directory, so this one cannot store its reports there.
    #[error("another agent uses {dir}; stop it, or choose another --data-dir for this agent")]
    Taken {
        /// The directory of the agent.
        dir: String,
    },
    /// The stored reports are unreadable or contain invalid data.
    #[error(
        "the agent's spool is damaged: {why}. If you cannot repair it, move the directory {dir} \
         away; the agent then starts without its earlier state, and its attempts are placed again"
    )]
    Damaged {
        /// The directory with the stored reports.
        dir: String,
        /// A description of the damage to the stored reports.
        why: String,
    },
    /// The agent's reports can no longer be written to the disk.
    #[error(
        "cannot write to the agent's spool: {0}; running steps continue, but the agent must be \
         restarted"
    )]
    Failed(String),
}

impl SpoolError {
    /// Returns the stable code that identifies the kind of error.
    pub fn code(&self) -> &'static str {
        match self {
            SpoolError::Taken { .. } => codes::AGENT_TAKEN,
            SpoolError::Damaged { .. } => codes::AGENT_SPOOL_DAMAGED,
            SpoolError::Failed(_) => codes::AGENT_SPOOL_FAILED,
        }
    }
}

/// The progress of the thread that writes the agent's reports to the disk.
#[derive(Clone, Debug, Default)]
pub(crate) struct SpoolProgress {
    /// The sequence number up to which all reports have been synced to disk.
    pub number: u64,
    /// The number of the latest checkpoint that is safely on the disk.
    pub checkpoint: u64,
    /// The error that has stopped the writing thread, or `None` while it works.
    pub failed: Option<SpoolError>,
}

/// The reports of an agent that the coordinators have not acknowledged yet.
pub(crate) enum Spool {
    Memory(MemorySpool),
    Disk(Box<DiskSpool>),
}

impl Spool {
    /// Appends a report to the queue and returns its sequence number. `marked` is notified once the
    /// report has been persisted.
    pub(crate) fn push(
        &mut self,
        attempt: AttemptId,
        time_ms: i64,
        what: report::What,
        marked: Option<PendingMark>,
    ) -> u64 {
        let report = |number| Report { number, attempt: Some(attempt), time_ms, what: Some(what) };
        match self {
            Spool::Memory(spool) => spool.push(report, marked.as_ref()),
            Spool::Disk(spool) => spool.push(report, marked),
        }
    }

    /// Discards container output, keeping only a count of the dropped lines. Returns the sequence
    /// number of the latest report.
    ///
    /// `marked` is notified once the count has been persisted.
    pub(crate) fn drop_output(
        &mut self,
        attempt: &AttemptId,
        output: &Output,
        reason: &str,
        marked: Option<PendingMark>,
    ) -> u64 {
        match self {
            Spool::Memory(spool) => {
                spool.dropped.add(attempt, output, reason, None);
                marked.into_iter().for_each(|marked| marked.keep());
                spool.last_number
            }
            Spool::Disk(spool) => spool.drop_output(attempt, output, reason, marked),
        }
    }

    /// Queues a log line that says how much output was dropped, if one is due before the report
    /// `before`.
    pub(crate) fn note_dropped(
        &mut self,
        attempt: &AttemptId,
        time_ms: i64,
        before: &report::What,
    ) {
        let dropped = match self {
            Spool::Memory(spool) => &mut spool.dropped,
            Spool::Disk(spool) => &mut spool.dropped,
        };
        for (note, marked) in dropped.take_before(attempt, time_ms, before) {
            self.push(attempt.clone(), time_ms, note, marked);
        }
    }

    /// Removes all reports up to this number, because the coordinators have acknowledged them.
    pub(crate) fn acknowledge(&mut self, number: u64) {
        match self {
            Spool::Memory(spool) => spool.acknowledge(number),
            Spool::Disk(spool) => spool.acknowledge(number),
        }
    }

    /// Checks the queue against `number`, the last report that the coordinators received. Fails if
    /// the queue ends before that report, which means that it is damaged or outdated.
    pub(crate) fn check(&self, number: u64) -> Result<(), SpoolError> {
        match self {
            Spool::Memory(_) => Ok(()),
            Spool::Disk(spool) => spool.check(number),
        }
    }

    /// Discards in-memory reports, because no coordinator will receive them. Reports on disk are
    /// kept for the agent's next start.
    pub(crate) fn abandon(&mut self) {
        if let Spool::Memory(spool) = self {
            spool.acknowledge(u64::MAX);
        }
    }

    /// Makes [`Spool::next`] start again with the first unacknowledged report, because a new
    /// session must send all of them again.
    pub(crate) fn rewind(&mut self) {
        match self {
            Spool::Memory(spool) => spool.rewind(),
            Spool::Disk(spool) => spool.rewind(),
        }
    }

    /// Returns the next reports to send, up to the given number of reports and bytes. A single
    /// report can be larger than `bytes`.
    pub(crate) fn next(&mut self, most: usize, bytes: usize) -> Result<Vec<Report>, SpoolError> {
        match self {
            Spool::Memory(spool) => Ok(spool.next(most, bytes)),
            Spool::Disk(spool) => spool.next(most, bytes),
        }
    }

    /// Returns whether there are reports that the current session has not sent yet.
    pub(crate) fn is_waiting(&self) -> bool {
        match self {
            Spool::Memory(spool) => spool.is_waiting(),
            Spool::Disk(spool) => spool.is_waiting(),
        }
    }

    /// Returns whether more reports can be stored. If not, the agent stops reading the output of
    /// steps.
    pub(crate) fn has_room(&self) -> bool {
        match self {
            Spool::Memory(spool) => spool.has_room(),
            Spool::Disk(spool) => spool.has_room(),
        }
    }

    /// Returns whether the coordinators have acknowledged all reports.
    pub(crate) fn is_empty(&self) -> bool {
        match self {
            Spool::Memory(spool) => spool.is_empty(),
            Spool::Disk(spool) => spool.is_empty(),
        }
    }

    /// Returns a receiver that shows which reports are safely on the disk, or `None` if the reports
    /// are only kept in memory.
    pub(crate) fn safe(&self) -> Option<watch::Receiver<SpoolProgress>> {
        match self {
            Spool::Memory(_) => None,
            Spool::Disk(spool) => Some(spool.safe()),
        }
    }

    /// Releases the container output whose reports have been persisted, so that it can be deleted
    /// from disk. Returns the number of the latest persisted report.
    pub(crate) fn confirm_stored(&mut self) -> u64 {
        match self {
            Spool::Memory(_) => u64::MAX,
            Spool::Disk(spool) => spool.confirm_stored(),
        }
    }
}

impl Default for Spool {
    fn default() -> Spool {
        Spool::Memory(MemorySpool::default())
    }
}
