//! Remembers which files have supplied Secrets to runs, so that later uploads omit them too.
//!
//! A cluster does not store these paths, so a rerun could not find them otherwise.

use std::ffi::OsStr;
use std::fs::{DirBuilder, File};
use std::io::{self, ErrorKind, Read as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use crate::codes;
use crate::exit::{Exit, Failure};
use crate::input::secrets::{files_of_location, is_secret_flag};

/// The list in the state directory, newest first. Each entry has `m` for a manifest or `v` for a
/// value, a path and a null byte.
const LIST_FILE: &str = "secret-files";
const MAX_FILES: usize = 1000;
const MAX_LIST_BYTES: u64 = 8 << 20;

/// A file that has supplied a Secret.
#[derive(Clone, PartialEq, Eq)]
pub struct SecretFile {
    /// The absolute path, without links.
    pub path: PathBuf,
    /// Whether the file has defined a Secret. Otherwise, `--secret` has read a value from it.
    pub is_manifest: bool,
}

/// The files from which runs take their Secrets.
#[derive(Clone, Default)]
pub struct SecretFiles {
    /// The files of the run that is being started.
    pub current: Vec<SecretFile>,
    /// The files of earlier runs.
    pub earlier: Vec<SecretFile>,
}

impl SecretFiles {
    /// Reads the files of earlier runs, and records those of a new run. `locations` are the paths or
    /// `--secret` flags of its Secrets.
    pub fn update(
        state_dir: &Path,
        locations: impl Iterator<Item = String>,
    ) -> Result<SecretFiles, Failure> {
        let mut current = Vec::new();
        for location in locations {
            let is_manifest = !is_secret_flag(&location);
            let files = files_of_location(&location);
            let paths = files.iter().filter_map(|file| file.canonicalize().ok());
            let paths = paths.filter(|path| path.is_file());
            current.extend(paths.map(|path| SecretFile { path, is_manifest }));
        }
        let list = state_dir.join(LIST_FILE);
        let failure = |error: io::Error| {
            let message = format!(
                "cannot use {}, which lists the files that uploads must omit: {error}",
                list.display()
            );
            Failure::new(Exit::Environment, message)
                .code(codes::UPLOAD_FILES)
                .hint("name a writable directory with --state-dir")
        };
        // Without the list, an upload still recognises a manifest by its content.
        if !current.is_empty()
            && let Err(error) = record(state_dir, &current)
            && current.iter().any(|file| !file.is_manifest)
        {
            return Err(failure(error));
        }
        let earlier = match File::open(&list) {
            Ok(file) => file.lock_shared().and_then(|()| read_list(&file)).map_err(failure)?,
            Err(error) if error.kind() == ErrorKind::NotFound || !list.exists() => Vec::new(),
            Err(error) => return Err(failure(error)),
        };
        Ok(SecretFiles { current, earlier })
    }
}

fn read_list(file: &File) -> io::Result<Vec<SecretFile>> {
    let mut bytes = Vec::new();
    file.take(MAX_LIST_BYTES).read_to_end(&mut bytes)?;
    let entries = bytes.split(|byte| *byte == 0).filter_map(<[u8]>::split_first);
    let files = entries.map(|(kind, path)| SecretFile {
        path: OsStr::from_bytes(path).into(),
        is_manifest: *kind == b'm',
    });
    Ok(files.collect())
}

/// Moves `files` to the start of the list.
fn record(state_dir: &Path, files: &[SecretFile]) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(state_dir)?;
    let mut options = File::options();
    options.read(true).write(true).create(true).truncate(false).mode(0o600);
    let list = options.open(state_dir.join(LIST_FILE))?;
    list.lock()?;
    let mut earlier = read_list(&list)?;
    earlier.retain(|file| !files.contains(file));
    let mut bytes = Vec::new();
    for file in files.iter().chain(&earlier).take(MAX_FILES) {
        bytes.push(if file.is_manifest { b'm' } else { b'v' });
        bytes.extend_from_slice(file.path.as_os_str().as_bytes());
        bytes.push(0);
    }
    list.write_all_at(&bytes, 0)?;
    list.set_len(bytes.len() as u64)
}
