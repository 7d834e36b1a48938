//! The part of a persist point that needs the disk. Any thread can run it, while commands are being
//! applied.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tenon_engine::{RunCopy, RunId};
use tenon_journal::bugs;
use tenon_store::{Batch, Store};
use tenon_trust::Trust;

use super::Meta;
use super::index::RecentRun;
use super::overlay::{self, ChangedValues};
use super::record::keys;
use crate::error::{Error, Result};
use crate::event_log::EventLogSyncer;
use crate::pack::pack;

/// A checkpoint: the pending changes that bring the store up to a given log index. Clones share the
/// same changes.
#[derive(Clone)]
pub struct PersistPoint {
    index: u64,
    progress: Arc<Mutex<Progress>>,
}

struct Progress {
    /// The changes to write, or `None` once they have been written.
    unwritten: Option<Box<StateChanges>>,
    /// Whether writing the changes was successful.
    result: Result<()>,
}

/// The changes of the replicated state since it was last written to the store.
pub(super) struct StateChanges {
    pub store: Arc<dyn Store>,
    /// A handle for syncing the event log to disk. `None` in `tenon run`, which has no event log.
    pub events: Option<EventLogSyncer>,
    /// Runs that were removed from the history and must be deleted from the store.
    pub forgotten: Arc<BTreeMap<RunId, ()>>,
    pub runs: Vec<ChangedRun>,
    pub values: Arc<ChangedValues>,
    /// The tokens and certificates of the cluster, if they have changed.
    pub trust: Option<Arc<Trust>>,
    /// The serialized shared workspace volumes (claims), or `None` if they are unchanged.
    pub claims: Option<Vec<u8>>,
    pub meta: Meta,
}

/// A run that has changed since the state was last written to the store.
pub(super) struct ChangedRun {
    pub run: RunId,
    pub state: RecentRun,
    /// The state of the run in the engine, or `None` if the run has ended.
    pub engine: Option<RunCopy>,
}

impl PersistPoint {
    pub(super) fn new(changes: StateChanges) -> PersistPoint {
        let index = changes.meta.applied;
        // This result remains if the thread that writes the changes panics.
        let result = Err(Error::Stopped);
        let progress = Progress { unwritten: Some(Box::new(changes)), result };
        PersistPoint { index, progress: Arc::new(Mutex::new(progress)) }
    }

    /// Returns the index of the last log entry that this checkpoint covers.
    pub fn index(&self) -> u64 {
        self.index
    }

    /// Writes the changes to the store and reclaims unused disk space. Does nothing if another
    /// thread has already written the changes.
    ///
    /// This can be slow, so avoid calling it on the apply thread. Errors are reported by
    /// [`super::Replica::finish_persist`].
    pub fn write(&self) {
        drop(self.write_then(free_unused_space));
    }

    /// Writes the changes to the store. If another thread is already doing this, waits until it has
    /// finished.
    pub(super) fn complete(&self) -> Result<()> {
        std::mem::replace(&mut self.write_then(|_| ()).result, Ok(()))
    }

    /// Writes the changes to the store, unless another thread already has. After a successful
    /// write, calls `maintain` while still holding the write lock.
    fn write_then(&self, maintain: impl FnOnce(&dyn Store)) -> MutexGuard<'_, Progress> {
        let mut progress = self.progress.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(changes) = progress.unwritten.take() {
            let store = changes.store.clone();
            progress.result = changes.write();
            if progress.result.is_ok() {
                maintain(&*store);
            }
        }
        progress
    }
}

fn free_unused_space(store: &dyn Store) {
    match store.free_unused_space() {
        Ok(0) => {}
        Ok(bytes) => tracing::info!(bytes, "freed unused disk space of the stored state"),
        // The state is still complete, and the next attempt may succeed.
        Err(error) => tracing::warn!(%error, "cannot free unused disk space of the stored state"),
    }
}

impl StateChanges {
    fn write(self) -> Result<()> {
        // The stored state must never be ahead of the events on the disk.
        if let Some(events) = &self.events {
            events.sync()?;
        }
        let store = self.store.clone();
        store.write(self.into_batch())?;
        if !bugs::is_on(bugs::Bug::SkipStateSync) {
            store.sync()?;
        }
        Ok(())
    }

    fn into_batch(self) -> Batch {
        let mut batch = Batch::default();
        for run in self.forgotten.keys() {
            let all = [keys::run, keys::ranges, keys::milestones, keys::engine, keys::materials];
            for key in all {
                batch.delete(key(*run));
            }
        }
        self.runs.into_iter().for_each(|run| run.add_to_batch(&mut batch));
        overlay::add_to_batch(&self.values, &mut batch);
        if let Some(trust) = self.trust {
            batch.put(keys::TRUST.to_vec(), json(&*trust));
        }
        if let Some(claims) = self.claims {
            batch.put(keys::CLAIMS.to_vec(), claims);
        }
        batch.put(keys::META.to_vec(), json(&self.meta));
        batch
    }
}

impl ChangedRun {
    fn add_to_batch(self, batch: &mut Batch) {
        let ChangedRun { run, state, engine } = self;
        batch.put(keys::run(run), json(&*state.record));
        batch.put(keys::ranges(run), state.ranges.encode());
        match state.milestones_apart() {
            Some(milestones) => batch.put(keys::milestones(run), milestones.encode()),
            None => batch.delete(keys::milestones(run)),
        }
        match engine.and_then(|copy| copy.export()) {
            Some(exported) => {
                batch.put(keys::engine(run), pack(&exported));
                if !state.sealed.is_empty() {
                    batch.put(keys::materials(run), state.sealed.to_vec());
                }
            }
            None => {
                batch.delete(keys::engine(run));
                batch.delete(keys::materials(run));
            }
        }
    }
}

fn json<T: serde::Serialize>(value: &T) -> Vec<u8> {
    serde_json::to_vec(value).expect("a record has string keys only, so it is always valid JSON")
}
