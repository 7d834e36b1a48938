//! Tests of shared claims, which outlive runs.

mod eviction;
mod lost;
mod missing;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;

use super::origins;
use super::sim::{pipeline_run, task_run, with_previous_rules};
use tenon_engine::claims::{ClaimUse, Files};
use tenon_engine::plan::{Agent, Packing, Scheduler, WaitingAttempt};
use tenon_engine::report::{Ending, Outcome, Report, StepEnd, Transfer, WorkspaceUse};
use tenon_engine::shared::{RemoveClaimError, UnusedDirectory};
use tenon_engine::{AttemptId, Command, Engine, RunId, SharedClaim, Submission, Time, Work};
use tenon_tekton::names::claim_name;

const NOW: Time = Time(1_700_000_000_000);
/// The size of each snapshot. It is large enough that tasks wait a while to avoid a transfer.
const SNAPSHOT_BYTES: u64 = 100 << 20;

/// Creates a run that writes to the claim `cache`.
fn build(run: u128) -> Submission {
    let mut submission = task_run(json!({
        "workspaces": [{"name": "w", "persistentVolumeClaim": {"claimName": "cache"}}],
        "taskSpec": {
            "workspaces": [{"name": "w"}],
            "steps": [{"name": "s", "image": "busybox", "script": "echo"}],
        },
    }));
    submission.run_id = id(run);
    submission
}

fn id(run: u128) -> RunId {
    RunId(ulid::Ulid(run))
}

#[derive(Default)]
struct ClaimTest {
    engine: Engine,
    board: Scheduler,
}

impl ClaimTest {
    fn submit(&mut self, run: u128) {
        let submission = Box::new(build(run));
        self.engine.apply(Command::Submit { time: NOW, submission });
    }

    fn submit_with_previous_rules(&mut self, run: u128) {
        let submission = Box::new(with_previous_rules(build(run)));
        self.engine.apply(Command::Submit { time: NOW, submission });
    }

    fn make(&mut self) -> RunId {
        self.engine.make_claim(NOW, "default", "cache", None);
        self.claim().id
    }

    fn claim(&self) -> SharedClaim {
        self.engine.shared_claims().next().expect("a claim").1.clone()
    }

    fn attempt(&self, run: u128) -> AttemptId {
        let place = self.engine.pending_work_of(id(run)).into_iter().find_map(|work| match work {
            Work::Place { attempt, .. } => Some(attempt),
            _ => None,
        });
        place.or_else(|| Some(self.engine.placed_of(id(run)).next()?.0)).expect("an attempt")
    }

    fn place(&mut self, run: u128, agent: &str) -> bool {
        let attempt = self.attempt(run);
        let agent = agent.to_owned();
        self.engine.apply(Command::Place {
            time: NOW,
            attempt: attempt.clone(),
            agent,
            labels: [].into(),
            claim_wait_ms: None,
        });
        self.engine.agent_of(&attempt).is_some()
    }

    fn uses(&self, run: u128) -> ClaimUse {
        self.engine.claim_uses(&self.attempt(run)).remove(0)
    }

    fn ends(&mut self, run: u128, snapshot: Option<&str>) {
        let attempt = self.attempt(run);
        let step = "s".to_owned();
        let end = StepEnd { step: step.clone(), ending: Ending::Completed, ..StepEnd::default() };
        let saved = snapshot.map(|it| Transfer {
            snapshot: it.into(),
            bytes: SNAPSHOT_BYTES,
            ..Transfer::default()
        });
        let used = WorkspaceUse { claim: "cache".into(), saved, ..WorkspaceUse::default() };
        for report in [
            Report::StepStarted { time: NOW, step },
            Report::StepEnded { time: NOW, end },
            Report::ended_with(NOW, Outcome::Ran, vec![used]),
        ] {
            self.engine.apply(Command::Report { time: NOW, attempt: attempt.clone(), report });
        }
    }

    fn loses(&mut self, run: u128) {
        self.interrupts(run, "infra/agent-lost");
    }

    fn interrupts(&mut self, run: u128, reason: &str) {
        let attempt = self.attempt(run);
        let outcome = Outcome::Infra { reason: reason.into(), message: String::new() };
        let report = Report::ended(NOW, outcome);
        self.engine.apply(Command::Report { time: NOW, attempt, report });
    }

    /// Updates the scheduler in the same way as the leader.
    fn look(&mut self, runs: &[u128]) {
        for (claim, seat) in self.engine.take_claim_locations() {
            self.board.set_claim_location(claim, seat);
        }
        for run in runs {
            for work in self.engine.pending_work_of(id(*run)) {
                if let Work::Place { attempt, since, not_before, requirements } = work {
                    let head_start = self.engine.head_start(attempt.run);
                    self.board.wait(WaitingAttempt {
                        attempt,
                        since,
                        not_before,
                        head_start,
                        requirements,
                    });
                }
            }
        }
    }

    /// Performs a scheduling round and applies its placements.
    fn wave(&mut self, now: Time) -> Vec<(u128, String)> {
        let mut placed = Vec::new();
        for placement in self.board.schedule(now, 100) {
            let (attempt, agent) = (placement.attempt, placement.agent);
            let run = attempt.run.0.0;
            self.engine.apply(Command::Place {
                time: now,
                attempt: attempt.clone(),
                agent: agent.clone(),
                labels: [].into(),
                claim_wait_ms: None,
            });
            assert_eq!(
                self.engine.agent_of(&attempt),
                Some(agent.as_str()),
                "what is planned fits"
            );
            self.board.settle(&attempt);
            placed.push((run, agent));
        }
        placed
    }
}

#[test]
fn a_shared_claim_moves_only_while_it_is_unused() {
    let mut fleet = ClaimTest::default();
    let claim = fleet.make();
    (1..=3).for_each(|run| fleet.submit(run));
    assert!(fleet.place(1, "x"));
    assert!(!fleet.place(2, "y"), "two agents would use one claim");
    assert!(fleet.place(2, "x"));
    let first = fleet.uses(1);
    assert_eq!((first.owner, first.moves, first.files), (fleet.uses(2).owner, 1, Files::None));
    assert!(first.owner != claim && first.owner != id(1));
    fleet.ends(1, Some("s1"));
    assert!(!fleet.place(3, "y"), "the second still uses it");
    fleet.ends(2, Some("s2"));
    assert!(fleet.place(3, "y"));
    let moved = fleet.uses(3);
    assert_eq!((moved.files, moved.moves), (Files::Saved("s2".to_owned()), 2));
    assert_ne!(moved.owner, first.owner);
    let known = fleet.claim();
    assert_eq!((known.bytes, known.used, known.is_used()), (Some(SNAPSHOT_BYTES), Some(NOW), true));
    // The previous agent keeps its directory until the new one is known to have the files.
    assert!(fleet.engine.take_unused_directories().is_empty());
    assert!(fleet.engine.needs_directory("x", first.owner));
    fleet.ends(3, Some("s3"));
    let left = UnusedDirectory { agent: "x".to_owned(), owner: first.owner };
    assert_eq!(fleet.engine.take_unused_directories(), [left].into());
    assert!(
        fleet.engine.needs_directory("y", moved.owner)
            && !fleet.engine.needs_directory("x", first.owner)
    );
}

#[test]
fn a_lost_agent_interrupts_all_runs_that_use_its_claim() {
    let mut fleet = ClaimTest::default();
    fleet.make();
    (1..=3).for_each(|run| fleet.submit(run));
    fleet.place(1, "x");
    fleet.ends(1, Some("s1"));
    assert!(fleet.place(2, "x") && fleet.place(3, "x"));
    fleet.loses(2);
    assert_eq!(fleet.engine.pending_work_of(id(2)), [], "it was not lost for the other yet");
    fleet.loses(3);
    assert!(fleet.place(2, "y") && fleet.place(3, "y"));
    assert_eq!(fleet.uses(3).files, Files::Saved("s1".to_owned()));
}

#[test]
fn a_claim_in_use_cannot_be_removed_and_a_new_one_has_a_new_id() {
    let mut fleet = ClaimTest::default();
    let first = fleet.make();
    fleet.submit(1);
    let remove =
        |fleet: &mut ClaimTest, claim| fleet.engine.remove_claim("default", "cache", claim);
    assert_eq!(
        remove(&mut fleet, first),
        Err(RemoveClaimError::Held(vec![id(1)])),
        "it waits for it"
    );
    fleet.place(1, "x");
    let owner = fleet.uses(1).owner;
    fleet.ends(1, None);
    assert_eq!(fleet.make(), first, "one that is there stays");
    assert_eq!(remove(&mut fleet, first), Ok(()));
    let left = UnusedDirectory { agent: "x".to_owned(), owner };
    assert_eq!(fleet.engine.take_unused_directories(), [left].into());
    let second = fleet.make();
    assert_ne!(first, second);
    // The same command can be proposed twice.
    assert_eq!(remove(&mut fleet, first), Err(RemoveClaimError::Unknown));
    fleet.submit(2);
    fleet.place(2, "x");
    let used = fleet.uses(2);
    assert_eq!(used.files, Files::None);
    assert_ne!(used.owner, owner);
}

#[test]
fn a_run_of_generation_17_keeps_the_directory_that_replaces_its_missing_claim() {
    let mut fleet = ClaimTest::default();
    fleet.submit_with_previous_rules(1);
    fleet.make();
    fleet.submit(2);
    assert!(fleet.place(1, "x") && fleet.place(2, "y"));
    assert_eq!(fleet.uses(1).owner, id(1), "there was none when it began");
    assert_ne!(fleet.uses(2).owner, id(2));
    assert_eq!(fleet.claim().holders().collect::<Vec<_>>(), [id(2)]);
    fleet.ends(2, Some("s"));
    assert_eq!(fleet.claim().holders().count(), 0);
}

#[test]
fn a_shared_claim_cannot_take_the_place_of_a_claim_template() {
    let spec = json!({
        "workspaces": [{"name": "w"}],
        "steps": [{"name": "s", "image": "busybox", "script": "echo"}],
    });
    let workspaces = json!([{"name": "w", "volumeClaimTemplate": {"spec": {}}}]);
    let task = json!({"name": "a", "workspaces": [{"name": "w"}], "taskSpec": spec});
    let pipeline = json!({"workspaces": [{"name": "w"}], "tasks": [task]});
    for mut submission in [
        task_run(json!({"workspaces": workspaces, "taskSpec": spec})),
        pipeline_run(json!({"workspaces": workspaces, "pipelineSpec": pipeline})),
    ] {
        submission.run_id = id(1);
        submission.run.metadata_mut().uid = "known-to-others".to_owned();
        let name = claim_name(&Default::default(), "w", "known-to-others");
        let mut fleet = ClaimTest::default();
        fleet.engine.make_claim(NOW, "default", &name, None);
        fleet.engine.apply(Command::Submit { time: NOW, submission: Box::new(submission) });
        assert!(fleet.place(1, "x"));
        assert_eq!((fleet.uses(1).name, fleet.uses(1).owner), (name, id(1)));
        assert_eq!(fleet.claim().holders().count(), 0);
    }
}

#[test]
fn exported_claims_can_be_imported() {
    let mut fleet = ClaimTest::default();
    fleet.make();
    fleet.submit(1);
    fleet.place(1, "x");
    let mut other = Engine::starting_at(fleet.engine.next_seq());
    other.import_claims(&fleet.engine.export_claims().expect("a change")).expect("claims");
    other.import(&fleet.engine.export(id(1)).expect("a run")).expect("a run");
    assert_eq!(other, fleet.engine);
    assert_eq!(fleet.engine.export_claims(), None, "nothing has changed since");
    assert!(other.import_claims(b"{").is_err());
    fleet.engine = other;
    fleet.ends(1, Some("s"));
    assert!(!fleet.claim().is_used() && fleet.claim().holders().count() == 0);
}

#[test]
fn the_scheduler_places_all_users_of_a_claim_on_one_agent() {
    let mut fleet = ClaimTest { board: Scheduler::new(Packing::Spread), ..ClaimTest::default() };
    fleet.make();
    for (name, slots) in [("x", 2), ("y", 2), ("z", 2)] {
        fleet.board.set_agent(Agent { name: name.into(), slots, ..Agent::default() });
    }
    // The size of the snapshot determines how long later tasks wait for `x`.
    fleet.submit(9);
    assert!(fleet.place(9, "x"));
    fleet.ends(9, Some("s0"));
    let runs = [1, 2, 3, 4];
    runs.iter().for_each(|run| fleet.submit(*run));
    fleet.look(&runs);
    assert_eq!(fleet.wave(NOW), [(1, "x".to_owned()), (2, "x".to_owned())]);
    fleet.board.set_used("x", tenon_engine::Usage { attempts: 2, ..Default::default() });
    fleet.look(&runs[2..]);
    let third = fleet.attempt(3);
    let explained = fleet.board.explain(std::slice::from_ref(&third)).remove(0);
    assert_eq!(
        explained.message,
        "3 agents: 2 do not have the run's volume, 1 is full: no free slot; claim cache is in use on x"
    );
    // The runs end, but `x` has no free slot. After some time, the claim moves to another agent.
    fleet.ends(1, Some("s1"));
    fleet.ends(2, Some("s2"));
    fleet.look(&[]);
    assert_eq!(fleet.wave(NOW), []);
    let later = fleet.board.next_round().expect("a time to wait for");
    let placed: BTreeMap<u128, String> = fleet.wave(later).into_iter().collect();
    assert_eq!(placed.values().collect::<BTreeSet<_>>().len(), 1);
    assert!(placed.len() == 2 && !placed.values().any(|agent| agent == "x"));
    // If there is no snapshot, tasks must wait for the agent that has the files.
    fleet.ends(3, None);
    fleet.ends(4, None);
    fleet.submit(5);
    fleet.look(&[5]);
    let home = fleet.claim().place.expect("a home").home;
    fleet.board.remove_agent(&home);
    assert_eq!(fleet.wave(later), []);
    let explained = fleet.board.explain(&[fleet.attempt(5)]).remove(0).message;
    assert!(
        explained.contains(&format!("the files of claim cache are only on {home}")),
        "{explained}"
    );
}

impl ClaimTest {
    /// Executes a run that leaves the snapshot `leaves`. Returns the files that it found, or
    /// `None` if its task was refused.
    fn execute(&mut self, submission: Submission, leaves: &str) -> Option<Files> {
        let run = submission.run_id.0.0;
        self.engine.apply(Command::Submit { time: NOW, submission: Box::new(submission) });
        if self.engine.outcome(id(run)).is_some() {
            return None;
        }
        assert!(self.place(run, "a"));
        let found = self.uses(run).files;
        self.ends(run, Some(leaves));
        Some(found)
    }
}

#[test]
fn neither_pull_requests_nor_manual_runs_change_a_claim_of_the_main_branch() {
    let mut test = ClaimTest::default();
    test.make();
    let saved = |snapshot: &str| Some(Files::Saved(snapshot.to_owned()));
    let mut execute = |run, origin, leaves| test.execute(origins::with(origin, build(run)), leaves);

    assert_eq!(execute(1, origins::manual(), "seed"), Some(Files::None));
    assert_eq!(execute(2, origins::fork(7), "fork"), saved("seed"));
    assert_eq!(execute(3, origins::main_branch(), "main"), saved("seed"));
    assert_eq!(execute(4, origins::manual(), "manual"), None);
    assert_eq!(execute(5, origins::pull_request(8), "request"), saved("main"));
    assert_eq!(execute(6, origins::main_branch(), "main"), saved("main"));
}

#[test]
fn a_main_branch_can_share_its_claims_with_manual_runs() {
    let mut test = ClaimTest::default();
    test.make();
    test.execute(origins::with(origins::main_branch(), build(1)), "main");
    let mut sharing = origins::with(origins::main_branch(), build(2));
    sharing
        .run
        .metadata_mut()
        .annotations
        .insert("tenon.dev/claim-scope".into(), "namespace".into());
    test.execute(sharing, "main");
    test.execute(origins::with(origins::manual(), build(3)), "manual");
    assert_eq!(test.claim().place.unwrap().snapshot(), Some("manual"));
}

#[test]
fn a_repository_only_gives_up_its_own_reservation() {
    let main = |run, repository: &str, scope: &str| {
        let repository = repository.to_owned();
        let origin = tenon_engine::VerifiedOrigin { repository, ..origins::main_branch() };
        let mut submission = origins::with(origin, build(run));
        let annotations = &mut submission.run.metadata_mut().annotations;
        annotations.insert("tenon.dev/claim-scope".into(), scope.into());
        submission
    };
    let mut test = ClaimTest::default();
    test.make();
    test.execute(main(1, "app", "repositories"), "main");
    test.execute(main(2, "lib", "repositories"), "main");
    for (run, repository, last_writer) in [(3, "lib", "main"), (5, "app", "manual")] {
        test.execute(main(run, repository, "namespace"), "main");
        test.execute(origins::with(origins::manual(), build(run + 1)), "manual");
        assert_eq!(test.claim().place.unwrap().snapshot(), Some(last_writer));
    }
}

#[test]
fn a_claim_is_only_shared_if_all_pipelines_of_the_main_branch_share_it() {
    let main = |run, pipeline: &str, scope: &str| {
        let pipeline = pipeline.to_owned();
        let origin = tenon_engine::VerifiedOrigin { pipeline, ..origins::main_branch() };
        let mut submission = origins::with(origin, build(run));
        let annotations = &mut submission.run.metadata_mut().annotations;
        annotations.insert("tenon.dev/claim-scope".into(), scope.into());
        submission
    };
    let mut test = ClaimTest::default();
    test.make();
    test.execute(main(1, "seed", "repositories"), "main");
    test.execute(main(2, "deploy", "repositories"), "main");
    for (run, pipeline, last_writer) in [(3, "seed", "main"), (5, "deploy", "manual")] {
        test.execute(main(run, pipeline, "namespace"), "main");
        test.execute(origins::with(origins::manual(), build(run + 1)), "manual");
        assert_eq!(test.claim().place.unwrap().snapshot(), Some(last_writer));
    }
}

#[test]
fn an_older_commit_does_not_change_whether_the_main_branch_shares_a_claim() {
    let main = |run, is_outdated, scope: &str| {
        let origin = tenon_engine::VerifiedOrigin { is_outdated, ..origins::main_branch() };
        let mut submission = origins::with(origin, build(run));
        let annotations = &mut submission.run.metadata_mut().annotations;
        annotations.insert("tenon.dev/claim-scope".into(), scope.into());
        submission
    };
    for (current, older, last_writer) in
        [("repositories", "namespace", "main"), ("namespace", "repositories", "manual")]
    {
        // The older commit has a run that has waited, a rerun, or a nested run.
        let nested = origins::main_branch().for_nested_run(id(1)).for_nested_run(id(5));
        let nested = origins::with(nested, main(6, false, older));
        for late in [main(1, false, older), main(3, true, older), nested] {
            let mut test = ClaimTest::default();
            test.make();
            test.execute(main(2, false, current), "main");
            test.execute(late, "main");
            test.execute(origins::with(origins::manual(), build(4)), "manual");
            assert_eq!(test.claim().place.unwrap().snapshot(), Some(last_writer));
        }
    }
}

#[test]
fn the_nested_run_of_a_pull_request_starts_with_the_files_of_its_parent() {
    let mut test = ClaimTest::default();
    test.make();
    test.execute(origins::with(origins::main_branch(), build(1)), "main");
    test.execute(origins::with(origins::pull_request(7), build(2)), "parent");
    let nested = origins::with(origins::pull_request(7).for_nested_run(id(2)), build(3));
    assert_eq!(test.execute(nested, "nested"), Some(Files::Saved("parent".to_owned())));
}
