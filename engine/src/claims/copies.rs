//! The directories in which agents keep copies of a run's claims.
//!
//! Readers of the same snapshot share a directory, and each writer has its own. A directory without
//! users is reused, so an agent has no more of them than tasks at a time. Agents delete them when the
//! run has ended.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::RunId;
use crate::ids::hash;
use crate::shared::UnusedDirectory;

/// A copy of a claim that an attempt uses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClaimCopy {
    /// The ID under which the agent stores the directory.
    pub owner: RunId,
    /// Increases whenever the directory gets other files.
    pub version: u64,
    /// The snapshot with which the attempt starts, or `None` for an empty directory.
    pub snapshot: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct CopyDirectory {
    agent: String,
    claim: String,
    copy: ClaimCopy,
    /// Whether the files can differ from the snapshot.
    is_changed: bool,
    /// The indexes of the TaskRuns that use the directory now.
    users: BTreeSet<usize>,
}

/// All directories with copies of one run.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct CopyDirectories(Vec<CopyDirectory>);

/// An attempt that needs a copy of a claim.
#[derive(Clone, Copy)]
pub(crate) struct CopyRequest<'a> {
    pub run: RunId,
    pub user: usize,
    pub agent: &'a str,
    pub claim: &'a str,
    pub snapshot: Option<&'a str>,
    pub writes: bool,
}

impl CopyDirectories {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Gives an attempt a directory on its agent.
    pub fn take(&mut self, request: CopyRequest<'_>) -> ClaimCopy {
        let CopyRequest { run, user, agent, claim, snapshot, writes } = request;
        let has_files = |directory: &CopyDirectory| {
            !directory.is_changed && directory.copy.snapshot.as_deref() == snapshot
        };
        let usable = self.0.iter().enumerate().filter(|(_, directory)| {
            (&*directory.agent, &*directory.claim) == (agent, claim)
                && (directory.users.is_empty() || (!writes && has_files(directory)))
        });
        let best =
            usable.min_by_key(|(_, directory)| !has_files(directory)).map(|(index, _)| index);
        let index = best.unwrap_or_else(|| {
            let copy = ClaimCopy { owner: owner_of(run, self.0.len()), version: 0, snapshot: None };
            let (agent, claim) = (agent.to_owned(), claim.to_owned());
            self.0.push(CopyDirectory { agent, claim, copy, is_changed: true, users: [].into() });
            self.0.len() - 1
        });
        let directory = &mut self.0[index];
        // The agent of a reader can leave mount points behind, which a writer must not save.
        if writes || !has_files(directory) {
            directory.copy.version += 1;
            directory.copy.snapshot = snapshot.map(str::to_owned);
        }
        directory.is_changed = writes;
        directory.users.insert(user);
        directory.copy.clone()
    }

    /// Records that the TaskRun with the index `user` has left its agent.
    pub fn release(&mut self, user: usize) {
        for directory in &mut self.0 {
            directory.users.remove(&user);
        }
    }

    /// Returns whether an agent needs the directory with this ID.
    pub fn contains(&self, agent: &str, owner: RunId) -> bool {
        self.0.iter().any(|directory| directory.copy.owner == owner && directory.agent == agent)
    }

    /// Removes all directories, and returns them so that their agents can delete them.
    pub fn drain(&mut self) -> impl Iterator<Item = UnusedDirectory> + '_ {
        self.0
            .drain(..)
            .map(|CopyDirectory { agent, copy, .. }| UnusedDirectory { agent, owner: copy.owner })
    }
}

/// Returns the ID of a run's directory with this number.
fn owner_of(run: RunId, number: usize) -> RunId {
    let digits = hash(&["copy", &run.to_string(), &number.to_string()], 10);
    let random = u128::from_str_radix(&digits, 16).unwrap_or_default();
    RunId(ulid::Ulid::from_parts(run.0.timestamp_ms(), random))
}
