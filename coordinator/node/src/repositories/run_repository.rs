//! Selects the URL from which the agents clone the commit of an event.

use tenon_forge::{Forge, is_same_server, remove_credentials, to_web_url};
use tenon_intake::RunRepository;

use super::submit::{RunTrigger, repository_urls};

/// Returns the repository and the commit of the runs that an event starts. The URL is always on the
/// configured server, whatever the webhook request contains.
pub fn run_repository(trigger: &RunTrigger<'_>) -> RunRepository {
    let RunTrigger { repository, delivery, event, checkout, .. } = *trigger;
    let forge = repository.forge.or(delivery.forge);
    let (_, source_url) = repository_urls(repository, delivery.forge, event);
    // With Bitbucket, only the fork contains the commits of its pull request.
    let is_only_in_fork =
        event.is_from_fork() && matches!(forge, Some(Forge::Bitbucket | Forge::BitbucketServer));
    let url = if is_only_in_fork && is_same_server(&source_url, &repository.url) {
        source_url
    } else if repository.token.is_some() && !repository.url.starts_with("http") {
        // Agents do not have the SSH keys of the coordinators, and a token only works over HTTP.
        to_web_url(&repository.url)
    } else {
        repository.url.clone()
    };
    RunRepository { url: remove_credentials(&url), commit: checkout.commit.clone() }
}
