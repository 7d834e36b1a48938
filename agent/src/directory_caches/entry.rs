//! The layout of a cached directory, and the choice of one from a pool.
//!
//! | path | content |
//! |---|---|
//! | `state.json`, `index`, `started` | what this agent knows about the directory |
//! | `saved/` | the root of the snapshot |
//! | `saved/files/` | the files that steps mount |
//! | `saved/files/0/`, `saved/files/1/` | the mounted *parts*, if the path resolves to several directories |
//! | `saved/origin.json`, `saved/sources`, `saved/owners` | facts about the attempt that saved them |

use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use tenon_confined::ConfinedDir;
use tenon_entrypoint::cache_job::{FILES_DIR, Ids};
use tenon_proto::agent::v1::{AttemptId, DirectoryCacheRequest};
use tenon_task::cache_mounts::STARTED_FILE;
use tenon_task::directories::{entries, make_dir, remove_tree};
use tenon_task::owner::boot_id;
use tenon_task::pod::{Bind, Confinement};
use tenon_task::pool::{Pool, PoolEntry, last_use};
use tokio_util::sync::CancellationToken;

use super::blocking;
use super::key::AgentKey;

/// The start of the names of pools with cached directories.
pub const POOL_PREFIX: &str = "cache-";
const STATE_FILE: &str = "state.json";
const SAVED_DIR: &str = "saved";
const ORIGIN_FILE: &str = "origin.json";
const SOURCES_FILE: &str = "sources";
const MAX_JSON_BYTES: u64 = 1 << 20;
const MAX_SOURCES_BYTES: u64 = 256 << 20;
/// The maximum time for which an attempt waits for a save in progress of its own cache.
const SAVE_WAIT: Duration = Duration::from_secs(15);
const SAVE_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// If a pool has at least this many entries, an attempt overwrites the directory of another cache
/// instead of creating a new one.
const PREFERRED_ENTRIES: usize = 4;

/// A cached directory, in a pool or in the directory of an attempt.
#[derive(Clone, Debug)]
pub struct CacheDir(pub PathBuf);

/// What this agent knows about the content of a [`CacheDir`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct EntryState {
    pub pool: String,
    /// The key of the cache for which the last attempt used this directory.
    pub key: String,
    /// The snapshots that the last attempt has requested and received.
    pub bases: Vec<String>,
    /// The snapshot to which the files are equal. Empty if steps may have changed them.
    pub snapshot: String,
    /// The total size of the files of `snapshot`.
    pub bytes: u64,
    /// The [`CacheDir::fingerprint`] after `snapshot` was saved.
    pub fingerprint: u64,
    /// The TaskRun of the last attempt, if it has succeeded and its save has not failed.
    pub author: String,
    /// The runs whose tasks may still hold the files open (see [`super::holders`]).
    pub runs: Vec<String>,
    /// The boot ID of the machine. The files are not synced, so a reboot can damage them.
    pub boot: String,
}

/// The facts about the attempt that has saved a snapshot.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Origin {
    pub users: Vec<Ids>,
    /// The time at which the attempt's steps ended, by its agent's clock, in nanoseconds since the
    /// Unix epoch.
    pub saved_ns: i64,
    pub is_privileged: bool,
    /// Whether the snapshot stores the same owners that the steps saw, so that a restore as root
    /// needs no correction.
    #[serde(default)]
    pub has_owners: bool,
    /// If steps have moved old files over sources: the oldest modification time of these files. The
    /// next attempt makes all cached files older than this, so that tools rebuild them.
    #[serde(default)]
    pub replaced_ns: Option<i64>,
    #[serde(default)]
    pub key: AgentKey,
}

impl CacheDir {
    pub fn saved(&self) -> PathBuf {
        self.0.join(SAVED_DIR)
    }

    pub fn files(&self) -> PathBuf {
        self.saved().join(FILES_DIR)
    }

    pub fn index(&self) -> PathBuf {
        self.0.join("index")
    }

    /// Returns the mount of one of the directories to which the cache's path resolves.
    pub fn bind(&self, targets: &[String], index: usize) -> Bind {
        let mut bind = Bind::new(self.files(), &targets[index], false);
        if targets.len() > 1 {
            bind.source.push(index.to_string());
            bind.confinement = Some(Confinement { root: self.files(), is_directory: true });
        }
        bind
    }

    pub fn create_empty(&self, targets: &[String], has_fs_group: bool) -> io::Result<()> {
        let mode = if has_fs_group { 0o2777 } else { 0o777 };
        make_dir(&self.0, 0o700)?;
        make_dir(&self.saved(), 0o755)?;
        make_dir(&self.files(), mode)?;
        (0..targets.len()).try_for_each(|index| make_dir(&self.bind(targets, index).source, mode))
    }

    /// Returns a number that changes if something on this machine changes or deletes cached files.
    pub async fn fingerprint(&self) -> u64 {
        let files = self.files();
        blocking(move || Ok(ConfinedDir::open(&files)?.fingerprint())).await.unwrap_or_default()
    }

    /// Returns the state, or `None` if the directory must not be used.
    pub fn state(&self) -> Option<EntryState> {
        let bytes = ConfinedDir::open(&self.0).ok()?.read(STATE_FILE, MAX_JSON_BYTES).ok()?;
        serde_json::from_slice(&bytes).ok()
    }

    pub fn set_state(&self, state: &EntryState) -> io::Result<()> {
        let dir = ConfinedDir::open(&self.0)?;
        dir.write("state.draft", &serde_json::to_vec(state)?, 0o600)?;
        dir.rename("state.draft", STATE_FILE)
    }

    /// Makes sure that no attempt uses the directory again.
    pub fn unlist(&self) {
        if let Err(error) = remove_tree(&self.0.join(STATE_FILE)) {
            tracing::warn!(%error, "cannot remove the state of a cached directory");
        }
    }

    /// Records that later changes of the files come from steps.
    pub fn mark_started(&self) -> io::Result<()> {
        ConfinedDir::open(&self.0)?.write(STARTED_FILE, b"", 0o600)
    }

    /// Adds the facts about a successful attempt to the files that are saved.
    pub fn describe(&self, origin: &Origin, sources: &[u8]) -> io::Result<()> {
        let saved = ConfinedDir::open(&self.saved())?;
        saved.write(ORIGIN_FILE, &serde_json::to_vec(origin)?, 0o644)?;
        saved.write(SOURCES_FILE, sources, 0o644)
    }

    /// Reads what [`CacheDir::describe`] has written. Fails if the snapshot is not that of a cache.
    pub fn description(&self) -> io::Result<(Origin, Vec<u8>)> {
        let saved = ConfinedDir::open(&self.saved())?;
        // A link would let the snapshot choose the source of the mount.
        if !saved.metadata(FILES_DIR)?.is_dir() {
            return Err(io::ErrorKind::NotADirectory.into());
        }
        let origin = serde_json::from_slice(&saved.read(ORIGIN_FILE, MAX_JSON_BYTES)?)?;
        Ok((origin, saved.read(SOURCES_FILE, MAX_SOURCES_BYTES)?))
    }
}

pub fn pool_of(data_dir: &Path, name: &str) -> io::Result<Pool> {
    Pool::new(data_dir, &format!("{POOL_PREFIX}{name}"))
}

/// Returns the name that the TaskRun of an attempt has in `DirectoryCacheRequest.pending_saves`.
pub fn author(attempt: &AttemptId) -> String {
    format!("{}/{}", attempt.run_id, attempt.task_run)
}

/// Moves the directories of an attempt that are not saved back into their pools, where they only
/// serve as the starting point of a restore. `caches_dir` must contain no other directories whose
/// content steps have chosen.
pub fn return_unsaved(data_dir: &Path, caches_dir: &Path) {
    for found in entries(caches_dir).unwrap_or_default() {
        let Some(state) = CacheDir(found.path()).state() else { continue };
        if state.bases.iter().any(|base| !base.is_empty())
            && let Err(error) =
                pool_of(data_dir, &state.pool).and_then(|it| it.insert(&found.path()))
        {
            tracing::warn!(%error, "cannot keep a cached directory");
        }
    }
}

/// How suitable an entry is for a request, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fit {
    /// The entry has a newer snapshot of the requested cache than the coordinators knew.
    Successor,
    Exact,
    /// The entry is being saved, and becomes a [`Fit::Successor`] if the save succeeds.
    Saving,
    SameCache,
    SameBase,
    Unrelated,
}

/// A request for a directory of a pool.
pub struct Choice<'a> {
    pub request: &'a DirectoryCacheRequest,
}

impl Choice<'_> {
    /// Locks the best free entry that `may_take` accepts. Also returns its state if the entry needs
    /// no restore.
    pub async fn lock(
        &self,
        pool: &Pool,
        stop: &CancellationToken,
        may_take: impl Fn(&EntryState) -> bool,
    ) -> Option<(PoolEntry, Option<EntryState>)> {
        let start = Instant::now();
        'search: loop {
            let paths = pool.entries();
            let worst =
                if paths.len() < PREFERRED_ENTRIES { Fit::SameBase } else { Fit::Unrelated };
            let rank = |path: PathBuf| Some((self.examine(&path)?.0, last_use(&path), path));
            let mut ranked: Vec<_> = paths.into_iter().filter_map(rank).collect();
            // The most recent entry is the most similar one, unless it belongs to another cache.
            ranked.sort_by(|a, b| match a.0 {
                Fit::Unrelated => a.cmp(b),
                _ => (a.0, b.1).cmp(&(b.0, a.1)),
            });
            for (fit, _, path) in ranked.into_iter().filter(|(fit, ..)| *fit <= worst) {
                let Some(entry) = PoolEntry::try_lock(&path) else {
                    let is_ours = matches!(fit, Fit::Saving | Fit::Successor);
                    if is_ours && start.elapsed() < SAVE_WAIT && !stop.is_cancelled() {
                        tokio::time::sleep(SAVE_POLL_INTERVAL).await;
                        continue 'search;
                    }
                    continue;
                };
                // The state may have changed before the entry was locked.
                match self.examine(&path).filter(|(_, state)| may_take(state)) {
                    Some((Fit::Successor | Fit::Exact, state)) => {
                        return Some((entry, Some(state)));
                    }
                    Some(_) if !self.request.snapshot.is_empty() => return Some((entry, None)),
                    _ => {}
                }
            }
            return None;
        }
    }

    fn examine(&self, path: &Path) -> Option<(Fit, EntryState)> {
        let state = CacheDir(path.to_owned()).state()?;
        Some((self.fit(&state, state.boot == boot_id()), state))
    }

    fn fit(&self, state: &EntryState, is_intact: bool) -> Fit {
        let is_same_cache = state.key == self.request.key;
        let is_same_base = state.bases.contains(&self.request.snapshot);
        let has_succeeded = self.request.pending_saves.contains(&state.author);
        let is_on = self.request.max_bytes > 0;
        let continues = is_on && is_intact && is_same_cache && is_same_base && has_succeeded;
        let is_saved = is_intact && !state.snapshot.is_empty();
        if is_saved && state.snapshot == self.request.snapshot {
            Fit::Exact
        } else if continues && is_saved {
            Fit::Successor
        } else if continues && !is_saved {
            Fit::Saving
        } else if is_same_cache {
            Fit::SameCache
        } else if is_same_base {
            Fit::SameBase
        } else {
            Fit::Unrelated
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn newer_cached_files_are_only_used_if_the_coordinators_expect_their_save() {
        let request = DirectoryCacheRequest {
            key: "a".into(),
            snapshot: "1".into(),
            max_bytes: 1,
            pending_saves: vec!["run/build".into()],
            ..Default::default()
        };
        let choice = Choice { request: &request };
        let saved = EntryState {
            key: "a".into(),
            bases: vec!["1".into()],
            snapshot: "2".into(),
            author: "run/build".into(),
            ..EntryState::default()
        };
        for (state, expected) in [
            (saved.clone(), Fit::Successor),
            (EntryState { snapshot: "1".into(), ..saved.clone() }, Fit::Exact),
            (EntryState { snapshot: String::new(), ..saved.clone() }, Fit::Saving),
            (EntryState { author: "run/test".into(), ..saved.clone() }, Fit::SameCache),
            (EntryState { author: String::new(), ..saved.clone() }, Fit::SameCache),
            (EntryState { key: "fork".into(), ..saved }, Fit::SameBase),
        ] {
            assert_eq!(choice.fit(&state, true), expected, "{state:?}");
            assert!(choice.fit(&state, false) >= Fit::SameCache, "after a reboot: {state:?}");
        }
    }
}
