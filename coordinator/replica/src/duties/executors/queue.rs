//! The order in which custom tasks get a place at an executor.
//!
//! Tasks of the same kind in a pool of runs form a group. The same executors can run all of them.
//! Groups take turns, and so do the runs in a group. The tasks of a run keep their order of arrival.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};

use tenon_engine::custom::CustomKind;
use tenon_engine::origin::RunPool;
use tenon_engine::{AttemptId, RunId};

/// The properties of a custom task that determine its executors and its share of them.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TaskGroup {
    pub(super) pool: RunPool,
    pub(super) kind: CustomKind,
}

/// The attempts that wait because their executors cannot take another call.
#[derive(Default)]
pub(super) struct CallQueue {
    /// Contains no empty groups.
    groups: BTreeMap<TaskGroup, GroupQueue>,
    /// Increases with each arrival and each turn.
    sequence: u64,
}

struct GroupQueue {
    /// The attempts of each run, with their positions. Contains no empty sets.
    runs: BTreeMap<RunId, BTreeSet<(u64, AttemptId)>>,
    last_run: Option<RunId>,
    /// The sequence number of the group's last turn, or of its arrival.
    last_turn: u64,
}

impl CallQueue {
    /// Adds an attempt, and returns its position for [`CallQueue::remove`].
    pub(super) fn push(&mut self, group: &TaskGroup, attempt: &AttemptId) -> u64 {
        self.sequence += 1;
        let position = self.sequence;
        let create = || GroupQueue { runs: BTreeMap::new(), last_run: None, last_turn: position };
        let queue = self.groups.entry(group.clone()).or_insert_with(create);
        queue.runs.entry(attempt.run).or_default().insert((position, attempt.clone()));
        position
    }

    pub(super) fn remove(&mut self, group: &TaskGroup, attempt: &AttemptId, position: u64) {
        let Some(queue) = self.groups.get_mut(group) else { return };
        let Some(attempts) = queue.runs.get_mut(&attempt.run) else { return };
        attempts.remove(&(position, attempt.clone()));
        if attempts.is_empty() {
            queue.runs.remove(&attempt.run);
        }
        if queue.runs.is_empty() {
            self.groups.remove(group);
        }
    }

    /// Returns the groups that have attempts, each with the sequence number of its last turn.
    pub(super) fn groups(&self) -> impl Iterator<Item = (&TaskGroup, u64)> {
        self.groups.iter().map(|(group, queue)| (group, queue.last_turn))
    }

    /// Gives a group its turn, and removes its next attempt.
    pub(super) fn pop(&mut self, group: &TaskGroup) -> Option<AttemptId> {
        let queue = self.groups.get_mut(group)?;
        let mut later = queue.runs.range((queue.last_run.map_or(Unbounded, Excluded), Unbounded));
        let (_, attempts) = later.next().or_else(|| queue.runs.first_key_value())?;
        let (position, attempt) = attempts.first()?.clone();
        self.sequence += 1;
        (queue.last_run, queue.last_turn) = (Some(attempt.run), self.sequence);
        self.remove(group, &attempt, position);
        Some(attempt)
    }
}
