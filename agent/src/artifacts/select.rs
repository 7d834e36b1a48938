//! Selects the files of an artifact by glob patterns.
//!
//! As in `actions/upload-artifact`, the root of an artifact is the deepest directory that contains
//! all patterns. The search only leaves the mount of this directory for cached directories below
//! it. Symbolic links are only listed, so that the user can be told that they are missing.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use tenon_blobs::{Ignore, SearchCost, TooManyPatterns};
use tenon_confined::ConfinedDir;
use tenon_proto::agent::v1::ArtifactRequest;

use crate::directory_caches::MergedDir;
use crate::pod::Bind;
use crate::task_files::WritableMounts;

/// The maximum number of files in one artifact.
const MAX_FILES: usize = 100_000;
/// The maximum number of files and directories that are examined for one artifact.
const MAX_ENTRIES: usize = 2_000_000;
/// The maximum total length in bytes of the selected paths and of the directories to search.
const MAX_PATH_BYTES: usize = 64 << 20;
/// The maximum size in bytes of the copies of a base directory in the patterns of an artifact.
const MAX_COPIED_BYTES: usize = 1 << 20;
/// The [`SearchCost`] of reading the metadata of a file, besides the length of its path.
const ENTRY_COST: u64 = 100;
/// The [`SearchCost`] of parsing one byte of a pattern.
const PARSING_COST: u64 = 10;
/// The [`SearchCost`] of copying a file, for each component of its path.
const COPY_COST: u64 = 4 * ENTRY_COST;

/// The number of symbolic links that a message lists by name.
const MAX_LISTED_LINKS: usize = 3;

/// The symbolic links that match the paths of an artifact. They are not saved.
#[derive(Default)]
pub struct SkippedLinks {
    count: usize,
    /// The paths of the first links, relative to the root of the artifact.
    first: Vec<PathBuf>,
}

impl SkippedLinks {
    fn add(&mut self, path: PathBuf) {
        self.count += 1;
        if self.first.len() < MAX_LISTED_LINKS {
            self.first.push(path);
        }
    }

    /// Names the links, and says how to save them. Returns `None` if there are no links.
    pub fn describe(&self) -> Option<String> {
        let names = self.first.iter().map(|path| path.to_string_lossy());
        let names: Vec<_> = names.map(|name| name.replace(char::is_control, "?")).collect();
        let (names, advice) = (names.join(", "), "use `cp -L` or pack the files with `tar`");
        match self.count {
            0 => None,
            1 => Some(format!("the symbolic link {names} is left out; {advice}")),
            count => {
                Some(format!("{count} symbolic links are left out, such as {names}; {advice}"))
            }
        }
    }
}

/// The files that belong to an artifact.
pub struct SelectedFiles {
    /// The root directory of the artifact.
    pub root: ConfinedDir,
    /// The sizes of the files in bytes, by their paths relative to the root.
    pub files: BTreeMap<PathBuf, u64>,
}

/// Returns the files that match the paths of an artifact, or `None` if no file matches.
///
/// Relative paths are searched in the working directories of the steps, then in the workspaces, and
/// then in the results. Only the first directory with a match is used. `links` receives the
/// matching links. All artifacts of an attempt share the `cost`.
pub fn select_files(
    request: &ArtifactRequest,
    mounts: &WritableMounts,
    links: &mut SkippedLinks,
    cost: &mut SearchCost,
) -> Result<Option<SelectedFiles>, String> {
    let mut is_in_a_mount = false;
    for base in &mounts.bases {
        cost.add(request.paths.iter().map(|path| PARSING_COST * path.len() as u64).sum());
        cost.check().map_err(|error| error.to_string())?;
        let patterns = Patterns::new(request, base).map_err(|error| error.to_string())?;
        let Patterns { included, excluded, ancestors, .. } = &patterns;
        cost.add([included, excluded, ancestors].map(|it| it.memory_bytes() as u64).iter().sum());
        let Some((mount, below)) = mounts.find(&format!("/{}", patterns.root.join("/"))) else {
            continue;
        };
        is_in_a_mount = true;
        let mut own_links = SkippedLinks::default();
        let selected =
            search(&patterns, (mounts, mount), &below, request.max_bytes, &mut own_links, cost)?;
        if selected.is_some() || links.count == 0 {
            *links = own_links;
        }
        if let Some(selected) = selected {
            return Ok(Some(selected));
        }
    }
    match is_in_a_mount {
        true => Ok(None),
        false => Err(format!(
            "all paths of an artifact must be in the same writable workspace or volume, but its \
             paths are {}",
            request.paths.join(", ")
        )),
    }
}

/// Searches the directory `below` in a mount. If `below` is a file, searches its parent.
fn search(
    patterns: &Patterns,
    (mounts, mount): (&WritableMounts, &Bind),
    below: &str,
    max_bytes: u64,
    links: &mut SkippedLinks,
    cost: &mut SearchCost,
) -> Result<Option<SelectedFiles>, String> {
    let Ok(mount) = mount.open_directory() else { return Ok(None) };
    let mut container_root: PathBuf = patterns.root.iter().collect();
    let mut root = mount.subdirectory(below);
    if root.is_err() && !below.is_empty() {
        let parent = below.rsplit_once('/').map_or("", |(parent, _)| parent);
        root = mount.subdirectory(parent);
        container_root.pop();
    }
    let Ok(root) = root else { return Ok(None) };
    let merged = MergedDir::new(&root, &container_root, mounts);
    let is_included = patterns.included.decide(&container_root, true, cost) == Some(true);
    let mut search = FileSearch {
        patterns,
        root: &merged,
        container_root,
        files: BTreeMap::new(),
        links,
        entries: 0,
        path_bytes: 0,
        cost,
    };
    let mut pending = vec![(PathBuf::new(), is_included)];
    while let Some((directory, is_included)) = pending.pop() {
        pending.extend(search.visit(&directory, is_included)?);
    }
    let files = search.files;
    // A snapshot has one root. An artifact that is too large is not saved, so it needs no copy.
    let fits = files.values().fold(0, |sum: u64, size| sum.saturating_add(*size)) <= max_bytes;
    let paths: Vec<&Path> = files.keys().filter(|_| fits).map(PathBuf::as_path).collect();
    let root = if merged.has_cached_files(&paths) {
        cost.add(paths.iter().map(|path| COPY_COST * path.iter().count() as u64).sum());
        cost.check().map_err(|error| error.to_string())?;
        merged.gather(&paths).map_err(|why| format!("cannot copy its files: {why}"))?
    } else {
        root
    };
    Ok((!files.is_empty()).then_some(SelectedFiles { root, files }))
}

/// The patterns of an artifact. They match absolute paths in the containers.
struct Patterns {
    /// The components of the longest path without wildcards with which all patterns start.
    root: Vec<String>,
    included: Ignore,
    excluded: Ignore,
    /// Matches the directories that can contain included files.
    ancestors: Ignore,
    /// Matches the hidden names that may be included.
    allowed_hidden: Ignore,
}

impl Patterns {
    /// Resolves the paths of an artifact against the directory `base`.
    fn new(request: &ArtifactRequest, base: &str) -> Result<Patterns, TooManyPatterns> {
        // Each pattern gets a copy of the base.
        if request.paths.len().saturating_mul(base.len()) > MAX_COPIED_BYTES {
            return Err(TooManyPatterns);
        }
        let (mut included, mut excluded) = (Vec::new(), Vec::new());
        for path in &request.paths {
            match path.strip_prefix('!') {
                Some(path) => excluded.push(components(base, path)),
                None => included.push(components(base, path)),
            }
        }
        let is_literal = |name: &&String| !name.contains(['*', '?', '[']);
        let first = included.first().into_iter().flatten().take_while(is_literal).enumerate();
        let root =
            first.take_while(|(at, name)| included.iter().all(|it| it.get(*at) == Some(name)));
        let prefixes = included.iter().flat_map(|names| (1..names.len()).map(|end| &names[..end]));
        let hidden = included.iter().flatten().filter(|name| name.starts_with('.')).cloned();
        let hidden = hidden.chain(request.include_hidden.then(|| "*".to_owned()));
        Ok(Patterns {
            root: root.map(|(_, name)| name.clone()).collect(),
            included: to_matcher(included.iter().map(Vec::as_slice))?,
            excluded: to_matcher(excluded.iter().map(Vec::as_slice))?,
            ancestors: to_matcher(prefixes)?,
            allowed_hidden: Ignore::from_lines(hidden)?,
        })
    }
}

/// Splits a path into the components of an absolute path without `.` and `..`.
fn components(base: &str, path: &str) -> Vec<String> {
    let base = if path.starts_with('/') { "" } else { base };
    let mut names: Vec<String> = Vec::new();
    for name in base.split('/').chain(path.split('/')) {
        match name {
            "" | "." => {}
            ".." => drop(names.pop()),
            "**" if names.last().is_some_and(|last| last == "**") => {}
            name => names.push(name.to_owned()),
        }
    }
    names
}

fn to_matcher<'a>(patterns: impl Iterator<Item = &'a [String]>) -> Result<Ignore, TooManyPatterns> {
    Ignore::from_lines(patterns.map(|names| format!("/{}", names.join("/"))))
}

/// The state of a search in the root directory of an artifact.
struct FileSearch<'a> {
    patterns: &'a Patterns,
    root: &'a MergedDir<'a>,
    /// The path of the root directory in the containers, without the leading slash.
    container_root: PathBuf,
    files: BTreeMap<PathBuf, u64>,
    links: &'a mut SkippedLinks,
    /// The number of examined files and directories.
    entries: usize,
    /// The total length of the paths of `files` and of the directories that are not searched yet.
    path_bytes: usize,
    cost: &'a mut SearchCost,
}

impl FileSearch<'_> {
    /// Adds the matching files of one directory. Returns the subdirectories to search, each with a
    /// flag that says whether a pattern includes the whole subdirectory.
    fn visit(
        &mut self,
        directory: &Path,
        is_included: bool,
    ) -> Result<Vec<(PathBuf, bool)>, String> {
        self.path_bytes -= directory.as_os_str().len();
        let shown = self.container_root.join(directory);
        self.cost.add(ENTRY_COST * shown.iter().count() as u64);
        let failed = |why: String| format!("cannot list the directory /{}: {why}", shown.display());
        let entries = self.root.subdirectory(directory).and_then(|opened| opened.entries());
        let (patterns, mut subdirectories) = (self.patterns, Vec::new());
        for (name, metadata) in entries.map_err(|error| failed(error.to_string()))? {
            self.count_entry(shown.as_os_str().len())?;
            let (name, is_directory) = (PathBuf::from(name), metadata.is_dir());
            let in_container = shown.join(&name);
            let mut matches = |patterns: &Ignore, path: &Path| {
                patterns.decide(path, is_directory, self.cost) == Some(true)
            };
            let is_hidden = name.to_string_lossy().starts_with('.')
                && !matches(&patterns.allowed_hidden, &name);
            if is_hidden || matches(&patterns.excluded, &in_container) {
                continue;
            }
            let is_included = is_included || matches(&patterns.included, &in_container);
            if is_directory && (is_included || matches(&patterns.ancestors, &in_container)) {
                subdirectories.push((self.keep(directory.join(name))?, is_included));
            } else if is_included && metadata.is_file() {
                let path = self.keep(directory.join(name))?;
                self.files.insert(path, metadata.len());
            } else if is_included && metadata.is_symlink() {
                self.links.add(directory.join(name));
            }
        }
        Ok(subdirectories)
    }

    /// Counts a path that stays in memory.
    fn keep(&mut self, path: PathBuf) -> Result<PathBuf, String> {
        self.path_bytes += path.as_os_str().len();
        if self.path_bytes > MAX_PATH_BYTES {
            let limit = MAX_PATH_BYTES >> 20;
            return Err(format!(
                "its paths exceed the limit of {limit} MiB; pack the files into an archive"
            ));
        }
        Ok(path)
    }

    fn count_entry(&mut self, path_bytes: usize) -> Result<(), String> {
        self.entries += 1;
        if self.files.len() > MAX_FILES || self.entries > MAX_ENTRIES {
            return Err(format!(
                "the paths cover too many files; an artifact can have at most {MAX_FILES}, so use \
                 narrower paths or pack the files into an archive"
            ));
        }
        self.cost.add(ENTRY_COST + path_bytes as u64);
        self.cost.check().map_err(|error| error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the selected files of a sample workspace, separated by spaces.
    fn select(paths: &str) -> Result<String, String> {
        select_with_cost(paths, &mut SearchCost::default())
    }

    fn select_with_cost(paths: &str, cost: &mut SearchCost) -> Result<String, String> {
        let dir = tempfile::tempdir().unwrap();
        let source = dir.path().join("source");
        for file in ["app", "dist/a.js", "dist/.env", "dist/x/b.js", "dist/x/b.map", "../outside"] {
            std::fs::create_dir_all(source.join(file).parent().unwrap()).unwrap();
            std::fs::write(source.join(file), file).unwrap();
        }
        std::os::unix::fs::symlink("../../outside", source.join("dist/link.js")).unwrap();
        std::os::unix::fs::symlink("..", source.join("up")).unwrap();
        let mounts = WritableMounts {
            binds: vec![Bind::new(source, "/workspace/source", false)],
            bases: vec!["/elsewhere".to_owned(), "/workspace/source".to_owned()],
            ..WritableMounts::default()
        };
        let paths = paths.split(' ').map(str::to_owned).collect();
        let request = ArtifactRequest { paths, ..Default::default() };
        let selected = select_files(&request, &mounts, &mut SkippedLinks::default(), cost)?;
        let files = selected.iter().flat_map(|it| it.files.keys());
        Ok(files.map(|path| path.to_str().unwrap()).collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn the_searches_of_an_attempt_share_one_limit() {
        let mut cost = SearchCost::default();
        cost.add(SearchCost::MAX - 10_000);
        assert_eq!(select_with_cost("dist/*.js", &mut cost).unwrap(), "a.js");
        let error = (0..100).find_map(|_| select_with_cost("dist/*.js", &mut cost).err());
        assert!(error.unwrap().contains("one billion comparisons"));
    }

    #[test]
    fn a_long_base_is_not_copied_into_thousands_of_patterns() {
        let request = ArtifactRequest { paths: vec!["a".to_owned(); 1_000], ..Default::default() };
        assert!(Patterns::new(&request, "/workspace").is_ok());
        assert!(Patterns::new(&request, &"/a".repeat(1_500)).is_err());
    }

    #[test]
    fn the_total_length_of_deep_paths_is_limited() {
        let dir = tempfile::tempdir().unwrap();
        let mut deepest = ConfinedDir::open(dir.path()).unwrap();
        for _ in 0..250 {
            deepest = deepest.find_or_create("d".repeat(250)).unwrap().into_directory().unwrap();
        }
        (0..1_100).for_each(|name| drop(deepest.create_new(name.to_string(), 0o644).unwrap()));
        let mounts = WritableMounts {
            binds: vec![Bind::new(dir.path().to_owned(), "/w", false)],
            bases: vec!["/w".to_owned()],
            ..WritableMounts::default()
        };
        let request = ArtifactRequest { paths: vec![".".to_owned()], ..Default::default() };
        let (links, cost) = (&mut SkippedLinks::default(), &mut SearchCost::default());
        let error = select_files(&request, &mounts, links, cost).err().unwrap();
        assert!(error.contains("limit of 64 MiB"), "{error}");
    }

    #[test]
    fn paths_are_relative_to_the_deepest_common_directory() {
        for (paths, expected) in [
            ("app", "app"),
            ("dist/x/b.js", "b.js"),
            ("./dist/", "a.js x/b.js x/b.map"),
            ("dist !**/*.map", "a.js x/b.js"),
            ("dist !dist/x", "a.js"),
            ("**/*.js", "dist/a.js dist/x/b.js"),
            ("dist/*.js", "a.js"),
            ("d*/x", "dist/x/b.js dist/x/b.map"),
            ("app /workspace/source/dist/[ab].js", "app dist/a.js"),
            ("dist/.env", ".env"),
            (". !dist", "app"),
            ("missing/*", ""),
        ] {
            assert_eq!(select(paths).unwrap(), expected, "{paths}");
        }
    }

    #[test]
    fn too_many_patterns_are_an_error() {
        assert!(select(&"*/".repeat(50_000)).unwrap_err().contains("too many or too long"));
    }

    #[test]
    fn files_outside_of_the_task_are_never_selected() {
        for paths in ["dist/link.js", "up", "up/outside", "up/*", "*/outside"] {
            assert_eq!(select(paths).unwrap(), "", "{paths}");
        }
        for paths in ["../outside", "/etc/passwd", "app /etc/passwd"] {
            assert!(select(paths).unwrap_err().contains("same writable workspace"), "{paths}");
        }
    }
}
