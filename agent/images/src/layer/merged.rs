//! Looks up paths in a stack of unpacked layers as overlayfs would, without mounting them.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Component, Path, PathBuf};

use crate::error::if_exists;

/// The extended attribute that makes a directory hide its content in all lower layers.
pub(crate) const OPAQUE_ATTRIBUTE: &str = "user.overlay.opaque";
/// Maximum number of symbolic links in one path. Linux has the same limit.
pub(crate) const MAX_LINKS: usize = 40;
/// Maximum number of entries that [`has_files`] examines. A larger directory counts as having files.
const MAX_EXAMINED_ENTRIES: usize = 1_000;

/// A file, directory or link that is visible in the merged layers.
pub(crate) struct VisibleEntry {
    /// The location on the disk, in the highest layer that contains the entry.
    pub(crate) path: PathBuf,
    pub(crate) metadata: Metadata,
}

/// Returns whether an entry marks a file of a lower layer as deleted.
pub(crate) fn is_whiteout(metadata: &Metadata) -> bool {
    metadata.file_type().is_char_device() && metadata.rdev() == 0
}

fn is_opaque(directory: &Path) -> bool {
    let mut value = [0_u8; 1];
    rustix::fs::lgetxattr(directory, OPAQUE_ATTRIBUTE, &mut value[..]).is_ok() && value == *b"y"
}

/// Looks up a path in the merged `layers` (top layer first), without following symbolic links. The
/// path must be relative and must not contain `..`.
pub(crate) fn lookup(layers: &[PathBuf], path: &Path) -> io::Result<Option<VisibleEntry>> {
    let mut directories = layers.to_vec();
    let mut found = None;
    for name in path {
        found = None;
        for directory in std::mem::take(&mut directories) {
            let path = directory.join(name);
            let Some(metadata) = if_exists(fs::symlink_metadata(&path))? else { continue };
            let hides_lower_layers = !metadata.is_dir() || is_opaque(&path);
            if metadata.is_dir() {
                directories.push(path.clone());
            }
            if found.is_none() && !is_whiteout(&metadata) {
                found = Some(VisibleEntry { path, metadata });
            }
            if hides_lower_layers {
                break;
            }
        }
    }
    Ok(found)
}

/// Finds a path in `layers`, and follows symbolic links without leaving the image. A link at the
/// end of the path is only followed if `follow_last` is set.
pub(crate) fn resolve(
    layers: &[PathBuf],
    path: &Path,
    follow_last: bool,
) -> io::Result<Option<VisibleEntry>> {
    let mut pending: Vec<OsString> = reversed_names(path).collect();
    let mut resolved = PathBuf::new();
    let mut links = 0;
    while let Some(name) = pending.pop() {
        if name == ".." {
            resolved.pop();
            continue;
        }
        resolved.push(name);
        let Some(entry) = lookup(layers, &resolved)? else { return Ok(None) };
        if entry.metadata.is_symlink() && (follow_last || !pending.is_empty()) {
            links += 1;
            if links > MAX_LINKS {
                return Ok(None);
            }
            let target = fs::read_link(&entry.path)?;
            resolved.pop();
            if target.is_absolute() {
                resolved.clear();
            }
            pending.extend(reversed_names(&target));
        }
    }
    lookup(layers, &resolved)
}

/// Returns whether the merged `layers` have anything but directories at a path or below it.
pub(crate) fn has_files(layers: &[PathBuf], path: &Path) -> io::Result<bool> {
    let Some(top) = resolve(layers, path, true)? else { return Ok(false) };
    let resolved = layers.iter().find_map(|layer| top.path.strip_prefix(layer).ok());
    let mut pending: BTreeSet<PathBuf> = resolved.into_iter().map(Path::to_owned).collect();
    for _ in 0..MAX_EXAMINED_ENTRIES {
        let Some(path) = pending.pop_first() else { return Ok(false) };
        let Some(visible) = lookup(layers, &path)? else { continue };
        if !visible.metadata.is_dir() || pending.len() > MAX_EXAMINED_ENTRIES {
            return Ok(true);
        }
        for layer in layers.chunks(1) {
            let directory = lookup(layer, &path)?.filter(|entry| entry.metadata.is_dir());
            let Some(directory) = directory else { continue };
            for entry in fs::read_dir(directory.path)?.take(MAX_EXAMINED_ENTRIES) {
                pending.insert(path.join(entry?.file_name()));
            }
        }
    }
    Ok(true)
}

/// Returns the components of a path in reverse order, keeping only names and `..`.
pub(crate) fn reversed_names(path: &Path) -> impl Iterator<Item = OsString> {
    let parts = path.components().rev();
    let names = parts.filter(|part| matches!(part, Component::Normal(_) | Component::ParentDir));
    names.map(|part| part.as_os_str().to_owned())
}
