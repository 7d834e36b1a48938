//! Makes the errors visible that prevent runs: as failed checks, and as failed runs.

use tenon_checks::{CommitAge, Coverage, FILES_PIPELINE, Selection, Verdict};
use tenon_engine::VerifiedOrigin;
use tenon_fault::{Result, codes};
use tenon_forge::{CommitState, Delivery, Event, Repository, TriggerResult};
use tenon_replica::command::IdempotencyKey;
use tenon_service::StepError;

use super::RepositoryWorker;
use super::checkout::Checkout;
use super::manual_start::to_fault;
use super::outcome::{DeliveryOutcome, MAX_ERROR_STATUSES, shorten};
use super::run_metadata::{commit_details, run_context};
use super::submit::{IDEMPOTENCY_REQUEST, RunTrigger, is_rejection};
use super::verified_origin::{origin_of_event, verified_origin};
use crate::failed_starts::FailedStart;

/// An event whose runs cannot start.
#[derive(Clone, Copy)]
pub(super) struct FailedEvent<'a> {
    pub repository: &'a Repository,
    pub delivery: &'a Delivery,
    pub event: &'a Event,
    /// `None` if the commit could not be fetched.
    pub checkout: Option<&'a Checkout>,
}

/// Creates the status for an error.
fn create_error_status(repository: &Repository, why: &str) -> Verdict {
    // Forges shorten the text. The settings show all of it, but are never public.
    let tab = if repository.is_public { "" } else { "/settings" };
    let page = format!("/repositories/{}{tab}", repository.name);
    Verdict::new(CommitState::Failed, &shorten(why)).with_page(page)
}

impl DeliveryOutcome {
    /// Records an error that prevents the remaining runs of an event, such as an exceeded limit.
    pub(super) fn add_error(&mut self, repository: &Repository, event: &Event, why: String) {
        self.add_message(event, &why);
        if !self.hides_errors {
            self.selection.coverage = Coverage::Failed(create_error_status(repository, &why));
            self.file_errors.push(why.clone());
        }
        self.findings.push(TriggerResult { name: event.what(), why, failed: true, run: None });
    }

    /// Adds a failed check for a PipelineRun or file. Returns `false` if the error gets no check.
    pub(super) fn add_failed_check(
        &mut self,
        repository: &Repository,
        error: &TriggerResult,
    ) -> bool {
        let checks = self.selection.checks.values();
        let errors = checks.filter(|check| check.verdict.state == CommitState::Failed).count();
        let is_shown = !self.hides_errors && errors < MAX_ERROR_STATUSES;
        if is_shown {
            self.selection.add(&shorten(&error.name), create_error_status(repository, &error.why));
        }
        is_shown
    }
}

impl RepositoryWorker {
    /// Gives a failed status to the commits of a delivery that is given up.
    pub(super) async fn report_failed_delivery(
        &self,
        repository: &Repository,
        delivery: &Delivery,
    ) -> Result<()> {
        for event in delivery.events.iter().take(MAX_ERROR_STATUSES) {
            let failed = FailedEvent { repository, delivery, event, checkout: None };
            let reported = self.report_unread_event(failed, &delivery.message).await;
            reported.map_err(to_fault(codes::UNAVAILABLE_REPOSITORY))?;
        }
        Ok(())
    }

    /// Reports that the commit of an event could not be read.
    pub(super) async fn report_unread_event(
        &self,
        failed: FailedEvent<'_>,
        why: &str,
    ) -> Result<(), StepError> {
        let FailedEvent { repository, delivery, event, .. } = failed;
        // Anybody can write a comment. Only its runs that wait for their start can fail.
        let has_checks = event.reports_state() || !event.first.is_empty();
        if !has_checks || !event.has_full_commit() || !repository.accepts(&delivery.registration) {
            return Ok(());
        }
        let store = self.checks_of(repository);
        let mut event = event.clone();
        let mut selection =
            Selection::begin(&store, &delivery.id, &mut event, CommitAge::Unknown).await?;
        (selection.forge, selection.is_admitted) = (delivery.forge, event.is_own_code());
        selection.coverage = Coverage::Failed(create_error_status(repository, why));
        selection.finish(&store).await?;
        if selection.is_admitted {
            self.record_file_errors(failed, &selection, why).await?;
        }
        Ok(())
    }

    /// Records one failed run for the errors that belong to no started PipelineRun.
    pub(super) async fn record_file_errors(
        &self,
        failed: FailedEvent<'_>,
        selection: &Selection,
        message: &str,
    ) -> Result<(), StepError> {
        let FailedEvent { repository, delivery, event, .. } = failed;
        let main_branch = selection.main_branch.as_deref();
        let mut origin = origin_of_event(repository, delivery, event, main_branch, FILES_PIPELINE);
        // Without a commit, the usual names are the only sign of a main branch.
        origin.is_main_branch &= main_branch.is_some() || failed.checkout.is_none();
        origin.is_outdated = matches!(selection.age, CommitAge::ReplacedBy(_));
        self.record_failed_run(failed, origin, message).await
    }

    /// Records a failed run for a selected PipelineRun that cannot start.
    pub(super) async fn record_invalid_run(
        &self,
        trigger: &RunTrigger<'_>,
        error: &TriggerResult,
    ) -> Result<(), StepError> {
        let RunTrigger { repository, delivery, event, checkout, .. } = *trigger;
        let mut origin = verified_origin(trigger, &error.name, false);
        self.handle.mark_late_run(trigger, &mut origin).await?;
        let failed = FailedEvent { repository, delivery, event, checkout: Some(checkout) };
        self.record_failed_run(failed, origin, &error.why).await
    }

    async fn record_failed_run(
        &self,
        FailedEvent { repository, delivery, event, checkout }: FailedEvent<'_>,
        origin: VerifiedOrigin,
        message: &str,
    ) -> Result<(), StepError> {
        // The key differs from that of the real run, which a later attempt may be able to start.
        let purpose = format!("{} (error {})", origin.pipeline, checkout.is_some());
        let key = delivery.idempotency_key(repository, event, &purpose);
        let start = FailedStart {
            name: origin.pipeline.clone(),
            origin,
            message: message.to_owned(),
            details: checkout.map(|checkout| commit_details(checkout, event)).unwrap_or_default(),
            context: checkout.map(|checkout| run_context(checkout, repository)),
            key: Some(IdempotencyKey { key, request: IDEMPOTENCY_REQUEST.to_owned() }),
        };
        match self.handle.record_failed_start(start).await {
            Err(fault) if !is_rejection(&fault) => Err(fault.into()),
            Err(error) => {
                tracing::warn!(repository = repository.name, %error, "cannot record a run that has failed to start");
                Ok(())
            }
            Ok(_) => Ok(()),
        }
    }
}
