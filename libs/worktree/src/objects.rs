//! Checks that `.git/objects` does not lead to the commits of another repository.
//!
//! A step can add links or Git's file `info/alternates`. The next run would then get the messages
//! and file names of those commits.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use tenon_confined::ConfinedDir;

use crate::directories::MAX_GIT_POINTER_BYTES;

/// Git's variable with further object directories. The user allows a directory by listing it there.
const ALLOWED_VARIABLE: &str = "GIT_ALTERNATE_OBJECT_DIRECTORIES";
/// The number of directory levels below `objects` in which Git reads files.
const LEVELS: usize = 2;

/// Fails if an object directory refers to another one that the user has not allowed. Returns the real
/// paths of all these directories.
pub fn check_objects(objects: &Path) -> io::Result<Vec<PathBuf>> {
    if objects.is_symlink() {
        return Ok(vec![check_allowed(objects)?]);
    }
    check_links(objects, LEVELS)?;
    let others = read_alternates(objects)?.into_iter().map(|path| check_allowed(&path));
    std::iter::once(Ok(objects.to_owned())).chain(others).collect()
}

pub fn read_alternates(objects: &Path) -> io::Result<Vec<PathBuf>> {
    let directory = ConfinedDir::open_without_links(objects)?;
    let alternates = match directory.read("info/alternates", MAX_GIT_POINTER_BYTES) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        read => String::from_utf8(read?).map_err(io::Error::other)?,
    };
    let lines = alternates.split('\n').filter(|line| !line.is_empty() && !line.starts_with('#'));
    Ok(lines.map(|line| objects.join(line)).collect())
}

fn check_links(directory: &Path, levels: usize) -> io::Result<()> {
    for entry in directory.read_dir()? {
        let entry = entry?;
        let kind = entry.file_type()?;
        if kind.is_symlink() {
            check_allowed(&entry.path())?;
        } else if kind.is_dir() && levels > 0 {
            check_links(&entry.path(), levels - 1)?;
        }
    }
    Ok(())
}

fn check_allowed(path: &Path) -> io::Result<PathBuf> {
    let target = path.canonicalize().ok();
    let contains_target = |allowed: PathBuf| {
        let both = target.as_ref().zip(allowed.canonicalize().ok());
        both.is_some_and(|(target, allowed)| target.starts_with(allowed))
    };
    if std::env::split_paths(&std::env::var_os(ALLOWED_VARIABLE).unwrap_or_default())
        .any(contains_target)
        && let Some(target) = &target
    {
        return Ok(target.clone());
    }
    Err(io::Error::other(format!(
        "it uses the objects in {}; a step may have changed .git; if you have set this up, add that \
         directory to {ALLOWED_VARIABLE}",
        target.as_deref().unwrap_or(path).display()
    )))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn alternates_and_links_are_refused() {
        for name in ["info/alternates", "pack", "ab/cdef"] {
            let directory = tempfile::tempdir().unwrap();
            let objects = directory.path().canonicalize().unwrap();
            let path = objects.join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            check_objects(&objects).unwrap();
            if name == "info/alternates" {
                fs::write(path, "/other\n").unwrap();
            } else {
                symlink("/other", path).unwrap();
            }
            assert!(
                check_objects(&objects).unwrap_err().to_string().contains(ALLOWED_VARIABLE),
                "{name}"
            );
        }
    }
}
