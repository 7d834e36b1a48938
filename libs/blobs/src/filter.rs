//! A function that selects the entries that a save includes.

use std::fmt;
use std::path::Path;
use std::sync::Arc;

/// A file or directory found while saving a directory tree. A filter decides whether it goes into
/// the snapshot.
#[derive(Clone, Copy, Debug)]
pub struct FoundEntry<'a> {
    /// The path of the entry, relative to the saved directory.
    pub path: &'a Path,
    /// Whether the entry is a directory.
    pub is_directory: bool,
    /// The disk usage of the entry in bytes.
    pub bytes: u64,
}

/// A filter that decides which files and directories go into a snapshot. The default includes
/// everything. Excluding a directory also excludes its contents.
#[derive(Clone, Default)]
pub struct Filter(Option<Arc<Includes>>);

type Includes = dyn Fn(&FoundEntry<'_>) -> bool + Send + Sync;

impl Filter {
    /// Creates a filter that includes the entries for which the function returns `true`.
    pub fn new(includes: impl Fn(&FoundEntry<'_>) -> bool + Send + Sync + 'static) -> Filter {
        Filter(Some(Arc::new(includes)))
    }

    pub(crate) fn includes(&self, entry: &FoundEntry<'_>) -> bool {
        self.0.as_ref().is_none_or(|includes| includes(entry))
    }
}

impl fmt::Debug for Filter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_some() { "Filter(a function)" } else { "Filter(everything)" })
    }
}
