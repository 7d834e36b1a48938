//! The stored list of a repository's branches and tags.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::registration::Registration;

/// The commits up to which the branches and tags of a repository need no further runs. The first
/// snapshot contains their state when the repository was connected.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct BranchSnapshot {
    /// The commit of each branch and tag. The names of tags begin with `refs/tags/`.
    pub branches: BTreeMap<String, String>,
    /// The time of the snapshot, in milliseconds since the Unix epoch. 0 if it was taken by an
    /// older release that did not record the time.
    pub taken_ms: i64,
    /// Whether the pull requests that were open when the repository was connected have their checks.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_requests: bool,
    /// Identifies the repository and namespace for which the branches were read.
    #[serde(skip_serializing_if = "Registration::is_unknown")]
    pub registration: Registration,
}
