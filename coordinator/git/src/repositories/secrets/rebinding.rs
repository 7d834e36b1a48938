//! Prepares a rerun with files that the user has selected. It never gets the credentials of a
//! repository, so it is only possible if no task but the checkout needs them.

use tenon_engine::RunId;
use tenon_fault::{Fault, Result, codes};
use tenon_intake::PreparedRun;
use tenon_service::parser::NoQuestion;
use tenon_service::run_secrets::is_of_repository;
use tokio::task::block_in_place;

use super::has_protected_secret;
use crate::GitService;
use crate::repositories::secret_references::CanSelectToken;

impl GitService {
    /// Removes the repository's token from a rerun of `run`, and skips the checkouts of the replaced
    /// `workspaces`. Fails if another task can use the token or a Secret of the repository.
    pub(crate) fn prepare_rebinding(
        &self,
        run: RunId,
        prepared: &mut PreparedRun,
        workspaces: &[(String, String)],
    ) -> Result<()> {
        let secrets = &prepared.materials.secrets;
        if let Some((name, _)) = secrets.iter().find(|(_, secret)| is_of_repository(secret)) {
            return Err(needs_credentials(run, &format!("the Secret {name}")));
        }
        if has_protected_secret(&prepared.materials) {
            let job = CanSelectToken(prepared.clone());
            if block_in_place(|| self.cluster.parsers().run(&job, &mut NoQuestion::answer))? {
                return Err(needs_credentials(run, "the token"));
            }
            prepared.remove_repository_token();
        }
        for (workspace, _) in workspaces {
            prepared.skip_checkout(workspace);
        }
        Ok(())
    }
}

fn needs_credentials(run: RunId, credentials: &str) -> Fault {
    let message = format!(
        "a task of run {run} can use {credentials} of its repository, so a rerun cannot replace \
         its workspaces"
    );
    let hint = "no role permits this; push the changed files, rerun without -w, or try them on \
                your machine with `tenon runs reproduce`";
    Fault::new(codes::CONFLICT_REPOSITORY_SECRETS, message).hint(hint).field("workspaces")
}
