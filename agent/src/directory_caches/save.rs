//! Saves the cached directories of a successful attempt, after its end has been reported.

use std::sync::Arc;

use tenon_blobs::SnapshotIndex;
use tenon_confined::{ConfinedDir, MAX_MEASURED_LEVELS};
use tenon_entrypoint::cache_job::{Adaptation, CacheAction, OWNERS_FILE};
use tenon_journal::output::format_size;
use tenon_proto::agent::v1::ended::Outcome;
use tenon_proto::agent::v1::{
    AttemptId, DirectoryCacheRequest, DirectoryCachesSaved, SavedDirectoryCache, report,
};
use tenon_task::backend::{Backend, Sink};
use tenon_task::cache_support::IdMapping;
use tenon_task::cancel::Cancel;
use tenon_task::clock::now_ms;
use tenon_task::directories::{remove_tree, user};
use tenon_task::pool::PoolEntry;
use tenon_task::transfers::{Patience, Purpose};
use tenon_tekton::mask::Masker;
use tokio_util::sync::CancellationToken;

use super::entry::{self, CacheDir, EntryState};
use super::job::run_job;
use super::restore::in_use;
use super::store::Store;
use super::{Cache, State, blocking, remove};
use crate::cluster_files::ClusterStore;

/// The work on cached directories that follows the end of an attempt.
pub(crate) struct Saves {
    pub attempt: AttemptId,
    backend: Arc<dyn Backend>,
    ids: IdMapping,
    secrets: Vec<Vec<u8>>,
    pending: Vec<PendingSave>,
    /// The caches that cannot be saved, or `None` if the coordinators expect no report.
    results: Option<Vec<SavedDirectoryCache>>,
}

struct PendingSave {
    request: DirectoryCacheRequest,
    entry: PoolEntry,
    state: EntryState,
}

impl Saves {
    /// Moves the directories that must be saved into their pools, where they stay locked. Returns
    /// `None` if the attempt has no caches.
    pub(super) fn collect(
        backend: &Arc<dyn Backend>,
        attempt: &AttemptId,
        outcome: &Outcome,
        state: State,
    ) -> Option<Saves> {
        let has_run = matches!(outcome, Outcome::Ran(_));
        let has_caches = !state.caches.is_empty();
        let (mut pending, mut results) = (Vec::new(), Vec::new());
        for cache in state.caches {
            let key = cache.request.key.clone();
            let is_wanted = has_run && state.has_succeeded && cache.request.max_bytes > 0;
            let problem = match is_wanted.then(|| PendingSave::new(&**backend, attempt, cache)) {
                Some(Ok(Some(save))) => {
                    pending.push(save);
                    continue;
                }
                Some(Err(problem)) => problem,
                Some(Ok(None)) | None => String::new(),
            };
            results.push(SavedDirectoryCache { key, problem, ..SavedDirectoryCache::default() });
        }
        let (attempt, results) = (attempt.clone(), has_run.then_some(results));
        let (backend, ids, secrets) = (backend.clone(), state.ids, state.secrets);
        has_caches.then_some(Saves { attempt, backend, ids, secrets, pending, results })
    }

    /// Uploads the attempt's cached directories, and sends the report `DirectoryCachesSaved`.
    /// `chunks` is the cluster's chunk store, or `None` in a local run.
    pub async fn run(
        mut self,
        chunks: Option<ClusterStore>,
        sink: &dyn Sink,
        stop: &CancellationToken,
    ) {
        let Some(mut caches) = self.results.take() else { return };
        let mut useless = Vec::new();
        let recorded = self.record_owners().await;
        let mut outcomes = Vec::new();
        let cancel = Cancel { unwanted: stop.clone(), ..Cancel::default() };
        let patience = Patience::new(Purpose::OptionalSave, &cancel);
        for save in &self.pending {
            let local_directory = save.request.local_directory.clone();
            let store =
                Store { cluster: chunks.as_ref().map(|create| create(&patience)), local_directory };
            outcomes.push(match &recorded {
                Ok(()) => save.upload(store, &patience).await,
                Err(problem) => Err(problem.clone()),
            });
        }
        let has_owners = self.restore_owners().await.is_ok();
        for (save, outcome) in self.pending.into_iter().zip(outcomes) {
            let PendingSave { request, entry, mut state } = save;
            let saved = outcome.unwrap_or_else(|problem| {
                let problem = Masker::new(self.secrets.iter().map(Vec::as_slice)).mask(&problem);
                tracing::warn!(path = %request.path, %problem, "cannot save a cached directory");
                SavedDirectoryCache { key: request.key.clone(), problem, ..Default::default() }
            });
            let dir = CacheDir(entry.path().to_owned());
            if saved.problem.is_empty() && has_owners {
                state.fingerprint = dir.fingerprint().await;
                state.snapshot.clone_from(&saved.snapshot);
                state.bytes = saved.bytes;
            } else {
                state.author.clear();
            }
            let is_useful = !saved.snapshot.is_empty() || !request.snapshot.is_empty();
            if !is_useful || dir.set_state(&state).is_err() {
                dir.unlist();
                useless.push(entry);
            }
            caches.push(saved);
        }
        let saved = report::What::DirectoryCachesSaved(DirectoryCachesSaved { caches });
        sink.report(now_ms(), saved, None).await;
        for entry in useless {
            // Otherwise the entry is evicted later.
            let _ = remove(&*self.backend, entry.path()).await;
        }
    }

    /// Lists the owners of the files, and makes the files readable for the agent.
    async fn record_owners(&self) -> Result<(), String> {
        if self.ids.is_privileged && user() != 0 {
            return Err("a step is privileged, and only an agent that runs as root can read all \
                attributes of its files; run Tenon as root, or use `--backend containers`"
                .to_owned());
        }
        if self.ids.has_owners {
            return self.run_for_all(&CacheAction::Record(user() != 0)).await;
        }
        let list = |save: &PendingSave| save.dir().saved().join(OWNERS_FILE);
        self.pending.iter().try_for_each(|it| remove_tree(&list(it))).map_err(|it| it.to_string())
    }

    /// Reverts the changes of [`Saves::record_owners`].
    async fn restore_owners(&self) -> Result<(), String> {
        if !self.ids.has_owners || user() == 0 {
            return Ok(());
        }
        self.run_for_all(&CacheAction::Apply(Adaptation::default())).await
    }

    async fn run_for_all(&self, action: &CacheAction) -> Result<(), String> {
        let Some(first) = self.pending.first() else { return Ok(()) };
        let actions = self.pending.iter().map(|save| (save.dir().saved(), action.clone()));
        run_job(&*self.backend, self.ids, first.entry.path(), actions.collect()).await
    }
}

impl PendingSave {
    /// Returns `None` if the steps have run without the cache.
    fn new(
        backend: &dyn Backend,
        attempt: &AttemptId,
        cache: Cache,
    ) -> Result<Option<PendingSave>, String> {
        if !cache.save_problem.is_empty() {
            return Err(cache.save_problem);
        }
        let Some((dir, data_dir)) = cache.dir.as_ref().zip(backend.data_dir()) else {
            return Ok(None);
        };
        let state = EntryState { author: entry::author(attempt), ..in_use(&cache) };
        let pool = dir.set_state(&state).and_then(|()| entry::pool_of(data_dir, &state.pool));
        let entry = pool.and_then(|pool| pool.insert(&dir.0)).map_err(|it| it.to_string())?;
        Ok(Some(PendingSave { request: cache.request, entry, state }))
    }

    fn dir(&self) -> CacheDir {
        CacheDir(self.entry.path().to_owned())
    }

    async fn upload(
        &self,
        store: Store,
        patience: &Patience,
    ) -> Result<SavedDirectoryCache, String> {
        let (files, dir) = (self.dir().files(), self.dir());
        let measured = blocking(move || Ok(ConfinedDir::open(&files)?.used_bytes())).await;
        let used = measured.map_err(|error| error.to_string())?;
        self.entry.set_size(used).map_err(|error| error.to_string())?;
        let too_large = |bytes| {
            format!("its files have {}, but {}", format_size(bytes), self.request.limit_message)
        };
        if used == u64::MAX {
            return Err(format!("it has more than {MAX_MEASURED_LEVELS} levels of directories"));
        }
        if used > self.request.max_bytes {
            return Err(too_large(used));
        }
        let saved = store.transfer(patience, move |store, options| {
            let index = SnapshotIndex::load(&dir.index());
            let saved = tenon_blobs::save(&dir.saved(), store, index.as_ref(), options)?;
            saved.index.store(&dir.index())?;
            Ok(saved)
        });
        let saved = saved.await?;
        if saved.bytes > self.request.max_bytes {
            return Err(too_large(saved.bytes));
        }
        if !saved.unreadable.is_empty() || saved.changed > 0 {
            return Err(
                "some of its files are unreadable, or have changed during the save".to_owned()
            );
        }
        Ok(SavedDirectoryCache {
            key: self.request.key.clone(),
            snapshot: saved.id.to_string(),
            bytes: saved.bytes,
            files: saved.files,
            ..SavedDirectoryCache::default()
        })
    }
}
