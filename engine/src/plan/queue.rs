//! The queue of waiting attempts.
//!
//! **Order within a namespace.** Each point of priority counts like an additional waiting time of
//! [`PRIORITY_POINT_MS`]. The attempt with the longest total time comes first. A run that has
//! begun keeps its place for its later attempts ([`HeadStart`]), so that few runs have files on agents at
//! a time. Both advantages are limited, and no attempt waits forever.
//!
//! **Order of namespaces.** Namespaces take turns by deficit round robin. Each namespace receives
//! one credit per turn. An attempt costs one credit for each requested CPU, but at least 1 and at
//! most 64. Credits expire when a namespace has no attempt that can be placed.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::WaitingAttempt;
use crate::work::Requirements;
use crate::{AttemptId, RunId, Time};

/// The head start in the queue that each priority point gives an attempt, in milliseconds of
/// waiting time.
pub const PRIORITY_POINT_MS: i64 = 60_000;

/// How long a run keeps its place in the queue after its first placement, in milliseconds.
pub const HEAD_START_MS: i64 = 300_000;

/// The first placement of a run, which determines the place of its later attempts in the queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeadStart {
    /// The time at which the placed attempt began to wait.
    pub since: Time,
    /// The time of the placement.
    pub placed: Time,
}

impl HeadStart {
    /// Returns the time from which an attempt counts as waiting, if it really waits from `since`. For
    /// [`HEAD_START_MS`] this is the time of the run's first attempt. Then it advances with the clock.
    pub fn backdate(self, since: Time) -> Time {
        let overrun = since.0.saturating_sub(self.placed.plus_millis(HEAD_START_MS).0).max(0);
        since.min(self.since.plus_millis(overrun))
    }
}

/// Returns the sort key of an attempt in the queue of its namespace. The attempt with the lowest
/// value comes first.
pub fn turn(priority: u8, since: Time) -> i64 {
    since.0.saturating_sub(i64::from(priority).saturating_mul(PRIORITY_POINT_MS))
}

/// The position of an attempt in the queue for agents.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueuePosition {
    /// The number of attempts in the same namespace that come before this one.
    pub ahead: usize,
    /// The total number of waiting attempts in all namespaces.
    pub waiting: usize,
}

/// The position of an attempt in the queue of its namespace: its sort key and its ID.
pub(super) type QueueKey = (i64, Arc<AttemptId>);

impl WaitingAttempt {
    fn turn(&self) -> i64 {
        let since =
            self.head_start.map_or(self.since, |head_start| head_start.backdate(self.since));
        turn(self.requirements.priority, since)
    }

    /// Returns the position of this attempt in the queue of its namespace.
    pub(super) fn queue_key(&self) -> QueueKey {
        (self.turn(), Arc::new(self.attempt.clone()))
    }
}

/// The key that groups attempts with identical requirements, so that the scheduler only checks one
/// attempt per group. It includes the run ID if the attempt uses that run's own
/// PersistentVolumeClaims.
type RequirementsKey = (Option<RunId>, Arc<Requirements>);

fn requirements_key(attempt: &AttemptId, requirements: &Arc<Requirements>) -> RequirementsKey {
    let has_own = requirements.delegated || requirements.claims.len() > requirements.shared.len();
    (has_own.then_some(attempt.run), requirements.clone())
}

/// The attempts of one namespace that wait for an agent.
#[derive(Clone, Debug, Default)]
pub(super) struct NamespaceQueue {
    /// The namespace's unspent scheduling credits. A namespace earns credits each turn and spends
    /// them to place attempts.
    pub(super) deficit: u64,
    by_shape: BTreeMap<RequirementsKey, BTreeSet<QueueKey>>,
    /// The first attempt for each distinct set of requirements. If this attempt cannot be placed,
    /// later ones with the same requirements cannot either.
    heads: BTreeMap<QueueKey, Arc<Requirements>>,
    len: usize,
}

/// All attempts that wait for an agent, in one queue for each namespace.
#[derive(Clone, Debug, Default)]
pub(super) struct Queue {
    waiting: BTreeMap<Arc<AttemptId>, WaitingAttempt>,
    pub(super) lanes: BTreeMap<Arc<str>, NamespaceQueue>,
    /// The attempts in backoff after an infrastructure failure, each with the time at which it
    /// joins the queue.
    later: BTreeSet<(Time, Arc<AttemptId>)>,
}

/// The cap on the scheduling credits that one attempt can cost. It keeps an attempt with an
/// impossibly large CPU request from blocking its namespace for a long time.
const MAX_COST: u64 = 64;

/// Returns the number of credits that an attempt costs its namespace. Namespaces take turns, and
/// receive credits in each turn.
pub(super) fn cost(requirements: &Requirements) -> u64 {
    price(requirements.cpu_millis)
}

fn price(cpu_millis: u64) -> u64 {
    cpu_millis.div_ceil(1000).clamp(1, MAX_COST)
}

/// The data that determines a waiting attempt's queue position. It allows displaying the queue
/// without a [`super::Scheduler`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Claimant {
    pub namespace: String,
    /// The sort key of the attempt, as returned by [`turn`].
    pub turn: i64,
    /// The CPU that the attempt requests, in thousandths of a CPU.
    pub cpu_millis: u64,
}

/// Returns the indexes of the attempts in the order they would start, given enough agents. Starts
/// with the alphabetically first namespace, because only the leader knows whose turn is next.
pub fn in_turns(claimants: &[Claimant]) -> Vec<usize> {
    let mut order: Vec<usize> = (0..claimants.len()).collect();
    order.sort_by_key(|at| claimants[*at].turn);
    let mut lanes: BTreeMap<&str, (u64, VecDeque<usize>)> = BTreeMap::new();
    for at in order {
        lanes.entry(&claimants[at].namespace).or_default().1.push_back(at);
    }
    let price = |at: usize| price(claimants[at].cpu_millis);
    let mut served = Vec::with_capacity(claimants.len());
    while !lanes.is_empty() {
        lanes.retain(|_, (deficit, lane)| {
            *deficit += 1;
            while let Some(at) = lane.pop_front_if(|at| price(*at) <= *deficit) {
                *deficit -= price(at);
                served.push(at);
            }
            !lane.is_empty()
        });
    }
    served
}

impl Queue {
    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }

    pub(super) fn get(&self, attempt: &AttemptId) -> Option<&WaitingAttempt> {
        self.waiting.get(attempt)
    }

    /// Returns all waiting attempts, sorted by ID.
    pub(super) fn iter(&self) -> impl Iterator<Item = &WaitingAttempt> {
        self.waiting.values()
    }

    pub(super) fn insert(&mut self, waiting: WaitingAttempt) {
        if self.waiting.get(&waiting.attempt) == Some(&waiting) {
            return;
        }
        self.remove(&waiting.attempt);
        let id = Arc::new(waiting.attempt.clone());
        if waiting.not_before > waiting.since {
            self.later.insert((waiting.not_before, id.clone()));
        } else {
            self.enqueue(&id, &waiting);
        }
        self.waiting.insert(id, waiting);
    }

    /// Adds an attempt to the queue of its namespace.
    fn enqueue(&mut self, id: &Arc<AttemptId>, waiting: &WaitingAttempt) {
        let requirements = waiting.requirements.clone();
        let place = (waiting.turn(), id.clone());
        let namespace = requirements.namespace.as_str();
        if !self.lanes.contains_key(namespace) {
            self.lanes.insert(namespace.into(), NamespaceQueue::default());
        }
        if let Some(lane) = self.lanes.get_mut(namespace) {
            lane.insert(place, requirements);
        }
    }

    /// Returns whether the attempt is still in backoff after an infrastructure failure, and so not
    /// yet in the queue.
    pub(super) fn is_in_backoff(&self, waiting: &WaitingAttempt) -> bool {
        let key = (waiting.not_before, Arc::new(waiting.attempt.clone()));
        !self.later.is_empty() && self.later.contains(&key)
    }

    pub(super) fn remove(&mut self, attempt: &AttemptId) -> Option<WaitingAttempt> {
        let (id, waiting) = self.waiting.remove_entry(attempt)?;
        if self.later.remove(&(waiting.not_before, id.clone())) {
            return Some(waiting);
        }
        let requirements = &waiting.requirements;
        let namespace = requirements.namespace.as_str();
        if let Some(lane) = self.lanes.get_mut(namespace) {
            let place = (waiting.turn(), id);
            lane.remove(&place, requirements);
            if lane.len == 0 {
                self.lanes.remove(namespace);
            }
        }
        Some(waiting)
    }

    /// Returns when the next backoff after an infrastructure failure ends, or `None` if no attempt
    /// is in backoff.
    pub(super) fn next_backoff_end(&self) -> Option<Time> {
        self.later.first().map(|(time, _)| *time)
    }

    /// Moves attempts to the queues of their namespaces when their backoff after an infrastructure
    /// failure has ended.
    pub(super) fn enqueue_due(&mut self, now: Time) {
        while self.later.first().is_some_and(|(time, _)| *time <= now)
            && let Some((_, id)) = self.later.pop_first()
        {
            if let Some(waiting) = self.waiting.get(&id).cloned() {
                self.enqueue(&id, &waiting);
            }
        }
    }

    pub(super) fn position(&self, attempt: &AttemptId) -> QueuePosition {
        let waiting = self.waiting.len();
        let Some((id, it)) = self.waiting.get_key_value(attempt) else {
            return QueuePosition { ahead: 0, waiting };
        };
        let place = (it.turn(), id.clone());
        let lane = self.lanes.get(it.requirements.namespace.as_str());
        let shapes = lane.into_iter().flat_map(|lane| lane.by_shape.values());
        let ahead = shapes.map(|places| places.range(..&place).count()).sum();
        QueuePosition { ahead, waiting }
    }

    /// Discards the unspent credits of a namespace that cannot place an attempt now.
    pub(super) fn reset_credits(&mut self, namespace: &str) {
        if let Some(lane) = self.lanes.get_mut(namespace) {
            lane.deficit = 0;
        }
    }

    /// Returns all namespaces in the order of their turns, starting after the namespace `last`.
    pub(super) fn namespaces_after(&self, last: Option<&str>) -> Vec<Arc<str>> {
        let after = match last {
            Some(last) => (Bound::Excluded(last), Bound::Unbounded),
            None => (Bound::Unbounded, Bound::Unbounded),
        };
        let first = self.lanes.range::<str, _>(after).map(|(name, _)| name.clone());
        let until =
            last.map(|last| self.lanes.range::<str, _>((Bound::Unbounded, Bound::Included(last))));
        let rest = until.into_iter().flatten().map(|(name, _)| name.clone());
        first.chain(rest).collect()
    }
}

impl NamespaceQueue {
    fn insert(&mut self, place: QueueKey, requirements: Arc<Requirements>) {
        self.len += 1;
        let places = self.by_shape.entry(requirements_key(&place.1, &requirements)).or_default();
        let before = places.first().cloned();
        places.insert(place.clone());
        if before.as_ref().is_none_or(|before| place < *before) {
            before.map(|before| self.heads.remove(&before));
            self.heads.insert(place, requirements);
        }
    }

    fn remove(&mut self, place: &QueueKey, requirements: &Arc<Requirements>) {
        let shape = requirements_key(&place.1, requirements);
        let Some(places) = self.by_shape.get_mut(&shape) else { return };
        if !places.remove(place) {
            return;
        }
        self.len -= 1;
        let next = places.first().cloned();
        if next.is_none() {
            self.by_shape.remove(&shape);
        }
        self.heads.remove(place);
        if let Some(next) = next.filter(|next| next > place) {
            self.heads.insert(next, requirements.clone());
        }
    }

    /// Returns the next attempt after the queue position `place`. Among attempts with identical
    /// requirements, only the first is considered.
    pub(super) fn head_after(
        &self,
        place: Option<&QueueKey>,
    ) -> Option<(&QueueKey, &Arc<Requirements>)> {
        let after = match place {
            Some(place) => (Bound::Excluded(place), Bound::Unbounded),
            None => (Bound::Unbounded, Bound::Unbounded),
        };
        self.heads.range::<QueueKey, _>(after).next()
    }
}
