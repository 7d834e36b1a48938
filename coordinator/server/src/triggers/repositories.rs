//! API operations for the Git repositories whose pushes and other events start runs.

use std::collections::BTreeSet;

use tenon_engine::Time;
use tenon_fault::{Fault, Result, codes};
use tenon_forge::{Forge, Repository as StoredRepository};
use tenon_id_tokens::Issuer;
use tenon_node::ObjectChange;
use tenon_node::object_keys::{REPOSITORY, branches_key, delivery_key, repository_key};
use tenon_proto::control::v1::{
    AddRepositoryRequest, AddRepositoryResponse, GetRepositoryRequest, ListRepositoriesRequest,
    ListRepositoriesResponse, RemoveRepositoryRequest, RemoveRepositoryResponse, Repository,
};
use tenon_query::fields;
use tenon_tekton::duration::GoDuration;
use tenon_tekton::names::is_subdomain;

use super::connection::{check_token, has_same_access};
use crate::access::{Caller, now};
use crate::api::{Api, RequestContext};

/// Minimum interval, in milliseconds, at which the cluster can check a Git repository for new
/// commits.
const MIN_POLL_INTERVAL_MS: i64 = 1_000;

pub fn no_such_repository(name: &str) -> Fault {
    Fault::new(codes::NOT_FOUND_REPOSITORY, format!("repository {name:?} does not exist"))
        .hint("`tenon repos list` lists all repositories, and `tenon repos add` adds one")
        .field("name")
}

/// Returns the caller, limited to the namespaces in which it may change the settings of
/// repositories. Fails if there are no such namespaces.
pub fn as_operator(caller: &Caller) -> Result<Caller> {
    caller.for_method("tenon.control.v1.Repositories/AddRepository")
}

/// Fails if the name of a stored repository is requested for another URL, or by a caller who may not
/// change the repository. The error reveals nothing about a namespace that the caller cannot view.
fn check_is_same_repository(known: &StoredRepository, url: &str, caller: &Caller) -> Result<()> {
    let (code, user) = if !caller.can_view(&known.namespace) {
        (codes::DENIED_NAMESPACE, "in another namespace".to_owned())
    } else if known.url != url {
        (codes::CONFLICT_REPOSITORY_EXISTS, format!("for the repository {}", known.url))
    } else {
        return caller.check_namespace(&known.namespace);
    };
    Err(Fault::new(code, format!("the name {} is already used {user}", known.name))
        .hint("choose another name with --name")
        .field("name"))
}

impl Api {
    /// Adds a Git repository to the cluster, or changes its settings if it already exists.
    pub async fn add_repository(
        &self,
        request: AddRepositoryRequest,
        context: RequestContext,
    ) -> Result<AddRepositoryResponse> {
        let url = check_url(&request.url)?;
        let name = match &*request.name {
            "" => derive_name(&url),
            name => name.to_owned(),
        };
        if !is_subdomain(&name) || name.contains('.') && name.len() > 63 {
            let message = format!("{name:?} is not a valid name for a repository");
            return Err(Fault::new(codes::INVALID_REPOSITORY, message)
                .hint(
                    "use lower-case letters, digits, dashes and dots; the first and last \
                     character must be a letter or digit",
                )
                .field("name"));
        }
        context.caller.add_audit_detail(format!("repository {name}"));
        let key = repository_key(&name);
        self.barrier(&context).await?;
        let known = self.read_stored::<StoredRepository>(key.clone()).await?;
        let version = known.as_ref().map_or(0, |(_, version)| *version);
        let mut repository = match known {
            Some((known, _)) => {
                check_is_same_repository(&known, &url, &context.caller)?;
                known
            }
            None => {
                StoredRepository { name, url, created_ms: now(), ..StoredRepository::default() }
            }
        };
        if !request.namespace.is_empty() || repository.namespace.is_empty() {
            let namespace = context.caller.resolve_namespace(&request.namespace);
            fields::namespace(&namespace)?.clone_into(&mut repository.namespace);
        }
        context.caller.check_namespace(&repository.namespace)?;
        let previous = repository.clone();
        apply_settings(&mut repository, &request)?;
        if let Some(is_public) = request.public {
            context.caller.add_audit_detail(if is_public { "public" } else { "private" });
        }
        let is_new = version == 0;
        let is_limited = !context.caller.can_access_all();
        if is_limited && (is_new || repository.api != previous.api) {
            self.before_deadline(&context, self.node.check_public_addresses(&repository)).await?;
            check_credentials_are_own(&repository, &request)?;
            repository.has_restricted_addresses = true;
        } else if repository.has_new_api_server(&previous) {
            check_credentials_are_own(&repository, &request)?;
        }
        if is_new || request.secret.as_deref().is_some_and(|secret| !secret.trim().is_empty()) {
            if repository.has_restricted_secret && !is_limited {
                // The ID may come from an event that was forged with the earlier secret.
                repository.forge_id = None;
            }
            repository.has_restricted_secret = is_limited;
        }
        // Other changes, such as making a repository private, must work while its server is down.
        if request.require_access && (is_new || !has_same_access(&repository, &previous)) {
            self.check_access(&repository, (!is_new).then_some(&previous), &context).await?;
        }
        let mut secret = String::new();
        if repository.secret.is_empty() {
            let bytes: [u8; 20] = tenon_trust::random_bytes()?;
            secret = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
            repository.secret.clone_from(&secret);
        }
        if is_new {
            // The removal of an earlier repository with this name may have been interrupted.
            self.remove_belongings(&repository.name, &context).await?;
        }
        self.write_stored(key, &repository, version, &context).await?;
        if repository.is_polling_off {
            self.forget_branches(&repository.name, &context).await?;
        }
        Ok(AddRepositoryResponse { repository: Some(self.repository_message(&repository)), secret })
    }

    /// Clears a repository's stored branch list when polling is disabled. This prevents commits
    /// pushed in the meantime from starting runs if polling is re-enabled.
    async fn forget_branches(&self, name: &str, context: &RequestContext) -> Result<()> {
        let change = ObjectChange { key: branches_key(name), content: None, expected: None };
        match self.change_object(change, context).await {
            Err(fault) if fault.code() != codes::NOT_FOUND_OBJECT => Err(fault),
            _ => Ok(()),
        }
    }

    /// Lists the Git repositories that the caller may see.
    pub async fn list_repositories(
        &self,
        request: ListRepositoriesRequest,
        context: RequestContext,
    ) -> Result<ListRepositoriesResponse> {
        let wanted = request.namespace;
        if !wanted.is_empty() {
            context.caller.check_namespace(fields::namespace(&wanted)?)?;
        }
        let mut all = self.visible_repositories(&context).await?;
        all.retain(|it| wanted.is_empty() || it.namespace == wanted);
        let repositories = all.iter().map(|it| self.repository_message(it)).collect();
        Ok(ListRepositoriesResponse { repositories })
    }

    pub async fn get_repository(
        &self,
        request: GetRepositoryRequest,
        context: RequestContext,
    ) -> Result<Repository> {
        Ok(self.repository_message(&self.find_repository(&request.name, &context).await?.0))
    }

    /// Removes a Git repository from the cluster, together with its webhook deliveries, its Secrets,
    /// its approved contributors and the permission for ID tokens of its forks.
    pub async fn remove_repository(
        &self,
        request: RemoveRepositoryRequest,
        context: RequestContext,
    ) -> Result<RemoveRepositoryResponse> {
        let (repository, version) = self.find_repository(&request.name, &context).await?;
        let name = repository.name;
        let change =
            ObjectChange { key: repository_key(&name), content: None, expected: Some(version) };
        self.change_object(change, &context).await?;
        self.remove_belongings(&name, &context).await?;
        Ok(RemoveRepositoryResponse {})
    }

    /// Removes everything that is stored under the name of a repository, except for its settings. A
    /// later repository with the same name must not inherit any of it.
    async fn remove_belongings(&self, name: &str, context: &RequestContext) -> Result<()> {
        let deny_forks = |issuer: &mut Issuer| {
            issuer.allow_forks.remove(name);
            Ok(())
        };
        self.change_issuer(&deny_forks, context).await?;
        let namespace = delivery_key(name, "").namespace;
        self.before_deadline(context, self.node.clear_namespace(&namespace, context.deadline)).await
    }

    /// Returns the settings of a Git repository and their stored version. Fails if the repository
    /// does not exist or the caller has no access to it.
    pub(crate) async fn find_repository(
        &self,
        name: &str,
        context: &RequestContext,
    ) -> Result<(StoredRepository, u64)> {
        context.caller.add_audit_detail(format!("repository {name}"));
        self.barrier(context).await?;
        let key = repository_key(name);
        let found =
            if key.is_sound() { self.read_stored::<StoredRepository>(key).await? } else { None };
        found
            .filter(|(it, _)| context.caller.can_access(&it.namespace))
            .ok_or_else(|| no_such_repository(name))
    }

    pub(crate) async fn visible_repositories(
        &self,
        context: &RequestContext,
    ) -> Result<Vec<StoredRepository>> {
        self.barrier(context).await?;
        let mut all = self.read_all::<StoredRepository>(REPOSITORY, None).await?;
        all.retain(|it| context.caller.can_access(&it.namespace));
        Ok(all)
    }

    pub(super) fn repository_message(&self, it: &StoredRepository) -> Repository {
        Repository {
            name: it.name.clone(),
            url: it.url.clone(),
            namespace: it.namespace.clone(),
            forge: it.forge.map(|forge| forge.to_string()).unwrap_or_default(),
            api: it.api.clone().unwrap_or_default(),
            has_token: it.token.is_some() || it.app.is_some(),
            has_fork_token: it.fork_token.is_some(),
            fork_secrets: it.fork_secrets.iter().cloned().collect(),
            public: it.is_public,
            app: it.app.as_ref().map(|app| app.id.clone()).unwrap_or_default(),
            // In the API, 0 means that the repository has no polling interval of its own.
            poll_ms: it.poll_ms.unwrap_or_default(),
            webhook: self.node.webhook_url(&it.name),
            created_at: Time(it.created_ms).to_string(),
        }
    }
}

/// Applies the settings present in the request to a repository, leaving all other settings
/// unchanged.
fn apply_settings(repository: &mut StoredRepository, request: &AddRepositoryRequest) -> Result<()> {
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
fn check_credentials_are_own(
    repository: &StoredRepository,
    request: &AddRepositoryRequest,
) -> Result<()> {
    let keeps_token = repository.token.is_some() && request.token.is_none();
    let keeps_app = repository.app.is_some() && request.app_key.is_none();
    if keeps_token || keeps_app {
        let message = "the stored credentials of the repository cannot be sent to another API";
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
    repository.app = Some(app);
    Ok(())
}

/// Checks that a URL is supported by Git and contains no password. Returns it without a slash at
/// the end.
fn check_url(url: &str) -> Result<String> {
    let wrong = |why: &str, hint: &str| {
        let message = format!("{why}: {}", tenon_forge::remove_credentials(url));
        Err(Fault::new(codes::INVALID_URL, message).hint(hint).field("url"))
    };
    let help = "use, for example, https://github.com/ORG/NAME, or file:///srv/git/NAME.git for a \
                directory on the coordinators";
    let (scheme, rest) = match url.split_once("://") {
        Some((scheme, rest)) => (scheme, rest),
        None if url.starts_with('/') => ("file", url),
        None => ("ssh", url.split_once(':').map_or("", |(_, path)| path)),
    };
    if !["https", "http", "ssh", "git", "file"].contains(&scheme) {
        return wrong("Git does not support this URL", help);
    }
    let is_plain = |c: char| !c.is_whitespace() && !c.is_control();
    if rest.is_empty() || url.starts_with('-') || !url.chars().all(is_plain) {
        return wrong("this is not a valid URL of a repository", help);
    }
    let host = rest.split('/').next().unwrap_or_default();
    if scheme.starts_with("http") && host.contains('@') {
        return wrong(
            "the URL must not contain a user name or a password",
            "specify the token with --token-file",
        );
    }
    Ok(url.trim_end_matches('/').to_owned())
}

/// Derives the name of a repository from the last part of its URL.
fn derive_name(url: &str) -> String {
    let last = url.rsplit(['/', ':']).next().unwrap_or_default();
    let last = last.strip_suffix(".git").unwrap_or(last).to_lowercase();
    let plain = |c: char| if c.is_ascii_alphanumeric() || c == '.' { c } else { '-' };
    let name: String = last.chars().map(plain).collect();
    name.trim_matches(['-', '.']).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_checked_and_names_are_derived() {
        for (url, name) in [
            ("https://github.com/Org/My_App.git", "my-app"),
            ("git@github.com:org/app.git", "app"),
            ("file:///srv/git/app.git", "app"),
            ("/srv/git/app/", "app"),
        ] {
            assert_eq!(derive_name(&check_url(url).unwrap()), name);
        }
        for url in [
            "https://me:secret@host/a",
            "ftp://host/a",
            "-u",
            "",
            "https://",
            "ext::sh -c x",
            "https://host/a b",
        ] {
            let fault = check_url(url).unwrap_err();
            assert_eq!(fault.code(), "invalid/url", "{url}");
            assert!(!fault.to_string().contains("secret"));
        }
    }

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
