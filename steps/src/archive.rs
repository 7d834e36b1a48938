//! Implements the native steps `tar` and `untar`.

use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Component, Path, PathBuf};

use bzip2::bufread::MultiBzDecoder;
use flate2::Compression;
use flate2::read::MultiGzDecoder;
use flate2::write::GzEncoder;
use lzma_rust2::XzReader;
use rustix::fs::OFlags;
use tar::{Archive, Builder, EntryType, Header};
use tenon_confined::{ConfinedDir, Visit};

use crate::codes;
use crate::config::{Tar, Untar};
use crate::error::{Error, Result};
use crate::files::{copy_file, create_symlink, set_executable, walk};
use crate::sparse::{SparseFile, copy_with_holes};
use crate::task_directories::{TaskDirectories, create_directories, create_file, path_error};

/// The archive and compression formats that `untar` cannot read, keyed by their magic bytes.
const UNSUPPORTED_FORMATS: [(&[u8], &str); 5] = [
    (b"PK\x03\x04", "a zip archive"),
    (b"7z\xbc\xaf", "a 7z archive"),
    (b"Rar!\x1a\x07", "a rar archive"),
    (b"\x04\x22\x4d\x18", "compressed with lz4"),
    (b"\x1f\x9d", "compressed with compress"),
];

/// Runs the native step `tar`. If `in_path` is a directory, its files are at the top level of the
/// archive.
pub(crate) fn pack(place: &TaskDirectories, config: &Tar) -> Result<String> {
    let Tar { in_path, out_path, gzip } = config;
    let source = place.open(in_path, OFlags::RDONLY)?;
    let (parent, name) = place.parent(out_path, true)?;
    let target = create_file(&parent, &name).map_err(|error| Error::file(out_path, error))?;
    let archive_id = target.metadata().map(|found| (found.dev(), found.ino()));
    let archive_id = archive_id.map_err(|error| Error::file(out_path, error))?;
    let target = BufWriter::new(target);
    let name = in_path.trim_end_matches('/').rsplit('/').next().unwrap_or_default();
    let packed = match gzip.0 {
        true => {
            let encoder = GzEncoder::new(target, Compression::default());
            write_archive(encoder, source, name, archive_id).and_then(GzEncoder::finish)
        }
        false => write_archive(target, source, name, archive_id),
    };
    packed.and_then(|mut file| file.flush()).map_err(|error| Error::file(in_path, error))?;
    Ok(format!("packed {in_path} into {out_path}"))
}

/// Writes a file or a directory's contents to an archive. `archive_id` is the archive's own device
/// and inode, which keeps the archive from including itself.
fn write_archive<W: Write>(
    to: W,
    source: File,
    name: &str,
    archive_id: (u64, u64),
) -> io::Result<W> {
    let mut archive = Builder::new(to);
    match source.metadata()?.is_dir() {
        true => add_directory(&mut archive, &OwnedFd::from(source), archive_id)?,
        false => add_file(&mut archive, source, Path::new(name))?,
    }
    archive.into_inner()
}

fn header(kind: EntryType, mode: u32, time: i64) -> Header {
    let mut header = Header::new_gnu();
    header.set_entry_type(kind);
    header.set_mode(mode & 0o777);
    header.set_mtime(u64::try_from(time).unwrap_or_default());
    header.set_size(0);
    header
}

fn add_file<W: Write>(archive: &mut Builder<W>, file: File, path: &Path) -> io::Result<()> {
    let found = file.metadata()?;
    let mut header = header(EntryType::Regular, found.mode(), found.mtime());
    header.set_size(found.len());
    // The header already contains the size, so bytes that are appended to the file during the copy
    // are ignored.
    archive.append_data(&mut header, path, file.take(found.len()))
}

fn add_directory<W: Write>(
    archive: &mut Builder<W>,
    directory: &OwnedFd,
    archive_id: (u64, u64),
) -> io::Result<()> {
    walk(directory, |entry| {
        let found = entry.metadata;
        if found.is_dir() {
            let mut header = header(EntryType::Directory, found.mode(), found.mtime());
            archive.append_data(&mut header, entry.path.join(""), io::empty())?;
        } else if found.is_file() && (found.dev(), found.ino()) != archive_id {
            add_file(archive, entry.open_file()?, entry.path)?;
        } else if found.is_symlink() {
            let mut header = header(EntryType::Symlink, 0o777, 0);
            archive.append_link(&mut header, entry.path, entry.read_link()?)?;
        }
        Ok(Visit::Enter)
    })
}

/// Runs the native step `untar`.
pub(crate) fn unpack(place: &TaskDirectories, config: &Untar) -> Result<String> {
    let Untar { in_path, out_path, strip_components } = config;
    let source = BufReader::new(place.open(in_path, OFlags::RDONLY)?);
    let target = place.directory(out_path)?;
    let count = decompress(source)
        .and_then(|source| {
            extract(source, &ConfinedDir::from_handle(target)?, strip_components.0 as usize)
        })
        .map_err(|error| Error::new(codes::STEP_ARCHIVE, format!("{in_path}: {error}")))?;
    Ok(format!("unpacked {count} files from {in_path} to {out_path}"))
}

/// Returns a reader for the uncompressed data of an archive. Detects gzip, xz, bzip2 and zstd by
/// the first bytes.
fn decompress(mut source: impl BufRead + 'static) -> io::Result<Box<dyn Read>> {
    let start = source.fill_buf()?;
    if let Some((_, format)) = UNSUPPORTED_FORMATS.iter().find(|(sign, _)| start.starts_with(sign))
    {
        let message = format!("the file is {format}; untar only reads tar archives");
        return Err(io::Error::other(message));
    }
    Ok(match start {
        [0x1f, 0x8b, ..] => Box::new(MultiGzDecoder::new(source)),
        [0xfd, b'7', b'z', b'X', b'Z', 0, ..] => Box::new(XzReader::new(source, true)),
        [b'B', b'Z', b'h', _, b'1', b'A', b'Y', b'&', ..] => Box::new(MultiBzDecoder::new(source)),
        [0x28, 0xb5, 0x2f, 0xfd, ..] => Box::new(zstd::Decoder::with_buffer(source)?),
        _ => Box::new(source),
    })
}

fn extract(from: impl Read, root: &ConfinedDir, strip: usize) -> io::Result<u64> {
    let mut archive = Archive::new(from);
    let mut count = 0;
    for entry in archive.entries()? {
        let mut entry = entry?;
        let sparse = SparseFile::find(&mut entry)?;
        let path = match sparse.as_ref().and_then(|sparse| sparse.name.as_ref()) {
            Some(name) => Path::new(name).to_owned(),
            None => entry.path()?.into_owned(),
        };
        let path = strip_components(&path, strip)?;
        let Some((parent, name)) = path.parent().zip(path.file_name()) else { continue };
        let failed = |error| io::Error::other(path_error(&path.to_string_lossy(), error));
        let kind = entry.header().entry_type();
        if kind.is_dir() {
            create_directories(root, &path).map_err(failed)?;
            continue;
        }
        let parent = create_directories(root, parent).map_err(failed)?;
        let target = entry.link_name()?.map(std::borrow::Cow::into_owned);
        match (kind, target) {
            (EntryType::Symlink, Some(target)) => {
                create_symlink(target.as_os_str().as_encoded_bytes(), &parent, name)?;
            }
            (EntryType::Link, Some(target)) => {
                let first = root.open_file(strip_components(&target, strip)?);
                copy_file(first.map_err(failed)?, &parent, name)?;
            }
            _ if kind.is_file() || kind.is_contiguous() || kind.is_gnu_sparse() => {
                let mut file = create_file(&parent, name)?;
                match sparse {
                    Some(sparse) => sparse.copy(&mut entry, &mut file)?,
                    None if kind.is_gnu_sparse() => copy_with_holes(&mut entry, &mut file)?,
                    None => drop(io::copy(&mut entry, &mut file)?),
                }
                set_executable(&file, entry.header().mode()?)?;
            }
            // Device files, named pipes and other special entries are skipped.
            _ => continue,
        }
        count += 1;
    }
    Ok(count)
}

/// Removes the first `strip` directories from the path of a file in an archive. Fails if the path
/// is absolute or contains `..`.
fn strip_components(path: &Path, strip: usize) -> io::Result<PathBuf> {
    let mut parts = Vec::new();
    for part in path.components() {
        match part {
            Component::CurDir => {}
            Component::Normal(part) => parts.push(part),
            _ => {
                let message = format!(
                    "the path \"{}\" in the archive leaves the target directory",
                    path.display()
                );
                return Err(io::Error::other(message));
            }
        }
    }
    Ok(parts.into_iter().skip(strip).collect())
}
