//! Creates the data directory of a new cluster from a backup.
//!
//! The identity of the member is written last, so that an interrupted restore cannot be started.

use std::collections::BTreeSet;
use std::io::Read;
use std::path::Path;
use std::sync::Mutex;
use std::time::SystemTime;

use serde::Serialize;
use tenon_blobs::{
    ChunkId, ChunkStore, KnownPacks, LocalStore, ObjectStore, Registration, SnapshotId,
};
use tenon_journal::disk;
use tenon_proto::raft::v1::Chunk;
use tenon_replica::Error;
use tenon_replica::replica::snapshot::SnapshotFetch;
use tenon_replica::replica::{Member, Replica};
use tenon_replica::wall_clock::now;

use super::audit_log::restore_audit_logs;
use super::copy::{ChunkSource, NoStore, Target, lock, read_intact};
use super::destination::Backup;
use super::error::{BackupError, Result};
use super::owners::{FileOwner, FileOwners};
use super::state_file::StateFileReader;
use super::{Progress, create_single_member, new_cluster_id, open_replica};
use crate::TLS_DIR;
use crate::identity::Identity;
use crate::log_recovery::MIGRATION_DIR;

/// The first member of the cluster that a restore creates.
pub struct RestoreTarget<'a> {
    /// The data directory, which must not contain the data of a coordinator.
    pub dir: &'a Path,
    /// The name of the member.
    pub name: &'a str,
    /// The URL of the member.
    pub url: &'a str,
    /// The URL of the object store for files. Without it, they are in the data directory.
    pub blobs: Option<&'a str>,
}

/// The result of restoring a backup.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct RestoredBackup {
    /// The name of the backup, or the path of its file.
    pub backup: String,
    /// The ID of the new cluster.
    pub cluster: String,
    /// The URL of the new cluster's only node. It begins with `https://` if the cluster has a
    /// certificate authority.
    pub url: String,
    /// Whether the backup is of the kind that contains files and audit logs.
    pub includes_files: bool,
    /// The number of bytes of files that were copied.
    pub file_bytes: u64,
    /// The number of restored entries of the audit log.
    pub audit_entries: u64,
    /// The objects whose files are neither in the backup nor in the store of the new cluster.
    pub missing_files: Vec<FileOwner>,
    /// The coordinators whose audit log is missing or incomplete.
    pub missing_audit_logs: BTreeSet<String>,
}

/// Creates the first member of a new cluster from a state file. The data directory `dir` must be
/// empty.
pub fn restore(backup: &mut dyn Read, dir: &Path, name: &str, url: &str) -> Result<RestoredBackup> {
    let mut replica = install_state(StateFileReader::open(backup)?, dir, &|_, _| {})?;
    let target = RestoreTarget { dir, name, url, blobs: None };
    let cluster = new_cluster_id(&*disk::real());
    let url = found_cluster(&mut replica, &cluster, &target)?;
    Ok(RestoredBackup { cluster, url, ..RestoredBackup::default() })
}

/// Creates the first member of a new cluster from a backup, with its files and audit logs, and finds
/// the files that are missing.
pub fn restore_backup(
    backup: &Backup,
    target: &RestoreTarget<'_>,
    progress: Progress<'_>,
) -> Result<RestoredBackup> {
    let defects = Mutex::new(BTreeSet::new());
    let source = |ids: &[ChunkId]| {
        read_intact(backup.store(), ids, &|id, _| {
            lock(&defects).insert(id);
        })
    };
    let mut replica = install_state(backup.open_state(&source)?, target.dir, progress)?;
    let mut restored = RestoredBackup {
        backup: backup.name(),
        cluster: new_cluster_id(&*disk::real()),
        includes_files: backup.manifest().is_some(),
        ..RestoredBackup::default()
    };
    let owners = FileOwners::of(&replica, now())?;
    restore_files(&owners, &source, target, progress, &mut restored)?;
    if let Some(manifest) = backup.manifest() {
        let dir = target.dir.join("audit");
        restored.audit_entries = restore_audit_logs(&manifest.audit_logs, &source, &dir)
            .map_err(|error| BackupError::io("restore", dir.display(), &error))?;
        let defects = lock(&defects);
        let logs = manifest.audit_logs.iter();
        let damaged = logs.filter(|log| log.lines.iter().any(|id| defects.contains(&id.0)));
        let missing = damaged.map(|log| &log.node).chain(&manifest.missing_audit_logs);
        restored.missing_audit_logs = missing.cloned().collect();
    } else if replica.trust().newest().authority.is_some() {
        let members = replica.meta().members.values();
        restored.missing_audit_logs = members.map(|member| member.name.clone()).collect();
    }
    restored.url = found_cluster(&mut replica, &restored.cluster, target)?;
    Ok(restored)
}

/// Writes the state and the event log to the data directory.
fn install_state<R: Read>(
    mut reader: StateFileReader<R>,
    dir: &Path,
    progress: Progress<'_>,
) -> Result<Replica> {
    let disk = disk::real();
    if Identity::read(&*disk, dir)?.is_some() {
        return Err(Error::Busy(dir.to_owned()).into());
    }
    let dump = reader.read_state()?;
    let mut bytes = dump.len() as u64;
    let mut replica = open_replica(dir)?;
    let descriptor = reader.header.descriptor.clone();
    let mut fetch = SnapshotFetch::begin(disk, &dir.join("incoming"), descriptor, &mut replica)?;
    fetch.take(&mut replica, &Chunk { data: dump.into(), ..Chunk::default() })?;
    while let Some((position, record)) = reader.read_record()? {
        bytes += record.len() as u64;
        let chunk = Chunk { position, records: vec![record.into()], ..Chunk::default() };
        fetch.take(&mut replica, &chunk)?;
        progress("restoring the state and the events", bytes);
    }
    replica.install(&fetch)?;
    replica.migrate(&[], &dir.join(MIGRATION_DIR))?;
    Ok(replica)
}

/// Copies the files that the store of the new cluster does not have yet.
fn restore_files(
    owners: &FileOwners,
    source: ChunkSource<'_>,
    target: &RestoreTarget<'_>,
    progress: Progress<'_>,
    restored: &mut RestoredBackup,
) -> Result<()> {
    let dir = target.dir.join("blobs");
    let has_local_files = restored.includes_files || dir.exists();
    let cluster = restored.cluster.clone();
    let mut copy = |snapshots: BTreeSet<SnapshotId>,
                    store: &dyn ChunkStore,
                    had: &(dyn Fn(&ChunkId) -> bool + Sync)|
     -> Result<Vec<SnapshotId>> {
        let show_progress = |bytes: u64| progress("restoring files", bytes);
        let target = Target::new(store, had, &show_progress);
        let copied = target.copy_snapshots(&snapshots, &|_, ids| source(ids))?;
        restored.file_bytes = target.added_bytes();
        restored.missing_files = owners.find_missing(&copied.incomplete);
        Ok(snapshots.difference(&copied.incomplete).copied().collect())
    };
    if let Some(url) = target.blobs {
        let store = ObjectStore::new(url, ObjectStore::options_of_environment())?;
        // The original cluster may still be running, and must keep the files of this one.
        store.register(&Registration {
            cluster,
            created: SystemTime::now(),
            snapshots: owners.snapshots(),
        })?;
        let (mut unpacked, mut packs) = (BTreeSet::new(), KnownPacks::default());
        for snapshot in owners.snapshots() {
            if !store.has_all_packs(snapshot, &mut packs)? {
                unpacked.insert(snapshot);
            }
        }
        let existing = store.list_chunks()?;
        let complete = copy(unpacked, &store, &|id: &ChunkId| existing.contains(id))?;
        // Otherwise, later saves would build on a list whose packs are lost.
        Ok(complete.into_iter().try_for_each(|snapshot| store.remove_lists(snapshot))?)
    } else if has_local_files {
        let store = LocalStore::open(&dir, 0)?;
        copy(owners.snapshots(), &store, &|id: &ChunkId| {
            store.missing(&[*id]).is_ok_and(|missing| missing.is_empty())
        })?;
        Ok(store.close()?)
    } else {
        // The directory is not created, so that the user can still move the old one to its place.
        copy(owners.snapshots(), &NoStore, &|_: &ChunkId| false).map(drop)
    }
}

/// Makes the restored state a new cluster. Returns the URL of its member.
fn found_cluster(
    replica: &mut Replica,
    cluster: &str,
    target: &RestoreTarget<'_>,
) -> Result<String> {
    let disk = disk::real();
    let mut url = target.url.to_owned();
    if replica.trust().newest().authority.is_some() {
        url = url.replacen("http://", "https://", 1);
        let tls = target.dir.join(TLS_DIR);
        disk.create_dir_all(&tls).map_err(Error::io("create", &tls))?;
    }
    let member = Member { name: target.name.to_owned(), url: url.clone() };
    let identity = create_single_member(replica, cluster, member)?;
    identity.write(&*disk, target.dir)?;
    Ok(url)
}
