//! Determines which snapshots the replicated state refers to, and to whom they belong.
//!
//! A snapshot belongs to the namespaces of the artifacts, persistent claims, cached tasks and runs
//! that refer to it. An ended run refers to its snapshots while it can be resumed or repeated, or
//! while its files can be downloaded.
//!
//! The origin of a new run determines which of these snapshots it may start with.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use tenon_blobs::SnapshotId;
use tenon_engine::claims::Files;
use tenon_engine::task_cache::CachedResult;
use tenon_engine::{Claim, RunId, Time, VerifiedOrigin};
use tenon_fault::{Fault, Result, codes};
use tenon_replica::Coordinator;
use tenon_replica::artifacts::ArtifactFilter;
use tenon_replica::coordinator::KEEP_CLAIMS_MS;
use tenon_replica::replica::RunRecord;
use tenon_replica::wall_clock::now;
use tenon_service::blocking;
use tokio::time::Instant;

use super::Holder;
use crate::Handle;
use crate::membership::stopping_error;
use crate::workspaces::kept_until;

/// The safety margin, in milliseconds, for which a finished run's snapshots are kept after they
/// expire.
const RETENTION_MARGIN_MS: i64 = 3_600_000;
/// The namespace of the snapshots of cached directories. They belong to none, because only the table
/// of caches decides which origins may read them.
const NO_NAMESPACE: &str = "";

impl Handle {
    /// Calls `visit` with the namespace and the ID of each snapshot that is still needed, until it
    /// returns `Break`. A snapshot can occur several times. Blocks the thread.
    pub fn visit_snapshots(
        &self,
        visit: &mut dyn FnMut(&str, SnapshotId) -> ControlFlow<()>,
    ) -> Result<()> {
        let member = self.require_member()?;
        // The engine is read before the records. If a run ends in between, its record contains its
        // snapshots.
        let look = |coordinator: &Coordinator| {
            let cached = coordinator.replica().engine().share_cached_results();
            (engine_snapshots(coordinator), cached, coordinator.age_clock())
        };
        let (in_engine, cached, clock) = self.query_blocking(look).ok_or_else(stopping_error)?;
        let clock = clock?;
        let in_engine = in_engine.iter().map(|(namespace, id)| (namespace.as_str(), *id));
        let cached = cached.iter().flat_map(|result| snapshots_of_result(result));
        let cached = cached.filter_map(|(namespace, id)| Some((namespace, parse_snapshot_id(id)?)));
        let mut flow = in_engine.chain(cached).try_for_each(|(namespace, id)| visit(namespace, id));
        if flow.is_continue() {
            member.index.visit(None, &mut |record| {
                let now = record.summary.ended.map_or_else(now, |ended| clock.now_since(ended));
                let mut ids = snapshots_of(&record, now).into_iter();
                flow = ids.try_for_each(|id| visit(&record.summary.namespace, id));
                flow
            })?;
        }
        if flow.is_continue() {
            for artifact in member.artifacts.list(ArtifactFilter::default(), usize::MAX, &|_| true)
            {
                let id = artifact.saved.snapshot.as_deref().and_then(parse_snapshot_id);
                if id.is_some_and(|id| visit(&artifact.namespace, id).is_break()) {
                    break;
                }
            }
        }
        Ok(())
    }

    /// Returns whether a snapshot belongs to one of the namespaces for which `is_wanted` is true.
    pub async fn is_snapshot_of(
        &self,
        snapshot: SnapshotId,
        is_wanted: impl Fn(&str) -> bool + Send + 'static,
        deadline: Instant,
    ) -> Result<bool> {
        Ok(self.find_snapshots_not_of([snapshot].into(), is_wanted, deadline).await?.is_empty())
    }

    /// Returns the `snapshots` that none of the namespaces selected by `is_wanted` owns. Reads the
    /// records of all runs once, regardless of the number of snapshots.
    pub async fn find_snapshots_not_of(
        &self,
        mut snapshots: BTreeSet<SnapshotId>,
        is_wanted: impl Fn(&str) -> bool + Send + 'static,
        deadline: Instant,
    ) -> Result<BTreeSet<SnapshotId>> {
        if snapshots.is_empty() {
            return Ok(snapshots);
        }
        self.read_barrier(deadline).await?;
        let handle = self.clone();
        blocking(move || {
            handle.visit_snapshots(&mut |namespace, id| {
                if snapshots.contains(&id) && is_wanted(namespace) {
                    snapshots.remove(&id);
                }
                if snapshots.is_empty() {
                    ControlFlow::Break(())
                } else {
                    ControlFlow::Continue(())
                }
            })?;
            Ok(snapshots)
        })
        .await
    }

    /// Returns the snapshots that an agent's current attempts need: those of their workspaces, their
    /// cached directories, and the cached results that they may reuse.
    pub async fn snapshots_of_agent(&self, agent: String) -> Result<BTreeSet<SnapshotId>> {
        let look = move |coordinator: &Coordinator| {
            let replica = coordinator.replica();
            let engine = replica.engine();
            let mut ids = BTreeSet::new();
            for (attempt, _) in engine.placed().filter(|(_, placed_on)| *placed_on == agent) {
                let uses = engine.claim_uses(&attempt).into_iter();
                ids.extend(uses.filter_map(|used| match used.files {
                    Files::Saved(id) => parse_snapshot_id(&id),
                    Files::None | Files::AtHome => None,
                }));
                let results = engine.input_candidates(&attempt).iter();
                let of_results = results.flat_map(|result| result.snapshots());
                ids.extend(of_results.filter_map(|snapshot| parse_snapshot_id(&snapshot.id)));
                if let Some(grant) = replica.directory_caches().grant(&attempt) {
                    ids.extend(grant.snapshots().filter_map(parse_snapshot_id));
                }
            }
            ids
        };
        self.query(look).await.ok_or_else(stopping_error)
    }

    /// Returns whether an agent has received a snapshot for a current attempt, or for a cached
    /// directory that it has not saved yet. The grant for these outlives its attempt.
    pub async fn has_given_snapshot(&self, agent: String, snapshot: SnapshotId) -> Result<bool> {
        if self.snapshots_of_agent(agent.clone()).await?.contains(&snapshot) {
            return Ok(true);
        }
        let id = snapshot.to_string();
        self.read_directory_caches(move |table| {
            let mut grants = table.grants().filter(|grant| grant.agent == agent);
            grants.any(|grant| grant.snapshots().any(|granted| granted == id))
        })
        .await
    }

    /// Fails unless a new run with this origin may start with these snapshots.
    pub(super) async fn check_snapshot_owners(
        &self,
        origin: &VerifiedOrigin,
        snapshots: &BTreeSet<SnapshotId>,
        deadline: Instant,
    ) -> Result<()> {
        if origin.may_bind_snapshots_of_namespace() {
            return self.check_namespace_owns(&origin.namespace, snapshots, deadline).await;
        }
        let (handle, parent) = (self.clone(), origin.parent());
        let own = blocking(move || handle.snapshots_of_ancestors(parent)).await?;
        let Some(foreign) = snapshots.difference(&own).next() else { return Ok(()) };
        let message = format!(
            "a run of a pull request cannot start with snapshot {foreign}, because it does not belong to one of its parent runs"
        );
        Err(Fault::new(codes::DENIED_SNAPSHOT, message)
            .hint("remove dataSource from the workspace, or bind a shared claim to get a private copy")
            .field("workspaces"))
    }

    /// Returns the initial and the latest snapshots of the run `parent`, and of the runs that have
    /// started it. Blocks the thread.
    fn snapshots_of_ancestors(&self, mut parent: Option<RunId>) -> Result<BTreeSet<SnapshotId>> {
        let index = self.require_member()?.index.clone();
        let mut snapshots = BTreeSet::new();
        while let Some(run) = parent {
            // The engine is read before the record. If the run ends in between, its record contains
            // its snapshots.
            let active = self.query_blocking(move |coordinator| {
                let claims = coordinator.replica().engine().claims(run);
                let ids = claims.filter_map(|(_, claim)| parse_snapshot_id(claim.snapshot()?));
                ids.collect::<Vec<_>>()
            });
            snapshots.extend(active.ok_or_else(stopping_error)?);
            let Some(record) = index.get(run)? else { break };
            snapshots.extend(snapshots_of(&record, now()));
            parent = record.stored_origin.as_deref().and_then(VerifiedOrigin::parent);
        }
        Ok(snapshots)
    }

    /// Fails unless a new run in `namespace` may start with these snapshots. Each must belong to
    /// the namespace, or a user with access to its files must have passed it to the namespace.
    async fn check_namespace_owns(
        &self,
        namespace: &str,
        snapshots: &BTreeSet<SnapshotId>,
        deadline: Instant,
    ) -> Result<()> {
        let is_open_cluster = self.trust().borrow().authority.is_none();
        if is_open_cluster {
            return Ok(());
        }
        let own = namespace.to_owned();
        let mut unproven = BTreeSet::new();
        for snapshot in snapshots {
            if !self.has_receipt(&Holder::Namespace(own.clone()), *snapshot).await? {
                unproven.insert(*snapshot);
            }
        }
        let foreign = self.find_snapshots_not_of(unproven, move |it| it == own, deadline).await?;
        let Some(snapshot) = foreign.first() else { return Ok(()) };
        let message = format!(
            "snapshot {snapshot} does not belong to namespace {namespace}, and was not uploaded for this run"
        );
        Err(Fault::new(codes::DENIED_SNAPSHOT, message)
            .hint("upload the directory with the token that starts the run: tenon run -w NAME=DIR")
            .field("workspaces"))
    }
}

/// Returns the snapshots of active runs, persistent claims and cached directories, with their
/// namespaces.
fn engine_snapshots(coordinator: &Coordinator) -> BTreeSet<(String, SnapshotId)> {
    let engine = coordinator.replica().engine();
    let of_runs = engine.runs().flat_map(|run| engine.claims(run));
    let of_runs = of_runs.flat_map(|(key, claim)| claim.snapshots().map(move |id| (key, Some(id))));
    let shared = engine.shared_claims().map(|(key, claim)| (key, claim.latest_snapshot()));
    let claims = of_runs.chain(shared).filter_map(|(key, snapshot)| {
        let namespace = key.split_once('/').map_or("", |(namespace, _)| namespace);
        Some((namespace, snapshot?))
    });
    // A result can be evicted while an agent is reusing it.
    let offered = engine.placed().flat_map(|(attempt, _)| engine.input_candidates(&attempt));
    let cached = offered.flat_map(snapshots_of_result);
    let directories = coordinator.replica().directory_caches().snapshots();
    let all = claims.chain(cached).chain(directories.map(|(_, id)| (NO_NAMESPACE, id)));
    all.filter_map(|(namespace, id)| Some((namespace.to_owned(), parse_snapshot_id(id)?))).collect()
}

/// Returns the namespace and the ID of each snapshot of a cached task.
fn snapshots_of_result(result: &CachedResult) -> impl Iterator<Item = (&str, &str)> {
    result.workspaces.values().map(|snapshot| (result.namespace.as_str(), snapshot.id.as_str()))
}

/// Returns the run's workspace snapshots that are still available for reruns or downloads.
pub(crate) fn snapshots_of(record: &RunRecord, now: Time) -> Vec<SnapshotId> {
    let ended = record.summary.ended.unwrap_or(now);
    if ended.plus_millis(KEEP_CLAIMS_MS + RETENTION_MARGIN_MS) < now {
        return Vec::new();
    }
    let is_kept =
        kept_until(record).is_none_or(|until| until.plus_millis(RETENTION_MARGIN_MS) >= now);
    let claims = record.homes.values().filter(|_| is_kept);
    let snapshots = claims.flat_map(Claim::snapshots);
    // Even a successful run can be repeated with its initial directories.
    snapshots
        .chain(record.snapshots.iter().map(String::as_str))
        .filter_map(parse_snapshot_id)
        .collect()
}

/// Parses the ID of a snapshot. `None` if an agent has reported an invalid ID.
fn parse_snapshot_id(text: &str) -> Option<SnapshotId> {
    text.parse().ok()
}
