//! The check with which a helper container confirms that Docker has mounted the intended
//! directories.
//!
//! For each directory, the container has two mounts: the directory itself ([`pinned_path`]), and the
//! volume that must contain it ([`root_path`]).

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use tenon_confined::ConfinedDir;

/// The line that the helper container prints if all mounts are correct.
pub const CONFIRMED: &str = "confirmed";

/// Returns the path at which the helper container sees the directory with this number.
#[must_use]
pub fn pinned_path(number: usize) -> String {
    format!("/pinned/{number}")
}

/// Returns the path at which the helper container sees the volume of the directory with this
/// number.
#[must_use]
pub fn root_path(number: usize) -> String {
    format!("/roots/{number}")
}

/// Checks that `mounted` is the directory that `path` names in the volume `root`.
///
/// # Errors
/// Fails if it is another directory, or if `path` contains a symbolic link.
pub fn check(mounted: &Path, root: &Path, path: &Path) -> io::Result<()> {
    let expected = ConfinedDir::open(root)?.find_without_links(path)?.metadata;
    let mounted = std::fs::metadata(mounted)?;
    if (expected.dev(), expected.ino()) != (mounted.dev(), mounted.ino()) {
        return Err(io::Error::other(format!("{path:?} was replaced")));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mount_that_a_link_has_redirected_is_detected() {
        let base = tempfile::tempdir().unwrap();
        let [volume, sub, outside] = ["volume", "volume/sub", "outside"].map(|name| {
            std::fs::create_dir(base.path().join(name)).unwrap();
            base.path().join(name)
        });
        std::os::unix::fs::symlink(&outside, volume.join("link")).unwrap();
        check(&sub, &volume, "sub".as_ref()).unwrap();
        assert!(check(&outside, &volume, "link".as_ref()).is_err(), "the link still exists");
        assert!(check(&outside, &volume, "sub".as_ref()).is_err(), "the link was swapped back");
        std::os::unix::fs::symlink("sub", volume.join("inside")).unwrap();
        assert!(check(&sub, &volume, "inside".as_ref()).is_err(), "the plan has no links");
    }
}
