//! Finds the commits whose statuses depend on the runs that have changed.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use tenon_checks::Rerun;
use tenon_engine::RunId;
use tenon_fault::Result;
use tenon_proto::control::v1::Run;
use tenon_service::{ReadState as _, blocking};

use super::{LeaderCache, RepositoryWorker};
use crate::GitService;

/// The number of recent runs that a new leader scans, to find reruns whose commit status the
/// previous leader did not update.
const LATEST_RUNS: usize = 2_000;
/// The maximum number of entries in [`KnownRuns`].
const MAX_KNOWN_RUNS: usize = 10_000;

/// The repository and the commit of each run that has changed recently. A run changes many times,
/// but has to be read only once.
pub type KnownRuns = BTreeMap<RunId, (String, String)>;

impl GitService {
    /// Returns the IDs of the most recent reruns. Blocks the thread.
    pub(super) fn list_recent_reruns(&self) -> Result<BTreeSet<RunId>> {
        let (mut found, mut visited) = (BTreeSet::new(), 0);
        self.state()?.visit_runs(&|_| true, None, &mut |run| {
            found.extend(run.rerun_of.and(run.id.parse::<RunId>().ok()));
            visited += 1;
            if visited >= LATEST_RUNS { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        Ok(found)
    }
}

impl RepositoryWorker {
    /// Adds the commits of runs to the queues of their repositories.
    pub(super) async fn queue_commits_of(
        &self,
        cache: &mut LeaderCache,
        runs: BTreeSet<RunId>,
    ) -> Result<()> {
        if runs.is_empty() || cache.repositories.is_empty() {
            return Ok(());
        }
        let mut unknown = runs.clone();
        unknown.retain(|run| !cache.known_runs.contains_key(run));
        let handle = self.handle.clone();
        let read = move || {
            let mut found = Vec::new();
            for id in unknown {
                // Other fields, such as the labels, can be large.
                if let Some(Run { repository, namespace, commit, rerun_of, .. }) =
                    handle.state()?.get_run(id)?
                {
                    found.push((id, repository, namespace, commit, rerun_of));
                }
            }
            Ok(found)
        };
        for (id, name, namespace, commit, rerun_of) in blocking(read).await? {
            // A rerun with other files has no repository, and a repository can move to another
            // namespace.
            if let Some(of) = rerun_of
                && cache.repositories.get(&name).is_some_and(|known| known.namespace == namespace)
            {
                let rerun = Rerun { id: id.to_string(), of };
                self.with_queue(&name, |queue| queue.add_rerun(commit.clone(), rerun));
            }
            cache.known_runs.insert(id, (name, commit));
        }
        for (name, commit) in runs.iter().filter_map(|run| cache.known_runs.get(run)) {
            if cache.repositories.contains_key(name) {
                self.with_queue(name, |queue| queue.push(commit));
            }
        }
        while cache.known_runs.len() > MAX_KNOWN_RUNS {
            cache.known_runs.pop_first();
        }
        Ok(())
    }
}
