//! Selects the records of the event log that a reader of one run needs.
//!
//! The output of a run can be many times larger than its other events. Readers that need no output
//! skip these records. Readers that only need certain tasks start at the first record of these
//! tasks.

use std::collections::BTreeSet;
use std::sync::Arc;

use tenon_engine::RunId;
use tenon_fault::{Fault, Result};
use tenon_service::EventSource;

use super::event_filter::{EventFilter, EventHeader};
use super::subscription::event_header;

/// Approximate number of bytes that are read from the event log at once.
pub const BATCH_BYTES: usize = 128 << 10;

/// Selects the event log records to read when streaming the events of a single run.
#[derive(Clone, Copy, Debug, Default)]
pub struct RecordSelector {
    tasks: Option<TaskRange>,
}

/// The range of event log records that contains all events of the selected tasks. Records after the
/// index `known` were not examined yet.
#[derive(Clone, Copy, Debug)]
struct TaskRange {
    first: u64,
    last: u64,
    known: u64,
}

impl RecordSelector {
    /// Returns the ranges of event log records that may match the filter, starting at the index
    /// `next`. The ranges are inclusive and sorted. Blocks on file I/O.
    pub fn ranges(
        &mut self,
        source: &EventSource,
        run: RunId,
        filter: &EventFilter,
        next: u64,
    ) -> Result<Vec<(u64, u64)>> {
        if !filter.wants_output() {
            return source.milestones_of(run, next);
        }
        let ranges = source.ranges_of(run, next)?;
        // A reader that starts in the middle of the run may have missed the start events of the
        // tasks, so nothing can be skipped.
        if filter.tasks.is_empty() || filter.since > 0 {
            return Ok(ranges);
        }
        let span = match self.tasks {
            Some(span) => span,
            None => *self.tasks.insert(TaskRange::find(source, run, filter, next)?),
        };
        Ok(ranges.into_iter().flat_map(|range| span.cut(range)).collect())
    }
}

impl TaskRange {
    /// Finds the first and the last event log record of the selected tasks. To save time, this does
    /// not read the output of the tasks.
    fn find(
        source: &EventSource,
        run: RunId,
        filter: &EventFilter,
        from: u64,
    ) -> Result<TaskRange> {
        let known = *source.visible().borrow();
        let id = run.to_string();
        let mut ranges = source.milestones_of(run, from)?;
        let (mut first, mut last, mut next) = (None, 0, from);
        let mut open = BTreeSet::new();
        loop {
            ranges.retain(|(first, last)| *last >= next && *first <= known);
            let Some(oldest) = ranges.first_mut() else { break };
            oldest.0 = oldest.0.max(next);
            let records = read_records(source, &ranges)?;
            let Some((latest, _)) = records.last() else {
                // The records were deleted. The reader gets an error when it reads them.
                return Ok(TaskRange { first: 0, last: known, known });
            };
            next = latest + 1;
            for (index, record) in records.iter().filter(|(index, _)| *index <= known) {
                let Some(header) = event_header(record)? else { continue };
                let head: EventHeader<'_> =
                    serde_json::from_slice(header).map_err(Fault::internal)?;
                if !filter.is_of_run(&id, &head) || !filter.is_of_tasks(&head) {
                    continue;
                }
                first.get_or_insert(*index);
                last = *index;
                let task_run = head.task_run.unwrap_or_default().into_owned();
                if head.kind == "task-end" {
                    open.remove(&task_run);
                } else {
                    open.insert(task_run);
                }
            }
        }
        if !open.is_empty() {
            last = known;
        }
        Ok(TaskRange { first: first.unwrap_or(known + 1), last, known })
    }

    /// Narrows an index range to the records that may contain events of the selected tasks. Records
    /// that have not been examined yet are kept.
    fn cut(self, (first, last): (u64, u64)) -> impl Iterator<Item = (u64, u64)> {
        let old = (first.max(self.first), last.min(self.last));
        let new = (first.max(self.known + 1), last);
        [old, new].into_iter().filter(|(first, last)| first <= last)
    }
}

/// Returns the read size in bytes for the event log records from `first` to `last`. Short ranges
/// are read one record at a time.
fn read_size(first: u64, last: u64) -> usize {
    if last - first < 4 { 1 } else { BATCH_BYTES }
}

/// Reads about [`BATCH_BYTES`] of event log records from the start of the given ranges. Stops at
/// the first record that is deleted or unreadable, and fails only if it has read no record before.
pub fn read_records(source: &EventSource, ranges: &[(u64, u64)]) -> Result<Vec<(u64, Arc<[u8]>)>> {
    let mut records = Vec::new();
    let mut bytes = 0;
    for (first, last) in ranges {
        let mut next = *first;
        while next <= *last {
            let found = match source.read(next, read_size(next, *last)) {
                Err(_) if !records.is_empty() => return Ok(records),
                found => found?,
            };
            if found.first().is_none_or(|(index, _)| *index != next) {
                return Ok(records);
            }
            for (index, record) in found.into_iter().take_while(|(index, _)| index <= last) {
                next = index + 1;
                bytes += record.len();
                records.push((index, record));
            }
            if bytes >= BATCH_BYTES {
                return Ok(records);
            }
        }
    }
    Ok(records)
}
