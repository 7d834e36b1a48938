//! Finds the file `tenon.toml` of the current project from any of its subdirectories.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use crate::Project;

/// The name of the config file in the root directory of a project.
const FILE_NAME: &str = "tenon.toml";

/// Returns the working directory and its parents up to the root of the project, as relative paths.
/// The working directory is the empty path.
///
/// The files in these directories can start programs. Therefore, the result only contains the working
/// directory if another user controls a parent, or if the root is the user's home directory.
pub fn directories_up_to_root() -> Vec<PathBuf> {
    let here = std::env::current_dir().unwrap_or_default();
    let project = Project::containing(&here);
    let home = std::env::home_dir().and_then(|home| home.canonicalize().ok());
    let root = project.marked_root().filter(|root| Some(*root) != home.as_deref());
    let parents = here.ancestors().skip(1);
    let parents = parents.take_while(|dir| root.is_some_and(|root| dir.starts_with(root)));
    let parents: Vec<&Path> = parents.collect();
    let depth = if parents.iter().all(|dir| is_trusted(dir)) { parents.len() } else { 0 };
    (0..=depth).map(|count| std::iter::repeat_n("..", count).collect()).collect()
}

/// Returns whether a directory belongs to the current user or to root, and is not writable for
/// everyone.
fn is_trusted(dir: &Path) -> bool {
    let user = rustix::process::geteuid().as_raw();
    dir.metadata().is_ok_and(|it| [user, 0].contains(&it.uid()) && it.mode() & 0o002 == 0)
}

/// Returns the path of the project's config file, relative to the working directory. The file may
/// not exist.
pub fn find_file() -> PathBuf {
    directories_up_to_root().pop().unwrap_or_default().join(FILE_NAME)
}
