//! How a TaskRun uses the cache of task results.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::recipe::TaskFingerprint;
use super::{CacheStatus, CacheUse, CachedResult, InputsUse, Snapshot};
use crate::Time;
use crate::artifacts::SavedArtifact;

/// How the latest attempt of a TaskRun uses the cache of task results.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct AttemptCacheState {
    #[serde(rename = "stand")]
    pub(crate) lookup: LookupState,
    /// The cache key of the task. It is empty until the cache is searched for the first time.
    #[serde(rename = "recipe")]
    pub(crate) fingerprint: TaskFingerprint,
    /// The time at which the attempt left its run's queue and became ready for a cache lookup.
    pub(crate) asked: Time,
    /// Whether the run refreshes the cache. The task then ignores cached results that are older
    /// than `asked`.
    pub(crate) refreshes: bool,
    /// The time at which the attempt was last assigned to an agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) placed: Option<Time>,
    /// A cached result that the task can use instead of running, if the agent has the same images.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) known: Option<Box<CachedResult>>,
    /// The results that were offered to the agent of a task that declares its inputs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) candidates: Vec<CachedResult>,
    /// The agent's report about the declared inputs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) inputs: Option<Box<InputsUse>>,
    /// The reason to show if the attempt does not use a cached result.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) miss: Option<String>,
    /// The snapshots of the files that the attempt left in its writable workspaces. The error says
    /// why there are no such snapshots.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) left: Option<Result<BTreeMap<String, Snapshot>, String>>,
    /// The artifacts that the attempt has saved on its current agent, if its result may be cached.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) artifacts: Vec<SavedArtifact>,
    /// The result of this attempt, which the engine adds to the cache at the end of the current
    /// command.
    #[serde(skip)]
    pub(crate) made: Option<Box<CachedResult>>,
    /// Whether the task used the cache, as shown in events and annotations.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) told: Option<CacheUse>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum LookupState {
    /// The engine still has to search the cache for the task.
    Asks,
    /// The task waits until an identical task has ended.
    Waits,
    /// The task runs, and identical tasks wait for its result.
    Runs,
    /// The task declares its inputs, and its agent compares them with those of cached results. No
    /// other task waits for it.
    Compares,
    /// The task runs, and its result will not be cached.
    Apart,
    /// The task has ended, either by running or with a cached result.
    Over,
}

impl AttemptCacheState {
    pub(crate) fn new(now: Time, refreshes: bool) -> AttemptCacheState {
        AttemptCacheState {
            lookup: LookupState::Asks,
            fingerprint: TaskFingerprint::default(),
            asked: now,
            refreshes,
            placed: None,
            known: None,
            candidates: Vec::new(),
            inputs: None,
            miss: None,
            left: None,
            artifacts: Vec::new(),
            made: None,
            told: None,
        }
    }

    /// Returns whether the engine still has to search the cache before the task can run.
    pub(crate) fn needs_lookup(&self) -> bool {
        matches!(self.lookup, LookupState::Asks | LookupState::Waits)
    }

    /// Records why the result of the task cannot be cached.
    pub(crate) fn not_cached(&mut self, why: String) {
        let key = Some(self.fingerprint.key.clone()).filter(|key| !key.is_empty());
        self.told =
            Some(CacheUse { message: Some(why), ..CacheUse::new(CacheStatus::NotCached, key) });
    }
}
