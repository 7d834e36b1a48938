//! Selects the URL from which the agents clone the commit of an event, and the commit into which
//! they merge it.

use tenon_fault::{Fault, Result, codes};
use tenon_forge::{EventKind, Forge, is_same_server, remove_credentials, to_full_ref, to_web_url};
use tenon_intake::RunRepository;
use tenon_intake::as_code::MergeTarget;

use super::manual_start::to_fault;
use super::submit::{RunTrigger, repository_urls};

/// Returns the repository and the commit of the runs that an event starts. The URL is always on the
/// configured server, whatever the webhook request contains.
pub async fn run_repository(
    trigger: &RunTrigger<'_>,
    requests_merge: bool,
) -> Result<RunRepository> {
    let RunTrigger { repository, delivery, event, checkout, .. } = *trigger;
    let forge = repository.forge.or(delivery.forge);
    let (_, source_url) = repository_urls(repository, delivery.forge, event);
    // With Bitbucket, only the fork contains the commits of its pull request.
    let is_only_in_fork =
        event.is_from_fork() && matches!(forge, Some(Forge::Bitbucket | Forge::BitbucketServer));
    let own_url = if repository.token.is_some() && !repository.url.starts_with("http") {
        // Agents do not have the SSH keys of the coordinators, and a token only works over HTTP.
        remove_credentials(&to_web_url(&repository.url))
    } else {
        remove_credentials(&repository.url)
    };
    let url = if is_only_in_fork && is_same_server(&source_url, &repository.url) {
        remove_credentials(&source_url)
    } else {
        own_url.clone()
    };
    // The event of a merge queue has no number, and its commit is already a merge.
    let merge_target = if requests_merge && event.kind != EventKind::Push && event.number.is_some()
    {
        Some(MergeTarget { url: own_url, commit: find_target_commit(trigger).await? })
    } else {
        None
    };
    let event_ref = match event.number.filter(|_| event.kind != EventKind::Push) {
        // The branch of a fork must not pose as a branch of the repository, such as `main`.
        Some(number) if event.is_from_fork() => format!("refs/pull/{number}/head"),
        _ if event.kind == EventKind::Push => event.full_ref(),
        _ if event.source_branch.is_empty() => String::new(),
        _ => to_full_ref(&event.source_branch),
    };
    Ok(RunRepository { url, commit: checkout.commit.clone(), event_ref, merge_target })
}

/// Asks the Git server for the latest commit of a pull request's target. The commit in a webhook
/// request can be much older.
async fn find_target_commit(trigger: &RunTrigger<'_>) -> Result<String> {
    let commit = trigger.checkout.find_commit_of(&trigger.event.full_ref()).await;
    commit.map_err(to_fault(codes::INVALID_GIT_REF))?.ok_or_else(|| {
        let branch = &trigger.event.target_branch;
        let message = format!("cannot merge the pull request: the branch {branch} does not exist");
        Fault::new(codes::INVALID_GIT_REF, message).hint("choose another target branch")
    })
}
