//! Keeps the token of a connection from the steps of its runs. Only their checkout can use it.

use tenon_engine::RunId;
use tenon_fault::{Fault, Result, codes};
use tenon_forge::{Repository, remove_credentials};
use tenon_intake::{PreparedRun, isolate_checkout};
use tenon_proto::agent::v1::TaskInvocation;
use tenon_service::origins::trusted_origin;
use tenon_service::{ReadState as _, blocking};
use tenon_tekton::pod::{NATIVE_IMAGE, Pod};

use super::git_secret_with;
use crate::GitService;

/// Fails if a new run asks for the token of its repository, but would not get it.
pub fn check_needs_no_token(repository: &Repository, prepared: &PreparedRun) -> Result<()> {
    let member = repository.membership.as_ref().filter(|_| repository.withholds_token());
    let Some(member) = member.filter(|_| prepared.names_git_secret()) else { return Ok(()) };
    let name = &member.connection;
    let message = format!(
        "steps may not read the token of the connection {name}, which the run needs for \
         {{{{ git_auth_secret }}}} or for a checkout on Kubernetes"
    );
    Err(Fault::new(codes::DENIED_REPOSITORY_SECRETS, message).hint(format!(
        "clone with tenon.dev/checkout on an agent, or ask an operator of the cluster to add a \
         read-only token with `tenon orgs update {name} --run-token-file FILE`"
    )))
}

impl GitService {
    /// Adds the withheld token to a task that is about to start, if it is the checkout of its run.
    pub(super) async fn authorize_checkout(
        &self,
        run: RunId,
        task: &mut TaskInvocation,
    ) -> Result<()> {
        // A cache is mounted at a path that the run chooses.
        if !task.pod_json.contains(NATIVE_IMAGE) || !task.directory_caches.is_empty() {
            return Ok(());
        }
        let pod = Pod::from_json(&task.pod_json).map_err(|_| Fault::internal("invalid Pod"))?;
        let handle = self.clone();
        let (submission, materials, record) =
            blocking(move || handle.state()?.submission(run)).await?;
        let origin = trusted_origin(&submission, &materials, &record);
        if origin.is_nested {
            return Ok(());
        }
        let Some(repository) = self.find_token_of(&origin).await? else { return Ok(()) };
        let (url, shared) = (remove_credentials(&repository.url), repository.shared_urls());
        let Some(pod) = isolate_checkout(&submission, pod, &url, &shared) else { return Ok(()) };
        task.pod_json = serde_json::to_string(&pod).map_err(Fault::internal)?;
        let secret = git_secret_with(&repository, repository.token.as_deref());
        task.secrets_json = vec![secret.text.to_string()];
        Ok(())
    }
}
