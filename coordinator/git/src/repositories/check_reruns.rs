//! Repeats the original event of a check, for GitHub's button "Re-run" and for `/retest`.
//!
//! GitHub's webhook names the same branch for all checks of a commit, and lacks the labels and the
//! other fields of a pull request. The stored checks know the event that has selected each of them.

use std::collections::BTreeSet;

use tenon_checks::{CommitChecks, Coverage, SUMMARY, Store, Suite};
use tenon_forge::{AuthorTrust, CommentCommand, Delivery, Event, EventKind, Repository, Stage};
use tenon_service::StepError;
use tenon_service::object_keys::delivery_key;

use super::RepositoryWorker;
use super::forge_requests::can_write;
use super::start_runs::FetchedEvent;

const UNKNOWN_CHECK: &str = "this check is too old or belongs to a fork, so the button cannot \
    repeat it; comment /retest on the commit or pull request";

impl RepositoryWorker {
    /// Replaces the event and the payload of a click with the original ones. If the click repeats
    /// the checks of several sources, the others get deliveries of their own. Ends the delivery if
    /// the check is unknown.
    pub(super) async fn restore_original_event(
        &self,
        repository: &Repository,
        delivery: &mut Delivery,
    ) -> Result<(), StepError> {
        let click =
            delivery.events.first().filter(|event| event.is_rerun && !event.is_on_own_branch);
        let Some(click) = click.cloned() else { return Ok(()) };
        let stored = self.checks_of(repository).read::<CommitChecks>(&click.commit).await?;
        let (checks, _) = stored.unwrap_or_default();
        let mut targets = find_targets(&checks, &click);
        targets.retain(|(suite, _)| {
            suite.event.is_own_code() && repository.accepts(&suite.registration)
        });
        if targets.is_empty() && !click.check.is_empty() {
            delivery.message = format!("{}: {UNKNOWN_CHECK}", click.what());
            delivery.stage = Stage::Done;
        }
        for (position, (suite, name)) in targets.into_iter().enumerate().rev() {
            let repeated =
                self.create_repetition(repository, delivery, &click, suite, name).await?;
            if position == 0 {
                *delivery = repeated;
            } else {
                self.store_repetition(repository, repeated).await?;
            }
        }
        Ok(())
    }

    /// For `/retest` or `/test` on a pull request, repeats the unsuccessful checks that keep its summary
    /// red although the comment has not `selected` them: those of its branch, and of a removed label.
    /// Also repeats the push to its branch if `[skip ci]` has suppressed the runs of that push.
    pub(super) async fn repeat_other_checks(
        &self,
        FetchedEvent { repository, delivery, event, .. }: FetchedEvent<'_>,
        selected: &BTreeSet<String>,
    ) -> Result<(), StepError> {
        let command = CommentCommand::parse(&event.comment);
        let repeats =
            matches!(command, Some(CommentCommand::Retest(_) | CommentCommand::Test(None)));
        if !repeats || event.number.is_none() || event.is_rerun || !event.is_own_code() {
            return Ok(());
        }
        let stored = self.checks_of(repository).read::<CommitChecks>(&event.commit).await?;
        let (checks, _) = stored.unwrap_or_default();
        let mut targets = Vec::new();
        for suite in checks.suites.iter().filter(|suite| repository.accepts(&suite.registration)) {
            let known = &suite.event;
            let is_branch = known.number.is_none()
                && known.target_branch == event.source_branch
                && !suite.targets_main;
            let is_request =
                known.number == event.number && known.target_branch == event.target_branch;
            if is_branch && suite.coverage == Coverage::Suppressed && event.selects_all() {
                targets.push((suite, None));
                continue;
            }
            for (name, check) in &suite.checks {
                let has_failed =
                    !check.runs.is_empty() && check.verdict.is_final() && !check.verdict.is_green();
                let is_meant = event.named_run().is_none_or(|named| named == *name);
                if has_failed && is_meant && (is_branch || is_request && !selected.contains(name)) {
                    targets.push((suite, Some(name.as_str())));
                }
            }
        }
        // The runs of a branch can get more Secrets than those of its pull request.
        if targets.is_empty()
            || !can_write(&self.client, repository, delivery.forge, event.author()).await?
        {
            return Ok(());
        }
        for (suite, name) in targets {
            let repeated = self.create_repetition(repository, delivery, event, suite, name).await?;
            // A command such as `/deploy` is only repeated by itself.
            let is_commanded = repeated.events.iter().any(Event::is_comment)
                || repeated.payload.is_none() && suite.event.number.is_some();
            if !is_commanded {
                self.store_repetition(repository, repeated).await?;
            }
        }
        Ok(())
    }

    /// Returns a copy of the delivery of `request` that repeats a check, or all checks of a suite.
    async fn create_repetition(
        &self,
        repository: &Repository,
        delivery: &Delivery,
        request: &Event,
        suite: &Suite,
        name: Option<&str>,
    ) -> Result<Delivery, StepError> {
        let check = name.and_then(|name| suite.checks.get(name));
        let id = check.map_or(&suite.delivery, |check| &check.delivery);
        let (original, _) =
            self.read::<Delivery>(delivery_key(&repository.name, id)).await?.unwrap_or_default();
        let (event, payload) = repeat_event(request, suite, name, original);
        Ok(Delivery { events: vec![event], payload, ..delivery.clone() })
    }

    /// Stores a repetition as a delivery of its own, unless an earlier attempt has done so.
    async fn store_repetition(
        &self,
        repository: &Repository,
        mut repeated: Delivery,
    ) -> Result<(), StepError> {
        let subject = repeated.events.first().map(|event| (event.source_key(), &event.only));
        repeated.id =
            tenon_forge::hash(format!("{} {} {subject:?}", repeated.id, repeated.again).as_bytes());
        repeated.retry();
        self.write(delivery_key(&repository.name, &repeated.id), &repeated, 0).await?;
        Ok(())
    }
}

/// Returns the suites that a click repeats, each with the name of the only check, if there is one.
fn find_targets<'a>(checks: &'a CommitChecks, click: &Event) -> Vec<(&'a Suite, Option<&'a str>)> {
    if click.check.is_empty() || click.only == SUMMARY {
        // A tag often starts a release, which only its own button repeats.
        let mut suites = checks.deciding_suites();
        suites.retain(|suite| !suite.event.target_branch.starts_with("refs/tags/"));
        return suites.into_iter().map(|suite| (suite, None)).collect();
    }
    // The check of an invalid file has no PipelineRun of its own.
    let owner = checks.find_owner(&click.check);
    Vec::from_iter(owner.map(|(suite, name)| (suite, name.filter(|name| !name.contains('/')))))
}

/// Returns the event and the payload that repeat a check, or all checks of a suite.
fn repeat_event(
    click: &Event,
    suite: &Suite,
    name: Option<&str>,
    original: Delivery,
) -> (Event, Option<String>) {
    let is_repeatable = |event: &Event| {
        let is_approval =
            matches!(CommentCommand::parse(&event.comment), Some(CommentCommand::OkToTest(_)));
        let fits = match name {
            Some(_) if event.kind == EventKind::Comment => !is_approval,
            Some(_) => !event.is_comment(),
            None => {
                !event.is_comment() && event.selects_all() && event.labels == suite.event.labels
            }
        };
        fits && event.has_same_source(&suite.event)
    };
    let (event, payload) = match original.events.into_iter().find(is_repeatable) {
        Some(event) => (event, original.payload),
        None => (suite.event.clone(), None),
    };
    let repeated = Event {
        commit: suite.event.commit.clone(),
        sender: click.sender.clone(),
        // Only users with write permission can ask for a repetition.
        standing: AuthorTrust::Trusted,
        pusher: String::new(),
        only: name.unwrap_or_default().to_owned(),
        review: None,
        skipped: false,
        anew: true,
        is_rerun: true,
        is_on_own_branch: true,
        ..event
    };
    (repeated, payload)
}
