//! Limits the memory of a run's Pods by expanding its attempts gradually.
//!
//! A Pod is much larger than its task's text, but only exists until its attempt ends. Its size
//! therefore counts towards the limits that runs share, but not towards the size of the run. Further
//! attempts stay in the run's queue while enough of them wait for agents.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tenon_tekton::budget::MAX_SIZE;

use super::Run;
use crate::growth::NAMESPACE_SHARE;
use crate::taskrun::AttemptPhase;

/// The size in bytes of a run's Pods without an agent at which no further attempt is expanded.
const MAX_WAITING_SIZE: usize = 8 << 20;
/// The size in bytes of a run's waiting Pods while its namespace exceeds its share of the memory.
const REDUCED_WAITING_SIZE: usize = 1 << 20;
/// If the shared limits leave less than this number of bytes, a run expands one attempt at a time.
const RESERVED_SIZE: usize = 64 << 20;
/// The maximum number of bytes that are refunded to a run's budget for its Pods. Without this limit,
/// a run could keep the coordinators busy by creating large Pods one after another.
const MAX_RELEASED_SIZE: usize = 1 << 30;

/// The sizes of a run's Pods, in bytes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct PodSizes {
    /// The Pods of the current attempts, by the index of the TaskRun.
    current: BTreeMap<usize, PodSize>,
    waiting: usize,
    placed: usize,
    /// The total size that was refunded to the run's budget.
    released: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
struct PodSize {
    size: usize,
    is_placed: bool,
}

impl PodSizes {
    pub(crate) fn is_unused(&self) -> bool {
        *self == PodSizes::default()
    }

    /// Returns the size of the Pods that wait for an agent.
    pub(crate) fn waiting(&self) -> usize {
        self.waiting
    }

    /// Returns the size of all Pods.
    pub(crate) fn total(&self) -> usize {
        self.waiting + self.placed
    }

    /// Records the current phase of a TaskRun's attempt.
    pub(super) fn update(&mut self, index: usize, phase: AttemptPhase) {
        let Some(PodSize { size, is_placed }) = self.current.remove(&index) else { return };
        let total = self.total_of(is_placed);
        *total = total.saturating_sub(size);
        match phase {
            AttemptPhase::Waiting => self.insert(index, size, false),
            AttemptPhase::Placed | AttemptPhase::Running => self.insert(index, size, true),
            AttemptPhase::Queued | AttemptPhase::Over => {}
        }
    }

    fn insert(&mut self, index: usize, size: usize, is_placed: bool) {
        *self.total_of(is_placed) += size;
        self.current.insert(index, PodSize { size, is_placed });
    }

    fn total_of(&mut self, is_placed: bool) -> &mut usize {
        if is_placed { &mut self.placed } else { &mut self.waiting }
    }
}

impl Run {
    /// Returns whether the memory allows another attempt to leave the queue.
    pub(crate) fn has_room_for_pod(&self) -> bool {
        // A Kubernetes cluster starts the tasks by itself, and their attempts must follow.
        if self.pods.total() == 0 || self.materials.delegated {
            return true;
        }
        let budget = &self.materials.budget;
        let room = budget.ceiling().unwrap_or(usize::MAX).saturating_sub(budget.size());
        let limit = match room {
            ..RESERVED_SIZE => 0,
            RESERVED_SIZE..NAMESPACE_SHARE => REDUCED_WAITING_SIZE,
            _ => MAX_WAITING_SIZE,
        };
        self.pods.waiting < limit
    }

    /// Moves the charge for the Pod that an attempt has just got from the run's budget to its Pods,
    /// and releases the charge for temporary copies. `size_before` is the earlier size of the run.
    pub(super) fn account_for_pod(&mut self, index: usize, size_before: usize) {
        let budget = &mut self.materials.budget;
        let charged = budget.size().saturating_sub(size_before);
        // Attempts with a cache lookup leave the queue before their Pods exist.
        let is_allowed =
            self.pods.waiting < MAX_SIZE && self.pods.released + charged <= MAX_RELEASED_SIZE;
        if !is_allowed {
            return;
        }
        let Some((lasting, pod)) = self.task_runs[index].measure_expansion() else { return };
        let released = charged.saturating_sub(lasting);
        let pod = pod.min(released);
        budget.release(released);
        budget.set_ceiling(budget.ceiling().map(|ceiling| ceiling.saturating_sub(pod)));
        self.pods.released += released;
        self.pods.insert(index, pod, false);
    }
}
