//! Finds the index that knows the hashes of the files in a workspace.

use std::path::{Path, PathBuf};

use tenon_blobs::{IndexDirectory, SnapshotIndex};

use crate::views::load_index_of_claim;

/// The hashes of the files in a directory.
pub struct DirectoryIndex {
    pub index: SnapshotIndex,
    /// The place and the key under which it is kept, if [`DirectoryIndex::store`] keeps it.
    location: Option<(IndexDirectory, PathBuf)>,
}

impl DirectoryIndex {
    /// Loads the index that the snapshots of a claim have left. For another directory, loads the agent's
    /// index with this key, which is usually the directory's path. Without a key, nothing is kept.
    pub fn load(data_dir: &Path, directory: &Path, key: Option<PathBuf>) -> DirectoryIndex {
        if let Some(index) = load_index_of_claim(data_dir, directory) {
            return DirectoryIndex { index, location: None };
        }
        let location = key.map(|key| (IndexDirectory::of_agent(data_dir), key));
        let index = location.as_ref().map(|(indexes, key)| indexes.load(key));
        DirectoryIndex { index: index.unwrap_or_default(), location }
    }

    /// Stores the index if it has changed. A failure only means that files are read again.
    pub fn store(&self) {
        if let Some((indexes, key)) = &self.location
            && let Err(error) = indexes.store(key, &self.index)
        {
            tracing::warn!(%error, "cannot store the hashes of a workspace's files");
        }
    }
}
