//! Reads from a Git repository which files are tracked, and which patterns of ignored files apply
//! everywhere in it.

use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use tenon_blobs::Ignore;

use super::budget::Budget;
use super::index::parse_index;
use crate::{GitConfig, GitDirectories, Scope};

const MAX_INCLUDE_DEPTH: usize = 10;

/// A Git repository with a working tree, including its lists of tracked and ignored files.
pub struct Repository {
    /// The top directory of the working tree, which contains `.git`.
    pub root: PathBuf,
    /// The repository's own ignore patterns for all directories, with one set per file that defines
    /// them. The first set with a match takes precedence.
    pub excludes: Vec<Ignore>,
    /// Whether the patterns from [`read_user_excludes`] apply after `excludes`.
    pub uses_user_excludes: bool,
    /// The paths of all files that Git tracks, relative to `root`, sorted. `None` if the index cannot
    /// be read. All files then count as tracked, so that they are saved.
    tracked: Option<Vec<Vec<u8>>>,
}

impl Repository {
    /// Opens the repository whose working tree begins at `root`. Returns `None` if there is no
    /// `.git` in this directory.
    pub fn open(root: &Path, scope: &Scope, budget: &mut Budget) -> Option<Repository> {
        let directories = GitDirectories::find(root, scope)?;
        let GitDirectories { root: tree, common, .. } = &directories;
        let places = [tree, common].map(PathBuf::as_path);
        let config = read_file(&common.join("config"), &places, budget).unwrap_or_default();
        let config = GitConfig::parse(&config);
        if !directories.is_owned(&config) {
            budget.problem = Some(
                "the repository does not name its working tree; run `git worktree repair`"
                    .to_owned(),
            );
            return Some(Repository { tracked: None, ..Repository::with_files(root, Vec::new()) });
        }
        let tracked = read_tracked_paths(&directories, &config, budget);
        if tracked.is_none() {
            budget.problem = Some("cannot read Git's index; check it with `git status`".to_owned());
        }
        // Only the user's own configuration can name a file elsewhere.
        let named = config.get("core.excludesfile").map(|path| tree.join(path));
        let named = named.and_then(|path| read_file(&path, &[tree], budget).ok());
        budget.has_unread_excludes |= named.is_none() && config.get("core.excludesfile").is_some();
        let exclude = read_file(&common.join("info/exclude"), &places, budget).ok();
        Some(Repository {
            root: root.to_owned(),
            uses_user_excludes: named.is_none(),
            excludes: exclude.iter().chain(&named).map(|text| budget.compile(text)).collect(),
            tracked,
        })
    }

    /// Creates a repository without patterns, for a directory that Git does not manage.
    pub fn with_files(root: &Path, mut tracked: Vec<Vec<u8>>) -> Repository {
        tracked.sort_unstable();
        Repository {
            root: root.to_owned(),
            excludes: Vec::new(),
            uses_user_excludes: false,
            tracked: Some(tracked),
        }
    }

    /// Returns whether the index contains exactly this path, which is relative to `root`.
    pub fn is_in_index(&self, path: &Path) -> bool {
        let path = path.as_os_str().as_bytes();
        self.tracked
            .as_ref()
            .is_some_and(|all| all.binary_search_by(|tracked| tracked[..].cmp(path)).is_ok())
    }

    /// Returns whether Git tracks a file. For a directory, returns whether Git tracks any file in
    /// it. The path is relative to `root`.
    pub fn tracks(&self, path: &Path) -> bool {
        let Some(all) = &self.tracked else { return true };
        self.is_in_index(path) || {
            let inside = [path.as_os_str().as_bytes(), b"/"].concat();
            let first = all.partition_point(|tracked| *tracked < inside);
            all.get(first).is_some_and(|tracked| tracked.starts_with(&inside))
        }
    }
}

/// Returns the sorted paths of the tracked files, or `None` if they are unknown. With a split index,
/// they can include files that were recently removed from Git.
fn read_tracked_paths(
    directories: &GitDirectories,
    config: &GitConfig,
    budget: &mut Budget,
) -> Option<Vec<Vec<u8>>> {
    let GitDirectories { root, own, .. } = directories;
    let format = config.get("extensions.objectformat");
    let id_bytes = if format == Some("sha256") { 32 } else { 20 };
    let mut index = match read_file(&own.join("index"), &[root, own], budget) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Some(Vec::new()),
        bytes => parse_index(&bytes.ok()?, id_bytes, budget)?,
    };
    if let Some(name) = &index.shared_file {
        let shared = read_file(&own.join(name), &[root, own], budget).ok()?;
        index.paths.extend(parse_index(&shared, id_bytes, budget)?.paths);
        index.paths.sort();
    }
    Some(index.paths)
}

/// Reads the ignore patterns that apply to all repositories of the user. The user's setting
/// `core.excludesFile` names their file, which is `~/.config/git/ignore` by default.
pub fn read_user_excludes(budget: &mut Budget) -> Ignore {
    let home = std::env::var_os("HOME").map(PathBuf::from);
    let config = std::env::var_os("XDG_CONFIG_HOME").filter(|it| !it.is_empty()).map(PathBuf::from);
    let config = config.or_else(|| Some(home.as_ref()?.join(".config")));
    let files = [
        home.as_ref().map(|it| it.join(".gitconfig")),
        config.as_ref().map(|it| it.join("git/config")),
    ];
    let files = match std::env::var_os("GIT_CONFIG_GLOBAL") {
        Some(file) => [Some(PathBuf::from(file)), None],
        None => files,
    };
    let home = home.unwrap_or_default();
    let named = files.iter().flatten().find_map(|file| find_excludes_file(file, &home, 0, budget));
    let file = named.or_else(|| Some(config?.join("git/ignore")));
    let text = file.and_then(|file| read_file(&file, &[Path::new("/")], budget).ok());
    budget.compile(&text.unwrap_or_default())
}

/// Returns `core.excludesFile` from a configuration file of the user, or from the files it includes.
fn find_excludes_file(
    file: &Path,
    home: &Path,
    depth: usize,
    budget: &mut Budget,
) -> Option<PathBuf> {
    let mut settings = GitConfig::parse(&read_file(file, &[Path::new("/")], budget).ok()?);
    settings.retain(&["core.excludesfile", "include.path", "includeif.*.path"]);
    settings.0.iter().rev().find_map(|(key, value)| {
        let path =
            value.strip_prefix("~/").map_or_else(|| PathBuf::from(value), |rest| home.join(rest));
        if key == "core.excludesfile" {
            return Some(path);
        }
        let directory = file.parent().filter(|_| depth < MAX_INCLUDE_DEPTH)?;
        let found = find_excludes_file(&directory.join(path), home, depth + 1, budget)?;
        let is_conditional = key != "include.path";
        budget.has_unread_excludes |= is_conditional;
        (!is_conditional).then_some(found)
    })
}

/// Reads a file of a repository. A step can replace it with a named pipe or a link, so this fails
/// unless the path resolves to a regular file below one of the directories in `places`.
fn read_file(path: &Path, places: &[&Path], budget: &mut Budget) -> io::Result<Vec<u8>> {
    path.symlink_metadata()?;
    // A broken link must not count as a missing file.
    let real = path.canonicalize().map_err(io::Error::other)?;
    if !places.iter().any(|place| real.starts_with(place)) {
        return Err(io::Error::other("the path leads out of the repository"));
    }
    budget.read(&real)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;
    use std::process::Command;

    use super::*;

    fn git(dir: &Path, args: &str) {
        let mut git = Command::new("git");
        git.env("GIT_CONFIG_GLOBAL", "/dev/null").env("GIT_CONFIG_NOSYSTEM", "1");
        git.args(["-c", "user.name=t", "-c", "user.email=t@example.test"]);
        git.args(["-c", "protocol.file.allow=always"]).args(args.split(' '));
        assert!(git.current_dir(dir).output().unwrap().status.success(), "{args}");
    }

    /// Creates the repositories `project` and `other`, which track a file with their own name.
    fn create_repositories() -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        for name in ["project", "other"] {
            git(dir.path(), &format!("init {name}"));
            fs::write(dir.path().join(name).join(name), "secret").unwrap();
            git(&dir.path().join(name), "add .");
            git(&dir.path().join(name), "commit -m first");
        }
        dir
    }

    fn open(root: &Path) -> Repository {
        Repository::open(root, &Scope::Machine, &mut Budget::default()).unwrap()
    }

    #[test]
    fn an_included_file_of_the_user_can_name_the_ignore_file() {
        let home = tempfile::tempdir().unwrap();
        let home = home.path();
        fs::write(home.join("a"), "[include]\npath = b").unwrap();
        fs::write(home.join("b"), "[core]\nexcludesFile = ~/c").unwrap();
        assert_eq!(
            find_excludes_file(&home.join("a"), home, 0, &mut Budget::default()),
            Some(home.join("c"))
        );
    }

    #[test]
    fn the_indexes_of_worktrees_and_submodules_are_read() {
        let dir = create_repositories();
        let project = dir.path().join("project");
        git(&project, "worktree add ../linked");
        git(&project, "submodule add ../other module");
        assert_eq!(open(&dir.path().join("linked")).tracked.unwrap(), [b"project"]);
        assert_eq!(open(&project.join("module")).tracked.unwrap(), [b"other"]);
    }

    #[test]
    fn all_formats_of_the_index_list_the_same_files() {
        for (hash, version) in [("sha1", 2), ("sha1", 4), ("sha256", 2), ("sha256", 4)] {
            let dir = tempfile::tempdir().unwrap();
            let root = dir.path();
            let add = |name: &str, text: &str| {
                fs::write(root.join(name), text).unwrap();
                git(root, &format!("-c index.version={version} add {name}"));
            };
            git(root, &format!("init --object-format={hash}"));
            git(root, "config splitIndex.maxPercentChange 100");
            add("b", "first");
            add("c", "first");
            assert_eq!(open(root).tracked.unwrap(), [b"b", b"c"], "{hash} {version}");

            git(root, "update-index --split-index");
            add("a", "new");
            add("c", "changed");
            assert_eq!(open(root).tracked.unwrap(), [b"a", b"b", b"c"], "{hash} {version}");
        }
    }

    #[test]
    fn with_a_damaged_index_all_files_count_as_tracked() {
        let dir = create_repositories();
        let project = dir.path().join("project");
        fs::write(project.join(".git/index"), "damaged").unwrap();
        assert!(open(&project).tracks(Path::new("any")));
    }

    #[test]
    fn the_index_of_another_repository_is_not_read() {
        let dir = create_repositories();
        let (project, nested) = (dir.path().join("project"), dir.path().join("project/nested"));
        fs::create_dir(&nested).unwrap();
        fs::write(nested.join(".git"), "gitdir: ../../other/.git").unwrap();
        assert_eq!(open(&nested).tracked, None);

        fs::remove_file(project.join(".git/index")).unwrap();
        assert_eq!(open(&project).tracked, Some(Vec::new()));
        symlink("../../other/.git/index", project.join(".git/index")).unwrap();
        assert_eq!(open(&project).tracked, None);
    }

    #[test]
    fn a_project_cannot_pose_as_the_record_of_a_linked_worktree() {
        let dir = create_repositories();
        let (project, other) = (dir.path().join("worktrees/project"), dir.path().join("other"));
        fs::create_dir_all(project.join("nested")).unwrap();
        fs::write(project.join("nested/.git"), "gitdir: ..").unwrap();
        fs::write(project.join("commondir"), "../..").unwrap();
        fs::write(project.join("gitdir"), "nested/.git").unwrap();
        symlink(other.join(".git/index"), project.join("index")).unwrap();
        assert_eq!(open(&project.join("nested")).tracked, None);
    }

    #[test]
    fn a_repository_can_only_name_an_ignore_file_inside_itself() {
        let dir = create_repositories();
        let project = dir.path().join("project");
        let ignores_secret = |file: &str| {
            git(&project, &format!("config core.excludesFile {file}"));
            let cost = &mut tenon_blobs::SearchCost::default();
            let decide = |it: &Ignore| it.decide(Path::new("secret"), false, cost);
            open(&project).excludes.iter().find_map(decide) == Some(true)
        };
        assert!(ignores_secret("project"));
        assert!(!ignores_secret("../other/other"));
        assert!(!ignores_secret(dir.path().join("other/other").to_str().unwrap()));
    }
}
