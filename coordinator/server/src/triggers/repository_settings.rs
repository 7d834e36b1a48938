//! Checks and applies the settings in a request that adds or changes a Git repository.

use std::collections::BTreeSet;

use tenon_fault::{Fault, Result, codes};
use tenon_forge::{Forge, Repository as StoredRepository};
use tenon_proto::control::v1::AddRepositoryRequest;
use tenon_tekton::duration::GoDuration;
use tenon_tekton::names::is_subdomain;

use super::connection::check_token;

/// Minimum interval, in milliseconds, at which the cluster can check a Git repository for new
/// commits.
const MIN_POLL_INTERVAL_MS: i64 = 1_000;
/// Maximum number of params that an error message names.
const MAX_LISTED_PARAMS: usize = 20;
/// Maximum number of characters of a param's name and value in an error message.
const MAX_PARAM_CHARS: usize = 200;

/// Removes the settings with which the operators of a repository's former namespace could still
/// start runs, read them or get Secrets.
pub(super) fn reset_for_new_namespace(repository: &mut StoredRepository) {
    repository.has_moved = true;
    repository.fork_secrets.clear();
    repository.run_permissions.clear();
    repository.is_public = false;
    // The type of the forge determines whose permissions are checked. Without `--forge`, the
    // server's API or the next event reveals it again.
    repository.forge = None;
    if repository.has_restricted_secret {
        repository.secret.clear();
        repository.webhook_id = None;
        repository.awaits_webhook = true;
    }
    // The API decides who may approve pull requests. A forged event can also have set its address.
    if repository.has_restricted_addresses || repository.has_restricted_secret {
        repository.api = None;
    }
}

/// Resets the fields of a repository that depend on its previous URL. Stored credentials are never
/// sent to another server, so the request must supply them again.
pub(super) fn reset_for_new_url(
    repository: &mut StoredRepository,
    previous_url: &str,
    request: &AddRepositoryRequest,
) -> Result<()> {
    (repository.forge_id, repository.webhook_id) = (None, None);
    if !tenon_forge::is_same_server(&repository.url, previous_url) {
        check_credentials_are_own(repository, request)?;
        (repository.api, repository.forge, repository.fork_token) = (None, None, None);
    }
    Ok(())
}

/// Takes a member out of its connection if a request gives it its own credentials. Otherwise, fails
/// if the request changes a setting of the connection.
pub(super) fn apply_membership(
    repository: &mut StoredRepository,
    url: &str,
    request: &AddRepositoryRequest,
) -> Result<()> {
    let Some(member) = &repository.membership else { return Ok(()) };
    let has_own_credentials = request.token.is_some() || request.app_key.is_some();
    if has_own_credentials && (!member.is_replaced || request.change_url) {
        *repository = StoredRepository { membership: None, ..repository.to_stored() };
        return Ok(());
    }
    let keeps_access = [&request.app, &request.api, &request.forge].iter().all(|it| it.is_empty());
    if keeps_access && !has_own_credentials && request.secret.is_none() && repository.url == url {
        return Ok(());
    }
    let message = format!(
        "the repository {} gets its address, credentials and webhook from the connection {}",
        repository.name, member.connection
    );
    Err(Fault::new(codes::INVALID_CONNECTION, message).hint(format!(
        "an operator of the whole cluster can change them with `tenon orgs update {}`; with \
         --token-file, the repository leaves the connection",
        member.connection
    )))
}

/// Fails if a request gives the runs of a member rights of the connection's App. The operator of a
/// single namespace does not own that App, and may only remove them.
pub(super) fn check_grants_no_shared_rights(
    repository: &StoredRepository,
    request: &AddRepositoryRequest,
) -> Result<()> {
    let grants = request.run_permissions.iter().any(|setting| !setting.ends_with("=none"));
    let Some(member) = repository.membership.as_ref().filter(|_| grants) else { return Ok(()) };
    let message = format!(
        "the repository {} uses the credentials of the connection {}, so permissions for its runs \
         require the role operator for the whole cluster",
        repository.name, member.connection
    );
    Err(Fault::new(codes::DENIED_NAMESPACE, message)
        .hint("ask such an operator; you can remove a permission with the level none")
        .field("runPermissions"))
}

/// Fails unless a request that moves a repository sets each of its params again. Params can reach
/// scripts or replace `repo_url`, so a value from the former namespace could run code with the
/// Secrets of the new one.
pub(super) fn check_params_are_set_again(
    repository: &StoredRepository,
    request: &AddRepositoryRequest,
) -> Result<()> {
    let given: BTreeSet<&String> = request.params.iter().map(|param| &param.name).collect();
    let missing = repository.params.iter().filter(|(name, _)| !given.contains(name));
    let describe = |(name, value): (&String, &String)| {
        let param = format!("{name}={value}");
        let shown: String = param.chars().take(MAX_PARAM_CHARS).collect();
        format!("{shown:?}{}", if shown.len() < param.len() { "..." } else { "" })
    };
    let listed: Vec<String> = missing.take(MAX_LISTED_PARAMS).map(describe).collect();
    if listed.is_empty() {
        return Ok(());
    }
    let message = format!(
        "the repository {} was not moved, because it has params that the operators of its current \
         namespace may have chosen: {}",
        repository.name,
        listed.join(", ")
    );
    Err(Fault::new(codes::CONFLICT_REPOSITORY_PARAMS, message)
        .hint("check each value and set it with --param, or remove the repository and add it again")
        .field("params"))
}

/// Copies the settings in a request to a repository. Omitted settings keep their values.
pub(super) fn apply_settings(
    repository: &mut StoredRepository,
    request: &AddRepositoryRequest,
) -> Result<()> {
    let text = |text: &Option<String>| text.as_deref().map(str::trim).map(str::to_owned);
    check_token(request.token.as_deref(), "token")?;
    check_token(request.fork_token.as_deref(), "forkToken")?;
    if let Some(token) = text(&request.token) {
        repository.token = Some(token).filter(|token| !token.is_empty());
        repository.app = None;
    }
    if !request.app.is_empty() || request.app_key.is_some() {
        apply_app_settings(repository, request)?;
    }
    apply_fork_settings(repository, request)?;
    for setting in &request.run_permissions {
        repository.set_run_permission(setting).map_err(|error| {
            let message = format!("runs cannot get the permission {setting:?}");
            let fault = Fault::new(codes::INVALID_RUN_PERMISSION, message);
            fault.hint(error.to_string()).field("runPermissions")
        })?;
    }
    if let Some(secret) = text(&request.secret).filter(|secret| !secret.is_empty()) {
        repository.webhook_id.take_if(|_| repository.secret != secret);
        repository.secret = secret;
    }
    if !request.forge.is_empty() {
        let forge = request.forge.parse::<Forge>();
        let forge = forge
            .map_err(|why| Fault::new(codes::INVALID_FORGE, why.to_string()).field("forge"))?;
        repository.forge = Some(forge);
    }
    if repository.forge.is_none() {
        let page = tenon_forge::to_web_url(&repository.url);
        let host = page.split("://").nth(1).and_then(|rest| rest.split(['/', ':']).next());
        repository.forge = host.and_then(Forge::of_host);
    }
    if !request.api.is_empty() {
        if !request.api.starts_with("http://") && !request.api.starts_with("https://") {
            let message = format!(
                "{:?} is not a valid URL of an API; it must begin with http:// or https://",
                request.api
            );
            return Err(Fault::new(codes::INVALID_API, message).field("api"));
        }
        repository.api = Some(request.api.clone());
    }
    if !request.poll.is_empty() {
        let wrong = |why: String| {
            let fault = Fault::new(
                codes::INVALID_POLL,
                format!("invalid polling interval {:?}: {why}", request.poll),
            );
            fault.hint("use, for example, 30s or 10m; 0 disables polling").field("poll")
        };
        let poll = match &*request.poll {
            "0" => 0,
            text => GoDuration::parse_with_days(text).map_err(wrong)?.as_millis(),
        };
        if poll != 0 && poll < MIN_POLL_INTERVAL_MS {
            return Err(wrong("it must be at least one second".to_owned()));
        }
        repository.poll_ms = u64::try_from(poll).ok().filter(|poll| *poll > 0);
        repository.is_polling_off = repository.poll_ms.is_none();
    }
    if !request.status_name.is_empty() {
        repository.status_name = Some(request.status_name.clone());
    }
    repository.is_public = request.public.unwrap_or(repository.is_public);
    let params = request.params.iter().map(|it| (it.name.clone(), it.value.clone()));
    repository.params.extend(params);
    Ok(())
}

/// Changes the credentials that the runs of forks get.
fn apply_fork_settings(
    repository: &mut StoredRepository,
    request: &AddRepositoryRequest,
) -> Result<()> {
    if let Some(token) = request.fork_token.as_deref().map(str::trim) {
        repository.fork_token = (!token.is_empty()).then(|| token.to_owned());
    }
    if repository.fork_token.is_some() && repository.fork_token == repository.token {
        let message =
            "the token for forks is the same as the token of the repository, which can write";
        return Err(Fault::new(codes::INVALID_FORK_TOKEN, message)
            .hint("create a separate token that can only read the repository")
            .field("forkToken"));
    }
    let is_valid = |name: &str| name == "*" || is_subdomain(name);
    if let Some(name) = request.allow_fork_secrets.iter().find(|name| !is_valid(name)) {
        let message = format!("{name:?} is not a valid name for a Secret");
        return Err(Fault::new(codes::INVALID_SECRET_NAME, message)
            .hint("specify the name of a Secret of the namespace, or * for all")
            .field("allowForkSecrets"));
    }
    let secrets = &mut repository.fork_secrets;
    secrets.extend(request.allow_fork_secrets.iter().cloned());
    let denied: BTreeSet<&String> = request.deny_fork_secrets.iter().collect();
    secrets.retain(|name| !denied.contains(&name));
    if secrets.contains("*") && !request.deny_fork_secrets.is_empty() {
        let message = "forks get all Secrets of the namespace, so single ones cannot be denied";
        return Err(Fault::new(codes::INVALID_SECRET_NAME, message)
            .hint("use --deny-fork-secret '*', and allow the Secrets that forks need")
            .field("denyForkSecrets"));
    }
    Ok(())
}

/// Fails if a new address of the API would receive credentials that the request does not contain.
/// They may belong to somebody else, and give access to other repositories.
pub(super) fn check_credentials_are_own(
    repository: &StoredRepository,
    request: &AddRepositoryRequest,
) -> Result<()> {
    let keeps_token = repository.token.is_some() && request.token.is_none();
    let keeps_app = repository.app.is_some() && request.app_key.is_none();
    if keeps_token || keeps_app {
        let message = "the stored credentials of the repository cannot be used for another address";
        return Err(Fault::new(codes::DENIED_CREDENTIALS, message)
            .hint("specify them again with --token-file or --app-key-file")
            .field("api"));
    }
    Ok(())
}

/// Changes the ID and the private key of the GitHub App with which the cluster accesses the
/// repository.
fn apply_app_settings(
    repository: &mut StoredRepository,
    request: &AddRepositoryRequest,
) -> Result<()> {
    let mut app = repository.app.take().unwrap_or_default();
    let previous = app.clone();
    if !request.app.is_empty() {
        app.id.clone_from(&request.app);
    }
    if let Some(key) = &request.app_key {
        app.key.clone_from(key);
    }
    if app.id.is_empty() {
        let message = "the request contains a private key, but not the ID of the GitHub App";
        return Err(Fault::new(codes::INVALID_APP, message)
            .hint("specify the ID with --app")
            .field("app"));
    }
    app.check().map_err(|why| {
        let hint = "create a private key on the GitHub page of the App, and specify its file \
                    with --app-key-file";
        Fault::new(codes::INVALID_APP_KEY, why).hint(hint).field("appKey")
    })?;
    if app != previous {
        let key_hash = tenon_forge::hash(previous.key.as_bytes());
        repository.previous_app_key_hash = (app.id == previous.id).then_some(key_hash);
    }
    repository.app = Some(app);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_api_only_gets_credentials_from_the_same_request() {
        let token = Some("t".to_owned());
        let repository = StoredRepository { token: token.clone(), ..StoredRepository::default() };
        let refused = check_credentials_are_own(&repository, &AddRepositoryRequest::default());
        assert_eq!(refused.unwrap_err().code(), "denied/credentials");
        let request = AddRepositoryRequest { token, ..AddRepositoryRequest::default() };
        check_credentials_are_own(&repository, &request).unwrap();
    }

    #[test]
    fn a_namespace_can_only_remove_the_permissions_of_a_member() {
        let member =
            StoredRepository { membership: Some(Default::default()), ..Default::default() };
        let is_allowed = |repository: &StoredRepository, setting: &str| {
            let run_permissions = vec!["issues=none".to_owned(), setting.to_owned()];
            let request = AddRepositoryRequest { run_permissions, ..Default::default() };
            check_grants_no_shared_rights(repository, &request).is_ok()
        };
        let settings = ["contents=write", "issues=read", "contents=none"];
        assert_eq!(settings.map(|setting| is_allowed(&member, setting)), [false, false, true]);
        assert!(is_allowed(&StoredRepository::default(), "contents=write"));
    }

    #[test]
    fn a_move_needs_a_value_for_each_stored_param() {
        let params = ["level", "repo_url"].map(|name| (name.to_owned(), "old".to_owned())).into();
        let repository = StoredRepository { params, ..StoredRepository::default() };
        let check = |names: &[&str]| {
            let param = |name: &&str| tenon_proto::control::v1::ParamValue {
                name: (*name).to_owned(),
                value: "new".to_owned(),
            };
            let params = names.iter().map(param).collect();
            let request = AddRepositoryRequest { params, ..AddRepositoryRequest::default() };
            check_params_are_set_again(&repository, &request)
        };
        let refused = check(&["level"]).unwrap_err();
        assert!(refused.0.message.ends_with(r#"chosen: "repo_url=old""#), "{refused}");
        check(&["level", "repo_url"]).unwrap();
    }

    #[test]
    fn missing_settings_stay_unchanged() {
        let url = "https://github.com/o/r".to_owned();
        let mut repository =
            StoredRepository { url, token: Some("t".to_owned()), ..StoredRepository::default() };
        let request = AddRepositoryRequest { poll: "30s".to_owned(), ..Default::default() };
        apply_settings(&mut repository, &request).unwrap();
        assert_eq!((repository.poll_ms, repository.forge), (Some(30_000), Some(Forge::GitHub)));
        assert_eq!(repository.token.as_deref(), Some("t"));
        let request = AddRepositoryRequest {
            poll: "0".to_owned(),
            token: Some(String::new()),
            forge: "gitea".to_owned(),
            ..Default::default()
        };
        apply_settings(&mut repository, &request).unwrap();
        assert_eq!((repository.poll_ms, repository.token), (None, None));
        for (request, code) in [
            (
                AddRepositoryRequest { poll: "10ms".to_owned(), ..Default::default() },
                "invalid/poll",
            ),
            (
                AddRepositoryRequest { forge: "hub".to_owned(), ..Default::default() },
                "invalid/forge",
            ),
            (AddRepositoryRequest { api: "host".to_owned(), ..Default::default() }, "invalid/api"),
        ] {
            assert_eq!(
                apply_settings(&mut StoredRepository::default(), &request).unwrap_err().code(),
                code
            );
        }
    }
}
