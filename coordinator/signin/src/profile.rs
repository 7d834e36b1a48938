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
    hex::encode(&hash.as_ref()[..16])
}

/// Adds the claims of the userinfo endpoint to those of an ID token, which take precedence.
pub(crate) fn merge_claims(mut id_token: Claims, mut userinfo: Claims) -> Claims {
    if id_token.get("email").is_some_and(|email| userinfo.get("email") != Some(email)) {
        // This claim describes another address.
        userinfo.remove("email_verified");
    }
    userinfo.append(&mut id_token);
    userinfo
}

impl ProviderConfig {
    /// Returns whether a set of claims contains everything that a profile needs.
    pub(crate) fn has_all_claims(&self, claims: &Claims) -> bool {
        let needs_verification = self.name_claim == "email" && !self.assume_email_verified;
        claims.contains_key(&self.groups_claim)
            && claims.contains_key(&self.name_claim)
            && (!needs_verification || claims.contains_key("email_verified"))
    }

    /// Extracts the profile from a set of claims. If the configured name claim is missing, or is an
    /// unverified e-mail address, the subject is used as the name.
    pub fn profile(&self, claims: &Claims) -> Result<Profile> {
        let text = |name: &str| claims.get(name)?.as_str().filter(|text| !text.is_empty());
        let subject =
            text("sub").ok_or_else(|| Error::IdToken("the claim \"sub\" is missing".to_owned()))?;
        // Some providers send the boolean as a string.
        let is_verified = match claims.get("email_verified") {
            Some(verified) => verified == true || verified == "true",
            None => self.assume_email_verified,
        };
        let is_unverified = self.name_claim == "email" && !is_verified;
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

    fn provider(settings: &str) -> ProviderConfig {
        let text = format!(
            "providers: [{{name: a, issuer: 'https://a.example', clientId: t, {settings} rules: [{{group: g, role: viewer}}]}}]"
        );
        Config::parse(&text).unwrap().providers.remove(0)
    }

    fn profile(claims: &Value) -> Result<Profile> {
        provider("").profile(claims.as_object().unwrap())
    }

    #[test]
    fn only_a_verified_and_printable_address_is_used_as_the_name() {
        let address = "ann@a.example";
        for (mut claims, by_default, if_assumed) in [
            (json!({"email": address, "email_verified": true}), address, address),
            (json!({"email": address, "email_verified": "true"}), address, address),
            (json!({"email": address}), "17", address),
            (json!({"email": address, "email_verified": false}), "17", "17"),
            (json!({"email": address, "email_verified": 0}), "17", "17"),
            (json!({"email": "ann\u{1b}[2J", "email_verified": true}), "17", "17"),
        ] {
            claims["sub"] = "17".into();
            assert_eq!(profile(&claims).unwrap().name, by_default, "{claims}");
            let assumed =
                provider("assumeEmailVerified: true,").profile(claims.as_object().unwrap());
            assert_eq!(assumed.unwrap().name, if_assumed, "{claims}");
        }
    }

    #[test]
    fn the_userinfo_endpoint_can_verify_only_the_address_of_the_id_token() {
        let claims = |value: Value| value.as_object().unwrap().clone();
        let id_token = claims(json!({"sub": "17", "email": "ann@a.example", "groups": []}));
        assert!(!provider("").has_all_claims(&id_token));
        for (verified, name) in [("ann@a.example", "ann@a.example"), ("eve@a.example", "17")] {
            let userinfo = claims(json!({"email": verified, "email_verified": true}));
            let merged = merge_claims(id_token.clone(), userinfo);
            assert_eq!(provider("").profile(&merged).unwrap().name, name);
        }
    }

    #[test]
    fn omitted_groups_are_reported_instead_of_treated_as_empty() {
        let claims = json!({"sub": "17", "_claim_names": {"groups": "src1"}});
        assert_eq!(profile(&claims), Err(Error::TooManyGroups("17".to_owned())));
    }
}
