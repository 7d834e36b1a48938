//! The step output of removed runs, which is hidden from readers and deleted to free disk space.
//!
//! The event log is normally only shortened at its start, when no run needs these records. The
//! output of a removed run therefore stays on the disk as long as there is an older run. Readers get
//! small tombstone records in its place. If the disk is nearly full, the coordinator also writes
//! these tombstones to the disk. The other events of the run stay until the start of the log is
//! deleted.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use tenon_engine::RunId;
use tenon_history as history;

use super::{DOCUMENT_HEADER, EventLogReader, is_event};
use crate::error::Result;
use crate::replica::RunIndex;

/// The header of a tombstone record, which replaces deleted step output. Older releases treat a
/// tombstone as a document that they do not need.
const REMOVED_HEADER: u32 = DOCUMENT_HEADER | 3;
/// The minimum size in bytes for closing the active event log segment early. Step output can only
/// be deleted from closed segments.
const MIN_CLOSED_SEGMENT_BYTES: u64 = 256 << 10;

/// Returns true if this record is a tombstone for deleted step output.
pub(super) fn is_removed(record: &[u8]) -> bool {
    record.first_chunk::<4>() == Some(&REMOVED_HEADER.to_le_bytes())
}

fn tombstone(run: RunId) -> Vec<u8> {
    [&REMOVED_HEADER.to_le_bytes()[..], &run.0.to_bytes()].concat()
}

/// Replaces each record that contains step output of a removed run with a tombstone.
pub fn hide_removed_output(records: &mut [(u64, Arc<[u8]>)], runs: &RunIndex) -> Result<()> {
    let mut exists = BTreeMap::new();
    for (_, record) in records {
        let Some(run) = output_run(record) else { continue };
        let is_kept = match exists.entry(run) {
            Entry::Occupied(known) => *known.get(),
            Entry::Vacant(unknown) => *unknown.insert(runs.contains(run)?),
        };
        if !is_kept {
            *record = tombstone(run).into();
        }
    }
    Ok(())
}

impl EventLogReader {
    /// Deletes the step output of removed runs from all records before index `until`. Returns the
    /// number of bytes freed.
    ///
    /// `is_gone` reports whether a run was removed. The persisted state must already cover these
    /// records. This method is slow, because it reads every log file.
    pub fn free_output(&self, until: u64, is_gone: &mut dyn FnMut(RunId) -> bool) -> Result<u64> {
        self.journal.end_segment(MIN_CLOSED_SEGMENT_BYTES)?;
        let mut last = None;
        let freed = self.journal.replace_records(until, &mut |_, record| {
            let run = output_run(record)?;
            let gone = match last {
                Some((known, gone)) if known == run => gone,
                _ => is_gone(run),
            };
            last = Some((run, gone));
            gone.then(|| tombstone(run))
        })?;
        Ok(freed)
    }
}

/// Returns the run whose step output a record contains, or `None` for other records.
fn output_run(record: &[u8]) -> Option<RunId> {
    const KEY: &[u8] = b"\"runId\":\"";
    const LENGTH: usize = 26;
    if !is_event(record) {
        return None;
    }
    let (header, chunk) = history::decode(record).ok()?;
    let at = header.windows(KEY.len()).position(|part| part == KEY)? + KEY.len();
    let id = std::str::from_utf8(header.get(at..at + LENGTH)?).ok()?;
    if chunk.is_empty() { None } else { id.parse().ok() }
}

#[cfg(test)]
mod tests {
    use tenon_engine::event::Output;
    use tenon_engine::{Event, Kind, Time};

    use super::*;
    use crate::event_log::EventLog;

    #[test]
    fn only_the_output_of_removed_runs_is_deleted() {
        let dir = tempfile::tempdir().unwrap();
        let disk = tenon_journal::disk::real();
        let mut log = EventLog::open_with(disk, dir.path(), 1, 100_000).unwrap();
        let run = |number: u64| RunId(ulid::Ulid::from_parts(number, 7));
        for seq in 1..=300 {
            // The log has many events of one run, and events of another run between them.
            let mut event = Event::new(Kind::StepLog, Time(0));
            event.seq = seq;
            event.run_id = Some(run(seq % 2));
            let chunk = vec![7; if seq % 10 == 0 { 0 } else { 5000 }];
            event.output = Some(Output { lines: 1, chunk });
            log.append_event(&event).unwrap();
        }
        log.publish();
        log.sync().unwrap();
        let reader = log.reader();
        let freed = reader.free_output(301, &mut |it| it == run(1)).unwrap();
        assert!((500_000..800_000).contains(&freed), "{freed}");
        let mut kept = Vec::new();
        let mut at = 1;
        while let Some((last, _)) = {
            let records = reader.journal().read_range(at, 1 << 20).unwrap();
            kept.extend(records.iter().filter(|(_, it)| is_event(it)).map(|(index, _)| *index));
            records.last().cloned()
        } {
            at = last + 1;
        }
        assert!(kept.iter().filter(|index| *index % 2 == 1).count() <= 20);
        assert_eq!(kept.iter().filter(|index| *index % 2 == 0).count(), 150);
        // A reader can start at any event number, even if the event was deleted.
        for (seq, next) in [(0, 1), (3, 4), (4, 4), (200, 200)] {
            assert!(reader.after(seq).unwrap() <= next, "after {seq}");
        }
    }
}
