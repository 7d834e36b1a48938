//! The API calls that concern a whole organisation, and the parsing of their responses.

use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use super::{PLACEHOLDER, strip_owner};
use crate::api::{ApiCall, RepositoryApi};
use crate::forge::Forge;
use crate::json::{number, text};
use crate::repository::Repository;
use crate::webhook::hash;
use crate::webhook_settings::WebhookSettings;

/// The number of repositories on a page. Gitea returns no more by default.
const PAGE_SIZE: usize = 50;

/// A repository in the listing of an organisation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListedRepository {
    pub id: u64,
    /// The path, relative to the organisation.
    pub path: String,
    /// Whether the repository is archived, or marked for deletion.
    pub is_archived: bool,
    /// Whether the forge pulls its commits from another repository.
    pub is_mirror: bool,
    pub is_fork: bool,
    /// A value that changes with pushes, and with the number of open pull requests.
    pub stamp: String,
    /// The time of the latest activity in RFC 3339 format, for GitLab only.
    pub last_activity: Option<String>,
}

impl ListedRepository {
    pub(super) fn has_path(&self, path: &str) -> bool {
        self.path.eq_ignore_ascii_case(path)
    }
}

/// The fields of a listed repository, on any forge.
#[derive(Deserialize)]
struct Item {
    id: u64,
    #[serde(alias = "path_with_namespace")]
    full_name: String,
    archived: Option<bool>,
    marked_for_deletion_on: Option<IgnoredAny>,
    /// The name of `marked_for_deletion_on` in earlier releases of GitLab.
    marked_for_deletion_at: Option<IgnoredAny>,
    mirror: Option<bool>,
    mirror_url: Option<String>,
    fork: Option<bool>,
    forked_from_project: Option<IgnoredAny>,
    empty: Option<bool>,
    pushed_at: Option<String>,
    updated_at: Option<String>,
    last_activity_at: Option<String>,
    open_pr_counter: Option<i64>,
    /// GitHub includes pull requests in this number.
    open_issues_count: Option<i64>,
}

#[derive(Deserialize)]
struct InstallationPage {
    repositories: Vec<Item>,
}

/// The API of a forge for one organisation or group.
pub struct OrganisationApi<'a> {
    /// Addresses the organisation instead of a repository. Their webhooks have the same API.
    pub api: RepositoryApi<'a>,
    owner: String,
}

impl<'a> OrganisationApi<'a> {
    /// Creates the API for the result of [`super::Connection::to_placeholder`]. Returns `None` if
    /// the URL names no organisation, or if the forge is not supported.
    pub fn new(placeholder: &'a Repository) -> Option<OrganisationApi<'a>> {
        let mut api = placeholder.forge_api(None)?;
        let (repositories, slash, organisations) = match api.forge {
            Forge::GitHub | Forge::Gitea => ("/repos/", "/", "orgs"),
            Forge::GitLab => ("/projects/", "%2F", "groups"),
            Forge::Bitbucket | Forge::BitbucketServer | Forge::Git => return None,
        };
        let path = api.repository_url.strip_prefix(&api.url)?.strip_prefix(repositories)?;
        let encoded = path.strip_suffix(PLACEHOLDER)?.strip_suffix(slash)?.to_owned();
        api.repository_url = format!("{}/{organisations}/{encoded}", api.url);
        let owner = percent_decode_str(&encoded).decode_utf8().ok()?.into_owned();
        Some(OrganisationApi { api, owner })
    }

    /// Returns the path of a repository with a full name such as `acme/app`, unless it has another
    /// owner.
    pub fn relative_path(&self, full_name: &str) -> Option<String> {
        strip_owner(full_name, &self.owner).map(str::to_owned)
    }

    fn get(&self, url: String) -> ApiCall {
        self.api.build_call("GET", url, None)
    }

    /// Builds the request for a page of repositories. The first page has the number 1.
    pub fn build_list_call(&self, page: usize) -> ApiCall {
        let RepositoryApi { url, repository_url: own, .. } = &self.api;
        let start = match self.api.forge {
            Forge::GitLab => format!(
                "{own}/projects?include_subgroups=true&with_shared=false&order_by=id&sort=asc&per_page"
            ),
            Forge::Gitea => format!("{own}/repos?limit"),
            _ if self.api.is_app => format!("{url}/installation/repositories?per_page"),
            _ => format!("{own}/repos?sort=created&direction=asc&per_page"),
        };
        self.get(format!("{start}={PAGE_SIZE}&page={page}"))
    }

    /// Parses the response to [`Self::build_list_call`]. Omits the repositories of other owners.
    pub fn parse_page(&self, body: &[u8]) -> Option<Vec<ListedRepository>> {
        let items: Vec<Item> = if self.api.is_app {
            serde_json::from_slice::<InstallationPage>(body).ok()?.repositories
        } else {
            serde_json::from_slice(body).ok()?
        };
        Some(items.into_iter().filter_map(|item| self.convert(item)).collect())
    }

    /// Builds the request that describes the repository at a path.
    pub fn build_repository_call(&self, path: &str) -> ApiCall {
        self.get(self.repository_url(path))
    }

    /// Parses the response to [`Self::build_repository_call`]. Returns `None` for a repository of
    /// another owner, to which the forge redirects after a transfer.
    pub fn parse_repository(&self, body: &[u8]) -> serde_json::Result<Option<ListedRepository>> {
        Ok(self.convert(serde_json::from_slice(body)?))
    }

    fn convert(&self, item: Item) -> Option<ListedRepository> {
        let is_mirror =
            item.mirror == Some(true) || item.mirror_url.is_some_and(|url| !url.is_empty());
        let is_fork = item.fork == Some(true) || item.forked_from_project.is_some();
        let times = [&item.pushed_at, &item.updated_at, &item.last_activity_at];
        let counts = [item.open_pr_counter, item.open_issues_count];
        let state = json!([times, item.empty, counts, is_mirror, is_fork]);
        Some(ListedRepository {
            id: item.id,
            path: self.relative_path(&item.full_name)?,
            is_archived: item.archived == Some(true)
                || item.marked_for_deletion_on.or(item.marked_for_deletion_at).is_some(),
            is_mirror,
            is_fork,
            stamp: hash(state.to_string().as_bytes()).chars().take(12).collect(),
            last_activity: item.last_activity_at,
        })
    }

    fn repository_url(&self, path: &str) -> String {
        let (url, full_name) = (&self.api.url, format!("{}/{path}", self.owner));
        if self.api.forge == Forge::GitLab {
            format!("{url}/projects/{}", utf8_percent_encode(&full_name, NON_ALPHANUMERIC))
        } else {
            format!("{url}/repos/{full_name}")
        }
    }

    /// Builds the request for the directory `.tekton` in a commit, or else on the main branch.
    pub fn build_pipeline_files_call(&self, path: &str, commit: Option<&str>) -> ApiCall {
        let url = self.repository_url(path);
        let (start, separator) = if self.api.forge == Forge::GitLab {
            (format!("{url}/repository/tree?path=.tekton&per_page=1"), '&')
        } else {
            (format!("{url}/contents/.tekton"), '?')
        };
        self.get(match commit {
            Some(id) => {
                format!("{start}{separator}ref={}", utf8_percent_encode(id, NON_ALPHANUMERIC))
            }
            None => start,
        })
    }

    /// Returns whether the response to [`Self::build_pipeline_files_call`] lists any file.
    pub fn lists_files(body: &[u8]) -> bool {
        serde_json::from_slice::<Vec<IgnoredAny>>(body).is_ok_and(|files| !files.is_empty())
    }

    /// Builds the request with which GitLab describes the token. `None` for other forges.
    pub fn build_token_call(&self) -> Option<ApiCall> {
        let url = format!("{}/personal_access_tokens/self", self.api.url);
        (self.api.forge == Forge::GitLab).then(|| self.get(url))
    }

    /// Builds the requests that find an App's installation on an organisation, or else on a user.
    /// This and the following requests need the App's JSON Web Token.
    pub fn build_installation_calls(&self) -> [ApiCall; 2] {
        ["orgs", "users"]
            .map(|kind| self.get(format!("{}/{kind}/{}/installation", self.api.url, self.owner)))
    }

    /// Builds the request for a token that can only list and read the installation's repositories.
    pub fn build_listing_token_call(&self, installation: &str) -> Option<ApiCall> {
        let id = number(&serde_json::from_str(installation).ok()?, "id")?;
        let url = format!("{}/app/installations/{id}/access_tokens", self.api.url);
        let body = json!({"permissions": {"contents": "read", "metadata": "read"}});
        Some(self.api.build_call("POST", url, Some(body)))
    }

    /// Builds the request that changes an App's webhook, or that reads it if there are no `settings`.
    pub fn build_app_webhook_call(&self, settings: Option<WebhookSettings<'_>>) -> ApiCall {
        let url = format!("{}/app/hook/config", self.api.url);
        let Some(settings) = settings else { return self.get(url) };
        let body = json!({"url": settings.url, "secret": settings.secret, "content_type": "json"});
        self.api.build_call("PATCH", url, Some(body))
    }

    /// Returns a text field of a JSON response, or an empty string.
    pub fn read_field(body: &[u8], name: &str) -> String {
        text(&serde_json::from_slice::<Value>(body).unwrap_or_default(), name)
    }
}
