//! Decides who may upload, download and use the snapshots of workspaces. The ID of a snapshot
//! appears in events, so knowing it permits nothing.
//!
//! - A user can read the snapshots of the namespaces in which the user is a submitter, and the
//!   snapshots that the user has just uploaded.
//! - An agent can read the snapshots of its current attempts, and of the shells that it must open.
//! - A run can start with a snapshot of its own namespace, or with one that its submitter can read.
//!   A pull request is limited to the snapshots of its parent runs.
//!
//! A user proves an upload by sending the root chunk of the snapshot. The root contains the IDs of
//! the other chunks, which only somebody who has the files or can read the snapshot knows. An
//! agent proves the upload of each snapshot that it reports in the same way.

mod downloads;
mod packs;
mod reports;

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use tenon_blobs::{ChunkId, EncodedChunk, SnapshotId, sorted_chunks_of};
use tenon_engine::RunId;
use tenon_fault::{Fault, Result, codes};
use tenon_node::Holder;
use tenon_node::chunks::to_fault;
use tenon_proto::control::v1::WorkspaceSource;
use tenon_service::{blocking, with_permit};
use tenon_trust::Subject;
use tokio::time::Instant;

use crate::access::{Caller, CallerIdentity};
use crate::api::{Api, RequestContext};
pub use downloads::Downloads;
use downloads::WantedChunk;
pub(crate) use reports::{remove_foreign_claims, remove_foreign_snapshots};

/// The API method whose permissions determine the namespaces in which a user can read files.
const DOWNLOAD_METHOD: &str = "tenon.control.v1.Files/GetChunks";

/// Returns the identity of a caller whose access to snapshots is restricted, or `None` if the caller
/// can read all snapshots.
pub(crate) fn restricted_holder(caller: &Caller) -> Option<Holder> {
    match &caller.identity {
        CallerIdentity::User { id, .. } if !caller.can_access_all() => {
            Some(Holder::Token(id.clone()))
        }
        CallerIdentity::Machine(certificate) => match &certificate.subject {
            Subject::Agent(name) => Some(Holder::Agent(name.clone())),
            Subject::Node(_) => None,
        },
        _ => None,
    }
}

/// Returns the identity of a user who has to prove uploads.
fn restricted_token(caller: &Caller) -> Option<Holder> {
    restricted_holder(caller).filter(|holder| matches!(holder, Holder::Token(_)))
}

/// Returns the caller's identity if an upload with this number of chunks can earn it a receipt. For
/// agents, only uploads of one chunk can, because they always send the root of a snapshot
/// separately.
fn find_proving_holder(caller: &Caller, chunks: usize) -> Option<Holder> {
    if chunks == 1 { restricted_holder(caller) } else { restricted_token(caller) }
}

impl Api {
    /// Returns the IDs of the chunks that the caller must upload.
    pub async fn find_missing_chunks(
        &self,
        ids: Vec<ChunkId>,
        context: &RequestContext,
    ) -> Result<Vec<ChunkId>> {
        let missing = self.node.missing_chunks(ids.clone()).await?;
        // An upload ends with a query for the root alone. The user must send the root even if
        // somebody else has already uploaded the same directory.
        if missing.is_empty() && ids.len() == 1 && restricted_holder(&context.caller).is_some() {
            return find_roots(self.node.get_chunks(ids).await?).await;
        }
        Ok(missing)
    }

    /// Stores verified chunks, and records which snapshots the caller has uploaded.
    pub async fn upload_chunks(
        &self,
        chunks: Vec<EncodedChunk>,
        context: &RequestContext,
    ) -> Result<()> {
        self.node.put_chunks(chunks.clone()).await?;
        if let Some(holder) = find_proving_holder(&context.caller, chunks.len()) {
            for root in find_roots(chunks).await? {
                let receipt = self.node.issue_receipt(&holder, SnapshotId(root));
                self.before_deadline(context, receipt).await?;
            }
        }
        Ok(())
    }

    /// Returns chunks. Fails unless each of them belongs to a snapshot that the caller can read.
    pub async fn download_chunks(
        &self,
        ids: Vec<ChunkId>,
        context: &RequestContext,
    ) -> Result<Vec<EncodedChunk>> {
        let chunks = match self.node.get_chunks(ids.clone()).await {
            Err(fault) if fault.code() == codes::NOT_FOUND_CHUNK && self.node.may_have_packs() => {
                let search = self.find_in_packs(ids.clone(), context);
                self.before_deadline(context, search).await?.ok_or(fault)
            }
            chunks => chunks,
        };
        if chunks.as_ref().is_err_and(|fault| fault.code() == codes::NOT_FOUND_CHUNK) {
            self.node.suspect_chunks(&ids).await;
        }
        let chunks = chunks?;
        self.node.note_download(&chunks).await?;
        let Some(holder) = restricted_holder(&context.caller) else { return Ok(chunks) };
        let copies = chunks.clone();
        let wanted: Vec<_> =
            blocking(move || Ok(copies.iter().map(WantedChunk::new).collect())).await?;
        for chunk in wanted {
            if !self.downloads.covers(&holder, chunk)
                && !self.begin_download(&holder, chunk, context).await?
            {
                let owner = match holder {
                    Holder::Agent(_) => "a task of this agent",
                    _ => "a namespace in which you can start runs",
                };
                let message = format!("chunk {} does not belong to {owner}", chunk.id);
                return Err(Fault::new(codes::DENIED_CHUNK, message));
            }
        }
        Ok(chunks)
    }

    /// Lets new runs in a namespace start with those of the given snapshots that the caller can
    /// read. The coordinator refuses runs with other foreign snapshots.
    pub(crate) async fn pass_snapshots(
        &self,
        ids: Vec<SnapshotId>,
        namespace: &str,
        context: &RequestContext,
    ) -> Result<()> {
        if ids.is_empty() || matches!(context.caller.identity, CallerIdentity::AuthDisabled) {
            return Ok(());
        }
        let reader = context.caller.for_method(DOWNLOAD_METHOD)?;
        let namespace = Holder::Namespace(namespace.to_owned());
        let pass = async {
            let ids = BTreeSet::from_iter(ids);
            let denied = self.find_unreadable(&reader, &ids, context.deadline).await?;
            for id in ids.difference(&denied) {
                self.node.issue_receipt(&namespace, *id).await?;
            }
            Ok(())
        };
        self.before_deadline(context, pass).await
    }

    /// Calls [`Api::pass_snapshots`] for the workspaces that a rerun binds to new sources.
    pub(crate) async fn pass_rerun_snapshots(
        &self,
        run: RunId,
        workspaces: &[WorkspaceSource],
        context: &RequestContext,
    ) -> Result<()> {
        let prefix = tenon_intake::sent("");
        let ids = parse_snapshots(
            workspaces.iter().filter_map(|bound| bound.source.strip_prefix(&prefix)),
        );
        if ids.is_empty() {
            return Ok(());
        }
        let original = self.read(context, run, move |node| node.get_run(run)).await?;
        self.pass_snapshots(ids, &original.namespace, context).await
    }

    /// Lets an agent download the snapshots that it needs for a shell. After an error, the shell
    /// opens without these files.
    pub(crate) async fn lend_snapshots(
        &self,
        ids: Vec<SnapshotId>,
        agent: &str,
        context: &RequestContext,
    ) {
        if matches!(context.caller.identity, CallerIdentity::AuthDisabled) {
            return;
        }
        let holder = Holder::Agent(agent.to_owned());
        for id in ids {
            let receipt = self.node.issue_receipt(&holder, id);
            if let Err(error) = self.before_deadline(context, receipt).await {
                tracing::warn!(%error, agent, "cannot give an agent access to the files for a shell");
            }
        }
    }

    async fn can_user_read(
        &self,
        user: &Caller,
        id: SnapshotId,
        deadline: Instant,
    ) -> Result<bool> {
        Ok(self.find_unreadable(user, &[id].into(), deadline).await?.is_empty())
    }

    /// Returns those of the snapshots that a user cannot read.
    async fn find_unreadable(
        &self,
        user: &Caller,
        ids: &BTreeSet<SnapshotId>,
        deadline: Instant,
    ) -> Result<BTreeSet<SnapshotId>> {
        let mut unproven = BTreeSet::new();
        let Some(token) = restricted_token(user) else { return Ok(unproven) };
        for id in ids {
            if !self.node.has_receipt(&token, *id).await? {
                unproven.insert(*id);
            }
        }
        let user = user.clone();
        self.node.find_snapshots_not_of(unproven, move |it| user.can_access(it), deadline).await
    }

    /// Searches the snapshots that the caller can read for a chunk. Returns whether one of them
    /// contains it, and remembers this snapshot for the next requests.
    ///
    /// A download begins with the root, which names its snapshot. All of the caller's snapshots are
    /// only read if a download continues after a pause or on another coordinator.
    async fn begin_download(
        &self,
        holder: &Holder,
        chunk: WantedChunk,
        context: &RequestContext,
    ) -> Result<bool> {
        let root = SnapshotId(chunk.id);
        if let Holder::Agent(name) = holder {
            let own = self.node.snapshots_of_agent(name.clone()).await?;
            if self.search_snapshots(holder, chunk, own, context).await? {
                return Ok(true);
            }
            // This coordinator may not know the agent's newest attempt yet.
            self.before_deadline(context, self.node.read_barrier(context.deadline)).await?;
            let mut own = self.node.snapshots_of_agent(name.clone()).await?;
            if chunk.is_root && self.node.has_receipt(holder, root).await? {
                own.insert(root);
            }
            return self.search_snapshots(holder, chunk, own, context).await;
        }
        let search = self.search_snapshots_of_user(holder, chunk, context);
        self.before_deadline(context, with_permit(&self.downloads.search_permits, search)).await
    }

    async fn search_snapshots_of_user(
        &self,
        holder: &Holder,
        chunk: WantedChunk,
        context: &RequestContext,
    ) -> Result<bool> {
        let root = SnapshotId(chunk.id);
        if chunk.is_root {
            return Ok(self.can_user_read(&context.caller, root, context.deadline).await?
                && self.search_snapshots(holder, chunk, [root].into(), context).await?);
        }
        self.search_snapshots(holder, chunk, self.find_snapshots_of_user(context).await?, context)
            .await
    }

    /// Returns the snapshots of the namespaces that the caller can access.
    async fn find_snapshots_of_user(
        &self,
        context: &RequestContext,
    ) -> Result<BTreeSet<SnapshotId>> {
        self.before_deadline(context, self.node.read_barrier(context.deadline)).await?;
        let (node, user) = (self.node.clone(), context.caller.clone());
        blocking(move || {
            let mut own = BTreeSet::new();
            node.visit_snapshots(&mut |namespace, id| {
                own.extend(user.can_access(namespace).then_some(id));
                ControlFlow::Continue(())
            })?;
            Ok(own)
        })
        .await
    }

    /// Searches the packs of all snapshots that the caller can read, for a download that continues
    /// after a pause or on another coordinator. Returns `None` unless all chunks are found.
    async fn find_in_packs(
        &self,
        ids: Vec<ChunkId>,
        context: &RequestContext,
    ) -> Result<Option<Vec<EncodedChunk>>> {
        let search = async {
            let snapshots = match restricted_holder(&context.caller) {
                Some(Holder::Agent(name)) => self.node.snapshots_of_agent(name).await?,
                Some(_) => self.find_snapshots_of_user(context).await?,
                None => self.node.find_needed_snapshots().await?,
            };
            self.node.search_packs(snapshots, ids.clone()).await
        };
        let found = with_permit(&self.downloads.search_permits, search).await?;
        Ok(ids.iter().map(|id| found.iter().find(|chunk| chunk.id == *id).cloned()).collect())
    }

    /// Returns whether one of the given snapshots contains a chunk. If so, `holder` may continue to
    /// download this snapshot.
    async fn search_snapshots(
        &self,
        holder: &Holder,
        chunk: WantedChunk,
        snapshots: BTreeSet<SnapshotId>,
        context: &RequestContext,
    ) -> Result<bool> {
        for id in snapshots.into_iter().filter(|id| !chunk.is_root || id.0 == chunk.id) {
            // Agents must not wait for the manifests of users, whose searches have their own permits.
            let read = self.node.read_chunks(move |store| Ok(sorted_chunks_of(id, store)));
            match self.before_deadline(context, read).await? {
                Ok(chunks) if chunk.belongs_to(id, &chunks) => {
                    self.downloads.add(holder.clone(), id, chunks);
                    return Ok(true);
                }
                Err(error) if chunk.is_root => return Err(to_fault(&error)),
                // A damaged snapshot must not prevent the download of another one.
                Ok(_) | Err(_) => {}
            }
        }
        Ok(false)
    }
}

/// Parses the IDs of snapshots. Invalid IDs are skipped, because the coordinator reports them.
pub(crate) fn parse_snapshots(ids: impl Iterator<Item = impl AsRef<str>>) -> Vec<SnapshotId> {
    ids.filter_map(|id| id.as_ref().parse().ok()).collect()
}

/// Returns the IDs of the chunks that are the roots of snapshots.
async fn find_roots(chunks: Vec<EncodedChunk>) -> Result<Vec<ChunkId>> {
    let roots = chunks.into_iter().filter(EncodedChunk::is_snapshot_root).map(|root| root.id);
    blocking(move || Ok(roots.collect())).await
}
