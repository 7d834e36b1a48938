//! Reads a whole backup and checks all its checksums, without changing anything.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use serde::Serialize;
use tenon_blobs::{ChunkId, SnapshotId};

use super::Progress;
use super::copy::{ChunkSource, Defect, NoStore, Target, lock, read_intact};
use super::destination::{Backup, chunk_path};
use super::error::Result;
use super::owners::{FileOwner, FileOwners, inspect_state};

/// The result of verifying a backup.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Verification {
    /// The name of the backup, or the path of its file.
    pub backup: String,
    /// Whether the backup is intact and complete; see also [`FileOwner::may_lack_files`].
    pub ok: bool,
    /// Whether the backup is of the kind that contains files and audit logs.
    pub includes_files: bool,
    /// Whether the events have a checksum. The first releases did not write one.
    pub events_have_checksum: bool,
    /// The number of bytes that were read and found intact.
    pub bytes: u64,
    /// The errors in the state, the events or the list of chunks.
    pub errors: Vec<String>,
    /// The paths of the chunks that do not exist.
    pub missing_chunks: Vec<String>,
    /// The paths of the chunks whose content does not match their checksum.
    pub damaged_chunks: Vec<String>,
    /// The objects whose files a restore would lack.
    pub missing_files: Vec<FileOwner>,
    /// The coordinators whose audit log is missing or incomplete.
    pub missing_audit_logs: BTreeSet<String>,
}

/// Verifies a backup. Damage is part of the result; an error means that the store is not readable.
pub fn verify(backup: &Backup, progress: Progress<'_>) -> Result<Verification> {
    let mut result = Verification { backup: backup.name(), ..Verification::default() };
    let defects = Mutex::new(BTreeMap::new());
    let show_progress = |bytes: u64| progress("verifying", bytes);
    let had = |_: &ChunkId| false;
    let verified = Target::new(&NoStore, &had, &show_progress);
    let source = |ids: &[ChunkId]| -> Result<_> {
        let chunks = read_intact(backup.store(), ids, &|id, defect| {
            lock(&defects).insert(id, defect);
        })?;
        verified.put(&chunks)?;
        Ok(chunks)
    };
    let mut owners = FileOwners::default();
    if let Err(error) = verify_state(backup, &source, progress, &mut owners, &mut result) {
        result.errors.push(error.to_string());
    }
    let mut has_lost_files = false;
    if let Some(manifest) = backup.manifest() {
        let incomplete =
            verified.copy_snapshots(&owners.snapshots(), &|_, ids| source(ids))?.incomplete;
        let mut remaining = manifest.read_file_chunks(&source).unwrap_or_else(|error| {
            result.errors.push(error.to_string());
            Vec::new()
        });
        remaining.extend(manifest.stream_chunks());
        remaining.retain(|id| !verified.has(id));
        verified.copy_chunks(&remaining, &source)?;

        // Chunks that the cluster had already lost have never been part of the backup.
        let listed: BTreeSet<ChunkId> = remaining.into_iter().collect();
        let defects = lock(&defects);
        for (id, defect) in defects.iter() {
            match defect {
                Defect::Damaged => result.damaged_chunks.push(chunk_path(id)),
                Defect::Missing if listed.contains(id) => {
                    result.missing_chunks.push(chunk_path(id));
                }
                Defect::Missing => {}
            }
        }
        let logs = manifest.audit_logs.iter();
        let damaged = logs.filter(|log| log.lines.iter().any(|id| defects.contains_key(&id.0)));
        let missing = damaged.map(|log| &log.node).chain(&manifest.missing_audit_logs);
        result.missing_audit_logs = missing.cloned().collect();
        result.missing_files = owners.find_missing(&incomplete);
        let lost = manifest.lost_snapshots.iter().map(|id| SnapshotId(id.0));
        has_lost_files = !incomplete.is_subset(&lost.collect())
            || !result.missing_files.iter().all(FileOwner::may_lack_files);
        result.includes_files = true;
        result.bytes = verified.added_bytes();
    }
    result.ok = result.errors.is_empty()
        && result.missing_chunks.is_empty()
        && result.damaged_chunks.is_empty()
        && !has_lost_files
        && result.missing_audit_logs.is_empty();
    Ok(result)
}

/// Reads the state and the events. Sets `owners` as soon as the state is loaded.
fn verify_state(
    backup: &Backup,
    source: ChunkSource<'_>,
    progress: Progress<'_>,
    owners: &mut FileOwners,
    result: &mut Verification,
) -> Result<()> {
    let mut reader = backup.open_state(source)?;
    result.events_have_checksum = reader.header.has_checksum;
    let dump = reader.read_state()?;
    result.bytes = dump.len() as u64;
    let time = backup.manifest().map_or_else(tenon_replica::wall_clock::now, |stored| stored.time);
    *owners = inspect_state(&dump, |replica| FileOwners::of(replica, time))?;
    drop(dump);
    while let Some((_, record)) = reader.read_record()? {
        result.bytes += record.len() as u64;
        if backup.manifest().is_none() {
            progress("verifying", result.bytes);
        }
    }
    Ok(())
}
