//! A list of all concurrency groups with their running and waiting runs. The list is derived from
//! the runs and is not stored.

use std::collections::{BTreeMap, BTreeSet};

use crate::RunId;

/// The ID of a concurrency group: the namespace and the name of the group.
pub(crate) type GroupId = (String, String);

/// Whether a run of a concurrency group is running or waiting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum GroupState {
    /// The run is queued because the group is full. The value is its sort key; the lowest starts
    /// first.
    Waits(i64),
    /// The run has started and counts towards the limit of the group.
    Runs,
}

/// The runs of a concurrency group, which limits how many of them can run at the same time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Group {
    /// The runs of the group that have started and not ended.
    pub(crate) running: BTreeSet<RunId>,
    /// The runs queued because the group is full, each with its sort key. The lowest key starts
    /// first.
    pub(crate) waiting: BTreeSet<(i64, RunId)>,
}

/// All concurrency groups that contain at least one run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Groups {
    groups: BTreeMap<GroupId, Group>,
    standings: BTreeMap<RunId, (GroupId, GroupState)>,
}

impl Groups {
    /// Updates a run's membership and state in its concurrency group. Returns the group if a
    /// waiting run may now be able to start there.
    pub(crate) fn set(
        &mut self,
        run: RunId,
        standing: Option<(GroupId, GroupState)>,
    ) -> Option<GroupId> {
        if self.standings.get(&run) == standing.as_ref() {
            return None;
        }
        let before = self.standings.remove(&run);
        if let Some((id, before)) = &before
            && let Some(group) = self.groups.get_mut(id)
        {
            match before {
                GroupState::Waits(turn) => group.waiting.remove(&(*turn, run)),
                GroupState::Runs => group.running.remove(&run),
            };
            if *group == Group::default() {
                self.groups.remove(id);
            }
        }
        if let Some((id, standing)) = standing {
            let group = self.groups.entry(id.clone()).or_default();
            match standing {
                GroupState::Waits(turn) => group.waiting.insert((turn, run)),
                GroupState::Runs => group.running.insert(run),
            };
            self.standings.insert(run, (id, standing));
        }
        before.map(|(id, _)| id)
    }

    /// Returns a concurrency group. `None` if it contains no runs.
    pub(crate) fn get(&self, id: &GroupId) -> Option<&Group> {
        self.groups.get(id)
    }

    /// Returns the number of runs that wait because their concurrency group is full.
    pub(crate) fn waiting(&self) -> usize {
        self.groups.values().map(|group| group.waiting.len()).sum()
    }

    /// Returns the concurrency group that a run waits for, and the number of runs ahead of it.
    /// `None` if the run does not wait for a group.
    pub(crate) fn queue_position(&self, run: RunId) -> Option<(&GroupId, &Group, usize)> {
        let (id, GroupState::Waits(turn)) = self.standings.get(&run)? else { return None };
        let group = self.groups.get(id)?;
        Some((id, group, group.waiting.range(..(*turn, run)).count()))
    }
}
