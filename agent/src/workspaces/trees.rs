//! Connects claims with the agent's pool of trees, so that a restore only writes the difference to
//! files that an earlier task or run has used.
//!
//! | directory | what the pool provides | when the pool gets it back |
//! |---|---|---|
//! | A copy that its attempt can change | an overlay or a tree | when the attempt has ended |
//! | A copy that readers share | a tree, because not every reader can use an overlay | when the last reader has ended |
//! | The home of a run's own claim | a tree | when the run's directory is removed |
//!
//! The changes of an overlay are deleted, and the next task must download them again. A writer therefore
//! only gets one if it can share the tree with another writer.

#![expect(clippy::disallowed_methods, reason = "steps cannot replace the root of a claim")]

use std::collections::HashMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use tenon_proto::agent::v1::claim_use::{From, Kind};
use tenon_proto::agent::v1::{ClaimUse, TaskInvocation};
use tenon_task::backend::Backend;
use tenon_task::directories::{entries, make_dir};
use tenon_task::pod::claims;
use tenon_task::views::{self, Views};
use tenon_tekton::pod::Pod;
use tenon_views::Pool;
use tokio::task::spawn_blocking;

use super::marker::{self, Marker};
use super::{ClaimStore, ClaimsInUse, Workspaces, writers};
use crate::directory_caches;

/// The trees from which a directory can get its files.
#[derive(Clone)]
pub(super) struct Trees {
    pub pool: Pool,
    pub family: String,
    pub allows_overlay: bool,
}

/// Counts the attempts that want to change a copy of each snapshot.
#[derive(Default)]
pub(super) struct Demand(Mutex<HashMap<String, Weak<()>>>);

impl Demand {
    /// Counts an attempt until the result is dropped.
    pub fn add(&self, claim: &ClaimUse) -> Option<Arc<()>> {
        let snapshot = start_of_writer(claim)?;
        let mut counts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        counts.retain(|_, count| count.strong_count() > 0);
        let count = counts.get(snapshot).and_then(Weak::upgrade).unwrap_or_default();
        counts.insert(snapshot.to_owned(), Arc::downgrade(&count));
        Some(count)
    }

    /// Returns whether several attempts start with the same files as this one.
    pub fn is_shared(&self, claim: &ClaimUse) -> bool {
        let counts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let count = start_of_writer(claim).and_then(|snapshot| counts.get(snapshot));
        count.is_some_and(|count| count.strong_count() > 1)
    }
}

fn start_of_writer(claim: &ClaimUse) -> Option<&str> {
    match &claim.from {
        Some(From::Snapshot(snapshot)) if claim.kind() == Kind::Copy && claim.save => {
            Some(snapshot)
        }
        _ => None,
    }
}

/// Returns the views of a backend, unless its directories must stay for inspection.
fn views_of(backend: &dyn Backend) -> Option<&Views> {
    backend.views().filter(|views| !views.keeps_files())
}

impl Workspaces {
    /// Announces the copies that an attempt will need, until the result is dropped.
    pub fn announce(&self, task: &TaskInvocation) -> Vec<Arc<()>> {
        let Some(store) = &self.store else { return Vec::new() };
        task.claim_uses.iter().filter_map(|claim| store.demand.add(claim)).collect()
    }

    /// Ends the use of an attempt's claims, and removes the copies that no other attempt uses.
    pub async fn release(&self, backend: &dyn Backend, run: &str, mut used: ClaimsInUse) {
        let Some(store) = &self.store else { return };
        used.saving.clear();
        let is_copy = |claim: &ClaimUse| claim.kind() == Kind::Copy;
        let copies = used.claims.drain(..).filter(|claim| is_copy(&claim.claim_use));
        for dir in Vec::from_iter(copies.map(|claim| claim.dir)) {
            // Otherwise, another attempt releases or replaces the directory.
            if let Some(trees) = store.recorded_trees(backend, run, &dir)
                && let Ok(_lock) = store.uses_of(&dir).used.try_write_owned()
                && let Err(error) = store.vacate(backend, &dir, &trees).await
            {
                tracing::warn!(path = %dir.display(), %error, "cannot remove the copy of a workspace");
            }
        }
    }

    /// Moves the directories of a run or of a copy to the pool. The caller must have locked them for
    /// their removal.
    pub async fn recycle(&self, backend: &dyn Backend, run: &str) {
        let (Some(store), Some(views)) = (&self.store, views_of(backend)) else { return };
        let (pool, run_dir) = (views.pool(), store.runs.join(run));
        // The caller deletes the directories that cannot return.
        drop(spawn_blocking(move || pool.release_below(&run_dir)).await);
        for home in entries(&claims::of_run(&store.runs.join(run))).unwrap_or_default() {
            let dir = home.path();
            if let Some(trees) = store.recorded_trees(backend, run, &dir)
                && let Err(error) = store.vacate(backend, &dir, &trees).await
            {
                tracing::debug!(path = %dir.display(), %error, "cannot reuse a workspace");
            }
        }
    }
}

impl ClaimStore {
    /// Returns the file with the family of a run's claim. All directories of the claim share it.
    pub(super) fn family_file(&self, run: &str, dir: &Path) -> Option<PathBuf> {
        let home = claims::place(&self.runs, run, dir.file_name()?.to_str()?).ok()?;
        Some(marker::beside(&home, "family"))
    }

    fn recorded_trees(&self, backend: &dyn Backend, run: &str, dir: &Path) -> Option<Trees> {
        let pool = views_of(backend)?.pool();
        let family = fs::read_to_string(self.family_file(run, dir)?).ok()?;
        (!family.is_empty()).then_some(Trees { pool, family, allows_overlay: false })
    }

    /// Returns the trees for a directory that must get new files, or `None` if it does not use the pool.
    pub(super) async fn choose_trees(
        &self,
        backend: &dyn Backend,
        (task, pod): (&TaskInvocation, &Pod),
        claim: &ClaimUse,
        dir: &Path,
    ) -> io::Result<Option<Trees>> {
        let run = task.attempt.as_ref().map_or("", |attempt| &attempt.run_id);
        // The files of a shared claim must not outlive it, and no run can start with the files of
        // a home that has started empty.
        let is_reusable = claim.kind() == Kind::Copy
            || claim.owner == run && matches!(claim.from, Some(From::Snapshot(_)));
        let views = views_of(backend).filter(|_| is_reusable);
        let Some((views, file)) = views.zip(self.family_file(run, dir)) else { return Ok(None) };
        // The next task can start before the previous one has returned its tree.
        drop(self.uses_of(&file).used.write_owned().await);
        let family = match self.recorded_trees(backend, run, dir) {
            Some(trees) => trees.family,
            None => {
                let family = views::family(task, pod, workspace_of(pod, &claim.name));
                file.parent().map_or(Ok(()), |parent| make_dir(parent, 0o700))?;
                fs::write(&file, &family)?;
                family
            }
        };
        let allows_overlay = self.demand.is_shared(claim) && views.allows_overlay(pod).await;
        Ok(Some(Trees { pool: views.pool(), family, allows_overlay }))
    }

    /// Removes a directory. If possible, the pool gets its files.
    pub(super) async fn vacate(
        &self,
        backend: &dyn Backend,
        dir: &Path,
        trees: &Trees,
    ) -> io::Result<()> {
        if !dir.exists() {
            return Ok(());
        }
        let (Trees { pool, family, .. }, path) = (trees.clone(), dir.to_owned());
        let returned = spawn_blocking(move || {
            let index = writers::load_certain_index(&path);
            let index = index.filter(|_| !Marker::is_of_earlier_boot(&path));
            Marker::discard(&path)?;
            let returned = match index {
                Some(index) => pool.adopt(&family, &path, &index),
                None => pool.release(&path),
            };
            if let Err(error) = returned {
                tracing::debug!(path = %path.display(), %error, "cannot reuse a workspace");
            }
            io::Result::Ok(())
        });
        returned.await.map_err(io::Error::other)??;
        if directory_caches::remove(backend, dir).await.is_err() {
            self.remove_or_move(dir).await?;
        }
        Ok(())
    }
}

/// Returns the name of the volume with a claim. Unlike the name of the claim, it is derived from that of
/// the workspace, and is the same in each run.
fn workspace_of<'a>(pod: &'a Pod, claim: &'a str) -> &'a str {
    let volume = pod.volumes.iter().find(|volume| {
        volume.persistent_volume_claim.as_ref().is_some_and(|it| it.claim_name == claim)
    });
    volume.map_or(claim, |volume| &volume.name)
}
