//! Backups of a cluster, and the creation of a new cluster from a backup.
//!
//! A backup contains the same data as a Raft snapshot: a line of JSON with the
//! [`SnapshotDescriptor`], the dump of the state, and the records of the event log, each with its
//! length before it. Secrets in it are encrypted, as in the cluster. A restored cluster has a new
//! ID and a single member.

use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};
use tenon_fault::Fault;
use tenon_journal::disk;
use tenon_proto::raft::v1::fetch_request::What;
use tenon_proto::raft::v1::{Chunk, FetchRequest, History, StateDump};
use tenon_replica::event_log::EventLog;
use tenon_replica::recorder::Recorder;
use tenon_replica::replica::snapshot::{SnapshotDescriptor, SnapshotFetch};
use tenon_replica::replica::{Member, Replica};
use tenon_replica::threads::apply_thread::ApplyInput;
use tenon_replica::{Error, Result};
use tenon_store::SledStore;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::identity::Identity;
use super::membership::stopping_error;
use super::{Handle, ResultStream, TLS_DIR};
use crate::node::single_member_configuration;

/// The first line of a backup.
#[derive(Serialize, Deserialize)]
struct BackupHeader {
    /// The format of the file, which distinguishes backups from other files.
    format: String,
    descriptor: SnapshotDescriptor,
    /// The fingerprint of the secrets key that encrypts the Secrets in the backup.
    #[serde(default)]
    key_fingerprint: String,
}

const FORMAT: &str = "tenon-backup-1";
/// The maximum length of a backup's first line, in bytes.
const MAX_HEADER_BYTES: usize = 1 << 20;

impl Handle {
    /// Streams a consistent backup of the whole cluster.
    pub async fn backup(
        &self,
        deadline: tokio::time::Instant,
    ) -> tenon_fault::Result<ResultStream<Bytes>> {
        self.read_barrier(deadline).await?;
        stream(self).await
    }
}

/// Streams a backup of this node's applied state.
async fn stream(handle: &Handle) -> tenon_fault::Result<ResultStream<Bytes>> {
    let member = handle.member().ok_or_else(stopping_error)?;
    let copying = member.copying.clone().read_owned().await;
    let (reply, made) = tokio::sync::oneshot::channel();
    member.users.send(ApplyInput::Snapshot(reply)).await.map_err(|_| stopping_error())?;
    let descriptor = made.await.map_err(|_| stopping_error())?;
    let (sender, receiver) = mpsc::channel(4);
    let key_fingerprint = handle.key_fingerprint();
    handle.shared.runtime.spawn_blocking(move || {
        let _copying = copying;
        let send = |bytes: Bytes| sender.blocking_send(Ok(bytes)).is_ok();
        let format = FORMAT.to_owned();
        let head = BackupHeader { format, descriptor: descriptor.clone(), key_fingerprint };
        let mut line = serde_json::to_vec(&head).unwrap_or_default();
        line.push(b'\n');
        if !send(line.into()) {
            return;
        }
        let mut offset = 0;
        let mut from = descriptor.first_record;
        let snapshot = || descriptor.id.clone();
        loop {
            let what = if offset < descriptor.bytes {
                What::State(StateDump { snapshot: snapshot(), offset })
            } else if from < descriptor.next_record {
                What::History(History {
                    snapshot: snapshot(),
                    from,
                    to: descriptor.next_record - 1,
                })
            } else {
                return;
            };
            let request = FetchRequest { header: None, what: Some(what) };
            match member.snapshots.read(&request) {
                Ok(chunk) if chunk.data.is_empty() && chunk.records.is_empty() => {
                    let fault = Fault::internal(
                        "a newer snapshot has replaced the one for this backup; try again",
                    );
                    let _ = sender.blocking_send(Err(fault));
                    return;
                }
                Ok(chunk) => {
                    offset += chunk.data.len() as u64;
                    from += chunk.records.len() as u64;
                    if !send(encode(&chunk)) {
                        return;
                    }
                }
                Err(error) => {
                    let _ = sender.blocking_send(Err(error.into()));
                    return;
                }
            }
        }
    });
    Ok(Box::pin(ReceiverStream::new(receiver)))
}

fn encode(chunk: &Chunk) -> Bytes {
    if chunk.records.is_empty() {
        return chunk.data.clone();
    }
    let mut bytes = BytesMut::new();
    for record in &chunk.records {
        bytes.put_u32_le(u32::try_from(record.len()).unwrap_or(u32::MAX));
        bytes.put_slice(record);
    }
    bytes.freeze()
}

/// The result of restoring a backup.
pub struct RestoredBackup {
    /// The ID of the new cluster.
    pub cluster: String,
    /// The URL of the new cluster's only node. It begins with `https://` if the cluster has a
    /// certificate authority.
    pub url: String,
}

/// Creates the first member of a new cluster from a backup. The data directory `dir` must be empty.
pub fn restore(backup: &mut dyn Read, dir: &Path, name: &str, url: &str) -> Result<RestoredBackup> {
    let unreadable =
        |source: io::Error| Error::Io { action: "read", path: "the backup".into(), source };
    let invalid_backup =
        || Error::Record("this is not a backup of Tenon, or the file is incomplete".to_owned());
    let disk = disk::real();
    if Identity::read(&*disk, dir)?.is_some() {
        return Err(Error::Busy(dir.to_owned()));
    }
    let mut line = Vec::new();
    let mut byte = [0];
    while line.last() != Some(&b'\n') {
        if line.len() > MAX_HEADER_BYTES || backup.read(&mut byte).map_err(unreadable)? == 0 {
            return Err(invalid_backup());
        }
        line.push(byte[0]);
    }
    let head: BackupHeader = serde_json::from_slice(&line).map_err(|_| invalid_backup())?;
    if head.format != FORMAT {
        return Err(invalid_backup());
    }
    let descriptor = head.descriptor;
    let store = Arc::new(SledStore::open(dir.join("state"))?);
    let events = dir.join("events");
    let mut replica = Replica::open(store, |next| {
        EventLog::open(disk.clone(), &events, next).map(Recorder::Log)
    })?;
    let incoming = dir.join("incoming");
    let mut fetch =
        SnapshotFetch::begin(disk.clone(), &incoming, descriptor.clone(), &mut replica)?;
    while let Some(FetchRequest { what: Some(what), .. }) = fetch.next() {
        let chunk = match what {
            What::State(StateDump { offset, .. }) => {
                let left = usize::try_from(descriptor.bytes - offset).unwrap_or(usize::MAX);
                let mut data = vec![0; left.min(1 << 20)];
                backup.read_exact(&mut data).map_err(|_| invalid_backup())?;
                Chunk { position: offset, data: data.into(), ..Chunk::default() }
            }
            What::History(History { from, .. }) => {
                let mut length = [0; 4];
                backup.read_exact(&mut length).map_err(|_| invalid_backup())?;
                let mut record = vec![0; u32::from_le_bytes(length) as usize];
                backup.read_exact(&mut record).map_err(|_| invalid_backup())?;
                Chunk { position: from, records: vec![record.into()], ..Chunk::default() }
            }
        };
        fetch.take(&mut replica, &chunk)?;
    }
    if !fetch.is_sound()? {
        return Err(invalid_backup());
    }
    replica.install(&fetch)?;
    let mut url = url.to_owned();
    if replica.trust().newest().authority.is_some() {
        url = url.replacen("http://", "https://", 1);
        let tls = dir.join(TLS_DIR);
        disk.create_dir_all(&tls).map_err(Error::io("create", &tls))?;
    }
    let cluster = new_cluster_id(&*disk);
    let member = Member { name: name.to_owned(), url: url.clone() };
    let identity = create_single_member(&mut replica, &cluster, member)?;
    identity.write(&*disk, dir)?;
    Ok(RestoredBackup { cluster, url })
}

/// Recovers a lost cluster by creating a new one from the data directory of a surviving member.
/// Returns the ID of the new cluster.
///
/// All entries in the member's log are kept, even uncommitted ones.
pub fn recover(dir: &Path) -> Result<String> {
    let disk = disk::real();
    let Some(identity) = Identity::read(&*disk, dir)? else {
        return Err(Error::Record(format!(
            "{} is not the data directory of a cluster member",
            dir.display()
        )));
    };
    let store = Arc::new(SledStore::open(dir.join("state"))?);
    let events = dir.join("events");
    let mut replica = Replica::open(store, |next| {
        EventLog::open(disk.clone(), &events, next).map(Recorder::Log)
    })?;
    super::log_recovery::apply_complete_log(&disk, &dir.join("log"), &identity, &mut replica)?;
    let cluster = new_cluster_id(&*disk);
    let me = replica.meta().members.get(&identity.node).cloned();
    let me = me.unwrap_or(Member { name: identity.name.clone(), url: String::new() });
    let identity = create_single_member(&mut replica, &cluster, me)?;
    identity.write(&*disk, dir)?;
    Ok(cluster)
}

/// Converts the replicated state into a new single-member cluster. The member gets a new Raft ID.
fn create_single_member(replica: &mut Replica, cluster: &str, member: Member) -> Result<Identity> {
    let node = replica.meta().next_node;
    replica.found_anew(cluster, node, member.clone(), single_member_configuration(node))?;
    Ok(Identity {
        cluster: cluster.to_owned(),
        node,
        name: member.name,
        first: true,
        peers: std::collections::BTreeMap::new(),
    })
}

/// Returns a new random ID for a cluster.
pub(crate) fn new_cluster_id(disk: &dyn disk::Disk) -> String {
    let millis = u64::try_from(tenon_replica::wall_clock::now().0).unwrap_or_default();
    let random = u128::from(disk.entropy()) << 64 | u128::from(disk.entropy());
    ulid::Ulid::from_parts(millis, random).to_string()
}

#[cfg(test)]
mod format_tests {
    use super::*;
    use crate::stored_formats::{assert_nothing_is_lost, rewrite};

    #[test]
    fn headers_of_released_formats_lose_nothing() {
        assert_nothing_is_lost(&[("backup-header", rewrite::<BackupHeader>)]);
    }
}
