//! Fetches the history of a commit, to find its changed files, ancestors and descendants.

use std::collections::BTreeSet;

use tenon_forge::{Event, EventKind, to_full_ref};
use tenon_service::StepError;

use super::{Checkout, ORIGIN, fetch};
use crate::repositories::git_commands::{git_error, run_git};

/// The increasing depths tried when fetching Git history, until the merge base of a pull request is
/// found.
const FETCH_DEPTHS: [&str; 3] = ["--depth=50", "--depth=2000", "--depth=2147483647"];

impl Checkout {
    /// Returns the files that the event has changed. For a pull request, these are the changes
    /// since the merge base. For a push, they are the changes since the last processed commit of
    /// the branch. The result has the format of `git diff --name-status -z`.
    pub async fn find_changed_files(&self, event: &Event) -> Result<String, StepError> {
        let base = match event.kind {
            EventKind::Push => self.find_base_of_push(event).await?,
            _ => self.find_merge_base(&to_full_ref(&event.target_branch)).await?,
        };
        let base = match base {
            Some(base) => base,
            // Only the changes of the latest commit are known, for example for a tag.
            None => {
                self.try_run(&self.refetch_args("--depth=2")).await?;
                let parent = format!("{}^", self.commit);
                let parent = self.try_run(&["rev-parse", "--verify", "--quiet", &parent]).await?;
                match parent {
                    Some(parent) => parent,
                    // The first commit of a repository has no parent. It is compared with an empty
                    // tree.
                    None => self.empty_tree().await?,
                }
            }
        };
        // Only files with identical content count as renamed. To compare similar files, Git would
        // have to fetch all of them.
        let diff = ["diff-tree", "-r", "--name-status", "-z", "-M100%", base.trim(), &self.commit];
        self.run_required(&diff).await
    }

    /// Returns those of the latest 50 commits of a ref that descend from this commit.
    ///
    /// There are none after a force push, or if this commit is much older. If the ref `is_current`,
    /// those that are not its ancestors then count as later, or all 50 after a rollback.
    pub async fn find_later_commits(
        &self,
        name: &str,
        is_current: bool,
    ) -> Result<BTreeSet<String>, StepError> {
        self.run_required(&fetch("--depth=50", ORIGIN, &[name])).await?;
        let range = format!("{}..FETCH_HEAD", self.commit);
        let mut commits = self.run_required(&["rev-list", "--ancestry-path", &range]).await?;
        if commits.is_empty() && is_current {
            let head = self.run_required(&["rev-parse", "FETCH_HEAD"]).await?;
            self.try_run(&fetch("--depth=50", self.source.0, &[&self.commit])).await?;
            commits = self.run_required(&["rev-list", head.trim(), "--not", &self.commit]).await?;
            if commits.is_empty() {
                commits = self.run_required(&["rev-list", head.trim()]).await?;
            }
        }
        Ok(commits.lines().map(str::to_owned).collect())
    }

    /// Returns the arguments to fetch the commit again with more of its history.
    fn refetch_args<'a>(&'a self, depth: &'a str) -> Vec<&'a str> {
        fetch(depth, self.source.0, &[&self.source.1])
    }

    async fn empty_tree(&self) -> Result<String, StepError> {
        self.run_required(&["hash-object", "-t", "tree", "/dev/null"]).await
    }

    /// Returns the commit or tree with which a push is compared, or `None` for a new tag, or for a new
    /// branch without commits of its own.
    async fn find_base_of_push(&self, event: &Event) -> Result<Option<String>, StepError> {
        let exists = |commit: &str| commit.bytes().any(|byte| byte != b'0');
        let previous = event.processed.as_ref().unwrap_or(&event.before);
        if exists(previous) && self.fetch_previous_commit(previous).await? {
            return Ok(Some(previous.clone()));
        }
        if event.full_ref().starts_with("refs/tags/") {
            return Ok(None);
        }
        match self.find_branch_point().await? {
            // The branch has earlier commits, and nothing shows which of their files were tested.
            None if exists(previous) || exists(&event.before) => self.empty_tree().await.map(Some),
            branch_point => Ok(branch_point),
        }
    }

    /// Returns `false` if the server does not have the commit anymore, for example after a force push.
    pub async fn fetch_previous_commit(&self, commit: &str) -> Result<bool, StepError> {
        let args = fetch("--depth=1", ORIGIN, &[commit]);
        let output = run_git(&self.git, self.dir.path(), &args, "").await?;
        if output.status.success() {
            return Ok(true);
        }
        if !output.has_no_revision() {
            return Err(git_error(&self.git, &output));
        }
        // Some servers send only the commits to which a ref points, with their history.
        self.descends_from(commit).await
    }

    /// Returns whether the latest 2,000 generations of the commit's history contain another commit.
    pub async fn descends_from(&self, ancestor: &str) -> Result<bool, StepError> {
        let has_ancestor = |line: &str| line.strip_prefix("parent ") == Some(ancestor);
        let object = self.run_required(&["cat-file", "commit", &self.commit]).await?;
        if object.lines().take_while(|line| !line.is_empty()).any(has_ancestor) {
            return Ok(true);
        }
        for depth in &FETCH_DEPTHS[..2] {
            self.try_run(&self.refetch_args(depth)).await?;
            let history = self.run_required(&["rev-list", &self.commit]).await?;
            if history.lines().any(|commit| commit == ancestor) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the commit at which a new branch leaves the default branch, or `None` if the new
    /// branch has no commits of its own.
    async fn find_branch_point(&self) -> Result<Option<String>, StepError> {
        if !self.list_remote_refs(&["HEAD"]).await?.lines().any(|line| line.ends_with("\tHEAD")) {
            return Ok(None);
        }
        Ok(self.find_merge_base("HEAD").await?.filter(|base| *base != self.commit))
    }

    pub async fn find_merge_base(&self, target: &str) -> Result<Option<String>, StepError> {
        let target = format!("{target}:refs/heads/target");
        for depth in FETCH_DEPTHS {
            self.run_required(&fetch(depth, ORIGIN, &[&target])).await?;
            self.run_required(&self.refetch_args(depth)).await?;
            let base = self.try_run(&["merge-base", "refs/heads/target", &self.commit]).await?;
            if base.is_some() {
                return Ok(base);
            }
        }
        Ok(None)
    }
}
