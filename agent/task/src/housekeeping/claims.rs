//! Finds claims that were kept so that a failed run can be resumed, but that were never used again,
//! or that keep the agent from accepting tasks.

#![expect(clippy::disallowed_methods, reason = "only lists the directories of runs")]

use std::cmp::Reverse;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use tenon_confined::ConfinedDir;

use super::DataInUse;
use super::disk::Disk;
use crate::directories::OWNER_FILE;

/// Returns the directories of failed runs that must be deleted: the expired ones, and then the
/// largest others while the disk has too little space. Delete each before you ask for the next.
pub async fn removable_claims(
    runs: PathBuf,
    needed: &DataInUse,
    keep: Duration,
) -> impl Iterator<Item = PathBuf> + use<> {
    let now = SystemTime::now();
    let expired = expired_claims(&runs, needed, keep, now);
    let mut others = expired_claims(&runs, needed, Duration::ZERO, now);
    others.retain(|dir| expired.binary_search(dir).is_err());
    let floor = needed.free_bytes;
    let lacks_space = move || Disk::for_path(&runs).is_ok_and(|disk| disk.free < floor);
    let largest = match lacks_space() {
        true => tokio::task::spawn_blocking(|| largest_first(others)).await.unwrap_or_default(),
        false => Vec::new(),
    };
    let all = expired.into_iter().chain(largest.into_iter().take_while(move |_| lacks_space()));
    // A run can have started in the meantime.
    all.filter(|dir| !dir.join(OWNER_FILE).exists())
}

fn largest_first(mut dirs: Vec<PathBuf>) -> Vec<PathBuf> {
    dirs.sort_by_cached_key(|dir| Reverse(ConfinedDir::open(dir).map_or(0, |it| it.used_bytes())));
    dirs
}

/// Returns the sorted directories of failed runs whose workspace volumes (claims) have gone unused
/// for at least `keep`.
fn expired_claims(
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

    #[tokio::test]
    async fn a_lack_of_space_removes_the_largest_unused_claims_first() {
        let runs = tempfile::tempdir().unwrap();
        for (name, kilobytes) in [("a", 10), ("b", 300), ("c", 100), ("used", 500)] {
            fs::create_dir(runs.path().join(name)).unwrap();
            fs::write(runs.path().join(name).join("file"), vec![1; kilobytes * 1000]).unwrap();
        }
        let removed = async |free_bytes| {
            let needed = DataInUse { free_bytes, ..DataInUse::of([], ["used".to_owned()]) };
            let dirs = removable_claims(runs.path().to_owned(), &needed, Duration::MAX).await;
            dirs.map(|dir| dir.file_name().unwrap().to_owned()).collect::<Vec<_>>()
        };
        assert!(removed(0).await.is_empty());
        assert_eq!(removed(u64::MAX).await, ["b", "c", "a"]);
    }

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
