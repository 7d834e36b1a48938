//! Sessions of browsers. After signing in with an API token, the browser gets a token of its own in
//! a cookie. Scripts cannot read this cookie. The new token expires after some hours, and never
//! later than the original one.

use axum::http::{HeaderMap, header};
use tenon_fault::{Fault, Result, codes};
use tenon_node::add_seconds;
use tenon_trust::{ApiToken, Change, ChangeError, SecretHash, Token, TokenKind};

use crate::access::{CallerIdentity, now};
use crate::api::{Api, RequestContext};

/// The name of the cookie that contains the browser's token. Because of the prefix `__Host-`,
/// browsers only accept it over TLS, and send it only to the same host.
pub const COOKIE_NAME: &str = "__Host-tenon";
/// The name of the cookie with the ID token that the identity provider needs for signing out.
const SIGN_OUT_COOKIE: &str = "__Secure-tenon-sign-out";
/// Maximum length of the ID token in a cookie, in bytes. Browsers reject cookies above 4 KiB.
const MAX_SIGN_OUT_HINT_BYTES: usize = 4000;
/// The suffix that distinguishes the name of a browser's token from the name of the original token.
pub const BROWSER_SUFFIX: &str = ", browser";
/// Maximum duration, in seconds, of a browser session. After that, the user must sign in again.
const SESSION_SECONDS: u64 = 12 * 3600;

/// Returns the API token in the session cookie of a request, or `None` if there is no such cookie.
pub fn cookie_token(headers: &HeaderMap) -> Option<String> {
    find_cookie(headers, COOKIE_NAME)
}

/// Returns the value of a cookie in a request, or `None` if the request has no such cookie.
pub fn find_cookie(headers: &HeaderMap, wanted: &str) -> Option<String> {
    let cookies = headers.get_all(header::COOKIE).iter().filter_map(|it| it.to_str().ok());
    let mut pairs = cookies.flat_map(|it| it.split(';')).filter_map(|it| it.trim().split_once('='));
    pairs.find(|(name, _)| *name == wanted).map(|(_, value)| value.to_owned())
}

/// Returns the value of a `Set-Cookie` header, which makes the browser store the token. An empty
/// token deletes the cookie.
pub fn set_cookie_value(token: &str) -> String {
    session_cookie(token, if token.is_empty() { 0 } else { SESSION_SECONDS })
}

/// Returns the value of a `Set-Cookie` header that stores the token for this number of seconds.
pub fn session_cookie(token: &str, seconds: u64) -> String {
    format!("{COOKIE_NAME}={token}; Path=/; Max-Age={seconds}; Secure; HttpOnly; SameSite=Strict")
}

/// Returns the value of a `Set-Cookie` header that stores the ID token for signing out at the
/// provider. The cookie is deleted if there is no ID token, or if it is too long.
pub fn sign_out_cookie(id_token: Option<&str>, seconds: u64) -> String {
    let id_token = id_token.filter(|token| token.len() <= MAX_SIGN_OUT_HINT_BYTES);
    let (value, seconds) = id_token.map_or(("", 0), |token| (token, seconds));
    format!(
        "{SIGN_OUT_COOKIE}={value}; Path=/v1/session; Max-Age={seconds}; Secure; HttpOnly; SameSite=Strict"
    )
}

impl Api {
    /// Creates an API token for a browser session. It has the same permissions as the token with
    /// which the user has signed in, and never outlives it. If that token has too many sessions,
    /// the oldest ones end.
    pub async fn begin_session(&self, context: &RequestContext) -> Result<String> {
        let CallerIdentity::User { id, .. } = &context.caller.identity else {
            let message = "signing in is not possible, because this cluster has no authentication";
            return Err(Fault::new(codes::CONFLICT_OPEN, message));
        };
        let lock = async { Ok(self.session_lock.lock().await) };
        let _lock = self.before_deadline(context, lock).await?;
        let trust = self.node.trust().borrow().clone();
        let own = trust.tokens.get(id).ok_or(ChangeError::UnknownToken)?;
        // If the caller already uses the token of a session, the new token also depends on the
        // original token, so that it cannot outlive it.
        let parent_id = own.parent.as_ref().unwrap_or(id);
        let parent = trust.tokens.get(parent_id).ok_or(ChangeError::UnknownToken)?;
        for old in trust.sessions_to_replace(parent_id) {
            self.change_trust(Change::RemoveToken(old), context).await?;
        }
        let token = Token::random(TokenKind::Api, self.node.authority()?.fingerprint()?)?;
        let created = now();
        let expires = add_seconds(created, SESSION_SECONDS);
        let record = ApiToken {
            name: format!("{}{BROWSER_SUFFIX}", parent.name),
            hash: SecretHash::of(&token.secret),
            created,
            expires: Some(own.expires.map_or(expires, |until| until.min(expires))),
            created_by: context.caller.display_name(),
            parent: Some(parent_id.clone()),
            ..parent.clone()
        };
        context.caller.add_audit_detail(format!("token {} for {}", token.id, record.name));
        self.change_trust(Change::AddToken(token.id.clone(), record), context).await?;
        Ok(token.reveal())
    }

    /// Ends a browser session by revoking its token. Returns the URL of the identity provider's
    /// sign-out page if the browser should open it.
    pub async fn end_session(
        &self,
        headers: &HeaderMap,
        context: &RequestContext,
    ) -> Result<Option<String>> {
        let trust = self.node.trust().borrow().clone();
        let session = match &context.caller.identity {
            CallerIdentity::User { id, .. } => trust
                .tokens
                .get(id)
                .filter(|it| it.parent.is_some() || it.is_sign_in_session())
                .map(|_| id),
            _ => None,
        };
        let Some(id) = session else {
            return Err(Fault::new(
                codes::CONFLICT_NO_SESSION,
                "this token does not belong to the session of a browser",
            )
            .hint("revoke other tokens with `tenon tokens revoke`"));
        };
        context.caller.add_audit_detail(format!("token {id}"));
        self.change_trust(Change::RemoveToken(id.clone()), context).await?;
        let token = trust.tokens.get(id).filter(|token| token.is_sign_in_session());
        let hint = find_cookie(headers, SIGN_OUT_COOKIE);
        Ok(match token.and_then(|token| trust.owner_of(token)) {
            Some(person) => self.provider_sign_out_url(&person.issuer, hint.as_deref()).await,
            None => None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_token_is_found_among_other_cookies() {
        let mut headers = HeaderMap::new();
        assert_eq!(cookie_token(&headers), None);
        headers.append(header::COOKIE, "theme=dark; tenon=1".parse().unwrap());
        assert_eq!(cookie_token(&headers), None);
        headers.append(header::COOKIE, "a=b;__Host-tenon=t.0-K_x=; c=d".parse().unwrap());
        assert_eq!(cookie_token(&headers).as_deref(), Some("t.0-K_x="));
    }

    #[test]
    fn signing_out_deletes_the_cookie() {
        assert!(set_cookie_value("").contains("__Host-tenon=; Path=/; Max-Age=0;"));
        assert!(set_cookie_value("t").ends_with("Secure; HttpOnly; SameSite=Strict"));
    }
}
