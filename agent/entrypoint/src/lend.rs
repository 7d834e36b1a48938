//! The commands `lend` and `take-back`. They allow steps of other users to work in a directory of a
//! user who is not root, and restore the directory afterwards. See [`tenon_entrypoint::lent`].
//!
//! `lend` adds an entry to the access control list (ACL) of each file. The entry gives the user's
//! permissions to a group that only the steps have. The original permissions can be derived from
//! the ACL, so they do not need to be stored.

use std::collections::HashMap;
use std::fs::{self, File, Metadata, OpenOptions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileTypeExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use tenon_entrypoint::lent::{GROUP, GROUP_VARIABLE, LentDirectory, is_owned_by, walk};

use crate::sys;

/// Lets steps that run as other users work in a directory, by granting their group the owner's
/// permissions. `note` is the file that records the directory's original state.
pub fn lend(directory: &Path, note: &Path) -> ExitCode {
    report_result(directory, read(note).and_then(|(lent, user)| grant_all(directory, &lent, &user)))
}

/// Revokes the steps' access to a directory, and transfers all files they created to the host user.
/// `note` is the file that records the directory's original state.
pub fn take_back(directory: &Path, note: &Path) -> ExitCode {
    let taken = read(note).and_then(|(lent, user)| TakeBack::new(directory, &lent, &user)?.run());
    report_result(directory, taken)
}

/// Reads the recorded state of a shared directory from the file `note`. Also returns the file's
/// metadata, whose owner is the host user's ID as seen in this container.
fn read(note: &Path) -> io::Result<(LentDirectory, Metadata)> {
    let lent = LentDirectory::decode(&fs::read(note)?).map_err(io::Error::other)?;
    Ok((lent, fs::metadata(note)?))
}

/// Returns the ID of the steps' shared group, as seen in this container.
fn steps_group() -> u32 {
    std::env::var(GROUP_VARIABLE).ok().and_then(|id| id.parse().ok()).unwrap_or(GROUP)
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

fn grant_all(directory: &Path, lent: &LentDirectory, user: &Metadata) -> io::Result<()> {
    let top = fs::metadata(directory)?;
    grant_access(directory)?;
    let mut first_error = None;
    walk(directory, &mut |path, meta, _| {
        if lent.others.has(meta) || !is_owned_by(meta, &top, user.uid()) {
            return false;
        }
        // A file with several names can also have a name outside of the directory.
        if (meta.is_dir() || meta.is_file() && meta.nlink() == 1)
            && let Err(error) = grant_access(path)
        {
            first_error.get_or_insert(error);
        }
        true
    })?;
    first_error.map_or(Ok(()), Err)
}

fn grant_access(path: &Path) -> io::Result<()> {
    let Some(entry) = OpenFile::open(path)? else { return Ok(()) };
    match entry.list()? {
        None => entry.set_list(&AccessList::lent(entry.meta.mode())),
        // The file already has an ACL, either from an earlier call or from the user. Keep it.
        Some(_) => Ok(()),
    }
}

struct TakeBack<'a> {
    directory: &'a Path,
    lent: &'a LentDirectory,
    top: Metadata,
    user: &'a Metadata,
    /// Hard-linked files that need a new owner, each with the number of links not found yet. The
    /// owner is changed only if all links are inside the directory.
    linked: HashMap<u64, u64>,
    first_error: Option<io::Error>,
}

impl<'a> TakeBack<'a> {
    fn new(directory: &'a Path, lent: &'a LentDirectory, user: &'a Metadata) -> io::Result<Self> {
        let top = fs::metadata(directory)?;
        Ok(Self { directory, lent, top, user, linked: HashMap::new(), first_error: None })
    }

    fn run(mut self) -> io::Result<()> {
        walk(self.directory, &mut |path, meta, _| {
            if self.lent.others.has(meta) {
                return false;
            }
            if let Err(error) = self.restore(path, meta) {
                self.first_error.get_or_insert(error);
            }
            true
        })?;
        if self.lent.open {
            revoke_access(self.directory)?;
        }
        self.first_error.map_or(Ok(()), Err)
    }

    fn restore(&mut self, path: &Path, meta: &Metadata) -> io::Result<()> {
        if self.lent.open && !meta.is_symlink() {
            revoke_access(path)?;
        }
        let kind = meta.file_type();
        // Device files belong to the host, whoever created them.
        if is_owned_by(meta, &self.top, self.user.uid())
            || kind.is_block_device()
            || kind.is_char_device()
        {
            return Ok(());
        }
        if !meta.is_dir() && meta.nlink() > 1 {
            let missing_names = self.linked.entry(meta.ino()).or_insert(meta.nlink());
            *missing_names = missing_names.saturating_sub(1);
            if *missing_names > 0 {
                return Ok(());
            }
        }
        self.change_owner(path)
    }

    /// Transfers ownership of a file to the host user. The top-level directory keeps its group,
    /// because the user chose that group.
    fn change_owner(&self, path: &Path) -> io::Result<()> {
        let Some(entry) = OpenFile::open(path)? else { return Ok(()) };
        let group = entry.meta.gid();
        let group = if group == self.top.gid() { group } else { self.user.gid() };
        sys::chown(&entry.file, self.user.uid(), group)
    }
}

fn revoke_access(path: &Path) -> io::Result<()> {
    let Some(entry) = OpenFile::open(path)? else { return Ok(()) };
    match entry.list()?.and_then(|list| list.original()) {
        Some(before) => entry.set_list(&before),
        None => Ok(()),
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
    fn open(path: &Path) -> io::Result<Option<Self>> {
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

    fn path(&self) -> PathBuf {
        PathBuf::from(format!("/proc/self/fd/{}", self.file.as_raw_fd()))
    }

    /// Returns the file's access control list, or `None` if the file has only ordinary mode bits.
    fn list(&self) -> io::Result<Option<AccessList>> {
        let bytes = sys::access_list(&self.path())?;
        Ok(bytes.map(|bytes| AccessList::decode(&bytes).unwrap_or(AccessList(Vec::new()))))
    }

    fn set_list(&self, list: &AccessList) -> io::Result<()> {
        sys::set_access_list(&self.path(), &list.encode())
    }
}

/// A POSIX access control list (ACL). Each entry consists of the type, the permissions, and the ID
/// of the user or group.
#[derive(Clone, Debug, PartialEq, Eq)]
struct AccessList(Vec<(u16, u16, u32)>);

const ACL_VERSION: u32 = 2;
const TYPE_OWNER: u16 = 0x01;
const TYPE_OWNING_GROUP: u16 = 0x04;
const TYPE_GROUP: u16 = 0x08;
const TYPE_MASK: u16 = 0x10;
const TYPE_OTHERS: u16 = 0x20;
const NO_ID: u32 = u32::MAX;

impl AccessList {
    /// Builds an access control list from a file mode, with an extra entry that grants [`GROUP`]
    /// the owner's permissions.
    fn lent(mode: u32) -> Self {
        let [owner, group, others] = [6, 3, 0].map(|shift| (mode >> shift & 7) as u16);
        Self(vec![
            (TYPE_OWNER, owner, NO_ID),
            (TYPE_OWNING_GROUP, group, NO_ID),
            (TYPE_GROUP, owner, steps_group()),
            (TYPE_MASK, owner | group, NO_ID),
            (TYPE_OTHERS, others, NO_ID),
        ])
    }

    fn permissions(&self, whom: u16) -> u16 {
        self.0.iter().find(|entry| entry.0 == whom).map_or(0, |entry| entry.1)
    }

    fn has_group(&self) -> bool {
        self.0.iter().any(|entry| entry.0 == TYPE_GROUP && entry.2 == steps_group())
    }

    /// Reverses [`AccessList::lent`], returning the file's original permissions. Returns `None` if
    /// the list was not created by that function.
    ///
    /// Note that a `chmod` in the meantime changes the ACL mask, not the owning group's entry.
    fn original(&self) -> Option<Self> {
        if !self.has_group() {
            return None;
        }
        let (group, mask) = (self.permissions(TYPE_OWNING_GROUP), self.permissions(TYPE_MASK));
        let is_changed = mask != group | self.permissions(TYPE_GROUP);
        let group = if is_changed { mask } else { group };
        Some(Self(vec![
            (TYPE_OWNER, self.permissions(TYPE_OWNER), NO_ID),
            (TYPE_OWNING_GROUP, group, NO_ID),
            (TYPE_OTHERS, self.permissions(TYPE_OTHERS), NO_ID),
        ]))
    }

    fn encode(&self) -> Vec<u8> {
        let mut bytes = ACL_VERSION.to_le_bytes().to_vec();
        for (whom, may, id) in &self.0 {
            bytes.extend(whom.to_le_bytes());
            bytes.extend(may.to_le_bytes());
            bytes.extend(id.to_le_bytes());
        }
        bytes
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (version, rest) = bytes.split_first_chunk::<4>()?;
        let entry = |it: &[u8]| {
            let [a, b, c, d, e, f, g, h] = *it.first_chunk::<8>()?;
            Some((
                u16::from_le_bytes([a, b]),
                u16::from_le_bytes([c, d]),
                u32::from_le_bytes([e, f, g, h]),
            ))
        };
        let entries = rest.chunks(8).map(entry).collect::<Option<_>>()?;
        (u32::from_le_bytes(*version) == ACL_VERSION).then_some(Self(entries))
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, chown, lchown, symlink};

    use super::*;

    fn is(path: &Path) -> (u32, u32, u32) {
        let meta = path.symlink_metadata().unwrap();
        (meta.uid(), meta.gid(), meta.mode() & 0o7777)
    }

    #[test]
    fn the_original_permissions_can_be_restored() {
        for mode in [0o755, 0o644, 0o600, 0o444, 0o2770, 0o7] {
            let lent = AccessList::lent(mode);
            assert_eq!(AccessList::decode(&lent.encode()), Some(lent.clone()));
            let before = lent.original().unwrap();
            let bits = [TYPE_OWNER, TYPE_OWNING_GROUP, TYPE_OTHERS]
                .map(|whom| u32::from(before.permissions(whom)));
            assert_eq!(bits[0] << 6 | bits[1] << 3 | bits[2], mode & 0o777);
        }
        assert_eq!(AccessList(vec![(TYPE_GROUP, 7, 5)]).original(), None);
    }

    #[test]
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
        grant_all(&dir, &lent, &user).unwrap();
        grant_all(&dir, &lent, &user).unwrap();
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
            TakeBack::new(&dir, &lent, &user).unwrap().run().unwrap();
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
}
