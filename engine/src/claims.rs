//! The PersistentVolumeClaims of a run, and the agents that have their files.
//!
//! Each claim has a *home*: the agent with the newest files. The claim cannot move while a task
//! uses it, or while the home has the only copy of important files. Otherwise, another agent can
//! become the home by restoring the latest snapshot. Each move increases a counter, so that an
//! agent never mistakes an old directory for the current one.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tenon_tekton::k8s::ObjectMeta;
use tenon_tekton::names::claim_name;
use tenon_tekton::snapshots::initial_snapshots;
use tenon_tekton::v1::WorkspaceBinding;

use crate::report::WorkspaceUse;
use crate::{AttemptId, RunId};

/// The annotation of a nested run that lists its parent's `volumeClaimTemplate` claims, separated by
/// commas. The nested run binds them by name, and could otherwise mistake them for shared claims.
pub const PRIVATE_CLAIMS: &str = "tenon.dev/private-claims";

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
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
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
    /// A counter that increases each time the PersistentVolumeClaim moves to another agent,
    /// starting at 1. Agents use it to recognize outdated directories of the claim. 0 in data from
    /// older versions.
    pub moves: u64,
    /// Whether the files of the PersistentVolumeClaim are in a snapshot or only on the agent.
    pub files: Files,
    /// The indexes of the run's TaskRuns that are using the PersistentVolumeClaim now.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) users: BTreeSet<usize>,
}

/// The JSON formats in which a PersistentVolumeClaim can be stored. The old format contains only
/// the name of the agent with the files.
#[derive(Deserialize)]
#[serde(untagged)]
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
    },
}

impl From<StoredClaim> for Claim {
    fn from(stored: StoredClaim) -> Claim {
        match stored {
            StoredClaim::Home(home) => {
                Claim { home, owner: None, moves: 0, files: Files::AtHome, users: BTreeSet::new() }
            }
            StoredClaim::Claim { home, owner, moves, files, users } => {
                Claim { home, owner, moves, files, users }
            }
        }
    }
}

impl Claim {
    /// Creates a PersistentVolumeClaim that has no files yet. The agent `home` stores it in the
    /// directory of the run `owner`.
    pub(crate) fn new(home: &str, owner: RunId) -> Claim {
        let (home, owner) = (home.to_owned(), Some(owner));
        Claim { home, owner, moves: 1, files: Files::None, users: BTreeSet::new() }
    }

    /// Creates a PersistentVolumeClaim that an agent will restore from a snapshot.
    pub(crate) fn from_snapshot(snapshot: &str) -> Claim {
        let files = Files::Saved(snapshot.to_owned());
        Claim { home: String::new(), owner: None, moves: 0, files, users: BTreeSet::new() }
    }

    /// Moves the PersistentVolumeClaim to another agent, which stores it in the directory of the
    /// run `owner`. Does nothing if `agent` is already the home.
    pub(crate) fn move_to(&mut self, agent: &str, owner: RunId) {
        if self.home != agent {
            agent.clone_into(&mut self.home);
            self.owner = Some(owner);
            self.moves += 1;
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
        (self.files != Files::AtHome).then(|| Claim {
            home: String::new(),
            owner: None,
            moves: 0,
            files: self.files.clone(),
            users: BTreeSet::new(),
        })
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
}

/// The information that an agent needs to provide a PersistentVolumeClaim to an attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClaimUse {
    /// The name of the PersistentVolumeClaim, without the namespace.
    pub name: String,
    /// The run in whose directory the agent stores the PersistentVolumeClaim. For a rerun, this can
    /// be the earlier run.
    pub owner: RunId,
    /// The generation of the PersistentVolumeClaim, which starts at 1 and increases with each move
    /// to another agent. A directory from a different generation is outdated. 0 in data from older
    /// versions.
    pub moves: u64,
    /// The initial content of the PersistentVolumeClaim, used if the agent has no directory for it
    /// yet.
    pub files: Files,
    /// Whether the attempt can change the files of the PersistentVolumeClaim.
    pub writes: bool,
    /// Whether the agent saves the PersistentVolumeClaim in a snapshot after the attempt. `None` if
    /// neither the run nor the creator of the claim has set this.
    pub saves: Option<bool>,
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
        let there = |claim: &Claim| !claim.home.is_empty() || claim.snapshot().is_some();
        let claims = self.0.iter().filter(move |(_, claim)| there(claim));
        claims.map(|(name, claim)| (name.as_str(), claim))
    }

    /// Returns the names of the run's PersistentVolumeClaims, without the namespace.
    pub(crate) fn names(&self) -> impl Iterator<Item = String> + '_ {
        self.0.keys().map(|key| key.split_once('/').map_or(&**key, |(_, name)| name).to_owned())
    }

    /// Returns whether the run has its own PersistentVolumeClaim with this key. If not, the key can
    /// still refer to a claim that several runs share.
    pub(crate) fn contains(&self, key: &str) -> bool {
        self.0.contains_key(key)
    }

    /// Adds a PersistentVolumeClaim that no agent has used yet.
    pub(crate) fn add_unused(&mut self, key: String) {
        let (home, files, users) = (String::new(), Files::None, BTreeSet::new());
        self.0.insert(key, Claim { home, owner: None, moves: 0, files, users });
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
            claim.owner = None;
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

    /// Returns whether a task that uses these PersistentVolumeClaims can run on `agent`. This is
    /// the case if each claim is already on the agent or can move there.
    pub(crate) fn can_run_on(
        &self,
        namespace: &str,
        names: &BTreeSet<String>,
        agent: &str,
    ) -> bool {
        names.iter().all(|name| {
            let claim = self.get(namespace, name);
            claim.is_none_or(|claim| claim.home == agent || !claim.is_bound())
        })
    }

    /// Records that a TaskRun on `agent` starts to use these PersistentVolumeClaims. Claims on
    /// other agents move to
    /// `agent`.
    pub(crate) fn start_use<'a>(
        &mut self,
        run: RunId,
        namespace: &str,
        names: impl Iterator<Item = &'a String>,
        agent: &str,
        user: usize,
    ) {
        for name in names {
            let claim =
                self.0.entry(claim_key(namespace, name)).or_insert_with(|| Claim::new(agent, run));
            // If another run uses the same claim, each run has its own copy of the files from now
            // on.
            claim.move_to(agent, run);
            claim.users.insert(user);
        }
    }

    /// Records that the TaskRun with the index `user` no longer uses any PersistentVolumeClaims.
    pub(crate) fn end_use(&mut self, user: usize) {
        for claim in self.0.values_mut() {
            claim.users.remove(&user);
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
    let listed = metadata.annotations.get(PRIVATE_CLAIMS).into_iter();
    let inherited: BTreeSet<&str> = listed.flat_map(|names| names.split(',')).collect();
    let name_if_private = |binding: &WorkspaceBinding| match &binding.volume_claim_template {
        Some(template) => Some(claim_name(template, &binding.name, uid)),
        None => {
            let name = &binding.persistent_volume_claim.as_ref()?.claim_name;
            inherited.contains(name.as_str()).then(|| name.clone())
        }
    };
    workspaces.iter().filter_map(name_if_private).collect()
}

/// Returns the key under which a PersistentVolumeClaim is stored, in the form `namespace/name`.
pub(crate) fn claim_key(namespace: &str, name: &str) -> String {
    format!("{namespace}/{name}")
}

impl crate::run::Run {
    /// Returns the directories that the agent copies to the Kubernetes cluster before the run.
    /// After the run, the agent copies them back.
    fn cluster_directories(&self, writes: bool) -> Vec<ClaimUse> {
        let claims = self.claims.names().zip(self.claims.0.values());
        let told = claims.map(|(name, claim)| ClaimUse {
            name,
            owner: claim.owner.unwrap_or_else(|| self.claims_run()),
            moves: claim.moves,
            files: claim.files.clone(),
            writes,
            saves: Some(true),
        });
        told.collect()
    }
}

impl crate::Engine {
    /// Returns the run's own PersistentVolumeClaims that an agent has used or that have a snapshot.
    /// The keys have the form `namespace/name`.
    pub fn claims(&self, run: RunId) -> impl Iterator<Item = (&str, &Claim)> + '_ {
        self.runs.get(&run).into_iter().flat_map(|run| run.claims.iter())
    }

    /// Returns the information that an agent needs to provide the PersistentVolumeClaims of an
    /// attempt. The list is empty if this is not the current attempt of the TaskRun.
    pub fn claim_uses(&self, attempt: &AttemptId) -> Vec<ClaimUse> {
        let Some(run) = self.runs.get(&attempt.run) else { return Vec::new() };
        if run.is_observer(attempt) {
            return run.cluster_directories(true);
        }
        let Some(pod) = self.pod(attempt) else { return Vec::new() };
        if run.materials.delegated {
            // If the run has an observer, only the observer copies files back.
            return run.cluster_directories(run.delegation.is_none());
        }
        let used = pod.claims().into_iter();
        used.filter_map(|(name, access)| {
            let shared = self.shared.held(attempt.run, &pod.namespace, name);
            let (claim, saves) = match shared {
                Some(shared) => (shared.place.as_ref()?, shared.saves),
                None => (run.claims.get(&pod.namespace, name)?, run.materials.policy.snapshots),
            };
            Some(ClaimUse {
                name: name.to_owned(),
                owner: claim.owner.unwrap_or_else(|| run.claims_run()),
                moves: claim.moves,
                files: claim.files.clone(),
                writes: access.writes,
                saves,
            })
        })
        .collect()
    }
}
