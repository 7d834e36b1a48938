//! Processes the events of a webhook delivery: finds the current state of each event's source,
//! decides whether the event may start runs, and stores the checks of its commit. The files of a
//! commit that is not admitted are never read.
//!
//! Each step can be repeated by the same leader or by the next one. The files of a commit never
//! change, and the idempotency keys prevent a run from starting twice.

mod merge_groups;
mod replies;

use tenon_checks::{
    CommitAge, Coverage, FILES_PIPELINE, Head, PullRequests, Selection, Store, Verdict,
    await_new_targets, close, correct_event, find_requests_to,
};
use tenon_engine::cancellation::{CancelCause, Canceller};
use tenon_forge::{
    Admission, CommentCommand, CommitState, Delivery, Event, EventKind, Forge, PullRequest,
    PullRequestHistory, Repository, Review, Stage, TriggerResult, find_first_delivery,
    is_same_server,
};
use tenon_service::{StepError, cpu_budget};
use tokio::time::Instant;

use super::RepositoryWorker;
use super::check_store::CheckStore;
use super::checkout::{Checkout, Revision};
use super::existing_runs::RelatedRuns;
use super::forge_requests::fetch_request;
use super::outcome::DeliveryOutcome;
use super::registration::ARRIVED_BEFORE_MOVE;
use super::reviews::create_held_status;
use super::rewritten_targets::recheck_requests_to;
use super::source_head::SourceHead;
use super::start_errors::FailedEvent;
use super::start_runs::{FetchedEvent, NO_PIPELINE_FILES};
use super::submit::repository_urls;
use super::target_rules::{read_other_summaries, read_reserved_summaries};
use super::verified_origin::is_main_branch;

/// The message for an event that starts no runs because of its commit message.
const SKIPPED_BY_COMMIT_MESSAGE: &str = "the commit message contains [skip ci]";
/// The number of retries after GitHub has refused an App's token. A new token can be unknown to
/// GitHub's servers for some seconds.
const NEW_TOKEN_RETRIES: u32 = 3;

impl RepositoryWorker {
    /// Starts the runs for all events of a delivery, and stores the results in the delivery.
    pub(super) async fn start_runs(
        &self,
        repository: &Repository,
        delivery: &mut Delivery,
    ) -> Result<(), StepError> {
        if !repository.accepts(&delivery.registration) {
            return Err(StepError::Permanent(ARRIVED_BEFORE_MOVE.to_owned()));
        }
        self.restore_original_event(repository, delivery).await?;
        if delivery.stage == Stage::Done {
            return Ok(());
        }
        let repository = &*self.handle.with_current_token(repository).await?;
        let store = CheckStore { forge: delivery.forge, ..self.checks_of(repository) };
        let may_be_new_token = repository.app.is_some() && delivery.tries < NEW_TOKEN_RETRIES;
        let mut outcome = DeliveryOutcome::default();
        let mut events = delivery.events.clone();
        for (position, event) in (0..).zip(&mut events) {
            if event.is_own_code() {
                cpu_budget::raise(cpu_budget::TRUSTED + cpu_budget::PER_REF * position);
            }
            match self.process_event(&store, delivery, event, &mut outcome).await {
                Err(StepError::Permanent(why)) if may_be_new_token && why.contains("token") => {
                    return Err(StepError::Temporary(why));
                }
                // The other branches and tags must still get their runs.
                Err(StepError::Permanent(why)) if position > 0 => {
                    let failed = FailedEvent { repository, delivery, event, checkout: None };
                    self.report_unread_event(failed, &why).await?;
                    let name = event.what();
                    outcome.findings.push(TriggerResult { name, why, failed: true, run: None });
                }
                processed => processed?,
            }
            outcome.truncate();
        }
        if outcome.waiting_reason.is_none() {
            self.send_reply(repository, delivery, &mut outcome).await;
        }
        delivery.events = events;
        delivery.message = outcome.message;
        delivery.findings = outcome.findings;
        delivery.reports.clear();
        if let Some(why) = outcome.waiting_reason {
            return Err(StepError::Temporary(why));
        }
        delivery.stage = Stage::Done;
        Ok(())
    }

    async fn process_event(
        &self,
        store: &CheckStore<'_>,
        delivery: &Delivery,
        event: &mut Event,
        outcome: &mut DeliveryOutcome,
    ) -> Result<(), StepError> {
        let repository = store.repository;
        merge_groups::recognise_merge_group(store, event).await?;
        if event.kind == EventKind::Deleted {
            outcome.add_message(event, format!("{} was deleted", event.target_branch));
            return self.end_branch(store, event).await;
        }
        if CommentCommand::is_reply(&event.comment) {
            outcome.add_message(event, "this comment is a reply of Tenon");
            return Ok(());
        }
        // A reviewer may see the commit even if it cannot be fetched.
        self.remember_commit(repository, delivery, event).await?;
        let current = self.read_current_request(store, delivery, event).await?;
        let is_open = current.as_ref().map(|current| current.is_open);
        if event.kind == EventKind::Closed && is_open == Some(true) {
            outcome.add_message(event, "the pull request is open again");
            return Ok(());
        }
        self.remove_outdated_request(repository, delivery, event).await?;
        if event.kind == EventKind::Closed {
            close(store, event).await?;
            let canceller = Canceller::user(CancelCause::PullRequestClosed, &event.sender);
            let ended = self
                .cancel_runs(&RelatedRuns::for_event(repository, event, None), canceller)
                .await?;
            outcome.add_message(event, format!("cancelled {ended} runs with cancel-in-progress"));
            return Ok(());
        }
        let (checkout, confirmed) = tokio::join!(
            self.fetch_commit(repository, delivery.forge, event),
            SourceHead::confirm_early(&self.handle, repository, event),
        );
        let checkout = &match checkout? {
            Ok(checkout) => checkout,
            Err(why) => {
                outcome.add_message(event, why);
                return Ok(());
            }
        };
        event.commit.clone_from(&checkout.commit);
        if event.title.is_empty() {
            event.title.clone_from(&checkout.title);
        }
        let (admission, history) =
            self.admit(repository, delivery, event, checkout, outcome).await?;
        if event.kind == EventKind::Push && event.first.is_empty() && !event.anew {
            let all = self.valid_deliveries_of(repository).await?;
            event.first = find_first_delivery(delivery, event, &all);
        }
        let is_admitted = matches!(admission, Admission::Start(_));
        let head = match confirmed {
            Some(head) => head,
            None => SourceHead::read(checkout, event).await?,
        };
        let (known, _) = store.read::<Head>(&event.source_key()).await?.unzip();
        let age = match is_open {
            Some(false) => CommitAge::ReplacedBy(String::new()),
            _ => head.age(event, known.as_ref().map(|known| &known.event)),
        };
        let summaries = read_other_summaries(store, event, head.main_branch(), outcome).await?;
        let reserved = read_reserved_summaries(store, event, summaries.as_ref()).await?;
        outcome.selection = Selection::begin(store, &delivery.id, event, age).await?;
        outcome.selection.other_summaries = summaries;
        outcome.selection.reserved_summaries = reserved;
        outcome.selection.forge = delivery.forge;
        outcome.selection.is_admitted = is_admitted;
        locate_on_main_branch(&mut outcome.selection, event, &head, checkout).await?;
        let (main_branch, current) = (head.main_branch(), current.as_ref());
        let latest_at = head.confirmed_at(&checkout.commit);
        let fetched =
            FetchedEvent { repository, delivery, event, checkout, main_branch, latest_at, current };
        if self.apply_admission(fetched, admission, &history, outcome).await? {
            recheck_requests_to(store, event, checkout).await?;
            self.store_checks(store, fetched, outcome).await?;
        }
        Ok(())
    }

    /// Returns the forge's view of an event's pull request, if the event is incomplete or doubtful.
    async fn read_current_request(
        &self,
        store: &CheckStore<'_>,
        delivery: &Delivery,
        event: &mut Event,
    ) -> Result<Option<PullRequest>, StepError> {
        let Some(number) = event.number else { return Ok(None) };
        if event.commit.is_empty() || event.target_branch.is_empty() {
            let current =
                fetch_request(&self.client, store.repository, store.forge, number).await?;
            // The webhook has proved the repository of the comment, but not that of this commit.
            self.handle.confirm_member(store.repository).await?;
            return Ok(current.inspect(|current| current.complete_comment(event)));
        }
        let lacks_fields = delivery.payload.is_none()
            || event.is_comment() && store.repository.forge != Some(Forge::GitLab);
        match correct_event(store, event).await? {
            None if lacks_fields => store.fetch_request(number).await,
            current => Ok(current),
        }
    }

    /// Forgets a deleted branch or tag. The runs of a discarded merge group are cancelled.
    async fn end_branch(&self, store: &CheckStore<'_>, event: &Event) -> Result<(), StepError> {
        let repository = store.repository;
        let (head, _) = store.read::<Head>(&event.source_key()).await?.unzip();
        if event.merge_group().is_some() {
            // A group that joins the queue again has the same name, but another commit.
            let is_meant = |commit: &str| event.before.is_empty() || commit == event.before;
            let mut runs = self
                .find_active_runs(&RelatedRuns::for_event(repository, event, None), false)
                .await?;
            runs.retain(|run| is_meant(&run.commit));
            self.cancel_all(&runs, CancelCause::MergeQueue.into()).await?;
            if head.is_some_and(|head| is_meant(&head.event.commit)) {
                close(store, event).await?;
            }
            return Ok(());
        }
        let requests = find_requests_to(store, &event.target_branch).await?;
        if head.is_none() && requests.is_empty()
            || self.handle.read_ref(repository, &event.target_branch).await?.is_some()
        {
            return Ok(());
        }
        await_new_targets(store, &requests).await?;
        let due = requests.into_iter().map(|request| (request.commit, Instant::now()));
        store.with_queue(|queue| queue.awaited.extend(due));
        close(store, event).await
    }

    /// Starts, holds or cancels the runs of an event. Returns whether this affects its checks.
    async fn apply_admission(
        &self,
        fetched: FetchedEvent<'_>,
        admission: Admission,
        history: &PullRequestHistory,
        outcome: &mut DeliveryOutcome,
    ) -> Result<bool, StepError> {
        let FetchedEvent { repository, delivery, event, checkout, .. } = fetched;
        // Some webhooks do not contain the commit message, and neither does a comparison of branches.
        let is_skipped =
            event.is_skipped_by_message(&checkout.message) || event.skipped && !event.is_comment();
        // The message of a merge group can quote all commits of its pull request.
        if is_skipped && event.merge_group().is_none() {
            outcome.add_message(event, SKIPPED_BY_COMMIT_MESSAGE);
            outcome.selection.coverage = Coverage::Suppressed;
            return Ok(true);
        }
        match admission {
            Admission::Start(review) => {
                cpu_budget::raise(cpu_budget::TRUSTED);
                // Only the runs record this approval. If the delivery stored it, a repetition of
                // the delivery would ignore that the approval of a contributor was withdrawn.
                let event = &Event { review, ..event.clone() };
                let approval = self.accept_approval(repository, delivery, event, outcome).await?;
                outcome.selection.approval = approval.as_ref().map(Review::describe);
                self.start_admitted_event(FetchedEvent { event, ..fetched }, outcome).await?;
            }
            Admission::Cancel(name) => {
                let related_runs = RelatedRuns::for_event(repository, event, name.as_deref());
                let canceller = Canceller::user(CancelCause::Comment, &event.sender);
                let ended = self.cancel_runs(&related_runs, canceller).await?;
                outcome.add_message(event, format!("cancelled {ended} runs"));
            }
            Admission::Hold(_) if event.is_edit && outcome.selection.is_repetition => {
                outcome.add_message(event, "this edit selects no further runs");
                return Ok(true);
            }
            Admission::Hold(_) if !checkout.has_pipeline_directory().await? => {
                outcome.add_message(event, NO_PIPELINE_FILES);
                outcome.selection.coverage = Coverage::Complete;
            }
            Admission::Hold(why) => {
                self.hold_request(repository, delivery, event, &why).await?;
                let has_changed = !history.has_only(&event.commit, i64::MAX);
                let commit = if has_changed { format!(" {}", event.commit) } else { String::new() };
                let why = format!(
                    "{why}; a user with write permission must first comment /ok-to-test{commit}"
                );
                outcome.findings.push(TriggerResult {
                    name: event.what(),
                    why,
                    ..Default::default()
                });
                let status = create_held_status(repository, event, has_changed);
                outcome.selection.coverage = Coverage::Unapproved(status);
            }
            Admission::Rejected(review) => {
                outcome.add_message(event, review.describe());
                self.release_commit(repository, event).await?;
                let status = Verdict::new(CommitState::Cancelled, &review.describe());
                outcome.selection.coverage = Coverage::Unapproved(status);
            }
            Admission::Refused(why) => outcome.add_message(event, why),
        }
        let Selection { coverage, checks, is_admitted, .. } = &outcome.selection;
        Ok(*coverage != Coverage::Partial
            || !checks.is_empty()
            || *is_admitted && event.adds_label())
    }

    /// Stores the checks of an event, and a failed run if its files have errors.
    async fn store_checks(
        &self,
        store: &CheckStore<'_>,
        FetchedEvent { repository, delivery, event, checkout, .. }: FetchedEvent<'_>,
        outcome: &mut DeliveryOutcome,
    ) -> Result<(), StepError> {
        let errors = std::mem::take(&mut outcome.file_errors);
        let selection = &mut outcome.selection;
        if errors.is_empty() {
            return selection.finish(store).await;
        }
        if event.selects_all() {
            selection.pipelines.get_or_insert_default().insert(FILES_PIPELINE.to_owned());
        }
        selection.finish(store).await?;
        let failed = FailedEvent { repository, delivery, event, checkout: Some(checkout) };
        self.record_file_errors(failed, selection, &errors.join("\n")).await
    }

    /// Ends the wait for an approval after an event was admitted. Returns the approval, if the
    /// event brings or implies one.
    async fn accept_approval(
        &self,
        repository: &Repository,
        delivery: &Delivery,
        event: &Event,
        outcome: &mut DeliveryOutcome,
    ) -> Result<Option<Review>, StepError> {
        let starts_usual_runs = match CommentCommand::parse(&event.comment) {
            Some(_) => true,
            None => !event.is_comment() && !event.adds_label(),
        };
        let review = match &event.review {
            Some(review) => review.clone(),
            // For example, the webhook for a label has arrived before that for the push.
            None if starts_usual_runs && self.is_held(repository, event).await? => {
                Review { by: event.sender.clone(), approved: true, ..Review::default() }
            }
            None => return Ok(None),
        };
        if event.review.is_some()
            && let Some(remark) = self.approve_author(repository, delivery, event, &review).await?
        {
            outcome.add_message(event, remark);
        }
        self.release_commit(repository, event).await?;
        Ok(Some(review))
    }

    /// Fetches the commit of an event. A comment on a commit is only valid for the head of its
    /// branch; if the head is a different commit, it is returned as the inner error.
    async fn fetch_commit(
        &self,
        repository: &Repository,
        forge: Option<Forge>,
        event: &Event,
    ) -> Result<Result<Checkout, String>, StepError> {
        if event.kind != EventKind::Push || !event.anew || event.is_on_own_branch {
            // With Bitbucket, the target repository does not contain the commits of a pull request
            // from a fork.
            let is_bitbucket = matches!(
                repository.forge.or(forge),
                Some(Forge::Bitbucket | Forge::BitbucketServer)
            );
            let fork = (is_bitbucket && event.is_from_fork())
                .then(|| repository_urls(repository, forge, event).1)
                .filter(|fork| fork.starts_with("http") && is_same_server(fork, &repository.url));
            let revision = Revision::of_event(event);
            let fetched = Checkout::fetch(&self.handle, repository, &revision, fork.as_deref());
            return fetched.await.map(Ok);
        }
        // The request to repeat a check does not tell whether it is for a branch or a tag.
        let name = if event.is_rerun { event.target_branch.clone() } else { event.full_ref() };
        let newest =
            Checkout::fetch(&self.handle, repository, &Revision::named(&name), None).await?;
        if !event.is_rerun && newest.find_exact_ref(std::slice::from_ref(&name)).await?.is_none() {
            return Ok(Err(format!("the repository has no branch or tag {name}")));
        }
        Ok(match newest.commit.starts_with(&event.commit) {
            true => Ok(newest),
            false => Err(format!(
                "the latest commit of {} is {}; comment on that commit, or select another branch with /test branch:NAME",
                event.target_branch, newest.commit
            )),
        })
    }
}

/// Finds out whether the commit of an event belongs to the main branch.
async fn locate_on_main_branch(
    selection: &mut Selection,
    event: &Event,
    head: &SourceHead,
    checkout: &Checkout,
) -> Result<(), StepError> {
    let stored = selection.main_branch.take();
    selection.targets_main = is_main_branch(&event.full_ref(), head.main_branch());
    if event.kind == EventKind::Push && selection.targets_main {
        selection.main_branch = Some(event.target_branch.clone());
    } else if let Some(main) = head.main.as_ref().filter(|main| main.commit == event.commit) {
        selection.main_branch = Some(main.branch.clone());
    } else if selection.is_admitted
        && event.number.is_some()
        && stored.as_ref() == Some(&event.target_branch)
    {
        let base = checkout.find_merge_base(&event.full_ref()).await?;
        selection.has_left_main = base.as_ref() != Some(&event.commit);
    }
    Ok(())
}
