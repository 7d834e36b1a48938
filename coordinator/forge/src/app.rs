//! Authentication as a GitHub App: signs a JSON Web Token, and requests an access token for one
//! repository.

use ring::signature::RsaKeyPair;
use rustls_pki_types::PrivateKeyDer;
use rustls_pki_types::pem::PemObject;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tenon_jwt::{Algorithm, EncodingKey, Header};

use crate::api::{ApiCall, RepositoryApi};
use crate::json::{number, text};
use crate::repository::Repository;
use crate::run_permissions::TokenScope;

/// The ID and private key of a GitHub App. Contains a secret, and is therefore only stored
/// encrypted.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct App {
    /// The ID or the client ID of the App.
    pub id: String,
    /// The private key in PEM format, as downloaded from GitHub.
    pub key: String,
}

/// How many seconds a JSON Web Token is backdated, in case the local clock is ahead of GitHub's.
const CLOCK_SKEW_SECONDS: u64 = 60;
/// The lifetime of a JSON Web Token in seconds. GitHub accepts at most ten minutes.
const TOKEN_LIFETIME_SECONDS: u64 = 540;

impl App {
    /// Returns an error that describes the problem if the private key cannot be used.
    pub fn check(&self) -> Result<(), String> {
        self.parse_private_key().map(drop)
    }

    fn parse_private_key(&self) -> Result<EncodingKey, String> {
        let wrong = |why: &str| {
            format!(
                "{why}; use the private key file that GitHub created for the App. It begins with -----BEGIN"
            )
        };
        let key = PrivateKeyDer::from_pem_slice(self.key.as_bytes());
        let key = key.map_err(|_| wrong("this is not a private key"))?;
        let pair = match &key {
            PrivateKeyDer::Pkcs1(der) => RsaKeyPair::from_der(der.secret_pkcs1_der()),
            PrivateKeyDer::Pkcs8(der) => RsaKeyPair::from_pkcs8(der.secret_pkcs8_der()),
            _ => return Err(wrong("this is not an RSA key")),
        };
        pair.map_err(|error| wrong(&error.to_string()))?;
        Ok(EncodingKey::from_rsa_der(key.secret_der()))
    }

    /// Creates the JSON Web Token with which the App authenticates itself to GitHub. `now` is in
    /// seconds since 1970. The token is valid for nine minutes.
    pub fn create_jwt(&self, now: u64) -> Result<String, String> {
        let key = self.parse_private_key()?;
        let claims = json!({"iat": now - CLOCK_SKEW_SECONDS, "exp": now + TOKEN_LIFETIME_SECONDS, "iss": self.id});
        tenon_jwt::sign(&Header::new(Algorithm::RS256), &claims, &key)
            .map_err(|_| "the private key of the App cannot create a signature".to_owned())
    }
}

/// Builds the API request that looks up the GitHub App's installation on a repository. `api` must
/// use the App's JSON Web Token.
pub fn build_installation_call(api: &RepositoryApi<'_>) -> ApiCall {
    api.build_call("GET", format!("{}/installation", api.repository_url), None)
}

/// Builds the API request for an access token with the rights of `scope`.
///
/// `installation` is the response to [`build_installation_call`], and `path` is that response's
/// final URL path. If the repository was renamed, GitHub redirects to
/// `/repositories/ID/installation`, and that ID is used instead of the name.
pub fn build_access_token_call(
    api: &RepositoryApi<'_>,
    installation: &str,
    path: &str,
    settings: &Repository,
    scope: TokenScope,
) -> Option<ApiCall> {
    let installation = serde_json::from_str(installation).ok();
    let id = installation.and_then(|body: Value| number(&body, "id"))?;
    let redirected_id =
        path.rsplit_once("/repositories/").and_then(|(_, rest)| rest.split('/').next());
    let mut only = match redirected_id.and_then(|repository| repository.parse::<u64>().ok()) {
        Some(repository) => json!({"repository_ids": [repository]}),
        None => {
            json!({"repositories": [api.repository_url.rsplit('/').next().unwrap_or_default()]})
        }
    };
    scope.add_rights(settings, &mut only);
    let url = format!("{}/app/installations/{id}/access_tokens", api.url);
    Some(api.build_call("POST", url, Some(only)))
}

/// Returns the access token from the response to [`build_access_token_call`], and the time of its
/// expiry in RFC 3339 format. The time is empty if the response has none.
pub fn parse_access_token(answer: &str) -> Option<(String, String)> {
    let answer: Value = serde_json::from_str(answer).ok()?;
    let token = text(&answer, "token");
    (!token.is_empty()).then(|| (token, text(&answer, "expires_at")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{CommitState, CommitStatus, Forge, build_status_calls, parse_check_run_id};

    #[test]
    fn a_github_app_gets_a_token_and_creates_check_runs() {
        let app = |key: &str| App { id: "1".to_owned(), key: key.to_owned() };
        for key in ["", "no key", "-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----\n"]
        {
            let why = app(key).check().unwrap_err();
            assert!(why.contains("GitHub created for the App"), "{why}");
        }
        let url = "https://github.com/o/r";
        let api =
            RepositoryApi::new(Forge::GitHub, url, None, Some("jwt")).unwrap().for_github_app();
        let asked = build_installation_call(&api);
        assert_eq!(asked.url, "https://api.github.com/repos/o/r/installation");
        for (path, only) in [
            ("/repos/o/r/installation", json!({"repositories": ["r"]})),
            ("/repositories/1296269/installation", json!({"repository_ids": [1_296_269]})),
        ] {
            let (settings, scope) = (&Repository::default(), TokenScope::Coordinator);
            let call =
                build_access_token_call(&api, "{\"id\": 42}", path, settings, scope).unwrap();
            assert_eq!(call.url, "https://api.github.com/app/installations/42/access_tokens");
            assert_eq!(call.body.unwrap(), only);
        }
        let token = parse_access_token(r#"{"token": "t", "expires_at": "2030-07-11T22:14:10Z"}"#);
        assert_eq!(token, Some(("t".to_owned(), "2030-07-11T22:14:10Z".to_owned())));

        let text = format!("it is wrong\n{}", "x".repeat(100_000));
        let mut status = CommitStatus {
            commit: "c1",
            name: "CI / unit",
            verdict: CommitState::Running,
            is_skipped: false,
            text: &text,
            page: "https://ci/runs/1",
            branch: "main",
            request: None,
            source_project: "",
            known: "",
            details: None,
        };
        let call = build_status_calls(&api, &status).remove(0);
        let body = call.body.unwrap();
        assert_eq!(
            (call.method, &*call.url),
            ("POST", "https://api.github.com/repos/o/r/check-runs")
        );
        assert_eq!((&body["head_sha"], &body["status"]), (&json!("c1"), &json!("in_progress")));
        assert_eq!(body["output"]["title"], "it is wrong");
        assert!(
            body["output"]["summary"].as_str().unwrap().len() < 65_536
                && body["conclusion"].is_null()
        );
        let known = parse_check_run_id(&api, "{\"id\": 4}").unwrap();
        status = CommitStatus { known: &known, verdict: CommitState::Failed, ..status };
        let call = build_status_calls(&api, &status).remove(0);
        assert_eq!(
            (call.method, &*call.url),
            ("PATCH", "https://api.github.com/repos/o/r/check-runs/4")
        );
        assert_eq!(call.body.unwrap()["conclusion"], "failure");
    }
}
