//! Decides which files of a directory are uploaded. Other people can download an upload, so it
//! lacks the files that Git ignores and those that define Secrets.

use std::collections::HashSet;
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use tenon_blobs::{Ignore, SearchCost};
use tenon_confined::{ConfinedDir, Visit, WalkEntry, WalkLimits};
use tenon_tekton::flags::FeatureFlags;
use tenon_tekton::load::{Source, load};
use tenon_tekton::object::Object;
use tenon_worktree::{GitConfig, IgnoreRules};

use super::secret_files::{SecretFile, SecretFiles};
use crate::input;

/// The name of the file whose patterns exclude files from an upload, or include ignored ones.
pub const IGNORE_FILE: &str = ".tenonignore";
const WALK_LIMITS: WalkLimits = WalkLimits { depth: 256, entries: 10_000_000 };
/// The maximum size of a file that is searched for Secrets, in bytes.
const MAX_MANIFEST_BYTES: u64 = 16 << 20;

/// The entries of a directory that are uploaded. All paths are relative to this directory.
#[derive(Default)]
pub struct Selection {
    pub included: HashSet<PathBuf>,
    /// The entries named `.git`, whose content is not listed.
    pub repositories: Vec<PathBuf>,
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
        let project = input::ProjectDirectory::containing(directory);
        let bytes = match project.and_then(|project| project.read(&directory.join(IGNORE_FILE))) {
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            read => read?,
        };
        // File names may have any encoding, so a text that cannot be decoded is used unchanged.
        let decoded = input::decode_text(&bytes);
        let text = decoded.as_ref().map_or(&bytes[..], |text| text.as_bytes());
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

struct Selector<'a> {
    source: &'a Path,
    secrets: &'a SecretFiles,
    patterns: Patterns,
    git: IgnoreRules,
    /// See [`find_stand_in`].
    stand_in: Option<PathBuf>,
    cost: SearchCost,
    /// The state of each directory from `source` down to the parent of the current entry.
    parents: Vec<GitRules>,
    selection: Selection,
}

/// Selects the files of `source`, which is an absolute path without links. `skipped` is the absolute
/// path of a further directory to leave out.
pub fn select_files(
    source: &Path,
    secrets: &SecretFiles,
    skipped: Option<&Path>,
    is_cancelled: &dyn Fn() -> bool,
) -> io::Result<Selection> {
    let root = ConfinedDir::open_without_links(source)?;
    let patterns = Patterns::read(source)
        .map_err(|error| io::Error::other(format!("cannot read {IGNORE_FILE}: {error}")))?;
    let mut git = IgnoreRules::default();
    let stand_in = find_stand_in(&mut git, source);
    let mut selector = Selector {
        source,
        secrets,
        patterns,
        git,
        stand_in,
        cost: SearchCost::default(),
        parents: Vec::new(),
        selection: Selection::default(),
    };
    selector.git.add_top_directory(source);
    let skipped = skipped.and_then(|path| path.strip_prefix(source).ok());
    root.walk(WALK_LIMITS, &mut |entry: &WalkEntry<'_>| {
        if is_cancelled() {
            return Err(io::Error::other("the upload was cancelled"));
        }
        if skipped == Some(entry.path) { Ok(Visit::Skip) } else { selector.visit(entry) }
    })?;
    selector.git.check_complete()?;
    Ok(selector.selection)
}

/// If Git ignores `source` itself, returns an imaginary directory next to it that Git does not ignore.
/// Patterns such as `.env` apply to the files of `source` as if they were in this directory.
fn find_stand_in(git: &mut IgnoreRules, source: &Path) -> Option<PathBuf> {
    let parent = source.ancestors().find(|path| !git.is_ignored(path, true))?;
    let stand_in = parent.join("tenon-upload");
    let is_needed = parent != source && !source.join(".git").exists();
    (is_needed && !git.is_ignored(&stand_in, true)).then_some(stand_in)
}

impl Selector<'_> {
    fn visit(&mut self, entry: &WalkEntry<'_>) -> io::Result<Visit> {
        self.parents.truncate(entry.path.iter().count().saturating_sub(1));
        let parent = self.parents.last().copied().unwrap_or(GitRules::Apply);
        let is_repository = entry.name == ".git";
        let is_directory = is_repository || entry.metadata.is_dir();
        let decision = self.patterns.all.decide(entry.path, is_directory, &mut self.cost);
        self.cost.check().map_err(|error| io::Error::other(format!("{IGNORE_FILE}: {error}")))?;
        let is_counted = usize::from(parent != GitRules::Ignored);
        if decision == Some(true) {
            self.selection.omitted.excluded += is_counted;
            return Ok(Visit::Skip);
        }
        let rules = self.find_git_rules(entry, parent, decision.is_some());
        if rules == GitRules::Ignored {
            self.selection.omitted.ignored += is_counted;
            // A pattern can still include a file in an ignored directory.
            if is_repository || self.patterns.including.is_empty() {
                return Ok(Visit::Skip);
            }
        } else if self.has_secrets(entry) {
            self.selection.omitted.with_secrets.push(entry.path.to_owned());
        } else if self.is_undecided(entry) {
            self.selection.undecided.push(entry.path.to_owned());
        } else {
            for path in entry.path.ancestors() {
                if !self.selection.included.insert(path.to_owned()) {
                    break;
                }
            }
            self.selection.repositories.extend(is_repository.then(|| entry.path.to_owned()));
        }
        self.parents.push(rules);
        Ok(if is_repository { Visit::Skip } else { Visit::Enter })
    }

    /// `is_included` is true if a pattern with `!` matches the entry.
    fn find_git_rules(
        &mut self,
        entry: &WalkEntry<'_>,
        parent: GitRules,
        is_included: bool,
    ) -> GitRules {
        let is_directory = entry.metadata.is_dir();
        let rules = match parent {
            GitRules::Apply
                if entry.name != ".git" && self.is_ignored(entry.path, is_directory) =>
            {
                GitRules::Ignored
            }
            inherited => inherited,
        };
        // After `/*`, the line `!/src` only takes back this exclusion, and does not ask for `src/.env`.
        let mut is_exception =
            || self.patterns.excluding.decide(entry.path, is_directory, &mut self.cost).is_some();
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

    /// Returns whether a file is omitted because it supplies Secrets to runs.
    fn has_secrets(&mut self, entry: &WalkEntry<'_>) -> bool {
        let path = self.source.join(entry.path);
        if self.secrets.current.iter().any(|file| file.matches(&path, entry.metadata)) {
            return true;
        }
        let is_pipeline_file =
            is_manifest(entry) && entry.path.iter().any(|name| name == ".tekton");
        !self.patterns.names(entry.path)
            && ((self.has_supplied_secrets(entry) && !self.git.is_tracked(&path))
                || (is_pipeline_file && defines_secrets(entry)))
    }

    /// Returns whether an earlier run or `tenon secrets set` has read a Secret from this file.
    fn has_supplied_secrets(&self, entry: &WalkEntry<'_>) -> bool {
        let path = self.source.join(entry.path);
        let is_same = |file: &SecretFile| {
            file.matches(&path, entry.metadata) && (!file.is_manifest || defines_secrets(entry))
        };
        !entry.metadata.is_dir() && self.secrets.earlier.iter().any(is_same)
    }

    /// Returns whether a file that is not omitted belongs to [`Selection::undecided`]. A tracked file is a
    /// part of the source code, unless it has supplied Secrets.
    fn is_undecided(&mut self, entry: &WalkEntry<'_>) -> bool {
        if self.patterns.names(entry.path) {
            return false;
        }
        let is_config = is_config_of_bare_repository(entry);
        self.has_supplied_secrets(entry)
            || (is_config || is_manifest(entry))
                && !self.git.is_tracked(&self.source.join(entry.path))
                && if is_config { has_credentials(entry) } else { defines_secrets(entry) }
    }
}

fn is_manifest(entry: &WalkEntry<'_>) -> bool {
    entry.metadata.is_file()
        && entry.path.extension().is_some_and(|end| end == "yaml" || end == "yml" || end == "json")
}

fn is_config_of_bare_repository(entry: &WalkEntry<'_>) -> bool {
    entry.name == "config"
        && entry.metadata.is_file()
        && ["HEAD", "objects"].iter().all(|name| entry.parent.metadata(name).is_ok())
}

/// Returns whether the settings of a repository have an HTTP header, or a URL with credentials.
fn has_credentials(entry: &WalkEntry<'_>) -> bool {
    let bytes = entry.open_file().and_then(|file| input::read_limited(file, MAX_MANIFEST_BYTES));
    let Ok(bytes) = bytes else { return false };
    let has_user = |text: &str| {
        let rest = text.split_once("http://").or_else(|| text.split_once("https://"));
        rest.is_some_and(|(_, rest)| rest.contains('@'))
    };
    let settings = GitConfig::parse(&bytes).0;
    settings
        .iter()
        .any(|(key, value)| key.ends_with(".extraheader") || has_user(key) || has_user(value))
}

fn defines_secrets(entry: &WalkEntry<'_>) -> bool {
    // An unreadable file makes the upload itself fail.
    let bytes = entry.open_file().and_then(|file| input::read_limited(file, MAX_MANIFEST_BYTES));
    let Ok(bytes) = bytes else { return false };
    let Some(text) = input::decode_text(&bytes).filter(|text| text.contains("Secret")) else {
        return false;
    };
    let source = Source { name: entry.path.display().to_string(), text: (*text).into() };
    let loaded = load(&[source], &FeatureFlags::default());
    // The bundle lacks invalid documents, such as a Secret with an unquoted number.
    if loaded.has_errors() && resembles_secret(&text) {
        return true;
    }
    loaded.bundle.documents.iter().any(|document| match &document.object {
        Object::Secret(secret) => !secret.data.is_empty() || !secret.string_data.is_empty(),
        _ => false,
    })
}

/// Returns whether a text has the kind and the values of a Secret, in YAML or JSON.
fn resembles_secret(text: &str) -> bool {
    let words = text.split(|sign: char| sign.is_whitespace() || "\"':,{}".contains(sign));
    let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
    words.windows(2).any(|pair| pair[0] == "kind" && pair[1] == "Secret")
        && words.iter().any(|word| ["data", "stringData"].contains(word))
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
        let included =
            select_files(&root, &SecretFiles::default(), None, &|| false).unwrap().included;
        let files = included.iter().filter(|path| root.join(path).is_file());
        let mut files: Vec<&str> = files.map(|path| path.to_str().unwrap()).collect();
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
