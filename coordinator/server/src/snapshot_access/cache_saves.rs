//! Checks that an agent only saves its own files as a cached directory.
//!
//! The next attempt on an agent may download the snapshot of its cache. An agent that could name any
//! snapshot in a save could therefore read the files of all namespaces.

use std::time::Duration;

use tenon_blobs::SnapshotId;
use tenon_fault::Result;
use tenon_node::{Handle, Holder};
use tenon_proto::agent::v1::{AgentMessage, agent_message, report};

/// The timeout for checking all saves of one message, during which the agent's session waits.
const CHECK_TIMEOUT: Duration = Duration::from_secs(3);

/// Removes the snapshots from an agent's saves that `holder` has neither uploaded nor received.
pub(crate) async fn remove_foreign_saves(
    node: &Handle,
    holder: &Holder,
    message: &mut AgentMessage,
) {
    let reports = match &mut message.message {
        Some(agent_message::Message::Reports(reports)) => &mut reports.reports[..],
        Some(agent_message::Message::Report(report)) => std::slice::from_mut(report),
        _ => return,
    };
    let deadline = tokio::time::Instant::now() + CHECK_TIMEOUT;
    for report in reports {
        let Some(report::What::DirectoryCachesSaved(saved)) = &mut report.what else { continue };
        for cache in &mut saved.caches {
            if cache.snapshot.is_empty() {
                continue;
            }
            let check = is_own_snapshot(node, holder, cache.snapshot.clone());
            let result = tokio::time::timeout_at(deadline, check).await;
            if !matches!(result, Ok(Ok(true))) {
                tracing::warn!(?holder, ?result, "cannot confirm the upload of a cached directory");
                cache.snapshot.clear();
                "the coordinator could not confirm the upload".clone_into(&mut cache.problem);
            }
        }
    }
}

async fn is_own_snapshot(node: &Handle, holder: &Holder, snapshot: String) -> Result<bool> {
    let Ok(id) = snapshot.parse::<SnapshotId>() else { return Ok(false) };
    if let Holder::Agent(name) = holder {
        let name = name.clone();
        let is_granted = node.read_directory_caches(move |table| {
            let mut own = table.grants().filter(|grant| grant.agent == name);
            own.any(|grant| grant.snapshots().any(|granted| granted == snapshot))
        });
        if is_granted.await? {
            return Ok(true);
        }
    }
    node.has_receipt(holder, id).await
}
