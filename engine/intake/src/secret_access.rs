//! Limits the stored Secrets that a run can get.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// The Secrets of its namespace that a run can get. The limit also applies to service accounts,
/// image pull secrets and the credentials of resolvers, and to all runs that the run starts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum SecretAccess {
    /// The run can get every Secret.
    #[default]
    All,
    /// The run can only get the Secrets with these names.
    Only(BTreeSet<String>),
    /// The run can get all other Secrets. This is never stored, because older releases cannot read it.
    Except(BTreeSet<String>),
}

impl SecretAccess {
    /// Returns whether the run can get every Secret.
    pub fn is_all(&self) -> bool {
        *self == SecretAccess::All
    }

    /// Returns whether the run can get the Secret with this name.
    pub fn allows(&self, name: &str) -> bool {
        match self {
            SecretAccess::All => true,
            SecretAccess::Only(names) => names.contains(name),
            SecretAccess::Except(names) => !names.contains(name),
        }
    }

    /// Returns the access to the Secrets that both limits allow.
    #[must_use]
    pub fn intersect(self, other: SecretAccess) -> SecretAccess {
        use SecretAccess::{All, Except, Only};
        match (self, other) {
            (All, access) | (access, All) => access,
            (Only(names), access) | (access, Only(names)) => {
                Only(names.into_iter().filter(|name| access.allows(name)).collect())
            }
            (Except(one), Except(other)) => Except(&one | &other),
        }
    }
}
