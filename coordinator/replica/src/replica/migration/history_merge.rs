//! Combines the records that an old release has stored for the tail of the Raft log with those of
//! the replay, and derives the summaries and positions of the runs from the result.
//!
//! The stored records stay, because clients have seen them. The replay adds the ends of the runs, and
//! any records that a loss of power has destroyed.

use std::collections::{BTreeMap, BTreeSet};

use tenon_engine::event::Output;
use tenon_engine::{Event, Kind, RunId};
use tenon_history::{StoredEvent, Summary};

use crate::error::{Error, Result};
use crate::event_log::{DocumentKind, EventLogReader, Record, is_removed};
use crate::history::objects_from_json;
use crate::replica::apply::last_seq;
use crate::replica::index::RecentRun;
use crate::replica::ranges::Ranges;
use crate::replica::{Replica, RunRecord};

/// The approximate number of bytes that are read from an event log at once.
const READ_BYTES: usize = 1 << 20;

/// A group of records that have the same order under all rules. Sequence numbers cannot be compared,
/// because other rules can add or omit an event.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum RecordGroup {
    Events { run: Option<RunId>, task_run: Option<String>, kind: Kind },
    Documents { run: RunId, kind: DocumentKind },
}

/// A record of the event log, with its event decoded.
enum DecodedRecord {
    Event(Box<Event>),
    Document { kind: DocumentKind, run: RunId, content: Vec<u8> },
}

impl DecodedRecord {
    fn run(&self) -> Option<RunId> {
        match self {
            DecodedRecord::Event(event) => event.run_id,
            DecodedRecord::Document { run, .. } => Some(*run),
        }
    }

    fn group(&self) -> RecordGroup {
        match self {
            DecodedRecord::Event(event) => {
                let task_run = event.task_run.clone();
                RecordGroup::Events { run: event.run_id, task_run, kind: event.kind }
            }
            DecodedRecord::Document { kind, run, .. } => {
                RecordGroup::Documents { run: *run, kind: *kind }
            }
        }
    }
}

pub(super) struct HistoryMerge {
    /// The index of the first record of the tail.
    first: u64,
    next_seq: u64,
    /// The runs that were active before the tail.
    earlier: BTreeMap<RunId, RecentRun>,
    /// The numbers of the stored records that no replayed one has matched yet.
    unmatched: BTreeMap<RecordGroup, usize>,
    /// The runs whose records have been reset to their state before the tail.
    rewound: BTreeSet<RunId>,
    next_run_seqs: BTreeMap<RunId, u64>,
}

impl HistoryMerge {
    /// Notes the state of a replica before it applies the tail.
    pub(super) fn begin(replica: &Replica, first: u64) -> HistoryMerge {
        HistoryMerge {
            first,
            next_seq: replica.meta.next_seq,
            earlier: replica.index.recent().clone(),
            unmatched: BTreeMap::new(),
            rewound: BTreeSet::new(),
            next_run_seqs: BTreeMap::new(),
        }
    }

    /// Appends the missing records to the event log of the replica, which has applied the tail.
    pub(super) fn finish(
        mut self,
        replica: &mut Replica,
        stored: &EventLogReader,
        replayed: &EventLogReader,
    ) -> Result<()> {
        visit_records(stored, self.first, |at, bytes, record| {
            *self.unmatched.entry(record.group()).or_default() += 1;
            self.rewind(replica, record.run());
            self.index_record(replica, at, bytes, &record)
        })?;
        visit_records(replayed, self.first, |_, _, record| {
            self.rewind(replica, record.run());
            if self.is_missing(replica, &record) { self.append(replica, record) } else { Ok(()) }
        })?;
        replica.meta.next_seq = self.next_seq;
        Ok(())
    }

    /// Removes what the replay has derived from its own records from the record of a run.
    fn rewind(&mut self, replica: &Replica, run: Option<RunId>) {
        let Some(run) = run.filter(|run| self.rewound.insert(*run)) else { return };
        let mut runs = replica.index.recent();
        let Some(recent) = runs.get_mut(&run) else { return };
        let earlier = self.earlier.remove(&run);
        (recent.ranges, recent.milestones) =
            earlier.as_ref().map_or_else(<(Ranges, Ranges)>::default, |earlier| {
                (earlier.ranges.clone(), earlier.milestones.clone())
            });
        let record = recent.record_mut();
        let earlier = earlier.as_ref().map(|earlier| &*earlier.record);
        let number = |field: fn(&RunRecord) -> u64| earlier.map_or(0, field);
        record.summary = earlier.map_or_else(
            || summary_at_submission(&record.summary),
            |earlier| earlier.summary.clone(),
        );
        record.submission = number(|record| record.submission);
        record.resolved = number(|record| record.resolved);
        record.bytes = number(|record| record.bytes);
        record.output_bytes = number(|record| record.output_bytes);
        record.last_seq = number(|record| record.last_seq);
    }

    /// Returns whether the event log lacks a replayed record.
    fn is_missing(&mut self, replica: &Replica, record: &DecodedRecord) -> bool {
        if let Some(count) = self.unmatched.get_mut(&record.group()).filter(|count| **count > 0) {
            *count -= 1;
            return false;
        }
        let Some(run) = record.run() else { return true };
        // A run that is not in memory has been removed.
        replica.index.recent().get(&run).is_some_and(|recent| match record {
            DecodedRecord::Event(_) => recent.record.summary.ended.is_none(),
            DecodedRecord::Document { .. } => true,
        })
    }

    fn append(&mut self, replica: &mut Replica, mut record: DecodedRecord) -> Result<()> {
        let log = replica.recorder.log().ok_or(Error::Stopped)?;
        let (at, bytes) = match &mut record {
            DecodedRecord::Event(event) => {
                event.seq = self.next_seq;
                let next_run_seq = event.run_id.and_then(|run| self.next_run_seqs.get(&run));
                event.run_seq = next_run_seq.copied().or(event.run_seq);
                log.append_event(event)?
            }
            DecodedRecord::Document { kind, run, content } => {
                (log.append_document(*kind, *run, content)?, 0)
            }
        };
        self.index_record(replica, at, bytes, &record)
    }

    /// Adds the record with the index `at` in the event log to the record of its run.
    fn index_record(
        &mut self,
        replica: &Replica,
        at: u64,
        bytes: u64,
        record: &DecodedRecord,
    ) -> Result<()> {
        match record {
            DecodedRecord::Event(event) => {
                replica.index_event(event, at, bytes);
                self.next_seq = last_seq(event) + 1;
                if let Some((run, run_seq)) = event.run_id.zip(event.run_seq) {
                    self.next_run_seqs.insert(run, run_seq + (self.next_seq - event.seq));
                }
            }
            DecodedRecord::Document { kind, run, content } => {
                let mut runs = replica.index.recent();
                let Some(record) = runs.get_mut(run).map(RecentRun::record_mut) else {
                    return Ok(());
                };
                match kind {
                    DocumentKind::Submission if record.submission == 0 => record.submission = at,
                    DocumentKind::Submission => record.resolved = at,
                    DocumentKind::Objects => record.set_objects(at, &objects_from_json(content)?),
                }
            }
        }
        Ok(())
    }
}

/// Returns a summary without the values that come from events.
fn summary_at_submission(summary: &Summary) -> Summary {
    let Summary { id, namespace, name, kind, started, title, result, commit, .. } = summary.clone();
    Summary { title, result, commit, ..Summary::new(id, &namespace, &name, &kind, started) }
}

/// Calls `visit` with the index, the size and the content of each record from the index `next` on.
fn visit_records(
    log: &EventLogReader,
    mut next: u64,
    mut visit: impl FnMut(u64, u64, DecodedRecord) -> Result<()>,
) -> Result<()> {
    while next <= log.visible() {
        let records = log.read(next, READ_BYTES)?;
        let Some((last, _)) = records.last() else { break };
        next = last + 1;
        for (at, bytes) in records.iter().filter(|(_, bytes)| !is_removed(bytes)) {
            let record = match Record::parse(bytes).map_err(Error::Record)? {
                Record::Event(stored) => {
                    DecodedRecord::Event(decode_event(&stored).map_err(Error::Record)?)
                }
                Record::Document { kind, run, content } => {
                    DecodedRecord::Document { kind, run, content }
                }
            };
            visit(*at, bytes.len() as u64, record)?;
        }
    }
    Ok(())
}

/// Decodes an event together with its output.
fn decode_event(stored: &StoredEvent) -> Result<Box<Event>, String> {
    let mut event = Box::new(stored.event()?);
    if !stored.chunk().is_empty() {
        let lines = u32::try_from(stored.numbers()?).unwrap_or(u32::MAX);
        event.output = Some(Output { lines, chunk: stored.chunk().to_vec() });
    }
    Ok(event)
}
