//! The options of [`save`](crate::save) and [`restore`](crate::restore).

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use crate::{AccessGrant, Error, Filter, Ignore, MetaEditor, Result};

/// Maximum depth of a directory tree. The depth is limited because each level holds a file
/// descriptor open.
pub(crate) const MAX_DEPTH: usize = 512;

/// The options of a save or a restore.
#[derive(Clone, Debug)]
pub struct Options {
    /// The number of threads that read, compress, write and send chunks. More threads than
    /// processors are useful, because they also wait for the store. Each thread needs about 16 MiB
    /// of memory.
    pub threads: usize,
    /// How often a save in progress checks that the store still has the chunks it needs. Each check
    /// also protects those chunks from garbage collection.
    pub ask_again: Duration,
    /// Whether the snapshot is meant for other users. If so, root owns every entry, and all users
    /// get the owner's permissions. Extended attributes and device nodes are omitted, and an
    /// unreadable file is an error.
    pub shared: bool,
    /// Ignore patterns for files and directories to exclude from the snapshot.
    pub ignore: Ignore,
    /// A filter that decides which entries go into the snapshot. It only sees entries that `ignore`
    /// has not already excluded.
    pub filter: Filter,
    /// Changes the attributes that a save records.
    pub meta_editor: MetaEditor,
    /// The changes that [`save_layer`](crate::save_layer) does not attribute to the steps.
    pub grants: Vec<AccessGrant>,
    /// Whether to allow saving a directory that an interrupted restore left incomplete. If `false`,
    /// saving such a directory fails.
    pub unfinished: bool,
    /// Whether to fail if the path of the directory contains a link. The path must then be absolute.
    pub refuses_links: bool,
    /// Size limit for all saved files together, in bytes. If it is exceeded, the largest files are
    /// left out.
    pub max_bytes: u64,
    /// Maximum total size in bytes of the new and changed files, which a save has to read. If the
    /// limit is exceeded, the largest of these files are skipped.
    pub max_read_bytes: u64,
    /// The umask to apply to restored entries. If set, the entries belong to the current user, and
    /// set-ID bits, extended attributes and device nodes are dropped. `None` restores the original
    /// owners, permissions and attributes.
    pub umask: Option<u16>,
    /// Restores only this path of the snapshot. An empty path restores everything.
    pub only: PathBuf,
    /// If set, a restore changes only these paths and leaves the rest of the directory untouched.
    /// Such a partial restore does not mark the directory as incomplete.
    pub only_paths: Option<Arc<BTreeSet<PathBuf>>>,
    /// Whether a restore syncs the file system. Without this, a power failure can damage the
    /// restored files and invalidate their index.
    pub sync: bool,
    /// The progress of a save or a restore.
    pub progress: Arc<Progress>,
    /// Cancels the operation when it is set to `true`. The operation then returns
    /// [`Error::Cancelled`].
    pub cancel: Arc<AtomicBool>,
}

/// The progress of a save or a restore.
#[derive(Debug, Default)]
pub struct Progress {
    /// The number of files to save. It is 0 until the directory scan has finished.
    pub files: AtomicU64,
    /// The total size of the files to save, in bytes. It is 0 until the directory scan has
    /// finished.
    pub bytes: AtomicU64,
    /// The number of bytes that were read so far.
    pub read: AtomicU64,
    /// The number of bytes that were sent to the store, or received from it by a restore.
    pub transferred: AtomicU64,
    /// The number of bytes that a restore has written, or has found in place.
    pub restored: AtomicU64,
}

impl Progress {
    /// Returns whether a failed try has come closer to the end than the earlier ones. A restore can
    /// fetch the same files in each try, so it must exceed `most_restored`, which is then updated.
    pub fn has_advanced(&self, most_restored: &AtomicU64) -> bool {
        let restored = self.restored.load(Ordering::Relaxed);
        let is_record = restored > most_restored.fetch_max(restored, Ordering::Relaxed);
        self.transferred.load(Ordering::Relaxed) > 0 && (restored == 0 || is_record)
    }
}

impl Default for Options {
    fn default() -> Options {
        let processors = std::thread::available_parallelism().map_or(2, usize::from);
        Options {
            threads: (processors * 2).clamp(4, 32),
            ask_again: Duration::from_secs(1200),
            shared: false,
            ignore: Ignore::default(),
            filter: Filter::default(),
            meta_editor: MetaEditor::default(),
            grants: Vec::new(),
            unfinished: false,
            refuses_links: false,
            max_bytes: u64::MAX,
            max_read_bytes: u64::MAX,
            umask: None,
            only: PathBuf::new(),
            only_paths: None,
            sync: true,
            progress: Arc::default(),
            cancel: Arc::default(),
        }
    }
}

impl Options {
    pub(crate) fn check(&self) -> Result<()> {
        if self.cancel.load(Ordering::Relaxed) { Err(Error::Cancelled) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restore_that_fetches_the_same_files_again_makes_no_progress() {
        let most_restored = AtomicU64::new(0);
        let advances = [(9, 0), (9, 0), (0, 0), (9, 50), (9, 50), (9, 40), (9, 60), (0, 70)].map(
            |(transferred, restored): (u64, u64)| {
                let (transferred, restored) = (transferred.into(), restored.into());
                Progress { transferred, restored, ..Progress::default() }
                    .has_advanced(&most_restored)
            },
        );
        assert_eq!(advances, [true, true, false, true, false, false, true, false]);
    }
}
