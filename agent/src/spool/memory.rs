//! Stores reports in memory, for an agent in the same process as its coordinator.

use std::collections::VecDeque;

use prost::Message;
use tenon_proto::agent::v1::Report;
use tenon_task::record::PendingMark;

use super::dropped::DroppedOutputs;

/// The maximum total size of the reports that the coordinator has not acknowledged yet, in bytes.
/// Above this limit, steps with much output are slowed down.
const MAX_UNACKNOWLEDGED_BYTES: usize = 32 << 20;

/// Keeps the agent's reports only in memory, until they are acknowledged. See [`super::Spool`].
#[derive(Debug, Default)]
pub(crate) struct MemorySpool {
    /// The reports that are not acknowledged yet, in the order of their numbers, with their sizes
    /// in bytes.
    reports: VecDeque<(Report, usize)>,
    /// The number of reports that were already sent, but not acknowledged yet.
    sent: usize,
    bytes: usize,
    pub(super) last_number: u64,
    pub(super) dropped: DroppedOutputs,
}

impl MemorySpool {
    pub fn push(
        &mut self,
        report: impl FnOnce(u64) -> Report,
        marked: Option<&PendingMark>,
    ) -> u64 {
        self.last_number += 1;
        let report = report(self.last_number);
        let bytes = report.encoded_len();
        self.bytes += bytes;
        self.reports.push_back((report, bytes));
        // No other process can continue with reports in memory, so the record file is not needed.
        if let Some(marked) = marked {
            marked.keep();
        }
        self.last_number
    }

    pub fn acknowledge(&mut self, number: u64) {
        while let Some((report, bytes)) = self.reports.front() {
            if report.number > number {
                break;
            }
            self.bytes -= bytes;
            self.sent = self.sent.saturating_sub(1);
            self.reports.pop_front();
        }
    }

    pub fn rewind(&mut self) {
        self.sent = 0;
    }

    pub fn next(&mut self, most: usize, most_bytes: usize) -> Vec<Report> {
        let mut batch: Vec<Report> = Vec::new();
        let mut bytes = 0;
        while batch.len() < most
            && let Some((report, size)) = self.reports.get(self.sent)
            && (batch.is_empty() || bytes + size <= most_bytes)
        {
            bytes += size;
            self.sent += 1;
            batch.push(report.clone());
        }
        batch
    }

    pub fn is_waiting(&self) -> bool {
        self.sent < self.reports.len()
    }

    pub fn has_room(&self) -> bool {
        self.bytes < MAX_UNACKNOWLEDGED_BYTES
    }

    pub fn is_empty(&self) -> bool {
        self.reports.is_empty()
    }
}
