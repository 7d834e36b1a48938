//! A connected executor: the custom tasks that it can run, and how many it can take at the moment.
//!
//! Each call in progress occupies a *place* at the executor. So does each assignment of a task that
//! still waits for its Raft entry, because the call that starts the task follows at once.

use std::collections::{BTreeMap, BTreeSet};

use tenon_engine::custom::CustomKind;
use tenon_engine::origin::RunPool;
use tenon_engine::{AttemptId, Time};
use tenon_proto::control::v1::{Executor, ExecutorKind};
use tenon_proto::executor::v1::Hello;
use tenon_tekton::pipelinerun::TENON_API_VERSION;

use super::queue::TaskGroup;

/// Maximum number of parallel calls to an executor that does not specify its own limit.
const DEFAULT_PARALLEL_CALLS: u32 = 16;
/// Maximum number of parallel calls to the built-in executor for one [`RunPool`]. A pipeline can
/// make these calls slow, and must not block the pipelines of other pools.
const MAX_BUILTIN_CALLS_PER_POOL: u32 = 32;

pub(super) struct ExecutorSession {
    pub(super) name: String,
    pub(super) said_at_ms: u64,
    pub(super) calls: BTreeMap<u64, AttemptId>,
    pub(super) kinds: BTreeSet<CustomKind>,
    /// The namespaces whose tasks the executor may receive. An empty set stands for all namespaces.
    pub(super) namespaces: BTreeSet<String>,
    software: String,
    parallel: u32,
    since: Time,
    used_places: u32,
    used_places_by_pool: BTreeMap<RunPool, u32>,
}

impl ExecutorSession {
    pub(super) fn new(hello: Hello, namespaces: BTreeSet<String>, since: Time) -> ExecutorSession {
        let kinds = hello.kinds.into_iter();
        ExecutorSession {
            name: hello.name,
            said_at_ms: hello.said_at_ms,
            calls: BTreeMap::new(),
            software: hello.software,
            kinds: kinds
                .map(|it| CustomKind { api_version: it.api_version, kind: it.kind })
                .collect(),
            parallel: if hello.parallel == 0 { DEFAULT_PARALLEL_CALLS } else { hello.parallel },
            namespaces,
            since,
            used_places: 0,
            used_places_by_pool: BTreeMap::new(),
        }
    }

    /// Returns whether the executor may receive the tasks of a namespace.
    pub(super) fn serves(&self, namespace: &str) -> bool {
        self.namespaces.is_empty() || self.namespaces.contains(namespace)
    }

    /// Returns whether the executor has a free place that a task of this group may use.
    pub(super) fn has_place_for(&self, group: &TaskGroup) -> bool {
        let is_builtin = group.kind.api_version == TENON_API_VERSION;
        self.used_places < self.parallel
            && (!is_builtin || self.used_by(&group.pool) < MAX_BUILTIN_CALLS_PER_POOL)
    }

    pub(super) fn used_places(&self) -> u32 {
        self.used_places
    }

    /// Returns the number of places that the tasks of a pool occupy.
    pub(super) fn used_by(&self, pool: &RunPool) -> u32 {
        self.used_places_by_pool.get(pool).copied().unwrap_or(0)
    }

    pub(super) fn occupy_place(&mut self, pool: &RunPool) {
        self.used_places += 1;
        *self.used_places_by_pool.entry(pool.clone()).or_default() += 1;
    }

    pub(super) fn free_place(&mut self, pool: &RunPool) {
        let Some(used) = self.used_places_by_pool.get_mut(pool) else { return };
        self.used_places -= 1;
        *used -= 1;
        if *used == 0 {
            self.used_places_by_pool.remove(pool);
        }
    }

    /// Describes the executor for the API.
    pub(super) fn to_api(&self) -> Executor {
        let to_api = |it: &CustomKind| ExecutorKind {
            api_version: it.api_version.clone(),
            kind: it.kind.clone(),
        };
        Executor {
            name: self.name.clone(),
            kinds: self.kinds.iter().map(to_api).collect(),
            parallel: self.parallel,
            calls: u32::try_from(self.calls.len()).unwrap_or(u32::MAX),
            software: self.software.clone(),
            namespaces: self.namespaces.iter().cloned().collect(),
            connected_at: self.since.to_string(),
        }
    }
}
