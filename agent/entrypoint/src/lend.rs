//! The commands `lend` and `take-back`. They allow steps of other users to work in a directory of a
//! user who is not root, and restore the directory afterwards. See [`tenon_entrypoint::lent`].
//!
//! `lend` adds an entry to the access control list (ACL) of each file. The entry gives the user's
//! permissions to a group that only the steps have. The original permissions can be derived from
//! the ACL, so they do not need to be stored.
//!
//! The command `share` gives a claim to the user, and makes its files accessible to all steps.

mod access_list;
mod private_files;

use std::cell::Cell;
use std::collections::HashMap;
use std::ffi::{CStr, CString, OsStr};
use std::fs::{self, File, Metadata, OpenOptions, Permissions};
use std::io;
use std::os::fd::{AsFd as _, AsRawFd as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileTypeExt, MetadataExt, OpenOptionsExt, PermissionsExt as _};
use std::path::Path;
use std::process::ExitCode;
use std::sync::{Mutex, OnceLock, PoisonError};

use tenon_confined::{ConfinedDir, descriptor_path};
use tenon_entrypoint::access_list::AccessList;
use tenon_entrypoint::lent::{ChangeLog, FoundFile, LentDirectory, is_owned_by, walk};

use self::access_list::STEPS_GROUP;
pub use self::private_files::{close_private, open_private};
use crate::sys;

/// Lets steps that run as other users work in a directory, by granting their group the owner's
/// permissions. `note` is the file that records the directory's original state.
pub fn lend(directory: &Path, note: &Path) -> ExitCode {
    let log = ChangeLog::open(note);
    let lent =
        change_recorded(directory, note, |path, lent, user| grant_all(path, lent, user, &log));
    report_result(directory, lent)
}

/// Revokes the steps' access to a directory, and transfers all files they created to the host user.
/// `note` is the file that records the directory's original state.
pub fn take_back(directory: &Path, note: &Path) -> ExitCode {
    let log = ChangeLog::open(note);
    let taken = change_recorded(directory, note, |path, lent, user| {
        TakeBack::new(path, lent, user)?.run(&log)
    });
    report_result(directory, taken)
}

/// Makes the owner of the file `note` the owner of all files in a directory, and gives all other
/// users the same permissions.
pub fn share(directory: &Path, note: &Path) -> ExitCode {
    report_result(directory, fs::metadata(note).and_then(|user| share_all(directory, &user)))
}

/// Makes the owner of the file `note` the owner of the subdirectories that it lists, but not of their
/// content. Each path ends with a null byte.
pub fn take_directories(directory: &Path, note: &Path) -> ExitCode {
    let take = || {
        let (root, user) = (ConfinedDir::open(directory)?, fs::metadata(note)?);
        for path in fs::read(note)?.split_inclusive(|byte| *byte == 0) {
            let path = Path::new(OsStr::from_bytes(path.strip_suffix(&[0]).unwrap_or(path)));
            let entry = root.find(path)?;
            if entry.metadata.is_dir() && entry.path == path {
                std::os::unix::fs::chown(descriptor_path(&entry), Some(user.uid()), None)?;
            }
        }
        Ok(())
    };
    report_result(directory, take())
}

/// Calls `change` if `directory` is still the one that the file `note` records.
///
/// `change` gets a path that steps cannot redirect, the recorded state, and the metadata of `note`,
/// whose owner is the host user's ID as seen in this container.
fn change_recorded(
    directory: &Path,
    note: &Path,
    change: impl FnOnce(&Path, &LentDirectory, &Metadata) -> io::Result<()>,
) -> io::Result<()> {
    let lent = LentDirectory::decode(&fs::read(note)?).map_err(io::Error::other)?;
    let directory = lent.open_pinned(directory)?;
    // The path in /proc is a link. With the dot, calls that follow no links still reach the directory.
    change(&descriptor_path(&directory).join("."), &lent, &fs::metadata(note)?)
}

fn report_result(directory: &Path, result: io::Result<()>) -> ExitCode {
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("tenon-entrypoint: {}: {error}", directory.display());
            ExitCode::FAILURE
        }
    }
}

fn is_root() -> bool {
    // SAFETY: geteuid always succeeds and does not access memory.
    unsafe { libc::geteuid() == 0 }
}

/// Calls `change` for each file below a directory, with a path that is valid during the call.
/// `change` returns whether a subdirectory is searched. The result is the first error.
///
/// Root continues after an error. Other users stop, because the agent then repeats the command as
/// root.
fn change_files(
    directory: &Path,
    change: &(dyn Fn(&FoundFile<'_>, &CStr) -> io::Result<bool> + Sync),
) -> io::Result<()> {
    let (first_error, is_root) = (OnceLock::new(), is_root());
    walk(directory, &|file| {
        if !is_root && first_error.get().is_some() {
            return false;
        }
        match short_path(file).and_then(|path| change(file, &path)) {
            Ok(true) if file.is_closed => {
                drop(first_error.set(io::ErrorKind::PermissionDenied.into()));
            }
            Ok(is_searched) => return is_searched,
            Err(error) => drop(first_error.set(error)),
        }
        true
    })?;
    first_error.into_inner().map_or(Ok(()), Err)
}

/// Returns a path to `file` that does not lead through symbolic links created by steps. If
/// possible, the current thread changes to the file's directory, because the alternative, a path
/// through `/proc`, makes each operation on the file much slower.
fn short_path(file: &FoundFile<'_>) -> io::Result<CString> {
    thread_local! {
        // SAFETY: unshare does not access memory. Docker's seccomp profile refuses the call.
        static HAS_OWN_DIRECTORY: bool = unsafe { libc::unshare(libc::CLONE_FS) == 0 };
        static CURRENT_INODE: Cell<Option<u64>> = const { Cell::new(None) };
    }
    if !HAS_OWN_DIRECTORY.with(bool::clone) {
        return to_c_path(&descriptor_path(file.parent).join(file.name));
    }
    if CURRENT_INODE.get() != Some(file.parent_inode) {
        // SAFETY: the descriptor is open, and fchdir does not access memory.
        if unsafe { libc::fchdir(file.parent.as_fd().as_raw_fd()) } < 0 {
            return Err(io::Error::last_os_error());
        }
        CURRENT_INODE.set(Some(file.parent_inode));
    }
    to_c_path(Path::new(file.name))
}

fn to_c_path(path: &Path) -> io::Result<CString> {
    Ok(CString::new(path.as_os_str().as_bytes())?)
}

fn grant_all(
    directory: &Path,
    lent: &LentDirectory,
    user: &Metadata,
    log: &ChangeLog,
) -> io::Result<()> {
    let top = fs::metadata(directory)?;
    grant_access(&to_c_path(directory)?, &top, log)?;
    change_files(directory, &|file, path| {
        let meta = file.metadata;
        if lent.others.has(meta) || !is_owned_by(meta, &top, user.uid()) {
            return Ok(false);
        }
        // A file with several names can also have a name outside of the directory.
        if meta.is_dir() || meta.is_file() && meta.nlink() == 1 {
            grant_access(path, meta, log)?;
        }
        Ok(true)
    })
}

fn grant_access(path: &CStr, meta: &Metadata, log: &ChangeLog) -> io::Result<()> {
    // An existing ACL is from an earlier call or from the user, and is kept.
    if shared_mode(meta.mode()) == meta.mode() || access_list::read(path)?.is_some() {
        return Ok(());
    }
    set_list(path, meta, &AccessList::with_delegate(meta.mode(), *STEPS_GROUP), log)
}

fn revoke_access(path: &CStr, meta: &Metadata, log: &ChangeLog) -> io::Result<()> {
    let original = access_list::read(path)?.and_then(|list| list.without(*STEPS_GROUP));
    original.map_or(Ok(()), |original| set_list(path, meta, &original, log))
}

fn set_list(path: &CStr, meta: &Metadata, list: &AccessList, log: &ChangeLog) -> io::Result<()> {
    // The kernel clears this bit if the user is neither root nor a member of the file's group.
    if meta.mode() & libc::S_ISGID != 0 && !is_root() {
        return Err(io::ErrorKind::PermissionDenied.into());
    }
    access_list::write(path, list)?;
    log.add(Path::new(OsStr::from_bytes(path.to_bytes())), meta, list);
    Ok(())
}

/// Returns a file mode in which the group and others also have the permissions of the owner.
fn shared_mode(mode: u32) -> u32 {
    let owner = mode & 0o700;
    mode | owner >> 3 | owner >> 6
}

fn share_all(directory: &Path, user: &Metadata) -> io::Result<()> {
    share_file(&to_c_path(directory)?, user)?;
    change_files(directory, &|_, path| share_file(path, user).map(|()| true))
}

fn share_file(path: &CStr, user: &Metadata) -> io::Result<()> {
    let Some(OpenFile { file, meta }) = OpenFile::open(path)? else { return Ok(()) };
    if is_device(&meta) {
        return Ok(());
    }
    if (meta.uid(), meta.gid()) != (user.uid(), user.gid()) {
        sys::chown(&file, user.uid(), user.gid())?;
    }
    if meta.is_symlink() {
        return Ok(());
    }
    // A program of a step must not run with the IDs of the user.
    let mode = shared_mode(meta.mode()) & 0o1777;
    fs::set_permissions(descriptor_path(&file), Permissions::from_mode(mode))
}

/// Returns whether a file is a device. Devices belong to the host, whoever created them.
fn is_device(meta: &Metadata) -> bool {
    meta.file_type().is_block_device() || meta.file_type().is_char_device()
}

struct TakeBack<'a> {
    directory: &'a Path,
    lent: &'a LentDirectory,
    top: Metadata,
    user: &'a Metadata,
    /// Hard-linked files that need a new owner, each with the number of links not found yet. The
    /// owner is changed only if all links are inside the directory.
    linked: Mutex<HashMap<u64, u64>>,
}

impl<'a> TakeBack<'a> {
    fn new(directory: &'a Path, lent: &'a LentDirectory, user: &'a Metadata) -> io::Result<Self> {
        // Files that belong to the directory's owner are skipped, so undo a step's change of that owner.
        if lent.belongs_to_user && fs::metadata(directory)?.uid() != user.uid() {
            std::os::unix::fs::chown(directory, Some(user.uid()), None)?;
        }
        let top = fs::metadata(directory)?;
        Ok(Self { directory, lent, top, user, linked: Mutex::default() })
    }

    fn run(self, log: &ChangeLog) -> io::Result<()> {
        let restored = change_files(self.directory, &|file, path| {
            if self.lent.others.has(file.metadata) {
                return Ok(false);
            }
            self.restore(path, file.metadata, log).map(|()| true)
        });
        if self.lent.open {
            revoke_access(&to_c_path(self.directory)?, &self.top, log)?;
        }
        restored
    }

    fn restore(&self, path: &CStr, meta: &Metadata, log: &ChangeLog) -> io::Result<()> {
        if self.lent.open && !meta.is_symlink() {
            revoke_access(path, meta, log)?;
        }
        if is_owned_by(meta, &self.top, self.user.uid()) || is_device(meta) {
            return Ok(());
        }
        if !meta.is_dir() && meta.nlink() > 1 {
            let mut linked = self.linked.lock().unwrap_or_else(PoisonError::into_inner);
            let missing_names = linked.entry(meta.ino()).or_insert(meta.nlink());
            *missing_names = missing_names.saturating_sub(1);
            if *missing_names > 0 {
                return Ok(());
            }
        }
        self.change_owner(path)
    }

    /// Transfers ownership of a file to the host user. The top-level directory keeps its group,
    /// because the user chose that group.
    fn change_owner(&self, path: &CStr) -> io::Result<()> {
        let Some(entry) = OpenFile::open(path)? else { return Ok(()) };
        let group = entry.meta.gid();
        let group = if group == self.top.gid() { group } else { self.user.gid() };
        sys::chown(&entry.file, self.user.uid(), group)
    }
}

/// An open file handle. Changes through it always affect the same file, even if its path is
/// replaced in the meantime.
struct OpenFile {
    file: File,
    meta: Metadata,
}

impl OpenFile {
    /// Opens a file. Returns `None` if the file does not exist any more.
    fn open(path: &CStr) -> io::Result<Option<Self>> {
        let path = OsStr::from_bytes(path.to_bytes());
        let flags = libc::O_PATH | libc::O_NOFOLLOW;
        match OpenOptions::new().read(true).custom_flags(flags).open(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            file => {
                let file = file?;
                let meta = file.metadata()?;
                Ok(Some(Self { file, meta }))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{chown, lchown, symlink};

    use super::*;

    fn is(path: &Path) -> (u32, u32, u32) {
        let meta = path.symlink_metadata().unwrap();
        (meta.uid(), meta.gid(), meta.mode() & 0o7777)
    }

    #[test]
    #[ignore = "system test: needs root"]
    fn only_files_of_the_steps_get_a_new_owner() {
        let base = tempfile::tempdir().unwrap();
        let (dir, outside) = (base.path().join("project"), base.path().join("outside"));
        let path = |name: &str| dir.join(name);
        fs::create_dir_all(path("src")).unwrap();
        fs::create_dir(path("data")).unwrap();
        for name in ["README", "shared", "data/table"] {
            fs::write(path(name), name).unwrap();
        }
        fs::set_permissions(path("README"), fs::Permissions::from_mode(0o600)).unwrap();
        fs::hard_link(path("shared"), &outside).unwrap();
        assert_eq!(fs::metadata(&dir).unwrap().uid(), 0, "this test must run as root");
        for name in ["", "src", "README"] {
            chown(path(name), Some(1000), Some(100)).unwrap();
        }
        chown(path("data"), Some(999), None).unwrap();
        chown(path("data/table"), Some(998), None).unwrap();
        let before = ["", "src", "README", "data", "data/table", "shared"].map(|it| is(&path(it)));
        let lent = LentDirectory { open: true, ..LentDirectory::look(&dir, "", 1000).unwrap() };

        let user = fs::metadata(path("README")).unwrap();
        grant_all(&dir, &lent, &user, &ChangeLog::default()).unwrap();
        grant_all(&dir, &lent, &user, &ChangeLog::default()).unwrap();
        assert_eq!(is(&path("README")), (1000, 100, 0o660));
        // Create the files of the steps: root creates a closed directory, hard links and symbolic
        // links. Another user creates a file.
        fs::create_dir(path("made")).unwrap();
        fs::write(path("made/one"), "").unwrap();
        fs::hard_link(path("made/one"), path("src/one")).unwrap();
        symlink("/etc/passwd", path("made/link")).unwrap();
        fs::set_permissions(path("made"), fs::Permissions::from_mode(0o700)).unwrap();
        fs::write(path("half"), "").unwrap();
        fs::hard_link(path("half"), base.path().join("other half")).unwrap();
        fs::write(path("data/new"), "").unwrap();
        fs::write(path("of-another"), "").unwrap();
        lchown(path("of-another"), Some(65532), Some(65532)).unwrap();
        for _ in 0..2 {
            TakeBack::new(&dir, &lent, &user).unwrap().run(&ChangeLog::default()).unwrap();
        }
        let after = ["", "src", "README", "data", "data/table", "shared"].map(|it| is(&path(it)));
        assert_eq!(after, before);
        for name in ["made", "made/one", "src/one", "made/link", "of-another"] {
            assert_eq!(is(&path(name)).0, 1000, "{name}");
        }
        for name in ["half", "data/new"] {
            assert_eq!(is(&path(name)).0, 0, "{name} is not only here, or not the user's");
        }
        assert_eq!(is(Path::new("/etc/passwd")).0, 0);
        assert_eq!(is(&outside).0, 0);
    }

    #[test]
    #[ignore = "system test: needs root"]
    fn a_directory_that_has_replaced_the_recorded_one_does_not_change() {
        let base = tempfile::tempdir().unwrap();
        let path = |name: &str| base.path().join(name);
        for name in ["project", "outside"] {
            fs::create_dir(path(name)).unwrap();
        }
        fs::write(path("outside/private"), "").unwrap();
        chown(path("outside/private"), Some(4242), None).unwrap();
        let mut lent = LentDirectory::look(&path("project"), "", 0).unwrap();
        let _pinned = lent.pin().unwrap();
        fs::write(path("note"), lent.encode()).unwrap();
        fs::rename(path("project"), path("moved")).unwrap();
        symlink("outside", path("project")).unwrap();
        let before = ["outside", "outside/private"].map(|it| is(&path(it)));

        assert!(!lent.has_left(0).unwrap() && lent.pin().is_err());
        // In a container, the helper only sees the target of the link.
        for directory in ["project", "outside"] {
            assert_eq!(lend(&path(directory), &path("note")), ExitCode::FAILURE);
            assert_eq!(take_back(&path(directory), &path("note")), ExitCode::FAILURE);
        }
        assert_eq!(["outside", "outside/private"].map(|it| is(&path(it))), before);
        assert_eq!(lend(&path("moved"), &path("note")), ExitCode::SUCCESS);
        assert_eq!(is(&path("moved")).2 & 0o070, 0o070);
    }

    #[test]
    #[ignore = "system test: needs root"]
    fn a_shared_claim_belongs_to_the_user_and_has_no_set_id_programs() {
        let base = tempfile::tempdir().unwrap();
        let path = |name: &str| base.path().join(name);
        fs::create_dir_all(path("claim/closed")).unwrap();
        for (name, mode) in [("note", 0o600), ("outside", 0o600), ("claim/closed/program", 0o4700)]
        {
            fs::write(path(name), "").unwrap();
            fs::set_permissions(path(name), Permissions::from_mode(mode)).unwrap();
        }
        fs::set_permissions(path("claim/closed"), Permissions::from_mode(0o700)).unwrap();
        symlink(path("outside"), path("claim/link")).unwrap();
        chown(path("note"), Some(1000), Some(100)).unwrap();
        share_all(&path("claim"), &fs::metadata(path("note")).unwrap()).unwrap();
        for name in ["claim", "claim/closed", "claim/closed/program", "claim/link"] {
            assert_eq!(is(&path(name)), (1000, 100, 0o777), "{name}");
        }
        assert_eq!(is(&path("outside")), (0, 0, 0o600));
    }
}
