//! Keeps pull requests from changing the commit statuses of a main branch.
//!
//! Statuses belong to commits, and anybody can open a pull request for a commit of the main branch.

use tenon_fault::Result;
use tenon_forge::{Repository, StatusReport};

use super::RepositoryWorker;

impl RepositoryWorker {
    /// Changes the statuses that pull requests would set on commits of the main branch. The status
    /// of a run gets a name of its own. Other statuses, such as "Pending approval", are not sent.
    pub(super) async fn protect_statuses_of_main_branch(
        &self,
        repository: &Repository,
        reports: &mut Vec<StatusReport>,
    ) -> Result<()> {
        if reports.iter().all(|report| report.request.is_none()) {
            return Ok(());
        }
        let deliveries = self.deliveries_of(&repository.name).await?;
        let is_on_main_branch = |commit: &str| {
            let mut earlier = deliveries.iter().flat_map(|delivery| &delivery.reports);
            earlier.any(|report| report.is_of_main_branch && report.commit == commit)
        };
        reports.retain_mut(|report| {
            let Some(number) = report.request.filter(|_| is_on_main_branch(&report.commit)) else {
                return true;
            };
            report.name = format!("{} (pull request {number})", report.name);
            report.run.is_some()
        });
        Ok(())
    }
}
