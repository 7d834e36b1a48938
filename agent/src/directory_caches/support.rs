//! What cached directories need from a backend and from a chunk store, and their eviction.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tenon_blobs::{ChunkStore, Error, LocalStore, Options};
use tenon_confined::ConfinedDir;
use tenon_entrypoint::cache_job::{CacheAction, CacheJob};
use tokio_util::sync::CancellationToken;

use super::entry::{CacheDir, POOL_PREFIX};
use super::mounts::resolve;
use super::{blocking, remove};
use crate::backend::Backend;
use crate::directories::{entries, user};
use crate::failure::Failure;
use crate::housekeeping::pools::lock_evicted;
use crate::lease::LeaseView;
use crate::pod::paths::{clean, is_below};
use crate::pod::users::User;
use crate::pod::{ContainerPlan, PodPlan};
use crate::pool::{POOLS_DIR, PoolEntry, last_use};
use crate::running_attempt::Attempt;

/// The name of the file with the instructions for the entrypoint's command `cache`.
const JOB_FILE: &str = "job";
/// The name of the file whose time tells when local runs have last evicted directories.
const EVICTED_FILE: &str = "pools-evicted";
const LOCAL_EVICTION_INTERVAL: Duration = Duration::from_secs(3600);
/// The disk space in bytes that the caches of a local run leave free.
const MIN_FREE_BYTES: u64 = 1_000_000_000;
/// The maximum time to wait while another process uses the local chunk store.
const STORE_TIMEOUT: Duration = Duration::from_secs(60);
/// The maximum number of retries of a transfer after temporary errors.
const MAX_RETRIES: u32 = 5;

/// A backend that can mount cached directories.
pub trait CacheSupport: Send + Sync {
    /// Returns the user of each step. `paths` are the requested paths. Pulls missing images.
    fn step_users<'a>(
        &'a self,
        attempt: &'a Attempt<'a>,
        plan: &'a PodPlan,
        paths: &'a [String],
    ) -> BoxFuture<'a, Result<Vec<StepUser>, Failure>>;
    fn id_mapping(&self, plan: &PodPlan) -> IdMapping;
    /// Runs the entrypoint's command `cache` as the root user of containers. Returns whether it has
    /// succeeded.
    fn run_cache_job<'a>(&'a self, job: &'a Path) -> BoxFuture<'a, Result<bool, String>>;
    /// Removes a directory with files of other users.
    fn remove_tree<'a>(&'a self, path: &'a Path) -> BoxFuture<'a, io::Result<()>>;
}

/// The user that a step runs as.
#[derive(Clone, Debug)]
pub struct StepUser {
    pub uid: u32,
    pub gid: u32,
    /// The value of `HOME`, unless the Task sets this variable.
    pub home: String,
    /// The results of [`StepUser::parents`] that do not exist in the image.
    pub missing: Vec<String>,
}

impl StepUser {
    /// `user` is `None` for root, and `image_home` is the variable `HOME` of the image.
    pub(crate) fn new(user: Option<User>, image_home: Option<&str>) -> StepUser {
        let (uid, gid, home) =
            user.map_or((0, 0, "/root".to_owned()), |it| (it.uid, it.gid, it.home));
        StepUser {
            uid,
            gid,
            missing: Vec::new(),
            home: image_home.filter(|it| !it.is_empty()).map_or(home, str::to_owned),
        }
    }

    /// Returns the parents of cached directories to which this user could not write if the backend
    /// had to create them.
    pub(crate) fn parents(&self, step: &ContainerPlan, paths: &[String]) -> BTreeSet<String> {
        let home = clean(step.env.get("HOME").unwrap_or(&self.home));
        let base = step.working_dir.as_deref().unwrap_or("/workspace");
        let mut parents = BTreeSet::new();
        for target in paths.iter().filter(|_| self.uid != 0).map(|it| resolve(it, &home, base)) {
            if step.binds.iter().all(|bind| !is_below(&target, &bind.target)) {
                let ends = target.match_indices('/').skip(1);
                parents.extend(ends.map(|(end, _)| target[..end].to_owned()));
            }
        }
        parents
    }
}

/// How the files that the steps of an attempt create appear on this machine.
#[derive(Clone, Copy, Debug, Default)]
pub struct IdMapping {
    /// Whether the files can belong to others than the agent's user.
    pub has_owners: bool,
    /// Whether the steps see the IDs that the files have for root on this machine.
    pub has_machine_ids: bool,
    /// The value of [`CacheJob::id_offset`].
    pub offset: u32,
    /// Whether the steps can set `trusted` extended attributes, which only root can read. Image
    /// builders then mark replaced directories with them.
    pub is_privileged: bool,
}

impl IdMapping {
    /// Returns whether the agent sees and sets the same owners as the steps.
    pub(super) fn is_direct(self) -> bool {
        self.has_owners && self.has_machine_ids && user() == 0
    }

    /// Returns whether a step administers the user namespace of the backend.
    pub(crate) fn has_administrator(plan: &PodPlan) -> bool {
        let mut rights = plan.steps.iter().map(|step| &step.rights);
        rights.any(|it| !it.has_own_users && (it.privileged || it.capabilities.has("SYS_ADMIN")))
    }
}

/// Executes actions on directories of the agent. `scratch` is a directory for the instructions.
pub(super) async fn run_job(
    backend: &dyn Backend,
    ids: IdMapping,
    scratch: &Path,
    mut actions: Vec<(PathBuf, CacheAction)>,
) -> Result<(), String> {
    let support = backend.cache_support().zip(backend.data_dir());
    let Some((support, data_dir)) = support.filter(|_| !actions.is_empty()) else { return Ok(()) };
    for (directory, _) in &mut actions {
        *directory = directory.strip_prefix(data_dir).map_err(|it| it.to_string())?.to_owned();
    }
    let job = CacheJob { has_owners: ids.has_owners, id_offset: ids.offset, actions };
    let written =
        ConfinedDir::open(scratch).and_then(|it| it.write(JOB_FILE, &job.encode(), 0o644));
    written.map_err(|error| error.to_string())?;
    match support.run_cache_job(&scratch.join(JOB_FILE)).await {
        Ok(true) => Ok(()),
        Ok(false) => Err("cannot read or change the owners and times of its files".to_owned()),
        Err(reason) => Err(format!("cannot start the helper that changes its owners: {reason}")),
    }
}

/// The source and destination of snapshots.
#[derive(Clone)]
pub(super) struct Store {
    pub cluster: Option<Arc<dyn ChunkStore>>,
    pub local_directory: String,
}

impl Store {
    /// Runs a save or a restore. Unlike for a workspace, it is soon given up after errors.
    pub async fn transfer<T: Send + 'static>(
        self,
        stop: &CancellationToken,
        lease: &LeaseView,
        work: impl Fn(&dyn ChunkStore, &Options) -> Result<T, Error> + Send + Sync + 'static,
    ) -> Result<T, String> {
        if self.cluster.is_none() && self.local_directory.is_empty() {
            return Err("this agent has no storage for caches".to_owned());
        }
        let retries = AtomicU32::new(0);
        let done = crate::workspaces::retry(stop, lease, move |options| {
            match self.open().and_then(|store| work(&*store, options)) {
                Err(error @ (Error::NoSpace { .. } | Error::Locked { .. })) => Ok(Err(error)),
                Err(error) if retries.fetch_add(1, Ordering::Relaxed) < MAX_RETRIES => Err(error),
                done => Ok(done),
            }
        });
        done.await.and_then(|done| done).map_err(|error| format!("{error} [{}]", error.code()))
    }

    fn open(&self) -> Result<Arc<dyn ChunkStore>, Error> {
        if let Some(store) = &self.cluster {
            return Ok(store.clone());
        }
        let directory = Path::new(&self.local_directory);
        let store: Arc<dyn ChunkStore> =
            LocalStore::open_shared(directory, MIN_FREE_BYTES, STORE_TIMEOUT)?;
        Ok(store)
    }
}

/// Removes the pooled directories that exceed the limits of the agent. Returns their number.
pub(crate) async fn evict(backend: &dyn Backend, floor: u64) -> usize {
    let Some(data_dir) = backend.data_dir().map(Path::to_owned) else { return 0 };
    let evicted = blocking(move || Ok(lock_evicted(&data_dir, floor))).await.unwrap_or_default();
    let mut count = 0;
    for entry in evicted {
        CacheDir(entry.path().to_owned()).unlist();
        match remove(backend, entry.path()).await {
            Ok(()) => count += 1,
            Err(error) => {
                tracing::warn!(path = %entry.path().display(), %error, "cannot evict a directory");
            }
        }
    }
    count
}

/// Evicts directories unless another process has done so recently. Local runs call this, because
/// they have no housekeeping.
pub(crate) async fn evict_if_due(backend: &dyn Backend) {
    let Some(data_dir) = backend.data_dir() else { return };
    let age = last_use(&data_dir.join(EVICTED_FILE)).and_then(|time| time.elapsed().ok());
    if age.is_none_or(|age| age > LOCAL_EVICTION_INTERVAL)
        && last_use(&data_dir.join(POOLS_DIR)).is_some()
        && ConfinedDir::open(data_dir).and_then(|it| it.write(EVICTED_FILE, b"", 0o600)).is_ok()
    {
        evict(backend, 0).await;
    }
}

/// Removes the cached directories in an agent's directory that no attempt is using. Returns their
/// number. A directory with files of other users may remain, but is never used again.
pub async fn clear(data_dir: &Path) -> usize {
    let pools = entries(&data_dir.join(POOLS_DIR)).unwrap_or_default();
    let mut count = 0;
    for pool in pools.iter().filter(|it| it.file_name().to_string_lossy().starts_with(POOL_PREFIX))
    {
        for found in entries(&pool.path()).unwrap_or_default() {
            let Some(entry) = PoolEntry::try_lock(&found.path()) else { continue };
            CacheDir(entry.path().to_owned()).unlist();
            match crate::local_claims::remove(data_dir, entry.path()).await {
                Ok(()) => count += 1,
                Err(error) => tracing::warn!(%error, "cannot remove a cached directory"),
            }
        }
    }
    count
}
