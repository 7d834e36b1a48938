//! Looks up users in the `OWNERS` file of a repository's default branch.

use serde::{Deserialize, Serialize};
use tenon_fault::codes;
use tenon_intake::as_code::owners;
use tenon_service::StepError;
use tenon_service::parser::{Job, JobLimits, NoQuestion, SMALL_JOB, Worker};
use tokio::task::block_in_place;

use super::checkout::Checkout;
use crate::GitService;

/// The job that checks whether the files list a user. Any stranger's pull request can start it.
#[derive(Serialize, Deserialize)]
pub struct IsOwner {
    user: String,
    owners: String,
    aliases: String,
}

impl Job for IsOwner {
    const NAME: &str = "owners";
    const LIMITS: JobLimits = SMALL_JOB;
    type Question = NoQuestion;
    type Output = bool;

    #[expect(clippy::disallowed_methods, reason = "this runs in a parser")]
    fn execute(self, _: &Worker) -> bool {
        owners(&self.owners, &self.aliases).contains(&self.user.to_lowercase())
    }
}

/// Returns whether the file lists a user. Like an invalid file, one above the limits lists nobody.
pub async fn is_in_owners_file(
    handle: &GitService,
    checkout: &Checkout,
    user: &str,
) -> Result<bool, StepError> {
    if user.is_empty() {
        return Ok(false);
    }
    let files = checkout.read_files_of_default_branch(&["OWNERS", "OWNERS_ALIASES"]).await?;
    let mut files = files.into_iter();
    let Some(owners) = files.next().flatten() else { return Ok(false) };
    let aliases = files.next().flatten().unwrap_or_default();
    let job = IsOwner { user: user.to_owned(), owners, aliases };
    match block_in_place(|| handle.cluster.parsers().start()?.run(&job, &mut NoQuestion::answer)) {
        Ok(is_owner) => Ok(is_owner),
        Err(fault) if fault.code() == codes::UNAVAILABLE_PARSER => Err(fault.into()),
        Err(fault) => {
            tracing::warn!(commit = checkout.commit, "the file OWNERS is ignored: {fault}");
            Ok(false)
        }
    }
}
