//! Tests for removing runs from the history.

use std::sync::Arc;

use tempfile::TempDir;
use tenon_engine::command::CancelMode;
use tenon_engine::run_context::RunContext;
use tenon_engine::{Rules, RunId, Submission, Time, VerifiedOrigin};
use tenon_intake::{self as intake, RequestOrigin, RunSeed};
use tenon_store::{Batch, MemoryStore, Store};
use tenon_tekton::load::Source;
use ulid::Ulid;

use super::record::keys;
use super::{ApplyEffects, Replica, Reply};
use crate::command::{Cancel, Command, Forget, IdempotencyKey, Submit};
use crate::entry::{RequestId, encode_proposal, join};
use crate::event_log::EventLog;
use crate::recorder::Recorder;
use crate::retention::{Policy, RemovableRuns, find_removable_runs};

const TASK_RUN: &str = "{apiVersion: tekton.dev/v1, kind: TaskRun, metadata: {name: hello}, \
                        spec: {taskSpec: {steps: [{name: say, image: busybox, script: echo}]}}}";
/// A time after which no command can be applied a second time.
pub(super) const AFTER_REPETITIONS: i64 = 3_600_000;

pub(super) struct TestMember {
    pub replica: Replica,
    pub store: Arc<MemoryStore>,
    pub dir: TempDir,
    segment_bytes: u64,
}

impl TestMember {
    /// Creates a member whose event log starts a new file after a few records.
    pub fn new() -> TestMember {
        TestMember::with_segment_size(1 << 10)
    }

    pub fn with_segment_size(segment_bytes: u64) -> TestMember {
        let (dir, store) = (TempDir::new().unwrap(), Arc::new(MemoryStore::new()));
        TestMember { replica: open(&dir, &store, segment_bytes), store, dir, segment_bytes }
    }

    /// Simulates a crash: the replicated state returns to the last persist point, but the event log
    /// is kept.
    pub fn crash(self) -> TestMember {
        let TestMember { mut replica, store, dir, segment_bytes } = self;
        replica.recorder().log().unwrap().sync().unwrap();
        drop(replica);
        TestMember { replica: open(&dir, &store, segment_bytes), store, dir, segment_bytes }
    }

    pub fn apply(&mut self, command: &Command) -> Reply {
        let index = self.replica.meta().applied + 1;
        let id = RequestId { node: 1, number: index };
        let mut effects = ApplyEffects::default();
        let entry = join([encode_proposal(id, command).as_slice()]);
        self.replica.apply(index, 1, &entry, &mut effects).unwrap();
        self.replica.publish().unwrap();
        effects.replies.remove(0).1
    }

    /// Submits a run and cancels it. The run ends immediately, because no agent has started it.
    pub fn add_finished_run(&mut self, run: u64, time: i64, key: Option<&str>) -> RunId {
        let run = id(run);
        let reply = self.apply(&submit(run, time, key));
        assert_eq!(reply, Reply::Submitted { run, existing: false });
        self.cancel(run, time)
    }

    /// Like [`TestMember::add_finished_run`], for a run with an origin and the value of a label.
    pub fn add_run_from(&mut self, run: u64, origin: &VerifiedOrigin, label: [&str; 2]) -> RunId {
        let mut submission = Box::new(submission(id(run)));
        submission.origin = Some(Box::new(origin.clone()));
        submission.run.metadata_mut().labels.insert(label[0].to_owned(), label[1].to_owned());
        let submit = Submit { time: Time(10), submission, sealed: vec![], key: None, only: false };
        self.apply(&submit.into());
        self.cancel(id(run), 10)
    }

    fn cancel(&mut self, run: RunId, time: i64) -> RunId {
        let (time, message) = (Time(time), String::new());
        let mode = CancelMode::Cancelled;
        self.apply(
            &Cancel {
                time,
                run,
                mode,
                canceller: Default::default(),
                message,
                now: true,
                forget: false,
            }
            .into(),
        );
        assert!(!self.replica.engine().contains(run));
        run
    }

    pub fn forget(&mut self, time: i64, runs: &[RunId], keep_from: u64) -> Reply {
        self.apply(&Forget { time: Time(time), runs: runs.to_vec(), keep_from }.into())
    }

    pub fn find_removable_runs(&mut self, runs: usize) -> RemovableRuns {
        let next = self.replica.recorder().next();
        let policy = Policy { runs, age_ms: None };
        find_removable_runs(self.replica.index(), policy, 0, Time(0), next).unwrap()
    }
}

fn open(dir: &TempDir, store: &Arc<MemoryStore>, segment_bytes: u64) -> Replica {
    let disk = tenon_journal::disk::real();
    let log = |next| EventLog::open_with(disk, dir.path(), next, segment_bytes).map(Recorder::Log);
    Replica::open(store.clone(), log).unwrap()
}

pub(crate) fn id(number: u64) -> RunId {
    RunId(Ulid::from_parts(number, 0))
}

pub(crate) fn submission(run: RunId) -> Submission {
    let request = intake::RunRequest {
        inherited_directories: Vec::new(),
        repository: None,
        sources: vec![Source { name: "a".to_owned(), text: TASK_RUN.into() }],
        pipeline: None,
        task: None,
        run: None,
        params: Vec::new(),
        workspaces: Vec::new(),
        namespace: "team".to_owned(),
        timeout: None,
        parallel: None,
        cache: None,
        records_hosts: false,
        for_cluster: None,
        traceparent: None,
        tracestate: None,
        flags: Default::default(),
        front: RequestOrigin::Api,
    };
    let mut chance = RunSeed { now: Time(1), random: &mut || 7 };
    let prepared = intake::prepare(&request, &mut chance, &mut |_| {}).unwrap().remove(0);
    let context = Some(Box::new(RunContext::with_rules(Rules::Current)));
    Submission { run_id: run, context, ..prepared.submission }
}

pub(super) fn submit(run: RunId, time: i64, key: Option<&str>) -> Command {
    let key = key.map(|key| IdempotencyKey { key: key.to_owned(), request: "r".to_owned() });
    let submission = Box::new(submission(run));
    Submit { time: Time(time), submission, sealed: Vec::new(), key, only: false }.into()
}

#[test]
fn removed_runs_do_not_start_again() {
    let mut member = TestMember::new();
    let run = member.add_finished_run(1, 10, Some("k"));
    member.replica.persist().unwrap();
    assert_eq!(member.forget(20, &[run, id(9)], 0), Reply::NoSuchRun(id(9)));
    assert_eq!(member.forget(20, &[run], 0), Reply::NoSuchRun(run));
    for persisted in [false, true] {
        assert_eq!(member.replica.index().get(run).unwrap(), None);
        assert_eq!(member.find_removable_runs(0).runs, 0);
        // The same proposal can be applied twice, and the client can repeat its request.
        for again in [run, id(2)] {
            let reply = member.apply(&submit(again, 10, Some("k")));
            assert_eq!(reply, Reply::Submitted { run, existing: true }, "{persisted}");
        }
        member.replica.persist().unwrap();
        member = member.crash();
    }
    // After this time, the submission cannot be applied again, so the key can be used for a new
    // run.
    assert_eq!(
        member.forget(AFTER_REPETITIONS, &[], 0),
        Reply::Done { index: member.replica.meta().applied }
    );
    assert!(member.replica.meta().forgotten.is_empty());
    member.replica.persist().unwrap();
    assert_eq!(member.store.get(&keys::idempotency("team", "k")).unwrap(), None);
    let again = member.add_finished_run(3, AFTER_REPETITIONS, Some("k"));
    // The key of an old run is released immediately.
    member.forget(3 * AFTER_REPETITIONS, &[again], 0);
    member.add_finished_run(4, 3 * AFTER_REPETITIONS, Some("k"));
}

#[test]
fn tombstones_survive_a_restart_until_they_expire() {
    let mut member = TestMember::new();
    let earlier = member.add_finished_run(1, 10, Some("earlier"));
    member.forget(20, &[earlier], 0);
    let run = member.add_finished_run(2, 30, Some("k"));
    member.forget(40, &[run], 0);
    member.replica.persist().unwrap();
    let mut member = member.crash();
    for (run, key) in [(earlier, "earlier"), (run, "k")] {
        for again in [run, id(3)] {
            let reply = member.apply(&submit(again, 50, Some(key)));
            assert_eq!(reply, Reply::Submitted { run, existing: true }, "{key}");
        }
    }
    member.forget(AFTER_REPETITIONS, &[], 0);
    member.replica.persist().unwrap();
    for key in [keys::tombstone(run), keys::idempotency("team", "k")] {
        assert_eq!(member.store.get(&key).unwrap(), None);
    }
}

#[test]
fn keys_of_missing_runs_can_be_used_again() {
    let mut member = TestMember::new();
    let mut batch = Batch::default();
    let record = format!("{{\"run\":\"{}\",\"request\":\"other\"}}", id(1));
    batch.put(keys::idempotency("team", "k"), record.into_bytes());
    member.store.write(batch).unwrap();
    member.add_finished_run(2, 10, Some("k"));
}

#[test]
fn the_event_log_starts_with_the_oldest_run() {
    let mut member = TestMember::new();
    let runs: Vec<RunId> = (1..9).map(|number| member.add_finished_run(number, 10, None)).collect();
    member.apply(&submit(id(20), 10, None));
    assert_eq!(member.forget(10, &[id(20)], 0), Reply::Active(id(20)));
    let found = member.find_removable_runs(2);
    assert_eq!((found.runs, found.past.len(), found.needed_from), (9, 6, 1));
    // This limit has no effect before a run was removed.
    member.forget(10, &[], u64::MAX);
    assert_eq!(member.replica.meta().first_record, 0);

    member.forget(10, &found.past, 0);
    let kept = member.replica.index().get(runs[6]).unwrap().unwrap();
    let found = member.find_removable_runs(2);
    assert_eq!((found.past, found.needed_from), (vec![], kept.submission));
    member.forget(10, &[], found.needed_from);
    let log = member.replica.recorder().log().unwrap().reader();
    assert_eq!(log.first_index(), kept.submission);
    assert_eq!(log.journal().first_index(), 1);
    // After a crash, all records may be needed again.
    assert_eq!(member.replica.needed_from(), 0);
    member.replica.persist().unwrap();
    assert_eq!(member.replica.needed_from(), kept.submission);
    log.journal().delete_prefix(kept.submission).unwrap();
    assert!(log.journal().first_index() > 1);
    drop(log);
    member = member.crash();
    assert_eq!(member.replica.recorder().log().unwrap().first_index(), kept.submission);
    assert_eq!(member.find_removable_runs(2).runs, 3);
    member.add_finished_run(30, 20, None);
}

#[test]
fn a_removed_run_only_counts_as_deleted_when_a_crash_cannot_bring_it_back() {
    let mut member = TestMember::new();
    let run = member.add_finished_run(1, 10, None);
    let is_deleted = |member: &TestMember| member.replica.index().is_deleted(run).unwrap();
    assert!(!is_deleted(&member));
    member.replica.persist().unwrap();
    member.forget(10, &[run], 0);
    assert!(!is_deleted(&member) && member.replica.index().has_unpersisted_removals());
    member.replica.persist().unwrap();
    assert!(is_deleted(&member) && !member.replica.index().has_unpersisted_removals());
}

#[test]
fn commands_can_be_applied_again_during_a_snapshot() {
    let mut member = TestMember::new();
    member.replica.persist().unwrap();
    member.add_finished_run(1, 10, None);
    let last = member.replica.recorder().next() - 1;
    // The coordinator crashes while it receives a snapshot whose events start much later.
    let log = member.replica.recorder().log().unwrap();
    log.receive(last + 10, &[b"later".as_slice().into()]).unwrap();
    let mut member = member.crash();
    member.add_finished_run(1, 10, None);
    assert_eq!(member.replica.recorder().next(), last + 1);
    // The other coordinators have deleted all earlier records.
    let log = member.replica.recorder().log().unwrap();
    log.reach(last + 50).unwrap();
    log.installed(last + 50);
    member.add_finished_run(2, 10, None);
    let submission = member.replica.index().get(id(2)).unwrap().unwrap().submission;
    assert_eq!(submission, last + 50);
}

#[test]
fn the_size_of_a_run_includes_the_text_of_its_events() {
    let mut member = TestMember::new();
    let (run, time, message) = (id(1), Time(10), "word ".repeat(2000));
    member.apply(&submit(run, 10, None));
    let mode = CancelMode::Cancelled;
    member.apply(
        &Cancel {
            time,
            run,
            mode,
            canceller: Default::default(),
            message,
            now: true,
            forget: false,
        }
        .into(),
    );
    let bytes = member.replica.index().get(run).unwrap().unwrap().bytes;
    assert!(bytes > 10_000, "{bytes}");
}

#[test]
fn an_annotation_cannot_give_a_run_a_branch_of_any_length() {
    let mut submission = submission(id(1));
    let annotations = &mut submission.run.metadata_mut().annotations;
    annotations.insert("pipelinesascode.tekton.dev/branch".to_owned(), "€".repeat(10_000));
    assert_eq!(crate::history::branch_of(&submission), Some("€".repeat(341)));
}
