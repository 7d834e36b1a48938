//! Creates spans from the records of the event log.
//!
//! A span can depend on all earlier events of its run. If the export begins in the middle of a run,
//! as it does on a new leader, these events are read again. The spans are therefore the same,
//! whichever coordinator creates them.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use tenon_engine::{Event, Kind, RunId};
use tenon_fault::Result;
use tenon_query::lines::{add_error_line, ends_failed_step};
use tenon_replica::event_log::is_event;
use tenon_reporter::logs::Index;
use tenon_reporter::spans::{RunTrace, Span};
use tenon_service::run_records::RunRecords;
use tenon_service::{EventSource, blocking};

use crate::Handle;

/// The maximum size of the earlier records of a run that are read at once, in bytes.
const MAX_READ_BYTES: u64 = 256 << 10;
/// The typical size of a record, in bytes. It keeps the reads of short ranges small.
const RECORD_BYTES: u64 = 1 << 10;

/// The traces of the runs that are in progress at the current position of the export.
#[derive(Default)]
pub(super) struct SpanSource {
    runs: BTreeMap<RunId, RunTrace>,
    /// The index of the log lines of the run with the latest failed step. The tasks of a matrix often
    /// fail together.
    lines: Option<(RunId, Index)>,
    /// The index of the record that follows the last processed one.
    next: u64,
}

impl SpanSource {
    /// Returns the spans that `records` complete. After an error, pass the same records again.
    pub async fn spans(
        &mut self,
        handle: &Handle,
        records: Vec<(u64, Arc<[u8]>)>,
    ) -> Result<Vec<Span>> {
        // An error leaves an empty source behind, so that no event is processed twice.
        let mut source = std::mem::take(self);
        let (log, public_url) = (handle.events(), handle.public_url());
        let work = move || {
            let spans = source.add_records(&log, &public_url, &records)?;
            Ok((source, spans))
        };
        let (source, spans) = blocking(work).await?;
        *self = source;
        Ok(spans)
    }

    fn add_records(
        &mut self,
        log: &EventSource,
        public_url: &str,
        records: &[(u64, Arc<[u8]>)],
    ) -> Result<Vec<Span>> {
        // If records were deleted before they were read, the ends of some runs never arrive.
        if records.first().is_some_and(|(index, _)| *index != self.next) {
            self.runs.clear();
        }
        let mut spans = Vec::new();
        for (index, record) in records {
            self.next = index + 1;
            let Some(mut event) = header_of(record).and_then(parse_event) else { continue };
            let Some(run) = event.run_id.filter(|_| event.trace_flags.is_none()) else { continue };
            if ends_failed_step(&event)
                && let Err(error) = self.describe_failure(log, run, &mut event)
            {
                tracing::debug!(%run, %error, "cannot read the error line for a step's span");
            }
            let trace = match self.runs.entry(run) {
                Entry::Occupied(entry) => entry.into_mut(),
                Entry::Vacant(entry) => {
                    let trace = entry.insert(RunTrace::new(Some(public_url.to_owned())));
                    if event.run_seq != Some(1) {
                        replay_run(log, run, *index, &mut |event| drop(trace.add(event)))?;
                    }
                    trace
                }
            };
            spans.extend(trace.add(&event));
            if event.kind == Kind::RunEnd {
                self.runs.remove(&run);
                self.lines.take_if(|(indexed, _)| *indexed == run);
            }
        }
        Ok(spans)
    }

    /// Adds the error line of a failed step to the message of its `step-end`.
    fn describe_failure(&mut self, log: &EventSource, run: RunId, end: &mut Event) -> Result<()> {
        let known = self.lines.take().filter(|(indexed, _)| *indexed == run);
        let mut index = known.map_or_else(|| Index::new(&run.to_string(), 1), |(_, index)| index);
        let mut records = RunRecords { source: log.clone(), run };
        index.update(&mut records, &mut || true)?;
        add_error_line(&index, &mut records, end)?;
        self.lines = Some((run, index));
        Ok(())
    }
}

/// Calls `visit` with the events of `run` before the record `until`, except for step output.
pub(crate) fn replay_run(
    log: &EventSource,
    run: RunId,
    until: u64,
    visit: &mut dyn FnMut(&Event),
) -> Result<()> {
    let id = run.to_string();
    for (first, last) in log.milestones_of(run, log.first_index())? {
        let end = until.min(last + 1);
        let mut next = first;
        while next < end {
            let max_bytes = (end - next).saturating_mul(RECORD_BYTES).min(MAX_READ_BYTES);
            let records = match log.read(next, max_bytes as usize) {
                Err(fault) if fault.code() == tenon_fault::codes::GONE_EVENTS => {
                    next = log.find_gap(next)?.ok_or(fault)?.end;
                    continue;
                }
                records => records?,
            };
            let Some((last_read, _)) = records.last() else { break };
            next = last_read + 1;
            let in_range = records.iter().take_while(|(index, _)| *index < end);
            // The range also has events of other runs. Searching is faster than parsing them.
            let headers = in_range.filter_map(|(_, record)| header_of(record));
            let events = headers.filter(|header| header.contains(&id)).filter_map(parse_event);
            for event in events.filter(|event| event.run_id == Some(run)) {
                visit(&event);
            }
        }
    }
    Ok(())
}

/// Returns the JSON of the event in a record, or `None` for documents and step output.
fn header_of(record: &[u8]) -> Option<&str> {
    let (header, output) = tenon_history::decode(record).ok().filter(|_| is_event(record))?;
    output.is_empty().then(|| std::str::from_utf8(header).ok())?
}

fn parse_event(header: &str) -> Option<Event> {
    serde_json::from_str(header).ok()
}
