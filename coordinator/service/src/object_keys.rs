//! The kinds and keys under which the cluster stores repositories, webhook deliveries and schedules.

use tenon_replica::replica::ObjectKey;

/// The kind under which the cluster stores the settings of Git repositories.
pub const REPOSITORY: &str = "Repository";
/// The kind under which the cluster stores webhook deliveries from Git servers.
pub const DELIVERY: &str = "Delivery";
/// The kind under which the cluster stores the branches of each Git repository.
const BRANCHES_KIND: &str = "Branches";
/// Prefix of the namespaces in which the cluster stores the webhook deliveries and branches of a
/// Git repository. Kubernetes namespaces cannot contain a slash, so the names never collide.
const NAMESPACE_PREFIX: &str = "repository/";
/// The kind under which the cluster stores schedules.
pub const SCHEDULE: &str = "Schedule";
/// The kind under which the cluster stores the Secrets of repositories. Runs and the Kubernetes API
/// cannot refer to this kind, so a submitted manifest cannot request such a Secret.
pub const REPOSITORY_SECRET: &str = "RepositorySecret";

/// Returns the key of a repository's Secret, or of a namespace's Secret if `repository` is empty.
pub fn secret_key(namespace: &str, repository: &str, name: &str) -> ObjectKey {
    match repository {
        "" => ObjectKey::new("Secret", namespace, name),
        _ => ObjectKey::new(REPOSITORY_SECRET, &format!("{NAMESPACE_PREFIX}{repository}"), name),
    }
}

/// Returns the key under which a schedule is stored.
pub fn schedule_key(namespace: &str, name: &str) -> ObjectKey {
    ObjectKey::new(SCHEDULE, namespace, name)
}

/// Returns the key under which the settings of a Git repository are stored. The key has no
/// namespace, because the name of a repository is unique in the cluster.
pub fn repository_key(name: &str) -> ObjectKey {
    ObjectKey::new(REPOSITORY, "", name)
}

/// Returns the key under which a webhook delivery is stored.
pub fn delivery_key(repository: &str, id: &str) -> ObjectKey {
    ObjectKey::new(DELIVERY, &format!("{NAMESPACE_PREFIX}{repository}"), id)
}

/// Returns the name of the repository to which a stored webhook delivery belongs, or `None` if the
/// key belongs to another object.
pub fn deliveries_in(key: &ObjectKey) -> Option<&str> {
    key.namespace.strip_prefix(NAMESPACE_PREFIX)
}

/// Returns the key under which the list of a repository's branches is stored.
pub fn branches_key(repository: &str) -> ObjectKey {
    ObjectKey::new(BRANCHES_KIND, &format!("{NAMESPACE_PREFIX}{repository}"), "branches")
}
