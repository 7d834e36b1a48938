//! API operations for the list "waiting for a person", and for approvals of pull requests and
//! contributors.

use tenon_engine::Time;
use tenon_fault::{Fault, Result, codes};
use tenon_forge::{
    Contributor as StoredContributor, Delivery, HeldRequest, PULL_REQUEST_APPROVERS,
    PullRequestHistory, Repository, Review,
};
use tenon_git::repositories::keys::{
    CONTRIBUTOR, HELD_REQUEST, contributor_key, held_request_key, history_key, repository_scope,
};
use tenon_proto::control::v1::{
    Contributor, DecidePullRequestRequest, DecidePullRequestResponse, ListContributorsRequest,
    ListContributorsResponse, ListWaitingRequest, ListWaitingResponse, WaitingItem,
    WaitingPullRequest, WithdrawContributorRequest,
};
use tenon_query::fields;
use tenon_service::ObjectChange;
use tenon_service::object_keys::delivery_key;

use super::repositories::as_operator;
use crate::access::now;
use crate::api::{Api, RequestContext};
use crate::runs::queue::WaitingView;

/// The maximum length of a comment on a decision, in bytes.
const MAX_MESSAGE_BYTES: usize = 4096;
/// A description of the people who can release a run, or answer a task that names no approvers.
const ANY_SUBMITTER: &str = "any submitter";

impl Api {
    /// Lists the pull requests, Approval tasks and pending runs that wait for a person.
    pub async fn list_waiting(
        &self,
        request: ListWaitingRequest,
        context: RequestContext,
    ) -> Result<ListWaitingResponse> {
        let namespace = request.namespace;
        if !namespace.is_empty() {
            context.caller.check_namespace(fields::namespace(&namespace)?)?;
        }
        let mut items = Vec::new();
        for repository in self.visible_repositories(&context).await? {
            let scope = Some(repository_scope(&repository.name));
            let mut held = self.read_all::<HeldRequest>(HELD_REQUEST, scope).await?;
            held.retain(|held| repository.accepts(&held.registration));
            items.extend(held.iter().map(|held| pull_request_item(&repository, held)));
        }
        let queue = self.queue(context).await?;
        items.extend(queue.waiting.into_iter().filter_map(run_item));
        items.retain(|item| namespace.is_empty() || item.namespace == namespace);
        items.sort_by(|one, other| one.since.cmp(&other.since));
        // One answer applies to all combinations of a task with a matrix.
        items.dedup();
        Ok(ListWaitingResponse { items, more: queue.more })
    }

    /// Approves or rejects a pull request that waits for an approval. The leader then starts its
    /// runs and updates its commit status.
    pub async fn decide_pull_request(
        &self,
        request: DecidePullRequestRequest,
        mut context: RequestContext,
    ) -> Result<DecidePullRequestResponse> {
        check_decision(&request)?;
        if request.always {
            context.caller = as_operator(&context.caller)?;
        }
        let (repository, _) = self.find_repository(&request.repository, &context).await?;
        let held = self.find_held_request(&repository, &request).await?;
        let (by, message) = (context.caller.name_and_roles().0, request.message.trim().to_owned());
        let commit = held.event.commit.clone();
        let review = Review { by, time_ms: now(), approved: request.approved, message, commit };
        let verb = if review.approved { "approved" } else { "rejected" };
        let detail = format!("{verb} pull request {} at {}", request.number, held.event.commit);
        context.caller.add_audit_detail(detail);
        if request.always {
            self.approve_author(&repository, &held, &review, &context).await?;
        }
        for id in &held.deliveries {
            self.add_review(&repository, id, &review, &context).await?;
        }
        let is_decided = |current: &HeldRequest| *current == held;
        let removal = self.git.remove_held_request(&repository.name, request.number, &is_decided);
        self.before_deadline(&context, removal).await?;
        Ok(DecidePullRequestResponse {
            pull_request: pull_request_item(&repository, &held).pull_request,
        })
    }

    /// Returns a waiting pull request. Fails if it has another commit than the caller has reviewed.
    async fn find_held_request(
        &self,
        repository: &Repository,
        request: &DecidePullRequestRequest,
    ) -> Result<HeldRequest> {
        let DecidePullRequestRequest { number, commit, .. } = request;
        let subject = format!("pull request {number} of the repository {}", repository.name);
        let key = held_request_key(&repository.name, *number);
        let not_waiting = |hint: &str| {
            let message = format!("{subject} is not waiting for an approval");
            Fault::new(codes::NOT_FOUND_PULL_REQUEST, message).hint(hint).field("number")
        };
        let (held, _) = self.read_stored::<HeldRequest>(key).await?.ok_or_else(|| {
            not_waiting(
                "somebody may have decided already; `tenon waiting` lists the open decisions",
            )
        })?;
        if !repository.accepts(&held.registration) {
            return Err(not_waiting(
                "the repository has moved; comment /ok-to-test with the complete commit ID",
            ));
        }
        if !commit.is_empty() && !held.has_commit(commit) {
            let latest = &held.event.commit;
            let message = format!("the latest commit of {subject} is {latest}, not {commit}");
            return Err(Fault::new(codes::CONFLICT_COMMIT, message)
                .hint("review the latest commit, and then decide again")
                .field("commit"));
        }
        let key = history_key(&repository.name, *number);
        let (mut history, _) =
            self.read_stored::<PullRequestHistory>(key).await?.unwrap_or_default();
        history.assign_to(repository);
        if !commit.is_empty() && !history.identifies(commit, &held.event.commit) {
            let message =
                format!("{commit} may also be the beginning of an earlier commit of {subject}");
            return Err(Fault::new(codes::CONFLICT_COMMIT, message)
                .hint("specify the complete ID of the commit that you reviewed")
                .field("commit"));
        }
        Ok(held)
    }

    async fn approve_author(
        &self,
        repository: &Repository,
        held: &HeldRequest,
        review: &Review,
        context: &RequestContext,
    ) -> Result<()> {
        let contributor = StoredContributor::from_author(&held.event, review).ok_or_else(|| {
            let message = "the forge has not reported the author of this pull request";
            Fault::new(codes::CONFLICT_AUTHOR_UNKNOWN, message).hint("approve only this commit")
        })?;
        context.caller.add_audit_detail(format!("approved contributor {}", contributor.id));
        let approval = self.git.approve_contributor(repository, &contributor);
        self.before_deadline(context, approval).await
    }

    /// Stores a decision in a webhook delivery. Retries if the leader changes the delivery at the
    /// same time.
    async fn add_review(
        &self,
        repository: &Repository,
        id: &str,
        review: &Review,
        context: &RequestContext,
    ) -> Result<()> {
        let key = delivery_key(&repository.name, id);
        while let Some((mut delivery, version)) = self.read_stored::<Delivery>(key.clone()).await? {
            delivery.add_review(review);
            match self.write_stored(key.clone(), &delivery, version, context).await {
                Err(fault) if fault.code() == codes::CONFLICT_OBJECT_CHANGED => {}
                stored => return stored,
            }
        }
        Err(Fault::new(
            codes::GONE_DELIVERY,
            "the webhook delivery of this pull request was deleted",
        )
        .hint("comment /ok-to-test on the pull request instead"))
    }

    /// Lists the approved contributors of one repository, or of all repositories that the caller
    /// can access.
    pub async fn list_contributors(
        &self,
        request: ListContributorsRequest,
        context: RequestContext,
    ) -> Result<ListContributorsResponse> {
        let repositories = match &*request.repository {
            "" => self.visible_repositories(&context).await?,
            name => vec![self.find_repository(name, &context).await?.0],
        };
        let mut contributors = Vec::new();
        for repository in repositories {
            let scope = Some(repository_scope(&repository.name));
            let mut stored = self.read_all::<StoredContributor>(CONTRIBUTOR, scope).await?;
            stored.retain(|contributor| repository.accepts(&contributor.registration));
            stored.sort_by(|one, other| one.name.cmp(&other.name));
            contributors.extend(stored.into_iter().map(|it| Contributor {
                repository: repository.name.clone(),
                id: it.id,
                name: it.name,
                approved_by: it.approved_by,
                approved_at: Time(it.approved_ms).to_string(),
            }));
        }
        Ok(ListContributorsResponse { contributors })
    }

    /// Withdraws the approval of a contributor. Runs that have already started continue.
    pub async fn withdraw_contributor(
        &self,
        request: WithdrawContributorRequest,
        context: RequestContext,
    ) -> Result<Contributor> {
        let repository = self.find_repository(&request.repository, &context).await?.0.name;
        let all = ListContributorsRequest { repository: repository.clone() };
        let all = self.list_contributors(all, context.clone()).await?.contributors;
        let contributor = select_contributor(all, &request)?;
        context.caller.add_audit_detail(format!("contributor {}", contributor.id));
        let key = contributor_key(&repository, &contributor.id);
        let change = ObjectChange { key, content: None, expected: None };
        self.change_object(change, &context).await?;
        Ok(contributor)
    }

    /// Withdraws the approvals of all contributors of a repository.
    pub(super) async fn withdraw_all_contributors(
        &self,
        repository: &str,
        context: &RequestContext,
    ) -> Result<()> {
        let scope = Some(repository_scope(repository));
        for contributor in self.read_all::<StoredContributor>(CONTRIBUTOR, scope).await? {
            let key = contributor_key(repository, &contributor.id);
            let change = ObjectChange { key, content: None, expected: None };
            self.change_object(change, context).await?;
        }
        Ok(())
    }
}

fn check_decision(request: &DecidePullRequestRequest) -> Result<()> {
    if request.message.len() > MAX_MESSAGE_BYTES {
        let message = format!("the message is longer than {MAX_MESSAGE_BYTES} bytes");
        return Err(Fault::new(codes::TOO_LARGE_MESSAGE, message).field("message"));
    }
    if request.always && !request.approved {
        let message = "the field \"always\" is only valid for an approval";
        return Err(Fault::new(codes::INVALID_ALWAYS, message).field("always"));
    }
    let commit = &request.commit;
    let is_commit = commit.len() >= 7 && commit.bytes().all(|byte| byte.is_ascii_hexdigit());
    if !is_commit && (request.approved || !commit.is_empty()) {
        return Err(Fault::new(
            codes::INVALID_COMMIT,
            format!("{commit:?} is not the ID of a commit"),
        )
        .hint("specify at least the first seven characters of the commit that you reviewed")
        .field("commit"));
    }
    Ok(())
}

/// Finds the contributor whose ID or login name the request contains.
fn select_contributor(
    mut all: Vec<Contributor>,
    WithdrawContributorRequest { repository, user }: &WithdrawContributorRequest,
) -> Result<Contributor> {
    let has_id = all.iter().any(|it| it.id == *user);
    all.retain(|it| if has_id { it.id == *user } else { it.name.eq_ignore_ascii_case(user) });
    let fault = match (all.pop(), all.is_empty()) {
        (Some(contributor), true) => return Ok(contributor),
        (Some(_), false) => Fault::new(
            codes::INVALID_CONTRIBUTOR,
            format!("several contributors had the name {user:?}; specify the ID instead"),
        ),
        (None, _) => Fault::new(
            codes::NOT_FOUND_CONTRIBUTOR,
            format!("{user:?} is not an approved contributor of the repository {repository}"),
        ),
    };
    Err(fault.hint(format!("`tenon repos contributors {repository}` lists them")).field("user"))
}

fn pull_request_item(repository: &Repository, held: &HeldRequest) -> WaitingItem {
    let event = &held.event;
    let has_token = repository.token.is_some() || repository.app.is_some();
    let may_be_private = has_token && !repository.is_public;
    let warning = if event.is_from_fork() && may_be_private && repository.fork_token.is_none() {
        format!(
            "if the repository is private, the checkout fails until an operator adds a read-only \
             token with `tenon repos add URL --name {} --fork-token-file FILE`",
            repository.name
        )
    } else {
        String::new()
    };
    WaitingItem {
        warning,
        kind: "pull-request".to_owned(),
        namespace: repository.namespace.clone(),
        since: Time(held.since_ms).to_string(),
        title: event.title.clone(),
        // After a further push, only a comment with the commit is accepted.
        approvers: PULL_REQUEST_APPROVERS
            .replace("/ok-to-test", &format!("/ok-to-test {}", event.commit)),
        pull_request: Some(WaitingPullRequest {
            repository: repository.name.clone(),
            number: event.number.unwrap_or_default(),
            commit: event.commit.clone(),
            author: event.author().display_name().to_owned(),
            url: event.page.clone(),
            reason: held.reason.clone(),
        }),
        ..WaitingItem::default()
    }
}

/// Converts an entry of the queue to an item of the list. Returns `None` if the entry does not wait
/// for a person.
fn run_item(entry: WaitingView) -> Option<WaitingItem> {
    let origin = entry.origin?;
    Some(WaitingItem {
        started_by: origin.started_by.clone(),
        git_ref: origin.git_ref.clone(),
        repository: origin.repository.clone(),
        commit: origin.commit.clone(),
        commit_title: origin.commit_title.clone(),
        expires_at: entry.expires_at,
        refusal: entry.refusal,
        warning: entry.warning,
        title: entry.approval.question,
        approvers: entry.approval.approvers.unwrap_or_else(|| ANY_SUBMITTER.to_owned()),
        kind: entry.waits_for,
        namespace: entry.namespace,
        since: entry.since,
        pull_request: None,
        run_id: entry.run_id,
        run: entry.run,
        run_display_name: entry.run_display_name,
        task: entry.task,
    })
}
