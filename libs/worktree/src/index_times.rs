//! Reads the modification times in Git's index, and keeps it valid when Tenon changes them.
//!
//! Commands such as `git diff-index` take a file for modified if the index has another time for it.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::io::{self, ErrorKind, Read as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use ring::digest::{self, Algorithm, SHA1_FOR_LEGACY_USE_ONLY, SHA256};
use tenon_blobs::link_destination;
use tenon_confined::ConfinedDir;

use crate::budget::Budget;
use crate::directories::MAX_GIT_POINTER_BYTES;
use crate::index::{Index, METADATA_BYTES, parse_index};

const SECOND_NS: i64 = 1_000_000_000;
/// The position of the modification time in an entry: four bytes each for seconds and nanoseconds.
const TIME_OFFSET: usize = 8;

/// The present and the future modification time of a file, in nanoseconds since the Unix epoch.
#[derive(Clone, Copy)]
pub struct TimeChange {
    pub old_ns: i64,
    pub new_ns: i64,
}

/// Returns the modification times that Git has recorded for tracked files, in nanoseconds since the
/// Unix epoch. The arguments are those of [`update_index_times`]. Unreadable indexes are left out.
pub fn read_index_times<'a>(
    root: &ConfinedDir,
    git_paths: impl Iterator<Item = &'a Path>,
) -> HashMap<PathBuf, i64> {
    let (mut budget, mut times) = (Budget::default(), HashMap::new());
    for git_path in git_paths {
        let _ = read_index(root, git_path, &mut times, &mut budget);
    }
    times
}

fn read_index(
    root: &ConfinedDir,
    git_path: &Path,
    times: &mut HashMap<PathBuf, i64>,
    budget: &mut Budget,
) -> io::Result<()> {
    let file = root.open_file(find_git_directory(root, git_path)?.join("index"))?;
    let mut bytes = vec![0; charge_length(file.metadata()?.len(), budget)?];
    file.read_exact_at(&mut bytes, 0)?;
    let (_, index) = parse_whole_index(&bytes, budget)?;
    let number =
        |at: usize| bytes[at..at + 4].iter().fold(0_i64, |sum, it| sum << 8 | i64::from(*it));
    for (name, start) in index.paths.iter().zip(index.starts) {
        charge_length(git_path.as_os_str().len() as u64, budget)?;
        let time = number(start + TIME_OFFSET) * SECOND_NS + number(start + TIME_OFFSET + 4);
        times.insert(git_path.with_file_name(OsStr::from_bytes(name)), time);
    }
    Ok(())
}

/// Parses an index that is not split, and returns it with the hash algorithm of its repository.
fn parse_whole_index(bytes: &[u8], budget: &mut Budget) -> io::Result<(&'static Algorithm, Index)> {
    let parse =
        |hash: &'static Algorithm| Some((hash, parse_index(bytes, hash.output_len(), budget)?));
    let parsed = [&SHA1_FOR_LEGACY_USE_ONLY, &SHA256].into_iter().find_map(parse);
    Ok(parsed.filter(|(_, index)| index.shared_file.is_none()).ok_or(ErrorKind::InvalidData)?)
}

/// Enters the new times in the indexes of the repositories in `root`. `git_paths` are their entries
/// `.git`. All paths are relative to `root`.
///
/// An index that is too large, unknown or not writable stays as it is. Git then refreshes it later.
pub fn update_index_times<'a>(
    root: &ConfinedDir,
    git_paths: impl Iterator<Item = &'a Path>,
    changes: &HashMap<&Path, TimeChange>,
) {
    let mut budget = Budget::default();
    for git_path in git_paths {
        let _ = update_index(root, git_path, changes, &mut budget);
    }
}

fn update_index(
    root: &ConfinedDir,
    git_path: &Path,
    changes: &HashMap<&Path, TimeChange>,
    budget: &mut Budget,
) -> io::Result<()> {
    let file = root.open_writable(find_git_directory(root, git_path)?.join("index"))?;
    let found = file.metadata()?;
    // A file with several names can also have a name outside of the directory.
    if found.nlink() != 1 {
        return Ok(());
    }
    let mut bytes = vec![0; charge_length(found.len(), budget)?];
    file.read_exact_at(&mut bytes, 0)?;
    let (hash, index) = parse_whole_index(&bytes, budget)?;
    let mut has_changed = false;
    for (name, start) in index.paths.iter().zip(index.starts) {
        let path = git_path.with_file_name(OsStr::from_bytes(name));
        let (metadata, rest) = bytes[start..].split_at_mut(METADATA_BYTES);
        let time = &mut metadata[TIME_OFFSET..TIME_OFFSET + 8];
        let seconds = i64::from(u32::from_be_bytes([time[0], time[1], time[2], time[3]]));
        // A file can have changed in the second in which the index was written. Git only compares
        // such files until the index gets a later time, which happens here.
        if seconds >= found.mtime()
            && !find_blob_id(root, &path, hash, budget)
                .is_ok_and(|id| rest.starts_with(id.as_ref()))
        {
            time.fill(0);
        } else if let Some(change) = changes.get(&*path)
            && change.old_ns / SECOND_NS == seconds
            && let Ok(new_seconds) = u32::try_from(change.new_ns / SECOND_NS)
            && let Ok(nanoseconds) = u32::try_from(change.new_ns % SECOND_NS)
        {
            time[..4].copy_from_slice(&new_seconds.to_be_bytes());
            time[4..].copy_from_slice(&nanoseconds.to_be_bytes());
            has_changed = true;
        }
    }
    if !has_changed {
        return Ok(());
    }
    let length = bytes.len() - hash.output_len();
    let (content, checksum) = bytes.split_at_mut(length);
    checksum.copy_from_slice(digest::digest(hash, content).as_ref());
    // Git replaces an index instead of changing it, so this cannot undo the work of another task.
    file.write_all_at(&bytes, 0)
}

/// Returns the directory with the index. In a submodule, `.git` is a file with its relative path.
fn find_git_directory(root: &ConfinedDir, git_path: &Path) -> io::Result<PathBuf> {
    if root.find(git_path)?.metadata.is_dir() {
        return Ok(git_path.to_owned());
    }
    let pointer = root.read(git_path, MAX_GIT_POINTER_BYTES)?;
    let target = pointer.strip_prefix(b"gitdir:").ok_or(ErrorKind::InvalidData)?.trim_ascii();
    let directory = link_destination(git_path, Path::new(OsStr::from_bytes(target)));
    Ok(directory.ok_or(ErrorKind::InvalidData)?)
}

/// Returns the ID that the present content of a file or symbolic link has in Git.
fn find_blob_id(
    root: &ConfinedDir,
    path: &Path,
    hash: &'static Algorithm,
    budget: &mut Budget,
) -> io::Result<digest::Digest> {
    let mut content = Vec::new();
    if let Ok(target) = root.read_link(path) {
        content.extend_from_slice(target.as_os_str().as_bytes());
    } else {
        let file = root.open_file(path)?;
        let length = file.metadata()?.len();
        content.reserve_exact(charge_length(length, budget)?);
        file.take(length).read_to_end(&mut content)?;
    }
    let mut context = digest::Context::new(hash);
    context.update(format!("blob {}\0", content.len()).as_bytes());
    context.update(&content);
    Ok(context.finish())
}

fn charge_length(length: u64, budget: &mut Budget) -> io::Result<usize> {
    let length = usize::try_from(length).unwrap_or(usize::MAX);
    budget.charge(length).ok_or(ErrorKind::FileTooLarge)?;
    Ok(length)
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn only_edited_files_are_modified_for_git_after_their_times_have_changed() {
        let dir = tempfile::tempdir().unwrap();
        let run = |script: &str| {
            let mut shell = Command::new("sh");
            shell.args(["-ec", script]).env("HOME", dir.path()).current_dir(dir.path());
            let output = shell.output().unwrap();
            assert!(output.status.success(), "{script}: {output:?}");
            String::from_utf8(output.stdout).unwrap()
        };
        // The file `racy` changes within the second of the index, and keeps its size.
        run("git init -q; git config core.checkStat minimal; git config core.trustctime false
             for name in old same racy edited; do echo 1 >$name; done; ln -s old link
             touch -d @1000 old edited; touch -h -d @2000 same racy link; git add -A
             echo 2 | tee racy >edited; touch -d @2000 racy .git/index; touch -d @3000 edited");
        let times =
            [("old", 1000), ("same", 2000), ("racy", 2000), ("link", 2000), ("edited", 3000)];
        let changes = times.map(|(name, seconds)| {
            (Path::new(name), TimeChange { old_ns: seconds * SECOND_NS, new_ns: 500 * SECOND_NS })
        });
        let root = ConfinedDir::open(dir.path()).unwrap();
        update_index_times(&root, [Path::new(".git")].into_iter(), &changes.into());
        let modified = run("touch -h -d @500 *; git fsck 2>/dev/null; git diff-files --name-only");
        assert_eq!(modified, "edited\nracy\n");
    }
}
