//! Finds the claims, artifacts, cached tasks and runs in a backup's state that have files.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;

use serde::Serialize;
use tenon_blobs::SnapshotId;
use tenon_engine::{RunId, Time};
use tenon_journal::disk;
use tenon_replica::artifacts::ArtifactFilter;
use tenon_replica::event_log::EventLog;
use tenon_replica::recorder::Recorder;
use tenon_replica::replica::Replica;
use tenon_replica::replica::snapshot::DumpReader;
use tenon_store::{MemoryStore, Store};

use super::error::{BackupError, Result};
use crate::blobs::snapshots_of;

/// The kinds of objects that have files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum OwnerKind {
    /// A claim that all runs of a namespace share.
    Claim,
    /// An artifact of a run.
    Artifact,
    /// An entry of the task cache.
    CachedTask,
    /// The workspaces of a single run.
    Workspace,
}

/// An object of the replicated state that refers to files.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct FileOwner {
    /// The kind of the object.
    pub kind: OwnerKind,
    /// The namespace of the object.
    pub namespace: String,
    /// The name of the claim, the artifact, the task or the run.
    pub name: String,
    /// The run that has created the files. Shared claims have none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub run: Option<RunId>,
    /// Whether the cluster had already marked the files as lost.
    pub marked_lost: bool,
}

impl FileOwner {
    /// Returns whether a backup counts as complete even if the cluster lacks these files. A workspace
    /// expires by itself. A claim stays necessary until a user removes it, because it can contain data
    /// that no run can produce again.
    pub fn may_lack_files(&self) -> bool {
        match self.kind {
            OwnerKind::Claim => false,
            OwnerKind::Artifact | OwnerKind::CachedTask => self.marked_lost,
            OwnerKind::Workspace => true,
        }
    }

    fn new(kind: OwnerKind, namespace: &str, name: &str, run: Option<RunId>) -> FileOwner {
        let (namespace, name) = (namespace.to_owned(), name.to_owned());
        FileOwner { kind, namespace, name, run, marked_lost: false }
    }
}

/// The objects of a state that have files.
#[derive(Default)]
pub(super) struct FileOwners {
    /// The snapshots that the state refers to, with their owners.
    saved: Vec<(SnapshotId, FileOwner)>,
    /// The claims that should have a snapshot of their files, but have none.
    unsaved: Vec<FileOwner>,
}

impl FileOwners {
    /// Finds the owners of all files that have not expired at the time `now`.
    pub fn of(replica: &Replica, now: Time) -> Result<FileOwners> {
        let mut owners: Vec<(SnapshotId, FileOwner)> = Vec::new();
        let mut add = |snapshot: Option<SnapshotId>, owner: FileOwner| {
            owners.extend(snapshot.map(|snapshot| (snapshot, owner)));
        };
        let mut unsaved: Vec<FileOwner> = Vec::new();
        let engine = replica.engine();
        for (key, claim) in engine.shared_claims() {
            let (namespace, name) = key.split_once('/').unwrap_or_default();
            let owner = FileOwner::new(OwnerKind::Claim, namespace, name, None);
            let owner = FileOwner { marked_lost: claim.lost.is_some(), ..owner };
            // Only a snapshot sets the size of a claim.
            let was_saved = claim.bytes.is_some() && claim.saves != Some(false);
            match parse(claim.latest_snapshot()) {
                None if owner.marked_lost || was_saved => unsaved.push(owner),
                snapshot => add(snapshot, owner),
            }
        }
        for artifact in replica.artifacts().list(ArtifactFilter::default(), usize::MAX, &|_| true) {
            let (saved, run) = (&artifact.saved, Some(artifact.run));
            let owner = FileOwner::new(OwnerKind::Artifact, &artifact.namespace, &saved.name, run);
            let marked_lost = artifact.lost;
            add(parse(saved.snapshot.as_deref()), FileOwner { marked_lost, ..owner });
        }
        for result in engine.cached_results() {
            let (run, marked_lost) = (Some(result.run), !result.lost.is_empty());
            let owner = FileOwner::new(OwnerKind::CachedTask, &result.namespace, &result.task, run);
            for saved in result.workspaces.values() {
                add(parse(Some(saved.id.as_str())), FileOwner { marked_lost, ..owner.clone() });
            }
        }
        replica.index().visit(None, &mut |record| {
            let run = &record.summary;
            let active = engine.claims(run.id).flat_map(|(_, claim)| claim.snapshots());
            let active = active.filter_map(|snapshot| parse(Some(snapshot)));
            for snapshot in active.chain(snapshots_of(&record, now)) {
                let (namespace, name) = (&run.namespace, &run.name);
                let owner = FileOwner::new(OwnerKind::Workspace, namespace, name, Some(run.id));
                add(Some(snapshot), owner);
            }
            ControlFlow::Continue(())
        })?;
        Ok(FileOwners { saved: owners, unsaved })
    }

    pub fn snapshots(&self) -> BTreeSet<SnapshotId> {
        self.saved.iter().map(|(snapshot, _)| *snapshot).collect()
    }

    /// Returns the sorted owners whose files are missing if these snapshots are incomplete.
    pub fn find_missing(&self, incomplete: &BTreeSet<SnapshotId>) -> Vec<FileOwner> {
        self.select(|snapshot, _| incomplete.contains(snapshot))
    }

    /// Like [`FileOwners::find_missing`], but also returns the claims that the cluster has lost while
    /// the destination still has their files from an earlier backup.
    pub fn find_missing_in_cluster(&self, incomplete: &BTreeSet<SnapshotId>) -> Vec<FileOwner> {
        self.select(|snapshot, owner| {
            incomplete.contains(snapshot) || owner.kind == OwnerKind::Claim && owner.marked_lost
        })
    }

    fn select(&self, is_missing: impl Fn(&SnapshotId, &FileOwner) -> bool) -> Vec<FileOwner> {
        let selected = self.saved.iter().filter(|(snapshot, owner)| is_missing(snapshot, owner));
        let unique: BTreeSet<&FileOwner> =
            selected.map(|(_, owner)| owner).chain(&self.unsaved).collect();
        unique.into_iter().cloned().collect()
    }
}

fn parse(snapshot: Option<&str>) -> Option<SnapshotId> {
    snapshot?.parse().ok()
}

/// Loads the dump of a state into memory, and calls `inspect` with it. The event log is empty.
pub(super) fn inspect_state<T>(
    dump: &[u8],
    inspect: impl FnOnce(&Replica) -> Result<T>,
) -> Result<T> {
    let store = Arc::new(MemoryStore::default());
    let mut dump = DumpReader::new(dump);
    let damaged =
        |_| BackupError::damaged("the last value of the state in the backup is incomplete");
    while let Some(batch) = dump.next_batch().map_err(damaged)? {
        store.write(batch).map_err(tenon_replica::Error::from)?;
    }
    let events = tempfile::tempdir()
        .map_err(|error| BackupError::io("create", "a temporary directory", &error))?;
    let open_events = |_| EventLog::open(disk::real(), events.path(), 1).map(Recorder::Log);
    let replica = Replica::open(store, open_events).map_err(|error| {
        let fault = tenon_fault::Fault::new(
            error.code(),
            format!("cannot load the state in the backup: {error}"),
        );
        BackupError::Storage(fault.hint("use the same release of tenon as the cluster"))
    })?;
    inspect(&replica)
}
