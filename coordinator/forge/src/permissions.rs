//! Requests to the API of a forge for data that a webhook event does not contain: the permission of
//! a user, and the pull requests of a commit.

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};

use crate::api::{ApiCall, RepositoryApi};
use crate::event::Event;
use crate::forge::Forge;
use crate::github::parse_pull_request;
use crate::json::{list, number, text};

/// The permission of a user on a repository.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Permission {
    /// The user may push.
    Write,
    /// The user may not push.
    Read,
    /// The user is not a member of the repository, for example because the account belongs to an
    /// app.
    NoMember,
    /// The permission is unknown, because the access token is not allowed to query it.
    Unknown,
}

/// GitLab's access level for the role "Developer", the lowest role that may push.
const GITLAB_DEVELOPER: u64 = 30;
/// The maximum number of teams of a repository in which a user is searched.
const MAX_TEAMS: usize = 50;

/// Returns the API call that asks for a user's permission on the repository. `None` if the forge
/// has no API for this.
pub fn build_permission_call(api: &RepositoryApi<'_>, user: &str) -> Option<ApiCall> {
    if user.is_empty() {
        return None;
    }
    let user = utf8_percent_encode(user, NON_ALPHANUMERIC);
    let path = &api.repository_url;
    let url = match api.forge {
        Forge::GitHub | Forge::Gitea => format!("{path}/collaborators/{user}/permission"),
        Forge::GitLab => format!("{path}/members/all/{user}"),
        // The list contains the members of groups too. Without the filter, it could have many pages.
        Forge::Bitbucket => {
            format!("{}?q=user.account_id%3D%22{user}%22", bitbucket_permissions_url(api)?)
        }
        Forge::BitbucketServer => {
            let project_path = path.strip_prefix(&format!("{}/api/latest/projects/", api.url))?;
            let (project, name) = project_path.split_once("/repos/")?;
            format!(
                "{}/api/latest/users?filter={user}&permission=REPO_WRITE&permission.projectKey={project}\
                 &permission.repositorySlug={name}",
                api.url
            )
        }
        Forge::Git => return None,
    };
    Some(api.build_call("GET", url, None))
}

/// Returns the URL at which Bitbucket Cloud lists the permissions of all users on the repository.
fn bitbucket_permissions_url(api: &RepositoryApi<'_>) -> Option<String> {
    let path = api.repository_url.strip_prefix(&format!("{}/repositories/", api.url))?;
    let (workspace, name) = path.split_once('/')?;
    Some(format!("{}/workspaces/{workspace}/permissions/repositories/{name}", api.url))
}

/// Returns the user's permission, according to the forge's response to [`build_permission_call`].
pub fn parse_permission(forge: Forge, user: &str, status: u16, body: &str) -> Permission {
    let body: Value = serde_json::from_str(body).unwrap_or_default();
    match status {
        200..=299 => {}
        // GitLab also responds with this status if the token has no access to the project.
        404 if text(&body, "message") != "404 Project Not Found" => return Permission::NoMember,
        _ => return Permission::Unknown,
    }
    let may_write = match forge {
        // On a public repository, every user has the permission "read".
        Forge::GitHub | Forge::Gitea => {
            ["admin", "maintain", "owner", "write"].contains(&&*text(&body, "permission"))
        }
        // Guests and reporters are members too, but may not push.
        Forge::GitLab => {
            number(&body, "access_level").is_some_and(|level| level >= GITLAB_DEVELOPER)
        }
        // The filter in the request also matches users whose names only begin with `user`.
        Forge::BitbucketServer => list(&body, "values").iter().any(|it| text(it, "name") == user),
        // The response may contain other users, because the filter is only an optimisation.
        Forge::Bitbucket => list(&body, "values").iter().any(|it| {
            text(it, "user.account_id") == user
                && ["admin", "write"].contains(&&*text(it, "permission"))
        }),
        Forge::Git => false,
    };
    // GitHub reports the permission "none" for every App. No person can have such a name.
    if !may_write && forge == Forge::GitHub && user.ends_with("[bot]") {
        return Permission::NoMember;
    }
    if may_write { Permission::Write } else { Permission::Read }
}

/// Builds the request for the teams that can access a repository on Gitea, whose response to
/// [`build_permission_call`] ignores a team's write access to code. `None` for other forges.
pub fn build_teams_call(api: &RepositoryApi<'_>) -> Option<ApiCall> {
    let url = format!("{}/teams", api.repository_url);
    (api.forge == Forge::Gitea).then(|| api.build_call("GET", url, None))
}

/// Returns the IDs of the teams with write access to code in the response to [`build_teams_call`].
pub fn parse_writing_teams(body: &str) -> Vec<u64> {
    let teams: Vec<Value> = serde_json::from_str(body).unwrap_or_default();
    let writing = teams.iter().filter(|team| team["units_map"]["repo.code"] == "write");
    writing.filter_map(|team| number(team, "id")).take(MAX_TEAMS).collect()
}

/// Builds the request for the members of a team on Gitea. With a user, the request succeeds only if
/// this user is a member.
pub fn build_team_members_call(api: &RepositoryApi<'_>, team: u64, user: Option<&str>) -> ApiCall {
    let selector = match user {
        Some(user) => format!("/{}", utf8_percent_encode(user, NON_ALPHANUMERIC)),
        None => "?limit=1".to_owned(),
    };
    api.build_call("GET", format!("{}/teams/{team}/members{selector}", api.url), None)
}

/// Returns whether the forge's description of a repository shows that the token's user may not push,
/// which commit statuses require.
pub fn lacks_write_access(api: &RepositoryApi<'_>, repository: &str) -> bool {
    let body: Value = serde_json::from_str(repository).unwrap_or_default();
    match api.forge {
        // These permissions do not describe the rights of an App.
        Forge::GitHub | Forge::Gitea => !api.is_app && body["permissions"]["push"] == false,
        Forge::GitLab => {
            let level = |source| number(&body, &format!("permissions.{source}.access_level"));
            let highest = level("project_access").max(level("group_access"));
            highest.is_some_and(|level| level < GITLAB_DEVELOPER)
        }
        _ => false,
    }
}

/// Builds a request for an invalid commit status, which changes nothing. The forge responds with
/// status 403 if the scopes of the token do not permit commit statuses. `None` for a GitHub App.
pub fn build_status_probe_call(api: &RepositoryApi<'_>) -> Option<ApiCall> {
    let commit = "0".repeat(40);
    let path = match api.forge {
        Forge::Bitbucket => format!("commit/{commit}/statuses/build"),
        Forge::BitbucketServer => format!("commits/{commit}/builds"),
        _ => format!("statuses/{commit}"),
    };
    let url = format!("{}/{path}", api.repository_url);
    (!api.is_app).then(|| api.build_call("POST", url, Some(json!({"state": 0}))))
}

/// Builds the API request that checks whether the token may query user permissions. Returns `None`
/// if the check is unnecessary, because any token that can write commit statuses may do so.
pub fn build_token_rights_call(api: &RepositoryApi<'_>) -> Option<ApiCall> {
    match api.forge {
        Forge::Gitea => Some(api.build_repository_call()),
        Forge::Bitbucket => {
            let url = format!("{}?pagelen=1", bitbucket_permissions_url(api)?);
            Some(api.build_call("GET", url, None))
        }
        _ => None,
    }
}

/// Interprets the response to [`build_token_rights_call`]. If the token may not query user
/// permissions, returns a description of the right it lacks.
pub fn find_missing_token_rights(forge: Forge, status: u16, body: &str) -> Option<&'static str> {
    let body: Value = serde_json::from_str(body).unwrap_or_default();
    match forge {
        Forge::Gitea if body["permissions"]["admin"] == false => {
            Some("the token must belong to an administrator of the repository")
        }
        Forge::Bitbucket if matches!(status, 401 | 403) => Some(
            "the token must have the scope account, and belong to an administrator of the \
                 repository",
        ),
        _ => None,
    }
}

/// Builds the API request that lists the pull requests containing a pushed commit. Returns `None`
/// for tags and for forges other than GitHub.
pub fn build_commit_pull_requests_call(api: &RepositoryApi<'_>, event: &Event) -> Option<ApiCall> {
    let is_tag = event.target_branch.starts_with("refs/tags/");
    let is_asked = api.forge == Forge::GitHub && !is_tag;
    let url = format!("{}/commits/{}/pulls", api.repository_url, event.commit);
    is_asked.then(|| api.build_call("GET", url, None))
}

/// Returns the open pull request whose latest commit is `commit`, if the forge's response contains
/// one. Pull requests from forks are ignored, because anybody can open one for any commit.
pub fn find_open_pull_request(body: &str, commit: &str) -> Option<Event> {
    let body: Value = serde_json::from_str(body).ok()?;
    let body = Value::from_iter([("all", body)]);
    let is_it = |it: &&Value| text(it, "state") == "open" && text(it, "head.sha") == commit;
    let mut requests = list(&body, "all").iter().filter(is_it).map(parse_pull_request);
    let found = requests.find(|request| request.is_on_own_branch)?;
    let event_type = "pull_request".to_owned();
    Some(Event { event_type, ..found })
}

/// Returns the number of the pull request whose merge has created `commit`, if the response to
/// [`build_commit_pull_requests_call`] contains one.
pub fn find_merged_pull_request(body: &str, commit: &str) -> Option<u64> {
    let body: Value = serde_json::from_str(body).ok()?;
    let is_merged_as_commit = |request: &&Value| {
        !text(request, "merged_at").is_empty() && text(request, "merge_commit_sha") == commit
    };
    number(body.as_array()?.iter().find(is_merged_as_commit)?, "number")
}
