//! Tests of the simulation itself: it must find each deliberate bug within 1,000 seeds.

use tenon_journal::bugs::{Bug, switch_on};
use tenon_simulation::settings::Choice;
use tenon_simulation::trace::TraceDetail;
use tenon_simulation::{catch_panics, run};

/// The maximum number of seeds in which a bug must be found.
const SEEDS: u64 = 1000;

/// Returns the seed with which the search begins. An outdated value only makes the test slower.
fn last_successful_seed(bug: Bug) -> u64 {
    match bug {
        Bug::AcknowledgeEarly | Bug::ForgetVote | Bug::ShowBeforeCommit => 4,
        Bug::KeepInterruptedChanges => 7,
        Bug::KeepIdleWorkspaces => 10,
        Bug::ReplaceWithoutLease => 12,
        Bug::ShareCacheScope => 15,
        Bug::OldSnapshot => 22,
        Bug::StaleWorkspace => 26,
        Bug::CacheFailedTask => 48,
        Bug::TrustWallClock => 74,
        Bug::TrustKillResponse => 144,
        _ => 0,
    }
}

fn is_caught(bug: Bug) {
    is_caught_by(bug, None);
}

/// Searches for a seed with which a bug violates this invariant, or any if it is `None`.
fn is_caught_by(bug: Bug, invariant: Option<&str>) {
    catch_panics();
    let _on = switch_on(bug);
    let first = last_successful_seed(bug);
    for seed in (first..SEEDS).chain(0..first) {
        if let Some(violation) = run(seed, &Choice::default(), TraceDetail::None).violation
            && invariant.is_none_or(|name| name == violation.invariant)
        {
            println!("{bug:?} is caught at seed {seed}: {violation}");
            return;
        }
    }
    panic!("{bug:?} is not caught by {SEEDS} seeds");
}

#[test]
fn a_log_that_is_not_synced_is_caught() {
    is_caught(Bug::SkipLogSync);
}

#[test]
fn a_state_that_is_not_synced_is_caught() {
    is_caught(Bug::SkipStateSync);
}

#[test]
fn a_history_that_is_not_synced_is_caught() {
    is_caught(Bug::SkipHistorySync);
}

#[test]
fn a_forgotten_vote_is_caught() {
    is_caught(Bug::ForgetVote);
}

#[test]
fn applying_twice_is_caught() {
    is_caught(Bug::ApplyTwice);
}

#[test]
fn acknowledging_early_is_caught() {
    is_caught(Bug::AcknowledgeEarly);
}

#[test]
fn dropping_what_was_acknowledged_is_caught() {
    is_caught(Bug::DropAcknowledged);
}

#[test]
fn placing_again_what_is_only_out_of_contact_is_caught() {
    is_caught(Bug::ReplaceWithoutLease);
}

#[test]
fn showing_before_the_commit_is_caught() {
    is_caught(Bug::ShowBeforeCommit);
}

#[test]
fn an_old_directory_that_is_taken_for_the_current_one_is_caught() {
    is_caught(Bug::StaleWorkspace);
}

#[test]
fn an_old_snapshot_that_is_taken_for_the_newest_is_caught() {
    is_caught(Bug::OldSnapshot);
}

#[test]
fn a_custom_task_that_is_taken_for_over_too_early_is_caught() {
    is_caught(Bug::TrustKillResponse);
}

#[test]
fn a_wall_clock_that_is_always_believed_is_caught() {
    is_caught(Bug::TrustWallClock);
}

#[test]
fn applying_differently_is_caught() {
    is_caught(Bug::NondeterministicApply);
}

#[test]
fn ignoring_the_origin_of_a_run_is_caught() {
    is_caught(Bug::IgnoreOrigin);
}

#[test]
fn caching_the_directories_of_a_failed_task_is_caught() {
    is_caught(Bug::CacheFailedTask);
}

#[test]
fn a_pull_request_that_saves_directories_for_the_main_branch_is_caught() {
    is_caught(Bug::ShareCacheScope);
}

#[test]
fn a_changed_copy_that_is_reused_is_caught() {
    is_caught(Bug::ReuseChangedCopy);
}

#[test]
fn a_merge_that_drops_its_layers_is_caught() {
    is_caught(Bug::DropMergedLayers);
}

#[test]
fn a_conflict_that_is_ignored_is_caught() {
    is_caught(Bug::IgnoreConflict);
}

#[test]
fn a_restart_on_half_written_files_is_caught() {
    is_caught_by(Bug::KeepInterruptedChanges, Some(tenon_simulation::restarts::INVARIANT));
}

#[test]
fn idle_workspaces_that_fill_all_disks_are_caught() {
    is_caught_by(Bug::KeepIdleWorkspaces, Some("everything ends"));
}
