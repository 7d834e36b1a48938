//! Sends requests to the API of a forge.

use std::time::{SystemTime, UNIX_EPOCH};

use tenon_forge::{
    ApiCall, CallOutcome, Event, EventKind, Forge, ForgeUser, Permission, PullRequest, Repository,
    RepositoryApi, TokenScope, build_access_token_call, build_commit_pull_requests_call,
    build_installation_call, build_permission_call, build_pull_request_call,
    build_team_members_call, build_teams_call, build_version_call, find_merged_pull_request,
    find_open_pull_request, has_skipped_state, interpret_response, parse_access_token,
    parse_permission, parse_writing_teams, to_web_url,
};
use tenon_service::StepError;
use tenon_webclient::{Client, HttpResponse, Request, Url};

use super::checkout::Checkout;
use super::owners_file::is_in_owners_file;
use crate::GitService;

/// The maximum size in bytes of a page of pull requests.
const MAX_LIST_BYTES: usize = 16 << 20;
/// The maximum number of redirects for one request.
const MAX_REDIRECTS: usize = 5;

/// Sends a request to the forge, and returns the response.
pub async fn send(client: &Client, call: ApiCall) -> Result<HttpResponse, String> {
    Ok(send_with_url(client, call).await?.0)
}

/// Sends an API request to the Git server, and returns the response and the final URL after
/// redirects. The API redirects requests for renamed or transferred repositories. Only redirects to
/// the same server are followed.
async fn send_with_url(client: &Client, call: ApiCall) -> Result<(HttpResponse, Url), String> {
    let url = Url::parse(&call.url).map_err(|error| format!("{}: {error}", call.url))?;
    let body = call.body.map(|body| body.to_string().into_bytes()).unwrap_or_default();
    let is_list = url.query_pairs().any(|(name, _)| name == "state");
    let mut request = Request { body, ..Request::new(call.method, url) };
    if is_list {
        request.largest = MAX_LIST_BYTES;
    }
    request.headers =
        call.headers.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
    for _ in 0..MAX_REDIRECTS {
        let answer = client.send(request.clone()).await.map_err(|error| error.to_string())?;
        let next = answer.header("location").and_then(|to| request.url.join(to).ok());
        let next = next.filter(|next| next.origin() == request.url.origin());
        match next.filter(|_| matches!(answer.status, 301 | 302 | 307 | 308)) {
            Some(next) => request.url = next,
            None => return Ok((answer, request.url)),
        }
    }
    Err(format!("{} has too many redirects", call.url))
}

fn unix_seconds() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

/// Classifies the Git server's response to determine the outcome of an API call.
pub fn read_outcome(answer: &HttpResponse) -> CallOutcome {
    let header = |name: &str| answer.header(name).map(str::to_owned);
    interpret_response(answer.status, &header, &answer.text(), unix_seconds())
}

/// Returns the configuration of the repository with an access token. If the repository has a GitHub
/// App, the token is requested from GitHub.
pub async fn with_token(client: &Client, repository: &Repository) -> Result<Repository, StepError> {
    Ok(with_expiring_token(client, repository, TokenScope::Coordinator).await?.0)
}

/// Like [`with_token`], with the rights of `scope`. Also returns the time at which the token expires,
/// if GitHub states it.
pub async fn with_expiring_token(
    client: &Client,
    repository: &Repository,
    scope: TokenScope,
) -> Result<(Repository, Option<jiff::Timestamp>), StepError> {
    let Some(app) = &repository.app else { return Ok((repository.clone(), None)) };
    let with = |token: String| Repository { token: Some(token), ..repository.clone() };
    let further = match scope {
        TokenScope::Granted => ", and has each permission that --run-permission gives to its runs",
        TokenScope::Coordinator | TokenScope::Read => "",
    };
    let about = |error: StepError| match error {
        StepError::Permanent(why) => StepError::Permanent(format!(
            "GitHub did not create a token for the App {} ({why}); check that the App is installed for this repository{further}",
            app.id
        )),
        other => other,
    };
    let itself = with(app.create_jwt(unix_seconds()).map_err(StepError::Permanent)?);
    let Some(api) = itself.forge_api(Some(Forge::GitHub)) else {
        return Err(StepError::Permanent(
            "the repository has a GitHub App, but is not on GitHub".to_owned(),
        ));
    };
    let (installation, found_at) =
        send_required_with_url(client, build_installation_call(&api)).await.map_err(about)?;
    let nonsense = || {
        StepError::Temporary("cannot read GitHub's response to the request for a token".to_owned())
    };
    let build_call = |settings: &Repository| {
        build_access_token_call(&api, &installation.text(), found_at.path(), settings, scope)
            .ok_or_else(nonsense)
    };
    let answer = match send_required(client, build_call(repository)?).await {
        // A shared repository that was just deleted must not stop the runs that do not need it.
        Err(StepError::Permanent(error))
            if scope == TokenScope::Read && !repository.shared.is_empty() =>
        {
            tracing::warn!(repository = repository.name, %error, "cannot get a token for the shared repositories");
            let alone = Repository { shared: [].into(), ..repository.clone() };
            send_required(client, build_call(&alone)?).await
        }
        answer => answer,
    };
    let answer = answer.map_err(about)?;
    let (token, expires_at) = parse_access_token(&answer.text()).ok_or_else(nonsense)?;
    Ok((with(token), expires_at.parse().ok()))
}

/// Sends a request to the forge. Returns an error if the request did not succeed.
pub async fn send_required(client: &Client, call: ApiCall) -> Result<HttpResponse, StepError> {
    Ok(send_required_with_url(client, call).await?.0)
}

/// Like [`send_required`], but also returns the final URL after redirects.
async fn send_required_with_url(
    client: &Client,
    call: ApiCall,
) -> Result<(HttpResponse, Url), StepError> {
    let (answer, url) = send_with_url(client, call).await.map_err(StepError::Temporary)?;
    match read_outcome(&answer) {
        CallOutcome::Done => Ok((answer, url)),
        CallOutcome::Later(after) => Err(rate_limit_error(&answer, after)),
        CallOutcome::Refused(why) => Err(StepError::Permanent(why)),
    }
}

/// Returns the error for a response that asks for a later retry.
fn rate_limit_error(answer: &HttpResponse, after: Option<u64>) -> StepError {
    let why = format!("the forge responded with status {}", answer.status);
    after.map_or(StepError::Temporary(why.clone()), |seconds| StepError::RateLimited(why, seconds))
}

/// Returns the current state of a pull request, or `None` if Tenon cannot read it from this forge.
pub async fn fetch_request(
    client: &Client,
    repository: &Repository,
    forge: Option<Forge>,
    number: u64,
) -> Result<Option<PullRequest>, StepError> {
    let Some(api) = repository.forge_api(forge) else { return Ok(None) };
    let Some(call) = build_pull_request_call(&api, number) else { return Ok(None) };
    let body = serde_json::from_str(&send_required(client, call).await?.text()).ok();
    Ok(body.and_then(|body| PullRequest::parse(api.forge, &to_web_url(&repository.url), &body)))
}

/// Checks whether a user who is responsible for an event has write permission, or is listed in the
/// repository's `OWNERS` file. Returns the reason if neither is the case.
pub async fn find_missing_permission(
    handle: &GitService,
    client: &Client,
    repository: &Repository,
    forge: Option<Forge>,
    event: &Event,
    user: ForgeUser<'_>,
    checkout: &Checkout,
) -> Result<Option<String>, StepError> {
    // The branch shows that a user with write permission pushed the commits. It says nothing about
    // the author of a comment.
    let is_pushed_by_member = event.is_on_own_branch && event.kind == EventKind::Request;
    // Gitea hides the members of teams from many tokens, so its answer cannot refute the branch.
    if is_pushed_by_member && repository.forge.or(forge) == Some(Forge::Gitea) {
        return Ok(None);
    }
    let permission = fetch_permission(client, repository, forge, user).await?;
    let is_allowed = match permission {
        Permission::Write => true,
        Permission::NoMember | Permission::Unknown if is_pushed_by_member => true,
        // On Bitbucket Cloud, anybody can take the nickname of another user.
        _ if [repository.forge, forge].contains(&Some(Forge::Bitbucket)) => {
            is_in_owners_file(handle, checkout, user.id).await?
        }
        _ => is_in_owners_file(handle, checkout, user.name).await?,
    };
    let name = match user.name {
        "" if event.pusher.is_empty() => &event.sender,
        "" => "the author",
        name => name,
    };
    Ok((!is_allowed).then(|| match permission {
        Permission::Unknown => format!(
            "the forge does not tell whether {name} has write permission; check the token with `tenon repos test {}`",
            repository.name
        ),
        _ => format!("{name} has no write permission"),
    }))
}

/// Returns whether a user has write permission. Only the forge can confirm this: members and users
/// in the `OWNERS` file may be readers.
pub async fn can_write(
    client: &Client,
    repository: &Repository,
    forge: Option<Forge>,
    user: ForgeUser<'_>,
) -> Result<bool, StepError> {
    Ok(fetch_permission(client, repository, forge, user).await? == Permission::Write)
}

async fn fetch_permission(
    client: &Client,
    repository: &Repository,
    forge: Option<Forge>,
    user: ForgeUser<'_>,
) -> Result<Permission, StepError> {
    let Some(api) = repository.forge_api(forge) else { return Ok(Permission::Unknown) };
    let Some(call) = build_permission_call(&api, user.id) else { return Ok(Permission::Unknown) };
    let answer = send_query(client, call).await?;
    let permission = parse_permission(api.forge, user.id, answer.status, &answer.text());
    if permission != Permission::Read {
        return Ok(permission);
    }
    let mut permission = Permission::Read;
    for team in fetch_writing_teams(client, &api).await? {
        let call = build_team_members_call(&api, team, Some(user.id));
        match send_query(client, call).await?.status {
            200 => return Ok(Permission::Write),
            404 => {}
            _ => permission = Permission::Unknown,
        }
    }
    Ok(permission)
}

/// Sends a request for which a refusal is a valid result. Fails only if a retry may help.
pub async fn send_query(client: &Client, call: ApiCall) -> Result<HttpResponse, StepError> {
    let response = send(client, call).await.map_err(StepError::Temporary)?;
    match read_outcome(&response) {
        CallOutcome::Later(after) => Err(rate_limit_error(&response, after)),
        _ => Ok(response),
    }
}

/// Returns the teams whose write access the forge omits from the permissions of their members.
pub async fn fetch_writing_teams(
    client: &Client,
    api: &RepositoryApi<'_>,
) -> Result<Vec<u64>, StepError> {
    let Some(call) = build_teams_call(api) else { return Ok(Vec::new()) };
    Ok(parse_writing_teams(&send_query(client, call).await?.text()))
}

/// Returns `false` for a release of Gitea or Forgejo that may not know the commit state `skipped`.
/// Such a release would store the state, and never let the pull request be merged.
pub async fn accepts_skipped_state(client: &Client, api: &RepositoryApi<'_>) -> bool {
    let Some(call) = build_version_call(api) else { return true };
    send(client, call).await.is_ok_and(|response| has_skipped_state(&response.text()))
}

/// Returns the open pull request whose latest commit was pushed by this event. `None` if there is
/// none, or if the forge does not respond.
pub async fn fetch_pull_request(
    client: &Client,
    repository: &Repository,
    forge: Option<Forge>,
    event: &Event,
) -> Option<Event> {
    let api = repository.forge_api(forge)?;
    let answer = send(client, build_commit_pull_requests_call(&api, event)?).await.ok()?;
    answer.is_success().then(|| find_open_pull_request(&answer.text(), &event.commit))?
}

/// Returns the number of the pull request whose merge has caused a push. Only GitHub is asked.
pub async fn fetch_merged_request(
    client: &Client,
    repository: &Repository,
    forge: Option<Forge>,
    event: &Event,
) -> Result<Option<u64>, StepError> {
    let api = repository.forge_api(forge);
    let call = api.and_then(|api| build_commit_pull_requests_call(&api, event));
    let Some(call) = call else { return Ok(None) };
    Ok(find_merged_pull_request(&send_query(client, call).await?.text(), &event.commit))
}

#[cfg(test)]
mod tests {
    use tenon_forge::AuthorTrust;

    use super::*;

    #[tokio::test]
    async fn a_member_has_no_write_permission_unless_the_forge_confirms_it() {
        let client = Client::new(&Default::default()).unwrap();
        let event = Event { standing: AuthorTrust::Trusted, ..Event::default() };
        let without_api = Repository::default();
        let answer = can_write(&client, &without_api, None, event.author()).await;
        assert!(matches!(answer, Ok(false)));
    }
}
