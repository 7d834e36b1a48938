//! Shared PersistentVolumeClaims whose files are lost.
//!
//! If the snapshot of a claim is lost, its home may still have the files. Tasks therefore wait for
//! this agent, which saves the claim again. The snapshot counts again if it returns earlier. Only the
//! tasks of runs with the previous rules start with an empty directory while the agent is down.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{ClaimDirectory, SharedClaim, UnusedDirectory};
use crate::claims::{Claim, Files};
use crate::{AttemptId, Engine};

/// What is known about the lost files of a PersistentVolumeClaim.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LostFiles {
    /// The ID of the lost snapshot. `None` if the only copy was on an agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<String>,
    /// Whether the home of the claim may still have the files.
    pub may_be_at_home: bool,
}

impl SharedClaim {
    /// Returns the ID of the claim's latest snapshot, even if its files are lost.
    pub fn latest_snapshot(&self) -> Option<&str> {
        match &self.lost {
            Some(lost) => lost.snapshot.as_deref(),
            None => self.place.as_ref()?.snapshot(),
        }
    }

    /// Returns the agent that may still have the files of a lost claim.
    pub(crate) fn home_of_lost_files(&self) -> Option<&str> {
        let may_be_at_home = self.lost.as_ref()?.may_be_at_home;
        Some(&*self.place.as_ref()?.home).filter(|home| may_be_at_home && !home.is_empty())
    }

    /// Returns whether the files are lost, and no agent that is up can have them.
    pub(crate) fn would_start_empty(&self) -> bool {
        self.lost.is_some() && self.place.as_ref().is_some_and(|place| !place.is_bound())
    }

    fn lose_snapshot(&mut self) {
        let snapshot = self.latest_snapshot().map(str::to_owned);
        self.lost = Some(LostFiles { snapshot, may_be_at_home: true });
        self.set_files(Files::AtHome);
    }

    fn lose_directory(&mut self) {
        self.lost.get_or_insert_default().may_be_at_home = false;
        self.set_files(Files::None);
    }

    /// Uses the lost snapshot again. Returns the directory of the claim if it has started empty.
    fn regain_snapshot(&mut self) -> Option<UnusedDirectory> {
        let LostFiles { snapshot, may_be_at_home } = self.lost.take()?;
        let place = self.place.as_mut()?;
        place.files = Files::Saved(snapshot?);
        if may_be_at_home {
            return None;
        }
        let agent = std::mem::take(&mut place.home);
        Some(UnusedDirectory { agent, owner: place.owner.take()? })
    }

    fn set_files(&mut self, files: Files) {
        if let Some(place) = &mut self.place {
            place.files = files;
        }
    }
}

impl Engine {
    /// Marks the shared claims and the cached results that need one of these snapshots as lost.
    /// [`Engine::bind_lost_claims`] must be called afterwards.
    pub fn mark_snapshots_lost(&mut self, snapshots: &BTreeSet<String>) {
        let is_affected = |claim: &SharedClaim| {
            claim.lost.is_none() && claim.latest_snapshot().is_some_and(|id| snapshots.contains(id))
        };
        for key in self.find_claims(is_affected) {
            self.shared.change(&key, SharedClaim::lose_snapshot);
        }
        self.memo.set_lost(snapshots, true);
    }

    /// Reverts [`Engine::mark_snapshots_lost`] for snapshots that are complete again. Claims that
    /// are in use stay unchanged, because their tasks may write newer files.
    pub fn mark_snapshots_found(&mut self, snapshots: &BTreeSet<String>) {
        let is_affected = |claim: &SharedClaim| {
            let is_found = claim.latest_snapshot().is_some_and(|id| snapshots.contains(id));
            is_found && claim.lost.is_some() && !claim.is_used()
        };
        for key in self.find_claims(is_affected) {
            let unused = self.shared.change(&key, SharedClaim::regain_snapshot);
            self.shared.left.extend(unused.flatten());
        }
        self.memo.set_lost(snapshots, false);
    }

    /// Records that an agent does not have this directory. If it was the only copy of a shared
    /// claim, the claim is lost.
    pub fn mark_directory_lost(&mut self, directory: &ClaimDirectory) {
        let is_affected = |claim: &SharedClaim| {
            claim.place.as_ref().is_some_and(|place| {
                (place.owner, place.moves) == (Some(directory.owner), directory.moves)
                    && place.files == Files::AtHome
                    && place.previous.is_none()
            })
        };
        for key in self.find_claims(is_affected) {
            self.shared.change(&key, SharedClaim::lose_directory);
        }
    }

    /// Records for each claim with a lost snapshot whether its home is up, and can provide the
    /// files. Must be called whenever the result of `is_up` changes.
    pub fn bind_lost_claims(&mut self, is_up: impl Fn(&str) -> bool) {
        let files_of = |claim: &SharedClaim| {
            let is_home_up = claim.place.as_ref().is_some_and(|place| is_up(&place.home));
            if is_home_up { Files::AtHome } else { Files::None }
        };
        let may_be_at_home =
            |claim: &SharedClaim| claim.lost.as_ref().is_some_and(|lost| lost.may_be_at_home);
        for key in self.find_claims(may_be_at_home) {
            self.shared.change(&key, |claim| claim.set_files(files_of(claim)));
        }
    }

    /// Returns the warning for an attempt that gets a shared claim empty, because its files are lost.
    pub fn emptied_claim_warning(&self, attempt: &AttemptId) -> Option<String> {
        let run = self.runs.get(&attempt.run).filter(|run| !run.requires_objects())?;
        let needs = run.task_run(&attempt.task_run)?.requirements();
        let (name, claim) = needs.claims.iter().find_map(|name| {
            let claim = self.shared.held(attempt.run, &needs.namespace, name)?;
            claim.would_start_empty().then_some((name, claim))
        })?;
        let mut warning = format!("claim {name} starts empty, because its files are lost");
        if let Some((Claim { home, owner: Some(owner), .. }, lost)) =
            claim.place.as_ref().zip(claim.lost.as_ref())
            && lost.may_be_at_home
        {
            warning += &format!(
                "; agent {home} is down, and keeps its copy in runs/{owner}/claims/{name}"
            );
        }
        Some(warning)
    }

    /// Keeps the shared claims of a restored cluster from moving into directories that agents have
    /// created after the backup. No such directory may have had more than `highest` moves.
    pub fn skip_claim_moves(&mut self, highest: u64) {
        for key in self.find_claims(|_| true) {
            self.shared
                .change(&key, |claim| claim.place.get_or_insert_default().skip_moves(highest));
        }
    }

    /// Returns the keys of the shared claims that match a condition.
    fn find_claims(&self, matches: impl Fn(&SharedClaim) -> bool) -> Vec<String> {
        let found = self.shared_claims().filter(|(_, claim)| matches(claim));
        found.map(|(key, _)| key.to_owned()).collect()
    }
}
