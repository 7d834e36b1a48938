//! Tests of runs that Tekton decides, and in which it decides differently than the engine would.

use serde_json::{Value, json};
use tenon_engine::cluster_run::{DelegatedTask, Observation, ObservedTaskRun, Verdict};
use tenon_engine::command::{CancelMode, Submission};
use tenon_engine::event::Kind;
use tenon_engine::report::{Ending, Outcome, StepEnd};
use tenon_engine::rerun::Rerun;
use tenon_engine::{AttemptId, Command, Report, Time, Work};

use super::rerun::AGAIN;
use super::sim::*;

pub(super) fn delegated(mut submission: Submission) -> Submission {
    submission.delegated = true;
    submission
}

fn submitted(spec: Value) -> Sim {
    Sim::with_export(delegated(pipeline(spec)))
}

/// Submits a Pipeline, and lets an agent create it on Kubernetes.
pub(super) fn created(spec: Value) -> Sim {
    let mut sim = submitted(spec);
    sim.observe(Observation::Created);
    sim
}

fn build_and_deploy() -> Value {
    json!({"tasks": [
        task("build", &[], json!({"timeout": "100s"})),
        task("deploy", &[], json!({"runAfter": ["build"]})),
    ]})
}

pub(super) fn verdict(reason: &str) -> Verdict {
    let succeeded = matches!(reason, "Succeeded" | "Completed");
    Verdict { succeeded, reason: reason.to_owned(), ..Verdict::default() }
}

fn observed(task: &str) -> ObservedTaskRun {
    let (name, task) = (format!("pr-1a2b-{task}"), task.to_owned());
    ObservedTaskRun { name, task, count: 1, ..ObservedTaskRun::default() }
}

fn params(pairs: &[(&str, &str)]) -> Vec<tenon_tekton::v1::Param> {
    let param = |(name, value): &(&str, &str)| json!({"name": name, "value": value});
    serde_json::from_value(pairs.iter().map(param).collect()).unwrap()
}

impl Sim {
    /// Places all waiting attempts, and returns the one that follows this object.
    fn following(&mut self, object: &DelegatedTask) -> AttemptId {
        for work in self.engine.pending_work() {
            if let Work::Place { attempt, .. } = work {
                let (agent, labels) = ("bridge".to_owned(), [].into());
                self.apply(Command::Place {
                    time: self.now,
                    attempt,
                    agent,
                    labels,
                    claim_wait_ms: None,
                });
            }
        }
        let mut placed = self.engine.placed().map(|(attempt, _)| attempt);
        let found = placed.find(|id| self.engine.delegated_task(id).as_ref() == Some(object));
        found.unwrap_or_else(|| panic!("no attempt follows {object:?}: {:?}", self.told()))
    }

    fn send(&mut self, attempt: &AttemptId, observation: Observation) {
        self.report(attempt, Report::Observed { time: self.now, observation: observation.into() });
    }

    fn observe(&mut self, observation: Observation) {
        let observer = self.following(&DelegatedTask::Run);
        self.send(&observer, observation);
    }

    fn end_observer(&mut self, outcome: Outcome) {
        let observer = self.following(&DelegatedTask::Run);
        self.end(&observer, outcome);
    }

    fn lose_observer(&mut self) {
        let (reason, message) = ("infra/agent-lost".to_owned(), String::new());
        self.end_observer(Outcome::Infra { reason, message });
    }

    fn tekton_ends_attempt(&mut self, task_run: &str, verdict: Verdict) {
        let attempt = self.following(&DelegatedTask::TaskRun(format!("pr-1a2b-{task_run}")));
        let is_interrupted = matches!(&*verdict.reason, "TaskRunCancelled" | "TaskRunTimeout");
        self.send(&attempt, Observation::Verdict(verdict));
        // Without an interruption, the exit code suggests a success.
        let ending = if is_interrupted { Ending::Cancelled } else { Ending::Completed };
        self.step_ended(&attempt, StepEnd { step: "s".to_owned(), ending, ..StepEnd::default() });
        self.end(&attempt, Outcome::Ran);
    }

    pub(super) fn tekton_runs(&mut self, task: &str, reason: &str) {
        self.observe(Observation::TaskRun(observed(task)));
        self.tekton_ends_attempt(task, verdict(reason));
    }

    fn tekton_skips(&mut self, task: &str, reason: &str) {
        self.observe(Observation::Skip { task: task.to_owned(), reason: reason.to_owned() });
    }

    pub(super) fn tekton_ends_run(&mut self, verdict: Verdict) {
        self.observe(Observation::Verdict(verdict));
        self.end_observer(Outcome::Ran);
    }

    /// Returns the events that show how tasks and the run have ended.
    fn endings(&self) -> Vec<String> {
        let kinds = [Kind::TaskRetry, Kind::TaskEnd, Kind::TaskSkip, Kind::RunEnd];
        self.events.iter().filter(|event| kinds.contains(&event.kind)).map(short).collect()
    }
}

#[test]
fn tekton_decides_which_conditions_hold() {
    let when = |value: &str| {
        let input = "$(context.pipelineRun.namespace)";
        json!({"when": [{"input": input, "operator": "in", "values": [value]}]})
    };
    let mut sim = created(
        json!({"tasks": [task("check", &[], when("ci")), task("other", &[], when("default"))]}),
    );
    sim.tekton_skips("other", "When Expressions evaluated to false");
    sim.tekton_runs("check", "Failed");
    sim.tekton_ends_run(verdict("Failed"));
    assert_eq!(
        sim.endings(),
        ["task-end check failed", "task-skip other skipped", "run-end failed"]
    );
    assert!(sim.engine.used().is_empty());
}

#[test]
fn a_run_is_not_green_before_tekton_says_so() {
    let mut sim = created(build_and_deploy());
    sim.tekton_runs("build", "Succeeded");
    sim.tekton_runs("deploy", "Succeeded");
    assert_eq!((sim.engine.outcome(RUN), sim.condition().0), (None, "Unknown".to_owned()));
    sim.tekton_ends_run(verdict("CouldntGetPipelineResult"));
    assert_eq!(sim.endings().last().unwrap(), "run-end failed");
    assert_eq!(sim.condition().1, "CouldntGetPipelineResult");
}

#[test]
fn task_runs_that_the_pipeline_does_not_explain_are_reported() {
    let matrix = json!({"matrix": {"params": [{"name": "os", "value": ["linux"]}]}});
    let mut sim = created(json!({"tasks": [task("test", &[], matrix)]}));
    for (index, params) in [params(&[("os", "linux")]), Vec::new()].into_iter().enumerate() {
        let (name, index) = (format!("pr-1a2b-test-{index}"), u32::try_from(index).unwrap());
        let task_run = ObservedTaskRun { name, index, count: 2, params, ..observed("test") };
        sim.observe(Observation::TaskRun(task_run));
    }
    sim.tekton_ends_attempt("test-0", verdict("Succeeded"));
    sim.tekton_ends_attempt("test-1", verdict("TaskRunValidationFailed"));
    sim.tekton_runs("injected", "Succeeded");
    sim.tekton_ends_run(verdict("Failed"));
    let ends = sim.events.iter().filter(|event| event.kind == Kind::TaskEnd);
    let ends: Vec<_> =
        ends.map(|event| json!([event.task_run, event.matrix, event.reason])).collect();
    let cell = |index, params| json!({"parent": "test", "index": index, "of": 2, "params": params});
    let expected = [
        json!(["pr-test-0", cell(0, json!({"os": "linux"})), "Succeeded"]),
        json!(["pr-test-1", cell(1, json!({})), "TaskRunValidationFailed"]),
        json!(["pr-1a2b-injected", null, "Succeeded"]),
    ];
    assert_eq!(ends, expected);
}

#[test]
fn no_timeout_expires_while_the_agent_is_away() {
    let mut sim = created(build_and_deploy());
    sim.observe(Observation::TaskRun(observed("build")));
    for _ in 0..5 {
        sim.lose_observer();
        sim.pass_seconds(7200);
        sim.observe(Observation::TaskRun(observed("build")));
    }
    sim.observe(Observation::TaskRun(observed("deploy")));
    sim.tekton_ends_run(verdict("Succeeded"));
    assert_eq!(sim.engine.placed().count(), 1, "the events of deploy wait for those of build");
    sim.tekton_ends_attempt("build", verdict("Succeeded"));
    sim.tekton_ends_attempt("deploy", verdict("Succeeded"));
    let expected = ["task-end build succeeded", "task-end deploy succeeded", "run-end succeeded"];
    assert_eq!(sim.endings(), expected);
}

#[test]
fn tekton_decides_about_retries_timeouts_and_results() {
    let mut sim = created(json!({"tasks": [task("a", &["r"], json!({}))]}));
    sim.observe(Observation::TaskRun(observed("a")));
    sim.tekton_ends_attempt("a", Verdict { is_retried: true, ..verdict("TaskRunTimeout") });
    sim.tekton_ends_attempt(
        "a",
        Verdict { results: params(&[("r", "1")]), ..verdict("Succeeded") },
    );
    sim.tekton_ends_run(Verdict { results: params(&[("all", "2")]), ..verdict("Succeeded") });
    assert_eq!(
        sim.endings(),
        ["task-retry a timeout", "task-end a succeeded", "run-end succeeded"]
    );
    assert!(sim.events.iter().any(|event| short(event) == "step-end a s timeout"));
    let results: Vec<_> = sim.events.iter().filter_map(|event| event.results.as_ref()).collect();
    assert_eq!(json!(results), json!([{"r": "1"}, {"all": "2"}]));
}

#[test]
fn a_task_that_runs_after_a_skip_is_never_shown_as_skipped() {
    let mut sim = created(build_and_deploy());
    sim.tekton_skips("build", "Results were missing");
    sim.tekton_runs("build", "Succeeded");
    sim.tekton_skips("deploy", "A reason of a later Tekton");
    sim.tekton_ends_run(verdict("Completed"));
    let expected = ["task-end build succeeded", "task-skip deploy not-run", "run-end succeeded"];
    assert_eq!(sim.endings(), expected);
    assert_eq!(sim.skipped(), map(&[("deploy", "A reason of a later Tekton")]));
}

#[test]
fn a_run_that_is_cancelled_on_kubernetes_is_cancelled() {
    let mut sim = created(build_and_deploy());
    sim.observe(Observation::TaskRun(observed("build")));
    sim.tekton_ends_run(verdict("Cancelled"));
    sim.tekton_ends_attempt("build", verdict("TaskRunCancelled"));
    let expected = ["task-end build cancelled", "task-skip deploy not-run", "run-end cancelled"];
    assert_eq!(sim.endings(), expected);
}

#[test]
fn a_cancellation_that_comes_too_late_changes_nothing() {
    let mut sim = created(build_and_deploy());
    sim.tekton_runs("build", "Succeeded");
    sim.cancel(CancelMode::Cancelled);
    let work = sim.engine.pending_work();
    assert!(matches!(work[..], [Work::CancelOnCluster { .. }, Work::Stop { .. }]), "{work:?}");
    sim.tekton_runs("deploy", "Succeeded");
    sim.tekton_ends_run(verdict("Succeeded"));
    assert_eq!(sim.endings().last().unwrap(), "run-end succeeded");
}

#[test]
fn without_a_verdict_no_task_is_called_not_run() {
    let mut cancelled = created(build_and_deploy());
    cancelled.observe(Observation::TaskRun(observed("build")));
    cancelled.lose_observer();
    cancelled.cancel(CancelMode::CancelledRunFinally);
    assert_eq!(cancelled.engine.outcome(RUN), None);
    cancelled.cancel(CancelMode::Cancelled);
    assert_eq!(cancelled.endings(), ["task-end build cancelled", "run-end cancelled"]);
    assert!(cancelled.condition().2.contains("Tekton has not confirmed"));

    let mut removed = created(build_and_deploy());
    removed.tekton_runs("build", "Succeeded");
    removed.tekton_ends_run(verdict("infra/run-removed"));
    assert_eq!(removed.endings(), ["task-end build succeeded", "run-end infrafailed"]);
    assert_eq!(removed.engine.explain(RUN).unwrap().tasks[1].status, None);

    let mut silent = created(build_and_deploy());
    (0..4).for_each(|_| silent.end_observer(Outcome::Ran));
    assert_eq!(silent.endings(), ["run-end infrafailed"]);
}

#[test]
fn a_run_without_an_agent_says_why_and_times_out() {
    let mut sim = Sim::with_export(delegated(pipeline(build_and_deploy())));
    let Some(Work::Place { attempt, requirements, .. }) = sim.engine.pending_work().pop() else {
        panic!("nothing to place");
    };
    assert_eq!(requirements.node_selector, map(&[("tenon.dev/cluster-verdicts", "true")]));
    let (reason, message) = ("infra/no-agent".to_owned(), "no agent is connected".to_owned());
    sim.apply(Command::Defer { time: sim.now, attempt, reason, message });
    assert!(sim.engine.explain(RUN).unwrap().message.contains("no agent is connected"));
    sim.pass_to_deadline();
    let expected = [
        "task-queued build",
        "task-skip build not-run",
        "task-skip deploy not-run",
        "run-end timeout",
    ];
    assert_eq!(sim.told()[1..], expected);
}

#[test]
fn a_warning_of_the_observer_is_stored_with_the_last_task() {
    let mut sim = created(build_and_deploy());
    sim.tekton_runs("build", "Failed");
    let observer = sim.following(&DelegatedTask::Run);
    sim.report(&observer, Report::Warning { time: sim.now, message: "warning: lost".to_owned() });
    let event = sim.events.last().unwrap();
    assert_eq!((event.task.as_deref(), event.warning()), (Some("build"), Some("warning: lost")));
}

#[test]
fn a_single_task_run_gets_the_verdict_of_tekton() {
    let spec = task("t", &[], json!({}))["taskSpec"].clone();
    let mut sim = Sim::with_export(delegated(task_run(json!({"taskSpec": spec}))));
    sim.observe(Observation::TaskRun(ObservedTaskRun { task: String::new(), ..observed("t") }));
    sim.tekton_ends_attempt("t", verdict("TaskRunCancelled"));
    sim.tekton_ends_run(verdict("TaskRunCancelled"));
    assert_eq!(sim.endings(), ["task-end tr cancelled", "run-end tr cancelled"]);
}

#[test]
fn a_rerun_adds_the_results_of_its_kept_tasks() {
    let results = json!([{"name": "kept", "value": "$(tasks.a.results.r)"}]);
    let tasks = [task("a", &["r"], json!({})), task("b", &[], json!({}))];
    let spec = json!({"tasks": tasks, "results": results});
    let mut first = created(spec.clone());
    first.observe(Observation::TaskRun(observed("a")));
    first.tekton_ends_attempt(
        "a",
        Verdict { results: params(&[("r", "1")]), ..verdict("Succeeded") },
    );
    first.tekton_runs("b", "Failed");
    first.tekton_ends_run(verdict("Failed"));
    let submission = delegated(pipeline(spec));
    let rerun = Rerun::from_failed(&submission, &first.engine.objects(RUN)).unwrap();
    let mut sim = Sim::with_export(delegated(submission.again(AGAIN, rerun)));
    sim.tekton_runs("b", "Succeeded");
    sim.tekton_ends_run(verdict("Succeeded"));
    assert_eq!(sim.endings(), ["task-skip a skipped", "task-end b succeeded", "run-end succeeded"]);
    assert_eq!(json!(sim.events.last().unwrap().results), json!({"kept": "1"}));
}

#[test]
fn a_skewed_clock_gets_a_warning_and_does_not_change_the_duration_of_the_run() {
    for skew_ms in [-120_000, 120_000] {
        let mut sim = submitted(build_and_deploy());
        let begin = sim.now;
        let fact = |now: Time, fact: Observation| Report::Observed {
            time: now.plus_millis(skew_ms),
            observation: fact.into(),
        };
        sim.observe(Observation::TaskRun(observed("build")));
        let attempt = sim.following(&DelegatedTask::TaskRun("pr-1a2b-build".to_owned()));
        sim.report(&attempt, fact(sim.now, Observation::Created));
        let warning = sim.events.last().unwrap().warning().unwrap();
        assert!(warning.contains("clocks of Kubernetes and Tenon differ"), "{warning}");
        sim.pass_seconds(20);
        sim.report(&attempt, fact(sim.now, Observation::Verdict(verdict("Failed"))));
        sim.end(&attempt, Outcome::Ran);
        let observer = sim.following(&DelegatedTask::Run);
        sim.report(&observer, fact(sim.now, Observation::Verdict(verdict("Failed"))));
        sim.end_observer(Outcome::Ran);
        let end = sim.events.last().unwrap();
        assert_eq!(end.time, sim.now);
        assert!(end.duration_ms >= Some(sim.now.0 - begin.0), "{end:?}");
    }
}

#[test]
fn a_task_has_the_times_of_tekton_whichever_agents_read_it() {
    let mut sim = submitted(build_and_deploy());
    let begin = sim.now;
    let at = |seconds: i64| begin.plus_millis(seconds * 1000);
    let fact = |time: Time, fact: Observation| Report::Observed { time, observation: fact.into() };
    let output = |time: Time| {
        let container = "s".to_owned();
        Report::Output { time, container, sidecar: false, lines: 2, chunk: Vec::new() }
    };
    let build = DelegatedTask::TaskRun("pr-1a2b-build".to_owned());
    sim.observe(Observation::TaskRun(observed("build")));
    let mut attempt = sim.following(&build);
    for agent in 0..6 {
        sim.pass_seconds(100);
        sim.report(&attempt, Report::Started { time: sim.now });
        sim.report(&attempt, fact(at(1), Observation::Created));
        sim.report(&attempt, Report::StepStarted { time: at(3), step: "s".to_owned() });
        sim.report(&attempt, output(at(3 + agent)));
        sim.end(&attempt, Outcome::Stopped);
        attempt = sim.following(&build);
    }
    let cursor = sim.engine.log_cursors(&attempt)["step-s"];
    assert_eq!((cursor.lines, cursor.first, cursor.last), (12, Some(at(3)), at(8)));
    sim.report(&attempt, fact(at(10), Observation::Verdict(verdict("Succeeded"))));
    let end = StepEnd { step: "s".to_owned(), ..StepEnd::default() };
    sim.report(&attempt, Report::StepEnded { time: at(9), end });
    sim.end(&attempt, Outcome::Ran);
    let observer = sim.following(&DelegatedTask::Run);
    sim.report(&observer, fact(at(11), Observation::Verdict(verdict("Succeeded"))));
    sim.end_observer(Outcome::Ran);

    let ignored = [Kind::TaskMessage, Kind::StepLog, Kind::TaskSkip];
    let times = sim.events.iter().filter(|event| !ignored.contains(&event.kind));
    let times: Vec<_> = times.map(|event| (event.kind, event.time, event.duration_ms)).collect();
    let expected = [
        (Kind::RunStart, at(0), None),
        (Kind::TaskStart, at(1), None),
        (Kind::StepStart, at(3), None),
        (Kind::StepEnd, at(9), Some(6000)),
        (Kind::TaskEnd, at(10), Some(9000)),
        (Kind::RunEnd, at(11), Some(11_000)),
    ];
    assert_eq!(times, expected);
    assert!(sim.events.iter().all(|event| event.placement.is_none_or(|placement| placement == 1)));
    assert_eq!(sim.events.iter().filter_map(|event| event.warning()).count(), 6);
}

#[test]
fn a_task_fails_if_four_agents_in_a_row_cannot_read_it() {
    let mut sim = submitted(build_and_deploy());
    sim.observe(Observation::TaskRun(observed("build")));
    for _ in 0..4 {
        let attempt = sim.following(&DelegatedTask::TaskRun("pr-1a2b-build".to_owned()));
        let (reason, message) = ("infra/agent-lost".to_owned(), String::new());
        sim.end(&attempt, Outcome::Infra { reason, message });
    }
    assert_eq!(sim.endings(), ["task-end build infrafailed"]);
}

#[test]
fn a_warning_before_the_first_task_run_is_stored_with_the_first_task() {
    let mut sim = submitted(build_and_deploy());
    let observer = sim.following(&DelegatedTask::Run);
    sim.report(&observer, Report::Warning { time: sim.now, message: "warning: quota".to_owned() });
    let event = sim.events.last().unwrap();
    assert_eq!((event.task.as_deref(), event.warning()), (Some("build"), Some("warning: quota")));
}

#[test]
fn a_run_that_cannot_be_converted_fails_with_the_reason_and_needs_no_agent() {
    let steps = json!([{"name": "s", "ref": {"name": "absent"}}]);
    let sim = submitted(json!({"tasks": [{"name": "a", "taskSpec": {"steps": steps}}]}));
    let outcome = sim.engine.outcome(RUN).unwrap();
    assert_eq!((outcome.reason.as_str(), outcome.rejected), ("TaskRunResolutionFailed", true));
    assert!(outcome.message.contains("\"absent\" not found"), "{}", outcome.message);
}
