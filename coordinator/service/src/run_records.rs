//! Reads the records of one run from the event log, which contains the records of all runs.

use std::ops::ControlFlow;

use tenon_engine::RunId;
use tenon_excerpt::FailureCause;
use tenon_fault::{Fault, Result, codes};
use tenon_replica::event_log::is_event;
use tenon_reporter::logs::{Index, Records};

use crate::EventSource;

/// Approximate number of bytes that are read from the event log at once.
const BATCH_BYTES: usize = 256 << 10;
/// The largest gap, in records, across which two ranges are merged into a single read. One larger
/// read is faster than two small ones.
const MAX_GAP: u64 = 16;

/// Reads the records of one run from the event log. The methods block the thread.
pub struct RunRecords {
    pub source: EventSource,
    pub run: RunId,
}

impl RunRecords {
    /// Returns the index ranges of the run's records, starting at record `from`. Nearby ranges are
    /// grouped so that each group takes a single read.
    fn group_ranges(&self, from: u64) -> Result<Vec<Vec<(u64, u64)>>> {
        let visible = *self.source.visible().borrow();
        let mut stretches: Vec<Vec<(u64, u64)>> = Vec::new();
        for (first, last) in self.source.ranges_of(self.run, from)? {
            let (first, last) = (first.max(from), last.min(visible));
            if first > last {
                continue;
            }
            let near = stretches
                .last_mut()
                .filter(|ranges| ranges.last().is_some_and(|(_, last)| first - last <= MAX_GAP));
            match near {
                Some(ranges) => ranges.push((first, last)),
                None => stretches.push(vec![(first, last)]),
            }
        }
        Ok(stretches)
    }
}

impl Records for RunRecords {
    type Error = Fault;

    fn visit(
        &mut self,
        from: u64,
        see: &mut dyn FnMut(u64, &[u8]) -> ControlFlow<()>,
    ) -> Result<()> {
        for ranges in self.group_ranges(from)? {
            let (Some((first, _)), Some((_, end))) = (ranges.first(), ranges.last()) else {
                continue;
            };
            let mut ranges = ranges.iter().peekable();
            let mut next = *first;
            while next <= *end {
                let most = if end - next < 4 { 1 } else { BATCH_BYTES };
                let records = self.source.read(next, most)?;
                if records.first().is_none_or(|(index, _)| *index != next) {
                    return Err(Fault::new(
                        codes::GONE_HISTORY,
                        "the output of the run was deleted",
                    ));
                }
                for (index, record) in records {
                    next = index + 1;
                    while ranges.next_if(|(_, last)| *last < index).is_some() {}
                    let is_of_run = ranges.peek().is_some_and(|(first, _)| *first <= index);
                    if is_of_run && is_event(&record) && see(index, &record).is_break() {
                        return Ok(());
                    }
                }
            }
        }
        Ok(())
    }

    fn damaged(&self, index: u64, what: String) -> Fault {
        Fault::internal(format!("record {index} of the event log cannot be read: {what}"))
    }
}

/// Returns a description of why a run has failed, or `None` if none of its tasks has failed. Blocks
/// the thread.
pub fn find_failure_cause(source: EventSource, run: RunId) -> Result<Option<FailureCause>> {
    let mut records = RunRecords { source, run };
    let mut index = Index::new(&run.to_string(), 1);
    index.update(&mut records, &mut || true)?;
    tenon_query::lines::find_failure_cause(&index, &mut records)
}
