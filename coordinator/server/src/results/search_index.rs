//! The search index of all runs. It is created by the first request, or as soon as the cluster has a
//! repository, because the first web page then needs it.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::Duration;

use serde::de::IgnoredAny;
use tenon_engine::RunId;
use tenon_fault::Result;
use tenon_node::Handle;
use tenon_proto::control::v1::Run;
use tenon_query::{Index, IndexedRun, RunFacts};
use tenon_replica::replica::{ChangedSubject, Children};
use tenon_service::object_keys::REPOSITORY;
use tenon_service::{blocking, stored};
use tokio_util::sync::CancellationToken;

/// The interval between background updates of the search index. The coordinator keeps only a
/// limited change history, so a longer gap would force a full rebuild.
const UPDATE_INTERVAL: Duration = Duration::from_secs(5);
/// The total size of labels, in bytes, above which a batch of runs is added to the search index.
const MAX_BATCH_LABEL_BYTES: usize = 8 << 20;
/// The number of run IDs for a list that are read while the search index is locked once.
const BATCH_RUNS: usize = 256;

/// The search index of all runs, shared by all requests.
#[derive(Default)]
pub struct SearchIndex {
    /// A long search can block this lock, so async code must not take it.
    index: RwLock<Index>,
    /// The Raft log index up to which the search index is current. `None` until it is created.
    version: Mutex<Option<u64>>,
    /// A lock that prevents two updates at the same time.
    update_lock: Mutex<()>,
}

impl SearchIndex {
    /// Updates the search index at regular intervals, once it is needed. Returns when `shutdown` is
    /// cancelled.
    pub async fn follow(self: Arc<SearchIndex>, node: Handle, shutdown: CancellationToken) {
        loop {
            tokio::select! {
                () = shutdown.cancelled() => return,
                () = tokio::time::sleep(UPDATE_INTERVAL) => {}
            }
            if (self.is_created() || has_repositories(&node).await)
                && let Err(error) = self.catch_up(&node).await
            {
                tracing::warn!(%error, "cannot update the search index of runs");
            }
        }
    }

    /// Updates the search index, so that it includes all changes that the coordinator has applied
    /// before the call.
    pub async fn catch_up(self: &Arc<SearchIndex>, node: &Handle) -> Result<()> {
        if self.version() >= Some(node.changes().version()) {
            return Ok(());
        }
        let (index, node) = (self.clone(), node.clone());
        // If the request is cancelled, the update still continues, and the next request benefits
        // from it.
        blocking(move || index.update(&node)).await
    }

    /// Calls `read` with the search index. The caller must update it with [`SearchIndex::catch_up`]
    /// before. Blocks the thread.
    pub fn read<T>(&self, read: impl FnOnce(&Index) -> T) -> T {
        read(&self.index.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Like [`Handle::visit_runs`], but only reads the runs of one repository. The caller must update
    /// the index with [`SearchIndex::catch_up`] before. Blocks the thread.
    pub fn visit_repository(
        &self,
        node: &Handle,
        repository: &str,
        before: Option<RunId>,
        visit: &mut dyn FnMut(Run) -> ControlFlow<()>,
    ) -> Result<()> {
        let find = |index: &Index, before| index.runs_of_repository(repository, before, BATCH_RUNS);
        self.visit_batches(node, find, before, visit)
    }

    /// Like [`SearchIndex::visit_repository`], for the runs that `is_wanted` accepts.
    pub fn visit_wanted(
        &self,
        node: &Handle,
        is_wanted: &dyn Fn(IndexedRun<'_>) -> bool,
        before: Option<RunId>,
        visit: &mut dyn FnMut(Run) -> ControlFlow<()>,
    ) -> Result<()> {
        let find = |index: &Index, before| index.find_runs(is_wanted, before, BATCH_RUNS);
        self.visit_batches(node, find, before, visit)
    }

    fn visit_batches(
        &self,
        node: &Handle,
        find: impl Fn(&Index, Option<RunId>) -> Vec<RunId>,
        mut before: Option<RunId>,
        visit: &mut dyn FnMut(Run) -> ControlFlow<()>,
    ) -> Result<()> {
        loop {
            let batch = self.read(|index| find(index, before));
            let Some(oldest) = batch.last() else { return Ok(()) };
            before = Some(*oldest);
            for id in batch {
                if node.get_run(id)?.is_some_and(|run| visit(run).is_break()) {
                    return Ok(());
                }
            }
        }
    }

    /// Returns the name of the Tekton Results `Result` to which a run belongs.
    pub fn result_name(&self, run: RunId) -> Option<String> {
        self.read(|index| index.result_name(run))
    }

    /// Returns whether the search index exists.
    pub fn is_created(&self) -> bool {
        self.version().is_some()
    }

    fn version(&self) -> Option<u64> {
        *self.version.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn set_version(&self, version: u64) {
        *self.version.lock().unwrap_or_else(PoisonError::into_inner) = Some(version);
    }

    /// Like [`SearchIndex::catch_up`], but blocks the thread.
    pub fn update(&self, node: &Handle) -> Result<()> {
        let _turn = self.update_lock.lock().unwrap_or_else(PoisonError::into_inner);
        let changes = node.changes();
        // The version is read first. Changes during the update are then read again by the next one.
        let (before, version) = (self.version(), changes.version());
        if before >= Some(version) {
            return Ok(());
        }
        let Some(changed) = before.and_then(|before| changes.since(before)) else {
            let mut index = Index::default();
            node.visit_runs_with_children(&mut |run, children| {
                facts_with_children(&run, children).iter().for_each(|facts| index.load(facts));
            })?;
            index.sort();
            *self.index.write().unwrap_or_else(PoisonError::into_inner) = index;
            self.set_version(version);
            return Ok(());
        };
        let runs: BTreeSet<RunId> = changed
            .into_iter()
            .filter_map(|(_, changed)| match changed {
                ChangedSubject::Run(run) | ChangedSubject::Removed { run, .. } => Some(run),
                ChangedSubject::Object(_) => None,
            })
            .collect();
        let (mut batch, mut label_bytes) = (Vec::new(), 0);
        for run in runs {
            let read = node.get_run_with_children(run)?;
            let facts = read.and_then(|(run, children)| facts_with_children(&run, children));
            label_bytes += facts.as_ref().map_or(0, RunFacts::label_bytes);
            batch.push((run, facts));
            if label_bytes > MAX_BATCH_LABEL_BYTES {
                self.apply(std::mem::take(&mut batch));
                label_bytes = 0;
            }
        }
        self.apply(batch);
        self.set_version(version);
        Ok(())
    }

    /// Updates runs in the search index, and removes those whose facts are `None`.
    fn apply(&self, batch: Vec<(RunId, Option<RunFacts>)>) {
        let mut index = self.index.write().unwrap_or_else(PoisonError::into_inner);
        for (run, facts) in batch {
            match facts {
                Some(facts) => index.put(&facts),
                None => index.remove(run),
            }
        }
    }
}

async fn has_repositories(node: &Handle) -> bool {
    let repositories = stored::all::<IgnoredAny>(node.clone(), REPOSITORY, None).await;
    repositories.is_ok_and(|repositories| !repositories.is_empty())
}

fn facts_with_children(run: &Run, children: Option<Children>) -> Option<RunFacts> {
    let facts = RunFacts::of(run)?;
    Some(RunFacts { children: children.or(facts.children), ..facts })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_is_available_while_the_index_is_locked() {
        let search_index = Arc::new(SearchIndex::default());
        search_index.set_version(7);
        let _locked = search_index.index.write().unwrap();
        let (sender, receiver) = std::sync::mpsc::channel();
        let shared = search_index.clone();
        std::thread::spawn(move || sender.send(shared.version()));
        assert_eq!(receiver.recv_timeout(Duration::from_secs(60)), Ok(Some(7)));
    }
}
