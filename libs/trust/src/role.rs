//! Roles of users, and the namespaces in which the roles apply.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::grants::Scope;

/// The role of a user or program.
///
/// The order matters. Each general role, from [`Role::Viewer`] to [`Role::Admin`], includes the
/// general roles before it. The roles before [`Role::Viewer`] serve a single purpose and include no
/// other role.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// A role that can only execute custom tasks.
    Executor,
    /// A role that can only read metrics.
    Metrics,
    /// A role that can only create backups.
    Backup,
    /// A role that can only create join tokens for new agents.
    Join,
    /// Can read runs, events and the state of the cluster.
    Viewer,
    /// Can start, cancel and rerun runs.
    Submitter,
    /// Can transfer the leadership, and drain or remove agents.
    Operator,
    /// Can manage coordinators, tokens, certificates and backups.
    Admin,
}

impl Role {
    /// All roles, in the same order as in the enum.
    pub const ALL: [Role; 8] = [
        Role::Executor,
        Role::Metrics,
        Role::Backup,
        Role::Join,
        Role::Viewer,
        Role::Submitter,
        Role::Operator,
        Role::Admin,
    ];

    /// Returns the name of the role in lower case, such as `viewer`.
    pub fn as_str(self) -> &'static str {
        match self {
            Role::Executor => "executor",
            Role::Metrics => "metrics",
            Role::Backup => "backup",
            Role::Join => "join",
            Role::Viewer => "viewer",
            Role::Submitter => "submitter",
            Role::Operator => "operator",
            Role::Admin => "admin",
        }
    }

    /// Returns true for single-purpose roles, such as `metrics`, which are outside the hierarchy of
    /// general roles.
    pub fn is_narrow(self) -> bool {
        self < Role::Viewer
    }

    /// Returns true if this role permits everything that `other` permits.
    pub fn includes(self, other: Role) -> bool {
        match other {
            _ if self == other => true,
            Role::Executor | Role::Backup | Role::Join => self == Role::Admin,
            Role::Metrics => self >= Role::Viewer,
            _ => self >= other,
        }
    }

    /// Returns true if the role applies to the whole cluster and cannot be limited to namespaces.
    pub fn is_of_cluster(self) -> bool {
        matches!(self, Role::Metrics | Role::Backup | Role::Join)
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The error returned when a string is not a role name. It contains the rejected string.
#[derive(Debug, thiserror::Error)]
#[error(
    "unknown role {0:?}; use viewer, submitter, operator or admin, or a role for a single \
     purpose: metrics, backup, join or executor"
)]
pub struct UnknownRole(String);

impl FromStr for Role {
    type Err = UnknownRole;

    fn from_str(text: &str) -> Result<Role, UnknownRole> {
        Role::ALL
            .into_iter()
            .find(|role| role.as_str() == text)
            .ok_or_else(|| UnknownRole(text.to_owned()))
    }
}

/// The permissions of a user or program: a role, and the namespaces in which it applies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// The role that is granted.
    pub role: Role,
    /// The namespaces in which the role applies. An empty set stands for all namespaces.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub namespaces: BTreeSet<String>,
}

impl Grant {
    /// Creates permissions with this role in all namespaces.
    pub fn everywhere(role: Role) -> Grant {
        Grant { role, namespaces: BTreeSet::new() }
    }

    /// Returns true if the role applies in this namespace.
    pub fn covers(&self, namespace: &str) -> bool {
        self.is_everywhere() || self.namespaces.contains(namespace)
    }

    /// Returns true if the role applies in all namespaces, including future ones.
    pub fn is_everywhere(&self) -> bool {
        self.namespaces.is_empty()
    }

    /// Returns the namespaces in which the role applies.
    pub fn scope(&self) -> Scope {
        if self.is_everywhere() { Scope::All } else { Scope::Only(self.namespaces.clone()) }
    }
}

impl fmt::Display for Grant {
    /// Formats the grant as `ROLE` or `ROLE:NAMESPACE,NAMESPACE`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let namespaces: Vec<&str> = self.namespaces.iter().map(String::as_str).collect();
        match self.is_everywhere() {
            true => write!(f, "{}", self.role),
            false => write!(f, "{}:{}", self.role, namespaces.join(",")),
        }
    }
}

impl FromStr for Grant {
    type Err = String;

    /// Parses `ROLE` or `ROLE:NAMESPACE,NAMESPACE`.
    fn from_str(text: &str) -> Result<Grant, String> {
        let (role, namespaces): (_, BTreeSet<String>) = match text.split_once(':') {
            Some((role, list)) => (role, list.split(',').map(str::to_owned).collect()),
            None => (text, BTreeSet::new()),
        };
        if namespaces.contains("") {
            return Err("a namespace is empty; use ROLE or ROLE:NAMESPACE,NAMESPACE".to_owned());
        }
        Ok(Grant {
            role: role.parse().map_err(|error: UnknownRole| error.to_string())?,
            namespaces,
        })
    }
}
