//! The identity of the client that sent a request.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use tenon_fault::{Fault, Result, codes};
use tenon_trust::{Certificate, Grant, Grants, Millis, Role, Scope, Subject, Trust};

use crate::identity::session::BROWSER_SUFFIX;
use crate::runs::public::PublicRepository;

/// The authenticated identity of a client.
#[derive(Clone, Debug)]
pub enum CallerIdentity {
    /// The server has no tokens, and lets this client do everything.
    AuthDisabled,
    /// The client has no valid credentials, for the reason in the error.
    Unauthenticated(Fault),
    /// A user with an API token.
    User {
        /// The ID of the token.
        id: String,
        /// The name of the person who owns the token, or else the name of the token.
        name: String,
        /// The roles that the token had at the start of the request.
        grants: Grants,
        /// Whether the token is an admin token that bypasses the configured single sign-on.
        is_emergency_admin: bool,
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
    /// The namespaces that the request can access. [`Caller::for_method`] sets them; until then,
    /// they are the namespaces of the caller's strongest role.
    pub(super) scope: Scope,
    /// Whether [`Caller::for_method`] was called for a method that changes something. Its checks
    /// must not use stale reads.
    pub(crate) is_writing: bool,
    /// The repository whose runs the request reads, if the caller may only do so because it is public.
    pub(crate) public_repository: Option<Arc<PublicRepository>>,
    /// The name of the rejected token or certificate, if any. Used only for the audit log.
    rejected: Option<Arc<str>>,
    audit_details: Arc<Mutex<Vec<String>>>,
    /// The identity that a request without a token has proved in another way.
    proven_name: Arc<OnceLock<String>>,
}

impl Caller {
    pub fn new(identity: CallerIdentity, from: Option<SocketAddr>) -> Caller {
        let scope = match &identity {
            CallerIdentity::User { grants, .. } => {
                grants.strongest().map_or(Scope::Only([].into()), Grant::scope)
            }
            _ => Scope::All,
        };
        Caller {
            identity,
            is_writing: false,
            from,
            scope,
            public_repository: None,
            rejected: None,
            audit_details: Arc::default(),
            proven_name: Arc::default(),
        }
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

    /// Returns a copy of the caller that can access only the namespaces in `scope`.
    pub(super) fn with_scope(&self, scope: Scope) -> Caller {
        Caller { scope, ..self.clone() }
    }

    /// Returns the caller as a reader of a public repository. It can access the repository's whole
    /// namespace, so it must only be passed to the routes that serve public runs.
    pub(crate) fn as_reader_of(&self, repository: PublicRepository) -> Caller {
        let scope = Scope::Only([repository.namespace.clone()].into());
        Caller { public_repository: Some(Arc::new(repository)), ..self.with_scope(scope) }
    }

    /// Returns true if the caller uses an admin token that bypasses single sign-on, although single
    /// sign-on is configured. The audit log records every request of such a caller.
    pub fn is_emergency_admin(&self) -> bool {
        matches!(self.identity, CallerIdentity::User { is_emergency_admin: true, .. })
    }

    /// Adds a detail about the request, such as "run ID", to the audit log entry of the request.
    /// The detail must not contain secrets.
    pub fn add_audit_detail(&self, about: impl Into<String>) {
        self.audit_details.lock().unwrap_or_else(PoisonError::into_inner).push(about.into());
    }

    /// Names the sender in the audit log, after the request has proved its identity, for example with
    /// a signature. This grants no rights.
    pub fn set_audit_name(&self, name: String) {
        self.proven_name.get_or_init(|| name);
    }

    /// Returns the name of the caller for the audit log.
    pub fn audit_name(&self) -> String {
        self.proven_name.get().cloned().unwrap_or_else(|| self.display_name())
    }

    /// Returns the details that were added with [`Caller::add_audit_detail`], separated by commas.
    pub fn audit_details(&self) -> String {
        self.audit_details.lock().unwrap_or_else(PoisonError::into_inner).join(", ")
    }

    /// Returns an error if the caller has a certificate that does not belong to the agent `name`.
    pub fn check_agent_name(&self, name: &str) -> Result<()> {
        match &self.identity {
            CallerIdentity::Machine(it) if it.subject != Subject::Agent(name.to_owned()) => {
                let message = format!(
                    "the certificate belongs to {}, but the client has sent the agent name {name}",
                    it.subject
                );
                Err(Fault::new(codes::DENIED_AGENT_NAME, message).hint(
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
                Err(Fault::new(codes::PEER_STRANGER, message))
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
    /// nor expired. A token also counts as invalid if its roles have changed since the request began.
    pub fn is_valid(&self, trust: &Trust, now: Millis) -> bool {
        match &self.identity {
            CallerIdentity::User { id, grants, .. } => {
                let current = trust.tokens.get(id).and_then(|it| trust.current_grants(it, now));
                current.as_ref() == Some(grants)
            }
            CallerIdentity::Machine(it) => {
                it.until > now && trust.is_certificate_valid(&it.subject, &it.serial)
            }
            CallerIdentity::AuthDisabled | CallerIdentity::Unauthenticated(_) => true,
        }
    }

    /// Returns the time when the caller's token or certificate expires or is suspended. `None` means
    /// never.
    pub fn valid_until(&self, trust: &Trust) -> Option<Millis> {
        match &self.identity {
            CallerIdentity::User { id, .. } => {
                let token = trust.tokens.get(id)?;
                let suspended = trust.owner_of(token).and_then(|person| person.active_until);
                token.expires.into_iter().chain(suspended).min()
            }
            CallerIdentity::Machine(it) => Some(it.until),
            CallerIdentity::AuthDisabled | CallerIdentity::Unauthenticated(_) => None,
        }
    }

    /// Returns the caller's name and roles, for checking which custom tasks the caller may approve
    /// or reject.
    ///
    /// The result contains the roles that the caller has in all accessible namespaces, so call
    /// [`Caller::in_namespace`] first. Each role implies all weaker roles. If authentication is
    /// disabled, the caller has every role.
    pub fn name_and_roles(&self) -> (String, Vec<String>) {
        let name = match &self.identity {
            CallerIdentity::User { name, .. } => {
                name.strip_suffix(BROWSER_SUFFIX).unwrap_or(name).to_owned()
            }
            _ => self.display_name(),
        };
        let roles = Role::ALL.into_iter().filter(|role| !role.is_narrow() && self.has_role(*role));
        (name, roles.map(|role| role.to_string()).collect())
    }

    /// Returns the name of the caller's person or token. It is empty for callers without a token.
    pub fn user_name(&self) -> String {
        match self.identity {
            CallerIdentity::User { .. } => self.name_and_roles().0,
            _ => String::new(),
        }
    }

    /// Returns the name of the caller with the ID of its token.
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
