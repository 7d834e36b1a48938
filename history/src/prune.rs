//! Removes old runs. Never removes a run that is still in progress.

use std::fs;
use std::path::Path;

use serde::Serialize;
use tenon_engine::{RunId, Time};

use crate::store::is_being_written;
use crate::{Error, Result, RunFile, Store, Summary};

/// The rules for removing old runs. A run is removed if any rule applies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PrunePolicy {
    /// The number of runs to keep, starting with the newest one. `None` means no limit.
    pub keep: Option<usize>,
    /// Runs that started before this time are removed.
    pub before: Option<Time>,
}

/// A run that was selected for removal. In a dry run, it still exists.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct PrunedRun {
    /// The ID of the run.
    pub id: RunId,
    /// The summary of the run, or `None` if it could not be read.
    pub run: Option<Summary>,
    /// The total size of the run's files, in bytes.
    pub bytes: u64,
}

impl Store {
    /// Removes the runs that the policy selects, and returns them with the newest one first. With
    /// `dry_run`, nothing is removed.
    pub fn prune(&self, policy: PrunePolicy, dry_run: bool) -> Result<Vec<PrunedRun>> {
        let mut pruned = Vec::new();
        for (position, id) in self.ids()?.into_iter().enumerate() {
            let began = Time(i64::try_from(id.0.timestamp_ms()).unwrap_or(i64::MAX));
            let surplus = policy.keep.is_some_and(|keep| position >= keep);
            let old = policy.before.is_some_and(|before| began < before);
            if (surplus || old) && !self.is_pinned(id) {
                pruned.extend(self.remove_run(id, dry_run)?);
            }
        }
        Ok(pruned)
    }

    /// Pins a run with the reason `why`, which protects it from pruning. Pass `None` to unpin the
    /// run.
    pub fn pin(&self, run: RunId, why: Option<&str>) -> Result<()> {
        match why {
            Some(why) => self.put(run, RunFile::Pin, why.as_bytes()),
            None => self.take(run, RunFile::Pin),
        }
    }

    /// Returns whether the run is protected from being pruned.
    pub fn is_pinned(&self, run: RunId) -> bool {
        self.get(run, RunFile::Pin).is_ok_and(|pin| pin.is_some())
    }

    /// Removes a run. Returns `None` if the run is still in progress, and therefore not removed.
    pub fn remove(&self, id: RunId) -> Result<Option<PrunedRun>> {
        self.remove_run(id, false)
    }

    fn remove_run(&self, id: RunId, dry_run: bool) -> Result<Option<PrunedRun>> {
        let dir = self.run_dir(id);
        if is_being_written(&dir) {
            return Ok(None);
        }
        let run = self.summary(id).ok();
        let bytes = total_size(&dir);
        if !dry_run && dir.exists() {
            fs::remove_dir_all(&dir).map_err(Error::io("remove", &dir))?;
        }
        Ok(Some(PrunedRun { id, run, bytes }))
    }
}

/// Returns the total size of all files in a directory. Ignores files that cannot be read.
fn total_size(dir: &Path) -> u64 {
    let Ok(entries) = fs::read_dir(dir) else {
        return 0;
    };
    entries
        .flatten()
        .map(|entry| match entry.metadata() {
            Ok(meta) if meta.is_dir() => total_size(&entry.path()),
            Ok(meta) => meta.len(),
            Err(_) => 0,
        })
        .sum()
}
