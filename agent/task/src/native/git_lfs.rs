//! Transfers the files of Git LFS with the program `git-lfs`.
//!
//! A commit can name any LFS server in `.lfsconfig`. Therefore Tenon always passes the server to
//! `git-lfs` itself, and selects the credentials as for a submodule with this URL.

use std::path::Path;

use percent_encoding::percent_decode_str;
use tenon_resolve::git::{GitConfig, ProgramOutput};
use tenon_steps::{Error, Result};

use super::git::{configure, git_error, local_git, run, run_checked};
use super::git_remote::{is_on_a_server, is_on_server_of, remote_git};
use super::programs::in_path;
use crate::codes;

/// The pathspec of the files that `.gitattributes` assigns to LFS.
const LFS_FILES: &str = ":(attr:filter=lfs)";
/// The pattern of a line that each pointer file contains.
const POINTER_LINE: &str = "^oid sha256:[0-9a-f]{64}";
/// The path of the LFS server below the HTTP URL of a repository.
const SERVER_PATH: &str = "/info/lfs";
const TEMPORARY_ERRORS: [&str; 4] = ["dial tcp", "timeout", "connection reset", "Server error"];

/// Replaces the pointer files in a new clone of `url` with their content. Returns false if the
/// commit has no pointer files.
pub(super) async fn download(dir: &Path, url: &str, secret: &str) -> Result<bool> {
    let git = local_git();
    let search = ["grep", "--quiet", "--extended-regexp", POINTER_LINE, "--", LFS_FILES];
    let found = run(&git, dir, &search).await?;
    match found.status.code() {
        Some(0) => {}
        Some(1) => return Ok(false),
        _ => return Err(git_error(&git, "grep", &found)),
    }
    replace_pointers(dir, url, secret).await.map_err(|error| {
        let help = "to keep the pointer files, set lfs: \"false\"";
        Error { message: format!("cannot fetch the LFS files: {error}; {help}"), ..error }
    })?;
    // With `process` or `required`, even `git status` would fail in an image without git-lfs.
    let filter = [("clean", "git-lfs clean -- %f"), ("smudge", "git-lfs smudge -- %f")];
    configure(dir, "filter.lfs", &filter).await?;
    Ok(true)
}

async fn replace_pointers(dir: &Path, url: &str, secret: &str) -> Result<()> {
    let remote = configure_server(dir, "HEAD", url, secret).await?;
    // Git only writes the files again if the index does not list them.
    let forget = ["rm", "-r", "--quiet", "--cached", "--force", "--", LFS_FILES];
    run_checked(&local_git(), dir, &forget).await?;
    check_transfer(&run(&remote, dir, &["read-tree", "--reset", "-u", "HEAD"]).await?)
}

/// Uploads the LFS files of `commit` and its ancestors. The repository in `dir` must have a
/// configuration from Tenon.
pub(super) async fn upload(dir: &Path, commit: &str, url: &str, secret: &str) -> Result<()> {
    let transfer = async {
        let mut remote = configure_server(dir, commit, url, secret).await?;
        remote.settings.extend([
            ("lfs.locksVerify".to_owned(), "false".to_owned()),
            ("remote.origin.url".to_owned(), remote.url.clone()),
        ]);
        // git-lfs fails in a repository without refs.
        run_checked(&local_git(), dir, &["update-ref", "HEAD", commit]).await?;
        check_transfer(&run(&remote, dir, &["lfs", "push", "origin", commit]).await?)
    };
    transfer
        .await
        .map_err(|error| Error { message: format!("cannot push the LFS files: {error}"), ..error })
}

/// Returns the settings for Git commands that use the LFS server of a commit.
async fn configure_server(dir: &Path, commit: &str, url: &str, secret: &str) -> Result<GitConfig> {
    if in_path("git-lfs").is_none() {
        let message = "the agent's machine lacks git-lfs; install it, and restart the agent";
        return Err(Error::new(codes::STEP_PROGRAM, message));
    }
    let url = url.trim_end_matches('/');
    let (mut git, server) = match read_server(dir, commit).await? {
        None => (remote_git(url, secret)?, default_server(url)),
        Some(server) => {
            check_server(&server, url)?;
            let secret = if is_on_server_of(&server, url) { secret } else { "" };
            (remote_git(server.trim_end_matches(SERVER_PATH), secret)?, server)
        }
    };
    let settings = [
        ("lfs.url", server.as_str()),
        ("lfs.pushurl", &server),
        ("lfs.skipdownloaderrors", "false"),
        ("filter.lfs.process", "git-lfs filter-process"),
        ("filter.lfs.required", "true"),
    ];
    git.settings.extend(settings.map(|(key, value)| (key.to_owned(), value.to_owned())));
    git.environment.push(("GIT_LFS_SKIP_SMUDGE".to_owned(), "0".to_owned()));
    Ok(git)
}

/// Returns the server in the file `.lfsconfig` of a commit, if there is one.
async fn read_server(dir: &Path, commit: &str) -> Result<Option<String>> {
    let file = format!("--blob={commit}:.lfsconfig");
    for key in ["lfs.url", "remote.origin.lfsurl"] {
        let found = run(&local_git(), dir, &["config", "--no-includes", &file, key]).await?;
        if found.status.success() {
            let server = String::from_utf8_lossy(&found.stdout);
            return Ok(Some(server.trim_end_matches(['\n', '/']).to_owned()));
        }
    }
    Ok(None)
}

fn default_server(url: &str) -> String {
    if !url.starts_with("http://") && !url.starts_with("https://") {
        return url.to_owned();
    }
    format!("{}.git{SERVER_PATH}", url.strip_suffix(".git").unwrap_or(url))
}

/// Refuses a server from `.lfsconfig` that could expose local files or credentials.
fn check_server(server: &str, url: &str) -> Result<()> {
    // git-lfs takes an address without a colon for a directory.
    let is_remote = is_on_a_server(server) && server.contains(':') && !server.starts_with('.');
    // With a line break, older versions of git-lfs ask Git for the credentials of another host.
    let has_control_byte = percent_decode_str(server).any(|byte| byte.is_ascii_control());
    if has_control_byte || is_on_a_server(url) && !is_remote {
        let message = "the URL in .lfsconfig is not allowed; use an HTTP or SSH server";
        return Err(Error::new(codes::STEP_CONFIG, message));
    }
    Ok(())
}

fn check_transfer(output: &ProgramOutput) -> Result<()> {
    if output.status.success() {
        return Ok(());
    }
    let cause = output.stderr.lines().find_map(|line| line.split_once("Smudge error: "));
    let cause = cause.map_or_else(|| output.why(), |(_, cause)| cause.to_owned());
    // The query of a download URL can contain a signature.
    let words: Vec<&str> = cause.split(' ').filter_map(|word| word.split('?').next()).collect();
    let message = tenon_resolve::redact(&words.join(" "));
    if TEMPORARY_ERRORS.iter().any(|text| cause.contains(text)) {
        return Err(Error::retryable(codes::STEP_UNREACHABLE, message));
    }
    Err(Error::new(codes::STEP_GIT, message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_commit_can_only_name_a_remote_lfs_server() {
        for (server, is_allowed) in [
            ("https://b.example/lfs", true),
            ("git@b.example:app.git", true),
            ("file:///srv/other.git", false),
            ("/srv/other.git", false),
            ("../other", false),
            ("https://ann%0Ahost=a.example@b.example/", false),
        ] {
            assert_eq!(
                check_server(server, "https://a.example/app").is_ok(),
                is_allowed,
                "{server}"
            );
        }
    }
}
