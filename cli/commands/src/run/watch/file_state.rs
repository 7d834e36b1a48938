//! The state of a watched file, with which Tenon detects whether its content has changed.

use std::fs::{self, Metadata};
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use tenon_blobs::ChunkId;
use tenon_confined::ConfinedDir;

/// Files above this size in bytes are only compared by their size and modification time.
const MAX_HASHED_BYTES: u64 = 1 << 20;

/// The properties of a file or symbolic link at one point in time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FileState {
    pub size: u64,
    /// The modification time, as seconds and nanoseconds since the Unix epoch.
    pub modified: (i64, i64),
    pub is_executable: bool,
    /// The hash of the content, or `None` if the file was not read.
    pub hash: Option<ChunkId>,
    /// Whether the file is large or contains NUL bytes, so that it is probably not a source file.
    pub is_binary: bool,
}

impl FileState {
    /// Creates the state of a file without reading its content.
    pub fn from_metadata(metadata: &Metadata) -> FileState {
        FileState {
            size: metadata.len(),
            modified: (metadata.mtime(), metadata.mtime_nsec()),
            is_executable: metadata.mode() & 0o100 != 0,
            hash: None,
            is_binary: metadata.len() > MAX_HASHED_BYTES,
        }
    }

    /// Creates the state of a file, including the hash of its content unless the file is large.
    pub fn read(path: &Path, metadata: &Metadata) -> FileState {
        let state = FileState::from_metadata(metadata);
        let content = if metadata.is_symlink() {
            fs::read_link(path).ok().map(|target| target.into_os_string().into_vec())
        } else if state.size <= MAX_HASHED_BYTES {
            // A step can have replaced the file with a link or a named pipe.
            let parent = ConfinedDir::containing(path);
            parent.and_then(|(parent, name)| parent.read(name, MAX_HASHED_BYTES)).ok()
        } else {
            None
        };
        let Some(content) = content else { return state };
        FileState { hash: Some(ChunkId::of(&content)), is_binary: content.contains(&0), ..state }
    }

    /// Returns whether two file states have the same content and executable bit.
    pub fn is_same(&self, other: &FileState) -> bool {
        self.is_executable == other.is_executable
            && match (self.hash, other.hash) {
                (Some(one), Some(other)) => one == other,
                _ => (self.size, self.modified) == (other.size, other.modified),
            }
    }
}

/// A file that was created, written or deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileChange {
    pub path: PathBuf,
    /// The previous state, or `None` if the file is new.
    pub before: Option<FileState>,
    /// The current state, or `None` if the file was deleted.
    pub after: Option<FileState>,
    /// Whether Git tracks the file.
    pub is_tracked: bool,
}

impl FileChange {
    /// Returns whether the file really changed, as opposed to being rewritten with the same
    /// content.
    pub fn is_modified(&self) -> bool {
        match (&self.before, &self.after) {
            (Some(before), Some(after)) => !before.is_same(after),
            (before, after) => before.is_some() || after.is_some(),
        }
    }

    /// Returns whether the file is binary and unknown to Git, like the output of a compiler.
    pub fn is_untracked_binary(&self) -> bool {
        !self.is_tracked && self.after.or(self.before).is_some_and(|state| state.is_binary)
    }
}
