//! Merges the commit that `git-clone` has checked out into another revision.
//!
//! The same two commits always produce the same merge commit. Its first parent is the target, as
//! in the merge that a forge creates.

use std::path::Path;

use tenon_resolve::git::GitConfig;
use tenon_steps::config::{GitClone, Texts};
use tenon_steps::{Error, Result};

use super::git::{author, git_error, local_git, run, run_checked};
use super::git_fetch::{WHOLE_HISTORY, local_ref};
use super::git_remote::{is_on_server_of, remote_git};
use super::git_revision::{Revision, find, is_commit_id};
use crate::codes;

/// The increasing depths with which both histories are fetched, until they contain the merge base.
const FETCH_DEPTHS: [u32; 4] = [16, 256, 4096, WHOLE_HISTORY];
/// The refs of the merged commits. Git only tells a server about commits that have a ref, so each
/// fetch would otherwise download all files again.
const HEAD_REF: &str = "refs/merge/head";
const TARGET_REF: &str = "refs/merge/target";
/// The maximum number of conflicting files in an error message.
const MAX_LISTED_FILES: usize = 20;

/// The revision into which `git-clone` merges its commit.
pub(super) struct MergeTarget {
    remote: GitConfig,
    pub revision: String,
}

impl MergeTarget {
    /// Returns `None` if the params request no merge.
    pub fn from_params(config: &GitClone) -> Result<Option<MergeTarget>> {
        if config.merge_into.is_empty() {
            return Ok(None);
        }
        let url = if config.merge_url.is_empty() { &config.url } else { &config.merge_url };
        let gets_secret = *url == config.url || is_on_server_of(url, &config.url);
        let remote = remote_git(url, if gets_secret { &config.secret } else { "" })?;
        Ok(Some(MergeTarget { remote, revision: config.merge_into.clone() }))
    }

    /// Checks out the merge of the commit `head`, which was fetched from `source` with `depth`.
    /// Returns the ID of the merge commit.
    pub async fn merge(
        &self,
        source: &GitConfig,
        dir: &Path,
        head: &str,
        depth: u32,
    ) -> Result<String> {
        let mut git = local_git();
        run_checked(&git, dir, &["update-ref", HEAD_REF, head]).await?;
        let target = self.fetch_histories(source, dir, head, depth).await?;
        for name in [HEAD_REF, TARGET_REF] {
            run_checked(&git, dir, &["update-ref", "-d", name]).await?;
        }
        let date =
            run_checked(&git, dir, &["log", "-1", "--format=@%ct +0000", head, &target, "--"])
                .await?;
        git.environment.extend(author(&Texts::new()));
        for name in ["GIT_AUTHOR_DATE", "GIT_COMMITTER_DATE"] {
            git.environment.push((name.to_owned(), date.clone()));
        }
        // Files with unnormalized line endings can look modified directly after a checkout.
        run_checked(&git, dir, &["checkout", "--quiet", "--force", "--detach", &target]).await?;
        let message = format!("--message=Merge {head} into {target}");
        let output = run(&git, dir, &["merge", "--quiet", "--no-ff", &message, head]).await?;
        if output.status.success() {
            return run_checked(&git, dir, &["rev-parse", "HEAD"]).await;
        }
        let list = ["-c", "core.quotePath=false", "diff", "--name-only", "--diff-filter=U"];
        let files = run_checked(&git, dir, &list).await?;
        if files.is_empty() {
            return Err(git_error(&git, "merge", &output));
        }
        Err(self.conflict_error(&files))
    }

    /// Fetches as much of both histories as the merge needs. Returns the commit of the target.
    async fn fetch_histories(
        &self,
        source: &GitConfig,
        dir: &Path,
        head: &str,
        depth: u32,
    ) -> Result<String> {
        let git = local_git();
        let cloned_depth = if depth == 0 { WHOLE_HISTORY } else { depth };
        let mut target = self.revision.clone();
        if !is_commit_id(&target)
            && let Revision::Existing(name) = find(&self.remote, &target, false).await?.revision
        {
            target = format!("+{name}:{}", local_ref(&name));
        }
        for depth in FETCH_DEPTHS.map(|depth| depth.max(cloned_depth)) {
            fetch_revision(&self.remote, dir, &target, depth).await?;
            target = run_checked(&git, dir, &["rev-parse", "FETCH_HEAD^{commit}"]).await?;
            run_checked(&git, dir, &["update-ref", TARGET_REF, &target]).await?;
            if depth > cloned_depth {
                fetch_revision(source, dir, head, depth).await?;
            }
            if depth == WHOLE_HISTORY || has_certain_base(dir, head, &target).await? {
                break;
            }
        }
        Ok(target)
    }

    /// Creates the error for a conflict. `files` has one line for each conflicting file.
    fn conflict_error(&self, files: &str) -> Error {
        let mut files = files.lines();
        let listed = files.by_ref().take(MAX_LISTED_FILES).collect::<Vec<_>>().join(", ");
        let others = match files.count() {
            0 => String::new(),
            count => format!(" and {count} more"),
        };
        let message = format!(
            "merge conflict in {listed}{others}; merge the target ({}) into your branch, resolve \
             the conflict, and push again",
            self.revision
        );
        Error::new(codes::STEP_CONFLICT, message)
    }
}

async fn fetch_revision(remote: &GitConfig, dir: &Path, refspec: &str, depth: u32) -> Result<()> {
    let depth = format!("--depth={depth}");
    let args = ["fetch", "--quiet", "--no-tags", &depth, "--", &remote.url, refspec];
    run_checked(remote, dir, &args).await.map(drop)
}

/// Returns whether two commits have a merge base that more history cannot change. A shallow history
/// can contain an old common ancestor, but lack the path to the latest one.
async fn has_certain_base(dir: &Path, head: &str, target: &str) -> Result<bool> {
    let git = local_git();
    let unshared = format!("{head}...{target}");
    let cut_off = run_checked(&git, dir, &["rev-list", "--max-parents=0", &unshared, "--"]).await?;
    if !cut_off.is_empty() {
        return Ok(false);
    }
    let bases = run_checked(&git, dir, &["merge-base", "--all", head, target]).await?;
    Ok(bases.lines().count() == 1)
}
