//! Resolves the links in a path that the user has selected, and opens exactly the result.
//!
//! A step of another run can replace files with links at any time. Therefore, a command resolves
//! each of these paths only once, and uses this result both to check the path and to open it.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Component, Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use tenon_confined::{ConfinedDir, descriptor_path};
use tenon_process::exit::{Exit, Failure};
use tenon_reporter::pretty::escape_controls;

use crate::codes;
use crate::project_directory::find_root;

/// Linux refuses a path that passes through more links.
const MAX_LINKS: usize = 40;
/// Linux refuses a path with this number of bytes or more.
const PATH_MAX: usize = 4096;

/// A path, with the links that it passed through at one moment. It does not need to exist.
#[derive(Clone, Debug)]
pub struct ResolvedPath {
    /// The absolute path without links. Only links in `/proc` to files without a path remain.
    pub real: PathBuf,
    links: Vec<Link>,
}

#[derive(Clone, Debug)]
struct Link {
    /// The real path of the directory that contains the link.
    directory: PathBuf,
    /// The real path of the target. `None` if it is too long, or behind too many links.
    target: Option<PathBuf>,
}

impl Link {
    fn leaves(&self, root: &Path) -> bool {
        self.directory.starts_with(root)
            && self.target.as_ref().is_none_or(|target| !target.starts_with(root))
    }
}

impl ResolvedPath {
    /// Resolves a path as it is now.
    pub fn current(path: &Path) -> ResolvedPath {
        let real = std::env::current_dir().unwrap_or_default();
        let mut resolved = ResolvedPath { real, links: Vec::new() };
        resolved.follow(path);
        resolved
    }

    /// Resolves a path on the first call, and returns the same result until the command ends.
    pub fn pinned(path: &Path) -> ResolvedPath {
        pinned_paths().entry(key_of(path)).or_insert_with(|| ResolvedPath::current(path)).clone()
    }

    /// Returns whether the path passes through a link.
    pub fn has_links(&self) -> bool {
        !self.links.is_empty()
    }

    /// Returns whether all links could be followed. This fails for loops and very long paths.
    pub fn is_complete(&self) -> bool {
        self.links.iter().all(|link| link.target.is_some())
    }

    /// Returns the real path if a link that is in a project leads out of it. A step or the author
    /// of a cloned repository could have made such a link.
    ///
    /// The real paths in `workspaces` count as projects too, because steps can remove the entries
    /// that mark a project. If several projects contain a link, it must stay inside the innermost.
    pub fn target_outside_project(&self, workspaces: &[PathBuf]) -> Option<PathBuf> {
        let leaves_project = |link: &Link| {
            let mut roots = workspaces.iter().cloned().chain(find_root(&link.directory));
            roots.any(|root| link.leaves(&root))
        };
        self.links.iter().any(leaves_project).then(|| self.real.clone())
    }

    /// Opens the file for reading. Fails if its real path now contains a link.
    pub fn open(&self) -> io::Result<File> {
        if self.real.starts_with("/proc") {
            return File::open(&self.real);
        }
        let path = shorten(&self.real);
        let start = Path::new(if path.is_absolute() { "/" } else { "." });
        match ConfinedDir::open(start)?.find_without_links(path) {
            Ok(entry) => File::open(descriptor_path(&entry)),
            Err(error) if error.kind() != io::ErrorKind::InvalidInput => Err(error),
            Err(_) => Err(io::Error::other(format!(
                "the path contains a new symbolic link, or too many links [{}]",
                codes::PROJECT_LINK
            ))),
        }
    }

    fn follow(&mut self, path: &Path) {
        for part in path.components() {
            match part {
                Component::RootDir => self.real = PathBuf::from("/"),
                Component::ParentDir => _ = self.real.pop(),
                Component::Normal(name) => self.enter(self.real.join(name)),
                Component::CurDir | Component::Prefix(_) => {}
            }
        }
    }

    /// Continues with an entry of the current directory, or with its target if it is a link.
    fn enter(&mut self, entry: PathBuf) {
        let target = shorten(&entry).read_link().ok();
        let target = target.filter(|target| !is_kernel_handle(&entry, &self.real.join(target)));
        // A path that is too long to examine could be a link.
        if target.is_none() && entry.as_os_str().len() < PATH_MAX {
            self.real = entry;
            return;
        }
        let position = self.links.len();
        self.links.push(Link { directory: self.real.clone(), target: None });
        match target.filter(|_| position < MAX_LINKS) {
            Some(target) => {
                self.follow(&target);
                self.links[position].target = Some(self.real.clone());
            }
            None => self.real = entry,
        }
    }
}

/// Opens a file for reading. If the command has checked its path for links, opens exactly the file
/// that was checked.
pub fn open_selected(path: &Path) -> io::Result<File> {
    let pinned = pinned_paths().get(&key_of(path)).cloned();
    pinned.map_or_else(|| File::open(path), |resolved| resolved.open())
}

/// Returns the same key for `file`, `./file` and `file/`.
fn key_of(path: &Path) -> PathBuf {
    Path::new(".").join(path)
}

fn pinned_paths() -> MutexGuard<'static, BTreeMap<PathBuf, ResolvedPath>> {
    static PINNED: Mutex<BTreeMap<PathBuf, ResolvedPath>> = Mutex::new(BTreeMap::new());
    PINNED.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Makes a path relative if it is below the working directory, whose parents may be inaccessible.
fn shorten(path: &Path) -> &Path {
    let directory = std::env::current_dir().ok();
    directory.and_then(|directory| path.strip_prefix(directory).ok()).unwrap_or(path)
}

/// Returns whether a link in `/proc` refers to something that its text does not name, such as a
/// pipe from the shell or a deleted file.
fn is_kernel_handle(link: &Path, target: &Path) -> bool {
    let identity = |path: &Path| path.metadata().ok().map(|found| (found.dev(), found.ino()));
    link.starts_with("/proc") && identity(link) != identity(target)
}

/// Returns the error for a link in the value of an option that leads out of the project.
pub fn link_failure(path: &Path, target: &Path, option: &str) -> Failure {
    let [path, target] =
        [path, target].map(|path| escape_controls(&path.to_string_lossy()).into_owned());
    let message = format!("{path}: a symbolic link leads out of the project, to {target}");
    Failure::new(Exit::Usage, message).code(codes::PROJECT_OUTSIDE).hint(format!(
        "a step or a commit may have made this link; if you made it, pass its target to --{option}"
    ))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::io::Write as _;
    use std::os::unix::fs::symlink;

    use super::*;

    /// Creates `project/data` and `private`, and returns the real path of `project`.
    fn project(directory: &tempfile::TempDir) -> PathBuf {
        let root = directory.path().canonicalize().unwrap().join("project");
        fs::create_dir_all(root.join(".git")).unwrap();
        fs::write(root.join("data"), "inside").unwrap();
        fs::write(root.join("../private"), "outside").unwrap();
        root
    }

    fn read(path: &Path) -> io::Result<String> {
        io::read_to_string(open_selected(path)?)
    }

    #[test]
    fn a_file_that_becomes_a_link_after_its_check_is_not_opened() {
        let directory = tempfile::tempdir().unwrap();
        let path = project(&directory).join("data");
        assert_eq!(ResolvedPath::pinned(&path).target_outside_project(&[]), None);
        assert_eq!(read(&path).unwrap(), "inside");
        fs::remove_file(&path).unwrap();
        symlink("../private", &path).unwrap();
        assert!(read(&path).unwrap_err().to_string().contains(codes::PROJECT_LINK));
    }

    #[test]
    fn a_link_keeps_the_target_that_it_had_at_its_check() {
        let directory = tempfile::tempdir().unwrap();
        let path = project(&directory).join("link");
        symlink("data", &path).unwrap();
        assert_eq!(ResolvedPath::pinned(&path).target_outside_project(&[]), None);
        fs::remove_file(&path).unwrap();
        symlink("../private", &path).unwrap();
        assert_eq!(read(&path).unwrap(), "inside");
        assert!(ResolvedPath::current(&path).target_outside_project(&[]).is_some());
    }

    #[test]
    fn all_spellings_of_a_path_are_pinned_together() {
        let [plain, dotted, slashed] =
            ["file", "./file", "file/"].map(|path| key_of(path.as_ref()));
        assert!(plain == dotted && plain == slashed);
    }

    #[test]
    fn chains_loops_and_missing_directories_do_not_hide_a_link() {
        let directory = tempfile::tempdir().unwrap();
        let root = project(&directory);
        for (link, target) in [("out", ".."), ("chain", "out/private"), ("loop", "loop/loop")] {
            symlink(target, root.join(link)).unwrap();
        }
        for path in ["out/", "out/project/data", "chain", "loop", "missing/../chain"] {
            let resolved = ResolvedPath::current(&root.join(path));
            assert!(resolved.target_outside_project(&[]).is_some(), "{path}");
        }
        let typed = ResolvedPath::current(&root.join("../private"));
        assert_eq!(typed.target_outside_project(&[]), None);
    }

    #[test]
    fn a_pipe_from_the_shell_can_be_read() {
        let (reader, mut writer) = io::pipe().unwrap();
        writer.write_all(b"piped").unwrap();
        let file = ResolvedPath::current(&descriptor_path(&reader)).open().unwrap();
        drop(writer);
        assert_eq!(io::read_to_string(file).unwrap(), "piped");
    }
}
