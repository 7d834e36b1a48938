//! Starts the runs for a webhook delivery: checks that an event may start runs, reads the
//! PipelineRuns in the repository's files, selects those that match the event, and submits them.
//! The files of a commit that is not admitted are never read.
//!
//! Each step can be repeated by the same leader or by the next one. The files of a commit never
//! change, and the idempotency keys prevent a run from starting twice.

use tenon_engine::origin::DELIVERY_LABEL;
use tenon_forge::{
    Admission, CommentCommand, Delivery, Event, EventKind, Forge, Repository, Review, Stage,
    StatusReport, TriggerResult, UserTrust, find_first_delivery, is_same_server,
};
use tenon_tekton::load::MAX_YAML_SIZE;

use super::annotation_event::AnnotationEvent;
use super::check_reruns::restore_source;
use super::checkout::{Checkout, Revision};
use super::comment_text::has_free_text;
use super::commit_parser::CommitParser;
use super::existing_runs::RelatedRuns;
use super::forge_requests::{can_write, complete_comment_event, fetch_pull_request};
use super::main_statuses::mark_statuses_of_main_branch;
use super::outcome::DeliveryOutcome;
use super::path_filters::create_skipped_statuses;
use super::registration::ARRIVED_BEFORE_MOVE;
use super::run_metadata::find_main_branch;
use super::secrets::{describe_withheld_secrets, find_withheld_credentials};
use super::selection::{
    MatchRuns, NO_TRIGGERS, RunFilter, SelectRuns, SelectedRun, Selection, may_be_large,
};
use super::start_statuses::{
    announce_later_start, create_failed_status, report_error, reports_errors, require_approval,
};
use super::submit::{RunTrigger, repository_urls, run_name_label, to_label_value};
use super::verified_origin::is_main_branch;
use super::{MAX_TOKEN_AGE, RepositoryWorker, StepError};
use crate::cpu_budget;
use crate::parser::NoQuestion;

/// The message for an event that starts no runs because of its commit message.
const SKIPPED_BY_COMMIT_MESSAGE: &str = "the commit message contains [skip ci]";
/// The message for a run whose files contain the params or text of a comment on a commit.
const HAS_PARAMS: &str = "uses the params or text of the comment, so it sets no commit status and gets no Secrets that are limited to a branch or tag";
/// The message for a commit without pipeline files.
const NO_PIPELINE_FILES: &str = "this commit has no directory .tekton, which must contain the PipelineRuns; `tenon init` creates it";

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
        let repository = &*self.with_token(repository, MAX_TOKEN_AGE).await?;
        let mut outcome = DeliveryOutcome::default();
        let mut events = delivery.events.clone();
        for (position, event) in (0..).zip(&mut events) {
            if event.is_own_code() {
                cpu_budget::raise(cpu_budget::TRUSTED + cpu_budget::PER_REF * position);
            }
            match self.process_event(repository, delivery, event, &mut outcome).await {
                // The runs of the other branches and tags must still get their statuses.
                Err(StepError::Permanent(why)) if position > 0 => {
                    let name = event.what();
                    outcome.findings.push(TriggerResult { name, why, failed: true, run: None });
                }
                processed => processed?,
            }
            outcome.truncate();
        }
        self.protect_statuses_of_main_branch(repository, &mut outcome).await?;
        for report in &mut outcome.reports {
            let is_it = |it: &&StatusReport| {
                (&it.commit, &it.name, &it.branch) == (&report.commit, &report.name, &report.branch)
            };
            if let Some(before) = delivery.reports.iter().find(is_it) {
                report.shown_as.clone_from(&before.shown_as);
                // The forge already shows this state.
                let is_unchanged = before.run == report.run && before.text == report.text;
                report.told = before.told.filter(|_| is_unchanged);
            }
        }
        if outcome.reports.iter().any(|report| report.run.is_none()) {
            // If several deliveries report the same commit, an error in its files is sent to the
            // forge only once.
            let others = self.valid_deliveries_of(repository).await?;
            let others = others.iter().filter(|it| it.id != delivery.id);
            let reported: Vec<&StatusReport> = others.flat_map(|it| &it.reports).collect();
            let is_same = |one: &StatusReport, other: &StatusReport| {
                (&one.commit, &one.name, &one.text) == (&other.commit, &other.name, &other.text)
                    && (other.is_of_main_branch || !one.is_of_main_branch)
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
        if !event.check.is_empty()
            && let Err(why) = restore_source(event, &self.valid_deliveries_of(repository).await?)
        {
            outcome.add_message(event, why);
            return Ok(());
        }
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
        if event.skipped && event.kind == EventKind::Push {
            outcome.add_message(event, SKIPPED_BY_COMMIT_MESSAGE);
            return Ok(());
        }
        // A reviewer may see the commit even if it cannot be fetched.
        self.remember_commit(repository, delivery, event).await?;
        complete_comment_event(&self.client, repository, forge, event).await?;
        let checkout = match self.fetch_commit(repository, forge, event).await? {
            Ok(checkout) => checkout,
            Err(why) => {
                outcome.add_message(event, why);
                return Ok(());
            }
        };
        event.commit.clone_from(&checkout.commit);
        if event.kind != EventKind::Push {
            outcome.default_head = checkout.find_default_head().await?;
        }
        let (admission, history) = self.admit(repository, delivery, event, &checkout).await?;
        // Some webhooks do not contain the commit message, and neither does a comparison of
        // branches.
        if event.is_skipped_by_message(&checkout.message) || event.skipped && !event.is_comment() {
            outcome.add_message(event, SKIPPED_BY_COMMIT_MESSAGE);
            return Ok(());
        }
        if event.first.is_empty() && !event.anew {
            let all = self.valid_deliveries_of(repository).await?;
            event.first = find_first_delivery(delivery, event, &all);
        }
        if event.title.is_empty() {
            event.title.clone_from(&checkout.title);
        }
        match admission {
            Admission::Start(review) => {
                cpu_budget::raise(cpu_budget::TRUSTED);
                // Only the runs record this approval. If the delivery stored it, a repetition of
                // the delivery would ignore that the approval of a contributor was withdrawn.
                let event = &Event { review, ..event.clone() };
                let approval = self.accept_approval(repository, delivery, event, outcome).await?;
                self.start_admitted_event(repository, delivery, event, &checkout, outcome).await?;
                // A green status is sent last, so that the commit never looks green before its runs.
                let status = self.approval_status(repository, event, approval, outcome).await?;
                outcome.reports.extend(status);
                let status =
                    self.settle_foreign_hold(repository, event, &checkout, outcome).await?;
                outcome.reports.extend(status);
            }
            Admission::Cancel(name) => {
                let related_runs = RelatedRuns::for_event(repository, event, name.as_deref());
                let ended = self.cancel_runs(&related_runs, false).await?;
                outcome.add_message(event, format!("cancelled {ended} runs"));
            }
            Admission::Hold(_) if !checkout.has_pipeline_directory().await? => {
                outcome.add_message(event, NO_PIPELINE_FILES);
            }
            Admission::Hold(why) => {
                self.hold_request(repository, delivery, event, &why).await?;
                let has_changed = !history.has_only(&event.commit, i64::MAX);
                require_approval(event, &why, has_changed, outcome);
                outcome.reports.extend(self.held_status(repository, event, has_changed).await?);
            }
            Admission::Rejected(review) => {
                outcome.add_message(event, review.describe());
                self.release_commit(repository, event).await?;
                outcome.reports.extend(self.rejection_status(repository, event, &review).await?);
            }
            Admission::Refused(why) => outcome.add_message(event, why),
        }
        Ok(())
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

    /// Starts the runs of an admitted event, and reports its errors.
    async fn start_admitted_event(
        &self,
        repository: &Repository,
        delivery: &Delivery,
        event: &Event,
        checkout: &Checkout,
        outcome: &mut DeliveryOutcome,
    ) -> Result<(), StepError> {
        let has_text = event.is_own_code() && has_free_text(event);
        let refuses_text = has_text
            && !can_write(&self.client, repository, delivery.forge, event.author()).await?;
        let earlier_reports = outcome.reports.len();
        match self.start_event(repository, delivery, event, checkout, refuses_text, outcome).await {
            Err(StepError::Permanent(why)) => report_error(repository, event, why, outcome),
            started => started?,
        }
        outcome.add_listed_bytes(checkout.listed_bytes());
        if refuses_text || (has_text && event.kind == EventKind::Push) {
            // The text can be the cause of an error, or of a skipped run.
            let added = outcome.reports.split_off(earlier_reports.min(outcome.reports.len()));
            outcome.reports.extend(added.into_iter().filter(|report| report.run.is_some()));
        }
        let added = outcome.reports.get_mut(earlier_reports..).unwrap_or_default();
        mark_statuses_of_main_branch(added, checkout, event).await
    }

    /// Reads the files of an admitted event, and starts the runs that match it.
    async fn start_event(
        &self,
        repository: &Repository,
        delivery: &Delivery,
        event: &Event,
        checkout: &Checkout,
        refuses_comment_text: bool,
        outcome: &mut DeliveryOutcome,
    ) -> Result<(), StepError> {
        let command = CommentCommand::parse(&event.comment);
        outcome.check_file_bytes()?;
        let mut sources = checkout.read_pipeline_files().await?;
        if sources.is_empty() {
            outcome.add_message(event, NO_PIPELINE_FILES);
            return Ok(());
        }
        let file_bytes = sources.iter().map(|source| source.text.len()).sum();
        outcome.count_file_bytes(file_bytes)?;
        let annotation_event =
            AnnotationEvent::complete(repository, delivery, event, &sources, checkout).await?;
        outcome.check_operations()?;
        // Only large files need a slot, so that ordinary deliveries never wait for a slow server of
        // another repository. The files are not kept in memory during the wait.
        let (slots, mut slot) = (&self.handle.shared.delivery_slots, None);
        if may_be_large(&sources) {
            sources.clear();
            slot = Some(slots.acquire(&repository.namespace).await?);
            sources = checkout.read_pipeline_files().await?;
        }
        let named = match &command {
            Some(CommentCommand::Test(name) | CommentCommand::Retest(name)) => name.clone(),
            _ => Some(event.only.clone()).filter(|name| !name.is_empty()),
        };
        let filter = named.clone().map_or(RunFilter::Matching, RunFilter::Named);
        let load = SelectRuns { sources: sources.clone(), event: annotation_event, filter };
        cpu_budget::allow_parsing(file_bytes);
        let opened = CommitParser::open(&self.handle, load);
        if slot.is_some() {
            // Aliases can make the values much larger than their files.
            let size = opened.as_ref().map_or(MAX_YAML_SIZE, |(_, selection)| selection.yaml_size);
            outcome.count_file_bytes(size)?;
        }
        let (parser, selection) = opened?;
        let Selection { mut runs, findings, skipped, lacks_triggers, operations, .. } = selection;
        outcome.operations += operations;
        if let (Some(name), true) = (&named, runs.is_empty()) {
            outcome.add_message(event, format!("the files contain no PipelineRun {name}"));
        } else if lacks_triggers && runs.is_empty() {
            outcome.add_message(event, NO_TRIGGERS);
        }
        outcome.reports.extend(create_skipped_statuses(repository, event, &skipped));
        if reports_errors(event) {
            let failed = findings.iter().filter(|it| it.failed);
            outcome
                .reports
                .extend(failed.map(|it| create_failed_status(repository, checkout, event, it)));
        }
        outcome.findings.extend(findings);
        if runs.is_empty() {
            return Ok(());
        }
        let main_branch = find_main_branch(checkout, event).await?;
        let trigger = RunTrigger {
            repository: if event.is_own_code() { repository } else { &repository.for_fork() },
            delivery,
            event,
            parser: &parser,
            checkout,
            main_branch: main_branch.as_deref(),
            request: None,
            refuses_comment_text,
            newer_commits: Default::default(),
            other_checkouts: Default::default(),
        };
        // The run of a pull request cannot replace that of the main branch.
        let is_main = is_main_branch(&event.full_ref(), main_branch.as_deref());
        if event.kind == EventKind::Push && !event.anew && !is_main {
            self.leave_runs_to_pull_request(&trigger, &mut runs, outcome).await?;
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
        outcome.count_runs(runs.len())?;
        runs.iter().try_for_each(|run| outcome.count_parsed_bytes(run.parsed_bytes))?;
        for remark in find_withheld_credentials(&self.handle, repository, event, &sources) {
            outcome.add_message(event, remark);
        }
        let _slot = match slot {
            None if runs.iter().any(|run| run.adds_files) => {
                Some(slots.acquire(&repository.namespace).await?)
            }
            slot => slot,
        };
        for run in &runs {
            match self.start_run(&trigger, run, outcome).await {
                // A temporary failure must not prevent the start of the other runs.
                Err(StepError::Temporary(why)) => announce_later_start(&trigger, run, why, outcome),
                started => started?,
            }
            outcome.truncate();
        }
        Ok(())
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

    async fn start_run(
        &self,
        trigger: &RunTrigger<'_>,
        run: &SelectedRun,
        outcome: &mut DeliveryOutcome,
    ) -> Result<(), StepError> {
        let RunTrigger { repository, delivery, event, checkout, .. } = *trigger;
        let started = match self.handle.start_selected_run(trigger, run, outcome).await? {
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
        // A submitter's params could make a failing check pass. Such a run therefore cancels no
        // other run, and sets no commit status.
        if started.origin.as_ref().is_some_and(|origin| origin.submitter_params) {
            outcome.add_message(event, format!("{} {HAS_PARAMS}", run.name));
            return Ok(());
        }
        self.cancel_superseded_runs(trigger, run, &started).await?;
        let name = repository.commit_status_name(Some(&run.name));
        outcome.reports.push(StatusReport {
            run: Some(started.id),
            keep: run.keep,
            is_of_main_branch: started.main_branch,
            secret_help: describe_withheld_secrets(repository, event).unwrap_or_default(),
            ..StatusReport::new(event, &checkout.commit, name)
        });
        Ok(())
    }

    /// Drops the runs of a push that also match an open pull request for the same commit. The pull
    /// request event will start those runs instead.
    async fn leave_runs_to_pull_request(
        &self,
        trigger: &RunTrigger<'_>,
        runs: &mut Vec<SelectedRun>,
        outcome: &mut DeliveryOutcome,
    ) -> Result<(), StepError> {
        let RunTrigger { repository, delivery, event, checkout, parser, .. } = *trigger;
        if !runs.iter().any(|run| run.may_match_pull_request) {
            return Ok(());
        }
        let request = fetch_pull_request(&self.client, repository, delivery.forge, event).await;
        let Some(request) = request else { return Ok(()) };
        // Any reader can open a pull request between two branches, but it starts no runs.
        let author = self.check_users(repository, delivery, &request, checkout).await;
        if !matches!(author, Ok(UserTrust::Trusted)) || outcome.check_operations().is_err() {
            return Ok(());
        }
        let job = MatchRuns(AnnotationEvent::new(repository, &request));
        let matches = parser.run(&job, &mut NoQuestion::answer)?;
        outcome.operations += matches.operations;
        for run in runs.extract_if(.., |run| matches.positions.contains(&run.position)) {
            let why = format!("it is started by {}", request.what());
            outcome.findings.push(TriggerResult { name: run.name, why, ..Default::default() });
        }
        Ok(())
    }
}
