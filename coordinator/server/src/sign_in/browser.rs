//! Signs a browser in with the authorization code flow.
//!
//! The state of an attempt is stored in an encrypted cookie. The provider can therefore redirect
//! the browser to any coordinator, and nothing is replicated until the person is verified.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tenon_fault::{Fault, Result, codes};
use tenon_proto::control::v1::{ListSignInProvidersResponse, SignInProvider};
use tenon_signin::{Attempt, Lifetimes, Provider, ProviderResponse, person_id};
use tenon_trust::{Millis, NewSession, PeopleChange, Person, SecretHash, Token, TokenKind};
use tokio::time::Instant;

use super::{REFRESH_TOKEN_PURPOSE, to_fault};
use crate::access::{Caller, now};
use crate::api::{Api, RequestContext};
use crate::http::percent_encode;

/// The time that a person has to sign in at the provider, in seconds.
pub const ATTEMPT_SECONDS: Millis = 600;
/// The purpose label for encrypting the cookie of an attempt.
const ATTEMPT_PURPOSE: &str = "sign-in attempt";
/// Maximum length of the path to return to, in bytes. Browsers reject cookies above 4 KiB.
const MAX_RETURN_PATH_BYTES: usize = 1000;
/// The timeout for storing the new session, after the provider has responded.
const STORE_TIMEOUT: Duration = Duration::from_secs(10);

/// The content of the cookie that a browser keeps while the person signs in at the provider.
#[derive(Serialize, Deserialize)]
struct AttemptCookie {
    provider: String,
    attempt: Attempt,
    return_path: String,
    expires: Millis,
}

/// The query parameters with which the provider redirects the browser back to Tenon.
pub struct ProviderRedirect {
    pub state: String,
    pub code: String,
    /// The issuer that sent the redirect, if the provider reports it (RFC 9207).
    pub issuer: Option<String>,
    /// The provider's error code and description, if the sign-in has failed there.
    pub error: Option<String>,
}

/// A successful sign-in of a browser.
pub struct BrowserSession {
    pub token: Token,
    pub lifetime: Millis,
    /// The ID token that the browser keeps for signing out at the provider.
    pub sign_out_hint: Option<String>,
    /// The path of the page that the person wanted to open.
    pub return_path: String,
}

impl Api {
    /// Lists the identity providers for the sign-in page.
    pub fn list_sign_in_providers(&self) -> ListSignInProvidersResponse {
        let describe = |provider: &Provider| {
            let name = provider.config().name.clone();
            // The attempt must begin at the public URL, because its cookie is only sent to that host.
            let url = format!(
                "{}/v1/sign-in/start?provider={}",
                self.node.public_url(),
                percent_encode(&name)
            );
            SignInProvider { name, url }
        };
        let providers = self.sign_in.iter().flat_map(|sign_in| &sign_in.providers);
        ListSignInProvidersResponse { providers: providers.map(describe).collect() }
    }

    /// Starts a sign-in. Returns the URL of the provider's page, and the value of the attempt's cookie.
    pub async fn start_sign_in(
        &self,
        provider: String,
        return_path: &str,
    ) -> Result<(String, String)> {
        let attempt = Attempt::random()?;
        let url = self
            .find_provider(&provider)?
            .authorization_url(&attempt, &self.redirect_uri())
            .await
            .map_err(to_fault)?;
        let return_path = if is_local_path(return_path) { return_path } else { "/" }.to_owned();
        let cookie = AttemptCookie {
            provider,
            attempt,
            return_path,
            expires: now() + ATTEMPT_SECONDS * 1000,
        };
        let cookie = serde_json::to_string(&cookie).map_err(Fault::internal)?;
        Ok((url.into(), self.node.encrypt_text(ATTEMPT_PURPOSE, &cookie)?))
    }

    /// Verifies the provider's response, and starts a session for the person.
    pub async fn finish_sign_in(
        &self,
        redirect: ProviderRedirect,
        cookie: Option<String>,
        context: RequestContext,
    ) -> Result<BrowserSession> {
        let lifetimes = self.require_sign_in()?.lifetimes;
        let lifetime = lifetimes.session;
        let cookie = self.open_attempt(cookie.as_deref(), &redirect.state)?;
        let provider = self.find_provider(&cookie.provider)?;
        check_redirect(&redirect, &provider.config().issuer)?;
        let mut response = provider
            .redeem_code(&redirect.code, &cookie.attempt, &self.redirect_uri())
            .await
            .inspect_err(|error| {
                // Anybody can cause `InvalidGrant`, by sending a wrong code.
                if *error != tenon_signin::Error::InvalidGrant {
                    tracing::warn!(%error, provider = cookie.provider, "a sign-in has failed");
                }
            })
            .map_err(to_fault)?;
        let sign_out_hint = response.sign_out_hint.take();
        let (id, person) = self.build_person(provider, response, &lifetimes, &context.caller)?;
        let token = Token::random(TokenKind::Api, self.node.authority()?.fingerprint()?)?;
        let hash = SecretHash::of(&token.secret);
        let session =
            NewSession { id: token.id.clone(), name: "browser".to_owned(), hash, lifetime };
        context.caller.add_audit_detail(format!("token {} as {}", token.id, person.grants));
        let context = RequestContext { deadline: Instant::now() + STORE_TIMEOUT, ..context };
        self.change_people(
            PeopleChange::SignIn { id, person: Box::new(person), session },
            &context,
        )
        .await?;
        Ok(BrowserSession { token, lifetime, sign_out_hint, return_path: cookie.return_path })
    }

    /// Returns the sign-out page of the provider with this issuer, if the configuration asks for it.
    pub async fn provider_sign_out_url(&self, issuer: &str, hint: Option<&str>) -> Option<String> {
        let provider = self.sign_in.as_ref()?.provider_with_issuer(issuer)?;
        Some(
            provider
                .sign_out_url(&format!("{}/signin", self.node.public_url()), hint)
                .await?
                .into(),
        )
    }

    /// Applies the rules to the provider's response. Returns the ID and the new record of the person.
    fn build_person(
        &self,
        provider: &Provider,
        response: ProviderResponse,
        lifetimes: &Lifetimes,
        caller: &Caller,
    ) -> Result<(String, Person)> {
        let config = provider.config();
        let profile = response.profile.map_err(to_fault)?;
        caller.set_audit_name(profile.name.clone());
        caller.add_audit_detail(format!("person {} from {}", profile.name, config.name));
        let grants = config.grants_for(&profile).map_err(to_fault)?;
        let id = person_id(&config.issuer, &profile.subject);
        let sealed_refresh_token = match response.refresh_token {
            Some(token) => Some(self.node.encrypt_text(REFRESH_TOKEN_PURPOSE, &token)?),
            // Some providers issue a refresh token only for a person's first sign-in.
            None => self
                .node
                .trust()
                .borrow()
                .people
                .get(&id)
                .and_then(|known| known.sealed_refresh_token.clone()),
        };
        let active_for = match sealed_refresh_token {
            Some(_) => lifetimes.without_refresh(),
            None => lifetimes.session,
        };
        let refreshed = now();
        let person = Person {
            name: profile.name,
            issuer: config.issuer.clone(),
            subject: profile.subject,
            groups: profile.groups,
            grants,
            active_until: Some(refreshed + active_for),
            sealed_refresh_token,
            refreshed,
        };
        Ok((id, person))
    }

    fn open_attempt(&self, cookie: Option<&str>, state: &str) -> Result<AttemptCookie> {
        let text = cookie.and_then(|cookie| self.node.decrypt_text(ATTEMPT_PURPOSE, cookie));
        let cookie = text.and_then(|text| serde_json::from_str::<AttemptCookie>(&text).ok());
        cookie.filter(|it| it.attempt.state == state && it.expires > now()).ok_or_else(|| {
            let message = "this sign-in took longer than ten minutes, or was started in another browser or tab";
            Fault::new(codes::DENIED_SIGN_IN_STATE, message).hint("sign in again")
        })
    }

    fn find_provider(&self, name: &str) -> Result<&Provider> {
        self.require_sign_in()?.provider(name).ok_or_else(|| {
            Fault::new(
                codes::NOT_FOUND_PROVIDER,
                "the requested identity provider is not configured",
            )
            .hint("choose a provider on the sign-in page")
        })
    }

    fn redirect_uri(&self) -> String {
        format!("{}/v1/sign-in/callback", self.node.public_url())
    }
}

fn check_redirect(redirect: &ProviderRedirect, issuer: &str) -> Result<()> {
    let message = match (&redirect.issuer, &redirect.error) {
        (Some(sender), _) if sender != issuer => {
            format!("the response comes from the issuer {sender:?} instead of {issuer:?}")
        }
        (_, Some(error)) => format!("the identity provider refused the sign-in: {error}"),
        _ => return Ok(()),
    };
    Err(Fault::new(tenon_signin::codes::DENIED_SIGN_IN, message))
}

/// Returns true if a browser resolves `path` on the same site. Browsers treat `//host` and `/\host`
/// as other sites, and ignore tabs and line breaks.
fn is_local_path(path: &str) -> bool {
    path.starts_with('/')
        && !path.starts_with("//")
        && path.len() <= MAX_RETURN_PATH_BYTES
        && path.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'\\')
}

#[cfg(test)]
mod tests {
    use super::is_local_path;

    #[test]
    fn a_sign_in_returns_only_to_pages_of_the_same_site() {
        assert!(is_local_path("/runs/latest?view=graph#L3"));
        for path in [
            "",
            "https://other.example",
            "//other.example",
            "/\\other.example",
            "/\t/other.example",
        ] {
            assert!(!is_local_path(path), "{path}");
        }
    }
}
