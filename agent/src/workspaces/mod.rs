//! Restores the claims of an attempt before its first step, and saves them after its last step, so
//! that tasks on other agents can use the same files.
//!
//! The [`marker`] of a claim's directory identifies the version that it contains. If this is the
//! version that the coordinator expects, the directory is used. Otherwise it is created again as
//! soon as no attempt uses it any more. The [`notes`] allow a restarted agent to complete an
//! interrupted save, and the [`writers`] identify half-written claims after a restore of the cluster.
//! The coordinator decides whether a directory is the home of its claim, or only a copy. Most
//! directories get their files from a pool of [`trees`], and idle homes are subject to [`eviction`].

mod downloads;
mod error;
mod eviction;
mod marker;
mod notes;
mod owners;
mod removal;
mod transfers;
mod trees;
mod unsaved;
mod writers;

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use tenon_blobs::{ChunkStore, SnapshotId, is_unfinished};
use tenon_proto::agent::v1::claim_use::{From, Kind};
use tenon_proto::agent::v1::ended::Outcome;
use tenon_proto::agent::v1::{
    AttemptId, ClaimUse, RunSpec, TaskInvocation, Transfer, WorkspaceUse,
};
use tenon_task::access_grants;
use tenon_task::backend::{Backend, Sink};
use tenon_task::cancel::Cancel;
use tenon_task::directories::{make_dir, remove_tree_async, unique_number, user};
use tenon_task::error::BackendError;
use tenon_task::owner::{Owner, own_directory};
use tenon_task::pod::claims;
use tenon_task::views::Views;
use tenon_tekton::pod::Pod;
use tokio::sync::{OwnedMutexGuard, OwnedRwLockReadGuard, RwLock};

use crate::attempt_sink::AttemptSink;
use crate::cluster_files::ClusterStore;
use downloads::Downloads;
use error::ClaimError;
use marker::Marker;
use notes::Notes;
use transfers::Target;
use trees::Demand;
pub use writers::hand_over_runs;

/// Saves and restores persistent workspaces (claims) on this agent, so that tasks on different
/// agents can share files.
#[derive(Clone, Default)]
pub(crate) struct Workspaces {
    /// The snapshot store for workspaces, or `None` if workspaces cannot move between agents.
    store: Option<Arc<ClaimStore>>,
}

struct ClaimStore {
    runs: PathBuf,
    notes: Notes,
    chunks: ClusterStore,
    /// `None` in a local run, whose store is on this machine and only contains separate workspaces.
    downloads: Option<Arc<Downloads>>,
    locks: Mutex<HashMap<PathBuf, DirectoryLocks>>,
    /// Set by a restore that has found the disk full.
    lacks_space: Arc<AtomicBool>,
    demand: Demand,
}

/// The locks that protect the directory of one persistent workspace.
#[derive(Clone, Default)]
struct DirectoryLocks {
    /// Locked for reading while an attempt uses the directory, and for writing while the directory
    /// is replaced by another version.
    used: Arc<RwLock<()>>,
    /// Locked while the files of the claim are saved, so that saves are reported in the order in
    /// which they started.
    saved: Arc<tokio::sync::Mutex<()>>,
    /// The number of attempts that have locked the directory since these locks were created.
    uses: Arc<AtomicU64>,
}

/// A guard for the workspaces that a task attempt uses. Their files cannot be replaced by another
/// version until it is dropped.
#[derive(Default)]
pub(crate) struct ClaimsInUse {
    claims: Vec<ClaimInUse>,
    saving: Vec<OwnedMutexGuard<()>>,
    /// Makes later attempts wait until the copies have returned to the pool.
    returning: Vec<OwnedRwLockReadGuard<()>>,
}

struct ClaimInUse {
    claim_use: ClaimUse,
    dir: PathBuf,
    restored: Option<Transfer>,
    _use: Option<OwnedRwLockReadGuard<()>>,
}

impl ClaimInUse {
    /// Returns whether the steps use the directory like one of the user's. Only root can restore the
    /// owners of files.
    fn is_lent(&self) -> bool {
        user() != 0 && self.claim_use.kind() == Kind::Copy && self.claim_use.save
    }
}

impl ClaimsInUse {
    pub fn directories_to_save(&self) -> Vec<PathBuf> {
        let saved = self.claims.iter().filter(|claim| claim.claim_use.save);
        saved.map(|claim| claim.dir.clone()).collect()
    }

    /// Makes the agent's user the owner of the files in the attempt's own copies, as after a restore.
    pub async fn take_back(&self, backend: &dyn Backend) {
        for claim in self.claims.iter().filter(|claim| claim.is_lent()) {
            if let Err(error) = backend.take_back_directory(&claim.dir).await {
                tracing::warn!(%error, "cannot change the owner of a workspace");
            }
        }
    }
}

impl Workspaces {
    /// Creates the manager of the claims in an agent's directory. `chunks` is the store for the
    /// snapshots of the claims, and `floor` is the free disk space that the agent needs, in bytes.
    pub fn new(data_dir: &Path, chunks: ClusterStore, floor: u64) -> Workspaces {
        let downloads = Arc::new(Downloads::new(data_dir.join("downloads"), floor));
        Workspaces::with_store(data_dir, Notes::new(data_dir), chunks, Some(downloads))
    }

    /// Creates the manager of the separate workspaces of a local run. `own_dir` belongs to this process.
    pub fn local(data_dir: &Path, store: Arc<dyn ChunkStore>, own_dir: &Path) -> Workspaces {
        Workspaces::with_store(
            data_dir,
            Notes::new(own_dir),
            Arc::new(move |_| store.clone()),
            None,
        )
    }

    fn with_store(
        data_dir: &Path,
        notes: Notes,
        chunks: ClusterStore,
        downloads: Option<Arc<Downloads>>,
    ) -> Workspaces {
        let runs = data_dir.join("runs");
        let (locks, lacks_space, demand) = Default::default();
        let store = ClaimStore { runs, notes, chunks, downloads, locks, lacks_space, demand };
        Workspaces { store: Some(Arc::new(store)) }
    }

    /// Deletes the downloaded chunks that are no longer worth their space.
    pub async fn evict_downloads(&self) {
        self.sweep_downloads(false).await;
    }

    /// Deletes all downloaded chunks.
    pub async fn clear_downloads(&self) {
        self.sweep_downloads(true).await;
    }

    /// Returns whether a restore has found the disk full since the last call.
    pub fn has_restore_lacked_space(&self) -> bool {
        self.store.as_ref().is_some_and(|store| store.lacks_space.swap(false, Ordering::Relaxed))
    }

    async fn sweep_downloads(&self, deletes_all: bool) {
        let Some(downloads) = self.store.as_ref().and_then(|store| store.downloads.clone()) else {
            return;
        };
        let evicted = tokio::task::spawn_blocking(move || downloads.evict(deletes_all));
        if let Ok(Err(error)) = evicted.await {
            tracing::warn!(%error, "cannot delete downloaded files");
        }
    }

    /// Returns whether workspaces can be moved to other agents through snapshots.
    pub fn can_move(&self) -> bool {
        self.store.is_some()
    }

    /// Returns the store with the snapshots of claims. In a local run, it is on this machine.
    pub fn snapshot_store(&self) -> Option<ClusterStore> {
        self.store.as_ref().map(|store| store.chunks.clone())
    }

    /// Returns the chunk store of the cluster, or `None` if the agent does not belong to a cluster.
    pub fn chunk_store(&self) -> Option<ClusterStore> {
        let store = self.store.as_ref().filter(|store| store.downloads.is_some())?;
        Some(store.chunks.clone())
    }

    /// Restores the claims that an attempt needs. If this fails, returns the outcome with which the
    /// attempt ends.
    pub async fn prepare(
        &self,
        backend: &dyn Backend,
        task: &TaskInvocation,
        sink: &AttemptSink,
        cancel: &Cancel,
    ) -> Result<ClaimsInUse, Outcome> {
        let mut used = ClaimsInUse::default();
        let Some(store) = self.store.as_ref().filter(|_| !task.claim_uses.is_empty()) else {
            let needs_store = |claim: &&ClaimUse| {
                claim.kind() == Kind::Copy
                    && (claim.save || matches!(claim.from, Some(From::Snapshot(_))))
            };
            let unavailable = task.claim_uses.iter().find(needs_store);
            if let Some(claim) = unavailable {
                return Err(ClaimError::NoStore.into_outcome(&claim.name));
            }
            for claim in task.claim_uses.iter().filter(|claim| claim.kind() != Kind::Copy) {
                let reset = backend.reset_remote_home(claim).await;
                reset.map_err(|error| ClaimError::Backend(error).into_outcome(&claim.name))?;
            }
            return Ok(used);
        };
        // Without a valid Pod, all claims count as writable.
        let pod = Pod::from_json(&task.pod_json).unwrap_or_default();
        for claim_use in &task.claim_uses {
            match store.make(backend, (task, &pod), claim_use, sink, cancel).await {
                Ok(claim) => used.claims.push(claim),
                Err(failure) => {
                    self.release(backend, &sink.attempt.run_id, used).await;
                    return Err(failure.into_outcome(&claim_use.name));
                }
            }
        }
        for claim in used.claims.iter().filter(|claim| claim.is_lent()) {
            if let Err(error) = backend.lend(vec![claim.dir.clone()]).await {
                sink.note(&format!("warning: steps may be unable to write: {error}")).await;
            }
        }
        let noted = store.begin(&sink.attempt, (task, &pod), &used);
        noted.map_err(|error| ClaimError::Files(error).into_outcome("the attempt"))?;
        Ok(used)
    }

    /// Recovers the workspaces of a task attempt that started before the agent was restarted. Also
    /// returns the attempt's outcome if it has already ended.
    pub fn recall(&self, attempt: &AttemptId) -> (ClaimsInUse, Option<Outcome>) {
        let mut used = ClaimsInUse::default();
        let Some(store) = &self.store else { return (used, None) };
        let (uses, outcome) = store.notes.of(attempt);
        for claim_use in uses {
            let Ok(dir) = store.directory(&claim_use) else { continue };
            // Attempts start only after this function, so the lock is free.
            let locks = store.uses_of(&dir);
            let lock = locks.used.try_read_owned().ok();
            locks.uses.fetch_add(1, Ordering::SeqCst);
            used.claims.push(ClaimInUse { claim_use, dir, restored: None, _use: lock });
        }
        // Neither a restore nor the steps have synced the files.
        let may_lack_files = used.claims.iter().any(|ClaimInUse { claim_use, dir, .. }| {
            let has_other_source = !matches!(claim_use.from, Some(From::OnlyHere(_)));
            claim_use.save && has_other_source && Marker::is_of_earlier_boot(dir)
        });
        let lost = || ClaimError::Rebooted.into_outcome("");
        (used, outcome.map(|outcome| if may_lack_files { lost() } else { outcome }))
    }

    /// Saves the workspaces of a finished task attempt and returns one report per workspace.
    ///
    /// The caller must hold `used` until the coordinators know that the attempt has ended. Until
    /// then, no other agent can save these workspaces.
    pub async fn save(
        &self,
        backend: &dyn Backend,
        used: &mut ClaimsInUse,
        outcome: &Outcome,
        sink: &AttemptSink,
        cancel: &Cancel,
    ) -> Vec<WorkspaceUse> {
        let Some(store) = &self.store else { return Vec::new() };
        if has_finished(outcome, cancel) {
            for claim in &used.claims {
                if let Err(error) = writers::finish(&claim.dir, &sink.attempt) {
                    tracing::warn!(%error, "cannot record that a workspace is complete");
                }
            }
        }
        // The cached result of a task with declared inputs is applied to the claims.
        let is_applied = sink.inputs_use().is_some_and(|inputs| !inputs.used_key.is_empty());
        let ran = is_applied || matches!(outcome, Outcome::Ran(_) | Outcome::Stopped(_));
        if ran && used.claims.iter().any(|claim| claim.claim_use.save) {
            // All reports must be stored before the attempt counts as ended.
            sink.flush().await;
            if let Err(error) = store.notes.end(&sink.attempt, outcome) {
                tracing::warn!(%error, "cannot store the outcome of an attempt");
            }
        }
        let mut reports = Vec::new();
        for claim in &used.claims {
            Marker::touch(&claim.dir);
            let mut it = WorkspaceUse {
                claim: claim.claim_use.name.clone(),
                restored: claim.restored.clone(),
                ..WorkspaceUse::default()
            };
            if ran && claim.claim_use.save {
                used.saving.push(store.uses_of(&claim.dir).saved.lock_owned().await);
                sink.progress(&format!("saving workspace {}", it.claim), 0, 0);
                let pool = backend.views().map(Views::pool);
                match store.save(&claim.dir, &claim.claim_use, pool, Some(sink), cancel).await {
                    Ok((saved, omission)) => (it.saved, it.message) = (Some(saved), omission),
                    Err(error) => {
                        it.message = format!("{error} [{}]", error.code());
                        tracing::warn!(claim = %it.claim, %error, "cannot save a workspace");
                        let consequence = match claim.claim_use.kind() {
                            Kind::Copy => "later tasks cannot get its changes",
                            Kind::Home | Kind::RepairedHome => {
                                transfers::sync(&claim.dir).await;
                                "is only available on this agent"
                            }
                        };
                        let note = format!(
                            "warning: workspace {} was not saved, and {consequence}: {error}",
                            it.claim
                        );
                        sink.note(&note).await;
                    }
                }
            }
            if it.restored.is_some() || it.saved.is_some() || !it.message.is_empty() {
                reports.push(it);
            }
        }
        for claim in used.claims.iter().filter(|claim| claim.claim_use.kind() == Kind::Copy) {
            let Some(file) = store.family_file(&sink.attempt.run_id, &claim.dir) else { continue };
            used.returning.push(store.uses_of(&file).used.read_owned().await);
        }
        reports
    }

    /// Restores the given workspace snapshots into a new directory that no run uses. Returns the
    /// directory's name, or `None` if this agent cannot restore snapshots.
    pub async fn copy(
        &self,
        run: &str,
        snapshots: &HashMap<String, String>,
        sink: &dyn Sink,
        cancel: &Cancel,
    ) -> Result<Option<String>, BackendError> {
        let Some(store) = &self.store else { return Ok(None) };
        let owner = format!("{run}-copy-{}", unique_number());
        // The copies belong to this process, and are removed even if it is killed.
        own_directory(&store.runs.join(&owner), &Owner::Process)?;
        if !snapshots.is_empty() {
            sink.progress("downloading the files of the workspaces", 0, 1);
        }
        for (name, snapshot) in snapshots {
            let copied = async {
                let dir =
                    claims::place(&store.runs, &owner, name).map_err(|_| ClaimError::BadName)?;
                let id: SnapshotId = snapshot.parse().map_err(|_| ClaimError::BadName)?;
                Marker::remove(&dir)?;
                let target = Target { dir, kind: Kind::Copy, trees: None, syncs: false };
                store.restore(id, target, sink, cancel).await
            };
            if let Err(Outcome::Infra(why)) = copied.await.map_err(|why| why.into_outcome(name)) {
                sink.note(&why.message).await;
            }
        }
        Ok(Some(owner))
    }

    /// Deletes the crash recovery data for saving a task attempt's workspaces. Called once the
    /// attempt's end has been reported.
    pub fn forget(&self, attempt: &AttemptId) {
        if let Some(store) = &self.store {
            store.notes.forget(attempt);
        }
    }

    /// Deletes the crash recovery data of all task attempts except `attempts`, because the others
    /// will not be resumed.
    pub fn keep_only(&self, attempts: &[AttemptId]) {
        if let Some(store) = &self.store {
            store.notes.keep_only(attempts);
        }
    }
}

/// Returns whether an attempt has ended by itself or at the request of the cluster, so that it will
/// not be repeated on the same files.
fn has_finished(outcome: &Outcome, cancel: &Cancel) -> bool {
    let is_interrupted = cancel.leaving.is_cancelled() || cancel.unwanted.is_cancelled();
    match outcome {
        Outcome::Infra(_) => false,
        Outcome::Stopped(_) => cancel.stop.is_cancelled() && !is_interrupted,
        _ => !is_interrupted,
    }
}

impl ClaimStore {
    /// Records on the disk which claims an attempt uses, and which of them it can change.
    fn begin(
        &self,
        attempt: &AttemptId,
        (task, pod): (&TaskInvocation, &Pod),
        used: &ClaimsInUse,
    ) -> std::io::Result<()> {
        self.notes.begin(attempt, &task.claim_uses)?;
        let accesses = pod.claims();
        for claim in &used.claims {
            let ClaimUse { name, save, .. } = &claim.claim_use;
            if claim.claim_use.kind() == Kind::Copy {
                if *save {
                    access_grants::begin(&claim.dir)?;
                }
            } else if accesses.get(name.as_str()).is_none_or(|access| access.writes) {
                writers::begin(&claim.dir, attempt, &self.notes)?;
            }
        }
        Ok(())
    }

    fn uses_of(&self, dir: &Path) -> DirectoryLocks {
        let mut locks = self.locks.lock().unwrap_or_else(PoisonError::into_inner);
        locks.retain(|_, it| Arc::strong_count(&it.used) + Arc::strong_count(&it.saved) > 2);
        locks.entry(dir.to_owned()).or_default().clone()
    }

    /// Returns the directory on this machine that contains the files of a claim.
    fn directory(&self, claim_use: &ClaimUse) -> Result<PathBuf, ClaimError> {
        claims::place(&self.runs, &claim_use.owner, &claim_use.name)
            .map_err(|_| ClaimError::BadName)
    }

    /// Locks the directory of a claim for an attempt, and gives it the expected files.
    async fn make(
        &self,
        backend: &dyn Backend,
        task: (&TaskInvocation, &Pod),
        claim_use: &ClaimUse,
        sink: &AttemptSink,
        cancel: &Cancel,
    ) -> Result<ClaimInUse, ClaimError> {
        let dir = self.directory(claim_use)?;
        let place = self.uses_of(&dir);
        let wanted = Marker::of(claim_use);
        let claim = |restored, lock| ClaimInUse {
            claim_use: claim_use.clone(),
            dir: dir.clone(),
            restored,
            _use: Some(lock),
        };
        let lock = place.used.clone().read_owned().await;
        place.uses.fetch_add(1, Ordering::SeqCst);
        self.wait_for_removal(&claim_use.owner).await;
        if wanted.matches(&dir, claim_use) {
            return Ok(claim(None, lock));
        }
        drop(lock);
        let lock = place.used.write_owned().await;
        place.uses.fetch_add(1, Ordering::SeqCst);
        self.wait_for_removal(&claim_use.owner).await;
        if wanted.matches(&dir, claim_use) {
            return Ok(claim(None, lock.downgrade()));
        }
        let restored = self.fill(backend, task, (claim_use, &dir), sink, cancel).await?;
        writers::clear(&dir)?;
        wanted.write(&dir, claim_use)?;
        Ok(claim(restored, lock.downgrade()))
    }

    /// Replaces the files of a directory by those with which a claim starts.
    #[expect(clippy::disallowed_methods, reason = "a directory of the agent")]
    async fn fill(
        &self,
        backend: &dyn Backend,
        task: (&TaskInvocation, &Pod),
        (claim_use, dir): (&ClaimUse, &Path),
        sink: &AttemptSink,
        cancel: &Cancel,
    ) -> Result<Option<Transfer>, ClaimError> {
        if !self.runs.join(&claim_use.owner).is_dir() {
            let run = RunSpec { run_id: claim_use.owner.clone(), ..RunSpec::default() };
            let prepared = backend.prepare(&run).await;
            prepared.map_err(|error| ClaimError::Files(std::io::Error::other(error.message)))?;
        }
        let snapshot = match &claim_use.from {
            Some(From::Empty(_)) => None,
            Some(From::Snapshot(id)) => Some(id.parse().map_err(|_| ClaimError::BadName)?),
            Some(From::OnlyHere(_)) | None => return Err(ClaimError::Lost),
        };
        let kind = claim_use.kind();
        // After a reboot, a home is still the last copy if its snapshot is lost.
        let may_be_last_copy = kind != Kind::Copy && Marker::of(claim_use).has_same_version(dir);
        // Only root can reset the files of all users.
        let is_reset = kind != Kind::Copy && user() == 0 && dir.exists();
        let trees = self.choose_trees(backend, task, claim_use, dir).await?;
        let trees = trees.filter(|_| !may_be_last_copy && !is_reset);
        if let Some(trees) = &trees {
            self.vacate(backend, dir, trees).await?;
        }
        let Some(id) = snapshot else {
            Marker::discard(dir)?;
            self.replace_by_empty(dir).await?;
            return Ok(None);
        };
        sink.progress(&format!("restoring workspace {}", claim_use.name), 0, 0);
        let (transfer, owners) = if may_be_last_copy {
            self.restore_beside(id, dir, sink, cancel).await?
        } else {
            Marker::remove(dir)?;
            // Until a task ends without a snapshot, the files of a run are only a cache.
            let is_cache = kind == Kind::Copy || claim_use.save && trees.is_some();
            let target = Target { dir: dir.to_owned(), kind, trees, syncs: !is_cache };
            self.restore(id, target, sink, cancel).await?
        };
        if let Err(why) = owners::restore(backend, dir, owners).await {
            sink.note(&format!("warning: workspace {}: {why}", claim_use.name)).await;
        }
        Ok(Some(transfer))
    }

    /// Replaces the directory of a claim by an empty one.
    async fn replace_by_empty(&self, dir: &Path) -> std::io::Result<()> {
        self.remove_or_move(dir).await?;
        make_dir(dir, 0o777)
    }

    /// Removes a workspace directory. If some files cannot be deleted, moves the directory aside to
    /// be deleted with its run.
    #[expect(clippy::disallowed_methods, reason = "steps cannot replace the root of a claim")]
    async fn remove_or_move(&self, dir: &Path) -> std::io::Result<()> {
        if !dir.exists() || remove_tree_async(dir).await.is_ok() {
            return Ok(());
        }
        let number = unique_number();
        let aside = marker::beside(dir, &format!("old-{number}"));
        if let Some(parent) = aside.parent() {
            make_dir(parent, 0o700)?;
        }
        std::fs::rename(dir, aside)
    }
}

/// Returns whether `dir` is a fully restored workspace directory.
#[expect(clippy::disallowed_methods, reason = "steps cannot replace the root of a claim")]
fn is_whole(dir: &Path) -> bool {
    dir.is_dir() && !is_unfinished(dir)
}

#[cfg(test)]
mod tests;
