//! Tests for writing, reading, finding and removing stored runs, and for interrupted ones.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use std::time::Duration;

use tenon_engine::event::{Event, Kind, Status};
use tenon_engine::test_summary::{TestFailure, TestSummary};
use tenon_engine::{RunId, Time};
use tenon_history::{
    Error, PrunePolicy, ReadResult, RunReader, RunStatus, Store, Summary, TaskCounts,
};

fn event(run: RunId, seq: u64, kind: &str) -> Event {
    let text = format!(
        r#"{{"kind":"{kind}","time":"2026-01-02T03:04:05.{seq:03}Z","seq":{seq},"runSeq":{seq},"runId":"{run}","namespace":"default"}}"#
    );
    serde_json::from_str(&text).unwrap()
}

fn id(number: u64) -> RunId {
    RunId(ulid(1_700_000_000_000 + number * 86_400_000, number))
}

fn ulid(millis: u64, random: u64) -> ulid::Ulid {
    ulid::Ulid::from_parts(millis, u128::from(random))
}

fn summary(number: u64, name: &str) -> Summary {
    Summary::new(id(number), "default", name, "PipelineRun", Time(0))
}

/// Returns the JSON lines of all events, and waits for the end of the run.
fn replay(mut reader: RunReader) -> Vec<String> {
    let mut lines = Vec::new();
    loop {
        match reader.next(Duration::from_secs(1)).unwrap() {
            ReadResult::Event(stored) => {
                lines.push(String::from_utf8(stored.header().to_vec()).unwrap());
            }
            ReadResult::Idle => {}
            ReadResult::End => return lines,
        }
    }
}

#[test]
fn live_output_and_replay_are_equal() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::new(dir.path());
    let mut writer = store.create(summary(1, "hello")).unwrap();
    let reader = store.reader(id(1)).unwrap();
    let follower = std::thread::spawn(move || replay(reader));
    for (seq, kind) in [(1, "run-start"), (2, "task-start"), (3, "task-end")] {
        writer.append([&event(id(1), seq, kind)]).unwrap();
        writer.sync().unwrap();
    }
    let mut end = event(id(1), 4, "run-end");
    end.status = Some(Status::Succeeded);
    writer.append([&end]).unwrap();
    let done = writer.finish("kind: PipelineRun\n", None).unwrap();
    assert_eq!((done.status, done.exit_code), (RunStatus::Succeeded, Some(0)));
    let live = follower.join().unwrap();
    assert_eq!(live.len(), 4);
    assert_eq!(live, replay(store.reader(id(1)).unwrap()));
    assert_eq!(store.objects(id(1)).unwrap().as_deref(), Some("kind: PipelineRun\n"));
}

#[test]
fn events_are_visible_only_after_sync() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::new(dir.path());
    let mut writer = store.create(summary(1, "hello")).unwrap();
    let mut reader = store.reader(id(1)).unwrap();
    writer.append([&event(id(1), 1, "run-start")]).unwrap();
    assert!(matches!(reader.next(Duration::ZERO).unwrap(), ReadResult::Idle));
    writer.sync().unwrap();
    assert!(matches!(reader.next(Duration::ZERO).unwrap(), ReadResult::Event(_)));
}

#[test]
fn interrupted_run_can_be_completed() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::new(dir.path());
    let mut writer = store.create(summary(1, "hello")).unwrap();
    writer.append([&event(id(1), 1, "run-start"), &event(id(1), 2, "task-start")]).unwrap();
    writer.sync().unwrap();
    assert_eq!(store.summary(id(1)).unwrap().status, RunStatus::Running);
    assert!(matches!(store.resume(id(1)), Err(Error::Busy(_))));
    drop(writer);
    assert_eq!(store.summary(id(1)).unwrap().status, RunStatus::Interrupted);
    let mut writer = store.resume(id(1)).unwrap();
    assert_eq!((writer.last_run_seq(), writer.summary().tasks.running), (2, 1));
    let mut end = event(id(1), 3, "run-end");
    end.status = Some(Status::InfraFailed);
    writer.append([&end]).unwrap();
    writer.finish("", None).unwrap();
    assert_eq!(store.summary(id(1)).unwrap().status, RunStatus::InfraFailed);
    assert_eq!(replay(store.reader(id(1)).unwrap()).len(), 3);
    let kinds = |store: &Store| {
        let mut reader = store.reader(id(1)).unwrap();
        let mut kinds = Vec::new();
        while let ReadResult::Event(stored) = reader.next(Duration::ZERO).unwrap() {
            kinds.push(stored.event().unwrap().kind);
        }
        kinds
    };
    assert_eq!(kinds(&store), [Kind::RunStart, Kind::TaskStart, Kind::RunEnd]);
}

#[test]
fn runs_can_be_found_by_id_name_and_latest() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::new(dir.path());
    assert!(matches!(store.find("latest"), Err(Error::Empty(_))));
    for (number, name) in [(1, "first"), (2, "second"), (3, "second")] {
        drop(store.create(summary(number, name)).unwrap());
    }
    let newest = id(3).to_string();
    for (what, want) in [
        ("latest", Some(3)),
        (newest.as_str(), Some(3)),
        (&newest.to_lowercase()[..9], Some(3)),
        ("first", Some(1)),
        ("default/second", Some(3)),
        ("third", None),
    ] {
        assert_eq!(store.find(what).ok().map(|run| run.id), want.map(id), "{what}");
    }
    assert!(matches!(store.find(&newest[..4]), Err(Error::Ambiguous { .. })));
}

#[test]
fn pruning_keeps_runs_in_progress_and_dry_run_keeps_all() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::new(dir.path());
    let live = store.create(summary(1, "live")).unwrap();
    for number in 2..=5 {
        drop(store.create(summary(number, "old")).unwrap());
    }
    let policy = PrunePolicy { keep: Some(2), before: None };
    let names = |pruned: Vec<tenon_history::PrunedRun>| -> Vec<RunId> {
        pruned.into_iter().map(|run| run.id).collect()
    };
    assert_eq!(names(store.prune(policy, true).unwrap()), [id(3), id(2)]);
    assert_eq!(store.ids().unwrap().len(), 5);
    assert_eq!(names(store.prune(policy, false).unwrap()), [id(3), id(2)]);
    assert_eq!(store.ids().unwrap(), [id(5), id(4), id(1)]);
    let before = Some(Time(id(5).0.timestamp_ms().cast_signed()));
    let policy = PrunePolicy { keep: None, before };
    assert_eq!(names(store.prune(policy, false).unwrap()), [id(4)]);
    drop(live);
}

#[test]
fn damaged_run_does_not_affect_others() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::new(dir.path());
    drop(store.create(summary(1, "good")).unwrap());
    drop(store.create(summary(2, "bad")).unwrap());
    std::fs::write(store.run_dir(id(2)).join("run.json"), "{").unwrap();
    let (runs, errors) = store.list().unwrap();
    assert_eq!((runs.len(), errors.len()), (1, 1));
    assert_eq!(errors[0].code(), "history/summary");
}

#[test]
fn cancelled_tasks_are_counted_separately() {
    let mut summary = summary(1, "halted");
    for status in [Status::Succeeded, Status::Failed, Status::Cancelled, Status::Cancelled] {
        let mut end = event(id(1), 1, "task-end");
        end.status = Some(status);
        summary.observe(&end);
    }
    let tasks = summary.tasks;
    assert_eq!((tasks.succeeded, tasks.failed, tasks.cancelled), (1, 3, 2));
    // This run was stored by a release without this field.
    let old = r#"{"succeeded":1,"failed":2,"skipped":0,"running":0}"#;
    assert_eq!(serde_json::from_str::<TaskCounts>(old).unwrap().cancelled, 0);
}

#[test]
fn only_attempts_on_agents_count_as_agent_time() {
    let measure = |has_origin: bool| {
        let mut summary = summary(1, "measured");
        let mut start = event(id(1), 1, "run-start");
        start.origin = has_origin.then(Box::default);
        summary.observe(&start);
        for (kind, agent, duration_ms) in [
            ("task-lost", Some("a1"), 1),
            ("task-retry", Some("a2"), 20),
            ("step-end", Some("a2"), 250),
            ("task-end", Some("a2"), 300),
            ("task-end", None, 4000),
        ] {
            let mut end = event(id(1), 2, kind);
            end.agent = agent.map(str::to_owned);
            end.duration_ms = Some(duration_ms);
            end.task_duration_ms = Some(50_000);
            summary.observe(&end);
        }
        summary.agent_ms
    };
    assert_eq!(measure(true), Some(321));
    assert_eq!(measure(false), None);
}

#[test]
fn a_summary_counts_all_failed_tests_but_lists_only_some() {
    let failure = |number: u32| TestFailure {
        name: number.to_string(),
        message: "x".repeat(500),
        ..TestFailure::default()
    };
    let failures = (0..50).map(failure).collect();
    let tests = Box::new(TestSummary { failed: 50, failures, ..TestSummary::default() });
    let mut summary = Summary { agent_ms: Some(0), ..summary(1, "ci") };
    for task in 0..100 {
        let (task, tests) = (Some(task.to_string()), Some(tests.clone()));
        summary.observe(&Event { task, tests, ..event(id(1), 1, "task-end") });
    }
    assert_eq!(summary.tests.values().map(|tests| tests.failed).sum::<u32>(), 5000);
    assert_eq!(summary.tests["0"].failures.len(), 50);
    let listed: usize = summary.tests.values().map(|tests| tests.failures.len()).sum();
    assert!((400..500).contains(&listed), "{listed}");
}
