//! A simulated agent and clock, which drive a run until its end.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tenon_tekton::Object;
use tenon_tekton::v1::{PipelineRun, PipelineRunStatus, TaskRun};

use tenon_engine::Rules;
use tenon_engine::cancellation::{CancelCause, Canceller};
use tenon_engine::command::{CancelMode, RunObject, Submission};
use tenon_engine::event::{Event, Kind, Status};
use tenon_engine::report::{Ending, Outcome, Report, StepEnd};
use tenon_engine::run_context::RunContext;
use tenon_engine::{AttemptId, Command, Engine, RunId, RunOutcome, Time, Work};

use crate::event_schema::assert_matches_schema;

/// The number of events with the same kind, status and reason that a simulation checks against the
/// schema. The runs that reach a limit repeat such events thousands of times.
const MAX_CHECKED_SIMILAR_EVENTS: usize = 20;

/// The behaviour of the simulated agent for an attempt.
#[derive(Clone, Debug)]
pub(super) enum AgentBehavior {
    /// All steps succeed, and write these task results.
    Succeeds(BTreeMap<String, String>),
    /// The first step fails with this exit code, and all others are skipped. The task results are
    /// still written.
    Fails(i32, BTreeMap<String, String>),
    /// The first step runs until the attempt is stopped.
    Hangs,
    /// The attempt ends because of an infrastructure failure.
    IsLost,
    /// The agent rejects the attempt with this reason.
    IsRefused(&'static str),
}

pub(super) fn succeeds() -> AgentBehavior {
    AgentBehavior::Succeeds(BTreeMap::new())
}

pub(super) fn fails() -> AgentBehavior {
    AgentBehavior::Fails(1, BTreeMap::new())
}

pub(super) fn writes(results: &[(&str, &str)]) -> BTreeMap<String, String> {
    results.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

/// An engine with a simulated agent and a clock.
pub(super) struct Sim {
    pub(super) engine: Engine,
    pub(super) run: RunId,
    pub(super) now: Time,
    pub(super) events: Vec<Event>,
    /// The number of events for each combination of kind, status and reason.
    event_counts: BTreeMap<String, usize>,
    /// Whether all runs are exported and imported after every command.
    pub(super) moves: bool,
    /// The latest export of the shared claims. The engine only exports them after a change.
    exported_claims: Option<Vec<u8>>,
    name: String,
    does: BTreeMap<String, Vec<AgentBehavior>>,
    /// The value that successful tasks write to all of their results by default.
    pub(super) every_result: Option<&'static str>,
}

pub(super) const RUN: RunId = RunId(ulid::Ulid(7));

/// Creates the submission of a PipelineRun with the name `pr`.
pub(super) fn pipeline_run(spec: Value) -> Submission {
    let object = json!({"metadata": {"name": "pr"}, "spec": spec});
    let object: PipelineRun = serde_json::from_value(object).expect("a PipelineRun");
    submission(RunObject::PipelineRun(Box::new(object)))
}

/// Creates the submission of a PipelineRun with an embedded Pipeline.
pub(super) fn pipeline(spec: Value) -> Submission {
    pipeline_run(json!({"pipelineSpec": spec}))
}

/// Creates the submission of a TaskRun with the name `tr`.
pub(super) fn task_run(spec: Value) -> Submission {
    let object = json!({"metadata": {"name": "tr"}, "spec": spec});
    let object: TaskRun = serde_json::from_value(object).expect("a TaskRun");
    submission(RunObject::TaskRun(Box::new(object)))
}

pub(super) fn submission(run: RunObject) -> Submission {
    Submission {
        run_id: RUN,
        run,
        tasks: BTreeMap::new(),
        pipelines: BTreeMap::new(),
        step_actions: BTreeMap::new(),
        service_accounts: BTreeMap::new(),
        flags: Default::default(),
        parallel: None,
        rerun: None,
        can_be_released: false,
        host_limits: Default::default(),
        resolved: Default::default(),
        to_resolve: false,
        materials_size: None,
        context: Some(Box::new(RunContext::with_rules(Rules::Current))),
        delegated: false,
        origin: None,
    }
}

/// Gives a run the rules of the previous release, as during an upgrade.
pub(super) fn with_previous_rules(mut run: Submission) -> Submission {
    run.context.get_or_insert_default().set_rules(Rules::Previous);
    run
}

/// Creates a PipelineTask with one step and these string results. `more` contains additional
/// fields.
pub(super) fn task(name: &str, results: &[&str], more: Value) -> Value {
    let results: Vec<Value> =
        results.iter().map(|name| json!({"name": name, "type": "string"})).collect();
    let params: Vec<Value> = more["params"]
        .as_array()
        .into_iter()
        .chain(more["matrix"]["params"].as_array())
        .flatten()
        .map(|param| json!({"name": param["name"], "type": "string"}))
        .collect();
    let mut task = json!({
        "name": name,
        "taskSpec": {
            "params": params,
            "results": results,
            "steps": [{"name": "s", "image": "busybox", "script": "echo"}],
        },
    });
    if let (Some(task), Value::Object(more)) = (task.as_object_mut(), more) {
        task.extend(more);
    }
    task
}

impl Sim {
    pub(super) fn new(submission: Submission) -> Sim {
        Sim::begin(submission, false)
    }

    /// Submits a run that is exported and imported after every command.
    pub(super) fn with_export(submission: Submission) -> Sim {
        Sim::begin(submission, true)
    }

    fn begin(submission: Submission, moves: bool) -> Sim {
        let name = match &submission.run {
            RunObject::PipelineRun(run) => run.metadata.name.clone(),
            RunObject::TaskRun(run) => run.metadata.name.clone(),
        };
        let mut sim = Sim {
            engine: Engine::new(),
            run: submission.run_id,
            now: Time(1_700_000_000_000),
            events: Vec::new(),
            event_counts: BTreeMap::new(),
            moves,
            exported_claims: None,
            name,
            does: BTreeMap::new(),
            every_result: None,
        };
        sim.apply(Command::Submit { time: sim.now, submission: Box::new(submission) });
        sim
    }

    /// Submits another run, which all further calls refer to.
    pub(super) fn next(&mut self, run: RunId, name: &str, mut submission: Submission) {
        submission.run_id = run;
        name.clone_into(&mut submission.run.metadata_mut().name);
        (self.run, self.name) = (run, name.to_owned());
        self.apply(Command::Submit { time: self.now, submission: Box::new(submission) });
    }

    /// Sets what the agent does with each attempt of a TaskRun. The last value also applies to all
    /// later attempts. `task_run` is the name without the name of the run. By default, attempts
    /// succeed.
    pub(super) fn does(mut self, task_run: &str, attempts: &[AgentBehavior]) -> Sim {
        self.does.insert(task_run.to_owned(), attempts.to_vec());
        self
    }

    pub(super) fn apply(&mut self, command: Command) {
        let events = self.engine.apply(command);
        for event in &events {
            let key = format!("{:?}", (event.kind, event.status, &event.reason));
            let count = self.event_counts.entry(key).or_default();
            *count += 1;
            if *count <= MAX_CHECKED_SIMILAR_EVENTS {
                let mut json = serde_json::to_value(event).expect("an event is JSON");
                if event.output.is_some() {
                    // The reporter adds these keys to each line.
                    (json["stream"], json["line"]) = ("stdout".into(), "".into());
                }
                assert_matches_schema(&json);
            }
        }
        self.events.extend(events);
        if self.moves {
            let mut moved = Engine::starting_at(self.engine.next_seq());
            moved.remember(self.engine.cached_results().cloned());
            self.exported_claims = self.engine.export_claims().or(self.exported_claims.take());
            if let Some(bytes) = &self.exported_claims {
                moved.import_claims(bytes).expect("the exported claims");
            }
            for run in self.engine.runs() {
                let bytes = self.engine.export(run).expect("a run");
                assert_eq!(moved.import(&bytes), Ok(run));
            }
            assert_eq!(moved, self.engine);
            self.engine = moved;
        }
    }

    pub(super) fn report(&mut self, attempt: &AttemptId, report: Report) {
        self.apply(Command::Report { time: self.now, attempt: attempt.clone(), report });
    }

    pub(super) fn cancel(&mut self, mode: CancelMode) {
        self.apply(Command::Cancel {
            time: self.now,
            run: self.run,
            mode,
            canceller: Canceller::user(CancelCause::Request, "ann"),
            message: "by a test".to_owned(),
        });
    }

    /// Does all pending work until nothing changes any more. Attempts that hang remain active.
    pub(super) fn settle(&mut self) {
        for _ in 0..10_000 {
            let before = self.events.len();
            let mut acted = false;
            for work in self.engine.pending_work() {
                acted |= self.act(work);
            }
            if !acted && self.events.len() == before {
                return;
            }
        }
        panic!("the run does not settle");
    }

    /// Runs the simulation until the run has ended. If there is no pending work, the clock advances
    /// to the next timeout.
    pub(super) fn finish(&mut self) -> RunOutcome {
        for _ in 0..1_000 {
            self.settle();
            if let Some(outcome) = self.engine.outcome(self.run) {
                return outcome;
            }
            self.pass_to_deadline();
        }
        panic!("the run does not end");
    }

    pub(super) fn pass_to_deadline(&mut self) {
        self.now = self.engine.next_deadline().expect("something to wait for").max(self.now);
        self.apply(Command::Tick { time: self.now });
    }

    pub(super) fn pass_seconds(&mut self, seconds: i64) {
        self.now = self.now.plus_millis(seconds * 1000);
        self.apply(Command::Tick { time: self.now });
    }

    fn act(&mut self, work: Work) -> bool {
        match work {
            Work::Place { attempt, .. } => {
                self.apply(Command::Place {
                    time: self.now,
                    attempt,
                    agent: "local".to_owned(),
                    labels: [].into(),
                    claim_wait_ms: None,
                });
                true
            }
            Work::Start { attempt, .. } => {
                self.start(&attempt);
                true
            }
            Work::Stop { attempt, .. } => {
                self.end(&attempt, Outcome::Stopped);
                true
            }
            Work::EndRun { .. }
            | Work::Resolve { .. }
            | Work::CancelOnCluster { .. }
            | Work::Custom { .. } => false,
        }
    }

    pub(super) fn end(&mut self, attempt: &AttemptId, outcome: Outcome) {
        let time = self.now;
        self.report(attempt, Report::ended(time, outcome));
    }

    pub(super) fn step_ended(&mut self, attempt: &AttemptId, end: StepEnd) {
        let time = self.now;
        self.report(attempt, Report::StepEnded { time, end });
    }

    fn start(&mut self, attempt: &AttemptId) {
        let time = self.now;
        let pod = self.engine.pod(attempt).expect("a pod to start");
        let steps: Vec<String> = pod.steps.iter().map(|step| step.name.clone()).collect();
        let results = pod.results.iter();
        let results =
            results.filter_map(|name| Some((name.clone(), self.every_result?.to_owned())));
        let results = results.collect();
        let key =
            attempt.task_run.strip_prefix(&format!("{}-", self.name)).unwrap_or(&attempt.task_run);
        let number = usize::try_from(attempt.attempt - 1).expect("small");
        let does = self.does.get(key);
        let does = does.and_then(|all| all.get(number).or(all.last()));
        let does = does.cloned().unwrap_or(AgentBehavior::Succeeds(results));
        self.report(attempt, Report::Started { time });
        match does {
            AgentBehavior::Hangs => {
                let step = steps[0].clone();
                self.report(attempt, Report::StepStarted { time, step });
            }
            AgentBehavior::IsLost => {
                let reason = "infra/test".to_owned();
                let message = "lost".to_owned();
                self.end(attempt, Outcome::Infra { reason, message });
            }
            AgentBehavior::IsRefused(reason) => {
                let reason = reason.to_owned();
                let message = "refused".to_owned();
                self.end(attempt, Outcome::Refused { reason, message });
            }
            AgentBehavior::Succeeds(results) => self.run_steps(attempt, &steps, 0, &results),
            AgentBehavior::Fails(code, results) => self.run_steps(attempt, &steps, code, &results),
        }
    }

    fn run_steps(
        &mut self,
        attempt: &AttemptId,
        steps: &[String],
        code: i32,
        results: &BTreeMap<String, String>,
    ) {
        let time = self.now;
        for (index, step) in steps.iter().enumerate() {
            let skipped = code != 0 && index > 0;
            if !skipped {
                let step = step.clone();
                self.report(attempt, Report::StepStarted { time, step });
            }
            let (exit_code, ending) = match (code, skipped) {
                (0, _) => (0, Ending::Completed),
                (_, true) => (1, Ending::Skipped),
                (code, false) => (code, Ending::Error),
            };
            self.step_ended(
                attempt,
                StepEnd {
                    step: step.clone(),
                    exit_code,
                    ending,
                    task_results: results.clone(),
                    ..StepEnd::default()
                },
            );
        }
        self.end(attempt, Outcome::Ran);
    }

    pub(super) fn pipeline_run(&self) -> PipelineRun {
        match self.engine.objects(self.run).into_iter().next() {
            Some(Object::PipelineRun(run)) => *run,
            other => panic!("no PipelineRun but {other:?}"),
        }
    }

    pub(super) fn status(&self) -> PipelineRunStatus {
        self.pipeline_run().status.expect("a status")
    }

    /// Returns the status, the reason and the message of the run's condition.
    pub(super) fn condition(&self) -> (String, String, String) {
        let conditions = match self.engine.objects(self.run).into_iter().next() {
            Some(Object::PipelineRun(run)) => run.status.expect("a status").conditions,
            Some(Object::TaskRun(run)) => run.status.expect("a status").conditions,
            other => panic!("no run but {other:?}"),
        };
        let condition = conditions.into_iter().next().expect("a condition");
        (condition.status, condition.reason, condition.message)
    }

    pub(super) fn task_runs(&self) -> BTreeMap<String, TaskRun> {
        let objects = self.engine.objects(self.run).into_iter();
        objects
            .filter_map(|object| match object {
                Object::TaskRun(run) => Some((run.metadata.name.clone(), *run)),
                _ => None,
            })
            .collect()
    }

    /// Returns the status, the reason and the message of a TaskRun's condition.
    pub(super) fn task_condition(&self, name: &str) -> (String, String, String) {
        let status = self.task_runs()[name].status.clone().expect("a status");
        let condition = status.conditions[0].clone();
        (condition.status, condition.reason, condition.message)
    }

    /// Returns the reason for each task in `status.skippedTasks`.
    pub(super) fn skipped(&self) -> BTreeMap<String, String> {
        let skipped = self.status().skipped_tasks.into_iter();
        skipped.map(|task| (task.name, task.reason)).collect()
    }

    /// Returns the kind, the task and the status of each event, except for the start and end of
    /// steps.
    pub(super) fn told(&self) -> Vec<String> {
        let of_tasks = |event: &&Event| !matches!(event.kind, Kind::StepStart | Kind::StepEnd);
        let events = self.events.iter().filter(of_tasks);
        events.map(short).collect()
    }

    /// Returns the current attempt of a TaskRun, which must be placed on an agent.
    pub(super) fn attempt(&self, task_run: &str) -> AttemptId {
        let name = format!("{}-{task_run}", self.name);
        let mut placed = self.engine.placed();
        let found = placed.find(|(id, _)| id.task_run == name || id.task_run == task_run);
        found.expect("a placed attempt").0
    }
}

pub(super) fn short(event: &Event) -> String {
    let kind = serde_json::to_value(event.kind).expect("a kind");
    let status = event.status.map(|status: Status| serde_json::to_value(status).expect("a status"));
    let mut words = vec![kind.as_str().unwrap_or_default().to_owned()];
    words.extend(event.task.clone());
    words.extend(event.step.clone());
    words.extend(status.and_then(|s| s.as_str().map(str::to_owned)));
    words.join(" ")
}

/// Creates a map from pairs of strings.
pub(super) fn map(entries: &[(&str, &str)]) -> BTreeMap<String, String> {
    writes(entries)
}
