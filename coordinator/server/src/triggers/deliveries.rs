//! API operations for webhook deliveries from Git servers.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message as _;
use tenon_engine::Time;
use tenon_fault::{Fault, Result, codes};
use tenon_forge::{
    AppWebhook, CommitState, Delivery as StoredDelivery, Repository as StoredRepository, Stage,
    WebhookContent, WebhookRequest, is_same_server,
};
use tenon_git::GitService;
use tenon_git::repositories::{ARRIVED_BEFORE_MOVE, ParsedWebhook};
use tenon_proto::control::v1::{
    Delivery, DeliveryRun, DeliveryStatus, ListDeliveriesRequest, ListDeliveriesResponse,
    RepeatDeliveryRequest,
};
use tenon_service::blocking;
use tenon_service::object_keys::{delivery_key, repository_key};

use super::shared_webhooks::{find_signer, not_configured};
use crate::access::now;
use crate::api::{Api, RequestContext};

/// Maximum size, in bytes, of a list of deliveries.
const MAX_LIST_BYTES: usize = 16 << 20;

impl Api {
    /// Lists the recent webhook deliveries of one Git repository, or of all repositories that the
    /// caller may see. The newest delivery comes first.
    pub async fn list_deliveries(
        &self,
        request: ListDeliveriesRequest,
        context: RequestContext,
    ) -> Result<ListDeliveriesResponse> {
        let names: Vec<String> = match &*request.repository {
            "" => {
                self.visible_repositories(&context).await?.into_iter().map(|it| it.name).collect()
            }
            name => vec![self.find_repository(name, &context).await?.0.name],
        };
        let git = self.git.clone();
        let deliveries = blocking(move || newest_deliveries(&git, &names)).await?;
        Ok(ListDeliveriesResponse { deliveries })
    }

    /// Processes a webhook delivery again, for example after it has failed.
    pub async fn repeat_delivery(
        &self,
        request: RepeatDeliveryRequest,
        context: RequestContext,
    ) -> Result<Delivery> {
        let of = ListDeliveriesRequest { repository: request.repository.clone() };
        let all = self.list_deliveries(of, context.clone()).await?.deliveries;
        let found = select_delivery(&all, |delivery| &delivery.id, &request.id, "repos")?;
        context
            .caller
            .add_audit_detail(format!("delivery {} of repository {}", found.id, found.repository));
        let (repository, _) = self.find_repository(&found.repository, &context).await?;
        let key = delivery_key(&found.repository, &found.id);
        loop {
            let Some((mut stored, version)) =
                self.read_stored::<StoredDelivery>(key.clone()).await?
            else {
                return Err(Fault::new(
                    codes::NOT_FOUND_DELIVERY,
                    "the webhook delivery was deleted in the meantime",
                ));
            };
            let is_accepted = repository.accepts(&stored.registration);
            if !stored.can_start() || !is_accepted {
                let why = if is_accepted { &stored.message } else { ARRIVED_BEFORE_MOVE };
                let message = format!("this webhook delivery cannot start a run: {why}");
                return Err(Fault::new(codes::CONFLICT_DELIVERY, message));
            }
            stored.repeat();
            match self.write_stored(key.clone(), &stored, version, &context).await {
                // The leader has changed the stored delivery at the same time, so this tries again.
                Err(fault) if fault.code() == codes::CONFLICT_OBJECT_CHANGED => {}
                done => return done.map(|()| delivery_message(&found.repository, &stored)),
            }
        }
    }

    /// Accepts a webhook delivery from a Git server for later processing. Returns once a majority
    /// of the coordinators has stored it.
    pub async fn take_delivery(
        &self,
        name: &str,
        headers: &BTreeMap<String, String>,
        body: &Bytes,
        context: &RequestContext,
    ) -> Result<Delivery> {
        let sent = WebhookRequest { headers, body };
        if sent.is_unsigned_test() {
            // The response to a test message without a signature contains no information about
            // existing repositories.
            return Ok(Delivery { state: "done".to_owned(), ..Delivery::default() });
        }
        let known = self.find_webhook_repository(name, context).await?;
        let signer = find_signer(Vec::from_iter(known), |it| &it.secret, headers, body).await?;
        let Some(mut repository) = signer else {
            // A wrong secret gives the same error as an unknown repository, so that strangers cannot
            // find out which repositories exist.
            return self.take_kept_delivery(name, headers, body, context).await?.ok_or_else(|| {
                let message = format!(
                    "repository {name:?} does not exist, or the webhook request is not signed with \
                     its secret"
                );
                Fault::new(codes::NOT_FOUND_WEBHOOK, message)
                    .hint("configure the webhook with the secret of `tenon repos add`")
            });
        };
        context.caller.set_audit_name(format!("webhook of {name}"));
        context.caller.add_audit_detail(format!("repository {name}"));
        let mut parsed = self.parse_delivery(headers, body).await?;
        // An App has a single webhook for all its repositories.
        if let Some((url, _)) =
            parsed.of_app.as_ref().filter(|(url, _)| !repository.has_page_url(url))
        {
            let recipient = match AppWebhook::of_repository(&repository) {
                Some(webhook) => self.find_app_recipient(&webhook, sent, &parsed, context).await?,
                None => match self.take_kept_delivery(name, headers, body, context).await? {
                    Some(taken) => return Ok(taken),
                    None => Err(not_configured(url)),
                },
            };
            match recipient {
                Ok(meant) => repository = meant,
                Err(why) => parsed.meaning = WebhookContent::Nothing(why),
            }
        }
        self.store_event(repository, sent, parsed, context).await
    }

    pub(super) async fn parse_delivery(
        &self,
        headers: &BTreeMap<String, String>,
        body: &Bytes,
    ) -> Result<ParsedWebhook> {
        let (git, headers, body) = (self.git.clone(), headers.clone(), body.clone());
        blocking(move || git.parse_webhook(headers, &body)).await
    }

    /// Stores an authenticated request as a delivery of a repository.
    pub(super) async fn store_event(
        &self,
        repository: StoredRepository,
        sent: WebhookRequest<'_>,
        parsed: ParsedWebhook,
        context: &RequestContext,
    ) -> Result<Delivery> {
        let ParsedWebhook { mut meaning, repository: named, api, .. } = parsed;
        if let Some(other) = named.as_ref().filter(|named| !named.matches(&repository))
            && matches!(meaning, WebhookContent::Events(_))
        {
            meaning = WebhookContent::Nothing(format!(
                "the event is about another repository, {:.200}; to start its runs, add it with \
                 `tenon repos add`",
                other.name
            ));
        }
        let named = named.filter(|named| named.matches(&repository));
        let new_name = match &named {
            Some(named) => named.new_name_of(&repository),
            None => repository.new_name.clone(),
        };
        let forge_id = named.and_then(|named| named.id);
        // The API receives the token, so an event must not move it to another server.
        let api = api.filter(|api| is_same_server(api, &repository.url));
        // The API also decides who may approve. If a namespace's operator could have forged the
        // event, only accept a path prefix that the repository's URL has too.
        let api = api.filter(|api| {
            let root = api.strip_suffix("api/v4").unwrap_or(api);
            !repository.has_restricted_secret || repository.url.starts_with(root)
        });
        let has_web_address = repository.has_web_address();
        let news = StoredRepository {
            api: repository.api.clone().or(api),
            // The newest ID wins, because a new repository can reuse the name of a renamed one.
            forge_id: forge_id.or(repository.forge_id),
            new_name,
            forge: repository.forge.or(sent.self_hosted_forge().filter(|_| has_web_address)),
            awaits_webhook: false,
            ..repository.clone()
        };
        // Only the listing of its connection changes a member.
        if news != repository && repository.membership.is_none() {
            self.store_repository_details(&news, context).await?;
        }
        let name = &*repository.name;
        let is_test = matches!(&meaning, WebhookContent::Nothing(_));
        let new = StoredDelivery {
            registration: repository.registration(),
            ..StoredDelivery::from_request(&sent, meaning, now())
        };
        if is_test && sent.is_echo() {
            return Ok(delivery_message(name, &new));
        }
        self.git.check_backlog(name, &new).await?;
        let key = delivery_key(&repository.name, &new.id);
        match self.write_stored(key.clone(), &new, 0, context).await {
            Err(fault) if fault.code() == codes::CONFLICT_OBJECT_EXISTS => {}
            stored => {
                stored?;
                return Ok(delivery_message(name, &new));
            }
        }
        // The Git server has sent the same delivery again. It is processed again only if it has
        // failed.
        let known = self.read_stored::<StoredDelivery>(key.clone()).await?;
        let Some((mut known, version)) = known else { return Ok(delivery_message(name, &new)) };
        if known.has_failed() && !is_test {
            known.retry();
            match self.write_stored(key, &known, version, context).await {
                Err(fault) if !fault.code().starts_with("conflict/") => return Err(fault),
                _ => {}
            }
        }
        Ok(delivery_message(name, &known))
    }

    /// Records that a repository's webhook works, and stores the repository's ID from the delivery.
    /// Also stores the forge and API URL, if they are not known yet.
    async fn store_repository_details(
        &self,
        news: &StoredRepository,
        context: &RequestContext,
    ) -> Result<()> {
        let key = repository_key(&news.name);
        let known = self.read_stored::<StoredRepository>(key.clone()).await?;
        let Some((known, version)) =
            known.filter(|(it, _)| it.registration() == news.registration() && it.url == news.url)
        else {
            return Ok(());
        };
        let known = StoredRepository {
            api: known.api.clone().or_else(|| news.api.clone()),
            forge_id: news.forge_id.or(known.forge_id),
            new_name: news.new_name.clone(),
            forge: known.forge.or(news.forge),
            awaits_webhook: false,
            ..known
        };
        match self.write_stored(key, &known, version, context).await {
            // If somebody else changes the repository at the same time, the next webhook contains
            // the details again.
            Err(fault) if !fault.code().starts_with("conflict/") => Err(fault),
            _ => Ok(()),
        }
    }

    async fn find_webhook_repository(
        &self,
        name: &str,
        context: &RequestContext,
    ) -> Result<Option<StoredRepository>> {
        let key = repository_key(name);
        if !key.is_sound() {
            return Ok(None);
        }
        let mut found = self.read_stored::<StoredRepository>(key.clone()).await?;
        if found.is_none() {
            // Another coordinator may have added the repository a moment ago.
            self.barrier(context).await?;
            found = self.read_stored(key).await?;
        }
        let Some((found, _)) = found else { return Ok(None) };
        self.git.complete_repository(found).await.map(Some)
    }
}

/// Selects the only delivery whose ID begins with `prefix`. `command` is the command of `tenon` that
/// lists them.
pub(super) fn select_delivery<'a, T>(
    all: &'a [T],
    id_of: impl Fn(&T) -> &str,
    prefix: &str,
    command: &str,
) -> Result<&'a T> {
    let mut found = all.iter().filter(|one| !prefix.is_empty() && id_of(one).starts_with(prefix));
    let fault = match (found.next(), found.next()) {
        (Some(only), None) => return Ok(only),
        (None, _) => {
            let message = format!("webhook delivery {prefix:?} does not exist");
            Fault::new(codes::NOT_FOUND_DELIVERY, message)
                .hint(format!("`tenon {command} deliveries` lists all deliveries"))
        }
        (Some(_), Some(_)) => {
            let message =
                format!("several webhook deliveries have an ID that begins with {prefix:?}");
            Fault::new(codes::INVALID_DELIVERY, message)
                .hint("specify a longer part of the ID, or the repository")
        }
    };
    Err(fault.field("id"))
}

/// Returns the deliveries of repositories, beginning with the newest. Omits the oldest if the list
/// would exceed [`MAX_LIST_BYTES`].
fn newest_deliveries(git: &GitService, repositories: &[String]) -> Result<Vec<Delivery>> {
    let (mut newest, mut bytes) = (BTreeMap::new(), 0);
    let mut failure = None;
    for name in repositories {
        git.visit_deliveries(name, &mut |mut stored| {
            failure = failure.take().or(git.add_progress(name, &mut stored).err());
            let message = delivery_message(name, &stored);
            bytes += message.encoded_len();
            newest.insert((Reverse(stored.received_ms), name, stored.id), message);
            while bytes > MAX_LIST_BYTES
                && let Some((_, oldest)) = newest.pop_last()
            {
                bytes -= oldest.encoded_len();
            }
        })?;
    }
    failure.map_or_else(|| Ok(newest.into_values().collect()), Err)
}

/// Converts a stored webhook delivery to a message for clients.
pub(super) fn delivery_message(repository: &str, it: &StoredDelivery) -> Delivery {
    let verdict = |verdict: CommitState| match verdict {
        CommitState::Held => "held",
        CommitState::Running => "running",
        CommitState::Succeeded => "succeeded",
        CommitState::Failed => "failed",
        CommitState::Cancelled => "cancelled",
    };
    Delivery {
        id: it.id.clone(),
        repository: repository.to_owned(),
        received_at: Time(it.received_ms).to_string(),
        what: it.describe(),
        state: match it.stage {
            Stage::Waiting => "waiting",
            Stage::Started => "started",
            Stage::Done => "done",
        }
        .to_owned(),
        message: it.message.clone(),
        missed: it.missed,
        listener: String::new(),
        runs: it
            .findings
            .iter()
            .map(|found| DeliveryRun {
                name: found.name.clone(),
                run: found.run.clone().unwrap_or_default(),
                message: found.why.clone(),
                failed: found.failed,
            })
            .collect(),
        statuses: it
            .reports
            .iter()
            .map(|report| DeliveryStatus {
                name: report.name.clone(),
                commit: report.commit.clone(),
                state: match report.told {
                    Some(_) if report.is_skipped => "skipped",
                    told => told.map(verdict).unwrap_or_default(),
                }
                .to_owned(),
                message: report.refused.clone(),
            })
            .collect(),
    }
}
