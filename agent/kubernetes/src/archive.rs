//! Compressed tar archives that contain several directories. The tar programs of BusyBox and GNU
//! can read and write them. The name of each directory in the archive is its number, such as `0` or
//! `1`.

use std::cell::Cell;
use std::ffi::{OsStr, OsString};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Component, Path, PathBuf};

use flate2::Compression;
use flate2::read::MultiGzDecoder;
use flate2::write::GzEncoder;
use tar::{Archive, Builder, Entry, EntryType, Header};
use tenon_confined::{ConfinedDir, Visit, WalkEntry, WalkLimits, descriptor_path};

/// The maximum size in bytes of an archive with the files of a run. It is limited because the
/// Kubernetes API server stores the archive, and because a node keeps it as a log.
pub(super) const MAX_ARCHIVE_BYTES: usize = 20 << 20;
/// The maximum disk space for the files that are unpacked from an archive.
const MAX_UNPACKED_BYTES: u64 = 2 << 30;
/// The disk space that is counted for each file and directory, in addition to its content.
const FILE_OVERHEAD_BYTES: u64 = 4 << 10;
/// The maximum size of the headers of one file, which are read into memory.
const MAX_HEADER_BYTES: u64 = 1 << 20;
/// The limits for one packed directory.
const LIMITS: WalkLimits = WalkLimits { depth: 128, entries: 10_000_000 };
/// The name of the file in an archive that lists the files which the run has deleted, one path per
/// line.
pub(super) const DELETED_FILES: &str = ".gone";
/// The maximum total size in bytes of the lists of deleted or changed files.
const MAX_DELETED_FILES_BYTES: usize = 64 << 20;

/// Packs directories into a compressed archive. Fails with [`ErrorKind::FileTooLarge`] if the
/// archive would be larger than [`MAX_ARCHIVE_BYTES`].
pub(super) fn pack(directories: &[PathBuf]) -> io::Result<Vec<u8>> {
    let packer = GzEncoder::new(LimitedBuffer(Vec::new()), Compression::default());
    let mut archive = Builder::new(packer);
    for (number, directory) in directories.iter().enumerate() {
        pack_tree(&mut archive, &open_workspace(directory)?, number.to_string().as_ref())?;
    }
    Ok(archive.into_inner()?.finish()?.0)
}

/// Adds a directory under the name `path`, without its sockets, pipes and devices. Each file is opened
/// through its parent, because a step of another run can replace it with a link at any time.
fn pack_tree(
    archive: &mut Builder<impl Write>,
    directory: &ConfinedDir,
    path: &Path,
) -> io::Result<()> {
    // With the dot, this fails for a directory whose files cannot be read.
    archive.append_dir(path, descriptor_path(directory).join("."))?;
    directory.walk(LIMITS, &mut |entry: &WalkEntry<'_>| {
        let (path, metadata) = (path.join(entry.path), entry.metadata);
        let mut header = Header::new_gnu();
        header.set_metadata(metadata);
        if metadata.is_dir() {
            archive.append_data(&mut header, path, io::empty())?;
        } else if metadata.is_symlink() {
            archive.append_link(&mut header, path, entry.read_link()?)?;
        } else if metadata.is_file() {
            // The content must have the length in the header, even if the file is changing.
            let mut content = entry.open_file()?.take(metadata.len());
            archive.append_data(&mut header, &path, &mut content)?;
            if content.limit() > 0 {
                return Err(io::Error::other(format!("{path:?} changed while it was copied")));
            }
        }
        Ok(Visit::Enter)
    })
}

/// Opens the directory of a workspace. Its path had no links when it was bound, so a link comes from a
/// run that can write to a parent directory, or from an earlier entry of the archive.
pub(super) fn open_workspace(path: &Path) -> io::Result<ConfinedDir> {
    let root = Path::new("/");
    let found = ConfinedDir::open(root)?.find(path)?;
    if root.join(&found.path) != path {
        let message = format!("a link leads outside of the workspace {}", path.display());
        return Err(io::Error::other(message));
    }
    found.into_directory()
}

/// A buffer for an archive. Writing fails if the archive would be larger than
/// [`MAX_ARCHIVE_BYTES`].
struct LimitedBuffer(Vec<u8>);

impl Write for LimitedBuffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.0.len() + bytes.len() > MAX_ARCHIVE_BYTES {
            return Err(ErrorKind::FileTooLarge.into());
        }
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Applies an archive of changes to `directories`, writing changed files and removing deleted ones.
/// Even a malicious archive cannot modify files outside these directories.
pub(super) fn unpack(packed: &[u8], directories: &[PathBuf]) -> io::Result<()> {
    check_unpacked_size(packed)?;
    let mut gone = Vec::new();
    for entry in open_archive(packed).entries()? {
        let mut entry = entry?;
        if entry.path()? == Path::new(DELETED_FILES) {
            if entry.size() > MAX_DELETED_FILES_BYTES.saturating_sub(gone.len()) as u64 {
                return Err(io::Error::other("the archive lists too many deleted files"));
            }
            entry.read_to_end(&mut gone)?;
        }
    }
    for path in gone.split(|&byte| byte == b'\n').filter(|path| !path.is_empty()) {
        let (root, path) = find_workspace(Path::new(OsStr::from_bytes(path)), directories)?;
        if root.metadata(&path).is_ok_and(|found| !found.is_dir()) {
            root.remove_tree(path)?;
        }
    }
    for entry in open_archive(packed).entries()? {
        let mut entry = entry?;
        if entry.path()? != Path::new(DELETED_FILES) {
            unpack_entry(&mut entry, directories)?;
        }
    }
    Ok(())
}

/// Returns the content of an archive's first file, or `None` if that file has another name.
pub(super) fn read_list(packed: &[u8], name: &str) -> io::Result<Option<Vec<u8>>> {
    check_unpacked_size(packed)?;
    let mut archive = open_archive(packed);
    let Some(mut entry) = archive.entries()?.next().transpose()? else { return Ok(None) };
    if entry.path()? != Path::new(name) {
        return Ok(None);
    }
    if entry.size() > MAX_DELETED_FILES_BYTES as u64 {
        return Err(io::Error::other("the archive lists too many files"));
    }
    let mut list = Vec::new();
    entry.read_to_end(&mut list)?;
    Ok(Some(list))
}

/// Fails if unpacking an archive would need too much disk space or memory.
fn check_unpacked_size(packed: &[u8]) -> io::Result<()> {
    let allowed = Cell::new(MAX_HEADER_BYTES);
    let reader = LimitedReader { decoder: MultiGzDecoder::new(packed), allowed: &allowed };
    let mut archive = Archive::new(reader);
    archive.set_ignore_zeros(true);
    let (mut total, mut previous) = (0_u64, PathBuf::new());
    for entry in archive.entries()? {
        let mut entry = entry?;
        let path = entry.path()?.into_owned();
        let overhead = FILE_OVERHEAD_BYTES * count_new_entries(&previous, &path);
        total = total.saturating_add(entry.size()).saturating_add(overhead);
        // Unpacking skips some other kinds of entries, so their parents may not exist.
        if entry.header().entry_type().is_file() {
            previous = path;
        }
        if total > MAX_UNPACKED_BYTES {
            let limit = MAX_UNPACKED_BYTES >> 30;
            return Err(io::Error::other(format!("the files exceed the limit of {limit} GiB")));
        }
        allowed.set(entry.size() + MAX_HEADER_BYTES);
        io::copy(&mut entry, &mut io::sink())?;
        allowed.set(MAX_HEADER_BYTES);
    }
    Ok(())
}

/// Returns how many files and directories `path` can add, if the file `previous` was unpacked
/// before. Unpacking a file also creates its missing parents.
fn count_new_entries(previous: &Path, path: &Path) -> u64 {
    let pairs = previous.components().zip(path.components());
    let existing = pairs.take_while(|(earlier, part)| earlier == part).count();
    (path.components().count() - existing).max(1) as u64
}

/// Decompresses an archive, and fails as soon as it has returned more than `allowed` bytes.
struct LimitedReader<'a> {
    decoder: MultiGzDecoder<&'a [u8]>,
    allowed: &'a Cell<u64>,
}

impl Read for LimitedReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.decoder.read(buffer)?;
        let Some(left) = self.allowed.get().checked_sub(count as u64) else {
            return Err(io::Error::other("a header in the archive is too large"));
        };
        self.allowed.set(left);
        Ok(count)
    }
}

/// Opens an archive, which can consist of several concatenated archives.
fn open_archive(packed: &[u8]) -> Archive<MultiGzDecoder<&[u8]>> {
    let mut archive = Archive::new(MultiGzDecoder::new(packed));
    archive.set_ignore_zeros(true);
    archive
}

fn unpack_entry(entry: &mut Entry<'_, impl Read>, directories: &[PathBuf]) -> io::Result<()> {
    let kind = entry.header().entry_type();
    if !matches!(kind, EntryType::Regular | EntryType::Symlink | EntryType::Link) {
        return Ok(());
    }
    let (parent, name) = resolve_path(&entry.path()?, directories)?;
    // If a directory has this name, the run has deleted it with its files.
    parent.remove_tree(&name)?;
    match entry.link_name()? {
        Some(first) if kind == EntryType::Link => {
            let (root, first) = find_workspace(&first, directories)?;
            parent.hard_link(&root.find(first)?, name)
        }
        _ => entry.unpack(descriptor_path(&parent).join(name)).map(drop),
    }
}

/// Opens the directory on this machine for a path in an archive, and creates it if necessary. Also
/// returns the file name. Fails if the path leads outside of `directories`, for example through a
/// symbolic link.
fn resolve_path(path: &Path, directories: &[PathBuf]) -> io::Result<(ConfinedDir, OsString)> {
    let (root, rest) = find_workspace(path, directories)?;
    let (parent, name) = rest.parent().zip(rest.file_name()).ok_or_else(|| foreign_path(path))?;
    Ok((root.find_or_create(parent)?.into_directory()?, name.to_owned()))
}

/// Opens the workspace to which a path in an archive belongs. Also returns the rest of the path.
fn find_workspace(path: &Path, directories: &[PathBuf]) -> io::Result<(ConfinedDir, PathBuf)> {
    let mut parts = path.components().filter(|part| *part != Component::CurDir);
    let number = parts.next().and_then(|part| part.as_os_str().to_str()?.parse::<usize>().ok());
    let directory = number.and_then(|it| directories.get(it)).ok_or_else(|| foreign_path(path))?;
    Ok((open_workspace(directory)?, parts.collect()))
}

fn foreign_path(path: &Path) -> io::Error {
    io::Error::other(format!(
        "the archive contains the path {}, which does not belong to a workspace",
        path.display()
    ))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn unpacking_never_leaves_the_directories() {
        let home = tempfile::tempdir().unwrap();
        let inside = home.path().join("inside");
        fs::create_dir(&inside).unwrap();
        fs::write(home.path().join("mine"), "mine").unwrap();
        std::os::unix::fs::symlink(home.path(), inside.join("link")).unwrap();
        let directories = [inside.clone()];
        for path in ["0/../mine", "0/link/mine", "1/mine", "/0/mine", "mine", "0", ".."] {
            assert!(resolve_path(Path::new(path), &directories).is_err(), "{path}");
        }
        let (parent, name) = resolve_path(Path::new("./0/a/b"), &directories).unwrap();
        parent.write(name, b"inside", 0o644).unwrap();
        assert_eq!(fs::read(inside.join("a/b")).unwrap(), b"inside");
    }

    #[test]
    fn an_archive_cannot_redirect_an_inner_directory() {
        let home = tempfile::tempdir().unwrap();
        let directories = ["outer", "outer/inner"].map(|name| home.path().join(name));
        fs::create_dir_all(&directories[1]).unwrap();
        resolve_path(Path::new("1/file"), &directories).unwrap();
        let mut archive = Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
        let mut header = Header::new_gnu();
        header.set_size(0);
        header.set_mode(0o644);
        header.set_entry_type(EntryType::Symlink);
        archive.append_link(&mut header.clone(), "0/inner", "..").unwrap();
        header.set_entry_type(EntryType::Regular);
        archive.append_data(&mut header, "1/file", io::empty()).unwrap();
        let packed = archive.into_inner().unwrap().finish().unwrap();
        let error = unpack(&packed, &directories).unwrap_err().to_string();
        assert!(error.contains("leads outside"), "{error}");
        assert!(!home.path().join("file").exists());
    }

    #[test]
    fn a_directory_that_another_run_has_replaced_with_a_link_is_not_used() {
        let home = tempfile::tempdir().unwrap();
        let [shared, outside] = ["shared", "outside"].map(|name| home.path().join(name));
        fs::create_dir_all(outside.join("source")).unwrap();
        fs::create_dir(&shared).unwrap();
        std::os::unix::fs::symlink(&outside, shared.join("absolute")).unwrap();
        std::os::unix::fs::symlink("../outside", shared.join("relative")).unwrap();
        for path in ["absolute", "absolute/source", "relative", "relative/source"] {
            let directories = [shared.join(path)];
            assert!(resolve_path(Path::new("0/file"), &directories).is_err(), "{path}");
            assert!(pack(&directories).is_err(), "{path}");
        }
    }

    #[test]
    fn huge_files_and_names_are_not_unpacked() {
        for (name, size, expected) in [
            ("0/a".to_owned(), MAX_UNPACKED_BYTES, "exceed the limit"),
            ("a".repeat(2 << 20), 0, "is too large"),
        ] {
            let mut archive = Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
            let mut header = Header::new_gnu();
            header.set_size(size);
            archive.append_data(&mut header, name, io::empty()).unwrap();
            let packed = archive.into_inner().unwrap().finish().unwrap();
            let error = unpack(&packed, &[]).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn the_parent_directories_of_files_count_towards_the_limit() {
        let check = |path_of: &dyn Fn(usize) -> String| {
            let mut archive = Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
            let mut header = Header::new_gnu();
            header.set_size(0);
            for number in 0..3000 {
                archive.append_data(&mut header, path_of(number), io::empty()).unwrap();
            }
            check_unpacked_size(&archive.into_inner().unwrap().finish().unwrap())
        };
        let levels = "a/".repeat(200);
        assert!(check(&|number| format!("0/{levels}{number}")).is_ok());
        let error = check(&|number| format!("0/{number}/{levels}file")).unwrap_err();
        assert!(error.to_string().contains("exceed the limit"), "{error}");
    }

    #[test]
    fn directories_above_the_size_limit_are_rejected() {
        let home = tempfile::tempdir().unwrap();
        let mut state = 1_u64;
        let noise = std::iter::repeat_with(|| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            state.to_be_bytes()[0]
        });
        let noise: Vec<u8> = noise.take(MAX_ARCHIVE_BYTES).collect();
        fs::write(home.path().join("noise"), noise).unwrap();
        let error = pack(&[home.path().to_owned()]).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::FileTooLarge);
    }

    #[test]
    fn a_file_that_becomes_a_link_during_packing_is_not_followed() {
        let home = tempfile::tempdir().unwrap();
        let path = |name: &str| home.path().join(name);
        fs::create_dir(path("workspace")).unwrap();
        fs::write(path("outside"), "private").unwrap();
        std::thread::scope(|scope| {
            let step = scope.spawn(|| {
                for _ in 0..5000 {
                    fs::write(path("next"), "visible").unwrap();
                    fs::rename(path("next"), path("workspace/file")).unwrap();
                    std::os::unix::fs::symlink("../outside", path("next")).unwrap();
                    fs::rename(path("next"), path("workspace/file")).unwrap();
                }
            });
            while !step.is_finished() {
                let Ok(packed) = pack(&[path("workspace")]) else { continue };
                for entry in open_archive(&packed).entries().unwrap() {
                    assert_ne!(io::read_to_string(entry.unwrap()).unwrap(), "private");
                }
            }
        });
    }

    #[test]
    fn the_list_of_deleted_files_creates_no_directories() {
        let home = tempfile::tempdir().unwrap();
        let mut archive = Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
        let (list, mut header) = ("0/a/b/file\n", Header::new_gnu());
        header.set_size(list.len() as u64);
        archive.append_data(&mut header, DELETED_FILES, list.as_bytes()).unwrap();
        unpack(&archive.into_inner().unwrap().finish().unwrap(), &[home.path().into()]).unwrap();
        assert!(!home.path().join("a").exists());
    }
}
