//! Tests of custom tasks with late, duplicate and unexpected responses from executors.

use serde_json::{Value, json};
use tenon_tekton::Object;
use tenon_tekton::v1::CustomRun;

use super::sim::{RUN, Sim, pipeline, pipeline_run, task, writes};
use tenon_engine::command::CancelMode;
use tenon_engine::custom::{
    CustomTaskUpdate, Decision, DecisionStatus, ExecutorCall, ExecutorResponse, ExecutorState,
    ExecutorStep, MAX_STATE_BYTES, OutputChunk, Phase,
};
use tenon_engine::event::{Kind, Status};
use tenon_engine::{AttemptId, Command, Engine, Work};

fn custom(name: &str, more: Value) -> Value {
    let mut task =
        json!({"name": name, "taskRef": {"apiVersion": "example.dev/v1", "kind": "Wait"}});
    if let (Some(task), Value::Object(more)) = (task.as_object_mut(), more) {
        task.extend(more);
    }
    task
}

/// Returns the pending work for all custom tasks.
fn custom_work(engine: &Engine) -> Vec<(AttemptId, ExecutorStep)> {
    let custom = |work| match work {
        Work::Custom { attempt, next, .. } => Some((attempt, next)),
        _ => None,
    };
    engine.pending_work().into_iter().filter_map(custom).collect()
}

fn only(sim: &Sim) -> (AttemptId, ExecutorStep) {
    let mut all = custom_work(&sim.engine);
    assert_eq!(all.len(), 1, "{all:?}");
    all.remove(0)
}

fn news(sim: &mut Sim, attempt: &AttemptId, news: CustomTaskUpdate) {
    sim.apply(Command::Custom { time: sim.now, attempt: attempt.clone(), news });
}

/// Assigns the only waiting attempt to an executor.
fn give(sim: &mut Sim) -> AttemptId {
    let (attempt, next) = only(sim);
    assert_eq!(next, ExecutorStep::Give);
    news(sim, &attempt, CustomTaskUpdate::Given { executor: "e".to_owned() });
    assert_eq!(only(sim), (attempt.clone(), ExecutorStep::Ask(ExecutorCall::Start)));
    attempt
}

fn says(phase: Phase, version: u64) -> ExecutorResponse {
    ExecutorResponse { executor: "e".to_owned(), phase, version, ..ExecutorResponse::default() }
}

/// Sends a response to the call that the engine is waiting for.
fn answer(sim: &mut Sim, attempt: &AttemptId, answer: ExecutorResponse) {
    let next = custom_work(&sim.engine).into_iter().find(|(id, _)| id == attempt);
    let to = match next {
        Some((_, ExecutorStep::Ask(verb))) => Some(verb),
        _ => None,
    };
    news(sim, attempt, CustomTaskUpdate::Answer(Box::new(ExecutorResponse { to, ..answer })));
}

fn custom_runs(sim: &Sim) -> Vec<CustomRun> {
    let objects = sim.engine.objects(sim.run).into_iter();
    let custom = |object| match object {
        Object::CustomRun(run) => Some(*run),
        _ => None,
    };
    objects.filter_map(custom).collect()
}

#[test]
fn results_of_a_custom_task_are_available_to_other_tasks() {
    let spec = json!({"tasks": [
        custom("c", json!({})),
        task("t", &[], json!({"params": [{"name": "p", "value": "$(tasks.c.results.who)"}]})),
    ]});
    let mut sim = Sim::with_export(pipeline(spec));
    let attempt = give(&mut sim);
    answer(&mut sim, &attempt, says(Phase::NotReady, 1));
    assert_eq!(only(&sim).1, ExecutorStep::Ask(ExecutorCall::Start));
    let state = ExecutorState(vec![0, 255, 7]);
    let running = ExecutorResponse { state, message: "half".to_owned(), ..says(Phase::Running, 2) };
    assert!(sim.engine.would_change(sim.now, &attempt, &running));
    answer(&mut sim, &attempt, running.clone());
    assert_eq!(only(&sim).1, ExecutorStep::Ask(ExecutorCall::Check));
    let again = ExecutorResponse { to: Some(ExecutorCall::Check), ..running };
    assert!(!sim.engine.would_change(sim.now, &attempt, &again), "nothing new is in it");
    let brief = sim.engine.custom(&attempt).expect("it is the current one");
    assert_eq!((brief.version, brief.state), (2, &[0, 255, 7][..]));
    let condition = custom_runs(&sim)[0].status.clone().expect("a status").conditions[0].clone();
    assert_eq!((&*condition.status, &*condition.message), ("Unknown", "half"));

    let results = [("who".to_owned(), "me".to_owned())].into();
    answer(&mut sim, &attempt, ExecutorResponse { results, ..says(Phase::Succeeded, 3) });
    assert_eq!(only(&sim).1, ExecutorStep::Ask(ExecutorCall::Finalize));
    assert!(!sim.told().iter().any(|told| told.starts_with("task-end")), "something may be left");
    answer(&mut sim, &attempt, says(Phase::Gone, 0));
    assert_eq!(sim.finish().status, Status::Succeeded);
    let params = &sim.task_runs()["pr-t"].spec.params;
    assert_eq!(json!(params[0].value), "me");
    let run = json!(custom_runs(&sim)[0]);
    assert_eq!(run["status"]["results"], json!([{"name": "who", "value": "me"}]));
    assert_eq!(run["status"]["conditions"][0]["reason"], "Succeeded");
    let told: Vec<String> = sim.told().into_iter().filter(|it| it.contains(" c")).collect();
    assert_eq!(told, ["task-start c", "task-message c", "task-end c succeeded"]);
}

#[test]
fn the_results_of_a_custom_task_count_towards_the_size_of_the_run() {
    let run = pipeline(json!({"tasks": [custom("a", json!({}))]}));
    let mut sim = Sim::new(run);
    let attempt = give(&mut sim);
    let results = writes(&[("large", &"x".repeat(30 << 20))]);
    answer(&mut sim, &attempt, ExecutorResponse { results, ..says(Phase::Succeeded, 1) });
    let gone = ExecutorResponse { to: Some(ExecutorCall::Finalize), ..says(Phase::Gone, 0) };
    answer(&mut sim, &attempt, gone);
    assert_eq!(sim.engine.outcome(RUN).unwrap().reason, "LimitExceeded");
}

#[test]
fn the_events_of_custom_tasks_count_towards_the_size_of_the_run() {
    let reference = json!({"apiVersion": "example.dev/v1", "kind": "K".repeat(500_000)});
    let values: Vec<String> = (0..60).map(|number| number.to_string()).collect();
    let matrix = json!({"params": [{"name": "n", "value": values}]});
    let task = custom("c", json!({"taskRef": reference, "matrix": matrix}));
    let run = pipeline(json!({"tasks": [task]}));
    let sim = Sim::new(run);
    assert_eq!(sim.engine.outcome(RUN).unwrap().reason, "LimitExceeded");
}

#[test]
fn a_custom_task_is_retried_unless_its_failure_is_permanent() {
    let spec = json!({"tasks": [custom("c", json!({"retries": 3}))]});
    let mut sim = Sim::with_export(pipeline(spec));
    let first = give(&mut sim);
    let failed = ExecutorResponse { reason: "NoRoom".to_owned(), ..says(Phase::Failed, 1) };
    answer(&mut sim, &first, failed);
    answer(&mut sim, &first, says(Phase::Gone, 1));
    let second = give(&mut sim);
    assert_eq!(second.attempt, 2);
    // Responses about the first attempt are now ignored.
    answer(&mut sim, &first, says(Phase::Succeeded, 9));
    assert_eq!(only(&sim), (second.clone(), ExecutorStep::Ask(ExecutorCall::Start)));
    answer(&mut sim, &second, says(Phase::FailedForGood, 1));
    answer(&mut sim, &second, says(Phase::Gone, 1));
    let outcome = sim.finish();
    assert_eq!((outcome.status, outcome.rejected), (Status::Failed, false));
    let told: Vec<String> = sim.told().into_iter().filter(|it| it.starts_with("task")).collect();
    assert_eq!(told, ["task-start c", "task-retry c failed", "task-start c", "task-end c failed"]);
    let status = json!(custom_runs(&sim)[0])["status"].clone();
    assert_eq!(status["retriesStatus"][0]["conditions"][0]["reason"], "NoRoom");
    assert_eq!(status["retriesStatus"][1], Value::Null);
}

#[test]
fn a_cancelled_custom_task_ends_after_its_removal() {
    let spec = json!({"tasks": [custom("c", json!({"retries": 3})), custom("d", json!({}))]});
    let mut sim = Sim::with_export(pipeline(spec));
    let (attempt, _) = custom_work(&sim.engine).remove(0);
    news(&mut sim, &attempt, CustomTaskUpdate::Given { executor: "e".to_owned() });
    answer(&mut sim, &attempt, says(Phase::Running, 5));
    sim.cancel(CancelMode::Cancelled);
    // The other task was never assigned to an executor, so it has ended immediately.
    assert_eq!(only(&sim), (attempt.clone(), ExecutorStep::Ask(ExecutorCall::Kill)));
    assert!(sim.engine.custom(&attempt).expect("a brief").reason.contains("been cancelled"));
    answer(&mut sim, &attempt, says(Phase::Running, 5));
    assert_eq!(only(&sim).1, ExecutorStep::Ask(ExecutorCall::Kill));
    // Only a response to `KILL` confirms that the task has stopped.
    for to in
        [None, Some(ExecutorCall::Start), Some(ExecutorCall::Check), Some(ExecutorCall::Finalize)]
    {
        let late = ExecutorResponse { to, ..says(Phase::Gone, 6) };
        news(&mut sim, &attempt, CustomTaskUpdate::Answer(Box::new(late)));
        assert_eq!(only(&sim).1, ExecutorStep::Ask(ExecutorCall::Kill), "{to:?}");
    }
    let killed = ExecutorResponse { to: Some(ExecutorCall::Kill), ..says(Phase::Gone, 0) };
    news(&mut sim, &attempt, CustomTaskUpdate::Answer(Box::new(killed.clone())));
    news(&mut sim, &attempt, CustomTaskUpdate::Answer(Box::new(killed)));
    assert_eq!(only(&sim).1, ExecutorStep::Ask(ExecutorCall::Finalize));
    answer(&mut sim, &attempt, says(Phase::Gone, 0));
    assert_eq!(sim.finish().status, Status::Cancelled);
    let runs = custom_runs(&sim);
    for run in &runs {
        assert_eq!(run.spec.status, "RunCancelled");
        let status = run.status.as_ref().expect("a status");
        assert_eq!(status.conditions[0].reason, "CustomRunCancelled");
    }
}

#[test]
fn each_attempt_of_a_custom_task_has_its_own_timeout() {
    let spec = json!({"tasks": [custom("c", json!({"retries": 1, "timeout": "5s"}))]});
    let mut sim = Sim::with_export(pipeline(spec));
    let first = give(&mut sim);
    answer(&mut sim, &first, says(Phase::Running, 1));
    sim.pass_seconds(5);
    answer(&mut sim, &first, says(Phase::Gone, 1));
    answer(&mut sim, &first, says(Phase::Gone, 1));
    let second = give(&mut sim);
    sim.pass_seconds(5);
    assert_eq!(only(&sim), (second.clone(), ExecutorStep::Ask(ExecutorCall::Kill)));
    answer(&mut sim, &second, says(Phase::Succeeded, 1));
    answer(&mut sim, &second, says(Phase::Gone, 1));
    assert_eq!(sim.finish().status, Status::Succeeded);
    let retry = sim.events.iter().find(|event| event.kind == Kind::TaskRetry).expect("a retry");
    assert_eq!(retry.reason.as_deref(), Some("CustomRunTimedOut"));
}

#[test]
fn only_many_executor_failures_end_a_custom_task() {
    let spec = json!({"tasks": [custom("c", json!({"retries": 1}))]});
    let mut sim = Sim::new(pipeline(spec));
    let attempt = give(&mut sim);
    let broken = || ExecutorResponse {
        system_failure: true,
        message: "no database".to_owned(),
        ..says(Phase::Succeeded, 99)
    };
    for _ in 0..49 {
        answer(&mut sim, &attempt, broken());
    }
    assert_eq!(only(&sim).1, ExecutorStep::Ask(ExecutorCall::Start));
    answer(&mut sim, &attempt, says(Phase::Running, 1));
    assert_eq!(sim.engine.custom(&attempt).expect("a brief").failures, 0);
    let state = ExecutorState(vec![0; MAX_STATE_BYTES + 1]);
    answer(&mut sim, &attempt, ExecutorResponse { state, ..says(Phase::Succeeded, 2) });
    for _ in 0..49 {
        answer(&mut sim, &attempt, broken());
    }
    // The task may still be running, so it must be stopped first.
    assert_eq!(only(&sim).1, ExecutorStep::Ask(ExecutorCall::Kill));
    answer(&mut sim, &attempt, says(Phase::Gone, 2));
    answer(&mut sim, &attempt, says(Phase::Gone, 2));
    let outcome = sim.finish();
    assert_eq!(outcome.status, Status::InfraFailed);
    let end = sim.events.iter().find(|event| event.kind == Kind::TaskEnd).expect("an end");
    assert!(end.message.as_ref().is_some_and(|it| it.contains("no database")));
}

#[test]
fn a_custom_task_ends_if_its_removal_is_not_confirmed_in_time() {
    let spec = json!({"tasks": [custom("c", json!({"retries": 5, "timeout": "5s"}))]});
    let mut sim = Sim::with_export(pipeline(spec));
    let attempt = give(&mut sim);
    answer(&mut sim, &attempt, says(Phase::Running, 1));
    let outcome = sim.finish();
    // The timeout of the whole run expires earlier.
    assert_eq!(outcome.status, Status::Timeout);
    let end = sim.events.iter().find(|event| event.kind == Kind::TaskEnd).expect("an end");
    assert_eq!((end.status, end.attempt), (Some(Status::Timeout), Some(1)));
    assert!(end.message.as_ref().is_some_and(|it| it.contains("within an hour")));
}

#[test]
fn duplicate_output_of_a_custom_task_is_ignored() {
    let mut sim = Sim::new(pipeline(json!({"tasks": [custom("c", json!({}))]})));
    let attempt = give(&mut sim);
    let lines = |from, until| {
        let lines = u32::try_from(until - from).expect("few");
        let output = Some(OutputChunk { from, until, lines, chunk: vec![1] });
        ExecutorResponse { output, ..says(Phase::Running, 1) }
    };
    answer(&mut sim, &attempt, lines(0, 2));
    answer(&mut sim, &attempt, lines(0, 2));
    answer(&mut sim, &attempt, lines(2, 3));
    let logs: Vec<_> = sim.events.iter().filter(|it| it.kind == Kind::StepLog).collect();
    assert_eq!(logs.len(), 2);
    assert_eq!(logs[0].step.as_deref(), Some("wait"));
    assert_eq!(sim.engine.custom(&attempt).expect("a brief").lines, 3);
    answer(&mut sim, &attempt, says(Phase::Succeeded, 2));
    answer(&mut sim, &attempt, says(Phase::Gone, 2));
    let told: Vec<String> = sim.events.iter().map(super::sim::short).collect();
    let expected = [
        "run-start",
        "task-start c",
        "step-start c wait",
        "step-log c wait",
        "step-log c wait",
        "step-end c wait succeeded",
        "task-end c succeeded",
        "run-end succeeded",
    ];
    assert_eq!(told, expected);
}

#[test]
fn a_decision_applies_to_all_combinations_of_a_matrix() {
    let matrix = json!({"params": [{"name": "p", "value": ["x", "y"]}]});
    let spec =
        json!({"tasks": [custom("c", json!({"matrix": matrix})), task("t", &[], json!({}))]});
    let mut sim = Sim::with_export(pipeline(spec));
    let decision = Decision {
        by: "ann".to_owned(),
        roles: vec!["operator".to_owned()],
        time: sim.now,
        approved: true,
        message: "go".to_owned(),
    };
    for _ in 0..2 {
        let (time, task, decision) = (sim.now, "c".to_owned(), decision.clone());
        sim.apply(Command::Decide { time, run: RUN, task, decision });
    }
    let starts: Vec<_> = sim.events.iter().filter_map(|event| event.matrix.clone()).collect();
    assert_eq!(
        starts.iter().map(|cell| (cell.index, cell.of)).collect::<Vec<_>>(),
        [(0, 2), (1, 2)]
    );
    for (attempt, _) in custom_work(&sim.engine) {
        let brief = sim.engine.custom(&attempt).expect("a brief");
        assert_eq!(brief.decisions, std::slice::from_ref(&decision));
        assert!(brief.key.len() <= 63 && brief.key.starts_with("pr-c-"), "{}", brief.key);
        news(&mut sim, &attempt, CustomTaskUpdate::Given { executor: "e".to_owned() });
        answer(&mut sim, &attempt, says(Phase::Succeeded, 1));
    }
    assert_eq!(sim.engine.decision_status(RUN, "t"), DecisionStatus::NoSuchTask);
    assert_eq!(sim.engine.decision_status(RUN, "c"), DecisionStatus::NotWaiting);
}

#[test]
fn a_custom_task_without_an_executor_explains_why_it_waits() {
    let mut sim = Sim::new(pipeline_run(json!({
        "timeouts": {"pipeline": "5s"},
        "pipelineSpec": {"tasks": [custom("c", json!({}))]},
    })));
    let (attempt, _) = only(&sim);
    let why = |sim: &Sim| sim.engine.explain(RUN).expect("a run").tasks[0].message.clone();
    assert_eq!(why(&sim), "waits for an executor of example.dev/v1 Wait");
    for _ in 0..2 {
        let (reason, message) = ("infra/no-executor".to_owned(), "start one".to_owned());
        news(&mut sim, &attempt, CustomTaskUpdate::Waits { reason, message });
    }
    assert_eq!(why(&sim), "start one");
    let queued = sim.events.iter().filter(|event| event.kind == Kind::TaskQueued);
    assert_eq!(queued.count(), 1);
    assert!(sim.finish().timed_out);
}

#[test]
fn custom_tasks_work_in_child_pipelines() {
    let inner = json!({"tasks": [
        custom("c", json!({"timeout": "1m"})),
        task("t", &[], json!({"params": [{"name": "p", "value": "$(tasks.c.results.who)"}]})),
    ]});
    let spec = json!({"tasks": [
        {"name": "one", "pipelineSpec": inner},
        {"name": "two", "pipelineSpec": inner, "runAfter": ["one"]},
    ]});
    let mut sim = Sim::with_export(pipeline(spec.clone()));
    assert_eq!(sim.engine.decision_status(RUN, "two/c"), DecisionStatus::NotWaiting);
    assert_eq!(sim.engine.decision_status(RUN, "one/x"), DecisionStatus::NoSuchTask);
    for task in ["one", "two"] {
        let attempt = give(&mut sim);
        assert_eq!(attempt.task_run, format!("pr-{task}-c"));
        for name in ["", "c", task, &format!("{task}/c"), &attempt.task_run] {
            assert_eq!(sim.engine.decision_status(RUN, name), DecisionStatus::Open, "{name}");
        }
        let results = [("who".to_owned(), task.to_owned())].into();
        answer(&mut sim, &attempt, ExecutorResponse { results, ..says(Phase::Succeeded, 1) });
        answer(&mut sim, &attempt, says(Phase::Gone, 1));
        sim.settle();
        assert_eq!(sim.task_runs()[&format!("pr-{task}-t")].spec.params[0].value, task.into());
    }
    assert_eq!(sim.finish().status, Status::Succeeded);
    assert!(sim.told().contains(&"task-end two/c succeeded".to_owned()), "{:?}", sim.told());

    // Timeouts, cancellation and the loss of the coordinator also apply to custom tasks in child
    // PipelineRuns.
    let mut sim = Sim::with_export(pipeline(spec.clone()));
    sim.pass_to_deadline();
    assert_eq!(sim.finish().status, Status::Failed);
    assert!(sim.told().contains(&"task-end one/c timeout".to_owned()), "{:?}", sim.told());
    let mut sim = Sim::with_export(pipeline(spec.clone()));
    sim.cancel(CancelMode::Cancelled);
    assert_eq!(sim.finish().status, Status::Cancelled);
    let mut sim = Sim::new(pipeline(spec));
    sim.apply(Command::Abandon { time: sim.now, run: RUN, message: "gone".to_owned() });
    assert!(sim.told().contains(&"task-end one/c infrafailed".to_owned()), "{:?}", sim.told());
}

/// Old state contains no information about executors.
#[test]
fn custom_tasks_from_old_state_can_be_loaded() {
    let mut sim =
        Sim::new(pipeline(json!({"tasks": [custom("c", json!({})), custom("d", json!({}))]})));
    let mut bytes = sim.engine.export(RUN).expect("a run");
    let mut stored: Value = serde_json::from_slice(&bytes[1..]).expect("JSON");
    for run in stored["run"]["custom_runs"].as_array_mut().expect("CustomRuns") {
        run.as_object_mut().expect("an object").remove("attempt").expect("something new");
    }
    let condition = json!({"type": "Succeeded", "status": "False", "reason": "CustomRunTimedOut"});
    stored["run"]["custom_runs"][0]["end"] =
        json!(["2026-01-01T00:00:00.000Z", "TaskTimeout", condition]);
    bytes.truncate(1);
    bytes.extend(serde_json::to_vec(&stored).expect("JSON"));
    sim.engine.import(&bytes).expect("it is understood");
    let attempt = give(&mut sim);
    assert_eq!((&*attempt.task_run, attempt.attempt), ("pr-d", 1));
}
