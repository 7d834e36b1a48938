//! Unpacks the tar archive of a layer into a directory that overlayfs can mount.
//!
//! The archive is untrusted. This module creates every file relative to an open directory inside
//! of the layer.

mod attributes;
pub(crate) mod merged;
mod pax;
mod reader;
mod remove;
mod sparse;
pub(crate) mod stream;
mod tree;

use std::collections::HashSet;
use std::ffi::OsStr;
use std::fs::File;
use std::hash::{BuildHasher as _, RandomState};
use std::io::{BufReader, Read};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::FileExt as _;
use std::path::{Component, Path, PathBuf};

use rustix::fs::{self, AtFlags, FileType, Mode, OFlags};
use serde::{Deserialize, Serialize};
use tar::EntryType;

use crate::blocking::Cancellation;
use crate::digest::Digest;
use crate::progress::ByteCounter;
use crate::{Error, Limits, Result};
use attributes::{Attributes, ExtendedAttributes};
use reader::{Entry, TarReader};
use sparse::Layout;
use stream::{BUFFER_SIZE, FileSection, HashingReader, MeteredReader, read_error};
use tree::{Directory, LayerTree};

pub(crate) use remove::remove_tree;

/// The file name prefix of a whiteout, a layer entry that deletes a file from the lower layers.
const WHITEOUT_PREFIX: &[u8] = b".wh.";
/// The file name of an opaque whiteout, which hides everything the lower layers have in the same
/// directory.
const OPAQUE_MARKER: &str = ".wh..wh..opq";

/// The input for unpacking one layer.
#[derive(Serialize, Deserialize)]
pub(crate) struct UnpackRequest {
    /// The tar archive, which can be compressed.
    pub(crate) archive: FileSection,
    /// The expected digest of the uncompressed archive.
    pub(crate) diff_id: Digest,
    /// The directory to create.
    pub(crate) target: PathBuf,
    /// The directories of the layers below this one, starting with the highest.
    pub(crate) lower_layers: Vec<PathBuf>,
    /// Whether to preserve the file owners recorded in the archive. If false, the current user owns
    /// all files.
    pub(crate) keep_owners: bool,
    pub(crate) limits: Limits,
}

/// Unpacks a layer and returns its disk usage in bytes. After an error, the caller must remove the
/// target directory.
pub(crate) fn unpack(
    request: &UnpackRequest,
    progress: &ByteCounter,
    cancellation: &Cancellation,
) -> Result<u64> {
    let limits = request.limits;
    let input = MeteredReader::new(request.archive.open()?, limits, progress.clone(), cancellation);
    let input = stream::decompress(input)?;
    let input = MeteredReader::new(input, limits, ByteCounter::default(), cancellation);
    let mut input = HashingReader::new(BufReader::with_capacity(BUFFER_SIZE, input));
    let mut writer = EntryWriter {
        tree: LayerTree::create(request)?,
        buffer: vec![0; BUFFER_SIZE],
        devices: OmittedDevices::default(),
    };
    let mut archive = TarReader::new(&mut input);
    while let Some(entry) = archive.next_entry()? {
        writer.write_entry(&entry, &mut archive).map_err(|error| {
            let path = String::from_utf8_lossy(&entry.path);
            error.context(format!("entry {:?}", path.chars().take(200).collect::<String>()))
        })?;
    }
    request.diff_id.verify(&input.finish()?, "the uncompressed layer")?;
    writer.tree.finish()
}

/// Converts a path in an archive to a relative path. Returns `None` if the path leads outside of
/// the archive or contains a null byte.
pub(crate) fn normalize_path(bytes: &[u8]) -> Option<PathBuf> {
    let mut path = PathBuf::new();
    for part in Path::new(OsStr::from_bytes(bytes)).components() {
        match part {
            Component::Normal(name) => path.push(name),
            Component::ParentDir if !path.pop() => return None,
            _ => {}
        }
    }
    (!bytes.contains(&0)).then_some(path)
}

/// The device files of a layer. They are omitted, because each container gets its own `/dev` and
/// cannot open devices elsewhere in the image.
#[derive(Default)]
struct OmittedDevices {
    /// The hashes of the paths, which need less memory than the paths.
    hashes: HashSet<u64>,
    hasher: RandomState,
}

impl OmittedDevices {
    fn add(&mut self, path: &Path) {
        self.hashes.insert(self.hasher.hash_one(path));
    }

    /// Returns whether a missing file was an omitted device. Any path below a directory named `dev`
    /// also counts, because the devices of lower layers are not recorded and are usually there.
    fn contains(&self, path: &Path) -> bool {
        self.hashes.contains(&self.hasher.hash_one(path))
            || path.parent().is_some_and(|parent| parent.iter().any(|name| name == "dev"))
    }
}

/// Creates the files for the entries of a layer's archive.
struct EntryWriter {
    tree: LayerTree,
    buffer: Vec<u8>,
    devices: OmittedDevices,
}

impl EntryWriter {
    fn write_entry(&mut self, entry: &Entry, content: &mut impl Read) -> Result<()> {
        let path = normalize_path(&entry.path)
            .ok_or_else(|| Error::invalid("the path leads outside of the image"))?;
        // The root directory has no name, and keeps its default attributes.
        let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else { return Ok(()) };
        let parent = self.tree.open_directory(parent)?;
        if name == OPAQUE_MARKER {
            return self.tree.make_opaque(&parent);
        }
        match name.as_bytes().strip_prefix(WHITEOUT_PREFIX) {
            Some(b"" | b"." | b"..") => return Err(Error::invalid("the whiteout names no file")),
            Some(hidden) => return self.tree.create_whiteout(&parent, OsStr::from_bytes(hidden)),
            None => {}
        }
        let Entry { attributes, extended, link_target, layout, .. } = entry;
        let mut entry_type = entry.kind;
        // Old versions of tar mark directories only with a final slash.
        if entry_type == EntryType::Regular && entry.path.ends_with(b"/") {
            entry_type = EntryType::Directory;
        }
        if entry_type == EntryType::Directory {
            let directory = self.tree.create_directory(&parent, name, *attributes)?;
            return attributes::set_extended(&directory.fd, extended)
                .map_err(Error::io("set the attributes of", &path));
        }
        self.tree.count_entry(layout.size)?;
        self.tree.remove(&parent.path.join(name))?;
        let file_type = match entry_type {
            EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => {
                return self.write_file(&parent, name, content, layout, *attributes, extended);
            }
            EntryType::Link => return self.write_hard_link(&parent, name, entry),
            EntryType::Symlink if link_target.is_empty() || link_target.contains(&0) => {
                return Err(Error::invalid("the symbolic link has no valid target"));
            }
            EntryType::Symlink => {
                fs::symlinkat(&link_target[..], &parent.fd, name)
                    .map_err(Error::io("create", &path))?;
                FileType::Symlink
            }
            EntryType::Fifo => {
                fs::mknodat(&parent.fd, name, FileType::Fifo, Mode::RUSR, 0)
                    .map_err(Error::io("create", &path))?;
                FileType::Fifo
            }
            EntryType::Char | EntryType::Block => {
                self.devices.add(&path);
                return Ok(());
            }
            other => {
                let flag = char::from(other.as_byte());
                return Err(Error::invalid(format!("the tar entry has the unknown type {flag:?}")));
            }
        };
        attributes
            .apply(&parent.fd, name, file_type, self.tree.keep_owners)
            .map_err(Error::io("set the attributes of", &path))
    }

    fn write_file(
        &mut self,
        parent: &Directory,
        name: &OsStr,
        content: &mut impl Read,
        layout: &Layout,
        attributes: Attributes,
        extended: &ExtendedAttributes,
    ) -> Result<()> {
        let path = parent.path.join(name);
        // With `EXCL`, the call fails instead of following a symbolic link.
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        let file = fs::openat(&parent.fd, name, flags, Mode::RUSR | Mode::WUSR);
        let file = File::from(file.map_err(Error::io("create", &path))?);
        let mut position = 0;
        for &(offset, length) in layout.segments.iter().filter(|(_, length)| *length > 0) {
            let mut segment = content.by_ref().take(length);
            position = offset;
            while segment.limit() > 0 {
                let count = segment.read(&mut self.buffer).map_err(read_error)?;
                if count == 0 {
                    return Err(Error::invalid(
                        "the layer is truncated in the middle of this file",
                    ));
                }
                file.write_all_at(&self.buffer[..count], position)
                    .map_err(Error::io("write", &path))?;
                position += count as u64;
            }
        }
        if position < layout.size {
            file.set_len(layout.size).map_err(Error::io("write", &path))?;
        }
        // Changing the owner clears file capabilities, so they must be set afterwards.
        attributes
            .apply(&parent.fd, name, FileType::RegularFile, self.tree.keep_owners)
            .and_then(|()| attributes::set_extended(&file, extended))
            .map_err(Error::io("set the attributes of", &path))
    }

    /// Creates a hard link. As in Docker, the file gets the owner and mode of the link's entry. If
    /// the target is in a lower layer, it is copied instead, because layers must not share files.
    fn write_hard_link(&mut self, parent: &Directory, name: &OsStr, entry: &Entry) -> Result<()> {
        let (path, target) = (parent.path.join(name), &entry.link_target);
        let invalid_target = || {
            let target = String::from_utf8_lossy(target);
            Error::invalid(format!(
                "the hard link leads to {target:?}, which is not a file of the image"
            ))
        };
        let target = normalize_path(target).ok_or_else(invalid_target)?;
        let source = merged::resolve(&self.tree.layers, &target, false);
        match source.map_err(Error::io("read", &target))? {
            Some(source)
                if source.path.starts_with(&self.tree.layers[0]) && !source.metadata.is_dir() =>
            {
                fs::linkat(fs::CWD, &source.path, &parent.fd, name, AtFlags::empty())
                    .map_err(Error::io("create", &path))?;
                // Setting the same owner again would clear the file's capabilities.
                let current = Attributes::from_metadata(&source.metadata);
                if !source.metadata.is_file() || current.has_same_access(entry.attributes) {
                    return Ok(());
                }
                let (attributes, keep_owners) = (entry.attributes, self.tree.keep_owners);
                attributes
                    .apply(&parent.fd, name, FileType::RegularFile, keep_owners)
                    .map_err(Error::io("set the attributes of", &path))
            }
            Some(source) if source.metadata.is_file() => {
                let layout = Layout::dense(source.metadata.len());
                self.tree.count_entry(layout.size)?;
                let mut file = File::open(&source.path).map_err(Error::io("open", &target))?;
                self.write_file(parent, name, &mut file, &layout, entry.attributes, &entry.extended)
            }
            None if self.devices.contains(&target) => Ok(()),
            _ => Err(invalid_target()),
        }
    }
}
