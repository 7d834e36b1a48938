//! Finds the branch, tag or pull request of a GitHub check when a user clicks its "Re-run" button.
//!
//! GitHub's webhook names the same branch for all checks of a commit, even if they belong to
//! different refs. Tenon therefore looks up the stored delivery that created the check.

use tenon_forge::{Delivery, Event, EventKind};

use super::commit_statuses::is_withheld;
use super::main_statuses::current_status_name;

/// Copies the ref or pull request of the event that created a check to the "Re-run" event `event`.
/// Fails with a message for the user if that event is unknown or belongs to a fork.
pub(super) fn restore_source(event: &mut Event, deliveries: &[Delivery]) -> Result<(), String> {
    let original = find_original(event, deliveries).filter(|original| original.is_own_code());
    let original = original.ok_or_else(|| {
        "this check is too old or belongs to a fork, so the button cannot repeat it; comment \
         /retest on the commit or pull request"
            .to_owned()
    })?;
    let (kind, event_type) = match original.kind {
        EventKind::Push => (EventKind::Push, "push"),
        _ => (EventKind::Request, "pull_request"),
    };
    (event.kind, event.event_type, event.number) = (kind, event_type.to_owned(), original.number);
    event.source_branch.clone_from(&original.source_branch);
    event.target_branch.clone_from(&original.target_branch);
    Ok(())
}

/// Returns the latest event that has set the status `rerun.check`.
fn find_original<'a>(rerun: &Event, deliveries: &'a [Delivery]) -> Option<&'a Event> {
    deliveries.iter().rev().find_map(|delivery| {
        let report = delivery.reports.iter().find(|report| {
            report.commit == rerun.commit
                && rerun.check.starts_with(&report.name)
                && rerun.check == current_status_name(deliveries, report)
                && !is_withheld(deliveries, report)
        })?;
        let source = (&report.branch, report.request);
        delivery.events.iter().find(|event| (&event.source_branch, event.number) == source)
    })
}

#[cfg(test)]
mod tests {
    use tenon_forge::StatusReport;

    use super::*;

    fn delivery(kind: EventKind, branch: &str, number: Option<u64>, name: &str) -> Delivery {
        let (source_branch, target_branch) = (branch.to_owned(), branch.to_owned());
        let event = Event { kind, source_branch, target_branch, number, ..Event::default() };
        let report = StatusReport {
            is_of_main_branch: branch == "main" && number.is_none(),
            ..StatusReport::new(&event, "c1", name.to_owned())
        };
        Delivery { events: vec![event], reports: vec![report], ..Delivery::default() }
    }

    #[test]
    fn a_check_is_repeated_for_its_own_ref_and_never_for_a_fork() {
        let mut skipped = delivery(EventKind::Request, "topic", Some(8), "release");
        skipped.reports[0].is_skipped = true;
        let deliveries = [
            delivery(EventKind::Push, "topic", None, "ci"),
            delivery(EventKind::Push, "main", None, "ci"),
            delivery(EventKind::Push, "refs/tags/v1", None, "release"),
            delivery(EventKind::Request, "main", Some(7), "ci (pull request 7)"),
            skipped,
        ];
        let branch_of = |check: &str| {
            let (commit, check) = ("c1".to_owned(), check.to_owned());
            let mut event = Event { commit, check, is_rerun: true, ..Event::default() };
            restore_source(&mut event, &deliveries).ok().map(|()| event.target_branch)
        };
        assert_eq!(branch_of("ci").unwrap(), "main");
        assert_eq!(branch_of("ci (branch topic)").unwrap(), "topic");
        assert_eq!(branch_of("release").unwrap(), "refs/tags/v1");
        assert_eq!(branch_of("ci (pull request 7)"), None);
        assert_eq!(branch_of("unknown"), None);
    }
}
