//! Frees the disk space of removed runs in the middle of the event log.
//!
//! The start of the log can only be deleted up to the oldest remaining run. Later segments are
//! rewritten instead: tombstones replace the output and the documents of removed runs, and the rest
//! is compressed. All records keep their indexes, and all other events stay. Sinks and event streams
//! therefore get the same events from every coordinator, whether it has compacted its log or not.

use std::collections::BTreeMap;

use tenon_engine::RunId;
use tenon_journal::{ClosedSegment, Journal};

use super::removed::{is_replaceable, run_of, tombstone};
use crate::error::Result;

/// A segment is rewritten only if this frees about 1/N of its size, where N is this constant.
const MIN_FREED_DENOMINATOR: u64 = 4;

/// Rewrites the segments of an event log that contain much data of removed runs.
///
/// It remembers the size of each run in each segment, so that an unchanged segment is read only once.
#[derive(Default)]
pub struct Compactor {
    /// The examined segments, by the index of their first record.
    usages: BTreeMap<u64, SegmentUsage>,
}

/// The number of bytes in a segment that the removal of runs can free.
struct SegmentUsage {
    segment: ClosedSegment,
    /// The bytes of each run that still existed at the last check.
    kept: Vec<(RunId, u64)>,
    /// The bytes of all other runs.
    removed: u64,
}

impl Compactor {
    /// Rewrites a segment if this frees enough space, and returns the number of bytes freed. Blocks
    /// the thread.
    ///
    /// The persisted state must cover all records of the segment. `is_deleted` reports whether that
    /// state no longer contains a run.
    pub fn compact(
        &mut self,
        journal: &Journal,
        segment: &ClosedSegment,
        is_deleted: &dyn Fn(RunId) -> bool,
    ) -> Result<u64> {
        self.usages = self.usages.split_off(&journal.first_index());
        let first = segment.records.start;
        let mut usage = match self.usages.remove(&first) {
            Some(usage) if usage.segment == *segment => usage,
            _ => SegmentUsage::measure(journal, segment)?,
        };
        let removed = usage.kept.extract_if(.., |(run, _)| is_deleted(*run));
        usage.removed += removed.map(|(_, bytes)| bytes).sum::<u64>();
        if usage.removed <= segment.bytes / MIN_FREED_DENOMINATOR {
            self.usages.insert(first, usage);
            return Ok(0);
        }
        let mut deleted = BTreeMap::new();
        let freed = journal.replace_records(segment, &mut |_, record| {
            let run = run_of(record).filter(|_| is_replaceable(record))?;
            deleted.entry(run).or_insert_with(|| is_deleted(run)).then(|| tombstone(run))
        })?;
        Ok(freed)
    }
}

impl SegmentUsage {
    fn measure(journal: &Journal, segment: &ClosedSegment) -> Result<SegmentUsage> {
        let mut runs = BTreeMap::<RunId, u64>::new();
        let mut reader = journal.reader(segment.records.start);
        while reader.position() < segment.records.end {
            let Some(record) = reader.next()? else { break };
            // The other records of a run count once, because compression frees most of their space.
            let can_shrink = !segment.is_compressed || is_replaceable(record.payload);
            if let Some(run) = run_of(record.payload).filter(|_| can_shrink) {
                *runs.entry(run).or_default() += record.payload.len() as u64;
            }
        }
        Ok(SegmentUsage { segment: segment.clone(), kept: runs.into_iter().collect(), removed: 0 })
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use tenon_engine::event::Output;
    use tenon_engine::{Event, Kind, Time};
    use tenon_journal::disk::sim::Random;

    use super::*;
    use crate::event_log::{DocumentKind, EventLog, events_of, is_removed};
    use crate::replica::forget_tests::id;

    const EVENTS: u64 = 300;

    fn open(dir: &Path) -> EventLog {
        EventLog::open_with(tenon_journal::disk::real(), dir, 1, 100_000).unwrap()
    }

    /// Appends events, output and documents of the runs 0, 1 and 2 in turns.
    fn append_runs(log: &mut EventLog) {
        let mut random = Random::new(1);
        for seq in 1..=EVENTS {
            let run = id(seq % 3);
            let content: Vec<u8> = (0..3000).map(|_| random.below(256) as u8).collect();
            let mut event = Event { seq, run_id: Some(run), ..Event::new(Kind::StepEnd, Time(0)) };
            if seq % 10 == 0 {
                log.append_document(DocumentKind::Objects, run, &content).unwrap();
            } else {
                event.kind = Kind::StepLog;
                event.output = Some(Output { lines: 1, chunk: content });
            }
            log.append_event(&event).unwrap();
            log.sync().unwrap();
        }
        log.publish();
    }

    fn compact(compactor: &mut Compactor, journal: &Journal, removed: &[RunId]) -> u64 {
        journal.end_segment(1000).unwrap();
        let is_deleted = |run| removed.contains(&run);
        let compact = |segment| compactor.compact(journal, segment, &is_deleted).unwrap();
        let segments = journal.closed_segments();
        segments.iter().map(compact).sum()
    }

    fn records(journal: &Journal) -> Vec<(u64, Arc<[u8]>)> {
        let records = journal.iter(1).map(Result::unwrap);
        records.map(|(index, record)| (index, record.into())).collect()
    }

    #[test]
    fn only_the_output_and_the_documents_of_removed_runs_are_deleted() {
        let dir = tempfile::tempdir().unwrap();
        let mut log = open(dir.path());
        append_runs(&mut log);
        let (reader, mut compactor) = (log.reader(), Compactor::default());
        let journal = reader.journal();
        let (before, size) = (records(&journal), journal.disk_bytes());
        assert_eq!(compact(&mut compactor, &journal, &[]), 0);
        for removed in [&[id(1)][..], &[id(1), id(2)]] {
            assert!(compact(&mut compactor, &journal, removed) > size / 4);
            assert_eq!(compact(&mut compactor, &journal, removed), 0);
        }
        assert!(journal.disk_bytes() < size * 2 / 5);

        let after = records(&journal);
        assert_eq!((after.len(), events_of(&after)), (before.len(), events_of(&before)));
        for ((index, old), (_, new)) in before.iter().zip(&after) {
            assert!(old == new || run_of(old) != Some(id(0)) && is_removed(new), "record {index}");
        }
        // A reader can resume after any event, even if the event was deleted.
        for seq in 0..EVENTS {
            let index_of_next_event = seq + 1 + (seq + 1) / 10;
            assert!(reader.after(seq).unwrap() <= index_of_next_event, "after {seq}");
        }
    }

    #[test]
    fn commands_can_be_applied_after_a_snapshot_has_delivered_their_tombstones() {
        let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let [mut sender, mut receiver] = dirs.each_ref().map(|dir| open(dir.path()));
        append_runs(&mut sender);
        let journal = sender.reader().journal();
        compact(&mut Compactor::default(), &journal, &[id(1)]);
        let sent = records(&journal);
        let chunk: Vec<_> = sent.iter().map(|(_, record)| record.to_vec().into()).collect();
        receiver.receive(1, &chunk).unwrap();
        // The transfer is abandoned, and the receiver catches up from the Raft log.
        append_runs(&mut receiver);
        assert!(records(&receiver.reader().journal()) == sent);
    }
}
