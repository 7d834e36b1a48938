//! Fetches a commit of a repository with the program `git`, and reads its files.

mod all_paths;
mod history;

use std::sync::atomic::{AtomicUsize, Ordering};

use tempfile::TempDir;
use tenon_engine::Time;
use tenon_forge::{Event, Repository, parse_ref_name, to_full_ref};
use tenon_resolve::git::{GitConfig, SWITCH_TO_SHA256};
use tenon_service::StepError;
use tenon_tekton::load::Source;
use tokio::sync::OnceCell;

use super::file_cache::FileCache;
use super::git_commands::{
    MAX_OUTPUT_BYTES, find_exceeded_limit, git_error, run_git, run_required, run_with_credentials,
};
use super::outcome::shorten;
use super::remote_refs::parse_ls_remote;
use crate::GitService;

/// The maximum number of YAML files below `.tekton/`.
const MAX_FILES: usize = 1_000;
/// The maximum length of the path of such a file, in bytes. Each message about a file repeats it.
const MAX_PATH_BYTES: usize = 512;
/// The maximum total size of the YAML files below `.tekton/`, in bytes.
pub const MAX_FILE_BYTES: usize = 8 << 20;

/// The name of the Git remote for the configured repository.
const ORIGIN: &str = "origin";
/// The name of the Git remote for the fork that contains the commits of a pull request.
const FORK: &str = "fork";

/// The paths and object IDs of the YAML files below `.tekton/`.
struct PipelineFiles {
    names: Vec<String>,
    ids: Vec<String>,
    cache_key: String,
    /// The files, if another commit with the same ones was read recently.
    cached: Option<Vec<Source>>,
}

/// A fetched commit in a temporary directory, which is deleted when this value is dropped.
pub struct Checkout {
    git: GitConfig,
    dir: TempDir,
    /// The Git remote that contains the commit, and the name by which the commit can be fetched
    /// from there.
    source: (&'static str, String),
    listed_bytes: AtomicUsize,
    pipeline_files: OnceCell<PipelineFiles>,
    file_cache: FileCache,
    /// The complete commit ID.
    pub commit: String,
    /// The first line of the commit message.
    pub title: String,
    /// The name of the commit's author.
    pub author: String,
    /// The committer date. `None` if it is invalid.
    pub time: Option<Time>,
    /// The complete commit message.
    pub message: String,
}

/// A commit to fetch.
pub struct Revision {
    /// The ID of the commit or its beginning. If empty, any commit is accepted.
    commit: String,
    /// The names by which the commit may be fetched, in order of preference.
    names: Vec<String>,
    /// The ref that contains the commit in a fork.
    name_in_fork: String,
}

impl Revision {
    /// Selects the commit of an event.
    pub fn of_event(event: &Event) -> Revision {
        let name_in_fork = to_full_ref(&event.source_branch);
        let mut names = Vec::from_iter((event.commit.len() >= 40).then(|| event.commit.clone()));
        match event.number {
            Some(number) => names.extend([
                format!("refs/pull/{number}/head"),
                format!("refs/merge-requests/{number}/head"),
                format!("refs/pull-requests/{number}/from"),
                name_in_fork.clone(),
            ]),
            None => names.push(event.full_ref()),
        }
        Revision { commit: event.commit.clone(), names, name_in_fork }
    }

    /// Selects a commit by its complete ID, by `HEAD`, or by the name of a branch or tag.
    pub fn named(name: &str) -> Revision {
        let is_commit = name.len() >= 40 && name.bytes().all(|byte| byte.is_ascii_hexdigit());
        let names = if is_commit || name == "HEAD" || name.starts_with("refs/") {
            vec![name.to_owned()]
        } else {
            vec![format!("refs/heads/{name}"), format!("refs/tags/{name}")]
        };
        let commit = if is_commit { name.to_owned() } else { String::new() };
        Revision { commit, names, name_in_fork: String::new() }
    }
}

/// A branch with its latest commit.
pub struct BranchHead {
    pub branch: String,
    pub commit: String,
}

impl BranchHead {
    /// Returns the branch to which `HEAD` refers in the output of `git ls-remote --symref`.
    pub fn parse_default(refs: &str) -> Option<BranchHead> {
        let targets = || refs.lines().filter_map(|line| line.strip_suffix("\tHEAD"));
        let branch = targets().find_map(|target| target.strip_prefix("ref: refs/heads/"))?;
        let commit = targets().find(|target| !target.starts_with("ref: ")).unwrap_or_default();
        Some(BranchHead { branch: branch.to_owned(), commit: commit.to_owned() })
    }
}

impl Checkout {
    /// Fetches a commit into a new directory. `fork` is the URL of the source repository of a pull
    /// request. It is needed if the target repository may not contain the commit.
    pub async fn fetch(
        handle: &GitService,
        repository: &Repository,
        revision: &Revision,
        fork: Option<&str>,
    ) -> Result<Checkout, StepError> {
        let git = handle.configure_git(repository).await?;
        Checkout::fetch_with(git, handle, repository, revision, fork).await
    }

    /// Like [`Checkout::fetch`], with the given settings for Git.
    pub(super) async fn fetch_with(
        mut git: GitConfig,
        handle: &GitService,
        repository: &Repository,
        revision: &Revision,
        fork: Option<&str>,
    ) -> Result<Checkout, StepError> {
        let parent_dir = &handle.checkout_dir();
        std::fs::create_dir_all(parent_dir)
            .map_err(|error| StepError::Temporary(error.to_string()))?;
        let dir =
            TempDir::new_in(parent_dir).map_err(|error| StepError::Temporary(error.to_string()))?;
        if let Some(fork) = fork {
            // Git uses both remotes when it fetches missing files later.
            let settings = [("url", fork), ("promisor", "true")];
            let settings =
                settings.map(|(key, value)| (format!("remote.{FORK}.{key}"), value.to_owned()));
            git.settings.extend(settings);
        }
        run_required(&git, dir.path(), &["init", "--quiet", "--bare", "--template=", "."]).await?;
        if revision.commit.len() == 64 {
            switch_to_sha256(&git, &dir).await?;
        }
        let mut last = None;
        let in_fork = fork.map(|_| (FORK, revision.name_in_fork.clone()));
        let in_origin = revision.names.iter().map(|name| (ORIGIN, name.clone()));
        for source in in_fork.into_iter().chain(in_origin) {
            let fetch = fetch("--depth=1", source.0, &[&source.1]);
            let mut output = run_with_credentials(&mut git, repository, dir.path(), &fetch).await?;
            if output.has_other_object_format() {
                switch_to_sha256(&git, &dir).await?;
                output = run_with_credentials(&mut git, repository, dir.path(), &fetch).await?;
            }
            if !output.status.success() {
                if find_exceeded_limit(&output).is_some() {
                    return Err(git_error(&git, &output));
                }
                last = Some(output);
                continue;
            }
            let about =
                ["log", "-1", "--format=%H%x00%s%x00%an%x00%ct%x00%B", "FETCH_HEAD^{commit}"];
            let about = run_required(&git, dir.path(), &about).await?;
            let mut about = about.trim_end_matches('\n').split('\0').map(str::to_owned);
            let mut next = || about.next().unwrap_or_default();
            let (commit, title, author, seconds, message) =
                (next(), shorten(&next()), shorten(&next()), next(), next());
            let time = seconds.parse().ok().map(|seconds: i64| Time(seconds.saturating_mul(1000)));
            let time = time.filter(|time| time.clamp_to_valid() == *time);
            // For an annotated tag, some forges send the ID of the tag object instead of the commit
            // ID. If the branch has changed since the event, the next name is tried.
            let itself = ["rev-parse", "FETCH_HEAD"];
            if commit.starts_with(&revision.commit)
                || run_required(&git, dir.path(), &itself).await?.starts_with(&revision.commit)
            {
                return Ok(Checkout {
                    git,
                    dir,
                    source,
                    listed_bytes: AtomicUsize::new(0),
                    pipeline_files: OnceCell::new(),
                    file_cache: handle.shared.pipeline_files.clone(),
                    commit,
                    title,
                    author,
                    time,
                    message,
                });
            }
        }
        Err(match last {
            Some(output) if !output.has_no_revision() => git_error(&git, &output),
            _ if revision.commit.is_empty() => StepError::Permanent(format!(
                "the repository has no branch or tag {}",
                revision.names.join(" or ")
            )),
            _ => StepError::MissingCommit(format!(
                "the repository does not contain commit {} anymore",
                revision.commit
            )),
        })
    }

    async fn run_required(&self, args: &[&str]) -> Result<String, StepError> {
        let output = run_required(&self.git, self.dir.path(), args).await;
        let bytes = output.as_ref().map_or(MAX_OUTPUT_BYTES, String::len);
        self.listed_bytes.fetch_add(bytes, Ordering::Relaxed);
        output
    }

    /// Returns the size of all lists of paths and refs so far. A failed command counts as the
    /// largest possible list.
    pub fn listed_bytes(&self) -> usize {
        self.listed_bytes.load(Ordering::Relaxed)
    }

    async fn try_run(&self, args: &[&str]) -> Result<Option<String>, StepError> {
        let output = run_git(&self.git, self.dir.path(), args, "").await?;
        if find_exceeded_limit(&output).is_some() {
            return Err(git_error(&self.git, &output));
        }
        let text = || String::from_utf8_lossy(&output.stdout).trim().to_owned();
        Ok(output.status.success().then(text))
    }

    /// Returns the output of `git ls-remote` for the repository's refs with these names.
    pub async fn list_remote_refs(&self, names: &[&str]) -> Result<String, StepError> {
        self.run_required(&[&["ls-remote", "--symref", "--", ORIGIN], names].concat()).await
    }

    /// Returns the first of these full names that is a branch or tag of the repository, in the form
    /// that events use. Fails if it does not point to the commit.
    ///
    /// A successful fetch proves neither: for `refs/tags/v1`, Git also fetches a branch of this name.
    pub async fn find_exact_ref(&self, names: &[String]) -> Result<Option<String>, StepError> {
        match self.find_head(names).await? {
            Some((name, commit)) if commit != self.commit => {
                Err(StepError::Temporary(format!("{name} has changed while it was read")))
            }
            found => Ok(found.map(|(name, _)| name)),
        }
    }

    /// Returns the current commit of the branch or tag with this full name, if it exists.
    pub async fn find_commit_of(&self, name: &str) -> Result<Option<String>, StepError> {
        Ok(self.find_head(&[name.to_owned()]).await?.map(|(_, commit)| commit))
    }

    /// Returns the first of these full names that is a branch or tag, and its commit.
    async fn find_head(&self, names: &[String]) -> Result<Option<(String, String)>, StepError> {
        // The second name selects the commit of an annotated tag.
        let patterns = names.iter().flat_map(|name| [name.clone(), format!("{name}^{{}}")]);
        let patterns: Vec<String> = patterns.collect();
        let patterns: Vec<&str> = patterns.iter().map(String::as_str).collect();
        let mut heads = parse_ls_remote(&self.list_remote_refs(&patterns).await?);
        Ok(names.iter().find_map(|name| heads.remove_entry(&parse_ref_name(name)?)))
    }

    /// Returns the branch to which `HEAD` of the repository refers, if there is one.
    pub async fn find_default_branch(&self) -> Result<Option<String>, StepError> {
        Ok(BranchHead::parse_default(&self.list_remote_refs(&["HEAD"]).await?)
            .map(|head| head.branch))
    }

    /// Returns the paths of all files of the commit.
    pub async fn list_files(&self) -> Result<Vec<String>, StepError> {
        // With `-t`, the limit for the output also ends a walk through endless empty directories.
        let entries = self.run_required(&["ls-tree", "-r", "-t", "-z", &self.commit]).await?;
        let entries = entries.split('\0').filter_map(|entry| entry.split_once('\t'));
        let files = entries.filter(|(details, _)| details.contains(" blob "));
        Ok(files.map(|(_, path)| path.to_owned()).collect())
    }

    /// Returns whether the commit has a directory `.tekton`, without reading its content.
    pub async fn has_pipeline_directory(&self) -> Result<bool, StepError> {
        Ok(!self.run_required(&["ls-tree", "-d", &self.commit, "--", ".tekton"]).await?.is_empty())
    }

    /// Returns all YAML files below `.tekton/`.
    pub async fn read_pipeline_files(&self) -> Result<Vec<Source>, StepError> {
        let PipelineFiles { names, ids, cache_key, cached } = self.fetch_pipeline_files().await?;
        if let Some(sources) = cached {
            return Ok(sources.clone());
        }
        let mut sources = Vec::new();
        for (name, text) in names.iter().zip(self.read_files(ids).await?) {
            let text = text
                .ok_or_else(|| StepError::Temporary(format!("git cannot read the file {name}")))?;
            sources.push(Source { name: name.clone(), text: text.into() });
        }
        self.file_cache.insert(cache_key.clone(), &sources);
        Ok(sources)
    }

    /// Fetches the YAML files below `.tekton/`, unless an earlier call has done so.
    async fn fetch_pipeline_files(&self) -> Result<&PipelineFiles, StepError> {
        self.pipeline_files.get_or_try_init(|| self.list_and_fetch_pipeline_files()).await
    }

    async fn list_and_fetch_pipeline_files(&self) -> Result<PipelineFiles, StepError> {
        // With `-t`, the limit for the output also ends a walk through endless empty directories.
        let list = ["ls-tree", "-r", "-t", "-z", &self.commit, "--", ".tekton/"];
        let entries = self.run_required(&list).await?;
        let parse_yaml_file = |entry: &str| {
            let (details, name) = entry.split_once('\t')?;
            let (_, id) = details.split_once(" blob ")?;
            let is_yaml = name.ends_with(".yaml") || name.ends_with(".yml");
            is_yaml.then(|| (name.to_owned(), id.to_owned()))
        };
        let (names, ids): (Vec<String>, Vec<String>) =
            entries.split('\0').filter_map(parse_yaml_file).unzip();
        if names.len() > MAX_FILES {
            return Err(StepError::Permanent(format!(
                ".tekton contains {} YAML files, but the limit is {MAX_FILES}",
                names.len()
            )));
        }
        if names.iter().any(|name| name.len() > MAX_PATH_BYTES) {
            return Err(StepError::Permanent(format!(
                "the path of a YAML file in .tekton exceeds the limit of {MAX_PATH_BYTES} bytes"
            )));
        }
        // A tree can name an object that its repository lacks, and must not get it from another one.
        let cache_key = tenon_forge::hash(format!("{}\0{entries}", self.git.url).as_bytes());
        let cached = self.file_cache.get(&cache_key);
        if cached.is_none() && !ids.is_empty() {
            self.prefetch_files(&ids).await?;
        }
        Ok(PipelineFiles { names, ids, cache_key, cached })
    }

    /// Fetches files by their object IDs in one request. Otherwise, Git sends a request for each
    /// file that it reads, as it also does if the server refuses this request.
    async fn prefetch_files(&self, ids: &[String]) -> Result<(), StepError> {
        // Without `noop`, Git would list its commits, and the server would assume that Git already
        // has their files.
        let mut args = vec!["-c", "fetch.negotiationAlgorithm=noop", "fetch", "--quiet", "--stdin"];
        args.extend(["--no-tags", "--no-write-fetch-head", "--filter=blob:none"]);
        args.extend(["--", self.source.0]);
        let output = run_git(&self.git, self.dir.path(), &args, &(ids.join("\n") + "\n")).await?;
        match find_exceeded_limit(&output) {
            Some(_) => Err(git_error(&self.git, &output)),
            None => Ok(()),
        }
    }

    /// Returns the content of a file. `None` if the commit does not contain the file.
    pub async fn read_file(&self, path: &str) -> Result<Option<String>, StepError> {
        // Git reads one name from each line.
        if path.contains('\n') {
            return Ok(None);
        }
        let name = format!("{}:{}", self.commit, path.trim_start_matches('/'));
        Ok(self.read_files(&[name]).await?.pop().flatten())
    }

    /// Returns the content of files in the latest commit of the default branch. `None` for each
    /// file that does not exist.
    pub async fn read_files_of_default_branch(
        &self,
        paths: &[&str],
    ) -> Result<Vec<Option<String>>, StepError> {
        self.run_required(&fetch("--depth=1", ORIGIN, &["HEAD"])).await?;
        let main = self.run_required(&["rev-parse", "FETCH_HEAD^{commit}"]).await?;
        let names: Vec<String> =
            paths.iter().map(|path| format!("{}:{path}", main.trim())).collect();
        self.read_files(&names).await
    }

    /// Reads files by their object IDs, or by names of the form `COMMIT:PATH`.
    async fn read_files(&self, names: &[String]) -> Result<Vec<Option<String>>, StepError> {
        if names.is_empty() {
            return Ok(Vec::new());
        }
        let wanted = names.join("\n") + "\n";
        let output = run_git(&self.git, self.dir.path(), &["cat-file", "--batch"], &wanted).await?;
        if output.stdout.len() > MAX_FILE_BYTES {
            return Err(StepError::Permanent(format!(
                "the pipeline files exceed the limit of {} MiB",
                MAX_FILE_BYTES >> 20
            )));
        }
        if !output.status.success() {
            return Err(git_error(&self.git, &output));
        }
        let mut rest = &output.stdout[..];
        let mut texts = Vec::new();
        for _ in names {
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
}

async fn switch_to_sha256(git: &GitConfig, dir: &TempDir) -> Result<(), StepError> {
    for args in SWITCH_TO_SHA256 {
        run_required(git, dir.path(), &args).await?;
    }
    Ok(())
}

fn fetch<'a>(depth: &'a str, remote: &'a str, wanted: &[&'a str]) -> Vec<&'a str> {
    let mut args =
        vec!["fetch", "--quiet", "--no-tags", "--force", depth, "--filter=blob:none", "--", remote];
    args.extend(wanted);
    args
}

#[cfg(test)]
mod tests {
    use tenon_forge::EventKind;

    use super::*;

    /// Returns the checkout of a repository with 20 pipeline files, and that repository.
    async fn check_out_many_files(server_filters: bool) -> (Checkout, TempDir) {
        let (server, dir) = (TempDir::new().unwrap(), TempDir::new().unwrap());
        std::fs::create_dir(server.path().join(".tekton")).unwrap();
        for number in 10..30 {
            let file = server.path().join(format!(".tekton/{number}.yaml"));
            std::fs::write(file, format!("number: {number}")).unwrap();
        }
        let url = server.path().to_str().unwrap();
        let settings = [
            ("remote.origin.url", url),
            ("remote.origin.promisor", "true"),
            ("user.name", "Test"),
            ("user.email", "test@example.com"),
            ("commit.gpgsign", "false"),
        ];
        let git = GitConfig {
            url: url.to_owned(),
            login: None,
            protocols: "file".to_owned(),
            settings: settings.map(|(key, value)| (key.to_owned(), value.to_owned())).to_vec(),
            ..GitConfig::default()
        };
        let filters = ["config", "uploadpack.allowFilter", &server_filters.to_string()];
        for args in [&["init"][..], &filters, &["add", "."], &["commit", "--message=Add files"]] {
            run_required(&git, server.path(), args).await.unwrap();
        }
        for args in [vec!["init", "--bare"], fetch("--depth=1", ORIGIN, &["HEAD"])] {
            run_required(&git, dir.path(), &args).await.unwrap();
        }
        let checkout = Checkout {
            git,
            dir,
            source: (ORIGIN, "HEAD".to_owned()),
            listed_bytes: AtomicUsize::new(0),
            pipeline_files: OnceCell::new(),
            file_cache: FileCache::default(),
            commit: "FETCH_HEAD".to_owned(),
            title: String::new(),
            author: String::new(),
            time: None,
            message: String::new(),
        };
        (checkout, server)
    }

    #[tokio::test]
    async fn endless_empty_directories_fail_the_search_for_changed_files_permanently() {
        let (mut checkout, _server) = check_out_many_files(false).await;
        let run = async |args: &[&str], input: &str| {
            let output = run_git(&checkout.git, checkout.dir.path(), args, input).await.unwrap();
            String::from_utf8(output.stdout).unwrap().trim().to_owned()
        };
        let mut tree = run(&["mktree"], "").await;
        for _ in 0..11 {
            let entries: Vec<_> = (0..10).map(|at| format!("040000 tree {tree}\t{at}\n")).collect();
            tree = run(&["mktree"], &entries.concat()).await;
        }
        checkout.commit = tree;
        let event = Event {
            kind: EventKind::Push,
            target_branch: "refs/tags/v1".into(),
            ..Event::default()
        };
        let found = checkout.find_changed_files(&event).await;
        assert!(matches!(found, Err(StepError::Permanent(why)) if why.contains("limit")));
        assert!(checkout.listed_bytes() >= MAX_OUTPUT_BYTES);
    }

    #[tokio::test]
    async fn unchanged_pipeline_files_need_no_request() {
        let (mut checkout, server) = check_out_many_files(true).await;
        let first = checkout.read_pipeline_files().await.unwrap();
        drop(server);
        checkout.pipeline_files = OnceCell::new();
        assert!(checkout.fetch_pipeline_files().await.unwrap().cached == Some(first));
    }

    #[tokio::test]
    async fn all_pipeline_files_are_fetched_in_one_request() {
        for (server_filters, expected_packs) in [(true, 2), (false, 1)] {
            let (checkout, _server) = check_out_many_files(server_filters).await;
            let sources = checkout.read_pipeline_files().await.unwrap();
            assert_eq!(sources.len(), 20);
            assert_eq!(&*sources[19].text, "number: 29");
            // Each fetch leaves one pack.
            let files = std::fs::read_dir(checkout.dir.path().join("objects/pack")).unwrap();
            let packs = files.flatten().filter(|file| file.path().extension().unwrap() == "pack");
            assert_eq!(packs.count(), expected_packs);
        }
    }
}
