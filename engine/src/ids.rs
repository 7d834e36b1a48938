//! The IDs of runs and attempts, and the names, trace IDs and span IDs that are derived from them.
//! All derived values are hashes, so that every coordinator computes the same values, even after a
//! restart.

use std::fmt;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// The ID of a run. It is a ULID, so IDs sort by submission time.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct RunId(pub ulid::Ulid);

impl fmt::Display for RunId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl std::str::FromStr for RunId {
    type Err = ulid::DecodeError;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.parse().map(RunId)
    }
}

/// Identifies an attempt together with its assignment to an agent. Reassigning the attempt changes
/// the ID, so the coordinator can ignore late reports from the old agent.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct AttemptId {
    pub run: RunId,
    /// The name of the TaskRun, which is unique within the run.
    pub task_run: String,
    /// The number of the attempt, starting at 1. It increases with each retry of the task.
    pub attempt: u32,
    /// The number of times the attempt has been assigned to an agent, including this assignment. It
    /// increases on reassignment after an infrastructure failure.
    pub placement: u32,
}

impl fmt::Display for AttemptId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}#{}.{}", self.run, self.task_run, self.attempt, self.placement)
    }
}

impl RunId {
    /// Returns the OpenTelemetry trace ID of the run, as 32 hex digits.
    pub fn trace_id(self) -> String {
        hash(&["trace", &self.to_string()], 16)
    }

    /// Returns the OpenTelemetry span ID of the run itself, as 16 hex digits.
    pub fn span_id(self) -> String {
        hash(&["run", &self.to_string()], 8)
    }

    /// Returns the OpenTelemetry span ID that covers all attempts of a TaskRun, as 16 hex digits.
    pub fn task_span_id(self, task_run: &str) -> String {
        hash(&["task", &self.to_string(), task_run], 8)
    }

    /// Generates the name of an object from the prefix in `generateName`. For the same run, the
    /// result is always the same.
    pub fn generated_name(self, generate_name: &str) -> String {
        let hex = hash(&["name", &self.to_string(), generate_name], 8);
        let bits = u64::from_str_radix(&hex, 16).unwrap_or_default();
        tenon_tekton::names::generated_name(generate_name, bits)
    }

    /// Returns the Kubernetes UID for an object of this run, in the form of a UUID.
    pub fn object_uid(self, kind: &str, name: &str) -> String {
        let hex = hash(&["uid", &self.to_string(), kind, name], 16);
        format!("{}-{}-{}-{}-{}", &hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..])
    }
}

impl AttemptId {
    /// Returns the OpenTelemetry span ID of this attempt on its current agent, as 16 hex digits.
    pub fn span_id(&self) -> String {
        hash(&["attempt", &self.to_string()], 8)
    }

    /// Returns the OpenTelemetry span ID of a step or sidecar, as 16 hex digits.
    pub fn container_span_id(&self, container: &str) -> String {
        hash(&["container", &self.to_string(), container], 8)
    }
}

/// Returns the first `bytes` bytes of a SHA-256 hash of `parts` as hex digits. The length of each
/// part is hashed too, so that `["ab", "c"]` and `["a", "bc"]` have different hashes.
pub(crate) fn hash(parts: &[&str], bytes: usize) -> String {
    let mut hasher = Sha256::new();
    for part in parts {
        hasher.update((part.len() as u64).to_be_bytes());
        hasher.update(part.as_bytes());
    }
    let digest = hasher.finalize();
    hex::encode(&digest[..bytes.min(digest.len())])
}
