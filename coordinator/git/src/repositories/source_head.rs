//! Asks the Git server whether the commit of an event is still the head of its source.
//!
//! Deliveries can arrive in any order, so their times do not show which commit is newer.

use tenon_checks::CommitAge;
use tenon_engine::Time;
use tenon_forge::{Event, EventKind, Repository};
use tenon_replica::wall_clock::now;
use tenon_service::StepError;

use super::checkout::{BranchHead, Checkout};
use crate::GitService;

/// The current heads of an event's source and of the main branch.
pub(super) struct SourceHead {
    /// The latest commit of the source, and the name of the ref that contains it.
    pub latest: Option<(String, String)>,
    pub main: Option<BranchHead>,
    /// A time before the Git server was asked.
    asked_at: Time,
}

impl SourceHead {
    pub async fn read(checkout: &Checkout, event: &Event) -> Result<SourceHead, StepError> {
        let (names, asked_at) = (head_refs(event), now());
        let listed = checkout.list_remote_refs(&to_patterns(&names)).await?;
        Ok(SourceHead::parse(event, &listed, asked_at))
    }

    /// Reads the heads while the commit is still being fetched. Returns `None` unless they confirm that
    /// it is the latest one, because a forge can send a webhook before it has updated all refs.
    pub async fn confirm_early(
        handle: &GitService,
        repository: &Repository,
        event: &Event,
    ) -> Option<SourceHead> {
        event.reports_state().then_some(())?;
        let (names, asked_at) = (head_refs(event), now());
        let listed =
            handle.list_refs(repository, &["--symref"], &to_patterns(&names)).await.ok()?;
        let head = SourceHead::parse(event, &listed, asked_at);
        head.confirmed_at(&event.commit).is_some().then_some(head)
    }

    /// Returns a time at which a commit was the latest one, if it is.
    pub fn confirmed_at(&self, commit: &str) -> Option<Time> {
        self.latest.as_ref().filter(|(latest, _)| latest == commit).map(|_| self.asked_at)
    }

    fn parse(event: &Event, listed: &str, asked_at: Time) -> SourceHead {
        let refs = || listed.lines().filter_map(|line| line.split_once('\t'));
        let find = |wanted: &String| {
            let (commit, _) = refs().rfind(|(_, name)| name == wanted)?;
            Some((commit.to_owned(), wanted.trim_end_matches("^{}").to_owned()))
        };
        let latest = head_refs(event).iter().find_map(find);
        SourceHead { latest, main: BranchHead::parse_default(listed), asked_at }
    }

    pub fn main_branch(&self) -> Option<&str> {
        self.main.as_ref().map(|head| &*head.branch)
    }

    /// Returns the age of the event's commit. `known` is the event that has reported the stored head.
    pub fn age(&self, event: &Event, known: Option<&Event>) -> CommitAge {
        let is_push = event.kind == EventKind::Push;
        match &self.latest {
            Some((commit, _)) if *commit == event.commit => CommitAge::Latest,
            Some((commit, name)) if is_push || name.starts_with("refs/heads/") => {
                CommitAge::ReplacedBy(commit.clone())
            }
            // A forge may update the ref of a pull request after it has sent the webhook.
            Some(_) => CommitAge::Unknown,
            None if is_push => CommitAge::ReplacedBy(String::new()),
            None if known.is_some_and(|known| known.before == event.commit) => CommitAge::Unknown,
            None => CommitAge::Latest,
        }
    }
}

fn to_patterns(names: &[String]) -> Vec<&str> {
    names.iter().map(String::as_str).chain(["HEAD"]).collect()
}

/// Returns the Git refs that can contain the latest commit for an event, the most reliable first.
fn head_refs(event: &Event) -> Vec<String> {
    let Some(number) = event.number else {
        // The first name selects the commit of an annotated tag.
        return vec![format!("{}^{{}}", event.full_ref()), event.full_ref()];
    };
    // A branch of a fork can have the same name as an unrelated branch of this repository.
    let branch = event.is_on_own_branch.then(|| format!("refs/heads/{}", event.source_branch));
    let of_forges = [
        format!("refs/pull/{number}/head"),
        format!("refs/merge-requests/{number}/head"),
        format!("refs/pull-requests/{number}/from"),
    ];
    branch.into_iter().chain(of_forges).collect()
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
            SourceHead::parse(&event, listed, Time(0)).age(&event, None)
        };
        assert_eq!(age("aaa", true), CommitAge::Latest);
        assert_eq!(age("bbb", true), CommitAge::ReplacedBy("aaa".to_owned()));
        assert_eq!(age("bbb", false), CommitAge::Latest);
        assert_eq!(age("aaa", false), CommitAge::Unknown);
    }

    #[test]
    fn without_refs_a_commit_is_the_latest_unless_a_delivery_has_replaced_it() {
        let (older, newer) = (pull_request("aaa", "bbb"), pull_request("bbb", "ccc"));
        let head = SourceHead::parse(&older, "", Time(0));
        assert_eq!(head.age(&older, Some(&newer)), CommitAge::Unknown);
        assert_eq!(head.age(&newer, Some(&older)), CommitAge::Latest);
    }
}
