//! Tests for the index of a run's events without step output.

use tenon_engine::work::Work;
use tenon_engine::{AttemptId, Report, RunId, Time};
use tenon_store::{Batch, Store};

use super::forget_tests::{TestMember, id, submit};
use super::record::keys;
use crate::command::Command;

/// Starts a run on an agent and adds this number of output chunks.
fn start_run_with_output(member: &mut TestMember, run: u64, chunks: u64) -> RunId {
    let (run, time) = (id(run), Time(10));
    let (agent, incarnation) = (format!("of-{run}"), "x".to_owned());
    member.apply(&Command::Agent {
        time,
        agent: agent.clone(),
        incarnation: incarnation.clone(),
        running: Vec::new(),
        offer: Box::default(),
        lease_ms: 30_000,
        term: 1,
    });
    member.apply(&submit(run, 10, None));
    let attempt = waiting_attempt(member, run);
    member.apply(&Command::Place {
        time,
        attempt: attempt.clone(),
        agent: agent.clone(),
        secrets: Default::default(),
        claim_wait_ms: None,
    });
    let output = |_| Report::Output {
        time,
        container: "say".to_owned(),
        sidecar: false,
        lines: 1,
        chunk: vec![1],
    };
    let started = [Report::Started { time }, Report::StepStarted { time, step: "say".to_owned() }];
    for (number, report) in (1..).zip(started.into_iter().chain((0..chunks).map(output))) {
        let (agent, incarnation) = (agent.clone(), incarnation.clone());
        let attempt = attempt.clone();
        member.apply(&Command::Report { time, agent, incarnation, number, attempt, report });
    }
    run
}

fn waiting_attempt(member: &TestMember, run: RunId) -> AttemptId {
    let work = member.replica.engine().pending_work_of(run);
    let place = work.into_iter().find_map(|work| match work {
        Work::Place { attempt, .. } => Some(attempt),
        _ => None,
    });
    place.expect("its only task waits for an agent")
}

fn count_records(ranges: &[(u64, u64)]) -> u64 {
    ranges.iter().map(|(first, end)| end - first).sum()
}

#[test]
fn only_runs_with_much_output_have_separate_ranges() {
    let mut member = TestMember::new();
    let (quiet, loud) =
        (start_run_with_output(&mut member, 1, 10), start_run_with_output(&mut member, 2, 100));
    let ended = member.add_finished_run(3, 10, None);
    member.replica.persist().unwrap();
    let has_own = |run| member.store.get(&keys::milestones(run)).unwrap().is_some();
    assert_eq!([quiet, loud, ended].map(has_own), [false, true, false]);
    let known = member.replica.index().milestones(loud, 0).unwrap();
    member = member.crash();
    let index = member.replica.index();
    assert_eq!(index.milestones(loud, 0).unwrap(), known);
    assert!(count_records(&known) < 10 && count_records(&index.events(loud, 0).unwrap()) > 100);
    for run in [quiet, ended] {
        let all = index.events(run, 0).unwrap();
        assert_eq!((index.milestones(run, 0).unwrap(), all.is_empty()), (all, false));
    }
}

#[test]
fn runs_of_early_releases_use_the_ranges_of_all_events() {
    let mut member = TestMember::new();
    let run = start_run_with_output(&mut member, 1, 100);
    member.replica.persist().unwrap();
    let mut batch = Batch::default();
    batch.delete(keys::milestones(run));
    member.store.write(batch).unwrap();
    member = member.crash();
    let index = member.replica.index();
    let all = index.events(run, 0).unwrap();
    assert!(count_records(&all) > 100);
    assert_eq!(index.milestones(run, 0).unwrap(), all);
}

#[test]
fn unneeded_ranges_are_deleted() {
    let mut member = TestMember::new();
    let run = start_run_with_output(&mut member, 1, 10);
    let mut batch = Batch::default();
    // An earlier release stored these ranges for each run.
    batch.put(keys::milestones(run), vec![0, 1]);
    member.store.write(batch).unwrap();
    member.replica.persist().unwrap();
    member = member.crash();
    let index = member.replica.index();
    assert_eq!(index.milestones(run, 0).unwrap(), index.events(run, 0).unwrap());
}
