//! The root file system of a container with an image: an overlay of the image's layers, with the
//! mounts of the attempt.
//!
//! An image can contain symbolic links to any path. Therefore the launcher resolves paths in the
//! image only after it has unmounted the host's root file system, and before it mounts `/proc`.

use std::env::set_current_dir;
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};

use libc::{MOUNT_ATTR_NODEV, MOUNT_ATTR_NOEXEC, MOUNT_ATTR_RDONLY};
use tenon_entrypoint::{ImageLaunch, Launch, Mount, Source, TaskUsers};

use super::detached::DetachedMount;
use super::mounts::{self, describe_failure, mount, pivot, set_attributes, unmount};
use super::{attributes, image_volumes, kernel_files, shifted_files, task_users};

/// The name of the in-memory directory that holds the container's mount points. It forms the bottom
/// layer of the overlay, so that creating mount points causes no disk writes.
const SKELETON: &str = "skeleton";
/// The directory on which the overlay is mounted before it becomes the root.
const MERGED: &str = "merged";
/// The directory on which the layers are mounted with the IDs of a task.
const MAPPED_LAYERS: &str = "layers";
/// The mounts that replace a symbolic link instead of its target, as in Docker.
const NAME_FILES: [&str; 3] = ["/etc/hostname", "/etc/hosts", "/etc/resolv.conf"];
/// The maximum number of symbolic links in a path. The kernel has the same limit.
const MAX_LINKS: usize = 40;
/// The suffix appended to the path of an overlayfs upper directory to get the path of its work
/// directory.
const WORK_SUFFIX: &str = ".work";

/// Creates the root file system of the container, makes it the root of this process, and changes to
/// the container's working directory. `task_users` is the user namespace of the task, if it has
/// one.
pub fn make(launch: &Launch, image: &ImageLaunch, task_users: Option<&File>) -> Result<(), String> {
    mount(None, "/", None, libc::MS_REC | libc::MS_PRIVATE, None)
        .map_err(describe_failure("make mounts private"))?;
    let cannot_mount = |one: &Mount, e: io::Error| format!("cannot mount {}: {e}", one.target);
    let shifted_users = task_users.filter(|_| image.task_users == TaskUsers::Shifted);
    let host = HostFiles { image, shifted_users };
    let mut sources = Vec::new();
    for one in &launch.mounts {
        sources.push(host.open_source(one).map_err(|e| cannot_mount(one, e))?);
    }
    let shared_memory = image.shared_memory.as_ref().map(|path| host.open(path, MOUNT_ATTR_NOEXEC));
    let shared_memory = shared_memory.transpose().map_err(describe_failure("mount /dev/shm"))?;
    if shifted_users.is_some() {
        task_users::create_files_as_task_root().map_err(describe_failure("change the user"))?;
    }
    mount(Some("tmpfs"), &launch.root, Some("tmpfs"), 0, Some("mode=755"))
        .and_then(|()| set_current_dir(&launch.root))
        .map_err(describe_failure("mount the new root"))?;
    kernel_files::create(image, shared_memory)?;
    let copy = |name| DetachedMount::copy(name, 0).map_err(describe_failure("copy a mount"));
    let (dev, sys, proc) = (copy("dev")?, copy("sys")?, copy("proc")?);
    create_skeleton(launch, &sources).map_err(describe_failure("create the new root"))?;
    let changes = image.changes.clone().unwrap_or_else(|| format!("{}/changes", launch.root));
    let volumes = image_volumes::create(launch, image, &changes, host.device_attribute())
        .map_err(describe_failure("create the volumes of the image"))?;
    let work =
        create_work_directory(image, &changes).map_err(describe_failure("mount the image"))?;
    let attributes = match image.changes {
        Some(_) => "userxattr",
        None => attributes::option_for_memory(Path::new(&work), image)?,
    };
    let layers_dir = host.layers_dir().map_err(|e| format!("cannot mount the image: {e}"))?;
    let overlay = Overlay { layers_dir, upper: &changes, work: &work, attributes };
    mount_layers(&launch.root, image, &overlay).map_err(|e| describe_overlay_failure(e, image))?;

    set_current_dir(Path::new(&launch.root).join(MERGED))
        .and_then(|()| pivot(".", "."))
        .and_then(|()| unmount("."))
        .and_then(|()| set_current_dir("/"))
        .map_err(describe_failure("change the root"))?;
    volumes.into_iter().try_for_each(image_volumes::ImageVolume::attach)?;
    dev.attach("/dev").map_err(describe_failure("mount /dev"))?;
    sys.attach("/sys").map_err(describe_failure("mount /sys"))?;
    for (one, source) in launch.mounts.iter().zip(sources) {
        attach(one, source).map_err(|e| cannot_mount(one, e))?;
    }
    resolve_links(Path::new(&launch.cwd))
        .and_then(fs::create_dir_all)
        .and_then(|()| set_current_dir(&launch.cwd))
        .map_err(|e| format!("cannot use the working directory {}: {e}", launch.cwd))?;
    proc.attach("/proc").map_err(describe_failure("mount /proc"))?;
    if image.read_only {
        set_attributes(libc::AT_FDCWD, "/", 0, MOUNT_ATTR_RDONLY)
            .map_err(describe_failure("make the root file system read-only"))?;
    }
    Ok(())
}

/// Makes files of the host available to a container.
struct HostFiles<'a> {
    image: &'a ImageLaunch,
    /// The user namespace of the task, if its IDs differ from those on the disk.
    shifted_users: Option<&'a File>,
}

impl HostFiles<'_> {
    /// Opens the host path that is the source of a bind mount. Returns `None` for a tmpfs mount.
    fn open_source(&self, one: &Mount) -> io::Result<Option<DetachedMount>> {
        mounts::open_source(&one.source, |path, attributes| self.open(path, attributes))
    }

    fn open(&self, path: &str, attributes: u64) -> io::Result<DetachedMount> {
        let mount = DetachedMount::copy(path, attributes | self.device_attribute())?;
        if let Some(namespace) = self.shifted_users {
            shifted_files::map_owners(
                &mount,
                path,
                attributes,
                namespace,
                &self.image.private_dir,
            )?;
        }
        Ok(mount)
    }

    /// Returns the mount attribute that disables devices, or 0 if the container may use them.
    fn device_attribute(&self) -> u64 {
        if self.image.privileged { 0 } else { MOUNT_ATTR_NODEV }
    }

    /// Returns the directory in which the layers have the right owners for the container.
    fn layers_dir(&self) -> io::Result<&str> {
        let path = &self.image.layers_dir;
        let Some(namespace) = self.shifted_users.filter(|_| !self.image.layers.is_empty()) else {
            return Ok(path);
        };
        let layers = DetachedMount::copy(path, MOUNT_ATTR_RDONLY)?;
        layers
            .map_ids(namespace)
            .map_err(|error| shifted_files::describe_unsupported(Path::new(path), &error))?;
        fs::create_dir(MAPPED_LAYERS)?;
        layers.attach(MAPPED_LAYERS).map(|()| MAPPED_LAYERS)
    }
}

fn create_skeleton(launch: &Launch, sources: &[Option<DetachedMount>]) -> io::Result<()> {
    fs::create_dir(MERGED)?;
    for name in ["dev", "sys", "proc"] {
        fs::create_dir_all(format!("{SKELETON}/{name}"))?;
    }
    fs::create_dir(format!("{SKELETON}/etc"))?;
    std::os::unix::fs::symlink("/proc/mounts", format!("{SKELETON}/etc/mtab"))?;
    for (one, source) in launch.mounts.iter().zip(sources) {
        // The agent normalises all targets. `attach` reports the mount points that are impossible.
        if one.target.starts_with('/')
            && !one.target.contains("..")
            && !Path::new(&one.target).starts_with("/etc/mtab")
        {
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
    let target = if NAME_FILES.contains(&one.target.as_str()) {
        one.target.clone()
    } else {
        resolve_links(Path::new(&one.target))?.to_string_lossy().into_owned()
    };
    if let Source::Tmpfs { mode, size } = one.source {
        return mounts::mount_tmpfs(&target, mode, size);
    }
    let source = source.ok_or(io::ErrorKind::NotFound)?;
    create_mount_point(&target, source.is_dir())?;
    source.attach(&target)
}

/// Follows all symbolic links in a path of the container, even if their targets do not exist.
pub fn resolve_links(path: &Path) -> io::Result<PathBuf> {
    let mut path = path.to_owned();
    for _ in 0..=MAX_LINKS {
        // `ancestors` starts with the path itself, so the last link is the closest to the root.
        let links = path.ancestors().filter_map(|part| Some((part, fs::read_link(part).ok()?)));
        let Some((link, target)) = links.last() else { return Ok(path) };
        let rest = path.strip_prefix(link).map_err(io::Error::other)?;
        path = link.parent().unwrap_or(link).join(target).join(rest).components().collect();
    }
    Err(io::Error::from_raw_os_error(libc::ELOOP))
}

/// The directories and settings of a container's overlay.
struct Overlay<'a> {
    layers_dir: &'a str,
    upper: &'a str,
    work: &'a str,
    /// The mount option that selects the kind of extended attributes.
    attributes: &'a str,
}

/// Creates the upper directory of an overlay and its work directory. Returns the work directory.
fn create_work_directory(image: &ImageLaunch, upper: &str) -> io::Result<String> {
    let work = format!("{upper}{WORK_SUFFIX}");
    // The kernel refuses the work directory of an earlier volatile mount.
    remove_work_directory(image);
    fs::create_dir_all(upper)?;
    fs::create_dir(&work).map(|()| work)
}

/// Mounts the overlay of the image's layers on [`MERGED`]. `staging` is the working directory.
fn mount_layers(staging: &str, image: &ImageLaunch, overlay: &Overlay<'_>) -> io::Result<()> {
    let Overlay { layers_dir, upper, work, attributes } = overlay;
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
        "lowerdir={},upperdir={},workdir={},{attributes},index=off,volatile",
        lower.join(":"),
        path(&upper),
        path(&work)
    );
    if !image.layers.is_empty() {
        set_current_dir(layers_dir)?;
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

fn describe_overlay_failure(error: io::Error, image: &ImageLaunch) -> String {
    let version = match image.task_users {
        TaskUsers::Shifted => "5.19",
        TaskUsers::OfAgent | TaskUsers::Nested => "5.12",
    };
    match error.raw_os_error() {
        Some(libc::EINVAL | libc::ENODEV) => format!(
            "cannot mount the image: {error}: this requires Linux {version} or later with \
             overlayfs, and a state directory on a local file system such as ext4, XFS or Btrfs"
        ),
        _ => describe_failure("mount the image")(error),
    }
}
