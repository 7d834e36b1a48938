//! Deletes the old backups of a cluster, and the chunks that no remaining backup needs.

use std::fs;

use serde::Serialize;
use tenon_blobs::{ChunkId, ObjectStore};

use super::Progress;
use super::create::CreatedBackup;
use super::destination::{Destination, manifest_file};
use super::error::Result;
use super::lock::{self, Lock};

/// The number of chunks that are deleted after one check of the lock.
const DELETION_BATCH_SIZE: usize = 500;

/// The data that [`prune`] has deleted.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Pruned {
    /// The names of the deleted backups.
    pub backups: Vec<String>,
    /// Whether old backups were kept, because they may contain data that the new one lacks.
    pub backups_postponed: bool,
    /// The number of deleted chunks.
    pub chunks: usize,
    /// Whether unused chunks were left for the next time, because another backup was running.
    pub chunks_postponed: bool,
}

/// Deletes the backups of the same cluster that are older than `created`, except for the newest
/// `keep - 1` of them. Deletes none if `created` is incomplete.
///
/// Newer backups always stay, so that concurrent processes cannot delete each other's backups.
pub fn prune(
    destination: &Destination,
    created: &CreatedBackup,
    keep: usize,
    progress: Progress<'_>,
) -> Result<Pruned> {
    let older = destination.list()?.into_iter().rev().filter(|backup| {
        backup.cluster.as_ref() == Some(&created.cluster) && backup.name < created.name
    });
    let backups: Vec<String> = older.skip(keep.saturating_sub(1)).map(|old| old.name).collect();
    if !backups.is_empty() && !created.is_complete() {
        return Ok(Pruned { backups_postponed: true, ..Pruned::default() });
    }
    let files: Vec<String> = backups.iter().map(|name| manifest_file(name)).collect();
    destination.store.remove_files(&files)?;

    let lock = Lock::acquire(destination, lock::DELETION)?;
    if lock.is_held_by_other(lock::BACKUP)? {
        return Ok(Pruned { backups, chunks_postponed: true, ..Pruned::default() });
    }
    let mut unused = destination.store.list_chunks()?;
    let source = |ids: &[ChunkId]| destination.read_chunks(ids);
    // If a backup cannot be read, it may need any chunk, and none is deleted.
    for name in destination.names()? {
        let Some(manifest) = destination.read_manifest(&name)? else { continue };
        for id in manifest.stream_chunks().chain(manifest.read_file_chunks(&source)?) {
            unused.remove(&id);
        }
    }
    let files: Vec<String> = unused.iter().map(ObjectStore::chunk_file).collect();
    for batch in files.chunks(DELETION_BATCH_SIZE) {
        progress("deleting old data", 0);
        lock.check()?;
        destination.store.remove_files(batch)?;
    }
    lock.check()?;
    remove_partial_chunks(&destination.store);
    Ok(Pruned { backups, chunks: files.len(), ..Pruned::default() })
}

/// Deletes the temporary files `ID#N` that a killed backup leaves in a directory. The store neither
/// lists nor deletes them. After an error, they stay until the next time.
fn remove_partial_chunks(store: &ObjectStore) {
    let Some(dir) = store.directory() else { return };
    let folders = fs::read_dir(dir.join("chunks")).into_iter().flatten().flatten();
    for file in folders.filter_map(|folder| fs::read_dir(folder.path()).ok()).flatten().flatten() {
        let name = file.file_name();
        let id = name.to_str().and_then(|name| name.split_once('#'));
        if id.is_some_and(|(id, _)| id.parse::<ChunkId>().is_ok()) {
            let _ = fs::remove_file(file.path());
        }
    }
}
