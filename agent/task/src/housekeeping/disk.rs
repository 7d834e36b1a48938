//! Measures the free disk space that new work needs, and finds the directory in which Docker stores
//! images.

use std::path::{Path, PathBuf};

pub use tenon_journal::disk::Space as Disk;

/// The default sockets and the default data directory of a containerd that was installed separately
/// from Docker.
const SYSTEM_CONTAINERD: ([&str; 2], &str) = (
    ["/run/containerd/containerd.sock", "/var/run/containerd/containerd.sock"],
    "/var/lib/containerd",
);

/// Returns the directory in which a Docker daemon stores images.
///
/// This is either the daemon's root directory or a containerd directory, as in new Docker 29
/// installations. If the daemon started containerd itself, the containerd directory is under the
/// daemon's root.
pub fn images_below(root: &Path, driver: &[Vec<String>], containerd: Option<&str>) -> PathBuf {
    let is_with_containerd = driver.iter().any(|pair| {
        matches!(&pair[..], [name, kind] if name == "driver-type" && kind.contains("containerd"))
    });
    let (sockets, directory) = SYSTEM_CONTAINERD;
    match containerd {
        _ if !is_with_containerd => root.to_owned(),
        Some(socket) if !sockets.contains(&socket) => root.join("containerd/daemon"),
        _ => PathBuf::from(directory),
    }
}

/// The free disk space that the agent needs before it accepts new work.
#[derive(Clone, Debug, Default)]
pub struct FreeSpaceLimit {
    /// One path on each disk that must have enough free space.
    pub places: Vec<PathBuf>,
    /// The required free space on each disk in bytes. 0 disables the check.
    pub bytes: u64,
}

impl FreeSpaceLimit {
    /// Returns the smallest amount of free space across the disks, in bytes. Returns `None` if the
    /// check is disabled or no disk can be read.
    pub fn free(&self) -> Option<u64> {
        if self.bytes == 0 {
            return None;
        }
        self.places.iter().filter_map(|place| Some(Disk::for_path(place).ok()?.free)).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn image_directory_depends_on_the_storage_driver() {
        let root = Path::new("/data/docker");
        let pair = |name: &str, value: &str| vec![vec![name.to_owned(), value.to_owned()]];
        let old = pair("Backing Filesystem", "extfs");
        let new = pair("driver-type", "io.containerd.snapshotter.v1");
        let system = Some("/run/containerd/containerd.sock");
        let own = Some("/var/run/docker/containerd/containerd.sock");
        for (driver, socket, expected) in [
            (&old, system, "/data/docker"),
            (&new, system, "/var/lib/containerd"),
            (&new, None, "/var/lib/containerd"),
            (&new, own, "/data/docker/containerd/daemon"),
        ] {
            assert_eq!(images_below(root, driver, socket), Path::new(expected));
        }
    }

    #[test]
    fn free_space_ignores_missing_paths() {
        let places = vec![PathBuf::from("/no/such/place"), PathBuf::from("/")];
        assert_eq!(FreeSpaceLimit { places: places.clone(), bytes: 0 }.free(), None);
        assert!(FreeSpaceLimit { places, bytes: 1 }.free().is_some());
    }
}
