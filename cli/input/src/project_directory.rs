//! Access to the files of a project that never follows a link out of it.
//!
//! The author of a cloned repository controls its file names and links. This module finds the root
//! of a project and explains refusals to the user, while [`ConfinedDir`] confines all access.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::{Component, Path, PathBuf};

use tenon_confined::{ConfinedDir, descriptor_path};

use crate::{Project, ResolvedPath, codes};

/// The entries that mark the root directory of a repository.
const REPOSITORY_ENTRIES: [&str; 3] = [".git", ".hg", ".jj"];
/// Maximum size in bytes of a file that [`ProjectDirectory::read`] returns.
const MAX_FILE_BYTES: u64 = 16 << 20;

/// The open root directory of a project.
pub struct ProjectDirectory {
    /// The absolute path of the directory, without links.
    root: PathBuf,
    handle: ConfinedDir,
}

impl ProjectDirectory {
    /// Opens a directory as the root. The empty path means the working directory.
    pub fn open(root: &Path) -> io::Result<ProjectDirectory> {
        ProjectDirectory::open_real(Path::new(".").join(root).canonicalize()?)
    }

    /// Like [`ProjectDirectory::open`], for a path that was checked with [`ResolvedPath::pinned`].
    pub fn open_pinned(root: &Path) -> io::Result<ProjectDirectory> {
        ProjectDirectory::open_real(ResolvedPath::pinned(root).real)
    }

    /// Opens the root by its absolute path. Fails if this path contains a link.
    fn open_real(root: PathBuf) -> io::Result<ProjectDirectory> {
        let handle = ConfinedDir::open_without_links(&root)?;
        Ok(ProjectDirectory { root, handle })
    }

    /// Opens the repository that contains a directory, because the projects of a repository may
    /// share files. Without a repository, opens the project or the working directory that contains
    /// it, or else the directory itself. The home directory does not count as any of these.
    pub fn containing(directory: &Path) -> io::Result<ProjectDirectory> {
        let directory = ResolvedPath::pinned(directory).real;
        directory.metadata()?;
        ProjectDirectory::open_real(find_root(&directory).unwrap_or(directory))
    }

    /// Returns the absolute path of the root directory.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Resolves the links in an existing path, and returns it relative to the root. Fails if it is
    /// outside the project.
    pub fn resolve(&self, path: &Path) -> io::Result<PathBuf> {
        self.relative_path(&path.canonicalize()?)
    }

    /// Makes an absolute path without links relative to the root. Fails if it is outside.
    pub fn relative_path(&self, real: &Path) -> io::Result<PathBuf> {
        match real.strip_prefix(&self.root) {
            Ok(relative) => Ok(relative.to_owned()),
            Err(_) => Err(io::Error::other(format!(
                "the path leads out of the project [{}]",
                codes::PROJECT_OUTSIDE
            ))),
        }
    }

    /// Returns whether a path is inside the project after its links are resolved. The path does not
    /// need to exist. The answer stays valid, because the path is [pinned](ResolvedPath::pinned).
    pub fn contains(&self, path: &Path) -> bool {
        let resolved = ResolvedPath::pinned(path);
        resolved.is_complete() && resolved.real.starts_with(&self.root)
    }

    /// Opens a regular file for reading. Only follows links that stay inside the project.
    pub fn open_file(&self, path: &Path) -> io::Result<File> {
        self.open_without_links(&self.resolve(path)?)
    }

    /// Reads a small regular file. Only follows links that stay inside the project.
    pub fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        crate::read_limited(self.open_file(path)?, MAX_FILE_BYTES)
    }

    /// Reads a small text file, like [`crate::read_text`].
    pub fn read_text(&self, path: &Path) -> io::Result<String> {
        crate::text_file::decode_file(&self.read(path)?)
    }

    /// Opens a regular file for reading, by its path relative to the root. Follows no links.
    pub fn open_without_links(&self, relative: &Path) -> io::Result<File> {
        match self.handle.find(relative) {
            Ok(entry) if entry.path == relative => entry.open_file(),
            _ => self.reject_links(relative).and_then(|()| self.handle.open_file(relative)),
        }
    }

    /// Fails if a path relative to the root is a link, or leads through one.
    pub fn reject_links(&self, relative: &Path) -> io::Result<()> {
        if relative.file_name().is_none() || !stays_below(relative) {
            return Err(io::Error::other("it is not a file of the project"));
        }
        let mut path = PathBuf::new();
        for name in relative.iter().filter(|name| *name != ".") {
            path.push(name);
            match self.handle.metadata(&path) {
                Ok(found) if found.is_symlink() => {
                    let message =
                        format!("{} is a symbolic link [{}]", name.display(), codes::PROJECT_LINK);
                    return Err(io::Error::other(message));
                }
                Err(error) if error.kind() == ErrorKind::NotFound => break,
                found => _ = found?,
            }
        }
        Ok(())
    }

    /// Creates a file and its parent directories, by its path relative to the root. Follows no
    /// links. An existing file is an error unless `replace` is true.
    pub fn create_file(&self, relative: &Path, replace: bool) -> io::Result<File> {
        self.reject_links(relative)?;
        let parent = self.create_directory(relative.parent().unwrap_or(relative))?;
        // Unlike `ConfinedDir::create_new`, this respects the user's umask. It follows no link either.
        let name = relative.file_name().unwrap_or_default();
        match File::create_new(descriptor_path(&parent).join(name)) {
            Err(error) if replace && error.kind() == ErrorKind::AlreadyExists => {
                let file = parent.open_writable(name)?;
                file.set_len(0)?;
                Ok(file)
            }
            created => created,
        }
    }

    /// Creates and opens a directory, by its path relative to the root. Follows no links.
    pub fn create_directory(&self, relative: &Path) -> io::Result<ConfinedDir> {
        if relative.file_name().is_some() {
            self.reject_links(relative)?;
        }
        let found = self.handle.find_or_create(relative)?;
        if !found.path.iter().eq(relative.iter().filter(|name| *name != ".")) {
            let message = format!("it was replaced with a symbolic link [{}]", codes::PROJECT_LINK);
            return Err(io::Error::other(message));
        }
        found.into_directory()
    }
}

/// Returns the root of the repository, project or working directory that contains a directory.
/// `directory` must be an absolute path without links.
pub fn find_root(directory: &Path) -> Option<PathBuf> {
    let home = std::env::home_dir().and_then(|home| home.canonicalize().ok());
    let is_repository =
        |parent: &&Path| REPOSITORY_ENTRIES.iter().any(|name| parent.join(name).exists());
    let project = Project::containing(directory);
    let contains_home = |root: &Path| home.as_ref().is_some_and(|home| home.starts_with(root));
    let current = std::env::current_dir().ok();
    let current =
        current.filter(|current| directory.starts_with(current) && !contains_home(current));
    let roots =
        [directory.ancestors().find(is_repository), project.marked_root(), current.as_deref()];
    let mut roots = roots.into_iter().flatten();
    roots.find(|root| root.parent().is_some() && home.as_deref() != Some(root)).map(Path::to_owned)
}

/// Returns whether a path is a named pipe, a socket or a device. Reading these can block forever.
pub fn is_special_file(path: &Path) -> bool {
    ResolvedPath::pinned(path)
        .real
        .metadata()
        .is_ok_and(|found| !found.is_file() && !found.is_dir())
}

/// Returns whether a path is relative and contains no `..`.
pub fn stays_below(path: &Path) -> bool {
    path.components().all(|part| matches!(part, Component::Normal(_) | Component::CurDir))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn reading_follows_links_inside_the_project_and_writing_follows_none() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().join("project");
        fs::create_dir_all(root.join("src")).unwrap();
        fs::write(root.join("src/file"), "inside").unwrap();
        fs::write(directory.path().join("file"), "outside").unwrap();
        let links = [("in", "src"), ("out", ".."), ("dangling", "../new"), ("file", "../file")];
        for (link, target) in links.into_iter().chain([("loop", "loop")]) {
            symlink(target, root.join(link)).unwrap();
        }
        let project = ProjectDirectory::open(&root).unwrap();
        assert_eq!(project.read_text(&root.join("in/file")).unwrap(), "inside");
        for path in ["in/file", "src/new/file", "."] {
            assert!(project.contains(&root.join(path)), "{path}");
        }
        for path in
            ["out/file", "../file", "out/new", "dangling", "new/../../file", "file/", "loop"]
        {
            assert!(!project.contains(&root.join(path)), "{path}");
            assert!(project.read(&root.join(path)).is_err(), "{path}");
        }
        for path in ["in/file", "out/file", "../file", "dangling"] {
            assert!(project.create_file(Path::new(path), true).is_err(), "{path}");
            assert!(project.create_directory(Path::new(path)).is_err());
        }
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 2);
    }

    #[test]
    fn a_path_that_was_found_inside_cannot_be_redirected() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().canonicalize().unwrap().join("project");
        fs::create_dir_all(root.join("x")).unwrap();
        fs::create_dir_all(root.join("data")).unwrap();
        fs::create_dir_all(root.join("../data/.git")).unwrap();
        let path = root.join("x/../data");
        assert!(ProjectDirectory::open(&root).unwrap().contains(&path));

        fs::remove_dir(root.join("x")).unwrap();
        symlink(".", root.join("x")).unwrap();
        assert_eq!(ResolvedPath::pinned(&path).real, root.join("data"));
        fs::remove_dir(root.join("data")).unwrap();
        symlink("../data", root.join("data")).unwrap();
        assert!(ProjectDirectory::containing(&path).is_err());
    }
}
