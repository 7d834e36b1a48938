//! The record of a run in the key-value store, and the keys of the store.

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tenon_engine::origin::{
    DELIVERY_LABEL, MAIN_BRANCH_LABEL, PARENT_RUN_LABEL, REPOSITORY_LABEL, SENDER_LABEL,
};
use tenon_engine::{Claim, RunId, Time, VerifiedOrigin};
use tenon_history::{RunStatus, Summary};
use tenon_tekton::Object;

use super::children::Children;

/// The maximum total size in bytes of the labels in a record. Retention reads the records of all
/// namespaces.
const MAX_LABEL_BYTES: usize = 64 << 10;
/// The size in bytes that each label counts besides its texts.
const LABEL_OVERHEAD_BYTES: usize = 32;
/// The labels that coordinators set and read again. Other labels must not displace them.
const RESERVED_LABELS: [&str; 5] =
    [DELIVERY_LABEL, MAIN_BRANCH_LABEL, PARENT_RUN_LABEL, REPOSITORY_LABEL, SENDER_LABEL];
/// The maximum length of a label's value in Kubernetes, in bytes.
const MAX_VALUE_BYTES: usize = 63;

/// The stored record of a run, without its events. Lists and searches use it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RunRecord {
    /// The status, times and counters of the run.
    pub summary: Summary,
    /// The log index of the last command that changed the run. It is the `resourceVersion` in the
    /// Kubernetes API.
    pub changed: u64,
    /// The index of the event log record that contains the submission.
    pub submission: u64,
    /// The event log index of the run's submission after its remote references were resolved, or 0
    /// if there is no such record.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub resolved: u64,
    /// The event log index of the record with the run's final objects, or `None` if the run has not
    /// ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub objects: Option<u64>,
    /// The kinds and names of the objects that the run has created. `None` until the run has ended,
    /// and for runs from early releases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub children: Option<Children>,
    /// The ID of the original run, if this run is a rerun.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rerun_of: Option<RunId>,
    /// The idempotency key that the client sent with the submission, if any. Runs from early
    /// releases do not have this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The labels of the run.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// The locations of the run's workspace volumes (claims). Empty until the run has ended.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub homes: BTreeMap<String, Claim>,
    /// The names of the workspace snapshots that the run started from. They are retained for
    /// reruns.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub snapshots: Vec<String>,
    /// The time at which a client requested deletion of the run while it was still active. The run
    /// is deleted as soon as it ends.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unwanted: Option<Time>,
    /// The Git branch for which the run was started, if known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub branch: Option<String>,
    /// The origin from the run's submission, if it has one. [`RunRecord::origin`] covers all runs.
    #[serde(default, rename = "origin", skip_serializing_if = "Option::is_none")]
    pub stored_origin: Option<Box<VerifiedOrigin>>,
    /// The approximate size in bytes of the run's events and output. The value is too low for runs
    /// from early releases.
    #[serde(default)]
    pub bytes: u64,
    /// The approximate size in bytes of the run's output in the event stream. It omits the output
    /// that an earlier release has stored, and only the leader's decisions depend on it.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub output_bytes: u64,
    /// The sequence number (`seq`) of the run's last event.
    #[serde(default)]
    pub last_seq: u64,
}

pub(super) fn is_zero<T: Default + PartialEq>(number: &T) -> bool {
    *number == T::default()
}

impl RunRecord {
    /// Records the final objects of the run, and their index in the event log.
    pub(super) fn set_objects(&mut self, at: u64, objects: &[Object]) {
        self.objects = Some(at);
        self.children =
            Some(Children::new(&self.summary.name, objects.get(1..).unwrap_or_default()));
    }

    /// Omits the labels that exceed [`MAX_LABEL_BYTES`]. The run's objects keep them.
    pub(crate) fn limit_labels(&mut self) {
        let mut room = MAX_LABEL_BYTES;
        self.labels.retain(|key, value| {
            if RESERVED_LABELS.contains(&key.as_str()) && value.len() <= MAX_VALUE_BYTES {
                return true;
            }
            let size = LABEL_OVERHEAD_BYTES + key.len() + value.len();
            let fits = size <= room;
            if fits {
                room -= size;
            }
            fits
        });
    }

    /// Returns the origin of the run for lists and histories. For runs of older releases, it is an
    /// estimate from the labels.
    pub fn origin(&self) -> Cow<'_, VerifiedOrigin> {
        match &self.stored_origin {
            Some(origin) => Cow::Borrowed(origin),
            None => Cow::Owned(VerifiedOrigin::estimate_from_labels(
                &self.summary.namespace,
                &self.labels,
                self.branch.as_deref(),
            )),
        }
    }

    /// Returns true if the run's workspace volumes (claims) are still retained for reuse. Failed
    /// runs retain them for `keep_ms` milliseconds after they end.
    pub fn keeps_claims(&self, keep_ms: i64, now: Time) -> bool {
        let succeeded = self.summary.status == RunStatus::Succeeded;
        let late = self.summary.ended.is_none_or(|ended| ended.plus_millis(keep_ms) < now);
        !succeeded && !late && !self.homes.is_empty()
    }
}

/// The stored record of an idempotency key. It prevents a retried submission from starting a second
/// run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct KeyRecord {
    /// The run that was started with this key.
    pub run: RunId,
    /// The SHA-256 hash of the submission request in hexadecimal. The same key cannot be used for a
    /// different request.
    pub request: String,
}

impl KeyRecord {
    pub(super) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("a record has string keys only, so it is always valid JSON")
    }
}

/// Functions and constants for the keys of the key-value store.
pub(crate) mod keys {
    use tenon_engine::RunId;

    pub const META: &[u8] = b"meta";
    /// Store key of the tokens and certificates, a [`tenon_trust::Trust`] record as JSON.
    pub const TRUST: &[u8] = b"trust";
    /// The store key of the shared workspace volumes (claims). The value is produced by
    /// [`tenon_engine::Engine::export_claims`].
    pub const CLAIMS: &[u8] = b"claims";
    pub const RUN: &str = "run/";

    fn run_key(prefix: &str, run: RunId) -> Vec<u8> {
        format!("{prefix}{run}").into_bytes()
    }

    /// Returns the store key of a run's record, which is a [`super::RunRecord`] as JSON.
    pub fn run(run: RunId) -> Vec<u8> {
        run_key(RUN, run)
    }

    /// Returns the store key for the positions of a run's events in the event log. The value has
    /// the format of [`super::super::ranges::Ranges`].
    pub fn ranges(run: RunId) -> Vec<u8> {
        run_key("events/", run)
    }

    /// Returns the store key for the positions of a run's events without its step output. See
    /// [`super::super::index::RecentRun::milestones`].
    pub fn milestones(run: RunId) -> Vec<u8> {
        run_key("milestones/", run)
    }

    /// Prefix of the store keys for active runs. The values contain the engine's state of each run
    /// in compressed form.
    pub const ENGINE: &str = "engine/";
    pub fn engine(run: RunId) -> Vec<u8> {
        run_key(ENGINE, run)
    }

    /// Returns the store key for the encrypted Secrets and ConfigMaps of an active run.
    pub fn materials(run: RunId) -> Vec<u8> {
        run_key("materials/", run)
    }

    /// Prefix of the store keys for the results of cached tasks, which are
    /// [`tenon_engine::task_cache::CachedResult`]s as JSON.
    pub const CACHED_TASK: &str = "cached-task/";
    pub fn cached_task(key: &str) -> Vec<u8> {
        format!("{CACHED_TASK}{key}").into_bytes()
    }

    /// Prefix of the store keys for tombstones, which are [`super::super::RemovedRun`]s as JSON.
    pub const TOMBSTONE: &str = "tombstone/";
    pub fn tombstone(run: RunId) -> Vec<u8> {
        run_key(TOMBSTONE, run)
    }

    /// Returns the store key for the record of an idempotency key, which is a [`super::KeyRecord`]
    /// as JSON.
    pub fn idempotency(namespace: &str, key: &str) -> Vec<u8> {
        format!("key/{namespace}\0{key}").into_bytes()
    }

    /// Extracts the run ID that follows `prefix` in a store key. Returns `None` if the key has a
    /// different form.
    pub fn parse(key: &[u8], prefix: &str) -> Option<RunId> {
        std::str::from_utf8(key).ok()?.strip_prefix(prefix)?.parse().ok()
    }
}
