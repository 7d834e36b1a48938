//! Persist points: writing the state to the store, and loading it at the start.
//!
//! A persist point has three steps, so that commands can be applied while the state is written:
//! 1. [`Replica::begin_persist`] collects the changes since the previous persist point.
//! 2. [`PersistPoint::write`] writes them to the disk. Another thread can do this.
//! 3. [`Replica::finish_persist`] removes the written changes from memory, unless they have changed
//!    again. Only after this step may the Raft log be compacted.

use std::ops::{Bound, ControlFlow};

use tenon_engine::{Engine, RunId};

use super::index::RecentRun;
use super::persist_point::{ChangedRun, PersistPoint, StateChanges};
use super::ranges::Ranges;
use super::record::keys;
use super::{Meta, Replica};
use crate::error::{Error, Result};

impl Replica {
    /// Loads all active runs from the store into the engine.
    pub(super) fn load_runs(&mut self) -> Result<()> {
        self.check_generation()?;
        self.convert_old_values()?;
        self.engine = Engine::starting_at(self.meta.next_seq);
        self.load_claims()?;
        self.load_remembered()?;
        self.index.recent().clear();
        self.index.forgotten().clear();
        let mut packed = Vec::new();
        let prefix = keys::ENGINE.as_bytes().to_vec();
        let range = (Bound::Included(prefix), Bound::Excluded(b"engine0".to_vec()));
        self.store.scan(range, false, &mut |key, value| {
            packed.extend(keys::parse(key, keys::ENGINE).map(|run| (run, value.to_vec())));
            ControlFlow::Continue(())
        })?;
        for (run, packed) in packed {
            let damaged = |what: &str| Error::Record(format!("{what} of run {run} is damaged"));
            let state = zstd::decode_all(packed.as_slice()).map_err(|_| damaged("the state"))?;
            self.engine.import(&state).map_err(|error| Error::Record(error.to_string()))?;
            if !self.load_recent_run(run)? {
                return Err(damaged("the record"));
            }
            if let Some(recent) = self.index.recent().get_mut(&run) {
                recent.over = false;
            }
        }
        // The loaded runs do not need to be persisted again.
        self.engine.take_changed();
        Ok(())
    }

    /// Loads a run from the store into memory, so that its data can be changed. Returns false if
    /// the run does not exist.
    pub(super) fn load_recent_run(&self, run: RunId) -> Result<bool> {
        if self.index.recent().contains_key(&run) {
            return Ok(true);
        }
        let Some(record) = self.index.get(run)? else { return Ok(false) };
        let damaged =
            || Error::Record(format!("the list of event positions of run {run} is damaged"));
        let ranges = self.store.get(&keys::ranges(run))?;
        let ranges = ranges.as_deref().and_then(Ranges::decode).ok_or_else(damaged)?;
        let milestones = match self.store.get(&keys::milestones(run))? {
            Some(bytes) => Ranges::decode(&bytes).ok_or_else(damaged)?,
            // Runs with little output, and runs from the first releases, have no separate ranges.
            None => ranges.clone(),
        };
        let sealed = self.store.get(&keys::materials(run))?.unwrap_or_default();
        let recent = RecentRun {
            record: record.into(),
            ranges,
            milestones,
            sealed: sealed.into(),
            over: true,
        };
        self.index.recent().insert(run, recent);
        Ok(true)
    }

    /// Makes the events of applied commands visible to readers.
    pub fn publish(&mut self) -> Result<()> {
        self.recorder.publish()
    }

    /// Writes all state changes to the store and blocks until the write completes. A restart then
    /// only needs to replay later log entries.
    pub fn persist(&mut self) -> Result<()> {
        self.finish_persist()?;
        self.begin_persist();
        self.finish_persist()
    }

    /// Starts a write of the changed state to the store. The write can run on another thread while
    /// commands continue to be applied.
    ///
    /// Returns `None` if nothing has changed or an earlier write is still in progress.
    pub fn begin_persist(&mut self) -> Option<PersistPoint> {
        if self.writing.is_some() || self.persisted == self.meta.applied {
            return None;
        }
        self.store_changed_results();
        let recent = self.index.recent();
        let dirty = std::mem::take(&mut self.dirty);
        let runs = dirty.into_iter().filter_map(|run| {
            let state = recent.get(&run)?.clone();
            Some(ChangedRun { run, state, engine: self.engine.copy(run) })
        });
        let runs: Vec<ChangedRun> = runs.collect();
        drop(recent);
        let ended = runs.iter().filter(|it| it.state.over).map(|it| it.run).collect();
        let meta = Meta { next_record: self.recorder.next(), ..self.meta.clone() };
        let (next_record, needed_from) = (meta.next_record, meta.first_record);
        let shelved_to = meta.retention.shelved_to();
        let point = PersistPoint::new(StateChanges {
            store: self.store.clone(),
            events: self.recorder.syncer(),
            forgotten: self.index.forgotten().begin_write(),
            runs,
            values: self.values.begin_write(),
            trust: self.trust.take_changed(),
            claims: self.engine.export_claims(),
            meta,
        });
        self.unpersisted = 0;
        self.writing = Some(UnfinishedPersistPoint {
            point: point.clone(),
            ended,
            next_record,
            needed_from,
            shelved_to,
        });
        Some(point)
    }

    /// Waits for the in-progress write of the state, if any, and then drops the written changes
    /// from memory. If this fails, the coordinator must stop.
    pub fn finish_persist(&mut self) -> Result<()> {
        let Some(written) = self.writing.take() else { return Ok(()) };
        written.point.complete()?;
        let mut recent = self.index.recent();
        // If a run has changed in the meantime, the next write must include it.
        for run in written.ended.iter().filter(|run| !self.dirty.contains(run)) {
            recent.remove(run);
        }
        drop(recent);
        // These runs are now deleted from the store, so they do not need to be hidden from readers
        // any more.
        self.index.forgotten().finish_write();
        self.values.finish_write();
        self.persisted = written.point.index();
        self.meta.next_record = written.next_record;
        self.needed_from = written.needed_from;
        self.shelved_to = written.shelved_to;
        Ok(())
    }

    /// Returns the log index of the state that is currently being written to the store, or `None`
    /// if there is no write in progress.
    pub fn persisting(&self) -> Option<u64> {
        self.writing.as_ref().map(|it| it.point.index())
    }
}

/// An in-progress write of the state to the store, with the bookkeeping to apply once it completes.
pub(super) struct UnfinishedPersistPoint {
    point: PersistPoint,
    /// Runs that had already ended when the write started. They are removed from memory afterwards.
    ended: Vec<RunId>,
    next_record: u64,
    needed_from: u64,
    shelved_to: u64,
}
