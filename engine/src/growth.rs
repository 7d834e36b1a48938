//! Limits that runs share: the size of the active runs, and the work of one command.
//!
//! One user or push can start hundreds of runs, each with its own budget, and all coordinators keep
//! them in memory. When a namespace has used its share, further runs wait as text. Large runs wait
//! first, so that a backlog of them leaves room for small ones. A started run reserves memory for
//! its later TaskRuns, and only fails if runs grow beyond higher limits in other ways. The sizes are
//! derived from the runs and are not stored.

use std::collections::{BTreeMap, BTreeSet};

use tenon_tekton::budget::{
    Budget, MAX_CLUSTER_SIZE, MAX_NAMESPACE_SIZE, MAX_OPERATIONS, MAX_SIZE, Weight,
};

use crate::origin::OriginClass;
use crate::run::Run;
use crate::{RunId, Submission, VerifiedOrigin};

/// The size in bytes up to which a run does not count as backlog.
const FREE_SIZE: usize = 512 << 10;
/// A run is large if its submission has more than this size in bytes.
const LARGE_SUBMISSION_SIZE: usize = 128 << 10;
/// The size in bytes of a namespace's started runs at which further runs wait.
pub(crate) const NAMESPACE_SHARE: usize = MAX_NAMESPACE_SIZE / 2;
/// The backlog of a namespace in bytes at which further large runs wait.
const BACKLOG_SHARE: usize = 128 << 20;
/// The size in bytes of the cluster's started runs at which namespaces only get [`MINIMUM_SHARE`].
const CLUSTER_SHARE: usize = MAX_CLUSTER_SIZE / 2;
const MINIMUM_SHARE: usize = 16 << 20;
/// The quarters of the total sizes that new runs can fill.
const QUARTERS_FOR_NEW_RUNS: usize = 3;
/// The size in bytes that is reserved for a TaskRun until it is created.
const TASK_RUN_SIZE: usize = 8 << 10;
/// The number of operations that a byte of growth adds to the work of a command.
const OPERATIONS_PER_BYTE: usize = 8;

/// The runs of one class in a namespace, or in the cluster for `None`.
type Pool = (Option<String>, Class);
/// The origin class of runs, and whether they come from forks. Forks can only delay each other.
type Class = (OriginClass, bool);
/// The runs of a namespace's pool that wait for memory: the large ones for `true`, or the others.
type Queue = (Pool, bool);

/// The total size of runs in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Size {
    /// The size of all runs except those that wait as text.
    whole: usize,
    started: usize,
    /// The parts of the started runs that exceed [`FREE_SIZE`], without the Pods on agents.
    backlog: usize,
    /// The size of the runs that wait as text.
    queued: usize,
}

impl Size {
    fn of(run: &Run) -> Size {
        let own = run.materials.budget.size();
        if run.waits_as_text() {
            return Size { queued: own, ..Size::default() };
        }
        let later = run.planned_task_runs.saturating_sub(run.task_runs.len());
        let own = own + later.saturating_mul(TASK_RUN_SIZE).min(MAX_SIZE.saturating_sub(own));
        let whole = own + run.pods.total();
        let size = Size { whole, ..Size::default() };
        let backlog = (own + run.pods.waiting()).saturating_sub(FREE_SIZE);
        if run.held_submission().is_some() {
            size
        } else {
            Size { started: whole, backlog, ..size }
        }
    }

    fn combine(self, other: Size, operation: fn(usize, usize) -> usize) -> Size {
        Size {
            whole: operation(self.whole, other.whole),
            started: operation(self.started, other.started),
            backlog: operation(self.backlog, other.backlog),
            queued: operation(self.queued, other.queued),
        }
    }
}

/// How a run waits as text.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TextWait {
    pub(crate) is_large: bool,
    /// The size in bytes that the other waiting runs leave for this one.
    pub(crate) room: usize,
}

/// What a run contributes to the totals.
#[derive(Clone, Debug)]
struct Member {
    pools: [Pool; 2],
    size: Size,
    /// See [`Run::memory_queue_position`].
    position: Option<(bool, i64)>,
}

/// The sizes of the active runs that have an origin.
#[derive(Clone, Debug, Default)]
pub(crate) struct RunSizes {
    runs: BTreeMap<RunId, Member>,
    pools: BTreeMap<Pool, Size>,
    /// The runs that wait for memory, with their sort keys.
    queues: BTreeMap<Queue, BTreeSet<(i64, RunId)>>,
}

impl RunSizes {
    /// Returns the size in bytes that a new run may have. It leaves a quarter of the totals free, so
    /// that new runs fail before the active ones. `None` if it has no origin.
    pub(crate) fn ceiling_of_new(&self, submission: &Submission) -> Option<usize> {
        Some(self.room(
            &pools_of(submission.origin.as_deref()?),
            Size::default(),
            QUARTERS_FOR_NEW_RUNS,
        ))
    }

    /// Returns the size in bytes up to which a run's budget may grow now. `None` if it has no origin.
    pub(crate) fn ceiling(&self, run: &Run) -> Option<usize> {
        let room = match self.runs.get(&run.id()) {
            Some(own) => self.room(&own.pools, own.size, 4),
            None => self.room(&pools_of(run.materials.origin.as_deref()?), Size::default(), 4),
        };
        Some(room.saturating_sub(run.pods.total()))
    }

    /// `quarters` is the usable share of the totals.
    fn room(&self, pools: &[Pool; 2], own: Size, quarters: usize) -> usize {
        let others = |pool| self.size_of(pool).combine(own, usize::saturating_sub);
        let [namespace, cluster] = pools.each_ref().map(others);
        let left = |limit: usize, used: Size| (limit / 4 * quarters).saturating_sub(used.whole);
        left(MAX_NAMESPACE_SIZE, namespace).min(left(MAX_CLUSTER_SIZE, cluster))
    }

    /// Returns how a run must wait for memory, or `None` if it can start.
    pub(crate) fn find_wait(&self, submission: &Submission) -> Option<TextWait> {
        let [own, _] = pools_while_waiting(submission)?;
        // Most runs start without being measured.
        if !self.is_full(&own, true) && !self.is_full(&own, false) {
            return None;
        }
        self.plan_wait(submission).filter(|wait| self.is_full(&own, wait.is_large))
    }

    /// Returns how a run would wait as text, or `None` if it cannot.
    pub(crate) fn plan_wait(&self, submission: &Submission) -> Option<TextWait> {
        let [own, cluster] = pools_while_waiting(submission)?;
        let is_large = Weight::of(submission).size > LARGE_SUBMISSION_SIZE;
        let left = |pool: &Pool, limit: usize| limit.saturating_sub(self.size_of(pool).queued);
        let room = left(&own, NAMESPACE_SHARE).min(left(&cluster, CLUSTER_SHARE));
        Some(TextWait { is_large, room })
    }

    /// Returns whether a run that has waited for its concurrency group must now wait for memory.
    pub(crate) fn must_wait(&self, run: &Run) -> bool {
        let known = self.runs.get(&run.id()).zip(run.is_large_text());
        known.is_some_and(|(member, is_large)| self.is_full(&member.pools[0], is_large))
    }

    /// Returns whether a pool has no room, or earlier runs are waiting for it.
    fn is_full(&self, pool: &Pool, is_large: bool) -> bool {
        !self.has_room(pool, is_large) || self.queues.contains_key(&(pool.clone(), is_large))
    }

    /// Returns the first run of each queue that has room.
    pub(crate) fn find_next_runs(&self) -> Vec<RunId> {
        let open =
            self.queues.iter().filter(|((pool, is_large), _)| self.has_room(pool, *is_large));
        open.filter_map(|(_, runs)| Some(runs.first()?.1)).collect()
    }

    pub(crate) fn count_waiting(&self) -> usize {
        self.queues.values().map(BTreeSet::len).sum()
    }

    /// Returns whether another run can start in the pool of a namespace.
    fn has_room(&self, pool: &Pool, is_large: bool) -> bool {
        let (own, cluster) = (self.size_of(pool), self.size_of(&(None, pool.1)));
        let share = match cluster.started {
            started if started < CLUSTER_SHARE => NAMESPACE_SHARE,
            started if started < CLUSTER_SHARE + NAMESPACE_SHARE => MINIMUM_SHARE,
            _ => 0,
        };
        own.started < share && (!is_large || own.backlog < BACKLOG_SHARE)
    }

    fn size_of(&self, pool: &Pool) -> Size {
        self.pools.get(pool).copied().unwrap_or_default()
    }

    /// Records the current size of a run.
    pub(crate) fn update(&mut self, run: &Run) {
        let (id, size, position) = (run.id(), Size::of(run), run.memory_queue_position());
        let origin = run.materials.origin.as_deref().filter(|_| !run.is_over());
        let is_known = |known: &Member| (known.size, known.position) == (size, position);
        if origin.is_some() && self.runs.get(&id).is_some_and(is_known) {
            return;
        }
        if let Some(before) = self.runs.remove(&id) {
            self.change_pools(&before, usize::saturating_sub);
            self.change_queue(&before, |runs, turn| runs.remove(&(turn, id)));
        }
        if let Some(pools) = origin.map(pools_of) {
            let member = Member { pools, size, position };
            self.change_pools(&member, usize::saturating_add);
            self.change_queue(&member, |runs, turn| runs.insert((turn, id)));
            self.runs.insert(id, member);
        }
    }

    fn change_pools(&mut self, member: &Member, operation: fn(usize, usize) -> usize) {
        for pool in &member.pools {
            let total = self.pools.remove(pool).unwrap_or_default().combine(member.size, operation);
            if total != Size::default() {
                self.pools.insert(pool.clone(), total);
            }
        }
    }

    fn change_queue(
        &mut self,
        member: &Member,
        change: impl Fn(&mut BTreeSet<(i64, RunId)>, i64) -> bool,
    ) {
        let Some((is_large, turn)) = member.position else { return };
        let queue = (member.pools[0].clone(), is_large);
        let mut runs = self.queues.remove(&queue).unwrap_or_default();
        change(&mut runs, turn);
        if !runs.is_empty() {
            self.queues.insert(queue, runs);
        }
    }
}

/// Returns the pools of a run that can wait for memory. A nested run cannot, because the memory may
/// belong to its parent, which waits for it.
fn pools_while_waiting(submission: &Submission) -> Option<[Pool; 2]> {
    let origin = submission.origin.as_deref().filter(|origin| origin.parent().is_none())?;
    Some(pools_of(origin))
}

fn pools_of(origin: &VerifiedOrigin) -> [Pool; 2] {
    let class = (origin.class(), origin.from_fork);
    [(Some(origin.namespace.clone()), class), (None, class)]
}

/// The work that the current command has done for all runs, in operations. A command can start or
/// time out any number of runs. After the work of one large run, it leaves the others to a later one.
#[derive(Clone, Copy, Debug, Default)]
pub struct CommandWork(usize);

impl CommandWork {
    /// Adds the work of one change of a run. `before` is a copy of the run's budget from before the
    /// change.
    pub(crate) fn add(&mut self, run: &Run, before: &Budget) {
        if !before.is_exceeded() {
            let budget = &run.materials.budget;
            let growth = budget.size().saturating_sub(before.size());
            let operations = if budget.is_exceeded() {
                // The charge that exceeds a limit is not recorded.
                MAX_OPERATIONS
            } else {
                budget.operations().saturating_sub(before.operations())
            };
            self.0 = self.0.saturating_add(operations + growth * OPERATIONS_PER_BYTE);
        }
    }

    /// Returns the work of two commands together.
    #[must_use]
    pub fn plus(self, other: CommandWork) -> CommandWork {
        CommandWork(self.0.saturating_add(other.0))
    }

    /// Returns whether the work takes long enough to delay other commands noticeably.
    pub fn is_costly(self) -> bool {
        self.0 >= MAX_OPERATIONS / 10
    }

    /// Returns whether further work must be left to the next tick.
    pub fn is_exhausted(self) -> bool {
        self.0 >= MAX_OPERATIONS
    }
}
