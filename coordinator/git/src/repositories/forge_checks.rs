//! Detects the type of a repository's forge, and checks the rights of the token on it.

use std::time::{Duration, UNIX_EPOCH};

use futures_util::future::join_all;
use tenon_fault::Result;
use tenon_forge::status_rights::{
    StatusRight, build_main_branch_calls, parse_app_right, parse_gitlab_right,
};
use tenon_forge::{
    ApiCall, CallOutcome, Forge, Repository, RepositoryApi, build_detection_calls,
    build_installation_call, build_status_probe_call, build_team_members_call,
    build_token_rights_call, check_app_events, find_missing_token_rights, is_response_of,
    lacks_write_access,
};
use tenon_proto::control::v1::RepositoryCheck;
use tenon_service::StepError;
use tenon_webclient::Client;

use super::check::{check, repository_command, unchecked};
use super::forge_requests::{fetch_writing_teams, read_outcome, send, send_query};
use crate::GitService;

/// The timeout for the requests that detect the type of a forge.
const DETECTION_TIMEOUT: Duration = Duration::from_secs(5);
/// The message for a token with which the forge refuses to authenticate the cluster.
pub const UNKNOWN_TOKEN: &str =
    "the forge does not accept the token; it may be mistyped or expired";
/// The advice for a GitHub App that cannot create check runs.
const APP_REQUIREMENT: &str =
    "the App needs the permission \"Checks: read and write\", and its installation must accept it";
/// The advice for a GitLab token that cannot set the statuses of a protected branch.
const GITLAB_REQUIREMENT: &str = "the token must be allowed to push or merge to a protected \
    branch, which by default needs the role Maintainer";

impl GitService {
    /// Returns the stored type of a repository's forge, or else asks the server. `None` if the server
    /// does not respond like a known forge.
    pub async fn detect_forge(&self, repository: &Repository) -> Result<Option<Forge>> {
        if repository.forge.is_some() {
            return Ok(repository.forge);
        }
        let client = self.create_forge_client(repository)?;
        let calls = build_detection_calls(repository).into_iter();
        let found = join_all(calls.map(|(forge, call)| probe(&client, forge, call))).await;
        Ok(found.into_iter().flatten().next())
    }
}

/// Returns `forge` if the server responds to the call like this forge.
async fn probe(client: &Client, forge: Forge, call: ApiCall) -> Option<Forge> {
    let response = tokio::time::timeout(DETECTION_TIMEOUT, send(client, call)).await.ok()?.ok()?;
    let has_header = |name: &str| response.header(name).is_some();
    is_response_of(forge, &has_header, &response.text()).then_some(forge)
}

/// Returns whether the repository has a token with which its forge refuses to authenticate the cluster.
pub async fn is_token_rejected(client: &Client, repository: &Repository) -> bool {
    let Some(api) = repository.forge_api(None).filter(RepositoryApi::has_token) else {
        return false;
    };
    send_query(client, api.build_repository_call())
        .await
        .is_ok_and(|response| response.status == 401)
}

/// Checks that the token can set commit statuses and read the permissions of users.
pub async fn check_forge(
    client: &Client,
    repository: &Repository,
    probes_statuses: bool,
) -> Vec<RepositoryCheck> {
    let Some(api) = repository.forge_api(None) else {
        if repository.is_on_plain_git_server() {
            return vec![unchecked("forge", "a plain Git server has no commit statuses")];
        }
        let message = "the type of the Git server is unknown, so the token was not checked; add the \
                       repository again with its type";
        let command = repository_command(repository, "--forge FORGE");
        return vec![RepositoryCheck { command, ..unchecked("forge", message) }];
    };
    if !api.has_token() {
        let command = repository_command(repository, "--token-file FILE");
        let check = check("forge", false, "commit statuses need an access token");
        return vec![RepositoryCheck { command, ..check }];
    }
    let description = match send_query(client, api.build_repository_call()).await {
        Ok(response) => response,
        Err(error) => return vec![check("forge", false, error.to_string())],
    };
    if let CallOutcome::Refused(why) = read_outcome(&description) {
        let mut checks = vec![check("forge", false, why)];
        checks.extend((description.status == 401).then(|| check("token", false, UNKNOWN_TOKEN)));
        return checks;
    }
    let statuses = match can_set_statuses(client, &api, &description.text(), probes_statuses).await
    {
        Ok(true) => check("forge", true, format!("{} accepts the token", api.forge)),
        Ok(false) => {
            let message = "the token cannot set commit statuses; give the token and its user \
                           write access to the repository";
            check("forge", false, message)
        }
        Err(error) => return vec![check("forge", false, error.to_string())],
    };
    let has_write_access = statuses.good;
    let mut checks = vec![statuses];
    if has_write_access {
        match fetch_installation(client, repository).await {
            Ok(installation) => {
                let (installation, description) = (installation.as_deref(), description.text());
                let checked =
                    check_main_branch_right(client, &api, &description, installation).await;
                checks.extend(
                    checked.unwrap_or_else(|error| Some(unchecked("statuses", error.to_string()))),
                );
                // This is no failure, because polling still starts runs.
                let warning = installation.and_then(check_app_events);
                checks.extend(warning.map(|warning| unchecked("events", warning)));
            }
            Err(error) => checks.push(unchecked("statuses", error.to_string())),
        }
    }
    let Some(call) = build_token_rights_call(&api) else { return checks };
    let comments = match find_missing_rights(client, &api, call).await {
        Ok(None) => check("comments", true, "the token can read the permissions of users"),
        Ok(Some(why)) => {
            let message = format!(
                "{why}; otherwise, users may need an entry in OWNERS to start runs with comments \
                 or from forks"
            );
            check("comments", false, message)
        }
        Err(error) => unchecked("comments", error.to_string()),
    };
    checks.push(comments);
    checks
}

/// Returns GitHub's description of the installation of a repository's App, or `None` if the
/// repository has no App.
async fn fetch_installation(
    client: &Client,
    repository: &Repository,
) -> Result<Option<String>, StepError> {
    let Some(app) = &repository.app else { return Ok(None) };
    let seconds = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    let token = Some(app.create_jwt(seconds).map_err(StepError::Permanent)?);
    let as_app = Repository { token, ..repository.clone() };
    let Some(api) = as_app.forge_api(None) else { return Ok(None) };
    Ok(Some(send_query(client, build_installation_call(&api)).await?.text().to_string()))
}

/// Checks that the credentials can report the results of the main branch. Returns `None` if write
/// access to the repository is sufficient. `description` is the forge's description of it.
async fn check_main_branch_right(
    client: &Client,
    api: &RepositoryApi<'_>,
    description: &str,
    installation: Option<&str>,
) -> Result<Option<RepositoryCheck>, StepError> {
    let (right, requirement) = if let Some(installation) = installation {
        (parse_app_right(installation), APP_REQUIREMENT)
    } else if api.forge == Forge::GitLab
        && let Some([branch, protection]) = build_main_branch_calls(api, description)
    {
        let branch = send_query(client, branch).await?;
        let protection = send_query(client, protection).await?;
        (parse_gitlab_right(description, &branch.text(), &protection.text()), GITLAB_REQUIREMENT)
    } else {
        return Ok(None);
    };
    let subject = "the results of the main branch";
    Ok(Some(match right {
        StatusRight::Granted => check("statuses", true, format!("{subject} can be reported")),
        StatusRight::Missing => {
            check("statuses", false, format!("{subject} cannot be reported; {requirement}"))
        }
        StatusRight::Unknown => {
            let message =
                format!("the forge does not tell whether it accepts {subject}; {requirement}");
            unchecked("statuses", message)
        }
    }))
}

/// Returns whether the token can set commit statuses. `description` is the forge's description of
/// the repository.
async fn can_set_statuses(
    client: &Client,
    api: &RepositoryApi<'_>,
    description: &str,
    probes_statuses: bool,
) -> Result<bool, StepError> {
    if lacks_write_access(api, description) {
        return Ok(false);
    }
    match build_status_probe_call(api).filter(|_| probes_statuses) {
        Some(call) => Ok(!matches!(send_query(client, call).await?.status, 401 | 403)),
        None => Ok(true),
    }
}

/// Checks that the token may ask the forge which users and teams have write access. `call` is such a
/// question. Returns a description of the missing permission, if there is one.
async fn find_missing_rights(
    client: &Client,
    api: &RepositoryApi<'_>,
    call: ApiCall,
) -> Result<Option<&'static str>, StepError> {
    let response = send_query(client, call).await?;
    if let Some(missing) = find_missing_token_rights(api.forge, response.status, &response.text()) {
        return Ok(Some(missing));
    }
    for team in fetch_writing_teams(client, api).await? {
        if !send_query(client, build_team_members_call(api, team, None)).await?.is_success() {
            return Ok(Some(
                "to see the members of teams, the token must have the scope read:organization, \
                 and belong to an owner of the organisation",
            ));
        }
    }
    Ok(None)
}
