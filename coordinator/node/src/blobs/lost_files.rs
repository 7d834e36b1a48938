//! Marks claims, artifacts and cached tasks as lost if their chunks are gone, and reverts this if
//! the chunks return.
//!
//! All snapshots are checked when a node starts, and regularly by the leader. These checks only look
//! for the chunks. If a task or a download cannot read a snapshot, its content is verified too
//! ([`super::verification`]). A check that fails changes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Weak;
use std::time::Duration;

use tenon_blobs::{ChunkId, SnapshotId};
use tenon_consensus::Role;
use tenon_fault::Result;
use tenon_proto::control::v1::LostFiles;
use tenon_replica::Coordinator;
use tenon_replica::artifacts::ArtifactFilter;
use tenon_replica::command::MarkFiles;
use tenon_replica::replica::{Suspect, Suspects};
use tenon_replica::wall_clock::now;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::presence::PresentObjects;
use crate::Handle;
use crate::membership::stopping_error;
use crate::node::Shared;

/// The minimum interval at which lost snapshots are checked again, and failed checks are repeated.
const RECHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The interval at which a node that has just started tests whether the cluster has a quorum.
const QUORUM_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The pause after a check is at least this multiple of its duration.
const PAUSE_FACTOR: u32 = 20;
/// The timeout for reading the current state, and for storing the result of a check.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum time for which requests wait for the first check after the start of a node.
const FIRST_CHECK_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum number of snapshots whose result is stored with one command.
const SNAPSHOTS_PER_COMMAND: usize = 1000;

/// Tells whether the first check after the start of the node has ended or timed out.
#[derive(Default)]
pub(crate) struct FirstCheck(watch::Sender<bool>);

/// The marks of the claims, artifacts or cached tasks that need one snapshot.
#[derive(Clone, Copy, Default)]
struct Marks {
    has_lost: bool,
    has_intact: bool,
}

/// Snapshots by their IDs, with their current marks.
#[derive(Default)]
struct MarkedSnapshots(BTreeMap<String, Marks>);

impl MarkedSnapshots {
    fn add(&mut self, snapshot: &str, is_lost: bool) {
        let marks = self.0.entry(snapshot.to_owned()).or_default();
        marks.has_lost |= is_lost;
        marks.has_intact |= !is_lost;
    }
}

/// Selects the snapshots that a check examines.
#[derive(Clone, Copy)]
enum Scope<'a> {
    All,
    Lost,
    Only(&'a BTreeSet<String>),
}

/// Checks the stored files of the cluster until the node stops.
pub(crate) async fn watch_files(node: Weak<Shared>) {
    let Some((handle, member)) = Handle::if_running(&node) else { return };
    let Some(suspects) = handle.suspects().await else { return };
    let (mut ended, first_check) = (member.ended.clone(), handle.shared.first_check.0.clone());
    drop((handle, member));
    let limit_waiting = async {
        sleep(FIRST_CHECK_TIMEOUT).await;
        first_check.send_replace(true);
        std::future::pending::<()>().await;
    };
    tokio::select! {
        () = check_regularly(&node) => {}
        () = check_suspects(&node, &suspects) => {}
        () = limit_waiting => {}
        () = async { _ = ended.wait_for(|ended| *ended).await.is_ok(); } => {}
    }
}

async fn check_regularly(node: &Weak<Shared>) {
    while let Some(handle) = Handle::if_running(node).map(|(handle, _)| handle) {
        if handle.read_barrier(Instant::now() + REQUEST_TIMEOUT).await.is_ok() {
            break;
        }
        drop(handle);
        sleep(QUORUM_POLL_INTERVAL).await;
    }
    let mut last_complete_check: Option<Instant> = None;
    while let Some((handle, member)) = Handle::if_running(node) {
        let began = Instant::now();
        let is_leader = member.standing.raft().role == Role::Leader;
        let interval = handle.shared.options.sweep_every;
        let result = match last_complete_check {
            Some(_) if !is_leader => Ok(()),
            Some(last) if last.elapsed() < handle.full_check_interval() => {
                handle.check_files(Scope::Lost).await
            }
            _ => handle.check_all_files().await.inspect(|()| last_complete_check = Some(began)),
        };
        if let Err(error) = result {
            tracing::debug!(%error, "cannot check whether files are lost; will retry");
        }
        handle.shared.first_check.0.send_replace(true);
        drop((handle, member));
        sleep((began.elapsed() * PAUSE_FACTOR).min(interval).max(RECHECK_INTERVAL)).await;
    }
}

async fn check_suspects(node: &Weak<Shared>, suspects: &Suspects) {
    loop {
        let waiting = suspects.take().await;
        let Some((handle, member)) = Handle::if_running(node) else { return };
        let is_leader = member.standing.raft().role == Role::Leader;
        if let Err(error) = handle.examine_suspects(waiting, is_leader).await {
            tracing::warn!(%error, "cannot check whether files are lost");
        }
    }
}

impl Handle {
    /// Checks all claims, artifacts and cached tasks, and updates their marks.
    pub async fn check_all_files(&self) -> Result<()> {
        self.check_files(Scope::All).await
    }

    /// Requests a verification of a snapshot that could not be read.
    pub async fn suspect_snapshot(&self, snapshot: String) {
        self.add_suspects([Suspect::Snapshot(snapshot)]).await;
    }

    /// Requests a verification of the downloads to which these chunks belong, because one of them
    /// could not be read.
    pub async fn suspect_chunks(&self, ids: &[ChunkId]) {
        self.add_suspects(ids.iter().map(|id| Suspect::Chunk(id.to_string()))).await;
    }

    /// Requests a check of whether a lost snapshot has returned.
    pub async fn recheck_lost_snapshot(&self, snapshot: String) {
        self.add_suspects([Suspect::Lost(snapshot)]).await;
    }

    async fn add_suspects(&self, new: impl IntoIterator<Item = Suspect>) {
        if let Some(suspects) = self.suspects().await {
            new.into_iter().for_each(|suspect| suspects.add(suspect));
        }
    }

    /// Waits briefly for the first check of files if this node is the only member. A restored
    /// cluster then knows about missing files before it responds.
    pub async fn wait_for_file_check(&self) {
        if self.member().is_some_and(|member| member.members.borrow().len() == 1) {
            let mut has_ended = self.shared.first_check.0.subscribe();
            _ = timeout(FIRST_CHECK_TIMEOUT, has_ended.wait_for(|ended| *ended)).await.is_ok();
        }
    }

    /// Counts the claims, artifacts and cached tasks that are marked as lost. Returns `None` if the
    /// node has stopped or belongs to no cluster.
    pub(crate) async fn count_lost_files(&self) -> Option<LostFiles> {
        let count = |coordinator: &Coordinator| {
            let engine = coordinator.replica().engine();
            let claims = engine.shared_claims().filter(|(_, claim)| claim.lost.is_some());
            let tasks = engine.cached_results().filter(|result| !result.lost.is_empty());
            (claims.count() as u64, tasks.count() as u64)
        };
        let (claims, cached_tasks) = self.query(count).await?;
        let artifacts = &self.member()?.artifacts;
        let lost = artifacts.list(ArtifactFilter::default(), usize::MAX, &|artifact| artifact.lost);
        Some(LostFiles { claims, artifacts: lost.len() as u64, cached_tasks })
    }

    /// Returns the snapshots that are marked as lost.
    pub(super) async fn list_lost_snapshots(&self) -> Result<BTreeSet<SnapshotId>> {
        let mut snapshots = self.query(engine_snapshots).await.ok_or_else(stopping_error)?;
        for artifact in self.artifacts()?.list(ArtifactFilter::default(), usize::MAX, &|_| true) {
            if let Some(snapshot) = &artifact.saved.snapshot {
                snapshots.add(snapshot, artifact.lost);
            }
        }
        let lost = snapshots.0.into_iter().filter(|(_, marks)| !marks.has_intact);
        Ok(lost.filter_map(|(id, _)| id.parse().ok()).collect())
    }

    /// Returns whether a snapshot is marked as the lost content of a claim.
    pub(super) async fn is_lost_claim(&self, snapshot: SnapshotId) -> bool {
        let id = Some(snapshot.to_string());
        let search = move |coordinator: &Coordinator| {
            let mut claims = coordinator.replica().engine().shared_claims();
            claims.any(|(_, claim)| claim.lost.as_ref().is_some_and(|lost| lost.snapshot == id))
        };
        self.query(search).await == Some(true)
    }

    async fn suspects(&self) -> Option<Suspects> {
        self.query(|coordinator| coordinator.replica().suspects().clone()).await
    }

    async fn examine_suspects(&self, suspects: BTreeSet<Suspect>, is_leader: bool) -> Result<()> {
        let mut command = empty_command();
        let mut unreadable: BTreeSet<SnapshotId> = BTreeSet::new();
        let mut chunks: BTreeSet<ChunkId> = BTreeSet::new();
        let mut snapshots = BTreeSet::new();
        for suspect in suspects {
            match suspect {
                // Each member verifies its own disk, but one reader is enough for an object store.
                Suspect::Reported(_) if !is_leader && self.has_object_store() => {}
                Suspect::Snapshot(id) | Suspect::Reported(id) => {
                    unreadable.extend(id.parse::<SnapshotId>());
                }
                Suspect::Chunk(id) => chunks.extend(id.parse::<ChunkId>()),
                Suspect::Lost(id) => _ = snapshots.insert(id),
                Suspect::Directory(directory) if is_leader => {
                    command.missing_directories.push(directory);
                }
                // A follower may have applied a report that is long outdated.
                Suspect::Directory(_) => {}
            }
        }
        self.store_marks(command).await?;
        if !chunks.is_empty() {
            match self.find_failed_downloads(chunks).await {
                Ok(failed) => unreadable.extend(failed),
                Err(error) => tracing::warn!(%error, "cannot find the files of a failed download"),
            }
        }
        let mut has_found_loss = false;
        for snapshot in unreadable {
            match self.verify_suspect(snapshot).await {
                Ok(is_incomplete) => has_found_loss |= is_incomplete,
                Err(error) => tracing::warn!(%snapshot, %error, "cannot verify stored files"),
            }
            snapshots.insert(snapshot.to_string());
        }
        if !snapshots.is_empty() {
            self.check_files(Scope::Only(&snapshots)).await?;
        }
        if has_found_loss {
            // Other snapshots can need the same chunks.
            self.check_all_files().await?;
        }
        Ok(())
    }

    async fn check_files(&self, scope: Scope<'_>) -> Result<()> {
        if !matches!(scope, Scope::Lost) {
            self.read_barrier(Instant::now() + REQUEST_TIMEOUT).await?;
        }
        // Claims and cached tasks come first, because runs need them.
        let of_runs = self.query(engine_snapshots).await.ok_or_else(stopping_error)?;
        let mut of_artifacts = MarkedSnapshots::default();
        for artifact in self.artifacts()?.list(ArtifactFilter::default(), usize::MAX, &|_| true) {
            let is_skipped = matches!(scope, Scope::Lost) && !artifact.lost;
            if let Some(snapshot) = artifact.saved.snapshot.as_ref().filter(|_| !is_skipped) {
                of_artifacts.add(snapshot, artifact.lost);
            }
        }
        let mut present = match scope {
            Scope::All => {
                let ids = of_runs.0.keys().chain(of_artifacts.0.keys());
                self.list_present(ids.filter_map(|id| id.parse().ok()).collect()).await?
            }
            Scope::Lost | Scope::Only(_) => PresentObjects::default(),
        };
        for MarkedSnapshots(snapshots) in [of_runs, of_artifacts] {
            let mut snapshots: Vec<(String, Marks)> = snapshots.into_iter().collect();
            snapshots.retain(|(id, marks)| match scope {
                Scope::All => true,
                Scope::Lost => marks.has_lost,
                Scope::Only(selected) => selected.contains(id),
            });
            for batch in snapshots.chunks(SNAPSHOTS_PER_COMMAND) {
                let mut command = empty_command();
                let result = self.find_changes(batch, &mut present, &mut command).await;
                self.store_marks(command).await?;
                result?;
            }
        }
        Ok(())
    }

    /// Adds the snapshots whose marks are wrong to `command`. Stops at the first error.
    async fn find_changes(
        &self,
        snapshots: &[(String, Marks)],
        present: &mut PresentObjects,
        command: &mut MarkFiles,
    ) -> Result<()> {
        for (id, marks) in snapshots {
            let Ok(snapshot) = id.parse() else { continue };
            let is_lost = self.is_snapshot_lost(snapshot, present).await?;
            if is_lost && marks.has_intact {
                command.lost.insert(id.clone());
            } else if !is_lost && marks.has_lost && self.confirm_repair(snapshot).await? {
                command.found.insert(id.clone());
            }
        }
        Ok(())
    }

    async fn store_marks(&self, command: MarkFiles) -> Result<()> {
        let (lost, found) = (command.lost.len(), command.found.len());
        if lost == 0 && found == 0 && command.missing_directories.is_empty() {
            return Ok(());
        }
        let command = MarkFiles { time: now(), ..command };
        self.perform(command.into(), Instant::now() + REQUEST_TIMEOUT).await?;
        if lost > 0 {
            tracing::warn!(
                snapshots = lost,
                "files of claims, artifacts or cached tasks are lost; check --blobs, or copy \
                 blobs/ back and restart the coordinator"
            );
        }
        if found > 0 {
            tracing::info!(snapshots = found, "lost files are available again");
        }
        Ok(())
    }
}

fn empty_command() -> MarkFiles {
    MarkFiles {
        time: now(),
        lost: BTreeSet::new(),
        found: BTreeSet::new(),
        missing_directories: Vec::new(),
    }
}

/// Returns the snapshots of shared claims, cached tasks and cached directories.
fn engine_snapshots(coordinator: &Coordinator) -> MarkedSnapshots {
    let engine = coordinator.replica().engine();
    let mut snapshots = MarkedSnapshots::default();
    for (_, claim) in engine.shared_claims() {
        if let Some(snapshot) = claim.latest_snapshot() {
            snapshots.add(snapshot, claim.lost.is_some());
        }
    }
    for result in engine.cached_results() {
        for snapshot in result.workspaces.values() {
            snapshots.add(&snapshot.id, result.lost.contains(&snapshot.id));
        }
    }
    for snapshot in coordinator.replica().directory_caches().records().flat_map(|it| &it.snapshot) {
        snapshots.add(snapshot, false);
    }
    snapshots
}
