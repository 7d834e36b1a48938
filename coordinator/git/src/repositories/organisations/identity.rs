//! Confirms that the path of a member still leads to that repository.
//!
//! Git only knows the path. Until the next listing, a repository that has taken the path of a deleted
//! or renamed member would get its Secrets, unless a webhook proves the ID.

use tenon_forge::{Connection, ListedRepository, Repository};
use tenon_service::object_keys::repository_key;
use tenon_service::{StepError, stored};

use super::listing::Session;
use crate::GitService;
use crate::repositories::change_deadline;

impl GitService {
    /// Returns a member with its new path, if an event names one. After a failure, the member stays
    /// as it is until the next listing.
    pub(super) async fn follow_rename(
        &self,
        connection: &Connection,
        known: &Repository,
        of_event: &ListedRepository,
    ) -> Repository {
        let is_renamed = known.membership.as_ref().is_some_and(|member| {
            member.id == of_event.id && !member.path.eq_ignore_ascii_case(&of_event.path)
        });
        if !is_renamed {
            return known.clone();
        }
        let renamed = self.store_current_path(connection, &known.name, of_event).await;
        let renamed = renamed.inspect_err(|error| {
            tracing::info!(repository = known.name, %error, "cannot follow a rename yet");
        });
        renamed.ok().flatten().unwrap_or_else(|| known.clone())
    }

    /// Asks the forge for the path, because an event can be older than the latest rename.
    async fn store_current_path(
        &self,
        connection: &Connection,
        name: &str,
        of_event: &ListedRepository,
    ) -> Result<Option<Repository>, StepError> {
        let key = repository_key(name);
        let found = stored::read::<Repository>(self.clone(), key.clone()).await?;
        let Some(stored::StoredValue { value: Some(known), version }) = found else {
            return Ok(None);
        };
        let described = Session::open(self, connection).await?.describe(&of_event.path).await?;
        let Some(listed) = described.filter(|it| it.id == of_event.id) else { return Ok(None) };
        let updated = connection.update_member(known, &[listed]);
        self.cluster
            .change_object(stored::change(key, &updated, version)?, change_deadline())
            .await?;
        Ok(Some(connection.complete(updated)))
    }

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
