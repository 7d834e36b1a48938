//! The files of a task whose IDs are shifted on the machine ([`TaskUsers::Shifted`]).
//!
//! ID-mapped mounts show such a task the owners that files have on the disk, so nothing is copied.
//! They also let the task create setuid programs of the machine's root. Therefore the launcher
//! removes the privileges of new programs from directories that other users can reach.

use std::ffi::{CString, OsString};
use std::fs::{self, File, Metadata, Permissions};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, chown};
use std::path::Path;

use tenon_confined::descriptor_path;
use tenon_entrypoint::{Launch, SHIFTED_IDS, Source, TaskUsers};

use super::detached::DetachedMount;
use super::mounts::check;

/// How often a directory tree is searched if other processes keep moving its directories.
const MAX_SEARCHES: usize = 5;

/// Makes the owners of the files in `mount`, which is a copy of `path`, appear unchanged in the
/// user namespace of the task. `attributes` has the `MOUNT_ATTR_*` flags of the mount.
pub fn map_owners(
    mount: &DetachedMount,
    path: &str,
    attributes: u64,
    namespace: &File,
    private_dir: &str,
) -> io::Result<()> {
    let Err(error) = mount.map_ids(namespace) else { return Ok(()) };
    let real_path = fs::canonicalize(path)?;
    if fs::canonicalize(private_dir).is_ok_and(|private| real_path.starts_with(private)) {
        // A tmpfs supports ID-mapped mounts only since Linux 6.3. These few files belong to one
        // attempt, so their owners can change instead.
        return visit_tree(&open_path(path, 0)?, |found| shifted_owner(found).is_some(), shift);
    }
    if attributes & libc::MOUNT_ATTR_RDONLY != 0 {
        // Without the mapping, the files appear to belong to `nobody`. The task can still read
        // those that are world-readable.
        return Ok(());
    }
    Err(describe_unsupported(&real_path, &error))
}

/// Returns the error for a directory that cannot be attached with an ID-mapped mount.
pub fn describe_unsupported(path: &Path, error: &io::Error) -> io::Error {
    io::Error::other(format!(
        "the task runs in a user namespace, but {} does not support ID-mapped mounts ({error}); \
         use Linux 5.19 or later and a directory on ext4, XFS or Btrfs, or run Tenon as an \
         ordinary user",
        path.display()
    ))
}

/// Returns the user and the group that a file needs on the machine, or `None` if the file already
/// has these IDs.
fn shifted_owner(found: &Metadata) -> Option<(u32, u32)> {
    let shift = |id: u32| {
        SHIFTED_IDS.start.checked_add(id).filter(|id| SHIFTED_IDS.contains(id)).unwrap_or(id)
    };
    let owner = (shift(found.uid()), shift(found.gid()));
    (owner != (found.uid(), found.gid())).then_some(owner)
}

fn shift(path: &Path, found: &Metadata) -> io::Result<()> {
    shifted_owner(found).map_or(Ok(()), |(user, group)| chown(path, Some(user), Some(group)))
}

/// The directories that a container can change, and that other users of the machine can reach.
pub struct ExposedDirectories {
    roots: Vec<File>,
    /// The time when the container started, in seconds since the Unix epoch. Files that have not
    /// changed since then keep their setuid bits and capabilities.
    started: i64,
}

impl ExposedDirectories {
    /// Opens the exposed directories of a container that is about to start.
    pub fn open(launch: &Launch) -> ExposedDirectories {
        let is_shifted = launch.shifted_host.is_some()
            || launch.image.as_ref().is_some_and(|image| image.task_users == TaskUsers::Shifted);
        let open = |source: &Source| match source {
            Source::Bind { path, read_only: false } if is_exposed(path) => open_path(path, 0).ok(),
            // The path can lead elsewhere by the time it is mounted, but not out of `root`.
            Source::Confined { root, read_only: false, .. } if is_exposed(root) => {
                open_path(root, 0).ok()
            }
            _ => None,
        };
        let mounts = launch.mounts.iter().filter(|_| is_shifted);
        // The timestamps of files come from a clock that lags by a few milliseconds.
        let started = (crate::sys::now_ms() - 100) / 1000;
        ExposedDirectories { roots: mounts.filter_map(|one| open(&one.source)).collect(), started }
    }

    /// Removes the setuid and setgid bits and the capabilities of all files that have changed since
    /// the start of the container.
    pub fn remove_privileges(&self) -> io::Result<()> {
        let is_new = |found: &Metadata| found.is_file() && found.ctime() >= self.started;
        // An error in one directory must not keep the others from being searched.
        let results: Vec<io::Result<()>> =
            self.roots.iter().map(|root| visit_tree(root, is_new, remove_privileges)).collect();
        results.into_iter().collect()
    }
}

/// Returns whether users other than root may be able to reach a path. The mode of the path itself
/// does not count, because a task can change it.
fn is_exposed(path: &str) -> bool {
    let is_closed = |parent: &Path| {
        fs::metadata(parent).is_ok_and(|found| found.uid() == 0 && found.mode() & 0o011 == 0)
    };
    !Path::new(path).ancestors().skip(1).any(is_closed)
}

fn remove_privileges(path: &Path, found: &Metadata) -> io::Result<()> {
    if found.mode() & 0o6000 != 0 {
        fs::set_permissions(path, Permissions::from_mode(found.mode() & 0o1777))?;
    }
    let (path, name) = (CString::new(path.as_os_str().as_bytes())?, c"security.capability");
    // SAFETY: both strings end with a null byte, and a length of 0 needs no buffer.
    unsafe {
        if libc::getxattr(path.as_ptr(), name.as_ptr(), std::ptr::null_mut(), 0) < 0 {
            return Ok(());
        }
        check(libc::removexattr(path.as_ptr(), name.as_ptr()).into())
    }
}

fn open_path(path: impl AsRef<Path>, flags: libc::c_int) -> io::Result<File> {
    File::options().read(true).custom_flags(libc::O_PATH | flags).open(path)
}

/// Calls `change` for all files and directories in a tree that `selects` accepts. It follows no
/// links, and works for any depth. After an error, it continues and returns the first error.
fn visit_tree(
    root: &File,
    selects: impl Fn(&Metadata) -> bool,
    change: fn(&Path, &Metadata) -> io::Result<()>,
) -> io::Result<()> {
    let mut result = Ok(());
    let mut visit = |file: &File| {
        let changed = file.metadata().and_then(|found| {
            let is_selected = !found.is_symlink() && selects(&found);
            if is_selected { change(&descriptor_path(file), &found) } else { Ok(()) }
        });
        if result.is_ok() {
            result = changed;
        }
    };
    visit(root);
    let mut searched = Ok(());
    for _ in 0..MAX_SEARCHES {
        searched = search(root, &selects, &mut visit);
        if searched.is_ok() {
            break;
        }
    }
    searched.and(result)
}

/// Visits the content of a directory with a constant number of open files. Fails if another process
/// moves or removes a directory in the meantime.
fn search(
    root: &File,
    selects: &impl Fn(&Metadata) -> bool,
    visit: &mut impl FnMut(&File),
) -> io::Result<()> {
    if !root.metadata()?.is_dir() {
        return Ok(());
    }
    let identity = |file: &File| file.metadata().map(|found| (found.dev(), found.ino()));
    let mut visit_entries = |directory: &File| -> io::Result<Vec<OsString>> {
        let mut subdirectories = Vec::new();
        for entry in fs::read_dir(descriptor_path(directory))? {
            let entry = entry?;
            let Ok(found) = entry.metadata() else { continue };
            if selects(&found) {
                open_path(entry.path(), libc::O_NOFOLLOW).iter().for_each(&mut *visit);
            }
            subdirectories.extend(found.is_dir().then(|| entry.file_name()));
        }
        Ok(subdirectories)
    };
    let mut current = root.try_clone()?;
    let mut levels = vec![(identity(&current)?, visit_entries(&current)?)];
    while let Some((_, remaining)) = levels.last_mut() {
        if let Some(name) = remaining.pop() {
            let flags = libc::O_NOFOLLOW | libc::O_DIRECTORY;
            current = open_path(descriptor_path(&current).join(name), flags)?;
            levels.push((identity(&current)?, visit_entries(&current)?));
            continue;
        }
        levels.pop();
        let Some((parent, _)) = levels.last() else { break };
        current = open_path(descriptor_path(&current).join(".."), 0)?;
        if identity(&current)? != *parent {
            return Err(io::Error::other("another process has moved a directory"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn privileges_are_removed_at_any_depth_but_not_behind_links() {
        let directory = tempfile::tempdir().unwrap();
        let (inside, outside) = (directory.path().join("inside"), directory.path().join("outside"));
        let deep = inside.join("d/".repeat(300));
        fs::create_dir_all(&deep).unwrap();
        fs::create_dir(inside.join("sibling")).unwrap();
        let programs = [deep.join("program"), inside.join("sibling/program"), outside.clone()];
        for path in &programs {
            fs::write(path, "").unwrap();
            fs::set_permissions(path, Permissions::from_mode(0o6755)).unwrap();
        }
        std::os::unix::fs::symlink(&outside, inside.join("link")).unwrap();
        let modes_after = |started| {
            let roots = vec![open_path(&inside, 0).unwrap()];
            ExposedDirectories { roots, started }.remove_privileges().unwrap();
            programs.each_ref().map(|path| fs::metadata(path).unwrap().mode() & 0o7777)
        };
        assert_eq!(modes_after(i64::MAX), [0o6755; 3]);
        assert_eq!(modes_after(0), [0o755, 0o755, 0o6755]);
    }
}
