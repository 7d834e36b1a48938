//! Determines how a checkout differs from a commit. Git runs on a [`GitCopy`] with a copy of the
//! index, so it changes nothing in the checkout and ignores the programs in its configuration.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use tenon_confined::ConfinedDir;
use tenon_process::exit::{Exit, Failure};
use tenon_worktree::GitDirectories;

use super::checkout_settings::{CheckoutSettings, LineEnds};
use super::git_copy::{GitCopy, create_temporary_directory};
use super::git_process::{git_command, read_output};
use super::project_git::{find_directories, find_working_tree};
use crate::{ResolvedPath, codes};

/// The maximum size of the index, and of the file with the repository's own ignore rules.
const MAX_INDEX_BYTES: u64 = 512 << 20;
/// The mode of a submodule in the output of `git diff --raw`.
const SUBMODULE_MODE: &str = "160000";
/// The number of paths in the arguments of one Git command.
const PATHS_PER_COMMAND: usize = 256;

/// The differences between a commit and a working tree, without the files that Git ignores.
pub struct CheckoutChanges {
    /// The top directory of the working tree.
    pub root: PathBuf,
    pub files: BTreeMap<PathBuf, ChangedFile>,
    /// The submodules with another commit, and the untracked repositories.
    pub repositories: Vec<PathBuf>,
    /// Whether the commit is `HEAD` or one of its ancestors.
    pub contains_commit: bool,
}

/// A file or link that differs from the commit.
#[derive(Default)]
pub struct ChangedFile {
    /// The content in the commit. `None` if the file is new, or if a partial clone lacks it.
    pub original: Option<Vec<u8>>,
    pub is_deleted: bool,
    /// The mode that Git would store for a regular file. `None` if its permissions decide.
    pub mode: Option<FileMode>,
    pub line_ends: LineEnds,
}

/// The mode of a file in a commit.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum FileMode {
    Plain,
    Executable,
    Link,
}

fn failure(message: String) -> Failure {
    Failure::new(Exit::Usage, message).code(codes::REPRODUCE_CHANGES)
}

impl CheckoutChanges {
    /// Compares the working tree that contains `directory` with a commit, given by its complete ID.
    pub fn find(directory: &Path, commit: &str) -> Result<CheckoutChanges, Failure> {
        let directory = ResolvedPath::pinned(directory).real;
        let root = find_working_tree(&directory).filter(|root| directory.starts_with(root));
        let Some(original) = root.as_deref().and_then(find_directories) else {
            return Err(failure(format!("{} is not in a Git checkout", directory.display()))
                .hint("run the command in your checkout, or name it with --changes DIR"));
        };
        let root = original.root.display();
        let unreadable = |error: io::Error| failure(format!("cannot read {root}: {error}"));
        let copy = GitCopy::new(&original).map_err(unreadable)?;
        let is_id = commit.bytes().all(|byte| byte.is_ascii_hexdigit());
        if !is_id || copy.read(&["cat-file", "-t", commit]).as_deref() != Some("commit") {
            return Err(failure(format!("the checkout {root} lacks the run's commit {commit}"))
                .hint(format!("fetch it with `git fetch origin {commit}`")));
        }
        compare(&original, &copy, commit).map_err(unreadable)
    }
}

fn compare(original: &GitDirectories, copy: &GitCopy, commit: &str) -> io::Result<CheckoutChanges> {
    copy_index(original, copy.path())?;
    let settings = CheckoutSettings::read(&original.root);
    let in_checkout = |args: &[&str]| {
        let fixed = ["-c", "core.fsmonitor=false", "-c", "diff.autoRefreshIndex=true"];
        let mut command = copy.command(&fixed);
        command.args(&settings.options).args(["--literal-pathspecs", "-C"]).arg(&original.root);
        command.args(args).env("GIT_WORK_TREE", &original.root);
        command
    };
    let mut changes = CheckoutChanges {
        root: original.root.clone(),
        files: BTreeMap::new(),
        repositories: Vec::new(),
        contains_commit: copy.read(&["merge-base", "--is-ancestor", commit, "HEAD"]).is_some(),
    };
    // To find changed files in a submodule, Git would use the configuration of that submodule.
    let options = ["--raw", "-z", "--no-abbrev", "--no-renames", "--ignore-submodules=dirty"];
    let listed = output_of(in_checkout(&[&["diff"], &options[..], &[commit, "--"]].concat()))?;
    let mut fields = listed.split(|byte| *byte == 0);
    let mut blobs = Vec::new();
    while let (Some(head), Some(path)) = (fields.next(), fields.next()) {
        let (head, path) = (String::from_utf8_lossy(head), PathBuf::from(OsStr::from_bytes(path)));
        let parts: Vec<&str> = head.trim_start_matches(':').split(' ').collect();
        let [old_mode, new_mode, old_blob, _, status] = parts[..] else {
            return Err(io::Error::other("the output of `git diff` has an unknown format"));
        };
        if [old_mode, new_mode].contains(&SUBMODULE_MODE) {
            changes.repositories.push(path);
            continue;
        }
        if status != "A" {
            blobs.push((path.clone(), old_blob.to_owned()));
        }
        let mode = match new_mode {
            "100644" => Some(FileMode::Plain),
            "100755" => Some(FileMode::Executable),
            "120000" => Some(FileMode::Link),
            _ => None,
        };
        let is_deleted = status == "D";
        changes.files.insert(path, ChangedFile { is_deleted, mode, ..ChangedFile::default() });
    }
    let untracked = output_of(in_checkout(&["ls-files", "-z", "--others", "--exclude-standard"]))?;
    for name in untracked.split(|byte| *byte == 0).filter(|name| !name.is_empty()) {
        let path = PathBuf::from(OsStr::from_bytes(name));
        if name.ends_with(b"/") {
            changes.repositories.push(path);
        } else {
            let mode = (!settings.has_file_modes).then_some(FileMode::Plain);
            changes.files.insert(path, ChangedFile { mode, ..ChangedFile::default() });
        }
    }
    let paths: Vec<PathBuf> = changes.files.keys().cloned().collect();
    for paths in paths.chunks(PATHS_PER_COMMAND) {
        let mut command = in_checkout(&["ls-files", "-z", "--eol", "--cached", "--others", "--"]);
        command.args(paths);
        for entry in output_of(command)?.split(|byte| *byte == 0) {
            let mut parts = entry.splitn(2, |byte| *byte == b'\t');
            if let (Some(description), Some(path)) = (parts.next(), parts.next())
                && let Some(file) = changes.files.get_mut(Path::new(OsStr::from_bytes(path)))
            {
                file.line_ends = settings.line_ends(&String::from_utf8_lossy(description));
            }
        }
    }
    let contents = read_blobs(copy, blobs.iter().map(|(_, id)| id.as_str()))?;
    for ((path, _), content) in blobs.into_iter().zip(contents) {
        let file = changes.files.entry(path).or_default();
        // A clone converts the committed file in the same way.
        let line_ends = Some(file.line_ends).filter(|it| *it == LineEnds::CrLf).unwrap_or_default();
        file.original = content.map(|content| line_ends.convert(content));
    }
    Ok(changes)
}

fn output_of(command: Command) -> io::Result<Vec<u8>> {
    read_output(command).ok_or_else(|| io::Error::other("Git has failed, or printed too much"))
}

/// Copies the index, which lets Git skip unchanged files, and the repository's own ignore rules.
fn copy_index(original: &GitDirectories, git_dir: &Path) -> io::Result<()> {
    let own = ConfinedDir::open_without_links(&original.own)?;
    for (name, metadata) in own.entries()? {
        if name == "index" || name.as_bytes().starts_with(b"sharedindex.") {
            let path = git_dir.join(&name);
            fs::write(&path, own.read(&name, MAX_INDEX_BYTES)?)?;
            // Git reads the files that are not older than the index, as they may have changed since.
            File::open(path)?.set_modified(metadata.modified()?)?;
        }
    }
    let common = ConfinedDir::open_without_links(&original.common)?;
    match common.read("info/exclude", MAX_INDEX_BYTES) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        rules => {
            fs::create_dir_all(git_dir.join("info"))?;
            fs::write(git_dir.join("info/exclude"), rules?)
        }
    }
}

/// Returns the content of each blob, or `None` if the repository lacks it.
fn read_blobs<'a>(
    copy: &GitCopy,
    ids: impl Iterator<Item = &'a str>,
) -> io::Result<Vec<Option<Vec<u8>>>> {
    // The response to the last line protects the line breaks at the end of the last blob.
    let list = copy.path().join("wanted-blobs");
    fs::write(&list, ids.chain(["no such object"]).collect::<Vec<_>>().join("\n") + "\n")?;
    let mut command = copy.command(&["cat-file", "--batch"]);
    command.stdin(File::open(list)?);
    let output = output_of(command)?;
    let (mut rest, mut blobs) = (&output[..], Vec::new());
    while let Some(end) = rest.iter().position(|byte| *byte == b'\n') {
        let head = String::from_utf8_lossy(&rest[..end]);
        let size = head.rsplit(' ').next().and_then(|size| size.parse::<usize>().ok());
        rest = &rest[end + 1..];
        blobs.push(size.and_then(|size| rest.get(..size)).map(<[u8]>::to_vec));
        rest = size.map_or(rest, |size| rest.get(size.saturating_add(1)..).unwrap_or_default());
    }
    Ok(blobs)
}

/// Merges two versions of a text file that both derive from `original`. Returns `None` if they
/// conflict, or are not text.
pub fn merge_versions(original: &[u8], one: &[u8], other: &[u8]) -> io::Result<Option<Vec<u8>>> {
    let directory = create_temporary_directory()?;
    for (name, content) in [("one", one), ("original", original), ("other", other)] {
        fs::write(directory.path().join(name), content)?;
    }
    let merge = git_command(directory.path(), &["merge-file", "one", "original", "other"]);
    read_output(merge).map(|_| fs::read(directory.path().join("one"))).transpose()
}
