//! What a run may do to other runs of its namespace, according to their origins.
//!
//! A pull request or a manual run never changes, cancels or deletes anything of a main branch
//! (invariant 15).

use super::{StarterKind, VerifiedOrigin};

/// How a run uses a shared PersistentVolumeClaim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClaimAccess {
    /// The run reads and writes the claim itself.
    Shared,
    /// The run gets a copy of the latest snapshot. Its changes end with the run.
    PrivateCopy,
}

impl VerifiedOrigin {
    /// Returns whether this run may start with any snapshot of its namespace. The author of a pull
    /// request has no access to these files. A submitter chooses the workspaces of a manual rerun.
    pub fn may_bind_snapshots_of_namespace(&self) -> bool {
        self.pull_request.is_none() && (!self.from_fork || self.starter.kind == StarterKind::Rerun)
    }

    /// Returns whether both runs are for the same branch, tag or pull request of one repository.
    pub(crate) fn has_same_source(&self, other: &VerifiedOrigin) -> bool {
        let is_same_target = self.listener == other.listener
            && self.path == other.path
            && self.from_fork == other.from_fork;
        (self.has_repository() || (self.has_listener() && self.is_proposal() && is_same_target))
            && self.repository == other.repository
            && self.git_ref == other.git_ref
            && self.pull_request == other.pull_request
    }

    /// Returns whether this run gives way to current runs in a concurrency group.
    pub(crate) fn is_for_older_commit(&self) -> bool {
        self.is_outdated || self.is_overtaken
    }

    /// Returns whether this run may cancel `other` to take its place in a concurrency group.
    pub(crate) fn may_replace(&self, other: &VerifiedOrigin) -> bool {
        if self.is_for_older_commit() && !other.is_outdated {
            return false;
        }
        if self.is_proposal() || self.has_params_of_submitter {
            // Another repository can reuse the name of a removed one. A renamed repository has a new
            // address, but keeps its registration.
            let is_successor = self.path != other.path
                && other.registered_ms.is_some_and(|earlier| self.registered_ms != Some(earlier));
            return self.has_same_source(other)
                && !is_successor
                && self.has_params_of_submitter == other.has_params_of_submitter;
        }
        self.has_repository() || !other.has_repository()
    }

    /// Returns the name of the concurrency group that this run joins with `key`. A fork has its own
    /// groups, so that it cannot keep other runs waiting.
    pub(crate) fn concurrency_group(&self, key: String) -> String {
        match (self.from_fork, self.pull_request) {
            (false, _) => key,
            (true, Some(number)) => format!("{key} (fork, {} #{number})", self.repository),
            (true, None) => format!("{key} (fork)"),
        }
    }

    /// Returns how this run uses a shared claim. `is_reserved` says whether a main branch uses it.
    pub(crate) fn claim_access(&self, is_reserved: bool) -> ClaimAccess {
        let is_from_submitter = !self.has_repository() || self.has_params_of_submitter;
        if self.is_proposal() || (is_reserved && is_from_submitter) {
            ClaimAccess::PrivateCopy
        } else {
            ClaimAccess::Shared
        }
    }

    /// Returns the part of the task cache to which this run adds results. `None` is the part that all
    /// manual runs of a namespace share.
    pub(crate) fn cache_scope(&self) -> Option<String> {
        if self.has_listener() {
            let source = (&self.path, self.pull_request, self.from_fork);
            // The other runs of a pull request must neither read its Secrets from a cache, nor leave
            // programs for it.
            let trigger = &self.trigger_with_secrets;
            return Some(format!("{:?}{trigger}", ("listener", &self.listener, source)));
        }
        let source = match self.pull_request {
            Some(number) => format!("pull request {number}"),
            None if self.from_fork => "fork".to_owned(),
            None if self.has_params_of_submitter => format!("{} with params", self.git_ref),
            None if self.is_main_branch => return self.main_cache_scope(),
            None if self.has_repository() => self.git_ref.clone(),
            None => return None,
        };
        Some(self.scope_in_repository(&source))
    }

    /// Identifies the runs that reuse each other's directories on an agent. The pull requests from a
    /// repository's own branches share them, because their authors can push to each other's branches.
    pub(crate) fn tree_scope(&self) -> Option<String> {
        if self.pull_request.is_some() && !self.from_fork && !self.has_listener() {
            return Some(self.scope_in_repository("pull requests"));
        }
        self.cache_scope()
    }

    /// Returns the part of the task cache that belongs to the main branch of this run's repository.
    pub(crate) fn main_cache_scope(&self) -> Option<String> {
        self.has_repository().then(|| self.scope_in_repository("main branch"))
    }

    /// The address is included because another repository can reuse the name of a removed one.
    fn scope_in_repository(&self, source: &str) -> String {
        format!("{:?}", (&self.repository, &self.path, source))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns origins of all kinds. The first one is a main branch.
    fn origins() -> [(&'static str, VerifiedOrigin); 6] {
        let app = VerifiedOrigin { repository: "app".into(), ..VerifiedOrigin::default() };
        let push = |name| VerifiedOrigin { git_ref: format!("refs/heads/{name}"), ..app.clone() };
        let fork = VerifiedOrigin { pull_request: Some(8), from_fork: true, ..app.clone() };
        [
            ("main", VerifiedOrigin { is_main_branch: true, ..push("main") }),
            ("branch", push("topic")),
            ("request", VerifiedOrigin { pull_request: Some(7), ..app.clone() }),
            ("changed fork", fork.for_changed_rerun("ann")),
            ("fork", fork),
            ("manual", VerifiedOrigin::default()),
        ]
    }

    fn select(is_selected: impl Fn(&VerifiedOrigin) -> bool) -> Vec<&'static str> {
        let selected = origins().into_iter().filter(|(_, origin)| is_selected(origin));
        selected.map(|(name, _)| name).collect()
    }

    #[test]
    fn pull_requests_and_manual_runs_have_no_rights_over_a_main_branch() {
        let [(_, main), ..] = origins();
        assert_eq!(select(|origin| origin.may_replace(&main)), ["main", "branch"]);
        assert_eq!(select(|origin| origin.cache_scope() == main.cache_scope()), ["main"]);
        let writers = select(|origin| origin.claim_access(true) == ClaimAccess::Shared);
        assert_eq!(writers, ["main", "branch"]);
    }

    #[test]
    fn only_the_own_pull_requests_of_a_repository_share_their_trees() {
        for (name, origin) in origins() {
            assert_eq!(select(|other| other.tree_scope() == origin.tree_scope()), [name]);
            let next = origin.pull_request.map(|number| number + 10);
            let is_shared = VerifiedOrigin { pull_request: next, ..origin.clone() }.tree_scope()
                == origin.tree_scope();
            assert_eq!(is_shared, name != "fork", "{name}");
        }
    }

    #[test]
    fn a_pull_request_does_not_replace_that_of_a_removed_repository() {
        let [_, _, (_, request), ..] = origins();
        let of = |path: &str, added| VerifiedOrigin {
            path: path.into(),
            registered_ms: Some(added),
            ..request.clone()
        };
        assert!(of("acme/app", 2).may_replace(&of("acme/app", 1)));
        assert!(of("acme/renamed", 1).may_replace(&of("acme/app", 1)));
        assert!(!of("acme/open", 2).may_replace(&of("acme/app", 1)));
    }

    #[test]
    fn the_run_of_an_older_commit_does_not_replace_a_current_one() {
        let [(_, main), ..] = origins();
        let outdated = VerifiedOrigin { is_outdated: true, ..main.clone() };
        assert!(!outdated.may_replace(&main));
        assert!(main.may_replace(&outdated) && outdated.may_replace(&outdated));
    }

    #[test]
    fn the_params_of_a_submitter_do_not_get_the_rights_of_their_branch() {
        let [(_, main), (_, branch), ..] = origins();
        let changed = VerifiedOrigin { has_params_of_submitter: true, ..branch.clone() };
        assert!(!changed.may_replace(&main) && !changed.may_replace(&branch));
        assert!(changed.may_replace(&changed));
        assert_eq!(changed.claim_access(true), ClaimAccess::PrivateCopy);
        assert_ne!(changed.cache_scope(), branch.cache_scope());
    }

    #[test]
    fn a_trigger_with_secrets_shares_no_cache_with_other_runs_of_the_fork() {
        let scope = |trigger: &str| {
            let (listener, trigger_with_secrets) = ("ci".into(), trigger.into());
            let fork = VerifiedOrigin { from_fork: true, ..VerifiedOrigin::default() };
            VerifiedOrigin { listener, trigger_with_secrets, ..fork }.cache_scope()
        };
        assert_ne!(scope("comment"), scope(""));
        assert_ne!(scope("comment"), scope("merge"));
    }

    #[test]
    fn the_runs_of_a_listener_share_nothing_with_other_origins() {
        let push = VerifiedOrigin { listener: "ci".into(), ..VerifiedOrigin::default() };
        let request = |path: &str, from_fork| VerifiedOrigin {
            pull_request: Some(7),
            path: path.into(),
            from_fork,
            ..push.clone()
        };
        let all = [push.clone(), request("1", false), request("2", false), request("1", true)];
        for (index, origin) in all.iter().enumerate() {
            assert!(select(|other| other.cache_scope() == origin.cache_scope()).is_empty());
            let same = all.iter().position(|other| other.cache_scope() == origin.cache_scope());
            assert_eq!(same, Some(index));
            if origin.is_proposal() {
                assert_eq!(all.iter().filter(|other| origin.may_replace(other)).count(), 1);
                assert!(select(|other| origin.may_replace(other)).is_empty());
            }
        }
    }

    #[test]
    fn a_fork_only_acts_on_its_own_pull_request() {
        let [.., (_, fork), _] = origins();
        assert_eq!(select(|other| fork.may_replace(other)), ["fork"]);
        assert_eq!(select(|other| other.cache_scope() == fork.cache_scope()), ["fork"]);
        let group = |origin: &VerifiedOrigin| origin.concurrency_group("deploy".into());
        assert_eq!(select(|other| group(other) == group(&fork)), ["fork"]);
    }
}
