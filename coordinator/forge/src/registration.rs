//! Distinguishes the data of a repository from data that was stored under its name before.
//!
//! Deliveries, approvals and known commits are stored under a repository's name. The repository can
//! move to another namespace, and another repository can get the name after a removal. Work in
//! progress can even store data after such a change. Each of these objects therefore records the
//! registration with which its work began, and is ignored under any other.

use serde::{Deserialize, Serialize};

use crate::Repository;

/// Identifies one repository in one namespace. Empty in the data of older releases.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Registration(String);

impl Registration {
    pub(crate) fn is_unknown(&self) -> bool {
        self.0.is_empty()
    }
}

impl Repository {
    pub fn registration(&self) -> Registration {
        Registration(format!("{}/{}", self.namespace, self.created_ms))
    }

    /// Returns whether data with this registration may affect the repository's runs and approvals.
    /// Data of an earlier registration may not, because other operators could have forged it. Data
    /// of older releases is accepted until the first move.
    pub fn accepts(&self, registration: &Registration) -> bool {
        if registration.is_unknown() {
            !self.has_moved
        } else {
            *registration == self.registration()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_is_accepted_until_the_repository_moves_or_its_name_is_reused() {
        let added = Repository { namespace: "web".into(), created_ms: 1, ..Repository::default() };
        let moved = Repository { namespace: "shop".into(), has_moved: true, ..added.clone() };
        let added_again = Repository { created_ms: 2, ..added.clone() };
        let own = added.registration();
        assert!(added.accepts(&own) && !moved.accepts(&own) && !added_again.accepts(&own));

        let of_older_release = Registration::default();
        assert!(added.accepts(&of_older_release) && !moved.accepts(&of_older_release));
    }
}
