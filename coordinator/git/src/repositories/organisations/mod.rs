//! Connections: organisations whose repositories share one credential and one webhook.
//!
//! The repositories of a connection are its *members*. They are stored without credentials, so code
//! that contacts a forge must read them through this module. The leader regularly asks the forge
//! for all repositories of the organisation, which is called a *listing*. It then adds new
//! repositories, and polls only the members that have changed. It never removes a repository.

mod discovery;
mod identity;
mod listing;
mod tracking;
mod warnings;
mod webhook;

use tenon_fault::Result;
use tenon_forge::{Connection, ConnectionState, Repository};
use tenon_replica::replica::ObjectKey;
use tenon_service::object_keys::REPOSITORY;
use tenon_service::stored;

pub use self::discovery::derive_name;
pub use self::listing::Listing;
pub(super) use self::tracking::{SharedPause, TrackedConnection};
pub use self::warnings::{describe_warnings, find_token_expiry};
use crate::GitService;

/// The kind under which the cluster stores the settings of connections.
pub const CONNECTION: &str = "Connection";
/// The kind under which the leader stores the results of listing a connection's repositories.
pub const CONNECTION_STATE: &str = "ConnectionState";
/// The kind under which the cluster stores App webhooks whose repository or connection was removed.
pub const APP_WEBHOOK: &str = "AppWebhook";

/// Returns the key of a connection's settings.
pub fn connection_key(name: &str) -> ObjectKey {
    ObjectKey::new(CONNECTION, "", name)
}

/// Returns the key of a connection's [`ConnectionState`].
pub fn connection_state_key(name: &str) -> ObjectKey {
    ObjectKey::new(CONNECTION_STATE, "", name)
}

impl GitService {
    /// Returns the settings of a connection, or `None` if it does not exist.
    pub async fn read_connection(&self, name: &str) -> Result<Option<Connection>> {
        let key = connection_key(name);
        if !key.is_sound() {
            return Ok(None);
        }
        Ok(stored::read(self.clone(), key).await?.and_then(|found| found.value))
    }

    /// Returns the results of the latest listing. They are empty before the first one.
    pub async fn read_connection_state(&self, connection: &Connection) -> Result<ConnectionState> {
        let key = connection_state_key(&connection.name);
        let found = stored::read::<ConnectionState>(self.clone(), key).await?;
        let state = found.and_then(|found| found.value);
        Ok(state.filter(|state| state.created_ms == connection.created_ms).unwrap_or_default())
    }

    /// Returns the connection of which a repository is a member.
    pub async fn read_connection_of(&self, repository: &Repository) -> Result<Option<Connection>> {
        let Some(member) = &repository.membership else { return Ok(None) };
        let found = self.read_connection(&member.connection).await?;
        Ok(found.filter(|connection| connection.membership_of(repository).is_some()))
    }

    /// Adds the address and the credentials of its connection to a stored repository.
    pub async fn complete_repository(&self, repository: Repository) -> Result<Repository> {
        Ok(match self.read_connection_of(&repository).await? {
            Some(connection) => connection.complete(repository),
            None => repository,
        })
    }

    /// Returns all repositories, with the addresses and credentials of their connections.
    pub async fn read_repositories(&self) -> Result<Vec<Repository>> {
        let all = stored::all::<Repository>(self.clone(), REPOSITORY, None).await?;
        let connections = stored::all::<Connection>(self.clone(), CONNECTION, None).await?;
        let complete = |repository| {
            connections.iter().fold(repository, |repository, one| one.complete(repository))
        };
        Ok(all.into_iter().map(complete).collect())
    }
}
