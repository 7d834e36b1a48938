//! Saves workspaces whose only copy is on this agent, before the agent leaves the cluster.

use tenon_blobs::Error;
use tenon_proto::agent::v1::ClaimUse;
use tenon_task::cancel::Cancel;
use tokio_util::sync::CancellationToken;

use super::Workspaces;
use super::marker::Marker;

impl Workspaces {
    /// Saves a workspace that no task is using, and returns the ID of the snapshot. Returns `None`
    /// if this agent does not have the files of the workspace.
    pub async fn save_unused(
        &self,
        claim: &ClaimUse,
        stop: &CancellationToken,
    ) -> Result<Option<String>, Error> {
        let Some(store) = &self.store else { return Ok(None) };
        let Ok(dir) = store.directory(claim) else { return Ok(None) };
        let _in_use = store.uses_of(&dir).used.read_owned().await;
        if !Marker::of(claim).matches(&dir, claim) {
            return Ok(None);
        }
        let cancel = Cancel { unwanted: stop.clone(), ..Cancel::default() };
        Ok(Some(store.save(&dir, claim, None, None, &cancel).await?.0.snapshot))
    }
}
