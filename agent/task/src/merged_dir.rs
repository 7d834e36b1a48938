//! Shows a directory of a workspace together with the caches that are mounted below it, as steps
//! see it.

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use tenon_blobs::ConfinedLinks;
use tenon_confined::ConfinedDir;

use crate::directories::{make_dir, unique_number};
use crate::pod::Bind;
use crate::task_files::WritableMounts;

/// A directory and the cached directories below it.
pub struct MergedDir<'a> {
    root: &'a ConfinedDir,
    attempt_dir: &'a Path,
    /// The mounts by their paths relative to `root`, starting with the longest path.
    caches: Vec<(&'a Path, &'a Bind)>,
}

impl<'a> MergedDir<'a> {
    /// `path` is the path of `root` in the steps, with or without the leading slash.
    pub fn new(root: &'a ConfinedDir, path: &Path, mounts: &'a WritableMounts) -> MergedDir<'a> {
        let path = Path::new("/").join(path);
        let below = |bind: &'a Bind| {
            let rest = Path::new(&bind.target).strip_prefix(&path).ok()?;
            (!rest.as_os_str().is_empty() && mounts.start_time(bind).is_some())
                .then_some((rest, bind))
        };
        let caches = mounts.binds.iter().filter_map(below).collect();
        MergedDir { root, attempt_dir: &mounts.attempt_dir, caches }
    }

    fn find_cache<'p>(&self, path: &'p Path) -> Option<(&'a Bind, &'p Path)> {
        self.caches.iter().find_map(|(start, bind)| Some((*bind, path.strip_prefix(start).ok()?)))
    }

    pub fn subdirectory(&self, path: &Path) -> io::Result<ConfinedDir> {
        match self.find_cache(path) {
            Some((cache, rest)) => cache.open_directory()?.subdirectory(rest),
            None => self.root.subdirectory(path),
        }
    }

    /// Returns whether one of the files is in a cache.
    pub fn has_cached_files(&self, files: &[&Path]) -> bool {
        files.iter().any(|path| self.find_cache(path).is_some())
    }

    /// Copies files into one new directory of the attempt, and creates `links` there.
    pub fn gather(&self, files: &[&Path], links: &ConfinedLinks) -> io::Result<ConfinedDir> {
        // These files must not be in the directory of the caches, where a step could make them look
        // like a cache with its state file.
        let destination = self.attempt_dir.join(format!("gathered-{}", unique_number()));
        make_dir(&destination, 0o755)?;
        let destination = ConfinedDir::open(&destination)?;
        for (parent, name) in files.iter().filter_map(|path| path.parent().zip(path.file_name())) {
            let file = self.subdirectory(parent)?.open_file(name)?;
            let found = file.metadata()?;
            let parent = destination.find_or_create(parent)?.into_directory()?;
            let mut copy = parent.create_new(name, found.mode() & 0o777 | 0o400)?;
            io::copy(&mut io::Read::take(file, found.len()), &mut copy)?;
            copy.set_modified(found.modified()?)?;
        }
        for (link, target) in links.iter() {
            let Some((parent, name)) = link.parent().zip(link.file_name()) else { continue };
            let parent = destination.find_or_create(parent)?.into_directory()?;
            rustix::fs::symlinkat(target, &parent, name)?;
        }
        Ok(destination)
    }
}
