//! The kinds and keys of the stored objects that belong to one repository: pull requests, approved
//! contributors and Secrets. Removing the repository removes these objects.

use tenon_replica::replica::ObjectKey;
pub use tenon_service::object_keys::REPOSITORY_SECRET;
use tenon_service::object_keys::delivery_key;

/// The kind under which the cluster stores the pull requests that wait for an approval.
pub const HELD_REQUEST: &str = "HeldRequest";
/// The kind under which the cluster stores the known commits of each pull request.
pub const PULL_REQUEST_HISTORY: &str = "PullRequestHistory";
/// The kind under which the cluster stores the approved contributors of repositories.
pub const CONTRIBUTOR: &str = "Contributor";
/// The kind of the objects that mark a repository's backlog of webhook deliveries as full.
pub const FULL_BACKLOG: &str = "FullBacklog";

/// Returns the internal namespace in which the cluster stores the objects of a repository.
pub fn repository_scope(repository: &str) -> String {
    delivery_key(repository, "").namespace
}

/// Returns the key under which a waiting pull request is stored.
pub fn held_request_key(repository: &str, number: u64) -> ObjectKey {
    ObjectKey::new(HELD_REQUEST, &repository_scope(repository), &number.to_string())
}

/// Returns the key under which the known commits of a pull request are stored.
pub fn history_key(repository: &str, number: u64) -> ObjectKey {
    ObjectKey::new(PULL_REQUEST_HISTORY, &repository_scope(repository), &number.to_string())
}

/// Returns the key under which an approved contributor is stored.
pub fn contributor_key(repository: &str, id: &str) -> ObjectKey {
    ObjectKey::new(CONTRIBUTOR, &repository_scope(repository), id)
}
