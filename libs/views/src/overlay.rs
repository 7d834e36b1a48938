//! Mounts overlays on trees, and reads their changes.

use std::collections::HashSet;
use std::ffi::CString;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use rustix::fs::{StatVfsMountFlags, lgetxattr, statvfs};
use rustix::io::Errno;
use rustix::mount::MountFlags;
use tenon_confined::{ConfinedDir, Visit, WalkEntry, WalkLimits, descriptor_path};

use crate::state::Id;

const UPPER_DIR: &str = "upper";
const WORK_DIR: &str = "work";
/// With these options, directories can be renamed and hard links stay connected. With `metacopy`, a
/// new time or owner does not copy the content. `volatile` keeps an unmount from syncing the whole file
/// system.
const OPTIONS: &str = "redirect_dir=on,index=on,metacopy=on,volatile";
/// With more changes, a search through the whole view is not much slower.
const MAX_CHANGES: WalkLimits = WalkLimits { depth: 128, entries: 200_000 };
/// The maximum total length of their paths, in bytes.
const MAX_PATH_BYTES: usize = 32 << 20;

/// The paths that steps may have created, changed or removed in an overlay.
#[derive(Debug, Default)]
pub struct TouchedPaths {
    paths: HashSet<PathBuf>,
    /// The directories that were renamed, or removed and created again.
    replaced: HashSet<PathBuf>,
}

impl TouchedPaths {
    /// Returns `false` if the entry with this relative path and everything below it is unchanged.
    pub fn may_differ(&self, path: &Path) -> bool {
        path.as_os_str().is_empty()
            || self.paths.contains(path)
            || path.ancestors().any(|parent| self.replaced.contains(parent))
    }

    /// Lists the changes in the directory of an overlay. Fails if the list would be incomplete.
    pub(crate) fn read(dir: &Path) -> io::Result<TouchedPaths> {
        // The change of a file with several hard links only appears under one of its names.
        if fs::read_dir(dir.join(WORK_DIR).join("index"))?.next().is_some() {
            return Err(ErrorKind::Unsupported.into());
        }
        let (mut touched, mut path_bytes) = (TouchedPaths::default(), 0);
        let mut visit = |entry: &WalkEntry<'_>| -> io::Result<Visit> {
            path_bytes += entry.path.as_os_str().len();
            if path_bytes > MAX_PATH_BYTES {
                return Err(ErrorKind::QuotaExceeded.into());
            }
            let has_attribute = |name: &str| {
                let path = descriptor_path(entry.parent).join(entry.name);
                lgetxattr(path, name, &mut [0_u8; 1][..]) != Err(Errno::NODATA)
            };
            // A file also hides the content of a directory that had its name.
            if !entry.metadata.is_dir()
                || has_attribute("trusted.overlay.opaque")
                || has_attribute("trusted.overlay.redirect")
            {
                touched.replaced.insert(entry.path.to_owned());
                return Ok(Visit::Skip);
            }
            touched.paths.insert(entry.path.to_owned());
            Ok(Visit::Enter)
        };
        ConfinedDir::open(&dir.join(UPPER_DIR))?.walk(MAX_CHANGES, &mut visit)?;
        Ok(touched)
    }
}

/// Returns the name under which the list of mounts shows an overlay.
fn device_name(id: Id) -> String {
    format!("tenon-view-{id}")
}

/// Creates the directory `target`, and mounts an overlay of `tree` on it. The changes go to `dir`.
pub(crate) fn mount(id: Id, tree: &Path, dir: &Path, target: &Path) -> io::Result<()> {
    let (upper, work) = (dir.join(UPPER_DIR), dir.join(WORK_DIR));
    [upper.as_path(), work.as_path(), target].into_iter().try_for_each(fs::create_dir_all)?;
    tenon_blobs::trees::copy_metadata(tree, &upper)?;
    // The real paths can contain commas and colons, which separate the options.
    let layers = [ConfinedDir::open(tree)?, ConfinedDir::open(&upper)?, ConfinedDir::open(&work)?];
    let [lower, upper, work] =
        layers.each_ref().map(|layer| descriptor_path(layer).display().to_string());
    let options =
        CString::new(format!("lowerdir={lower},upperdir={upper},workdir={work},{OPTIONS}"))?;
    let (inherited, mut flags) = (statvfs(target)?.f_flag, MountFlags::empty());
    flags.set(MountFlags::NOSUID, inherited.contains(StatVfsMountFlags::NOSUID));
    flags.set(MountFlags::NODEV, inherited.contains(StatVfsMountFlags::NODEV));
    flags.set(MountFlags::NOEXEC, inherited.contains(StatVfsMountFlags::NOEXEC));
    Ok(rustix::mount::mount(device_name(id), target, "overlay", flags, options.as_c_str())?)
}

/// Returns whether this process can see the overlay at any path, or cannot tell.
pub(crate) fn is_mounted_anywhere(id: Id) -> bool {
    let name = format!(" overlay {} ", device_name(id));
    let Ok(mounts) = fs::read("/proc/self/mountinfo") else { return true };
    String::from_utf8_lossy(&mounts).contains(&name)
}

/// Tries an overlay in the new directory `dir`, which the caller must remove. On some file systems,
/// the kernel accepts the options, but ignores them.
pub(crate) fn probe(id: Id, dir: &Path) -> io::Result<()> {
    let (tree, view) = (dir.join("tree"), dir.join("view"));
    fs::create_dir_all(tree.join("directory"))?;
    fs::write(tree.join("directory/file"), "old")?;
    fs::hard_link(tree.join("directory/file"), tree.join("link"))?;
    mount(id, &tree, dir, &view)?;
    fs::rename(view.join("directory"), view.join("renamed"))?;
    fs::write(view.join("link"), "new")?;
    if fs::read(view.join("renamed/file"))? != b"new" {
        return Err(io::Error::other("the overlay separates hard links"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_with_very_long_paths_are_not_listed() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir_all(dir.path().join(WORK_DIR).join("index")).unwrap();
        let deep = dir.path().join(UPPER_DIR).join(format!("{}/", "x".repeat(250)).repeat(15));
        fs::create_dir_all(&deep).unwrap();
        fs::write(deep.join("file"), "").unwrap();
        assert!(TouchedPaths::read(dir.path()).is_ok());
        for number in 0..MAX_PATH_BYTES / (15 * 250) {
            fs::hard_link(deep.join("file"), deep.join(number.to_string())).unwrap();
        }
        assert!(TouchedPaths::read(dir.path()).is_err());
    }
}
