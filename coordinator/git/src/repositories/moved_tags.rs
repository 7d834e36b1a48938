//! Prevents the approval of a release whose tag no longer points to its commit.

use std::time::Duration;

use tenon_engine::RunId;
use tenon_fault::{Fault, Result, codes};
use tenon_service::{ReadState as _, blocking};

use crate::GitService;

/// How long an approval waits for the Git server.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

impl GitService {
    /// Fails if a run was started for a tag that has since moved or been deleted. The Git server is
    /// asked, because the webhook of that change may be lost.
    pub async fn check_tag_of(&self, run: RunId, hint: &str) -> Result<()> {
        let handle = self.clone();
        let origin = blocking(move || handle.state()?.run_origin(run)).await?;
        let Some(tag) = origin.git_ref.strip_prefix("refs/tags/") else { return Ok(()) };
        let Some(repository) = self.find_repository_of(&origin).await? else { return Ok(()) };
        let lookup =
            tokio::time::timeout(LOOKUP_TIMEOUT, self.read_ref(&repository, &origin.git_ref));
        let change = match lookup.await {
            Ok(Ok(Some(commit))) if commit == origin.commit => return Ok(()),
            Ok(Ok(Some(commit))) => format!("the tag has moved to commit {commit:.7}"),
            Ok(Ok(None)) => "the tag was deleted".to_owned(),
            Ok(Err(_)) | Err(_) => {
                "the Git server does not say whether the tag has moved".to_owned()
            }
        };
        let message =
            format!("the run is for tag {tag} at commit {:.7}, but {change}", origin.commit);
        Err(Fault::new(codes::CONFLICT_TAG_MOVED, message).hint(hint))
    }
}
