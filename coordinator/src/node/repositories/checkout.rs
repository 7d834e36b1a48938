//! Fetches a commit of a repository with the program `git`, and reads its files and changes.

use std::path::Path;
use std::time::Duration;

use tempfile::TempDir;
use tenon_forge::{Event, EventKind, Forge, Repository, remove_credentials};
use tenon_intake::as_code::ChangedFiles;
use tenon_resolve::git::{GitConfig, ProgramOutput};
use tenon_tekton::load::Source;

use super::StepError;

/// The timeout of a Git command.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(120);
/// The maximum size in bytes of a file that Git may write.
const MAX_GIT_FILE_BYTES: u64 = 2 << 30;
/// The maximum size of a Git command's output, in bytes. This also limits how much file content can
/// be read at once.
const MAX_OUTPUT_BYTES: usize = 16 << 20;
/// The increasing depths tried when fetching Git history, until the merge base of a pull request is
/// found.
const FETCH_DEPTHS: [&str; 3] = ["--depth=50", "--depth=2000", "--depth=2147483647"];

/// The name of the Git remote for the configured repository.
const ORIGIN: &str = "origin";
/// The name of the Git remote for the fork that contains the commits of a pull request.
const FORK: &str = "fork";

/// A fetched commit in a temporary directory, which is deleted when this value is dropped.
pub struct Checkout {
    git: GitConfig,
    dir: TempDir,
    /// The Git remote that contains the commit, and the name by which the commit can be fetched
    /// from there.
    source: (&'static str, String),
    /// The complete commit ID.
    pub commit: String,
    /// The first line of the commit message.
    pub title: String,
    /// The name of the commit's author.
    pub author: String,
    /// The complete commit message.
    pub message: String,
}

/// Returns the settings with which Git accesses a repository: protocols, limits and credentials.
pub fn configure_git(repository: &Repository, url: &str) -> GitConfig {
    let protocols = match url.split_once("://") {
        None if url.starts_with('/') => "file",
        None => "ssh",
        Some(("http", _)) => "http:https",
        Some((scheme, _)) => scheme,
    };
    let settings = [("remote.origin.url", url), ("remote.origin.promisor", "true")];
    let mut settings = settings.map(|(key, value)| (key.to_owned(), value.to_owned())).to_vec();
    let is_web = url.starts_with("http");
    let login = match (repository.forge, &repository.token) {
        // An HTTP access token of Bitbucket Data Center has no user name. It must be sent in a
        // header.
        (Some(Forge::BitbucketServer), Some(token)) if is_web => {
            let header = format!("http.{}.extraHeader", server_url(url));
            settings.push((header, format!("Authorization: Bearer {token}")));
            None
        }
        _ => repository.git_credentials().filter(|_| is_web),
    };
    GitConfig {
        url: url.to_owned(),
        login,
        protocols: protocols.to_owned(),
        settings,
        environment: Vec::new(),
        largest_file: Some(MAX_GIT_FILE_BYTES),
    }
}

/// Returns the `https://host:port/` prefix of a URL.
fn server_url(url: &str) -> String {
    let (scheme, rest) = url.split_once("://").unwrap_or(("https", url));
    format!("{scheme}://{}/", rest.split('/').next().unwrap_or_default())
}

/// Runs a Git command with the repository's credentials. If Bitbucket Data Center rejects the
/// token, retries with a user name and password, which a proxy may require.
pub async fn run_with_credentials(
    git: &mut GitConfig,
    repository: &Repository,
    dir: &Path,
    args: &[&str],
) -> Result<ProgramOutput, StepError> {
    let output = run_git(git, dir, args, "").await?;
    let is_header = |(key, _): &(String, String)| key.ends_with(".extraHeader");
    if !output.is_denied() || !git.settings.iter().any(is_header) {
        return Ok(output);
    }
    git.settings.retain(|setting| !is_header(setting));
    git.login = repository.git_credentials();
    run_git(git, dir, args, "").await
}

/// Runs a Git command with a timeout.
pub async fn run_git(
    git: &GitConfig,
    dir: &Path,
    args: &[&str],
    input: &str,
) -> Result<ProgramOutput, StepError> {
    let run = git.run(dir, args, input.as_bytes(), MAX_OUTPUT_BYTES);
    let output = tokio::time::timeout(COMMAND_TIMEOUT, run).await.map_err(|_| {
        let seconds = COMMAND_TIMEOUT.as_secs();
        StepError::Temporary(format!(
            "{} did not respond to git within {seconds} s",
            remove_credentials(&git.url)
        ))
    })?;
    output.map_err(|error| StepError::Temporary(error.to_string()))
}

/// Converts the output of a failed Git command to an error. Network problems are temporary errors.
pub fn git_error(git: &GitConfig, output: &ProgramOutput) -> StepError {
    let message = format!("git cannot read {}: {}", remove_credentials(&git.url), output.why());
    match output.is_denied() || output.has_no_repository() {
        true if git.login.is_some() => StepError::Permanent(format!(
            "{message}; check the URL and the permissions of the token"
        )),
        true if git.url.starts_with("http") => StepError::Permanent(format!(
            "{message}; check the URL. A private repository needs a token: --token-file FILE"
        )),
        true => StepError::Permanent(format!(
            "{message}; check that the coordinators have permission to read it"
        )),
        false => StepError::Temporary(message),
    }
}

impl Checkout {
    /// Fetches the commit of an event into a new directory below `parent_dir`. `fork` is the URL of
    /// the source repository of a pull request. It is needed if the target repository may not
    /// contain the commit.
    pub async fn fetch(
        parent_dir: &Path,
        repository: &Repository,
        event: &Event,
        fork: Option<&str>,
    ) -> Result<Checkout, StepError> {
        std::fs::create_dir_all(parent_dir)
            .map_err(|error| StepError::Temporary(error.to_string()))?;
        let dir =
            TempDir::new_in(parent_dir).map_err(|error| StepError::Temporary(error.to_string()))?;
        let mut git = configure_git(repository, &repository.url);
        if let Some(fork) = fork {
            // Git uses both remotes when it fetches missing files later.
            let settings = [("url", fork), ("promisor", "true")];
            let settings =
                settings.map(|(key, value)| (format!("remote.{FORK}.{key}"), value.to_owned()));
            git.settings.extend(settings);
        }
        run_required(&git, dir.path(), &["init", "--quiet", "--bare", "."]).await?;
        let mut last = None;
        let in_fork = fork.map(|_| (FORK, format!("refs/heads/{}", event.source_branch)));
        let in_origin = candidate_refs(event).into_iter().map(|revision| (ORIGIN, revision));
        for source in in_fork.into_iter().chain(in_origin) {
            let fetch = fetch("--depth=1", source.0, &[&source.1]);
            let output = run_with_credentials(&mut git, repository, dir.path(), &fetch).await?;
            if !output.status.success() {
                last = Some(output);
                continue;
            }
            // For an annotated tag, some forges send the ID of the tag object instead of the commit
            // ID.
            let itself = run_required(&git, dir.path(), &["rev-parse", "FETCH_HEAD"]).await?;
            let about = ["log", "-1", "--format=%H%x00%s%x00%an%x00%B", "FETCH_HEAD^{commit}"];
            let about = run_required(&git, dir.path(), &about).await?;
            let mut about = about.trim_end_matches('\n').split('\0').map(str::to_owned);
            let mut next = || about.next().unwrap_or_default();
            let (commit, title, author, message) = (next(), next(), next(), next());
            // The branch may have changed since the event. In this case, the next name is tried.
            if commit.starts_with(&event.commit) || itself.starts_with(&event.commit) {
                return Ok(Checkout { git, dir, source, commit, title, author, message });
            }
        }
        Err(match last {
            Some(output) if !output.has_no_revision() => git_error(&git, &output),
            _ if event.commit.is_empty() && !event.target_branch.is_empty() => {
                StepError::Permanent(format!(
                    "the repository has no branch {}",
                    event.target_branch
                ))
            }
            _ => StepError::MissingCommit(format!(
                "the repository does not contain commit {} anymore",
                event.commit
            )),
        })
    }

    async fn run_required(&self, args: &[&str]) -> Result<String, StepError> {
        run_required(&self.git, self.dir.path(), args).await
    }

    async fn try_run(&self, args: &[&str]) -> Result<Option<String>, StepError> {
        let output = run_git(&self.git, self.dir.path(), args, "").await?;
        let text = || String::from_utf8_lossy(&output.stdout).trim().to_owned();
        Ok(output.status.success().then(text))
    }

    /// Returns the output of `git ls-remote` for the repository's refs with these names.
    pub async fn list_remote_refs(&self, names: &[&str]) -> Result<String, StepError> {
        self.run_required(&[&["ls-remote", "--symref", "--", ORIGIN], names].concat()).await
    }

    /// Returns all YAML files below `.tekton/`.
    pub async fn read_pipeline_files(&self) -> Result<Vec<Source>, StepError> {
        let list = ["ls-tree", "-r", "-z", "--name-only", &self.commit, "--", ".tekton/"];
        let names = self.run_required(&list).await?;
        let is_yaml = |name: &&str| name.ends_with(".yaml") || name.ends_with(".yml");
        let names: Vec<&str> = names.split('\0').filter(is_yaml).collect();
        let mut sources = Vec::new();
        for (name, text) in names.iter().zip(self.read_files(&self.commit, &names).await?) {
            let text = text
                .ok_or_else(|| StepError::Temporary(format!("git cannot read the file {name}")))?;
            sources.push(Source { name: (*name).to_owned(), text: text.into() });
        }
        Ok(sources)
    }

    /// Returns the content of a file. `None` if the commit does not contain the file.
    pub async fn read_file(&self, path: &str) -> Result<Option<String>, StepError> {
        Ok(self.read_files(&self.commit, &[path.trim_start_matches('/')]).await?.pop().flatten())
    }

    /// Returns the content of files in the latest commit of the default branch. `None` for each
    /// file that does not exist.
    pub async fn read_files_of_default_branch(
        &self,
        paths: &[&str],
    ) -> Result<Vec<Option<String>>, StepError> {
        self.run_required(&fetch("--depth=1", ORIGIN, &["HEAD"])).await?;
        let main = self.run_required(&["rev-parse", "FETCH_HEAD^{commit}"]).await?;
        self.read_files(main.trim(), paths).await
    }

    async fn read_files(
        &self,
        commit: &str,
        paths: &[&str],
    ) -> Result<Vec<Option<String>>, StepError> {
        if paths.is_empty() {
            return Ok(Vec::new());
        }
        let wanted: String = paths.iter().map(|path| format!("{commit}:{path}\n")).collect();
        let output = run_git(&self.git, self.dir.path(), &["cat-file", "--batch"], &wanted).await?;
        if output.too_much {
            return Err(StepError::Permanent(format!(
                "the files in .tekton are larger than {} MiB",
                MAX_OUTPUT_BYTES >> 20
            )));
        }
        if !output.status.success() {
            return Err(git_error(&self.git, &output));
        }
        let mut rest = &output.stdout[..];
        let mut texts = Vec::new();
        for _ in paths {
            let end = rest.iter().position(|byte| *byte == b'\n').unwrap_or(rest.len());
            let head = String::from_utf8_lossy(&rest[..end]).into_owned();
            rest = rest.get(end + 1..).unwrap_or_default();
            let mut words = head.rsplit(' ');
            let size = words.next().and_then(|size| size.parse::<usize>().ok());
            let Some(size) = size.filter(|_| words.next() == Some("blob")) else {
                texts.push(None);
                continue;
            };
            let body = rest.get(..size).unwrap_or_default();
            texts.push(Some(String::from_utf8_lossy(body).into_owned()));
            rest = rest.get(size + 1..).unwrap_or_default();
        }
        Ok(texts)
    }

    /// Returns the files that the event has changed. For a pull request, these are the changes
    /// since the merge base. For a push, they are the changes since the previous commit of the
    /// branch.
    pub async fn find_changed_files(&self, event: &Event) -> Result<ChangedFiles, StepError> {
        let base = match event.kind {
            EventKind::Push => self.fetch_previous_commit(&event.before).await?,
            _ => self.find_merge_base(&event.target_branch).await?,
        };
        let base = match base {
            Some(base) => base,
            // For a new branch, only the changes of the latest commit are known.
            None => {
                self.try_run(&self.refetch_args("--depth=2")).await?;
                let parent = format!("{}^", self.commit);
                let parent = self.try_run(&["rev-parse", "--verify", "--quiet", &parent]).await?;
                match parent {
                    Some(parent) => parent,
                    // The first commit of a repository has no parent. It is compared with an empty
                    // tree.
                    None => self.run_required(&["hash-object", "-t", "tree", "/dev/null"]).await?,
                }
            }
        };
        // Only files with identical content count as renamed. To compare similar files, Git would
        // have to fetch all of them.
        let diff = ["diff-tree", "-r", "--name-status", "-z", "-M100%", base.trim(), &self.commit];
        Ok(ChangedFiles::of_diff(&self.run_required(&diff).await?))
    }

    /// Returns the arguments to fetch the commit again with more of its history.
    fn refetch_args<'a>(&'a self, depth: &'a str) -> Vec<&'a str> {
        fetch(depth, self.source.0, &[&self.source.1])
    }

    async fn fetch_previous_commit(&self, commit: &str) -> Result<Option<String>, StepError> {
        if commit.bytes().all(|byte| byte == b'0') {
            return Ok(None);
        }
        let is_there = self.try_run(&fetch("--depth=1", ORIGIN, &[commit])).await?.is_some();
        Ok(is_there.then(|| commit.to_owned()))
    }

    async fn find_merge_base(&self, target: &str) -> Result<Option<String>, StepError> {
        let target = format!("refs/heads/{target}:refs/heads/target");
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

fn fetch<'a>(depth: &'a str, remote: &'a str, wanted: &[&'a str]) -> Vec<&'a str> {
    let mut args =
        vec!["fetch", "--quiet", "--no-tags", "--force", depth, "--filter=blob:none", "--", remote];
    args.extend(wanted);
    args
}

async fn run_required(git: &GitConfig, dir: &Path, args: &[&str]) -> Result<String, StepError> {
    let output = run_git(git, dir, args, "").await?;
    match output.status.success() {
        true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        false => Err(git_error(git, &output)),
    }
}

/// Returns the Git refs to try when fetching an event's commit, in order of preference.
fn candidate_refs(event: &Event) -> Vec<String> {
    let mut all = Vec::new();
    if event.commit.len() >= 40 {
        all.push(event.commit.clone());
    }
    match event.number {
        Some(number) => all.extend([
            format!("refs/pull/{number}/head"),
            format!("refs/merge-requests/{number}/head"),
            format!("refs/pull-requests/{number}/from"),
            format!("refs/heads/{}", event.source_branch),
        ]),
        None if event.target_branch.is_empty() => all.push("HEAD".to_owned()),
        None if event.target_branch.starts_with("refs/") => all.push(event.target_branch.clone()),
        None => {
            all.extend(["heads", "tags"].map(|of| format!("refs/{of}/{}", event.target_branch)));
        }
    }
    all
}
