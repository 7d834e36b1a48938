//! Runs a few schedules of the simulation. `cargo xtask simulate --seeds N` runs more of them.

use tenon_simulation::settings::Choice;
use tenon_simulation::trace::TraceDetail;
use tenon_simulation::{catch_panics, run};

/// The seeds that have found a bug. They are always tested again.
const FOUND: &str = include_str!("found.txt");

fn holds(seed: u64) {
    let outcome = run(seed, &Choice::default(), TraceDetail::None);
    if let Some(violation) = outcome.violation {
        panic!("seed {seed}: {violation}\n  again: cargo xtask simulate --seeds 1 --from {seed}");
    }
}

#[test]
fn twenty_five_schedules_hold() {
    (10_000..10_025).for_each(holds);
}

#[test]
fn schedules_that_found_something_hold() {
    let lines = FOUND.lines().filter(|line| !line.starts_with('#'));
    lines.filter_map(|line| line.split_whitespace().next()?.parse().ok()).for_each(holds);
}

/// In this schedule, all nodes restart with the same old state just when the simulation checks
/// whether it has finished.
#[test]
fn a_schedule_is_not_over_before_all_is_applied_again() {
    holds(11_538);
}

#[test]
fn a_seed_is_one_schedule() {
    catch_panics();
    for seed in 20_000..20_005 {
        let first = run(seed, &Choice::default(), TraceDetail::None);
        let second = run(seed, &Choice::default(), TraceDetail::Story);
        assert_eq!(first.digest, second.digest, "seed {seed}");
        let other = run(seed + 100, &Choice::default(), TraceDetail::None);
        assert_ne!(first.digest, other.digest, "seeds {seed} and {}", seed + 100);
    }
}
