//! Compressed tar archives that contain several directories. The tar programs of BusyBox and GNU
//! can read and write them. The name of each directory in the archive is its number, such as `0` or
//! `1`.

use std::ffi::OsStr;
use std::fs;
use std::io::{self, ErrorKind, Read as _, Write};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Component, Path, PathBuf};

use flate2::Compression;
use flate2::read::MultiGzDecoder;
use flate2::write::GzEncoder;
use tar::{Archive, Builder, Entry, EntryType};

/// The maximum size in bytes of an archive with the files of a run. It is limited because the
/// Kubernetes API server stores the archive, and because a node keeps it as a log.
pub(super) const MAX_ARCHIVE_BYTES: usize = 20 << 20;
/// The name of the file in an archive that lists the files which the run has deleted, one path per
/// line.
pub(super) const DELETED_FILES: &str = ".gone";

/// Packs directories into a compressed archive. Fails with [`ErrorKind::FileTooLarge`] if the
/// archive would be larger than [`MAX_ARCHIVE_BYTES`].
pub(super) fn pack(directories: &[PathBuf]) -> io::Result<Vec<u8>> {
    let packer = GzEncoder::new(LimitedBuffer(Vec::new()), Compression::default());
    let mut archive = Builder::new(packer);
    archive.follow_symlinks(false);
    archive.sparse(false);
    for (number, directory) in directories.iter().enumerate() {
        archive.append_dir_all(number.to_string(), directory)?;
    }
    Ok(archive.into_inner()?.finish()?.0)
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
    let mut gone = Vec::new();
    for entry in open_archive(packed).entries()? {
        let mut entry = entry?;
        if entry.path()? == Path::new(DELETED_FILES) {
            entry.read_to_end(&mut gone)?;
        }
    }
    for path in gone.split(|&byte| byte == b'\n').filter(|path| !path.is_empty()) {
        match fs::remove_file(resolve_path(Path::new(OsStr::from_bytes(path)), directories)?) {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            removed => removed?,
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

/// Opens an archive, which can consist of several concatenated archives.
fn open_archive(packed: &[u8]) -> Archive<MultiGzDecoder<&[u8]>> {
    let mut archive = Archive::new(MultiGzDecoder::new(packed));
    archive.set_ignore_zeros(true);
    archive
}

fn unpack_entry(entry: &mut Entry<'_, impl io::Read>, directories: &[PathBuf]) -> io::Result<()> {
    let kind = entry.header().entry_type();
    if !matches!(kind, EntryType::Regular | EntryType::Symlink | EntryType::Link) {
        return Ok(());
    }
    let place = resolve_path(&entry.path()?, directories)?;
    match fs::symlink_metadata(&place) {
        // The archive contains a file with this name, so the directory and its files were deleted.
        Ok(there) if there.is_dir() => fs::remove_dir_all(&place)?,
        Ok(_) => fs::remove_file(&place)?,
        Err(_) => {}
    }
    match entry.link_name()? {
        Some(first) if kind == EntryType::Link => {
            fs::hard_link(resolve_path(&first, directories)?, place)
        }
        _ => entry.unpack(place).map(drop),
    }
}

/// Converts a path in an archive to a path on this machine, and creates the parent directories.
/// Fails if the path leads outside of `directories`, for example through a symbolic link.
fn resolve_path(path: &Path, directories: &[PathBuf]) -> io::Result<PathBuf> {
    let strange = || {
        io::Error::other(format!(
            "the archive contains the path {}, which does not belong to a workspace",
            path.display()
        ))
    };
    let mut parts = path.components().filter(|part| *part != Component::CurDir).peekable();
    let number = parts.next().and_then(|part| part.as_os_str().to_str()?.parse::<usize>().ok());
    let mut place = number.and_then(|it| directories.get(it)).ok_or_else(strange)?.clone();
    while let Some(part) = parts.next() {
        let Component::Normal(name) = part else { break };
        place.push(name);
        if parts.peek().is_none() {
            return Ok(place);
        }
        match fs::create_dir(&place) {
            Err(_) if fs::symlink_metadata(&place)?.is_dir() => {}
            made => made?,
        }
    }
    Err(strange())
}

#[cfg(test)]
mod tests {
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
        assert_eq!(resolve_path(Path::new("./0/a/b"), &directories).unwrap(), inside.join("a/b"));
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
}
