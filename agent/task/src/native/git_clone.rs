//! The native step `git-clone`.
//!
//! The result equals that of `git clone --recurse-submodules --branch REVISION`, with `--depth`
//! unless the depth is 0. The step cannot run that command, because it must also check out commit
//! IDs, use mirrors, and choose the credentials for each submodule and LFS server.

use std::path::Path;

use tenon_resolve::git::GitConfig;
use tenon_steps::config::GitClone;
use tenon_steps::{Outcome, Result, TaskDirectories};

use super::git::{configure, directory_path, local_git, run, run_checked};
use super::git_fetch::{FetchRequest, ObjectFormat, check_out, init_clone, local_ref};
use super::git_merge::MergeTarget;
use super::git_remote::remote_git;
use super::git_revision::{RemoteRevision, Revision, find, is_commit_id};
use super::mirror::{self, Fetched, Mirror};
use super::submodules::Submodules;
use super::{EVENT_REF_VARIABLE, git_lfs, git_modes, machine_errors};

/// Runs the step. If `is_retry` is true, the files of the earlier attempt are replaced.
pub(super) async fn clone(
    place: &TaskDirectories,
    config: &GitClone,
    is_retry: bool,
) -> Result<Outcome> {
    let merge_target = MergeTarget::from_params(config)?;
    let remote = remote_git(&config.url, &config.secret)?;
    let directory = place.empty_directory(&config.path, config.delete_existing.0 || is_retry)?;
    let has_ordinary_modes = git_modes::prepare_clone(&directory);
    let outcome =
        fill_directory(place, config, &remote, merge_target, &directory_path(&directory)).await;
    if outcome.as_ref().is_err_and(machine_errors::is_of_machine) {
        // The task starts again, and its clone needs an empty directory. The first error counts.
        let _ = place.empty_directory(&config.path, true);
    } else if has_ordinary_modes {
        git_modes::mark(&directory);
    }
    place.restore_owner(&directory);
    outcome
}

async fn fill_directory(
    place: &TaskDirectories,
    config: &GitClone,
    remote: &GitConfig,
    merge_target: Option<MergeTarget>,
    dir: &Path,
) -> Result<Outcome> {
    let GitClone { url, path, secret, .. } = config;
    let depth = config.depth.map_or(1, |depth| depth.0);
    let lookup = find(remote, &config.revision, config.create.0 && merge_target.is_none());
    // The fetch of a commit ID does not need to wait for the server's list of refs.
    let early_fetch = async {
        if !is_commit_id(&config.revision) {
            return Ok(None);
        }
        let format = ObjectFormat::of_id(&config.revision);
        let request = FetchRequest::new(&config.revision, depth, format);
        fetch_with_mirror(remote, url, &request).await.map(Some)
    };
    let (RemoteRevision { revision, default_branch, format }, fetched_early) =
        tokio::try_join!(lookup, early_fetch)?;
    let revision = match revision {
        Revision::Existing(revision) => revision,
        Revision::NewBranch(name) => {
            mirror::close()?;
            init_clone(dir, url, format).await?;
            set_symbolic_ref(dir, "HEAD", &format!("refs/heads/{name}")).await?;
            let output = vec![format!("created the branch {name} in {path}")];
            return Ok(create_outcome(output, "", &name));
        }
    };
    let request = FetchRequest::new(&revision, depth, format);
    let fetched = match fetched_early {
        Some(fetched) => fetched,
        None => fetch_with_mirror(remote, url, &request).await?,
    };
    // Other tasks can make Git run their programs in the workspace.
    mirror::close()?;
    init_clone(dir, url, format).await?;
    match &fetched {
        Some(fetched) => fetched.copy_to(dir)?,
        None => request.fetch(remote, dir).await?,
    }
    let remark = fetched.and_then(|mut fetched| fetched.remark.take());
    check_out(dir, &revision).await?;
    let mut commit = run_checked(&local_git(), dir, &["rev-parse", "HEAD"]).await?;

    let name = match std::env::var(EVENT_REF_VARIABLE) {
        Ok(event_ref) if !revision.starts_with("refs/") => event_ref,
        _ => revision,
    };
    create_ref(dir, &name, &commit, depth).await?;
    if let Some(default) = default_branch.filter(|default| depth == 0 || *default == name) {
        set_symbolic_ref(dir, "refs/remotes/origin/HEAD", &local_ref(&default)).await?;
    }
    let mut branch = name.strip_prefix("refs/heads/");
    let shown = branch.unwrap_or(&config.revision);
    let shown_url = tenon_resolve::redact(url);
    let mut output = vec![format!("checked out {shown} of {shown_url} in {path} ({commit})")];
    if let Some(target) = merge_target {
        commit = target.merge(remote, dir, &commit, depth).await?;
        branch = None;
        output.push(format!("merged it into {} ({commit})", target.revision));
    }
    let lfs = config.lfs.is_none_or(|flag| flag.0);
    if lfs && git_lfs::download(dir, url, secret).await? {
        output.push("fetched the LFS files".to_owned());
    }
    if config.submodules.is_none_or(|flag| flag.0) {
        let count = Submodules { place, secret, depth, lfs }.fetch(path, url).await?;
        output.extend((count > 0).then(|| format!("fetched the submodules: {count}")));
    }
    output.extend(remark);
    Ok(create_outcome(output, &commit, branch.unwrap_or_default()))
}

/// Fetches into a private repository. Returns `None` if the step cannot use a mirror.
async fn fetch_with_mirror(
    remote: &GitConfig,
    url: &str,
    request: &FetchRequest,
) -> Result<Option<Fetched>> {
    match Mirror::open(url) {
        Some(mirror) => mirror.fetch(remote, request).await,
        None => Ok(None),
    }
}

/// Makes the ref `name` point to the checked-out commit, even if it has moved on the server since
/// the event. A branch becomes the current branch. Does nothing if `name` is a commit ID.
async fn create_ref(dir: &Path, name: &str, commit: &str, depth: u32) -> Result<()> {
    let git = local_git();
    if let Some(branch) = name.strip_prefix("refs/heads/") {
        run_checked(&git, dir, &["update-ref", name, commit]).await?;
        if depth > 0 {
            run_checked(&git, dir, &["update-ref", &local_ref(name), commit]).await?;
        }
        set_symbolic_ref(dir, "HEAD", name).await?;
        let upstream = [("remote", "origin"), ("merge", name)];
        configure(dir, &format!("branch.{branch}"), &upstream).await?;
    } else if name.starts_with("refs/") {
        // An annotated tag must keep its object.
        let target = run(&git, dir, &["rev-parse", &format!("{name}^{{commit}}")]).await?;
        if !target.stdout.starts_with(commit.as_bytes()) {
            run_checked(&git, dir, &["update-ref", name, commit]).await?;
        }
    }
    Ok(())
}

async fn set_symbolic_ref(dir: &Path, name: &str, target: &str) -> Result<()> {
    run_checked(&local_git(), dir, &["symbolic-ref", name, target]).await.map(drop)
}

fn create_outcome(output: Vec<String>, commit: &str, branch: &str) -> Outcome {
    let results = [("commit", commit), ("branch", branch)];
    let results = results.map(|(name, value)| (name.to_owned(), value.to_owned()));
    Outcome { output, results: results.into() }
}
