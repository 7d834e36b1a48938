//! Tests of the scheduler in namespaces with a quota.

use super::*;
use crate::plan::quota::{QuotaLimits, QuotaResource, RunCharge};

fn scheduler(resource: QuotaResource, limit: u64, agents: Vec<Agent>) -> Scheduler {
    let mut scheduler = Scheduler::default();
    agents.into_iter().for_each(|agent| scheduler.set_agent(agent));
    set_limit(&mut scheduler, resource, limit);
    scheduler
}

fn set_limit(scheduler: &mut Scheduler, resource: QuotaResource, limit: u64) {
    let limits = QuotaLimits { hard: [(resource, limit)].into(), ..QuotaLimits::default() };
    scheduler.set_quotas([("ns".to_owned(), limits)].into());
}

fn needs_cpus(cpus: u64) -> Requirements {
    Requirements { cpu_millis: cpus * 1000, ..needs() }
}

/// Records that the run `build`, which has the ID 100, runs one task with this many CPUs.
fn start_build(scheduler: &mut Scheduler, cpus: u64) {
    let charge = RunCharge { name: "build".to_owned(), usage: needs_cpus(cpus).usage() };
    scheduler.set_quota_charge("ns", RunId(ulid::Ulid(100)), charge);
}

fn schedule(scheduler: &mut Scheduler, now: i64) -> Vec<u128> {
    let placements = scheduler.schedule(Time(now), usize::MAX);
    placements.iter().map(|placement| placement.attempt.run.0.0).collect()
}

fn explain(scheduler: &Scheduler, run: u128) -> WaitExplanation {
    scheduler.explain(&[waiting(run, needs()).attempt]).remove(0)
}

#[test]
fn a_full_quota_does_not_block_other_namespaces() {
    let mut scheduler = scheduler(QuotaResource::Tasks, 2, vec![agent("a", 10, 0)]);
    (1..=4).for_each(|run| scheduler.wait(waiting(run, needs())));
    scheduler.wait(waiting(5, Requirements { namespace: "other".to_owned(), ..needs() }));
    assert_eq!(schedule(&mut scheduler, 0), [1, 5, 2]);
    assert_eq!(explain(&scheduler, 3).reason(), "quota/tasks");

    // No agent is reserved for a task that only waits for its quota.
    scheduler.wait(waiting(6, Requirements { namespace: "other".to_owned(), ..needs() }));
    assert_eq!(schedule(&mut scheduler, 2 * RESERVATION_DELAY_MS), [6]);

    // Placements that are not applied yet still count after the quota has changed.
    set_limit(&mut scheduler, QuotaResource::Tasks, 3);
    assert_eq!(schedule(&mut scheduler, 0), [3]);
    scheduler.settle(&waiting(1, needs()).attempt);
    assert_eq!(schedule(&mut scheduler, 0), [4]);
}

#[test]
fn small_tasks_do_not_overtake_a_task_that_waits_for_the_quota() {
    let mut scheduler = scheduler(QuotaResource::Cpu, 4000, vec![agent("a", 10, 0)]);
    start_build(&mut scheduler, 2);
    scheduler.wait(waiting(1, needs_cpus(3)));
    scheduler.wait(waiting(2, needs_cpus(1)));
    assert!(schedule(&mut scheduler, 0).is_empty());
    assert_eq!(
        explain(&scheduler, 1).to_string(),
        "namespace ns uses 2 CPU of its quota of 4 CPU, and this task needs 3 CPU; used by build \
         (2 CPU); 0 ahead of it in its namespace, 2 waiting in total"
    );
    assert!(explain(&scheduler, 2).message.ends_with("an earlier task needs the rest"));
    scheduler.release_quota(RunId(ulid::Ulid(100)));
    assert_eq!(schedule(&mut scheduler, 0), [1, 2]);
}

#[test]
fn a_task_that_fits_no_agent_does_not_block_its_namespace() {
    let mut scheduler = scheduler(QuotaResource::Cpu, 4000, vec![agent("a", 10, 0)]);
    start_build(&mut scheduler, 2);
    let node_selector = [("gpu".to_owned(), "true".to_owned())].into();
    scheduler.wait(waiting(1, Requirements { node_selector, ..needs_cpus(3) }));
    scheduler.wait(waiting(2, needs_cpus(1)));
    assert_eq!(schedule(&mut scheduler, 0), [2]);
}

#[test]
fn a_task_with_a_reserved_agent_keeps_its_share_of_the_quota() {
    let used = Usage { attempts: 1, cpu_millis: 2000, memory_bytes: 0 };
    let large = Agent { cpu_millis: 4000, used, ..agent("large", 10, 0) };
    let small = Agent { cpu_millis: 2000, ..agent("small", 10, 0) };
    let mut scheduler = scheduler(QuotaResource::Cpu, 4000, vec![large, small]);
    scheduler.wait(waiting(1, needs_cpus(3)));
    (2..=3).for_each(|run| scheduler.wait(waiting(run, needs_cpus(1))));
    assert_eq!(schedule(&mut scheduler, RESERVATION_DELAY_MS), [2]);
    scheduler.set_used("large", Usage::default());
    assert_eq!(schedule(&mut scheduler, RESERVATION_DELAY_MS), [1]);
}

#[test]
fn tasks_without_requests_count_with_a_default() {
    for (resource, limit, expected) in [
        (QuotaResource::Cpu, 2000, vec![1, 2]),
        (QuotaResource::Cpu, 500, vec![1]),
        (QuotaResource::Memory, 3 << 30, vec![1, 2, 3]),
    ] {
        let mut scheduler = scheduler(resource, limit, vec![agent("a", 10, 0)]);
        (1..=5).for_each(|run| scheduler.wait(waiting(run, needs())));
        assert_eq!(schedule(&mut scheduler, 0), expected);
    }
}

#[test]
fn a_task_that_exceeds_the_whole_quota_is_rejected() {
    let scheduler = scheduler(QuotaResource::Cpu, 4000, Vec::new());
    assert_eq!(scheduler.quota_rejection(&needs_cpus(4)), None);
    let message = scheduler.quota_rejection(&needs_cpus(5)).unwrap();
    assert!(message.contains("needs 5 CPU, but the quota of namespace ns allows only 4 CPU"));
    let delegated = Requirements { delegated: true, ..needs_cpus(5) };
    assert_eq!(scheduler.quota_rejection(&delegated), None);
}
