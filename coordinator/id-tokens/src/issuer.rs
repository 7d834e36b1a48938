//! The issuer of ID tokens: its settings, the rotation of its keys, and its public documents.

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use ring::rand::{self, SystemRandom};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::{Algorithm, AttemptIdentity, Error, SigningKey};

/// The path of the OpenID Connect discovery document, relative to the issuer URL.
pub const DISCOVERY_PATH: &str = "/.well-known/openid-configuration";
/// The path of the JSON Web Key Set, relative to the issuer URL.
pub const KEY_SET_PATH: &str = "/.well-known/jwks.json";

const DAY_SECONDS: i64 = 24 * 3600;
const DEFAULT_LIFETIME_SECONDS: u32 = 600;
const MIN_LIFETIME_SECONDS: u32 = 10;
const MAX_LIFETIME_SECONDS: u32 = 3600;
/// The tolerated difference between the clocks of the cluster and of a system that verifies tokens.
const CLOCK_SKEW_SECONDS: i64 = 60;
/// How long a new key is published before it signs. Other systems cache the key set.
const PUBLICATION_SECONDS: i64 = DAY_SECONDS;
/// How long a replaced key stays published, so that its last tokens can be verified.
const RETIREMENT_SECONDS: i64 = MAX_LIFETIME_SECONDS as i64 + 5 * CLOCK_SKEW_SECONDS;
const MAX_URL_BYTES: usize = 255;

/// The settings and private keys for ID tokens. The cluster stores this value encrypted.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Issuer {
    /// The claim `iss` of all tokens. Empty if the cluster issues no tokens.
    pub url: String,
    /// The names of the repositories whose pull requests from forks get tokens.
    pub allow_forks: BTreeSet<String>,
    /// The age in days at which an ES256 key is replaced automatically. 0 means never.
    pub rotation_days: u32,
    /// The signing keys, from the oldest to the newest.
    keys: Vec<SigningKey>,
}

/// The stage of a published key in its rotation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyState {
    /// The key was replaced, but some of its tokens may still be valid.
    Previous,
    /// The key signs new tokens.
    Current,
    /// The key does not sign yet.
    Next,
}

/// A signed ID token.
pub struct SignedToken {
    /// The JSON Web Token.
    pub token: String,
    /// The claim `jti`, which identifies the token in audit logs.
    pub id: String,
    /// The lifetime of the token in seconds.
    pub lifetime: u32,
}

impl Issuer {
    /// Sets the issuer URL, and generates a key if there is none. An empty URL stops the issuing of
    /// tokens, but keeps the keys.
    pub fn set_url(&mut self, url: &str, now: i64) -> Result<(), Error> {
        let trimmed = url.trim_end_matches('/');
        if !url.is_empty() && !is_valid_url(trimmed) {
            return Err(Error::InvalidUrl);
        }
        if !url.is_empty() && self.keys.is_empty() {
            self.rotate(None, true, now)?;
        }
        trimmed.clone_into(&mut self.url);
        Ok(())
    }

    /// Adds a key that starts to sign after one day. If `key` is `None`, generates an ES256 key.
    ///
    /// If `immediately` is true, the key signs from now on, and all other keys are deleted.
    pub fn rotate(
        &mut self,
        key: Option<SigningKey>,
        immediately: bool,
        now: i64,
    ) -> Result<(), Error> {
        let mut key = match (key, self.keys.last().map(|newest| newest.algorithm)) {
            (Some(key), _) => key,
            (None, Some(Algorithm::Rs256)) => return Err(Error::RsaKeyNeeded),
            (None, _) => SigningKey::generate()?,
        };
        let mut kept = Vec::new();
        for (known, state) in self.published_keys(now).filter(|_| !immediately) {
            match (known.id == key.id, state) {
                (true, KeyState::Current | KeyState::Next) => return Ok(()),
                (true, KeyState::Previous) | (false, KeyState::Next) => {}
                (false, _) => kept.push(known.clone()),
            }
        }
        key.signs_from = if kept.is_empty() { now } else { now + PUBLICATION_SECONDS };
        kept.push(key);
        self.keys = kept;
        Ok(())
    }

    /// Returns whether the newest key is old enough to be replaced automatically.
    pub fn is_rotation_due(&self, now: i64) -> bool {
        let max_age = i64::from(self.rotation_days) * DAY_SECONDS;
        let is_old =
            |key: &SigningKey| key.algorithm == Algorithm::Es256 && now - key.signs_from >= max_age;
        self.rotation_days > 0 && self.keys.last().is_some_and(is_old)
    }

    /// Returns the index of the key that signs. If the clock is behind all keys, the oldest signs.
    fn current_index(&self, now: i64) -> usize {
        self.keys.iter().rposition(|key| key.signs_from <= now).unwrap_or(0)
    }

    /// Returns the keys that other systems need to verify tokens, from the oldest to the newest.
    pub fn published_keys(&self, now: i64) -> impl Iterator<Item = (&SigningKey, KeyState)> {
        let current = self.current_index(now);
        self.keys.iter().enumerate().filter_map(move |(index, key)| {
            if index >= current {
                return Some((
                    key,
                    if index == current { KeyState::Current } else { KeyState::Next },
                ));
            }
            let replaced_at = self.keys[index + 1].signs_from;
            (now < replaced_at + RETIREMENT_SECONDS).then_some((key, KeyState::Previous))
        })
    }

    /// Returns the JSON Web Key Set with the public keys.
    pub fn key_set(&self, now: i64) -> Value {
        json!({"keys": self.published_keys(now).map(|(key, _)| &key.public).collect::<Vec<_>>()})
    }

    /// Returns the OpenID Connect discovery document.
    pub fn discovery_document(&self) -> Value {
        json!({
            "issuer": self.url,
            "jwks_uri": format!("{}{KEY_SET_PATH}", self.url),
            "response_types_supported": ["id_token"],
            "subject_types_supported": ["public"],
            "id_token_signing_alg_values_supported": ["ES256", "RS256"],
            "claims_supported": ["iss", "sub", "aud", "exp", "nbf", "iat", "jti"],
        })
    }

    /// Fails if the attempt belongs to a pull request from a fork, unless its repository allows
    /// forks.
    pub fn check_origin(&self, identity: &AttemptIdentity) -> Result<(), Error> {
        match &identity.origin {
            Some(origin) if origin.from_fork && origin.has_listener() => Err(Error::ForkOfListener),
            Some(origin) if origin.from_fork && !self.allow_forks.contains(&origin.repository) => {
                Err(Error::Fork(origin.repository.clone()))
            }
            _ => Ok(()),
        }
    }

    /// Signs a token for an attempt. An empty `audience` selects the issuer URL, and a `lifetime`
    /// of 0 seconds selects the default.
    pub fn issue(
        &self,
        identity: &AttemptIdentity,
        audience: &str,
        lifetime: u64,
        now: i64,
    ) -> Result<SignedToken, Error> {
        let key = self.keys.get(self.current_index(now)).filter(|_| !self.url.is_empty());
        let key = key.ok_or(Error::NoIssuer)?;
        self.check_origin(identity)?;
        let lifetime = match u32::try_from(lifetime).unwrap_or(u32::MAX) {
            0 => DEFAULT_LIFETIME_SECONDS,
            seconds => seconds.clamp(MIN_LIFETIME_SECONDS, MAX_LIFETIME_SECONDS),
        };
        let random = rand::generate::<[u8; 16]>(&SystemRandom::new());
        let id = BASE64.encode(random.map_err(|_| Error::Cryptography)?.expose());
        let mut claims = Value::Object(identity.claims());
        claims["iss"] = self.url.clone().into();
        claims["aud"] = if audience.is_empty() { &self.url } else { audience }.into();
        claims["jti"] = id.clone().into();
        claims["iat"] = now.into();
        claims["nbf"] = (now - CLOCK_SKEW_SECONDS).into();
        claims["exp"] = (now + i64::from(lifetime)).into();
        Ok(SignedToken { token: key.sign(&claims)?, id, lifetime })
    }
}

fn is_valid_url(url: &str) -> bool {
    let rest = url.strip_prefix("https://").or_else(|| url.strip_prefix("http://"));
    let is_allowed = |it: char| it.is_ascii_alphanumeric() || "-._~:/[]%".contains(it);
    let is_valid = |rest: &str| !rest.starts_with(['/', ':']) && rest.chars().all(is_allowed);
    url.len() <= MAX_URL_BYTES && rest.is_some_and(is_valid)
}

#[cfg(test)]
mod tests {
    use super::KeyState::{Current, Next, Previous};
    use super::*;

    fn issuer() -> Issuer {
        let mut issuer = Issuer::default();
        issuer.set_url("https://ci.example.com/", 0).unwrap();
        issuer
    }

    fn states(issuer: &Issuer, now: i64) -> Vec<KeyState> {
        issuer.published_keys(now).map(|(_, state)| state).collect()
    }

    #[test]
    fn a_key_is_published_before_it_signs_and_until_its_tokens_have_expired() {
        let mut issuer = issuer();
        issuer.rotate(None, false, 0).unwrap();
        issuer.rotate(None, false, 0).unwrap();
        assert_eq!(states(&issuer, DAY_SECONDS - 1), [Current, Next]);
        assert_eq!(states(&issuer, DAY_SECONDS + 3600), [Previous, Current]);
        assert_eq!(states(&issuer, 2 * DAY_SECONDS), [Current]);
        issuer.rotate(None, true, 10).unwrap();
        assert_eq!(states(&issuer, 10), [Current]);
        assert_eq!(states(&issuer, 0), [Current]);
    }

    #[test]
    fn automatic_rotation_is_off_by_default_and_adds_only_one_key() {
        let (mut issuer, now) = (issuer(), 90 * DAY_SECONDS);
        assert!(!issuer.is_rotation_due(now));
        issuer.rotation_days = 90;
        assert!(!issuer.is_rotation_due(now - 1) && issuer.is_rotation_due(now));
        issuer.rotate(None, false, now).unwrap();
        assert!(!issuer.is_rotation_due(now + DAY_SECONDS));
    }

    #[test]
    fn the_lifetime_of_a_token_is_limited() {
        let (issuer, identity) = (issuer(), AttemptIdentity::default());
        let lifetime = |seconds| issuer.issue(&identity, "", seconds, 0).unwrap().lifetime;
        assert_eq!([0, 1, 900, u64::MAX].map(lifetime), [600, 10, 900, 3600]);
    }

    #[test]
    fn invalid_urls_and_keys_change_nothing() {
        let mut issuer = issuer();
        for url in ["/", "ci", "ftp://ci", "https://", "https://a@b", "https://a?b", "https://a b"]
        {
            assert_eq!(issuer.set_url(url, 0), Err(Error::InvalidUrl), "{url}");
        }
        assert_eq!(issuer.url, "https://ci.example.com");
        for pem in ["", "-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----\n"] {
            assert_eq!(SigningKey::from_pem(pem).err(), Some(Error::InvalidKey));
        }
    }
}
