//! Measures the free disk space that new work needs, and finds the directory in which Docker stores
//! images.

use std::path::{Path, PathBuf};

pub use tenon_journal::disk::Space as Disk;

/// The number of free inodes that the agent needs on each disk. On a tiny disk, a twentieth of all
/// inodes is enough.
const MIN_FREE_INODES: u64 = 1000;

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
        Some(self.fullest_disk()?.free)
    }

    /// Returns the disk with the least free space, or `None` if no disk can be read.
    pub fn fullest_disk(&self) -> Option<Disk> {
        let disks = self.places.iter().filter_map(|place| Disk::for_path(place).ok());
        disks.min_by_key(|disk| disk.free)
    }

    /// Returns why the agent accepts no new work: the backend's `trouble`, or else a disk without free
    /// inodes. Empty if the agent is ready.
    pub fn not_ready_because(&self, trouble: String) -> String {
        let is_exhausted = |place: &&PathBuf| {
            rustix::fs::statvfs(*place).is_ok_and(|disk| lacks_inodes(disk.f_favail, disk.f_files))
        };
        match self.places.iter().find(is_exhausted) {
            Some(place) if trouble.is_empty() => {
                format!("the disk of {} has too few free inodes; delete files", place.display())
            }
            _ => trouble,
        }
    }
}

/// File systems that allocate inodes on demand report a `total` of 0, and never lack them.
fn lacks_inodes(free: u64, total: u64) -> bool {
    free < MIN_FREE_INODES.min(total / 20)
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
    fn only_a_disk_with_a_fixed_number_of_inodes_can_lack_them() {
        for (free, total, expected) in [
            (0, 0, false),
            (999, 1 << 20, true),
            (1000, 1 << 20, false),
            (0, 500, true),
            (400, 500, false),
        ] {
            assert_eq!(lacks_inodes(free, total), expected, "{free} of {total}");
        }
    }

    #[test]
    fn free_space_ignores_missing_paths() {
        let places = vec![PathBuf::from("/no/such/place"), PathBuf::from("/")];
        assert_eq!(FreeSpaceLimit { places: places.clone(), bytes: 0 }.free(), None);
        assert!(FreeSpaceLimit { places, bytes: 1 }.free().is_some());
    }
}
