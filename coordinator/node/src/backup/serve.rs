//! The coordinator's part of a backup: it streams the state file, and returns chunks.

use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use sha2::{Digest, Sha256};
use tenon_fault::{Fault, Result, codes};
use tenon_proto::raft::v1::fetch_request::What;
use tenon_proto::raft::v1::{Chunk, FetchRequest, History, StateDump};
use tenon_replica::replica::snapshot::SnapshotSource;
use tenon_replica::threads::apply_thread::ApplyInput;
use tenon_service::blocking;
use tokio::sync::mpsc::{self, Sender};
use tokio_stream::wrappers::ReceiverStream;

use super::state_file::BackupHeader;
use crate::membership::stopping_error;
use crate::{Handle, ResultStream};

/// The maximum number of chunks that a backup requests at once.
pub const MAX_CHUNKS_PER_REQUEST: usize = 16;
/// The time after which a backup is aborted if its client reads nothing. No events are deleted from
/// the disk during a backup.
const STALL_TIMEOUT: Duration = Duration::from_secs(120);
/// The number of parts of a backup that can wait for the client.
const MAX_QUEUED_PARTS: usize = 4;

impl Handle {
    /// Streams a consistent backup of the state and the events.
    pub async fn backup(&self, deadline: tokio::time::Instant) -> Result<ResultStream<Bytes>> {
        self.read_barrier(deadline).await?;
        let member = self.member().ok_or_else(stopping_error)?;
        let copying = member.copying.clone().read_owned().await;
        let (reply, made) = tokio::sync::oneshot::channel();
        member.users.send(ApplyInput::Snapshot(reply)).await.map_err(|_| stopping_error())?;
        let descriptor = made.await.map_err(|_| stopping_error())?;
        let header = BackupHeader::new(descriptor, self.key_fingerprint());
        let source = member.snapshots.clone();
        let (sender, receiver) = mpsc::channel(MAX_QUEUED_PARTS + 1);
        // A backup that fails must not look complete, so the error gets a place in the queue.
        let error_slot = sender.clone().try_reserve_owned().map_err(|_| stopping_error())?;
        self.shared.runtime.spawn(async move {
            let _copying = copying;
            if let Err(fault) = send_state_file(&source, &header, &sender).await {
                tracing::warn!(%fault, "a backup was aborted");
                error_slot.send(Err(fault));
            }
        });
        Ok(Box::pin(ReceiverStream::new(receiver)))
    }
}

async fn send_state_file(
    source: &SnapshotSource,
    header: &BackupHeader,
    sender: &Sender<Result<Bytes>>,
) -> Result<()> {
    let descriptor = &header.descriptor;
    let line = header.to_line();
    let mut hash = Sha256::new_with_prefix(&line);
    send(sender, line.into(), STALL_TIMEOUT).await?;
    let mut offset = 0;
    let mut from = descriptor.first_record;
    loop {
        let snapshot = descriptor.id.clone();
        let what = if offset < descriptor.bytes {
            What::State(StateDump { snapshot, offset })
        } else if from < descriptor.next_record {
            What::History(History { snapshot, from, to: descriptor.next_record - 1 })
        } else {
            return send(sender, hash.finalize().to_vec().into(), STALL_TIMEOUT).await;
        };
        let request = FetchRequest { header: None, what: Some(what) };
        let source = source.clone();
        let chunk: Chunk = blocking(move || source.read(&request).map_err(Fault::from)).await?;
        if chunk.data.is_empty() && chunk.records.is_empty() {
            let message = "a newer snapshot has replaced the one for this backup; try again";
            return Err(Fault::internal(message));
        }
        offset += chunk.data.len() as u64;
        from += chunk.records.len() as u64;
        let part = encode(&chunk);
        hash.update(&part);
        send(sender, part, STALL_TIMEOUT).await?;
    }
}

async fn send(sender: &Sender<Result<Bytes>>, part: Bytes, timeout: Duration) -> Result<()> {
    sender.send_timeout(Ok(part), timeout).await.map_err(|_| {
        Fault::new(codes::DEADLINE_BACKUP, "the client has stopped reading the backup")
            .hint("repeat the backup; check the network and the disk that receives it")
    })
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

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_client_that_reads_nothing_is_given_up() {
        let (sender, _client) = mpsc::channel(1);
        let timeout = Duration::from_millis(10);
        send(&sender, Bytes::new(), timeout).await.unwrap();
        let fault = send(&sender, Bytes::new(), timeout).await.unwrap_err();
        assert_eq!(fault.code(), codes::DEADLINE_BACKUP);
    }
}
