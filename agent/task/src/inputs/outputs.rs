//! Finds the earlier outputs of a task in a workspace that outlives runs.
//!
//! The changes in a view do not show whether the steps would have deleted, extended or kept a file
//! that they could not see. The view therefore contains the files that the task has written before.
//! The agent finds them with a list of paths. A needless path in this list can only cause a cache miss.

use std::collections::HashSet;
use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use rustix::fs::{Mode, OFlags};
use tenon_blobs::{ChunkId, compare_paths};
use tokio_util::sync::CancellationToken;

use super::listing::{Entry, append_field};
use super::scan::INPUT_LIMITS;
use super::source::Source;
use super::workspace::{Workspace, as_path};
use crate::directories::{entries, make_dir, remove_tree};

/// The name of the directory of the agent that contains a list for each task and workspace.
const LISTS_DIR: &str = "task-outputs";
/// The first input of the hash in the name of a list. It must change with the format.
const LIST_VERSION: &[u8] = b"paths";
/// The maximum size of one list in bytes. The oldest paths are removed first.
pub const MAX_LIST_BYTES: usize = 32 << 20;
/// The maximum number of lists. The least recently used ones are removed first.
const MAX_LISTS: usize = 2_000;
/// The maximum total size of the lists in bytes.
const MAX_TOTAL_BYTES: u64 = 256 << 20;

/// Returns the entries at those paths that the view does not have yet, and their directories.
pub fn find_outputs<'a>(
    workspace: &Workspace,
    source: &mut Source,
    paths: impl Iterator<Item = &'a Path>,
    cancel: &CancellationToken,
) -> io::Result<Vec<Entry>> {
    let mut wanted = HashSet::new();
    for path in paths.filter(|path| workspace.find(path).is_none()) {
        for path in path.ancestors() {
            if !wanted.insert(path.as_os_str()) {
                break;
            }
        }
    }
    if wanted.is_empty() {
        return Ok(Vec::new());
    }
    source.find_all(workspace, |path| wanted.contains(path.as_os_str()), cancel)
}

/// Adds entries to [`Workspace::outputs`], unless the view already has their paths.
pub fn add_outputs(workspace: &mut Workspace, mut found: Vec<Entry>) -> io::Result<()> {
    found.retain(|entry| workspace.find(entry.path()).is_none());
    INPUT_LIMITS.check(workspace.visible().chain(&found).map(|entry| entry.size))?;
    workspace.outputs.append(&mut found);
    workspace.outputs.sort_by(|one, other| compare_paths(one.path(), other.path()));
    Ok(())
}

/// The paths that the attempts of one task have written in one workspace on this machine.
pub struct OutputList {
    dir: PathBuf,
    name: String,
}

impl OutputList {
    pub fn new(data_dir: &Path, task: &str, workspace: &Workspace) -> OutputList {
        let mut fields = LIST_VERSION.to_vec();
        append_field(&mut fields, task.as_bytes());
        append_field(&mut fields, workspace.directory().as_os_str().as_bytes());
        OutputList { dir: data_dir.join(LISTS_DIR), name: ChunkId::of(&fields).to_string() }
    }

    pub fn read(&self) -> io::Result<Vec<PathBuf>> {
        let file = match self.open(OFlags::RDONLY) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            opened => opened?,
        };
        Ok(split_paths(&read_all(&file)?).map(Path::to_owned).collect())
    }

    pub fn add(&self, paths: &[&Path]) -> io::Result<()> {
        if paths.is_empty() {
            return Ok(());
        }
        make_dir(&self.dir, 0o700)?;
        let file = self.open(OFlags::RDWR | OFlags::CREATE)?;
        let old = read_all(&file)?;
        let listed: HashSet<&[u8]> = old.split(|byte| *byte == 0).collect();
        if paths.iter().all(|path| listed.contains(path.as_os_str().as_bytes())) {
            return file.set_modified(SystemTime::now());
        }
        let (mut added, mut bytes) = (HashSet::new(), Vec::new());
        for path in paths.iter().copied().chain(split_paths(&old)) {
            if bytes.len() + path.as_os_str().len() < MAX_LIST_BYTES && added.insert(path) {
                bytes.extend(path.as_os_str().as_bytes());
                bytes.push(0);
            }
        }
        file.write_all_at(&bytes, 0)?;
        file.set_len(bytes.len() as u64)?;
        if bytes.len() > old.len() { self.evict_lists() } else { Ok(()) }
    }

    /// Opens and locks the list, because local runs share it.
    fn open(&self, flags: OFlags) -> io::Result<File> {
        open_locked(&self.dir.join(&self.name), flags)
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

/// Opens a file of the agent, and waits for an exclusive lock on it.
pub fn open_locked(path: &Path, flags: OFlags) -> io::Result<File> {
    let opened = rustix::fs::open(path, flags | OFlags::CLOEXEC, Mode::RUSR | Mode::WUSR)?;
    let file = File::from(opened);
    file.lock()?;
    Ok(file)
}

fn read_all(mut file: &File) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Returns the paths of a list. An interrupted write can have left invalid ones.
fn split_paths(list: &[u8]) -> impl Iterator<Item = &Path> {
    let paths = list.split(|byte| *byte == 0).map(as_path);
    paths.filter(|path| {
        let mut names = path.as_os_str().as_bytes().split(|byte| *byte == b'/');
        names.all(|name| !matches!(name, b"" | b"." | b".."))
    })
}
