//! Checks that the name of a repository still means what it meant when a delivery or run began.
//!
//! The Secrets and permissions of a repository are stored under its name. At any time, an operator
//! can move the repository, or remove it and give its name to another one.

use tenon_engine::{RunId, VerifiedOrigin};
use tenon_fault::{Fault, Result, codes};
use tenon_forge::Repository;
use tenon_service::object_keys::repository_key;
use tenon_service::{ReadState as _, blocking, stored};

use super::verified_origin::repository_path;
use crate::GitService;

/// The message for a delivery that starts no runs, because it arrived before its repository moved.
pub const ARRIVED_BEFORE_MOVE: &str = "the event arrived before the repository moved to this namespace; push again, or comment on the pull request";
const START_AGAIN: &str = "start a new run from the repository, for example with a push";

impl GitService {
    /// Returns the current settings of a repository, or `None` if it does not exist.
    pub(crate) async fn read_repository(&self, name: &str) -> Result<Option<Repository>> {
        let found = stored::read::<Repository>(self.clone(), repository_key(name)).await?;
        let Some(repository) = found.and_then(|found| found.value) else { return Ok(None) };
        self.complete_repository(repository).await.map(Some)
    }

    /// Returns whether a repository has neither moved nor been removed since `known` was read.
    pub(super) async fn is_still_registered(&self, known: &Repository) -> Result<bool> {
        let current = self.read_repository(&known.name).await?;
        Ok(current.is_some_and(|current| current.registration() == known.registration()))
    }

    /// Fails if the repository of a run has moved or was removed, even if its name is in use again.
    /// Call this after reading data by that name, so that it also detects a move during the read.
    pub async fn check_repository_of(&self, origin: &VerifiedOrigin) -> Result<()> {
        let found = self.find_repository_of(origin).await?;
        found.map(drop).ok_or_else(|| repository_has_left(&origin.repository, &origin.namespace))
    }

    /// Returns the repository of a run, unless it has moved or was removed.
    pub(super) async fn find_repository_of(
        &self,
        origin: &VerifiedOrigin,
    ) -> Result<Option<Repository>> {
        let current = self.read_repository(&origin.repository).await?;
        Ok(current.filter(|it| it.namespace == origin.namespace && !is_successor(it, origin)))
    }

    /// Fails if a run has a Secret or the token of a repository that has moved or was removed since.
    pub async fn check_credentials_of(&self, run: RunId) -> Result<()> {
        let handle = self.clone();
        let read = move || {
            handle.has_repository_secrets(run)?.then(|| handle.state()?.run_origin(run)).transpose()
        };
        match blocking(read).await?.filter(VerifiedOrigin::has_repository) {
            Some(origin) => self.check_repository_of(&origin).await,
            None => Ok(()),
        }
    }

    /// Fails if the name of a new run's repository now belongs to a repository with another URL. The
    /// run would count as a run of that repository, which may be public.
    pub(crate) async fn check_name_is_not_reused(&self, origin: &VerifiedOrigin) -> Result<()> {
        let is_other = |current: &Repository| {
            is_successor(current, origin) && repository_path(current) != origin.path
        };
        if !self.read_repository(&origin.repository).await?.as_ref().is_some_and(is_other) {
            return Ok(());
        }
        let message = format!(
            "the run belongs to {}, but the name {} now means another repository",
            origin.path, origin.repository
        );
        Err(Fault::new(codes::CONFLICT_REPOSITORY_EXISTS, message).hint(START_AGAIN))
    }
}

/// Returns whether `repository` is a newer one that has taken the name of the origin's repository.
fn is_successor(repository: &Repository, origin: &VerifiedOrigin) -> bool {
    origin.registered_ms.is_some_and(|registered_ms| registered_ms < repository.created_ms)
}

/// Creates the error that denies a run the Secrets and tokens of a moved or removed repository.
pub(super) fn repository_has_left(name: &str, namespace: &str) -> Fault {
    let message = format!(
        "the repository {name} was moved or removed, so its earlier runs in the namespace \
         {namespace} no longer get its credentials"
    );
    Fault::new(codes::CONFLICT_REPOSITORY_SECRETS, message).hint(START_AGAIN)
}
