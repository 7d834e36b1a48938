//! Finds the stored data about runs. Runs that have changed recently are in memory, and the others
//! are in the store. Together, they contain everything that this coordinator has applied.

use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tenon_engine::RunId;
use tenon_store::Store;

use super::pending::PendingChanges;
use super::ranges::Ranges;
use super::record::{RunRecord, keys};
use crate::error::{Error, Result};

/// Maximum number of step output records that may separate two other events for both to be fetched
/// in a single read. Reading a few extra records is faster than a second read.
pub(super) const MAX_GAP_RECORDS: u64 = 16;

/// An in-memory run whose latest changes have not been written to the store yet.
#[derive(Clone, Debug)]
pub(super) struct RecentRun {
    /// Shared with readers, so that a list of runs does not copy all records at once.
    pub record: Arc<RunRecord>,
    pub ranges: Ranges,
    /// The event log positions of the run's events, excluding step output. Nearby positions are
    /// merged to keep the number of ranges small.
    pub milestones: Ranges,
    /// The encrypted Secrets and ConfigMaps of the run.
    pub sealed: Arc<[u8]>,
    /// True if the run has ended. It is then removed from memory as soon as the store contains its
    /// current data.
    pub over: bool,
}

impl RecentRun {
    /// Returns the record for a change. Current readers keep the earlier version.
    pub fn record_mut(&mut self) -> &mut RunRecord {
        Arc::make_mut(&mut self.record)
    }

    /// Returns the event log positions of the run's events, excluding step output. Returns `None`
    /// if the run has too little output for a separate list to be worthwhile.
    pub fn milestones_apart(&self) -> Option<&Ranges> {
        let is_less = self.milestones.records() + MAX_GAP_RECORDS < self.ranges.records();
        is_less.then_some(&self.milestones)
    }
}

/// A read-only index of all runs. Cheap to clone.
#[derive(Clone)]
pub struct RunIndex {
    store: Arc<dyn Store>,
    recent: Arc<Mutex<BTreeMap<RunId, RecentRun>>>,
    /// Runs that were removed from the history and are awaiting deletion from the store. They are
    /// hidden from readers.
    forgotten: Arc<Mutex<PendingChanges<RunId, ()>>>,
}

impl RunIndex {
    pub(super) fn new(store: Arc<dyn Store>) -> RunIndex {
        RunIndex { store, recent: Arc::default(), forgotten: Arc::default() }
    }

    pub(super) fn recent(&self) -> MutexGuard<'_, BTreeMap<RunId, RecentRun>> {
        self.recent.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn forgotten(&self) -> MutexGuard<'_, PendingChanges<RunId, ()>> {
        self.forgotten.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn is_forgotten(&self, run: RunId) -> bool {
        self.forgotten().get(&run).is_some()
    }

    /// Returns the record of a run, or `None` if it does not exist.
    pub fn get(&self, run: RunId) -> Result<Option<RunRecord>> {
        if let Some(recent) = self.recent().get(&run) {
            return Ok(Some(RunRecord::clone(&recent.record)));
        }
        if self.is_forgotten(run) {
            return Ok(None);
        }
        self.store.get(&keys::run(run))?.map(|bytes| decode_record(&bytes)).transpose()
    }

    /// Returns whether a run exists. This is faster than [`RunIndex::get`].
    pub fn contains(&self, run: RunId) -> Result<bool> {
        if self.recent().contains_key(&run) {
            return Ok(true);
        }
        Ok(!self.is_forgotten(run) && self.store.get(&keys::run(run))?.is_some())
    }

    /// Returns whether a run is unknown even to the persisted state, so that a crash cannot bring
    /// it back.
    pub fn is_deleted(&self, run: RunId) -> Result<bool> {
        // A removed run stays in `forgotten` until the store is synced, so the store is read first.
        let is_recent = self.recent().contains_key(&run);
        Ok(!is_recent && self.store.get(&keys::run(run))?.is_none() && !self.is_forgotten(run))
    }

    /// Returns whether any run was removed after the last persist point.
    pub fn has_unpersisted_removals(&self) -> bool {
        !self.forgotten().in_range(..).is_empty()
    }

    /// Returns all active runs.
    pub fn live(&self) -> Vec<RunId> {
        let is_live = |(_, recent): &(&RunId, &RecentRun)| !recent.over;
        self.recent().iter().filter(is_live).map(|(run, _)| *run).collect()
    }

    /// Returns the ranges of event log records that contain the events of a run. Records before
    /// `from` are omitted.
    pub fn events(&self, run: RunId, from: u64) -> Result<Vec<(u64, u64)>> {
        if let Some(recent) = self.recent().get(&run) {
            return Ok(recent.ranges.from(from));
        }
        self.stored_ranges(run, from, &[keys::ranges(run)])
    }

    /// Returns the ranges of event log records that contain the events of a run, without most of
    /// its step output. Records before `from` are omitted.
    pub fn milestones(&self, run: RunId, from: u64) -> Result<Vec<(u64, u64)>> {
        if let Some(recent) = self.recent().get(&run) {
            return Ok(recent.milestones.from(from));
        }
        // Only runs with much output have separate ranges. For other runs, and those from the first
        // releases, the ranges of all events are used.
        self.stored_ranges(run, from, &[keys::milestones(run), keys::ranges(run)])
    }

    /// Loads a run's event log ranges from the store, using the first of `keys` that exists.
    fn stored_ranges(&self, run: RunId, from: u64, keys: &[Vec<u8>]) -> Result<Vec<(u64, u64)>> {
        if self.is_forgotten(run) {
            return Ok(Vec::new());
        }
        let mut found = None;
        for key in keys {
            if found.is_none() {
                found = self.store.get(key)?;
            }
        }
        let Some(bytes) = found else { return Ok(Vec::new()) };
        let ranges = Ranges::decode(&bytes).ok_or_else(|| {
            Error::Record(format!("the positions of the events of run {run} are damaged"))
        })?;
        Ok(ranges.from(from))
    }

    /// Calls `visit` for each run, newest first, until it returns `Break`. If `before` is set, only
    /// runs older than that run are visited.
    pub fn visit(
        &self,
        before: Option<RunId>,
        visit: &mut dyn FnMut(RunRecord) -> ControlFlow<()>,
    ) -> Result<()> {
        self.visit_namespaces(&|_| true, before, visit)
    }

    /// Like [`RunIndex::visit`], but only for the namespaces that `is_wanted` selects. The records of
    /// other namespaces are not decoded, so their size does not slow down the caller.
    pub fn visit_namespaces(
        &self,
        is_wanted: &dyn Fn(&str) -> bool,
        before: Option<RunId>,
        visit: &mut dyn FnMut(RunRecord) -> ControlFlow<()>,
    ) -> Result<()> {
        let below = |run: &RunId| before.is_none_or(|before| *run < before);
        // Memory must be read before the store. A run that is persisted at the same moment is then
        // found twice instead of never.
        let mut recent: Vec<Arc<RunRecord>> = self
            .recent()
            .iter()
            .filter(|(run, recent)| below(run) && is_wanted(&recent.record.summary.namespace))
            .map(|(_, recent)| Arc::clone(&recent.record))
            .collect();
        let forgotten = self.forgotten().in_range(..);
        let end = before.map_or_else(|| b"run0".to_vec(), keys::run);
        let range = (Bound::Included(keys::RUN.as_bytes().to_vec()), Bound::Excluded(end));
        let mut failure = None;
        let mut stopped = false;
        self.store.scan(range, true, &mut |key, value| {
            let Some(run) = keys::parse(key, keys::RUN) else { return ControlFlow::Continue(()) };
            let is_unwanted = peek_namespace(value).is_some_and(|namespace| !is_wanted(namespace));
            if is_unwanted || forgotten.contains_key(&run) {
                return ControlFlow::Continue(());
            }
            while recent.last().is_some_and(|record| record.summary.id > run) {
                let Some(record) = recent.pop() else { break };
                if visit(Arc::unwrap_or_clone(record)).is_break() {
                    stopped = true;
                    return ControlFlow::Break(());
                }
            }
            let newer = recent.pop_if(|record| record.summary.id == run).map(Arc::unwrap_or_clone);
            let record = match newer.map_or_else(|| decode_record(value), Ok) {
                Ok(record) if is_wanted(&record.summary.namespace) => record,
                Ok(_) => return ControlFlow::Continue(()),
                Err(error) => {
                    failure = Some(error);
                    return ControlFlow::Break(());
                }
            };
            let flow = visit(record);
            stopped = flow.is_break();
            flow
        })?;
        if let Some(error) = failure {
            return Err(error);
        }
        while !stopped {
            let Some(record) = recent.pop() else { break };
            stopped = visit(Arc::unwrap_or_clone(record)).is_break();
        }
        Ok(())
    }

    /// Returns the size of the key-value store on the disk in bytes.
    pub fn disk_bytes(&self) -> u64 {
        self.store.disk_bytes()
    }
}

fn decode_record(bytes: &[u8]) -> Result<RunRecord> {
    serde_json::from_slice(bytes).map_err(|error| Error::Record(error.to_string()))
}

/// Reads the namespace from the beginning of a stored record, where all releases write it. Returns
/// `None` if only decoding the record can tell.
fn peek_namespace(record: &[u8]) -> Option<&str> {
    let from_id = record.strip_prefix(br#"{"summary":{"id":""#)?;
    let from_namespace = from_id.get(ulid::ULID_LEN..)?.strip_prefix(br#"","namespace":""#)?;
    let end = from_namespace.iter().position(|byte| matches!(byte, b'"' | b'\\'))?;
    let (namespace, rest) = from_namespace.split_at(end);
    std::str::from_utf8(namespace).ok().filter(|_| rest.starts_with(b"\""))
}
