//! Merges the changes of tasks with separate workspaces, while this coordinator is the leader.
//!
//! The pending merges follow from the replicated state, so a new leader repeats those that have no
//! result yet.

use std::collections::BTreeMap;
use std::time::Duration;

use tenon_blobs::{ChunkStore, Conflict, Error, MergedSnapshot, SnapshotId};
use tenon_engine::claims::{Conflicts, MergeId, MergeJob, MergeOutcome, MergedFiles};
use tenon_replica::Coordinator;
use tenon_replica::command::Command;
use tenon_replica::threads::apply_thread::ApplyInput;
use tenon_replica::wall_clock::now;
use tokio::sync::{mpsc, oneshot};
use tokio::task::{AbortHandle, JoinSet};

use crate::executor_link::answer_of;

/// The timeout for storing the outcome of a merge, in milliseconds.
const REQUEST_TIMEOUT_MS: i64 = 10_000;
/// The interval between attempts to store the outcome of a merge.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Returns the IDs of all snapshots that a merge reads. The base comes first.
///
/// # Errors
///
/// Returns an error if an agent has reported an invalid ID.
pub fn sources_of(job: &MergeJob) -> Result<Vec<SnapshotId>, Error> {
    let invalid = |_| Error::Io {
        action: "merge",
        path: job.id.claim.clone().into(),
        source: std::io::Error::other("an agent has reported an invalid ID of a snapshot"),
    };
    job.base.iter().chain(&job.layers).map(|id| id.parse().map_err(invalid)).collect()
}

/// Merges the snapshots of a job, without storing the result. Blocks the thread.
///
/// # Errors
///
/// Returns an error if a snapshot cannot be read, or if the result exceeds a limit.
pub fn merge(job: &MergeJob, store: &dyn ChunkStore) -> Result<MergedSnapshot, Error> {
    let sources = sources_of(job)?;
    let (base, layers) = sources.split_at(usize::from(job.base.is_some()));
    let follows = |later: usize, earlier: usize| job.follows(later, earlier);
    tenon_blobs::merge(base.first().copied(), layers, &job.writers, &follows, store)
}

/// Does the merges of a coordinator until it stops. `merge_and_store` returns a snapshot that is
/// stored, or the reason for users why there is none.
pub async fn serve<Merging>(
    users: mpsc::Sender<ApplyInput>,
    merge_and_store: impl Fn(MergeJob) -> Merging,
) where
    Merging: Future<Output = Result<MergedSnapshot, String>> + Send + 'static,
{
    let Some(signal) = query(&users, Coordinator::merge_signal).await else { return };
    let (mut tasks, mut started) = (JoinSet::new(), BTreeMap::<MergeId, AbortHandle>::new());
    while let Some(pending) = query(&users, Coordinator::pending_merges).await {
        for (_, task) in started.extract_if(.., |id, _| !pending.contains(id)) {
            task.abort();
        }
        for id in pending {
            if started.contains_key(&id) {
                continue;
            }
            let wanted = id.clone();
            let find =
                move |coordinator: &Coordinator| coordinator.replica().engine().merge_job(&wanted);
            let Some(job) = query(&users, find).await.flatten() else { continue };
            let (users, merging) = (users.clone(), merge_and_store(job.clone()));
            let task = tasks.spawn(async move {
                let outcome = match merging.await {
                    Ok(merged) => MergeOutcome::Merged(describe(&job, &merged)),
                    Err(reason) => MergeOutcome::Failed(reason),
                };
                while !complete(&users, job.id.clone(), outcome.clone()).await {
                    tokio::time::sleep(RETRY_INTERVAL).await;
                }
            });
            started.insert(id, task);
        }
        while tasks.try_join_next().is_some() {}
        tokio::select! {
            () = signal.notified() => {}
            () = users.closed() => return,
        }
    }
}

fn describe(job: &MergeJob, merged: &MergedSnapshot) -> MergedFiles {
    let summarize = |is_in_cache: bool| {
        let found = merged.conflicts.iter().filter(|conflict| conflict.is_in_cache == is_in_cache);
        // Hidden and deeply nested files mean the least to users.
        let Conflict { path, layers, .. } =
            found.clone().min_by_key(|Conflict { path, .. }| {
                let is_hidden = path.iter().any(|name| name.as_encoded_bytes().starts_with(b"."));
                (is_hidden, path.iter().count())
            })?;
        Some(Conflicts {
            path: path.to_string_lossy().into_owned(),
            writers: layers.map(|layer| job.writers[layer].clone()),
            count: found.count(),
        })
    };
    MergedFiles {
        snapshot: Some(merged.id.to_string()),
        bytes: merged.bytes,
        conflicts: summarize(false),
        cache_conflicts: summarize(true),
    }
}

/// Stores the outcome of a merge. Returns whether this has succeeded.
async fn complete(users: &mpsc::Sender<ApplyInput>, id: MergeId, outcome: MergeOutcome) -> bool {
    let create = move |coordinator: &Coordinator| coordinator.complete_merge(id, outcome);
    let Some(command) = query(users, create).await.flatten() else { return false };
    let (answer, answered) = oneshot::channel();
    let (request, deadline) =
        (Command::from(command).into(), now().plus_millis(REQUEST_TIMEOUT_MS));
    users.send(ApplyInput::Request { request, deadline, answer }).await.is_ok()
        && answer_of(users, answered).await.is_some_and(|result| result.is_ok())
}

/// Reads the state of the coordinator. Returns `None` if it has stopped.
async fn query<T: Send + 'static>(
    users: &mpsc::Sender<ApplyInput>,
    read: impl FnOnce(&Coordinator) -> T + Send + 'static,
) -> Option<T> {
    let (reply, seen) = oneshot::channel();
    // The caller may have stopped waiting.
    let look = ApplyInput::Look(Box::new(move |coordinator| drop(reply.send(read(coordinator)))));
    users.send(look).await.ok()?;
    answer_of(users, seen).await
}
