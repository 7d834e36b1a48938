//! The identity of the client that sent a request, and the checks of its permissions.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};

use tenon_member::fault::{Fault, Result};
use tenon_trust::{
    Certificate, Grant, MethodAccess, Millis, NamespaceAccess, Role, Subject, Trust, method,
};

/// The authenticated identity of a client.
#[derive(Clone, Debug)]
pub enum CallerIdentity {
    /// The server has no authentication. Every client may do everything.
    AuthDisabled,
    /// The client has no valid credentials, for the reason in the error.
    Unauthenticated(Fault),
    /// A user with an API token.
    User {
        /// The ID of the token.
        id: String,
        /// The name of the token.
        name: String,
        /// The role and the namespaces of the token.
        grant: Grant,
    },
    /// A coordinator or an agent with a client certificate.
    Machine(Arc<Certificate>),
}

/// The client that sent a request.
#[derive(Clone, Debug)]
pub struct Caller {
    pub identity: CallerIdentity,
    /// The network address of the client, if it is known.
    pub from: Option<SocketAddr>,
    /// The name of the rejected token or certificate, if any. Used only for the audit log.
    rejected: Option<Arc<str>>,
    audit_details: Arc<Mutex<Vec<String>>>,
}

impl Caller {
    pub fn new(identity: CallerIdentity, from: Option<SocketAddr>) -> Caller {
        Caller { identity, from, rejected: None, audit_details: Arc::default() }
    }

    /// Creates a caller whose token or certificate was rejected. `fault` is the reason, and `name`
    /// is the name of the token or certificate for the audit log.
    pub fn rejected(fault: Fault, name: &str, from: Option<SocketAddr>) -> Caller {
        Caller {
            rejected: Some(name.into()),
            ..Caller::new(CallerIdentity::Unauthenticated(fault), from)
        }
    }

    /// Creates a caller that may do everything, as on a server without authentication.
    pub fn unrestricted() -> Caller {
        Caller::new(CallerIdentity::AuthDisabled, None)
    }

    /// Returns the namespace to use for a request, which is normally `text`. If `text` is empty and
    /// the caller can access exactly one namespace, returns that namespace instead.
    pub fn resolve_namespace(&self, text: &str) -> String {
        let mut own = self.namespaces().into_iter();
        match (own.next(), own.next()) {
            (Some(only), None) if text.is_empty() => only,
            _ => text.to_owned(),
        }
    }

    /// Adds a detail about the request, such as "run ID", to the audit log entry of the request.
    /// The detail must not contain secrets.
    pub fn add_audit_detail(&self, about: impl Into<String>) {
        self.audit_details.lock().unwrap_or_else(PoisonError::into_inner).push(about.into());
    }

    /// Returns the details that were added with [`Caller::add_audit_detail`], separated by commas.
    pub fn audit_details(&self) -> String {
        self.audit_details.lock().unwrap_or_else(PoisonError::into_inner).join(", ")
    }

    /// Returns an error if the caller has no permission to use an API method. The table
    /// [`tenon_trust::METHODS`] contains the permissions that each method requires.
    pub fn check_method(&self, name: &str) -> Result<()> {
        if matches!(self.identity, CallerIdentity::AuthDisabled) {
            return Ok(());
        }
        let Some(method) = method(name) else {
            return Err(Fault::new("denied/method", format!("unknown API method {name}")));
        };
        let not = |needed: &str| {
            let message = format!("{} is not allowed to do this: {needed}", self.display_name());
            Err(Fault::new("denied/role", message))
        };
        let in_reach = |grant: &Grant| match method.reach {
            NamespaceAccess::Cluster if !grant.is_everywhere() => {
                let message = "the token is limited to certain namespaces, but this operation \
                               affects the whole cluster";
                Err(Fault::new("denied/namespace", message))
            }
            _ => Ok(()),
        };
        match (&self.identity, method.right) {
            (CallerIdentity::AuthDisabled, _) | (_, MethodAccess::Anyone) => Ok(()),
            (CallerIdentity::Unauthenticated(fault), _) => Err(fault.clone()),
            (
                CallerIdentity::User { grant, .. },
                MethodAccess::Role(role) | MethodAccess::NodeOr(role),
            ) => match grant.role >= role {
                true => in_reach(grant),
                false => not(&format!("it requires the role {role}")),
            },
            (CallerIdentity::User { grant, .. }, MethodAccess::RoleOr(role, narrow)) => {
                match grant.role >= role || grant.role == narrow {
                    true => in_reach(grant),
                    false => not(&format!("it requires the role {narrow} or {role}")),
                }
            }
            (CallerIdentity::Machine(it), MethodAccess::Agent)
                if matches!(it.subject, Subject::Agent(_)) =>
            {
                Ok(())
            }
            (CallerIdentity::Machine(it), MethodAccess::Node | MethodAccess::NodeOr(_))
                if matches!(it.subject, Subject::Node(_)) =>
            {
                Ok(())
            }
            (_, MethodAccess::Role(role)) => {
                not(&format!("it requires a token with the role {role}"))
            }
            (_, MethodAccess::RoleOr(_, role)) => {
                not(&format!("it requires a token with the role {role}"))
            }
            (_, MethodAccess::Agent) => not("only agents with a certificate can do it"),
            (_, MethodAccess::Node | MethodAccess::NodeOr(_)) => {
                not("only coordinators with a certificate can do it")
            }
        }
    }

    /// Returns whether the caller has access to a namespace.
    pub fn can_access(&self, namespace: &str) -> bool {
        match &self.identity {
            CallerIdentity::User { grant, .. } => grant.covers(namespace),
            _ => true,
        }
    }

    /// Returns whether the caller has access to all namespaces.
    pub fn can_access_all(&self) -> bool {
        match &self.identity {
            CallerIdentity::User { grant, .. } => grant.is_everywhere(),
            _ => true,
        }
    }

    /// Returns the namespaces to which the caller has access. An empty set means all namespaces.
    pub fn namespaces(&self) -> BTreeSet<String> {
        match &self.identity {
            CallerIdentity::User { grant, .. } => grant.namespaces.clone(),
            _ => BTreeSet::new(),
        }
    }

    /// Returns an error if the caller has no access to a namespace.
    pub fn check_namespace(&self, namespace: &str) -> Result<()> {
        if self.can_access(namespace) {
            return Ok(());
        }
        let message = format!("{} has no access to namespace {namespace}", self.display_name());
        Err(Fault::new("denied/namespace", message).field("namespace"))
    }

    /// Returns an error if the caller has a certificate that does not belong to the agent `name`.
    pub fn check_agent_name(&self, name: &str) -> Result<()> {
        match &self.identity {
            CallerIdentity::Machine(it) if it.subject != Subject::Agent(name.to_owned()) => {
                let message = format!(
                    "the certificate belongs to {}, but the client has sent the agent name {name}",
                    it.subject
                );
                Err(Fault::new("denied/agent-name", message).hint(
                    "start the agent with the name in its certificate, or let it join the \
                     cluster again",
                ))
            }
            _ => Ok(()),
        }
    }

    /// Returns an error if the caller has a certificate that does not belong to the coordinator
    /// with this ID.
    pub fn check_coordinator_id(&self, id: u64) -> Result<()> {
        match &self.identity {
            CallerIdentity::Machine(it) if it.subject != Subject::Node(id) => {
                let message = format!(
                    "the certificate belongs to {}, but the client has sent the coordinator ID \
                     {id}",
                    it.subject
                );
                Err(Fault::new("peer/stranger", message))
            }
            _ => Ok(()),
        }
    }

    /// Returns the ID of the calling coordinator, or `None` if the caller is not a coordinator.
    pub fn coordinator_id(&self) -> Option<u64> {
        match &self.identity {
            CallerIdentity::Machine(it) => match it.subject {
                Subject::Node(id) => Some(id),
                Subject::Agent(_) => None,
            },
            _ => None,
        }
    }

    /// Returns whether the caller's token or certificate is still valid, that is, neither revoked
    /// nor expired.
    pub fn is_valid(&self, trust: &Trust, now: Millis) -> bool {
        match &self.identity {
            CallerIdentity::User { id, .. } => trust.is_token_valid(id, now),
            CallerIdentity::Machine(it) => {
                it.until > now && trust.is_certificate_valid(&it.subject, &it.serial)
            }
            CallerIdentity::AuthDisabled | CallerIdentity::Unauthenticated(_) => true,
        }
    }

    /// Returns the time when the caller's token or certificate expires. `None` means never.
    pub fn valid_until(&self, trust: &Trust) -> Option<Millis> {
        match &self.identity {
            CallerIdentity::User { id, .. } => trust.tokens.get(id).and_then(|token| token.expires),
            CallerIdentity::Machine(it) => Some(it.until),
            CallerIdentity::AuthDisabled | CallerIdentity::Unauthenticated(_) => None,
        }
    }

    /// Returns the caller's name and roles, for checking which custom tasks the caller may approve
    /// or reject.
    ///
    /// Each role implies all weaker roles. If authentication is disabled, the caller has every
    /// role.
    pub fn name_and_roles(&self) -> (String, Vec<String>) {
        let up_to = |role: Role| {
            let all = Role::ALL.into_iter().filter(|it| *it <= role && !it.is_narrow());
            all.map(|role| role.to_string()).collect()
        };
        match &self.identity {
            CallerIdentity::User { name, grant, .. } => (name.clone(), up_to(grant.role)),
            CallerIdentity::AuthDisabled => ("anybody".to_owned(), up_to(Role::Admin)),
            CallerIdentity::Machine(_) | CallerIdentity::Unauthenticated(_) => {
                (self.display_name(), Vec::new())
            }
        }
    }

    /// Returns the name of the caller for error messages and for the audit log.
    pub fn display_name(&self) -> String {
        match &self.identity {
            CallerIdentity::AuthDisabled | CallerIdentity::Unauthenticated(_) => {
                self.rejected.as_deref().unwrap_or("anybody").to_owned()
            }
            CallerIdentity::User { id, name, .. } => format!("{name} (token {id})"),
            CallerIdentity::Machine(it) => it.subject.to_string(),
        }
    }
}
