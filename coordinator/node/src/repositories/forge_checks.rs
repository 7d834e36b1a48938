//! Detects the type of a repository's forge, and checks the rights of the token on it.

use std::time::Duration;

use futures_util::future::join_all;
use tenon_fault::Result;
use tenon_forge::{
    ApiCall, CallOutcome, Forge, Repository, RepositoryApi, build_detection_calls,
    build_status_probe_call, build_team_members_call, build_token_rights_call,
    find_missing_token_rights, is_response_of, lacks_write_access,
};
use tenon_proto::control::v1::RepositoryCheck;
use tenon_webclient::Client;

use super::StepError;
use super::check::{check, repository_command, unchecked};
use super::forge_requests::{fetch_writing_teams, read_outcome, send, send_query};
use crate::Handle;

/// The timeout for the requests that detect the type of a forge.
const DETECTION_TIMEOUT: Duration = Duration::from_secs(5);
/// The message for a token with which the forge refuses to authenticate the cluster.
pub const UNKNOWN_TOKEN: &str =
    "the forge does not accept the token; it may be mistyped or expired";

impl Handle {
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
    let Some(call) = build_token_rights_call(&api) else { return vec![statuses] };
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
    vec![statuses, comments]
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
