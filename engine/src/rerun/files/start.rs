//! Determines the files that a claim had when the first attempt of a TaskRun started.

use std::collections::BTreeMap;

use super::{ClaimHistory, FileHistory};

/// The files of a claim at the start of a TaskRun.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartFiles<'a> {
    /// No task had changed the claim yet.
    Initial,
    /// The snapshot with this ID contains the files.
    Saved(&'a str),
    /// No snapshot is known.
    Unknown,
}

/// The first attempts of the TaskRuns that have used a claim.
#[derive(Default)]
pub(super) struct FirstUses {
    by_task_run: BTreeMap<String, FirstUse>,
    /// Counts the starts and ends, and thereby orders them.
    clock: usize,
}

struct FirstUse {
    writes: bool,
    /// The number of versions that existed at the start.
    versions: usize,
    start: usize,
    end: Option<usize>,
    /// Whether the attempt has started again on another agent, possibly with a later version.
    was_lost: bool,
    restored: Option<String>,
}

impl FirstUses {
    pub(super) fn record_start(&mut self, task_run: &str, writes: bool, versions: usize) {
        self.clock += 1;
        let (start, end, restored) = (self.clock, None, None);
        let first = FirstUse { writes, versions, start, end, was_lost: false, restored };
        self.by_task_run.entry(task_run.to_owned()).or_insert(first);
    }

    pub(super) fn record_loss(&mut self, task_run: &str) {
        if let Some(first) = self.by_task_run.get_mut(task_run) {
            first.was_lost |= first.end.is_none();
        }
    }

    pub(super) fn record_end(&mut self, task_run: &str, restored: Option<&str>) {
        self.clock += 1;
        if let Some(first) = self.by_task_run.get_mut(task_run).filter(|it| it.end.is_none()) {
            first.end = Some(self.clock);
            first.restored = restored.map(str::to_owned);
        }
    }

    /// Returns the snapshot that an agent has restored when the claim had this number of versions.
    fn find_restored(&self, versions: usize) -> Option<&str> {
        let all = self.by_task_run.values();
        let mut of_version = all.filter(|first| first.versions == versions && !first.was_lost);
        of_version.find_map(|first| first.restored.as_deref())
    }
}

impl ClaimHistory {
    fn files_at_start<'a>(&'a self, first: &'a FirstUse) -> StartFiles<'a> {
        if let Some(snapshot) = &first.restored {
            return StartFiles::Saved(snapshot);
        }
        // The event of a lost attempt does not say what it has restored.
        let knows_restores = self.first_uses.by_task_run.values().all(|other| !other.was_lost);
        for (index, version) in self.versions.iter().enumerate().take(first.versions).rev() {
            let restored = || self.first_uses.find_restored(index + 1);
            if let Some(snapshot) = version.snapshot.as_deref().or_else(restored) {
                return StartFiles::Saved(snapshot);
            }
            // If a cached result had changed the files, the next task would have restored them.
            let is_unchanged =
                if version.is_from_cache { knows_restores } else { !version.has_run };
            if !is_unchanged {
                return StartFiles::Unknown;
            }
        }
        self.first_uses.find_restored(0).map_or(StartFiles::Initial, StartFiles::Saved)
    }
}

impl FileHistory {
    /// Returns the files of a claim at the start of a TaskRun, or `None` if the claim does not belong
    /// to the run.
    pub fn files_at_start(&self, task_run: &str, claim: &str) -> Option<StartFiles<'_>> {
        let claim = self.claims.get(claim)?;
        if let Some(history) = &claim.layers {
            let start =
                self.users.get(task_run).and_then(|user| history.start_of(&user.task_in_events));
            return Some(match start.and_then(|start| history.files(start)) {
                Some(files) if files.conflicts.is_none() => {
                    files.snapshot.as_deref().map_or(StartFiles::Initial, StartFiles::Saved)
                }
                _ => StartFiles::Unknown,
            });
        }
        Some(match claim.first_uses.by_task_run.get(task_run) {
            Some(first) => claim.files_at_start(first),
            // The binding of a standalone TaskRun can be a template instead of a claim.
            None if self.users.len() == 1 => StartFiles::Initial,
            None => StartFiles::Unknown,
        })
    }

    /// Returns the snapshots with which a TaskRun has started.
    pub fn snapshots_at_start<'a>(&'a self, task_run: &'a str) -> impl Iterator<Item = &'a str> {
        let claims = self.users.get(task_run).into_iter().flat_map(|user| user.claims.keys());
        claims.filter_map(move |claim| match self.files_at_start(task_run, claim)? {
            StartFiles::Saved(snapshot) => Some(snapshot),
            StartFiles::Initial | StartFiles::Unknown => None,
        })
    }

    /// Returns the name of a TaskRun that could write to a claim while `task_run` was using it.
    pub fn find_concurrent_writer(&self, task_run: &str, claim: &str) -> Option<&str> {
        let all =
            &self.claims.get(claim).filter(|claim| claim.layers.is_none())?.first_uses.by_task_run;
        let own = all.get(task_run)?;
        let starts_before_end = |a: &FirstUse, b: &FirstUse| b.end.is_none_or(|end| a.start < end);
        let mut writers = all.iter().filter(|(name, other)| other.writes && *name != task_run);
        let found = writers
            .find(|(_, other)| starts_before_end(other, own) && starts_before_end(own, other));
        found.map(|(name, _)| name.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::super::Version;
    use super::*;

    /// Runs a task that restores and saves these snapshots, and returns the files at its start.
    fn run(claim: &mut ClaimHistory, restored: Option<&str>, saved: Option<&str>) -> String {
        let name = claim.versions.len().to_string();
        claim.first_uses.record_start(&name, true, claim.versions.len());
        claim.first_uses.record_end(&name, restored);
        add_version(claim, saved, false, true);
        format!("{:?}", claim.files_at_start(&claim.first_uses.by_task_run[&name]))
    }

    fn add_version(claim: &mut ClaimHistory, saved: Option<&str>, cached: bool, has_run: bool) {
        let (task, task_run, snapshot) = (String::new(), String::new(), saved.map(str::to_owned));
        claim.versions.push(Version { task, task_run, snapshot, is_from_cache: cached, has_run });
    }

    #[test]
    fn a_task_starts_with_the_latest_version_and_never_with_an_older_one() {
        let claim = &mut ClaimHistory::default();
        assert_eq!(run(claim, None, Some("cloned")), "Initial");
        assert_eq!(run(claim, None, Some("built")), "Saved(\"cloned\")");
        // Neither a task that never ran, nor a cached result without a restore, changes files.
        add_version(claim, None, false, false);
        add_version(claim, None, true, false);
        assert_eq!(run(claim, None, Some("tested")), "Saved(\"built\")");
        add_version(claim, None, true, false);
        assert_eq!(run(claim, Some("cached"), None), "Saved(\"cached\")");
        assert_eq!(run(claim, None, None), "Unknown");
    }
}
