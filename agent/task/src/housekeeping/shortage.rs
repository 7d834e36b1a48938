//! Decides how urgently an agent must free disk space.
//!
//! Both levels lie above the free space that the agent needs to accept tasks. It therefore deletes
//! its caches before it reports a full disk.

use std::path::Path;

/// Without a configured floor, the agent keeps a twentieth of the disk free, up to this many bytes.
const MAX_DEFAULT_FLOOR_BYTES: u64 = 256 << 20;
/// The floor for free inodes is a twentieth of all inodes, up to this number.
const MAX_FLOOR_INODES: u64 = 100_000;

/// How much a disk lacks free bytes or inodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Shortage {
    None,
    /// Less than twice the floor is free. Files that no run is about to use must go.
    Mild,
    /// Less than 1.25 times the floor is free. All files that can be restored must go.
    Severe,
}

impl Shortage {
    /// Examines the disk that contains `path`. `floor` is the number of free bytes below which the
    /// agent accepts no tasks.
    pub fn measure(path: &Path, floor: u64) -> Shortage {
        let Ok(disk) = rustix::fs::statvfs(path) else { return Shortage::None };
        let bytes = [disk.f_bavail, disk.f_blocks].map(|it| it.saturating_mul(disk.f_frsize));
        Shortage::of(bytes, [disk.f_favail, disk.f_files], floor)
    }

    /// Each array has the free and the total amount. File systems without a limit report a total of 0.
    fn of([free, total]: [u64; 2], [free_inodes, inodes]: [u64; 2], floor: u64) -> Shortage {
        let level = |free: u64, floor: u64| match free {
            _ if free < floor.saturating_add(floor / 4) => Shortage::Severe,
            _ if free < floor.saturating_mul(2) => Shortage::Mild,
            _ => Shortage::None,
        };
        let floor = match total {
            0 => 0,
            _ => floor.max((total / 20).min(MAX_DEFAULT_FLOOR_BYTES)),
        };
        level(free, floor).max(level(free_inodes, (inodes / 20).min(MAX_FLOOR_INODES)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shortage_begins_above_the_floor() {
        for (bytes, inodes, floor, expected) in [
            ([200, 1000], [0, 0], 100, Shortage::None),
            ([199, 1000], [0, 0], 100, Shortage::Mild),
            ([124, 1000], [0, 0], 100, Shortage::Severe),
            ([60, 1000], [0, 0], 0, Shortage::Severe),
            ([900, 1000], [60, 1000], 100, Shortage::Severe),
            ([1 << 30, 1 << 40], [1 << 20, 1 << 30], 0, Shortage::None),
            ([0, 0], [0, 0], 100, Shortage::None),
        ] {
            assert_eq!(Shortage::of(bytes, inodes, floor), expected, "{bytes:?} {inodes:?}");
        }
    }
}
