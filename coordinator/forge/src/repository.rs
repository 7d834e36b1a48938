//! The configuration of a repository whose events start runs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::address::{is_same_server, remove_credentials, to_web_url};
use crate::api::{BITBUCKET_API, GITHUB_API, RepositoryApi};
use crate::app::App;
use crate::connection::Membership;
use crate::forge::Forge;

/// A repository whose events start runs. Contains secrets, and is therefore only stored encrypted.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Repository {
    /// The name of the repository in the cluster. It is unique and part of the webhook's URL.
    pub name: String,
    /// The namespace of the runs that the repository starts.
    pub namespace: String,
    /// The URL for `git clone`.
    pub url: String,
    /// The type of Git server. If it cannot be inferred from the host name, it is `None` until the
    /// server's API or an event has revealed it.
    pub forge: Option<Forge>,
    /// The URL of the forge's API, if it cannot be derived from `url`.
    pub api: Option<String>,
    /// The forge's ID of the repository, which does not change when the repository is renamed or
    /// transferred. `None` until the first event.
    #[serde(rename = "githubId")]
    pub forge_id: Option<u64>,
    /// The full name in the newest event, such as `acme/shop`, if it differs from that in `url`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub new_name: Option<String>,
    /// The shared secret that authenticates webhook requests.
    pub secret: String,
    /// The access token for Git and for the forge's API.
    pub token: Option<String>,
    /// The GitHub App that creates access tokens for the repository. Each token is valid for one
    /// hour.
    pub app: Option<App>,
    /// The read-only token that the runs of forks get instead of `token`.
    pub fork_token: Option<String>,
    /// The names of the namespace's Secrets that the runs of forks get. `*` means all.
    pub fork_secrets: BTreeSet<String>,
    /// The permissions that the App's tokens for runs have besides reading contents, with their
    /// levels.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub run_permissions: BTreeMap<String, String>,
    /// Whether a user without a cluster-wide role has chosen `url` or `api`. The cluster then
    /// connects only to public addresses, and without the credentials of its machines.
    pub has_restricted_addresses: bool,
    /// Whether a user without a cluster-wide role knows `secret`. The webhook then accepts no
    /// events for the repositories of other namespaces.
    pub has_restricted_secret: bool,
    /// The interval in milliseconds for polling the repository for pushes that the webhook missed.
    /// `None` selects the default.
    pub poll_ms: Option<u64>,
    /// Whether polling for pushes that the webhook missed is disabled.
    pub is_polling_off: bool,
    /// Whether a webhook was requested, but has not delivered an event yet. The repository is then
    /// polled more often.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub awaits_webhook: bool,
    /// The forge's ID of the webhook that the cluster has set up with the current `secret`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub webhook_id: Option<String>,
    /// Whether anybody can read the runs of the repository and their logs.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_public: bool,
    /// The prefix for the names of commit statuses. `None` for the default.
    pub status_name: Option<String>,
    /// The values of template variables that are specific to this repository.
    pub params: BTreeMap<String, String>,
    /// The time when the repository was added, in milliseconds since 1970. It distinguishes the
    /// repository from a deleted one with the same name.
    pub created_ms: i64,
    /// Whether the repository was in another namespace before.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_moved: bool,
    /// The hash of the App's key before it was last replaced. Other repositories may still use it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub previous_app_key_hash: Option<String>,
    /// The connection that provides the address and the credentials. See
    /// [`crate::Connection::complete`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub membership: Option<Membership>,
    /// The token that the steps of runs may read. It is stored with the connection, and copied here
    /// whenever the repository is read.
    #[serde(skip)]
    pub run_token: Option<String>,
    /// The paths of the other repositories that runs may read. Copied from the connection.
    #[serde(skip)]
    pub shared: BTreeSet<String>,
    /// The polling interval in milliseconds, if the connection sets one. Copied from the
    /// connection.
    #[serde(skip)]
    pub listing_ms: Option<u64>,
}

/// The default prefix for the names of commit statuses. Pipelines-as-Code uses the same one, and
/// branch protection rules may refer to it.
const DEFAULT_STATUS_NAME: &str = "Pipelines as Code CI";

/// The default interval between checks for pushes that the webhook did not report.
const DEFAULT_POLL_INTERVAL: Duration = Duration::from_secs(300);
/// The default interval between checks for pushes, until the first webhook delivery arrives.
const POLL_INTERVAL_WITHOUT_WEBHOOK: Duration = Duration::from_secs(15);

impl Repository {
    /// Returns whether the events of the repository have shown that it was renamed to this URL.
    pub fn was_renamed_to(&self, url: &str) -> bool {
        let page = to_web_url(url).to_lowercase();
        let path = page.trim_end_matches('/').trim_end_matches(".git");
        is_same_server(url, &self.url)
            && self.new_name.as_ref().is_some_and(|name| path.ends_with(&format!("/{name}")))
    }

    /// Returns the interval between checks for pushes that the webhook did not report. `None` if
    /// the check is turned off.
    pub fn poll_interval(&self) -> Option<Duration> {
        let default =
            if self.awaits_webhook { POLL_INTERVAL_WITHOUT_WEBHOOK } else { DEFAULT_POLL_INTERVAL };
        let interval = self.poll_ms.or(self.listing_ms).map_or(default, Duration::from_millis);
        (!self.is_polling_off && !self.is_replaced()).then_some(interval)
    }

    /// Returns whether the repository or its API has an HTTP or HTTPS address.
    pub fn has_web_address(&self) -> bool {
        self.api.is_some() || self.url.starts_with("http://") || self.url.starts_with("https://")
    }

    /// Returns whether the Git server is known to have neither webhooks nor an API.
    pub fn is_on_plain_git_server(&self) -> bool {
        self.forge.map_or(!self.has_web_address(), |forge| forge == Forge::Git)
    }

    /// Returns the API handle for this repository, or `None` if its forge is unknown or has no API.
    /// `forge` is the fallback if no forge type is stored.
    pub fn forge_api(&self, forge: Option<Forge>) -> Option<RepositoryApi<'_>> {
        let forge = self.forge.or(forge)?;
        // The fallback comes from a webhook request, whose sender must not select the server.
        if self.separate_api_server(Some(forge)) != self.separate_api_server(self.forge) {
            return None;
        }
        let api = RepositoryApi::new(forge, &self.url, self.api.as_deref(), self.token.as_deref())?;
        Some(if self.app.is_some() { api.for_github_app() } else { api })
    }

    /// Returns whether these settings send credentials to a server that gets none with the `previous`
    /// settings of the same repository.
    pub fn has_new_api_server(&self, previous: &Repository) -> bool {
        let known = previous.separate_api_server(previous.forge);
        self.separate_api_server(self.forge)
            .is_some_and(|api| known.is_none_or(|known| !is_same_server(api, known)))
    }

    /// Returns the URL of the API for this type of forge, unless the API belongs to the Git server.
    fn separate_api_server(&self, forge: Option<Forge>) -> Option<&str> {
        let usual = (forge == Some(Forge::Bitbucket)).then_some(BITBUCKET_API);
        let api = self.api.as_deref().or(usual)?;
        let services =
            [("https://github.com", GITHUB_API), ("https://bitbucket.org", BITBUCKET_API)];
        let is_of_service = services
            .iter()
            .any(|(site, own)| is_same_server(&self.url, site) && is_same_server(api, own));
        (!is_of_service && !is_same_server(api, &self.url)).then_some(api)
    }

    /// Returns the URL of a commit's web page, or `None` if the Git server has no such pages.
    /// `forge` is the fallback if no forge type is stored.
    pub fn commit_url(&self, forge: Option<Forge>, commit: &str) -> Option<String> {
        let page = remove_credentials(&to_web_url(&self.url));
        if !page.starts_with("https://") && !page.starts_with("http://") {
            return None;
        }
        match self.forge.or(forge)? {
            Forge::GitHub | Forge::Gitea => Some(format!("{page}/commit/{commit}")),
            Forge::GitLab => Some(format!("{page}/-/commit/{commit}")),
            Forge::Bitbucket => Some(format!("{page}/commits/{commit}")),
            Forge::BitbucketServer => {
                let (server, path) = page.rsplit_once("/scm/")?;
                let (project, name) = path.split_once('/')?;
                Some(format!("{server}/projects/{project}/repos/{name}/commits/{commit}"))
            }
            Forge::Git => None,
        }
    }

    /// Returns the commit status name for the PipelineRun `run`. If `run` is `None`, returns the
    /// name of the overall status, which is used for a pending approval, for example.
    pub fn commit_status_name(&self, run: Option<&str>) -> String {
        let prefix = self.status_name.as_deref().unwrap_or(DEFAULT_STATUS_NAME);
        run.map_or_else(|| prefix.to_owned(), |run| format!("{prefix} / {run}"))
    }

    /// Returns the settings with which the runs of a fork are prepared. They contain no credentials
    /// except the token for forks.
    #[must_use]
    pub fn for_fork(&self) -> Repository {
        let (token, run_token) = (self.fork_token.clone(), self.fork_token.clone());
        let shared = BTreeSet::new();
        Repository { token, run_token, app: None, secret: String::new(), shared, ..self.clone() }
    }

    /// Returns a hash that changes if the repository is added again, or gets another address or
    /// other credentials.
    pub fn access_digest(&self) -> String {
        let app = self.app.as_ref().map(|app| (&app.id, &app.key));
        let access = serde_json::json!([self.created_ms, self.url, self.token, app]);
        crate::hash(access.to_string().as_bytes())
    }

    /// Returns the user name and password for Git. `None` if the repository has no access token.
    pub fn git_credentials(&self) -> Option<(String, String)> {
        let token = self.token.as_deref()?;
        let user = match self.forge {
            Some(Forge::Bitbucket) => "x-token-auth",
            _ if self.app.is_some() => "x-access-token",
            _ => "git",
        };
        Some((user.to_owned(), token.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sender_of_a_webhook_cannot_move_the_token_to_another_server() {
        let target = |url: &str, sender| {
            let repository = Repository { url: url.to_owned(), ..Repository::default() };
            repository.forge_api(Some(sender)).map(|api| api.build_repository_call().url)
        };
        for sender in Forge::ALL {
            let url = target("https://git.test/o/r", sender);
            assert_eq!(url.is_none(), matches!(sender, Forge::Bitbucket | Forge::Git), "{url:?}");
            assert!(url.is_none_or(|url| url.starts_with("https://git.test/")), "{sender}");
        }
        assert!(target("https://bitbucket.org/o/r", Forge::Bitbucket).is_some());
    }

    #[test]
    fn only_another_server_counts_as_a_new_api() {
        let own = "https://git.test/o/r";
        for (url, old_api, forge, api, is_new) in [
            (own, None, Forge::Bitbucket, None, true),
            (own, None, Forge::Git, Some("https://api.test"), true),
            (own, None, Forge::Gitea, Some("http://git.test/api/v1"), true),
            (own, None, Forge::Gitea, Some("https://git.test.git"), true),
            (own, None, Forge::GitHub, Some(GITHUB_API), true),
            (own, None, Forge::GitLab, Some("https://git.test/lab/api/v4"), false),
            (own, Some("https://api.test/1"), Forge::Bitbucket, Some("https://api.test/2"), false),
            ("git@github.com:o/r.git", None, Forge::GitHub, Some(GITHUB_API), false),
            ("https://bitbucket.org/o/r", None, Forge::Bitbucket, None, false),
        ] {
            let (url, old_api) = (url.to_owned(), old_api.map(str::to_owned));
            let previous = Repository { url, api: old_api, ..Repository::default() };
            let changed =
                Repository { forge: Some(forge), api: api.map(str::to_owned), ..previous.clone() };
            assert_eq!(changed.has_new_api_server(&previous), is_new, "{forge} {api:?}");
        }
    }

    #[test]
    fn each_forge_has_its_own_address_for_a_commit() {
        for (forge, url, expected) in [
            (Forge::GitHub, "git@host:o/r.git", Some("https://host/o/r/commit/c1")),
            (Forge::Gitea, "http://me:pw@host:3000/o/r", Some("http://host:3000/o/r/commit/c1")),
            (Forge::GitLab, "https://host/a/b/r.git", Some("https://host/a/b/r/-/commit/c1")),
            (Forge::Bitbucket, "https://host/o/r", Some("https://host/o/r/commits/c1")),
            (
                Forge::BitbucketServer,
                "https://host/scm/P/r.git",
                Some("https://host/projects/P/repos/r/commits/c1"),
            ),
            (Forge::Git, "https://host/r", None),
            (Forge::GitLab, "file:///srv/r", None),
        ] {
            let repository = Repository { url: url.to_owned(), ..Repository::default() };
            assert_eq!(repository.commit_url(Some(forge), "c1").as_deref(), expected, "{url}");
        }
    }
}
