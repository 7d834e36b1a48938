//! Asks the Git server whether forks need a token, and whether their token can write.
//!
//! The APIs of forges report the rights of a token's user, but not its scopes. Git's protocol shows
//! both: a server begins a push only for credentials that may push. No commits are sent.

use std::time::Duration;

use serde_json::Value;
use tenon_fault::{Fault, Result, codes};
use tenon_forge::{ApiCall, CallOutcome, Forge, Repository, to_web_url};
use tenon_proto::control::v1::RepositoryCheck;
use tenon_webclient::download::basic;
use tenon_webclient::{Client, HttpResponse};

use super::check::{check, repository_command, unchecked};
use super::forge_requests::{read_outcome, send};
use crate::GitService;

/// The timeout for each request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The content type with which a Git server accepts the beginning of a push.
const PUSH_ACCEPTED: &str = "application/x-git-receive-pack-advertisement";
const CAN_WRITE: &str =
    "the token for forks can write, because the Git server accepts it for pushes";
const NO_ANSWER: &str = "the Git server did not say whether the token for forks can push";
const NEEDS_TOKEN: &str = "this private repository has forks, whose pull requests cannot clone it \
    until an operator adds a token that can only read it";

impl GitService {
    /// Fails unless the Git server refuses pushes with the repository's token for forks.
    pub async fn require_read_only_fork_token(&self, repository: &Repository) -> Result<()> {
        if repository.fork_token.is_none() {
            return Ok(());
        }
        let _slot = self.shared.fetch_slots.acquire(&repository.namespace).await;
        let forge = self.detect_forge(repository).await?;
        let repository = &Repository { forge, ..repository.clone() };
        let (message, hint) = match can_push(&self.create_forge_client(repository)?, repository)
            .await
        {
            Some(false) => return Ok(()),
            Some(true) => (CAN_WRITE, "create a separate token that can only read the repository"),
            None => (
                NO_ANSWER,
                "check that the token can read the repository over HTTP, and try again; to give forks a token without this \
                 check, store it in a Secret and use --allow-fork-secret",
            ),
        };
        Err(Fault::new(codes::INVALID_FORK_TOKEN, message).hint(hint).field("forkToken"))
    }
}

/// Reports for `tenon repos test` whether the stored token for forks can push. Returns `None` if
/// the repository neither has nor needs such a token.
pub async fn check_fork_token(client: &Client, repository: &Repository) -> Option<RepositoryCheck> {
    if repository.fork_token.is_none() {
        return has_private_forks(client, repository).await.then(|| RepositoryCheck {
            command: repository_command(repository, "--fork-token-file FILE"),
            ..unchecked("forks", NEEDS_TOKEN)
        });
    }
    Some(match can_push(client, repository).await {
        Some(false) => check(
            "forks",
            true,
            "the token for forks cannot push here; its other rights are unknown",
        ),
        Some(true) => RepositoryCheck {
            command: repository_command(repository, "--fork-token-file FILE"),
            ..check("forks", false, format!("{CAN_WRITE}; replace and revoke it"))
        },
        None => unchecked("forks", NO_ANSWER),
    })
}

/// Returns whether GitHub, GitLab or Gitea says that a repository is private and has forks.
async fn has_private_forks(client: &Client, repository: &Repository) -> bool {
    let Some(api) = repository.forge_api(None) else { return false };
    let request = tokio::time::timeout(REQUEST_TIMEOUT, send(client, api.build_repository_call()));
    let Ok(Ok(response)) = request.await else { return false };
    let details: Value = serde_json::from_str(&response.text()).unwrap_or_default();
    let is_private = details["private"] == true
        || details["internal"] == true
        || details["visibility"].as_str().is_some_and(|visibility| visibility != "public");
    is_private && details["forks_count"].as_u64().is_some_and(|forks| forks > 0)
}

/// Returns whether the token for forks may push, or `None` if the server gives no clear answer.
async fn can_push(client: &Client, repository: &Repository) -> Option<bool> {
    let push = begin(client, repository, "git-receive-pack").await?;
    if push.status == 200 {
        return push.header("content-type")?.starts_with(PUSH_ACCEPTED).then_some(true);
    }
    // Servers also use these statuses for rate limits, and for credentials in the wrong form.
    let is_refused = matches!(push.status, 401 | 403)
        && !is_rate_limited(&push)
        && begin(client, repository, "git-upload-pack").await?.status == 200;
    is_refused.then_some(false)
}

fn is_rate_limited(response: &HttpResponse) -> bool {
    let remaining = ["x-ratelimit-remaining", "ratelimit-remaining"];
    matches!(read_outcome(response), CallOutcome::Later(_))
        || response.header("retry-after").is_some()
        || remaining.iter().any(|name| response.header(name) == Some("0"))
}

/// Sends Git's `info/refs` request with the token for forks. `service` is `git-receive-pack` for a
/// push, or `git-upload-pack` for a fetch. Returns `None` if no response arrives.
async fn begin(client: &Client, repository: &Repository, service: &str) -> Option<HttpResponse> {
    let (user, token) = repository.for_fork().git_credentials()?;
    let authorization = match repository.forge {
        Some(Forge::BitbucketServer) => format!("Bearer {token}"),
        _ => basic(&user, &token),
    };
    let url = format!("{}/info/refs?service={service}", http_url(repository)?);
    // With this version, the response to a fetch lists no refs.
    let headers = vec![("authorization", authorization), ("git-protocol", "version=2".to_owned())];
    let request = send(client, ApiCall { method: "GET", url, headers, body: None });
    tokio::time::timeout(REQUEST_TIMEOUT, request).await.ok()?.ok()
}

/// Returns the URL at which the token for forks works. `None` if the repository is a directory.
fn http_url(repository: &Repository) -> Option<String> {
    if repository.url.starts_with("http") {
        return Some(repository.url.trim_end_matches('/').to_owned());
    }
    Some(format!("{}.git", to_web_url(&repository.url))).filter(|url| url.starts_with("http"))
}
