//! Creates the directories and whiteouts of a layer, and ensures that no path leaves the layer.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use rustix::fs::{self, FileType, Mode, OFlags, ResolveFlags, XattrFlags};
use rustix::io::Errno;

use super::attributes::Attributes;
use super::merged::{self, MAX_LINKS, OPAQUE_ATTRIBUTE};
use super::{UnpackRequest, remove_tree};
use crate::error::if_exists;
use crate::{Error, ErrorKind, Limits, Result};

/// Maximum number of nested directories. Removing a tree needs one open file for each level.
const MAX_DEPTH: usize = 256;
/// Maximum total length of the paths of all directories in a layer. They are kept in memory.
const MAX_DIRECTORY_PATH_BYTES: usize = 256 << 20;
/// The size of a disk block in bytes, for estimating the disk usage of a layer.
const BLOCK_SIZE: u64 = 4096;
const DIRECTORY_FLAGS: OFlags =
    OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

/// An open directory inside of the layer.
pub(super) struct Directory {
    pub(super) fd: OwnedFd,
    /// The path relative to the layer. It contains neither symbolic links nor `..`.
    pub(super) path: PathBuf,
}

/// The directory tree of a layer that is being unpacked.
pub(super) struct LayerTree {
    root: OwnedFd,
    /// The directory of this layer, followed by those of the lower layers.
    pub(super) layers: Vec<PathBuf>,
    pub(super) keep_owners: bool,
    limits: Limits,
    /// The attributes of the directories. They are applied last, because a directory must be
    /// writable while it is filled.
    directories: BTreeMap<PathBuf, Attributes>,
    directory_path_bytes: usize,
    entries: u64,
    disk_usage: u64,
}

impl LayerTree {
    /// Creates the empty directory of a layer.
    pub(super) fn create(request: &UnpackRequest) -> Result<LayerTree> {
        let target = &request.target;
        fs::mkdir(target, Mode::RWXU).map_err(Error::io("create", target))?;
        fs::chmod(target, Mode::from_raw_mode(0o755)).map_err(Error::io("create", target))?;
        let root = fs::open(target, DIRECTORY_FLAGS, Mode::empty());
        Ok(LayerTree {
            root: root.map_err(Error::io("open", target))?,
            layers: [target].into_iter().chain(&request.lower_layers).cloned().collect(),
            keep_owners: request.keep_owners,
            limits: request.limits,
            directories: BTreeMap::new(),
            directory_path_bytes: 0,
            entries: 0,
            disk_usage: 0,
        })
    }

    /// Counts an entry with `size` bytes of content. Fails if the layer exceeds a limit.
    pub(super) fn count_entry(&mut self, size: u64) -> Result<()> {
        self.entries += 1;
        let allocated = size.div_ceil(BLOCK_SIZE).saturating_mul(BLOCK_SIZE);
        self.disk_usage = self.disk_usage.saturating_add(allocated);
        self.limits.check_entries(self.entries)?;
        self.limits.check_size(self.disk_usage, "the unpacked layer")
    }

    /// Opens a directory of the layer, and creates it and its parents if necessary. Symbolic links
    /// are resolved as if the layer were the root directory.
    pub(super) fn open_directory(&mut self, path: &Path) -> Result<Directory> {
        let resolve = ResolveFlags::IN_ROOT | ResolveFlags::NO_SYMLINKS;
        let name = if path.as_os_str().is_empty() { Path::new(".") } else { path };
        match fs::openat2(&self.root, name, DIRECTORY_FLAGS, Mode::empty(), resolve) {
            Ok(fd) => Ok(Directory { fd, path: path.to_owned() }),
            // The path contains a link or a missing directory, or the kernel lacks `openat2`.
            Err(_) => self.walk_to_directory(path),
        }
    }

    /// Opens a directory one path component at a time, never letting the kernel follow a symbolic
    /// link.
    fn walk_to_directory(&mut self, path: &Path) -> Result<Directory> {
        // Each name has a flag that says whether it comes from the target of a link.
        let mut pending: Vec<(OsString, bool)> =
            merged::reversed_names(path).map(|name| (name, false)).collect();
        let mut current = self.open_root()?;
        let mut links = 0;
        while let Some((name, is_from_link)) = pending.pop() {
            if name == ".." {
                let parent = current.path.parent().map(Path::to_owned).ok_or_else(|| {
                    Error::invalid("the path contains a link that leads outside of the image")
                })?;
                current = self.open_directory(&parent)?;
                continue;
            }
            let path = current.path.join(&name);
            match self.metadata(&path)? {
                Some(found) if found.is_dir() => {}
                Some(found) if found.is_symlink() => {
                    links += 1;
                    if links > MAX_LINKS {
                        return Err(Error::invalid("the path contains a loop of links"));
                    }
                    let target = std::fs::read_link(self.layers[0].join(&path))
                        .map_err(Error::io("read", &path))?;
                    if target.is_absolute() {
                        current = self.open_root()?;
                    }
                    pending.extend(merged::reversed_names(&target).map(|name| (name, true)));
                    continue;
                }
                Some(found) if !merged::is_whiteout(&found) => {
                    return Err(Error::invalid(format!("{path:?} is not a directory")));
                }
                _ => self.create_implicit_directory(&current, &name, is_from_link)?,
            }
            current = open_child(&current, &name)?;
        }
        Ok(current)
    }

    /// Creates a parent directory for which the archive has no entry. It gets the attributes of the
    /// same directory in the lower layers.
    fn create_implicit_directory(
        &mut self,
        parent: &Directory,
        name: &OsStr,
        is_from_link: bool,
    ) -> Result<()> {
        let path = parent.path.join(name);
        let lower = merged::lookup(&self.layers, &path).map_err(Error::io("read", &path))?;
        let attributes = match lower.filter(|lower| lower.metadata.is_dir()) {
            Some(lower) => Attributes::from_metadata(&lower.metadata),
            None if is_from_link => {
                return Err(Error::invalid(format!(
                    "the path contains a link to {:?}, which is not a directory of the image",
                    Path::new("/").join(path)
                )));
            }
            None => Attributes::DEFAULT_DIRECTORY,
        };
        self.create_directory(parent, name, attributes).map(drop)
    }

    /// Creates a directory. If the layer already contains it, only its attributes change.
    pub(super) fn create_directory(
        &mut self,
        parent: &Directory,
        name: &OsStr,
        attributes: Attributes,
    ) -> Result<Directory> {
        let path = parent.path.join(name);
        self.count_entry(BLOCK_SIZE)?;
        self.directory_path_bytes += path.as_os_str().len();
        if path.iter().count() > MAX_DEPTH || self.directory_path_bytes > MAX_DIRECTORY_PATH_BYTES {
            return Err(Error::new(ErrorKind::TooLarge, "the directories are nested too deeply"));
        }
        let existing = self.metadata(&path)?;
        if !existing.as_ref().is_some_and(std::fs::Metadata::is_dir) {
            self.remove(&path)?;
            fs::mkdirat(&parent.fd, name, Mode::RWXU).map_err(Error::io("create", &path))?;
        }
        self.directories.insert(path, attributes);
        let directory = open_child(parent, name)?;
        if existing.is_some_and(|replaced| !replaced.is_dir()) {
            // The replaced whiteout or file has hidden the lower layers, and they must stay hidden.
            self.make_opaque(&directory)?;
        }
        Ok(directory)
    }

    /// Removes an entry from this layer if it exists. `path` must be in an open [`Directory`].
    pub(super) fn remove(&mut self, path: &Path) -> Result<()> {
        let Some(existing) = self.metadata(path)? else { return Ok(()) };
        if existing.is_dir() {
            let following = self.directories.range(path.to_owned()..).map(|(path, _)| path);
            let removed: Vec<PathBuf> =
                following.take_while(|other| other.starts_with(path)).cloned().collect();
            for directory in removed {
                self.directories.remove(&directory);
            }
        }
        remove_tree(&self.layers[0].join(path)).map_err(Error::io("replace", path))
    }

    /// Creates a whiteout that hides `name` in the lower layers. An entry of the same name in this
    /// layer stays visible.
    pub(super) fn create_whiteout(&mut self, parent: &Directory, name: &OsStr) -> Result<()> {
        let path = parent.path.join(name);
        self.count_entry(0)?;
        match self.metadata(&path)? {
            Some(own) if own.is_dir() => return self.make_opaque(&open_child(parent, name)?),
            Some(_) => return Ok(()),
            None => {}
        }
        // Overlayfs can list a whiteout that hides nothing as a broken entry.
        if merged::lookup(&self.layers, &path).map_err(Error::io("read", &path))?.is_none() {
            return Ok(());
        }
        fs::mknodat(&parent.fd, name, FileType::CharacterDevice, Mode::empty(), 0)
            .map_err(|error| overlay_error(&path, error))
    }

    /// Hides everything that the lower layers contain in a directory.
    pub(super) fn make_opaque(&mut self, directory: &Directory) -> Result<()> {
        if !directory.path.as_os_str().is_empty() {
            return fs::fsetxattr(&directory.fd, OPAQUE_ATTRIBUTE, b"y", XattrFlags::empty())
                .map_err(|error| overlay_error(&directory.path, error));
        }
        // Overlayfs ignores the attribute on the root directory of a layer.
        for layer in self.layers.clone().iter().skip(1) {
            for entry in std::fs::read_dir(layer).map_err(Error::io("read", layer))? {
                let name = entry.map_err(Error::io("read", layer))?.file_name();
                self.create_whiteout(directory, &name)?;
            }
        }
        Ok(())
    }

    /// Applies the attributes of the directories, and writes the layer to the disk. Returns its
    /// estimated disk usage in bytes.
    pub(super) fn finish(mut self) -> Result<u64> {
        // In reverse order, each directory comes before its parent.
        while let Some((path, attributes)) = self.directories.pop_last() {
            let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else { continue };
            let parent = self.open_directory(parent)?;
            attributes
                .apply(&parent.fd, name, FileType::Directory, self.keep_owners)
                .map_err(Error::io("set the attributes of", &path))?;
        }
        fs::syncfs(&self.root).map_err(Error::io("write", &self.layers[0]))?;
        Ok(self.disk_usage)
    }

    fn open_root(&self) -> Result<Directory> {
        let fd = self.root.try_clone().map_err(Error::io("open", &self.layers[0]))?;
        Ok(Directory { fd, path: PathBuf::new() })
    }

    fn metadata(&self, path: &Path) -> Result<Option<std::fs::Metadata>> {
        match if_exists(self.layers[0].join(path).symlink_metadata()) {
            Err(error) if error.kind() == io::ErrorKind::InvalidFilename => {
                Err(Error::invalid("the path is too long"))
            }
            result => result.map_err(Error::io("read", path)),
        }
    }
}

fn open_child(parent: &Directory, name: &OsStr) -> Result<Directory> {
    let path = parent.path.join(name);
    let fd = fs::openat(&parent.fd, name, DIRECTORY_FLAGS, Mode::empty());
    Ok(Directory { fd: fd.map_err(Error::io("open", &path))?, path })
}

/// Converts an OS error from creating an overlayfs deletion marker into an [`Error`].
fn overlay_error(path: &Path, errno: Errno) -> Error {
    let error = Error::io("record the deletion of", path)(errno);
    match errno {
        Errno::NOTSUP | Errno::PERM => error.with_help(
            "set TENON_IMAGES_DIR to a directory on ext4, XFS or Btrfs; inside a container, use a volume",
        ),
        _ => error,
    }
}
