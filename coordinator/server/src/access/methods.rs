//! The table of all API methods with the lowest role that can call each of them.
//!
//! Most entries come from the option `tenon.operation` in the `.proto` files. A method that is not
//! in the table is always refused. An HTTP route has the same permissions as the corresponding gRPC
//! method.

use tenon_trust::Role;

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
    /// What the method does, on one line.
    pub summary: &'static str,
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

// The values of `Role`, `Scope` and `Effect` in proto/tenon/options.proto.
const ANYONE: MethodAccess = MethodAccess::Anyone;
const VIEWER: MethodAccess = MethodAccess::Role(Role::Viewer);
const SUBMITTER: MethodAccess = MethodAccess::Role(Role::Submitter);
const OPERATOR: MethodAccess = MethodAccess::Role(Role::Operator);
const ADMIN: MethodAccess = MethodAccess::Role(Role::Admin);
const VIEWER_OR_METRICS: MethodAccess = MethodAccess::RoleOr(Role::Viewer, Role::Metrics);
const ADMIN_OR_BACKUP: MethodAccess = MethodAccess::RoleOr(Role::Admin, Role::Backup);
const ADMIN_OR_JOIN: MethodAccess = MethodAccess::RoleOr(Role::Admin, Role::Join);
const ADMIN_OR_EXECUTOR: MethodAccess = MethodAccess::RoleOr(Role::Admin, Role::Executor);
const AGENT: MethodAccess = MethodAccess::Agent;
const COORDINATOR: MethodAccess = MethodAccess::Node;
const VIEWER_OR_COORDINATOR: MethodAccess = MethodAccess::NodeOr(Role::Viewer);
const ADMIN_OR_COORDINATOR: MethodAccess = MethodAccess::NodeOr(Role::Admin);
const NAMESPACE: NamespaceAccess = NamespaceAccess::Namespace;
const UNRESTRICTED: NamespaceAccess = NamespaceAccess::Unrestricted;
const CLUSTER: NamespaceAccess = NamespaceAccess::Cluster;
const READ: bool = false;
const WRITE: bool = true;

macro_rules! table {
    ($($name:expr, $summary:expr, $role:expr, $scope:expr, $effect:expr, $reveals:expr;)*) => {
        &[$(Method {
            name: $name,
            summary: $summary,
            right: $role,
            reach: $scope,
            mutates: $effect,
            reveals: $reveals,
        }),*]
    };
}

/// The gRPC methods that declare their permissions in a `.proto` file.
const DECLARED_METHODS: &[Method] = tenon_proto::api_permissions!(table);

/// The methods of services whose `.proto` files have no options, and the permissions of HTTP routes
/// without a gRPC method.
const OTHER_METHODS: &[Method] = table! {
    "tenon.executor.v1.Executors/Serve",
        "Sends an executor the custom tasks of its namespaces, and receives their results",
        ADMIN_OR_EXECUTOR, NAMESPACE, READ, None;
    "grpc.health.v1.Health/Check", "Returns whether this coordinator can serve requests",
        ANYONE, UNRESTRICTED, READ, None;
    "grpc.health.v1.Health/Watch", "Streams the changes of the health status",
        ANYONE, UNRESTRICTED, READ, None;
    "grpc.reflection.v1.ServerReflection/ServerReflectionInfo", "Describes the gRPC services",
        VIEWER, UNRESTRICTED, READ, None;
    "grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo", "Describes the gRPC services",
        VIEWER, UNRESTRICTED, READ, None;
    "http/badge", "Returns a badge; the random token in its URL replaces credentials",
        ANYONE, UNRESTRICTED, READ, None;
    "http/issuer-documents", "Returns the documents for verifying ID tokens",
        ANYONE, UNRESTRICTED, READ, None;
    "http/hooks", "Receives a webhook, which its repository or listener authenticates",
        ANYONE, UNRESTRICTED, WRITE, None;
    "http/sign-in-read", "Reads the state of single sign-on", ANYONE, UNRESTRICTED, READ, None;
    "http/sign-in", "Signs a person in", ANYONE, UNRESTRICTED, WRITE, None;
    "http/confirm-login", "Confirms a sign-in from the command line",
        VIEWER, UNRESTRICTED, WRITE, None;
    "http/session", "Signs a browser in or out", VIEWER, UNRESTRICTED, WRITE, None;
    "http/healthz", "Checks whether the process is running", ANYONE, UNRESTRICTED, READ, None;
    "http/readyz", "Checks whether requests can be served", ANYONE, UNRESTRICTED, READ, None;
    "http/metrics", "Returns metrics", VIEWER_OR_METRICS, CLUSTER, READ, None;
    "http/openapi", "Returns the OpenAPI document", VIEWER, UNRESTRICTED, READ, None;
    // Kubernetes requests for runs and claims need the permissions of the gRPC methods instead.
    "http/kubernetes", "Describes the Kubernetes API", VIEWER, UNRESTRICTED, READ, None;
    "http/objects-read", "Reads stored objects through the Kubernetes API",
        VIEWER, NAMESPACE, READ, Some("objects");
    "http/objects-write", "Creates or changes stored objects through the Kubernetes API",
        SUBMITTER, NAMESPACE, WRITE, None;
    "http/objects-delete", "Deletes stored objects through the Kubernetes API",
        OPERATOR, NAMESPACE, WRITE, None;
    "http/namespaces", "Changes namespaces through the Kubernetes API",
        OPERATOR, CLUSTER, WRITE, None;
};

/// Returns all API methods.
pub fn methods() -> impl Iterator<Item = &'static Method> {
    DECLARED_METHODS.iter().chain(OTHER_METHODS)
}

/// Returns the permissions of an API method, or `None` if the method is unknown and must be
/// refused.
pub fn method(name: &str) -> Option<&'static Method> {
    methods().find(|method| method.name == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn single_purpose_roles_allow_only_their_own_methods() {
        let narrow = Role::ALL.into_iter().filter(|role| role.is_narrow());
        for role in narrow {
            let named = methods()
                .filter(|it| matches!(it.right, MethodAccess::RoleOr(_, only) if only == role));
            let expected = match role {
                // The role can also read the demand for agents.
                Role::Metrics => 2,
                // A backup reads the state, chunks and audit logs, and confirms its end.
                Role::Backup => 5,
                _ => 1,
            };
            assert_eq!(named.count(), expected, "{role}");
            assert!(methods().all(|it| it.right != MethodAccess::Role(role)));
        }
    }

    #[test]
    fn every_method_is_listed_only_once() {
        for entry in methods() {
            assert_eq!(methods().filter(|it| it.name == entry.name).count(), 1, "{entry:?}");
            assert_eq!(method(entry.name), Some(entry));
        }
        assert_eq!(method("tenon.control.v1.Control/Forget"), None);
    }

    #[test]
    fn only_joining_signing_in_and_webhooks_can_change_something_without_authentication() {
        let open = methods().filter(|it| it.right == MethodAccess::Anyone && it.mutates);
        let open: Vec<&str> = open.map(|it| it.name).collect();
        assert_eq!(open, ["tenon.control.v1.Trust/Join", "http/hooks", "http/sign-in"]);
    }
}
