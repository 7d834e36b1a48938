//! Converts and formats the roles that tokens and people have in namespaces.

use tenon_proto::control::v1::RoleGrant;
use tenon_trust::Grant;

/// Converts a grant to its form in API messages.
pub fn role_grant(grant: &Grant) -> RoleGrant {
    RoleGrant {
        role: grant.role.to_string(),
        namespaces: grant.namespaces.iter().cloned().collect(),
    }
}

/// Formats grants as in `operator:web viewer:docs,blog`, or as `-` if there are none.
pub fn format_grants(grants: &[RoleGrant]) -> String {
    let format = |grant: &RoleGrant| match grant.namespaces.is_empty() {
        true => grant.role.clone(),
        false => format!("{}:{}", grant.role, grant.namespaces.join(",")),
    };
    match grants.is_empty() {
        true => "-".to_owned(),
        false => grants.iter().map(format).collect::<Vec<_>>().join(" "),
    }
}
