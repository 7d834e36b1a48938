//! Groups finished runs for deletion, so that runs which anyone can start do not displace the
//! results of a main branch.
//!
//! Only the leader uses the groups. It replicates the IDs of the deleted runs, so a change of the
//! groups needs no new generation.

use std::collections::BTreeMap;

use tenon_engine::origin::{StarterKind, VerifiedOrigin};
use tenon_history::RunStatus;

/// The group in which a limit counts a finished run. A run never displaces one of a greater group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RetentionGroup {
    /// A run that does not show the state of a main branch.
    Other,
    /// A run of a main branch without a result.
    Cancelled(StartedBy),
    /// A run of a main branch that has succeeded or failed.
    Completed(StartedBy),
}

/// The cause of a main branch's run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum StartedBy {
    /// A rerun, a manual start or a schedule.
    Request,
    /// A task of another run. The origin does not say whether a push has started that run.
    ParentRun,
    Push,
}

impl RetentionGroup {
    pub fn of(origin: &VerifiedOrigin, status: RunStatus) -> RetentionGroup {
        if !origin.is_main_branch || !origin.is_representative() {
            return RetentionGroup::Other;
        }
        let started_by = match origin.starter.kind {
            kind if StarterKind::REQUESTED.contains(&kind) => StartedBy::Request,
            StarterKind::ParentRun => StartedBy::ParentRun,
            _ => StartedBy::Push,
        };
        match status {
            RunStatus::Cancelled => RetentionGroup::Cancelled(started_by),
            _ => RetentionGroup::Completed(started_by),
        }
    }

    /// Returns the words that distinguish this group in the reason for a removal.
    pub(super) fn qualifiers(self) -> impl Iterator<Item = &'static str> {
        let (status, started_by) = match self {
            RetentionGroup::Other => (None, None),
            RetentionGroup::Cancelled(started_by) => (Some("cancelled"), Some(started_by)),
            RetentionGroup::Completed(started_by) => (None, Some(started_by)),
        };
        status.into_iter().chain(match started_by {
            Some(StartedBy::Request) => Some("not started by a push"),
            Some(StartedBy::ParentRun) => Some("nested"),
            Some(StartedBy::Push) | None => None,
        })
    }
}

/// The usage of a limit that all groups share, in runs or bytes.
#[derive(Clone, Default)]
pub(super) struct SharedUsage(BTreeMap<RetentionGroup, u64>);

impl SharedUsage {
    /// Adds a run, and returns the usage that counts against it: that of its own group and all
    /// greater ones. Runs must be added newest first.
    pub(super) fn add(&mut self, group: RetentionGroup, amount: u64) -> u64 {
        let used = self.0.entry(group).or_default();
        *used = used.saturating_add(amount);
        self.0.range(group..).map(|(_, used)| *used).fold(0, u64::saturating_add)
    }
}

#[cfg(test)]
mod tests {
    use tenon_engine::RunId;
    use tenon_engine::origin::Starter;

    use super::RetentionGroup::{Cancelled, Completed, Other};
    use super::StartedBy::{ParentRun, Push, Request};
    use super::*;

    #[test]
    fn the_origin_and_the_status_determine_the_group() {
        let main = |kind| VerifiedOrigin {
            repository: "app".into(),
            is_main_branch: true,
            starter: Starter::new(kind, ""),
            ..VerifiedOrigin::default()
        };
        let push = || main(StarterKind::Push);
        for (origin, started_by) in [
            (push(), Some(Push)),
            (main(StarterKind::Unknown), Some(Push)),
            (VerifiedOrigin { is_overtaken: true, ..push() }, Some(Push)),
            (push().for_nested_run(RunId::default()), Some(ParentRun)),
            (push().for_rerun("ann").for_nested_run(RunId::default()), Some(ParentRun)),
            (push().for_rerun("ann"), Some(Request)),
            (main(StarterKind::Schedule), Some(Request)),
            (main(StarterKind::Person), Some(Request)),
            (main(StarterKind::Token), Some(Request)),
            (main(StarterKind::Anonymous), Some(Request)),
            (push().for_changed_rerun("ann"), None),
            (VerifiedOrigin { is_outdated: true, ..push() }, None),
            (VerifiedOrigin { has_params_of_submitter: true, ..push() }, None),
            (VerifiedOrigin { is_main_branch: false, ..push() }, None),
            (VerifiedOrigin { is_main_branch: false, pull_request: Some(7), ..push() }, None),
            (VerifiedOrigin::default(), None),
        ] {
            let group = |status| RetentionGroup::of(&origin, status);
            assert_eq!(group(RunStatus::Failed), started_by.map_or(Other, Completed), "{origin:?}");
            assert_eq!(
                group(RunStatus::Cancelled),
                started_by.map_or(Other, Cancelled),
                "{origin:?}"
            );
        }
    }

    #[test]
    fn a_run_never_displaces_one_of_a_greater_group() {
        let groups =
            [Other, Cancelled(Push), Completed(Request), Completed(ParentRun), Completed(Push)];
        let mut usage = SharedUsage::default();
        assert_eq!(groups.map(|group| usage.add(group, 1)), [1; 5]);
        assert_eq!(groups.map(|group| usage.add(group, 1)), [6, 5, 4, 3, 2]);
    }
}
