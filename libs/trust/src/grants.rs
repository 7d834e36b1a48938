//! The permissions of a caller who has different roles in different namespaces.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::role::{Grant, Role};

/// A list of grants with one entry per role, ordered from the strongest role to the weakest.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Grants(Vec<Grant>);

/// The namespaces in which a caller has a permission.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Scope {
    /// All namespaces, including future ones.
    All,
    /// Only the listed namespaces.
    Only(BTreeSet<String>),
}

impl Scope {
    /// Returns true if the scope contains this namespace.
    pub fn contains(&self, namespace: &str) -> bool {
        match self {
            Scope::All => true,
            Scope::Only(namespaces) => namespaces.contains(namespace),
        }
    }

    /// Returns true if this scope contains every namespace of `other`.
    pub fn includes(&self, other: &Scope) -> bool {
        match other {
            Scope::All => *self == Scope::All,
            Scope::Only(namespaces) => namespaces.iter().all(|it| self.contains(it)),
        }
    }
}

impl Grants {
    /// Returns the grants, beginning with the strongest role.
    pub fn as_slice(&self) -> &[Grant] {
        &self.0
    }

    /// Returns the grant with the strongest role, or `None` if the list is empty.
    pub fn strongest(&self) -> Option<&Grant> {
        self.0.first()
    }

    /// Returns the namespaces in which at least one role satisfies `suffices`, or `None` if there
    /// are no such namespaces.
    pub fn scope(&self, suffices: impl Fn(Role) -> bool) -> Option<Scope> {
        let mut namespaces = BTreeSet::new();
        for grant in self.0.iter().filter(|grant| suffices(grant.role)) {
            if grant.is_everywhere() {
                return Some(Scope::All);
            }
            namespaces.extend(grant.namespaces.iter().cloned());
        }
        (!namespaces.is_empty()).then_some(Scope::Only(namespaces))
    }

    /// Returns true if the grants include `role` in every namespace of `scope`.
    pub fn has_role(&self, role: Role, scope: &Scope) -> bool {
        self.scope(|own| own.includes(role)).is_some_and(|own| own.includes(scope))
    }

    /// Returns the permissions that are in both `self` and `other`.
    pub fn intersection(&self, other: &Grants) -> Grants {
        self.0.iter().flat_map(|a| other.0.iter().filter_map(|b| intersect(a, b))).collect()
    }
}

fn intersect(a: &Grant, b: &Grant) -> Option<Grant> {
    let role = match (a.role.includes(b.role), b.role.includes(a.role)) {
        (true, _) => b.role,
        (_, true) => a.role,
        _ => return None,
    };
    let namespaces: BTreeSet<String> = a
        .namespaces
        .union(&b.namespaces)
        .filter(|it| a.covers(it) && b.covers(it))
        .cloned()
        .collect();
    // An empty set means all namespaces, so grants without a common namespace must not produce one.
    let is_valid = match namespaces.is_empty() {
        true => a.is_everywhere() && b.is_everywhere(),
        false => !role.is_of_cluster(),
    };
    is_valid.then_some(Grant { role, namespaces })
}

impl FromIterator<Grant> for Grants {
    /// Merges grants with the same role, and omits grants that a stronger grant already includes.
    fn from_iter<I: IntoIterator<Item = Grant>>(grants: I) -> Grants {
        let mut by_role: BTreeMap<Role, Grant> = BTreeMap::new();
        for grant in grants {
            let merged = by_role.entry(grant.role).or_insert_with(|| grant.clone());
            match merged.is_everywhere() || grant.is_everywhere() {
                true => merged.namespaces.clear(),
                false => merged.namespaces.extend(grant.namespaces),
            }
        }
        let mut result = Grants::default();
        for grant in by_role.into_values().rev() {
            if !result.has_role(grant.role, &grant.scope()) {
                result.0.push(grant);
            }
        }
        result
    }
}

impl fmt::Display for Grants {
    /// Formats the grants as in `operator:web viewer:docs,blog`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.iter().map(Grant::to_string).collect::<Vec<_>>().join(" "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grants(text: &str) -> Grants {
        text.split_whitespace().map(|grant| grant.parse().unwrap()).collect()
    }

    #[test]
    fn grants_are_merged_and_sorted_by_role() {
        for (given, expected) in [
            ("viewer:docs operator:web viewer:blog", "operator:web viewer:blog,docs"),
            ("viewer:docs viewer viewer:blog", "viewer"),
            ("viewer:web operator:web", "operator:web"),
            ("metrics submitter:web", "submitter:web metrics"),
        ] {
            assert_eq!(grants(given).to_string(), expected);
        }
    }

    #[test]
    fn a_role_applies_only_in_its_own_namespaces() {
        let own = grants("operator:web viewer");
        assert_eq!(own.scope(|role| role >= Role::Viewer), Some(Scope::All));
        assert_eq!(
            own.scope(|role| role >= Role::Submitter),
            Some(Scope::Only(["web".into()].into()))
        );
        assert_eq!(own.scope(|role| role >= Role::Admin), None);
    }

    #[test]
    fn an_intersection_never_exceeds_either_side() {
        for (a, b, expected) in [
            ("admin", "operator:web viewer:docs", "operator:web viewer:docs"),
            ("submitter", "operator:web viewer:docs", "submitter:web viewer:docs"),
            ("admin:web", "admin:docs", ""),
            ("backup", "admin", "backup"),
            ("backup", "operator", ""),
            ("backup", "admin:web", ""),
            ("executor", "admin:web", "executor:web"),
        ] {
            assert_eq!(grants(a).intersection(&grants(b)).to_string(), expected, "{a} and {b}");
            assert_eq!(grants(b).intersection(&grants(a)).to_string(), expected, "{b} and {a}");
        }
    }

    #[test]
    fn an_empty_namespace_is_an_error_instead_of_all_namespaces() {
        for text in ["admin:", "admin:web,", "boss:web", ""] {
            assert!(text.parse::<Grant>().is_err(), "{text}");
        }
    }
}
