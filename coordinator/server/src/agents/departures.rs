//! The API operation with which an agent prepares to leave the cluster.

use tenon_blobs::SnapshotId;
use tenon_engine::Time;
use tenon_engine::shared::ClaimDirectory;
use tenon_fault::{Fault, Result, codes};
use tenon_proto::agent::v1::{ClaimUse, PrepareExitRequest, PrepareExitResponse, claim_use};
use tenon_replica::command::SaveClaims;
use tenon_replica::coordinator::Coordinator;
use tenon_trust::Subject;

use crate::access::now;
use crate::api::{Api, RequestContext};
use crate::snapshot_access::{remove_foreign_claims, restricted_holder};

impl Api {
    /// Records the snapshots that a leaving agent has saved. Returns the number of attempts that
    /// the agent still has, and the claims that it must still save.
    pub async fn prepare_exit(
        &self,
        PrepareExitRequest { agent, incarnation, saved }: PrepareExitRequest,
        context: RequestContext,
    ) -> Result<PrepareExitResponse> {
        Subject::check_agent(&agent)?;
        context.caller.check_agent_name(&agent)?;
        let mut snapshots = saved.into_iter().map(parse_saved_claim).collect::<Result<Vec<_>>>()?;
        if let Some(holder) = restricted_holder(&context.caller) {
            let check = remove_foreign_claims(&self.node, &holder, &mut snapshots);
            self.before_deadline(&context, check).await?;
        }
        if snapshots.is_empty() {
            self.barrier(&context).await?;
        } else {
            let (time, agent) = (Time(now()), agent.clone());
            self.perform(SaveClaims { time, agent, incarnation, snapshots }, &context).await?;
        }
        let remaining = self.node.query(move |it: &Coordinator| {
            let engine = it.replica().engine();
            PrepareExitResponse {
                attempts: engine.used().get(&agent).map_or(0, |used| used.attempts),
                unsaved: engine.unsaved_claims(&agent).into_iter().map(to_claim_use).collect(),
            }
        });
        let stopping = || Fault::new(codes::UNAVAILABLE_STOPPING, "this coordinator is stopping");
        remaining.await.ok_or_else(stopping)
    }
}

fn to_claim_use(ClaimDirectory { name, owner, moves }: ClaimDirectory) -> ClaimUse {
    let from = Some(claim_use::From::OnlyHere(true));
    ClaimUse { name, owner: owner.to_string(), moves, from, save: true, ..ClaimUse::default() }
}

/// Returns the directory of a claim that an agent has saved, and the ID of its snapshot.
fn parse_saved_claim(claim: ClaimUse) -> Result<(ClaimDirectory, String)> {
    let ClaimUse { name, owner, moves, from, .. } = claim;
    match (owner.parse(), from) {
        (Ok(owner), Some(claim_use::From::Snapshot(id))) if id.parse::<SnapshotId>().is_ok() => {
            Ok((ClaimDirectory { name, owner, moves }, id))
        }
        _ => {
            let message = format!("the saved claim {name:?} has an invalid owner or snapshot ID");
            Err(Fault::new(codes::INVALID_CLAIM, message).field("saved"))
        }
    }
}
