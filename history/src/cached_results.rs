//! Stores the results of cached tasks in `<state>/remembered.json`.
//!
//! Each process reads the file when it starts, and adds the results of its own runs when they end.
//! The file is replaced atomically. If it cannot be read, the cache is empty.

use std::fs::{self, File};
use std::path::PathBuf;

use tenon_engine::Time;
use tenon_engine::task_cache::{CachedResult, TaskLimits, merge};

use crate::store::write_atomically;
use crate::{Error, Result, Store};

impl Store {
    fn remembered_file(&self) -> PathBuf {
        self.root().with_file_name("remembered.json")
    }

    /// Returns the cached results of tasks.
    pub fn cached_results(&self) -> Vec<CachedResult> {
        let path = self.remembered_file();
        // A damaged file is replaced by the next run.
        fs::read(path).ok().and_then(|json| serde_json::from_slice(&json).ok()).unwrap_or_default()
    }

    /// Adds new task results to the cache, and refreshes the entries of reused results.
    pub fn remember(&self, new: Vec<CachedResult>, limits: TaskLimits, now: Time) -> Result<()> {
        self.change_remembered(|known| merge(known, new, limits, now))
    }

    /// Removes the cached task results for which `which` returns `true`, and returns their number.
    pub fn remove_cached_results(&self, which: impl Fn(&CachedResult) -> bool) -> Result<usize> {
        let known = self.cached_results();
        if !known.iter().any(&which) {
            return Ok(0);
        }
        let mut forgotten = 0;
        self.change_remembered(|mut known| {
            let before = known.len();
            known.retain(|it| !which(it));
            forgotten = before - known.len();
            known
        })?;
        Ok(forgotten)
    }

    fn change_remembered(
        &self,
        change: impl FnOnce(Vec<CachedResult>) -> Vec<CachedResult>,
    ) -> Result<()> {
        let path = self.remembered_file();
        let lock = path.with_extension("lock");
        let locked = File::create(&lock).and_then(|file| file.lock().map(|()| file));
        let _held = locked.map_err(Error::io("lock", &lock))?;
        let json = serde_json::to_vec(&change(self.cached_results()))
            .expect("results can always be written as JSON, because all of their keys are strings");
        write_atomically(&path, &json)
    }
}
