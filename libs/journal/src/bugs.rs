//! Deliberate bugs, with which the simulation is tested: it must detect each of them.
//!
//! A bug is enabled for the current thread only. Builds without debug assertions contain no bugs:
//! there, [`is_on`] always returns `false`, and the compiler removes the faulty code.

/// A deliberately injected bug, used to verify that the tests detect this kind of error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Bug {
    /// The Raft log is acknowledged before it is synced.
    SkipLogSync,
    /// The Raft log is compacted before the store is synced.
    SkipStateSync,
    /// A coordinator does not store its vote in an election.
    ForgetVote,
    /// After a restart, a committed entry is applied a second time.
    ApplyTwice,
    /// A client gets a response before its entry is applied.
    AcknowledgeEarly,
    /// An acknowledged proposal is discarded.
    DropAcknowledged,
    /// A task is reassigned to another agent while the first agent's lease still allows it to run
    /// the task.
    ReplaceWithoutLease,
    /// Subscribers receive an event before it is committed.
    ShowBeforeCommit,
    /// The store saves its position in the event history before the history is synced.
    SkipHistorySync,
    /// The result of applying an entry depends on more than the entry and the state.
    NondeterministicApply,
    /// An agent uses an outdated copy of a workspace directory.
    StaleWorkspace,
    /// A workspace is restored from an outdated snapshot.
    OldSnapshot,
    /// The coordinator treats any response to a kill request as success, even if the executor is
    /// still running the task.
    TrustKillResponse,
    /// A coordinator timestamps commands with its own clock, no matter how far that clock is from
    /// the cluster's time.
    TrustWallClock,
    /// The engine treats all runs of a namespace alike, regardless of their origins.
    IgnoreOrigin,
    /// A task updates its cached directories even if it has failed.
    CacheFailedTask,
    /// A pull request updates the cached directories of the main branch.
    ShareCacheScope,
    /// A task gets a copy of a claim that still contains the changes of an earlier task.
    ReuseChangedCopy,
    /// The result of a merge is its base, without the changes of its layers.
    DropMergedLayers,
    /// A merge does not report its conflicts.
    IgnoreConflict,
    /// All runs get the rules of generation 17, which keep the changes of an interrupted attempt.
    KeepInterruptedChanges,
    /// An agent with a full disk keeps the workspaces that no task uses.
    KeepIdleWorkspaces,
}

impl Bug {
    /// All deliberate bugs.
    pub const ALL: [Bug; 22] = [
        Bug::SkipLogSync,
        Bug::SkipStateSync,
        Bug::ForgetVote,
        Bug::ApplyTwice,
        Bug::AcknowledgeEarly,
        Bug::DropAcknowledged,
        Bug::ReplaceWithoutLease,
        Bug::ShowBeforeCommit,
        Bug::SkipHistorySync,
        Bug::NondeterministicApply,
        Bug::StaleWorkspace,
        Bug::OldSnapshot,
        Bug::TrustKillResponse,
        Bug::TrustWallClock,
        Bug::IgnoreOrigin,
        Bug::CacheFailedTask,
        Bug::ShareCacheScope,
        Bug::ReuseChangedCopy,
        Bug::DropMergedLayers,
        Bug::IgnoreConflict,
        Bug::KeepInterruptedChanges,
        Bug::KeepIdleWorkspaces,
    ];
}

#[cfg(debug_assertions)]
mod switches {
    use std::cell::Cell;

    use super::Bug;

    thread_local! {
        static ON: Cell<u32> = const { Cell::new(0) };
    }

    /// Returns whether the bug is enabled for the current thread.
    pub fn is_on(bug: Bug) -> bool {
        ON.get() & bit(bug) != 0
    }

    /// Enables a bug for the current thread until the returned guard is dropped.
    #[must_use]
    pub fn switch_on(bug: Bug) -> SwitchedOn {
        let before = ON.get();
        ON.set(before | bit(bug));
        SwitchedOn { before, _this_thread: std::marker::PhantomData }
    }

    /// A guard that disables its bug when it is dropped.
    #[derive(Debug)]
    pub struct SwitchedOn {
        before: u32,
        _this_thread: std::marker::PhantomData<*const ()>,
    }

    impl Drop for SwitchedOn {
        fn drop(&mut self) {
            ON.set(self.before);
        }
    }

    fn bit(bug: Bug) -> u32 {
        1 << bug as u32
    }
}

#[cfg(debug_assertions)]
pub use switches::{SwitchedOn, is_on, switch_on};

/// Always returns `false`, because injected bugs are disabled in builds without debug assertions.
#[cfg(not(debug_assertions))]
#[inline(always)]
pub const fn is_on(_: Bug) -> bool {
    false
}
