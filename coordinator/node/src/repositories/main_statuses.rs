//! Keeps pull requests, tags and other branches from changing the commit statuses of a main branch.
//!
//! Statuses belong to commits, and anybody can open a pull request for a commit of the main branch.
//! A fast-forward merge also moves the commit of a pull request to the main branch.

use std::collections::BTreeSet;

use tenon_fault::Result;
use tenon_forge::{CommitState, Delivery, Event, EventKind, Repository, StatusReport};

use super::checkout::{BranchHead, Checkout};
use super::outcome::DeliveryOutcome;
use super::verified_origin::is_main_branch;
use super::{RepositoryWorker, StepError};

impl RepositoryWorker {
    /// Applies [`limit_statuses_of_requests`] to the statuses of a delivery.
    pub(super) async fn protect_statuses_of_main_branch(
        &self,
        repository: &Repository,
        outcome: &mut DeliveryOutcome,
    ) -> Result<()> {
        let DeliveryOutcome { reports, default_head, .. } = outcome;
        if reports.iter().all(|report| report.request.is_none()) {
            return Ok(());
        }
        let deliveries = self.deliveries_of(&repository.name).await?;
        let main_commits = find_main_commits(&deliveries, default_head.as_ref());
        limit_statuses_of_requests(reports, &deliveries, &main_commits);
        Ok(())
    }
}

/// Removes or renames the statuses of a pull request whose commit also has another source.
///
/// A status without a run never replaces that of another source's run. On a commit of the main
/// branch it is not sent at all, and the status of a run gets a name of its own. If this hides an
/// error, the pull request's runs get no status either, so that it does not look green.
fn limit_statuses_of_requests(
    reports: &mut Vec<StatusReport>,
    deliveries: &[Delivery],
    main_commits: &BTreeSet<&str>,
) {
    let replaces_run = |report: &StatusReport| {
        deliveries.iter().flat_map(|delivery| &delivery.reports).any(|other| {
            other.run.is_some()
                && other.request != report.request
                && (&other.commit, &other.name) == (&report.commit, &report.name)
        })
    };
    reports.retain(|it| {
        it.request.is_none() || it.run.is_some() || it.is_skipped || !replaces_run(it)
    });
    let is_on_main = |it: &StatusReport| it.request.is_some() && main_commits.contains(&*it.commit);
    let errors =
        reports.iter().filter(|it| is_on_main(it) && it.verdict == Some(CommitState::Failed));
    let requests_with_errors: BTreeSet<Option<u64>> = errors.map(|it| it.request).collect();
    reports.retain_mut(|report| {
        if !is_on_main(report) {
            return true;
        }
        report.name = name_with_source(report);
        report.run.is_some() && !requests_with_errors.contains(&report.request)
    });
}

/// Marks the statuses without a run, such as errors and skipped runs, if their event belongs to the
/// main branch. The status of a run gets this mark from the run's origin.
pub(super) async fn mark_statuses_of_main_branch(
    reports: &mut [StatusReport],
    checkout: &Checkout,
    event: &Event,
) -> Result<(), StepError> {
    if event.kind == EventKind::Push && reports.iter().any(|report| report.run.is_none()) {
        let default_branch = checkout.find_default_branch().await?;
        let is_main = is_main_branch(&event.full_ref(), default_branch.as_deref());
        let without_run = reports.iter_mut().filter(|report| report.run.is_none());
        without_run.for_each(|report| report.is_of_main_branch = is_main);
    }
    Ok(())
}

/// Returns the known commits of the main branch: its head, and those of stored pushes, even if they
/// have started no run.
fn find_main_commits<'a>(
    deliveries: &'a [Delivery],
    head: Option<&'a BranchHead>,
) -> BTreeSet<&'a str> {
    // A comment on a commit also has the kind `Push`, but its author chooses the commit.
    let is_push_to_main = |event: &&Event| {
        event.kind == EventKind::Push
            && !event.anew
            && !event.is_comment()
            && is_main_branch(&event.full_ref(), head.map(|head| &*head.branch))
    };
    let pushes = deliveries.iter().flat_map(|delivery| &delivery.events).filter(is_push_to_main);
    let reports = deliveries.iter().flat_map(|delivery| &delivery.reports);
    let started = reports.filter(|report| report.is_of_main_branch).map(|report| &*report.commit);
    pushes.map(|push| &*push.commit).chain(started).chain(head.map(|head| &*head.commit)).collect()
}

/// Returns the name under which a status is sent now. If the main branch has a status with the
/// report's name on the same commit, the status of any other source gets a name of its own.
pub(super) fn current_status_name(deliveries: &[Delivery], report: &StatusReport) -> String {
    if report.is_of_main_branch {
        return report.name.clone();
    }
    let is_taken = deliveries.iter().flat_map(|delivery| &delivery.reports).any(|other| {
        other.is_of_main_branch && other.commit == report.commit && other.name == report.name
    });
    if is_taken { name_with_source(report) } else { report.name.clone() }
}

/// Returns the name of a status together with its pull request, tag or branch.
pub(super) fn name_with_source(report: &StatusReport) -> String {
    match (report.request, report.branch.strip_prefix("refs/tags/")) {
        (Some(number), _) => format!("{} (pull request {number})", report.name),
        (None, Some(tag)) => format!("{} (tag {tag})", report.name),
        (None, None) => format!("{} (branch {})", report.name, report.branch),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_of_a_pull_request_neither_replaces_a_run_nor_leaves_only_green_statuses() {
        let report = |name: &str, request, has_run: bool| StatusReport {
            name: name.to_owned(),
            commit: "c".to_owned(),
            request,
            run: has_run.then(|| "run".to_owned()),
            verdict: (!has_run).then_some(CommitState::Failed),
            ..StatusReport::default()
        };
        let sent = |earlier: Vec<StatusReport>, main_commit| -> Vec<String> {
            let mut reports = vec![report("lint", Some(7), true), report("test", Some(7), false)];
            let deliveries = [Delivery { reports: earlier, ..Delivery::default() }];
            limit_statuses_of_requests(&mut reports, &deliveries, &[main_commit].into());
            reports.into_iter().map(|report| report.name).collect()
        };
        assert_eq!(sent(Vec::new(), "other"), ["lint", "test"]);
        assert_eq!(sent(vec![report("test", None, true)], "other"), ["lint"]);
        assert_eq!(sent(vec![report("test", Some(6), true)], "other"), ["lint"]);
        assert_eq!(sent(vec![report("test", None, true)], "c"), ["lint (pull request 7)"]);
        assert!(sent(Vec::new(), "c").is_empty());
    }

    #[test]
    fn a_former_main_branch_does_not_replace_a_status_of_the_current_one() {
        let report = |branch: &str, commit: &str, is_of_main_branch| StatusReport {
            name: "ci".to_owned(),
            commit: commit.to_owned(),
            branch: branch.to_owned(),
            is_of_main_branch,
            ..StatusReport::default()
        };
        let reports = vec![report("master", "old", true), report("trunk", "new", true)];
        let deliveries = [Delivery { reports, ..Delivery::default() }];
        let name = |report| current_status_name(&deliveries, &report);
        assert_eq!(name(report("master", "new", false)), "ci (branch master)");
        assert_eq!(name(report("trunk", "new", true)), "ci");
    }
}
