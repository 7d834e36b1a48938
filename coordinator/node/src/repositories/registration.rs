//! Checks that the name of a repository still means what it meant when a delivery or run began.
//!
//! The Secrets and permissions of a repository are stored under its name. While a run is being
//! started, an operator can move the repository, or remove it and give its name to another one.

use tenon_engine::VerifiedOrigin;
use tenon_fault::{Fault, Result, codes};
use tenon_forge::Repository;

use crate::object_keys::repository_key;
use crate::{Handle, stored};

impl Handle {
    /// Returns the current settings of a repository, or `None` if it does not exist.
    pub(super) async fn read_repository(&self, name: &str) -> Result<Option<Repository>> {
        let found = stored::read::<Repository>(self.clone(), repository_key(name)).await?;
        Ok(found.and_then(|found| found.value))
    }

    /// Returns whether a repository has neither moved nor been removed since `known` was read.
    pub(super) async fn is_still_registered(&self, known: &Repository) -> Result<bool> {
        let current = self.read_repository(&known.name).await?;
        Ok(current.is_some_and(|current| current.is_same_registration(known)))
    }

    /// Fails if the repository of a run is no longer in the run's namespace. Call this after reading
    /// data by the repository's name, so that it also detects a move during that read.
    pub async fn check_repository_of(&self, origin: &VerifiedOrigin) -> Result<()> {
        match self.read_repository(&origin.repository).await? {
            Some(current) if current.namespace == origin.namespace => Ok(()),
            _ => Err(repository_has_left(&origin.repository, &origin.namespace)),
        }
    }
}

/// Creates the error that denies a run the Secrets and tokens of a moved or removed repository.
pub(super) fn repository_has_left(name: &str, namespace: &str) -> Fault {
    let message = format!(
        "the repository {name} was moved or removed, so runs in the namespace {namespace} no longer \
         get its credentials"
    );
    Fault::new(codes::CONFLICT_REPOSITORY_SECRETS, message)
        .hint("start a new run from the repository, for example with a push")
}
