//! Finds out what the param `revision` of the native step `git-clone` refers to.

use std::path::Path;

use tenon_resolve::git::GitConfig;
use tenon_steps::{Error, Result};

use super::PRIVATE_DIR;
use super::git::run_checked;
use super::git_fetch::ObjectFormat;
use crate::codes;

/// The revision that the step `git-clone` checks out.
pub(super) enum Revision {
    /// A full ref or a commit ID.
    Existing(String),
    /// The name of a branch to create, because the revision does not exist.
    NewBranch(String),
}

/// A revision, and the properties of the remote repository that contains it.
pub(super) struct RemoteRevision {
    pub revision: Revision,
    /// The full ref of the default branch.
    pub default_branch: Option<String>,
    pub format: ObjectFormat,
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
pub(super) async fn find(
    remote: &GitConfig,
    revision: &str,
    may_create: bool,
) -> Result<RemoteRevision> {
    let is_ref = revision.starts_with("refs/");
    let revision = revision.strip_prefix("refs/heads/").unwrap_or(revision);
    let branch = format!("refs/heads/{revision}");
    // Other refs, such as `refs/pull/7/head`, are handled like tags.
    let tag = if revision.starts_with("refs/") {
        revision.to_owned()
    } else {
        format!("refs/tags/{revision}")
    };
    let names = if revision.is_empty() { Vec::new() } else { vec![branch.as_str(), tag.as_str()] };
    let known = list_refs(remote, &names).await?;
    let refs = || known.lines().filter_map(|line| line.split_once('\t'));
    let has = |wanted: &str| refs().any(|(_, name)| name == wanted);
    let default_branch = refs().find_map(|(target, name)| {
        let branch = target.strip_prefix("ref: refs/heads/").filter(|_| name == "HEAD")?;
        Some(format!("refs/heads/{branch}"))
    });
    let missing = |problem: &str| {
        let url = tenon_resolve::redact(&remote.url);
        Error::new(codes::STEP_MISSING, format!("{url} has no {problem}"))
    };
    let mut format =
        ObjectFormat::of_id(refs().find(|(id, _)| is_commit_id(id)).map_or("", |(id, _)| id));
    let revision = if revision.is_empty() {
        let no_default = || missing("default branch: set the param revision");
        Revision::Existing(default_branch.clone().ok_or_else(no_default)?)
    } else if is_commit_id(revision) && !is_ref {
        // A branch or tag that is named like a commit ID must not replace the commit.
        format = ObjectFormat::of_id(revision);
        Revision::Existing(revision.to_owned())
    } else if has(&branch) {
        Revision::Existing(branch)
    } else if has(&tag) && (!is_ref || tag == revision) {
        Revision::Existing(tag)
    } else if may_create && !revision.starts_with("refs/") {
        Revision::NewBranch(revision.to_owned())
    } else {
        return Err(missing(&format!(
            "revision \"{revision}\"; use a branch, a tag, a ref or a complete commit ID, or \
             create a branch with create: \"true\""
        )));
    };
    Ok(RemoteRevision { revision, default_branch, format })
}
