//! Detection of pushes that no webhook reported, by comparing two snapshots of the branches and
//! tags.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::delivery::Delivery;
use crate::duplicates::ReportedChanges;
use crate::event::{Event, EventKind};
use crate::git_hook::compare_refs;
use crate::registration::Registration;

/// Maximum clock skew between coordinators, in milliseconds. It matters because one coordinator may
/// take a branch snapshot while another receives the webhook delivery.
const CLOCK_SKEW_MS: i64 = 60_000;

/// The branches and tags of a repository at a certain time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct BranchSnapshot {
    /// The commit of each branch and tag. The names of tags begin with `refs/tags/`.
    pub branches: BTreeMap<String, String>,
    /// The time of the snapshot, in milliseconds since the Unix epoch. 0 if it was taken by an
    /// older release that did not record the time.
    pub taken_ms: i64,
    /// Whether the open pull requests were stored too, so that their later changes start runs.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_requests: bool,
    /// Identifies the repository and namespace for which the branches were read.
    #[serde(skip_serializing_if = "Registration::is_unknown")]
    pub registration: Registration,
}

impl BranchSnapshot {
    /// Returns the number of branches and tags that differ in a later snapshot.
    pub fn count_changes_until(&self, later: &BranchSnapshot) -> usize {
        let moved =
            later.branches.iter().filter(|(name, id)| self.branches.get(*name) != Some(*id));
        let gone = self.branches.keys().filter(|name| !later.branches.contains_key(*name));
        moved.count() + gone.count()
    }

    /// Finds the pushes between this snapshot and a later one that no webhook reported.
    ///
    /// `deliveries` must be in chronological order. `version` identifies this snapshot within the
    /// repository.
    pub fn find_missed_pushes_until(
        &self,
        later: &BranchSnapshot,
        deliveries: &[Delivery],
        version: u64,
    ) -> Vec<Delivery> {
        let since = self.taken_ms.saturating_sub(CLOCK_SKEW_MS);
        let deliveries = &deliveries[deliveries.partition_point(|it| it.received_ms < since)..];
        let pushes = compare_refs(&self.branches, &later.branches).into_iter();
        let found = pushes.map(|push| Delivery::from_comparison(push, version, later.taken_ms));
        let reported = ReportedChanges::new(deliveries);
        let mut missed: Vec<Delivery> =
            found.filter(|delivery| !reported.contains(delivery, &delivery.events[0])).collect();
        // Deliveries after the later snapshot may report pushes that the snapshot does not contain.
        let known = &deliveries[..deliveries.partition_point(|it| it.received_ms < later.taken_ms)];
        let commits = find_latest_reported_commits(known);
        for push in missed.iter_mut().flat_map(|it| &mut it.events) {
            if let Some(commit) = commits.get(push.target_branch.as_str()) {
                (*commit).clone_into(&mut push.before);
            }
        }
        missed
    }
}

/// Returns the commit of the last reported push to each branch. File changes up to this commit have
/// already been checked for triggers.
fn find_latest_reported_commits(deliveries: &[Delivery]) -> BTreeMap<&str, &str> {
    let is_push = |event: &&Event| event.kind == EventKind::Push && !event.is_comment();
    let mut commits = BTreeMap::new();
    for push in deliveries.iter().flat_map(|delivery| &delivery.events).filter(is_push) {
        commits.insert(push.target_branch.as_str(), push.commit.as_str());
    }
    commits
}

/// Returns whether a webhook has reported any event of the repository.
pub fn has_webhook_delivery(deliveries: &[Delivery]) -> bool {
    deliveries.iter().any(|it| !it.is_from_comparison())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::delivery::Stage;

    const MINUTE_MS: i64 = 60_000;

    fn snapshot(taken_ms: i64, branches: &[(&str, &str)]) -> BranchSnapshot {
        let pair = |(name, commit): &(&str, &str)| ((*name).to_owned(), (*commit).to_owned());
        BranchSnapshot {
            branches: branches.iter().map(pair).collect(),
            taken_ms,
            ..BranchSnapshot::default()
        }
    }

    /// Creates test webhook deliveries from `(minute, branch, old commit, new commit)` tuples.
    fn reported(pushes: &[(i64, &str, &str, &str)]) -> Vec<Delivery> {
        let delivery = |(minute, branch, before, commit): &(i64, &str, &str, &str)| Delivery {
            id: format!("webhook-{minute}"),
            received_ms: minute * MINUTE_MS,
            // The stage of the delivery makes no difference.
            stage: if minute % 2 == 0 { Stage::Waiting } else { Stage::Done },
            events: vec![Event {
                kind: if commit.is_empty() { EventKind::Deleted } else { EventKind::Push },
                target_branch: (*branch).to_owned(),
                before: (*before).to_owned(),
                commit: (*commit).to_owned(),
                ..Event::default()
            }],
            ..Delivery::default()
        };
        pushes.iter().map(delivery).collect()
    }

    #[test]
    fn only_unreported_pushes_are_found() {
        let before = [("main", "a"), ("gone", "a"), ("refs/tags/v1", "a")];
        let now = [("main", "c"), ("new", "a"), ("refs/tags/v1", "a"), ("refs/tags/v2", "c")];
        for (webhooks, missed) in [
            (&[][..], "main a c, new  a, refs/tags/v2  c, gone a "),
            (&[(11, "main", "a", "c"), (12, "gone", "a", "")], "new  a, refs/tags/v2  c"),
            // Of two pushes, only the first was reported. Its changes have already been tested.
            (
                &[(11, "main", "a", "b"), (12, "refs/tags/v2", "", "c"), (13, "gone", "a", "")],
                "main b c, new  a",
            ),
            // The branch was pushed, reset, and pushed again. The last push was not reported.
            (
                &[
                    (11, "main", "a", "c"),
                    (12, "main", "c", "a"),
                    (13, "new", "", "a"),
                    (14, "refs/tags/v2", "", "c"),
                    (15, "gone", "a", ""),
                ],
                "main a c",
            ),
            // A delivery from before the first snapshot reported a different push.
            (
                &[
                    (1, "main", "a", "c"),
                    (13, "new", "", "a"),
                    (14, "refs/tags/v2", "", "c"),
                    (15, "gone", "a", ""),
                ],
                "main a c",
            ),
        ] {
            let first = snapshot(10 * MINUTE_MS, &before);
            let second = snapshot(20 * MINUTE_MS, &now);
            assert_eq!(first.count_changes_until(&second), 4);
            let found = first.find_missed_pushes_until(&second, &reported(webhooks), 7);
            let push = |it: &Delivery| {
                let push = &it.events[0];
                format!("{} {} {}", push.target_branch, push.before, push.commit)
            };
            let found: Vec<String> = found.iter().map(push).collect();
            assert_eq!(found.join(", "), missed, "{webhooks:?}");
        }
    }

    #[test]
    fn a_repeated_comparison_finds_the_same_deliveries() {
        let (first, second) = (snapshot(1, &[("main", "a")]), snapshot(2, &[("main", "c")]));
        let ids = |deliveries: &[Delivery], taken_ms| -> Vec<String> {
            let second = BranchSnapshot { taken_ms, ..second.clone() };
            first
                .find_missed_pushes_until(&second, deliveries, 7)
                .into_iter()
                .map(|it| it.id)
                .collect()
        };
        let once = ids(&[], 2);
        assert_eq!((once.len(), &once), (1, &ids(&reported(&[(11, "main", "a", "b")]), 3)));
        assert!(!has_webhook_delivery(&first.find_missed_pushes_until(&second, &[], 7)));
    }
}
