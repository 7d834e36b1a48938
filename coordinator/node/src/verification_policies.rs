//! Verification policies for Tasks and Pipelines that were fetched from remote references. They
//! apply to every run, regardless of who fetched the references.

use tenon_engine::Submission;
use tenon_fault::Result;
use tenon_service::blocking;
use tokio::time::Instant;

use super::Handle;
use crate::policies;

impl Handle {
    /// Adds the currently stored verification policies to a submission.
    pub(crate) async fn add_policies(
        &self,
        submission: &mut Submission,
        deadline: Instant,
    ) -> Result<()> {
        let Submission { resolved, tasks, pipelines, .. } = &*submission;
        let is_fetched = |key: &String| tasks.contains_key(key) || pipelines.contains_key(key);
        if !resolved.keys().any(is_fetched) {
            return Ok(());
        }
        // A policy that was just stored through another node must apply too.
        self.read_barrier(deadline).await?;
        let (handle, mut flags) = (self.clone(), submission.flags.clone());
        let namespace = tenon_replica::history::namespace_of(submission);
        let hold = move || {
            policies::add_cluster_policies(&handle, &namespace, &mut flags)?;
            Ok(flags)
        };
        submission.flags = blocking(hold).await?;
        Ok(())
    }
}
