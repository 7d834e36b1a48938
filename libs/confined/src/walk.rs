//! Walks a directory tree in the order of its names, within limits and without following links.

use std::ffi::{OsStr, OsString};
use std::fs::{self, DirEntry, File, Metadata};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use crate::resolve::open_entry;
use crate::{ConfinedDir, Entry, descriptor_path};

/// The limits of a walk. Exceeding one is an error of the kind [`ErrorKind::QuotaExceeded`].
#[derive(Clone, Copy, Debug)]
pub struct WalkLimits {
    /// Maximum number of nested directories below the root.
    /// The walk keeps two file descriptors open for each level.
    pub depth: usize,
    /// Maximum total number of entries in the directories that are entered.
    pub entries: usize,
}

/// A file, link or directory that a walk has reached.
#[derive(Clone, Copy, Debug)]
pub struct WalkEntry<'a> {
    pub parent: &'a ConfinedDir,
    pub name: &'a OsStr,
    /// The path relative to the root of the walk.
    pub path: &'a Path,
    /// The number of directories between the root and this entry.
    pub depth: usize,
    /// For a link, this is the metadata of the link itself.
    pub metadata: &'a Metadata,
}

/// A visitor's decision about a directory. It has no effect on other entries.
#[derive(Debug)]
pub enum Visit {
    Enter,
    Skip,
    /// Walks another directory in its place, such as a volume that steps see at this path.
    Substitute(ConfinedDir),
}

/// Receives the entries of a walk. An error from any method ends the walk and is returned unchanged.
pub trait Visitor {
    /// Receives each entry. A directory comes before its content.
    fn enter(&mut self, entry: &WalkEntry<'_>) -> io::Result<Visit>;

    /// Receives each directory that was not skipped, after its content.
    fn leave(&mut self, _directory: &WalkEntry<'_>) -> io::Result<()> {
        Ok(())
    }

    /// Receives the error for a directory that cannot be listed, or an entry that cannot be examined.
    /// If this returns `Ok`, the walk continues without it.
    fn unreadable(&mut self, path: &Path, error: io::Error) -> io::Result<()> {
        let path = if path.as_os_str().is_empty() { Path::new(".") } else { path };
        Err(io::Error::new(error.kind(), format!("cannot read {path:?}: {error}")))
    }
}

impl<F: FnMut(&WalkEntry<'_>) -> io::Result<Visit>> Visitor for F {
    fn enter(&mut self, entry: &WalkEntry<'_>) -> io::Result<Visit> {
        self(entry)
    }
}

impl WalkEntry<'_> {
    /// Opens the entry, with its current metadata. For a link, this is a handle of the link itself.
    pub fn open(&self) -> io::Result<Entry> {
        let handle = open_entry(self.parent, self.name)?;
        Ok(Entry { metadata: handle.metadata()?, handle, path: self.path.to_owned() })
    }

    /// Opens a regular file for reading. Fails for a link and for other types of files.
    pub fn open_file(&self) -> io::Result<File> {
        self.open()?.open_file()
    }

    /// Returns the target of a symbolic link.
    pub fn read_link(&self) -> io::Result<PathBuf> {
        fs::read_link(descriptor_path(self.parent).join(self.name))
    }
}

impl ConfinedDir {
    /// Visits everything below this directory, depth first, with the names of each directory in
    /// ascending order. Never follows a link. Leaves out entries that are removed in the meantime.
    pub fn walk(&self, limits: WalkLimits, visitor: &mut dyn Visitor) -> io::Result<()> {
        Walk { limits, visitor, path: PathBuf::new(), listed: 0 }.visit_content(self, 0)
    }
}

struct Walk<'a> {
    limits: WalkLimits,
    visitor: &'a mut dyn Visitor,
    /// The path of the current entry.
    path: PathBuf,
    /// The number of entries that were listed so far.
    listed: usize,
}

impl Walk<'_> {
    fn visit_content(&mut self, directory: &ConfinedDir, depth: usize) -> io::Result<()> {
        for (name, entry) in self.list(directory)? {
            self.path.push(&name);
            if let Some(metadata) = self.readable(entry.metadata())? {
                self.visit_entry(directory, &name, &metadata, depth)?;
            }
            self.path.pop();
        }
        Ok(())
    }

    fn visit_entry(
        &mut self,
        parent: &ConfinedDir,
        name: &OsStr,
        metadata: &Metadata,
        depth: usize,
    ) -> io::Result<()> {
        let entry = WalkEntry { parent, name, path: &self.path, depth, metadata };
        let directory = match self.visitor.enter(&entry)? {
            Visit::Enter if metadata.is_dir() => parent.child(name),
            Visit::Substitute(other) if metadata.is_dir() => Ok(other),
            _ => return Ok(()),
        };
        if depth >= self.limits.depth {
            let message = format!("the directories exceed the limit of {depth} levels");
            return Err(io::Error::new(ErrorKind::QuotaExceeded, message));
        }
        if let Some(directory) = self.readable(directory)? {
            self.visit_content(&directory, depth + 1)?;
        }
        self.visitor.leave(&WalkEntry { parent, name, path: &self.path, depth, metadata })
    }

    fn list(&mut self, directory: &ConfinedDir) -> io::Result<Vec<(OsString, DirEntry)>> {
        let limit = self.limits.entries;
        let entries = fs::read_dir(descriptor_path(directory)).and_then(|entries| {
            let entries = entries.take((limit - self.listed).saturating_add(1));
            entries.map(|entry| entry.map(|entry| (entry.file_name(), entry))).collect()
        });
        let mut entries: Vec<_> = self.readable(entries)?.unwrap_or_default();
        self.listed += entries.len();
        if self.listed > limit {
            let message = format!("the files and directories exceed the limit of {limit} entries");
            return Err(io::Error::new(ErrorKind::QuotaExceeded, message));
        }
        entries.sort_unstable_by(|one, other| one.0.cmp(&other.0));
        Ok(entries)
    }

    /// Returns `None` if the current entry was removed, or if the visitor tolerates the error.
    fn readable<T>(&mut self, result: io::Result<T>) -> io::Result<Option<T>> {
        match result {
            Ok(value) => Ok(Some(value)),
            // Without `/proc`, every directory would appear to be removed.
            Err(error) if error.kind() == ErrorKind::NotFound && self.listed > 0 => Ok(None),
            Err(error) => self.visitor.unreadable(&self.path, error).map(|()| None),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    const LIMITS: WalkLimits = WalkLimits { depth: 2, entries: 7 };

    fn sample_tree() -> (tempfile::TempDir, ConfinedDir) {
        let home = tempfile::tempdir().unwrap();
        for path in ["z", "a/b/file", "skipped/file"].map(|path| home.path().join(path)) {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, "").unwrap();
        }
        symlink("a", home.path().join("link")).unwrap();
        let root = ConfinedDir::open(home.path()).unwrap();
        (home, root)
    }

    struct Recorder(Vec<String>);

    impl Visitor for Recorder {
        fn enter(&mut self, entry: &WalkEntry<'_>) -> io::Result<Visit> {
            self.0.push(entry.path.display().to_string());
            Ok(if entry.name == "skipped" { Visit::Skip } else { Visit::Enter })
        }

        fn leave(&mut self, directory: &WalkEntry<'_>) -> io::Result<()> {
            self.0.push(format!("<{}", directory.path.display()));
            Ok(())
        }
    }

    #[test]
    fn entries_are_sorted_and_links_are_not_followed() {
        let (_home, root) = sample_tree();
        let mut recorder = Recorder(Vec::new());
        root.walk(LIMITS, &mut recorder).unwrap();
        assert_eq!(recorder.0.join(" "), "a a/b a/b/file <a/b <a link skipped z");
    }

    #[test]
    fn errors_name_the_exceeded_limit() {
        let (_home, root) = sample_tree();
        let walk = |limits| root.walk(limits, &mut |_: &WalkEntry<'_>| Ok(Visit::Enter));
        walk(LIMITS).unwrap();
        for (limits, expected) in [
            (WalkLimits { depth: 1, ..LIMITS }, "limit of 1 levels"),
            (WalkLimits { entries: 6, ..LIMITS }, "limit of 6 entries"),
        ] {
            assert!(walk(limits).unwrap_err().to_string().contains(expected));
        }
    }

    #[test]
    fn a_directory_that_becomes_a_link_is_not_entered() {
        let (home, root) = sample_tree();
        let mut replace = |entry: &WalkEntry<'_>| {
            assert_eq!(entry.path, Path::new("a"));
            root.remove_tree("a")?;
            symlink("skipped", home.path().join("a"))?;
            Ok(Visit::Enter)
        };
        assert_eq!(root.walk(LIMITS, &mut replace).unwrap_err().kind(), ErrorKind::NotADirectory);
    }
}
