//! Visits all files below a directory with several threads. A project can have hundreds of
//! thousands of files, and steps wait until the search has ended.

use std::ffi::{OsStr, OsString};
use std::fs::Metadata;
use std::io;
use std::num::NonZero;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;

use tenon_confined::ConfinedDir;

/// Maximum depth of subdirectories that are searched. Parent directories can remain open during the
/// search.
const MAX_DEPTH: usize = 250;
/// Maximum number of threads for one search.
const MAX_THREADS: usize = 4;

/// An entry of a directory tree: a file, directory or link. [`walk`] passes it to its callback.
pub struct FoundFile<'a> {
    /// The directory that contains the file.
    pub parent: &'a ConfinedDir,
    /// The inode number of `parent`.
    pub parent_inode: u64,
    pub name: &'a OsStr,
    pub metadata: &'a Metadata,
    /// Whether the file is a directory that cannot be opened.
    pub is_closed: bool,
}

/// Calls `visit` for each file below a directory, from threads that end with the search. A
/// directory is only searched if `visit` returns true. Symbolic links are not followed, and other
/// file systems are skipped. Files that are deleted during the search are ignored.
///
/// # Errors
/// Fails if the directory itself cannot be listed, or if no thread can be started.
pub fn walk(root: &Path, visit: &(dyn Fn(&FoundFile<'_>) -> bool + Sync)) -> io::Result<()> {
    let root = ConfinedDir::open(root)?;
    let (entries, metadata) = (root.entries()?, root.find(".")?.metadata);
    let search = Search {
        visit,
        device: metadata.dev(),
        queue: Mutex::new(Queue { pending: Vec::new(), active: 1 }),
        changed: Condvar::new(),
    };
    let top = OpenDirectory { directory: root, inode: metadata.ino(), depth: 1 };
    let threads = thread::available_parallelism().map_or(1, NonZero::get).min(MAX_THREADS);
    thread::scope(|scope| {
        thread::Builder::new().spawn_scoped(scope, || {
            search.visit_entries(top, entries);
            search.finish_directory();
            search.work();
        })?;
        for _ in 1..threads {
            // If a further thread cannot be started, the search is slower but still complete.
            let _ = thread::Builder::new().spawn_scoped(scope, || search.work());
        }
        Ok(())
    })
}

struct OpenDirectory {
    directory: ConfinedDir,
    inode: u64,
    depth: usize,
}

/// A directory that has not been opened yet.
struct Subdirectory {
    parent: Arc<OpenDirectory>,
    name: OsString,
    metadata: Metadata,
}

struct Queue {
    /// The last directory is searched first, so that few parents stay open.
    pending: Vec<Subdirectory>,
    /// The number of directories that threads are searching.
    active: usize,
}

struct Search<'a> {
    visit: &'a (dyn Fn(&FoundFile<'_>) -> bool + Sync),
    device: u64,
    queue: Mutex<Queue>,
    changed: Condvar,
}

impl Search<'_> {
    /// Searches directories until none is left.
    fn work(&self) {
        while let Some(next) = self.take_directory() {
            self.visit_directory(&next);
            self.finish_directory();
        }
    }

    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits for a directory to search. Returns `None` at the end of the search.
    fn take_directory(&self) -> Option<Subdirectory> {
        let must_wait = |queue: &mut Queue| queue.pending.is_empty() && queue.active > 0;
        let queue = self.changed.wait_while(self.lock(), must_wait);
        let mut queue = queue.unwrap_or_else(PoisonError::into_inner);
        let next = queue.pending.pop()?;
        queue.active += 1;
        Some(next)
    }

    fn finish_directory(&self) {
        let mut queue = self.lock();
        queue.active -= 1;
        if queue.active == 0 {
            self.changed.notify_all();
        }
    }

    fn visit_directory(&self, next: &Subdirectory) {
        let Subdirectory { parent, name, metadata } = next;
        let opened = parent.directory.subdirectory(name);
        match opened.and_then(|directory| Ok((directory.entries()?, directory))) {
            Ok((entries, directory)) => {
                if self.visit_file(parent, name, metadata, false) {
                    let (inode, depth) = (metadata.ino(), parent.depth + 1);
                    self.visit_entries(OpenDirectory { directory, inode, depth }, entries);
                }
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(_) => {
                self.visit_file(parent, name, metadata, true);
            }
        }
    }

    fn visit_entries(
        &self,
        parent: OpenDirectory,
        entries: impl Iterator<Item = (OsString, Metadata)>,
    ) {
        let parent = Arc::new(parent);
        for (name, metadata) in entries {
            if !metadata.is_dir() {
                self.visit_file(&parent, &name, &metadata, false);
            } else if metadata.dev() == self.device && parent.depth < MAX_DEPTH {
                let parent = Arc::clone(&parent);
                self.lock().pending.push(Subdirectory { parent, name, metadata });
                self.changed.notify_one();
            }
        }
    }

    fn visit_file(
        &self,
        parent: &OpenDirectory,
        name: &OsStr,
        metadata: &Metadata,
        is_closed: bool,
    ) -> bool {
        let (parent, parent_inode) = (&parent.directory, parent.inode);
        (self.visit)(&FoundFile { parent, parent_inode, name, metadata, is_closed })
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn each_file_is_visited_once_and_links_are_not_followed() {
        let base = tempfile::tempdir().unwrap();
        let mut expected = vec!["link".to_owned(), "skipped".to_owned()];
        for number in 0..30 {
            let names = ["outer", "inner", "file"].map(|name| format!("{name}-{number}"));
            let path = base.path().join(names.join("/"));
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, "").unwrap();
            expected.extend(names);
        }
        fs::create_dir_all(base.path().join("skipped/hidden")).unwrap();
        std::os::unix::fs::symlink("outer-0", base.path().join("link")).unwrap();
        let visited = Mutex::new(Vec::new());
        let visit = |file: &FoundFile<'_>| {
            visited.lock().unwrap().push(file.name.to_str().unwrap().to_owned());
            file.name != "skipped"
        };
        walk(base.path(), &visit).unwrap();
        let mut visited = visited.into_inner().unwrap();
        visited.sort();
        expected.sort();
        assert_eq!(visited, expected);
    }
}
