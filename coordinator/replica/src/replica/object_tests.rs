//! Tests for stored objects and names of runs: repeated commands, restarts and snapshots.

use std::ops::ControlFlow;
use std::sync::Arc;

use serde_json::json;
use tenon_engine::command::CancelMode;
use tenon_engine::{RunId, Time};
use tenon_store::{Batch, Store};

use super::forget_tests::{AFTER_REPETITIONS, TestMember, id, submit};
use super::snapshot::SnapshotFetch;
use super::{ChangedSubject, ObjectKey, Reply, seal_content};
use crate::command::{
    Cancel, ChangeMetadata, ChangeObject, Command, MetadataChange, ObjectChange, Submit,
};
use crate::seal::SealKey;

fn task(name: &str) -> ObjectKey {
    ObjectKey::new("Task", "team", name)
}

fn put(key: &ObjectKey, expected: u64, uid: &str, content: &str) -> Command {
    let change = ObjectChange::Put { uid: uid.to_owned(), sealed: false };
    let (time, key, content) = (Time(10), key.clone(), content.as_bytes().to_vec());
    ChangeObject { time, key, expected, change, content }.into()
}

fn change(key: ObjectKey, expected: u64, change: ObjectChange) -> Command {
    ChangeObject { time: Time(20), key, expected, change, content: Vec::new() }.into()
}

fn names(member: &TestMember, kind: &str, namespace: Option<&str>) -> Vec<String> {
    let mut names = Vec::new();
    let mut visit = |key: ObjectKey, _| {
        names.push(format!("{}/{}", key.namespace, key.name));
        ControlFlow::Continue(())
    };
    member.replica.objects().visit(kind, namespace, &mut visit).unwrap();
    names
}

fn uid(member: &TestMember, key: &ObjectKey) -> Option<String> {
    member.replica.objects().get(key).unwrap().map(|record| record.uid)
}

#[test]
fn objects_change_only_from_the_expected_version() {
    let mut member = TestMember::new();
    let key = task("build");
    let make = put(&key, 0, "u1", "{\"a\":1}");
    let Reply::Done { index: made } = member.apply(&make) else { panic!("it was not made") };
    let is_at = |version| Reply::ObjectChanged { key: key.clone(), version };
    assert_eq!(member.apply(&make), is_at(made));
    let mend = put(&key, made, "u2", "{\"a\":2}");
    let Reply::Done { index: mended } = member.apply(&mend) else { panic!("it was not changed") };
    assert_eq!(member.apply(&mend), is_at(mended));
    assert_eq!(member.apply(&put(&key, made, "u3", "{}")), is_at(mended));
    let record = member.replica.objects().get(&key).unwrap().unwrap();
    assert_eq!((&*record.uid, record.created, record.version), ("u1", Time(10), mended));
    assert_eq!(*record.open(key.clone(), None).unwrap().content, json!({"a": 2}));

    let remove = change(key.clone(), mended, ObjectChange::Remove);
    assert!(matches!(member.apply(&remove), Reply::Done { .. }));
    assert_eq!(member.apply(&remove), is_at(0));
    // Applying the first command again does not create the object again, not even after a restart.
    for _ in 0..2 {
        member.apply(&make);
        assert_eq!(uid(&member, &key), None);
        member.replica.persist().unwrap();
        member = member.crash();
    }
    // A new command can create another object with the same name.
    member.apply(&put(&key, 0, "u4", "{}"));
    assert_eq!(uid(&member, &key).as_deref(), Some("u4"));
    let late = ChangeObject {
        time: Time(AFTER_REPETITIONS),
        key: task("none"),
        expected: 0,
        change: ObjectChange::Remove,
        content: Vec::new(),
    };
    member.apply(&late.into());
    assert!(member.replica.meta().removed_objects.is_empty());
}

#[test]
fn objects_are_sorted_and_removed_with_their_namespace() {
    let mut member = TestMember::new();
    let keys = [
        ("Task", "team", "b"),
        ("Task", "team-2", "a"),
        ("Task", "team", "a"),
        ("Task", "", "a"),
        ("Tas", "team", "x"),
        ("Secret", "team", "a"),
    ];
    for (at, (kind, namespace, name)) in keys.into_iter().enumerate() {
        member.apply(&put(&ObjectKey::new(kind, namespace, name), 0, name, "{}"));
        // Keep some objects in the store and the others in memory.
        if at == 2 {
            member.replica.persist().unwrap();
        }
    }
    assert_eq!(names(&member, "Task", None), ["/a", "team/a", "team/b", "team-2/a"]);
    assert_eq!(names(&member, "Task", Some("team")), ["team/a", "team/b"]);
    assert_eq!(names(&member, "Task", Some("")), ["/a"]);
    let clear = change(ObjectKey::new("", "team", ""), 0, ObjectChange::Clear);
    for _ in 0..2 {
        member.apply(&clear);
        assert_eq!(names(&member, "Task", None), ["/a", "team-2/a"]);
        assert_eq!(names(&member, "Secret", None), [""; 0]);
        member.replica.persist().unwrap();
        member = member.crash();
    }
}

#[test]
fn snapshots_contain_objects_but_no_readable_secrets() {
    let seal = SealKey::new([7; 32]);
    let (mut member, mut other) = (TestMember::new(), TestMember::new());
    let key = ObjectKey::new("Secret", "team", "token");
    let content = seal_content(&key, b"{\"value\":\"swordfish\"}", &seal).unwrap();
    let sealed = ObjectChange::Put { uid: "u".to_owned(), sealed: true };
    let (time, expected) = (Time(1), 0);
    let make = ChangeObject { time, key: key.clone(), expected, change: sealed, content };
    member.apply(&make.into());
    member.apply(&submit(id(1), 10, None));
    let disk = tenon_journal::disk::real();
    let dir = tempfile::tempdir().unwrap();
    let made = member.replica.make_snapshot(&*disk, dir.path()).unwrap();

    other.apply(&put(&task("old"), 0, "old", "{}"));
    let dump = disk.read(&dir.path().join(format!("{}.dump", made.id))).unwrap();
    assert!(!dump.windows(9).any(|window| window == b"swordfish"));
    let incoming = dir.path().join("incoming");
    let mut fetch =
        SnapshotFetch::begin(disk, &incoming, made.clone(), &mut other.replica).unwrap();
    let chunk = tenon_proto::raft::v1::Chunk { data: dump.into(), ..Default::default() };
    fetch.take(&mut other.replica, &chunk).unwrap();
    assert!(fetch.is_sound().unwrap());
    other.replica.install(&fetch).unwrap();

    assert_eq!(names(&other, "Task", None), [""; 0]);
    let record = other.replica.objects().get(&key).unwrap().unwrap();
    let opened = record.clone().open(key.clone(), Some(&seal)).unwrap();
    assert_eq!(*opened.content, json!({"value": "swordfish"}));
    // The content cannot be decrypted with another name or without the key.
    assert!(record.clone().open(ObjectKey::new("Secret", "mine", "token"), Some(&seal)).is_err());
    assert!(record.open(key, None).is_err());
    let hello = ObjectKey::new("TaskRun", "team", "hello");
    assert_eq!(other.replica.names().of(&hello).unwrap(), [id(1)]);
    assert_eq!(other.replica.changes().since(0), None);
    assert_eq!(other.replica.changes().since(made.index), Some(vec![]));
}

#[test]
fn runs_are_found_by_name_until_they_are_removed() {
    let mut member = TestMember::new();
    let hello = ObjectKey::new("TaskRun", "team", "hello");
    let of = |member: &TestMember| member.replica.names().of(&hello).unwrap();
    let only = |run: RunId| {
        let Command::Submit(submit) = submit(run, 10, None) else { panic!("no submission") };
        Command::from(Submit { only: true, ..submit })
    };
    let run = member.add_finished_run(1, 10, None);
    assert_eq!(member.apply(&only(id(2))), Reply::RunExists { key: hello.clone(), run });
    // Several runs may have the same name unless `only` is set.
    let second = member.add_finished_run(3, 10, None);
    assert_eq!(of(&member), [second, run]);
    member.replica.persist().unwrap();
    member.forget(20, &[second, run], 0);
    assert_eq!(of(&member), []);
    let third = Reply::Submitted { run: id(4), existing: false };
    assert_eq!(member.apply(&only(id(4))), third);
    assert_eq!(member.apply(&only(id(4))), Reply::Submitted { run: id(4), existing: true });
    member.replica.persist().unwrap();

    // Simulate a state that was written by a release without the index of names.
    let mut batch = Batch::new();
    let mut meta = member.replica.meta().clone();
    meta.named = false;
    batch.put("meta", serde_json::to_vec(&meta).unwrap());
    let names = tenon_store::prefix(b"name/");
    member
        .store
        .scan(names, false, &mut |key, _| {
            batch.delete(key);
            ControlFlow::Continue(())
        })
        .unwrap();
    assert_eq!(batch.len(), 2);
    member.store.write(batch).unwrap();
    member = member.crash();
    assert_eq!(of(&member), [id(4)]);
}

#[test]
fn unwanted_runs_are_removed_when_they_end() {
    let mut member = TestMember::new();
    let run = id(1);
    member.apply(&submit(run, 10, None));
    let before = member.replica.changes().version();
    let (time, message, mode) = (Time(20), String::new(), CancelMode::Cancelled);
    member.apply(
        &Cancel {
            time,
            run,
            mode,
            canceller: Default::default(),
            message,
            now: false,
            forget: true,
        }
        .into(),
    );
    // The run ends immediately, because no agent has started it.
    assert_eq!(member.replica.index().get(run).unwrap(), None);
    let key = Arc::new(ObjectKey::new("TaskRun", "team", "hello"));
    let changes = member.replica.changes();
    let now = changes.version();
    assert_eq!(changes.since(before), Some(vec![(now, ChangedSubject::Removed { run, key })]));
    assert!(now > before && *changes.watch().borrow() == now);
    member.replica.persist().unwrap();
    assert_eq!(member.crash().find_removable_runs(0).runs, 0);
}

#[test]
fn the_metadata_of_a_finished_run_can_change() {
    let mut member = TestMember::new();
    let run = member.add_finished_run(1, 10, None);
    member.replica.persist().unwrap();
    let change = |run: RunId, label: &str, value: Option<&str>| {
        let labels = [(label.to_owned(), value.map(str::to_owned))].into();
        let (kind, name) = ("TaskRun".to_owned(), "hello".to_owned());
        let change = MetadataChange { labels, ..MetadataChange::default() };
        Command::from(ChangeMetadata { time: Time(20), run, kind, name, change })
    };
    assert_eq!(member.apply(&change(id(9), "a", None)), Reply::NoSuchRun(id(9)));
    for (label, value) in [("team", Some("web")), ("tier", Some("one")), ("tier", None)] {
        assert!(matches!(member.apply(&change(run, label, value)), Reply::Done { .. }));
    }
    for _ in 0..2 {
        let record = member.replica.index().get(run).unwrap().unwrap();
        assert_eq!(record.labels.get("team").map(String::as_str), Some("web"));
        assert!(!record.labels.contains_key("tier"));
        assert_eq!(member.replica.objects().metadata_changes(run).unwrap().len(), 1);
        member.replica.persist().unwrap();
        member = member.crash();
    }
    member.forget(30, &[run], 0);
    assert!(member.replica.objects().metadata_changes(run).unwrap().is_empty());
}
