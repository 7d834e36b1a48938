//! Checks that an agent only reports snapshots that it has uploaded or received.
//!
//! A reported snapshot becomes readable for the namespace of the attempt, and for the agents of later
//! attempts. An agent that could name any snapshot could therefore read the files of all namespaces.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::try_join_all;
use tenon_blobs::SnapshotId;
use tenon_fault::{Fault, Result};
use tenon_node::{Handle, Holder};
use tenon_proto::agent::v1::{AgentMessage, Report, agent_message, report};
use tokio::time::{Instant, timeout};

/// The timeout for each request of a check, during which the agent's session waits.
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);
/// The number of snapshots whose receipts are looked up at the same time.
const BATCH_SIZE: usize = 16;
/// The reason that replaces a foreign snapshot in a report.
const NOT_UPLOADED: &str = "the coordinator has no record that the agent has uploaded the files";

/// Removes the snapshots from an agent's reports that `holder` has neither uploaded nor received.
///
/// After an error, the message must not be applied. The agent repeats it in its next session, so
/// that a temporary problem does not discard its files.
pub(crate) async fn remove_foreign_snapshots(
    node: &Handle,
    holder: &Holder,
    message: &mut AgentMessage,
) -> Result<()> {
    let reports = match &mut message.message {
        Some(agent_message::Message::Reports(reports)) => &mut reports.reports[..],
        Some(agent_message::Message::Report(report)) => std::slice::from_mut(report),
        _ => return Ok(()),
    };
    let mut named = BTreeSet::new();
    for report in reports.iter_mut() {
        retain_snapshots(report, |snapshot| {
            named.insert(snapshot.to_owned());
            true
        });
    }
    let foreign = find_foreign(node, holder, named).await?;
    if foreign.is_empty() {
        return Ok(());
    }
    for report in reports {
        retain_snapshots(report, |snapshot| {
            let is_foreign = foreign.contains(snapshot);
            if is_foreign {
                tracing::warn!(?holder, "ignoring a snapshot that the agent has not uploaded");
            }
            !is_foreign
        });
    }
    Ok(())
}

/// Removes the foreign snapshots from the claims that a leaving agent has saved. The agent is then
/// asked to save these claims again.
pub(crate) async fn remove_foreign_claims<Claim>(
    node: &Handle,
    holder: &Holder,
    saved: &mut Vec<(Claim, String)>,
) -> Result<()> {
    let named: BTreeSet<String> = saved.iter().map(|(_, snapshot)| snapshot.clone()).collect();
    let foreign = find_foreign(node, holder, named).await?;
    if !foreign.is_empty() {
        tracing::warn!(?holder, "ignoring a snapshot that the agent has not uploaded");
        saved.retain(|(_, snapshot)| !foreign.contains(snapshot));
    }
    Ok(())
}

/// Calls `keep` for each snapshot that a report adds to the state. If it returns false, the report
/// says instead that these files were not saved.
fn retain_snapshots(report: &mut Report, mut keep: impl FnMut(&str) -> bool) {
    let mut is_removed = |snapshot: &str| !snapshot.is_empty() && !keep(snapshot);
    match &mut report.what {
        Some(report::What::ArtifactsSaved(saved)) => {
            for artifact in &mut saved.artifacts {
                if is_removed(&artifact.snapshot) {
                    artifact.snapshot.clear();
                    artifact.page.clear();
                    (artifact.bytes, artifact.files) = (0, 0);
                    NOT_UPLOADED.clone_into(&mut artifact.problem);
                }
            }
        }
        Some(report::What::DirectoryCachesSaved(saved)) => {
            for cache in &mut saved.caches {
                if is_removed(&cache.snapshot) {
                    cache.snapshot.clear();
                    NOT_UPLOADED.clone_into(&mut cache.problem);
                }
            }
        }
        Some(report::What::Ended(ended)) => {
            for used in &mut ended.workspaces {
                if used.saved.take_if(|saved| is_removed(&saved.snapshot)).is_some() {
                    NOT_UPLOADED.clone_into(&mut used.message);
                }
            }
            if let Some(inputs) = &mut ended.inputs
                && inputs.snapshots.values().any(|snapshot| is_removed(&snapshot.id))
            {
                inputs.snapshots.clear();
                NOT_UPLOADED.clone_into(&mut inputs.problem);
            }
        }
        Some(
            report::What::Started(_)
            | report::What::Prepared(_)
            | report::What::Observed(_)
            | report::What::StepStarted(_)
            | report::What::Output(_)
            | report::What::StepEnded(_)
            | report::What::SidecarStarted(_)
            | report::What::SidecarEnded(_)
            | report::What::Warning(_)
            | report::What::Hosts(_)
            | report::What::Tested(_),
        )
        | None => {}
    }
}

/// Returns those of the `named` snapshots that `holder` has neither uploaded nor received.
async fn find_foreign(
    node: &Handle,
    holder: &Holder,
    named: BTreeSet<String>,
) -> Result<BTreeSet<String>> {
    let named = Vec::from_iter(named);
    let mut foreign = BTreeSet::new();
    for batch in named.chunks(BATCH_SIZE) {
        let checks: Vec<_> = batch.iter().map(|id| is_uploaded(node, holder, id)).collect();
        let answers = timeout(CHECK_TIMEOUT, try_join_all(checks)).await;
        let answers = batch.iter().zip(answers.map_err(|_| Fault::deadline())??);
        foreign.extend(answers.filter(|(_, is_own)| !is_own).map(|(id, _)| id.clone()));
    }
    if foreign.is_empty() {
        return Ok(foreign);
    }
    // A new leader may not know all attempts yet.
    node.read_barrier(Instant::now() + CHECK_TIMEOUT).await?;
    let Holder::Agent(name) = holder.clone() else { return Ok(foreign) };
    for received in node.snapshots_of_agent(name.clone()).await? {
        foreign.remove(&received.to_string());
    }
    // The grant for cached directories outlives its attempt.
    let without_granted = node.read_directory_caches(move |table| {
        for grant in table.grants().filter(|grant| grant.agent == name) {
            for granted in grant.snapshots() {
                foreign.remove(granted);
            }
        }
        foreign
    });
    without_granted.await
}

async fn is_uploaded(node: &Handle, holder: &Holder, snapshot: &str) -> Result<bool> {
    let Ok(id) = snapshot.parse::<SnapshotId>() else { return Ok(false) };
    node.had_receipt_recently(holder, id).await
}

#[cfg(test)]
mod tests {
    use tenon_proto::agent::v1::{Ended, InputsSnapshot, InputsUse};

    use super::*;

    #[test]
    fn a_result_with_one_foreign_snapshot_is_not_cached() {
        let report_with = |inputs: InputsUse| {
            let ended = Ended { inputs: Some(inputs), ..Ended::default() };
            Report { what: Some(report::What::Ended(ended)), ..Report::default() }
        };
        let entry = |id: &str| (id.to_owned(), InputsSnapshot { id: id.to_owned(), bytes: 1 });
        let snapshots = [entry("own"), entry("foreign")].into();
        let mut report = report_with(InputsUse { snapshots, ..InputsUse::default() });
        retain_snapshots(&mut report, |snapshot| snapshot == "own");
        let problem = NOT_UPLOADED.to_owned();
        assert_eq!(report, report_with(InputsUse { problem, ..InputsUse::default() }));
    }
}
