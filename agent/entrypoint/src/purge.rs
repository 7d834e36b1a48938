//! The command `purge`. It deletes the content of directories, but not the directories themselves.
//! Symbolic links are not followed.

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

use tenon_confined::ConfinedDir;

/// Deletes the content of the given directories, but not the directories themselves. Errors do not
/// stop the deletion, but cause the exit code 1.
pub fn purge(directories: impl Iterator<Item = OsString>) -> ExitCode {
    let mut code = ExitCode::SUCCESS;
    for directory in directories {
        if let Err(error) = delete_content(Path::new(&directory)) {
            eprintln!("tenon-entrypoint: {}: {error}", directory.display());
            code = ExitCode::FAILURE;
        }
    }
    code
}

fn delete_content(directory: &Path) -> std::io::Result<()> {
    let mut first_error = None;
    let directory = ConfinedDir::open(directory)?;
    for (name, _) in directory.entries()? {
        if let Err(error) = directory.remove_tree(name) {
            first_error.get_or_insert(error);
        }
    }
    first_error.map_or(Ok(()), Err)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn the_content_is_deleted_but_not_the_targets_of_links() {
        let directory = tempfile::tempdir().unwrap();
        let (full, other) = (directory.path().join("full"), directory.path().join("other"));
        fs::create_dir_all(full.join("a/b")).unwrap();
        fs::create_dir(&other).unwrap();
        fs::write(other.join("kept"), "").unwrap();
        fs::write(full.join("a/b/file"), "").unwrap();
        std::os::unix::fs::symlink(&other, full.join("link")).unwrap();
        delete_content(&full).unwrap();
        assert_eq!(fs::read_dir(&full).unwrap().count(), 0);
        assert!(other.join("kept").exists());
        assert!(delete_content(&directory.path().join("absent")).is_err());
    }
}
