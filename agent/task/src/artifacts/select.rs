//! Selects the files of an artifact by glob patterns.
//!
//! As in `actions/upload-artifact`, the root of an artifact is the deepest directory that contains
//! all patterns. The search only leaves the mount of this directory for cached directories below
//! it. It never follows the symbolic links that it finds.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use tenon_blobs::{ConfinedLinks, Globs, Ignore, SearchCost, TooManyPatterns};
use tenon_confined::{ConfinedDir, Visit, Visitor, WalkEntry, WalkLimits};
use tenon_proto::agent::v1::ArtifactRequest;

use super::links::{CheckedLinks, check_links};
use super::omissions::Omissions;
use crate::merged_dir::MergedDir;
use crate::pod::Bind;
use crate::task_files::WritableMounts;

/// The maximum number of files in one artifact.
const MAX_FILES: usize = 100_000;
/// The limits for the files and directories that are examined for one artifact.
const LIMITS: WalkLimits = WalkLimits { depth: 256, entries: 2_000_000 };
/// The maximum total length in bytes of the selected paths.
const MAX_PATH_BYTES: usize = 64 << 20;
/// The maximum size in bytes of the copies of a base directory in the patterns of an artifact.
const MAX_COPIED_BYTES: usize = 1 << 20;
/// The [`SearchCost`] of reading the metadata of a file, besides the length of its path.
const ENTRY_COST: u64 = 100;
/// The [`SearchCost`] of parsing one byte of a pattern.
const PARSING_COST: u64 = 10;
/// The [`SearchCost`] of copying a file, for each component of its path.
const COPY_COST: u64 = 4 * ENTRY_COST;
/// The errors which mean that a mount has no directory at a path. `InvalidInput` is a refused link.
const ABSENCE_ERRORS: [ErrorKind; 4] = [
    ErrorKind::NotFound,
    ErrorKind::NotADirectory,
    ErrorKind::InvalidFilename,
    ErrorKind::InvalidInput,
];

/// The files that belong to an artifact.
pub struct SelectedFiles {
    /// The root directory of the artifact.
    pub root: ConfinedDir,
    /// The sizes of the files in bytes, by their paths relative to the root.
    pub files: BTreeMap<PathBuf, u64>,
    pub links: ConfinedLinks,
}

/// Returns the files that match the paths of an artifact, or `None` if no file matches.
///
/// Relative paths are searched in the working directories of the steps, then in the workspaces, and
/// then in the results. Only the first directory with a match is used. All
/// artifacts of an attempt share the `cost`.
pub fn select_files(
    request: &ArtifactRequest,
    mounts: &WritableMounts,
    omissions: &mut Omissions,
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
        let mut own_omissions = Omissions::default();
        let selected = search(
            &patterns,
            (mounts, mount),
            &below,
            request.max_bytes,
            &mut own_omissions,
            cost,
        )?;
        if selected.is_some() || !own_omissions.links.is_empty() {
            *omissions = own_omissions;
            return Ok(selected);
        }
        if omissions.warnings().is_empty() {
            *omissions = own_omissions;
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
    omissions: &mut Omissions,
    cost: &mut SearchCost,
) -> Result<Option<SelectedFiles>, String> {
    let mut container_root: PathBuf = patterns.root.iter().collect();
    let if_present = |opened: io::Result<ConfinedDir>| match opened {
        Err(error) if ABSENCE_ERRORS.contains(&error.kind()) => Ok(None),
        Err(error) => Err(format!("cannot open /{}: {error}", patterns.root.join("/"))),
        Ok(directory) => Ok(Some(directory)),
    };
    let Some(mount) = if_present(mount.open_directory())? else { return Ok(None) };
    let mut root = if_present(mount.subdirectory(below))?;
    if root.is_none() && !below.is_empty() {
        let parent = below.rsplit_once('/').map_or("", |(parent, _)| parent);
        root = if_present(mount.subdirectory(parent))?;
        container_root.pop();
    }
    let Some(root) = root else { return Ok(None) };
    let merged = MergedDir::new(&root, &container_root, mounts);
    let is_included = patterns.included.decide(&container_root, true, cost) == Some(true);
    let mut search = FileSearch {
        patterns,
        root: &merged,
        container_root,
        files: BTreeMap::new(),
        links: BTreeMap::new(),
        omissions,
        included_parents: vec![is_included],
        path_bytes: 0,
        cost,
    };
    root.walk(LIMITS, &mut search).map_err(|error| error.to_string())?;
    search.find_unmatched_paths()?;
    let FileSearch { files, links, container_root, .. } = search;
    let CheckedLinks { links, has_new_targets } =
        check_links(&links, &files, &container_root, &mut omissions.links, cost)?;
    // A snapshot has one root. An artifact that is too large is not saved, so it needs no copy.
    let fits = files.values().fold(0, |sum: u64, size| sum.saturating_add(*size)) <= max_bytes;
    let paths: Vec<&Path> = files.keys().map(PathBuf::as_path).collect();
    let all: Vec<&Path> = paths.iter().copied().chain(links.iter().map(|(link, _)| link)).collect();
    let root = if fits && (has_new_targets || merged.has_cached_files(&all)) {
        cost.add(all.iter().map(|path| COPY_COST * path.iter().count() as u64).sum());
        cost.check().map_err(|error| error.to_string())?;
        merged.gather(&paths, &links).map_err(|why| format!("cannot copy its files: {why}"))?
    } else {
        root
    };
    let is_empty = files.is_empty() && links.is_empty();
    Ok((!is_empty).then_some(SelectedFiles { root, files, links }))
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
    /// The paths that should each select a file: as the user has declared them, and as patterns.
    expected: Vec<(String, String)>,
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
        let declared = request.paths.iter().filter(|path| !path.starts_with('!')).cloned();
        let expected = declared.zip(included.iter().map(|names| names.join("/")));
        Ok(Patterns {
            expected: if request.ignore_missing { Vec::new() } else { expected.collect() },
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
    /// The targets of the symbolic links, by their paths.
    links: BTreeMap<PathBuf, PathBuf>,
    omissions: &'a mut Omissions,
    /// For the root and each entered directory, whether a pattern includes all of its content.
    included_parents: Vec<bool>,
    /// The total length in bytes of the selected paths and of the targets of links.
    path_bytes: usize,
    cost: &'a mut SearchCost,
}

impl Visitor for FileSearch<'_> {
    fn enter(&mut self, entry: &WalkEntry<'_>) -> io::Result<Visit> {
        let in_container = self.container_root.join(entry.path);
        self.cost.add(ENTRY_COST + in_container.as_os_str().len() as u64);
        self.cost.check().map_err(io::Error::other)?;
        let (patterns, is_directory) = (self.patterns, entry.metadata.is_dir());
        let mut matches = |patterns: &Ignore, path: &Path| {
            patterns.decide(path, is_directory, self.cost) == Some(true)
        };
        if matches(&patterns.excluded, &in_container) {
            return Ok(Visit::Skip);
        }
        let is_included = self.included_parents.last() == Some(&true)
            || matches(&patterns.included, &in_container);
        let is_hidden = entry.name.as_bytes().starts_with(b".")
            && !matches(&patterns.allowed_hidden, Path::new(entry.name));
        if is_hidden {
            if is_included {
                self.omissions.hidden.add(entry.path);
            }
        } else if is_directory && (is_included || matches(&patterns.ancestors, &in_container)) {
            self.included_parents.push(is_included);
            if !self.root.has_cached_files(&[entry.path]) {
                return Ok(Visit::Enter);
            }
            self.cost.add(ENTRY_COST * entry.depth as u64);
            return self.root.subdirectory(entry.path).map(Visit::Substitute);
        } else if is_included && entry.metadata.is_file() {
            self.count_entry(entry.path.as_os_str().len()).map_err(io::Error::other)?;
            self.files.insert(entry.path.to_owned(), entry.metadata.len());
        } else if is_included && entry.metadata.is_symlink() {
            let target = entry.read_link()?;
            let bytes = entry.path.as_os_str().len() + target.as_os_str().len();
            self.count_entry(bytes).map_err(io::Error::other)?;
            self.links.insert(entry.path.to_owned(), target);
        }
        Ok(Visit::Skip)
    }

    fn leave(&mut self, _directory: &WalkEntry<'_>) -> io::Result<()> {
        self.included_parents.pop();
        Ok(())
    }

    fn unreadable(&mut self, path: &Path, error: io::Error) -> io::Result<()> {
        let path = self.container_root.join(path);
        Err(io::Error::other(format!("cannot list the directory /{}: {error}", path.display())))
    }
}

impl FileSearch<'_> {
    /// Fails if another file or link would exceed a limit.
    fn count_entry(&mut self, path_bytes: usize) -> Result<(), String> {
        self.path_bytes += path_bytes;
        if self.path_bytes > MAX_PATH_BYTES {
            let limit = MAX_PATH_BYTES >> 20;
            return Err(format!(
                "its paths exceed the limit of {limit} MiB; pack the files into an archive"
            ));
        }
        if self.files.len() + self.links.len() == MAX_FILES {
            return Err(format!(
                "the paths cover too many files; an artifact can have at most {MAX_FILES}, so use \
                 narrower paths or pack the files into an archive"
            ));
        }
        Ok(())
    }

    /// Records the declared paths that match neither a selected file nor one of its parents.
    fn find_unmatched_paths(&mut self) -> Result<(), String> {
        let expected = &self.patterns.expected;
        if expected.len() < 2 || self.files.is_empty() {
            return Ok(());
        }
        let globs = Globs::new(expected.iter().map(|(_, pattern)| pattern));
        let globs = globs.map_err(|error| error.to_string())?;
        let mut unmatched: BTreeMap<usize, _> = expected.iter().enumerate().collect();
        let mut previous = PathBuf::new();
        let selected = self.files.keys().chain(self.links.keys());
        for file in selected.map(|path| self.container_root.join(path)) {
            for path in file.ancestors().take_while(|path| !previous.starts_with(path)) {
                for position in globs.matching(path.as_os_str().as_bytes(), self.cost) {
                    unmatched.remove(&position);
                }
            }
            if unmatched.is_empty() {
                break;
            }
            self.cost.check().map_err(|error| error.to_string())?;
            previous = file;
        }
        unmatched.values().for_each(|(path, _)| self.omissions.unmatched.add(Path::new(path)));
        Ok(())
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
        select_in_sample(paths, &mut Omissions::default(), cost)
    }

    fn select_in_sample(
        paths: &str,
        omissions: &mut Omissions,
        cost: &mut SearchCost,
    ) -> Result<String, String> {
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
        let selected = select_files(&request, &mounts, omissions, cost)?;
        let files = selected.iter().flat_map(|it| it.files.keys());
        Ok(files.map(|path| path.to_str().unwrap()).collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn the_searches_of_an_attempt_share_one_limit() {
        let mut cost = SearchCost::default();
        cost.add(tenon_blobs::MAX_SEARCH_COST.value - 10_000);
        assert_eq!(select_with_cost("dist/*.js", &mut cost).unwrap(), "a.js");
        let error = (0..100).find_map(|_| select_with_cost("dist/*.js", &mut cost).err());
        assert!(error.unwrap().contains("1,000,000,000 comparisons"));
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
        let (omissions, cost) = (&mut Omissions::default(), &mut SearchCost::default());
        let error = select_files(&request, &mounts, omissions, cost).err().unwrap();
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
    fn missing_and_hidden_files_are_named() {
        for (paths, expected) in [
            ("app dist/x dist/x/b.js **/*.map dist/x/**", ""),
            ("app up", "the symbolic link up leads to no file of the artifact"),
            ("bin/program app", "the path bin/program matches no file"),
            ("app *.so dist/x !**/b.*", "2 paths match no file, such as *.so, dist/x"),
            ("dist !**/link.js", "the hidden path .env is left out"),
            ("dist !**/link.js !dist/.env", ""),
        ] {
            let mut omissions = Omissions::default();
            select_in_sample(paths, &mut omissions, &mut SearchCost::default()).unwrap();
            assert_eq!(omissions.warnings().concat().split(';').next(), Some(expected), "{paths}");
        }
    }

    #[test]
    fn a_directory_that_cannot_be_opened_does_not_count_as_missing() {
        let dir = tempfile::tempdir().unwrap();
        let endless = dir.path().join("endless");
        std::os::unix::fs::symlink("endless", &endless).unwrap();
        let mounts = WritableMounts {
            binds: vec![Bind::new(endless, "/w", false)],
            bases: vec!["/w".to_owned()],
            ..WritableMounts::default()
        };
        let request = ArtifactRequest { paths: vec!["dist".to_owned()], ..Default::default() };
        let (omissions, cost) = (&mut Omissions::default(), &mut SearchCost::default());
        let error = select_files(&request, &mounts, omissions, cost).err().unwrap();
        assert!(error.starts_with("cannot open /w/dist: "), "{error}");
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
