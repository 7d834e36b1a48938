//! Reads branches, remotes and changed files from the Git repository that contains the pipeline
//! files.

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::path::{Component, Path, PathBuf};

use tenon_forge::{has_skip_marker, split_owner_and_name, to_web_url};
use tenon_intake::as_code::{
    ChangedFiles, PlaceholderValues, TriggerEvent, TriggerKind, WebhookPayload, compute,
};
use tenon_process::{machine, terminal};
use tenon_resolve::redact;
use tenon_tekton::load::Source;

use super::assumed_payload::{Commit, UNKNOWN_NUMBER, create_payload, known_values};
use super::ci_environment::{CiJob, find_job};
use super::project_git::{ProjectGit, find_working_tree};
use crate::{ProjectDirectory, ResolvedPath, stays_below};

/// The assumed target branch of pull requests, if the default branch of the repository is unknown.
const DEFAULT_BRANCH: &str = "main";

/// The name of the placeholder for the number of a pull request.
pub const PULL_REQUEST_NUMBER: &str = "pull_request_number";

/// The Git working tree that contains the pipeline files, or their directory if there is no Git
/// repository.
pub struct Checkout {
    /// The top directory of the working tree.
    pub root: PathBuf,
    pub(super) repository: ProjectGit,
    /// The name of the main Git remote of the repository, usually `origin`. `None` if there is no
    /// remote.
    remote: Option<String>,
    /// The current branch, or `refs/tags/NAME` if a tag is checked out.
    branch: Option<String>,
    /// The CI job in which this process runs, or `None` outside of CI systems.
    job: Option<CiJob>,
}

/// The [`Checkout`] of some files, which is only opened if it is needed, and then only once.
pub struct LazyCheckout {
    sources: Vec<Source>,
    checkout: OnceCell<Checkout>,
}

impl LazyCheckout {
    pub fn containing(sources: &[Source]) -> LazyCheckout {
        LazyCheckout { sources: sources.to_vec(), checkout: OnceCell::new() }
    }

    pub(super) fn open(&self) -> &Checkout {
        self.checkout.get_or_init(|| Checkout::containing(&self.sources))
    }
}

/// The properties of a simulated push or pull request that could not be determined. They are
/// reported to the user, because they can affect which runs start.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UnknownProperties {
    /// Whether the target branch of the push or pull request is unknown.
    pub branch: bool,
    /// Whether the list of changed files is unknown.
    pub files: bool,
    /// The reason why the repository cannot be read, if there is one.
    pub problem: Option<String>,
}

/// Returns whether a path is still inside its project after its links are resolved. The result says
/// nothing about its parent directory, which a running step can replace at any time.
fn stays_in_project(path: &Path) -> bool {
    ResolvedPath::pinned(path).target_outside_project(&[]).is_none()
}

impl Checkout {
    /// Finds the repository that contains the first existing file of `sources`. Files behind a link
    /// out of the project do not count, because annotations could then read the link's repository.
    pub fn containing(sources: &[Source]) -> Checkout {
        let mut paths = sources.iter().map(|source| Path::new(&source.name));
        let file = paths.find(|path| path.is_file() && stays_in_project(path));
        let dir = match file.and_then(Path::parent) {
            Some(dir) if !dir.as_os_str().is_empty() && stays_in_project(dir) => dir,
            _ => Path::new("."),
        };
        let root = find_working_tree(dir);
        // A step can move the working tree with `core.worktree`, and the home directory can be a
        // repository. Neither may expose files outside the project.
        let project = ProjectDirectory::containing(dir).ok();
        let root = root.filter(|root| project.is_some_and(|project| project.contains(root)));
        // Without Git, the root is the parent directory of `.tekton`. A `.tekton` that the path
        // leaves again with `..` does not count, because it can belong to another project.
        let contains_files = |tekton: &Path| dir.strip_prefix(tekton).is_ok_and(stays_below);
        let above =
            || dir.ancestors().find(|it| it.ends_with(".tekton") && contains_files(it))?.parent();
        let root = root.or_else(|| above().map(Path::to_owned)).unwrap_or_else(|| dir.to_owned());
        let is_usable = !root.as_os_str().is_empty() && stays_in_project(&root);
        let root = if is_usable { root } else { PathBuf::from(".") };
        let repository = ProjectGit::open(&root);
        let mut checkout = Checkout { root, repository, remote: None, branch: None, job: None };
        let head = checkout.git(&["rev-parse", "--verify", "-q", "HEAD"]);
        checkout.job = head.and_then(|head| find_job(&|name| std::env::var(name).ok(), &head));
        checkout.branch = checkout.find_branch();
        let remotes = checkout.repository.remote_names();
        let is_there = |name: &String| remotes.contains(name);
        let own = || {
            let branch = checkout.branch.as_ref().filter(|_| remotes.len() > 1)?;
            checkout.repository.setting(&format!("branch.{branch}.remote")).filter(is_there)
        };
        let first = || remotes.first().cloned();
        let origin = Some("origin".to_owned()).filter(is_there);
        checkout.remote = origin.or_else(own).or_else(first);
        checkout
    }

    /// Returns the output of a Git command, or `None` if the command fails or prints nothing.
    fn git(&self, args: &[&str]) -> Option<String> {
        self.repository.read_history(args).filter(|output| !output.is_empty())
    }

    /// Returns the current branch.
    ///
    /// CI systems often check out a commit instead of a branch. In this case, the function returns
    /// the branch that the CI system names, a tag of the commit, or the only branch that points to
    /// the commit.
    fn find_branch(&self) -> Option<String> {
        let of_job = |job: &CiJob| job.branch.clone();
        let of_tag = || {
            let tag = self.git(&["describe", "--tags", "--exact-match", "HEAD"])?;
            Some(format!("refs/tags/{tag}"))
        };
        self.git(&["symbolic-ref", "--short", "-q", "HEAD"])
            .or_else(|| self.job.as_ref().filter(|job| job.names_commit).map(of_job))
            .or_else(of_tag)
            .or_else(|| self.only_branch())
            .or_else(|| self.job.as_ref().map(of_job))
    }

    /// Returns the only local or remote branch that points to the current commit, or `None` if
    /// there are several or none.
    fn only_branch(&self) -> Option<String> {
        let refs = ["for-each-ref", "--points-at=HEAD", "--format=%(refname)"];
        let refs = self.git(&[&refs[..], &["refs/heads", "refs/remotes"]].concat())?;
        let remotes = self.repository.remote_names();
        let name = |full: &str| {
            let of_remote = |remote: &String| {
                let rest = full.strip_prefix("refs/remotes/")?.strip_prefix(remote.as_str())?;
                rest.strip_prefix('/').map(str::to_owned)
            };
            let local = full.strip_prefix("refs/heads/").map(str::to_owned);
            local.or_else(|| remotes.iter().find_map(of_remote)).filter(|name| name != "HEAD")
        };
        let mut names = refs.lines().filter_map(name).collect::<BTreeSet<String>>().into_iter();
        let first = names.next()?;
        names.next().is_none().then_some(first)
    }

    /// Returns which properties of a simulated push or pull request cannot be determined from Git.
    pub fn unknown_properties(&self, kind: TriggerKind, branch: Option<&str>) -> UnknownProperties {
        let target = branch.map(str::to_owned).or_else(|| self.target_branch(kind));
        let is_shallow =
            || self.git(&["rev-parse", "--is-shallow-repository"]).as_deref() == Some("true");
        let compared = target.as_deref().unwrap_or(DEFAULT_BRANCH);
        UnknownProperties {
            branch: target.is_none(),
            files: self.changed_files(kind, compared).is_none()
                || self.base_of_changes(kind, compared).is_none() && is_shallow(),
            problem: self.repository.find_problem(),
        }
    }

    /// Returns the branch that receives the commits: the pushed branch, or the target of a pull
    /// request.
    fn target_branch(&self, kind: TriggerKind) -> Option<String> {
        match kind {
            TriggerKind::Push => self.branch.clone(),
            TriggerKind::PullRequest => {
                let of_job = self.job.as_ref().and_then(|job| job.target.clone());
                of_job.or_else(|| self.main_branch())
            }
        }
    }

    /// Simulates the event that a Git server would send for a push or a pull request with the
    /// committed files.
    pub fn event(&self, kind: TriggerKind, branch: Option<&str>) -> TriggerEvent {
        let own = self.branch.clone().unwrap_or_default();
        let target = branch.map(str::to_owned).or_else(|| self.target_branch(kind));
        let target = target.unwrap_or_else(|| match kind {
            TriggerKind::Push => String::new(),
            TriggerKind::PullRequest => DEFAULT_BRANCH.to_owned(),
        });
        let source = if kind == TriggerKind::Push { target.clone() } else { own };
        TriggerEvent {
            source_branch: source,
            title: self.git(&["log", "-1", "--format=%s"]).unwrap_or_default(),
            target_url: self.remote_url(self.pull_request_remote(kind)).unwrap_or_default(),
            source_url: self.remote_url(self.remote.as_deref()).unwrap_or_default(),
            files: self.changed_files(kind, &target).unwrap_or_default().into(),
            ..TriggerEvent::new(kind, &target)
        }
    }

    /// Returns whether the message of the latest commit contains a marker such as `[skip ci]`, with
    /// which users prevent runs.
    pub fn has_skip_marker(&self) -> bool {
        self.git(&["log", "-1", "--format=%B"]).is_some_and(|message| has_skip_marker(&message))
    }

    /// Creates the webhook request that a Git server would probably send for an event.
    pub fn assume_payload(&self, event: &TriggerEvent) -> WebhookPayload {
        create_payload(event, &self.latest_commit(event), &self.sender().unwrap_or_default())
    }

    fn latest_commit(&self, event: &TriggerEvent) -> Commit {
        let read = |args: &[&str]| self.git(args).unwrap_or_default();
        Commit {
            id: read(&["rev-parse", "--verify", "-q", "HEAD"]),
            parent: read(&["rev-parse", "--verify", "-q", "HEAD^"]),
            base: self.find_branch_commit(&event.target_branch).unwrap_or_default(),
            message: read(&["log", "-1", "--format=%B"]),
        }
    }

    /// Returns the default branch of the repository to which pull requests are sent.
    fn main_branch(&self) -> Option<String> {
        let remote = self.pull_request_remote(TriggerKind::PullRequest).unwrap_or("origin");
        let head = self.git(&["symbolic-ref", "-q", &format!("refs/remotes/{remote}/HEAD")]);
        let prefix = format!("refs/remotes/{remote}/");
        if let Some(main) = head.as_deref().and_then(|head| head.strip_prefix(&prefix)) {
            return Some(main.to_owned());
        }
        let is_there = |name: &&str| self.find_branch_commit(name).is_some();
        [DEFAULT_BRANCH, "master"].into_iter().find(is_there).map(str::to_owned)
    }

    /// Returns the name of the Git remote that an event of this kind targets. For pull requests
    /// from a fork, this is `upstream`.
    fn pull_request_remote(&self, kind: TriggerKind) -> Option<&str> {
        let upstream = || self.repository.remote_url("upstream").is_some();
        match kind {
            TriggerKind::PullRequest if upstream() => Some("upstream"),
            _ => self.remote.as_deref(),
        }
    }

    /// Returns the latest commit of a branch. Uses the local branch only if the remote does not
    /// have the branch.
    fn find_branch_commit(&self, branch: &str) -> Option<String> {
        let remote = self.pull_request_remote(TriggerKind::PullRequest).unwrap_or("origin");
        let short = branch.strip_prefix("refs/heads/").unwrap_or(branch);
        // `rev-parse` would read a name such as `x-g8b2a` as an abbreviated commit ID.
        let names = [format!("refs/remotes/{remote}/{short}"), format!("refs/heads/{short}")];
        names.iter().find_map(|name| self.git(&["show-ref", "--verify", "--hash", name]))
    }

    /// Returns the commit with which HEAD is compared to list the changed files.
    ///
    /// For a pull request, this is the merge base with the target branch. For a push, it is the
    /// latest commit that the remote already has, or the parent of HEAD.
    fn base_of_changes(&self, kind: TriggerKind, target: &str) -> Option<String> {
        let base = self
            .find_branch_commit(target)
            .and_then(|base| self.git(&["merge-base", &base, "HEAD"]));
        let is_new = |base: &String| {
            self.git(&["rev-parse", "--verify", "-q", "HEAD"]).as_ref() != Some(base)
        };
        match kind {
            TriggerKind::PullRequest => base,
            TriggerKind::Push => {
                base.filter(is_new).or_else(|| self.git(&["rev-parse", "--verify", "-q", "HEAD^"]))
            }
        }
    }

    /// Returns the files that a push or pull request changes, or `None` if Git cannot list them.
    fn changed_files(&self, kind: TriggerKind, target: &str) -> Option<ChangedFiles> {
        // For the first commit of a repository, all files count as changed. Git compares it with
        // the empty tree.
        let empty = || self.git(&["hash-object", "-t", "tree", "/dev/null"]);
        let base = self.base_of_changes(kind, target);
        let base = base.or_else(|| if kind == TriggerKind::Push { empty() } else { None })?;
        // A partial clone lacks the contents with which Git detects files that were both renamed and
        // edited. These files then count as deleted and added.
        let diff = ["-M", "-M100%"].into_iter().find_map(|renames| {
            let args = ["diff-tree", "-r", "--name-status", "-z", renames, &base, "HEAD", "--"];
            self.repository.read_history(&args)
        });
        Some(ChangedFiles::of_diff(&diff?))
    }

    /// Returns values for placeholders in pipeline files, such as `{{ revision }}`, as far as Git
    /// provides them.
    pub fn placeholder_values(&self, event: &TriggerEvent) -> PlaceholderValues {
        let mut values = event.values();
        let (commit, sender) = (self.latest_commit(event), self.sender());
        if event.payload.is_none() {
            values.extend(known_values(event, &commit, sender.as_deref().unwrap_or_default()));
        }
        if event.kind == TriggerKind::PullRequest {
            let number = compute("body.number", event, &values).ok().flatten();
            let number = number.unwrap_or_else(|| UNKNOWN_NUMBER.to_string());
            values.insert(PULL_REQUEST_NUMBER.to_owned(), number);
        }
        let mut add = |name: &str, value: Option<String>| {
            values.extend(value.filter(|it| !it.is_empty()).map(|it| (name.to_owned(), it)));
        };
        add("revision", Some(commit.id));
        add("repo_url", Some(event.target_url.clone()));
        add("source_url", Some(event.source_url.clone()));
        if let Some((owner, name)) = split_owner_and_name(&event.target_url) {
            add("repo_owner", Some(owner));
            add("repo_name", Some(name));
        }
        add("sender", sender);
        values
    }

    /// Returns the name of the current Git user in the form of a login name, for the sender of a
    /// simulated event.
    fn sender(&self) -> Option<String> {
        self.repository.setting("user.name").map(|name| login_name(&name))
    }

    /// Prints a note if the history of the repository cannot be read.
    pub fn warn_if_unreadable(&self) {
        if let Some(problem) = self.repository.find_problem() {
            terminal::note(&problem);
        }
    }

    /// Explains how a fresh clone of the remote can differ from this working tree.
    pub fn explain_outdated_remote(&self) -> &'static str {
        if self.git(&["branch", "--remotes", "--contains", "HEAD"]).is_none() {
            return "the remote does not have it yet, so push it first";
        }
        "a clone of it does not contain uncommitted changes"
    }

    /// Returns the path of a file relative to the top of the working tree. The path of a file outside
    /// of the working tree is absolute.
    pub fn path_in_repository(&self, file: &str) -> String {
        let root = ResolvedPath::pinned(&self.root).real;
        let file = ResolvedPath::pinned(Path::new(file)).real;
        file.strip_prefix(root).unwrap_or(&file).display().to_string()
    }

    /// Describes a file by its path in the repository. If the repository has no remote, uses the name
    /// of this machine and the complete path.
    pub fn describe_file(&self, file: &Path) -> String {
        let root = ResolvedPath::pinned(&self.root).real;
        match (self.remote_url(self.remote.as_deref()), file.strip_prefix(root)) {
            (Some(url), Ok(below)) => format!("{url}: {}", below.display()),
            _ => format!("{}: {}", machine::name(), file.display()),
        }
    }

    /// Returns the URL of a remote as a web address, without credentials.
    fn remote_url(&self, remote: Option<&str>) -> Option<String> {
        let url = redact(&self.repository.remote_url(remote?)?);
        // For Git, an address is a path unless it has a colon before its first slash.
        if url.split('/').next().is_some_and(|start| start.contains(':')) {
            return Some(to_web_url(&url));
        }
        Some(join_without_links(&ResolvedPath::pinned(&self.root).real, &url).display().to_string())
    }
}

/// Joins two paths and resolves `..` without reading the disk, because a step can choose `path`.
fn join_without_links(base: &Path, path: &str) -> PathBuf {
    let mut joined = base.to_owned();
    for part in Path::new(path).components() {
        match part {
            Component::ParentDir => _ = joined.pop(),
            Component::CurDir => {}
            part => joined.push(part),
        }
    }
    joined
}

/// Converts a person's name to a login name: lower-case words joined by dashes.
fn login_name(name: &str) -> String {
    let words = name.to_lowercase();
    let words = words.split(|c: char| !c.is_alphanumeric() && !"._".contains(c));
    words.filter(|word| !word.is_empty()).collect::<Vec<_>>().join("-")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_path_of_a_remote_is_relative_to_the_working_tree() {
        for (path, expected) in [("./../b.git", "/a/b.git"), ("/c/d/", "/c/d"), ("x", "/a/app/x")] {
            assert_eq!(join_without_links(Path::new("/a/app"), path), Path::new(expected));
        }
    }

    #[test]
    fn names_are_converted_to_login_names() {
        assert_eq!(login_name("Jane O'Neill"), "jane-o-neill");
    }
}
