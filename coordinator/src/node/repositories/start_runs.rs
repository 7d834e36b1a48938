//! Starts the runs for a webhook delivery: reads the PipelineRuns in the repository's files,
//! selects those that match the event, and submits them.
//!
//! Each step can be repeated by the same leader or by the next one. The files of a commit never
//! change, and the idempotency keys prevent a run from starting twice.

use std::ops::ControlFlow;

use tenon_forge::{
    CommentCommand, CommitState, Delivery, Event, EventKind, Forge, Repository, Review, Stage,
    StatusReport, TriggerResult, find_first_delivery, is_same_server,
};
use tenon_intake::as_code::{self, TriggerDecision, WebhookPayload, answer};
use tenon_tekton::flags::FeatureFlags;
use tenon_tekton::load::{PIPELINES_AS_CODE_PREFIX, Source};

use super::checkout::Checkout;
use super::existing_runs::RelatedRuns;
use super::forge_requests::{complete_comment_event, fetch_pull_request};
use super::reviews::{Authorization, create_held_status};
use super::run_metadata::find_main_branch;
use super::selection::{SelectedRun, Selection, select_runs};
use super::submit::{
    DELIVERY_LABEL, RunTrigger, event_params, repository_urls, run_name_label, to_label_value,
};
use super::{MAX_TOKEN_AGE, RepositoryWorker, StepError};

/// The message for an event that starts no runs because of its commit message.
const SKIPPED_BY_COMMIT_MESSAGE: &str = "the commit message contains [skip ci]";

/// The results collected so far while processing the events of a webhook delivery.
#[derive(Default)]
struct DeliveryOutcome {
    findings: Vec<TriggerResult>,
    reports: Vec<StatusReport>,
    message: String,
    /// The reason why at least one run could not start yet. The delivery is processed again later.
    waiting_reason: Option<String>,
}

impl DeliveryOutcome {
    /// Records a message about the event as a whole, rather than about a specific run.
    fn add_message(&mut self, event: &Event, why: impl std::fmt::Display) {
        if !self.message.is_empty() {
            self.message.push_str("; ");
        }
        self.message.push_str(&format!("{}: {why}", event.what()));
    }
}

impl RepositoryWorker {
    /// Starts the runs for all events of a delivery, and stores the results in the delivery.
    pub(super) async fn start_runs(
        &self,
        repository: &Repository,
        delivery: &mut Delivery,
    ) -> Result<(), StepError> {
        let repository = &*self.with_token(repository, MAX_TOKEN_AGE).await?;
        let mut outcome = DeliveryOutcome::default();
        let mut events = delivery.events.clone();
        for event in &mut events {
            self.process_event(repository, delivery, event, &mut outcome).await?;
        }
        for report in &mut outcome.reports {
            let is_it =
                |it: &&StatusReport| (&it.commit, &it.name) == (&report.commit, &report.name);
            if let Some(before) = delivery.reports.iter().find(is_it) {
                report.shown_as.clone_from(&before.shown_as);
                // The forge already shows this state.
                report.told = before.told.filter(|_| before.run == report.run);
            }
        }
        if outcome.reports.iter().any(|report| report.run.is_none()) {
            // If several deliveries report the same commit, an error in its files is sent to the
            // forge only once.
            let others = self.deliveries_of(&repository.name).await?;
            let others = others.iter().filter(|it| it.id != delivery.id);
            let reported: Vec<&StatusReport> = others.flat_map(|it| &it.reports).collect();
            let is_same = |one: &StatusReport, other: &StatusReport| {
                (&one.commit, &one.name, &one.text) == (&other.commit, &other.name, &other.text)
            };
            outcome
                .reports
                .retain(|it| it.run.is_some() || !reported.iter().any(|at| is_same(it, at)));
        }
        delivery.events = events;
        delivery.message = outcome.message;
        delivery.findings = outcome.findings;
        delivery.reports = outcome.reports;
        if let Some(why) = outcome.waiting_reason {
            return Err(StepError::Temporary(why));
        }
        delivery.stage = if delivery.reports.is_empty() { Stage::Done } else { Stage::Started };
        Ok(())
    }

    async fn process_event(
        &self,
        repository: &Repository,
        delivery: &Delivery,
        event: &mut Event,
        outcome: &mut DeliveryOutcome,
    ) -> Result<(), StepError> {
        let forge = delivery.forge;
        self.remove_outdated_request(repository, delivery, event).await?;
        if event.kind == EventKind::Deleted {
            outcome.add_message(event, "deleted branches start no runs");
            return Ok(());
        }
        if event.kind == EventKind::Closed {
            let ended =
                self.cancel_runs(&RelatedRuns::for_event(repository, event, None), true).await?;
            outcome.add_message(event, format!("cancelled {ended} runs with cancel-in-progress"));
            return Ok(());
        }
        if event.skipped && event.kind != EventKind::Comment {
            outcome.add_message(event, SKIPPED_BY_COMMIT_MESSAGE);
            return Ok(());
        }
        let is_comment = event.is_comment();
        let command = if is_comment { CommentCommand::parse(&event.comment) } else { None };
        complete_comment_event(&self.client, repository, forge, event).await?;
        let checkout = match self.fetch_commit(repository, forge, event).await? {
            Ok(checkout) => checkout,
            Err(why) => {
                outcome.add_message(event, why);
                return Ok(());
            }
        };
        // Some webhooks do not contain the commit message, and neither does a comparison of
        // branches.
        if event.is_skipped_by_message(&checkout.message) {
            outcome.add_message(event, SKIPPED_BY_COMMIT_MESSAGE);
            return Ok(());
        }
        event.commit.clone_from(&checkout.commit);
        if event.first.is_empty() && !event.anew {
            let all = self.deliveries_of(&repository.name).await?;
            event.first = find_first_delivery(delivery, event, &all);
        }
        if event.title.is_empty() {
            event.title.clone_from(&checkout.title);
        }
        if let Some(CommentCommand::Cancel(name)) = &command {
            if let Authorization::Missing(why) =
                self.authorize(repository, delivery, event, &checkout).await?
            {
                outcome.add_message(event, why);
                return Ok(());
            }
            let related_runs = RelatedRuns::for_event(repository, event, name.as_deref());
            let ended = self.cancel_runs(&related_runs, false).await?;
            outcome.add_message(event, format!("cancelled {ended} runs"));
            return Ok(());
        }
        let sources = checkout.read_pipeline_files().await?;
        if sources.is_empty() {
            outcome.add_message(
                event,
                "this commit has no directory .tekton, which must contain the PipelineRuns",
            );
            return Ok(());
        }
        let annotation_event =
            to_complete_annotation_event(repository, delivery, event, &sources, &checkout).await?;
        let named = match &command {
            Some(CommentCommand::Test(name) | CommentCommand::Retest(name)) => name.clone(),
            _ => Some(event.only.clone()).filter(|name| !name.is_empty()),
        };
        let Selection { mut runs, findings } = tokio::task::block_in_place(|| {
            select_runs(&sources, &FeatureFlags::default(), &annotation_event, named.as_deref())
        });
        if let (Some(name), true) = (&named, runs.is_empty()) {
            outcome.add_message(event, format!("the files contain no PipelineRun {name}"));
        }
        // A comment without a command should not report errors in the files.
        if !is_comment || command.is_some() {
            let failed = findings.iter().filter(|it| it.failed);
            outcome
                .reports
                .extend(failed.map(|it| create_failed_status(repository, &checkout, event, it)));
        }
        outcome.findings.extend(findings);
        if runs.is_empty() {
            return Ok(());
        }
        let admission = self.admit(repository, delivery, event, &checkout, &runs, outcome).await?;
        let ControlFlow::Continue(review) = admission else { return Ok(()) };
        // Only the runs record this approval. If the delivery stored it, a repetition of the
        // delivery would ignore that the approval of a contributor was withdrawn.
        let event = &Event { review, ..event.clone() };
        if event.kind == EventKind::Push && !event.anew {
            self.leave_runs_to_pull_request(repository, delivery, event, &mut runs, outcome).await;
        }
        if matches!(command, Some(CommentCommand::Retest(None) | CommentCommand::OkToTest(_))) {
            let succeeded = self
                .find_successful_runs(
                    &RelatedRuns::for_event(repository, event, None),
                    &event.commit,
                )
                .await?;
            runs.retain(|run| !succeeded.contains(&run_name_label(&run.name)));
        }
        let main_branch = find_main_branch(&checkout, event).await?;
        let trigger = RunTrigger {
            repository,
            delivery,
            event,
            annotation_event: &annotation_event,
            checkout: &checkout,
            main_branch: main_branch.as_deref(),
        };
        for run in &runs {
            match self.start_run(&trigger, run, outcome).await {
                // A temporary failure must not prevent the start of the other runs.
                Err(StepError::Temporary(why)) => announce_later_start(&trigger, run, why, outcome),
                started => started?,
            }
        }
        // Every comment that may start runs also approves the commit.
        let by_comment = || {
            is_comment.then(|| Review {
                by: event.sender.clone(),
                approved: true,
                ..Review::default()
            })
        };
        if let Some(review) = event.review.clone().or_else(by_comment) {
            outcome.reports.extend(self.conclude_review(repository, event, &review).await?);
        }
        Ok(())
    }

    /// Decides whether the selected runs of an event may start. If they may, returns the approval
    /// that they needed, if any. Otherwise, adds the reason to the outcome.
    async fn admit(
        &self,
        repository: &Repository,
        delivery: &Delivery,
        event: &Event,
        checkout: &Checkout,
        runs: &[SelectedRun],
        outcome: &mut DeliveryOutcome,
    ) -> Result<ControlFlow<(), Option<Review>>, StepError> {
        match self.authorize(repository, delivery, event, checkout).await? {
            Authorization::Missing(why) if event.kind == EventKind::Push => {
                outcome.add_message(event, why);
            }
            Authorization::Missing(why) => {
                self.hold_request(repository, delivery, event, &why).await?;
                require_approval(repository, event, &why, runs, outcome);
            }
            Authorization::Rejected(review) => {
                outcome.add_message(event, review.describe());
                outcome.reports.extend(self.conclude_review(repository, event, &review).await?);
            }
            Authorization::Granted(review) => {
                let Some(CommentCommand::OkToTest(commit)) = CommentCommand::parse(&event.comment)
                else {
                    return Ok(ControlFlow::Continue(review));
                };
                let commit = commit.as_deref();
                if let Some(why) =
                    self.check_reviewed_commit(repository, delivery, event, commit).await?
                {
                    outcome.add_message(event, why);
                    return Ok(ControlFlow::Break(()));
                }
                let (review, remark) =
                    self.accept_approving_comment(repository, delivery, event).await?;
                if let Some(remark) = remark {
                    outcome.add_message(event, remark);
                }
                return Ok(ControlFlow::Continue(Some(review).filter(|_| event.number.is_some())));
            }
        }
        Ok(ControlFlow::Break(()))
    }

    /// Fetches the commit of an event. A comment on a commit is only valid for the head of its
    /// branch; if the head is a different commit, it is returned as the inner error.
    async fn fetch_commit(
        &self,
        repository: &Repository,
        forge: Option<Forge>,
        event: &Event,
    ) -> Result<Result<Checkout, String>, StepError> {
        if event.kind != EventKind::Push || !event.anew {
            // With Bitbucket, the target repository does not contain the commits of a pull request
            // from a fork.
            let is_bitbucket = matches!(
                repository.forge.or(forge),
                Some(Forge::Bitbucket | Forge::BitbucketServer)
            );
            let fork = (is_bitbucket && event.is_from_fork())
                .then(|| repository_urls(repository, forge, event).1)
                .filter(|fork| is_same_server(fork, &repository.url));
            let fetched = Checkout::fetch(&self.checkout_dir, repository, event, fork.as_deref());
            return fetched.await.map(Ok);
        }
        let of_branch = Event { commit: String::new(), ..event.clone() };
        let newest = Checkout::fetch(&self.checkout_dir, repository, &of_branch, None).await?;
        Ok(match newest.commit.starts_with(&event.commit) {
            true => Ok(newest),
            false => Err(format!(
                "the latest commit of {} is {}; comment on that commit, or select another branch with /test branch:NAME",
                event.target_branch, newest.commit
            )),
        })
    }

    async fn start_run(
        &self,
        trigger: &RunTrigger<'_>,
        run: &SelectedRun,
        outcome: &mut DeliveryOutcome,
    ) -> Result<(), StepError> {
        let RunTrigger { repository, delivery, event, checkout, .. } = *trigger;
        let started = match self.handle.start_selected_run(trigger, run).await? {
            Ok(started) => started.run,
            Err(findings) => {
                if let Some(first) = findings.first() {
                    let report = create_failed_status(repository, checkout, event, first);
                    outcome.reports.push(report);
                }
                outcome.findings.extend(findings);
                return Ok(());
            }
        };
        let mut finding = TriggerResult { name: run.name.clone(), ..TriggerResult::default() };
        finding.run = Some(started.id.clone());
        if started.labels.get(DELIVERY_LABEL) != Some(&to_label_value(&delivery.id)) {
            "was started by an earlier delivery for the same event".clone_into(&mut finding.why);
            outcome.findings.push(finding);
            return Ok(());
        }
        outcome.findings.push(finding);
        self.cancel_superseded_runs(trigger, run, &started).await?;
        let name = repository.commit_status_name(Some(&run.name));
        outcome.reports.push(StatusReport {
            run: Some(started.id),
            keep: run.keep,
            ..StatusReport::new(event, &checkout.commit, name)
        });
        Ok(())
    }

    /// Drops the runs of a push that also match an open pull request for the same commit. The pull
    /// request event will start those runs instead.
    async fn leave_runs_to_pull_request(
        &self,
        repository: &Repository,
        delivery: &Delivery,
        event: &Event,
        runs: &mut Vec<SelectedRun>,
        outcome: &mut DeliveryOutcome,
    ) {
        let is_for_both = |run: &SelectedRun| {
            run.annotations.iter().any(|(key, value)| {
                key.starts_with(PIPELINES_AS_CODE_PREFIX) && value.contains("pull_request")
            })
        };
        if !runs.iter().any(is_for_both) {
            return;
        }
        let request = fetch_pull_request(&self.client, repository, delivery.forge, event).await;
        let Some(request) = request else { return };
        let annotation_event = to_annotation_event(repository, &request, None);
        runs.retain(|run| {
            let is_its = answer(&run.annotations, &annotation_event) == Ok(TriggerDecision::Starts);
            if is_its {
                let why = format!("it is started by {}", request.what());
                outcome.findings.push(TriggerResult {
                    name: run.name.clone(),
                    why,
                    ..TriggerResult::default()
                });
            }
            !is_its
        });
    }
}

/// Reports that the runs of a pull request need an approval from a user with write permission.
fn require_approval(
    repository: &Repository,
    event: &Event,
    why: &str,
    runs: &[SelectedRun],
    outcome: &mut DeliveryOutcome,
) {
    let why = format!("{why}; a user with write permission must first comment /ok-to-test");
    let held = |run: &SelectedRun| TriggerResult {
        name: run.name.clone(),
        why: why.clone(),
        ..TriggerResult::default()
    };
    outcome.findings.extend(runs.iter().map(held));
    outcome.reports.push(create_held_status(repository, event));
}

/// Sets a commit status which says that the run will start later.
fn announce_later_start(
    trigger: &RunTrigger<'_>,
    run: &SelectedRun,
    why: String,
    outcome: &mut DeliveryOutcome,
) {
    let name = trigger.repository.commit_status_name(Some(&run.name));
    outcome.reports.push(StatusReport {
        verdict: Some(CommitState::Running),
        text: format!("Waiting: {why}"),
        ..StatusReport::new(trigger.event, &trigger.checkout.commit, name)
    });
    outcome.waiting_reason.get_or_insert(why);
}

/// Converts a Git event to the form used for matching PipelineRun annotations.
fn to_annotation_event(
    repository: &Repository,
    event: &Event,
    payload: Option<WebhookPayload>,
) -> as_code::TriggerEvent {
    let kind = match event.kind {
        EventKind::Push => as_code::TriggerKind::Push,
        _ => as_code::TriggerKind::PullRequest,
    };
    as_code::TriggerEvent {
        event_type: event.event_type.clone(),
        source_branch: event.source_branch.clone(),
        title: event.title.clone(),
        target_url: event.target_url.clone(),
        source_url: event.source_url.clone(),
        labels: event.labels.clone(),
        payload,
        params: event_params(repository, event),
        ..as_code::TriggerEvent::new(kind, &event.target_branch)
    }
}

/// Like [`to_annotation_event`], but adds the webhook payload, the text of the comment and, if any
/// annotation needs them, the changed files.
async fn to_complete_annotation_event(
    repository: &Repository,
    delivery: &Delivery,
    event: &Event,
    sources: &[Source],
    checkout: &Checkout,
) -> Result<as_code::TriggerEvent, StepError> {
    let payload = delivery.payload.as_deref().and_then(|text| WebhookPayload::parse(text).ok());
    let mut annotation_event = to_annotation_event(repository, event, payload);
    let is_comment =
        event.kind == EventKind::Comment && CommentCommand::parse(&event.comment).is_none();
    annotation_event.comment = is_comment.then(|| event.comment.clone());
    let words = ["on-path-change", "pathChanged", "files."];
    if sources.iter().any(|source| words.iter().any(|word| source.text.contains(word))) {
        annotation_event.files = checkout.find_changed_files(event).await?;
    }
    Ok(annotation_event)
}

/// Creates a failed commit status that contains an error in the repository's files.
fn create_failed_status(
    repository: &Repository,
    checkout: &Checkout,
    event: &Event,
    found: &TriggerResult,
) -> StatusReport {
    StatusReport {
        verdict: Some(CommitState::Failed),
        text: found.why.clone(),
        ..StatusReport::new(
            event,
            &checkout.commit,
            repository.commit_status_name(Some(&found.name)),
        )
    }
}
