//! Finds the runs whose steps may still have access to a pooled directory.
//!
//! A step can send an open directory through a socket in a workspace to another task, which can use
//! it after the step's own attempt has ended. A directory therefore only passes to another cache if
//! no such task is running. Otherwise, one branch could read and change the cache of another.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use tenon_task::directories::entries;
use tenon_task::owner::directories_of;
use tenon_task::pod::runs_dir;
use tenon_task::pool::last_use;
use tenon_task::run_connections::CONNECTED_MARKER;
use tenon_task::running_attempt::Attempt;

use super::entry::EntryState;

/// The runs that have attempts or shells on this agent, as seen by one of these runs. All IDs are in
/// lower case, as in the names of attempts.
pub struct Holders {
    own: String,
    others: BTreeSet<String>,
    /// Whether one of `others` can have received open files from any run.
    has_connected: bool,
}

impl Holders {
    pub fn find(attempt: &Attempt<'_>) -> io::Result<Holders> {
        let attempts_dir = attempt.dir.root().parent().ok_or(io::ErrorKind::NotFound)?;
        Holders::read(attempts_dir, &runs_dir(&attempt.options.data_dir), &attempt.id.run_id)
    }

    fn read(attempts_dir: &Path, runs_dir: &Path, run_id: &str) -> io::Result<Holders> {
        let run_of =
            |attempt: &PathBuf| Some(attempt.file_name()?.to_str()?.split('-').next()?.to_owned());
        // The attempts that are kept for inspection have no owner.
        let attempts = directories_of(attempts_dir, |owner| !owner.is_empty())?;
        let own = run_id.to_lowercase();
        let others: BTreeSet<_> =
            attempts.iter().filter_map(run_of).filter(|run| *run != own).collect();
        // A shell can outlive the directory of its run, and then counts as connected.
        let mut connected = others.clone();
        for run in entries(runs_dir)? {
            let id = run.file_name().to_string_lossy().to_lowercase();
            if others.contains(&id) && last_use(&run.path().join(CONNECTED_MARKER)).is_none() {
                connected.remove(&id);
            }
        }
        Ok(Holders { own, others, has_connected: !connected.is_empty() })
    }

    /// Returns whether the cache with this key may take over a directory.
    pub fn allow(&self, state: &EntryState, key: &str) -> bool {
        let has_same_origin = state.key == key || state.runs.contains(&self.own);
        let is_held = self.has_connected || state.runs.iter().any(|run| self.others.contains(run));
        has_same_origin || !is_held
    }

    /// Returns the other runs that have used a directory, and are still running.
    pub fn running(&self, state: &EntryState) -> Vec<String> {
        state.runs.iter().filter(|run| self.others.contains(*run)).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use tenon_task::directories::remove_tree;
    use tenon_task::owner::{Owner, own_directory};
    use tenon_task::run_connections::note_shared_network;

    use super::*;

    #[test]
    fn a_directory_stays_with_its_cache_while_a_task_can_hold_it_open() {
        let data = tempfile::tempdir().unwrap();
        let (attempts, runs) = (data.path().join("pods"), data.path().join("runs"));
        for run in ["BRANCH", "MAIN", "OTHER"] {
            own_directory(&runs.join(run), &Owner::Process).unwrap();
            let attempt = attempts.join(format!("{}-test-0-0", run.to_lowercase()));
            own_directory(&attempt, &Owner::Process).unwrap();
        }
        let state =
            EntryState { key: "branch".into(), runs: vec!["branch".into()], ..Default::default() };
        let seen_by = |run| Holders::read(&attempts, &runs, run).unwrap();
        assert!(!seen_by("MAIN").allow(&state, "main"));
        assert!(seen_by("BRANCH").allow(&state, "another task"));
        assert!(seen_by("OTHER").allow(&state, "branch"));
        assert_eq!(seen_by("OTHER").running(&state), ["branch"]);

        remove_tree(&attempts.join("branch-test-0-0")).unwrap();
        assert!(seen_by("MAIN").allow(&state, "main"));
        assert!(seen_by("MAIN").running(&state).is_empty());
        note_shared_network(data.path(), "OTHER").unwrap();
        assert!(!seen_by("MAIN").allow(&state, "main"), "a socket can pass it on");
    }
}
