//! The replicated state on one coordinator. Committed log entries change the state and produce
//! events, replies and finished runs.
//!
//! The result of applying an entry depends only on the state and the entry (invariant 2). The only
//! disk access is appending to the event log.
//!
//! At a *persist point*, the event log is synced first. Then one atomic batch updates the store to
//! the current log index, and the store is synced. Only after that may the Raft log be compacted up
//! to this index. After a crash, the log is applied again from the stored index. Another thread can
//! write a persist point while further entries are applied ([`persist`]).

mod agent_lifecycle;
mod agent_pools;
mod agents;
mod apply;
mod artifacts;
mod changes;
mod children;
pub mod command;
mod directory_caches;
#[cfg(test)]
pub(crate) mod forget_tests;
mod index;
mod meta;
mod migration;
#[cfg(test)]
mod milestone_tests;
mod names;
#[cfg(test)]
mod object_tests;
mod objects;
mod output_size;
mod overlay;
mod pending;
mod persist;
mod persist_point;
#[cfg(test)]
mod persist_tests;
mod quotas;
pub(crate) mod ranges;
mod record;
mod reply;
mod restore;
#[cfg(test)]
mod retain_tests;
#[cfg(test)]
mod run_number_tests;
mod run_numbers;
pub mod snapshot;
mod state_dump;
mod suspects;
#[cfg(test)]
mod tests;
mod tombstones;
mod trust;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tenon_engine::plan::ClaimLocation;
use tenon_engine::shared::UnusedDirectory;
use tenon_engine::{AttemptId, Engine, RunId, RunOutcome};
use tenon_store::Store;
use tenon_tekton::Object;

pub use agents::{AgentRecord, Drain, Offer, not_ready_because};
pub use changes::{ChangedSubject, Changes};
pub use children::{Child, Children};
pub use command::{AgentChange, ClaimChange};
pub use index::RunIndex;
pub use meta::{ClusterId, Configuration, Member, Meta, RemovedRun};
pub use migration::LogTail;
pub use names::RunNames;
pub use objects::{ObjectKey, ObjectRecord, Objects, StoredObject, seal_content};
pub(crate) use output_size::OutputSize;
pub use persist_point::PersistPoint;
pub use record::{KeyRecord, RunRecord};
pub use reply::Reply;
pub use suspects::{Suspect, Suspects};
pub use trust::TrustView;

use crate::artifacts::ArtifactIndex;
use crate::directory_caches::CacheTable;
use crate::entry::RequestId;
use crate::error::{Error, Result};
use crate::recorder::Recorder;
use crate::run_metrics::FinishedRunResult;
use overlay::Overlay;
use persist::UnfinishedPersistPoint;
use record::keys;

/// A finished run that has been removed from the engine.
#[derive(Clone, Debug)]
pub struct RetiredRun {
    /// The ID of the finished run.
    pub run: RunId,
    /// The final status of the run.
    pub outcome: RunOutcome,
    /// The run's Kubernetes objects: the run itself, then its TaskRuns and CustomRuns. Empty in a
    /// cluster.
    ///
    /// Secret values appear as placeholders. Replace these with `***` before showing the objects to
    /// users (see [`crate::history`]).
    pub objects: Vec<Object>,
    /// The run and the name of the CustomRun that wait for a nested run. They are not verified.
    pub starter: Option<(RunId, String)>,
    /// The agents that still have files or containers of the run.
    pub agents: BTreeSet<String>,
    /// True if the agents should keep the run's workspace volumes (claims) for reuse by another
    /// run.
    pub keep_claims: bool,
}

/// The side effects of applying log entries, such as replies to clients, that the coordinator has
/// yet to carry out.
#[derive(Debug, Default)]
pub struct ApplyEffects {
    /// The replies to the applied commands, including commands that other coordinators proposed.
    pub replies: Vec<(RequestId, Reply)>,
    /// Runs that were changed by the applied log entries.
    pub changed: BTreeSet<RunId>,
    /// Runs whose remote Task and Pipeline references were just resolved. Their Secrets and
    /// ConfigMaps may have changed as a result.
    pub resolved: Vec<RunId>,
    /// Runs whose steps must be killed immediately, without a grace period.
    pub hurried: Vec<RunId>,
    /// Runs that have ended because of the applied log entries.
    pub retired: Vec<RetiredRun>,
    /// The acknowledgements to send for applied agent reports, as (agent name, ID of the agent
    /// process, number of the last applied report).
    pub reports: Vec<(String, String, u64)>,
    /// Agents that were declared lost.
    pub lost: Vec<String>,
    /// Task attempts that could not be assigned because the chosen agent had been declared lost.
    pub unplaced: Vec<AttemptId>,
    /// Agents that the leader must re-check because their registration, capacity or availability
    /// changed.
    pub decided: BTreeSet<String>,
    /// Agents whose load changed because a task attempt was assigned to them or ended.
    pub moved: BTreeSet<String>,
    /// The new locations of shared workspace volumes (claims), keyed by claim ID.
    pub seats: BTreeMap<RunId, Option<ClaimLocation>>,
    /// Stale copies of workspace volumes (claims) that agents must delete.
    pub left_behind: BTreeSet<UnusedDirectory>,
    /// The Raft ID and the term of the new leader, if the leader has changed.
    pub leader: Option<(u64, u64)>,
    /// The work of all commands in the latest log entry, which share one limit.
    pub entry_work: tenon_engine::CommandWork,
    /// True if a tick has done so much work that the leader should pause before the next one.
    pub has_costly_tick: bool,
    /// True if a quota may have been stored or removed.
    pub quotas_changed: bool,
    /// The number of events that were added to the event log.
    pub events: u64,
    /// Results of finished runs and tasks, which are counted in the metrics.
    pub fared: Vec<FinishedRunResult>,
    /// Reports that were ignored because they concern another agent's task attempt, as (sending
    /// agent, attempt).
    pub forged: Vec<(String, AttemptId)>,
    /// True if a coordinator was added or removed, or its URL has changed.
    pub members_changed: bool,
}

/// The copy of the replicated state on one coordinator.
pub struct Replica {
    meta: Meta,
    engine: Engine,
    index: RunIndex,
    trust: TrustView,
    store: Arc<dyn Store>,
    recorder: Recorder,
    /// The stored idempotency keys, names and counters of runs, and objects.
    values: Overlay,
    names: RunNames,
    artifacts: ArtifactIndex,
    /// The cached directories. In `tenon run`, this is a copy of the table in `local_caches`.
    directory_caches: CacheTable,
    local_caches: Option<directory_caches::LocalAccess>,
    suspects: Suspects,
    objects: Objects,
    changes: Changes,
    /// The runs and objects changed by the log entry currently being applied.
    noted: Vec<ChangedSubject>,
    /// The number of runs that were removed from the history since this process started.
    removed_runs: u64,
    /// Runs that have changed since the state was last written to the store. The next write
    /// includes them.
    dirty: BTreeSet<RunId>,
    /// The in-progress write of the state to the store, if any.
    writing: Option<UnfinishedPersistPoint>,
    unpersisted: u64,
    persisted: u64,
    /// The value of [`Meta::first_record`] when the state was last written to the store.
    needed_from: u64,
    /// The end index (exclusive) of the archived part of the event log, as of the last write of the
    /// state to the store.
    shelved_to: u64,
    /// True until this process has applied its first log entry.
    restarted: bool,
}

impl Replica {
    /// Loads the replicated state from the store, or creates an initial state if the store is
    /// empty.
    ///
    /// `record` creates the event recorder. It receives the index of the next event log record.
    pub fn open(
        store: Arc<dyn Store>,
        record: impl FnOnce(u64) -> Result<Recorder>,
    ) -> Result<Replica> {
        let mut meta = Meta { next_seq: 1, next_record: 1, next_node: 1, ..Meta::default() };
        if let Some(bytes) = store.get(keys::META)? {
            meta =
                serde_json::from_slice(&bytes).map_err(|error| Error::Record(error.to_string()))?;
        }
        let recorder = record(meta.next_record)?;
        let values = Overlay::new(store.clone());
        let mut replica = Replica {
            engine: Engine::new(),
            index: RunIndex::new(store.clone()),
            trust: TrustView::default(),
            store,
            recorder,
            names: RunNames::new(values.clone()),
            artifacts: ArtifactIndex::default(),
            directory_caches: CacheTable::default(),
            local_caches: None,
            suspects: Suspects::default(),
            objects: Objects::new(values.clone()),
            values,
            changes: Changes::after(0),
            noted: Vec::new(),
            removed_runs: 0,
            dirty: BTreeSet::new(),
            writing: None,
            unpersisted: 0,
            persisted: meta.applied,
            needed_from: meta.first_record,
            shelved_to: meta.retention.shelved_to(),
            restarted: true,
            meta,
        };
        replica.update_visible_events();
        replica.load_trust()?;
        replica.load_runs()?;
        replica.load_names()?;
        replica.load_artifacts()?;
        replica.load_directory_caches()?;
        replica.reset_changes();
        Ok(replica)
    }

    /// Initialises the state of a new cluster that has only this coordinator.
    pub fn bootstrap(&mut self, cluster: &str, node: u64, member: Member) -> Result<()> {
        self.meta.cluster = cluster.to_owned();
        self.meta.applied = 1;
        self.meta.term = 1;
        self.meta.configuration = Configuration { voters: vec![node], ..Configuration::default() };
        self.meta.members = BTreeMap::from([(node, member)]);
        self.meta.next_node = node + 1;
        self.persist()
    }

    /// Returns the part of the state that does not belong to a single run.
    pub fn meta(&self) -> &Meta {
        &self.meta
    }

    /// Returns the engine with all active runs.
    pub fn engine(&self) -> &Engine {
        &self.engine
    }

    /// Returns true if another active run is using workspace volumes (claims) owned by the run
    /// `other`.
    pub fn uses_claims_of(&self, other: RunId) -> bool {
        let mut runs = self.engine.runs().filter(|run| self.engine.claims_run(*run) != Some(*run));
        runs.any(|run| self.engine.claims(run).any(|(_, claim)| claim.owner == Some(other)))
    }

    /// Returns the read-only index of all runs.
    pub fn index(&self) -> &RunIndex {
        &self.index
    }

    /// Returns the index for finding runs by name.
    pub fn names(&self) -> &RunNames {
        &self.names
    }

    /// Returns read access to the stored objects, such as Tasks and Secrets.
    pub fn objects(&self) -> &Objects {
        &self.objects
    }

    /// Returns the list of recent changes to runs and stored objects.
    pub fn changes(&self) -> &Changes {
        &self.changes
    }

    /// Returns read access to the tokens and certificates.
    pub fn trust(&self) -> &TrustView {
        &self.trust
    }

    /// Returns the recorder, which writes the events of runs to the event log.
    pub fn recorder(&mut self) -> &mut Recorder {
        &mut self.recorder
    }

    /// Returns the size of a run's output, or `None` if the run is not active.
    pub(crate) fn output_size(&self, run: RunId) -> Option<OutputSize> {
        let recent = self.index.recent();
        let record = &recent.get(&run).filter(|recent| !recent.over)?.record;
        Some(OutputSize { stored: record.bytes, streamed: record.output_bytes })
    }

    /// Returns the number of runs that were removed from the history since this process started.
    pub fn removed_runs(&self) -> u64 {
        self.removed_runs
    }

    /// Returns the encrypted Secrets and ConfigMaps of an active run.
    pub fn sealed_materials(&self, run: RunId) -> Option<Arc<[u8]>> {
        self.index.recent().get(&run).map(|recent| recent.sealed.clone())
    }

    /// Returns the log index up to which the state is stored on the disk. The Raft log can be
    /// compacted up to this index.
    pub fn persisted(&self) -> u64 {
        self.persisted
    }

    /// Returns the total size in bytes of the log entries whose effects are still only in memory.
    /// Entries covered by an in-progress write are not counted.
    pub fn unpersisted(&self) -> u64 {
        self.unpersisted
    }
}
