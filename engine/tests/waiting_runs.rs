//! Tests of runs that cannot start yet, of wrong clocks, and of the descriptions for users.

use serde_json::json;
use tenon_tekton::Object;
use tenon_tekton::v1::Pipeline;

use super::events::check_order;
use super::sim::*;
use tenon_engine::command::{CancelMode, RunObject};
use tenon_engine::event::{Kind, Status};
use tenon_engine::explain::{RunState, TaskState};
use tenon_engine::report::{Outcome, Report};
use tenon_engine::resolved::ResolvedReference;
use tenon_engine::{Command, Engine, StateError, Submission, Time, Work};

fn pending(mut submission: Submission) -> Submission {
    submission.can_be_released = true;
    match &mut submission.run {
        RunObject::PipelineRun(run) => run.spec.status = "PipelineRunPending".to_owned(),
        RunObject::TaskRun(run) => run.spec.status = "TaskRunPending".to_owned(),
    }
    submission
}

fn one_task() -> Submission {
    pipeline(json!({"tasks": [task("t", &[], json!({"timeout": "10s"}))]}))
}

#[test]
fn a_pending_run_waits_until_it_is_released() {
    let mut sim = Sim::new(pending(one_task()));
    assert_eq!(sim.told(), ["run-queued"]);
    assert_eq!(sim.events[0].reason.as_deref(), Some("PipelineRunPending"));
    assert_eq!(sim.events[0].pipeline_run.as_deref(), Some("pr"));
    let (status, reason, message) = sim.condition();
    assert_eq!((status.as_str(), reason.as_str()), ("Unknown", "PipelineRunPending"));
    assert_eq!(message, "PipelineRun \"pr\" is pending");
    assert!(sim.engine.pending_work().is_empty() && sim.engine.next_deadline().is_none());
    sim.pass_seconds(3600);
    let explained = sim.engine.explain(RUN).expect("a run");
    assert_eq!((explained.state, explained.kind.as_str()), (RunState::Pending, "PipelineRun"));
    for _ in 0..2 {
        sim.apply(Command::Release { time: sim.now, run: RUN });
    }
    assert_eq!(sim.told()[1..], ["run-start"]);
    assert_eq!(sim.status().start_time, Some(sim.now.to_seconds_string()));
    assert_eq!(sim.pipeline_run().spec.status, "");
    assert_eq!(sim.finish().status, Status::Succeeded);
    check_order(&sim.events);
}

#[test]
fn a_pending_run_can_be_cancelled_and_abandoned() {
    let mut sim = Sim::new(pending(one_task()));
    sim.cancel(CancelMode::Cancelled);
    assert_eq!(sim.told(), ["run-queued", "run-start", "run-end cancelled"]);
    assert_eq!(sim.condition().1, "Cancelled");
    check_order(&sim.events);

    let steps = json!([{"name": "s", "image": "busybox", "script": "echo"}]);
    let single = || pending(task_run(json!({"taskSpec": {"steps": steps}})));
    let mut sim = Sim::new(single());
    assert_eq!(sim.condition().1, "TaskRunPending");
    sim.cancel(CancelMode::Cancelled);
    assert_eq!(sim.condition().1, "TaskRunCancelled");
    let mut sim = Sim::new(single());
    sim.apply(Command::Release { time: sim.now, run: RUN });
    assert_eq!(sim.finish().status, Status::Succeeded);

    let mut sim = Sim::new(single());
    let message = "gone".to_owned();
    sim.apply(Command::Abandon { time: sim.now, run: RUN, message });
    sim.apply(Command::Release { time: sim.now, run: RUN });
    assert_eq!(sim.told(), ["run-queued", "run-start", "run-end infrafailed"]);
    assert!(matches!(sim.engine.objects(RUN)[..], [Object::TaskRun(_)]));
    assert_eq!(sim.condition().2, "gone");
}

#[test]
fn the_clock_of_a_run_never_goes_back() {
    let mut sim = Sim::new(one_task());
    let start = sim.now;
    let deadline = start.plus_millis(10_000);
    assert_eq!(sim.engine.deadline_of(RUN), Some(deadline));
    // Simulate a new leader whose clock is a minute behind.
    sim.now = start.plus_millis(-60_000);
    sim.settle();
    let told: Vec<Time> = sim.events.iter().filter(|e| e.step.is_none()).map(|e| e.time).collect();
    assert!(sim.engine.outcome(RUN).is_some());
    assert_eq!(sim.status().start_time, Some(start.to_seconds_string()));
    assert_eq!(sim.status().completion_time, Some(start.to_seconds_string()));
    assert_eq!(told.first(), Some(&start));
    assert_eq!(told.last(), Some(&start), "run-end is not before run-start");
}

#[test]
fn impossible_times_are_corrected() {
    let mut sim = Sim::new(one_task());
    let works = sim.engine.pending_work();
    let [Work::Place { attempt, .. }] = &works[..] else { panic!("{works:?}") };
    let agent = "a".to_owned();
    sim.apply(Command::Place {
        time: Time(i64::MIN),
        attempt: attempt.clone(),
        agent,
        labels: [].into(),
        claim_wait_ms: None,
    });
    sim.report(attempt, Report::Started { time: Time(i64::MAX) });
    sim.end(attempt, Outcome::Ran);
    assert!(sim.events.iter().all(|event| event.time == sim.now));
    let bytes = sim.engine.export(RUN).expect("a run");
    let mut moved = Engine::starting_at(sim.engine.next_seq());
    assert_eq!(moved.import(&bytes), Ok(RUN));
    assert_eq!(moved, sim.engine);
}

#[test]
fn damaged_state_is_rejected() {
    let sim = Sim::new(one_task());
    let bytes = sim.engine.export(RUN).expect("a run");
    let mut engine = Engine::new();
    assert_eq!(engine.import(&[]), Err(StateError::Empty));
    assert_eq!(engine.import(&[9, b'{', b'}']), Err(StateError::Version(9)));
    let cut = &bytes[..bytes.len() / 2];
    assert_eq!(engine.import(cut).map_err(|error| error.code()), Err("engine/damaged-state"));
    let text = String::from_utf8(bytes[1..].to_vec()).expect("JSON");
    let wrong = text.replace("\"queue\":[]", "\"queue\":[77]");
    assert_ne!(wrong, text);
    let mut wrong_bytes = vec![1];
    wrong_bytes.extend_from_slice(wrong.as_bytes());
    assert!(matches!(engine.import(&wrong_bytes), Err(StateError::Damaged(_))));
    assert!(sim.engine.export(tenon_engine::RunId(ulid::Ulid(1))).is_none());
}

#[test]
fn cluster_events_share_the_sequence_numbers_of_runs() {
    let mut sim = Sim::new(one_task());
    let before = sim.engine.next_seq();
    let event = sim.engine.create_cluster_event(Kind::LeaderChange, Time(0), |event| {
        event.node = Some("2".to_owned());
        event.term = Some(7);
    });
    assert_eq!(
        serde_json::to_string(&event).expect("JSON"),
        format!(
            r#"{{"kind":"leader-change","time":"1970-01-01T00:00:00.000Z","seq":{before},"node":"2","term":7}}"#
        )
    );
    let event = sim.engine.create_cluster_event(Kind::AgentDown, Time(0), |event| {
        event.agent = Some("builder".to_owned());
        event.reason = Some("agent/silent".to_owned());
    });
    assert_eq!(event.seq, before + 1);
    let text = serde_json::to_string(&event).expect("JSON");
    assert!(text.ends_with(r#","reason":"agent/silent","agent":"builder"}"#), "{text}");
    assert_eq!(serde_json::from_str::<tenon_engine::Event>(&text).expect("an event"), event);
    sim.finish();
    assert_eq!(sim.events[1].seq, before + 2);
    assert_eq!(sim.events[1].run_seq, Some(2));
}

#[test]
fn a_waiting_attempt_reports_each_reason_once() {
    let mut sim = Sim::new(one_task());
    let works = sim.engine.pending_work();
    let [Work::Place { attempt, .. }] = &works[..] else { panic!("{works:?}") };
    let defer = |message: &str| Command::Defer {
        time: Time(1_700_000_000_500),
        attempt: attempt.clone(),
        reason: "agent/full".to_owned(),
        message: message.to_owned(),
    };
    for message in ["1 agent is full", "1 agent is full", "2 agents are full"] {
        sim.apply(defer(message));
    }
    assert_eq!(sim.told(), ["run-start", "task-queued t", "task-queued t"]);
    let task = &sim.engine.explain(RUN).expect("a run").tasks[0];
    assert_eq!(task.state, TaskState::Unplaced);
    assert_eq!(task.message, "waits for an agent: 2 agents are full");
    sim.apply(Command::Place {
        time: sim.now,
        attempt: attempt.clone(),
        agent: "x".to_owned(),
        labels: [].into(),
        claim_wait_ms: None,
    });
    sim.apply(defer("too late"));
    assert_eq!(sim.told().len(), 3);
    let task = &sim.engine.explain(RUN).expect("a run").tasks[0];
    assert_eq!(task.message, "assigned to agent x, which has not started it yet");
}

#[test]
fn every_task_has_a_description() {
    let mut submission = pipeline(json!({
        "tasks": [
            task("fan", &["r"], json!({"matrix": {"params": [{"name": "m", "value": ["x", "y", "z"]}]}, "retries": 2})),
            task("next", &[], json!({"runAfter": ["fan", "quick"]})),
            task("quick", &[], json!({})),
            task("never", &[], json!({"when": [{"input": "a", "operator": "in", "values": ["b"]}]})),
        ],
        "finally": [task("report", &[], json!({}))],
    }));
    submission.parallel = Some(2);
    let mut sim = Sim::new(submission)
        .does("fan-0", &[fails(), AgentBehavior::Hangs])
        .does("fan-1", &[AgentBehavior::Hangs]);
    sim.settle();
    let explained = sim.engine.explain(RUN).expect("a run");
    assert_eq!(explained.state, RunState::Running);
    let short = |name: &str| {
        let task = explained.tasks.iter().find(|task| task.task == name).expect("the task");
        (task.state, task.message.clone())
    };
    assert_eq!(
        short("fan"),
        (TaskState::Running, "0 of 3 ended; pr-fan-1: runs step s on agent local".to_owned())
    );
    assert_eq!(short("next"), (TaskState::Waiting, "waits for fan, quick".to_owned()));
    assert_eq!(
        short("quick"),
        (TaskState::Queued, "waits because of the run's limit of parallel tasks: 2".to_owned())
    );
    let never = "When Expressions evaluated to false".to_owned();
    assert_eq!(short("never"), (TaskState::Skipped, never));
    let report = "waits until all other tasks are done".to_owned();
    assert_eq!(short("report"), (TaskState::Waiting, report));
    let first = &explained.tasks[0].task_runs[0];
    assert_eq!((first.attempt, first.attempts, first.agent.as_deref()), (2, 3, Some("local")));
    assert_eq!(first.message, "runs step s on agent local (attempt 2 of 3)");
    assert_eq!(first.step.as_deref(), Some("s"));
    sim.cancel(CancelMode::Cancelled);
    let explained = sim.engine.explain(RUN).expect("a run");
    assert_eq!(explained.state, RunState::Stopping);
    let first = &explained.tasks[0].task_runs[0];
    assert_eq!(first.message, "agent local is stopping it: cancelled (attempt 2 of 3)");
    sim.finish();
    let explained = sim.engine.explain(RUN).expect("a run");
    assert_eq!((explained.state, explained.status), (RunState::Ended, Some(Status::Cancelled)));
    assert!(explained.tasks.iter().all(|task| task.status.is_some()));
    let text = serde_json::to_string(&explained).expect("JSON");
    assert_eq!(serde_json::from_str::<tenon_engine::Explanation>(&text).expect("one"), explained);
}

#[test]
fn a_run_waits_until_its_remote_references_are_resolved() {
    let refer =
        json!({"pipelineRef": {"resolver": "hub", "params": [{"name": "name", "value": "p"}]}});
    let remote = || {
        let mut submission = one_task();
        let RunObject::PipelineRun(run) = &mut submission.run else { panic!("a PipelineRun") };
        run.spec = serde_json::from_value(refer.clone()).unwrap();
        submission.to_resolve = true;
        submission
    };
    let complete = || {
        let (mut submission, known) = (remote(), one_task());
        let key = submission.run_reference().expect("a reference").key();
        let RunObject::PipelineRun(run) = known.run else { panic!("a PipelineRun") };
        let spec = run.spec.pipeline_spec.expect("a spec");
        let pipeline = Pipeline { spec, ..Pipeline::default() };
        submission.pipelines.insert(key.clone(), pipeline);
        submission
            .resolved
            .insert(key, ResolvedReference { start: Time(1), ..ResolvedReference::default() });
        Box::new(submission)
    };
    let mut sim = Sim::new(pending(remote()));
    assert_eq!(sim.condition().1, "PipelineRunPending");
    sim.apply(Command::Release { time: sim.now, run: RUN });
    let (status, reason, message) = sim.condition();
    assert_eq!((status.as_str(), reason.as_str()), ("Unknown", "ResolvingPipelineRef"));
    assert_eq!(message, "PipelineRun default/pr awaiting remote resource");
    assert_eq!(sim.engine.pending_work(), [Work::Resolve { run: RUN }]);
    for _ in 0..2 {
        let message = "the hub is away".to_owned();
        sim.apply(Command::Unresolved { time: sim.now, run: RUN, message });
    }
    let waits = "PipelineRun default/pr awaiting remote resource: the hub is away";
    assert_eq!(sim.condition().2, waits);
    assert_eq!(sim.engine.explain(RUN).expect("a run").message, waits);
    for _ in 0..2 {
        sim.apply(Command::Resolve { time: sim.now, submission: complete() });
    }
    let queued = ["run-queued"; 3];
    let begun = ["run-start", "resolver-start", "resolver-end succeeded"];
    assert_eq!(sim.told(), [queued, begun].concat());
    sim.apply(Command::Unresolved { time: sim.now, run: RUN, message: "late".to_owned() });
    assert_eq!(sim.told().len(), 6);
    assert_eq!(sim.finish().status, Status::Succeeded);
    check_order(&sim.events);

    let mut sim = Sim::new(remote());
    sim.cancel(CancelMode::CancelledRunFinally);
    assert_eq!(sim.condition().1, "Cancelled");
    let mut sim = Sim::new(remote());
    let mut nothing = Box::new(remote());
    let key = nothing.run_reference().expect("a reference").key();
    let why = ResolvedReference { error: Some("gone".to_owned()), ..ResolvedReference::default() };
    nothing.resolved.insert(key, why);
    sim.apply(Command::Resolve { time: sim.now, submission: nothing });
    assert_eq!(sim.condition().1, "CouldntGetPipeline");
    assert!(sim.condition().2.ends_with("error requesting remote resource: gone"));
}
