//! Opens the files to which a native step's output is copied. Earlier steps can have left links there.

use std::ffi::OsStr;
use std::fs::{self, File, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, chown};
use std::path::{Path, PathBuf};

use tenon_confined::{ConfinedDir, descriptor_path};

/// Opens a file, and creates its missing parents. Fails at any link, except for the agent's own links
/// in `steps_dir`.
pub fn open(path: &Path, steps_dir: &Path, options: &mut OpenOptions) -> io::Result<File> {
    let path = std::path::absolute(path)?;
    let path = resolve_step_link(&path, steps_dir).unwrap_or(path);
    let missing: Vec<&Path> = path.ancestors().take_while(|part| !part.exists()).collect();
    let (parent, name) = split(&path)?;
    let parent = ConfinedDir::create_without_links(parent)?;
    // Without `O_NONBLOCK`, a named pipe would block the step before its timeout applies.
    options.custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK);
    let file = options.open(descriptor_path(&parent).join(name))?;
    for created in missing.into_iter().rev() {
        // Only root can change owners. Any other user is already the user of the other steps.
        let _ = share_like_parent(created);
    }
    Ok(file)
}

/// Resolves the link in a path such as `/tekton/steps/step-NAME/results/RESULT`.
fn resolve_step_link(path: &Path, steps_dir: &Path) -> Option<PathBuf> {
    let mut parts = path.strip_prefix(steps_dir).ok()?.iter();
    let step_dir = fs::read_link(steps_dir.join(parts.next()?)).ok()?;
    Some(step_dir.join(parts))
}

/// Gives a new entry the owner and the write permissions of its directory, so that later steps can
/// change it.
fn share_like_parent(path: &Path) -> io::Result<()> {
    let (parent, name) = split(path)?;
    let parent = ConfinedDir::open_without_links(parent)?;
    let (entry, model) =
        (parent.find_without_links(name)?, fs::metadata(descriptor_path(&parent))?);
    let mode = entry.metadata.mode() | (model.mode() & 0o022);
    fs::set_permissions(descriptor_path(&entry), Permissions::from_mode(mode))?;
    chown(descriptor_path(&entry), Some(model.uid()), Some(model.gid()))
}

fn split(path: &Path) -> io::Result<(&Path, &OsStr)> {
    Ok(path.parent().zip(path.file_name()).ok_or(io::ErrorKind::InvalidInput)?)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    fn can_open(root: &Path, path: &str) -> bool {
        open(&root.join(path), &root.join("steps"), OpenOptions::new().append(true).create(true))
            .is_ok()
    }

    #[test]
    fn only_the_links_of_the_agent_are_followed() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path();
        assert!(can_open(root, "new/log"));
        symlink("new", root.join("directory")).unwrap();
        symlink("new/log", root.join("file")).unwrap();
        assert!(!can_open(root, "directory/log") && !can_open(root, "file"));

        fs::create_dir(root.join("steps")).unwrap();
        symlink(root, root.join("steps/step-a")).unwrap();
        assert!(can_open(root, "steps/step-a/new/log") && !can_open(root, "steps/step-a/file"));
    }

    #[test]
    fn later_steps_can_change_the_new_files() {
        let root = tempfile::tempdir().unwrap();
        fs::set_permissions(root.path(), Permissions::from_mode(0o777)).unwrap();
        let _ = chown(root.path(), Some(1000), None);
        assert!(can_open(root.path(), "new/log"));
        let writers = |path: &str| {
            let found = root.path().join(path).metadata().unwrap();
            (found.uid(), found.mode() & 0o222)
        };
        assert_eq!(["new", "new/log"].map(writers), [writers("."); 2]);
    }
}
