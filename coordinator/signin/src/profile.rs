//! Extracts a person's identity, name and groups from the claims of an identity provider.

use ring::digest::{SHA256, digest};
use serde_json::{Map, Value};

use crate::config::ProviderConfig;
use crate::error::{Error, Result};

/// Maximum length of a person's name in bytes.
const MAX_NAME_BYTES: usize = 254;

/// The claims of an ID token or of a response from the userinfo endpoint.
pub type Claims = Map<String, Value>;

/// The information about a person that Tenon uses from the provider's claims.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Profile {
    /// The `sub` claim, which identifies the person at the provider.
    pub subject: String,
    /// The name that the audit log and approvals show.
    pub name: String,
    /// The person's groups in alphabetical order.
    pub groups: Vec<String>,
}

/// Computes a person's ID from the claims `iss` and `sub`, which never change. A user name or
/// e-mail address is not a safe ID, because a provider can reassign it to another person.
pub fn person_id(issuer: &str, subject: &str) -> String {
    let hash = digest(&SHA256, format!("{issuer}\n{subject}").as_bytes());
    tenon_trust::hex(&hash.as_ref()[..16])
}

impl ProviderConfig {
    /// Extracts the profile from a set of claims. If the configured name claim is missing, or is an
    /// unverified e-mail address, the subject is used as the name.
    pub fn profile(&self, claims: &Claims) -> Result<Profile> {
        let text = |name: &str| claims.get(name)?.as_str().filter(|text| !text.is_empty());
        let subject =
            text("sub").ok_or_else(|| Error::IdToken("the claim \"sub\" is missing".to_owned()))?;
        let is_unverified = self.name_claim == "email"
            && claims.get("email_verified").is_some_and(|it| it == false || it == "false");
        let is_printable =
            |name: &&str| name.len() <= MAX_NAME_BYTES && !name.contains(char::is_control);
        let name = text(&self.name_claim).filter(|_| !is_unverified).filter(is_printable);
        let name = name.map_or_else(|| subject.escape_debug().to_string(), str::to_owned);
        let mut groups: Vec<String> = match claims.get(&self.groups_claim) {
            Some(Value::Array(groups)) => {
                groups.iter().filter_map(Value::as_str).map(str::to_owned).collect()
            }
            Some(Value::String(group)) => vec![group.clone()],
            // Entra ID replaces a list of more than 200 groups with a reference in `_claim_names`.
            _ if claims
                .get("_claim_names")
                .is_some_and(|it| it.get(&self.groups_claim).is_some()) =>
            {
                return Err(Error::TooManyGroups(name));
            }
            _ => Vec::new(),
        };
        groups.sort();
        groups.dedup();
        Ok(Profile { subject: subject.to_owned(), name, groups })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::Config;

    fn profile(claims: &Value) -> Result<Profile> {
        let text = "providers: [{name: a, issuer: 'https://a.example', clientId: t, rules: [{group: g, role: viewer}]}]";
        Config::parse(text).unwrap().providers[0].profile(claims.as_object().unwrap())
    }

    #[test]
    fn an_unverified_or_unprintable_address_is_not_used_as_the_name() {
        let name = |claims| profile(&claims).unwrap().name;
        assert_eq!(name(json!({"sub": "17", "email": "ann@a.example"})), "ann@a.example");
        assert_eq!(
            name(json!({"sub": "17", "email": "ann@a.example", "email_verified": false})),
            "17"
        );
        assert_eq!(name(json!({"sub": "17", "email": "ann\u{1b}[2J"})), "17");
    }

    #[test]
    fn omitted_groups_are_reported_instead_of_treated_as_empty() {
        let claims = json!({"sub": "17", "_claim_names": {"groups": "src1"}});
        assert_eq!(profile(&claims), Err(Error::TooManyGroups("17".to_owned())));
    }
}
