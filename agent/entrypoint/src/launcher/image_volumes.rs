//! The `VOLUME`s of an image. As in Docker, each is an ordinary directory that starts with the
//! image's content. Container engines in a step need this, because an overlay cannot store its
//! changes on another overlay.

use std::collections::HashMap;
use std::ffi::CString;
use std::fs::{self, File, FileTimes, Metadata};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{MetadataExt as _, lchown, symlink};
use std::path::{Path, PathBuf};

use tenon_entrypoint::{ImageLaunch, Launch};

use super::attributes;
use super::detached::DetachedMount;
use super::mounts::check;

/// The suffix appended to the path of a container's changes to get the directory of its volumes.
const VOLUMES_SUFFIX: &str = ".volumes";

/// A directory for a `VOLUME` that is not mounted yet.
pub struct ImageVolume {
    target: PathBuf,
    directory: DetachedMount,
    /// False if the directory already has the files of the step that a shell examines.
    is_new: bool,
}

/// Creates the directories for the volumes of an image, except for those that a mount of the task
/// replaces. `changes` is the path of the container's changes. Parents come before their children.
pub fn create(
    launch: &Launch,
    image: &ImageLaunch,
    changes: &str,
    mount_attributes: u64,
) -> io::Result<Vec<ImageVolume>> {
    let mut targets: Vec<PathBuf> =
        image.volumes.iter().map(|volume| Path::new("/").join(volume)).collect();
    targets.sort();
    let mut volumes = Vec::new();
    for (index, target) in targets.into_iter().enumerate() {
        if launch.mounts.iter().any(|mount| target.starts_with(&mount.target)) {
            continue;
        }
        let path_for = |changes: &str| format!("{changes}{VOLUMES_SUFFIX}/{index}");
        let saved = image.saved_changes.as_deref().map(path_for);
        let saved = saved.filter(|path| Path::new(path).is_dir());
        let is_new = saved.is_none();
        let path = saved.unwrap_or_else(|| path_for(changes));
        if is_new {
            // An earlier start of the container can have left a partial copy.
            let _ = fs::remove_dir_all(&path);
            fs::create_dir_all(&path)?;
        }
        let directory = DetachedMount::copy(&path, mount_attributes)?;
        volumes.push(ImageVolume { target, directory, is_new });
    }
    Ok(volumes)
}

impl ImageVolume {
    /// Fills the volume with the image's content, and mounts it. The root of this process must be
    /// the image, so that links cannot lead to the host.
    pub fn attach(self) -> Result<(), String> {
        let name = self.target.display().to_string();
        self.fill_and_attach()
            .map_err(|e| format!("cannot create the volume {name} of the image: {e}"))
    }

    fn fill_and_attach(self) -> io::Result<()> {
        fs::create_dir_all(super::image_root::resolve_links(&self.target)?)?;
        let target = fs::canonicalize(&self.target)?;
        if target.parent().is_none() {
            return Ok(());
        }
        if self.is_new {
            self.directory.enter()?;
            copy_directory(&target, Path::new("."), &mut HashMap::new())?;
            copy_attributes(&target, Path::new("."), &fs::metadata(&target)?)?;
            std::env::set_current_dir("/")?;
        }
        self.directory.attach(&target.to_string_lossy())
    }
}

/// Copies the content of a directory. `linked` records the first copy of each file that has several
/// hard links.
fn copy_directory(
    source: &Path,
    target: &Path,
    linked: &mut HashMap<(u64, u64), PathBuf>,
) -> io::Result<()> {
    // The directory is closed before the recursion, so that a deep tree needs few open files.
    let names = fs::read_dir(source)?.map(|entry| entry.map(|entry| entry.file_name()));
    for name in names.collect::<io::Result<Vec<_>>>()? {
        let (source, target) = (source.join(&name), target.join(&name));
        let found = fs::symlink_metadata(&source)?;
        if found.is_dir() {
            fs::create_dir(&target)?;
            copy_directory(&source, &target, linked)?;
        } else if found.is_symlink() {
            symlink(fs::read_link(&source)?, &target)?;
        } else if let Some(first) = linked.get(&(found.dev(), found.ino())) {
            fs::hard_link(first, &target)?;
            continue;
        } else if found.is_file() {
            fs::copy(&source, &target)?;
            if found.nlink() > 1 {
                linked.insert((found.dev(), found.ino()), target.clone());
            }
        } else {
            // Images contain no devices, so this is a named pipe.
            let path = CString::new(target.as_os_str().as_bytes())?;
            // SAFETY: `path` ends with a null byte.
            check(unsafe { libc::mkfifo(path.as_ptr(), 0o600) }.into())?;
        }
        copy_attributes(&source, &target, &found)?;
    }
    Ok(())
}

fn copy_attributes(source: &Path, target: &Path, found: &Metadata) -> io::Result<()> {
    lchown(target, Some(found.uid()), Some(found.gid()))?;
    if found.is_symlink() {
        return Ok(());
    }
    // Changing the owner has removed the setuid bit and the capabilities.
    fs::set_permissions(target, found.permissions())?;
    attributes::copy_all(source, target);
    if found.is_file() || found.is_dir() {
        File::open(target)?.set_times(FileTimes::new().set_modified(found.modified()?))?;
    }
    Ok(())
}
