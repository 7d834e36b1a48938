//! The limits for cached directories, and the choice of those that a save evicts.
//!
//! All coordinators must make the same choice, so a change of the values or rules in this file needs
//! a new generation of commands.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use tenon_engine::task_cache::{TaskLimitChanges, TaskLimits};
use tenon_fault::{Fault, codes};
use tenon_journal::output::format_size;
use tenon_proto::control::v1 as api;

use super::{CacheIdentity, CacheRecord};

const GIGABYTE: u64 = 1_000_000_000;
/// The maximum number of cached directories in one namespace.
pub(super) const MAX_NAMESPACE_DIRECTORIES: usize = 2_000;
/// The maximum number of cached directories in all namespaces.
const MAX_DIRECTORIES: usize = 20_000;

/// The limits for cached directories. Sizes are in bytes, before compression.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CacheLimits {
    pub max_directory_bytes: u64,
    pub max_namespace_bytes: u64,
    pub max_total_bytes: u64,
    /// The number of days after which an unused directory is deleted.
    pub unused_days: u32,
    /// The limits for cached tasks that a user has set.
    #[serde(default, skip_serializing_if = "TaskLimitChanges::is_empty")]
    pub tasks: TaskLimitChanges,
}

/// New values for the fields of [`CacheLimits`]. A field that is `None` does not change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CacheLimitChanges {
    pub max_directory_bytes: Option<u64>,
    pub max_namespace_bytes: Option<u64>,
    pub max_total_bytes: Option<u64>,
    pub unused_days: Option<u32>,
    #[serde(default, skip_serializing_if = "TaskLimitChanges::is_empty")]
    pub tasks: TaskLimitChanges,
}

impl Default for CacheLimits {
    fn default() -> CacheLimits {
        CacheLimits {
            max_directory_bytes: 10 * GIGABYTE,
            max_namespace_bytes: 50 * GIGABYTE,
            max_total_bytes: 200 * GIGABYTE,
            unused_days: 14,
            tasks: TaskLimitChanges::default(),
        }
    }
}

impl TryFrom<api::SetCacheLimitsRequest> for CacheLimitChanges {
    type Error = Fault;

    fn try_from(request: api::SetCacheLimitsRequest) -> Result<CacheLimitChanges, Fault> {
        if request.unused_days == Some(0) {
            let message = "unused cached directories must be kept for at least 1 day";
            return Err(Fault::new(codes::INVALID_RETENTION, message).field("unusedDays"));
        }
        Ok(CacheLimitChanges {
            max_directory_bytes: request.max_directory_bytes,
            max_namespace_bytes: request.max_namespace_bytes,
            max_total_bytes: request.max_total_bytes,
            unused_days: request.unused_days,
            tasks: TaskLimitChanges {
                namespace_tasks: request.max_namespace_tasks,
                total_tasks: request.max_total_tasks,
                namespace_bytes: request.max_namespace_task_bytes,
                total_bytes: request.max_total_task_bytes,
            },
        })
    }
}

impl CacheLimits {
    /// Returns the default limits for the runs on a developer's machine.
    pub(super) fn local() -> CacheLimits {
        CacheLimits { max_total_bytes: 30 * GIGABYTE, ..CacheLimits::default() }
    }

    /// Converts the limits to the type that the API returns. `defaults` are the limits for cached
    /// tasks that apply unless a user has set others.
    pub fn to_api(self, defaults: TaskLimits) -> api::CacheLimits {
        let tasks = defaults.with_changes(self.tasks);
        api::CacheLimits {
            max_directory_bytes: self.max_directory_bytes,
            max_namespace_bytes: self.max_namespace_bytes,
            max_total_bytes: self.max_total_bytes,
            unused_days: self.unused_days,
            max_namespace_tasks: Some(tasks.namespace_tasks),
            max_total_tasks: Some(tasks.total_tasks),
            max_namespace_task_bytes: Some(tasks.namespace_bytes),
            max_total_task_bytes: Some(tasks.total_bytes),
        }
    }

    pub(super) fn with_changes(self, changes: CacheLimitChanges) -> CacheLimits {
        CacheLimits {
            max_directory_bytes: changes.max_directory_bytes.unwrap_or(self.max_directory_bytes),
            max_namespace_bytes: changes.max_namespace_bytes.unwrap_or(self.max_namespace_bytes),
            max_total_bytes: changes.max_total_bytes.unwrap_or(self.max_total_bytes),
            unused_days: changes.unused_days.unwrap_or(self.unused_days),
            tasks: changes.tasks.or(self.tasks),
        }
    }

    /// Returns the limits for a namespace with this storage quota. Caches get only half of the
    /// quota, so that they leave room for the data of runs.
    pub(super) fn within_quota(self, quota: Option<u64>) -> CacheLimits {
        let share = quota.map_or(u64::MAX, |bytes| bytes / 2);
        CacheLimits { max_namespace_bytes: self.max_namespace_bytes.min(share), ..self }
    }

    /// Returns the maximum size in bytes of a cache, and a message that explains this limit.
    pub(super) fn available<'a>(
        self,
        identity: &CacheIdentity,
        records: impl Iterator<Item = &'a CacheRecord>,
    ) -> (u64, String) {
        let (mut in_namespace, mut in_total) = (self.max_namespace_bytes, self.max_total_bytes);
        for protected in records.filter(|record| record.identity.rank > identity.rank) {
            in_total = in_total.saturating_sub(protected.bytes);
            if protected.identity.namespace == identity.namespace {
                in_namespace = in_namespace.saturating_sub(protected.bytes);
            }
        }
        let bytes = self.max_directory_bytes.min(in_namespace).min(in_total);
        let size = format_size(bytes);
        let limit = if bytes == self.max_directory_bytes {
            format!("the limit for one cached directory is {size}")
        } else if bytes == in_namespace {
            format!("the limit or the storage quota of the namespace leaves only {size} for it")
        } else {
            format!("the limit for all cached directories leaves only {size} for it")
        };
        (bytes, format!("{limit}; cache fewer files, or raise the limit with `tenon cache limits`"))
    }

    /// Returns the keys of the caches that must be evicted to store `new`, or `None` if it does not
    /// fit. Lower ranks are evicted first, and the least recently used caches within a rank.
    pub(super) fn find_victims<'a>(
        self,
        new: &CacheRecord,
        records: impl Iterator<Item = &'a CacheRecord>,
    ) -> Option<BTreeSet<String>> {
        if new.bytes > self.max_directory_bytes {
            return None;
        }
        let identity = &new.identity;
        let mut others: Vec<_> = records.filter(|it| it.identity.key != identity.key).collect();
        let mut in_namespace = others.clone();
        in_namespace.retain(|record| record.identity.namespace == identity.namespace);
        let mut victims =
            make_room(new, in_namespace, self.max_namespace_bytes, MAX_NAMESPACE_DIRECTORIES)?;
        others.retain(|record| !victims.contains(&record.identity.key));
        victims.extend(make_room(new, others, self.max_total_bytes, MAX_DIRECTORIES)?);
        Some(victims)
    }
}

/// Returns the keys of the `others` that must be evicted so that `new` and the rest are within the
/// limits, or `None` if this is impossible.
fn make_room(
    new: &CacheRecord,
    mut others: Vec<&CacheRecord>,
    max_bytes: u64,
    max_count: usize,
) -> Option<BTreeSet<String>> {
    let room = u128::from(max_bytes.checked_sub(new.bytes)?);
    let mut bytes: u128 = others.iter().map(|record| u128::from(record.bytes)).sum();
    let mut victims = BTreeSet::new();
    if bytes > room || others.len() >= max_count {
        others.sort_by_key(|record| std::cmp::Reverse((record.identity.rank, record.used)));
    }
    while bytes > room || others.len() >= max_count {
        let victim = others.pop().filter(|record| record.identity.rank <= new.identity.rank)?;
        bytes -= u128::from(victim.bytes);
        victims.insert(victim.identity.key.clone());
    }
    Some(victims)
}
