//! The messages about cached directories between the leader and the agents.

use tenon_engine::{AttemptId, Report};
use tenon_proto::agent::v1::{
    self as proto, CoordinatorMessage, DirectoryCacheRequest, coordinator_message, report,
};

use super::GrantedDirectory;
use crate::replica::{Replica, Suspect};
use crate::wire::attempt_from_wire;

/// Adds the requests for cached directories, and the chunk store of a local run, to a message that
/// starts an attempt. Other messages do not change.
pub(crate) fn add_requests(replica: &Replica, message: &mut CoordinatorMessage) {
    let Some(coordinator_message::Message::Start(task)) = &mut message.message else { return };
    let Ok(attempt) = attempt_from_wire(task.attempt.clone()) else { return };
    let local_directory = replica.local_caches().map(|caches| caches.chunk_directory());
    let local_directory = local_directory.unwrap_or_default().to_string_lossy().into_owned();
    if let Some(inputs) = &mut task.inputs {
        inputs.local_directory.clone_from(&local_directory);
    }
    let Some(grant) = replica.directory_caches().grant(&attempt) else { return };
    let request = |directory| to_request(replica, directory, &local_directory);
    task.directory_caches = grant.directories.iter().map(request).collect();
}

fn to_request(
    replica: &Replica,
    directory: &GrantedDirectory,
    local_directory: &str,
) -> DirectoryCacheRequest {
    let (identity, source) = (&directory.identity, directory.source.as_ref());
    // If the quota is unreadable, the coordinator stops when it applies the save.
    let quota = replica.storage_quota(&identity.namespace).unwrap_or_default();
    let (available, limit_message) = replica.directory_caches().available(identity, quota);
    DirectoryCacheRequest {
        path: identity.path.clone(),
        key: identity.key.clone(),
        pool: identity.pool.clone(),
        snapshot: source.map(|source| source.snapshot.clone()).unwrap_or_default(),
        source: source.map(|source| source.description.clone()).unwrap_or_default(),
        // With 0, the agent skips the save without a warning.
        max_bytes: if directory.may_save { available.max(1) } else { 0 },
        limit_message,
        is_from_other_task: source.is_some_and(|source| source.is_other_task),
        local_directory: local_directory.to_owned(),
        is_build_cache: identity.variant_of.is_some(),
        pending_saves: directory.pending_saves.clone(),
    }
}

/// Returns whether a report is a save for which the attempt has no grant. Such a report must not be
/// proposed, because the cluster may contain a coordinator that cannot decode it.
pub(crate) fn is_unexpected_save(replica: &Replica, attempt: &AttemptId, report: &Report) -> bool {
    matches!(report, Report::DirectoryCachesSaved { .. })
        && replica.directory_caches().grant(attempt).is_none()
}

/// Requests a check of the snapshots that an agent could not restore.
pub(crate) fn note_suspects(replica: &Replica, report: &proto::Report) {
    let Some(report::What::Ended(ended)) = &report.what else { return };
    if ended.directory_caches.iter().all(|used| used.problem.is_empty()) {
        return;
    }
    let attempt = attempt_from_wire(report.attempt.clone()).ok();
    let grant = attempt.and_then(|attempt| replica.directory_caches().grant(&attempt));
    for snapshot in grant.into_iter().flat_map(|grant| grant.snapshots()) {
        replica.suspects().add(Suspect::Snapshot(snapshot.to_owned()));
    }
}

/// Adds the notices and durations of an attempt's grant to the report of its end, for its event.
///
/// Also removes the snapshots of caches that come from tasks with Secrets. Submitters of all
/// namespaces can download any snapshot whose ID they know.
pub(crate) fn add_notices(replica: &Replica, attempt: &AttemptId, report: &mut Report) {
    let Report::Ended { directory_caches, .. } = report else { return };
    let Some(grant) = replica.directory_caches().grant(attempt) else { return };
    for used in directory_caches {
        let directory = grant.directories.iter().find(|it| it.identity.path == used.path);
        used.message = used.message.take().or_else(|| directory?.notice.clone());
        used.cold_task_ms = used.snapshot.as_ref().and_then(|_| directory?.cold_task_ms);
        if directory.is_none_or(|directory| !directory.identity.secrets.is_none()) {
            used.snapshot = None;
        }
    }
}
