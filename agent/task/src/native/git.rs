//! Runs Git for native steps, and implements the steps `git-commit` and `git-push`.
//!
//! Earlier users of a repository can have added programs to its Git configuration. Therefore
//! credentials are only available while Git uses a configuration from Tenon: either in a new
//! repository, or in a separate one that reads the objects of the given repository.

#![expect(clippy::disallowed_methods, reason = "runs inside of the container of a step")]

use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use tenon_confined::ConfinedDir;
use tenon_resolve::git::{GitConfig, ProgramOutput};
use tenon_steps::config::{GitCommit, GitPush, Texts};
use tenon_steps::{Error, Outcome, Result, TaskDirectories};
use tenon_webclient::{Url, is_loopback};

use super::git_fetch::ObjectFormat;
use super::git_modes::set_umask;
use super::git_remote::remote_git;
use super::programs::in_path;
use super::{PRIVATE_DIR, git_lfs};
use crate::codes;

/// The maximum number of attempts to push commits if other clients push to the same branch at the
/// same time.
const MAX_PUSHES: u32 = 10;
/// The maximum size of a Git command's output, in bytes.
const MAX_OUTPUT_BYTES: usize = 4 << 20;
/// The errors for a Git that exists but cannot start: `EPERM`, `ENOENT` for its interpreter or
/// loader, and `ENOEXEC`.
const START_ERRORS: [&str; 3] = ["(os error 1)", "(os error 2)", "(os error 8)"];
/// The directory in which a clone stores the content of LFS files.
const LFS_OBJECTS: &str = ".git/lfs/objects";
/// The end of the error message if a server denies access.
pub(super) const DENIED_HELP: &str = "set the param secret to the name of a Secret, or add a Secret \
    for this host to the ServiceAccount; for the pull request of a fork, an operator can add a \
    token with tenon repos add URL --fork-token-file FILE; in a connected organisation, use \
    tenon.dev/checkout, or ask an operator for tenon orgs update NAME --run-token-file FILE";

/// Returns a path to an open directory that stays valid even if the directory is renamed or
/// symbolic links change.
pub(super) fn directory_path(directory: &OwnedFd) -> PathBuf {
    PathBuf::from(format!("/proc/{}/fd/{}", std::process::id(), directory.as_raw_fd()))
}

/// Returns the settings for Git commands that only use local files. They have no network access.
pub(super) fn local_git() -> GitConfig {
    let settings =
        [("safe.directory", "*"), ("commit.gpgSign", "false"), ("advice.detachedHead", "false")];
    // Earlier steps can have written a configuration to the task's own home directory.
    let environment = [
        ("HOME", PRIVATE_DIR),
        ("XDG_CONFIG_HOME", PRIVATE_DIR),
        ("GIT_NO_LAZY_FETCH", "1"),
        ("GIT_LFS_SKIP_SMUDGE", "1"),
    ];
    GitConfig {
        // A repository can define a program for a transport with any name, except one with a line
        // break. Git would start it to fetch a missing object.
        protocols: "\n".to_owned(),
        environment: environment.map(|(name, value)| (name.to_owned(), value.to_owned())).to_vec(),
        settings: settings.map(|(key, value)| (key.to_owned(), value.to_owned())).to_vec(),
        ..GitConfig::default()
    }
}

pub(super) async fn run(git: &GitConfig, dir: &Path, args: &[&str]) -> Result<ProgramOutput> {
    run_with(git, dir, args, "").await
}

async fn run_with(
    git: &GitConfig,
    dir: &Path,
    args: &[&str],
    input: &str,
) -> Result<ProgramOutput> {
    git.run(dir, args, input.as_bytes(), MAX_OUTPUT_BYTES).await.map_err(|error| {
        let message = error.to_string();
        if in_path("git").is_none() {
            let help = "install git on the agent's machine, and restart the agent";
            Error::new(codes::STEP_PROGRAM, format!("{message}; {help}"))
        } else if START_ERRORS.iter().any(|text| message.contains(text)) {
            Error::new(codes::STEP_PROGRAM, message)
        } else {
            Error::new(codes::STEP_GIT, message)
        }
    })
}

/// Runs a Git command that must succeed. Returns its output without the last line break.
pub(super) async fn run_checked(git: &GitConfig, dir: &Path, args: &[&str]) -> Result<String> {
    let said = run(git, dir, args).await?;
    if !said.status.success() {
        return Err(git_error(git, args.first().unwrap_or(&"git"), &said));
    }
    Ok(String::from_utf8_lossy(&said.stdout).trim_end().to_owned())
}

/// Converts the output of a failed Git command to an error. The step can be retried if the error is
/// a temporary network error.
pub(super) fn git_error(git: &GitConfig, what: &str, said: &ProgramOutput) -> Error {
    let url = tenon_resolve::redact(&git.url);
    let why = tenon_resolve::redact(&said.why());
    if git.url.is_empty() {
        return Error::new(codes::STEP_GIT, format!("git {what}: {why}"));
    }
    if said.is_denied() {
        return Error::new(
            codes::STEP_DENIED,
            format!("{url} denies access: {why}; {DENIED_HELP}"),
        );
    }
    if said.has_no_revision() || said.has_no_repository() {
        return Error::new(codes::STEP_MISSING, format!("{url}: {why}"));
    }
    if said.has_untrusted_certificate() {
        return Error::new(codes::STEP_UNREACHABLE, format!("{url}: {why}"));
    }
    let help = if Url::parse(&git.url).is_ok_and(|url| is_loopback(&url)) {
        "; in a container, a loopback address is the task itself, so use another address of the server"
    } else {
        ""
    };
    Error::retryable(codes::STEP_UNREACHABLE, format!("{url}: {why}{help}"))
}

/// Writes keys and values to a section of the configuration of the repository in `dir`.
pub(super) async fn configure(dir: &Path, section: &str, values: &[(&str, &str)]) -> Result<()> {
    for (key, value) in values {
        run_checked(&local_git(), dir, &["config", "--", &format!("{section}.{key}"), value])
            .await?;
    }
    Ok(())
}

pub(super) fn author(author: &Texts) -> Vec<(String, String)> {
    let of = |key: &str, otherwise: &str| {
        author.get(key).filter(|it| !it.is_empty()).map_or(otherwise, String::as_str).to_owned()
    };
    let (name, email) = (of("name", "Tenon"), of("email", "tenon@localhost"));
    identity(&name, &email)
}

fn identity(name: &str, email: &str) -> Vec<(String, String)> {
    let both = ["AUTHOR", "COMMITTER"].into_iter();
    both.flat_map(|who| {
        [
            (format!("GIT_{who}_NAME"), name.to_owned()),
            (format!("GIT_{who}_EMAIL"), email.to_owned()),
        ]
    })
    .collect()
}

/// Opens the directory of a Git repository that the task has specified.
fn open(place: &TaskDirectories, at: &str) -> Result<OwnedFd> {
    let directory = place.existing(at)?;
    if !directory_path(&directory).join(".git").exists() {
        let message = format!("{at} is not a Git repository: create one with git-clone");
        return Err(Error::new(codes::STEP_GIT, message));
    }
    set_umask(&directory);
    Ok(directory)
}

/// Runs the native step `git-commit`.
pub(super) async fn commit(place: &TaskDirectories, config: &GitCommit) -> Result<Outcome> {
    let directory = open(place, &config.path)?;
    let dir = &directory_path(&directory);
    // This step has no credentials, so Git may read the configuration in the task's `HOME`.
    let mut git = GitConfig { environment: author(&config.author), ..local_git() };
    if run(&git, dir, &["config", "filter.lfs.clean"]).await?.status.success() {
        // Without git-lfs, Git would otherwise commit the content of large files.
        git.settings.push(("filter.lfs.required".to_owned(), "true".to_owned()));
    }
    run_checked(&git, dir, &["add", "--all", "--", ":/"]).await?;
    let is_changed = !run_checked(&git, dir, &["status", "--porcelain"]).await?.is_empty();
    if is_changed {
        let args = ["commit", "--quiet", "--no-verify", "--file=-"];
        let said = run_with(&git, dir, &args, &config.message).await?;
        if !said.status.success() {
            return Err(git_error(&git, "commit", &said));
        }
    }
    let commit = run_checked(&git, dir, &["rev-parse", "HEAD"]).await?;
    place.restore_owner(&directory);
    let said = match is_changed {
        true => {
            format!("committed {commit}: {}", config.message.lines().next().unwrap_or_default())
        }
        false => format!("nothing to commit: there are no changes since {commit}"),
    };
    let results = [("commit".to_owned(), commit), ("changed".to_owned(), is_changed.to_string())];
    Ok(Outcome { output: vec![said], results: results.into() })
}

/// Runs the native step `git-push`.
pub(super) async fn push(place: &TaskDirectories, config: &GitPush) -> Result<Outcome> {
    let GitPush { path: at, branch, force, url, secret } = config;
    let directory = open(place, at)?;
    let dir = &directory_path(&directory);
    let own = local_git();
    let url = match url.as_str() {
        // Earlier steps could have changed the remote URL, and the Secret would be sent to another
        // server.
        "" if !secret.is_empty() => {
            let message = "the param secret requires the param url, because a Secret is only sent \
                to a server that the step specifies";
            return Err(Error::new(codes::STEP_CONFIG, message));
        }
        "" => run_checked(&own, dir, &["config", "--get", "remote.origin.url"]).await?,
        url => url.to_owned(),
    };
    let remote = remote_git(&url, secret)?;
    let branch = match branch.as_str() {
        "" => run_checked(&own, dir, &["symbolic-ref", "--quiet", "--short", "HEAD"])
            .await
            .map_err(|_| {
                let message = format!("no branch is checked out in {at}: set the param branch");
                Error::new(codes::STEP_CONFIG, message)
            })?,
        branch => branch.to_owned(),
    };
    let head = run_checked(&own, dir, &["rev-parse", "HEAD"]).await?;
    let beside = TemporaryRepository::new(dir, ObjectFormat::of_id(&head)).await?;
    if dir.join(LFS_OBJECTS).read_dir().is_ok_and(|mut objects| objects.next().is_some()) {
        git_lfs::upload(&beside.0, &head, &url, secret).await?;
    }
    let there = format!("refs/heads/{branch}");
    for _ in 0..MAX_PUSHES {
        let commit = run_checked(&own, dir, &["rev-parse", "HEAD"]).await?;
        let refspec = format!("{commit}:{there}");
        let mut args = vec!["push", "--quiet", "--no-verify"];
        args.extend(force.0.then_some("--force"));
        args.extend(["--", &url, &refspec]);
        let said = run(&remote, &beside.0, &args).await?;
        if said.status.success() {
            let tracked = format!("refs/remotes/origin/{branch}");
            run_checked(&own, dir, &["update-ref", &tracked, &commit]).await?;
            place.restore_owner(&directory);
            let output =
                vec![format!("pushed {commit} to {branch} of {}", tenon_resolve::redact(&url))];
            let results = [("commit".to_owned(), commit), ("branch".to_owned(), branch)];
            return Ok(Outcome { output, results: results.into() });
        }
        let is_late = ["fetch first", "non-fast-forward", "cannot lock ref", "incorrect old value"];
        if force.0 || !is_late.iter().any(|sign| said.stderr.contains(sign)) {
            return Err(git_error(&remote, "push", &said));
        }
        if !secret.is_empty() {
            // A rebase can run programs from the configuration of the repository, which could read
            // the Secret.
            let message = format!(
                "{branch} has new commits, and a push with a Secret cannot rebase onto them: start \
                 again with a new git-clone"
            );
            return Err(Error::new(codes::STEP_CONFLICT, message));
        }
        println!("{branch} has new commits: rebasing onto them");
        let fetch = format!("+{there}:refs/heads/theirs");
        run_checked(&remote, &beside.0, &["fetch", "--quiet", "--no-tags", "--", &url, &fetch])
            .await?;
        rebase(&own, dir, &beside.0).await?;
    }
    let message =
        format!("{branch} has received new commits during each of {MAX_PUSHES} attempts to push");
    Err(Error::retryable(codes::STEP_BUSY, message))
}

/// Rebases the local commits onto the branch that was fetched from the remote repository.
async fn rebase(own: &GitConfig, dir: &Path, beside: &Path) -> Result<()> {
    let local = GitConfig { protocols: "file".to_owned(), ..own.clone() };
    let from = beside.display().to_string();
    run_checked(&local, dir, &["fetch", "--quiet", "--no-tags", "--", &from, "refs/heads/theirs"])
        .await?;
    let who = run_checked(own, dir, &["log", "-1", "--format=%cn%n%ce"]).await?;
    let (name, email) = who.split_once('\n').unwrap_or((&who, ""));
    let mut committer = identity(name, email);
    committer.retain(|(name, _)| name.starts_with("GIT_COMMITTER"));
    let mut git = own.clone();
    git.environment.extend(committer);
    let said = run(&git, dir, &["rebase", "--quiet", "--no-verify", "FETCH_HEAD"]).await?;
    if said.status.success() {
        return Ok(());
    }
    run(&git, dir, &["rebase", "--abort"]).await?;
    let message = "the new commits change the same lines: start again with a new git-clone";
    Err(Error::new(codes::STEP_CONFLICT, message))
}

/// A temporary Git repository with its own configuration, which reads the objects of another
/// repository. It is deleted when the value is dropped.
struct TemporaryRepository(PathBuf);

impl TemporaryRepository {
    async fn new(dir: &Path, format: ObjectFormat) -> Result<TemporaryRepository> {
        let at = Path::new(PRIVATE_DIR).join("push.git");
        let _ = std::fs::remove_dir_all(&at);
        let failed = |error: std::io::Error| {
            Error::new(codes::STEP_FILE, format!("{}: {error}", at.display()))
        };
        std::fs::create_dir(&at).map_err(failed)?;
        let beside = TemporaryRepository(at.clone());
        format.init(&at, &["--bare"]).await?;
        let objects = dir.join(".git/objects").display().to_string() + "\n";
        std::fs::create_dir_all(at.join("objects/info")).map_err(failed)?;
        std::fs::write(at.join("objects/info/alternates"), objects).map_err(failed)?;
        std::fs::create_dir(at.join("lfs")).map_err(failed)?;
        std::os::unix::fs::symlink(dir.join(LFS_OBJECTS), at.join("lfs/objects"))
            .map_err(failed)?;
        // This file lists the commits whose parents were not fetched.
        if dir.join(".git/shallow").is_file() {
            let shallow = ConfinedDir::open(&dir.join(".git"))
                .and_then(|git_dir| git_dir.read("shallow", MAX_OUTPUT_BYTES as u64));
            std::fs::write(at.join("shallow"), shallow.map_err(failed)?).map_err(failed)?;
        }
        let _ = std::fs::set_permissions(&at, std::fs::Permissions::from_mode(0o700));
        Ok(beside)
    }
}

impl Drop for TemporaryRepository {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}
