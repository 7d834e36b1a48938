//! The limits for the size and the retention of artifacts.

use serde::{Deserialize, Serialize};
use tenon_journal::output::format_size;

const GIGABYTE: u64 = 1_000_000_000;

/// The part of the shared limits up to which a run can add artifacts. The rest is reserved for more
/// trusted runs, which would otherwise fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Share {
    Whole,
    PullRequest,
    Fork,
}

impl Share {
    /// Returns this part of a limit, rounded down.
    pub(crate) fn of(self, limit: u64) -> u64 {
        match self {
            Share::Whole => limit,
            Share::PullRequest => limit - limit.div_ceil(4),
            Share::Fork => limit / 2,
        }
    }

    /// Returns the end of a message about a limit.
    pub(crate) fn note(self) -> &'static str {
        match self {
            Share::Whole => "",
            Share::PullRequest => " (pull requests leave a quarter of the configured space free)",
            Share::Fork => " (pull requests from forks leave half of the configured space free)",
        }
    }
}

/// The limits for the size and the retention of artifacts. Sizes are in bytes, before compression.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ArtifactLimits {
    pub max_artifact_bytes: u64,
    pub max_namespace_bytes: u64,
    pub max_cluster_bytes: u64,
    /// The retention of artifacts whose task specifies none.
    pub default_retention_days: u32,
    pub max_retention_days: u32,
}

/// All coordinators must use the same limits, so a change of these values needs a new generation of
/// commands.
impl Default for ArtifactLimits {
    fn default() -> ArtifactLimits {
        ArtifactLimits {
            max_artifact_bytes: 5 * GIGABYTE,
            max_namespace_bytes: 50 * GIGABYTE,
            max_cluster_bytes: 200 * GIGABYTE,
            default_retention_days: 30,
            max_retention_days: 400,
        }
    }
}

/// New values for the fields of [`ArtifactLimits`]. A field that is `None` does not change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LimitChanges {
    pub max_artifact_bytes: Option<u64>,
    pub max_namespace_bytes: Option<u64>,
    pub max_cluster_bytes: Option<u64>,
    pub default_retention_days: Option<u32>,
    pub max_retention_days: Option<u32>,
}

impl ArtifactLimits {
    /// Returns these limits with the changes applied.
    pub(crate) fn with_changes(&self, changes: &LimitChanges) -> ArtifactLimits {
        ArtifactLimits {
            max_artifact_bytes: changes.max_artifact_bytes.unwrap_or(self.max_artifact_bytes),
            max_namespace_bytes: changes.max_namespace_bytes.unwrap_or(self.max_namespace_bytes),
            max_cluster_bytes: changes.max_cluster_bytes.unwrap_or(self.max_cluster_bytes),
            default_retention_days: changes
                .default_retention_days
                .unwrap_or(self.default_retention_days),
            max_retention_days: changes.max_retention_days.unwrap_or(self.max_retention_days),
        }
    }

    /// Returns the limits for a run with this share.
    pub(crate) fn for_share(&self, share: Share) -> ArtifactLimits {
        let days = if share == Share::Whole { u32::MAX } else { self.default_retention_days };
        ArtifactLimits {
            max_namespace_bytes: share.of(self.max_namespace_bytes),
            max_cluster_bytes: share.of(self.max_cluster_bytes),
            max_retention_days: self.max_retention_days.min(days),
            ..*self
        }
    }

    /// Returns the most bytes that other namespaces can take from the cluster's limit. Each of the
    /// `namespaces` can always use an equal part, so that it does not fail because of the others.
    pub(crate) fn max_bytes_of_others(&self, namespaces: u64) -> u64 {
        self.max_cluster_bytes - self.max_cluster_bytes / namespaces.max(1)
    }

    /// Returns how many days an artifact is kept. `requested` is 0 if its task specifies no
    /// retention.
    pub(crate) fn retention_days(&self, requested: u32) -> u32 {
        let days = if requested == 0 { self.default_retention_days } else { requested };
        days.min(self.max_retention_days)
    }

    /// Returns the maximum size of a new artifact in bytes, and a message that explains this limit.
    /// The arguments are the bytes that the namespace and the cluster already use.
    pub(crate) fn available(&self, in_namespace: u64, in_cluster: u64) -> (u64, String) {
        let remaining = |scope: &str, limit: u64, used: u64| {
            let (left, limit) = (limit.saturating_sub(used), format_size(limit));
            let message = format!(
                "the {scope} has only {} of its {limit} for artifacts left; remove old artifacts, \
                 or raise the limit with `tenon artifacts limits`",
                format_size(left)
            );
            (left, message)
        };
        let single = format!(
            "the limit for one artifact is {}; select fewer files, or raise the limit with `tenon \
             artifacts limits`",
            format_size(self.max_artifact_bytes)
        );
        let shared = [
            remaining("namespace", self.max_namespace_bytes, in_namespace),
            remaining("cluster", self.max_cluster_bytes, in_cluster),
        ];
        let lower =
            |one: (u64, String), other: (u64, String)| if other.0 < one.0 { other } else { one };
        shared.into_iter().fold((self.max_artifact_bytes, single), lower)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_determines_the_available_size() {
        let limits = ArtifactLimits::default();
        for (in_namespace, in_cluster, left, expected) in [
            (0, 0, 5, "one artifact"),
            (48, 48, 2, "the namespace has only"),
            (48, 199, 1, "the cluster has only"),
            (60, 60, 0, "the namespace has only"),
        ] {
            let (bytes, message) = limits.available(in_namespace * GIGABYTE, in_cluster * GIGABYTE);
            assert!(bytes == left * GIGABYTE && message.contains(expected), "{message}");
        }
    }

    #[test]
    fn pull_requests_leave_a_quarter_of_the_space_and_keep_it_no_longer_than_by_default() {
        let limits = ArtifactLimits::default().for_share(Share::PullRequest);
        assert_eq!(limits.available(37 * GIGABYTE, 37 * GIGABYTE).0, GIGABYTE / 2);
        assert_eq!(limits.available(0, 150 * GIGABYTE).0, 0);
        assert_eq!([7, 400].map(|days| limits.retention_days(days)), [7, 30]);
    }

    #[test]
    fn the_retention_has_a_default_and_a_maximum() {
        let days = [0, 7, 9999].map(|days| ArtifactLimits::default().retention_days(days));
        assert_eq!(days, [30, 7, 400]);
    }
}
