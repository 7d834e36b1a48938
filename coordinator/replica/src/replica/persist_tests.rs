//! Tests for changes and crashes while a persist point is being written.

use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};

use tenon_engine::command::CancelMode;
use tenon_engine::{RunId, Time};
use tenon_store::{Batch, Store, StoreFault};

use super::forget_tests::{TestMember, id, submit};
use super::record::{RunRecord, keys};
use super::{ObjectKey, Reply};
use crate::command::{Cancel, ChangeObject, Command, Forget, ObjectChange};

fn cancel(run: RunId) -> Command {
    let (time, mode, message) = (Time(10), CancelMode::Cancelled, String::new());
    Cancel { time, run, mode, canceller: Default::default(), message, now: true, forget: false }
        .into()
}

fn change_object(expected: u64, change: ObjectChange) -> Command {
    let (key, content) = (ObjectKey::new("Task", "team", "build"), b"{}".to_vec());
    ChangeObject { time: Time(10), key, expected, change, content }.into()
}

/// Commands that add, change and remove runs and an object. Each command has the log index after
/// that of the previous one, starting with 1.
fn commands() -> Vec<Command> {
    let put = || ObjectChange::Put { uid: "u".to_owned(), sealed: false };
    vec![
        submit(id(1), 10, Some("key")),
        submit(id(2), 10, None),
        change_object(0, put()),
        cancel(id(1)),
        change_object(3, put()),
        Forget { time: Time(10), runs: vec![id(1)], keep_from: 0 }.into(),
        cancel(id(2)),
        change_object(5, ObjectChange::Remove),
        submit(id(3), 10, None),
    ]
}

/// Returns everything that readers can see, as text.
fn visible_state(member: &TestMember) -> String {
    let (index, mut runs) = (member.replica.index(), Vec::new());
    let mut visit = |record| {
        runs.push(record);
        ControlFlow::Continue(())
    };
    index.visit(None, &mut visit).unwrap();
    let events: Vec<_> = (1..4).map(|run| index.events(id(run), 0).unwrap()).collect();
    let names = member.replica.names().of(&ObjectKey::new("TaskRun", "team", "hello")).unwrap();
    let object = member.replica.objects().get(&ObjectKey::new("Task", "team", "build")).unwrap();
    format!("{runs:#?} {events:?} {names:?} {object:?}")
}

fn stored_state(member: &TestMember) -> BTreeMap<Vec<u8>, Vec<u8>> {
    let mut content = BTreeMap::new();
    let mut visit = |key: &[u8], value: &[u8]| {
        content.insert(key.to_vec(), value.to_vec());
        ControlFlow::Continue(())
    };
    member.store.scan((Bound::Unbounded, Bound::Unbounded), false, &mut visit).unwrap();
    content
}

#[test]
fn changes_during_a_write_are_visible_and_stored_later() {
    let commands = commands();
    let mut member = TestMember::new();
    let mut visible = Vec::new();
    for command in &commands {
        let reply = member.apply(command);
        assert!(matches!(reply, Reply::Done { .. } | Reply::Submitted { .. }));
        visible.push(visible_state(&member));
    }
    member.replica.persist().unwrap();
    let stored = stored_state(&member);

    for (begin, end) in (1..commands.len()).flat_map(|end| (0..end).map(move |begin| (begin, end)))
    {
        let mut member = TestMember::new();
        let mut point = None;
        for (at, command) in commands.iter().enumerate() {
            member.apply(command);
            if at == begin {
                point = member.replica.begin_persist();
            }
            assert_eq!(visible_state(&member), visible[at], "{begin}..{end}, before the write");
            if at == end {
                point.take().unwrap().write();
                assert_eq!(visible_state(&member), visible[at], "{begin}..{end}, after the write");
                member.replica.finish_persist().unwrap();
                assert_eq!(member.replica.persisted(), begin as u64 + 1);
                assert_eq!(visible_state(&member), visible[at], "{begin}..{end}, at the end");
            }
        }
        member.replica.persist().unwrap();
        assert_eq!(stored_state(&member), stored, "{begin}..{end}");
        assert_eq!(visible_state(&member.crash()), visible[commands.len() - 1], "{begin}..{end}");
    }
}

#[test]
fn a_crash_returns_to_the_last_written_persist_point() {
    for is_written in [false, true] {
        let commands = commands();
        let mut member = TestMember::new();
        member.apply(&commands[0]);
        member.replica.persist().unwrap();
        commands[1..5].iter().for_each(|command| drop(member.apply(command)));
        let point = member.replica.begin_persist().unwrap();
        commands[5..].iter().for_each(|command| drop(member.apply(command)));
        let before = visible_state(&member);
        if is_written {
            point.write();
        }
        assert_eq!(member.replica.persisted(), 1, "the log is needed until the last step");
        drop(point);

        member = member.crash();
        let applied = member.replica.meta().applied as usize;
        assert_eq!(applied, if is_written { 5 } else { 1 });
        // The log is applied again from there. The event log already contains these events.
        commands[applied..].iter().for_each(|command| drop(member.apply(command)));
        assert_eq!(visible_state(&member), before);
    }
}

#[test]
fn a_complete_persist_point_includes_the_one_in_progress() {
    let mut member = TestMember::new();
    member.apply(&submit(id(1), 10, None));
    let point = member.replica.begin_persist().unwrap();
    assert!(member.replica.begin_persist().is_none(), "only one is written at a time");
    member.apply(&cancel(id(1)));
    member.replica.persist().unwrap();
    assert_eq!((member.replica.persisting(), member.replica.persisted()), (None, 2));
    // The other thread is late. It must not replace the newer state.
    point.write();
    drop(point);
    assert_eq!(member.crash().replica.meta().applied, 2);
}

#[test]
fn the_last_step_returns_the_error_of_a_failed_write() {
    let mut member = TestMember::new();
    member.apply(&submit(id(1), 10, None));
    let point = member.replica.begin_persist().unwrap();
    member.store.set_fault(Some(StoreFault::NoSpace));
    point.write();
    member.store.set_fault(None);
    assert_eq!(member.replica.finish_persist().unwrap_err().code(), "store/no-space");
    assert_eq!(member.replica.persisted(), 0);
}

#[test]
fn the_runs_of_other_namespaces_are_skipped_without_being_decoded() {
    let mut member = TestMember::new();
    let stored = member.add_finished_run(1, 10, None);
    member.replica.persist().unwrap();
    let recent = member.add_finished_run(2, 10, None);
    let list = |member: &TestMember, wanted: &str| {
        let mut runs = Vec::new();
        let mut visit = |record: RunRecord| {
            runs.push(record.summary.id);
            ControlFlow::Continue(())
        };
        let index = member.replica.index();
        index.visit_namespaces(&|namespace| namespace == wanted, None, &mut visit).map(|()| runs)
    };
    assert_eq!(list(&member, "team").unwrap(), [recent, stored]);
    assert_eq!(list(&member, "tea").unwrap(), []);

    // Only the record's own namespace notices that its end is missing.
    let mut record = member.store.get(&keys::run(stored)).unwrap().unwrap();
    record.pop();
    let mut batch = Batch::default();
    batch.put(keys::run(stored), record);
    member.store.write(batch).unwrap();
    assert!(list(&member, "team").is_err());
    assert_eq!(list(&member, "other").unwrap(), []);
}
