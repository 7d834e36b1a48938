//! Finds files by their path in an image archive or in the directory of an OCI layout.

use std::collections::HashMap;
use std::fs::File;
use std::io::{Read, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use tar::EntryType;

use crate::blocking::Cancellation;
use crate::layer::merged::MAX_LINKS;
use crate::layer::normalize_path;
use crate::layer::stream::{
    self, BUFFER_SIZE, Compression, FileSection, HeaderBudget, MeteredReader, read_error,
};
use crate::manifest::MAX_DOCUMENT_SIZE;
use crate::progress::ByteCounter;
use crate::{Error, ErrorKind, Limits, Result};

/// Maximum length of a path in an image archive. Longer paths cannot belong to an image.
const MAX_PATH_LENGTH: usize = 256;

/// A file or link in an image archive.
pub(super) enum Member {
    File {
        offset: u64,
        size: u64,
    },
    /// A link to the member with this path. `docker save` uses links for repeated layers.
    Link(PathBuf),
}

/// The contents of an image archive or directory, which holds one or more images.
pub(super) enum Contents {
    Directory(PathBuf),
    Archive { path: PathBuf, members: HashMap<PathBuf, Member> },
}

impl Contents {
    /// Opens a directory or an archive. The path `-` means stdin. Pipes and compressed archives are
    /// first copied to the file `spool`, because they do not allow random access.
    pub(super) fn open(
        path: &Path,
        spool: &Path,
        limits: Limits,
        progress: ByteCounter,
        cancellation: &Cancellation,
    ) -> Result<Contents> {
        let unreadable = |error| Error::new(ErrorKind::NotFound, error);
        let input: Box<dyn Read> = if path == Path::new("-") {
            Box::new(std::io::stdin())
        } else if path.is_dir() {
            return path.canonicalize().map(Contents::Directory).map_err(unreadable);
        } else {
            let open = || File::open(path).map_err(unreadable);
            if path.is_file() && Compression::detect(&mut open()?)?.0 == Compression::None {
                return Contents::index(&path.canonicalize().map_err(unreadable)?, limits);
            }
            Box::new(open()?)
        };
        let mut input =
            MeteredReader::new(stream::decompress(input)?, limits, progress, cancellation);
        let mut output = File::create(spool).map_err(Error::io("create", spool))?;
        let mut buffer = vec![0; BUFFER_SIZE];
        loop {
            match input.read(&mut buffer).map_err(read_error)? {
                0 => return Contents::index(spool, limits),
                count => output.write_all(&buffer[..count]).map_err(Error::io("write", spool))?,
            }
        }
    }

    /// Reads the positions of all members in an uncompressed archive.
    fn index(path: &Path, limits: Limits) -> Result<Contents> {
        let file = File::open(path).map_err(Error::io("open", path))?;
        let length = file.metadata().map_err(Error::io("read", path))?.len();
        let budget = HeaderBudget::new();
        let mut archive = tar::Archive::new(budget.apply(file));
        let mut members = HashMap::new();
        for (count, entry) in (1..).zip(archive.entries_with_seek().map_err(read_error)?) {
            let entry = entry.map_err(read_error)?;
            budget.renew(0);
            limits.check_entries(count)?;
            let name = member_path(&entry.path_bytes())?;
            let target = entry.link_name_bytes().unwrap_or_default();
            let (offset, size) = (entry.raw_file_position(), entry.size());
            let member = match entry.header().entry_type() {
                EntryType::Regular if offset.saturating_add(size) > length => {
                    return Err(Error::invalid(format!(
                        "the archive is truncated in the middle of {name:?}"
                    ))
                    .with_help("copy or export the archive again"));
                }
                EntryType::Regular => Member::File { offset, size },
                EntryType::Link => Member::Link(member_path(&target)?),
                EntryType::Symlink => {
                    let target = name.with_file_name(std::ffi::OsStr::from_bytes(&target));
                    Member::Link(member_path(target.as_os_str().as_bytes())?)
                }
                _ => continue,
            };
            members.insert(name, member);
        }
        Ok(Contents::Archive { path: path.to_owned(), members })
    }

    /// Returns the location of a regular file in the archive. Returns `None` if the file is missing
    /// or is a link that points outside the archive.
    pub(super) fn find(&self, name: &str) -> Option<FileSection> {
        let name = normalize_path(name.as_bytes())?;
        match self {
            Contents::Directory(root) => {
                let path =
                    root.join(name).canonicalize().ok().filter(|path| path.starts_with(root))?;
                let size = path.metadata().ok().filter(std::fs::Metadata::is_file)?.len();
                Some(FileSection { path, offset: 0, size })
            }
            Contents::Archive { path, members } => {
                let mut name = &name;
                for _ in 0..MAX_LINKS {
                    match members.get(name)? {
                        &Member::File { offset, size } => {
                            return Some(FileSection { path: path.clone(), offset, size });
                        }
                        Member::Link(target) => name = target,
                    }
                }
                None
            }
        }
    }

    /// Returns the location of a file that an image needs.
    pub(super) fn require(&self, name: &str) -> Result<FileSection> {
        self.find(name).ok_or_else(|| {
            Error::invalid(format!(
                "the image needs the file {name:?}, which is missing or is a link to the outside"
            ))
        })
    }

    /// Reads a JSON document, such as a manifest.
    pub(super) fn read(&self, name: &str) -> Result<Vec<u8>> {
        let section = self.require(name)?;
        if section.size > MAX_DOCUMENT_SIZE {
            let message = format!("the file {name:?} is larger than {MAX_DOCUMENT_SIZE} bytes");
            return Err(Error::new(ErrorKind::TooLarge, message));
        }
        let mut document = Vec::new();
        section.open()?.read_to_end(&mut document).map_err(Error::io("read", &section.path))?;
        Ok(document)
    }
}

fn member_path(bytes: &[u8]) -> Result<PathBuf> {
    let text = String::from_utf8_lossy(bytes);
    if bytes.len() > MAX_PATH_LENGTH {
        return Err(Error::invalid(format!("a path in the archive is too long: {text:?}")));
    }
    normalize_path(bytes)
        .ok_or_else(|| Error::invalid(format!("the path {text:?} leads outside of the archive")))
}
