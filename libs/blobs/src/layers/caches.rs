//! Recognizes the files that tools write for their own use, and that users cannot keep apart.

use std::collections::HashSet;

use super::tree::{EntryBudget, TreePath, TreeReader};
use crate::{ChunkStore, Result, SnapshotId};

/// The file with which a tool declares that it can recreate a directory.
const CACHE_TAG: &[u8] = b"CACHEDIR.TAG";
/// The names of caches that have no such file.
const CACHE_NAMES: [&[u8]; 2] = [b"__pycache__", b".cache"];
/// The entries of `.git` that only record which commands have run.
const GIT_RECORDS: [&[u8]; 3] = [b"logs", b"FETCH_HEAD", b"ORIG_HEAD"];

/// The caches in a directory.
pub(super) struct Caches {
    tagged: HashSet<TreePath>,
}

impl Caches {
    /// Finds the caches in a snapshot and among the paths that layers have changed.
    pub fn find<'a>(
        base: Option<SnapshotId>,
        changed: impl Iterator<Item = &'a TreePath>,
        store: &dyn ChunkStore,
    ) -> Result<Caches> {
        let tags = changed.filter(|path| path.name() == CACHE_TAG);
        let mut tagged: HashSet<TreePath> = tags.filter_map(TreePath::parent).collect();
        if let Some(base) = base {
            let budget = EntryBudget::default();
            let mut reader = TreeReader::new(base, store, &budget)?;
            while let Some(entry) = reader.next()? {
                if entry.path.name() == CACHE_TAG {
                    budget.charge(&entry)?;
                    tagged.extend(entry.path.parent());
                }
            }
        }
        // The rest of a workspace must not lose its conflicts because of a tag in its root.
        tagged.remove(&TreePath::default());
        Ok(Caches { tagged })
    }

    pub fn contains(&self, path: &TreePath) -> bool {
        let mut pairs = path.names().zip(path.names().skip(1));
        path.names().any(|name| CACHE_NAMES.contains(&name))
            || pairs.any(|(parent, name)| parent == b".git" && GIT_RECORDS.contains(&name))
            || (!self.tagged.is_empty()
                && path.ancestors().any(|directory| self.tagged.contains(&directory)))
    }
}
