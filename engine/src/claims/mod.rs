//! The PersistentVolumeClaims of a run: their snapshots, and their directories on agents.
//!
//! A claim is a sequence of snapshots. Tasks that can depend on each other's files while they run
//! share one directory, the claim's *home*. It cannot move while a task uses it, or while it has the
//! only copy of important files. Each move increases a counter, so that an agent never mistakes an old
//! directory for the current one. The previous home stays until the new one has the files. The
//! counter also increases to discard the changes of interrupted attempts.
//!
//! All other tasks use [`copies`] on any agent. If they write, the claim has a [`history`] instead of a
//! home. `crate::run::claims` decides which directory an attempt gets.

mod attempt;
mod copies;
mod history;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tenon_tekton::k8s::ObjectMeta;
use tenon_tekton::names::claim_name;
use tenon_tekton::snapshots::initial_snapshots;
use tenon_tekton::v1::WorkspaceBinding;

use crate::RunId;
use crate::report::WorkspaceUse;
use crate::shared::UnusedDirectory;
pub(crate) use attempt::AttemptClaims;
pub use attempt::{ClaimUse, DirectoryKind};
pub(crate) use copies::{ClaimCopy, CopyDirectories, CopyRequest};
pub use history::{Conflicts, MergeId, MergeJob, MergeOutcome, MergedFiles};
pub(crate) use history::{History, Writer};

/// The annotation of a nested run that lists its parent's `volumeClaimTemplate` claims, separated by
/// commas. The nested run binds them by name, and could otherwise mistake them for shared claims.
pub const PRIVATE_CLAIMS: &str = "tenon.dev/private-claims";
/// The annotation of a nested run with the name of the CustomRun that started it.
pub const PARENT_CUSTOM_RUN: &str = "tenon.dev/parent-custom-run";

/// Where the files of a PersistentVolumeClaim can be found: in a snapshot, only on one agent, or
/// nowhere, because it has no files yet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Files {
    /// The PersistentVolumeClaim has no files worth keeping, because no task with write access has
    /// finished yet. The next agent can start with an empty directory.
    #[default]
    None,
    /// The snapshot with this ID contains the files of all tasks that have ended.
    Saved(String),
    /// Only the agent that used the PersistentVolumeClaim last has the files. There is no snapshot
    /// of them.
    AtHome,
}

/// A PersistentVolumeClaim of a run, and the agent or snapshot that has its files.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredClaim")]
pub struct Claim {
    /// The agent that has the newest files of the PersistentVolumeClaim. Empty if no agent has used
    /// the claim yet.
    pub home: String,
    /// The run under whose directory the agent stores the PersistentVolumeClaim.
    ///
    /// `None` in data from older versions. In that case, the owner is the earlier run in
    /// [`crate::rerun::Claims`] if there is one, and the current run otherwise.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner: Option<RunId>,
    /// A counter that increases each time the PersistentVolumeClaim moves to another agent or is
    /// reset, starting at 1. Agents use it to recognize outdated directories of the claim. 0 in data
    /// from older versions.
    pub moves: u64,
    /// Whether the files of the PersistentVolumeClaim are in a snapshot or only on the agent.
    pub files: Files,
    /// The indexes of the run's TaskRuns that are using the PersistentVolumeClaim now.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) users: BTreeSet<usize>,
    /// The total size of the files in the snapshot of a run's claim, if it is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) bytes: Option<u64>,
    /// Whether the home has files or owners that its agent cannot pass on in a snapshot.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_partial: bool,
    /// Whether an interrupted attempt may have changed the home since its last reset.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_dirty: bool,
    /// The home to which the claim returns unless the current one gets the files.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) previous: Option<PreviousHome>,
    /// The highest value of `moves` that a directory can have from a reverted move, or from the time
    /// that the restore of a backup has discarded.
    #[serde(skip_serializing_if = "Option::is_none")]
    reverted: Option<u64>,
    /// Set if each task works on its own copy. `files` then only changes when the run ends.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) history: Option<Box<History>>,
    /// The run above this one that has lent it the claim. Its tasks can have written the files.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lender: Option<RunId>,
    /// The active nested runs to which this run has lent the claim.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) borrowers: BTreeSet<RunId>,
}

/// The values of a [`Claim`] before its latest move.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PreviousHome {
    pub(crate) home: String,
    pub(crate) owner: Option<RunId>,
    moves: u64,
}

/// The JSON formats in which a PersistentVolumeClaim can be stored. The old format contains only
/// the name of the agent with the files.
#[derive(Deserialize)]
#[serde(untagged)]
#[expect(clippy::large_enum_variant, reason = "a value only exists while a claim is decoded")]
enum StoredClaim {
    Home(String),
    Claim {
        home: String,
        #[serde(default)]
        owner: Option<RunId>,
        moves: u64,
        files: Files,
        #[serde(default)]
        users: BTreeSet<usize>,
        bytes: Option<u64>,
        #[serde(default)]
        is_partial: bool,
        #[serde(default)]
        is_dirty: bool,
        previous: Option<PreviousHome>,
        reverted: Option<u64>,
        history: Option<Box<History>>,
        lender: Option<RunId>,
        #[serde(default)]
        borrowers: BTreeSet<RunId>,
    },
}

impl From<StoredClaim> for Claim {
    fn from(stored: StoredClaim) -> Claim {
        match stored {
            StoredClaim::Home(home) => Claim { home, files: Files::AtHome, ..Claim::default() },
            StoredClaim::Claim {
                home,
                owner,
                moves,
                files,
                users,
                bytes,
                is_partial,
                is_dirty,
                previous,
                reverted,
                history,
                lender,
                borrowers,
            } => Claim {
                home,
                owner,
                moves,
                files,
                users,
                bytes,
                is_partial,
                is_dirty,
                previous,
                reverted,
                history,
                lender,
                borrowers,
            },
        }
    }
}

impl Claim {
    /// Creates a PersistentVolumeClaim that an agent will restore from a snapshot.
    pub(crate) fn from_snapshot(snapshot: &str) -> Claim {
        Claim { files: Files::Saved(snapshot.to_owned()), ..Claim::default() }
    }

    /// Returns this run's record of a claim, with the home and the files from that of another run.
    pub(crate) fn at_location_of(&self, other: &Claim) -> Claim {
        let (users, borrowers) = (self.users.clone(), self.borrowers.clone());
        Claim { users, borrowers, lender: self.lender, ..other.clone() }
    }

    /// Returns the value of `moves` after the next move. No directory has had it before.
    pub(crate) fn next_move(&self) -> u64 {
        self.moves.max(self.reverted.unwrap_or_default()) + 1
    }

    /// Makes all later moves get a value of `moves` above `highest`.
    pub(crate) fn skip_moves(&mut self, highest: u64) {
        self.reverted = self.reverted.max(Some(highest));
    }

    /// Moves the PersistentVolumeClaim to another agent, which stores it in the directory `owner`.
    /// Does nothing if `agent` is already the home.
    ///
    /// With `keeps_previous`, the move must be confirmed or reverted. Otherwise, returns the old
    /// directory.
    pub(crate) fn move_to(
        &mut self,
        agent: &str,
        owner: RunId,
        keeps_previous: bool,
    ) -> Option<UnusedDirectory> {
        if self.home == agent {
            return None;
        }
        let next = self.next_move();
        let previous = PreviousHome {
            home: std::mem::replace(&mut self.home, agent.to_owned()),
            owner: self.owner.replace(owner),
            moves: std::mem::replace(&mut self.moves, next),
        };
        let has_files = !previous.home.is_empty() && self.snapshot().is_some();
        self.previous = Some(previous);
        if keeps_previous && has_files { None } else { self.confirm_move() }
    }

    /// Records that the home has the files. Returns the directory of the previous home.
    pub(crate) fn confirm_move(&mut self) -> Option<UnusedDirectory> {
        let PreviousHome { home, owner, .. } = self.previous.take()?;
        Some(UnusedDirectory { agent: home, owner: owner? })
    }

    /// Returns the claim to its previous home, unless the latest move was confirmed. Returns the
    /// directory on the other agent.
    pub(crate) fn revert_move(&mut self) -> Option<UnusedDirectory> {
        let PreviousHome { home, owner, moves } = self.previous.take()?;
        self.reverted = Some(std::mem::replace(&mut self.moves, moves));
        self.is_dirty = false;
        let agent = std::mem::replace(&mut self.home, home);
        Some(UnusedDirectory { agent, owner: std::mem::replace(&mut self.owner, owner)? })
    }

    /// Returns whether an agent can create a directory with all files of the tasks that have ended.
    pub(crate) fn has_complete_snapshot(&self) -> bool {
        self.files != Files::AtHome && !self.is_partial
    }

    /// Makes the next user of an idle home restore the snapshot, if interrupted attempts may have
    /// changed the directory.
    pub(crate) fn reset_if_dirty(&mut self) {
        if self.is_dirty && self.has_complete_snapshot() {
            (self.moves, self.is_dirty) = (self.next_move(), false);
        }
    }

    /// Updates the location of the claim's files after a task with write access has ended. `counts`
    /// is false if the task will run again, which makes its changes irrelevant.
    pub(crate) fn record_end(&mut self, used: Option<&WorkspaceUse>, counts: bool) {
        match used.and_then(|used| used.saved.as_ref()) {
            Some(saved) => self.files = Files::Saved(saved.snapshot.clone()),
            None if counts => self.files = Files::AtHome,
            None => {}
        }
    }

    /// Returns a claim that starts with the same files, but in a new directory. Returns `None` if the
    /// files are only on an agent.
    pub fn private_copy(&self) -> Option<Claim> {
        (self.files != Files::AtHome)
            .then(|| Claim { files: self.files.clone(), ..Claim::default() })
    }

    /// Returns whether the PersistentVolumeClaim must stay on its current agent, because a task
    /// uses it or because there is no snapshot of its files.
    pub fn is_bound(&self) -> bool {
        !self.users.is_empty() || self.files == Files::AtHome
    }

    /// Returns the ID of the snapshot that contains the PersistentVolumeClaim's files. `None` if
    /// there is no such snapshot.
    pub fn snapshot(&self) -> Option<&str> {
        match &self.files {
            Files::Saved(snapshot) => Some(snapshot),
            Files::None | Files::AtHome => None,
        }
    }

    /// Returns all snapshots that the claim needs, including those of its history.
    pub fn snapshots(&self) -> impl Iterator<Item = &str> {
        self.snapshot()
            .into_iter()
            .chain(self.history.iter().flat_map(|history| history.snapshots()))
    }

    /// Returns whether each task works on its own copy of the claim.
    pub fn is_separate(&self) -> bool {
        self.history.is_some()
    }

    /// Names the files of caches that the claim of an ended run lacks because of conflicts.
    pub fn final_note_about_caches(&self) -> Option<String> {
        let MergeOutcome::Merged(files) = self.history.as_ref()?.final_outcome()? else {
            return None;
        };
        Some(format!(
            "the final files lack some cached files, because {}",
            files.cache_conflicts.as_ref()?
        ))
    }

    /// Returns the path at or below which the claim of an ended run lacks files because of conflicts.
    /// It is empty if there are several conflicts, because only one of their paths is stored.
    pub fn incomplete_path(&self) -> Option<&str> {
        let MergeOutcome::Merged(files) = self.history.as_ref()?.final_outcome()? else {
            return None;
        };
        let conflicts = files.conflicts.as_ref()?;
        Some(if conflicts.count > 1 { "" } else { &conflicts.path })
    }

    /// Explains why the claim of an ended run lacks files that its tasks have written.
    pub fn final_warning(&self) -> Option<String> {
        Some(match self.history.as_ref()?.final_outcome()? {
            MergeOutcome::Merged(files) => {
                format!("the final files are incomplete, because {}", files.conflicts.as_ref()?)
            }
            MergeOutcome::Failed(why) => format!("the final files were not merged: {why}"),
        })
    }
}

/// The PersistentVolumeClaims of a run. The keys have the form `namespace/name`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct RunClaims(BTreeMap<String, Claim>);

impl RunClaims {
    /// Initializes a rerun's PersistentVolumeClaims from the earlier run's claims, so that their
    /// files are reused.
    pub(crate) fn from_earlier_run(mut claims: BTreeMap<String, Claim>) -> RunClaims {
        claims.values_mut().for_each(|claim| claim.users.clear());
        RunClaims(claims)
    }

    /// Adds the PersistentVolumeClaims whose initial content comes from a snapshot. Claims
    /// inherited from an earlier run are kept. `uid` is the run object's UID, from which claim
    /// names are derived.
    pub(crate) fn add_initial_snapshots(
        &mut self,
        namespace: &str,
        uid: &str,
        workspaces: &[WorkspaceBinding],
    ) {
        for (binding, snapshot) in initial_snapshots(workspaces) {
            let Some(template) = &binding.volume_claim_template else { continue };
            let name = claim_name(template, &binding.name, uid);
            self.0
                .entry(claim_key(namespace, &name))
                .or_insert_with(|| Claim::from_snapshot(snapshot));
        }
    }

    /// Adds an empty claim for each name that the run has no claim for yet. The run's tasks then use
    /// these claims, even if a user creates a shared claim with the same name.
    pub(crate) fn add_private(&mut self, namespace: &str, names: &BTreeSet<String>) {
        for key in names.iter().map(|name| claim_key(namespace, name)) {
            if !self.contains(&key) {
                self.add_unused(key);
            }
        }
    }

    /// Returns all PersistentVolumeClaims that have files on an agent or in a snapshot.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &Claim)> {
        let there = |claim: &Claim| !claim.home.is_empty() || claim.snapshots().next().is_some();
        let claims = self.0.iter().filter(move |(_, claim)| there(claim));
        claims.map(|(name, claim)| (name.as_str(), claim))
    }

    /// Returns the names of the run's PersistentVolumeClaims, without the namespace.
    pub(crate) fn names(&self) -> impl Iterator<Item = String> + '_ {
        self.by_name().map(|(name, _)| name.to_owned())
    }

    /// Returns all claims of the run with their names, without the namespace.
    pub(crate) fn by_name(&self) -> impl Iterator<Item = (&str, &Claim)> {
        self.0.iter().map(|(key, claim)| (name_in_key(key), claim))
    }

    /// Returns the claims without their homes and histories.
    pub(crate) fn only_files(&self) -> RunClaims {
        let files = self.0.iter().map(|(key, claim)| {
            (key.clone(), Claim { files: claim.files.clone(), ..Claim::default() })
        });
        RunClaims(files.collect())
    }

    pub(crate) fn values_mut(&mut self) -> impl Iterator<Item = &mut Claim> {
        self.0.values_mut()
    }

    pub(crate) fn get_mut(&mut self, namespace: &str, name: &str) -> Option<&mut Claim> {
        self.0.get_mut(&claim_key(namespace, name))
    }

    pub(crate) fn history(&self, namespace: &str, name: &str) -> Option<&History> {
        self.get(namespace, name)?.history.as_deref()
    }

    pub(crate) fn history_mut(&mut self, namespace: &str, name: &str) -> Option<&mut History> {
        self.get_mut(namespace, name)?.history.as_deref_mut()
    }

    /// Lets each task work on its own copy of the claims that the run has now.
    pub(crate) fn make_separate(&mut self) {
        for claim in self.0.values_mut().filter(|claim| claim.history.is_none()) {
            claim.history = Some(Box::new(History::new(claim.snapshot())));
        }
    }

    /// Returns whether the run has its own PersistentVolumeClaim with this key. If not, the key can
    /// still refer to a claim that several runs share.
    pub(crate) fn contains(&self, key: &str) -> bool {
        self.0.contains_key(key)
    }

    pub(crate) fn insert(&mut self, key: String, claim: Claim) {
        self.0.insert(key, claim);
    }

    /// Keeps only the claims whose names `is_kept` selects.
    pub(crate) fn retain(&mut self, is_kept: impl Fn(&str) -> bool) {
        self.0.retain(|key, _| is_kept(name_in_key(key)));
    }

    /// Adds a PersistentVolumeClaim that no agent has used yet.
    pub(crate) fn add_unused(&mut self, key: String) {
        self.0.insert(key, Claim::default());
    }

    /// Adds a claim that starts with the saved files of the shared claim `original`, but never
    /// changes them. It starts empty if `original` is missing or has no snapshot.
    pub(crate) fn add_copy(&mut self, key: String, original: Option<&Claim>) {
        match original.and_then(Claim::private_copy) {
            Some(copy) => _ = self.0.insert(key, copy),
            None => self.add_unused(key),
        }
    }

    /// Replaces the content of an idle PersistentVolumeClaim with a snapshot. The next agent to use
    /// the claim restores that snapshot.
    pub(crate) fn replace_files(&mut self, namespace: &str, name: &str, snapshot: &str) {
        let key = claim_key(namespace, name);
        if !self.contains(&key) {
            self.add_unused(key.clone());
        }
        let Some(claim) = self.0.get_mut(&key) else { return };
        if claim.snapshot() != Some(snapshot) {
            claim.files = Files::Saved(snapshot.to_owned());
            claim.home.clear();
            (claim.owner, claim.previous, claim.is_partial) = (None, None, false);
        }
    }

    /// Records that a snapshot contains the current files of the claim with this key.
    pub(crate) fn set_snapshot(&mut self, key: &str, snapshot: &str) {
        if let Some(claim) = self.0.get_mut(key) {
            claim.files = Files::Saved(snapshot.to_owned());
        }
    }

    pub(crate) fn get(&self, namespace: &str, name: &str) -> Option<&Claim> {
        match self.0.is_empty() {
            true => None,
            false => self.0.get(&claim_key(namespace, name)),
        }
    }

    /// Records that the TaskRun `user` of `run` starts to use the homes of these claims. Claims on
    /// other agents move to `agent`; see [`Claim::move_to`].
    pub(crate) fn start_use<'a>(
        &mut self,
        (run, user): (RunId, usize),
        namespace: &str,
        names: impl Iterator<Item = &'a String>,
        agent: &str,
        keeps_previous: bool,
    ) {
        for name in names {
            let claim = self.0.entry(claim_key(namespace, name)).or_default();
            // The old directory is deleted with the run that owns it.
            claim.move_to(agent, claim.lender.unwrap_or(run), keeps_previous);
            claim.users.insert(user);
        }
    }

    /// Records that the TaskRun with the index `user` no longer uses any PersistentVolumeClaims.
    pub(crate) fn end_use(&mut self, user: usize) {
        for claim in self.0.values_mut() {
            if claim.users.remove(&user) && claim.users.is_empty() {
                claim.revert_move();
                claim.reset_if_dirty();
            }
        }
    }

    /// Updates the location of these claims' files after a task with write access has ended. See
    /// [`Claim::record_end`].
    pub(crate) fn record_end(
        &mut self,
        namespace: &str,
        writes: &BTreeSet<String>,
        uses: &[WorkspaceUse],
        counts: bool,
    ) {
        for name in writes {
            let Some(claim) = self.0.get_mut(&claim_key(namespace, name)) else { continue };
            claim.record_end(uses.iter().find(|used| used.claim == *name), counts);
        }
    }
}

/// Returns the names of a run's private claims, which no other run may use. A claim is private if it
/// comes from a `volumeClaimTemplate` of the run or of a parent run.
///
/// The name of a template's claim is derived from `uid`, so other users can predict it.
pub(crate) fn private_claim_names(
    metadata: &ObjectMeta,
    uid: &str,
    workspaces: &[WorkspaceBinding],
) -> BTreeSet<String> {
    let of_templates = workspaces.iter().filter_map(|binding| {
        Some(claim_name(binding.volume_claim_template.as_ref()?, &binding.name, uid))
    });
    of_templates.chain(claims_of_parents(metadata, workspaces)).collect()
}

/// Returns the names of the claims that a run binds, and that come from a template of a parent run.
pub(crate) fn claims_of_parents(
    metadata: &ObjectMeta,
    workspaces: &[WorkspaceBinding],
) -> BTreeSet<String> {
    let listed = metadata.annotations.get(PRIVATE_CLAIMS).into_iter();
    let listed: BTreeSet<&str> = listed.flat_map(|names| names.split(',')).collect();
    let by_name = workspaces.iter().filter(|binding| binding.volume_claim_template.is_none());
    let bound = by_name.filter_map(|binding| binding.persistent_volume_claim.as_ref());
    bound
        .map(|claim| &claim.claim_name)
        .filter(|name| listed.contains(name.as_str()))
        .cloned()
        .collect()
}

/// Returns the key under which a PersistentVolumeClaim is stored, in the form `namespace/name`.
pub(crate) fn claim_key(namespace: &str, name: &str) -> String {
    format!("{namespace}/{name}")
}

fn name_in_key(key: &str) -> &str {
    key.split_once('/').map_or(key, |(_, name)| name)
}
