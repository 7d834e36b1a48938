//! Repeats the original event when a user clicks "Re-run" on a GitHub check.
//!
//! GitHub's webhook names the same branch for all checks of a commit, and lacks the labels and the
//! other fields of a pull request. The stored checks know the event that has selected each of them.

use tenon_checks::{CommitChecks, SUMMARY, Store, Suite};
use tenon_forge::{AuthorTrust, CommentCommand, Delivery, Event, EventKind, Repository, Stage};

use super::{RepositoryWorker, StepError};
use crate::object_keys::delivery_key;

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
            let check = name.and_then(|name| suite.checks.get(name));
            let id = check.map_or(&suite.delivery, |check| &check.delivery);
            let (original, _) =
                self.read::<Delivery>(delivery_key(&repository.name, id)).await?.unzip();
            let (event, payload) = repeat_event(&click, suite, name, original.unwrap_or_default());
            let repeated = Delivery { events: vec![event], payload, ..delivery.clone() };
            if position == 0 {
                *delivery = repeated;
            } else {
                let id = format!("{position}-{}", delivery.id);
                let key = delivery_key(&repository.name, &id);
                self.write(key, &Delivery { id, begun_by: Vec::new(), ..repeated }, 0).await?;
            }
        }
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
        // GitHub offers the button only to users with write permission.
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
