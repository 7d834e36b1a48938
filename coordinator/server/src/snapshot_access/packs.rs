//! The requests with which agents transfer packs. An agent gets access to the packs of the snapshots
//! that it may read, and to new packs.

use tenon_blobs::{MAX_PACK_BYTES, PackList, PackName, SnapshotId};
use tenon_fault::{Fault, Result, codes};
use tenon_node::chunks::{check_limit, to_fault};
use tenon_node::{Commit, Holder};
use tenon_proto::agent::v1::{
    CommitSnapshotRequest, CreatePacksRequest, GrantPacksRequest, Kept, OpenSnapshotRequest,
    OpenSnapshotResponse, PackContent, PackGrants, ReadPackRequest, WritePackRequest,
};
use tenon_service::blocking;

use super::restricted_holder;
use crate::api::{Api, RequestContext};

/// Maximum number of packs in one request for grants.
const MAX_GRANTS_PER_REQUEST: usize = 256;

impl Api {
    pub(crate) async fn open_snapshot(
        &self,
        request: OpenSnapshotRequest,
        context: &RequestContext,
    ) -> Result<OpenSnapshotResponse> {
        if !self.node.has_object_store() {
            return Ok(OpenSnapshotResponse::default());
        }
        let snapshot = self.check_agent_can_read(&request.snapshot, context).await?;
        let stored = self.node.find_intact_pack_list(snapshot).await?;
        Ok(OpenSnapshotResponse { list: stored.map_or_else(Vec::new, |it| it.list.encode()) })
    }

    pub(crate) async fn grant_packs(
        &self,
        request: GrantPacksRequest,
        context: &RequestContext,
    ) -> Result<PackGrants> {
        check_limit(request.names.len(), MAX_GRANTS_PER_REQUEST)?;
        let names = request.names.iter().map(|name| PackName::from_bytes(name));
        let names = names.collect::<Option<_>>().ok_or_else(|| {
            Fault::new(codes::INVALID_CHUNK, "invalid name of a pack: it must have 16 bytes")
        })?;
        let snapshot = self.check_agent_can_read(&request.snapshot, context).await?;
        self.node.grant_packs(restricted_holder(&context.caller).as_ref(), snapshot, names).await
    }

    pub(crate) async fn create_packs(
        &self,
        request: CreatePacksRequest,
        context: &RequestContext,
    ) -> Result<PackGrants> {
        let count = request.count as usize;
        check_limit(count, MAX_GRANTS_PER_REQUEST)?;
        self.node.create_packs(restricted_holder(&context.caller).as_ref(), count).await
    }

    pub(crate) async fn read_pack(
        &self,
        request: ReadPackRequest,
        context: &RequestContext,
    ) -> Result<PackContent> {
        let range = request.offset..request.offset.saturating_add(request.length.max(1));
        check_limit(range.end as usize, MAX_PACK_BYTES)?;
        let (holder, ticket) = (restricted_holder(&context.caller), request.ticket);
        let content =
            self.node.read_pack(holder.as_ref(), &ticket.unwrap_or_default(), range).await?;
        Ok(PackContent { content: content.unwrap_or_default() })
    }

    pub(crate) async fn write_pack(
        &self,
        request: WritePackRequest,
        context: &RequestContext,
    ) -> Result<Kept> {
        check_limit(request.content.len(), MAX_PACK_BYTES)?;
        let (holder, ticket) = (restricted_holder(&context.caller), request.ticket);
        self.node.write_pack(holder.as_ref(), &ticket.unwrap_or_default(), request.content).await?;
        Ok(Kept {})
    }

    /// Completes a snapshot. The list contains its root, which proves the upload.
    pub(crate) async fn commit_snapshot(
        &self,
        request: CommitSnapshotRequest,
        context: &RequestContext,
    ) -> Result<Kept> {
        let CommitSnapshotRequest { snapshot, list, tickets, base } = request;
        let snapshot = parse_snapshot(&snapshot)?;
        let decode = move || PackList::decode(snapshot, &list).map_err(|error| to_fault(&error));
        let list = blocking(decode).await?;
        let base = match base.as_str() {
            "" => None,
            base => Some(self.check_agent_can_read(base, context).await?),
        };
        let (holder, commit) = (restricted_holder(&context.caller), Commit { list, tickets, base });
        self.node.commit_snapshot(holder.as_ref(), commit, context.deadline).await?;
        if let Some(holder) = holder {
            self.node.issue_receipt(&holder, snapshot).await?;
        }
        Ok(Kept {})
    }

    /// Parses the ID of a snapshot. Fails unless the caller's attempts need this snapshot, or the
    /// caller has a receipt for it.
    async fn check_agent_can_read(&self, id: &str, context: &RequestContext) -> Result<SnapshotId> {
        let snapshot = parse_snapshot(id)?;
        let Some(holder) = restricted_holder(&context.caller) else { return Ok(snapshot) };
        if let Holder::Agent(name) = &holder {
            let is_own = async || self.node.has_given_snapshot(name.clone(), snapshot).await;
            if is_own().await? || self.node.has_receipt(&holder, snapshot).await? {
                return Ok(snapshot);
            }
            // This coordinator may not know the agent's newest attempt yet.
            self.node.read_barrier(context.deadline).await?;
            if is_own().await? {
                return Ok(snapshot);
            }
        }
        let message = format!("snapshot {snapshot} does not belong to a task of this agent");
        Err(Fault::new(codes::DENIED_SNAPSHOT, message))
    }
}

fn parse_snapshot(id: &str) -> Result<SnapshotId> {
    id.parse().map_err(|_| {
        Fault::new(codes::INVALID_CHUNK, "invalid snapshot ID: it must have 64 hexadecimal digits")
    })
}
