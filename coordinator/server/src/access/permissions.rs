//! Checks which API methods a caller may use, and in which namespaces.
//!
//! A user can have different roles in different namespaces. Each request therefore begins with
//! [`Caller::for_method`], which limits the caller to the namespaces in which its role suffices for
//! the method. All later checks of namespaces use this limited scope.

use std::collections::BTreeSet;

use tenon_fault::{Fault, Result, codes};
use tenon_trust::{Grants, Role, Scope, Subject};

use super::caller::{Caller, CallerIdentity};
use super::methods::{MethodAccess, NamespaceAccess, method};

impl Caller {
    /// Returns the caller, limited to the namespaces in which it may use an API method. Fails if it
    /// may not use the method anywhere. [`super::methods()`] lists the required roles.
    pub fn for_method(&self, name: &str) -> Result<Caller> {
        let mut caller = self.with_scope(self.method_scope(name)?);
        caller.is_writing |= method(name).is_some_and(|method| method.mutates);
        Ok(caller)
    }

    /// Returns the caller, limited to one namespace. Fails if the caller has no access to it.
    pub fn in_namespace(&self, namespace: &str) -> Result<Caller> {
        self.check_namespace(namespace)?;
        Ok(self.with_scope(Scope::Only([namespace.to_owned()].into())))
    }

    /// Returns an error unless the caller may use an API method in every namespace for which
    /// [`Caller::can_access`] is true.
    pub fn check_method(&self, name: &str) -> Result<()> {
        match self.method_scope(name)?.includes(&self.scope) {
            true => Ok(()),
            false => Err(self.role_error("it requires a higher role in some of the namespaces")),
        }
    }

    fn method_scope(&self, name: &str) -> Result<Scope> {
        if matches!(self.identity, CallerIdentity::AuthDisabled) {
            return Ok(Scope::All);
        }
        let Some(method) = method(name) else {
            return Err(Fault::new(codes::DENIED_METHOD, format!("unknown API method {name}")));
        };
        let scope = self.role_scope(method.right)?;
        if method.reach == NamespaceAccess::Cluster
            && method.right != MethodAccess::Anyone
            && scope != Scope::All
        {
            let message = "the token is limited to certain namespaces, but this operation affects the whole cluster";
            return Err(Fault::new(codes::DENIED_NAMESPACE, message));
        }
        Ok(scope)
    }

    /// Returns the namespaces in which the caller has the required role or credentials.
    fn role_scope(&self, right: MethodAccess) -> Result<Scope> {
        use CallerIdentity::{AuthDisabled, Machine, Unauthenticated, User};
        use MethodAccess::{Agent, Anyone, Node, NodeOr, RoleOr};

        let requirement = match (&self.identity, right) {
            (AuthDisabled, _) | (_, Anyone) => return Ok(self.scope.clone()),
            (Unauthenticated(fault), _) => return Err(fault.clone()),
            (User { grants, .. }, MethodAccess::Role(role) | NodeOr(role)) => {
                let hint = "each of the roles viewer, submitter, operator and admin includes the \
                            earlier ones; ask an admin for the role, or to do this for you";
                let error = || self.role_error(&format!("it requires the role {role}")).hint(hint);
                return grants.scope(|own| own >= role).ok_or_else(error);
            }
            (User { grants, .. }, RoleOr(role, narrow)) => {
                let error = || self.role_error(&format!("it requires the role {narrow} or {role}"));
                return grants.scope(|own| own >= role || own == narrow).ok_or_else(error);
            }
            (Machine(it), Agent) if matches!(it.subject, Subject::Agent(_)) => {
                return Ok(Scope::All);
            }
            (Machine(it), Node | NodeOr(_)) if matches!(it.subject, Subject::Node(_)) => {
                return Ok(Scope::All);
            }
            (_, MethodAccess::Role(role) | RoleOr(_, role)) => {
                format!("it requires a token with the role {role}")
            }
            (_, Agent) => "only agents with a certificate can do it".to_owned(),
            (_, Node | NodeOr(_)) => "only coordinators with a certificate can do it".to_owned(),
        };
        Err(self.role_error(&requirement))
    }

    fn role_error(&self, requirement: &str) -> Fault {
        Fault::new(
            codes::DENIED_ROLE,
            format!("{} is not allowed to do this: {requirement}", self.display_name()),
        )
    }

    /// Returns whether the caller may use the current API method in a namespace.
    pub fn can_access(&self, namespace: &str) -> bool {
        self.scope.contains(namespace)
    }

    /// Returns whether the caller may use the current API method in all namespaces.
    pub fn can_access_all(&self) -> bool {
        self.scope == Scope::All
    }

    /// Returns the namespaces in which the caller may use the current API method. An empty set
    /// means all namespaces.
    pub fn namespaces(&self) -> BTreeSet<String> {
        match &self.scope {
            Scope::All => BTreeSet::new(),
            Scope::Only(namespaces) => namespaces.clone(),
        }
    }

    /// Returns whether the caller may read a namespace, regardless of the current API method.
    pub fn can_view(&self, namespace: &str) -> bool {
        self.can_access(namespace)
            || self.scope_of(Role::Viewer).is_some_and(|scope| scope.contains(namespace))
    }

    /// Returns whether the caller's own role lets it read the runs of a namespace.
    pub fn is_viewer_of(&self, namespace: &str) -> bool {
        matches!(self.identity, CallerIdentity::AuthDisabled)
            || self.scope_of(Role::Viewer).is_some_and(|scope| scope.contains(namespace))
    }

    /// Returns whether the caller has the role operator in a namespace that it can access.
    pub fn is_operator_of(&self, namespace: &str) -> bool {
        self.in_namespace(namespace).is_ok_and(|caller| caller.has_role(Role::Operator))
    }

    /// Returns an error if the caller may not use the current API method in a namespace.
    pub fn check_namespace(&self, namespace: &str) -> Result<()> {
        if self.can_access(namespace) {
            return Ok(());
        }
        if self.can_view(namespace) {
            return Err(
                self.role_error(&format!("it requires a higher role in namespace {namespace}"))
            );
        }
        let message = format!("{} has no access to namespace {namespace}", self.display_name());
        Err(Fault::new(codes::DENIED_NAMESPACE, message).field("namespace"))
    }

    /// Returns the namespace to use for a request, which is normally `text`. If `text` is empty and
    /// the caller can start runs in exactly one namespace, returns that namespace instead. For a
    /// caller that cannot start runs, the only readable namespace is used.
    pub fn resolve_namespace(&self, text: &str) -> String {
        match self.scope_of(Role::Submitter).or_else(|| self.scope_of(Role::Viewer)) {
            Some(Scope::Only(own)) if text.is_empty() && own.len() == 1 => {
                own.into_iter().collect()
            }
            _ => text.to_owned(),
        }
    }

    /// Returns whether the caller has a role in every namespace that it can currently access.
    pub fn has_role(&self, role: Role) -> bool {
        match &self.identity {
            CallerIdentity::AuthDisabled => true,
            CallerIdentity::User { grants, .. } => grants.has_role(role, &self.scope),
            CallerIdentity::Machine(_) | CallerIdentity::Unauthenticated(_) => false,
        }
    }

    /// Returns the roles of a user, or `None` if the caller has no API token.
    pub fn grants(&self) -> Option<&Grants> {
        match &self.identity {
            CallerIdentity::User { grants, .. } => Some(grants),
            _ => None,
        }
    }

    fn scope_of(&self, role: Role) -> Option<Scope> {
        self.grants()?.scope(|own| own >= role)
    }
}
