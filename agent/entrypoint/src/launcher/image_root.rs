//! The root file system of a container with an image: an overlay of the image's layers, with the
//! mounts of the attempt.
//!
//! An image can contain symbolic links to any path. Therefore the launcher resolves paths in the
//! image only after it has unmounted the host's root file system, and before it mounts `/proc`.

use std::env::set_current_dir;
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd as _;
use std::path::Path;

use libc::{MOUNT_ATTR_NODEV, MOUNT_ATTR_RDONLY};
use tenon_confined::descriptor_path;
use tenon_entrypoint::{ImageLaunch, Launch, Mount, Source};

use super::detached::DetachedMount;
use super::kernel_files;
use super::mounts::{self, describe_failure, mount, pivot, set_attributes, unmount};

/// The name of the in-memory directory that holds the container's mount points. It forms the bottom
/// layer of the overlay, so that creating mount points causes no disk writes.
const SKELETON: &str = "skeleton";
/// The directory on which the overlay is mounted before it becomes the root.
const MERGED: &str = "merged";
/// The suffix appended to the path of an overlayfs upper directory to get the path of its work
/// directory.
const WORK_SUFFIX: &str = ".work";

/// Creates the root file system of the container, makes it the root of this process, and changes to
/// the container's working directory.
pub fn make(launch: &Launch, image: &ImageLaunch) -> Result<(), String> {
    // SAFETY: umask does not access memory.
    unsafe { libc::umask(0o022) };
    mount(None, "/", None, libc::MS_REC | libc::MS_PRIVATE, None)
        .map_err(describe_failure("make mounts private"))?;
    let cannot_mount = |one: &Mount, e: io::Error| format!("cannot mount {}: {e}", one.target);
    let mut sources = Vec::new();
    for one in &launch.mounts {
        sources.push(open_source(one, image).map_err(|e| cannot_mount(one, e))?);
    }
    mount(Some("tmpfs"), &launch.root, Some("tmpfs"), 0, Some("mode=755"))
        .and_then(|()| set_current_dir(&launch.root))
        .map_err(describe_failure("mount the new root"))?;
    kernel_files::create(image)?;
    let copy = |name| DetachedMount::copy(name, 0).map_err(describe_failure("copy a mount"));
    let (dev, sys, proc) = (copy("dev")?, copy("sys")?, copy("proc")?);
    create_skeleton(launch, &sources).map_err(describe_failure("create the new root"))?;
    mount_layers(&launch.root, image).map_err(describe_overlay_failure)?;

    set_current_dir(Path::new(&launch.root).join(MERGED))
        .and_then(|()| pivot(".", "."))
        .and_then(|()| unmount("."))
        .and_then(|()| set_current_dir("/"))
        .map_err(describe_failure("change the root"))?;
    dev.attach("/dev", false).map_err(describe_failure("mount /dev"))?;
    sys.attach("/sys", false).map_err(describe_failure("mount /sys"))?;
    for volume in &image.volumes {
        fs::create_dir_all(volume)
            .and_then(|()| mount(Some(volume), volume, None, libc::MS_BIND | libc::MS_REC, None))
            .map_err(|e| format!("cannot create the volume {volume} of the image: {e}"))?;
    }
    for (one, source) in launch.mounts.iter().zip(sources) {
        attach(one, source).map_err(|e| cannot_mount(one, e))?;
    }
    fs::create_dir_all(&launch.cwd)
        .and_then(|()| set_current_dir(&launch.cwd))
        .map_err(|e| format!("cannot use the working directory {}: {e}", launch.cwd))?;
    proc.attach("/proc", false).map_err(describe_failure("mount /proc"))?;
    if image.read_only {
        set_attributes(libc::AT_FDCWD, "/", 0, MOUNT_ATTR_RDONLY)
            .map_err(describe_failure("make the root file system read-only"))?;
    }
    Ok(())
}

/// Opens the host path that is the source of a bind mount. Returns `None` for a tmpfs mount.
fn open_source(one: &Mount, image: &ImageLaunch) -> io::Result<Option<DetachedMount>> {
    let no_devices = if image.privileged { 0 } else { MOUNT_ATTR_NODEV };
    let copy = |path: &str, read_only: bool| {
        let read_only = if read_only { MOUNT_ATTR_RDONLY } else { 0 };
        DetachedMount::copy(path, read_only | no_devices).map(Some)
    };
    match &one.source {
        Source::Bind { path, read_only } => copy(path, *read_only),
        Source::Confined { root, path, read_only } => {
            let entry = mounts::open_confined(root, path)?;
            copy(&descriptor_path(&entry).to_string_lossy(), *read_only)
        }
        Source::Tmpfs { .. } => Ok(None),
    }
}

fn create_skeleton(launch: &Launch, sources: &[Option<DetachedMount>]) -> io::Result<()> {
    fs::create_dir(MERGED)?;
    for name in ["dev", "sys", "proc"] {
        fs::create_dir_all(format!("{SKELETON}/{name}"))?;
    }
    for (one, source) in launch.mounts.iter().zip(sources) {
        // The agent normalises all targets. `attach` reports the mount points that are impossible.
        if one.target.starts_with('/') && !one.target.contains("..") {
            let is_dir = source.as_ref().is_none_or(DetachedMount::is_dir);
            let _ = create_mount_point(&format!("{SKELETON}{}", one.target), is_dir);
        }
    }
    Ok(())
}

fn create_mount_point(path: &str, is_dir: bool) -> io::Result<()> {
    if is_dir {
        return fs::create_dir_all(path);
    }
    if fs::symlink_metadata(path).is_ok() {
        return Ok(());
    }
    Path::new(path).parent().map_or(Ok(()), fs::create_dir_all)?;
    File::create_new(path).map(drop)
}

fn attach(one: &Mount, source: Option<DetachedMount>) -> io::Result<()> {
    if let Source::Tmpfs { mode, size } = one.source {
        return mounts::mount_tmpfs(&one.target, mode, size);
    }
    let source = source.ok_or(io::ErrorKind::NotFound)?;
    let is_dir = source.is_dir();
    create_mount_point(&one.target, is_dir)?;
    // A file replaces a symbolic link, because links such as /etc/resolv.conf often have no target.
    source.attach(&one.target, is_dir)
}

/// Mounts the overlay of the image's layers on [`MERGED`]. `staging` is the working directory.
fn mount_layers(staging: &str, image: &ImageLaunch) -> io::Result<()> {
    let upper = image.changes.as_deref().unwrap_or("changes");
    let work = format!("{upper}{WORK_SUFFIX}");
    // The kernel refuses the work directory of an earlier volatile mount.
    remove_work_directory(image);
    fs::create_dir_all(upper)?;
    fs::create_dir(&work)?;
    // The options must fit in one page and cannot contain commas. Therefore they contain relative
    // paths for the layers, and file descriptors for the other directories.
    let (upper, work, skeleton) = (File::open(upper)?, File::open(work)?, File::open(SKELETON)?);
    let saved = image.saved_changes.as_ref().map(File::open).transpose()?;
    let path = |file: &File| format!("/proc/self/fd/{}", file.as_raw_fd());
    let mut lower: Vec<String> = saved.iter().map(path).collect();
    lower.extend(image.layers.iter().cloned());
    lower.push(path(&skeleton));
    // `volatile` skips all syncing. After a crash of the machine, the step starts again anyway.
    let options = format!(
        "lowerdir={},upperdir={},workdir={},userxattr,index=off,volatile",
        lower.join(":"),
        path(&upper),
        path(&work)
    );
    if !image.layers.is_empty() {
        set_current_dir(&image.layers_dir)?;
    }
    let flags = if image.privileged { 0 } else { libc::MS_NODEV };
    mount(Some("overlay"), &format!("{staging}/{MERGED}"), Some("overlay"), flags, Some(&options))
}

/// Removes the overlayfs work directory of a container that has exited. This is slow on some disks,
/// so the launcher does it while later steps already run. If it fails, the agent removes the
/// directory when it cleans up the attempt.
pub fn remove_work_directory(image: &ImageLaunch) {
    if let Some(upper) = &image.changes {
        let _ = fs::remove_dir_all(format!("{upper}{WORK_SUFFIX}"));
    }
}

fn describe_overlay_failure(error: io::Error) -> String {
    match error.raw_os_error() {
        Some(libc::EINVAL | libc::ENODEV) => format!(
            "cannot mount the image: {error}: this requires Linux 5.12 or later with overlayfs, \
             and a state directory on a local file system such as ext4, XFS or Btrfs"
        ),
        _ => describe_failure("mount the image")(error),
    }
}
