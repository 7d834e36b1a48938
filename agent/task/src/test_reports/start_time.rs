//! Distinguishes the files that the steps of an attempt have written from older ones.

use std::fs::Metadata;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tenon_confined::ConfinedDir;

/// The file in the directory of an attempt whose modification time is the start time.
const MARKER_FILE: &str = "reports-since";
/// The longest interval in which the kernel gives all changed files the same time.
const CLOCK_TICK: Duration = Duration::from_millis(10);

/// The moment after the agent has prepared the files of an attempt, and before its first step.
#[derive(Clone, Copy)]
pub struct StartTime(pub SystemTime);

impl StartTime {
    /// Stores the current time, and waits until files get a later one.
    pub async fn record(attempt_dir: &Path) -> io::Result<()> {
        ConfinedDir::open(attempt_dir)?.write(MARKER_FILE, b"", 0o600)?;
        tokio::time::sleep(CLOCK_TICK).await;
        Ok(())
    }

    pub fn read(attempt_dir: &Path) -> io::Result<StartTime> {
        ConfinedDir::open(attempt_dir)?.metadata(MARKER_FILE)?.modified().map(StartTime)
    }

    /// Returns whether a file was created or written after this time. No single time of the file
    /// shows this: `chown` updates the time of its status, and `tar` backdates its content.
    pub fn precedes(self, file: &Metadata) -> bool {
        // Some file systems only store whole seconds.
        let rounding = Duration::from_secs(u64::from(file.ctime_nsec() == 0));
        let start = self.0.duration_since(UNIX_EPOCH).unwrap_or_default().saturating_sub(rounding);
        let is_later =
            |time: io::Result<SystemTime>| time.is_ok_and(|time| time > UNIX_EPOCH + start);
        let changed = (file.ctime(), file.ctime_nsec());
        changed > (start.as_secs().cast_signed(), i64::from(start.subsec_nanos()))
            && (is_later(file.modified()) || is_later(file.created()))
    }
}

#[cfg(test)]
mod tests {
    use std::fs::{File, Permissions};
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[tokio::test]
    async fn only_written_files_are_new() {
        let dir = tempfile::tempdir().unwrap();
        let create = |name: &str| File::create(dir.path().join(name)).unwrap();
        let [old, lent, postdated, rewritten] = ["a", "b", "c", "d"].map(create);
        postdated.set_modified(SystemTime::now() + Duration::from_secs(3600)).unwrap();
        StartTime::record(dir.path()).await.unwrap();
        lent.set_permissions(Permissions::from_mode(0o666)).unwrap();
        rewritten.set_len(1).unwrap();
        let start = StartTime::read(dir.path()).unwrap();
        let files = [old, lent, postdated, rewritten, create("new")];
        let are_new = files.map(|file| start.precedes(&file.metadata().unwrap()));
        assert_eq!(are_new, [false, false, false, true, true]);
    }
}
