//! Shared claims: PersistentVolumeClaims that were created by a user. They outlive runs, and all
//! runs of their namespace can use them.
//!
//! Like the claim of a single run ([`crate::claims`]), a shared claim has one home agent at a time.
//! A run *holds* the claim from the time when one of its attempts waits for an agent until the run
//! has ended. During this time, the claim cannot be removed. The name of a claim therefore has the
//! same meaning for the whole run. A `volumeClaimTemplate` never refers to a shared claim.
//!
//! Depending on its origin, a run gets a private copy of a shared claim instead, which is then the
//! run's own claim.
//!
//! Agents store each home of a shared claim in its own directory, which is named after a unique ID.
//! Old directories are therefore never reused by mistake, and can be deleted at any time.

mod binding;
mod lost;
mod unsaved;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::claims::{Claim, Files, RunClaims, claim_key};
use crate::origin::ClaimAccess;
use crate::plan::ClaimLocation;
use crate::report::WorkspaceUse;
use crate::run::{EndedUse, Run};
use crate::{Engine, RunId, StateError, Time, VerifiedOrigin};
pub use lost::LostFiles;
pub use unsaved::ClaimDirectory;

/// A PersistentVolumeClaim that was created by a user and outlives runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SharedClaim {
    /// The unique ID of the PersistentVolumeClaim. If a claim is removed and created again, it gets
    /// a new ID.
    pub id: RunId,
    /// The creation time of the PersistentVolumeClaim.
    pub made: Time,
    /// Whether agents save the PersistentVolumeClaim in a snapshot after each task. `None` if the
    /// creator did not choose this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub saves: Option<bool>,
    /// The last time at which a task started or stopped using the PersistentVolumeClaim. `None` if
    /// it was never used.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub used: Option<Time>,
    /// The total size of the files in the latest snapshot of the PersistentVolumeClaim, in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
    /// Where the files of the PersistentVolumeClaim are: the agent that has them, and their latest
    /// snapshot. `None` if no task has used the claim yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub place: Option<Claim>,
    /// Set if the files are lost, until they return or an agent has saved its copy again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost: Option<LostFiles>,
    /// A repository whose main branch has reserved the claim; there can be others. While this is
    /// set, manual runs can only read a copy of the claim.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reserved_by: Option<String>,
    /// The decision of each main-branch pipeline that has used the claim, by `REPOSITORY PIPELINE`.
    /// The stored keys of early releases name only the repository.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    decisions: BTreeMap<String, ReservationDecision>,
    /// The runs that currently need the PersistentVolumeClaim. Each run is mapped to the indexes of
    /// its TaskRuns that are using the claim now.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    holders: BTreeMap<RunId, BTreeSet<usize>>,
    /// Earlier homes that were down when the claim had to start empty. They may have the only copy of
    /// its lost files, and therefore stay until the claim is removed.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    kept: BTreeSet<UnusedDirectory>,
}

/// The maximum number of shared claims in a namespace.
pub const MAX_CLAIMS: usize = 1000;
/// The maximum number of pipelines whose decisions a claim remembers.
const MAX_DECISIONS: usize = 1_000;

/// Whether one pipeline of a main branch lets manual runs write to a claim.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ReservationDecision {
    /// The run that has decided. `None` until a run of the branch's current commit has used the claim.
    run: Option<RunId>,
    is_shared: bool,
}

impl SharedClaim {
    /// Returns whether any task is using the PersistentVolumeClaim now.
    pub fn is_used(&self) -> bool {
        self.holders.values().any(|users| !users.is_empty())
    }

    /// Returns the index of each TaskRun of `run` that uses the home, and `None` for each other user.
    pub(crate) fn users_in(&self, run: RunId) -> impl Iterator<Item = Option<usize>> + '_ {
        self.holders.iter().flat_map(move |(holder, users)| {
            users.iter().map(move |user| (*holder == run).then_some(*user))
        })
    }

    /// Returns the runs that currently need the PersistentVolumeClaim. The claim cannot be removed
    /// while there are any.
    pub fn holders(&self) -> impl Iterator<Item = RunId> + '_ {
        self.holders.keys().copied()
    }

    /// Returns which agent has the files of the PersistentVolumeClaim, and whether the claim can
    /// move to another agent. The scheduler needs this information.
    fn seat(&self) -> Option<ClaimLocation> {
        self.place.as_ref().map(|place| ClaimLocation {
            agent: place.home.clone(),
            used: self.is_used(),
            unsaved: place.files == Files::AtHome || self.home_of_lost_files().is_some(),
            saved: place.snapshot().is_some(),
        })
    }

    /// Returns whether a task that uses the PersistentVolumeClaim can run on this agent.
    pub(crate) fn allows(&self, agent: &str) -> bool {
        let can_move = |place: &Claim| !self.is_used() && place.files != Files::AtHome;
        self.place.as_ref().is_none_or(|place| place.home == agent || can_move(place))
    }

    /// Returns the ID under which an agent stores the claim's directory. The ID depends on `moves`,
    /// the number of moves between agents, so each move gets a fresh directory.
    fn owner(&self, moves: u64) -> RunId {
        RunId(ulid::Ulid(self.id.0.0.wrapping_add(u128::from(moves))))
    }

    /// Records that a task on this agent starts to use the PersistentVolumeClaim. Returns an old
    /// directory that can be deleted; see [`Claim::move_to`].
    fn move_to(&mut self, agent: &str, keeps_previous: bool) -> Option<UnusedDirectory> {
        let next = self.owner(self.place.as_ref().map_or(1, Claim::next_move));
        let place = self.place.get_or_insert_default();
        let has_moved = place.home != agent;
        let left = place.move_to(agent, next, keeps_previous);
        let Some(lost) = self.lost.as_mut().filter(|_| has_moved) else { return left };
        if std::mem::take(&mut lost.may_be_at_home) && keeps_previous {
            self.kept.extend(left);
            return None;
        }
        left
    }

    /// Returns whether the claim needs the directory `owner` on `agent`.
    fn needs(&self, agent: &str, owner: RunId) -> bool {
        let is_wanted = |home: &str, id: Option<RunId>| home == agent && id == Some(owner);
        let previous = self.place.as_ref().and_then(|place| place.previous.as_ref());
        self.place.as_ref().is_some_and(|place| is_wanted(&place.home, place.owner))
            || previous.is_some_and(|previous| is_wanted(&previous.home, previous.owner))
            || self.kept.iter().any(|kept| is_wanted(&kept.agent, Some(kept.owner)))
    }
}

/// A directory with outdated files of a PersistentVolumeClaim, which no task uses any more.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct UnusedDirectory {
    /// The name of the agent that has the directory.
    pub agent: String,
    /// The ID that the agent uses as the name of the directory.
    pub owner: RunId,
}

impl UnusedDirectory {
    fn of(place: Claim) -> Option<UnusedDirectory> {
        Some(UnusedDirectory { owner: place.owner?, agent: place.home })
    }
}

/// The reasons why a shared PersistentVolumeClaim cannot be removed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RemoveClaimError {
    /// The PersistentVolumeClaim does not exist, or was replaced by another one with the same name.
    Unknown,
    /// The PersistentVolumeClaim cannot be removed because these runs still need it.
    Held(Vec<RunId>),
}

/// A change in a run that can affect shared PersistentVolumeClaims.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum ClaimChange {
    /// The TaskRun with this index has begun to wait for an agent, and no check binds its claims.
    Waits(usize),
    /// The TaskRun with this index was assigned to this agent.
    Takes(usize, String),
    /// An attempt has ended on an agent.
    Ended(EndedUse),
    /// The TaskRun with this index is no longer assigned to an agent.
    Leaves(usize),
}

/// All PersistentVolumeClaims that were created by users and can be shared by runs.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct SharedClaims {
    /// The PersistentVolumeClaims by their keys, which have the form `namespace/name`.
    claims: BTreeMap<String, SharedClaim>,
    /// The number of shared PersistentVolumeClaims that were ever created, including removed ones.
    made: u64,
    /// The keys of the shared PersistentVolumeClaims that each run currently needs.
    #[serde(skip)]
    held: BTreeMap<RunId, BTreeSet<String>>,
    /// The IDs and keys of the PersistentVolumeClaims whose location has changed since the last
    /// call of [`Engine::take_claim_locations`].
    #[serde(skip)]
    news: BTreeMap<RunId, String>,
    #[serde(skip)]
    left: BTreeSet<UnusedDirectory>,
    /// Whether any shared PersistentVolumeClaim has changed since the last call of
    /// [`Engine::export_claims`].
    #[serde(skip)]
    changed: bool,
}

/// Compares the PersistentVolumeClaims themselves, which are the same on all coordinators.
/// Notifications that the leader has not read yet are ignored.
impl PartialEq for SharedClaims {
    fn eq(&self, other: &SharedClaims) -> bool {
        (&self.claims, self.made) == (&other.claims, other.made)
    }
}

impl SharedClaims {
    /// Returns the shared PersistentVolumeClaim that a run uses under this name. `None` if the name
    /// refers to the run's own claim.
    pub(crate) fn held(&self, run: RunId, namespace: &str, name: &str) -> Option<&SharedClaim> {
        let held = self.held.get(&run)?;
        let key = claim_key(namespace, name);
        if held.contains(&key) { self.claims.get(&key) } else { None }
    }

    /// Returns whether there is a shared PersistentVolumeClaim with this key (`namespace/name`).
    pub(crate) fn contains(&self, key: &str) -> bool {
        self.claims.contains_key(key)
    }

    /// Changes a shared PersistentVolumeClaim with the function `change`. Returns `None` if there
    /// is no claim with this key.
    fn change<T>(&mut self, key: &str, change: impl FnOnce(&mut SharedClaim) -> T) -> Option<T> {
        let claim = self.claims.get_mut(key)?;
        let before = claim.seat();
        let done = change(claim);
        if claim.seat() != before {
            self.news.insert(claim.id, key.to_owned());
        }
        self.changed = true;
        Some(done)
    }

    /// Returns the name and the key of each PersistentVolumeClaim in `names` that is a shared
    /// claim, and not the run's own. Keys have the form `namespace/name`.
    fn shared_keys(&self, run: &Run, names: &BTreeSet<String>) -> Vec<(String, String)> {
        let Some(held) = self.held.get(&run.id()) else { return Vec::new() };
        let keys = names.iter().map(|name| (name.clone(), claim_key(&run.header.namespace, name)));
        keys.filter(|(_, key)| held.contains(key)).collect()
    }

    /// Updates the shared PersistentVolumeClaims after a command has changed a run. `of_parent`
    /// contains the claims of the run that has started it, if there is one.
    pub(crate) fn apply_changes(&mut self, run: &mut Run, of_parent: Option<&RunClaims>) {
        let (id, now) = (run.id(), run.latest());
        for act in std::mem::take(&mut run.acts) {
            match act {
                ClaimChange::Waits(index) => self.bind_claim_names(run, index, of_parent),
                ClaimChange::Takes(index, agent) => {
                    let task_run = &run.task_runs[index];
                    let mut homes = self.shared_keys(run, &task_run.requirements().claims);
                    homes.retain(|(name, _)| !task_run.attempt.claims.copies.contains_key(name));
                    for (_, key) in homes {
                        let left = self.change(&key, |claim| {
                            claim.used = Some(now);
                            claim.holders.entry(id).or_default().insert(index);
                            claim.move_to(&agent, run.moves_claims_in_two_steps())
                        });
                        self.left.extend(left.flatten());
                    }
                    let copied = task_run.attempt.claims.copies.keys().cloned().collect();
                    for (_, key) in self.shared_keys(run, &copied) {
                        self.change(&key, |claim| claim.used = Some(now));
                    }
                }
                ClaimChange::Ended(EndedUse {
                    written, provided, uses, counts, dirtied, ..
                }) => {
                    for (_, key) in self.shared_keys(run, &dirtied) {
                        self.change(&key, |claim| {
                            claim.place.get_or_insert_default().is_dirty = true;
                        });
                    }
                    for (_, key) in self.shared_keys(run, &provided) {
                        let left = self.change(&key, |claim| claim.place.as_mut()?.confirm_move());
                        self.left.extend(left.flatten());
                    }
                    for (name, key) in self.shared_keys(run, &written) {
                        let used = uses.iter().find(|used| used.claim == name);
                        let saved = used.filter(|used| used.saved.is_some());
                        self.change(&key, |claim| {
                            claim.record_end(used, counts);
                            if let Some((place, saved)) = claim.place.as_mut().zip(saved) {
                                place.is_partial = saved.message.is_some();
                            }
                        });
                    }
                }
                ClaimChange::Leaves(index) => {
                    for key in self.held.get(&id).cloned().unwrap_or_default() {
                        let left = self.change(&key, |claim| {
                            let users = claim.holders.get_mut(&id);
                            if users.is_some_and(|users| users.remove(&index)) {
                                claim.used = Some(now);
                            }
                            let is_idle = !claim.is_used();
                            let place = claim.place.as_mut().filter(|_| is_idle)?;
                            let left = place.revert_move();
                            // The home of a lost claim is its last copy.
                            if claim.lost.is_none() {
                                place.reset_if_dirty();
                            }
                            left
                        });
                        self.left.extend(left.flatten());
                    }
                }
            }
        }
        if run.is_over() {
            self.left.extend(run.copies.drain());
            for key in self.held.remove(&id).unwrap_or_default() {
                self.change(&key, |claim| claim.holders.remove(&id));
            }
        }
    }

    /// Like [`SharedClaims::bind`] for all claims of an attempt, but a missing claim becomes the run's
    /// own. Used for delegated runs, and with [`Rules::Previous`](crate::Rules::Previous).
    fn bind_claim_names(&mut self, run: &mut Run, index: usize, of_parent: Option<&RunClaims>) {
        let needs = run.task_runs[index].requirements().clone();
        for name in &needs.claims {
            let key = claim_key(&run.header.namespace, name);
            if run.claims.contains(&key) {
                // A rerun continues with the directories of the earlier run, also with temporary ones.
                if run.materials.rerun.is_some() && !self.contains(&key) {
                    run.record_missing_claim(name);
                }
                continue;
            }
            let id = run.id();
            if self.held.get(&id).is_some_and(|held| held.contains(&key)) {
                continue;
            }
            let Some(claim) = self.claims.get(&key) else {
                run.claims.add_unused(key);
                run.record_missing_claim(name);
                continue;
            };
            let origin = run.materials.origin.as_deref();
            let access = origin.map(|origin| origin.claim_access(claim.reserved_by.is_some()));
            if access == Some(ClaimAccess::PrivateCopy) {
                // A nested run continues with the files of its parent's copy.
                let parent_copy =
                    of_parent.and_then(|claims| claims.get(&run.header.namespace, name));
                run.claims.add_copy(key, parent_copy.or(claim.place.as_ref()));
                continue;
            }
            self.hold(run, key);
        }
    }

    /// Lets a run use a shared claim until it has ended.
    fn hold(&mut self, run: &Run, key: String) {
        self.change(&key, |claim| {
            claim.holders.entry(run.id()).or_default();
            if let Some(main) = run.materials.origin.as_ref().filter(|origin| origin.is_main_branch)
            {
                claim.reserve(main, run);
            }
        });
        self.held.entry(run.id()).or_default().insert(key);
    }

    /// Adds an empty claim with a key that no claim has.
    fn create(&mut self, time: Time, key: String, saves: Option<bool>) {
        let made = time.clamp_to_valid();
        let millis = u64::try_from(made.0).unwrap_or_default();
        // The lower 40 bits are reserved for the number of moves, which [`SharedClaim::owner`]
        // adds.
        let id = RunId(ulid::Ulid::from_parts(millis, u128::from(self.made) << 40));
        let claim = SharedClaim {
            id,
            made,
            saves,
            used: None,
            bytes: None,
            place: None,
            lost: None,
            reserved_by: None,
            decisions: BTreeMap::new(),
            holders: BTreeMap::new(),
            kept: BTreeSet::new(),
        };
        self.claims.insert(key, claim);
        self.made += 1;
        self.changed = true;
    }
}

impl SharedClaim {
    /// Records that a pipeline of a main branch uses the claim. If the run shares its claims, the
    /// pipeline gives up its own reservation instead. A run cannot undo the decision of a newer one.
    fn reserve(&mut self, main: &VerifiedOrigin, run: &Run) {
        let is_shared = run.materials.policy.shares_claims;
        // An older release may have stored a reservation without a decision.
        if let Some(repository) = self.reserved_by.clone().filter(|_| self.decisions.is_empty()) {
            self.decisions.entry(repository).or_default();
        }
        let key = format!("{} {}", main.repository, main.pipeline);
        if self.decisions.len() >= MAX_DECISIONS {
            self.decisions.retain(|_, decision| !decision.is_shared);
            if self.decisions.len() >= MAX_DECISIONS && !self.decisions.contains_key(&key) {
                return;
            }
        }
        // A nested run belongs to the commit of its outermost run, so compare that run's age.
        let run = Some(main.root.unwrap_or(run.id()));
        if main.is_representative() {
            // The first pipeline takes over a decision that was made for the whole repository.
            let inherited = self.decisions.remove(&main.repository).unwrap_or_default();
            let decision = self.decisions.entry(key).or_insert(inherited);
            if decision.run <= run {
                *decision = ReservationDecision { run, is_shared };
            }
        } else if !is_shared {
            self.decisions.entry(key).or_default();
        }
        let reserving = self.decisions.iter().find(|(_, decision)| !decision.is_shared);
        self.reserved_by = reserving.and_then(|(key, _)| key.split(' ').next()).map(str::to_owned);
    }

    /// Updates the location of the claim's files after a task with write access has ended. See
    /// [`Claim::record_end`].
    fn record_end(&mut self, used: Option<&WorkspaceUse>, counts: bool) {
        let saved = used.and_then(|used| used.saved.as_ref());
        if let Some(saved) = saved {
            self.bytes = Some(saved.bytes);
        }
        if saved.is_some() || counts {
            self.lost = None;
        }
        if let Some(place) = &mut self.place {
            place.record_end(used, counts);
        }
    }
}

impl Engine {
    /// Creates a shared PersistentVolumeClaim. If the claim already exists, only its setting
    /// `saves` is updated, unless the new value is `None`.
    pub fn make_claim(&mut self, time: Time, namespace: &str, name: &str, saves: Option<bool>) {
        let key = claim_key(namespace, name);
        let known = self.shared.change(&key, |claim| claim.saves = saves.or(claim.saves));
        if known.is_none() {
            self.shared.create(time, key, saves);
        }
    }

    /// Removes the shared PersistentVolumeClaim with this name. Fails if the claim does not have
    /// this `id`, so that a newer claim with the same name is not removed by mistake.
    pub fn remove_claim(
        &mut self,
        namespace: &str,
        name: &str,
        id: RunId,
    ) -> Result<(), RemoveClaimError> {
        let key = claim_key(namespace, name);
        let claim = self.shared.claims.get(&key).filter(|claim| claim.id == id);
        let claim = claim.ok_or(RemoveClaimError::Unknown)?;
        if !claim.holders.is_empty() {
            return Err(RemoveClaimError::Held(claim.holders().collect()));
        }
        if let Some(claim) = self.shared.claims.remove(&key) {
            self.shared.news.insert(id, key);
            self.shared.left.extend(claim.place.and_then(UnusedDirectory::of));
            self.shared.left.extend(claim.kept);
            self.shared.changed = true;
        }
        Ok(())
    }

    /// Returns all shared PersistentVolumeClaims with their keys, which have the form
    /// `namespace/name`.
    pub fn shared_claims(&self) -> impl Iterator<Item = (&str, &SharedClaim)> + '_ {
        self.shared.claims.iter().map(|(key, claim)| (key.as_str(), claim))
    }

    /// Returns whether a shared PersistentVolumeClaim or a copy of a claim needs the directory `owner`
    /// on `agent`.
    pub fn needs_directory(&self, agent: &str, owner: RunId) -> bool {
        self.shared.claims.values().any(|claim| claim.needs(agent, owner))
            || self.runs.values().any(|run| run.copies.contains(agent, owner))
    }

    /// Returns the new locations of all shared PersistentVolumeClaims that have moved, changed or
    /// been removed since the last call. A location is `None` if no agent has the files.
    pub fn take_claim_locations(&mut self) -> Vec<(RunId, Option<ClaimLocation>)> {
        let news = std::mem::take(&mut self.shared.news).into_iter();
        let seat = |(id, key): (RunId, String)| {
            let claim = self.shared.claims.get(&key).filter(|claim| claim.id == id);
            (id, claim.and_then(SharedClaim::seat))
        };
        news.map(seat).collect()
    }

    /// Returns which agent has the files of each shared PersistentVolumeClaim. The location is
    /// `None` if no agent has them.
    pub fn claim_locations(&self) -> impl Iterator<Item = (RunId, Option<ClaimLocation>)> + '_ {
        self.shared.claims.values().map(|claim| (claim.id, claim.seat()))
    }

    /// Returns the old homes of shared PersistentVolumeClaims and the copies of ended runs, which
    /// agents can delete. Each directory is returned only once.
    pub fn take_unused_directories(&mut self) -> BTreeSet<UnusedDirectory> {
        std::mem::take(&mut self.shared.left)
    }

    /// Serializes all shared PersistentVolumeClaims, so that another engine can import them.
    /// Returns `None` if nothing has changed since the last call.
    pub fn export_claims(&mut self) -> Option<Vec<u8>> {
        if !std::mem::take(&mut self.shared.changed) {
            return None;
        }
        serde_json::to_vec(&self.shared).ok()
    }

    /// Replaces all shared PersistentVolumeClaims with those that another engine has exported.
    pub fn import_claims(&mut self, bytes: &[u8]) -> Result<(), StateError> {
        let damaged = |error: serde_json::Error| StateError::Damaged(error.to_string());
        let mut shared: SharedClaims = serde_json::from_slice(bytes).map_err(damaged)?;
        for (key, claim) in &shared.claims {
            for run in claim.holders() {
                shared.held.entry(run).or_default().insert(key.clone());
            }
        }
        self.shared = shared;
        Ok(())
    }
}
