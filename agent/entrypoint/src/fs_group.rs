//! Gives the files of a volume to a group, and allows the group to access them.
//!
//! Other tasks can change a claim at the same time. Therefore each file is opened without following
//! symbolic links, and the changes apply to the open file instead of its path.

use std::fs::{self, File, Metadata, OpenOptions};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, chown};
use std::path::Path;

use tenon_confined::{ConfinedDir, Visit, WalkEntry, WalkLimits, descriptor_path};

/// The permission bits that the group gets for the files of a writable volume.
const WRITABLE_FILE_MODE: u32 = 0o660;
/// The permission bits that the group gets for the files of a read-only volume.
const READ_ONLY_FILE_MODE: u32 = 0o440;
/// The extra permission bits for directories, on top of the bits for files. The setgid bit makes
/// new files inherit the directory's group.
const DIRECTORY_MODE: u32 = 0o2110;
/// The content of deeper directories keeps its group.
const LIMITS: WalkLimits = WalkLimits { depth: 128, entries: 100_000_000 };

/// Gives all files in a directory to a group, as the kubelet does for the `fsGroup` of a Pod.
///
/// # Errors
/// Fails if the group or the permissions of a file cannot be changed.
pub fn give_to_group(root: &Path, group: u32, read_only: bool) -> io::Result<()> {
    let Some(root) = unless_removed(open(root))? else { return Ok(()) };
    let (metadata, files) = (root.metadata()?, file_mode(read_only));
    change_entry(&root, &metadata, group, files)?;
    if !metadata.is_dir() {
        return Ok(());
    }
    ConfinedDir::from_handle(root)?.walk(LIMITS, &mut |entry: &WalkEntry<'_>| {
        if let Some(opened) = unless_removed(entry.open())? {
            change_entry(&opened, &opened.metadata, group, files)?;
        }
        Ok(if entry.depth < LIMITS.depth { Visit::Enter } else { Visit::Skip })
    })
}

/// Returns the permission bits that [`give_to_group`] adds to each directory.
#[must_use]
pub fn directory_mode(read_only: bool) -> u32 {
    DIRECTORY_MODE | file_mode(read_only)
}

/// Returns the permission bits that [`give_to_group`] adds to each file.
#[must_use]
pub fn file_mode(read_only: bool) -> u32 {
    if read_only { READ_ONLY_FILE_MODE } else { WRITABLE_FILE_MODE }
}

/// Returns `None` if another process has removed the file.
fn unless_removed<T>(opened: io::Result<T>) -> io::Result<Option<T>> {
    match opened {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        opened => opened.map(Some),
    }
}

fn change_entry(entry: &impl AsFd, known: &Metadata, group: u32, files: u32) -> io::Result<()> {
    if known.is_symlink() {
        return Ok(());
    }
    let here = descriptor_path(entry);
    let wanted = known.mode() & 0o7777 | files | if known.is_dir() { DIRECTORY_MODE } else { 0 };
    let is_the_groups = known.gid() == group;
    if !is_the_groups {
        chown(&here, None, Some(group))?;
    }
    if !is_the_groups || known.mode() & 0o7777 != wanted {
        fs::set_permissions(&here, fs::Permissions::from_mode(wanted))?;
    }
    Ok(())
}

/// Opens a file or directory of any type, only to read and change its owner and permissions.
fn open(path: &Path) -> io::Result<File> {
    OpenOptions::new().read(true).custom_flags(libc::O_PATH | libc::O_NOFOLLOW).open(path)
}
