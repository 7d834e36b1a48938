//! The table of all API methods with the lowest role that can call each of them.
//!
//! A method that is not in the table is always refused, so each new method needs an entry. An HTTP
//! route has the same permissions as the corresponding gRPC method.

use crate::role::Role;

/// The credentials or the role that a caller needs for an API method.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MethodAccess {
    /// Every caller, even without a token or certificate.
    Anyone,
    /// Users with this role or a higher one.
    Role(Role),
    /// Users who have at least the first role, or exactly the second, single-purpose role.
    RoleOr(Role, Role),
    /// Agents, which authenticate with their certificate.
    Agent,
    /// Coordinators, which authenticate with their certificate.
    Node,
    /// Coordinators, and users with this role or a higher one.
    NodeOr(Role),
}

/// How an API method treats tokens that are limited to some namespaces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NamespaceAccess {
    /// The token can access only data in its own namespaces. The method checks this for each call.
    Namespace,
    /// The token can call the method without restrictions, because the response contains no data
    /// that belongs to a namespace.
    Unrestricted,
    /// The token cannot call the method, because the method affects the whole cluster.
    Cluster,
}

/// An API method with the permissions that it requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Method {
    /// The gRPC name of the method, as in `package.Service/Method`, or `http/NAME` for an HTTP
    /// route without a gRPC method.
    pub name: &'static str,
    /// The credentials or the role that a caller needs for this method.
    pub right: MethodAccess,
    /// How the method treats tokens that are limited to some namespaces.
    pub reach: NamespaceAccess,
    /// True if the method changes something. Each call of such a method is recorded in the audit
    /// log.
    pub mutates: bool,
    /// The kind of sensitive data that the method returns, if any, such as "output". The audit log
    /// records which users read such data, but not every individual call.
    pub reveals: Option<&'static str>,
}

const fn read(name: &'static str, right: MethodAccess, reach: NamespaceAccess) -> Method {
    Method { name, right, reach, mutates: false, reveals: None }
}

const fn reveal(
    name: &'static str,
    right: MethodAccess,
    reach: NamespaceAccess,
    what: &'static str,
) -> Method {
    Method { reveals: Some(what), ..read(name, right, reach) }
}

const fn write(name: &'static str, right: MethodAccess, reach: NamespaceAccess) -> Method {
    Method { mutates: true, ..read(name, right, reach) }
}

const VIEWER: MethodAccess = MethodAccess::Role(Role::Viewer);
const SUBMITTER: MethodAccess = MethodAccess::Role(Role::Submitter);
const OPERATOR: MethodAccess = MethodAccess::Role(Role::Operator);
const ADMIN: MethodAccess = MethodAccess::Role(Role::Admin);
const METRICS: MethodAccess = MethodAccess::RoleOr(Role::Viewer, Role::Metrics);
const BACKUP: MethodAccess = MethodAccess::RoleOr(Role::Admin, Role::Backup);
/// The access rule for the API methods that manage join tokens. Users with the `join` role can only
/// create join tokens for new agents.
const JOIN: MethodAccess = MethodAccess::RoleOr(Role::Admin, Role::Join);
const EXECUTOR: MethodAccess = MethodAccess::RoleOr(Role::Admin, Role::Executor);

/// All API methods and HTTP routes with their permissions.
pub const METHODS: &[Method] = &[
    write("tenon.control.v1.Control/Submit", SUBMITTER, NamespaceAccess::Namespace),
    read("tenon.control.v1.Control/GetRun", VIEWER, NamespaceAccess::Namespace),
    read("tenon.control.v1.Control/ListRuns", VIEWER, NamespaceAccess::Namespace),
    write("tenon.control.v1.Control/CancelRun", SUBMITTER, NamespaceAccess::Namespace),
    write("tenon.control.v1.Control/RerunRun", SUBMITTER, NamespaceAccess::Namespace),
    write("tenon.control.v1.Control/ReleaseRun", SUBMITTER, NamespaceAccess::Namespace),
    write("tenon.control.v1.Control/DecideRun", SUBMITTER, NamespaceAccess::Namespace),
    write("tenon.control.v1.Control/RemoveRun", OPERATOR, NamespaceAccess::Namespace),
    read("tenon.control.v1.Control/ExplainRun", VIEWER, NamespaceAccess::Namespace),
    reveal(
        "tenon.control.v1.Control/ListRunWorkspaces",
        VIEWER,
        NamespaceAccess::Namespace,
        "files",
    ),
    reveal("tenon.control.v1.Control/GetRunObjects", VIEWER, NamespaceAccess::Namespace, "objects"),
    read("tenon.control.v1.Control/ListCachedTasks", VIEWER, NamespaceAccess::Namespace),
    write("tenon.control.v1.Control/ClearCachedTasks", SUBMITTER, NamespaceAccess::Namespace),
    reveal("tenon.control.v1.Events/Subscribe", VIEWER, NamespaceAccess::Namespace, "output"),
    reveal("tenon.control.v1.Logs/Read", VIEWER, NamespaceAccess::Namespace, "output"),
    reveal("tenon.control.v1.Logs/Search", VIEWER, NamespaceAccess::Namespace, "output"),
    reveal("tenon.control.v1.Logs/Marks", VIEWER, NamespaceAccess::Namespace, "output"),
    read("tenon.control.v1.Retention/GetRetention", VIEWER, NamespaceAccess::Cluster),
    write("tenon.control.v1.Retention/SetRetention", ADMIN, NamespaceAccess::Cluster),
    read("tenon.control.v1.Retention/TestRetention", OPERATOR, NamespaceAccess::Cluster),
    write("tenon.control.v1.Retention/PinRun", OPERATOR, NamespaceAccess::Namespace),
    write("tenon.control.v1.Retention/UnpinRun", OPERATOR, NamespaceAccess::Namespace),
    read("tenon.control.v1.Trends/GetTrends", VIEWER, NamespaceAccess::Namespace),
    write("tenon.control.v1.Trends/AddBadge", OPERATOR, NamespaceAccess::Namespace),
    read("tenon.control.v1.Trends/ListBadges", VIEWER, NamespaceAccess::Namespace),
    write("tenon.control.v1.Trends/RemoveBadge", OPERATOR, NamespaceAccess::Namespace),
    // The random token in the URL of a badge takes the place of credentials.
    read("http/badge", MethodAccess::Anyone, NamespaceAccess::Unrestricted),
    read("tenon.control.v1.IdTokens/GetIssuer", VIEWER, NamespaceAccess::Cluster),
    write("tenon.control.v1.IdTokens/SetIssuer", ADMIN, NamespaceAccess::Cluster),
    write("tenon.control.v1.IdTokens/RotateIssuerKey", ADMIN, NamespaceAccess::Cluster),
    read("http/issuer-documents", MethodAccess::Anyone, NamespaceAccess::Unrestricted),
    // These methods count as changes, so that the audit log records every call.
    write("tenon.agent.v1.Credentials/IssueToken", MethodAccess::Agent, NamespaceAccess::Cluster),
    write(
        "tenon.agent.v1.Credentials/AuthorizeSecrets",
        MethodAccess::Agent,
        NamespaceAccess::Cluster,
    ),
    write(
        "tenon.agent.v1.Credentials/RecordSecretRead",
        MethodAccess::Agent,
        NamespaceAccess::Cluster,
    ),
    write("tenon.control.v1.Cluster/Init", ADMIN, NamespaceAccess::Cluster),
    read(
        "tenon.control.v1.Cluster/Status",
        MethodAccess::NodeOr(Role::Viewer),
        NamespaceAccess::Unrestricted,
    ),
    write(
        "tenon.control.v1.Cluster/Add",
        MethodAccess::NodeOr(Role::Admin),
        NamespaceAccess::Cluster,
    ),
    write("tenon.control.v1.Cluster/Remove", ADMIN, NamespaceAccess::Cluster),
    write("tenon.control.v1.Cluster/Transfer", OPERATOR, NamespaceAccess::Cluster),
    write("tenon.control.v1.Cluster/Backup", BACKUP, NamespaceAccess::Cluster),
    reveal(
        "tenon.control.v1.Cluster/Audit",
        MethodAccess::NodeOr(Role::Admin),
        NamespaceAccess::Cluster,
        "audit log",
    ),
    write("tenon.control.v1.Cluster/Probe", OPERATOR, NamespaceAccess::Cluster),
    read("tenon.control.v1.Fleet/ListAgents", VIEWER, NamespaceAccess::Unrestricted),
    read("tenon.control.v1.Fleet/GetAgent", VIEWER, NamespaceAccess::Cluster),
    write("tenon.control.v1.Fleet/CordonAgent", OPERATOR, NamespaceAccess::Cluster),
    write("tenon.control.v1.Fleet/UncordonAgent", OPERATOR, NamespaceAccess::Cluster),
    write("tenon.control.v1.Fleet/DrainAgent", OPERATOR, NamespaceAccess::Cluster),
    write("tenon.control.v1.Fleet/RemoveAgent", OPERATOR, NamespaceAccess::Cluster),
    read("tenon.control.v1.Fleet/ListExecutors", VIEWER, NamespaceAccess::Unrestricted),
    read("tenon.control.v1.Artifacts/ListArtifacts", VIEWER, NamespaceAccess::Namespace),
    read("tenon.control.v1.Artifacts/GetArtifact", VIEWER, NamespaceAccess::Namespace),
    reveal(
        "tenon.control.v1.Artifacts/GetArtifactChunks",
        VIEWER,
        NamespaceAccess::Namespace,
        "files",
    ),
    write("tenon.control.v1.Artifacts/RemoveArtifact", OPERATOR, NamespaceAccess::Namespace),
    read("tenon.control.v1.Artifacts/GetArtifactStorage", VIEWER, NamespaceAccess::Namespace),
    write("tenon.control.v1.Artifacts/SetArtifactLimits", ADMIN, NamespaceAccess::Cluster),
    write("tenon.control.v1.Pools/CreatePoolToken", ADMIN, NamespaceAccess::Cluster),
    read("tenon.control.v1.Pools/ListPoolTokens", OPERATOR, NamespaceAccess::Cluster),
    write("tenon.control.v1.Pools/RevokePoolTokens", ADMIN, NamespaceAccess::Cluster),
    read("tenon.control.v1.Pools/GetDemand", METRICS, NamespaceAccess::Cluster),
    read("tenon.control.v1.Claims/ListClaims", VIEWER, NamespaceAccess::Namespace),
    read("tenon.control.v1.Claims/GetClaim", VIEWER, NamespaceAccess::Namespace),
    write("tenon.control.v1.Claims/CreateClaim", SUBMITTER, NamespaceAccess::Namespace),
    write("tenon.control.v1.Claims/RemoveClaim", SUBMITTER, NamespaceAccess::Namespace),
    read("tenon.control.v1.Quotas/ListQuotas", VIEWER, NamespaceAccess::Namespace),
    write("tenon.control.v1.Quotas/SetQuota", OPERATOR, NamespaceAccess::Cluster),
    write("tenon.control.v1.Quotas/RemoveQuota", OPERATOR, NamespaceAccess::Cluster),
    read("tenon.control.v1.Sinks/ListSinks", OPERATOR, NamespaceAccess::Cluster),
    read("tenon.control.v1.Sinks/GetSink", OPERATOR, NamespaceAccess::Cluster),
    write("tenon.control.v1.Sinks/AddSink", OPERATOR, NamespaceAccess::Cluster),
    write("tenon.control.v1.Sinks/TestSink", OPERATOR, NamespaceAccess::Cluster),
    write("tenon.control.v1.Sinks/RemoveSink", OPERATOR, NamespaceAccess::Cluster),
    // An operator is required because a repository contains URLs to which the cluster sends
    // requests.
    write("tenon.control.v1.Repositories/AddRepository", OPERATOR, NamespaceAccess::Namespace),
    read("tenon.control.v1.Repositories/ListRepositories", VIEWER, NamespaceAccess::Namespace),
    read("tenon.control.v1.Repositories/GetRepository", VIEWER, NamespaceAccess::Namespace),
    write("tenon.control.v1.Repositories/RemoveRepository", OPERATOR, NamespaceAccess::Namespace),
    read("tenon.control.v1.Repositories/TestRepository", OPERATOR, NamespaceAccess::Namespace),
    read("tenon.control.v1.Repositories/ListDeliveries", VIEWER, NamespaceAccess::Namespace),
    write("tenon.control.v1.Repositories/RepeatDelivery", SUBMITTER, NamespaceAccess::Namespace),
    read("tenon.control.v1.Reviews/ListWaiting", VIEWER, NamespaceAccess::Namespace),
    write("tenon.control.v1.Reviews/DecidePullRequest", SUBMITTER, NamespaceAccess::Namespace),
    read("tenon.control.v1.Reviews/ListContributors", VIEWER, NamespaceAccess::Namespace),
    write("tenon.control.v1.Reviews/WithdrawContributor", OPERATOR, NamespaceAccess::Namespace),
    read("tenon.control.v1.Reviews/GetRunActivity", VIEWER, NamespaceAccess::Namespace),
    write("tenon.control.v1.Secrets/SetSecret", SUBMITTER, NamespaceAccess::Namespace),
    read("tenon.control.v1.Secrets/ListSecrets", VIEWER, NamespaceAccess::Namespace),
    write("tenon.control.v1.Secrets/RemoveSecret", OPERATOR, NamespaceAccess::Namespace),
    write("tenon.control.v1.Schedules/AddSchedule", SUBMITTER, NamespaceAccess::Namespace),
    read("tenon.control.v1.Schedules/ListSchedules", VIEWER, NamespaceAccess::Namespace),
    read("tenon.control.v1.Schedules/GetSchedule", VIEWER, NamespaceAccess::Namespace),
    write("tenon.control.v1.Schedules/RemoveSchedule", SUBMITTER, NamespaceAccess::Namespace),
    write("tenon.control.v1.Schedules/PauseSchedule", SUBMITTER, NamespaceAccess::Namespace),
    // The sender of a webhook authenticates with the secret of the repository.
    write("http/hooks", MethodAccess::Anyone, NamespaceAccess::Unrestricted),
    write("tenon.control.v1.Trust/Join", MethodAccess::Anyone, NamespaceAccess::Cluster),
    write("tenon.control.v1.Trust/Renew", MethodAccess::Agent, NamespaceAccess::Cluster),
    read("tenon.control.v1.Trust/WhoAmI", VIEWER, NamespaceAccess::Unrestricted),
    write("tenon.control.v1.Trust/CreateToken", ADMIN, NamespaceAccess::Cluster),
    reveal("tenon.control.v1.Trust/ListTokens", ADMIN, NamespaceAccess::Cluster, "tokens"),
    write("tenon.control.v1.Trust/RevokeToken", ADMIN, NamespaceAccess::Cluster),
    read("tenon.control.v1.People/ListPeople", ADMIN, NamespaceAccess::Cluster),
    write("tenon.control.v1.People/RevokePerson", ADMIN, NamespaceAccess::Cluster),
    write("tenon.control.v1.People/CreatePersonalToken", VIEWER, NamespaceAccess::Unrestricted),
    read("tenon.control.v1.People/ListPersonalTokens", VIEWER, NamespaceAccess::Unrestricted),
    write("tenon.control.v1.People/RevokePersonalToken", VIEWER, NamespaceAccess::Unrestricted),
    read("http/sign-in-read", MethodAccess::Anyone, NamespaceAccess::Unrestricted),
    write("http/sign-in", MethodAccess::Anyone, NamespaceAccess::Unrestricted),
    write("http/confirm-login", VIEWER, NamespaceAccess::Unrestricted),
    write("tenon.control.v1.Trust/CreateJoinToken", JOIN, NamespaceAccess::Cluster),
    read("tenon.control.v1.Trust/ListCertificates", OPERATOR, NamespaceAccess::Cluster),
    write("tenon.control.v1.Trust/RevokeCertificate", ADMIN, NamespaceAccess::Cluster),
    // A submitter is sufficient: the caller could also read the files of a run by starting another
    // run with them.
    write("tenon.control.v1.Shells/Open", SUBMITTER, NamespaceAccess::Namespace),
    // An executor receives only runs from the namespaces of its token.
    read("tenon.executor.v1.Executors/Serve", EXECUTOR, NamespaceAccess::Namespace),
    read("tenon.agent.v1.Agents/Session", MethodAccess::Agent, NamespaceAccess::Cluster),
    read("tenon.agent.v1.Departures/PrepareExit", MethodAccess::Agent, NamespaceAccess::Cluster),
    read("tenon.agent.v1.Shells/Serve", MethodAccess::Agent, NamespaceAccess::Cluster),
    // Chunks of files do not appear in the audit log, because they are numerous and have no visible
    // effect on their own. A chunk can only be downloaded as a part of a snapshot that the caller
    // can read.
    read("tenon.control.v1.Files/MissingChunks", SUBMITTER, NamespaceAccess::Namespace),
    read("tenon.control.v1.Files/PutChunks", SUBMITTER, NamespaceAccess::Namespace),
    reveal("tenon.control.v1.Files/GetChunks", SUBMITTER, NamespaceAccess::Namespace, "files"),
    read("tenon.agent.v1.Blobs/Missing", MethodAccess::Agent, NamespaceAccess::Cluster),
    read("tenon.agent.v1.Blobs/Put", MethodAccess::Agent, NamespaceAccess::Cluster),
    read("tenon.agent.v1.Blobs/Get", MethodAccess::Agent, NamespaceAccess::Cluster),
    read("tenon.raft.v1.Peers/Chunks", MethodAccess::Node, NamespaceAccess::Cluster),
    read("tenon.raft.v1.Peers/Exchange", MethodAccess::Node, NamespaceAccess::Cluster),
    read("tenon.raft.v1.Peers/Fetch", MethodAccess::Node, NamespaceAccess::Cluster),
    write("tenon.raft.v1.Peers/Adopt", MethodAccess::Node, NamespaceAccess::Cluster),
    read("tekton.results.v1alpha2.Results/ListResults", VIEWER, NamespaceAccess::Namespace),
    read("tekton.results.v1alpha2.Results/GetResult", VIEWER, NamespaceAccess::Namespace),
    reveal(
        "tekton.results.v1alpha2.Results/ListRecords",
        VIEWER,
        NamespaceAccess::Namespace,
        "objects",
    ),
    reveal(
        "tekton.results.v1alpha2.Results/GetRecord",
        VIEWER,
        NamespaceAccess::Namespace,
        "objects",
    ),
    read(
        "tekton.results.v1alpha2.Results/GetRecordListSummary",
        VIEWER,
        NamespaceAccess::Namespace,
    ),
    read("tekton.results.v1alpha2.Logs/ListLogs", VIEWER, NamespaceAccess::Namespace),
    reveal("tekton.results.v1alpha2.Logs/GetLog", VIEWER, NamespaceAccess::Namespace, "output"),
    write("tekton.results.v1alpha2.Results/DeleteResult", OPERATOR, NamespaceAccess::Namespace),
    // These methods exist only for compatibility and always return an error.
    read("tekton.results.v1alpha2.Results/CreateResult", VIEWER, NamespaceAccess::Namespace),
    read("tekton.results.v1alpha2.Results/UpdateResult", VIEWER, NamespaceAccess::Namespace),
    read("tekton.results.v1alpha2.Results/CreateRecord", VIEWER, NamespaceAccess::Namespace),
    read("tekton.results.v1alpha2.Results/UpdateRecord", VIEWER, NamespaceAccess::Namespace),
    read("tekton.results.v1alpha2.Results/DeleteRecord", VIEWER, NamespaceAccess::Namespace),
    read("tekton.results.v1alpha2.Logs/UpdateLog", VIEWER, NamespaceAccess::Namespace),
    read("tekton.results.v1alpha2.Logs/DeleteLog", VIEWER, NamespaceAccess::Namespace),
    read("grpc.health.v1.Health/Check", MethodAccess::Anyone, NamespaceAccess::Unrestricted),
    read("grpc.health.v1.Health/Watch", MethodAccess::Anyone, NamespaceAccess::Unrestricted),
    read(
        "grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
        VIEWER,
        NamespaceAccess::Unrestricted,
    ),
    read(
        "grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo",
        VIEWER,
        NamespaceAccess::Unrestricted,
    ),
    read("http/healthz", MethodAccess::Anyone, NamespaceAccess::Unrestricted),
    read("http/readyz", MethodAccess::Anyone, NamespaceAccess::Unrestricted),
    read("http/metrics", METRICS, NamespaceAccess::Cluster),
    read("http/openapi", VIEWER, NamespaceAccess::Unrestricted),
    write("http/session", VIEWER, NamespaceAccess::Unrestricted),
    // The Kubernetes API. Its requests for runs and claims need the permissions of the
    // corresponding methods above.
    read("http/kubernetes", VIEWER, NamespaceAccess::Unrestricted),
    reveal("http/objects-read", VIEWER, NamespaceAccess::Namespace, "objects"),
    write("http/objects-write", SUBMITTER, NamespaceAccess::Namespace),
    write("http/objects-delete", OPERATOR, NamespaceAccess::Namespace),
    write("http/namespaces", OPERATOR, NamespaceAccess::Cluster),
];

/// Returns the permissions of an API method, or `None` if the method is unknown and must be
/// refused.
pub fn method(name: &str) -> Option<&'static Method> {
    METHODS.iter().find(|method| method.name == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn single_purpose_roles_allow_only_their_own_methods() {
        let narrow = Role::ALL.into_iter().filter(|role| role.is_narrow());
        for role in narrow {
            let named = METHODS
                .iter()
                .filter(|it| matches!(it.right, MethodAccess::RoleOr(_, only) if only == role));
            // The role `metrics` can also read the demand for agents.
            assert_eq!(named.count(), if role == Role::Metrics { 2 } else { 1 }, "{role}");
            assert!(METHODS.iter().all(|it| it.right != MethodAccess::Role(role)));
        }
    }

    #[test]
    fn every_method_is_listed_only_once() {
        for entry in METHODS {
            assert_eq!(METHODS.iter().filter(|it| it.name == entry.name).count(), 1, "{entry:?}");
            assert_eq!(method(entry.name), Some(entry));
        }
        assert_eq!(method("tenon.control.v1.Control/Forget"), None);
    }

    #[test]
    fn only_joining_signing_in_and_webhooks_can_change_something_without_authentication() {
        let open = METHODS.iter().filter(|it| it.right == MethodAccess::Anyone && it.mutates);
        let open: Vec<&str> = open.map(|it| it.name).collect();
        assert_eq!(open, ["http/hooks", "tenon.control.v1.Trust/Join", "http/sign-in"]);
    }
}
