//! Finds out what the param `revision` of the native step `git-clone` refers to.

use std::path::Path;

use tenon_resolve::git::GitConfig;
use tenon_steps::{Error, Result};

use super::PRIVATE_DIR;
use super::git::run_checked;
use crate::codes;

/// The revision that the step `git-clone` checks out: a branch, a tag or a commit.
pub(super) enum Revision {
    Branch(String),
    /// A tag, a commit, or a ref that is not a branch.
    Other(String),
    /// A new branch with this name, because the revision does not exist.
    New(String),
}

impl Revision {
    /// Returns the argument with which Git fetches the revision, or `None` if it does not exist.
    pub fn refspec(&self) -> Option<String> {
        match self {
            Revision::Branch(name) => {
                Some(format!("+refs/heads/{name}:refs/remotes/origin/{name}"))
            }
            Revision::Other(what) => Some(what.clone()),
            Revision::New(_) => None,
        }
    }
}

pub(super) fn is_commit_id(revision: &str) -> bool {
    matches!(revision.len(), 40 | 64) && revision.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Returns the output of `git ls-remote` for `HEAD` and the refs with these names.
pub(super) async fn list_refs(remote: &GitConfig, names: &[&str]) -> Result<String> {
    let args = [&["ls-remote", "--symref", "--", remote.url.as_str(), "HEAD"], names].concat();
    // In a workspace, Git would read the configuration of an enclosing repository.
    run_checked(remote, Path::new(PRIVATE_DIR), &args).await
}

/// Determines whether a revision in a remote repository is a branch, a tag, a full ref or a commit
/// ID.
pub(super) async fn find(remote: &GitConfig, revision: &str, may_create: bool) -> Result<Revision> {
    let is_ref = revision.starts_with("refs/");
    let revision = revision.strip_prefix("refs/heads/").unwrap_or(revision);
    let branch = format!("refs/heads/{revision}");
    // Other refs, such as `refs/pull/7/head`, are handled like tags.
    let tag = match revision.starts_with("refs/") {
        true => revision.to_owned(),
        false => format!("refs/tags/{revision}"),
    };
    let names = if revision.is_empty() { Vec::new() } else { vec![branch.as_str(), tag.as_str()] };
    let known = list_refs(remote, &names).await?;
    let has = |name: &str| known.lines().any(|line| line.split('\t').nth(1) == Some(name));
    let url = tenon_resolve::redact(&remote.url);
    if revision.is_empty() {
        let own = known.lines().find_map(|line| {
            let (target, name) = line.strip_prefix("ref: refs/heads/")?.split_once('\t')?;
            (name == "HEAD").then(|| target.to_owned())
        });
        return own.map(Revision::Branch).ok_or_else(|| {
            Error::new(
                codes::STEP_MISSING,
                format!("{url} has no default branch: set the param revision"),
            )
        });
    }
    match () {
        // A branch or tag that is named like a commit ID must not replace the commit.
        () if is_commit_id(revision) && !is_ref => Ok(Revision::Other(revision.to_owned())),
        () if has(&branch) => Ok(Revision::Branch(revision.to_owned())),
        () if has(&tag) && (!is_ref || tag == revision) => Ok(Revision::Other(tag)),
        () if may_create && !revision.starts_with("refs/") => {
            Ok(Revision::New(revision.to_owned()))
        }
        () => {
            let help = "use a branch, a tag, a ref or a complete commit ID, or create a branch \
                with create: \"true\"";
            Err(Error::new(
                codes::STEP_MISSING,
                format!("{url} has no revision \"{revision}\"; {help}"),
            ))
        }
    }
}
