//! Tests of claims that move between agents. A claim stays on its agent while it is used or not
//! saved, and each task sees the files of all tasks that ended before it.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::random::Random;
use super::sim::*;
use tenon_engine::claims::{ClaimUse, Files};
use tenon_engine::plan::{Agent, SchedulerInput, UnavailableReason, WaitingAttempt, plan};
use tenon_engine::report::{Outcome, Report, Transfer, WorkspaceUse};
use tenon_engine::rerun::{FileHistory, Rerun};
use tenon_engine::work::Requirements;
use tenon_engine::{AttemptId, Claim, Command, Kind, RunId, Submission, Work};

/// Creates a task that writes to these claims. `w` is a workspace of the run. All other names are
/// volumes of the task.
pub(super) fn writer(name: &str, claims: &[&str], more: Value) -> Value {
    let mut task = json!({
        "name": name,
        "taskSpec": {
            "steps": [{"name": "s", "image": "busybox", "script": "echo", "volumeMounts": []}],
            "volumes": [],
        },
    });
    for claim in claims {
        if *claim == "w" {
            task["workspaces"] = json!([{"name": "w", "workspace": "w"}]);
            task["taskSpec"]["workspaces"] = json!([{"name": "w"}]);
            continue;
        }
        let volume = json!({"name": claim, "persistentVolumeClaim": {"claimName": claim}});
        let mount = json!({"name": claim, "mountPath": format!("/{claim}")});
        task["taskSpec"]["volumes"].as_array_mut().expect("a list").push(volume);
        let mounts = &mut task["taskSpec"]["steps"][0]["volumeMounts"];
        mounts.as_array_mut().expect("a list").push(mount);
    }
    if let (Some(task), Value::Object(more)) = (task.as_object_mut(), more) {
        task.extend(more);
    }
    task
}

pub(super) fn sharing(tasks: Vec<Value>, finals: Vec<Value>) -> Submission {
    pipeline_run(json!({
        "workspaces": [{"name": "w", "volumeClaimTemplate": {"spec": {}}}],
        "pipelineSpec": {"workspaces": [{"name": "w"}], "tasks": tasks, "finally": finals},
    }))
}

impl Sim {
    pub(super) fn needs(&self, task_run: &str) -> Requirements {
        let work = self.engine.pending_work().into_iter();
        let mut needs = work.filter_map(|work| match work {
            Work::Place { attempt, requirements, .. } if attempt.task_run.ends_with(task_run) => {
                Some(requirements.as_ref().clone())
            }
            _ => None,
        });
        needs.next().expect("an attempt that waits")
    }

    /// Places an attempt on an agent. Returns false if the engine has ignored the command.
    pub(super) fn place(&mut self, task_run: &str, agent: &str) -> bool {
        let work = self.engine.pending_work().into_iter();
        let mut waiting = work.filter_map(|work| match work {
            Work::Place { attempt, .. } if attempt.task_run.ends_with(task_run) => Some(attempt),
            _ => None,
        });
        let attempt = waiting.next().expect("an attempt that waits");
        let place = Command::Place {
            time: self.now,
            attempt: attempt.clone(),
            agent: agent.into(),
            labels: [].into(),
            claim_wait_ms: None,
        };
        self.apply(place);
        self.engine.agent_of(&attempt).is_some()
    }

    pub(super) fn uses(&self, task_run: &str) -> Vec<ClaimUse> {
        self.engine.claim_uses(&self.attempt(task_run))
    }

    pub(super) fn begins(&mut self, task_run: &str) {
        let (attempt, time) = (self.attempt(task_run), self.now);
        self.report(&attempt, Report::StepStarted { time, step: "s".to_owned() });
    }

    pub(super) fn ends(&mut self, task_run: &str, outcome: Outcome, snapshot: Option<&str>) {
        let (attempt, time) = (self.attempt(task_run), self.now);
        if outcome == Outcome::Ran {
            self.step_ended(
                &attempt,
                tenon_engine::report::StepEnd { step: "s".into(), ..Default::default() },
            );
        }
        let uses = self.engine.claim_uses(&attempt).into_iter();
        let workspaces = uses.map(|used| workspace_use(used.name, snapshot)).collect();
        self.report(&attempt, Report::ended_with(time, outcome, workspaces));
    }

    pub(super) fn claim(&self) -> Claim {
        self.engine.claims(RUN).next().expect("a claim").1.clone()
    }
}

fn workspace_use(claim: String, snapshot: Option<&str>) -> WorkspaceUse {
    let saved = snapshot.map(|it| Transfer { snapshot: it.to_owned(), ..Transfer::default() });
    WorkspaceUse { claim, saved, ..WorkspaceUse::default() }
}

fn infra() -> Outcome {
    Outcome::Infra { reason: "infra/agent-lost".to_owned(), message: "gone".to_owned() }
}

#[test]
fn a_claim_can_only_move_while_no_task_uses_it() {
    let after = json!({"runAfter": ["a"]});
    let mut sim = Sim::new(sharing(
        vec![
            writer("a", &["w"], json!({})),
            writer("beside", &["w"], json!({})),
            writer("b", &["w"], after),
        ],
        vec![],
    ));
    assert_eq!((sim.needs("pr-a").home, sim.needs("pr-a").near), (None, None));
    assert!(sim.place("pr-a", "x"));
    assert_eq!(sim.uses("a")[0].files, Files::None);
    let beside = sim.needs("beside");
    assert_eq!((beside.home.as_deref(), beside.unsaved), (Some("x"), false));
    assert!(!sim.place("beside", "y"), "two agents would use one claim");
    assert!(sim.place("beside", "x"));
    sim.begins("a");
    sim.ends("a", Outcome::Ran, Some("s1"));
    assert_eq!(sim.needs("pr-b").home.as_deref(), Some("x"), "beside still uses it");
    sim.begins("beside");
    sim.ends("beside", Outcome::Ran, Some("s2"));
    let needs = sim.needs("pr-b");
    assert_eq!((needs.home, needs.near.as_deref()), (None, Some("x")));
    assert!(sim.place("pr-b", "y"));
    let used = sim.uses("b").remove(0);
    assert_eq!((used.files, used.moves, used.writes), (Files::Saved("s2".to_owned()), 2, true));
    sim.begins("b");
    sim.ends("b", Outcome::Ran, Some("s3"));
    let end = sim.events.iter().rfind(|event| event.kind == Kind::TaskEnd).expect("an end");
    assert_eq!(end.workspaces[0].saved.as_ref().map(|it| it.snapshot.as_str()), Some("s3"));
    let claim = sim.claim();
    assert_eq!((claim.home.as_str(), claim.snapshot(), claim.is_bound()), ("y", Some("s3"), false));
}

#[test]
fn a_claim_without_a_snapshot_cannot_move() {
    let tasks =
        vec![writer("a", &["w"], json!({})), writer("b", &["w"], json!({"runAfter": ["a"]}))];
    let mut sim = Sim::new(sharing(tasks, vec![]));
    sim.place("pr-a", "x");
    sim.begins("a");
    sim.ends("a", Outcome::Ran, None);
    assert_eq!(sim.claim().files, Files::AtHome);
    let needs = sim.needs("pr-b");
    assert_eq!((needs.home.as_deref(), needs.unsaved), (Some("x"), true));
    assert!(!sim.place("pr-b", "y") && sim.place("pr-b", "x"));
    sim.begins("b");
    sim.ends("b", Outcome::Ran, Some("s"));
    assert_eq!(sim.claim().snapshot(), Some("s"));
}

#[test]
fn an_interrupted_task_starts_again_with_the_original_files() {
    let tasks =
        vec![writer("a", &["w"], json!({})), writer("b", &["w"], json!({"runAfter": ["a"]}))];
    let mut sim = Sim::new(sharing(tasks, vec![]));
    sim.place("pr-a", "x");
    sim.begins("a");
    sim.ends("a", infra(), None);
    assert_eq!(sim.claim().files, Files::None, "nothing has ended yet");
    // Both the reset and the move increase the version.
    assert!(sim.place("pr-a", "y"));
    assert_eq!((sim.uses("a")[0].moves, sim.uses("a")[0].files.clone()), (3, Files::None));
    sim.begins("a");
    sim.ends("a", Outcome::Ran, Some("s1"));
    sim.place("pr-b", "y");
    sim.begins("b");
    sim.ends("b", infra(), None);
    // The old directory on the first agent is not used again.
    assert!(sim.place("pr-b", "x"));
    let used = sim.uses("b").remove(0);
    assert_eq!((used.files, used.moves), (Files::Saved("s1".to_owned()), 5));
}

#[test]
fn a_task_waits_while_its_claims_are_in_use_on_different_agents() {
    let tasks = vec![
        writer("a", &["w"], json!({})),
        writer("b", &["v"], json!({})),
        writer("both", &["w", "v"], json!({})),
    ];
    let mut submission = sharing(tasks, vec![]);
    // A pull request gets its own directory for a claim that only its files define.
    submission.context.get_or_insert_default().defined_claims = ["v".to_owned()].into();
    let mut sim = Sim::new(super::origins::with(super::origins::pull_request(1), submission));
    sim.place("pr-a", "x");
    sim.place("pr-b", "y");
    let needs = sim.needs("both");
    let mut apart = [needs.home.expect("one"), needs.apart.expect("the other")];
    apart.sort();
    assert_eq!(apart, ["x", "y"]);
    assert!(!sim.place("both", "x") && !sim.place("both", "y"));
    sim.begins("a");
    sim.ends("a", Outcome::Ran, Some("s"));
    assert!(!sim.place("both", "x") && sim.place("both", "y"));
}

/// Creates a workspace whose initial files are in the snapshot `s0`.
fn sent(name: &str) -> Value {
    let claim = tenon_tekton::snapshots::directory_claim("s0");
    json!({"name": name, "volumeClaimTemplate": serde_json::to_value(claim).expect("JSON")})
}

#[test]
fn runs_and_reruns_start_with_the_uploaded_directory() {
    let task = json!({"workspaces": [{"name": "w"}, {"name": "other"}]});
    let mut tasks =
        vec![writer("a", &["w"], task), writer("b", &["w"], json!({"runAfter": ["a"]}))];
    tasks[0]["taskSpec"]["workspaces"] = json!([{"name": "w"}, {"name": "other"}]);
    let mut submission = sharing(tasks, vec![]);
    if let tenon_engine::command::RunObject::PipelineRun(run) = &mut submission.run {
        run.spec.workspaces =
            serde_json::from_value(json!([sent("w"), sent("other")])).expect("two");
        let declared = json!([{"name": "w"}, {"name": "other"}]);
        let spec = run.spec.pipeline_spec.as_mut().expect("a pipeline");
        spec.workspaces = serde_json::from_value(declared).expect("two");
    }
    assert_eq!(submission.snapshots().collect::<Vec<_>>(), ["s0", "s0"]);
    let mut sim = Sim::new(submission.clone());
    // The snapshot must not be deleted before the first task uses it.
    assert!(sim.engine.claims(RUN).all(|(_, claim)| claim.snapshot() == Some("s0")));
    assert_eq!(sim.engine.claims(RUN).count(), 2);
    let needs = sim.needs("pr-a");
    assert_eq!((needs.home, needs.near.as_deref()), (None, Some("")));
    assert!(sim.place("pr-a", "x"));
    for used in sim.uses("a") {
        assert_eq!((used.files, used.moves), (Files::Saved("s0".to_owned()), 1), "{}", used.name);
    }
    sim.begins("a");
    sim.ends("a", Outcome::Ran, Some("s1"));
    assert_eq!(sim.needs("pr-b").near.as_deref(), Some("x"));
    sim.place("pr-b", "x");
    assert_eq!(sim.uses("b")[0].files, Files::Saved("s1".to_owned()));

    let whole = submission.again(RunId(ulid::Ulid(8)), Rerun::whole(RUN));
    let again = Sim::new(whole);
    let claims: Vec<_> = again.engine.claims(RunId(ulid::Ulid(8))).collect();
    assert_eq!(claims.len(), 2);
    assert!(claims.iter().all(|(_, claim)| claim.snapshot() == Some("s0")));
}

#[test]
fn a_pending_run_keeps_the_snapshot_of_its_directory() {
    let mut submission = sharing(vec![writer("a", &["w"], json!({}))], vec![]);
    submission.can_be_released = true;
    if let tenon_engine::command::RunObject::PipelineRun(run) = &mut submission.run {
        run.spec.workspaces = serde_json::from_value(json!([sent("w")])).expect("one");
        run.spec.status = "PipelineRunPending".to_owned();
    }
    let mut sim = Sim::new(submission);
    assert_eq!(sim.claim().snapshot(), Some("s0"));
    let time = sim.now;
    sim.apply(Command::Release { time, run: RUN });
    assert!(sim.place("pr-a", "x"));
    assert_eq!(sim.uses("a")[0].files, Files::Saved("s0".to_owned()));
}

#[test]
fn the_old_format_of_claims_can_be_read() {
    let old: Claim = serde_json::from_value(json!("agent-1")).expect("a home");
    assert_eq!((old.home.as_str(), old.moves, old.is_bound()), ("agent-1", 0, true));
    let mut new = old;
    (new.files, new.moves) = (Files::Saved("s".to_owned()), 4);
    let json = serde_json::to_value(&new).expect("JSON");
    assert_eq!(serde_json::from_value::<Claim>(json).expect("a claim"), new);
}

/// A model of the files on all agents, to check what each task sees.
#[derive(Default)]
struct FileModel {
    /// The agent of each directory and the attempts that have written to it, by claim, owner and
    /// number of the home.
    directories: BTreeMap<(String, String, u64), (String, BTreeSet<AttemptId>)>,
    snapshots: BTreeMap<String, BTreeSet<AttemptId>>,
    /// The attempts whose files later tasks must see, by claim.
    ended: BTreeMap<String, BTreeSet<AttemptId>>,
}

impl FileModel {
    /// Starts an attempt, and checks that its directories contain the files of all attempts that
    /// ended before it.
    fn begin(&mut self, attempt: &AttemptId, agent: &str, uses: &[ClaimUse]) {
        for used in uses {
            let key = (used.name.clone(), used.owner.to_string(), used.moves);
            let made = || match &used.files {
                Files::None => BTreeSet::new(),
                Files::Saved(snapshot) => self.snapshots[snapshot].clone(),
                Files::AtHome => panic!("{attempt}: {used:?} is nowhere"),
            };
            let (at, written) =
                self.directories.entry(key).or_insert_with(|| (agent.to_owned(), made()));
            assert_eq!(at, agent, "{attempt}: a directory is the claim's on one agent");
            let ended = self.ended.entry(used.name.clone()).or_default();
            assert!(ended.is_subset(written), "{attempt}: {ended:?} and {written:?}");
            let is_restarted = |earlier: &AttemptId| {
                (&earlier.task_run, earlier.attempt) == (&attempt.task_run, attempt.attempt)
            };
            assert!(!written.iter().any(is_restarted), "{attempt} finds its files in {written:?}");
            written.insert(attempt.clone());
        }
    }

    fn end(&mut self, attempt: &AttemptId, used: &ClaimUse, snapshot: Option<&str>, counts: bool) {
        let key = (used.name.clone(), used.owner.to_string(), used.moves);
        if let Some(snapshot) = snapshot {
            let (_, written) = &self.directories[&key];
            self.snapshots.insert(snapshot.to_owned(), written.clone());
        }
        if counts {
            self.ended.entry(used.name.clone()).or_default().insert(attempt.clone());
        }
    }
}

fn random_submission(random: &mut Random) -> Submission {
    let sets: [&[&str]; 4] = [&["w"], &["w"], &["v"], &["w", "v"]];
    let mut tasks = Vec::new();
    for index in 0..2 + random.below(6) {
        let mut more = json!({});
        if index > 0 && random.one_in(2) {
            more["runAfter"] = json!([format!("t{}", random.below(index))]);
        }
        if random.one_in(4) {
            more["onError"] = json!("continue");
        }
        if random.one_in(4) {
            more["retries"] = json!(1);
        }
        let set = sets[usize::try_from(random.below(4)).expect("small")];
        tasks.push(writer(&format!("t{index}"), set, more));
    }
    sharing(tasks, vec![writer("f", &["w"], json!({}))])
}

/// Creates agents with few slots. Some of them do not accept attempts.
fn fleet(random: &mut Random, used: &BTreeMap<String, tenon_engine::Usage>) -> Vec<Agent> {
    let names = ["x", "y", "z"];
    let closed = |random: &mut Random| match random.below(6) {
        0 => Some(UnavailableReason::Down),
        1 => Some(UnavailableReason::Draining),
        _ => None,
    };
    let agent = |name: &str| Agent {
        name: name.to_owned(),
        slots: 2,
        used: used.get(name).copied().unwrap_or_default(),
        closed: closed(random),
        ..Agent::default()
    };
    names.map(agent).into()
}

fn schedule(seed: u64) -> u64 {
    let mut random = Random(seed);
    let submission = random_submission(&mut random);
    let mut sim =
        if seed.is_multiple_of(5) { Sim::with_export(submission) } else { Sim::new(submission) };
    let mut disks = FileModel::default();
    let mut moved = 0;
    for round in 0..4_000u64 {
        if sim.engine.outcome(RUN).is_some() {
            return moved;
        }
        sim.now = sim.now.plus_millis(i64::try_from(random.below(4_000)).expect("small"));
        sim.apply(Command::Tick { time: sim.now });
        let mut waiting = Vec::new();
        for work in sim.engine.pending_work() {
            match work {
                Work::Place { attempt, since, not_before, requirements } => {
                    let head_start = sim.engine.head_start(attempt.run);
                    waiting.push(WaitingAttempt {
                        attempt,
                        since,
                        not_before,
                        head_start,
                        requirements,
                    });
                }
                Work::Start { attempt, agent } => {
                    let uses = sim.engine.claim_uses(&attempt);
                    disks.begin(&attempt, &agent, &uses);
                    moved += u64::from(uses.iter().any(|used| used.moves > 1));
                    let time = sim.now;
                    sim.report(&attempt, Report::StepStarted { time, step: "s".to_owned() });
                }
                _ => {}
            }
        }
        let agents = fleet(&mut random, sim.engine.used());
        let decided =
            plan(&SchedulerInput { now: sim.now, agents, waiting, ..SchedulerInput::default() });
        for placement in decided.placements {
            let (attempt, agent) = (placement.attempt, placement.agent);
            sim.apply(Command::Place {
                time: sim.now,
                attempt: attempt.clone(),
                agent: agent.clone(),
                labels: [].into(),
                claim_wait_ms: None,
            });
            assert_eq!(sim.engine.agent_of(&attempt), Some(agent.as_str()), "what is planned fits");
        }
        let placed: Vec<AttemptId> = sim.engine.placed().map(|(attempt, _)| attempt).collect();
        for attempt in placed {
            if !random.one_in(3) {
                continue;
            }
            let uses = sim.engine.claim_uses(&attempt);
            let began = !sim.engine.pending_work().iter().any(
                |work| matches!(work, Work::Start { attempt: other, .. } if *other == attempt),
            );
            let (outcome, counts) = match random.below(6) {
                0 => (infra(), false),
                _ if !began => (infra(), false),
                _ => (Outcome::Ran, true),
            };
            // A task never runs if it needs two unsaved claims from different agents. Therefore,
            // only `w` can fail to be saved.
            let fails = random.one_in(6);
            let mut workspaces = Vec::new();
            for used in &uses {
                let name = format!("{round}-{attempt}-{}", used.name);
                let saved = counts && (!fails || used.name == "v");
                let snapshot = saved.then_some(name.as_str());
                disks.end(&attempt, used, snapshot, counts);
                workspaces.push(workspace_use(used.name.clone(), snapshot));
            }
            if counts {
                let exit_code = i32::from(random.one_in(5));
                let ending = match exit_code {
                    0 => tenon_engine::report::Ending::Completed,
                    _ => tenon_engine::report::Ending::Error,
                };
                let step = "s".to_owned();
                sim.step_ended(
                    &attempt,
                    tenon_engine::report::StepEnd { step, exit_code, ending, ..Default::default() },
                );
            }
            let time = sim.now;
            sim.report(&attempt, Report::ended_with(time, outcome, workspaces));
        }
    }
    panic!("the run does not end: {:?}", sim.engine.pending_work());
}

#[test]
fn each_task_sees_the_files_of_all_tasks_that_ended_before_it() {
    let given = std::env::var("SEED").ok().and_then(|seed| seed.parse().ok());
    let seeds = given.map_or(0..400, |seed: u64| seed..seed + 1);
    let mut moved = 0;
    for seed in seeds {
        println!("SEED={seed}");
        moved += schedule(seed);
    }
    assert!(given.is_some() || moved > 200, "claims move: {moved}");
}

/// Executes a run, and returns its rerun. In `story`, `a` starts a task, `a=1` ends it with snapshot
/// 1, and `a!1` fails it. The snapshot `-` was not saved, and `gone` no longer exists.
fn rerun_after(submission: &Submission, story: &str) -> Rerun {
    let mut sim = Sim::new(submission.clone());
    for word in story.split(' ') {
        let Some((task, snapshot)) = word.split_once(['=', '!']) else {
            assert!(sim.place(word, "one"));
            sim.begins(word);
            continue;
        };
        let failed = Outcome::Refused { reason: "Failed".to_owned(), message: String::new() };
        let outcome = if word.contains('!') { failed } else { Outcome::Ran };
        sim.ends(task, outcome, Some(snapshot).filter(|snapshot| *snapshot != "-"));
    }
    let objects = sim.engine.objects(sim.run);
    let claims = sim.engine.claims(sim.run).map(|(key, claim)| (key.to_owned(), claim.clone()));
    let mut history = FileHistory::new(&objects, &claims.collect(), submission.rerun.as_ref());
    sim.events.iter().for_each(|event| history.add(event));
    let rerun = Rerun::from_failed(submission, &objects).expect(story);
    history.select_files(rerun, &objects, &|snapshot| snapshot != "gone")
}

/// Returns the kept tasks of a rerun, followed by its snapshots.
fn describe_rerun(rerun: &Rerun) -> String {
    let claims = rerun.claims.iter().flat_map(|claims| claims.homes.values());
    let words = rerun.keep.keys().map(String::as_str).chain(claims.filter_map(Claim::snapshot));
    words.collect::<Vec<_>>().join(" ")
}

/// Creates a run in which `b` and `c` follow `a`. `c` has one retry, and `f` is a `finally` task.
fn forked_pipeline(claim: &str) -> Submission {
    let tasks = vec![
        writer("a", &[claim], json!({})),
        writer("b", &[claim], json!({"runAfter": ["a"]})),
        writer("c", &[claim], json!({"runAfter": ["a"], "retries": 1})),
    ];
    sharing(tasks, vec![writer("f", &[claim], json!({}))])
}

#[test]
fn a_rerun_starts_with_the_files_that_its_tasks_started_with() {
    for (story, expected) in [
        ("a a!1 f f=2", ""),
        ("a a=1 c c=2 b b!3 f f=4", "a c 2"),
        ("a a=1 b b=2 c c!3 c c!4 f f=5", "a b 2"),
        ("a a=1 b b=2 c c!3 c c=4 f f!5", "a b c 4"),
        // A parallel task is only kept if the files were unchanged at its end.
        ("a a=1 b c c=2 b!3 f f=4", "a 1"),
        ("a a=1 c b b!1 c=2 f f=4", "a 1"),
        ("a a=1 b c c=1 b!3 f f=4", "a c 1"),
        // Tasks whose files are missing run again.
        ("a a=1 c c=gone b b!3 f f=4", "a 1"),
        ("a a=1 c c=- b b!3 f f=4", "a 1"),
        ("a a=- c c=- b b!- f f=-", ""),
        ("a a=1 b c b=2 c=gone f f!4", "a 1"),
    ] {
        for claim in ["w", "volume"] {
            let mut submission = forked_pipeline(claim);
            submission.context.get_or_insert_default().defined_claims = [claim.to_owned()].into();
            submission.origin = Some(Box::new(super::origins::pull_request(1)));
            let rerun = rerun_after(&submission, story);
            assert_eq!(describe_rerun(&rerun), expected, "{claim}: {story}");
        }
    }
}

#[test]
fn a_second_rerun_gets_no_files_of_failed_tasks() {
    let submission = forked_pipeline("w");
    let first = rerun_after(&submission, "a a=1 b c c=2 b!3 f f=4");
    let second = |change: fn(&mut Claim), story| {
        let mut first = first.clone();
        first.claims.iter_mut().flat_map(|claims| claims.homes.values_mut()).for_each(change);
        describe_rerun(&rerun_after(&submission.again(super::rerun::AGAIN, first), story))
    };
    assert_eq!(second(|_| {}, "b c c=5 b!6 f f=7"), "a 1");
    assert_eq!(second(|_| {}, "c c=5 b b!6 f f=7"), "a c 5");
    assert_eq!(second(|claim| claim.files = Files::Saved("gone".into()), "b c c=5 b!6 f f=7"), "");
    // An older release has started the first rerun in the directory of the failed run.
    assert_eq!(second(|claim| claim.home = "one".into(), "c c=5 b b!6 f f=7"), "");
}

#[test]
fn an_ignored_failure_stays_with_its_files_if_a_successful_task_has_seen_them() {
    let audit = writer("audit", &["w"], json!({"runAfter": ["a"], "onError": "continue"}));
    let submission = |after: &str| {
        let publish = writer("publish", &["w"], json!({"runAfter": [after]}));
        let tasks = vec![writer("a", &["w"], json!({})), audit.clone(), publish];
        sharing(tasks, vec![writer("f", &["w"], json!({}))])
    };
    for (after, story, expected) in [
        ("audit", "a a=1 audit audit!2 publish publish=3 f f!4", "a audit publish 3"),
        ("audit", "a a=1 audit audit!2 publish publish!3 f f=4", "a 1"),
        ("a", "a a=1 audit publish audit!2 publish=3 f f!4", "a audit publish 3"),
        ("a", "a a=1 publish publish=2 audit audit!3 f f!4", "a publish 2"),
    ] {
        assert_eq!(describe_rerun(&rerun_after(&submission(after), story)), expected, "{story}");
    }
}

/// Creates a run in which the three rows of `m` follow `a`.
fn matrix_pipeline(is_read_only: bool) -> Submission {
    let rows = json!({"params": [{"name": "row", "value": ["x", "y", "z"]}]});
    let mut matrix = writer("m", &["w"], json!({"runAfter": ["a"], "matrix": rows}));
    matrix["taskSpec"]["params"] = json!([{"name": "row", "type": "string"}]);
    matrix["taskSpec"]["workspaces"][0]["readOnly"] = json!(is_read_only);
    let last = writer("last", &["w"], json!({"runAfter": ["m"]}));
    sharing(vec![writer("a", &["w"], json!({})), matrix, last], Vec::new())
}

/// Returns the description of a rerun, followed by the kept rows of `m`.
fn describe_rows(rerun: &Rerun) -> String {
    let is_kept = |row: &String| {
        [RUN, super::rerun::AGAIN].iter().any(|run| rerun.keeps(*run, "m", &format!("pr-m-{row}")))
    };
    let rows: String = (0..3).map(|row| row.to_string()).filter(is_kept).collect();
    format!("{} [{rows}]", describe_rerun(rerun))
}

#[test]
fn a_row_is_only_kept_if_the_rerun_starts_with_its_changes() {
    for (story, expected) in [
        ("a a=1 m-0 m-0=2 m-2 m-2=3 m-1 m-1!4", "a 3 [02]"),
        ("a a=1 m-0 m-0=2 m-1 m-2 m-2=3 m-1!4", "a 2 [0]"),
        ("a a=1 m-0 m-1 m-2 m-0=1 m-2=2 m-1!3", "a 1 [0]"),
        ("a a=1 m-0 m-0=gone m-1 m-1!3 m-2 m-2=4", "a 1 []"),
        ("a a=gone m-0 m-1 m-2 m-0=gone m-2=gone m-1!3", " []"),
    ] {
        assert_eq!(
            describe_rows(&rerun_after(&matrix_pipeline(false), story)),
            expected,
            "{story}"
        );
    }
    let readers = rerun_after(&matrix_pipeline(true), "a a=1 m-0 m-1 m-2 m-1!- m-0=- m-2=-");
    assert_eq!(describe_rows(&readers), "a 1 [02]");
}

#[test]
fn a_second_rerun_keeps_the_rows_whose_changes_the_first_one_started_with() {
    let submission = matrix_pipeline(false);
    let first = rerun_after(&submission, "a a=1 m-0 m-0=2 m-1 m-2 m-2=3 m-1!4");
    let again = submission.again(super::rerun::AGAIN, first);
    for (story, expected) in [
        ("m-1 m-2 m-2=5 m-1!6", "a 2 [0]"),
        ("m-2 m-2=5 m-1 m-1!6", "a 5 [02]"),
        ("m-1 m-1=5 m-2 m-2=6 last last!7", "a m 6 [012]"),
        ("m-1 m-1=5 m-2 m-2=gone last last!7", "a 5 [01]"),
    ] {
        assert_eq!(describe_rows(&rerun_after(&again, story)), expected, "{story}");
    }
}
