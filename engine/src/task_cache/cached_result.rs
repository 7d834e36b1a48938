//! Cached task results.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{InputsKey, TaskTraits};
use crate::artifacts::SavedArtifact;
use crate::report::StepEnd;
use crate::test_summary::TestSummary;
use crate::{RunId, Time};

/// The time after which an unused result is removed, in milliseconds: 30 days.
pub(super) const MAX_UNUSED_MS: i64 = 30 * 24 * 3_600_000;
/// The maximum size of the results of one task, in bytes. Larger results are not cached.
pub(crate) const MAX_RESULT_BYTES: u64 = 256 << 10;

/// A snapshot of the files that a task left in a workspace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    /// The ID of the snapshot.
    pub id: String,
    /// The total size of the files in the snapshot, in bytes.
    pub bytes: u64,
}

/// The snapshot with which a task started, and from which its own snapshot has most of its files.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SnapshotBase {
    pub(crate) id: String,
    /// See [`crate::report::Transfer::new_bytes`] of the task's own snapshot.
    pub(crate) new_bytes: u64,
}

/// The cached result of a task that succeeded.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CachedResult {
    /// The cache key. Identical tasks have the same key.
    pub key: String,
    /// The namespace of the task. Only tasks of this namespace can use the result.
    pub namespace: String,
    /// The name of the task in its Pipeline.
    pub task: String,
    /// The run that produced the result.
    pub run: RunId,
    /// The name of the TaskRun that produced the result.
    pub task_run: String,
    /// The time at which the result was added to the cache.
    pub stored: Time,
    /// The time at which the result was last used or stored.
    pub used: Time,
    /// How often a task has used this result instead of running.
    pub hits: u64,
    /// When the task that produced this result was assigned to its agent. Its image names were
    /// resolved after this time.
    pub(crate) placed: Time,
    /// The IDs of the images that the task used, by the names of the images. Other tasks can only
    /// use the result with the same images.
    pub images: BTreeMap<String, String>,
    /// The fingerprints of the images, by their names. Unlike IDs, they are the same on all backends.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) fingerprints: BTreeMap<String, String>,
    /// The exit codes, results and other details of the steps.
    pub(crate) steps: Vec<StepEnd>,
    /// The size of the cached results and other data of the steps, in bytes.
    pub bytes: u64,
    /// The files that the task left in its writable workspaces, by the names of the volumes. For a
    /// task that declares its inputs, these are the snapshots of [`super::InputsUse::snapshots`].
    /// The snapshots of `artifacts` are here too, with names that no volume can have.
    pub workspaces: BTreeMap<String, Snapshot>,
    /// The artifacts of a task without declared inputs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) artifacts: Vec<SavedArtifact>,
    /// The summary of the test reports of a task without declared inputs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) tests: Option<Box<TestSummary>>,
    /// The bases of the snapshots in `workspaces`, by the names of the volumes.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) bases: BTreeMap<String, SnapshotBase>,
    /// True for all new results. Without it, the previous release stores and evicts a result differently.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_namespace_limits: bool,
    /// The IDs of the snapshots in `workspaces` whose files are lost.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub lost: BTreeSet<String>,
    /// `None` unless the task declares its inputs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inputs: Option<InputsKey>,
    /// The duration of the attempt that produced the result. `None` in the results of early releases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub duration_ms: Option<i64>,
    /// The task that produced the result. `None` in the results of early releases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) traits: Option<Box<TaskTraits>>,
}

impl CachedResult {
    /// Returns all snapshots that the result needs.
    pub fn snapshots(&self) -> impl Iterator<Item = &Snapshot> + '_ {
        self.workspaces.values()
    }

    /// Returns the values with which an agent compares its images, by the names of the images.
    pub fn image_identities(&self) -> BTreeMap<String, String> {
        image_identities(&self.images, &self.fingerprints)
    }

    pub(super) fn is_of_main_branch(&self) -> bool {
        self.traits.as_ref().is_some_and(|traits| traits.is_main_branch())
    }

    /// Returns whether the result must be removed from the cache, because it has not been used for
    /// a long time.
    pub(super) fn is_expired(&self, now: Time) -> bool {
        self.used.plus_millis(MAX_UNUSED_MS) < now
    }

    /// Returns whether a task can use the result instead of running.
    pub(super) fn is_usable(&self, now: Time) -> bool {
        !self.is_expired(now) && self.lost.is_empty()
    }

    /// Returns whether all images were specified by digest. Their content can then never change.
    pub(super) fn has_digests(&self) -> bool {
        self.images.keys().all(|name| image_digest(name).is_some())
    }

    pub(super) fn record_use(&mut self, now: Time) {
        self.used = self.used.max(now);
        self.hits += 1;
    }

    /// Returns the total size of the files in all snapshots of this result, in bytes.
    pub fn snapshot_bytes(&self) -> u64 {
        self.workspaces.values().map(|snapshot| snapshot.bytes).sum()
    }
}

/// Returns the fingerprint of each image, or its ID if it has no fingerprint.
pub(crate) fn image_identities(
    ids: &BTreeMap<String, String>,
    fingerprints: &BTreeMap<String, String>,
) -> BTreeMap<String, String> {
    ids.iter()
        .map(|(name, id)| (name.clone(), fingerprints.get(name).unwrap_or(id).clone()))
        .collect()
}

/// Returns the SHA-256 digest from the name of an image. `None` if the name contains no valid
/// digest.
pub(crate) fn image_digest(image: &str) -> Option<&str> {
    image.split_once("@sha256:").map(|(_, digest)| digest).filter(|digest| digest.len() == 64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_digest_is_parsed_from_the_image_name() {
        let zeros = "0".repeat(64);
        assert_eq!(image_digest(&format!("r.example/a:1@sha256:{zeros}")), Some(&*zeros));
        assert_eq!((image_digest("busybox:1.36"), image_digest("a@sha256:0")), (None, None));
    }
}
