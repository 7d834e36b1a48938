//! How an attempt uses its claims, and what its agent needs to know about them.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::Files;
use super::copies::ClaimCopy;
use crate::RunId;

/// The decisions about the claims of one attempt, by the names of the claims.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct AttemptClaims {
    /// For claims with a history, the merge with which the attempt starts.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub starts: BTreeMap<String, usize>,
    /// Whether the attempt waits until the leader has completed one of these merges.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub waits_for_merge: bool,
    /// Notes for the user about these merges, until the attempt has started.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    /// The other claims for which a copy gives the same result as the home.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub copyable: BTreeSet<String>,
    /// The copies that the attempt uses on its current agent.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub copies: BTreeMap<String, ClaimCopy>,
    /// For each home that the attempt can change, the claim's files at its latest placement. Empty
    /// with the previous rules.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub bases: BTreeMap<String, Files>,
    /// Whether an agent could not restore a claim. The attempt then waits for the agent with the files.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_failed_restore: bool,
    /// The claims that the current agent saves completely, because their snapshots may be lost.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub repairs: BTreeSet<String>,
}

impl AttemptClaims {
    pub fn is_empty(&self) -> bool {
        *self == AttemptClaims::default()
    }
}

/// The information that an agent needs to provide a PersistentVolumeClaim to an attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClaimUse {
    /// The name of the PersistentVolumeClaim, without the namespace.
    pub name: String,
    /// The ID under which the agent stores the directory. For the home of a run's claim, this is the
    /// ID of the run, or of the earlier run of a rerun.
    pub owner: RunId,
    /// The version of the directory, which starts at 1. If the agent has another version, it is
    /// outdated. 0 in data from older versions.
    pub moves: u64,
    /// The initial content of the PersistentVolumeClaim, used if the agent has no directory for it
    /// yet.
    pub files: Files,
    /// Whether the attempt can change the files of the PersistentVolumeClaim.
    pub writes: bool,
    /// Whether the agent saves the PersistentVolumeClaim in a snapshot after the attempt. `None` if
    /// neither the run nor the creator of the claim has set this.
    pub saves: Option<bool>,
    /// The kind of the directory.
    pub kind: DirectoryKind,
}

/// The kinds of directories in which an attempt can find a claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DirectoryKind {
    /// The home of the claim, which its current users share.
    Home,
    /// The home of a claim whose snapshot may be lost. A new snapshot must not rely on the old one.
    RepairedHome,
    /// A copy of a snapshot. If the attempt writes to it, the agent saves its changes as a layer.
    Copy,
}
