//! Tests of the comparisons, in which an agent looks for a cached result without a slot.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Value, json};
use tenon_engine::claims::Files;
use tenon_engine::command::CancelMode;
use tenon_engine::event::{Kind, Status};
use tenon_engine::plan::{Agent, Packing, Scheduler, WaitingAttempt};
use tenon_engine::report::{Outcome, Report, Transfer, WorkspaceUse};
use tenon_engine::task_cache::{CacheStatus, InputsUse};
use tenon_engine::work::{Requirements, Usage};
use tenon_engine::{AttemptId, Command, Submission, Time, Work};

use super::sim::*;
use super::warm_caches::{annotated, build, run_of, run_on, with_annotation};

fn separate(run: Submission) -> Submission {
    with_annotation(run, "tenon.dev/separate-workspaces", "true")
}

/// Returns `build` and a task without inputs that can run beside it.
fn build_and_other() -> Vec<Value> {
    vec![build(), annotated("other", json!({}))]
}

impl Sim {
    /// Caches a result of `build`, and submits `next`.
    fn after_first_build(next: Submission) -> Sim {
        let mut first = next.clone();
        first.run = run_of(vec![build()]).run;
        first.run.metadata_mut().annotations.clone_from(&next.run.metadata().annotations);
        let mut sim = Sim::with_export(first);
        sim.execute("one");
        sim.push(next);
        sim.events.clear();
        sim
    }

    fn waiting_attempt(&self, task: &str) -> AttemptId {
        let waiting = self.engine.pending_work_of(self.run).into_iter().find_map(|it| match it {
            Work::Place { attempt, .. } if attempt.task_run.ends_with(task) => Some(attempt),
            _ => None,
        });
        waiting.expect("an attempt that waits for an agent")
    }

    fn place_on_b(&mut self, attempt: &AttemptId) {
        let (time, attempt, agent) = (self.now, attempt.clone(), "b".to_owned());
        let labels = BTreeMap::new();
        self.apply(Command::Place { time, attempt, agent, labels, claim_wait_ms: None });
    }

    fn compare_build(&mut self) -> AttemptId {
        let comparison = self.waiting_attempt("build").comparison();
        self.place_on_b(&comparison);
        assert_eq!(self.engine.agent_of(&comparison), Some("b"));
        comparison
    }

    /// Reports a hit that has saved this snapshot, or none.
    fn report_hit(&mut self, comparison: &AttemptId, saved: Option<&str>) {
        let used_key = Some(self.engine.input_candidates(comparison)[0].key.clone());
        let inputs = InputsUse { digest: "one".to_owned(), used_key, ..InputsUse::default() };
        let used = WorkspaceUse {
            claim: self.engine.claim_uses(comparison).remove(0).name,
            saved: saved.map(|id| Transfer { snapshot: id.to_owned(), ..Transfer::default() }),
            ..WorkspaceUse::default()
        };
        self.report(comparison, Report::Started { time: self.now });
        let ended = Report::Ended {
            time: self.now,
            outcome: Outcome::Known,
            workspaces: vec![used],
            directory_caches: Vec::new(),
            inputs: Some(Box::new(inputs)),
        };
        self.report(comparison, ended);
    }

    fn start_other(&mut self) -> AttemptId {
        let other = self.waiting_attempt("other");
        self.place_on_b(&other);
        self.report(&other, Report::StepStarted { time: self.now, step: "s".to_owned() });
        other
    }

    fn files_of_claim(&self) -> Option<Files> {
        self.engine.claims(self.run).next().map(|(_, claim)| claim.files.clone())
    }

    fn assert_build_waits_again(&self) {
        let attempt = self.waiting_attempt("build");
        assert_eq!(attempt.placement, 1);
        assert!(!self.engine.can_compare(&attempt));
        assert!(self.events.iter().all(|event| event.task.as_deref() != Some("build")));
    }
}

#[test]
fn a_hit_uses_no_slot_and_has_the_events_of_an_ordinary_hit() {
    for run in [run_of(vec![build()]), separate(run_of(vec![build()]))] {
        let (mut sim, mut ordinary) =
            (Sim::after_first_build(run.clone()), Sim::after_first_build(run));
        let comparison = sim.compare_build();
        assert_eq!(sim.engine.used().get("b"), None);
        let explained = sim.engine.explain(sim.run).unwrap().tasks.remove(0).message;
        assert!(explained.ends_with("agent b compares its inputs with cached results"));
        sim.report_hit(&comparison, Some("derived"));
        assert_eq!(sim.files_of_claim(), Some(Files::Saved("derived".to_owned())));

        ordinary.execute("one");
        let describe = |sim: &Sim| {
            let events = sim.events.iter().map(|event| {
                let cache = event.cache.as_ref().map(|cache| cache.status);
                (short(event), event.placement, event.span_id.clone(), cache, event.results.clone())
            });
            events.collect::<Vec<_>>()
        };
        assert_eq!(describe(&sim), describe(&ordinary));
        assert_eq!(sim.cache_use().status, CacheStatus::Hit);
    }
}

#[test]
fn a_miss_or_a_lost_agent_returns_the_attempt_to_the_queue_without_an_event() {
    let lost = Outcome::Infra { reason: "infra/agent-lost".to_owned(), message: String::new() };
    // The last outcome names no candidate.
    for outcome in [Outcome::Stopped, lost, Outcome::Ran, Outcome::Known] {
        let mut sim = Sim::after_first_build(run_of(vec![build()]));
        let comparison = sim.compare_build();
        sim.report(&comparison, Report::Started { time: sim.now });
        sim.end(&comparison, outcome);
        sim.assert_build_waits_again();
        sim.place_on_b(&comparison);
        assert_eq!(sim.engine.agent_of(&comparison), None);
        assert_eq!(sim.execute("two").status, CacheStatus::Stored);
        assert_eq!(sim.task_end().placement, Some(1));
    }
}

#[test]
fn a_hit_makes_the_directory_of_a_shared_workspace_outdated() {
    let mut after_other = build();
    after_other["runAfter"] = json!(["other"]);
    let mut sim = Sim::after_first_build(run_of(vec![annotated("other", json!({})), after_other]));
    let other = sim.waiting_attempt("other");
    sim.place_on_b(&other);
    sim.finish_with(&other, "other");
    let claim = |sim: &Sim| sim.engine.claims(sim.run).next().unwrap().1.clone();
    let (comparison, before) = (sim.compare_build(), claim(&sim));
    assert_eq!(sim.engine.claim_uses(&comparison)[0].files, before.files);
    sim.report_hit(&comparison, Some("derived"));
    assert_eq!((claim(&sim).home, claim(&sim).moves), (before.home, before.moves + 1));
}

#[test]
fn a_hit_without_its_layer_does_not_count() {
    let mut sim = Sim::after_first_build(separate(run_of(vec![build()])));
    let comparison = sim.compare_build();
    sim.report_hit(&comparison, None);
    sim.assert_build_waits_again();
}

#[test]
fn a_hit_never_replaces_the_files_of_a_parallel_task() {
    for has_ended in [false, true] {
        let mut sim = Sim::after_first_build(run_of(build_and_other()));
        let comparison = sim.compare_build();
        let other = sim.start_other();
        if has_ended {
            sim.end_with_inputs(&other, Outcome::Ran, None);
        }
        let before = sim.files_of_claim();
        sim.report_hit(&comparison, Some("derived"));
        sim.assert_build_waits_again();
        assert_eq!(sim.files_of_claim(), before);
    }
}

#[test]
fn a_hit_without_changes_names_the_snapshot_of_a_parallel_task() {
    let mut sim = Sim::after_first_build(run_of(build_and_other()));
    let comparison = sim.compare_build();
    let other = sim.start_other();
    sim.end_with_inputs(&other, Outcome::Ran, None);
    sim.report_hit(&comparison, None);
    assert_eq!(sim.cache_use().status, CacheStatus::Hit);
    let saved = sim.task_end().workspaces[0].saved.clone().unwrap().snapshot;
    assert_eq!(saved, format!("after-{}", sim.run));
    assert_eq!(sim.files_of_claim(), Some(Files::Saved(saved)));
}

#[test]
fn a_cancelled_comparison_leaves_no_changes() {
    let mut sim = Sim::after_first_build(run_of(vec![build()]));
    let comparison = sim.compare_build();
    sim.cancel(CancelMode::Cancelled);
    sim.report_hit(&comparison, Some("derived"));
    let end = sim.events.iter().rfind(|event| event.kind == Kind::TaskEnd).unwrap();
    assert_eq!((end.status, end.placement), (Some(Status::Cancelled), Some(1)));
    assert_eq!(sim.files_of_claim(), None);
}

#[test]
fn only_attempts_with_candidates_and_snapshots_are_compared() {
    let can_compare = |sim: &Sim| sim.engine.can_compare(&sim.waiting_attempt("build"));
    let run = || run_of(vec![build()]);
    assert!(can_compare(&Sim::after_first_build(run())));
    assert!(!can_compare(&Sim::new(run())), "no result");
    assert!(!can_compare(&Sim::after_first_build(with_previous_rules(run()))));

    let mut sim = Sim::after_first_build(run());
    sim.push(with_annotation(run(), "tenon.dev/cache-mode", "refresh"));
    assert!(!can_compare(&sim), "a refresh");
    sim.push(run_of(build_and_other()));
    let other = sim.start_other();
    sim.end(&other, Outcome::Ran);
    assert!(!can_compare(&sim), "an unsaved home");

    let csi = json!({"driver": "directory.tenon.dev", "volumeAttributes": {"path": "/a"}});
    let local = || run_on(json!({"csi": csi}), vec![build()]);
    sim.push(local());
    sim.execute("one");
    sim.push(local());
    assert!(!can_compare(&sim), "a directory");
}

#[test]
fn full_agents_get_a_limited_number_of_comparisons() {
    let used = Usage { attempts: 1, ..Usage::default() };
    let full = |name: &str| Agent { name: name.to_owned(), slots: 1, used, ..Agent::default() };
    let mut scheduler = Scheduler::new(Packing::default());
    scheduler.set_agent(full("old"));
    scheduler.set_agent(Agent { can_compare: true, ..full("new") });
    let row =
        |row: u32| AttemptId { run: RUN, task_run: row.to_string(), attempt: 1, placement: 1 };
    let update = |scheduler: &mut Scheduler, waiting: std::ops::Range<u32>, running: usize| {
        let agents = vec!["new".to_owned(); running];
        scheduler.set_comparisons(RUN, waiting.clone().map(row).collect(), agents);
        for attempt in waiting.map(row) {
            let (since, requirements) = (Time(0), Arc::new(Requirements::default()));
            let (not_before, head_start) = (since, None);
            scheduler.wait(WaitingAttempt { attempt, since, not_before, head_start, requirements });
        }
        let placements = scheduler.schedule(Time(0), 100).into_iter();
        let placements = placements.inspect(|placement| assert_eq!(placement.agent, "new"));
        placements.map(|placement| placement.attempt).collect::<Vec<_>>()
    };
    assert_eq!(update(&mut scheduler, 0..6, 0), [0, 1, 2, 3].map(|it| row(it).comparison()));
    assert_eq!(update(&mut scheduler, 0..6, 0), []);
    scheduler.settle(&row(3).comparison());
    assert_eq!(update(&mut scheduler, 3..6, 3), [row(3).comparison()]);
    assert_eq!(update(&mut scheduler, 4..6, 3), [row(4).comparison()]);
}
