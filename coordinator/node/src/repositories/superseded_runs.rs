//! Cancels the runs for older commits of a pull request or branch when a new run starts.
//!
//! Webhook deliveries can arrive in any order, so the run that starts last is not always the run
//! for the latest commit. The Git server is therefore asked for the latest commit.

use tenon_forge::{Delivery, Event, EventKind};
use tenon_proto::control::v1::Run;

use super::existing_runs::RelatedRuns;
use super::selection::SelectedRun;
use super::submit::RunTrigger;
use super::{RepositoryWorker, StepError};

/// Whether the commit of an event is still the latest commit of its branch or pull request.
#[derive(Clone, Debug, PartialEq, Eq)]
enum CommitAge {
    Latest,
    /// The branch has moved on to the commit with this ID.
    ReplacedBy(String),
    /// The Git server reports another commit, but its information may be out of date.
    Unknown,
}

impl RepositoryWorker {
    /// Cancels the active runs of the same PipelineRun that the run `started` replaces. If
    /// `started` is for an outdated commit, and the latest commit has an active run, cancels
    /// `started` instead.
    pub(super) async fn cancel_superseded_runs(
        &self,
        trigger: &RunTrigger<'_>,
        selected: &SelectedRun,
        started: &Run,
    ) -> Result<(), StepError> {
        let RunTrigger { repository, delivery, event, .. } = *trigger;
        if !cancels_older_runs(selected, event) {
            return Ok(());
        }
        let related = RelatedRuns::for_event(repository, event, Some(&selected.name));
        let mut others = self.find_active_runs(&related, false).await?;
        // Run IDs are sorted by time. By default, a repeated run for the same commit replaces none.
        others.retain(|run| {
            run.id < started.id && (selected.cancels == Some(true) || run.commit != started.commit)
        });
        if others.is_empty() {
            return Ok(());
        }
        let is_requested_by_user = event.anew || delivery.again > 0;
        let superseded = match self.find_commit_age(trigger).await? {
            CommitAge::Latest => others,
            CommitAge::ReplacedBy(latest)
                if !is_requested_by_user && others.iter().any(|run| run.commit == latest) =>
            {
                vec![started.clone()]
            }
            CommitAge::ReplacedBy(_) | CommitAge::Unknown => Vec::new(),
        };
        self.cancel_all(&superseded, "replaced by a newer run").await
    }

    async fn find_commit_age(&self, trigger: &RunTrigger<'_>) -> Result<CommitAge, StepError> {
        let RunTrigger { repository, event, checkout, .. } = *trigger;
        let names = head_refs(event);
        let patterns: Vec<&str> = names.iter().map(String::as_str).collect();
        let listed = checkout.list_remote_refs(&patterns).await?;
        Ok(match age_from_refs(event, &names, &listed) {
            Some(age) => age,
            None => age_from_deliveries(event, &self.valid_deliveries_of(repository).await?),
        })
    }
}

/// Returns whether a new run replaces older runs. This is the default for pull requests, and the
/// annotation `cancel-in-progress` overrides it.
fn cancels_older_runs(selected: &SelectedRun, event: &Event) -> bool {
    selected.cancels.unwrap_or(event.number.is_some())
}

/// Returns the Git refs that can contain the latest commit for an event, the most reliable first.
pub(super) fn head_refs(event: &Event) -> Vec<String> {
    let mut names = Vec::new();
    // A branch of a fork can have the same name as an unrelated branch of this repository.
    if event.kind == EventKind::Push || event.is_on_own_branch {
        names.push(format!("refs/heads/{}", event.source_branch));
    }
    if let Some(number) = event.number {
        names.extend([
            format!("refs/pull/{number}/head"),
            format!("refs/merge-requests/{number}/head"),
            format!("refs/pull-requests/{number}/from"),
        ]);
    }
    names
}

/// Returns the commit and the name of the first of the refs `names` that occurs in `listed`, the
/// output of `git ls-remote`.
pub(super) fn find_head_ref<'a>(names: &[String], listed: &'a str) -> Option<(&'a str, &'a str)> {
    let refs = || listed.lines().filter_map(|line| line.split_once('\t'));
    names.iter().find_map(|wanted| refs().find(|(_, name)| name == wanted))
}

/// Compares the commit of an event with the result of [`find_head_ref`].
fn age_from_refs(event: &Event, names: &[String], listed: &str) -> Option<CommitAge> {
    let (commit, name) = find_head_ref(names, listed)?;
    Some(if commit == event.commit {
        CommitAge::Latest
    } else if name.starts_with("refs/heads/") {
        CommitAge::ReplacedBy(commit.to_owned())
    } else {
        // A forge may update the ref of a pull request after it has sent the webhook.
        CommitAge::Unknown
    })
}

/// Estimates the age of an event's commit if the Git server has no ref for it. The commit counts as
/// the latest unless a delivery has reported a push that replaced it.
fn age_from_deliveries(event: &Event, deliveries: &[Delivery]) -> CommitAge {
    let replaces_commit = |other: &Event| {
        (other.number, &other.source_branch) == (event.number, &event.source_branch)
            && other.before == event.commit
    };
    match deliveries.iter().flat_map(|delivery| &delivery.events).any(replaces_commit) {
        true => CommitAge::Unknown,
        false => CommitAge::Latest,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pull_request(before: &str, commit: &str) -> Event {
        Event {
            kind: EventKind::Request,
            number: Some(7),
            source_branch: "main".to_owned(),
            before: before.to_owned(),
            commit: commit.to_owned(),
            ..Event::default()
        }
    }

    #[test]
    fn only_the_source_branch_proves_that_a_commit_is_outdated() {
        let listed = "aaa\trefs/heads/main\nbbb\trefs/pull/7/head\n";
        let age = |commit: &str, is_on_own_branch: bool| {
            let event = Event { is_on_own_branch, ..pull_request("", commit) };
            age_from_refs(&event, &head_refs(&event), listed)
        };
        assert_eq!(age("aaa", true), Some(CommitAge::Latest));
        assert_eq!(age("bbb", true), Some(CommitAge::ReplacedBy("aaa".to_owned())));
        assert_eq!(age("bbb", false), Some(CommitAge::Latest));
        assert_eq!(age("aaa", false), Some(CommitAge::Unknown));
    }

    #[test]
    fn without_refs_a_commit_is_the_latest_unless_a_delivery_has_replaced_it() {
        let (older, newer) = (pull_request("aaa", "bbb"), pull_request("bbb", "ccc"));
        assert_eq!(age_from_refs(&older, &head_refs(&older), ""), None);
        let events = vec![newer.clone(), older.clone()];
        let deliveries = [Delivery { events, ..Delivery::default() }];
        assert_eq!(age_from_deliveries(&older, &deliveries), CommitAge::Unknown);
        assert_eq!(age_from_deliveries(&newer, &deliveries), CommitAge::Latest);
    }
}
