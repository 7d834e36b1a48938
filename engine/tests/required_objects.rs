//! Tests that a task gets the claims and the ServiceAccount that it names, or does not start.

mod restarts;

use std::collections::BTreeSet;

use serde_json::{Value, json};
use tenon_engine::claims::{
    ClaimUse, Files, MergeOutcome, MergedFiles, PARENT_CUSTOM_RUN, PRIVATE_CLAIMS,
};
use tenon_engine::custom::{CustomTaskUpdate, ExecutorCall, ExecutorResponse, Phase};
use tenon_engine::event::Status;
use tenon_engine::report::{Ending, Outcome, Report, StepEnd, Transfer, WorkspaceUse};
use tenon_engine::rerun::{FileHistory, Rerun};
use tenon_engine::run_context::{ParentTask, RunContext};
use tenon_engine::shared::ClaimDirectory;
use tenon_engine::{
    AttemptId, Command, Engine, Event, Kind, RunId, SEPARATE_WORKSPACES, Submission, Time, Work,
};

use super::origins;
use super::sim::{pipeline_run, task_run};

const NOW: Time = Time(1_700_000_000_000);
const HOUR_MS: i64 = 3_600_000;

fn id(run: u128) -> RunId {
    RunId(ulid::Ulid(run))
}

fn steps() -> Value {
    json!([{"name": "s", "image": "busybox"}])
}

fn named() -> Value {
    json!({"name": "w", "persistentVolumeClaim": {"claimName": "data"}})
}

fn template() -> Value {
    json!({"name": "w", "volumeClaimTemplate": {}})
}

fn writer(name: &str, after: &[&str]) -> Value {
    let spec = json!({"workspaces": [{"name": "w"}], "steps": steps()});
    json!({"name": name, "runAfter": after, "workspaces": [{"name": "w"}], "taskSpec": spec})
}

fn reader(name: &str, after: &[&str]) -> Value {
    let mut task = writer(name, after);
    task["taskSpec"]["workspaces"][0]["readOnly"] = json!(true);
    task
}

fn starter(name: &str, after: &[&str]) -> Value {
    let reference = json!({"apiVersion": "tenon.dev/v1", "kind": "Run", "name": "inner"});
    json!({"name": name, "runAfter": after, "workspaces": [{"name": "w"}], "taskRef": reference})
}

fn run_of(binding: Value, tasks: &[Value]) -> Submission {
    let spec = json!({"workspaces": [{"name": "w"}], "tasks": tasks});
    pipeline_run(json!({"workspaces": [binding], "pipelineSpec": spec}))
}

fn one_writer() -> Submission {
    run_of(named(), &[writer("a", &[])])
}

fn with_context(mut submission: Submission, change: impl FnOnce(&mut RunContext)) -> Submission {
    change(submission.context.as_mut().unwrap());
    submission
}

#[derive(Default)]
struct Cluster {
    engine: Engine,
    events: Vec<Event>,
}

impl Cluster {
    /// Returns a cluster whose claim `data` the main branch has saved on agent `x`, in run 1.
    fn with_saved_claim() -> Cluster {
        let mut cluster = Cluster::default();
        cluster.engine.make_claim(NOW, "default", "data", None);
        cluster.submit(1, origins::with(origins::main_branch(), one_writer()));
        cluster.executes(1, "a", "x");
        cluster
    }

    /// Like [`Cluster::with_saved_claim`], but the snapshot is lost and the agent is down.
    fn with_lost_claim() -> Cluster {
        let mut cluster = Cluster::with_saved_claim();
        cluster.engine.mark_snapshots_lost(&["a".to_owned()].into());
        cluster.engine.bind_lost_claims(|_| false);
        cluster
    }

    /// Applies a command, and checks that the stored state of each run is complete.
    fn apply(&mut self, command: Command) {
        self.events.extend(self.engine.apply(command));
        let mut restarted = self.engine.clone();
        for run in self.engine.runs() {
            restarted.import(&self.engine.export(run).unwrap()).unwrap();
        }
        self.engine = restarted;
    }

    fn submit(&mut self, run: u128, mut submission: Submission) {
        submission.run_id = id(run);
        self.apply(Command::Submit { time: NOW, submission: Box::new(submission) });
    }

    fn attempt(&self, run: u128, task: &str) -> AttemptId {
        let work = self.engine.pending_work_of(id(run)).into_iter();
        let waiting = work.filter_map(|work| match work {
            Work::Place { attempt, .. } | Work::Custom { attempt, .. } => Some(attempt),
            _ => None,
        });
        let mut all = waiting.chain(self.engine.placed_of(id(run)).map(|(attempt, _)| attempt));
        all.find(|attempt| attempt.task_run.ends_with(&format!("-{task}"))).expect(task)
    }

    fn place(&mut self, run: u128, task: &str, agent: &str) -> Option<ClaimUse> {
        let (attempt, agent, labels) = (self.attempt(run, task), agent.to_owned(), [].into());
        let placed = attempt.clone();
        self.apply(Command::Place { time: NOW, attempt, agent, labels, claim_wait_ms: None });
        self.engine.agent_of(&placed)?;
        self.engine.claim_uses(&placed).pop()
    }

    /// Ends a placed task. If it writes, its agent saves a snapshot with the name of the task.
    fn ends(&mut self, run: u128, task: &str, is_saved: bool, exit_code: i32) {
        let attempt = self.attempt(run, task);
        let used = self.engine.claim_uses(&attempt).remove(0);
        let saved = Transfer { snapshot: task.to_owned(), ..Transfer::default() };
        let saved = (used.writes && is_saved).then_some(saved);
        let used = WorkspaceUse { claim: used.name, saved, ..WorkspaceUse::default() };
        let ending = if exit_code == 0 { Ending::Completed } else { Ending::Error };
        let end = StepEnd { step: "s".to_owned(), exit_code, ending, ..StepEnd::default() };
        for report in [
            Report::StepStarted { time: NOW, step: "s".to_owned() },
            Report::StepEnded { time: NOW, end },
            Report::ended_with(NOW, Outcome::Ran, vec![used]),
        ] {
            self.apply(Command::Report { time: NOW, attempt: attempt.clone(), report });
        }
    }

    fn executes(&mut self, run: u128, task: &str, agent: &str) -> ClaimUse {
        let used = self.place(run, task, agent).expect(task);
        self.ends(run, task, true, 0);
        used
    }

    /// Returns the run that the `Run` task of `parent` submits.
    fn nested_run(&self, parent: u128, task: &str, tasks: &[Value]) -> Submission {
        let attempt = self.attempt(parent, task);
        let binding = json!(self.engine.custom(&attempt).unwrap().object.spec.workspaces[0]);
        let claim = binding["persistentVolumeClaim"]["claimName"].as_str().unwrap().to_owned();
        let mut nested = run_of(binding, tasks);
        let annotations = &mut nested.run.metadata_mut().annotations;
        annotations.insert(PARENT_CUSTOM_RUN.to_owned(), attempt.task_run);
        if claim != "data" {
            annotations.insert(PRIVATE_CLAIMS.to_owned(), claim);
        }
        let parent = ParentTask { run: id(parent), task: task.to_owned() };
        with_context(nested, |context| context.parent = Some(parent))
    }

    fn starter_succeeds(&mut self, run: u128, task: &str) {
        let attempt = self.attempt(run, task);
        let answer = |phase, to| {
            let response = ExecutorResponse { phase, to: Some(to), ..ExecutorResponse::default() };
            CustomTaskUpdate::Answer(response.into())
        };
        let given = CustomTaskUpdate::Given { executor: "e".to_owned() };
        let succeeded = answer(Phase::Succeeded, ExecutorCall::Start);
        for news in [given, succeeded, answer(Phase::Gone, ExecutorCall::Finalize)] {
            self.apply(Command::Custom { time: NOW, attempt: attempt.clone(), news });
        }
    }

    /// Completes all pending merges. The name of each result lists its base and its layers.
    fn merges(&mut self, run: u128) {
        for id in self.engine.pending_merges(id(run)).collect::<Vec<_>>() {
            let job = self.engine.merge_job(&id).unwrap();
            let parts: Vec<_> = job.base.into_iter().chain(job.layers).collect();
            let files = MergedFiles { snapshot: Some(parts.join("+")), ..MergedFiles::default() };
            self.apply(Command::Merge { time: NOW, id, outcome: MergeOutcome::Merged(files) });
        }
    }

    fn status(&self, run: u128) -> Option<Status> {
        self.engine.outcome(id(run)).map(|outcome| outcome.status)
    }

    /// Checks that a run has failed because its last task was refused with this text.
    #[track_caller]
    fn assert_refused(&self, run: u128, text: &str) {
        let ends = self.events.iter().filter(|event| event.kind == Kind::TaskEnd);
        let is_refusal = |event: &&Event| event.run_id == Some(id(run)) && event.agent.is_none();
        let messages: Vec<_> =
            ends.filter(is_refusal).filter_map(|event| event.message.as_ref()).collect();
        assert!(messages.iter().any(|message| message.contains(text)), "{messages:?}");
        assert!(self.status(run).is_some_and(|status| status != Status::Succeeded));
    }
}

fn saved(snapshot: &str) -> Files {
    Files::Saved(snapshot.to_owned())
}

#[test]
fn no_task_starts_with_a_missing_claim_wherever_it_is_named() {
    let volumes = json!([{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]);
    let with_finally = |task: Value| {
        let skipped = json!([{"input": "a", "operator": "in", "values": ["b"]}]);
        let first = json!({"name": "first", "when": skipped, "taskSpec": {"steps": steps()}});
        let spec = json!({"workspaces": [{"name": "w"}], "tasks": [first], "finally": [task]});
        pipeline_run(json!({"workspaces": [named()], "pipelineSpec": spec}))
    };
    let inner = json!({"workspaces": [{"name": "w"}], "tasks": [reader("a", &[])]});
    let mut cached = reader("a", &[]);
    cached["taskSpec"]["metadata"] = json!({"annotations": {"tenon.dev/cache": "true"}});
    cached["retries"] = json!(2);
    for submission in [
        one_writer(),
        origins::with(origins::pull_request(1), one_writer()),
        with_context(one_writer(), |context| context.is_local = true),
        with_finally(writer("a", &[])),
        run_of(named(), &[cached]),
        run_of(
            named(),
            &[json!({"name": "p", "workspaces": [{"name": "w"}], "pipelineSpec": inner})],
        ),
        task_run(json!({"taskSpec": {"volumes": volumes, "steps": steps()}})),
        task_run(json!({"podTemplate": {"volumes": volumes}, "taskSpec": {"steps": steps()}})),
    ] {
        let mut cluster = Cluster::default();
        cluster.submit(1, submission);
        cluster.assert_refused(1, "tenon claims create data -n default");
    }
}

#[test]
fn a_claim_only_needs_to_exist_when_its_task_starts() {
    let first = json!({"name": "first", "taskSpec": {"steps": steps()}});
    let mut cluster = Cluster::default();
    cluster.submit(1, run_of(named(), &[first, writer("a", &["first"])]));
    assert_eq!(cluster.status(1), None);
}

#[test]
fn claims_of_the_machine_and_of_the_default_binding_exist() {
    let local = with_context(one_writer(), |context| {
        (context.is_local, context.local_claims) = (true, ["data".to_owned()].into());
    });
    let mut unbound = task_run(json!({"taskSpec": writer("a", &[])["taskSpec"]}));
    unbound.flags.defaults.default_task_run_workspace_binding =
        Some(serde_json::from_value(template()).unwrap());
    for submission in [local, unbound] {
        let mut cluster = Cluster::default();
        cluster.submit(1, submission);
        assert_eq!(cluster.status(1), None);
    }
}

#[test]
fn a_claim_in_the_files_is_created_unless_they_come_from_a_pull_request() {
    let defining = |origin| {
        let submission = origins::with(origin, one_writer());
        with_context(submission, |context| context.defined_claims = ["data".to_owned()].into())
    };
    let mut cluster = Cluster::default();
    cluster.submit(1, defining(origins::pull_request(1)));
    cluster.executes(1, "a", "x");
    assert_eq!(cluster.engine.shared_claims().count(), 0);
    cluster.submit(2, defining(origins::manual()));
    assert_eq!(cluster.executes(2, "a", "x").files, Files::None);
    cluster.submit(3, one_writer());
    assert_eq!(cluster.executes(3, "a", "y").files, saved("a"));
}

#[test]
fn only_a_cluster_requires_a_service_account() {
    let using =
        |name: &str| task_run(json!({"serviceAccountName": name, "taskSpec": {"steps": steps()}}));
    let mut existing = using("robot");
    existing
        .service_accounts
        .insert("robot".to_owned(), tenon_tekton::k8s::ServiceAccount::default());
    let local = with_context(using("robot"), |context| context.is_local = true);
    let fork = origins::with(origins::fork(1), using("robot"));
    for submission in [using("default"), existing, local, fork] {
        let mut cluster = Cluster::default();
        cluster.submit(1, submission);
        assert_eq!(cluster.status(1), None);
    }
    let mut cluster = Cluster::default();
    cluster.submit(1, using("robot"));
    cluster.assert_refused(1, "[service-account/missing]");
}

#[test]
fn a_manual_run_can_only_read_a_claim_of_the_main_branch() {
    let mut cluster = Cluster::with_saved_claim();
    cluster.submit(2, origins::with(origins::manual(), one_writer()));
    cluster.assert_refused(2, "[claim/reserved]");

    let both = run_of(named(), &[reader("read", &[]), writer("write", &["read"])]);
    cluster.submit(3, origins::with(origins::manual(), both));
    assert_eq!(cluster.executes(3, "read", "y").files, saved("a"));
    cluster.assert_refused(3, "[claim/reserved]");

    cluster.submit(4, origins::with(origins::pull_request(1), one_writer()));
    assert_eq!(cluster.executes(4, "a", "y").owner, id(4));
}

#[test]
fn a_copy_is_never_empty_because_the_original_has_no_snapshot() {
    let mut cluster = Cluster::with_saved_claim();
    cluster.submit(2, one_writer());
    cluster.place(2, "a", "x");
    cluster.ends(2, "a", false, 0);
    cluster.submit(3, origins::with(origins::pull_request(1), one_writer()));
    cluster.assert_refused(3, "[claim/no-snapshot]");

    let mut cluster = Cluster::with_lost_claim();
    cluster.submit(2, origins::with(origins::pull_request(1), one_writer()));
    assert_eq!(cluster.status(2), Some(Status::InfraFailed));
}

#[test]
fn tasks_wait_for_the_agent_of_a_lost_claim_until_their_run_times_out() {
    let mut cluster = Cluster::with_lost_claim();
    cluster.submit(2, one_writer());
    cluster.submit(3, run_of(named(), &[reader("a", &[])]));
    assert_eq!((cluster.place(2, "a", "y"), cluster.place(3, "a", "y")), (None, None));
    let (_, location) = cluster.engine.claim_locations().next().unwrap();
    assert!(location.is_some_and(|location| location.is_bound() && location.agent == "x"));

    cluster.apply(Command::Tick { time: NOW.plus_millis(HOUR_MS) });
    assert_eq!([2, 3].map(|run| cluster.status(run)), [Some(Status::InfraFailed); 2]);
    cluster.assert_refused(2, "tenon claims remove data");

    cluster.engine.bind_lost_claims(|_| true);
    cluster.submit(4, one_writer());
    assert_eq!(cluster.place(4, "a", "x").unwrap().files, Files::AtHome);
}

#[test]
fn a_claim_without_any_copy_fails_its_tasks_until_it_is_removed() {
    let mut cluster = Cluster::with_lost_claim();
    cluster.engine.bind_lost_claims(|_| true);
    cluster.submit(2, one_writer());
    let claim = cluster.engine.shared_claims().next().unwrap().1.clone();
    let (name, home) = ("data".to_owned(), claim.place.unwrap());
    let (owner, moves) = (home.owner.unwrap(), home.moves);
    cluster.engine.mark_directory_lost(&ClaimDirectory { name, owner, moves });
    assert_eq!(cluster.place(2, "a", "x"), None);
    cluster.submit(3, one_writer());
    assert_eq!([2, 3].map(|run| cluster.status(run)), [Some(Status::InfraFailed); 2]);

    cluster.engine.remove_claim("default", "data", claim.id).unwrap();
    cluster.engine.make_claim(NOW, "default", "data", None);
    cluster.submit(4, one_writer());
    assert_eq!(cluster.executes(4, "a", "y").files, Files::None);
}

#[test]
fn a_claim_that_is_lost_after_the_placement_does_not_start_empty() {
    let mut cluster = Cluster::with_lost_claim();
    cluster.engine.bind_lost_claims(|_| true);
    cluster.submit(2, one_writer());
    let ClaimUse { name, owner, moves, .. } = cluster.place(2, "a", "x").unwrap();
    cluster.engine.mark_directory_lost(&ClaimDirectory { name, owner, moves });
    let attempt = cluster.attempt(2, "a");
    assert_eq!(cluster.engine.claim_uses(&attempt)[0].files, Files::AtHome);
}

#[test]
fn a_restored_cluster_gives_an_unused_claim_a_directory_that_no_agent_has() {
    let mut cluster = Cluster::default();
    cluster.engine.make_claim(NOW, "default", "data", None);
    let mut restored = Cluster { engine: cluster.engine.clone(), events: Vec::new() };
    restored.engine.skip_claim_moves(1000);
    let [before, after] = [&mut cluster, &mut restored].map(|cluster| {
        cluster.submit(1, one_writer());
        cluster.executes(1, "a", "x")
    });
    assert_ne!(before.owner, after.owner);
    assert!(!restored.engine.needs_directory("x", before.owner));
}

#[test]
fn a_nested_run_shares_the_directory_of_its_parent() {
    let mut cluster = Cluster::default();
    let tasks = [
        writer("clone", &[]),
        starter("nest", &["clone"]),
        writer("beside", &["clone"]),
        writer("last", &["nest", "beside"]),
    ];
    cluster.submit(1, run_of(template(), &tasks));
    cluster.executes(1, "clone", "x");
    cluster.submit(2, cluster.nested_run(1, "nest", &[starter("deeper", &[])]));
    cluster.submit(3, cluster.nested_run(2, "deeper", &[writer("build", &[])]));

    let of_nested = cluster.place(3, "build", "y").unwrap();
    assert_eq!((&of_nested.files, of_nested.owner), (&saved("clone"), id(1)));
    assert_eq!(cluster.place(1, "beside", "x"), None, "the directory is in use on y");
    assert_eq!(cluster.executes(1, "beside", "y"), of_nested);
    cluster.ends(3, "build", true, 0);
    cluster.starter_succeeds(2, "deeper");
    cluster.starter_succeeds(1, "nest");
    assert_eq!(cluster.executes(1, "last", "z").files, saved("build"));
}

#[test]
fn a_rerun_keeps_the_files_of_a_nested_run_which_cannot_be_repeated_alone() {
    let mut cluster = Cluster::default();
    let mut outer = run_of(template(), &[starter("nest", &[]), writer("test", &["nest"])]);
    outer.run_id = id(1);
    cluster.submit(1, outer.clone());
    let nested = cluster.nested_run(1, "nest", &[writer("build", &[])]);
    cluster.submit(2, nested.clone());
    cluster.executes(2, "build", "x");
    cluster.starter_succeeds(1, "nest");
    cluster.place(1, "test", "y");
    cluster.ends(1, "test", true, 1);
    let work = cluster.engine.pending_work_of(id(1));
    let both = BTreeSet::from(["x".to_owned(), "y".to_owned()]);
    assert!(matches!(&work[..], [Work::EndRun { agents, .. }] if *agents == both), "{work:?}");

    let objects = cluster.engine.objects(id(1));
    let claims = cluster.engine.claims(id(1)).map(|(key, claim)| (key.to_owned(), claim.clone()));
    let mut history = FileHistory::new(&objects, &claims.collect(), None);
    cluster.events.iter().for_each(|event| history.add(event));
    let rerun = Rerun::from_failed(&outer, &objects).unwrap();
    cluster.submit(3, outer.again(id(3), history.select_files(rerun, &objects, &|_| true)));
    assert_eq!(cluster.executes(3, "test", "z").files, saved("build"));

    cluster.submit(4, nested.again(id(4), Rerun::whole(id(2))));
    cluster.assert_refused(4, "[claim/of-parent]");
}

#[test]
fn a_nested_run_exchanges_layers_with_a_parent_that_has_separate_workspaces() {
    let mut cluster = Cluster::default();
    let tasks = [
        writer("clone", &[]),
        writer("other", &[]),
        starter("nest", &["clone"]),
        reader("last", &["nest"]),
    ];
    let mut outer = run_of(template(), &tasks);
    outer.run.metadata_mut().annotations.insert(SEPARATE_WORKSPACES.into(), "true".into());
    cluster.submit(1, outer);
    cluster.executes(1, "other", "y");
    cluster.executes(1, "clone", "x");
    cluster.submit(2, cluster.nested_run(1, "nest", &[writer("build", &[])]));
    assert_eq!(cluster.executes(2, "build", "z").files, saved("clone"));
    cluster.merges(2);
    cluster.starter_succeeds(1, "nest");
    cluster.merges(1);
    assert_eq!(cluster.executes(1, "last", "y").files, saved("clone+build"));
}

#[test]
fn a_pull_request_and_its_nested_run_share_one_copy() {
    let mut cluster = Cluster::with_saved_claim();
    let request = |submission| origins::with(origins::pull_request(1), submission);
    cluster.submit(2, request(run_of(named(), &[starter("nest", &[]), reader("last", &["nest"])])));
    cluster.submit(3, request(cluster.nested_run(2, "nest", &[writer("build", &[])])));
    assert_eq!(cluster.executes(3, "build", "y").files, saved("a"));
    cluster.starter_succeeds(2, "nest");
    assert_eq!(cluster.executes(2, "last", "z").files, saved("build"));
}
