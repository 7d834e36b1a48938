//! Restores the cached directories of an attempt from their snapshots, before its first step.

use std::io;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use tenon_blobs::{Options, SnapshotId, SnapshotIndex};
use tenon_entrypoint::cache_job::{Adaptation, CacheAction, TimeShift};
use tenon_task::cache_mounts::caches_dir;
use tenon_task::cache_support::IdMapping;
use tenon_task::cancel::Cancel;
use tenon_task::directories::{remove_tree, user};
use tenon_task::failure::Failure;
use tenon_task::owner::boot_id;
use tenon_task::pod::{PodPlan, runs_dir};
use tenon_task::running_attempt::Attempt;
use tenon_task::transfers::{Patience, Purpose, millis};

use super::disk_space::download_within_reserve;
use super::entry::{self, CacheDir, Choice, EntryState, Origin};
use super::file_times::{self, Baseline};
use super::holders::Holders;
use super::job::run_job;
use super::store::Store;
use super::{AttemptCaches, Cache, State, blocking, remove, sources};

/// The longest tick of the clock from which the kernel takes the times of files.
const CLOCK_TICK: Duration = Duration::from_millis(10);
/// The source that is shown if an attempt gets a newer snapshot than it has requested.
const SUCCESSOR_SOURCE: &str = "the previous task on this agent";

/// A directory that has the files of a snapshot.
struct Restored {
    origin: Origin,
    sources: Vec<u8>,
    /// Whether the files still have the owners that the steps of `origin` have left.
    has_owners: bool,
}

impl AttemptCaches {
    pub(super) async fn fill_all(
        &self,
        attempt: &Attempt<'_>,
        plan: &PodPlan,
        image_ids: &[String],
    ) -> Result<(), Failure> {
        let state = &mut *self.state.lock().await;
        if state.caches.iter().all(|cache| cache.dir.is_none()) {
            return Ok(());
        }
        for cache in state.caches.iter_mut().filter(|cache| cache.request.is_build_cache) {
            cache.key.set_images(plan, image_ids);
        }
        attempt.sink.progress("restoring cached directories", 0, 0);
        let (ids, has_fs_group) = (state.ids, state.has_fs_group);
        let fills = state.caches.iter_mut().map(|it| self.fill(attempt, it, ids, has_fs_group));
        let restored = join_all(fills).await.into_iter().collect::<Result<Vec<_>, _>>()?;
        let start = Instant::now();
        state.workspaces = sources::Workspace::all(attempt, plan, &state.workspace_paths);
        if let Err(problem) = self.adapt(attempt, state, &restored).await {
            for (cache, _) in state.caches.iter_mut().zip(&restored).filter(|it| it.1.is_some()) {
                self.reset(attempt, cache, has_fs_group, &problem).await?;
            }
        }
        for cache in &mut state.caches {
            let Some(dir) = &cache.dir else { continue };
            cache.report.duration_ms += millis(start);
            if let Err(error) = dir.mark_started().and_then(|()| dir.set_state(&in_use(cache))) {
                self.reset(attempt, cache, has_fs_group, &error.to_string()).await?;
            }
        }
        state.ready_ns = file_times::now_ns();
        // The files that steps write must get later times than those that were set here.
        tokio::time::sleep(CLOCK_TICK).await;
        attempt.sink.progress("", 0, 0);
        Ok(())
    }

    /// Fills one directory. Returns `None` if it stays empty.
    async fn fill(
        &self,
        attempt: &Attempt<'_>,
        cache: &mut Cache,
        ids: IdMapping,
        has_fs_group: bool,
    ) -> Result<Option<Restored>, Failure> {
        let Some(dir) = cache.dir.clone() else { return Ok(None) };
        let start = Instant::now();
        let restored = match self.try_fill(attempt, cache, &dir, ids).await {
            _ if attempt.cancel.stop.is_cancelled() => return Err(Failure::Stopped),
            Ok(restored) => restored,
            Err(problem) => {
                self.reset(attempt, cache, has_fs_group, &problem).await?;
                None
            }
        };
        cache.report.duration_ms = millis(start);
        Ok(restored)
    }

    async fn try_fill(
        &self,
        attempt: &Attempt<'_>,
        cache: &mut Cache,
        dir: &CacheDir,
        ids: IdMapping,
    ) -> Result<Option<Restored>, String> {
        let describe = |error: io::Error| error.to_string();
        let pool =
            entry::pool_of(&attempt.options.data_dir, &cache.request.pool).map_err(describe)?;
        let choice = Choice { request: &cache.request };
        let (mut ready, mut is_reused) = (None, false);
        let key = &cache.request.key;
        let may_take =
            |state: &EntryState| Holders::find(attempt).is_ok_and(|it| it.allow(state, key));
        cache.runs = vec![attempt.id.run_id.to_lowercase()];
        if let Some((entry, state)) = choice.lock(&pool, &attempt.cancel.stop, may_take).await {
            let taken = CacheDir(entry.path().to_owned());
            let previous = taken.state().unwrap_or_default();
            cache.runs.extend(Holders::find(attempt).map_err(describe)?.running(&previous));
            // Through a memory map, a task of another cache can have changed a file but not its times.
            if previous.boot != boot_id() || state.is_none() && previous.key != *key {
                remove_tree(&taken.index()).map_err(describe)?;
            }
            taken.unlist();
            remove_tree(&dir.0).and_then(|()| entry.move_to(&dir.0)).map_err(describe)?;
            (ready, is_reused) = (state, true);
        }
        if let Some(state) = &ready
            && state.fingerprint != dir.fingerprint().await
        {
            if cache.request.snapshot.is_empty() {
                return Err("its files on the agent are damaged".to_owned());
            }
            remove_tree(&dir.index()).map_err(describe)?;
            ready = None;
        }
        let has_owners = ready.is_some();
        cache.report.source.clone_from(&cache.request.source);
        match ready {
            Some(state) => {
                if state.snapshot != cache.request.snapshot {
                    SUCCESSOR_SOURCE.clone_into(&mut cache.report.source);
                }
                (cache.report.snapshot, cache.report.bytes) = (state.snapshot, state.bytes);
            }
            None if cache.request.snapshot.is_empty() => return Ok(None),
            None => {
                if is_reused && ids.has_owners && user() != 0 {
                    let take = vec![(dir.saved(), CacheAction::Take)];
                    run_job(&*self.backend, ids, &dir.0, take).await?;
                }
                download(attempt, cache, dir).await?;
            }
        }
        let description = dir.description();
        let (origin, mut sources) =
            description.map_err(|error| format!("it is damaged: {error}"))?;
        cache.key.check(&origin.key)?;
        if cache.request.is_from_other_task && cache.report.snapshot == cache.request.snapshot {
            // That task may have built other things from the same files, so all count as changed.
            sources.clear();
        }
        if origin.is_privileged != ids.is_privileged || origin.is_privileged && user() != 0 {
            return Err("it was saved by steps or an agent with other privileges".to_owned());
        }
        let has_owners = has_owners || origin.has_owners && ids.is_direct();
        Ok(Some(Restored { origin, sources, has_owners }))
    }

    /// Gives the files of the caches to the users of the steps, and sets the times of all files.
    async fn adapt(
        &self,
        attempt: &Attempt<'_>,
        state: &mut State,
        restored: &[Option<Restored>],
    ) -> Result<(), String> {
        let shift = |origin: &Origin| TimeShift {
            saved: origin.saved_ns,
            limit: origin.replaced_ns.unwrap_or(i64::MAX),
        };
        let saved = restored.iter().flatten().map(|it| (it.sources.clone(), shift(&it.origin)));
        let saved: Vec<_> = saved.collect();
        let (dir, mut workspaces) = (attempt.dir.clone(), std::mem::take(&mut state.workspaces));
        let run_dir = runs_dir(&attempt.options.data_dir).join(&attempt.id.run_id);
        let adjusted = blocking(move || {
            let baseline = |(bytes, shift): (Vec<u8>, TimeShift)| Baseline {
                records: sources::decode(&bytes),
                shift,
            };
            let mut baselines: Vec<_> = saved.into_iter().map(baseline).collect();
            let adjustment = file_times::adjust(&dir, &run_dir, &mut workspaces, &mut baselines)?;
            let shifts: Vec<_> = baselines.iter().map(|baseline| baseline.shift).collect();
            Ok((adjustment, workspaces, shifts))
        });
        let describe = |error| format!("cannot compare the source files: {error}");
        let (mut adjustment, workspaces, shifts) = adjusted.await.map_err(describe)?;
        state.built_ns = shifts.iter().map(|shift| shift.apply(shift.saved)).max();
        let default_owner = state.users.first().copied().unwrap_or_default();
        let (mut actions, mut shifts) = (Vec::new(), shifts.into_iter());
        for (cache, restored) in state.caches.iter().zip(restored) {
            let Some(dir) = &cache.dir else { continue };
            let mut adaptation = Adaptation { default_owner, ..Adaptation::default() };
            if let Some(Restored { origin, has_owners, .. }) = restored {
                adaptation.times = shifts.next().unwrap_or_default();
                let successors =
                    state.users.iter().copied().chain(std::iter::repeat(default_owner));
                let pairs = origin.users.iter().copied().zip(successors);
                adaptation.users = pairs.filter(|(from, to)| from != to).collect();
                if *has_owners && adaptation.users.is_empty() && !adaptation.times.is_needed() {
                    continue;
                }
            }
            actions.push((dir.saved(), CacheAction::Apply(adaptation)));
        }
        actions.append(&mut adjustment.actions);
        run_job(&*self.backend, state.ids, &caches_dir(&attempt.dir), actions).await?;
        state.workspaces = workspaces;
        Ok(())
    }

    /// Replaces a directory by an empty one, and tells the user why.
    async fn reset(
        &self,
        attempt: &Attempt<'_>,
        cache: &mut Cache,
        has_fs_group: bool,
        problem: &str,
    ) -> io::Result<()> {
        let Some(dir) = &cache.dir else { return Ok(()) };
        remove(&*self.backend, &dir.0).await?;
        dir.create_empty(&cache.targets, has_fs_group)?;
        let report = &mut cache.report;
        (report.snapshot, report.source, report.bytes) = (String::new(), String::new(), 0);
        problem.clone_into(&mut report.problem);
        let note = format!("warning: the cache of {} starts empty: {problem}", report.path);
        attempt.sink.note(&note).await;
        Ok(())
    }
}

/// Restores the requested snapshot, and only downloads the files that the directory lacks.
async fn download(attempt: &Attempt<'_>, cache: &mut Cache, dir: &CacheDir) -> Result<(), String> {
    let id: SnapshotId =
        cache.request.snapshot.parse().map_err(|_| "its snapshot has an invalid ID".to_owned())?;
    let local_directory = cache.request.local_directory.clone();
    let (target, stop) = (dir.clone(), attempt.cancel.stop.child_token());
    let cancel = Cancel { stop: stop.clone(), ..attempt.cancel.clone() };
    let patience = Patience::new(Purpose::RestoreCache, &cancel);
    let store = Store { cluster: attempt.sink.chunk_store(&patience), local_directory };
    let restored = store.transfer(&patience, move |store, options| {
        let options = Options { sync: false, ..options.clone() };
        let index = SnapshotIndex::load(&target.index());
        let restored = tenon_blobs::restore(id, &target.saved(), store, index.as_ref(), &options)?;
        restored.index.store(&target.index())?;
        Ok((restored.bytes, restored.fetched_bytes))
    });
    (cache.report.bytes, cache.report.new_bytes) =
        download_within_reserve(&dir.0, &stop, restored).await?;
    cache.report.snapshot = id.to_string();
    Ok(())
}

/// Returns the state of a directory whose files steps may change.
pub(super) fn in_use(cache: &Cache) -> EntryState {
    let Cache { request, report, runs, .. } = cache;
    EntryState {
        pool: request.pool.clone(),
        key: request.key.clone(),
        bases: vec![request.snapshot.clone(), report.snapshot.clone()],
        runs: runs.clone(),
        boot: boot_id(),
        ..EntryState::default()
    }
}
