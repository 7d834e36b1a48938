//! Decides which files of a directory are uploaded. Other people can download an upload, so it
//! lacks the files that Git ignores and those that define Secrets.

use std::collections::HashSet;
use std::ffi::OsStr;
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use tenon_blobs::{
    Choice, Error, Ignore, OpenDirectory, Scan, ScanEntry, ScanLimits, SearchCost, Selector,
};
use tenon_confined::ConfinedDir;
use tenon_process::terminal;
use tenon_worktree::{CleanRules, IgnoreRules, TrackedFiles};

use super::secret_check::SecretCheck;
use super::secret_files::{SecretFile, SecretFiles};

/// The name of the file whose patterns exclude files from an upload, or include ignored ones.
pub const IGNORE_FILE: &str = ".tenonignore";

/// The entries of a directory that are uploaded. All paths are relative to this directory.
pub struct Selection {
    /// The content of the entries named `.git` is not listed.
    pub scan: Scan,
    /// The files with credentials about which the user must decide. To send one could leak them, and to
    /// omit one could change the result of the run.
    pub undecided: Vec<PathBuf>,
    pub omitted: OmittedFiles,
}

/// The entries that an upload lacks. A directory counts as one entry.
#[derive(Debug, Default)]
pub struct OmittedFiles {
    /// The number of entries that [`IGNORE_FILE`] excludes.
    pub excluded: usize,
    /// The number of entries that Git ignores.
    pub ignored: usize,
    pub with_secrets: Vec<PathBuf>,
}

impl OmittedFiles {
    /// Tells the user which files with Secrets are missing in the workspace.
    pub fn report_secret_files(&self, workspace: &str) {
        for file in &self.with_secrets {
            terminal::note(&format!(
                "workspace {workspace}: {} defines Secrets, so it is not sent with the other files",
                file.display()
            ));
        }
    }
}

/// The content of [`IGNORE_FILE`].
struct Patterns {
    all: Ignore,
    /// The patterns without `!`.
    excluding: Ignore,
    /// The patterns with `!`, without this sign and without a leading slash.
    including: Vec<Vec<u8>>,
}

impl Patterns {
    fn read(directory: &Path) -> io::Result<Patterns> {
        let project = tenon_input::ProjectDirectory::containing(directory);
        let bytes = match project.and_then(|project| project.read(&directory.join(IGNORE_FILE))) {
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            read => read?,
        };
        // File names may have any encoding, so a text that cannot be decoded is used unchanged.
        let decoded = tenon_input::decode_text(&bytes);
        let text = decoded.as_ref().map_or(&bytes[..], |text| text.as_bytes());
        if text.contains(&0) {
            let message = format!("{IGNORE_FILE} contains a null character; save it as UTF-8");
            return Err(io::Error::new(ErrorKind::InvalidData, message));
        }
        let lines = || text.split(|byte| *byte == b'\n');
        let including = lines().filter_map(|line| line.trim_ascii_end().strip_prefix(b"!"));
        Ok(Patterns {
            all: Ignore::parse(text).map_err(io::Error::other)?,
            excluding: Ignore::from_lines(lines().filter(|line| !line.starts_with(b"!")))
                .map_err(io::Error::other)?,
            including: including
                .map(|path| path.strip_prefix(b"/").unwrap_or(path).to_vec())
                .collect(),
        })
    }

    /// Returns whether a line includes exactly this path, without a wildcard.
    fn names(&self, path: &Path) -> bool {
        self.including.iter().any(|named| named == path.as_os_str().as_bytes())
    }
}

/// How Git's ignore rules apply to an entry, and to its content.
#[derive(Clone, Copy, PartialEq, Eq)]
enum GitRules {
    Apply,
    Ignored,
    /// A pattern with `!` includes the entry, even if Git ignores it.
    Overridden,
}

/// What an upload omits, besides the files that the patterns in its directory name.
pub struct SelectionRules<'a> {
    pub secrets: &'a SecretFiles,
    /// The absolute path of a further directory to leave out.
    pub skipped: &'a Path,
    /// The rules of a clean copy, if one is uploaded.
    pub clean: Option<&'a CleanRules>,
}

struct UploadSelector<'a> {
    skipped: Option<&'a Path>,
    clean: Option<&'a CleanRules>,
    tracked: TrackedFiles,
    decisions: Mutex<Decisions<'a>>,
}

/// The data that the threads of a scan use one after another.
struct Decisions<'a> {
    source: &'a Path,
    secrets: &'a SecretFiles,
    /// The inodes and names of `secrets`. No other entry needs to be compared with them.
    secret_inodes: HashSet<u64>,
    secret_names: HashSet<&'a OsStr>,
    check: &'a mut SecretCheck,
    patterns: Patterns,
    git: IgnoreRules,
    /// See [`find_stand_in`].
    stand_in: Option<PathBuf>,
    cost: SearchCost,
    /// The ignored directories that are searched for included files.
    searched: HashSet<PathBuf>,
    undecided: Vec<PathBuf>,
    omitted: OmittedFiles,
}

/// Selects the files of `source`, which is an absolute path without links.
pub fn select_files(
    source: &Path,
    rules: &SelectionRules<'_>,
    check: &mut SecretCheck,
    is_cancelled: &(dyn Fn() -> bool + Sync),
) -> io::Result<Selection> {
    let root = ConfinedDir::open_without_links(source)?;
    let patterns = Patterns::read(source)
        .map_err(|error| io::Error::other(format!("cannot read {IGNORE_FILE}: {error}")))?;
    let mut git = IgnoreRules::default();
    let stand_in = find_stand_in(&mut git, source);
    git.add_top_directory(source);
    let secret_files = || rules.secrets.current.iter().chain(&rules.secrets.earlier);
    let selector = UploadSelector {
        skipped: rules.skipped.strip_prefix(source).ok(),
        clean: rules.clean,
        tracked: git.tracked_files(source),
        decisions: Mutex::new(Decisions {
            source,
            secrets: rules.secrets,
            secret_inodes: secret_files().map(SecretFile::inode).collect(),
            secret_names: secret_files().filter_map(|file| file.path.file_name()).collect(),
            check,
            patterns,
            git,
            stand_in,
            cost: SearchCost::default(),
            searched: HashSet::new(),
            undecided: Vec::new(),
            omitted: OmittedFiles::default(),
        }),
    };
    let limits = ScanLimits { is_cancelled, ..ScanLimits::default() };
    let scan = Scan::of(&root, source, &selector, GitRules::Apply, limits);
    let mut scan = scan.map_err(|error| match error {
        Error::Io { source, .. } if source.raw_os_error().is_none() => source,
        error => io::Error::other(error),
    })?;
    if let Some(path) = scan.unreadable.first() {
        return Err(io::Error::other(format!("cannot read {path:?}: Permission denied")));
    }
    let Decisions { git, searched, mut undecided, mut omitted, .. } =
        selector.decisions.into_inner().unwrap_or_else(PoisonError::into_inner);
    git.check_complete()?;
    remove_empty(&mut scan, &searched);
    undecided.sort_unstable();
    omitted.with_secrets.sort_unstable();
    Ok(Selection { scan, undecided, omitted })
}

/// Removes those of these directories that contain no other entries.
fn remove_empty(scan: &mut Scan, directories: &HashSet<PathBuf>) {
    if directories.is_empty() {
        return;
    }
    let mut kept: Vec<ScanEntry> = Vec::with_capacity(scan.entries.len());
    while let Some(entry) = scan.entries.pop() {
        let has_content = || kept.last().is_some_and(|next| next.path.starts_with(&entry.path));
        if !entry.is_directory() || has_content() || !directories.contains(&entry.path) {
            kept.push(entry);
        }
    }
    kept.reverse();
    scan.entries = kept;
}

/// If Git ignores `source` itself, returns an imaginary directory next to it that Git does not ignore.
/// Patterns such as `.env` apply to the files of `source` as if they were in this directory.
fn find_stand_in(git: &mut IgnoreRules, source: &Path) -> Option<PathBuf> {
    let parent = source.ancestors().find(|path| !git.is_ignored(path, true))?;
    let stand_in = parent.join("tenon-upload");
    let is_needed = parent != source && !source.join(".git").exists();
    (is_needed && !git.is_ignored(&stand_in, true)).then_some(stand_in)
}

impl Selector for UploadSelector<'_> {
    type State = GitRules;

    fn select(
        &self,
        entry: &ScanEntry,
        directory: &OpenDirectory<'_>,
        parent: &mut GitRules,
    ) -> io::Result<Choice<GitRules>> {
        if self.skipped.is_some_and(|path| path.as_os_str() == entry.path.as_os_str()) {
            return Ok(Choice::Skip);
        }
        let found = Found { entry, directory, is_tracked: self.tracked.contains(&entry.path) };
        let mut decisions = self.decisions.lock().unwrap_or_else(PoisonError::into_inner);
        let choice = decisions.decide(&found, *parent)?;
        drop(decisions);
        let is_omitted = self.clean.is_some_and(|clean| clean.is_omitted(entry));
        Ok(if is_omitted { Choice::Skip } else { choice })
    }
}

struct Found<'a> {
    entry: &'a ScanEntry,
    directory: &'a OpenDirectory<'a>,
    /// Whether the repository of the uploaded directory tracks the entry. A nested one may track others.
    is_tracked: bool,
}

impl Decisions<'_> {
    fn decide(&mut self, found: &Found<'_>, parent: GitRules) -> io::Result<Choice<GitRules>> {
        let entry = found.entry;
        let is_repository = entry.name() == ".git";
        let is_directory = is_repository || entry.is_directory();
        let decision = self.patterns.all.decide(&entry.path, is_directory, &mut self.cost);
        self.cost.check().map_err(|error| io::Error::other(format!("{IGNORE_FILE}: {error}")))?;
        let is_counted = usize::from(parent != GitRules::Ignored);
        if decision == Some(true) {
            self.omitted.excluded += is_counted;
            return Ok(Choice::Skip);
        }
        let rules = self.find_git_rules(found, parent, decision.is_some());
        if rules == GitRules::Ignored {
            self.omitted.ignored += is_counted;
            // A pattern can still include a file in an ignored directory.
            if is_repository || !is_directory || self.patterns.including.is_empty() {
                return Ok(Choice::Skip);
            }
            self.searched.insert(entry.path.clone());
        } else if self.has_secrets(found) {
            self.omitted.with_secrets.push(entry.path.clone());
            return Ok(Choice::Skip);
        } else if self.is_undecided(found) {
            self.undecided.push(entry.path.clone());
            return Ok(Choice::Skip);
        }
        Ok(if is_repository { Choice::Keep } else { Choice::Enter(rules) })
    }

    /// `is_included` is true if a pattern with `!` matches the entry.
    fn find_git_rules(
        &mut self,
        found: &Found<'_>,
        parent: GitRules,
        is_included: bool,
    ) -> GitRules {
        let (entry, is_directory) = (found.entry, found.entry.is_directory());
        let rules = match parent {
            GitRules::Apply
                if !found.is_tracked
                    && entry.name() != ".git"
                    && self.is_ignored(&entry.path, is_directory) =>
            {
                GitRules::Ignored
            }
            inherited => inherited,
        };
        // After `/*`, the line `!/src` only takes back this exclusion, and does not ask for `src/.env`.
        let mut is_exception =
            || self.patterns.excluding.decide(&entry.path, is_directory, &mut self.cost).is_some();
        if is_included && (rules == GitRules::Ignored || !is_exception()) {
            return GitRules::Overridden;
        }
        rules
    }

    fn is_ignored(&mut self, relative: &Path, is_directory: bool) -> bool {
        let path = self.source.join(relative);
        let moved = self.stand_in.as_ref().map(|directory| directory.join(relative));
        self.git.is_ignored(&path, is_directory)
            || moved.is_some_and(|moved| {
                self.git.is_ignored(&moved, is_directory) && !self.git.is_tracked(&path)
            })
    }

    fn is_tracked(&mut self, found: &Found<'_>) -> bool {
        found.is_tracked || self.git.is_tracked(&self.source.join(&found.entry.path))
    }

    /// Returns the absolute path of an entry that may be one of the recorded files with Secrets.
    fn find_suspect(&self, entry: &ScanEntry) -> Option<PathBuf> {
        let is_suspect = self.secret_inodes.contains(&entry.state.inode)
            || self.secret_names.contains(entry.name());
        is_suspect.then(|| self.source.join(&entry.path))
    }

    /// Returns whether a file is omitted because it supplies Secrets to runs.
    fn has_secrets(&mut self, found: &Found<'_>) -> bool {
        let entry = found.entry;
        if let Some(path) = self.find_suspect(entry)
            && self.secrets.current.iter().any(|file| file.matches(&path, entry))
        {
            return true;
        }
        let is_pipeline_file =
            is_manifest(entry) && entry.path.iter().any(|name| name == ".tekton");
        !self.patterns.names(&entry.path)
            && ((self.has_supplied_secrets(entry) && !self.is_tracked(found))
                || (is_pipeline_file && self.check.defines_secrets(entry)))
    }

    /// Returns whether an earlier run or `tenon secrets set` has read a Secret from this file.
    fn has_supplied_secrets(&mut self, entry: &ScanEntry) -> bool {
        let Some(path) = self.find_suspect(entry) else { return false };
        let is_same = |file: &SecretFile| {
            file.matches(&path, entry) && (!file.is_manifest || self.check.defines_secrets(entry))
        };
        !entry.is_directory() && self.secrets.earlier.iter().any(is_same)
    }

    /// Returns whether a file that is not omitted belongs to [`Selection::undecided`]. A tracked file is a
    /// part of the source code, unless it has supplied Secrets.
    fn is_undecided(&mut self, found: &Found<'_>) -> bool {
        let entry = found.entry;
        if self.patterns.names(&entry.path) {
            return false;
        }
        let is_config = is_config_of_bare_repository(found);
        self.has_supplied_secrets(entry)
            || (is_config || is_manifest(entry))
                && !self.is_tracked(found)
                && match is_config {
                    true => self.check.has_credentials(entry),
                    false => self.check.defines_secrets(entry),
                }
    }
}

fn is_manifest(entry: &ScanEntry) -> bool {
    entry.is_file()
        && entry.path.extension().is_some_and(|end| end == "yaml" || end == "yml" || end == "json")
}

fn is_config_of_bare_repository(found: &Found<'_>) -> bool {
    found.entry.name() == "config"
        && found.entry.is_file()
        && ["HEAD", "objects"].iter().all(|name| found.directory.contains(name))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::process::Command;

    use super::*;

    const SECRET: &str = "{apiVersion: v1, kind: Secret, metadata: {name: s}, stringData: {k: v}}";

    /// Returns the selected files of a repository with this content of [`IGNORE_FILE`].
    fn select(patterns: &str) -> String {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().canonicalize().unwrap();
        for (name, text) in [
            (".gitignore", ".env\ndist\n"),
            (IGNORE_FILE, patterns),
            ("dist/app", ""),
            ("dist/map", ""),
            ("src/.env", ""),
            ("src/main", ""),
            ("tracked.yaml", SECRET),
            ("untracked.yaml", SECRET),
        ] {
            fs::create_dir_all(root.join(name).parent().unwrap()).unwrap();
            fs::write(root.join(name), text).unwrap();
        }
        let mut shell = Command::new("sh");
        shell.args(["-ec", "git init; git add tracked.yaml"]).current_dir(&root);
        assert!(shell.output().unwrap().status.success());
        let secrets = &SecretFiles::default();
        let rules = SelectionRules { secrets, skipped: Path::new("/state"), clean: None };
        let mut check = SecretCheck::new(&Default::default());
        let scan = select_files(&root, &rules, &mut check, &|| false).unwrap().scan;
        assert_eq!(scan.get(Path::new("dist")).is_some(), patterns.contains("!dist"));
        let files = scan.entries.iter().filter(|it| it.is_file());
        let mut files: Vec<&str> = files.map(|entry| entry.path.to_str().unwrap()).collect();
        files.retain(|name| !name.starts_with('.'));
        files.sort_unstable();
        files.join(" ")
    }

    #[test]
    fn ignored_files_and_secrets_are_only_uploaded_on_request() {
        for (patterns, expected) in [
            ("", "src/main tracked.yaml"),
            ("!.env", "src/.env src/main tracked.yaml"),
            ("!dist/app", "dist/app src/main tracked.yaml"),
            ("!dist\ndist/map", "dist/app src/main tracked.yaml"),
            ("/*\n!/src", "src/main"),
            ("!*.yaml", "src/main tracked.yaml"),
            ("!/untracked.yaml", "src/main tracked.yaml untracked.yaml"),
        ] {
            assert_eq!(select(patterns), expected, "{patterns}");
        }
    }
}
