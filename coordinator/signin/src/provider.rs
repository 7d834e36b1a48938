//! The requests to an identity provider: discovery, the authorization code flow with PKCE, and
//! refreshing a person's groups.

use std::fmt;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use ring::digest::{SHA256, digest};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tenon_webclient::{Client, HttpResponse, Options, Request};
use url::{Url, form_urlencoded};

use crate::config::{ProviderConfig, parse_secure_url, read_file};
use crate::error::{Error, Result};
use crate::id_token::{self, ExpectedClaims, KeySet};
use crate::profile::{Claims, Profile, merge_claims};

/// The timeout for each request to a provider.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a provider's discovery document is cached.
const DISCOVERY_LIFETIME: Duration = Duration::from_secs(600);
/// The maximum number of characters of a provider's error in a message.
const MAX_ERROR_CHARS: usize = 300;

/// An OpenID Connect client for one identity provider.
pub struct Provider {
    config: ProviderConfig,
    client_secret: Option<String>,
    client: Client,
    discovery: Mutex<Option<(Instant, Arc<Discovery>)>>,
}

impl fmt::Debug for Provider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Provider").field("config", &self.config).finish_non_exhaustive()
    }
}

/// The fields that Tenon uses from a provider's discovery document.
#[derive(Deserialize)]
struct Discovery {
    issuer: String,
    authorization_endpoint: String,
    token_endpoint: String,
    jwks_uri: String,
    userinfo_endpoint: Option<String>,
    end_session_endpoint: Option<String>,
    scopes_supported: Option<Vec<String>>,
    token_endpoint_auth_methods_supported: Option<Vec<String>>,
}

#[derive(Deserialize)]
struct TokenResponse {
    access_token: String,
    id_token: Option<String>,
    refresh_token: Option<String>,
}

/// The random values that tie the provider's response to one sign-in in one browser.
#[derive(Serialize, Deserialize)]
pub struct Attempt {
    /// The value that the provider must send back in the query parameter `state`.
    pub state: String,
    nonce: String,
    code_verifier: String,
}

impl Attempt {
    /// Creates an attempt with new random values.
    pub fn random() -> tenon_trust::Result<Attempt> {
        let random =
            || tenon_trust::random_bytes::<32>().map(|bytes| URL_SAFE_NO_PAD.encode(bytes));
        Ok(Attempt { state: random()?, nonce: random()?, code_verifier: random()? })
    }
}

/// The result of a token request that the provider has accepted.
pub struct ProviderResponse {
    /// The new refresh token, if any. It must be stored even if `profile` is an error, because the
    /// provider may have invalidated the previous one.
    pub refresh_token: Option<String>,
    /// The ID token, if the provider will need it to sign the person out.
    pub sign_out_hint: Option<String>,
    /// The person's verified profile, or the reason why it is unavailable.
    pub profile: Result<Profile>,
}

impl Provider {
    /// Creates a client. Relative paths in `config` refer to `directory`.
    pub(crate) fn new(config: ProviderConfig, directory: &Path) -> Result<Provider> {
        let read =
            |path: Option<&Path>| path.map(|path| read_file(&directory.join(path))).transpose();
        let invalid = |why: String| Error::Config(format!("provider {:?}: {why}", config.name));
        let client_secret = match &config.client_secret_variable {
            Some(name) => Some(std::env::var(name).unwrap_or_default()),
            None => read(config.client_secret_file.as_deref())?,
        };
        let client_secret = client_secret.map(|text| text.trim().to_owned());
        if client_secret.as_ref().is_some_and(String::is_empty) {
            return Err(invalid(match config.client_secret_variable {
                Some(_) => "the variable in clientSecretVariable is empty or not set".to_owned(),
                None => "the file in clientSecretFile is empty".to_owned(),
            }));
        }
        let authorities =
            read(config.ca_file.as_deref())?.into_iter().map(String::into_bytes).collect();
        let client = Client::new(&Options { authorities, ..Options::default() })
            .map_err(|error| invalid(error.to_string()))?;
        Ok(Provider { config, client_secret, client, discovery: Mutex::default() })
    }

    /// Returns the settings and rules of this provider.
    pub fn config(&self) -> &ProviderConfig {
        &self.config
    }

    /// Returns the URL at which a person signs in. The provider then redirects to `redirect_uri`.
    pub async fn authorization_url(&self, attempt: &Attempt, redirect_uri: &str) -> Result<Url> {
        let discovery = self.discover().await?;
        let mut url = endpoint(&discovery.authorization_endpoint)?;
        let challenge = URL_SAFE_NO_PAD.encode(digest(&SHA256, attempt.code_verifier.as_bytes()));
        url.query_pairs_mut().extend_pairs(&self.config.parameters).extend_pairs([
            ("response_type", "code"),
            ("response_mode", "query"),
            ("client_id", &self.config.client_id),
            ("redirect_uri", redirect_uri),
            ("scope", &self.config.scope(discovery.scopes_supported.as_deref())),
            ("state", &attempt.state),
            ("nonce", &attempt.nonce),
            ("code_challenge", &challenge),
            ("code_challenge_method", "S256"),
        ]);
        Ok(url)
    }

    /// Returns the URL of the provider's sign-out page, or `None` if the configuration does not ask
    /// for it or the provider has none. `hint` is the [`ProviderResponse::sign_out_hint`].
    pub async fn sign_out_url(&self, return_uri: &str, hint: Option<&str>) -> Option<Url> {
        if !self.config.sign_out_at_provider {
            return None;
        }
        let mut url = endpoint(self.discover().await.ok()?.end_session_endpoint.as_ref()?).ok()?;
        url.query_pairs_mut()
            .append_pair("client_id", &self.config.client_id)
            .append_pair("post_logout_redirect_uri", return_uri)
            .extend_pairs(hint.map(|token| ("id_token_hint", token)));
        Some(url)
    }

    /// Exchanges an authorization code for the person's profile and refresh token.
    pub async fn redeem_code(
        &self,
        code: &str,
        attempt: &Attempt,
        redirect_uri: &str,
    ) -> Result<ProviderResponse> {
        let form = [
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", redirect_uri),
            ("code_verifier", &attempt.code_verifier),
        ];
        self.request_profile(&form, Some(&attempt.nonce)).await
    }

    /// Reads a person's current profile. Fails with [`Error::InvalidGrant`] if the provider has
    /// ended the person's access.
    pub async fn refresh(&self, refresh_token: &str) -> Result<ProviderResponse> {
        self.request_profile(
            &[("grant_type", "refresh_token"), ("refresh_token", refresh_token)],
            None,
        )
        .await
    }

    async fn request_profile(
        &self,
        form: &[(&str, &str)],
        nonce: Option<&str>,
    ) -> Result<ProviderResponse> {
        let discovery = self.discover().await?;
        let response = self.send(self.token_request(&discovery, form)?).await?;
        let body = serde_json::from_slice::<Claims>(&response.body).unwrap_or_default();
        let sent = form.iter().filter(|(name, _)| !["grant_type", "redirect_uri"].contains(name));
        let secrets = sent.map(|(_, value)| *value).chain(self.client_secret.as_deref());
        let secrets: Vec<&str> = secrets.filter(|secret| !secret.is_empty()).collect();
        if let Some(error) = find_token_error(&body, response.status, &secrets) {
            return Err(error);
        }
        let tokens: TokenResponse = parse_response(&response, "the token endpoint")?;
        let claims = self.collect_claims(&discovery, &tokens, nonce).await;
        let profile = claims.and_then(|claims| self.config.profile(&claims));
        let sign_out_hint = tokens.id_token.filter(|_| self.config.sign_out_at_provider);
        Ok(ProviderResponse { refresh_token: tokens.refresh_token, sign_out_hint, profile })
    }

    fn token_request(&self, discovery: &Discovery, form: &[(&str, &str)]) -> Result<Request> {
        let mut body = form_urlencoded::Serializer::new(String::new());
        body.extend_pairs(form);
        let methods = discovery.token_endpoint_auth_methods_supported.as_ref();
        let supports_basic =
            methods.is_none_or(|all| all.iter().any(|it| it == "client_secret_basic"));
        let mut request = Request::new("POST", endpoint(&discovery.token_endpoint)?);
        match &self.client_secret {
            Some(secret) if supports_basic => {
                let encode = |text: &str| {
                    form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>()
                };
                let credentials = format!("{}:{}", encode(&self.config.client_id), encode(secret));
                request = request
                    .header("authorization", format!("Basic {}", STANDARD.encode(credentials)));
            }
            secret => {
                body.append_pair("client_id", &self.config.client_id);
                body.extend_pairs(secret.iter().map(|secret| ("client_secret", secret)));
            }
        }
        request.body = body.finish().into_bytes();
        Ok(request.header("content-type", "application/x-www-form-urlencoded"))
    }

    /// Returns the claims of the ID token. If the groups or the name are missing there, adds the
    /// claims of the userinfo endpoint.
    async fn collect_claims(
        &self,
        discovery: &Discovery,
        tokens: &TokenResponse,
        nonce: Option<&str>,
    ) -> Result<Claims> {
        let claims = match &tokens.id_token {
            Some(token) => self.verify(discovery, token, nonce).await?,
            // A provider may omit the ID token in the response to a refresh.
            None if nonce.is_none() && discovery.userinfo_endpoint.is_some() => Claims::new(),
            None => return Err(Error::Provider("the response contains no ID token".to_owned())),
        };
        let is_complete = self.config.has_all_claims(&claims);
        let Some(url) = discovery.userinfo_endpoint.as_ref().filter(|_| !is_complete) else {
            return Ok(claims);
        };
        let request = Request::get(endpoint(url)?)
            .header("authorization", format!("Bearer {}", tokens.access_token));
        let userinfo: Claims = parse_response(&self.send(request).await?, "the userinfo endpoint")?;
        if tokens.id_token.is_some() && userinfo.get("sub") != claims.get("sub") {
            return Err(Error::Provider(
                "the userinfo endpoint described another person".to_owned(),
            ));
        }
        Ok(merge_claims(claims, userinfo))
    }

    /// Verifies an ID token. The keys are fetched each time, so that key rotation takes effect at once.
    async fn verify(
        &self,
        discovery: &Discovery,
        token: &str,
        nonce: Option<&str>,
    ) -> Result<Claims> {
        let response = self.send(Request::get(endpoint(&discovery.jwks_uri)?)).await?;
        let keys: KeySet = parse_response(&response, "the endpoint for keys")?;
        let now = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default()
            .as_secs()
            .cast_signed();
        let (issuer, client_id) = (&self.config.issuer, &self.config.client_id);
        id_token::verify(token, &keys, &ExpectedClaims { issuer, client_id, nonce, now })
    }

    async fn discover(&self) -> Result<Arc<Discovery>> {
        let cached = self.discovery.lock().unwrap_or_else(PoisonError::into_inner).clone();
        if let Some((_, discovery)) = cached.filter(|(at, _)| at.elapsed() < DISCOVERY_LIFETIME) {
            return Ok(discovery);
        }
        let issuer = &self.config.issuer;
        let url = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
        let response = self.send(Request::get(endpoint(&url)?)).await?;
        let discovery: Arc<Discovery> = Arc::new(parse_response(&response, &url)?);
        if discovery.issuer != *issuer {
            return Err(Error::Provider(format!(
                "the provider's issuer is {:?}, but the configuration has {issuer:?}",
                discovery.issuer
            )));
        }
        *self.discovery.lock().unwrap_or_else(PoisonError::into_inner) =
            Some((Instant::now(), discovery.clone()));
        Ok(discovery)
    }

    async fn send(&self, request: Request) -> Result<HttpResponse> {
        let request =
            Request { within: REQUEST_TIMEOUT, ..request }.header("accept", "application/json");
        self.client.send(request).await.map_err(|error| Error::Provider(error.to_string()))
    }
}

/// Converts the body of a response from the token endpoint to an error. Returns `None` if it has no
/// error code. The `secrets` of the request are masked, because some providers quote them.
fn find_token_error(response: &Claims, status: u16, secrets: &[&str]) -> Option<Error> {
    let code = response.get("error")?;
    if code == "invalid_grant" && status < 500 {
        return Some(Error::InvalidGrant);
    }
    let description = response.get("error_description").and_then(|text| text.as_str());
    let text = description.map_or_else(|| code.to_string(), |text| format!("{code} ({text})"));
    let masked = secrets.iter().fold(text, |text, secret| text.replace(secret, "***"));
    let text: String =
        masked.replace(char::is_control, " ").chars().take(MAX_ERROR_CHARS).collect();
    Some(if code == "invalid_client" || code == "unauthorized_client" {
        Error::Client(text)
    } else {
        Error::Provider(format!("the token endpoint responded with the error {text}"))
    })
}

fn endpoint(url: &str) -> Result<Url> {
    parse_secure_url(url).map_err(Error::Provider)
}

/// Parses a successful JSON response. Errors do not quote the body, because it can contain tokens.
fn parse_response<T: DeserializeOwned>(response: &HttpResponse, source: &str) -> Result<T> {
    if !response.is_success() {
        return Err(Error::Provider(format!("{source} responded with status {}", response.status)));
    }
    serde_json::from_slice(&response.body).map_err(|_| {
        Error::Provider(format!("{source} did not respond with the expected JSON document"))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn errors_of_the_token_endpoint_contain_the_description_but_no_secrets() {
        let error = |code: &str| {
            let body =
                json!({"error": code, "error_description": "AADSTS7000222:\ns3cret expired"});
            find_token_error(body.as_object().unwrap(), 400, &["s3cret"]).unwrap()
        };
        let text = "\"invalid_client\" (AADSTS7000222: *** expired)";
        assert_eq!(error("invalid_client"), Error::Client(text.to_owned()));
        assert_eq!(error("invalid_grant"), Error::InvalidGrant);
        assert!(
            matches!(error("invalid_request"), Error::Provider(text) if text.contains("AADSTS"))
        );
        assert_eq!(find_token_error(&Claims::new(), 200, &[]), None);
    }
}
