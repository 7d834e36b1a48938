//! Computes metadata for a run that a repository starts: the details of the commit, and the
//! concurrency key.

use tenon_engine::run_context::{CommitContext, RunContext};
use tenon_engine::{PipelineKey, VerifiedOrigin};
use tenon_fault::{Fault, Result, codes};
use tenon_forge::{Event, Repository, remove_credentials, to_web_url};
use tenon_history::CommitDetails;
use tenon_tekton::k8s::ObjectMeta;

use super::checkout::Checkout;

const CONCURRENCY_KEY: &str = "tenon.dev/concurrency-key";
const CONCURRENCY_SCOPE: &str = "tenon.dev/concurrency-scope";

/// Returns the details of the commit for which a run starts.
pub fn commit_details(checkout: &Checkout, event: &Event) -> CommitDetails {
    CommitDetails {
        author: checkout.author.clone(),
        title: checkout.title.clone(),
        pull_request_url: pull_request_url(event).unwrap_or_default(),
    }
}

/// Returns the context that the events of a run show about its commit.
pub fn run_context(checkout: &Checkout, repository: &Repository) -> RunContext {
    let commit = CommitContext {
        repository_url: remove_credentials(&to_web_url(&repository.url)),
        time: checkout.time,
        author: checkout.author.clone(),
        title: checkout.title.clone(),
    };
    RunContext { commit: Some(commit), ..RunContext::default() }
}

fn pull_request_url(event: &Event) -> Option<String> {
    let number = event.number?;
    if event.is_rerun && event.page.is_empty() {
        // GitHub does not send the URL when a user repeats a check.
        return Some(format!("{}/pull/{number}", event.target_url));
    }
    // The URL of a comment is the URL of its pull request, followed by a fragment.
    event.page.split('#').next().map(str::to_owned)
}

/// Prefixes the run's concurrency key with its repository, and with its branch if the run requests
/// this. Without the prefix, repositories that use the same key would block or cancel each other.
///
/// The key is changed before the run is submitted, so that coordinators of all releases compute the
/// same groups.
pub fn scope_concurrency_key(metadata: &mut ObjectMeta, origin: &VerifiedOrigin) -> Result<()> {
    let read = |key: &str| {
        let value = metadata.annotations.get(key).or_else(|| metadata.labels.get(key));
        value.map(|value| value.trim()).filter(|value| !value.is_empty())
    };
    let pipeline = PipelineKey::new(origin, "");
    let prefix = match read(CONCURRENCY_SCOPE) {
        Some("namespace") => return Ok(()),
        None | Some("repository") => pipeline.repository,
        // The name of a branch must not be able to refer to a param of the run.
        Some("branch") => {
            format!("{}:{}", pipeline.repository, pipeline.describe_branch().replace('$', "%24"))
        }
        Some(other) => {
            let message = format!("{CONCURRENCY_SCOPE} has the invalid value {other:?}");
            return Err(Fault::new(codes::INVALID_CONCURRENCY_SCOPE, message)
                .hint("use repository, branch or namespace"));
        }
    };
    if let Some(key) = read(CONCURRENCY_KEY) {
        let scoped = format!("{prefix}:{key}");
        metadata.annotations.insert(CONCURRENCY_KEY.to_owned(), scoped);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scoped_key(scope: &str, branch: &str) -> Result<String> {
        let mut metadata = ObjectMeta::default();
        let git_ref = format!("refs/heads/{branch}");
        let origin = VerifiedOrigin { repository: "shop".into(), git_ref, ..Default::default() };
        metadata.annotations.insert(CONCURRENCY_KEY.into(), "deploy".into());
        metadata.annotations.insert(CONCURRENCY_SCOPE.into(), scope.into());
        scope_concurrency_key(&mut metadata, &origin)?;
        Ok(metadata.annotations[CONCURRENCY_KEY].clone())
    }

    #[test]
    fn the_scope_determines_the_prefix_of_the_concurrency_key() {
        assert_eq!(scoped_key("", "main").unwrap(), "shop:deploy");
        assert_eq!(scoped_key("branch", "fix/cart").unwrap(), "shop:fix/cart:deploy");
        assert_eq!(scoped_key("branch", "$(params.a)").unwrap(), "shop:%24(params.a):deploy");
        assert_eq!(scoped_key("namespace", "main").unwrap(), "deploy");
        assert_eq!(scoped_key("world", "main").unwrap_err().code(), "invalid/concurrency-scope");
    }

    #[test]
    fn a_run_that_a_comment_starts_links_to_the_pull_request() {
        let page = "https://example.com/o/r/pull/7#issuecomment-1".to_owned();
        let comment = Event { number: Some(7), page, ..Event::default() };
        assert_eq!(pull_request_url(&comment).unwrap(), "https://example.com/o/r/pull/7");
        assert_eq!(pull_request_url(&Event { number: None, ..comment }), None);
    }
}
