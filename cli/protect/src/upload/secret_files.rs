//! Records the local files from which Tenon has read Secrets, so that later uploads omit them.
//!
//! A cluster does not store these paths, so a rerun could not find them otherwise.

use std::ffi::OsStr;
use std::fs::{DirBuilder, File, Metadata};
use std::io::{self, ErrorKind, Read as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use tenon_blobs::ScanEntry;
use tenon_input::secrets::{files_of_location, is_secret_flag};
use tenon_process::exit::{Exit, Failure};

use crate::codes;

/// The file in the state directory that lists the files with Secrets, newest first. Each entry has
/// the form `m1234:5678/path`, and ends with a null byte. The letter is `m` for a manifest or `v`
/// for a value, and the numbers are the [`FileIdentity`].
const LIST_FILE: &str = "secret-files";
const MAX_FILES: usize = 1000;
const MAX_LIST_BYTES: u64 = 8 << 20;

/// A file from which Tenon has read a Secret.
#[derive(Clone, PartialEq, Eq)]
pub struct SecretFile {
    /// The absolute path, without links.
    pub path: PathBuf,
    /// True for a YAML or JSON manifest of a Secret, and false for a file with only a raw value.
    pub is_manifest: bool,
    identity: FileIdentity,
}

impl SecretFile {
    /// Looks up the file at `path`. Returns `None` if it is missing or not a regular file.
    fn find(path: &Path, is_manifest: bool) -> Option<SecretFile> {
        let path = path.canonicalize().ok()?;
        let metadata = path.metadata().ok().filter(Metadata::is_file)?;
        Some(SecretFile { path, is_manifest, identity: FileIdentity::of(&metadata) })
    }

    /// Returns whether the entry at the absolute path `path` has the recorded path, or is the recorded
    /// file under another name.
    pub fn matches(&self, path: &Path, entry: &ScanEntry) -> bool {
        let is_same = |found: Metadata| self.identity == FileIdentity::of(&found);
        self.path.as_os_str() == path.as_os_str()
            || self.identity.inode == entry.state.inode
                && entry.open().and_then(|file| file.metadata()).is_ok_and(is_same)
    }

    pub fn inode(&self) -> u64 {
        self.identity.inode
    }

    fn parse(entry: &[u8]) -> Option<SecretFile> {
        let (kind, rest) = entry.split_first()?;
        let (identity, path) = rest.split_at(rest.iter().position(|byte| *byte == b'/')?);
        let (inode, created) = str::from_utf8(identity).ok()?.split_once(':')?;
        Some(SecretFile {
            path: OsStr::from_bytes(path).into(),
            is_manifest: *kind == b'm',
            identity: FileIdentity { inode: inode.parse().ok()?, created: created.parse().ok()? },
        })
    }
}

/// Identifies a file even after it is renamed. It includes the creation time, because a new file
/// can get the inode number of a deleted one.
#[derive(Clone, PartialEq, Eq)]
struct FileIdentity {
    inode: u64,
    /// The creation time in nanoseconds, or the modification time if the file system has none.
    created: u128,
}

impl FileIdentity {
    fn of(metadata: &Metadata) -> FileIdentity {
        let time = metadata.created().or_else(|_| metadata.modified()).unwrap_or(UNIX_EPOCH);
        let created = time.duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos();
        FileIdentity { inode: metadata.ino(), created }
    }
}

/// The files from which runs take their Secrets.
#[derive(Clone, Default)]
pub struct SecretFiles {
    /// The files of the run that is being started.
    pub current: Vec<SecretFile>,
    /// The files from which earlier runs or `tenon secrets set` have read Secrets.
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
            current.extend(files.iter().filter_map(|path| SecretFile::find(path, is_manifest)));
        }
        let list = state_dir.join(LIST_FILE);
        let failure = |error| list_failure(state_dir, &error);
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

    /// Records a file that contains the value of a Secret, so that later uploads omit it.
    pub fn add_value_file(state_dir: &Path, path: &Path) -> Result<(), Failure> {
        let Some(file) = SecretFile::find(path, false) else { return Ok(()) };
        record(state_dir, &[file]).map_err(|error| list_failure(state_dir, &error))
    }
}

fn list_failure(state_dir: &Path, error: &io::Error) -> Failure {
    let message = format!(
        "cannot use {}, which lists the files that uploads must omit: {error}",
        state_dir.join(LIST_FILE).display()
    );
    Failure::new(Exit::Environment, message)
        .code(codes::UPLOAD_FILES)
        .hint("name a writable directory with --state-dir")
}

fn read_list(file: &File) -> io::Result<Vec<SecretFile>> {
    let mut bytes = Vec::new();
    file.take(MAX_LIST_BYTES).read_to_end(&mut bytes)?;
    Ok(bytes.split(|byte| *byte == 0).filter_map(SecretFile::parse).collect())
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
        let kind = if file.is_manifest { 'm' } else { 'v' };
        let FileIdentity { inode, created } = file.identity;
        bytes.extend_from_slice(format!("{kind}{inode}:{created}").as_bytes());
        bytes.extend_from_slice(file.path.as_os_str().as_bytes());
        bytes.push(0);
    }
    list.write_all_at(&bytes, 0)?;
    list.set_len(bytes.len() as u64)
}
