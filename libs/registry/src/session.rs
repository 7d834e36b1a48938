//! Finds the URL of a container registry and authenticates with it.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use serde_json::Value;
use tenon_webclient::download::{
    Error, ErrorKind, basic, create_request, response_error, send_request,
};
use tenon_webclient::{Client, HttpResponse, Request, is_internal, is_localhost};
use tokio::time::Instant;
use url::{Url, form_urlencoded};

use crate::Image;

type Result<T> = std::result::Result<T, Error>;

/// Maximum size of the response to a ping or to a request for a token, in bytes.
const MAX_RESPONSE_SIZE: usize = 1 << 20;
/// The value of the header `accept` in requests for a manifest or an image index.
pub const MANIFEST_MEDIA_TYPES: &str = "application/vnd.oci.image.index.v1+json, application/vnd.oci.image.manifest.v1+json, application/vnd.docker.distribution.manifest.list.v2+json, application/vnd.docker.distribution.manifest.v2+json";

/// The credentials for a registry.
#[derive(Clone, PartialEq, Eq)]
pub enum RegistryCredentials {
    /// A user name and a password.
    Password(String, String),
    /// An identity token, which the registry's authentication server exchanges for an access token.
    Identity(String),
    /// An access token for the registry.
    Registry(String),
}

/// The URL and the access token for reading one repository of a registry.
pub struct RegistrySession {
    web: Client,
    base: Url,
    image: Image,
    login: Option<RegistryCredentials>,
    /// The value of the header `authorization` after a successful authentication.
    authorization: Mutex<Option<String>>,
}

impl RegistrySession {
    /// Creates a session for the registry API at `base`, which must end with `/v2/`. Credentials
    /// are only used over HTTPS or with a registry on the local machine.
    pub fn new(
        web: &Client,
        base: Url,
        image: &Image,
        login: Option<RegistryCredentials>,
    ) -> RegistrySession {
        let is_loopback = match base.host() {
            Some(url::Host::Domain(name)) => is_localhost(name),
            Some(url::Host::Ipv4(address)) => address.is_loopback(),
            Some(url::Host::Ipv6(address)) => address.is_loopback(),
            None => false,
        };
        let login = login.filter(|_| base.scheme() == "https" || is_loopback);
        RegistrySession {
            web: web.clone(),
            base,
            image: image.clone(),
            login,
            authorization: Mutex::new(None),
        }
    }

    /// Creates a session for the registry of an image. Only registries on this machine or in a
    /// private network can be used without TLS.
    pub async fn connect(
        web: &Client,
        image: &Image,
        login: Option<RegistryCredentials>,
        deadline: Instant,
    ) -> Result<RegistrySession> {
        let address = |scheme: &str| {
            Url::parse(&format!("{scheme}://{}/v2/", image.registry)).map_err(|error| {
                Error::new(ErrorKind::Invalid, format!("invalid registry in {image}: {error}"))
            })
        };
        let mut base = address("https")?;
        if is_internal(&base) {
            let ping = create_request(base.clone(), "*/*", MAX_RESPONSE_SIZE, deadline);
            if send_request(web, ping).await.is_err() {
                base = address("http")?;
            }
        }
        Ok(RegistrySession::new(web, base, image, login))
    }

    /// Returns the URL of a manifest or a blob. `kind` is `manifests` or `blobs`, and `reference`
    /// is a tag or a digest.
    pub fn url(&self, kind: &str, reference: &str) -> Result<Url> {
        self.base.join(&format!("{}/{kind}/{reference}", self.image.repository)).map_err(|error| {
            Error::new(ErrorKind::Invalid, format!("invalid image name {}: {error}", self.image))
        })
    }

    /// Adds the header `authorization` to a request, if the session has authenticated.
    pub fn authorize(&self, request: Request) -> Request {
        match &*self.authorization.lock().unwrap_or_else(PoisonError::into_inner) {
            Some(authorization) => request.header("authorization", authorization),
            None => request,
        }
    }

    /// Authenticates if a response is a challenge of the registry. Returns `false` for other
    /// responses, and if the session has no suitable credentials.
    pub async fn sign_in(&self, response: &HttpResponse, deadline: Instant) -> Result<bool> {
        // The target of a redirect must not choose the server that receives the credentials.
        if response.status != 401 || response.url.origin() != self.base.origin() {
            return Ok(false);
        }
        let challenges = response.headers.get_all("www-authenticate").iter();
        let challenges: Vec<&str> = challenges.filter_map(|text| text.to_str().ok()).collect();
        let Some(authorization) = self.authenticate(&challenges, deadline).await? else {
            return Ok(false);
        };
        *self.authorization.lock().unwrap_or_else(PoisonError::into_inner) = Some(authorization);
        Ok(true)
    }

    async fn authenticate(&self, challenges: &[&str], deadline: Instant) -> Result<Option<String>> {
        if let Some(RegistryCredentials::Registry(token)) = &self.login {
            return Ok(Some(format!("Bearer {token}")));
        }
        let scheme = |name: &str| {
            challenges.iter().find_map(|text| {
                let (scheme, rest) = text.split_once(' ').unwrap_or((text, ""));
                scheme.eq_ignore_ascii_case(name).then_some(rest)
            })
        };
        if let Some(rest) = scheme("Bearer") {
            return self.request_token(&parse_challenge(rest), deadline).await.map(Some);
        }
        Ok(match (&self.login, scheme("Basic")) {
            (Some(RegistryCredentials::Password(user, password)), Some(_)) => {
                Some(basic(user, password))
            }
            _ => None,
        })
    }

    /// Requests an access token from the authentication server of the registry.
    async fn request_token(
        &self,
        challenge: &BTreeMap<String, String>,
        deadline: Instant,
    ) -> Result<String> {
        let realm = challenge.get("realm").and_then(|realm| Url::parse(realm).ok());
        let unusable = |why: &str| {
            Error::new(
                ErrorKind::Unusable,
                format!("invalid authentication request of {}: {why}", self.image.registry),
            )
        };
        let Some(mut realm) = realm else {
            return Err(unusable("the URL of the authentication server is missing"));
        };
        if realm.scheme() != "https" && self.base.scheme() == "https"
            || is_internal(&realm) && !is_internal(&self.base)
        {
            return Err(unusable("the URL of the authentication server is not secure"));
        }
        let scope = format!("repository:{}:pull", self.image.repository);
        let mut query = vec![("scope", scope.as_str())];
        query.extend(challenge.get("service").map(|service| ("service", service.as_str())));
        let mut request = create_request(realm.clone(), "*/*", MAX_RESPONSE_SIZE, deadline);
        if let Some(RegistryCredentials::Identity(token)) = &self.login {
            let mut form = form_urlencoded::Serializer::new(String::new());
            form.extend_pairs(&query).extend_pairs([
                ("grant_type", "refresh_token"),
                ("client_id", "tenon"),
                ("refresh_token", token),
            ]);
            request.method = "POST".to_owned();
            request.body = form.finish().into_bytes();
            request = request.header("content-type", "application/x-www-form-urlencoded");
        } else {
            realm.query_pairs_mut().extend_pairs(&query);
            request.url = realm.clone();
            if let Some(RegistryCredentials::Password(user, password)) = &self.login {
                request = request.header("authorization", basic(user, password));
            }
        }
        let response = send_request(&self.web, request).await?;
        if response.status != 200 {
            let missing = format!("could not find image {}: signing in failed", self.image);
            return Err(response_error(&response, &missing, &realm));
        }
        let found: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        let token = ["token", "access_token"].iter().find_map(|key| found[*key].as_str());
        token
            .map(|token| format!("Bearer {token}"))
            .ok_or_else(|| unusable("the authentication server returned no token"))
    }
}

/// Parses parameters such as `realm="…",service="…"`. Values in quotation marks can contain commas.
fn parse_challenge(text: &str) -> BTreeMap<String, String> {
    let mut found = BTreeMap::new();
    let mut rest = text;
    while let Some((name, after)) = rest.split_once('=') {
        let (value, next) = match after.strip_prefix('"') {
            Some(quoted) => quoted.split_once('"').unwrap_or((quoted, "")),
            None => after.split_once(',').unwrap_or((after, "")),
        };
        let name = name.trim_matches([',', ' ']).to_ascii_lowercase();
        found.insert(name, value.to_owned());
        rest = next;
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn authentication_challenges_are_parsed() {
        let found = parse_challenge(
            r#"realm="https://auth.example/token",service="r.example", scope="a:b:pull,push",x=1"#,
        );
        assert_eq!(found["realm"], "https://auth.example/token");
        assert_eq!(found["service"], "r.example");
        assert_eq!(found["scope"], "a:b:pull,push");
        assert_eq!(found["x"], "1");
        assert!(parse_challenge("nonsense").is_empty());
    }
}
