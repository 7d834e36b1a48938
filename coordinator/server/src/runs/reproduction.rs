//! The API operation for `tenon runs reproduce`.

use tenon_fault::Result;
use tenon_proto::control::v1::{GetReproductionRequest, Reproduction};
use tenon_query::fields;

use crate::api::{Api, RequestContext};
use crate::snapshot_access::{parse_snapshots, restricted_holder};

impl Api {
    /// Returns the input with which a task has started, and lets the caller download its files.
    pub async fn get_reproduction(
        &self,
        request: GetReproductionRequest,
        context: RequestContext,
    ) -> Result<Reproduction> {
        let run = fields::run_id(&request.id)?;
        self.barrier(&context).await?;
        self.check_run_visible(&context.caller, run).await?;
        let describe = self.node.describe_reproduction(run, request.task);
        let reproduction = self.before_deadline(&context, describe).await?;
        let find = self.node.find_reproduction_refusal(run, &reproduction);
        if let Some(refusal) = self.before_deadline(&context, find).await? {
            if !self.is_operator_of(run, &context).await {
                return Err(refusal);
            }
            self.git.check_credentials_of(run).await?;
        }
        // The state only assigns the final snapshots of a run to its namespace.
        if let Some(holder) = restricted_holder(&context.caller) {
            for id in parse_snapshots(reproduction.claims.iter().map(|claim| &claim.snapshot)) {
                self.before_deadline(&context, self.node.issue_receipt(&holder, id)).await?;
            }
        }
        Ok(reproduction)
    }
}
