//! Tests of the migration, with small stories and with the recorded logs of old releases.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tenon_engine::command::CancelMode;
use tenon_engine::{GENERATION, Kind, Time};
use tenon_history::RunStatus;
use tenon_store::{Batch, Store};

use super::*;
use crate::command::{Cancel, Upgrade};
use crate::entry::{encode_proposal, join};
use crate::event_log::release_tests::{Recording, extract_json, newest_format};
use crate::event_log::{DocumentKind, Record, SEGMENT_BYTES};
use crate::replica::forget_tests::{TestMember, id, submit};
use crate::replica::{Member, Reply};

/// Earlier formats were released without a recording.
const FIRST_RECORDED_FORMAT: u32 = 4;

fn submit_old(run: u64) -> Command {
    let Command::Submit(mut command) = submit(id(run), 10, None) else { panic!("no submission") };
    command.submission.context.get_or_insert_default().generation = Some(PREVIOUS_GENERATION - 1);
    command.into()
}

fn cancel(run: u64) -> Command {
    let (time, run, mode) = (Time(20), id(run), CancelMode::Cancelled);
    let (canceller, message) = Default::default();
    Cancel { time, run, mode, canceller, message, now: true, forget: false }.into()
}

fn encode(command: &Command) -> Bytes {
    join([encode_proposal(RequestId { node: 1, number: 1 }, command).as_slice()]).into()
}

impl TestMember {
    /// Applies a command as an old release would, and returns its log entry.
    fn apply_as_old_release(&mut self, command: &Command) -> (Position, Bytes) {
        let position = Position { index: self.replica.meta().applied + 1, term: 1 };
        self.replica.apply_from_any_release(position, &encode(command)).unwrap();
        self.replica.publish().unwrap();
        (position, encode(command))
    }

    fn migrate(&mut self, tail: &LogTail) {
        let scratch = self.dir.path().join("scratch");
        self.replica.migrate(tail, &scratch).unwrap();
        assert!(!scratch.exists());
    }

    fn records(&mut self) -> Vec<String> {
        let reader = self.replica.recorder().log().unwrap().reader();
        (1..=reader.visible()).map(|at| extract_json(&reader.read(at, 1).unwrap()[0].1)).collect()
    }

    /// Checks that the events have ascending numbers, that each run has exactly one end, and that its
    /// record describes its events. Returns the final status of each run.
    fn check_history(&mut self) -> BTreeMap<RunId, RunStatus> {
        let reader = self.replica.recorder().log().unwrap().reader();
        let read = |at| Record::parse(&reader.read(at, 1).unwrap()[0].1).unwrap();
        let (mut seq, mut ends) = (0, BTreeMap::new());
        for at in reader.first_index()..=reader.visible() {
            let Record::Event(stored) = read(at) else { continue };
            let event = stored.event().unwrap();
            assert!(event.seq > std::mem::replace(&mut seq, event.seq), "{event:?}");
            let Some(run) = event.run_id else { continue };
            assert!(!ends.contains_key(&run), "{event:?} follows the end of its run");
            if event.kind == Kind::RunEnd {
                ends.insert(run, event);
            }
        }
        assert!(self.replica.meta().next_seq > seq);
        let records = ends.into_iter().filter_map(|(run, end)| {
            let record = self.replica.index().get(run).unwrap()?;
            assert_eq!((record.summary.status, record.last_seq), (end.status?.into(), end.seq));
            for (at, expected) in [(record.submission, DocumentKind::Submission), (record.objects.unwrap(), DocumentKind::Objects)] {
                assert!(matches!(read(at), Record::Document { kind, run: of, .. } if (kind, of) == (expected, run)));
            }
            Some((run, record.summary.status))
        });
        records.collect()
    }
}

/// Returns a killed member and the tail of its log. Run 1 is old and active in the stored state. In the
/// tail, the old run 2 ends, and the old run 3 and the current run 4 begin.
fn killed_member() -> (TestMember, Vec<(Position, Bytes)>, Vec<String>) {
    let mut member = TestMember::new();
    member.apply_as_old_release(&submit_old(1));
    member.replica.persist().unwrap();
    let commands = [submit_old(2), submit_old(3), cancel(2), submit(id(4), 30, None)];
    let tail = commands.iter().map(|command| member.apply_as_old_release(command)).collect();
    let records = member.records();
    (member.crash(), tail, records)
}

#[test]
fn old_runs_end_with_their_cause_and_the_others_continue() {
    let (mut member, tail, before) = killed_member();
    member.migrate(&tail);
    let mut member = member.crash();
    assert!(member.records().starts_with(&before));
    assert_eq!(Vec::from_iter(member.replica.engine().runs()), [id(4)]);
    let ended = member.replica.index().get(id(1)).unwrap().unwrap();
    assert_eq!(ended.summary.message.as_deref(), Some(ENDED_MESSAGE));

    member.apply(&cancel(4));
    let (ended, cancelled) = (RunStatus::InfraFailed, RunStatus::Cancelled);
    assert_eq!(
        Vec::from_iter(member.check_history().into_values()),
        [ended, cancelled, ended, cancelled]
    );
}

#[test]
fn a_migration_whose_state_was_not_stored_is_repeated_without_duplicate_events() {
    let (mut member, tail, _) = killed_member();
    let mut earlier = Batch::default();
    member
        .store
        .scan(tenon_store::prefix(b""), false, &mut |key, value| {
            earlier.put(key.to_vec(), value.to_vec());
            std::ops::ControlFlow::Continue(())
        })
        .unwrap();
    member.migrate(&tail);
    let (records, ends) = (member.records(), member.check_history());

    let mut replacement = member.store.begin_replacement().unwrap();
    replacement.write(earlier).unwrap();
    replacement.commit().unwrap();
    let mut member = member.crash();
    member.migrate(&tail);
    assert_eq!((member.records(), member.check_history()), (records, ends));
}

#[test]
fn a_member_with_peers_names_the_old_runs_instead_of_applying_them() {
    let (mut member, tail, _) = killed_member();
    let error = member.replica.refuse_outdated_runs(&tail).unwrap_err();
    assert_eq!(error.code(), "state/outdated-runs");
    assert!(error.to_string().contains(&format!("{}, {}, {}.", id(1), id(2), id(3))), "{error}");

    let (Position { index, term }, data) = &tail[0];
    let error = member.replica.apply(*index, *term, data, &mut ApplyEffects::default());
    assert_eq!(error.unwrap_err().code(), "state/outdated-runs");
    assert!(!member.replica.engine().contains(id(2)));
}

#[test]
fn a_coordinator_stops_when_the_cluster_is_upgraded_to_a_later_release() {
    let mut member = TestMember::new();
    let upgrade = |generation| Command::from(Upgrade { time: Time(1), generation });
    member.apply(&upgrade(GENERATION));
    let later = encode(&upgrade(GENERATION + 1));
    let error = member.replica.apply(2, 1, &later, &mut ApplyEffects::default()).unwrap_err();
    assert_eq!(error.code(), "state/newer-generation");
}

#[test]
fn the_tombstones_and_cached_results_of_early_releases_get_their_own_keys() {
    let mut member = TestMember::new();
    member.apply(&Command::Tick { time: Time(1) });
    let removed = crate::replica::RemovedRun { accepted: Time(10), key: None };
    member.replica.meta.forgotten.insert(id(1), removed);
    let stored = include_str!("../../../../../tests/stored-formats/4/remembered.ndjson");
    let list = stored.lines().next().unwrap();
    member.replica.values.put(CACHED_RESULTS_KEY.to_vec(), list.as_bytes());
    member.replica.persist().unwrap();

    let count = serde_json::from_str::<Vec<Value>>(list).unwrap().len();
    for _ in 0..2 {
        member = member.crash();
        assert!(count > 0 && member.replica.engine().cached_results().count() == count);
        let repeated = member.apply(&submit(id(1), 20, None));
        assert_eq!(repeated, Reply::Submitted { run: id(1), existing: true });
        member.replica.persist().unwrap();
    }
    assert_eq!(member.store.get(CACHED_RESULTS_KEY).unwrap(), None);
}

/// Returns a member that has stored these recorded records, but no state.
fn member_with_records(lines: &[&str]) -> TestMember {
    let mut member = TestMember::with_segment_size(SEGMENT_BYTES);
    member
        .replica
        .bootstrap("recorded", 1, Member { name: "c1".into(), url: String::new() })
        .unwrap();
    let log = member.replica.recorder().log().unwrap();
    let mut ended = BTreeSet::new();
    for line in lines {
        let value: Value = serde_json::from_str(line).unwrap();
        let run = |key: &str| value[key].as_str().unwrap().parse::<RunId>().unwrap();
        if let Some(objects) = value.as_array() {
            let lines: String = objects.iter().map(|object| format!("{object}\n")).collect();
            log.append_document(
                DocumentKind::Objects,
                ended.pop_first().unwrap(),
                lines.as_bytes(),
            )
            .unwrap();
        } else if value.get("seq").is_some() {
            ended.extend((value["kind"] == "run-end").then(|| run("runId")));
            log.append_event(&serde_json::from_str(line).unwrap()).unwrap();
        } else {
            let content = [&line.len().to_le_bytes(), line.as_bytes()].concat();
            log.append_document(DocumentKind::Submission, run("run_id"), &content).unwrap();
        }
    }
    member.crash()
}

#[test]
fn the_recorded_logs_of_old_releases_keep_their_events_even_if_the_last_ones_are_lost() {
    for format in FIRST_RECORDED_FORMAT..newest_format() {
        let recording = Recording::read(format);
        let lines: Vec<&str> = recording.records.lines().collect();
        let events = lines.iter().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let ends: Vec<Value> =
            events.filter(|event| event.get("kind") == Some(&json!("run-end"))).collect();
        for kept in [lines.len(), lines.len() / 2] {
            let mut member = member_with_records(&lines[..kept]);
            member.migrate(&recording.raft_log);
            let mut member = member.crash();
            assert_eq!(member.replica.engine().runs().count(), 0);
            let statuses = member.check_history();
            assert!(statuses.len() >= ends.len() * 9 / 10, "format {format}: {}", statuses.len());
            for end in ends.iter().filter(|_| kept == lines.len()) {
                let status = statuses.get(&end["runId"].as_str().unwrap().parse().unwrap());
                assert!(status.is_none_or(|status| json!(status) == end["status"]), "{end}");
            }
        }
    }
}
