//! Decides which files a task may replace although it could not see them.
//!
//! A step that appends to a file which is not an input creates a new file in its view. Writing that
//! file to the workspace would give a wrong result. A task may therefore only replace an unseen file
//! whose content it has created itself. The agent recognises these outputs by a list of their hashes.

use std::collections::HashSet;
use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use rustix::fs::{Mode, OFlags};
use tenon_blobs::ChunkId;

use super::listing::{Change, Entry, Kind, append_field};
use super::node::Node;
use super::scan::VIEW_LIMITS;
use super::workspace::Workspace;
use crate::directories::{entries, make_dir, remove_tree};

/// The name of the directory of the agent that contains a list for each task and workspace.
const LISTS_DIR: &str = "task-outputs";
/// The maximum number of hashes in one list. The oldest ones are removed first.
const MAX_OUTPUTS: usize = 1_000_000;
/// The maximum number of lists. The least recently used ones are removed first.
const MAX_LISTS: usize = 2_000;
/// The maximum total size of the lists in bytes.
const MAX_TOTAL_BYTES: u64 = 256 << 20;
/// The maximum number of directory entries that [`find_leftovers`] examines.
const MAX_SEARCHED_ENTRIES: usize = 10_000;
/// The maximum number of bytes that [`find_leftovers`] hashes.
const MAX_SEARCHED_BYTES: u64 = 64 << 20;

/// A hash of the path and content of a file or link.
pub type OutputHash = [u8; 16];

pub fn hash_output(entry: &Entry) -> OutputHash {
    let mut fields = entry.kind.to_le_bytes().to_vec();
    append_field(&mut fields, &entry.raw_path);
    append_field(&mut fields, &entry.content);
    let hash = ChunkId::of(&fields).0;
    std::array::from_fn(|index| hash[index])
}

/// Returns the hashes of the files and links that a task has created.
pub fn hash_outputs(changes: &[Change]) -> impl Iterator<Item = OutputHash> + '_ {
    new_entries(changes).filter(|entry| !entry.is_directory()).map(hash_output)
}

fn new_entries(changes: &[Change]) -> impl Iterator<Item = &Entry> {
    changes.iter().filter(|it| it.before.is_none()).filter_map(|it| it.after.as_ref())
}

/// Describes an entry of a workspace. A file only gets its hash if it is readable and fits into
/// `unread_bytes`, because a step can create sparse files of any size.
fn describe_with_hash(node: &Node, path: &Path, unread_bytes: &mut u64) -> io::Result<Entry> {
    let mut entry = node.describe(path)?;
    if entry.is_file() && entry.size <= *unread_bytes {
        *unread_bytes -= entry.size;
        entry.content = node.hash().unwrap_or_default();
    }
    Ok(entry)
}

/// Returns the files and links of a workspace that the task has not seen, and whose content its
/// changes would replace. An unreadable file has no hash.
pub fn find_replaced(workspace: &Workspace, changes: &[Change]) -> io::Result<Vec<Entry>> {
    let (mut tree, mut replaced) = (workspace.open()?, Vec::new());
    let mut unread_bytes = VIEW_LIMITS.bytes;
    for new in new_entries(changes) {
        // An inaccessible path is reported when the changes are applied.
        let Ok(Some(node)) = tree.find(new.path()) else { continue };
        let current = describe_with_hash(&node, new.path(), &mut unread_bytes)?;
        if matches!(current.kind(), Kind::File | Kind::Link) && !current.has_content_of(new) {
            replaced.push(current);
        }
    }
    Ok(replaced)
}

/// Returns the files and links that are in the directories which the task has created in its view,
/// but that it has not written. The search is limited, so it may miss some.
fn find_leftovers(workspace: &Workspace, changes: &[Change]) -> io::Result<Vec<Entry>> {
    let written: HashSet<&Path> = changes.iter().map(Change::path).collect();
    let created = new_entries(changes).filter(|entry| entry.is_directory());
    let mut pending: Vec<PathBuf> = created.map(|entry| entry.path().to_owned()).collect();
    let (mut tree, mut leftovers) = (workspace.open()?, Vec::new());
    let (mut unread_entries, mut unread_bytes) = (MAX_SEARCHED_ENTRIES, MAX_SEARCHED_BYTES);
    while let Some(parent) = pending.pop() {
        let Ok(Some(directory)) = tree.find(&parent) else { continue };
        for name in directory.names(VIEW_LIMITS.entries).unwrap_or_default() {
            let path = parent.join(&name);
            if written.contains(path.as_path()) {
                continue;
            }
            let Some(rest) = unread_entries.checked_sub(1) else { return Ok(leftovers) };
            unread_entries = rest;
            let Ok(Some(node)) = directory.child(&name) else { continue };
            let entry = describe_with_hash(&node, &path, &mut unread_bytes)?;
            if entry.is_directory() {
                pending.push(path);
            } else {
                leftovers.push(entry);
            }
        }
    }
    Ok(leftovers)
}

/// The outputs that the attempts of one task have written to one workspace on this machine.
pub struct OutputList {
    dir: PathBuf,
    name: String,
}

impl OutputList {
    pub fn new(data_dir: &Path, task: &str, workspace: &Workspace) -> OutputList {
        let mut fields = Vec::new();
        append_field(&mut fields, task.as_bytes());
        append_field(&mut fields, workspace.directory().as_os_str().as_bytes());
        OutputList { dir: data_dir.join(LISTS_DIR), name: ChunkId::of(&fields).to_string() }
    }

    pub fn read(&self) -> io::Result<HashSet<OutputHash>> {
        Ok(read_hashes(&self.open()?)?.into_iter().collect())
    }

    /// Returns the task's earlier outputs that these changes would leave in the workspace. The
    /// caller only warns about them, because the changes do not show whether the task has tried to
    /// delete them (`rm -rf dist`) or wants to keep them (a directory of reports).
    pub fn find_outdated(
        &self,
        workspace: &Workspace,
        changes: &[Change],
    ) -> io::Result<Vec<PathBuf>> {
        let creates_directory = new_entries(changes).any(Entry::is_directory);
        let mut known = if creates_directory { self.read()? } else { HashSet::new() };
        for hash in hash_outputs(changes) {
            known.remove(&hash);
        }
        if known.is_empty() {
            return Ok(Vec::new());
        }
        let leftovers = find_leftovers(workspace, changes)?;
        let own = leftovers.iter().filter(|entry| known.contains(&hash_output(entry)));
        let mut paths: Vec<PathBuf> = own.map(|entry| entry.path().to_owned()).collect();
        paths.sort();
        Ok(paths)
    }

    /// Adds the outputs among these changes to the list.
    pub fn add(&self, changes: &[Change]) -> io::Result<()> {
        let new: Vec<OutputHash> = hash_outputs(changes).collect();
        if new.is_empty() {
            return Ok(());
        }
        let file = self.open()?;
        let mut all = read_hashes(&file)?;
        let is_new_list = all.is_empty();
        let repeated: HashSet<&OutputHash> = new.iter().collect();
        all.retain(|hash| !repeated.contains(hash));
        all.extend(&new);
        let bytes = all[all.len().saturating_sub(MAX_OUTPUTS)..].as_flattened();
        file.write_all_at(bytes, 0)?;
        file.set_len(bytes.len() as u64)?;
        if is_new_list { self.evict_lists() } else { Ok(()) }
    }

    /// Opens and locks the list, because local runs share it.
    fn open(&self) -> io::Result<File> {
        make_dir(&self.dir, 0o700)?;
        let (path, flags) = (self.dir.join(&self.name), OFlags::RDWR | OFlags::CREATE);
        let opened = rustix::fs::open(path, flags | OFlags::CLOEXEC, Mode::RUSR | Mode::WUSR)?;
        let file = File::from(opened);
        file.lock()?;
        Ok(file)
    }

    fn evict_lists(&self) -> io::Result<()> {
        let mut lists: Vec<(SystemTime, u64, PathBuf)> = Vec::new();
        for list in entries(&self.dir)? {
            // Another attempt can remove lists at the same time.
            let Ok(metadata) = list.metadata() else { continue };
            lists.push((metadata.modified()?, metadata.len(), list.path()));
        }
        lists.sort_unstable();
        let mut total_bytes = 0;
        for (newer_lists, (_, bytes, path)) in lists.iter().rev().enumerate() {
            total_bytes += bytes;
            if newer_lists >= MAX_LISTS || total_bytes > MAX_TOTAL_BYTES {
                remove_tree(path)?;
            }
        }
        Ok(())
    }
}

fn read_hashes(mut file: &File) -> io::Result<Vec<OutputHash>> {
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    Ok(bytes.as_chunks::<16>().0.to_vec())
}
