//! Removes everything from a tree that somebody may have created or changed.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use rustix::fs::{self, AtFlags, FileType, Mode, Stat};
use rustix::io::Errno;
use rustix::process::{getegid, geteuid};

use crate::memory_budget::MemoryBudget;
use crate::restore::entry::is;
use crate::restore::shared::split_path;
use crate::save::join_path;
use crate::{Error, Result, SnapshotIndex, sys};

/// Deeper directories are removed, which limits the stack and the open files.
const MAX_KEPT_DEPTH: usize = 64;
/// The flags of an inode that only describe its layout: `INDEX`, `TOPDIR`, `HUGE_FILE`, `EXTENT` and
/// `INLINE_DATA` of `linux/fs.h`.
const LAYOUT_FLAGS: u32 = 0x1000 | 0x2_0000 | 0x4_0000 | 0x8_0000 | 0x1000_0000;

/// Leaves only the files that `index` shows to be unchanged, in private directories without any
/// attributes. Returns their disk usage in bytes. Nobody else may have access to the tree any more.
///
/// # Errors
///
/// Returns an error if an entry cannot be removed or reset. The tree must not be used again then.
pub fn prune(dir: &Path, index: &SnapshotIndex) -> Result<u64> {
    let top = super::open_tree(dir)?;
    let parent = sys::open_dir(&top, b"..").map_err(Error::io("open", dir))?;
    let mut pruner = Pruner {
        root: dir,
        index,
        memory: MemoryBudget::default(),
        owner: (!sys::is_root()).then(|| (geteuid().as_raw(), getegid().as_raw())),
        usual_flags: flags_of(&parent),
        linked: HashMap::new(),
        bytes: 0,
    };
    if !pruner.reset_directory(&top).map_err(Error::io("reset", dir))? {
        return Err(Error::io("reset", dir)(Errno::PERM));
    }
    pruner.prune_content(&top, b"", 0)?;
    for file in pruner.linked.values() {
        // Otherwise, the file has changed, or has further names outside of the tree.
        if file.is_unchanged && file.paths.len() as u64 == file.links {
            continue;
        }
        for path in &file.paths {
            let (parent, name) = split_path(path);
            let removed = sys::open_beneath(&top, parent).and_then(|at| sys::remove(at, name));
            removed.map_err(|error| pruner.failed("remove", path, error))?;
        }
    }
    Ok(pruner.bytes)
}

struct Pruner<'a> {
    root: &'a Path,
    index: &'a SnapshotIndex,
    memory: MemoryBudget,
    /// The user and group that all entries must have, because this process cannot change owners.
    owner: Option<(u32, u32)>,
    /// The flags that a new directory inherits.
    usual_flags: u32,
    /// The files with several hard links, by their inodes.
    linked: HashMap<u64, LinkedFile>,
    bytes: u64,
}

#[derive(Default)]
struct LinkedFile {
    paths: Vec<Vec<u8>>,
    links: u64,
    /// The index only contains one of the paths.
    is_unchanged: bool,
}

impl Pruner<'_> {
    /// Returns whether an entry has stayed in the directory.
    fn prune_content(&mut self, dir: &OwnedFd, dir_path: &[u8], depth: usize) -> Result<bool> {
        let mut has_entries = false;
        for name in self.memory.list(dir, |error| self.failed("list", dir_path, error))? {
            let path = join_path(dir_path, &name);
            // The paths of hard links stay in memory.
            self.memory.charge_path(Path::new(OsStr::from_bytes(&path)))?;
            let stat = sys::stat(dir, &name).map_err(|error| self.failed("find", &path, error))?;
            let stays = if is(&stat, FileType::Directory) {
                depth < MAX_KEPT_DEPTH && self.prune_directory(dir, &name, &path, depth + 1)?
            } else {
                is(&stat, FileType::RegularFile) && self.keeps_file(&path, &stat)
            };
            if stays {
                self.bytes += stat.st_blocks as u64 * 512 / links_of(&stat);
            } else {
                let removed = match fs::unlinkat(dir, &name[..], AtFlags::REMOVEDIR) {
                    Err(_) => sys::remove(dir, &name),
                    removed => removed,
                };
                removed.map_err(|error| self.failed("remove", &path, error))?;
            }
            has_entries |= stays;
        }
        Ok(has_entries)
    }

    fn prune_directory(
        &mut self,
        parent: &OwnedFd,
        name: &[u8],
        path: &[u8],
        depth: usize,
    ) -> Result<bool> {
        let Ok(dir) = sys::open_own_dir(parent, name) else { return Ok(false) };
        Ok(self.reset_directory(&dir) == Ok(true) && self.prune_content(&dir, path, depth)?)
    }

    /// Makes a directory like a new one. Returns `false` if this is impossible.
    fn reset_directory(&self, dir: &OwnedFd) -> rustix::io::Result<bool> {
        if let Some(owner) = self.owner {
            let stat = fs::fstat(dir)?;
            if (stat.st_uid, stat.st_gid) != owner {
                fs::fchown(dir, Some(geteuid()), Some(getegid()))?;
            }
        }
        fs::fchmod(dir, Mode::RWXU)?;
        sys::set_xattrs(dir, &Vec::new(), false)?;
        Ok(flags_of(dir) == self.usual_flags)
    }

    /// Returns whether a file stays for now. Those with several hard links are decided at the end.
    fn keeps_file(&mut self, path: &[u8], stat: &Stat) -> bool {
        let is_unchanged = self.owner.is_none_or(|owner| owner == (stat.st_uid, stat.st_gid))
            && self.index.get(path).is_some_and(|known| known.seen == sys::file_state(stat));
        if links_of(stat) == 1 {
            return is_unchanged;
        }
        let file = self.linked.entry(stat.st_ino).or_default();
        file.paths.push(path.to_vec());
        file.links = file.links.max(links_of(stat));
        file.is_unchanged |= is_unchanged;
        true
    }

    fn failed(&self, action: &'static str, path: &[u8], error: Errno) -> Error {
        Error::io(action, &sys::path_of(self.root, path))(error)
    }
}

/// Returns the number of names of a file. A directory has one.
fn links_of(stat: &Stat) -> u64 {
    if is(stat, FileType::Directory) { 1 } else { (stat.st_nlink as u128).max(1) as u64 }
}

/// Returns the flags that `chattr` can set.
fn flags_of(dir: &OwnedFd) -> u32 {
    fs::ioctl_getflags(dir).map_or(0, |flags| flags.bits() & !LAYOUT_FLAGS)
}
