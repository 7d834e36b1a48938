//! Tests of concurrency groups and priorities.

use serde_json::json;

use super::origins;
use super::sim::{pipeline, pipeline_run, task, task_run};
use tenon_engine::command::{CancelMode, RunObject};
use tenon_engine::event::{Event, Kind, Status};
use tenon_engine::explain::RunState;
use tenon_engine::report::{Outcome, Report};
use tenon_engine::{Command, Engine, RunId, Submission, Time, VerifiedOrigin, Work};

/// An engine with a clock and all of its events.
struct GroupTest {
    engine: Engine,
    now: Time,
    events: Vec<Event>,
}

fn id(number: u128) -> RunId {
    RunId(ulid::Ulid(number))
}

impl GroupTest {
    fn new() -> GroupTest {
        GroupTest { engine: Engine::new(), now: Time(1_700_000_000_000), events: Vec::new() }
    }

    fn apply(&mut self, command: Command) {
        self.events.extend(self.engine.apply(command));
        // An engine that imports the runs must have the same groups.
        let mut moved = Engine::starting_at(self.engine.next_seq());
        for run in self.engine.runs() {
            moved.import(&self.engine.export(run).expect("a run")).expect("its state");
        }
        assert!(moved == self.engine, "a moved engine is the same");
    }

    /// Submits the run `run-NUMBER` with these annotations.
    fn submit(&mut self, number: u128, annotations: &[(&str, &str)]) {
        self.submit_as(
            number,
            annotations,
            pipeline_run(json!({"pipelineSpec": {
                "tasks": [task("t", &[], json!({}))],
            }})),
        );
    }

    fn submit_as(&mut self, number: u128, annotations: &[(&str, &str)], mut it: Submission) {
        it.run_id = id(number);
        let metadata = match &mut it.run {
            RunObject::PipelineRun(run) => &mut run.metadata,
            RunObject::TaskRun(run) => &mut run.metadata,
        };
        metadata.name = format!("run-{number}");
        for (key, value) in annotations {
            metadata.annotations.insert(format!("tenon.dev/{key}"), (*value).to_owned());
        }
        self.now = self.now.plus_millis(1000);
        self.apply(Command::Submit { time: self.now, submission: Box::new(it) });
    }

    /// Ends a run by rejecting all of its waiting attempts.
    fn end(&mut self, number: u128) {
        for work in self.engine.pending_work_of(id(number)) {
            let Work::Place { attempt, .. } = work else { continue };
            let (time, agent) = (self.now, "a".to_owned());
            self.apply(Command::Place {
                time,
                attempt: attempt.clone(),
                agent,
                labels: [].into(),
                claim_wait_ms: None,
            });
            let reason = "TaskRunValidationFailed".to_owned();
            let outcome = Outcome::Refused { reason, message: String::new() };
            let report = Report::ended(time, outcome);
            self.apply(Command::Report { time, attempt, report });
        }
        assert!(self.engine.outcome(id(number)).is_some(), "run {number} has ended");
    }

    /// Returns the runs that have started and not ended.
    fn running(&self) -> Vec<u128> {
        let runs = self.engine.runs().filter(|run| self.engine.outcome(*run).is_none());
        let running =
            runs.filter(|run| self.engine.explain(*run).expect("a run").state != RunState::Pending);
        running.map(|run| run.0.0).collect()
    }

    fn message(&self, number: u128) -> String {
        self.engine.explain(id(number)).expect("a run").message
    }
}

const DEPLOY: (&str, &str) = ("concurrency-key", "deploy");

#[test]
fn runs_of_a_group_run_one_after_the_other() {
    let mut story = GroupTest::new();
    for number in 1..=4 {
        story.submit(number, &[DEPLOY]);
    }
    story.submit(5, &[]);
    story.submit(6, &[("concurrency-key", "other")]);
    assert_eq!(story.running(), [1, 5, 6]);
    let queued: Vec<&Event> = story.events.iter().filter(|e| e.kind == Kind::RunQueued).collect();
    assert_eq!(queued.len(), 3);
    assert_eq!(queued[0].reason.as_deref(), Some("ConcurrencyLimit"));
    assert_eq!(
        story.message(4),
        "concurrency group \"deploy\" is full: 1 active run (run-1); 2 runs are ahead in the queue"
    );
    // Cancelling a waiting run does not affect the others.
    let (time, message) = (story.now, String::new());
    story.apply(Command::Cancel {
        time,
        run: id(2),
        mode: CancelMode::Cancelled,
        canceller: Default::default(),
        message,
    });
    assert_eq!(story.running(), [1, 5, 6]);
    story.end(1);
    assert_eq!(story.running(), [3, 5, 6]);
    assert_eq!(story.message(4), "concurrency group \"deploy\" is full: 1 active run (run-3)");
    story.end(3);
    assert_eq!(story.running(), [4, 5, 6]);
    let told: Vec<Kind> = story
        .events
        .iter()
        .filter(|event| event.run_id == Some(id(4)))
        .map(|event| event.kind)
        .collect();
    assert_eq!(told[..2], [Kind::RunQueued, Kind::RunStart]);
}

#[test]
fn a_group_respects_its_limit_and_priorities() {
    let mut story = GroupTest::new();
    let two = ("concurrency-limit", "2");
    story.submit(1, &[DEPLOY, two]);
    story.submit(2, &[DEPLOY, two]);
    story.submit(3, &[DEPLOY, two, ("priority", "10")]);
    story.submit(4, &[DEPLOY, two, ("priority", "90")]);
    assert_eq!(story.running(), [1, 2]);
    story.end(2);
    assert_eq!(story.running(), [1, 4], "who has more priority has a head start");
    story.end(1);
    assert_eq!(story.running(), [3, 4]);
    let works = story.engine.pending_work_of(id(4));
    let [Work::Place { requirements, .. }] = &works[..] else { panic!("{works:?}") };
    assert_eq!(requirements.priority, 90);
}

#[test]
fn a_fork_can_only_lower_its_priority() {
    let priority = |origin, requested| {
        let run = pipeline(json!({"tasks": [task("t", &[], json!({}))]}));
        let mut story = GroupTest::new();
        story.submit_as(1, &[("priority", requested)], origins::with(origin, run));
        let works = story.engine.pending_work_of(id(1));
        let [Work::Place { requirements, .. }] = &works[..] else { panic!("{works:?}") };
        requirements.priority
    };
    assert_eq!(priority(origins::fork(7), "100"), 50);
    assert_eq!(priority(origins::fork(7), "10"), 10);
    assert_eq!(priority(origins::pull_request(7), "100"), 100);
}

#[test]
fn a_run_can_replace_the_others_of_its_group() {
    let mut story = GroupTest::new();
    let cancel = ("concurrency-policy", "cancel-running");
    story.submit(1, &[DEPLOY]);
    story.submit(2, &[DEPLOY]);
    // Run 1 is not on an agent yet, so it ends immediately.
    story.submit(3, &[DEPLOY, cancel]);
    assert_eq!(story.running(), [3]);
    let ended = |number| story.engine.outcome(id(number)).map(|outcome| outcome.status);
    assert_eq!([ended(1), ended(2)], [Some(Status::Cancelled), Some(Status::Cancelled)]);

    // Run 3 is on an agent, which must stop it first.
    let works = story.engine.pending_work_of(id(3));
    let [Work::Place { attempt, .. }] = &works[..] else { panic!("{works:?}") };
    let (time, attempt, agent) = (story.now, attempt.clone(), "a".to_owned());
    story.apply(Command::Place {
        time,
        attempt: attempt.clone(),
        agent,
        labels: [].into(),
        claim_wait_ms: None,
    });
    story.submit(4, &[DEPLOY, cancel]);
    assert_eq!(story.running(), [3]);
    assert!(matches!(story.engine.pending_work_of(id(3))[..], [Work::Stop { .. }]));
    let report = Report::ended(time, Outcome::Stopped);
    story.apply(Command::Report { time, attempt, report });
    assert_eq!(story.running(), [4]);
}

#[test]
fn a_replaced_run_names_its_successor() {
    let mut story = GroupTest::new();
    let first = pipeline_run(json!({"pipelineSpec": {"tasks": [task("t", &[], json!({}))]}}));
    story.submit_as(1, &[DEPLOY], first);
    story.submit(2, &[DEPLOY, ("concurrency-policy", "cancel-running")]);
    let end = story.events.iter().find(|event| event.kind == Kind::RunEnd).expect("an end");
    let message = "replaced by run run-2 of the same concurrency group \"deploy\"";
    let expected = json!({"cause": "concurrency-group", "message": message, "replacedBy": id(2)});
    assert_eq!(json!(end.cancellation), expected);
}

#[test]
fn finally_tasks_of_a_replaced_run_end_before_the_next_run_starts() {
    let cancel = ("concurrency-policy", "cancel-running");
    for limit in ["1", "2"] {
        let limit = ("concurrency-limit", limit);
        let mut story = GroupTest::new();
        let with_finally = || {
            pipeline_run(json!({"pipelineSpec": {
                "tasks": [task("t", &[], json!({}))],
                "finally": [task("f", &[], json!({}))],
            }}))
        };
        let others: &[u128] = if limit.1 == "1" { &[] } else { &[2] };
        story.submit_as(1, &[DEPLOY, limit], with_finally());
        others.iter().for_each(|other| story.submit(*other, &[DEPLOY, limit]));
        let begun = [&[1], others].concat();
        let works = story.engine.pending_work_of(id(1));
        let [Work::Place { attempt, .. }] = &works[..] else { panic!("{works:?}") };
        let (time, attempt, agent) = (story.now, attempt.clone(), "a".to_owned());
        story.apply(Command::Place {
            time,
            attempt: attempt.clone(),
            agent,
            labels: [].into(),
            claim_wait_ms: None,
        });

        story.submit_as(3, &[DEPLOY, limit, cancel], with_finally());
        assert_eq!(story.running(), begun);
        let report = Report::ended(time, Outcome::Stopped);
        story.apply(Command::Report { time, attempt, report });
        let works = story.engine.pending_work_of(id(1));
        let [Work::Place { attempt, .. }] = &works[..] else { panic!("{works:?}") };
        assert!(attempt.task_run.ends_with("-f"), "{attempt}");
        assert_eq!(story.running(), begun, "the group is full until the finally task has ended");

        // The new run only replaces the waiting run. The run that executes its `finally` task
        // continues.
        story.submit(4, &[DEPLOY, limit, cancel]);
        assert_eq!(story.running(), begun);
        assert_eq!(story.engine.pending_work_of(id(1)), works, "the finally task goes on");
        story.end(1);
        assert_eq!(story.running(), [others, &[4]].concat());
    }
}

#[test]
fn a_run_is_rejected_if_its_group_is_full() {
    let mut story = GroupTest::new();
    let reject = ("concurrency-policy", "reject");
    let single = || {
        let steps = json!([{"name": "s", "image": "busybox", "script": "echo"}]);
        task_run(json!({"taskSpec": {"steps": steps}}))
    };
    story.submit_as(1, &[DEPLOY, reject], single());
    story.submit_as(2, &[DEPLOY, reject], single());
    let outcome = story.engine.outcome(id(2)).expect("it has ended");
    assert!(outcome.rejected);
    assert_eq!(outcome.reason, "ConcurrencyLimit");
    assert_eq!(outcome.message, "concurrency group \"deploy\" is full: 1 active run (run-1)");
    story.end(1);
    story.submit(3, &[DEPLOY, reject]);
    assert_eq!(story.running(), [3]);
}

#[test]
fn a_pending_run_joins_its_group_when_it_is_released() {
    let mut story = GroupTest::new();
    let mut pending = pipeline_run(json!({
        "status": "PipelineRunPending",
        "pipelineSpec": {"tasks": [task("t", &[], json!({}))]},
    }));
    pending.can_be_released = true;
    story.submit_as(1, &[DEPLOY], pending);
    story.submit(2, &[DEPLOY]);
    assert_eq!(story.running(), [2]);
    for _ in 0..2 {
        story.apply(Command::Release { time: story.now, run: id(1) });
    }
    assert_eq!(story.running(), [2]);
    story.end(2);
    assert_eq!(story.running(), [1]);
    let told: Vec<&str> = story
        .events
        .iter()
        .filter(|event| event.run_id == Some(id(1)) && event.kind == Kind::RunQueued)
        .filter_map(|event| event.reason.as_deref())
        .collect();
    assert_eq!(told, ["PipelineRunPending", "ConcurrencyLimit"]);
}

#[test]
fn a_pending_run_with_remote_tasks_starts_when_its_group_has_room() {
    let mut story = GroupTest::new();
    let mut pending = pipeline_run(json!({
        "status": "PipelineRunPending",
        "pipelineSpec": {"tasks": [task("t", &[], json!({}))]},
    }));
    pending.can_be_released = true;
    let mut submission = Box::new(Submission { run_id: id(1), ..pending.clone() });
    pending.to_resolve = true;
    story.submit_as(1, &[DEPLOY], pending);
    story.submit(2, &[DEPLOY]);
    story.apply(Command::Release { time: story.now, run: id(1) });
    let (key, value) = DEPLOY;
    submission.run.metadata_mut().annotations.insert(format!("tenon.dev/{key}"), value.to_owned());
    story.apply(Command::Resolve { time: story.now, submission });
    assert_eq!(story.running(), [2]);
    story.end(2);
    assert_eq!(story.running(), [1]);
}

#[test]
fn invalid_annotations_are_rejected() {
    let mut story = GroupTest::new();
    story.submit(1, &[DEPLOY, ("concurrency-limit", "none")]);
    let outcome = story.engine.outcome(id(1)).expect("it has ended");
    assert!(outcome.rejected);
    assert_eq!(outcome.reason, "InvalidTenonAnnotation");
}

#[test]
fn a_run_only_replaces_the_runs_that_its_origin_allows() {
    let mut story = GroupTest::new();
    let replacing = [DEPLOY, ("concurrency-policy", "cancel-running")];
    let mut submit = |number, origin| {
        let run = pipeline_run(json!({"pipelineSpec": {"tasks": [task("t", &[], json!({}))]}}));
        story.submit_as(number, &replacing, origins::with(origin, run));
        story.running()
    };
    assert_eq!(submit(1, origins::main_branch()), [1]);
    assert_eq!(submit(2, origins::pull_request(7)), [1]);
    assert_eq!(submit(3, origins::manual()), [1]);
    assert_eq!(submit(4, origins::fork(8)), [1, 4], "a fork has its own group");
    assert_eq!(submit(5, origins::fork(8)), [1, 5]);
    assert_eq!(submit(6, origins::main_branch()), [5, 6]);
}

/// Returns a run of the main branch with this `spec.status`.
fn run_of_main(status: &str, is_outdated: bool) -> Submission {
    let tasks = [task("t", &[], json!({}))];
    let mut run = pipeline_run(json!({"status": status, "pipelineSpec": {"tasks": tasks}}));
    run.can_be_released = true;
    let namespace = "default".to_owned();
    origins::with(VerifiedOrigin { namespace, is_outdated, ..origins::main_branch() }, run)
}

#[test]
fn a_run_that_joins_its_group_late_does_not_replace_a_later_commit() {
    let mut story = GroupTest::new();
    let group = [DEPLOY, ("concurrency-policy", "cancel-running")];
    story.submit_as(1, &group, Submission { to_resolve: true, ..run_of_main("", false) });
    story.submit_as(2, &group, run_of_main("PipelineRunPending", false));
    story.submit_as(3, &group, run_of_main("", false));
    assert_eq!(story.engine.outcome(id(1)).unwrap().status, Status::Cancelled);
    story.apply(Command::Release { time: story.now, run: id(2) });
    assert_eq!(story.running(), [3]);
}

#[test]
fn an_outdated_run_does_not_get_a_current_one_rejected() {
    let mut story = GroupTest::new();
    let group = [DEPLOY, ("concurrency-policy", "reject")];
    for (number, is_outdated) in [(1, true), (2, false), (3, false)] {
        story.submit_as(number, &group, run_of_main("", is_outdated));
    }
    assert_eq!(story.engine.outcome(id(3)).unwrap().status, Status::Failed);
    story.end(1);
    assert_eq!(story.running(), [2]);
}

#[test]
fn a_rerun_counts_but_does_not_cancel_another_pipeline_of_a_later_commit() {
    let mut story = GroupTest::new();
    let rerun = serde_json::from_value(json!({"of": id(2)})).unwrap();
    story.submit_as(3, &[DEPLOY], Submission { rerun, ..run_of_main("", false) });
    let mut rerun = run_of_main("", false);
    rerun.rerun = serde_json::from_value(json!({"of": id(1)})).unwrap();
    let origin = rerun.origin.as_mut().unwrap();
    (origin.pipeline, origin.commit) = ("migrate".into(), "older".into());
    story.engine.mark_overtaken_rerun(&mut rerun);
    assert!(rerun.origin.as_ref().unwrap().is_representative());
    story.submit_as(4, &[DEPLOY, ("concurrency-policy", "cancel-running")], rerun);
    assert_eq!(story.running(), [3]);
    assert!(story.engine.outcome(id(3)).is_none());
}

#[test]
fn the_rerun_of_a_rerun_has_the_age_of_the_first_run() {
    let mut story = GroupTest::new();
    story.submit_as(2, &[DEPLOY], run_of_main("", false));
    let mut rerun = run_of_main("", false);
    rerun.origin.as_mut().unwrap().commit = "older".into();
    for (earlier, new) in [(1, 3), (3, 4), (4, 5)] {
        rerun = rerun.again(id(new), tenon_engine::Rerun::whole(id(earlier)));
    }
    story.engine.mark_overtaken_rerun(&mut rerun);
    assert!(rerun.origin.unwrap().is_overtaken);
}

#[test]
fn runs_of_a_main_branch_are_replaced_last() {
    let mut story = GroupTest::new();
    let group = [DEPLOY, ("concurrency-policy", "cancel-running"), ("concurrency-limit", "2")];
    story.submit_as(1, &group, run_of_main("", false));
    story.submit(2, &group);
    assert_eq!(story.running(), [1, 2]);
    story.submit_as(3, &group, run_of_main("", false));
    assert_eq!(story.running(), [1, 3]);
}
