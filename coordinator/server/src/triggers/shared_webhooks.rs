//! Finds the repository of an event that arrives at the webhook of an organisation or GitHub App.

use std::collections::BTreeMap;

use bytes::Bytes;
use tenon_fault::{Fault, Result, codes};
use tenon_forge::{
    AppWebhook, Connection, Event, EventKind, ListedRepository, OrganisationApi, Repository,
    WebhookContent, WebhookRequest, hash,
};
use tenon_git::repositories::ParsedWebhook;
use tenon_git::repositories::organisations::{APP_WEBHOOK, CONNECTION};
use tenon_proto::control::v1::Delivery;
use tenon_replica::replica::ObjectKey;
use tenon_service::blocking;

use crate::api::{Api, RequestContext};

/// The repository that an event is about, or the reason why there is none.
pub(super) type Recipient = Result<Repository, String>;

/// Returns the key of a kept webhook. A name can be reused, so its path alone is not unique.
fn app_webhook_key(webhook: &AppWebhook) -> ObjectKey {
    ObjectKey::new(APP_WEBHOOK, &webhook.path, &hash(webhook.secret.as_bytes()))
}

/// Returns the first candidate whose secret has signed a request.
pub(super) async fn find_signer<T: Send + 'static>(
    candidates: Vec<T>,
    secret_of: fn(&T) -> &str,
    headers: &BTreeMap<String, String>,
    body: &Bytes,
) -> Result<Option<T>> {
    let (headers, body) = (headers.clone(), body.clone());
    blocking(move || {
        let sent = WebhookRequest { headers: &headers, body: &body };
        Ok(candidates.into_iter().find(|candidate| sent.is_proved(secret_of(candidate))))
    })
    .await
}

impl Api {
    /// Accepts a delivery at the webhook of a connection.
    pub async fn take_connection_delivery(
        &self,
        name: &str,
        headers: &BTreeMap<String, String>,
        body: &Bytes,
        context: &RequestContext,
    ) -> Result<Delivery> {
        let mut known = self.git.read_connection(name).await?;
        if known.is_none() {
            // Another coordinator may have added the connection a moment ago.
            self.barrier(context).await?;
            known = self.git.read_connection(name).await?;
        }
        let signer = find_signer(Vec::from_iter(known), |it| &it.secret, headers, body).await?;
        let Some(connection) = signer else {
            let path = AppWebhook::path_of_connection(name);
            let taken = self.take_kept_delivery(&path, headers, body, context).await?;
            return taken.ok_or_else(|| {
                let message = format!(
                    "the connection {name:?} does not exist, or the webhook request is not signed \
                     with its secret"
                );
                Fault::new(codes::NOT_FOUND_WEBHOOK, message)
                    .hint("set up the webhook with `tenon orgs update NAME --webhook`")
            });
        };
        context.caller.set_audit_name(format!("webhook of the connection {name}"));
        let parsed = self.parse_delivery(headers, body).await?;
        if !connection.has_delivered {
            let remember = |stored: &mut Connection| {
                stored.has_delivered |= stored.secret == connection.secret;
            };
            self.update_connection(&connection, &remember, context).await?;
        }
        let sent = WebhookRequest { headers, body };
        let recipient = match AppWebhook::of_connection(&connection).filter(|_| sent.is_of_app()) {
            Some(webhook) => self.find_app_recipient(&webhook, sent, &parsed, context).await?,
            None => {
                self.barrier(context).await?;
                self.find_member(&connection, &parsed).await?
            }
        };
        self.deliver_to(recipient, sent, parsed, context).await
    }

    /// Accepts a delivery for a *kept webhook*. A GitHub App has one webhook for all its
    /// repositories, so its URL must keep working after the repository or connection that it names
    /// is removed. Returns `None` unless the request is signed with the secret of a kept webhook at
    /// `path`.
    pub(super) async fn take_kept_delivery(
        &self,
        path: &str,
        headers: &BTreeMap<String, String>,
        body: &Bytes,
        context: &RequestContext,
    ) -> Result<Option<Delivery>> {
        let sent = WebhookRequest { headers, body };
        if !sent.is_of_app() || !ObjectKey::new(APP_WEBHOOK, "", path).is_sound() {
            return Ok(None);
        }
        let kept = self.read_all::<AppWebhook>(APP_WEBHOOK, Some(path.to_owned())).await?;
        let Some(webhook) = find_signer(kept, |it| &it.secret, headers, body).await? else {
            return Ok(None);
        };
        context.caller.set_audit_name(format!("webhook of {path}"));
        let parsed = self.parse_delivery(headers, body).await?;
        let recipient = self.find_app_recipient(&webhook, sent, &parsed, context).await?;
        self.deliver_to(recipient, sent, parsed, context).await.map(Some)
    }

    /// Stores an event for its repository. If no repository matches, nothing is stored, and the
    /// response states the reason.
    async fn deliver_to(
        &self,
        recipient: Recipient,
        sent: WebhookRequest<'_>,
        parsed: ParsedWebhook,
        context: &RequestContext,
    ) -> Result<Delivery> {
        match recipient {
            Ok(repository) => {
                context.caller.add_audit_detail(format!("repository {}", repository.name));
                self.store_event(repository, sent, parsed, context).await
            }
            Err(message) => Ok(Delivery {
                id: sent.id(),
                state: "done".to_owned(),
                message,
                ..Delivery::default()
            }),
        }
    }

    /// Returns the member that an event is about. A push with pipeline files adds a new one.
    async fn find_member(
        &self,
        connection: &Connection,
        parsed: &ParsedWebhook,
    ) -> Result<Recipient> {
        let placeholder = connection.to_placeholder();
        let listed = parsed.repository.as_ref().and_then(|named| {
            let path = OrganisationApi::new(&placeholder)?.relative_path(&named.name)?;
            Some(ListedRepository { id: named.id?, path, ..ListedRepository::default() })
        });
        let Some(listed) = listed else {
            return Ok(Err(format!("the event is about no repository of {}", connection.url)));
        };
        let events = match &parsed.meaning {
            WebhookContent::Events(events) => &events[..],
            WebhookContent::Nothing(_) => &[],
        };
        // The author of a fork must not decide whether a repository is added.
        let is_own_commit = |event: &&Event| {
            event.kind != EventKind::Deleted && event.is_own_code() && event.has_full_commit()
        };
        let commit = events.iter().find(is_own_commit).map(|event| event.commit.as_str());
        let found = self.git.discover_member(connection, &listed, commit).await?;
        Ok(found.map_err(|why| format!("the repository {} starts no runs: {why}", listed.path)))
    }

    /// Finds the repository that the event of a GitHub App is about, among all that use the App.
    pub(super) async fn find_app_recipient(
        &self,
        webhook: &AppWebhook,
        sent: WebhookRequest<'_>,
        parsed: &ParsedWebhook,
        context: &RequestContext,
    ) -> Result<Recipient> {
        let Some((url, id)) = &parsed.of_app else {
            return Ok(Err("the event is about no repository".to_owned()));
        };
        self.barrier(context).await?;
        let all = self.git.read_repositories().await?;
        if let Some(meant) = webhook.select(&all, url, *id) {
            if !webhook.may_authenticate(meant) && !sent.is_proved(&meant.secret) {
                return Ok(Err(format!(
                    "repository {url} belongs to another namespace, or has the secret of a \
                     cluster's operator; use the webhook of a repository that an operator of the \
                     whole cluster has added"
                )));
            }
            if !webhook.has_restricted_secret {
                self.delete_earlier_app_webhooks(webhook, meant, context).await?;
            }
            return Ok(Ok(meant.clone()));
        }
        let connections = self.read_all::<Connection>(CONNECTION, None).await?;
        let owner = connections.iter().find(|connection| {
            connection.relative_path(url).is_some() && webhook.serves(&connection.to_placeholder())
        });
        match owner.filter(|_| !webhook.has_restricted_secret) {
            Some(connection) => self.find_member(connection, parsed).await,
            None => Ok(Err(not_configured(url))),
        }
    }

    /// Keeps the webhook of an App before its repository or connection is removed.
    pub(super) async fn keep_app_webhook(
        &self,
        webhook: Option<AppWebhook>,
        context: &RequestContext,
    ) -> Result<()> {
        let Some(mut webhook) = webhook.filter(|webhook| !webhook.secret.is_empty()) else {
            return Ok(());
        };
        let mut users = self.read_possible_app_users().await?;
        users.retain(|user| user.name != webhook.path);
        if !users.iter().any(|user| webhook.serves(user)) {
            return Ok(());
        }
        // The App's key counts as verified if another repository or connection has the same key,
        // unless the operator of a single namespace has added it.
        webhook.is_verified |=
            users.iter().any(|user| !user.has_restricted_addresses && webhook.serves(user));
        let key = app_webhook_key(&webhook);
        let known = self.read_stored::<AppWebhook>(key.clone()).await?;
        self.write_stored(key, &webhook, known.map_or(0, |(_, version)| version), context).await
    }

    /// Deletes the kept webhooks of the Apps that the cluster no longer uses.
    pub(super) async fn delete_unused_app_webhooks(&self, context: &RequestContext) -> Result<()> {
        let kept = self.read_all::<AppWebhook>(APP_WEBHOOK, None).await?;
        if kept.is_empty() {
            return Ok(());
        }
        let users = self.read_possible_app_users().await?;
        for webhook in kept {
            if !users.iter().any(|user| webhook.serves(user)) {
                self.delete_if_present(app_webhook_key(&webhook), context).await?;
            }
        }
        Ok(())
    }

    /// Deletes the other kept webhooks of an App, because its event has arrived at `current`.
    async fn delete_earlier_app_webhooks(
        &self,
        current: &AppWebhook,
        user: &Repository,
        context: &RequestContext,
    ) -> Result<()> {
        for webhook in self.read_all::<AppWebhook>(APP_WEBHOOK, None).await? {
            let key = app_webhook_key(&webhook);
            if webhook.serves(user) && key != app_webhook_key(current) {
                self.delete_if_present(key, context).await?;
            }
        }
        Ok(())
    }

    /// Returns all repositories, and a placeholder without a name for each connection.
    async fn read_possible_app_users(&self) -> Result<Vec<Repository>> {
        let mut users = self.git.read_repositories().await?;
        for connection in self.read_all::<Connection>(CONNECTION, None).await? {
            users.push(Repository { name: String::new(), ..connection.to_placeholder() });
        }
        Ok(users)
    }
}

/// Describes an App's event about a repository that the cluster does not know.
pub(super) fn not_configured(url: &str) -> String {
    format!(
        "repository {url} is not configured in this cluster. To add it, use: tenon repos add {url} \
         --app ID"
    )
}
