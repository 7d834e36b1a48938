//! Tests of the scheduler while the store of the cluster's files fails.

use super::*;
use crate::plan::quota::{QuotaLimits, QuotaResource};
use crate::work::StoreUse;

fn uses(store_use: StoreUse) -> Requirements {
    Requirements { store_use, ..needs() }
}

fn reads_files_of(agent: &str) -> Requirements {
    uses(StoreUse::Restore { except_on: Some(agent.to_owned()) })
}

fn scheduler(state: StoreState, agents: Vec<Agent>, tasks: Vec<Requirements>) -> Scheduler {
    let mut scheduler = Scheduler::default();
    scheduler.set_store_state(state);
    agents.into_iter().for_each(|agent| scheduler.set_agent(agent));
    (1..).zip(tasks).for_each(|(run, needs)| scheduler.wait(waiting(run, needs)));
    scheduler
}

fn schedule(scheduler: &mut Scheduler, now: i64) -> Vec<u128> {
    let placements = scheduler.schedule(Time(now), usize::MAX);
    placements.iter().map(|placement| placement.attempt.run.0.0).collect()
}

#[test]
fn only_tasks_that_need_the_failing_operation_wait_until_the_store_returns() {
    for (state, started, held) in [
        (StoreState::Available, vec![1, 2, 3], vec![]),
        (StoreState::ReadOnly, vec![2, 3], vec![1]),
        (StoreState::Unavailable, vec![3], vec![1, 2]),
    ] {
        let tasks =
            vec![uses(StoreUse::Save), uses(StoreUse::Restore { except_on: None }), needs()];
        let mut scheduler = scheduler(state, vec![agent("a", 3, 0)], tasks);
        assert_eq!(schedule(&mut scheduler, 0), started, "{state:?}");
        for explanation in scheduler.explain(&Vec::from_iter(scheduler.waiting().cloned())) {
            assert_eq!(explanation.reason(), "infra/no-store");
            assert!(explanation.to_string().ends_with("see `tenon cluster status`"));
        }
        scheduler.set_store_state(StoreState::Available);
        assert_eq!(schedule(&mut scheduler, 0), held, "{state:?}");
    }
}

#[test]
fn a_reader_runs_without_the_store_on_the_agent_that_has_its_files() {
    let down = Agent { closed: Some(UnavailableReason::Down), ..agent("down", 1, 0) };
    let agents = vec![agent("a", 4, 0), agent("b", 4, 3), down];
    let tasks = vec![reads_files_of("b"), reads_files_of("b"), reads_files_of("down")];
    let mut scheduler = scheduler(StoreState::Unavailable, agents, tasks);
    let placements = scheduler.schedule(Time(0), usize::MAX);
    assert_eq!(Vec::from_iter(placements.iter().map(|placement| &placement.agent)), ["b"]);
    let explanations = scheduler.explain(&Vec::from_iter(scheduler.waiting().cloned()));
    let reasons = Vec::from_iter(explanations.iter().map(WaitExplanation::reason));
    assert_eq!(reasons, ["infra/no-room", "infra/no-store"]);
}

#[test]
fn a_task_that_waits_for_the_store_gives_up_its_reserved_agent() {
    let mut busy = Agent { cpu_millis: 2000, ..agent("a", 4, 1) };
    busy.used.cpu_millis = 1000;
    let large = Requirements { cpu_millis: 2000, ..uses(StoreUse::Save) };
    let mut scheduler = scheduler(StoreState::Available, vec![busy], vec![large, needs()]);
    assert_eq!(schedule(&mut scheduler, RESERVATION_DELAY_MS), [0; 0]);
    scheduler.set_store_state(StoreState::Unavailable);
    assert_eq!(schedule(&mut scheduler, RESERVATION_DELAY_MS), [2]);
}

#[test]
fn a_task_that_waits_for_the_store_does_not_block_the_quota_of_its_namespace() {
    let small = Requirements { cpu_millis: 1000, ..needs() };
    let large = Requirements { cpu_millis: 2000, ..uses(StoreUse::Save) };
    let tasks = vec![small.clone(), large, small];
    let mut scheduler = scheduler(StoreState::ReadOnly, vec![agent("a", 4, 0)], tasks);
    let limits = QuotaLimits { hard: [(QuotaResource::Cpu, 2000)].into(), ..Default::default() };
    scheduler.set_quotas([("ns".to_owned(), limits)].into());
    assert_eq!(schedule(&mut scheduler, 0), [1, 3]);
}
