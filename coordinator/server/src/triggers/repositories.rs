//! API operations for the Git repositories whose pushes and other events start runs.

use tenon_engine::Time;
use tenon_fault::{Fault, Result, codes};
use tenon_forge::{AppWebhook, Repository as StoredRepository, is_same_server};
use tenon_git::repositories::AccessCheck;
use tenon_git::repositories::organisations::derive_name;
use tenon_id_tokens::Issuer;
use tenon_proto::control::v1::{
    AddRepositoryRequest, AddRepositoryResponse, GetRepositoryRequest, ListRepositoriesRequest,
    ListRepositoriesResponse, RemoveRepositoryRequest, RemoveRepositoryResponse, Repository,
};
use tenon_query::fields;
use tenon_service::ObjectChange;
use tenon_service::object_keys::{branches_key, delivery_key, repository_key};
use tenon_tekton::names::is_subdomain;

use super::connection::has_same_access;
use super::repository_settings::{
    apply_membership, apply_settings, check_credentials_are_own, check_grants_no_shared_rights,
    check_params_are_set_again, reset_for_new_namespace, reset_for_new_url,
};
use crate::access::{Caller, now};
use crate::api::{Api, RequestContext};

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

/// Fails if the name of a stored repository is requested for the URL of another repository, or by a
/// caller who may not change it. The error reveals nothing about a namespace that the caller cannot
/// view.
fn check_is_same_repository(known: &StoredRepository, url: &str, caller: &Caller) -> Result<()> {
    let (code, user) = if !caller.can_view(&known.namespace) {
        (codes::DENIED_NAMESPACE, "in another namespace".to_owned())
    } else if known.url != url && !known.was_renamed_to(url) {
        (codes::CONFLICT_REPOSITORY_EXISTS, format!("for the repository {}", known.url))
    } else {
        return caller.check_namespace(&known.namespace);
    };
    Err(Fault::new(code, format!("the name {} is already used {user}", known.name))
        .hint(if code == codes::DENIED_NAMESPACE {
            "choose another name with --name; moving a repository needs a role in both namespaces"
        } else {
            "choose another name with --name; if the repository has a new address, an operator of \
             the whole cluster can add --change-url"
        })
        .field("name"))
}

impl Api {
    /// Adds a Git repository to the cluster, or changes its settings if it already exists.
    pub async fn add_repository(
        &self,
        request: AddRepositoryRequest,
        context: RequestContext,
    ) -> Result<AddRepositoryResponse> {
        let mut url = check_url(&request.url)?;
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
                let known = self.git.complete_repository(known).await?;
                if known.membership.is_some() && known.has_page_url(&url) {
                    url.clone_from(&known.url);
                }
                if !(request.change_url && context.caller.can_access_all()) {
                    check_is_same_repository(&known, &url, &context.caller)?;
                }
                known
            }
            None => StoredRepository { name, created_ms: now(), ..StoredRepository::default() },
        };
        let previous = repository.clone();
        apply_membership(&mut repository, &url, &request)?;
        let has_new_url = repository.url != url;
        let is_readdressed = has_new_url && version > 0 && !repository.was_renamed_to(&url);
        if has_new_url {
            (repository.url, repository.new_name) = (url, None);
        }
        if is_readdressed {
            reset_for_new_url(&mut repository, &previous.url, &request)?;
        }
        if !request.namespace.is_empty() || repository.namespace.is_empty() {
            let namespace = context.caller.resolve_namespace(&request.namespace);
            fields::namespace(&namespace)?.clone_into(&mut repository.namespace);
        }
        context.caller.check_namespace(&repository.namespace)?;
        let is_new = version == 0;
        let is_moved = !is_new && repository.namespace != previous.namespace;
        if is_moved {
            check_params_are_set_again(&repository, &request)?;
            reset_for_new_namespace(&mut repository);
        }
        let is_limited = !context.caller.can_access_all();
        if is_limited {
            check_grants_no_shared_rights(&repository, &request)?;
        }
        apply_settings(&mut repository, &request)?;
        repository = self.git.complete_repository(repository).await?;
        if let Some(is_public) = request.public {
            context.caller.add_audit_detail(if is_public { "public" } else { "private" });
        }
        let has_new_api = repository.api.is_some() && repository.api != previous.api;
        if is_limited && (has_new_url || has_new_api) {
            self.before_deadline(&context, self.git.check_public_addresses(&repository)).await?;
            check_credentials_are_own(&repository, &request)?;
            repository.has_restricted_addresses = true;
        } else if repository.has_new_api_server(&previous) {
            check_credentials_are_own(&repository, &request)?;
        }
        let sets_secret = request.secret.as_deref().is_some_and(|secret| !secret.trim().is_empty());
        let lacks_secret = repository.secret.is_empty() && repository.membership.is_none();
        if sets_secret || lacks_secret {
            if repository.has_restricted_secret && (is_moved || !is_limited) {
                // The ID and the name may come from an event that was forged with the earlier secret.
                (repository.forge_id, repository.new_name) = (None, None);
            }
            // A generated secret serves only this repository, so it may be sent to an address that
            // a namespace's operator has chosen.
            repository.has_restricted_secret =
                is_limited || !sets_secret && repository.has_restricted_addresses;
        }
        // Other changes, such as making a repository private, must work while its server is down.
        if (request.require_access || request.require_credentials)
            && (has_new_url || !has_same_access(&repository, &previous))
        {
            let check =
                if request.require_access { AccessCheck::Full } else { AccessCheck::Credentials };
            self.check_access(&repository, (!is_new).then_some(&previous), check, &context).await?;
        }
        if request.fork_token.is_some() || has_new_url {
            let check = self.git.require_read_only_fork_token(&repository);
            self.before_deadline(&context, check).await?;
        }
        let mut secret = String::new();
        if lacks_secret {
            secret = generate_secret()?;
            repository.secret.clone_from(&secret);
        }
        if is_new {
            // The removal of an earlier repository with this name may have been interrupted.
            self.remove_belongings(&repository.name, &context).await?;
        } else if is_moved {
            self.withdraw_all_contributors(&repository.name, &context).await?;
            self.deny_id_tokens_for_forks(&repository.name, &context).await?;
        } else if is_readdressed && !is_same_server(&repository.url, &previous.url) {
            // On another server, the IDs of approved contributors belong to other users.
            self.withdraw_all_contributors(&repository.name, &context).await?;
        }
        self.write_stored(key, &repository.to_stored(), version, &context).await?;
        if repository.is_polling_off {
            self.forget_branches(&repository.name, &context).await?;
        }
        Ok(AddRepositoryResponse { repository: Some(self.repository_message(&repository)), secret })
    }

    /// Clears a repository's stored branch list when polling is disabled. This prevents commits
    /// pushed in the meantime from starting runs if polling is re-enabled.
    async fn forget_branches(&self, name: &str, context: &RequestContext) -> Result<()> {
        self.delete_if_present(branches_key(name), context).await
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
        self.exclude_member(&repository, &context).await?;
        self.delete_repository(&repository, version, &context).await?;
        self.delete_unused_app_webhooks(&context).await?;
        Ok(RemoveRepositoryResponse {})
    }

    /// Deletes a repository and its belongings. The webhook of its App stays for other repositories.
    pub(super) async fn delete_repository(
        &self,
        repository: &StoredRepository,
        version: u64,
        context: &RequestContext,
    ) -> Result<()> {
        self.keep_app_webhook(AppWebhook::of_repository(repository), context).await?;
        let key = repository_key(&repository.name);
        let change = ObjectChange { key, content: None, expected: Some(version) };
        self.change_object(change, context).await?;
        self.remove_belongings(&repository.name, context).await
    }

    /// Removes everything that is stored under the name of a repository, except for its settings. A
    /// later repository with the same name must not inherit any of it.
    async fn remove_belongings(&self, name: &str, context: &RequestContext) -> Result<()> {
        self.deny_id_tokens_for_forks(name, context).await?;
        let namespace = delivery_key(name, "").namespace;
        self.before_deadline(context, self.node.clear_namespace(&namespace, context.deadline)).await
    }

    async fn deny_id_tokens_for_forks(&self, name: &str, context: &RequestContext) -> Result<()> {
        let deny_forks = |issuer: &mut Issuer| {
            issuer.allow_forks.remove(name);
            Ok(())
        };
        self.change_issuer(&deny_forks, context).await.map(drop)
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
        let (repository, version) = found
            .filter(|(it, _)| context.caller.can_access(&it.namespace))
            .ok_or_else(|| no_such_repository(name))?;
        Ok((self.git.complete_repository(repository).await?, version))
    }

    pub(crate) async fn visible_repositories(
        &self,
        context: &RequestContext,
    ) -> Result<Vec<StoredRepository>> {
        self.barrier(context).await?;
        let mut all = self.git.read_repositories().await?;
        all.retain(|it| context.caller.can_access(&it.namespace));
        Ok(all)
    }

    pub(super) fn repository_message(&self, it: &StoredRepository) -> Repository {
        let connection = it.membership.as_ref().map(|member| member.connection.clone());
        Repository {
            name: it.name.clone(),
            url: it.url.clone(),
            namespace: it.namespace.clone(),
            forge: it.forge.map(|forge| forge.to_string()).unwrap_or_default(),
            api: it.api.clone().unwrap_or_default(),
            has_token: it.token.is_some() || it.app.is_some(),
            has_fork_token: it.fork_token.is_some(),
            fork_secrets: it.fork_secrets.iter().cloned().collect(),
            run_permissions: (it.run_permissions.iter())
                .map(|(name, level)| format!("{name}={level}"))
                .collect(),
            public: it.is_public,
            app: it.app.as_ref().map(|app| app.id.clone()).unwrap_or_default(),
            // In the API, 0 means that the repository has no polling interval of its own.
            poll_ms: it.poll_ms.unwrap_or_default(),
            webhook: match &connection {
                Some(name) => self.git.connection_webhook_url(name),
                None => self.git.webhook_url(&it.name),
            },
            connection: connection.unwrap_or_default(),
            created_at: Time(it.created_ms).to_string(),
        }
    }
}

/// Checks that a URL is supported by Git and contains no password. Returns it without a slash at
/// the end.
pub(super) fn check_url(url: &str) -> Result<String> {
    let wrong = |why: &str, hint: &str| {
        let message = format!("{why}: {}", tenon_forge::hide_possible_credentials(url));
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
    if tenon_forge::remove_credentials(url) != url {
        return wrong(
            "the URL must not contain a user name or a password",
            "specify the token with --token-file",
        );
    }
    Ok(url.trim_end_matches('/').to_owned())
}

/// Creates a random secret for a webhook.
pub(super) fn generate_secret() -> Result<String> {
    let bytes: [u8; 20] = tenon_trust::random_bytes()?;
    Ok(hex::encode(bytes))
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
}
