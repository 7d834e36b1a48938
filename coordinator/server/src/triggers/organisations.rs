//! API operations for connections: organisations whose repositories share one credential.

use tenon_engine::Time;
use tenon_fault::{Fault, Result, codes};
use tenon_forge::{
    AppWebhook, Connection as StoredConnection, Forge, ListedRepository, Repository, SelectionRule,
};
use tenon_git::repositories::organisations::{
    CONNECTION, connection_key, connection_state_key, derive_name, describe_warnings,
    find_token_expiry,
};
use tenon_limits::Limit;
use tenon_proto::control::v1::{
    AddConnectionRequest, AddConnectionResponse, Connection, GetConnectionRequest,
    ListConnectionsRequest, ListConnectionsResponse, RemoveConnectionRequest,
    RemoveConnectionResponse, RepositoryCheck, SkippedRepository,
};
use tenon_replica::replica::ObjectKey;
use tenon_service::ObjectChange;
use tenon_service::object_keys::repository_key;

use super::organisation_settings::{apply_settings, invalid};
use super::repositories::generate_secret;
use crate::access::now;
use crate::api::{Api, RequestContext};

const MAX_CONNECTIONS: Limit = Limit::count("a cluster", 100, "connections");
/// The maximum number of repositories that an error message names.
const MAX_NAMED_REPOSITORIES: usize = 10;

fn no_such_connection(name: &str) -> Fault {
    Fault::new(codes::NOT_FOUND_CONNECTION, format!("the connection {name:?} does not exist"))
        .hint("`tenon orgs list` lists all connections, and `tenon orgs add` adds one")
        .field("name")
}

impl Api {
    /// Connects an organisation, or changes the settings of its connection.
    pub async fn add_connection(
        &self,
        request: AddConnectionRequest,
        context: RequestContext,
    ) -> Result<AddConnectionResponse> {
        let name = match &*request.name {
            "" => derive_name(request.url.trim_end_matches('/')),
            name => name.to_owned(),
        };
        context.caller.add_audit_detail(format!("connection {name}"));
        self.barrier(&context).await?;
        let previous = self.git.read_connection(&name).await?;
        if previous.is_none() && request.must_exist {
            return Err(no_such_connection(&name));
        }
        let is_new = previous.is_none();
        let previous = previous.unwrap_or_else(|| StoredConnection {
            name,
            created_ms: now(),
            ..Default::default()
        });
        let mut connection = apply_settings(&previous, &request)?;
        self.check_is_only_connection(&connection).await?;
        let placeholder = connection.to_placeholder();
        connection.forge =
            self.before_deadline(&context, self.git.detect_forge(&placeholder)).await?;
        if connection.forge.is_none() {
            let message = format!("no supported forge responds at {}", connection.url);
            return Err(Fault::new(codes::INVALID_REPOSITORY_ACCESS, message)
                .hint("check the URL of the organisation, or specify --forge")
                .field("url"));
        }
        // Other changes, such as ending the sharing of a repository, must work while the forge is down.
        let mut listing = Vec::new();
        if request.join || !request.share.is_empty() || !has_same_access(&connection, &previous) {
            let list = self.git.list_organisation(&connection);
            listing = self.before_deadline(&context, list).await?.repositories;
            connection.shared_paths = connection.find_shared_paths(&listing);
        }
        if !is_new && connection.url != previous.url {
            self.prepare_new_address(&connection, &listing, &context).await?;
        }
        let has_new_secret = connection.secret.is_empty();
        if has_new_secret {
            connection.secret = generate_secret()?;
        }
        // This is stored first, because a forge may test a new webhook at once.
        self.store_settings(&connection, previous.revision, &context).await?;
        let mut response = AddConnectionResponse::default();
        if request.join {
            response.joined = self.join_repositories(&connection, &listing, &context).await?;
        }
        if request.create_webhook {
            let set_up = self.git.set_up_connection_webhook(&connection);
            match self.before_deadline(&context, set_up).await {
                Ok(id) => connection.webhook_id = Some(id),
                Err(fault) => response.webhook_error = fault.0.message.clone(),
            }
        }
        let finish = |stored: &mut StoredConnection| {
            if stored.secret == connection.secret {
                stored.webhook_id.clone_from(&connection.webhook_id);
            }
            // A listing in progress has skipped the repositories that have joined since.
            stored.revision += u64::from(!response.joined.is_empty());
        };
        let stored = self.update_connection(&connection, &finish, &context).await?;
        if stored.webhook_id.is_none() && !stored.has_delivered {
            response.webhook_instructions = self.describe_manual_webhook(&stored);
            if has_new_secret {
                response.secret.clone_from(&stored.secret);
            }
        }
        let all = self.git.read_repositories().await?;
        response.connection = Some(self.connection_message(&stored, &all).await?);
        Ok(response)
    }

    /// Fails if another connection has the same URL, or if there are too many.
    async fn check_is_only_connection(&self, connection: &StoredConnection) -> Result<()> {
        let mut others = self.read_all::<StoredConnection>(CONNECTION, None).await?;
        others.retain(|other| other.name != connection.name);
        if let Some(other) = others.iter().find(|it| it.url.eq_ignore_ascii_case(&connection.url)) {
            let message = format!("{} is already connected as {}", other.url, other.name);
            return Err(Fault::new(codes::CONFLICT_CONNECTION, message)
                .hint(format!("change it with `tenon orgs update {}`", other.name))
                .field("url"));
        }
        let count = MAX_CONNECTIONS.check(others.len() as u64 + 1);
        count.map_err(|exceeded| invalid("name", exceeded.to_string()))
    }

    /// Stores an operator's settings, unless another operator has changed them since `revision`.
    async fn store_settings(
        &self,
        connection: &StoredConnection,
        revision: u64,
        context: &RequestContext,
    ) -> Result<()> {
        let key = connection_key(&connection.name);
        let (known, version) = self.read_stored::<StoredConnection>(key.clone()).await?.unzip();
        if known.map_or(0, |known| known.revision) != revision {
            let message = format!("the connection {} was changed in the meantime", connection.name);
            return Err(Fault::new(codes::CONFLICT_OBJECT_CHANGED, message).hint("try again"));
        }
        self.write_stored(key, connection, version.unwrap_or(0), context).await
    }

    /// Changes a stored connection, and returns it. Fails if it was removed since `known` was read.
    pub(super) async fn update_connection(
        &self,
        known: &StoredConnection,
        change: &(dyn Fn(&mut StoredConnection) + Sync),
        context: &RequestContext,
    ) -> Result<StoredConnection> {
        let key = connection_key(&known.name);
        loop {
            let stored = self.read_stored::<StoredConnection>(key.clone()).await?;
            let stored = stored.filter(|(stored, _)| stored.created_ms == known.created_ms);
            let (stored, version) = stored.ok_or_else(|| no_such_connection(&known.name))?;
            let mut changed = stored.clone();
            change(&mut changed);
            if changed == stored {
                return Ok(changed);
            }
            match self.write_stored(key.clone(), &changed, version, context).await {
                Err(fault) if fault.code() == codes::CONFLICT_OBJECT_CHANGED => {}
                written => return written.map(|()| changed),
            }
        }
    }

    /// Fails unless all members exist at the new address. Otherwise, anybody could create a missing
    /// one there, and get its Secrets.
    async fn prepare_new_address(
        &self,
        connection: &StoredConnection,
        listing: &[ListedRepository],
        context: &RequestContext,
    ) -> Result<()> {
        let (mut missing, mut renumbered) = (Vec::new(), Vec::new());
        for repository in self.git.read_repositories().await? {
            let Some(member) = connection.membership_of(&repository) else { continue };
            match connection.find_member(member, listing) {
                None if !member.is_replaced => missing.push(repository.name.clone()),
                Some(listed) if listed.id != member.id => renumbered.push(repository.name.clone()),
                _ => {}
            }
        }
        if !missing.is_empty() {
            let count = missing.len();
            missing.truncate(MAX_NAMED_REPOSITORIES);
            let message = format!(
                "{} lacks {count} of the connection's repositories, such as {}",
                connection.url,
                missing.join(", ")
            );
            return Err(Fault::new(codes::CONFLICT_CONNECTION, message)
                .hint("check the URL and the credentials, or remove these repositories first")
                .field("url"));
        }
        // On another server, the IDs of approved contributors belong to other users.
        for name in renumbered {
            self.withdraw_all_contributors(&name, context).await?;
        }
        Ok(())
    }

    /// Moves individually added repositories into the connection if its patterns select them.
    /// Returns their names.
    async fn join_repositories(
        &self,
        connection: &StoredConnection,
        listing: &[ListedRepository],
        context: &RequestContext,
    ) -> Result<Vec<String>> {
        let all = self.git.read_repositories().await?;
        let mut joined = Vec::new();
        for listed in listing {
            if connection.select(&listed.path).is_none() {
                continue;
            }
            let same = || all.iter().filter(|repository| connection.refers_to(repository, listed));
            // An event reaches only one repository, so only one of them can be a member.
            if same().any(|repository| connection.membership_of(repository).is_some()) {
                continue;
            }
            let can_join = |one: &&Repository| {
                connection.find_obstacle_to_join(one, listed).is_none()
                    && !joined.contains(&one.name)
            };
            let Some(repository) = same().find(can_join) else { continue };
            let key = repository_key(&repository.name);
            let stored = self.read_stored::<Repository>(key.clone()).await?;
            if let Some((stored, version)) = stored.filter(|(stored, _)| stored == repository) {
                if stored.app.as_ref().map(|app| &app.id)
                    != connection.app.as_ref().map(|app| &app.id)
                {
                    self.keep_app_webhook(AppWebhook::of_repository(&stored), context).await?;
                }
                self.write_stored(key, &connection.admit(stored, listed), version, context).await?;
                joined.push(repository.name.clone());
            }
        }
        context.caller.add_audit_detail(format!("{} repositories joined", joined.len()));
        Ok(joined)
    }

    /// Lists all connections.
    pub async fn list_connections(
        &self,
        _: ListConnectionsRequest,
        context: RequestContext,
    ) -> Result<ListConnectionsResponse> {
        self.barrier(&context).await?;
        let all = self.git.read_repositories().await?;
        let mut connections = Vec::new();
        for connection in self.read_all::<StoredConnection>(CONNECTION, None).await? {
            connections.push(self.connection_message(&connection, &all).await?);
        }
        Ok(ListConnectionsResponse { connections })
    }

    pub async fn get_connection(
        &self,
        request: GetConnectionRequest,
        context: RequestContext,
    ) -> Result<Connection> {
        let connection = self.find_connection(&request.name, &context).await?;
        // The state is read first, so that the repositories are complete when it says so.
        let mut message = self.connection_message(&connection, &[]).await?;
        message.repositories = member_names(&connection, &self.git.read_repositories().await?);
        Ok(message)
    }

    /// Removes a connection. Its members become ordinary repositories, or are removed on request.
    pub async fn remove_connection(
        &self,
        request: RemoveConnectionRequest,
        context: RequestContext,
    ) -> Result<RemoveConnectionResponse> {
        let connection = self.find_connection(&request.name, &context).await?;
        // The leader must not add the repositories again.
        let deselect = |stored: &mut StoredConnection| {
            stored.excluded.insert("*".to_owned());
            stored.revision += 1;
        };
        let connection = self.update_connection(&connection, &deselect, &context).await?;
        let repositories = member_names(&connection, &self.git.read_repositories().await?);
        for name in &repositories {
            let (member, version) = self.find_repository(name, &context).await?;
            if request.remove_repositories {
                self.delete_repository(&member, version, &context).await?;
            } else if !member.is_replaced() {
                let detached = Repository { membership: None, ..member.to_stored() };
                self.keep_app_webhook(AppWebhook::of_repository(&member), &context).await?;
                self.write_stored(repository_key(name), &detached, version, &context).await?;
            }
        }
        self.keep_app_webhook(AppWebhook::of_connection(&connection), &context).await?;
        for key in [connection_key(&connection.name), connection_state_key(&connection.name)] {
            self.delete_if_present(key, &context).await?;
        }
        self.delete_unused_app_webhooks(&context).await?;
        Ok(RemoveConnectionResponse { repositories })
    }

    pub(super) async fn delete_if_present(
        &self,
        key: ObjectKey,
        context: &RequestContext,
    ) -> Result<()> {
        match self.change_object(ObjectChange { key, content: None, expected: None }, context).await
        {
            Err(fault) if fault.code() != codes::NOT_FOUND_OBJECT => Err(fault),
            _ => Ok(()),
        }
    }

    /// Excludes a member from its connection, which would otherwise add it again after a removal.
    pub(super) async fn exclude_member(
        &self,
        repository: &Repository,
        context: &RequestContext,
    ) -> Result<()> {
        let Some(connection) = self.git.read_connection_of(repository).await? else {
            return Ok(());
        };
        let member = connection.membership_of(repository).filter(|member| !member.is_replaced);
        let is_missing =
            self.git.read_connection_state(&connection).await?.missing.contains(&repository.name);
        let exclude = |stored: &mut StoredConnection| {
            stored.excluded.extend(member.filter(|_| !is_missing).map(|one| one.path.clone()));
            stored.revision += 1;
        };
        self.update_connection(&connection, &exclude, context).await.map(drop)
    }

    /// Returns the checks of a member's connection for `tenon repos test`.
    pub(super) async fn check_connection_of(
        &self,
        repository: &Repository,
    ) -> Result<Vec<RepositoryCheck>> {
        let Some(connection) = self.git.read_connection_of(repository).await? else {
            return Ok(Vec::new());
        };
        let mut state = self.git.read_connection_state(&connection).await?;
        // The caller may have no access to the other members.
        state.missing.retain(|name| *name == repository.name);
        let create = |what: &str, good, message| RepositoryCheck {
            what: what.to_owned(),
            good,
            message,
            ..RepositoryCheck::default()
        };
        let name = &connection.name;
        let events = if connection.has_delivered { "events" } else { "no event yet" };
        let message = format!("the webhook of the connection {name} has delivered {events}");
        let unchecked = !connection.has_delivered;
        let mut checks = vec![RepositoryCheck { unchecked, ..create("webhook", true, message) }];
        let warnings = describe_warnings(&connection, &state).into_iter();
        checks.extend(warnings.map(|warning| create("org", false, warning)));
        Ok(checks)
    }

    async fn find_connection(
        &self,
        name: &str,
        context: &RequestContext,
    ) -> Result<StoredConnection> {
        context.caller.add_audit_detail(format!("connection {name}"));
        self.barrier(context).await?;
        self.git.read_connection(name).await?.ok_or_else(|| no_such_connection(name))
    }

    fn describe_manual_webhook(&self, connection: &StoredConnection) -> String {
        let (owner, events) = match (&connection.app, connection.forge) {
            (None, Some(forge @ Forge::GitLab)) => {
                ("group, or of each project", forge.webhook_events())
            }
            (None, Some(forge)) => ("organisation", forge.webhook_events()),
            _ => ("GitHub App", super::connection::APP_EVENTS),
        };
        format!(
            "Create a webhook in the settings of the {owner}. Enter the URL {}, the secret and the \
             content type application/json, and select these events: {events}. Until then, Tenon \
             looks for changes every {} s.",
            self.git.connection_webhook_url(&connection.name),
            connection.listing_interval().as_secs()
        )
    }

    async fn connection_message(
        &self,
        connection: &StoredConnection,
        all: &[Repository],
    ) -> Result<Connection> {
        let state = self.git.read_connection_state(connection).await?;
        let format_rule = |rule: &SelectionRule| match &rule.namespace {
            Some(namespace) => format!("{}={namespace}", rule.pattern),
            None => rule.pattern.clone(),
        };
        let listed_at = (state.listed_ms > 0).then(|| Time(state.listed_ms).to_string());
        Ok(Connection {
            name: connection.name.clone(),
            url: connection.url.clone(),
            forge: connection.forge.map(|forge| forge.to_string()).unwrap_or_default(),
            api: connection.api.clone().unwrap_or_default(),
            app: connection.app.as_ref().map(|app| app.id.clone()).unwrap_or_default(),
            has_run_token: connection.run_token.is_some(),
            token_expires: find_token_expiry(connection, &state).unwrap_or_default().to_owned(),
            namespace: connection.namespace.clone(),
            select: connection.rules.iter().map(format_rule).collect(),
            excluded: connection.excluded.iter().cloned().collect(),
            shared: connection.shared.iter().cloned().collect(),
            poll_ms: connection.listing_interval().as_millis().try_into().unwrap_or(u64::MAX),
            webhook: self.git.connection_webhook_url(&connection.name),
            created_at: Time(connection.created_ms).to_string(),
            listed_at,
            discovering: !state.is_current(connection),
            repositories: member_names(connection, all),
            warnings: describe_warnings(connection, &state),
            skipped: (state.skipped.into_iter())
                .map(|(path, reason)| SkippedRepository { path, reason })
                .collect(),
        })
    }
}

fn member_names(connection: &StoredConnection, all: &[Repository]) -> Vec<String> {
    let members = all.iter().filter(|repository| connection.membership_of(repository).is_some());
    members.map(|member| member.name.clone()).collect()
}

fn has_same_access(one: &StoredConnection, other: &StoredConnection) -> bool {
    one.url == other.url
        && super::connection::has_same_access(&one.to_placeholder(), &other.to_placeholder())
}
