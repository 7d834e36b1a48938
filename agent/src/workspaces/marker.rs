//! Marker files, which identify the version of a claim that a directory contains. They prevent that
//! an outdated copy of a claim is used. A marker only exists if the directory is complete.
//!
//! For `claims/NAME` in the directory of a run, there are the files `workspaces/NAME.home` and
//! `workspaces/NAME.index`. The index allows the next save to skip unchanged files.

#![expect(clippy::disallowed_methods, reason = "no container mounts these files")]

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use tenon_proto::agent::v1::ClaimUse;
use tenon_proto::agent::v1::claim_use::{From, Kind};
use tenon_task::directories::make_dir;
use tenon_task::owner::boot_id;

use super::is_whole;

/// The version of a copy that its attempt can change. No other attempt expects it.
const PRIVATE: &str = "private";

/// Identifies which version of a persistent workspace (claim) a directory contains.
///
/// It consists of the owning run's ID, the number of times the workspace has moved between agents,
/// and the machine's boot ID. The marker of a copy also names its snapshot.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Marker {
    home: String,
    boot: String,
}

impl Marker {
    /// Returns the marker for the version of a claim that the coordinator expects.
    pub fn of(claim_use: &ClaimUse) -> Marker {
        let mut home = format!("{} {}", claim_use.owner, claim_use.moves);
        if let (Kind::Copy, Some(From::Snapshot(snapshot))) = (claim_use.kind(), &claim_use.from) {
            home = format!("{home} {snapshot}");
        }
        Marker { home, boot: boot_id() }
    }

    /// Returns whether `dir` contains the expected version of a workspace.
    ///
    /// A reboot may have lost files. After one, the directory is only trusted if there is no
    /// snapshot to restore instead.
    pub fn matches(&self, dir: &Path, claim_use: &ClaimUse) -> bool {
        let has_copy = matches!(claim_use.from, Some(From::Snapshot(_)));
        let is_current =
            |found: Marker| found.home == self.home && (found.boot == self.boot || !has_copy);
        !is_private(claim_use) && Marker::read(dir).is_some_and(is_current) && is_whole(dir)
    }

    /// Returns whether `dir` had the expected version, possibly before a reboot.
    pub fn has_same_version(&self, dir: &Path) -> bool {
        Marker::read(dir).is_some_and(|found| found.home == self.home) && is_whole(dir)
    }

    /// Returns whether the machine has restarted since `dir` got its files.
    pub fn is_of_earlier_boot(dir: &Path) -> bool {
        Marker::read(dir).is_none_or(|found| found.boot != boot_id())
    }

    fn read(dir: &Path) -> Option<Marker> {
        let found = fs::read_to_string(beside(dir, "home")).ok()?;
        let (home, boot) = found.trim_end().rsplit_once(' ')?;
        Some(Marker { home: home.to_owned(), boot: boot.to_owned() })
    }

    /// Writes the marker file that records which workspace version `dir` contains.
    pub fn write(&self, dir: &Path, claim_use: &ClaimUse) -> io::Result<()> {
        let home = if is_private(claim_use) { PRIVATE } else { &self.home };
        let (file, text) = (beside(dir, "home"), format!("{home} {}\n", self.boot));
        match claim_use.kind() {
            Kind::Copy => fs::write(file, text),
            Kind::Home | Kind::RepairedHome => write_durably(&file, text.as_bytes()),
        }
    }

    /// Records that an attempt has just used `dir`.
    pub fn touch(dir: &Path) {
        // Without the new time, the directory is only evicted earlier.
        let _ = File::open(beside(dir, "home")).and_then(|it| it.set_modified(SystemTime::now()));
    }

    /// Returns the time since an attempt has used `dir`. It is the maximum if none can use it.
    pub fn unused_for(dir: &Path) -> Duration {
        let used = fs::metadata(beside(dir, "home")).and_then(|found| found.modified());
        used.map_or(Duration::MAX, |used| used.elapsed().unwrap_or_default())
    }

    /// Removes the marker and the index of a directory that is about to be deleted.
    pub fn discard(dir: &Path) -> io::Result<()> {
        let _ = fs::remove_file(index(dir));
        Marker::remove(dir)
    }

    /// Removes the marker of a claim's directory, so that no attempt uses the content of the
    /// directory any more. After a reboot, also removes the index, because files may have been lost.
    pub fn remove(dir: &Path) -> io::Result<()> {
        if Marker::is_of_earlier_boot(dir) {
            // Most directories have no index yet.
            let _ = fs::remove_file(index(dir));
        }
        // Only the marker of a home, which has two words, would be trusted after a reboot.
        let is_copy = Marker::read(dir).is_some_and(|found| found.home.split(' ').count() != 2);
        let file = beside(dir, "home");
        if let Some(parent) = file.parent() {
            make_dir(parent, 0o700)?;
        }
        match fs::remove_file(&file) {
            Ok(()) if is_copy => Ok(()),
            Ok(()) => sync_parent(&file),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(error),
        }
    }
}

fn is_private(claim_use: &ClaimUse) -> bool {
    claim_use.kind() == Kind::Copy && claim_use.save
}

/// Returns the path of the index of a workspace's last snapshot. The next snapshot uses it to skip
/// unchanged files.
pub(super) fn index(dir: &Path) -> PathBuf {
    beside(dir, "index")
}

/// Returns the path of a metadata file for the workspace directory `dir`. `what` is the file
/// extension.
pub(super) fn beside(dir: &Path, what: &str) -> PathBuf {
    let name = dir.file_name().unwrap_or_default().to_string_lossy();
    let run = dir.parent().and_then(Path::parent).unwrap_or(dir);
    run.join("workspaces").join(format!("{name}.{what}"))
}

/// Writes a file so that it has either the old or the new content, even after a power failure.
pub(super) fn write_durably(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let draft = path.with_extension("draft");
    let mut file = File::create(&draft)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(&draft, path)?;
    sync_parent(path)
}

/// Syncs the file system that contains a directory.
pub(super) fn sync_all(dir: &Path) -> io::Result<()> {
    Ok(rustix::fs::syncfs(File::open(dir)?)?)
}

pub(super) fn sync_parent(path: &Path) -> io::Result<()> {
    match path.parent() {
        Some(parent) => File::open(parent)?.sync_all(),
        None => Ok(()),
    }
}
