//! Finds claims that were kept so that a failed run can be resumed, but that were never used again.

#![expect(clippy::disallowed_methods, reason = "only lists the directories of runs")]

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use super::DataInUse;
use crate::directories::OWNER_FILE;

/// Returns the directories of failed runs whose workspace volumes (claims) have gone unused for at
/// least `keep`. These directories can be deleted.
pub fn expired_claims(
    runs: &Path,
    needed: &DataInUse,
    keep: Duration,
    now: SystemTime,
) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(runs) else { return Vec::new() };
    let mut found: Vec<PathBuf> = entries
        .flatten()
        .filter(|entry| {
            let name = entry.file_name();
            let is_needed = name.to_str().is_none_or(|name| needed.runs.contains(name));
            // When a directory is abandoned, its owner file is deleted. This sets the modification
            // time of the directory.
            let is_left = !entry.path().join(OWNER_FILE).exists();
            let left = entry.metadata().and_then(|meta| meta.modified());
            let is_old =
                left.is_ok_and(|left| now.duration_since(left).is_ok_and(|age| age >= keep));
            !is_needed && is_left && is_old
        })
        .map(|entry| entry.path())
        .collect();
    found.sort();
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::owner::{Owner, disown_directory, own_directory};

    #[test]
    fn only_old_unused_claims_expire() {
        let runs = tempfile::tempdir().unwrap();
        let hour = Duration::from_secs(3600);
        for name in ["left", "used", "owned"] {
            own_directory(&runs.path().join(name), &Owner::Process).unwrap();
        }
        disown_directory(&runs.path().join("left"));
        disown_directory(&runs.path().join("used"));
        let needed = DataInUse::of([], ["used".to_owned()]);
        let later = SystemTime::now() + 2 * hour;
        let outdated = |now| expired_claims(runs.path(), &needed, hour, now);
        assert!(outdated(SystemTime::now()).is_empty());
        assert_eq!(outdated(later), [runs.path().join("left")]);
        assert!(super::expired_claims(Path::new("/no/such"), &needed, hour, later).is_empty());
    }
}
