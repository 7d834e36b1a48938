//! Confirms that the path of a member still leads to that repository.
//!
//! Git only knows the path. Until the next listing, a repository that has taken the path of a deleted
//! or renamed member would get its Secrets, unless a webhook proves the ID.

use tenon_forge::{ListedRepository, Repository};

use super::listing::Session;
use crate::Handle;
use crate::repositories::StepError;

impl Handle {
    /// Asks the forge for a member, and fails unless it has the known ID. Returns `None` for other
    /// repositories. Call this after Git's requests, so that it also detects a change during them.
    pub(in crate::repositories) async fn confirm_member(
        &self,
        repository: &Repository,
    ) -> Result<Option<ListedRepository>, StepError> {
        let connection = self.read_connection_of(repository).await?;
        let Some((member, connection)) = repository.membership.as_ref().zip(connection) else {
            return Ok(None);
        };
        if member.address != connection.url {
            let why = format!("the repositories of {} are not listed yet", connection.url);
            return Err(StepError::Temporary(why));
        }
        let (name, path) = (&repository.name, &member.path);
        let current = self.with_valid_token(repository).await?;
        let session = Session::with_token_of(self, &connection, &current)?;
        let why = match session.describe(path).await {
            Ok(Some(listed)) if listed.id == member.id => return Ok(Some(listed)),
            Ok(_) => format!(
                "{path} now leads to another repository or owner, which must not get the Secrets \
                 of {name}; follow a rename with `tenon orgs update {}`, or use `tenon repos \
                 remove {name}`",
                connection.name
            ),
            Err(StepError::Permanent(why)) => format!("cannot confirm the ID of {path}: {why}"),
            Err(error) => return Err(error),
        };
        Err(StepError::Permanent(why))
    }
}
