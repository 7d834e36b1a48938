//! Recognises the mounts of cached directories, for the code that reads their files or opens a shell.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use tenon_confined::ConfinedDir;

use crate::pod::{Bind, ContainerPlan, PodDir, PodPlan};

/// The name of the directory of an attempt that contains its caches.
pub const CACHES_DIR: &str = "caches";
/// The name of a marker file in each cache. [`start_time`] reads this file's timestamp.
pub const STARTED_FILE: &str = "started";
const SHELL_MOUNTS_FILE: &str = "mounts.json";

pub fn caches_dir(dir: &PodDir) -> PathBuf {
    dir.root().join(CACHES_DIR)
}

/// Returns whether a mount is that of a cached directory.
pub fn is_cache(bind: &Bind, caches_dir: &Path) -> bool {
    bind.source.starts_with(caches_dir)
}

/// Returns the time at which a cached directory was ready, as seconds and nanoseconds. Files whose
/// status has not changed since then come from earlier attempts. Returns `None` for other mounts.
pub fn start_time(bind: &Bind, attempt_dir: &Path) -> Option<(i64, i64)> {
    let (files, _) = bind.split_source();
    let saved = files.parent().filter(|_| is_cache(bind, &attempt_dir.join(CACHES_DIR)))?;
    let started = ConfinedDir::open(saved.parent()?).ok()?.metadata(STARTED_FILE).ok()?;
    Some((started.ctime(), started.ctime_nsec()))
}

/// Stores the mounts of the caches for [`add_to_shell`].
pub fn store_for_shells(dir: &PodDir, plan: &PodPlan) -> io::Result<()> {
    let caches = caches_dir(dir);
    let mut mounts: BTreeMap<&str, Vec<&Bind>> = BTreeMap::new();
    for step in &plan.steps {
        mounts.insert(&step.name, step.binds.iter().filter(|it| is_cache(it, &caches)).collect());
    }
    ConfinedDir::open(&caches)?.write(SHELL_MOUNTS_FILE, &serde_json::to_vec(&mounts)?, 0o600)
}

/// Returns whether shells can mount the caches of an attempt. A shell can outlive the attempt.
pub fn is_open_to_shells(dir: &PodDir) -> bool {
    ConfinedDir::open(&caches_dir(dir)).and_then(|it| it.metadata(SHELL_MOUNTS_FILE)).is_ok()
}

/// Gives a shell the cached directories of a step that a breakpoint holds. `dir` is the directory
/// of the step's attempt.
pub fn add_to_shell(dir: &PodDir, step: &mut ContainerPlan) {
    let stored =
        ConfinedDir::open(&caches_dir(dir)).and_then(|it| it.read(SHELL_MOUNTS_FILE, 1 << 20));
    let mounts = stored.ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
    let mut mounts: BTreeMap<String, Vec<Bind>> = mounts.unwrap_or_default();
    step.binds.extend(mounts.remove(&step.name).unwrap_or_default());
    step.binds.sort_by(|a, b| a.target.cmp(&b.target));
}
