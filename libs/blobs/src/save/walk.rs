//! Lists all entries of a directory tree with their metadata, without reading any file.

use std::collections::HashMap;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::fs::{FileType, Stat, readlinkat};
use rustix::io::Errno;

use crate::glob::{MAX_SEARCH_COST, SearchCost};
use crate::index::FileState;
use crate::manifest::{Meta, Segment, SnapshotBudget};
use crate::memory_budget::MemoryBudget;
use crate::options::MAX_DEPTH;
use crate::{Error, FoundEntry, Options, Result, SharedFile, restore, sys};

/// An entry of the saved directory. The items have the same order as the records of the manifest.
pub(crate) struct Item {
    pub name: Vec<u8>,
    pub meta: Meta,
    pub what: ItemKind,
}

pub(crate) enum ItemKind {
    Directory,
    /// The end of a directory. The following items are not in this directory any more.
    End,
    File(File),
    Symlink(Vec<u8>),
    /// An additional hard link to a file. The value is that file's index in the item list.
    Link(usize),
    Fifo,
    Device {
        block: bool,
        device: u64,
    },
    /// The entry is not part of the snapshot, because it was removed during the save, or is left
    /// out.
    Gone,
}

pub(crate) struct File {
    /// The path of the parent directory, relative to the saved directory.
    pub dir: Arc<[u8]>,
    pub seen: FileState,
    pub linked: bool,
    /// Whether the file uses less disk space than its size, and may therefore have holes.
    pub sparse: bool,
    /// The disk usage of the file in bytes.
    pub on_disk: u64,
    pub content: Vec<Segment>,
    /// Whether the file's content is not reliably known: it has not been read yet, or it changed
    /// while being read.
    pub uncertain: bool,
    /// A reflink copy of the file, which the store keeps instead of separate chunks.
    pub shared: Option<SharedFile>,
}

impl Item {
    /// Returns the path of a file, relative to the saved directory.
    pub fn path(&self, file: &File) -> Vec<u8> {
        join_path(&file.dir, &self.name)
    }
}

pub(crate) fn join_path(dir: &[u8], name: &[u8]) -> Vec<u8> {
    if dir.is_empty() { name.to_vec() } else { [dir, b"/", name].concat() }
}

/// A directory whose entries are being listed.
struct OpenDirectory {
    dir: OwnedFd,
    /// The path, relative to the saved directory.
    path: Arc<[u8]>,
    depth: usize,
    /// The names of this directory's entries that have not been visited yet.
    names: std::vec::IntoIter<Vec<u8>>,
}

pub(crate) struct DirectoryWalk<'a> {
    pub items: Vec<Item>,
    pub skipped: u64,
    /// The paths of the entries that were skipped for lack of read permission.
    pub unreadable: Vec<PathBuf>,
    pub changed: u64,
    pub ignored: u64,
    root: &'a Path,
    options: &'a Options,
    memory: &'a MemoryBudget,
    /// Maps the device and inode of each file with multiple hard links to its index in the item
    /// list.
    linked: HashMap<(u64, u64), usize>,
    /// Limits the paths in memory, before the manifest is written.
    budget: SnapshotBudget,
    /// Counts the comparisons between paths and ignore patterns. Above a limit, the save fails.
    search: SearchCost,
}

impl<'a> DirectoryWalk<'a> {
    /// Lists all entries of a directory tree.
    pub fn of(
        root: &'a Path,
        dir: &OwnedFd,
        options: &'a Options,
        memory: &'a MemoryBudget,
    ) -> Result<DirectoryWalk<'a>> {
        let mut walk = DirectoryWalk {
            items: Vec::new(),
            skipped: 0,
            unreadable: Vec::new(),
            changed: 0,
            ignored: 0,
            root,
            options,
            memory,
            linked: HashMap::new(),
            budget: SnapshotBudget::default(),
            search: SearchCost::default(),
        };
        let stat = rustix::fs::fstat(dir).map_err(Error::io("read the metadata", root))?;
        let top = dir.try_clone().map_err(Error::io("open", root))?;
        // Recursion could overflow the thread's stack before it reaches the limit for the depth.
        let mut open = vec![walk.enter(top, Vec::new(), Vec::new(), &stat, 0)?];
        while let Some(directory) = open.last_mut() {
            match directory.names.next() {
                Some(name) => {
                    let inner = walk.visit(directory, name)?;
                    open.extend(inner);
                }
                None => {
                    open.pop();
                    let end = Item { name: Vec::new(), meta: Meta::default(), what: ItemKind::End };
                    walk.items.push(end);
                }
            }
        }
        Ok(walk)
    }

    /// Records a directory, and reads the names of its entries.
    fn enter(
        &mut self,
        dir: OwnedFd,
        name: Vec<u8>,
        path: Vec<u8>,
        stat: &Stat,
        depth: usize,
    ) -> Result<OpenDirectory> {
        self.options.check()?;
        let here = || sys::path_of(self.root, &path);
        if depth >= MAX_DEPTH {
            return Err(Error::TooDeep { path: here() });
        }
        let mut meta = sys::meta(stat);
        meta.xattrs = sys::xattrs(&dir)
            .map_err(|error| Error::io("read the extended attributes", &here())(error))?;
        self.memory.charge_attributes(&meta.xattrs)?;
        let names = self.memory.list(&dir, |error| Error::io("list", &here())(error))?;
        self.items.push(Item { name, meta, what: ItemKind::Directory });
        Ok(OpenDirectory { dir, path: path.into(), depth, names: names.into_iter() })
    }

    /// Adds the entry `name` of `parent` to the items, unless it is ignored.
    /// For a subdirectory, returns the open directory, whose entries the caller must visit next.
    fn visit(&mut self, parent: &OpenDirectory, name: Vec<u8>) -> Result<Option<OpenDirectory>> {
        let OpenDirectory { dir, path, depth, .. } = parent;
        if *depth == 0 && name == restore::MARKER.as_bytes() {
            return match self.options.unfinished {
                true => Ok(None),
                false => Err(Error::Unfinished { dir: self.root.to_owned() }),
            };
        }
        let stat = match sys::stat(dir, &name) {
            Ok(stat) => stat,
            Err(Errno::NOENT) => {
                self.changed += 1;
                return Ok(None);
            }
            Err(Errno::ACCESS) if !self.options.shared => {
                self.refused(path, &name);
                return Ok(None);
            }
            Err(error) => {
                let path = sys::path_of(self.root, &join_path(path, &name));
                return Err(Error::io("read the metadata", &path)(error));
            }
        };
        let is_directory = FileType::from_raw_mode(stat.st_mode) == FileType::Directory;
        let is_left_out =
            self.options.ignore.leaves_out(path, &name, is_directory, &mut self.search)
                || !self.is_included(path, &name, &stat, is_directory);
        let limit = tenon_limits::Limit { name: "the patterns in .tenonignore", ..MAX_SEARCH_COST };
        self.search.check().map_err(|_| Error::TooLarge { limit })?;
        if is_left_out {
            self.ignored += 1;
            return Ok(None);
        }
        self.budget.charge_entry(path.len() + name.len())?;
        if !is_directory {
            return self.entry(dir, path, name, &stat).map(|()| None);
        }
        match sys::open_dir(dir, &name) {
            Ok(inner) => {
                let path = join_path(path, &name);
                return self.enter(inner, name, path, &stat, depth + 1).map(Some);
            }
            Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => self.changed += 1,
            Err(Errno::ACCESS | Errno::PERM) if !self.options.shared => self.refused(path, &name),
            Err(error) => {
                let path = sys::path_of(self.root, &join_path(path, &name));
                return Err(Error::io("open", &path)(error));
            }
        }
        Ok(None)
    }

    /// Returns whether an entry passes the configured filter.
    fn is_included(&self, dir: &[u8], name: &[u8], stat: &Stat, is_directory: bool) -> bool {
        let filter = &self.options.filter;
        !filter.is_set() || {
            let path = sys::path_of(Path::new(""), &join_path(dir, name));
            let bytes = ((stat.st_blocks as u64) * 512).min(stat.st_size as u64);
            filter.includes(&FoundEntry { path: &path, is_directory, bytes })
        }
    }

    /// Records an entry that the current user has no permission to read.
    fn refused(&mut self, dir: &[u8], name: &[u8]) {
        self.skipped += 1;
        self.unreadable.push(sys::path_of(Path::new(""), &join_path(dir, name)));
    }

    fn entry(&mut self, dir: &OwnedFd, path: &Arc<[u8]>, name: Vec<u8>, stat: &Stat) -> Result<()> {
        let inode = (stat.st_dev, stat.st_ino);
        let what = match FileType::from_raw_mode(stat.st_mode) {
            FileType::RegularFile => match self.linked.get(&inode) {
                Some(first) => {
                    if let ItemKind::File(file) = &mut self.items[*first].what {
                        file.linked = true;
                    }
                    ItemKind::Link(*first)
                }
                None => {
                    if stat.st_nlink > 1 {
                        self.linked.insert(inode, self.items.len());
                    }
                    ItemKind::File(File {
                        dir: path.clone(),
                        seen: sys::file_state(stat),
                        linked: false,
                        sparse: (stat.st_blocks as u64) * 512 < stat.st_size as u64,
                        on_disk: ((stat.st_blocks as u64) * 512).min(stat.st_size as u64),
                        content: Vec::new(),
                        uncertain: true,
                        shared: None,
                    })
                }
            },
            FileType::Symlink => match readlinkat(dir, &name[..], Vec::new()) {
                Ok(target) => {
                    self.memory.charge_link_target(target.as_bytes())?;
                    ItemKind::Symlink(target.as_bytes().to_vec())
                }
                Err(Errno::NOENT | Errno::INVAL) => {
                    self.changed += 1;
                    return Ok(());
                }
                Err(error) => {
                    let path = sys::path_of(self.root, &join_path(path, &name));
                    return Err(Error::io("read the symbolic link", &path)(error));
                }
            },
            FileType::Fifo => ItemKind::Fifo,
            kind @ (FileType::BlockDevice | FileType::CharacterDevice)
                if sys::is_root() && !self.options.shared =>
            {
                ItemKind::Device { block: kind == FileType::BlockDevice, device: stat.st_rdev }
            }
            _ => {
                self.skipped += 1;
                return Ok(());
            }
        };
        self.items.push(Item { name, meta: sys::meta(stat), what });
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Ignore;

    #[test]
    fn names_link_targets_and_attributes_are_charged_while_they_are_read() {
        let (text, flags) = ("x".repeat(200), rustix::fs::XattrFlags::empty());
        let fill: [&dyn Fn(&Path); 3] = [
            &|dir| std::fs::write(dir.join(&text), "").unwrap(),
            &|dir| std::os::unix::fs::symlink(&text, dir.join("link")).unwrap(),
            &|dir| rustix::fs::setxattr(dir, "user.note", text.as_bytes(), flags).unwrap(),
        ];
        for fill in fill {
            let dir = tempfile::tempdir().unwrap();
            fill(dir.path());
            let (top, options) = (sys::open_top(dir.path(), false).unwrap(), Options::default());
            assert!(sys::xattrs(&top).unwrap().iter().all(|(_, value)| value.capacity() <= 200));
            let memory = MemoryBudget::with_room(1_700);
            assert!(DirectoryWalk::of(dir.path(), &top, &options, &memory).is_ok());
            let second = DirectoryWalk::of(dir.path(), &top, &options, &memory);
            assert!(matches!(second, Err(Error::TooLarge { .. })));
        }
    }

    #[test]
    fn the_comparisons_with_ignore_patterns_are_limited() {
        let dir = tempfile::tempdir().unwrap();
        let top = sys::open_top(dir.path(), false).unwrap();
        std::fs::write(dir.path().join("a.txt"), "").unwrap();
        let options = Options { ignore: Ignore::parse(b"*.log").unwrap(), ..Options::default() };
        let memory = MemoryBudget::default();
        let mut walk = DirectoryWalk::of(dir.path(), &top, &options, &memory).unwrap();
        walk.search = SearchCost::default();
        walk.search.add(MAX_SEARCH_COST.value);
        let (path, names) = (Arc::default(), Vec::new().into_iter());
        let visited =
            walk.visit(&OpenDirectory { dir: top, path, depth: 0, names }, b"a.txt".into());
        assert!(
            matches!(visited, Err(Error::TooLarge { limit }) if limit.name.contains(".tenonignore"))
        );
    }
}
