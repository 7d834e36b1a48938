//! Recognises payloads about pull requests, so that the runs of an EventListener get less trust.
//!
//! Only the body counts, because forges do not sign their headers. Unlike the events of a
//! repository, this covers every action, such as a review or an assignment.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::json::{flag, number, text, value_at};

/// The maximum length of a name that is taken from a payload, in characters.
const MAX_NAME_CHARS: usize = 255;
/// The fields that identify a repository on one of the forges, in order of preference.
const REPOSITORY_FIELDS: [&str; 6] = ["uuid", "id", "full_name", "html_url", "clone_url", "url"];

/// The pull request that a payload is about.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proposal {
    /// 0 if the payload has no number.
    pub number: u64,
    pub source_branch: String,
    /// A text that differs between the target repositories of one forge.
    pub repository: String,
    /// Whether the commits come from a fork, or the payload does not show where they come from.
    pub from_fork: bool,
}

impl Proposal {
    /// Returns the pull request of a webhook's body. Returns `None` for other events, and for a
    /// merged branch of the repository itself, which is as trustworthy as a push.
    pub fn find(body: &Value) -> Option<Proposal> {
        let (mut proposal, is_merged) = find_on_github(body)
            .or_else(|| find_on_gitlab(body))
            .or_else(|| find_on_bitbucket(body))?;
        // On Gitea and Bitbucket, readers can open pull requests from such refs.
        proposal.from_fork |= proposal.source_branch.starts_with("refs/");
        for name in [&mut proposal.source_branch, &mut proposal.repository] {
            *name = name.chars().take(MAX_NAME_CHARS).collect();
        }
        (proposal.from_fork || !is_merged).then_some(proposal)
    }
}

/// Also understands Gitea. Returns the pull request, and whether it is merged.
fn find_on_github(body: &Value) -> Option<(Proposal, bool)> {
    let own = value_at(body, "repository");
    let repository = own.map(identify).unwrap_or_default();
    if let Some(request) = value_at(body, "pull_request").filter(|request| request.is_object()) {
        let target = value_at(request, "base.repo").or(own);
        let proposal = Proposal {
            number: number(request, "number").or(number(body, "number")).unwrap_or_default(),
            source_branch: text(request, "head.ref"),
            repository,
            // A forge always sends this key, with `null` for a deleted fork. Only handwritten
            // payloads omit it.
            from_fork: request.pointer("/head/repo").is_some_and(|source| differs(source, target)),
        };
        return Some((proposal, flag(request, "merged")));
    }
    let is_comment = value_at(body, "issue.pull_request").is_some() || flag(body, "is_pull");
    let run_source = body.pointer("/workflow_run/head_repository");
    // GitHub names no branch for the checks of a fork.
    let check_branches = ["/check_suite/head_branch", "/check_run/check_suite/head_branch"];
    let is_of_fork = run_source.is_some_and(|source| differs(source, own))
        || check_branches.iter().any(|path| body.pointer(path).is_some_and(Value::is_null));
    let number = number(body, "issue.number").unwrap_or_default();
    (is_comment || is_of_fork)
        .then(|| (Proposal { number, repository, from_fork: true, ..Proposal::default() }, false))
}

fn find_on_gitlab(body: &Value) -> Option<(Proposal, bool)> {
    let is_request = text(body, "object_kind") == "merge_request";
    let request = value_at(body, if is_request { "object_attributes" } else { "merge_request" })?;
    let repository = text(request, "target_project_id");
    let proposal = Proposal {
        number: number(request, "iid").unwrap_or_default(),
        source_branch: text(request, "source_branch"),
        from_fork: text(request, "source_project_id") != repository,
        repository,
    };
    Some((proposal, text(request, "state") == "merged"))
}

fn find_on_bitbucket(body: &Value) -> Option<(Proposal, bool)> {
    let (request, source, target, branch) = match value_at(body, "pullrequest") {
        Some(request) => (request, "source", "destination", "source.branch.name"),
        None => (value_at(body, "pullRequest")?, "fromRef", "toRef", "fromRef.displayId"),
    };
    let target = value_at(&request[target], "repository");
    let proposal = Proposal {
        number: number(request, "id").unwrap_or_default(),
        source_branch: text(request, branch),
        repository: target.map(identify).unwrap_or_default(),
        from_fork: request[source].get("repository").is_some_and(|source| differs(source, target)),
    };
    Some((proposal, text(request, "state") == "MERGED"))
}

fn identify(repository: &Value) -> String {
    let mut values = REPOSITORY_FIELDS.iter().map(|field| text(repository, field));
    values.find(|value| !value.is_empty()).unwrap_or_default()
}

/// Returns whether the source of a pull request is another repository than its target.
fn differs(source: &Value, target: Option<&Value>) -> bool {
    let pair = |field: &&str| Some((value_at(source, field)?, value_at(target?, field)?));
    match REPOSITORY_FIELDS.iter().find_map(pair) {
        Some((source, target)) => source != target,
        None => source.is_null() || flag(source, "fork"),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn classify(body: &Value) -> &'static str {
        match Proposal::find(body) {
            None => "other",
            Some(proposal) if proposal.from_fork => "fork",
            Some(_) => "branch",
        }
    }

    fn github(source: &Value, branch: &str, merged: bool) -> Value {
        let (head, base) = (json!({"repo": source, "ref": branch}), json!({"repo": {"id": 1}}));
        let request = json!({"number": 7, "head": head, "base": base, "merged": merged});
        json!({"action": "assigned", "pull_request": request, "repository": {"id": 1}})
    }

    #[test]
    fn a_pull_request_on_github_is_recognised_whatever_its_action() {
        let (own, fork) = (json!({"id": 1, "fork": true}), json!({"id": 2}));
        let found = Proposal::find(&github(&own, "topic", false)).unwrap();
        assert_eq!((found.number, &*found.source_branch, found.from_fork), (7, "topic", false));
        assert_eq!(classify(&github(&fork, "topic", false)), "fork");
        assert_eq!(classify(&github(&Value::Null, "topic", false)), "fork");
        assert_eq!(classify(&github(&own, "refs/pull/7/head", false)), "fork");
        assert_eq!(classify(&json!({"pull_request": {"head": {"sha": "c0"}}})), "branch");
        assert_eq!(classify(&json!({"ref": "refs/heads/main", "pull_request": null})), "other");
    }

    #[test]
    fn a_merge_only_raises_the_trust_in_an_own_branch() {
        assert_eq!(classify(&github(&json!({"id": 1}), "topic", true)), "other");
        assert_eq!(classify(&github(&json!({"id": 2}), "topic", true)), "fork");
    }

    #[test]
    fn a_comment_that_does_not_show_the_source_counts_as_a_fork() {
        assert_eq!(classify(&json!({"issue": {"number": 7, "pull_request": {}}})), "fork");
        assert_eq!(classify(&json!({"issue": {"number": 7, "pull_request": null}})), "other");
    }

    #[test]
    fn the_checks_of_a_fork_count_as_a_fork() {
        assert_eq!(classify(&json!({"check_suite": {"head_branch": null}})), "fork");
        assert_eq!(classify(&json!({"check_suite": {"head_branch": "main"}})), "other");
    }

    #[test]
    fn forks_are_recognised_on_gitlab_and_bitbucket() {
        for (source, expected) in [(1, "branch"), (2, "fork")] {
            let request = json!({"iid": 7, "source_project_id": source, "target_project_id": 1});
            let side = |id| json!({"repository": {"id": id}});
            for body in [
                json!({"object_kind": "merge_request", "object_attributes": request}),
                json!({"object_kind": "note", "merge_request": request}),
                json!({"pullrequest": {"source": side(source), "destination": side(1)}}),
                json!({"pullRequest": {"fromRef": side(source), "toRef": side(1)}}),
            ] {
                assert_eq!(classify(&body), expected, "{body}");
            }
        }
    }
}
