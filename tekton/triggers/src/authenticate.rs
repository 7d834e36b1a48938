//! Checks the signatures and tokens of a request, and replaces them with proofs.
//!
//! An [`Event`] is stored and can be evaluated again, so it must not contain credentials. A sender
//! controls only its request. It cannot add a proof, because proofs are stored next to the request.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use ring::hmac;
use serde::{Deserialize, Serialize};
use subtle::ConstantTimeEq;
use tenon_limits::Meter;

use crate::interceptor::{Forge, Interceptor, SecretRef};
use crate::limits::MAX_HASHED_BYTES;
use crate::reader::shorten;
use crate::request::decode_query_part;
use crate::resolve::Trigger;
use crate::{Listener, Request};

/// A header is a credential if its name contains one of these words.
const CREDENTIAL_WORDS: [&str; 8] =
    ["authorization", "cookie", "token", "signature", "secret", "password", "api-key", "apikey"];

/// The headers whose values anybody can guess. A Secret with such a value proves nothing, and must
/// not hide the header from other triggers.
const PUBLIC_HEADERS: [&str; 9] = [
    "x-github-event",
    "x-gitea-event",
    "x-gitlab-event",
    "x-event-key",
    "accept",
    "accept-encoding",
    "content-type",
    "host",
    "user-agent",
];

/// A key of a Secret.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SecretKey {
    pub namespace: String,
    pub name: String,
    pub key: String,
}

/// The values of the keys that [`Listener::secret_keys`] returns. Missing keys are omitted.
pub type Secrets = Vec<(SecretKey, Vec<u8>)>;

/// An authenticated request without its credentials.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Event {
    pub request: Request,
    /// Whether the triggers without a secret can start.
    pub is_authorized: bool,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) proofs: BTreeSet<Proof>,
    /// The headers that contained a Secret, with a placeholder instead of it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) masked_headers: Vec<(String, String)>,
    /// Whether some signatures were not checked, because of [`MAX_HASHED_BYTES`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_unchecked_signatures: bool,
}

/// The fact that the sender of an event knew a Secret.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Proof {
    secret: SecretKey,
    check: Check,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
enum Check {
    /// The request had the signature or token that this interceptor expects.
    Interceptor(Forge),
    /// A header or query parameter had the Secret's value, and now has this placeholder.
    Placeholder(String),
}

impl fmt::Display for SecretKey {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "the key {:?} of the Secret {:?}", shorten(&self.key), shorten(&self.name))
    }
}

impl SecretRef {
    pub fn in_namespace(&self, namespace: &str) -> SecretKey {
        SecretKey {
            namespace: namespace.to_owned(),
            name: self.name.clone(),
            key: self.key.clone(),
        }
    }
}

/// Returns the value of a key, unless it is missing or empty.
pub(crate) fn secret_value<'a>(secrets: &'a Secrets, key: &SecretKey) -> Option<&'a [u8]> {
    let found = secrets.iter().find(|(other, value)| other == key && !value.is_empty());
    found.map(|(_, value)| value.as_slice())
}

pub(crate) fn is_credential_header(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    CREDENTIAL_WORDS.iter().any(|word| name.contains(word))
}

impl Event {
    fn has_signature(&self, forge: Forge, secret: &SecretKey) -> bool {
        self.proofs.contains(&Proof { secret: secret.clone(), check: Check::Interceptor(forge) })
    }

    /// Returns the placeholders that stand for a Secret in the headers and the URL.
    pub(crate) fn placeholders_of<'a>(
        &'a self,
        secret: &'a SecretKey,
    ) -> impl Iterator<Item = &'a str> {
        self.proofs.iter().filter_map(move |proof| match &proof.check {
            Check::Placeholder(text) if proof.secret == *secret => Some(text.as_str()),
            _ => None,
        })
    }
}

/// The Secrets that the sender of a request must know to start a trigger.
#[derive(Default)]
struct Requirements {
    /// The request needs all of these signatures.
    signatures: Vec<(Forge, SecretKey)>,
    /// The Secrets that `compareSecret` compares with a header or the URL. Without `signatures`,
    /// the request must contain one of them.
    tokens: Vec<SecretKey>,
}

/// The reason why an event cannot start a trigger.
pub(crate) enum Refusal<'a> {
    NotAuthorized,
    Signature(Forge, &'a SecretKey),
    Token(&'a SecretKey),
}

impl Requirements {
    fn check(&self, event: &Event) -> Result<(), Refusal<'_>> {
        let mut signatures = self.signatures.iter();
        if let Some((forge, key)) =
            signatures.find(|(forge, key)| !event.has_signature(*forge, key))
        {
            return Err(Refusal::Signature(*forge, key));
        }
        let has_token = |key| event.placeholders_of(key).next().is_some();
        match self.tokens.first() {
            _ if !self.signatures.is_empty() => Ok(()),
            Some(first) => {
                self.tokens.iter().any(has_token).then_some(()).ok_or(Refusal::Token(first))
            }
            None => event.is_authorized.then_some(()).ok_or(Refusal::NotAuthorized),
        }
    }
}

impl Refusal<'_> {
    fn describe(&self, event: &Event, secrets: &Secrets) -> String {
        match self {
            Refusal::NotAuthorized => {
                "the trigger has no secret, so the request needs a token or an opened listener"
                    .to_owned()
            }
            Refusal::Signature(_, key) | Refusal::Token(key)
                if secret_value(secrets, key).is_none() =>
            {
                format!("{key} is missing or empty")
            }
            Refusal::Signature(..) if event.has_unchecked_signatures => {
                format!(
                    "the signature is wrong or was not checked: {}",
                    MAX_HASHED_BYTES.exceeded()
                )
            }
            Refusal::Signature(forge, key) => {
                format!(
                    "the header {} is missing or does not match {key}",
                    forge.credential_header()
                )
            }
            Refusal::Token(key) => format!("no header or query parameter matches {key}"),
        }
    }
}

impl Listener {
    /// Returns the keys of all `secretRef` params and `compareSecret` calls, sorted.
    pub fn secret_keys(&self) -> Vec<SecretKey> {
        let mut keys = BTreeSet::new();
        for (namespace, interceptor) in self.all_interceptors() {
            let secrets: Vec<&SecretRef> = match interceptor {
                Interceptor::Forge(forge) => forge.secret.iter().collect(),
                Interceptor::Cel(cel) => cel.comparisons.iter().map(|call| &call.secret).collect(),
            };
            keys.extend(secrets.into_iter().map(|secret| secret.in_namespace(namespace)));
        }
        keys.into_iter().collect()
    }

    /// Returns whether a trigger has no secret, or the listener has no triggers.
    pub fn needs_token(&self) -> bool {
        let mut all = self.triggers.iter().map(|trigger| self.requirements(trigger));
        self.triggers.is_empty()
            || all.any(|each| each.signatures.is_empty() && each.tokens.is_empty())
    }

    /// Checks the credentials of a request, and removes them. Returns `None` if no trigger accepts
    /// them. `is_authorized` admits the triggers without a secret, and has no effect on the others.
    pub fn authenticate(
        &self,
        request: Request,
        secrets: &Secrets,
        is_authorized: bool,
    ) -> Option<Event> {
        let mut verifier = Verifier {
            request: &request,
            hashed: Meter::new(MAX_HASHED_BYTES),
            results: BTreeMap::new(),
        };
        let mut proofs = self.expected_signatures();
        proofs.retain(|proof| match (&proof.check, secret_value(secrets, &proof.secret)) {
            (Check::Interceptor(forge), Some(secret)) => verifier.verify(*forge, secret),
            _ => false,
        });
        let has_unchecked_signatures = verifier.hashed.check_room(0).is_err();
        let mut event = remove_credentials(request, secrets, proofs, is_authorized);
        event.has_unchecked_signatures = has_unchecked_signatures;
        let mut triggers = self.triggers.iter();
        let is_accepted = is_authorized && self.triggers.is_empty()
            || triggers.any(|trigger| self.requirements(trigger).check(&event).is_ok());
        is_accepted.then_some(event)
    }

    /// Returns the event of an authorized request with valid signatures for all `secretRef` params.
    /// This is only for trying a listener locally.
    pub fn assume_signed(&self, request: Request, secrets: &Secrets) -> Event {
        remove_credentials(request, secrets, self.expected_signatures(), true)
    }

    /// Returns the reason why an event lacks the credentials for a trigger.
    pub(crate) fn find_refusal(
        &self,
        trigger: &Trigger,
        event: &Event,
        secrets: &Secrets,
    ) -> Option<String> {
        self.requirements(trigger)
            .check(event)
            .err()
            .map(|refusal| refusal.describe(event, secrets))
    }

    fn all_interceptors(&self) -> impl Iterator<Item = (&str, &Interceptor)> {
        let groups = self.groups.iter().map(|group| (&self.namespace, &group.interceptors));
        let triggers =
            self.triggers.iter().map(|trigger| (&trigger.namespace, &trigger.interceptors));
        groups
            .chain(triggers)
            .flat_map(|(namespace, all)| all.iter().map(move |one| (namespace.as_str(), one)))
    }

    fn expected_signatures(&self) -> BTreeSet<Proof> {
        let proof = |(namespace, interceptor): (&str, &Interceptor)| {
            let Interceptor::Forge(interceptor) = interceptor else { return None };
            let secret = interceptor.secret.as_ref()?.in_namespace(namespace);
            Some(Proof { secret, check: Check::Interceptor(interceptor.forge) })
        };
        self.all_interceptors().filter_map(proof).collect()
    }

    fn requirements(&self, trigger: &Trigger) -> Requirements {
        let group = trigger.group.and_then(|index| self.groups.get(index));
        let of_group =
            group.iter().flat_map(|group| &group.interceptors).map(|one| (&self.namespace, one));
        let own = trigger.interceptors.iter().map(|one| (&trigger.namespace, one));
        let mut requirements = Requirements::default();
        for (namespace, interceptor) in of_group.chain(own) {
            match interceptor {
                Interceptor::Forge(interceptor) => {
                    let keys =
                        interceptor.secret.iter().map(|secret| secret.in_namespace(namespace));
                    requirements.signatures.extend(keys.map(|key| (interceptor.forge, key)));
                }
                Interceptor::Cel(interceptor) => {
                    let calls =
                        interceptor.comparisons.iter().filter(|call| call.is_of_header_or_url);
                    requirements
                        .tokens
                        .extend(calls.map(|call| call.secret.in_namespace(namespace)));
                }
            }
        }
        requirements
    }
}

/// Checks the signatures of one request. It hashes the body once for each different secret.
struct Verifier<'a> {
    request: &'a Request,
    hashed: Meter,
    results: BTreeMap<(Forge, &'a [u8]), bool>,
}

impl<'a> Verifier<'a> {
    fn verify(&mut self, forge: Forge, secret: &'a [u8]) -> bool {
        let Some(header) = self.request.header(forge.credential_header()) else { return false };
        let (algorithm, signature) = match (forge, header.split_once('=')) {
            (Forge::GitLab, _) => return secret.ct_eq(header.as_bytes()).into(),
            (_, Some(("sha256", signature))) => (hmac::HMAC_SHA256, signature),
            (Forge::Bitbucket, Some(("sha512", signature))) => (hmac::HMAC_SHA512, signature),
            (Forge::Bitbucket, Some(("sha1", signature))) => {
                (hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, signature)
            }
            _ => return false,
        };
        let body = self.request.body.as_bytes();
        *self.results.entry((forge, secret)).or_insert_with(|| {
            self.hashed.charge(body.len()).is_ok() && {
                let expected =
                    hex::encode(hmac::sign(&hmac::Key::new(algorithm, secret), body).as_ref());
                expected.as_bytes().ct_eq(signature.to_ascii_lowercase().as_bytes()).into()
            }
        })
    }
}

/// Removes the credential headers, and replaces the values of Secrets in the other headers and in
/// the query with placeholders.
fn remove_credentials(
    request: Request,
    secrets: &Secrets,
    mut proofs: BTreeSet<Proof>,
    is_authorized: bool,
) -> Event {
    let Request { url, headers, body } = request;
    // Equal values get the same placeholder, so that repeated headers add no proofs.
    let mut mask = |text: &str| {
        let mut placeholder = None;
        for (index, (key, value)) in secrets.iter().enumerate() {
            if !value.is_empty() && bool::from(value.ct_eq(text.as_bytes())) {
                let text = placeholder.get_or_insert_with(|| format!("tenon-credential-{index}"));
                proofs
                    .insert(Proof { secret: key.clone(), check: Check::Placeholder(text.clone()) });
            }
        }
        placeholder
    };
    let mut kept_headers = Vec::new();
    let mut masked_headers = Vec::new();
    for (name, value) in headers {
        if PUBLIC_HEADERS.iter().any(|public| public.eq_ignore_ascii_case(&name)) {
            kept_headers.push((name, value));
            continue;
        }
        let masked = mask(&value).or_else(|| {
            // The scheme of a value such as `Bearer TOKEN` is not secret.
            let (scheme, token) = value.split_once(' ')?;
            let is_scheme = scheme.bytes().all(|byte| byte.is_ascii_alphabetic());
            mask(token).map(|masked| if is_scheme { format!("{scheme} {masked}") } else { masked })
        });
        match masked {
            Some(masked) => masked_headers.push((name, masked)),
            None if is_credential_header(&name) => {}
            None => kept_headers.push((name, value)),
        }
    }
    let mut mask_field = |field: &str| {
        let masked = field.split_once('=').and_then(|(name, value)| {
            let masked = mask(&decode_query_part(value)).or_else(|| mask(value))?;
            Some(format!("{name}={masked}"))
        });
        masked.unwrap_or_else(|| field.to_owned())
    };
    let url = match url.split_once('?') {
        Some((path, query)) => {
            format!(
                "{path}?{}",
                query.split('&').map(&mut mask_field).collect::<Vec<_>>().join("&")
            )
        }
        None => url,
    };
    let request = Request { url, headers: kept_headers, body };
    Event { request, is_authorized, proofs, masked_headers, has_unchecked_signatures: false }
}
