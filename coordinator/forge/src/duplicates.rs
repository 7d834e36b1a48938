//! Detection of deliveries that report the same push.
//!
//! Several deliveries can report one push: there may be two webhooks, a webhook and a comparison of
//! branches, or a sender that repeats a request. On the other hand, two deliveries with the same
//! commit can be different pushes, if the branch was reset in between.

use crate::delivery::{Delivery, Stage};
use crate::event::{Event, EventKind};
use crate::json::is_zero_commit;

/// Returns the ID of the delivery that first reported `event`, in order to detect duplicates.
///
/// `event` is a push or pull request change from the current delivery, `now`. `all` lists the known
/// deliveries in chronological order.
pub fn find_first_delivery(now: &Delivery, event: &Event, all: &[Delivery]) -> String {
    // A delivery may have started runs although it is still waiting.
    let is_answered = |reported: &ReportedChange<'_>| {
        reported.delivery.stage != Stage::Waiting
            || reported.event.kind == EventKind::Deleted
            || !reported.event.first.is_empty()
    };
    let here = place(event);
    let changes = list_changes(all).filter(|change| change.is_other_report(now, &here));
    let reported: Vec<ReportedChange<'_>> =
        changes.filter(|reported| is_answered(reported)).collect();
    match find_earlier_report(now, event, &reported) {
        // Deliveries of older releases have no such ID, and neither do the idempotency keys of
        // their runs.
        Some(reported) => reported.event.first.clone(),
        None => now.id.clone(),
    }
}

/// Identifies the branch or pull request that an event changes.
fn place(event: &Event) -> (EventKind, String) {
    match (event.kind, event.number) {
        (EventKind::Deleted, _) => (EventKind::Push, event.target_branch.clone()),
        (kind, Some(number)) => (kind, number.to_string()),
        (kind, None) => (kind, event.target_branch.clone()),
    }
}

/// Returns the changes of all branches and pull requests that the deliveries have reported.
fn list_changes(all: &[Delivery]) -> impl Iterator<Item = ReportedChange<'_>> {
    let changes = all.iter().flat_map(|delivery| {
        delivery.events.iter().map(move |event| ReportedChange { delivery, event })
    });
    changes.filter(|change| {
        matches!(change.event.kind, EventKind::Push | EventKind::Request | EventKind::Deleted)
            && !change.event.is_comment()
    })
}

/// Finds the most recent entry in `reported` that `event` duplicates, or `None` if the event is
/// new. `now` is the delivery that contains `event`.
fn find_earlier_report<'t, 'd>(
    now: &Delivery,
    event: &Event,
    reported: &'t [ReportedChange<'d>],
) -> Option<&'t ReportedChange<'d>> {
    let is_exact = ReportedChange { delivery: now, event }.is_exact();
    // Whether a change after `earlier` has reset the branch to the previous commit of `event`, or
    // has moved it away from the commit of `event`.
    let (mut was_reset, mut was_left) = (false, false);
    for earlier in reported.iter().rev() {
        let has_same_start = !event.before.is_empty() && earlier.event.before == event.before;
        let is_same_change = if is_exact && earlier.is_exact() || has_same_start {
            // If the same change happens a second time, the branch must have been reset in between.
            earlier.event.before == event.before && !was_reset
        } else {
            !was_left
        };
        if earlier.event.commit == event.commit && is_same_change {
            return Some(earlier);
        }
        // A delivery that repeats an earlier report does not mean that the branch has changed
        // again.
        if earlier.delivery.received_ms < now.received_ms && !earlier.is_repeated() {
            was_reset |= is_same_commit(&earlier.event.commit, &event.before);
            was_left |= earlier.leaves(&event.commit);
        }
    }
    None
}

/// Returns whether two commit IDs are equal. An empty ID and an all-zero ID both denote a
/// nonexistent branch.
fn is_same_commit(one: &str, other: &str) -> bool {
    one == other || is_zero_commit(one) && is_zero_commit(other)
}

/// The ID prefix of deliveries that come from polling branches rather than from a webhook.
pub const COMPARISON_ID_PREFIX: &str = "seen-";

/// A change of a branch or pull request, and the delivery that reported it.
#[derive(Clone, Copy)]
struct ReportedChange<'d> {
    delivery: &'d Delivery,
    event: &'d Event,
}

impl ReportedChange<'_> {
    /// Returns whether a delivery other than `now` reported this change, and it has this [`place`].
    fn is_other_report(&self, now: &Delivery, here: &(EventKind, String)) -> bool {
        self.delivery.id != now.id && place(self.event) == *here
    }

    /// Returns whether the commit before this change is known for certain. Polling can miss
    /// intermediate pushes, and some webhooks omit the previous commit.
    fn is_exact(&self) -> bool {
        !self.event.before.is_empty() && !self.delivery.id.starts_with(COMPARISON_ID_PREFIX)
    }

    /// Returns whether this change is a duplicate of one from an earlier webhook delivery.
    fn is_repeated(&self) -> bool {
        !self.event.first.is_empty() && self.event.first != self.delivery.id
    }

    /// Returns whether this change moved the branch away from `commit`.
    fn leaves(&self, commit: &str) -> bool {
        match self.is_exact() {
            true => is_same_commit(&self.event.before, commit),
            false => self.event.commit != commit,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Processes deliveries in order and returns, for each, the ID of the delivery that first
    /// reported its change. `moves` contains `(delivery ID, old commit, new commit)` tuples.
    fn first_deliveries(kind: EventKind, moves: &[(&str, &str, &str)]) -> Vec<String> {
        let mut all: Vec<Delivery> = Vec::new();
        for (received_ms, (id, before, commit)) in (0..).zip(moves) {
            let event = Event {
                kind: if commit.is_empty() { EventKind::Deleted } else { kind },
                commit: (*commit).to_owned(),
                before: (*before).to_owned(),
                target_branch: "main".to_owned(),
                ..Event::default()
            };
            let (id, stage) = ((*id).to_owned(), Stage::Done);
            let mut delivery = Delivery { id, received_ms, stage, ..Delivery::default() };
            let first = find_first_delivery(&delivery, &event, &all);
            delivery.events = vec![Event { first, ..event }];
            all.push(delivery);
        }
        all.into_iter().map(|it| it.events[0].first.clone()).collect()
    }

    #[test]
    fn duplicate_reports_are_distinguished_from_repeated_pushes() {
        for (moves, expected) in [
            // Two webhooks report the same push. The second report may arrive late.
            (&[("1", "a", "b"), ("2", "a", "b")][..], &["1", "1"][..]),
            (&[("1", "a", "b"), ("2", "b", "c"), ("3", "a", "b")], &["1", "2", "1"]),
            // The branch is reset to an earlier commit, once or twice.
            (&[("1", "a", "b"), ("2", "b", "c"), ("3", "c", "b")], &["1", "2", "3"]),
            (
                &[("1", "a", "b"), ("2", "b", "a"), ("3", "a", "b"), ("4", "a", "b")],
                &["1", "2", "3", "3"],
            ),
            // A comparison of branches finds pushes that a webhook reports before or after it. It
            // may miss changes in between.
            (&[("1", "a", "b"), ("2", "b", "c"), ("seen-3", "a", "c")], &["1", "2", "2"]),
            (&[("seen-1", "a", "c"), ("2", "a", "b"), ("3", "b", "c")], &["seen-1", "2", "seen-1"]),
            (
                &[("seen-1", "a", "b"), ("seen-2", "b", "a"), ("seen-3", "a", "b")],
                &["seen-1", "seen-2", "seen-3"],
            ),
            (&[("seen-1", "a", "c"), ("2", "c", "b"), ("3", "b", "c")], &["seen-1", "2", "3"]),
            // The webhook reports arrive after a comparison has found the pushes.
            (
                &[("seen-1", "a", "b"), ("seen-2", "b", "c"), ("3", "a", "b"), ("4", "b", "c")],
                &["seen-1", "seen-2", "seen-1", "seen-2"],
            ),
            // A branch is deleted and created again at the same commit. Two webhooks report this.
            (
                &[("1", "00", "b"), ("2", "b", ""), ("3", "00", "b"), ("4", "00", "b")],
                &["1", "2", "3", "3"],
            ),
            (&[("1", "00", "b"), ("2", "", ""), ("3", "00", "b")], &["1", "2", "3"]),
            (&[("1", "", "b"), ("2", "b", ""), ("3", "", "b")], &["1", "2", "3"]),
            (
                &[("seen-1", "", "b"), ("seen-2", "b", ""), ("seen-3", "", "b")],
                &["seen-1", "seen-2", "seen-3"],
            ),
        ] {
            assert_eq!(first_deliveries(EventKind::Push, moves), expected, "{moves:?}");
        }
        // Only some events of pull requests contain the previous commit.
        let moves =
            [("1", "", "b"), ("2", "", "b"), ("3", "b", "c"), ("4", "c", "b"), ("5", "", "b")];
        assert_eq!(first_deliveries(EventKind::Request, &moves), ["1", "1", "3", "4", "4"]);
    }
}
