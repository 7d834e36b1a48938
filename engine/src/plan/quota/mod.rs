//! Quotas, which limit the resources that the runs of a namespace may use.
//!
//! A task waits if it would exceed the limit for running tasks, CPU or memory. A new run is refused
//! if its namespace has reached the limit for unfinished runs or storage.

pub(super) mod ledger;
pub mod object;
mod usage;

use std::collections::BTreeMap;

use tenon_tekton::pod::nanos;

use super::messages;
use crate::codes;
use crate::work::Usage;

pub use usage::{RunCharge, describe_holders};

/// The share of a limit at which Tenon warns that a quota is nearly used up, in percent.
pub const WARNING_PERCENT: u64 = 80;

/// The CPU that a task without a CPU request counts as, in thousandths of a CPU.
const DEFAULT_CPU_MILLIS: u64 = 1000;
/// The memory that a task without a memory request counts as, in bytes.
const DEFAULT_MEMORY_BYTES: u64 = 1 << 30;

/// The suffixes of Kubernetes quantities for bytes, from the largest multiplier to the smallest.
const BYTE_SUFFIXES: [(&str, u64); 8] = [
    ("Ti", 1 << 40),
    ("T", 1_000_000_000_000),
    ("Gi", 1 << 30),
    ("G", 1_000_000_000),
    ("Mi", 1 << 20),
    ("M", 1_000_000),
    ("Ki", 1 << 10),
    ("k", 1_000),
];

/// How much a namespace uses of its quota for runs or storage.
#[derive(Clone, Copy, Debug, Default)]
pub struct UsageByOrigin {
    pull_requests: u64,
    others: u64,
}

impl UsageByOrigin {
    pub fn add(&mut self, amount: u64, is_pull_request: bool) {
        let sum = if is_pull_request { &mut self.pull_requests } else { &mut self.others };
        *sum = sum.saturating_add(amount);
    }

    pub fn total(self) -> u64 {
        self.pull_requests.saturating_add(self.others)
    }

    /// Returns the usage that counts for a new run. Pull requests can only block each other, because
    /// strangers control them.
    pub fn counted_for(self, is_pull_request: bool) -> u64 {
        if is_pull_request { self.total() } else { self.others }
    }
}

/// A resource that a quota can limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum QuotaResource {
    /// The number of tasks that run on agents.
    Tasks,
    /// The CPU requests of running tasks, in thousandths of a CPU.
    Cpu,
    /// The memory requests of running tasks, in bytes.
    Memory,
    /// The number of runs that have not ended.
    Runs,
    /// The size of the stored data, in bytes.
    Storage,
}

impl QuotaResource {
    /// All resources, in the order in which they are displayed.
    pub const ALL: [QuotaResource; 5] =
        [Self::Tasks, Self::Cpu, Self::Memory, Self::Runs, Self::Storage];

    /// Returns the key of this resource in a Kubernetes ResourceQuota, such as `requests.cpu`.
    pub fn key(self) -> &'static str {
        match self {
            Self::Tasks => "pods",
            Self::Cpu => "requests.cpu",
            Self::Memory => "requests.memory",
            Self::Runs => "count/pipelineruns.tekton.dev",
            Self::Storage => "requests.storage",
        }
    }

    /// Finds a resource by its key in a ResourceQuota. Also accepts Kubernetes' synonyms.
    pub fn from_key(key: &str) -> Option<QuotaResource> {
        match key {
            "count/pods" => Some(Self::Tasks),
            "cpu" => Some(Self::Cpu),
            "memory" => Some(Self::Memory),
            _ => Self::ALL.into_iter().find(|resource| resource.key() == key),
        }
    }

    /// Returns the short name of this resource in tables and reason codes, such as `cpu`.
    pub fn label(self) -> &'static str {
        match self {
            Self::Tasks => "tasks",
            Self::Cpu => "cpu",
            Self::Memory => "memory",
            Self::Runs => "runs",
            Self::Storage => "storage",
        }
    }

    /// Returns the reason code of an attempt that waits for this resource.
    pub fn wait_reason(self) -> &'static str {
        match self {
            Self::Cpu => codes::QUOTA_CPU,
            Self::Memory => codes::QUOTA_MEMORY,
            // The limits for runs and storage refuse new runs, and delay no attempt.
            Self::Tasks | Self::Runs | Self::Storage => codes::QUOTA_TASKS,
        }
    }

    /// Returns the resource for which an attempt with this reason code waits, if any.
    pub fn from_wait_reason(reason: &str) -> Option<QuotaResource> {
        Self::ALL.into_iter().find(|resource| resource.wait_reason() == reason)
    }

    /// Parses a Kubernetes quantity, such as `500m` or `2Gi`, into the unit of this resource.
    /// Returns `None` if the quantity is invalid, negative, or a fraction of a task or run.
    pub fn parse(self, quantity: &str) -> Option<u64> {
        let nanos = u128::try_from(nanos(quantity)?).ok()?;
        let unit = if self == Self::Cpu { 1_000_000 } else { 1_000_000_000 };
        if matches!(self, Self::Tasks | Self::Runs) && !nanos.is_multiple_of(unit) {
            return None;
        }
        u64::try_from(nanos.div_ceil(unit)).ok()
    }

    /// Formats an amount as an exact Kubernetes quantity, such as `500m` or `2Gi`.
    pub fn to_quantity(self, amount: u64) -> String {
        let divides = |(_, size): &&(&str, u64)| amount > 0 && amount.is_multiple_of(*size);
        match (self, BYTE_SUFFIXES.iter().find(divides)) {
            (Self::Cpu, _) if amount.is_multiple_of(1000) => (amount / 1000).to_string(),
            (Self::Cpu, _) => format!("{amount}m"),
            (Self::Memory | Self::Storage, Some((suffix, size))) => {
                format!("{}{suffix}", amount / size)
            }
            _ => amount.to_string(),
        }
    }

    /// Formats an amount with its unit for messages, such as `3 tasks` or `1.5 GiB`.
    pub fn describe(self, amount: u64) -> String {
        match (self, amount) {
            (Self::Tasks, 1) => "1 task".to_owned(),
            (Self::Tasks, _) => format!("{amount} tasks"),
            (Self::Runs, 1) => "1 run".to_owned(),
            (Self::Runs, _) => format!("{amount} runs"),
            (Self::Cpu, _) => format!("{} CPU", messages::cpu(amount)),
            (Self::Memory | Self::Storage, _) => messages::memory(amount),
        }
    }

    /// Formats the used share of a limit for messages, such as `3 of 10 tasks`.
    pub fn describe_share(self, used: u64, limit: u64) -> String {
        let used = match self {
            Self::Tasks | Self::Runs => used.to_string(),
            Self::Cpu => messages::cpu(used),
            Self::Memory | Self::Storage => messages::memory(used),
        };
        format!("{used} of {}", self.describe(limit))
    }

    /// Returns how much of this resource running tasks use. Returns 0 for runs and storage.
    pub fn amount_in(self, usage: Usage) -> u64 {
        match self {
            Self::Tasks => usage.attempts.into(),
            Self::Cpu => usage.cpu_millis,
            Self::Memory => usage.memory_bytes,
            Self::Runs | Self::Storage => 0,
        }
    }
}

/// The limits of a namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QuotaLimits {
    /// The limit for each resource. Resources without an entry are unlimited.
    pub hard: BTreeMap<QuotaResource, u64>,
    /// The CPU and memory that a task without requests counts as, if the quota sets these values.
    pub defaults: BTreeMap<QuotaResource, u64>,
}

impl QuotaLimits {
    /// Combines these limits with another quota of the same namespace. The stricter value applies:
    /// the lower limit, and the higher default request.
    pub fn merge(&mut self, other: &QuotaLimits) {
        for (&resource, &limit) in &other.hard {
            self.restrict(resource, limit);
        }
        for (&resource, &amount) in &other.defaults {
            let known = self.defaults.entry(resource).or_default();
            *known = amount.max(*known);
        }
    }

    fn restrict(&mut self, resource: QuotaResource, limit: u64) {
        let known = self.hard.entry(resource).or_insert(limit);
        *known = limit.min(*known);
    }

    /// Returns how much a task with these requests counts against the quota. A missing request is
    /// replaced by the default, which is capped at the limit so that the task can still run.
    pub fn charge(&self, requests: Usage) -> Usage {
        let or_default = |requested: u64, resource, fallback: u64| {
            let default = self.defaults.get(&resource).copied().unwrap_or(fallback);
            let limit = self.hard.get(&resource).map_or(u64::MAX, |limit| (*limit).max(1));
            if requested > 0 { requested } else { default.min(limit) }
        };
        let Usage { attempts, cpu_millis, memory_bytes } = requests;
        Usage {
            attempts,
            cpu_millis: or_default(cpu_millis, QuotaResource::Cpu, DEFAULT_CPU_MILLIS),
            memory_bytes: or_default(memory_bytes, QuotaResource::Memory, DEFAULT_MEMORY_BYTES),
        }
    }

    /// Returns the first resource whose limit `usage` exceeds, together with this limit.
    fn exceeded_by(&self, usage: Usage) -> Option<(QuotaResource, u64)> {
        let mut limits = self.hard.iter().map(|(resource, limit)| (*resource, *limit));
        limits.find(|(resource, limit)| resource.amount_in(usage) > *limit)
    }
}

/// Returns the used share of a limit in percent, rounded down. A limit of 0 is always used up.
pub fn percent_used(used: u64, limit: u64) -> u64 {
    let percent = (u128::from(used) * 100).checked_div(limit.into()).unwrap_or(100);
    u64::try_from(percent).unwrap_or(u64::MAX)
}
