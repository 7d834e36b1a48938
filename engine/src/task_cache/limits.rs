//! The limits of the cache of task results.
//!
//! All coordinators must evict the same results, so a change of the values in this file needs a new
//! generation of commands.

use serde::{Deserialize, Serialize};

const GIGABYTE: u64 = 1_000_000_000;
/// The maximum size of the results of a namespace without their snapshots, in bytes.
const MAX_NAMESPACE_RESULT_BYTES: u128 = 32 << 20;
/// The maximum size of all results without their snapshots, in bytes. They are kept in memory.
const MAX_TOTAL_RESULT_BYTES: u128 = 128 << 20;
/// The part of a namespace's limits that the results of main branches can use. The rest is left for
/// other runs, which do not evict these results.
pub(super) const MAIN_BRANCH_PERCENT: u64 = 75;

/// The number of results, their size without snapshots, and the size of their files.
pub(super) type Amounts = [u128; 3];

/// The configurable limits for cached tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TaskLimits {
    pub namespace_tasks: u64,
    pub total_tasks: u64,
    /// The size of the files of a namespace's results. Shared files count once.
    pub namespace_bytes: u64,
    /// The size of the files of all results.
    pub total_bytes: u64,
}

/// The fields of [`TaskLimits`] that a user has set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TaskLimitChanges {
    pub namespace_tasks: Option<u64>,
    pub total_tasks: Option<u64>,
    pub namespace_bytes: Option<u64>,
    pub total_bytes: Option<u64>,
}

impl Default for TaskLimits {
    fn default() -> TaskLimits {
        TaskLimits::CLUSTER
    }
}

impl TaskLimits {
    /// The default limits of a cluster.
    pub const CLUSTER: TaskLimits = TaskLimits {
        namespace_tasks: 10_000,
        total_tasks: 50_000,
        namespace_bytes: 100 * GIGABYTE,
        total_bytes: 500 * GIGABYTE,
    };
    /// The default limits for the runs on a developer's machine.
    pub const LOCAL: TaskLimits = TaskLimits {
        namespace_tasks: 1_000,
        total_tasks: 1_000,
        namespace_bytes: 20 * GIGABYTE,
        total_bytes: 20 * GIGABYTE,
    };

    /// Returns these limits with the changes applied.
    pub fn with_changes(self, changes: TaskLimitChanges) -> TaskLimits {
        TaskLimits {
            namespace_tasks: changes.namespace_tasks.unwrap_or(self.namespace_tasks),
            total_tasks: changes.total_tasks.unwrap_or(self.total_tasks),
            namespace_bytes: changes.namespace_bytes.unwrap_or(self.namespace_bytes),
            total_bytes: changes.total_bytes.unwrap_or(self.total_bytes),
        }
    }

    pub(super) fn of_cluster(self) -> Amounts {
        [self.total_tasks.into(), MAX_TOTAL_RESULT_BYTES, self.total_bytes.into()]
    }

    pub(super) fn of_namespace(self) -> Amounts {
        let tasks = self.namespace_tasks.min(self.total_tasks);
        let bytes = self.namespace_bytes.min(self.total_bytes);
        [tasks.into(), MAX_NAMESPACE_RESULT_BYTES, bytes.into()]
    }

    pub(super) fn of_main_branches(self) -> Amounts {
        self.of_namespace().map(|limit| (limit * u128::from(MAIN_BRANCH_PERCENT)).div_ceil(100))
    }
}

impl TaskLimitChanges {
    /// Returns whether no limit is set.
    pub fn is_empty(&self) -> bool {
        *self == TaskLimitChanges::default()
    }

    /// Combines these changes with `earlier` ones, which they override.
    pub fn or(self, earlier: TaskLimitChanges) -> TaskLimitChanges {
        TaskLimitChanges {
            namespace_tasks: self.namespace_tasks.or(earlier.namespace_tasks),
            total_tasks: self.total_tasks.or(earlier.total_tasks),
            namespace_bytes: self.namespace_bytes.or(earlier.namespace_bytes),
            total_bytes: self.total_bytes.or(earlier.total_bytes),
        }
    }
}

/// Returns the index of the first amount that exceeds its limit.
pub(super) fn find_exceeded(amounts: Amounts, limits: Amounts) -> Option<usize> {
    amounts.into_iter().zip(limits).position(|(amount, limit)| amount > limit)
}
