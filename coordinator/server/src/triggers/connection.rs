//! API operations that check a repository, set up its webhook and start its first run.

use std::time::Duration;

use tenon_fault::{Fault, Result, codes};
use tenon_forge::{Delivery, Event, Forge, Repository, Stage};
use tenon_git::repositories::{AccessCheck, InspectionOptions, repository_command};
use tenon_proto::control::v1::{
    ConnectRepositoryRequest, ConnectRepositoryResponse, RepositoryCheck, TestRepositoryRequest,
    TestRepositoryResponse,
};
use tenon_service::blocking;
use tenon_service::object_keys::{delivery_key, repository_key};
use tokio::time::Instant;

use super::deliveries::delivery_message;
use crate::access::{Caller, now};
use crate::api::{Api, RequestContext};

/// The longest time for which a request waits until the leader has started the first run.
const MAX_START_WAIT: Duration = Duration::from_secs(20);
/// The interval at which a request checks whether the first run has started.
const START_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The events to which a GitHub App must subscribe.
pub(super) const APP_EVENTS: &str =
    "pushes, pull requests, issue comments, commit comments, check runs and check suites";

/// A summary of the stored deliveries of a repository.
#[derive(Default)]
struct Activity {
    has_webhook_delivery: bool,
    has_run: bool,
}

impl Api {
    /// Checks whether the cluster has all the access to a Git repository that it needs.
    pub async fn test_repository(
        &self,
        request: TestRepositoryRequest,
        context: RequestContext,
    ) -> Result<TestRepositoryResponse> {
        let repository = self.find_repository_with_forge(&request.name, &context).await?;
        let options = InspectionOptions { probes_statuses: true, suggests_pipeline: false };
        let inspection = self.git.inspect_repository(&repository, options);
        let inspection = self.before_deadline(&context, inspection).await?;
        let mut checks = inspection.checks;
        if repository.membership.is_some() {
            checks.extend(self.check_connection_of(&repository).await?);
        } else if inspection.latest_push.is_some() && !repository.is_on_plain_git_server() {
            checks.push(check_deliveries(&repository, &self.read_activity(&repository).await?));
        }
        Ok(TestRepositoryResponse { checks })
    }

    /// Remembers the forge of a repository and checks the repository. On request, also sets up its
    /// webhook and starts the runs for its main branch.
    pub async fn connect_repository(
        &self,
        request: ConnectRepositoryRequest,
        context: RequestContext,
    ) -> Result<ConnectRepositoryResponse> {
        let found = self.find_repository_with_forge(&request.name, &context).await?;
        let activity = self.read_activity(&found).await?;
        let has_webhooks = !found.is_on_plain_git_server() && found.membership.is_none();
        let creates_webhook = request.create_webhook && has_webhooks;
        // This is stored first, because a forge may test a new webhook at once.
        let remember = |stored: &mut Repository| {
            stored.forge = stored.forge.or(found.forge);
            stored.awaits_webhook |= creates_webhook && !activity.has_webhook_delivery;
        };
        let mut repository = self.update_repository(&found, &remember, &context).await?;
        let mut webhook_check = check_deliveries(&repository, &activity);
        if creates_webhook {
            match self.save_webhook(&repository, &context).await {
                Ok(changed) => {
                    repository = changed;
                    webhook_check = create_webhook_check(true, "the webhook is set up".to_owned());
                }
                Err(fault) => {
                    let message = format!("cannot set up the webhook: {}", fault.0.message);
                    webhook_check = create_webhook_check(false, message);
                }
            }
        }
        let probes_statuses = request.create_webhook || request.start_run;
        let options = InspectionOptions { probes_statuses, suggests_pipeline: true };
        let inspection = self.git.inspect_repository(&repository, options);
        let inspection = self.before_deadline(&context, inspection).await?;
        let delivery = match inspection.latest_push.filter(|_| request.start_run) {
            Some(push) => Some(self.deliver_push(&repository, push, &context).await?),
            None => None,
        };
        let has_webhook = (activity.has_webhook_delivery && !repository.awaits_webhook)
            || repository.webhook_id.is_some();
        let mut checks = inspection.checks;
        checks.extend(has_webhooks.then_some(webhook_check));
        checks.extend(self.check_connection_of(&repository).await?);
        Ok(ConnectRepositoryResponse {
            repository: Some(self.repository_message(&repository)),
            checks,
            webhook_instructions: if has_webhooks && !has_webhook {
                describe_manual_setup(&repository, &self.git.webhook_url(&repository.name))
            } else {
                String::new()
            },
            offers_first_run: inspection.has_run_for_pushes
                && !activity.has_run
                && delivery.is_none(),
            delivery: delivery.map(|delivery| delivery_message(&repository.name, &delivery)),
            suggested_pipeline: inspection.suggested_pipeline.unwrap_or_default(),
        })
    }

    /// Fails if the cluster cannot access a repository with settings that are not stored yet.
    /// `stored` is `None` for a new repository.
    pub(super) async fn check_access(
        &self,
        repository: &Repository,
        stored: Option<&Repository>,
        check: AccessCheck,
        context: &RequestContext,
    ) -> Result<()> {
        if let Some(stored) = stored
            && self.is_private_for_caller(repository, context).await?
        {
            return self.check_private_access(repository, stored, check, context).await;
        }
        let problem =
            self.before_deadline(context, self.git.find_access_problem(repository, check)).await?;
        let Some(problem) = problem else { return Ok(()) };
        let outcome = if stored.is_none() { "was not added" } else { "was not changed" };
        let message = format!("the repository {} {outcome}: {problem}", repository.name);
        Err(Fault::new(codes::INVALID_REPOSITORY_ACCESS, message)
            .hint("try again with the correct URL and token"))
    }

    /// Returns whether a repository has a private address that the caller could not have chosen.
    async fn is_private_for_caller(
        &self,
        repository: &Repository,
        context: &RequestContext,
    ) -> Result<bool> {
        if context.caller.can_access_all() || repository.has_restricted_addresses {
            return Ok(false);
        }
        match self.before_deadline(context, self.git.check_public_addresses(repository)).await {
            Err(fault) if fault.code() == codes::DENIED_ADDRESS => Ok(true),
            result => result.map(|()| false),
        }
    }

    /// Tries new credentials with the stored settings of a repository on a private server. The caller
    /// must not probe that server, and therefore only learns whether the credentials work.
    async fn check_private_access(
        &self,
        repository: &Repository,
        stored: &Repository,
        check: AccessCheck,
        context: &RequestContext,
    ) -> Result<()> {
        let (token, app) = (repository.token.clone(), repository.app.clone());
        let checked = Repository { token, app, ..stored.clone() };
        let problem =
            self.before_deadline(context, self.git.find_access_problem(&checked, check)).await?;
        if problem.is_none() {
            return Ok(());
        }
        let message = format!(
            "the repository {} was not changed: the cluster cannot access it with these credentials",
            repository.name
        );
        Err(Fault::new(codes::INVALID_REPOSITORY_ACCESS, message).hint(
            "check the token; its server is private, so only an operator of the whole cluster can \
             see the cause",
        ))
    }

    /// Returns a repository whose server the caller may let the cluster contact. Asks the server for
    /// its type, if none is stored.
    async fn find_repository_with_forge(
        &self,
        name: &str,
        context: &RequestContext,
    ) -> Result<Repository> {
        let (repository, _) = self.find_repository(name, context).await?;
        if !context.caller.can_access_all() {
            self.before_deadline(context, self.git.check_public_addresses(&repository)).await?;
        }
        let forge = self.before_deadline(context, self.git.detect_forge(&repository)).await?;
        Ok(Repository { forge, ..repository })
    }

    /// Changes the stored settings of a repository, and returns them. Fails if the repository was
    /// replaced or got other addresses since `known` was read.
    async fn update_repository(
        &self,
        known: &Repository,
        change: &(dyn Fn(&mut Repository) + Sync),
        context: &RequestContext,
    ) -> Result<Repository> {
        let key = repository_key(&known.name);
        loop {
            let stored = self.read_stored::<Repository>(key.clone()).await?;
            let Some((stored, version)) = stored.filter(|(stored, _)| {
                stored.registration() == known.registration()
                    && (stored.membership.is_some()
                        || (&stored.url, &stored.api) == (&known.url, &known.api))
            }) else {
                let message = format!("repository {} was changed in the meantime", known.name);
                return Err(Fault::new(codes::CONFLICT_OBJECT_CHANGED, message).hint("try again"));
            };
            let mut changed = stored.clone();
            change(&mut changed);
            if changed == stored {
                return self.git.complete_repository(changed).await;
            }
            match self.write_stored(key.clone(), &changed, version, context).await {
                Err(fault) if fault.code() == codes::CONFLICT_OBJECT_CHANGED => {}
                Err(fault) => return Err(fault),
                Ok(()) => return self.git.complete_repository(changed).await,
            }
        }
    }

    async fn read_activity(&self, repository: &Repository) -> Result<Activity> {
        let (git, name) = (self.git.clone(), repository.name.clone());
        blocking(move || {
            let mut activity = Activity::default();
            git.visit_deliveries(&name, &mut |delivery| {
                activity.has_webhook_delivery |= !delivery.is_from_comparison();
                activity.has_run |= delivery.findings.iter().any(|finding| finding.run.is_some());
            })?;
            Ok(activity)
        })
        .await
    }

    /// Creates or updates the webhook on the forge. Returns the settings with the webhook's ID.
    async fn save_webhook(
        &self,
        repository: &Repository,
        context: &RequestContext,
    ) -> Result<Repository> {
        check_secret_may_be_sent(repository, &context.caller)?;
        let id = self.before_deadline(context, self.git.set_up_webhook(repository)).await?;
        context.caller.add_audit_detail("webhook set up");
        let remember = |stored: &mut Repository| {
            stored.webhook_id = (stored.secret == repository.secret).then(|| id.clone());
        };
        self.update_repository(repository, &remember, context).await
    }

    /// Stores a push as a delivery, and waits a limited time for its result. A commit that was
    /// delivered in this way before is processed again only if it has failed.
    async fn deliver_push(
        &self,
        repository: &Repository,
        push: Event,
        context: &RequestContext,
    ) -> Result<Delivery> {
        context.caller.add_audit_detail(format!("runs for commit {}", push.commit));
        let mut delivery = Delivery::from_comparison(push, 0, now());
        delivery.registration = repository.registration();
        let key = delivery_key(&repository.name, &delivery.id);
        match self.read_stored::<Delivery>(key.clone()).await? {
            None => {
                self.git.check_backlog(&repository.name, &delivery).await?;
                self.write_stored(key.clone(), &delivery, 0, context).await?;
            }
            Some((known, version)) if !repository.accepts(&known.registration) => {
                self.write_stored(key.clone(), &delivery, version, context).await?;
            }
            Some((mut known, version)) if known.has_failed() => {
                known.retry();
                self.write_stored(key.clone(), &known, version, context).await?;
            }
            Some(_) => {}
        }
        let remaining = context.deadline.saturating_duration_since(Instant::now());
        let until = Instant::now() + MAX_START_WAIT.min(remaining / 2);
        while let Some((stored, _)) = self.read_stored::<Delivery>(key.clone()).await? {
            delivery = stored;
            if delivery.stage != Stage::Waiting || delivery.tries > 0 || Instant::now() > until {
                break;
            }
            tokio::time::sleep(START_CHECK_INTERVAL).await;
        }
        let (git, name) = (self.git.clone(), repository.name.clone());
        tenon_service::blocking(move || git.add_progress(&name, &mut delivery).map(|()| delivery))
            .await
    }
}

/// Returns whether two versions of a repository send the same credentials to the same API.
pub(super) fn has_same_access(one: &Repository, other: &Repository) -> bool {
    (&one.token, &one.app, &one.api, one.forge)
        == (&other.token, &other.app, &other.api, other.forge)
}

/// Fails if a token contains control characters. Git sends some tokens in a header as they are, so a
/// line break would let the caller add headers or whole requests.
pub(super) fn check_token(token: Option<&str>, field: &str) -> Result<()> {
    if token.is_some_and(|token| token.trim().contains(char::is_control)) {
        let message = "the token contains a line break or another control character";
        return Err(Fault::new(codes::INVALID_REPOSITORY_TOKEN, message)
            .hint("specify only the token")
            .field(field));
    }
    Ok(())
}

/// Fails if the operators of a namespace could learn a secret that an operator of the whole cluster
/// has set. Such a secret may also authenticate the events of other namespaces.
fn check_secret_may_be_sent(repository: &Repository, caller: &Caller) -> Result<()> {
    let is_for_namespace = !caller.can_access_all() || repository.has_restricted_addresses;
    if is_for_namespace && !repository.has_restricted_secret {
        let message = "an operator of the whole cluster has set its secret; an operator of the \
                       namespace can set another one";
        return Err(Fault::new(codes::DENIED_CREDENTIALS, message));
    }
    Ok(())
}

fn create_webhook_check(good: bool, message: String) -> RepositoryCheck {
    RepositoryCheck { what: "webhook".to_owned(), good, message, ..RepositoryCheck::default() }
}

/// Checks whether the webhook of a repository is known to work.
fn check_deliveries(repository: &Repository, activity: &Activity) -> RepositoryCheck {
    if activity.has_webhook_delivery && !repository.awaits_webhook {
        return create_webhook_check(true, "the webhook has delivered events".to_owned());
    }
    let help = match repository.webhook_id {
        Some(_) if repository.forge == Some(Forge::Gitea) => {
            "after a push, its page on the forge shows why; Gitea reaches a private address only \
             if its setting ALLOWED_HOST_LIST permits it"
        }
        Some(_) => "after a push, its page on the forge shows why",
        None if repository.awaits_webhook => {
            "create it on the forge, or set it up with a token that may create webhooks"
        }
        None => "Tenon has not set it up",
    };
    let message = format!("the webhook has delivered no event recently; {help}");
    let command = match repository.webhook_id {
        Some(_) => String::new(),
        None => repository_command(repository, "--webhook"),
    };
    RepositoryCheck { unchecked: true, command, ..create_webhook_check(true, message) }
}

/// Describes the webhook that a user has to create on the forge.
fn describe_manual_setup(repository: &Repository, url: &str) -> String {
    let (owner, events) = match (&repository.app, repository.forge) {
        (Some(_), _) => ("GitHub App, unless it has one for this cluster", APP_EVENTS),
        (None, Some(forge)) => ("repository", forge.webhook_events()),
        (None, None) => ("repository", "pushes, tags, pull requests and their comments"),
    };
    let polling = repository.poll_interval().map_or_else(String::new, |interval| {
        format!(" Until then, Tenon looks for pushes every {} s.", interval.as_secs())
    });
    format!(
        "Create a webhook in the settings of the {owner}. Enter the URL {url}, the secret and the \
         content type application/json, and select these events: {events}.{polling}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_that_a_namespace_has_chosen_gets_only_the_secret_of_the_namespace() {
        let check = |has_restricted_secret| {
            let repository = Repository {
                has_restricted_addresses: true,
                has_restricted_secret,
                ..Repository::default()
            };
            check_secret_may_be_sent(&repository, &Caller::unrestricted())
        };
        assert_eq!(check(false).unwrap_err().code(), "denied/credentials");
        check(true).unwrap();
    }

    #[test]
    fn a_token_cannot_add_a_header() {
        let refused = check_token(Some("t\r\nA: b"), "token").unwrap_err();
        assert_eq!(refused.code(), "invalid/repository-token");
        check_token(Some("t\n"), "token").unwrap();
    }

    #[test]
    fn the_check_of_a_silent_webhook_names_the_likely_cause() {
        let describe = |webhook_id| {
            let repository = Repository {
                forge: Some(Forge::Gitea),
                awaits_webhook: true,
                webhook_id,
                ..Repository::default()
            };
            check_deliveries(&repository, &Activity::default()).message
        };
        assert!(describe(Some("1".to_owned())).contains("ALLOWED_HOST_LIST"));
        assert!(describe(None).contains("a token that may create webhooks"));
    }
}
