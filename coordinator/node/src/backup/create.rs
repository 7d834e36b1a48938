//! Adds a backup of a running cluster to a destination.
//!
//! The state determines which files are copied. The cluster keeps working, and may delete some of
//! them first. The backup then continues with a newer state, which no longer refers to those files.
//! Files that are missing for two consecutive states are lost in the cluster itself.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::time::Duration;

use serde::{Serialize, Serializer};
use tenon_blobs::{ChunkId, EncodedChunk, SnapshotId};
use tenon_client::Client;
use tenon_engine::Time;
use tenon_proto::agent::v1::ChunkIds;
use tenon_proto::control::v1::{GetAuditFileRequest, GetBackupSnapshotChunksRequest};
use tenon_replica::replica::Member;
use tenon_replica::wall_clock::now;
use tokio::runtime::Handle;

use super::Progress;
use super::copy::Target;
use super::destination::{AuditLog, Destination, MANIFEST_FORMAT, Manifest};
use super::error::Result;
use super::lock::{self, Lock};
use super::owners::{FileOwner, FileOwners, inspect_state};
use super::prune::Pruned;
use super::state_file::StateFileReader;
use super::stream::{StoredId, StoredStream, StreamReader, StreamWriter};

/// The maximum number of states that one backup requests.
const MAX_STATES: usize = 4;
/// The timeout for one coordinator to respond, and for all retries of a request.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(60);
const TOTAL_TIMEOUT: Duration = Duration::from_secs(300);
/// The interval at which a waiting backup checks whether a deletion has ended.
const LOCK_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The result of a backup to a destination.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct CreatedBackup {
    /// The name of the backup in the destination.
    pub name: String,
    /// The ID of the cluster.
    pub cluster: String,
    /// The time of the state in the backup.
    pub time: Time,
    /// The number of bytes that were added to the destination.
    pub written_bytes: u64,
    /// Whether a restore needs the secrets key of the cluster.
    pub needs_secrets_key: bool,
    /// The objects whose files the cluster did not have.
    pub missing_files: Vec<FileOwner>,
    /// The coordinators whose audit log is not complete in the backup, with the reason. JSON has
    /// only the names, like the results of a verification and a restore.
    #[serde(serialize_with = "serialize_keys")]
    pub missing_audit_logs: BTreeMap<String, String>,
    /// The old data that was deleted afterwards, if that was requested.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deleted: Option<Pruned>,
}

impl CreatedBackup {
    /// Returns whether the backup can replace older ones.
    pub fn is_complete(&self) -> bool {
        self.missing_audit_logs.is_empty()
            && self.missing_files.iter().all(FileOwner::may_lack_files)
    }
}

fn serialize_keys<S: Serializer>(
    map: &BTreeMap<String, String>,
    serializer: S,
) -> std::result::Result<S::Ok, S::Error> {
    serializer.collect_seq(map.keys())
}

/// A state that was written to the destination.
struct SavedState {
    stream: StoredStream,
    time: Time,
    cluster: String,
    needs_secrets_key: bool,
    owners: FileOwners,
    /// The members that have an audit log.
    audited: BTreeMap<u64, Member>,
}

/// Creates a backup in a directory or an object store. Blocks the thread, while another thread must
/// drive `runtime`.
pub fn create(
    client: &Client,
    runtime: &Handle,
    location: &Path,
    progress: Progress<'_>,
) -> Result<(Destination, CreatedBackup)> {
    // This request fails early if the cluster is unreachable, too old, or refuses the token.
    runtime.block_on(client.get_backup_chunks(ChunkIds::default()))?;
    let cluster = Cluster { client: client.with_time(ATTEMPT_TIMEOUT, TOTAL_TIMEOUT), runtime };
    let destination = Destination::create(location)?;
    let lock = Lock::acquire(&destination, lock::BACKUP)?;
    while lock.is_held_by_other(lock::DELETION)? {
        progress("waiting for the deletion of old backups", 0);
        runtime.block_on(async { tokio::time::sleep(LOCK_POLL_INTERVAL).await });
    }
    let existing = destination.store.list_chunks()?;
    let had = |id: &ChunkId| existing.contains(id);
    let show_progress = |bytes: u64| progress("copying new data", bytes);
    let target = Target::new(&*destination.store, &had, &show_progress);

    let mut lost = previously_lost(&destination)?;
    let mut states = 0;
    let (state, copied) = loop {
        let state = cluster.save_state(&destination, &target)?;
        let source = |snapshot, ids: &[ChunkId]| cluster.download_chunks(snapshot, ids);
        let copied = target.copy_snapshots(&state.owners.snapshots(), &source)?;
        states += 1;
        if copied.incomplete.is_subset(&lost) || states == MAX_STATES {
            break (state, copied);
        }
        lost = copied.incomplete;
    };
    let mut file_chunks = StreamWriter::new(&target);
    copied.chunks.iter().try_for_each(|id| file_chunks.write(&id.0))?;
    let file_chunks = file_chunks.finish()?;

    let mut audit_logs = Vec::new();
    let mut missing_audit_logs: BTreeMap<String, String> = BTreeMap::new();
    for (id, member) in state.audited {
        let (lines, error) = cluster.save_audit_log(id, &target)?;
        missing_audit_logs.extend(error.map(|error| (member.name.clone(), error)));
        audit_logs.push(AuditLog { node: member.name, lines });
    }
    lock.check()?;
    let name = destination.write_manifest(&Manifest {
        format: MANIFEST_FORMAT.to_owned(),
        cluster: state.cluster.clone(),
        time: state.time,
        state: state.stream,
        file_chunks,
        lost_snapshots: copied.incomplete.iter().map(|snapshot| StoredId(snapshot.0)).collect(),
        audit_logs,
        missing_audit_logs: missing_audit_logs.keys().cloned().collect(),
    })?;
    let created = CreatedBackup {
        name,
        cluster: state.cluster,
        time: state.time,
        written_bytes: target.added_bytes(),
        needs_secrets_key: state.needs_secrets_key,
        missing_files: state.owners.find_missing_in_cluster(&copied.incomplete),
        missing_audit_logs,
        deleted: None,
    };
    Ok((destination, created))
}

/// Returns the snapshots that the cluster had already lost at the time of the previous backup.
fn previously_lost(destination: &Destination) -> Result<BTreeSet<SnapshotId>> {
    // A damaged manifest must not prevent new backups.
    let newest = destination.names()?.pop();
    let manifest = newest.and_then(|name| destination.read_manifest(&name).ok().flatten());
    let lost = manifest.into_iter().flat_map(|manifest| manifest.lost_snapshots);
    Ok(lost.map(|id| SnapshotId(id.0)).collect())
}

/// Blocking access to the cluster.
struct Cluster<'a> {
    client: Client,
    runtime: &'a Handle,
}

impl Cluster<'_> {
    fn save_state(&self, destination: &Destination, target: &Target<'_>) -> Result<SavedState> {
        let time = now();
        let mut writer = StreamWriter::new(target);
        let download = self.client.backup(|part| writer.write(part).map_err(io::Error::other));
        match self.runtime.block_on(download) {
            Ok(()) => {}
            Err(tenon_client::BackupError::Cluster(error)) => return Err(error.into()),
            Err(tenon_client::BackupError::Write(error)) => {
                return Err(super::BackupError::io("write", "the backup", &error));
            }
        }
        let stream = writer.finish()?;
        let source = |ids: &[ChunkId]| destination.read_chunks(ids);
        let mut reader = StateFileReader::open(StreamReader::new(&stream, &source))?;
        let needs_secrets_key = !reader.header.key_fingerprint.is_empty();
        inspect_state(&reader.read_state()?, |replica| {
            let is_secured = replica.trust().newest().authority.is_some();
            Ok(SavedState {
                stream: stream.clone(),
                time,
                cluster: replica.meta().cluster.clone(),
                needs_secrets_key,
                owners: FileOwners::of(replica, time)?,
                audited: if is_secured { replica.meta().members.clone() } else { BTreeMap::new() },
            })
        })
    }

    fn download_chunks(&self, snapshot: SnapshotId, ids: &[ChunkId]) -> Result<Vec<EncodedChunk>> {
        let chunks = ChunkIds { ids: ids.iter().map(|id| id.0.to_vec()).collect() };
        let request =
            GetBackupSnapshotChunksRequest { snapshot: snapshot.to_string(), chunks: Some(chunks) };
        let response = self.runtime.block_on(self.client.get_backup_snapshot_chunks(request))?;
        let intact = response.chunks.into_iter().filter_map(|chunk| {
            let id = ChunkId::from_bytes(&chunk.id).filter(|id| ids.contains(id))?;
            EncodedChunk::received(id, chunk.packed).ok()
        });
        Ok(intact.collect())
    }

    /// Saves the audit log of a member. If the member stops responding, also returns the reason.
    fn save_audit_log(
        &self,
        member: u64,
        target: &Target<'_>,
    ) -> Result<(StoredStream, Option<String>)> {
        let mut writer = StreamWriter::new(target);
        let mut after = String::new();
        loop {
            let request = GetAuditFileRequest { member, after };
            let file = self.runtime.block_on(self.client.get_audit_file(request))?;
            if file.name.is_empty() {
                return Ok((writer.finish()?, Some(file.error).filter(|error| !error.is_empty())));
            }
            writer.write(file.lines.as_bytes())?;
            // A crash can leave an incomplete line at the end of a file.
            writer.write(b"\n")?;
            after = file.name;
        }
    }
}
