//! API operations that return files and audit logs for backups, and record their completion.

use tenon_blobs::ChunkId;
use tenon_fault::{Fault, Result, codes};
use tenon_node::backup::{MAX_CHUNKS_PER_REQUEST, read_audit_file};
use tenon_node::chunks::{ids_from_wire, to_wire};
use tenon_proto::agent::v1::{ChunkIds, Chunks};
use tenon_proto::control::v1::{
    AuditFile, ConfirmBackupRequest, ConfirmBackupResponse, GetAuditFileRequest,
    GetBackupSnapshotChunksRequest,
};
use tenon_service::blocking;

use crate::api::{Api, RequestContext};

impl Api {
    /// Returns those of the requested chunks that the cluster has.
    pub async fn get_backup_chunks(
        &self,
        request: ChunkIds,
        context: RequestContext,
    ) -> Result<Chunks> {
        let chunks = self.node.get_existing_chunks(None, parse_ids(request)?);
        self.before_deadline(&context, chunks).await.map(to_wire)
    }

    /// Returns those of the requested chunks of a snapshot that the cluster has.
    pub async fn get_backup_snapshot_chunks(
        &self,
        request: GetBackupSnapshotChunksRequest,
        context: RequestContext,
    ) -> Result<Chunks> {
        let snapshot = request.snapshot.parse().map_err(|_| {
            Fault::new(
                codes::INVALID_FIELD,
                "the ID of a snapshot consists of 64 hexadecimal digits",
            )
            .field("snapshot")
        })?;
        let ids = parse_ids(request.chunks.unwrap_or_default())?;
        let chunks = self.node.get_existing_chunks(Some(snapshot), ids);
        self.before_deadline(&context, chunks).await.map(to_wire)
    }

    /// Stores the current time as that of the latest complete backup.
    pub async fn confirm_backup(
        &self,
        _: ConfirmBackupRequest,
        context: RequestContext,
    ) -> Result<ConfirmBackupResponse> {
        self.node.record_complete_backup(context.deadline).await?;
        Ok(ConfirmBackupResponse {})
    }

    /// Returns a file of the audit log of any member.
    pub async fn get_audit_file(
        &self,
        request: GetAuditFileRequest,
        context: RequestContext,
    ) -> Result<AuditFile> {
        if self.node.status().await.node == request.member {
            return self.get_own_audit_file(request, context).await;
        }
        self.before_deadline(&context, self.node.fetch_audit_file(request)).await
    }

    /// Returns a file of this coordinator's audit log.
    pub async fn get_own_audit_file(
        &self,
        request: GetAuditFileRequest,
        _: RequestContext,
    ) -> Result<AuditFile> {
        let Some(audit) = &self.audit else { return Ok(AuditFile::default()) };
        let dir = audit.dir();
        blocking(move || read_audit_file(&dir, &request.after).map_err(Fault::internal)).await
    }
}

fn parse_ids(ids: ChunkIds) -> Result<Vec<ChunkId>> {
    let ids = ids_from_wire(ids)?;
    if ids.len() > MAX_CHUNKS_PER_REQUEST {
        let message =
            format!("the request has {} IDs; the limit is {MAX_CHUNKS_PER_REQUEST}", ids.len());
        return Err(Fault::new(codes::TOO_LARGE_CHUNKS, message));
    }
    Ok(ids)
}
