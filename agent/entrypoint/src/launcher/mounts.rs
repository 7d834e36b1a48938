//! The root file system of a container: a file system in memory, which contains the top-level
//! directories of the host (read-only) and the mounts of the attempt.
//!
//! Steps can therefore create new top-level directories such as `/www`. Nobody else can see them,
//! and they are deleted when the step ends. If a mount point does not exist in a read-only
//! directory, for example `/etc/foo`, the directory is replaced in the same way as the root.

use std::ffi::CString;
use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt as _, chown, symlink};
use std::path::Path;

use tenon_confined::{ConfinedDir, Entry, descriptor_path};
use tenon_entrypoint::{Launch, Mount, PATH_MISSING, SOURCE_CHANGED, Source};

use super::namespaces::describe_solution;

/// The path at which the host's root file system is visible while the container is being created.
const OLD_ROOT: &str = "/.old";
/// The directory that holds the sources of all bind mounts while the container is being created.
const SOURCES: &str = "/.sources";

/// Top-level directories of the host that are not visible in the container.
const HIDDEN_DIRECTORIES: [&str; 5] = ["proc", "tmp", "tekton", "workspace", "lost+found"];

/// Creates the root file system of the container, and makes it the root of this process.
pub fn make(launch: &Launch) -> Result<(), String> {
    make_private()?;
    change_root(&launch.root)?;
    mount_tmpfs(SOURCES, 0o700, 0).map_err(describe_failure("create the new root"))?;
    let staged = |index: usize| format!("{SOURCES}/{index}");
    for (index, one) in launch.mounts.iter().enumerate() {
        stage(&one.source, &staged(index))
            .map_err(|e| format!("cannot mount {}: {e}", one.target))?;
    }
    // A mount point can be inside of a volume, where steps create links. Therefore the writable
    // files of the host must be gone before the first mount point is created.
    remove_old_root()?;
    for (index, one) in launch.mounts.iter().enumerate() {
        check_can_create(&one.target, &launch.mounts[..index])?;
        let mounted = match one.source {
            Source::Tmpfs { mode, size } => mount_tmpfs(&one.target, mode, size),
            Source::Bind { .. } | Source::Confined { .. } => bind(&staged(index), &one.target),
        };
        mounted.map_err(|e| format!("cannot mount {}: {e}", one.target))?;
    }
    unmount(SOURCES)
        .and_then(|()| fs::remove_dir(SOURCES))
        .map_err(describe_failure("create the new root"))
}

/// Fails if `path` is missing, and cannot be created in its volume. A directory of a read-only volume
/// is not replaced, because it would no longer show the changes of the volume.
pub fn check_can_create(path: &str, mounted: &[Mount]) -> Result<(), String> {
    let path = Path::new(path);
    let volume = mounted.iter().rfind(|mount| path.starts_with(&mount.target));
    let Some(volume) = volume.filter(|_| !path.exists()) else { return Ok(()) };
    let problem = match volume.source {
        Source::Bind { read_only: true, .. } | Source::Confined { read_only: true, .. } => {
            "is read-only"
        }
        _ if path.ancestors().any(|part| part.is_symlink() && !part.exists()) => {
            "has a broken link"
        }
        _ => return Ok(()),
    };
    Err(format!(
        "{} {PATH_MISSING}: the volume {} {problem}; choose another path",
        path.display(),
        volume.target
    ))
}

/// Prevents that new mounts become visible outside of the container.
pub fn make_private() -> Result<(), String> {
    mount(None, "/", None, libc::MS_REC | libc::MS_PRIVATE, None)
        .map_err(describe_failure("make mounts private"))
}

/// Changes to a new root with the directories of the host. The old root stays mounted and writable
/// until [`remove_old_root`] is called.
pub fn change_root(root: &str) -> Result<(), String> {
    mount(Some("tmpfs"), root, Some("tmpfs"), 0, Some("mode=755"))
        .map_err(describe_failure("mount the new root"))?;
    fs::create_dir(format!("{root}{OLD_ROOT}")).map_err(describe_failure("create the new root"))?;
    pivot(root, &format!("{root}{OLD_ROOT}")).map_err(describe_failure("change the root"))?;
    std::env::set_current_dir("/").map_err(describe_failure("enter the new root"))?;

    mount_host_directories().map_err(describe_failure("mount the directories of the host"))?;
    for one in ["/proc", "/tmp"] {
        fs::create_dir_all(one).map_err(describe_failure("create the new root"))?;
    }
    let flags = libc::MS_NOSUID | libc::MS_NODEV | libc::MS_NOEXEC;
    mount(Some("proc"), "/proc", Some("proc"), flags, None).map_err(describe_failure("mount /proc"))
}

/// Unmounts the writable root file system of the host.
pub fn remove_old_root() -> Result<(), String> {
    unmount(OLD_ROOT)
        .and_then(|()| fs::remove_dir(OLD_ROOT))
        .map_err(describe_failure("unmount the old root"))
}

/// Changes to the working directory of the container, and creates it if it does not exist.
pub fn enter(cwd: &str) -> Result<(), String> {
    let cwd = if cwd.is_empty() { "/" } else { cwd };
    if !Path::new(cwd).is_dir() {
        create_directory(cwd)
            .map_err(|e| format!("cannot create the working directory {cwd}: {e}"))?;
    }
    std::env::set_current_dir(cwd).map_err(|e| format!("cannot change to {cwd}: {e}"))
}

/// Makes the mounts at the given paths read-only, but not other mounts below them.
pub fn seal(targets: &[String]) -> Result<(), String> {
    for target in targets {
        let flags = libc::MS_REMOUNT | libc::MS_BIND | libc::MS_RDONLY;
        mount(None, target, None, flags, None)
            .map_err(|e| format!("cannot make {target} read-only: {e}"))?;
    }
    Ok(())
}

/// Returns a closure that formats an I/O error as a message naming the failed action and a
/// suggested fix.
pub fn describe_failure(what: &'static str) -> impl Fn(io::Error) -> String {
    move |error| format!("cannot {what}: {error}{}", describe_solution(&error))
}

fn mount_host_directories() -> io::Result<()> {
    for entry in fs::read_dir(OLD_ROOT)? {
        let entry = entry?;
        let name = entry.file_name();
        let Some(name) = name.to_str().filter(|name| !HIDDEN_DIRECTORIES.contains(name)) else {
            continue;
        };
        let target = format!("/{name}");
        // Device files have their own permissions, and terminals are created in /dev.
        if mirror_entry(&entry, &target)? && name != "dev" {
            make_read_only(&target)?;
        }
    }
    Ok(())
}

/// Makes a directory entry appear at `target`, with all mounts below it. Returns whether `target`
/// is a mount, which is false for symbolic links.
fn mirror_entry(entry: &fs::DirEntry, target: &str) -> io::Result<bool> {
    let source = entry.path();
    let kind = entry.file_type()?;
    if kind.is_symlink() {
        return symlink(fs::read_link(&source)?, target).map(|()| false);
    }
    if kind.is_dir() { fs::create_dir(target) } else { fs::File::create_new(target).map(drop) }?;
    mount(source.to_str(), target, None, libc::MS_BIND | libc::MS_REC, None).map(|()| true)
}

/// Mounts the source of a bind mount at a temporary path. Does nothing for a tmpfs.
fn stage(source: &Source, staged: &str) -> io::Result<()> {
    let read_only = match source {
        Source::Bind { path, read_only } => {
            bind(&format!("{OLD_ROOT}{path}"), staged)?;
            *read_only
        }
        Source::Confined { root, path, read_only } => {
            let entry = open_confined(&format!("{OLD_ROOT}{root}"), path)?;
            bind(&descriptor_path(&entry).to_string_lossy(), staged)?;
            *read_only
        }
        Source::Tmpfs { .. } => false,
    };
    if read_only { make_read_only(staged) } else { Ok(()) }
}

/// Calls `open` with the host path and the `MOUNT_ATTR_*` attributes of a bind mount. Returns `None`
/// for a tmpfs.
pub fn open_source<T>(
    source: &Source,
    open: impl FnOnce(&str, u64) -> io::Result<T>,
) -> io::Result<Option<T>> {
    let attributes = |read_only: bool| if read_only { libc::MOUNT_ATTR_RDONLY } else { 0 };
    match source {
        Source::Bind { path, read_only } => open(path, attributes(*read_only)).map(Some),
        Source::Confined { root, path, read_only } => {
            let entry = open_confined(root, path)?;
            open(&descriptor_path(&entry).to_string_lossy(), attributes(*read_only)).map(Some)
        }
        Source::Tmpfs { .. } => Ok(None),
    }
}

/// Opens the source of a [`Source::Confined`]. `root` must contain no symbolic links.
pub fn open_confined(root: &str, path: &str) -> io::Result<Entry> {
    let found = ConfinedDir::open_without_links(Path::new(root)).and_then(|root| root.find(path));
    found.map_err(|error| io::Error::other(format!("{SOURCE_CHANGED}: {error}")))
}

fn bind(source: &str, target: &str) -> io::Result<()> {
    if fs::metadata(source)?.is_dir() {
        create_directory(target)?;
    } else {
        create_file(target)?;
    }
    mount(Some(source), target, None, libc::MS_BIND | libc::MS_REC, None)
}

/// Mounts an empty file system in memory. A `size` of 0 stands for the default of the kernel.
pub fn mount_tmpfs(target: &str, mode: u32, size: u64) -> io::Result<()> {
    create_directory(target)?;
    let mut options = format!("mode={mode:o}");
    if size > 0 {
        options.push_str(&format!(",size={size}"));
    }
    mount(Some("tmpfs"), target, Some("tmpfs"), libc::MS_NOSUID | libc::MS_NODEV, Some(&options))
}

/// Creates a directory and its missing parents in the container. If the parent is read-only, it is
/// replaced first.
pub fn create_directory(path: &str) -> io::Result<()> {
    create_in_any_parent(path, || fs::create_dir_all(path))
}

/// Creates an empty file and its missing parent directories in the container.
pub fn create_file(path: &str) -> io::Result<()> {
    create_in_any_parent(path, || {
        if Path::new(path).exists() {
            return Ok(());
        }
        if let Some(parent) = Path::new(path).parent() {
            fs::create_dir_all(parent)?;
        }
        fs::File::create_new(path).map(drop)
    })
}

fn create_in_any_parent(path: &str, make: impl Fn() -> io::Result<()>) -> io::Result<()> {
    match make() {
        Err(error) if error.raw_os_error() == Some(libc::EROFS) => {
            replace_parent(Path::new(path))?;
            make()
        }
        done => done,
    }
}

/// Replaces the deepest existing parent directory of `path` with a writable one in memory that has
/// the same entries. An overlay would omit the mounts below the directory, and so reveal the files
/// that they hide.
fn replace_parent(path: &Path) -> io::Result<()> {
    let parent =
        path.ancestors().skip(1).find(|ancestor| ancestor.is_dir()).unwrap_or(Path::new("/"));
    let parent = fs::canonicalize(parent)?.to_string_lossy().into_owned();
    let original = fs::File::open(&parent)?;
    let entries = fs::read_dir(descriptor_path(&original))?;
    let metadata = original.metadata()?;
    mount_tmpfs(&parent, metadata.mode() & 0o7777, 0)?;
    // In a user namespace, the owner may not exist.
    let _ = chown(&parent, Some(metadata.uid()), Some(metadata.gid()));
    for entry in entries {
        let entry = entry?;
        let Ok(name) = entry.file_name().into_string() else { continue };
        // Programs on the host can remove an entry at any time.
        if let Err(error) = mirror_entry(&entry, &format!("{parent}/{name}"))
            && error.kind() != io::ErrorKind::NotFound
        {
            return Err(error);
        }
    }
    Ok(())
}

fn text(text: &str) -> io::Result<CString> {
    Ok(CString::new(text)?)
}

/// Converts the result of a system call to an error if it is negative.
pub fn check(result: libc::c_long) -> io::Result<()> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

pub fn mount(
    source: Option<&str>,
    target: &str,
    kind: Option<&str>,
    flags: libc::c_ulong,
    options: Option<&str>,
) -> io::Result<()> {
    let (source, target) = (source.map(text).transpose()?, text(target)?);
    let (kind, options) = (kind.map(text).transpose()?, options.map(text).transpose()?);
    let pointer =
        |text: &Option<CString>| text.as_ref().map_or(std::ptr::null(), |text| text.as_ptr());
    // SAFETY: each pointer is null or refers to a string that ends with a null byte and exists
    // until the call.
    check(libc::c_long::from(unsafe {
        libc::mount(
            pointer(&source),
            target.as_ptr(),
            pointer(&kind),
            flags,
            pointer(&options).cast(),
        )
    }))
}

pub fn unmount(path: &str) -> io::Result<()> {
    let path = text(path)?;
    // SAFETY: `path` ends with a null byte.
    check(libc::c_long::from(unsafe { libc::umount2(path.as_ptr(), libc::MNT_DETACH) }))
}

pub fn pivot(new: &str, old: &str) -> io::Result<()> {
    let (new, old) = (text(new)?, text(old)?);
    // SAFETY: both strings end with a null byte.
    check(unsafe { libc::syscall(libc::SYS_pivot_root, new.as_ptr(), old.as_ptr()) })
}

/// Makes a mount and all mounts below it read-only.
pub fn make_read_only(path: &str) -> io::Result<()> {
    match set_attributes(libc::AT_FDCWD, path, libc::AT_RECURSIVE, libc::MOUNT_ATTR_RDONLY) {
        // Before Linux 5.12, only the mount itself can be made read-only.
        Err(error) if error.raw_os_error() == Some(libc::ENOSYS) => {
            mount(None, path, None, libc::MS_REMOUNT | libc::MS_BIND | libc::MS_RDONLY, None)
        }
        result => result,
    }
}

/// Adds `MOUNT_ATTR_*` attributes to a mount, with the system call `mount_setattr`.
pub fn set_attributes(
    directory: libc::c_int,
    path: &str,
    flags: libc::c_int,
    attributes: u64,
) -> io::Result<()> {
    let attributes =
        libc::mount_attr { attr_set: attributes, attr_clr: 0, propagation: 0, userns_fd: 0 };
    change_mount(directory, path, flags, &attributes)
}

/// Makes the system call `mount_setattr`.
pub fn change_mount(
    directory: libc::c_int,
    path: &str,
    flags: libc::c_int,
    attributes: &libc::mount_attr,
) -> io::Result<()> {
    let target = text(path)?;
    // SAFETY: `target` ends with a null byte, and the size is that of `attributes`.
    check(unsafe {
        libc::syscall(
            libc::SYS_mount_setattr,
            directory,
            target.as_ptr(),
            flags,
            std::ptr::from_ref(attributes),
            size_of::<libc::mount_attr>(),
        )
    })
}
