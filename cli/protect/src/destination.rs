//! The new directory into which a command writes the files of a run.
//!
//! A running step may have this place mounted, and can replace it with a link at any time. The
//! directory is therefore checked after it was opened, and only used through its handle.

use std::ffi::OsStr;
use std::io::{self, ErrorKind};
use std::path::{Component, Path, PathBuf};

use tenon_blobs::is_marked_unfinished;
use tenon_confined::{ConfinedDir, descriptor_path};
use tenon_input::{ProjectDirectory, stays_below};
use tenon_process::exit::{Exit, Failure};

use crate::codes;

/// A directory that did not exist or was empty when it was checked.
#[derive(Clone)]
pub struct Destination {
    path: PathBuf,
    /// The part of `path` that the user has typed. The rest must not be a link.
    typed: PathBuf,
}

impl Destination {
    /// Checks the directory that the user has named, or a subdirectory of it. Fails if it contains
    /// files, or if it looks like a path in the project but a link leads out of it.
    pub fn new(typed: &Path, subdirectory: Option<&OsStr>) -> Result<Destination, Failure> {
        let path = subdirectory.map_or_else(|| typed.to_owned(), |name| typed.join(name));
        let destination = Destination { path, typed: typed.to_owned() };
        let path = &destination.path;
        if subdirectory.is_some() && path.is_symlink() {
            let message = format!("{} is a symbolic link", path.display());
            return Err(Failure::new(Exit::Usage, message).code(codes::PROJECT_LINK));
        }
        if destination.project().is_some_and(|project| !project.contains(path)) {
            return Err((destination.failure("a link leads out of the project"))
                .code(codes::PROJECT_OUTSIDE)
                .hint("to write there, pass the link's target to --to"));
        }
        destination.check_empty(path)?;
        Ok(destination)
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Creates and opens the directory, and repeats the checks for it.
    pub fn create(&self) -> Result<ConfinedDir, Failure> {
        let directory = self.open().map_err(|error| {
            Failure::new(Exit::Usage, format!("cannot create {}: {error}", self.path.display()))
        })?;
        self.check_empty(&descriptor_path(&directory))?;
        Ok(directory)
    }

    fn open(&self) -> io::Result<ConfinedDir> {
        let subdirectory = self.path.strip_prefix(&self.typed).unwrap_or(Path::new(""));
        let typed = Path::new(".").join(&self.typed);
        let Some(project) = self.project() else {
            std::fs::create_dir_all(&typed)?;
            return ProjectDirectory::open(&typed)?.create_directory(subdirectory);
        };
        let existing = typed.ancestors().find(|parent| parent.symlink_metadata().is_ok());
        let existing = existing.unwrap_or(&typed);
        let missing = typed.strip_prefix(existing).unwrap_or(Path::new(""));
        project.create_directory(&project.resolve(existing)?.join(missing).join(subdirectory))
    }

    /// Returns the project if the typed path is relative and, ignoring links, stays inside it.
    /// Links must then not lead out of the project.
    fn project(&self) -> Option<ProjectDirectory> {
        let is_upward =
            |part: &Component<'_>| matches!(part, Component::CurDir | Component::ParentDir);
        let start: PathBuf = self.typed.components().take_while(is_upward).collect();
        let project = ProjectDirectory::containing(Path::new(".")).ok()?;
        let is_inside =
            stays_below(self.typed.strip_prefix(&start).ok()?) && project.contains(&start);
        is_inside.then_some(project)
    }

    /// Fails if the directory contains files, unless they are from an interrupted download.
    fn check_empty(&self, directory: &Path) -> Result<(), Failure> {
        match std::fs::read_dir(directory).map(|mut entries| entries.next().is_none()) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            Err(error) => Err(self.failure(&error.to_string())),
            Ok(is_empty) if is_empty || is_marked_unfinished(directory) => Ok(()),
            Ok(_) => Err((self.failure("the directory is not empty"))
                .hint("select a directory that does not exist yet")),
        }
    }

    fn failure(&self, why: &str) -> Failure {
        Failure::new(Exit::Usage, format!("{}: {why}", self.path.display()))
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn a_link_that_appears_after_the_check_is_not_followed() {
        let root = tempfile::tempdir().unwrap();
        let [parent, empty, full] = ["to", "empty", "full"].map(|name| root.path().join(name));
        fs::create_dir_all(full.join("marker")).unwrap();
        fs::create_dir(&empty).unwrap();
        fs::create_dir(&parent).unwrap();

        let artifact = Destination::new(&parent, Some("dist".as_ref())).unwrap();
        symlink(&empty, artifact.path()).unwrap();
        assert!(artifact.create().unwrap_err().message.contains("dist is a symbolic link"));

        let typed = Destination::new(&parent.join("copy"), None).unwrap();
        symlink(&full, typed.path()).unwrap();
        assert!(typed.create().unwrap_err().message.contains("not empty"));
    }
}
