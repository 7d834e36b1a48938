//! Creates a repository, and fetches the refs and objects that `git clone` would give it.

#![expect(clippy::disallowed_methods, reason = "runs inside of the container of a step")]

use std::path::Path;

use tenon_resolve::git::GitConfig;
use tenon_steps::{Error, Result};

use super::git::{configure, local_git, run_checked};
use crate::codes;

/// The depth with which Git requests the whole history. Without a depth, Git would not request a
/// commit that it already has, so the server could not refuse it.
pub(super) const WHOLE_HISTORY: u32 = 0x7fff_ffff;
/// The temporary ref of a commit that is fetched by its ID. Without a ref, Git fetches no tags.
const COMMIT_REF: &str = "refs/checkout/commit";
/// The patterns for all branches and tags, on the server and in a clone.
const ALL_REFS: [(&str, &str); 2] =
    [("refs/heads/*", "refs/remotes/origin/*"), ("refs/tags/*", "refs/tags/*")];

/// The hash function of a repository.
#[derive(Clone, Copy)]
pub(super) struct ObjectFormat(&'static str);

impl ObjectFormat {
    /// Returns the format of the repository that contains an object with this ID.
    pub fn of_id(id: &str) -> ObjectFormat {
        ObjectFormat(if id.len() == 64 { "sha256" } else { "sha1" })
    }

    /// Runs `git init` with further options in an empty directory.
    pub async fn init(self, dir: &Path, options: &[&str]) -> Result<()> {
        let mut git = local_git();
        // Older versions of Git ignore these variables, but would refuse the equivalent options.
        for (name, value) in [("GIT_DEFAULT_HASH", self.0), ("GIT_DEFAULT_REF_FORMAT", "files")] {
            git.environment.push((name.to_owned(), value.to_owned()));
        }
        let args = [&["init", "--quiet", "--template="], options].concat();
        run_checked(&git, dir, &args).await.map(drop)
    }
}

/// The part of a remote repository that a clone needs.
#[derive(Clone)]
pub(super) struct FetchRequest {
    /// The names on the server and in the clone.
    refs: Vec<(String, String)>,
    /// The number of commits, or 0 for the whole history.
    pub depth: u32,
    pub format: ObjectFormat,
}

impl FetchRequest {
    /// Requests a full ref or a commit ID, and the tags in its history. The depth 0 adds all other
    /// branches and tags.
    pub fn new(revision: &str, depth: u32, format: ObjectFormat) -> FetchRequest {
        let mut refs = vec![(revision.to_owned(), local_ref(revision))];
        if depth == 0 {
            refs.extend(FetchRequest::all_refs(format).refs);
        }
        FetchRequest { refs, depth, format }
    }

    /// Requests all branches and tags with their whole history.
    pub fn all_refs(format: ObjectFormat) -> FetchRequest {
        let refs = ALL_REFS.map(|(remote, local)| (remote.to_owned(), local.to_owned()));
        FetchRequest { refs: refs.to_vec(), depth: 0, format }
    }

    /// Returns the request that copies the result of this one to another repository.
    pub fn for_copy(&self) -> FetchRequest {
        let refs = self.refs.iter().map(|(_, local)| (local.clone(), local.clone()));
        FetchRequest { refs: refs.collect(), ..*self }
    }

    /// Fetches into the repository in `dir`.
    pub async fn fetch(&self, remote: &GitConfig, dir: &Path) -> Result<()> {
        let depth = format!("--depth={}", self.depth);
        let refspecs: Vec<String> =
            self.refs.iter().map(|(remote, local)| format!("+{remote}:{local}")).collect();
        let history = if self.depth == 0 { "--update-shallow" } else { &depth };
        let mut args = vec!["fetch", "--quiet", history, "--", &remote.url];
        args.extend(refspecs.iter().map(String::as_str));
        run_checked(remote, dir, &args).await.map(drop)
    }
}

/// Returns the ref in which a clone stores a full ref or a commit ID of the server.
pub(super) fn local_ref(revision: &str) -> String {
    match revision.strip_prefix("refs/heads/") {
        Some(branch) => format!("refs/remotes/origin/{branch}"),
        None if revision.starts_with("refs/") => revision.to_owned(),
        None => COMMIT_REF.to_owned(),
    }
}

/// Creates an empty repository whose remote `origin` is `url`.
pub(super) async fn init_clone(dir: &Path, url: &str, format: ObjectFormat) -> Result<()> {
    format.init(dir, &[]).await?;
    // Scripts expect these directories of Git's default template.
    for name in [".git/hooks", ".git/info"] {
        std::fs::create_dir_all(dir.join(name))
            .map_err(|error| Error::new(codes::STEP_FILE, format!("{name}: {error}")))?;
    }
    // Tasks get copies of the clone, whose files have other inodes and owners than the index records.
    configure(dir, "core", &[("checkStat", "minimal"), ("trustctime", "false")]).await?;
    let branches = "+refs/heads/*:refs/remotes/origin/*";
    configure(dir, "remote.origin", &[("url", url), ("fetch", branches)]).await
}

/// Checks out a fetched full ref or commit ID with a detached `HEAD`.
pub(super) async fn check_out(dir: &Path, revision: &str) -> Result<()> {
    let git = local_git();
    let stored = local_ref(revision);
    let name = if stored == COMMIT_REF { revision } else { &stored };
    run_checked(&git, dir, &["checkout", "--quiet", "--detach", name, "--"]).await?;
    if stored == COMMIT_REF {
        run_checked(&git, dir, &["update-ref", "-d", COMMIT_REF]).await?;
    }
    Ok(())
}
