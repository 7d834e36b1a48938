//! Finds the runs whose steps may still have access to a pooled directory.
//!
//! A step can send an open directory through a socket in a workspace to another task, which can use
//! it after the step's own attempt has ended. A directory therefore only passes to another cache if
//! no such task is running. Otherwise, one branch could read and change the cache of another.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use tenon_confined::ConfinedDir;

use super::entry::EntryState;
use crate::directories::{entries, make_dir};
use crate::entrypoint_binary;
use crate::owner::directories_of;
use crate::pod::{PodPlan, runs_dir};
use crate::pool::last_use;
use crate::running_attempt::Attempt;

/// The name of a marker in a run's directory. It exists if the run's steps can communicate with
/// those of other runs, for example through a shared claim.
const CONNECTED_MARKER: &str = "connected";

/// Records which runs an attempt connects through shared claims, the machine's directories or its
/// network.
pub fn note_connections(attempt: &Attempt<'_>, plan: &PodPlan) -> io::Result<()> {
    let data_dir = &attempt.options.data_dir;
    let (runs, program_dir) = (runs_dir(data_dir), entrypoint_binary::directory(data_dir));
    let own = runs.join(&attempt.id.run_id);
    let private: [&Path; 4] = [&own, attempt.dir.root(), attempt.dir.private(), &program_dir];
    let sources = plan.containers().flat_map(|it| &it.binds).map(|bind| &bind.source);
    let shared: Vec<_> =
        sources.filter(|it| !private.iter().any(|dir| it.starts_with(dir))).collect();
    if shared.is_empty() && !plan.host_network {
        return Ok(());
    }
    let owners = shared.iter().filter_map(|it| it.strip_prefix(&runs).ok()?.iter().next());
    let mut connected: BTreeSet<PathBuf> = owners.map(|owner| runs.join(owner)).collect();
    connected.insert(own);
    connected.iter().try_for_each(|run| make_dir(&run.join(CONNECTED_MARKER), 0o700))
}

/// Records that a task or shell of a run uses the network of the machine, because it cannot have its
/// own. It can then pass open files to other runs through abstract sockets.
pub fn note_shared_network(data_dir: &Path, run_id: &str) -> io::Result<()> {
    match ConfinedDir::open(&runs_dir(data_dir).join(run_id)) {
        // A run without a directory already counts as connected.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        run => run?.find_or_create(CONNECTED_MARKER).map(drop),
    }
}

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
    use super::*;
    use crate::directories::remove_tree;
    use crate::owner::{Owner, own_directory};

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
