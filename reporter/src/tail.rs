//! Finds the position at which the last lines of a run begin. Most step output is not decompressed,
//! because the headers contain enough information.

use std::collections::VecDeque;
use std::time::Duration;

use tenon_engine::{Event, Time};
use tenon_journal::output;

use crate::filter::Filter;
use crate::{Error, Result};
use tenon_history::{ReadResult, RunReader, StoredEvent};

/// Narrows `filter` to start at the last `wanted` matching lines, like `tail -n`. Lines written
/// later still match.
pub fn last(reader: &mut RunReader, filter: &mut Filter, wanted: u64) -> Result<()> {
    let mut last = LastLines { wanted, since: filter.since, records: VecDeque::new(), lines: 0 };
    let mut seen = filter.since;
    // The latest step output. The next event shows how many lines it has.
    let mut open: Option<(Event, StoredEvent)> = None;
    while let Some((event, stored)) = next_event(reader)? {
        if let Some((before, _)) = open.take() {
            let lines = event.run_seq.unwrap_or_default() - before.run_seq.unwrap_or_default();
            last.push(before.seq, lines);
        }
        seen = seen.max(event.seq);
        match filter.admits(&event) {
            true if stored.chunk().is_empty() => last.push(event.seq, 1),
            true => open = Some((event, stored)),
            false => {}
        }
    }
    if let Some((event, stored)) = open {
        let lines = stored.numbers().map_err(record_error(reader))?;
        last.push(event.seq, lines);
        seen = seen.max(event.seq + lines - 1);
    }
    (filter.since, filter.packed_from) = match last.records.front() {
        Some(oldest) => {
            let surplus = last.lines.saturating_sub(wanted);
            (oldest.first + surplus - 1, oldest.record)
        }
        None => (seen, seen),
    };
    Ok(())
}

/// Changes `filter` so that it only includes events from `time` on.
pub fn after(reader: &mut RunReader, filter: &mut Filter, time: Time) -> Result<()> {
    let mut seen = filter.since;
    // Step output that starts earlier can contain later lines.
    let mut before: Option<(Event, StoredEvent)> = None;
    let mut found = None;
    while let Some((event, stored)) = next_event(reader)? {
        seen = seen.max(event.seq);
        if !filter.admits(&event) {
            continue;
        }
        if event.time >= time {
            found = Some(event.seq);
            break;
        }
        before = (!stored.chunk().is_empty()).then_some((event, stored));
    }
    if let Some((event, stored)) = before {
        let wrong = |error: output::OutputError| record_error(reader)(error.to_string());
        let chunk = output::unpack(stored.chunk()).map_err(wrong)?;
        let old = chunk.lines().take_while(|line| line.time_ms < time.0).count();
        seen = seen.max(event.seq + chunk.len() as u64 - 1);
        if old < chunk.len() {
            filter.since = filter.since.max(event.seq + old as u64 - 1);
            filter.packed_from = event.seq;
            return Ok(());
        }
    }
    filter.packed_from = found.unwrap_or(seen);
    filter.since = filter.since.max(found.map_or(seen, |found| found - 1));
    Ok(())
}

fn next_event(reader: &mut RunReader) -> Result<Option<(Event, StoredEvent)>> {
    let ReadResult::Event(stored) = reader.next(Duration::ZERO)? else { return Ok(None) };
    let event = stored.event().map_err(record_error(reader))?;
    Ok(Some((event, stored)))
}

fn record_error(reader: &RunReader) -> impl Fn(String) -> Error + use<> {
    let run = reader.run().to_string();
    move |detail| Error::Record { run: run.clone(), index: 0, detail }
}

/// The output lines of one event that match the filter.
struct SelectedLines {
    /// The `seq` of the first line of the event.
    record: u64,
    /// The `seq` of the first selected line.
    first: u64,
    /// The number of selected lines.
    lines: u64,
}

/// A sliding window over the last lines that match the filter. It keeps only the events needed to
/// cover those lines.
struct LastLines {
    wanted: u64,
    since: u64,
    records: VecDeque<SelectedLines>,
    lines: u64,
}

impl LastLines {
    fn push(&mut self, record: u64, lines: u64) {
        let old = (self.since + 1).saturating_sub(record).min(lines);
        if old == lines {
            return;
        }
        let lines = lines - old;
        self.records.push_back(SelectedLines { record, first: record + old, lines });
        self.lines += lines;
        while let Some(oldest) = self.records.front()
            && self.lines - oldest.lines >= self.wanted
        {
            self.lines -= oldest.lines;
            self.records.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use tenon_engine::Kind;
    use tenon_journal::output::Stream::Stdout;

    use super::*;
    use crate::fixture::{chunk, event, run_id};
    use crate::follow::follow;
    use crate::json::JsonLineWriter;
    use tenon_history::{Store, Summary};

    /// Creates a test run with three output events of 1, 3 and 2 lines, separated by other events.
    /// The lines are one second apart.
    fn run(store: &Store) -> RunReader {
        let mut writer =
            store.create(Summary::new(run_id(), "default", "r", "TaskRun", Time(0))).unwrap();
        let log = |seq: u64, texts: &[&'static str]| {
            let mut log = event(Kind::StepLog, seq);
            let lines: Vec<_> = (0..)
                .zip(texts)
                .map(|(position, text)| (log.time.0 + 1000 * position, Stdout, false, *text))
                .collect();
            log.output = Some(chunk(&lines));
            log
        };
        let events = [
            event(Kind::RunStart, 1),
            log(2, &["a"]),
            log(3, &["b", "c", "d"]),
            event(Kind::StepEnd, 6),
            log(7, &["e", "f"]),
        ];
        writer.append(&events).unwrap();
        writer.sync().unwrap();
        drop(writer);
        store.reader(run_id()).unwrap()
    }

    fn seqs(store: &Store, filter: &Filter) -> Vec<u64> {
        let (mut reader, mut out) = (store.reader(run_id()).unwrap(), Vec::new());
        follow(&mut reader, filter, &mut JsonLineWriter::new(), &mut out, false).unwrap();
        let line = |line: &[u8]| {
            let event: serde_json::Value = serde_json::from_slice(line).unwrap();
            event["seq"].as_u64().unwrap()
        };
        out.split(|byte| *byte == b'\n').filter(|text| !text.is_empty()).map(line).collect()
    }

    #[test]
    fn last_selects_the_last_matching_events() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::new(dir.path());
        drop(run(&store));
        let all = [1, 2, 3, 4, 5, 6, 7, 8];
        let logs = [2, 3, 4, 5, 7, 8];
        for since in [0, 4] {
            for (kinds, seqs_of) in [(vec![], &all[..]), (vec![Kind::StepLog], &logs)] {
                for wanted in 0..10 {
                    let mut filter = Filter { kinds: kinds.clone(), since, ..Filter::default() };
                    last(&mut store.reader(run_id()).unwrap(), &mut filter, wanted).unwrap();
                    let new: Vec<u64> =
                        seqs_of.iter().copied().filter(|seq| *seq > since).collect();
                    let from = new.len().saturating_sub(usize::try_from(wanted).unwrap());
                    assert_eq!(seqs(&store, &filter), new[from..], "{wanted} after {since}");
                }
            }
        }
    }

    #[test]
    fn after_selects_events_since_a_time() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::new(dir.path());
        drop(run(&store));
        for first in 1..10 {
            let mut filter = Filter::default();
            let time = event(Kind::StepLog, first).time;
            after(&mut store.reader(run_id()).unwrap(), &mut filter, time).unwrap();
            assert_eq!(seqs(&store, &filter), (first..9).collect::<Vec<_>>(), "from {first}");
        }
    }
}
