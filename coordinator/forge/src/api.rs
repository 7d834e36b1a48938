//! HTTP requests to the API of a forge, and the interpretation of its responses.

use std::fmt;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;

use crate::address::{split_owner_and_name, to_web_url};
use crate::forge::Forge;
use crate::json::text;

/// The API of github.com.
pub(crate) const GITHUB_API: &str = "https://api.github.com";
/// The end of the host names of GitHub Enterprise Cloud with data residency.
pub(crate) const GITHUB_TENANT_SUFFIX: &str = ".ghe.com";
/// The API of Bitbucket Cloud. It is the default for this forge, whatever the repository's URL is.
pub(crate) const BITBUCKET_API: &str = "https://api.bitbucket.org/2.0";

/// A prepared HTTP request to the API of a forge (a Git host such as GitHub). The caller is
/// responsible for sending it.
#[derive(Clone, PartialEq, Eq)]
pub struct ApiCall {
    /// The HTTP method, such as `GET` or `POST`.
    pub method: &'static str,
    /// The URL of the request.
    pub url: String,
    /// Names and values of the HTTP headers. They include the access token.
    pub headers: Vec<(&'static str, String)>,
    /// The JSON body, or `None` for a `GET` request.
    pub body: Option<Value>,
}

/// Omits the headers, because they contain the access token.
impl fmt::Debug for ApiCall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.method, self.url)
    }
}

/// The API of a forge for one repository: its URLs and the access token.
#[derive(Clone)]
pub struct RepositoryApi<'a> {
    /// The type of the forge.
    pub forge: Forge,
    /// The URL of the API, such as `https://api.github.com`.
    pub(crate) url: String,
    /// The API URL of the repository. It begins with `url`.
    pub(crate) repository_url: String,
    /// Whether the token belongs to a GitHub App. Only Apps can create check runs.
    pub(crate) is_app: bool,
    token: Option<&'a str>,
}

/// The result of an API call, according to the forge's response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CallOutcome {
    /// The call succeeded.
    Done,
    /// The call failed, but may succeed later. Contains the number of seconds to wait, if the forge
    /// states it.
    Later(Option<u64>),
    /// The call failed, and a retry cannot help. Contains the reason.
    Refused(String),
}

impl<'a> RepositoryApi<'a> {
    /// Creates the API handle for a repository. Returns `None` if the forge has no API or the API
    /// URL is unknown.
    ///
    /// Pass `api` if the API URL cannot be derived from the repository URL.
    pub fn new(
        forge: Forge,
        url: &str,
        api: Option<&str>,
        token: Option<&'a str>,
    ) -> Option<RepositoryApi<'a>> {
        let url = to_web_url(url);
        let (scheme, host, path) = match url.split_once("://") {
            Some((scheme @ ("http" | "https"), rest)) => {
                let (host, path) = rest.split_once('/')?;
                (scheme, host.rsplit('@').next().unwrap_or(host), path.to_owned())
            }
            // A repository with an SSH URL or a path: the API only needs its owner and name.
            _ => {
                let (owner, name) = split_owner_and_name(&url).filter(|_| api.is_some())?;
                ("", "", format!("{owner}/{name}"))
            }
        };
        let parts = RepositoryPath::parse(forge, &path, api)?;
        let root = format!("{scheme}://{host}{}", parts.base);
        let usual = match forge {
            Forge::GitHub if host == "github.com" => GITHUB_API.to_owned(),
            Forge::GitHub if host.ends_with(GITHUB_TENANT_SUFFIX) => format!("https://api.{host}"),
            Forge::GitHub => format!("{root}/api/v3"),
            Forge::GitLab => format!("{root}/api/v4"),
            Forge::Gitea => format!("{root}/api/v1"),
            Forge::Bitbucket => BITBUCKET_API.to_owned(),
            Forge::BitbucketServer => format!("{root}/rest"),
            Forge::Git => return None,
        };
        let api_url = api.map_or(usual, |api| api.trim_end_matches('/').to_owned());
        let (owner, name) = (parts.owner, parts.name);
        let repository_url = match forge {
            Forge::GitLab => {
                let whole = format!("{owner}/{name}");
                format!("{api_url}/projects/{}", utf8_percent_encode(&whole, NON_ALPHANUMERIC))
            }
            Forge::BitbucketServer => format!("{api_url}/api/latest/projects/{owner}/repos/{name}"),
            Forge::Bitbucket => format!("{api_url}/repositories/{owner}/{name}"),
            _ => format!("{api_url}/repos/{owner}/{name}"),
        };
        Some(RepositoryApi { forge, url: api_url, repository_url, is_app: false, token })
    }

    /// Uses the API as a GitHub App, which reports results as check runs instead of commit
    /// statuses.
    #[must_use]
    pub fn for_github_app(self) -> RepositoryApi<'a> {
        RepositoryApi { is_app: true, ..self }
    }

    /// Addresses a GitLab project by its ID, which stays valid when the project moves.
    #[must_use]
    pub fn with_project_id(self, id: u64) -> RepositoryApi<'a> {
        RepositoryApi { repository_url: format!("{}/projects/{id}", self.url), ..self }
    }

    /// Returns whether there is an access token for the API.
    pub fn has_token(&self) -> bool {
        self.token.is_some()
    }

    pub(crate) fn build_call(
        &self,
        method: &'static str,
        url: String,
        body: Option<Value>,
    ) -> ApiCall {
        let mut headers = vec![("accept", "application/json".to_owned())];
        headers.extend(self.token.map(|token| match self.forge {
            Forge::GitLab => ("private-token", token.to_owned()),
            Forge::Gitea => ("authorization", format!("token {token}")),
            _ => ("authorization", format!("Bearer {token}")),
        }));
        if body.is_some() {
            headers.push(("content-type", "application/json".to_owned()));
        }
        ApiCall { method, url, headers, body }
    }

    /// Builds the API request that fetches the repository's details. It is used to check that the
    /// token is valid.
    pub fn build_repository_call(&self) -> ApiCall {
        self.build_call("GET", self.repository_url.clone(), None)
    }
}

/// The path in the URL of a repository, split into its parts.
struct RepositoryPath {
    /// The path prefix under which the forge is hosted, such as `/gitlab`. Usually empty.
    base: String,
    owner: String,
    name: String,
}

impl RepositoryPath {
    /// Parses the path of a repository URL. For GitLab, the API URL in `api` is needed to
    /// distinguish the server's path prefix from the repository's groups.
    fn parse(forge: Forge, path: &str, api: Option<&str>) -> Option<RepositoryPath> {
        let parts: Vec<&str> = path.split('/').filter(|part| !part.is_empty()).collect();
        let base = |parts: &[&str]| parts.iter().map(|part| format!("/{part}")).collect();
        let with_base = |start: usize, owner: String, name: &str| RepositoryPath {
            base: base(&parts[..start]),
            owner,
            name: name.to_owned(),
        };
        let split_server_path = || {
            let start = parts.iter().position(|it| ["scm", "projects", "users"].contains(it))?;
            match parts[start..] {
                ["scm", project, name, ..] => Some(with_base(start, project.to_owned(), name)),
                ["projects", project, "repos", name, ..] => {
                    Some(with_base(start, project.to_owned(), name))
                }
                ["users", user, "repos", name, ..] => {
                    Some(with_base(start, format!("~{user}"), name))
                }
                _ => None,
            }
        };
        if forge == Forge::BitbucketServer
            && let Some(parts) = split_server_path()
        {
            return Some(parts);
        }
        let start = match forge {
            Forge::GitLab => {
                let below = api.and_then(|api| api.split_once("://")?.1.split_once('/'));
                let below = below.map_or("", |(_, path)| path.trim_end_matches('/'));
                let below = below.strip_suffix("api/v4").unwrap_or_default();
                let below: Vec<&str> = below.split('/').filter(|part| !part.is_empty()).collect();
                if parts.starts_with(&below) { below.len() } else { 0 }
            }
            Forge::Bitbucket => 0,
            _ => parts.len().checked_sub(2)?,
        };
        let (name, owner) = parts.get(start..)?.split_last()?;
        (!owner.is_empty()).then(|| with_base(start, owner.join("/"), name))
    }
}

/// Classifies a forge's API response as a success, a retryable failure or a permanent failure.
/// `now` is the Unix time in seconds.
pub fn interpret_response(
    status: u16,
    header: &dyn Fn(&str) -> Option<String>,
    body: &str,
    now: u64,
) -> CallOutcome {
    let number = |name| header(name).and_then(|text| text.trim().parse::<u64>().ok());
    // The header can also contain a date.
    let requested = header("retry-after")
        .map(|_| number("retry-after").unwrap_or(MIN_RATE_LIMIT_DELAY_SECONDS));
    let after = requested.or_else(|| {
        let is_over = number("x-ratelimit-remaining") == Some(0);
        number("x-ratelimit-reset")
            .filter(|_| is_over)
            .map(|reset_at| reset_at.saturating_sub(now).max(1))
    });
    // GitHub does not always say how long to wait.
    let is_limited = status == 403 && RATE_LIMIT_PHRASES.iter().any(|sign| body.contains(sign));
    let after = after.or_else(|| is_limited.then_some(MIN_RATE_LIMIT_DELAY_SECONDS));
    match status {
        200..=299 => CallOutcome::Done,
        // GitLab rejects a commit status that the commit already has.
        400 if body.contains("Cannot transition status") => CallOutcome::Done,
        403 if after.is_some() => CallOutcome::Later(after),
        // GitLab responds with 409 while it processes another status of the commit.
        409 if body.contains("in progress") => CallOutcome::Later(after),
        408 | 429 | 500.. => CallOutcome::Later(after),
        _ => CallOutcome::Refused(describe_rejection(status, body)),
    }
}

/// Phrases that identify GitHub's secondary rate limit in an error response. A burst of requests
/// can trigger this limit before the hourly limit is reached.
const RATE_LIMIT_PHRASES: [&str; 2] = ["secondary rate limit", "abuse detection"];
/// The minimum delay that GitHub requires before retrying a rate-limited request.
const MIN_RATE_LIMIT_DELAY_SECONDS: u64 = 60;

/// Describes why the forge rejected an API call, for the user.
fn describe_rejection(status: u16, body: &str) -> String {
    let body: Value = serde_json::from_str(body).unwrap_or_default();
    let reason = ["message", "error.message", "errors.0.message", "error"]
        .iter()
        .map(|path| text(&body, path))
        .filter(|text| !text.is_empty())
        .reduce(|summary, detail| format!("{summary}: {detail}"));
    let reason = reason.map(|text| format!(": {}", text.chars().take(200).collect::<String>()));
    let help = match status {
        401 | 403 => "; check the permissions of the token",
        404 => "; check that the token can access the repository",
        _ => "",
    };
    format!("the forge responded with status {status}{}{help}", reason.unwrap_or_default())
}
