//! Deletes idle homes whose files the cluster can restore.
//!
//! Only a coordinator knows whether a home is the last copy of a claim. Its response is valid if no
//! attempt has used the directory since the request. An attempt that is placed later names a snapshot
//! with the same files, and restores it.

use std::io;
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tenon_proto::agent::v1::IdleHome;
use tenon_task::backend::Backend;
use tenon_task::directories::entries;
use tenon_task::pod::claims;

use super::marker::Marker;
use super::{DirectoryLocks, Workspaces};
use crate::directory_caches;

/// The directory of a claim that no attempt was using when it was listed.
pub(crate) struct EvictionCandidate {
    pub home: IdleHome,
    pub unused_for: Duration,
    dir: PathBuf,
    locks: DirectoryLocks,
    /// The number of uses at the time of the listing.
    uses: u64,
}

impl Workspaces {
    /// Returns the directories that no attempt uses, with the least recently used one first.
    pub fn idle_homes(&self) -> Vec<EvictionCandidate> {
        let Some(store) = &self.store else { return Vec::new() };
        let mut idle = Vec::new();
        for run in entries(&store.runs).unwrap_or_default() {
            for claim in entries(&claims::of_run(&run.path())).unwrap_or_default() {
                let (Ok(owner), Ok(name)) =
                    (run.file_name().into_string(), claim.file_name().into_string())
                else {
                    continue;
                };
                let dir = claim.path();
                let locks = store.uses_of(&dir);
                let uses = locks.uses.load(Ordering::SeqCst);
                if locks.used.try_write().is_ok() {
                    let (home, unused_for) = (IdleHome { name, owner }, Marker::unused_for(&dir));
                    idle.push(EvictionCandidate { home, unused_for, dir, locks, uses });
                }
            }
        }
        idle.sort_by_key(|candidate| std::cmp::Reverse(candidate.unused_for));
        idle
    }
}

impl EvictionCandidate {
    /// Deletes the directory, unless an attempt has used it since the listing. Returns whether it has
    /// done so.
    pub async fn evict(&self, backend: &dyn Backend) -> io::Result<bool> {
        let Some(_lock) = self.lock_if_still_unused() else { return Ok(false) };
        Marker::discard(&self.dir)?;
        directory_caches::remove(backend, &self.dir).await?;
        Ok(true)
    }

    pub(super) fn lock_if_still_unused(&self) -> Option<tokio::sync::RwLockWriteGuard<'_, ()>> {
        let lock = self.locks.used.try_write().ok()?;
        (self.locks.uses.load(Ordering::SeqCst) == self.uses).then_some(lock)
    }
}
