//! Creates the commit statuses of events whose runs cannot start, or not yet.

use tenon_forge::{CommentCommand, CommitState, Event, Repository, StatusReport, TriggerResult};

use super::checkout::Checkout;
use super::outcome::DeliveryOutcome;
use super::selection::SelectedRun;
use super::submit::RunTrigger;

/// Reports that a pull request needs an approval from a user with write permission. `has_changed`
/// is `true` if the approval must name the commit.
pub(super) fn require_approval(
    event: &Event,
    why: &str,
    has_changed: bool,
    outcome: &mut DeliveryOutcome,
) {
    let commit = if has_changed { format!(" {}", event.commit) } else { String::new() };
    let why = format!("{why}; a user with write permission must first comment /ok-to-test{commit}");
    outcome.findings.push(TriggerResult { name: event.what(), why, ..TriggerResult::default() });
}

/// Returns whether errors become commit statuses. This is not so for comments without a command.
pub(super) fn reports_errors(event: &Event) -> bool {
    !event.is_comment() || CommentCommand::parse(&event.comment).is_some()
}

/// Reports an error that prevents all runs of an event, such as an exceeded limit.
pub(super) fn report_error(
    repository: &Repository,
    event: &Event,
    why: String,
    outcome: &mut DeliveryOutcome,
) {
    outcome.add_message(event, &why);
    if reports_errors(event) {
        outcome.reports.push(StatusReport {
            verdict: Some(CommitState::Failed),
            text: why.clone(),
            ..StatusReport::new(event, &event.commit, repository.commit_status_name(None))
        });
    }
    outcome.findings.push(TriggerResult { name: event.what(), why, failed: true, run: None });
}

/// Sets a commit status which says that the run will start later.
pub(super) fn announce_later_start(
    trigger: &RunTrigger<'_>,
    run: &SelectedRun,
    why: String,
    outcome: &mut DeliveryOutcome,
) {
    let name = trigger.repository.commit_status_name(Some(&run.name));
    outcome.reports.push(StatusReport {
        verdict: Some(CommitState::Running),
        text: format!("Waiting: {why}"),
        ..StatusReport::new(trigger.event, &trigger.checkout.commit, name)
    });
    outcome.waiting_reason.get_or_insert(why);
}

/// Creates a failed commit status that contains an error in the repository's files.
pub(super) fn create_failed_status(
    repository: &Repository,
    checkout: &Checkout,
    event: &Event,
    found: &TriggerResult,
) -> StatusReport {
    StatusReport {
        verdict: Some(CommitState::Failed),
        text: found.why.clone(),
        ..StatusReport::new(
            event,
            &checkout.commit,
            repository.commit_status_name(Some(&found.name)),
        )
    }
}
