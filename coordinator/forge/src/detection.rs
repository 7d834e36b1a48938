//! Detects the type and the abilities of a forge from public endpoints of its API.

use serde_json::Value;

use crate::api::{ApiCall, RepositoryApi};
use crate::forge::Forge;
use crate::json::{text, value_at};
use crate::repository::Repository;

/// The first release of Gitea that has the commit state `skipped`.
const GITEA_WITH_SKIPPED_STATE: (u32, u32) = (1, 25);

/// Builds one request for each forge that can be self-hosted, which only this forge answers in its
/// typical way. The requests contain no token. Returns none if the server has no web address.
pub fn build_detection_calls(repository: &Repository) -> Vec<(Forge, ApiCall)> {
    if !repository.has_web_address() {
        return Vec::new();
    }
    let build = |(forge, path): (Forge, &str)| {
        let api = RepositoryApi::new(forge, &repository.url, repository.api.as_deref(), None)?;
        Some((forge, api.build_call("GET", format!("{}{path}", api.url), None)))
    };
    let endpoints = [
        (Forge::Gitea, "/version"),
        (Forge::GitLab, "/version"),
        (Forge::GitHub, "/meta"),
        (Forge::BitbucketServer, "/api/latest/application-properties"),
    ];
    endpoints.into_iter().filter_map(build).collect()
}

/// Returns whether a forge has sent this response to its request from [`build_detection_calls`].
pub fn is_response_of(forge: Forge, has_header: &dyn Fn(&str) -> bool, body: &str) -> bool {
    let body: Value = serde_json::from_str(body).unwrap_or_default();
    let has_field = |name| value_at(&body, name).is_some();
    match forge {
        // The message is the response of a server that requires users to sign in.
        Forge::Gitea => {
            has_field("version") && !has_field("revision")
                || text(&body, "message").starts_with("Only signed in user")
        }
        Forge::GitLab => {
            has_header("x-gitlab-meta") || text(&body, "message") == "401 Unauthorized"
        }
        Forge::GitHub => has_header("x-github-request-id") || has_field("installed_version"),
        Forge::BitbucketServer => text(&body, "displayName") == "Bitbucket",
        Forge::Bitbucket | Forge::Git => false,
    }
}

/// Builds the request for the version of Gitea or Forgejo. Returns `None` for other forges.
pub fn build_version_call(api: &RepositoryApi<'_>) -> Option<ApiCall> {
    (api.forge == Forge::Gitea).then(|| api.build_call("GET", format!("{}/version", api.url), None))
}

/// Returns whether the response to [`build_version_call`] names a release with the commit state
/// `skipped`. Forgejo appends the compatible release of Gitea, as in `11.0.0+gitea-1.22.0`.
pub fn has_skipped_state(body: &str) -> bool {
    let version = text(&serde_json::from_str(body).unwrap_or_default(), "version");
    let version = version.rsplit("+gitea-").next().unwrap_or_default();
    let mut numbers = version.split('.').map_while(|number| number.parse::<u32>().ok());
    numbers.next().zip(numbers.next()).is_some_and(|release| release >= GITEA_WITH_SKIPPED_STATE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_new_releases_of_gitea_have_the_skipped_state() {
        let has = |version: &str| has_skipped_state(&format!(r#"{{"version": "{version}"}}"#));
        assert!(has("1.25.5") && has("1.26.0+dev-1") && has("2.0.0"));
        assert!(!has("1.24.7") && !has("11.0.0+gitea-1.22.0") && !has("development"));
    }

    #[test]
    fn detection_sends_no_token_and_stays_on_the_server_of_the_repository() {
        let calls = |url: &str| {
            let token = Some("t".to_owned());
            build_detection_calls(&Repository { url: url.to_owned(), token, ..Default::default() })
        };
        let all = calls("https://git.example.com/team/app.git");
        assert_eq!(all.len(), 4);
        for (_, call) in all {
            assert!(call.url.starts_with("https://git.example.com/"), "{call:?}");
            assert_eq!(call.headers, [("accept", "application/json".to_owned())]);
        }
        assert!(calls("git@git.example.com:team/app.git").is_empty());
    }
}
