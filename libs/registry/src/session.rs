//! Authenticates the requests to a container registry.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use serde_json::Value;
use tenon_webclient::download::{
    Error, ErrorKind, basic, create_request, response_error, send_request,
};
use tenon_webclient::{Client, HttpResponse, Request, is_internal, server_of};
use tokio::time::Instant;
use url::{Url, form_urlencoded};

use crate::Endpoint;

type Result<T> = std::result::Result<T, Error>;

/// Maximum size of the response to a ping or to a request for a token, in bytes.
pub(crate) const MAX_RESPONSE_SIZE: usize = 1 << 20;
/// Maximum number of challenges for one request: one from the registry, and one from the target of
/// its redirect.
const MAX_CHALLENGES: usize = 2;
/// Maximum number of characters of a registry's explanation in an error message.
const MAX_REASON_CHARS: usize = 300;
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
    endpoint: Endpoint,
    login: Option<RegistryCredentials>,
    /// The value of the header `authorization` after a successful authentication.
    authorization: Mutex<Option<String>>,
}

impl RegistrySession {
    /// Creates a session. It ignores `login` unless the endpoint accepts credentials.
    pub fn new(endpoint: Endpoint, login: Option<RegistryCredentials>) -> RegistrySession {
        let login = login.filter(|_| endpoint.accepts_credentials());
        RegistrySession { endpoint, login, authorization: Mutex::new(None) }
    }

    /// Returns the client that has the TLS settings for the registry.
    pub fn web(&self) -> &Client {
        &self.endpoint.web
    }

    /// Returns the URL of a manifest or a blob. `kind` is `manifests` or `blobs`, and `reference`
    /// is a tag or a digest.
    pub fn url(&self, kind: &str, reference: &str) -> Result<Url> {
        let Endpoint { base, image, .. } = &self.endpoint;
        base.join(&format!("{}/{kind}/{reference}", image.repository)).map_err(|error| {
            Error::new(ErrorKind::Invalid, format!("invalid image name {image}: {error}"))
        })
    }

    /// Adds the header `authorization` to a request, if the session has authenticated.
    pub fn authorize(&self, request: Request) -> Request {
        match &*self.authorization.lock().unwrap_or_else(PoisonError::into_inner) {
            Some(authorization) => request.header("authorization", authorization),
            None => request,
        }
    }

    /// Authenticates if the response to `request` is a challenge, and returns the request to send
    /// next. Returns `None` if the response is final. `challengers` collects the servers whose
    /// challenges were answered, and must be empty for a new request.
    pub async fn answer_challenge(
        &self,
        request: &Request,
        response: &HttpResponse,
        challengers: &mut Vec<Url>,
        deadline: Instant,
    ) -> Result<Option<Request>> {
        let is_repeated = challengers.iter().any(|url| url.origin() == response.url.origin());
        if response.status != 401 || is_repeated || challengers.len() == MAX_CHALLENGES {
            return Ok(None);
        }
        challengers.push(response.url.clone());
        if response.url.origin() != self.endpoint.base.origin() {
            // The challenge comes from the target of a redirect, which must not choose the server
            // that receives the credentials. The token is therefore requested without credentials,
            // and is only sent to that target.
            let Some(challenge) = find_challenge(response, "Bearer") else { return Ok(None) };
            let scopes = scopes(repository_in(&response.url), &challenge);
            if scopes.is_empty() {
                return Ok(None);
            }
            let token = self.request_token(&response.url, &challenge, &scopes, None, deadline);
            let direct = Request { url: response.url.clone(), ..request.clone() };
            return Ok(Some(direct.header("authorization", token.await?)));
        }
        let Some(authorization) = self.authenticate(response, deadline).await? else {
            return Ok(None);
        };
        *self.authorization.lock().unwrap_or_else(PoisonError::into_inner) = Some(authorization);
        Ok(Some(self.authorize(request.clone())))
    }

    /// Returns the value of the header `authorization` for a challenge of the registry.
    async fn authenticate(
        &self,
        response: &HttpResponse,
        deadline: Instant,
    ) -> Result<Option<String>> {
        if let Some(RegistryCredentials::Registry(token)) = &self.login {
            return Ok(Some(format!("Bearer {token}")));
        }
        if let Some(challenge) = find_challenge(response, "Bearer") {
            let Endpoint { base, image, .. } = &self.endpoint;
            let scopes = scopes(Some(&image.repository), &challenge);
            let token =
                self.request_token(base, &challenge, &scopes, self.login.as_ref(), deadline);
            return token.await.map(Some);
        }
        Ok(match (&self.login, find_challenge(response, "Basic")) {
            (Some(RegistryCredentials::Password(user, password)), Some(_)) => {
                Some(basic(user, password))
            }
            _ => None,
        })
    }

    /// Requests an access token from the authentication server that the challenge of `server`
    /// names.
    async fn request_token(
        &self,
        server: &Url,
        challenge: &Challenge,
        scopes: &[String],
        login: Option<&RegistryCredentials>,
        deadline: Instant,
    ) -> Result<String> {
        let realm = challenge.get("realm").and_then(|realm| Url::parse(realm).ok());
        let unusable = |why: &str| {
            Error::new(
                ErrorKind::Unusable,
                format!("invalid authentication request of {}: {why}", server_of(server)),
            )
        };
        let Some(mut realm) = realm else {
            return Err(unusable("the URL of the authentication server is missing"));
        };
        if realm.scheme() != "https" && server.scheme() == "https"
            || is_internal(&realm) && !is_internal(server) && !self.endpoint.is_insecure
        {
            return Err(unusable("the URL of the authentication server is not secure"));
        }
        if !self.web().trusts(&realm) {
            return Err(unusable(&format!(
                "the authentication server {} uses no TLS and is not configured as insecure",
                server_of(&realm)
            )));
        }
        let service = challenge.get("service").map(|service| ("service", service));
        let mut request = create_request(realm.clone(), "*/*", MAX_RESPONSE_SIZE, deadline);
        if let Some(RegistryCredentials::Identity(token)) = login {
            let mut form = form_urlencoded::Serializer::new(String::new());
            form.append_pair("scope", &scopes.join(" ")).extend_pairs(service).extend_pairs([
                ("grant_type", "refresh_token"),
                ("client_id", "tenon"),
                ("refresh_token", token),
            ]);
            request.method = "POST".to_owned();
            request.body = form.finish().into_bytes();
            request = request.header("content-type", "application/x-www-form-urlencoded");
        } else {
            let scopes = scopes.iter().map(|scope| ("scope", scope));
            realm.query_pairs_mut().extend_pairs(scopes.chain(service));
            request.url = realm.clone();
            if let Some(RegistryCredentials::Password(user, password)) = login {
                request = request.header("authorization", basic(user, password));
            }
        }
        let response = send_request(self.web(), request).await?;
        if response.status != 200 {
            let missing =
                format!("could not find image {}: signing in failed", self.endpoint.image);
            let mut error = response_error(&response, &missing, &realm);
            error.message.push_str(&error_reason(&response));
            return Err(error);
        }
        let found: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        let token = ["token", "access_token"].iter().find_map(|key| found[*key].as_str());
        token
            .map(|token| format!("Bearer {token}"))
            .ok_or_else(|| unusable("the authentication server returned no token"))
    }
}

/// Returns the explanation in an error response, in the form ` (REASON)`, or an empty string.
pub fn error_reason(response: &HttpResponse) -> String {
    let body: Value = serde_json::from_slice(&response.body).unwrap_or_default();
    // The authentication server of Docker Hub uses the key `details`.
    let reason = body["errors"][0]["message"].as_str().or(body["details"].as_str());
    let Some(reason) = reason else { return String::new() };
    let printable = reason.chars().filter(|character| !character.is_control());
    format!(" ({})", printable.take(MAX_REASON_CHARS).collect::<String>())
}

/// The parameters of a header `www-authenticate`, such as `realm`.
type Challenge = BTreeMap<String, String>;

fn find_challenge(response: &HttpResponse, scheme: &str) -> Option<Challenge> {
    response.headers.get_all("www-authenticate").iter().find_map(|header| {
        let text = header.to_str().ok()?;
        let (name, rest) = text.split_once(' ').unwrap_or((text, ""));
        name.eq_ignore_ascii_case(scheme).then(|| parse_challenge(rest))
    })
}

/// Returns the token scopes for reading a repository, plus the scopes in the challenge. The
/// challenge can name a different repository if a proxy rewrites the path.
fn scopes(repository: Option<&str>, challenge: &Challenge) -> Vec<String> {
    let own = repository.map(|repository| format!("repository:{repository}:pull"));
    let demanded = challenge.get("scope").into_iter().flat_map(|text| text.split_whitespace());
    let others = demanded.filter(|scope| Some(*scope) != own.as_deref()).map(str::to_owned);
    own.iter().cloned().chain(others).collect()
}

/// Returns the repository in the URL of a manifest or a blob.
fn repository_in(url: &Url) -> Option<&str> {
    let (path, _) = url.path().strip_prefix("/v2/")?.rsplit_once('/')?;
    path.strip_suffix("/manifests").or(path.strip_suffix("/blobs"))
}

/// Parses parameters such as `realm="…",service="…"`. Values in quotation marks can contain commas.
fn parse_challenge(text: &str) -> Challenge {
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
