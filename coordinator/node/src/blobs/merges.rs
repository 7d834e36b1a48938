//! Merges the changes of tasks with the chunks of the cluster, and stores the result there.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use tenon_blobs::{ChunkStore, Error, MergedSnapshot, ObjectStore, PackAccess, SnapshotId};
use tenon_common::merges;
use tenon_engine::claims::MergeJob;
use tenon_service::with_permit;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};

use super::packs::new_name;
use crate::Handle;
use crate::node::Shared;

/// The maximum number of merges at a time, because each can need much memory.
const MAX_MERGES: usize = 2;
/// The number of layers whose roots are fetched at a time.
const MAX_CONCURRENT_FETCHES: usize = 16;
/// The time for which a failing merge is repeated. It does not pass while the probes show that the
/// object store fails.
const RETRY_TIMEOUT: Duration = Duration::from_secs(120);
/// The interval between these attempts.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Does the merges of the leader until the node stops.
pub(crate) async fn serve_merges(node: Weak<Shared>) {
    let Some(users) = Handle::if_running(&node).map(|(_, member)| member.users.clone()) else {
        return;
    };
    let permits = Arc::new(Semaphore::new(MAX_MERGES));
    merges::serve(users, |job| merge_with_retries(node.clone(), permits.clone(), Arc::new(job)))
        .await;
}

async fn merge_with_retries(
    node: Weak<Shared>,
    permits: Arc<Semaphore>,
    job: Arc<MergeJob>,
) -> Result<MergedSnapshot, String> {
    let mut deadline = None;
    // A node that is stopping leaves the merge to the next leader.
    while let Some(handle) = Handle::if_running(&node).map(|(handle, _)| handle) {
        let is_outage =
            handle.has_object_store() && handle.require_object_store(PackAccess::Write).is_err();
        if is_outage && deadline.is_some() {
            deadline = Some(Instant::now() + RETRY_TIMEOUT);
            drop(handle);
            sleep(RETRY_INTERVAL).await;
            continue;
        }
        let reason = match with_permit(&permits, handle.merge_and_store(job.clone())).await {
            Ok(Ok(merged)) => return Ok(merged),
            Ok(Err(error @ (Error::Missing { .. } | Error::Damaged { .. }))) => {
                for snapshot in job.base.iter().chain(&job.layers) {
                    handle.suspect_snapshot(snapshot.clone()).await;
                }
                return Err(format!("the cluster has lost some of its files [{}]", error.code()));
            }
            Ok(Err(error)) if !error.is_transient() => {
                return Err(format!("{error} [{}]", error.code()));
            }
            Ok(Err(error)) => format!("{error} [{}]", error.code()),
            Err(fault) => fault.to_string(),
        };
        if Instant::now() > *deadline.get_or_insert_with(|| Instant::now() + RETRY_TIMEOUT) {
            return Err(reason);
        }
        drop(handle);
        tracing::debug!(run = %job.id.run, reason, "cannot merge the changes of tasks; retrying");
        sleep(RETRY_INTERVAL).await;
    }
    std::future::pending().await
}

impl Handle {
    async fn merge_and_store(
        &self,
        job: Arc<MergeJob>,
    ) -> tenon_fault::Result<Result<MergedSnapshot, Error>> {
        let sources = match merges::sources_of(&job) {
            Ok(sources) => sources,
            Err(error) => return Ok(Err(error)),
        };
        let member = self.require_member()?;
        if member.blobs.shared().is_some() {
            // The merge reads one layer after the other, and then finds their lists in the cache.
            let fetch = |id: SnapshotId| async move {
                drop(self.get_chunks_of(Some(id), vec![id.0]).await);
            };
            stream::iter(sources.clone()).for_each_concurrent(MAX_CONCURRENT_FETCHES, fetch).await;
        }
        let work = move |chunks: &dyn ChunkStore| {
            let merged = merges::merge(&job, chunks)?;
            store(&merged, &sources, chunks, member.blobs.shared()).map(|()| merged)
        };
        self.read_chunks(move |chunks| Ok(work(chunks))).await
    }
}

fn store(
    merged: &MergedSnapshot,
    sources: &[SnapshotId],
    chunks: &dyn ChunkStore,
    objects: Option<&ObjectStore>,
) -> Result<(), Error> {
    match objects {
        // The run needs its sources until it has ended, so the garbage collection keeps them.
        Some(objects) if !sources.contains(&merged.id) => {
            objects.write_merged(merged, sources, chunks, &new_name)
        }
        Some(_) => Ok(()),
        None => merged.description.store(merged.id, chunks),
    }
}
