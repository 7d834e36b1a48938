//! Records the attempts that have begun to change a claim, but have not finished.
//!
//! A restored cluster does not know the attempts that started after its backup, and would take their
//! half-written files for those of the claim. The agent therefore discards such directories when its
//! cluster is replaced. For `claims/NAME`, the directory `workspaces/NAME.writers` contains one empty
//! file for each unfinished attempt.
//!
//! A writer can change a file through a memory map without changing its times, after the save of a
//! parallel task has read it. `workspaces/NAME.certain` therefore keeps the index from before the first
//! writer, until a save has read the newer files again after the last one.

#![expect(clippy::disallowed_methods, reason = "no container mounts these files")]

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use tenon_blobs::SnapshotIndex;
use tenon_proto::agent::v1::AttemptId;
use tenon_task::directories::{OWNER_FILE, entries, make_dir};
use tenon_task::owner::{Owner, directories_of};
use tenon_task::pod::{attempt_key, runs_dir};

use super::marker::{self, Marker, beside, sync_parent};
use super::notes::Notes;

const SUFFIX: &str = "writers";
const CERTAIN_SUFFIX: &str = "certain";

fn file_of(dir: &Path, attempt: &AttemptId) -> PathBuf {
    beside(dir, SUFFIX).join(attempt_key(attempt))
}

/// Records that an attempt starts to change the claim in `dir`. It replaces the writers that no
/// longer run, because their files become part of its own result.
pub(super) fn begin(dir: &Path, attempt: &AttemptId, notes: &Notes) -> io::Result<()> {
    let (writers, own) = (beside(dir, SUFFIX), file_of(dir, attempt));
    if !writers.is_dir() {
        make_dir(&writers, 0o700)?;
        sync_parent(&writers)?;
    }
    File::create(&own)?;
    sync_parent(&own)?;
    let certain = beside(dir, CERTAIN_SUFFIX);
    // An index is only ever replaced, so the link keeps its present content.
    if fs::hard_link(marker::index(dir), &certain).is_err() && !certain.exists() {
        File::create(&certain)?;
    }
    for writer in entries(&writers)? {
        if !notes.contains(&writer.file_name().to_string_lossy()) {
            remove(&writer.path())?;
        }
    }
    Ok(())
}

/// Records that an attempt has finished its changes of the claim in `dir`.
pub(super) fn finish(dir: &Path, attempt: &AttemptId) -> io::Result<()> {
    remove(&file_of(dir, attempt))
}

/// Returns whether all attempts have finished their changes of the claim in `dir`.
pub(super) fn have_finished(dir: &Path) -> bool {
    entries(&beside(dir, SUFFIX)).is_ok_and(|writers| writers.is_empty())
}

/// Returns the index of a claim, without the files that were read while a writer was running.
pub(super) fn load_certain_index(dir: &Path) -> Option<SnapshotIndex> {
    let (mut index, certain) =
        (SnapshotIndex::load(&marker::index(dir))?, beside(dir, CERTAIN_SUFFIX));
    if certain.exists() {
        index.keep_only_known_by(&SnapshotIndex::load(&certain).unwrap_or_default());
    }
    Some(index)
}

/// Records that the whole index of a claim is certain, unless a writer has started since it was made.
pub(super) fn confirm_index(dir: &Path) {
    if have_finished(dir) {
        // If the file stays, some files are only read again.
        let _ = fs::remove_file(beside(dir, CERTAIN_SUFFIX));
    }
}

/// Forgets all writers of a directory whose files are replaced.
pub(super) fn clear(dir: &Path) -> io::Result<()> {
    let _ = fs::remove_file(beside(dir, CERTAIN_SUFFIX));
    entries(&beside(dir, SUFFIX))?.into_iter().try_for_each(|writer| remove(&writer.path()))
}

/// Gives the directories of runs, which contain their claims, to another incarnation of an agent.
/// That incarnation would otherwise delete them. It does not use the claims that an interrupted task
/// has changed.
pub fn hand_over_runs(data_dir: &Path, from: &Owner, to: &Owner) -> io::Result<()> {
    let previous = from.name();
    for run in directories_of(&runs_dir(data_dir), |owner| owner == previous)? {
        discard_unfinished_claims(&run)?;
        fs::write(run.join(OWNER_FILE), to.name())?;
    }
    Ok(())
}

/// Prevents further use of the claims with unfinished writers in the directory of a run. The next
/// task gets the claim's snapshot instead.
fn discard_unfinished_claims(run_dir: &Path) -> io::Result<()> {
    for claim in entries(&run_dir.join("claims"))? {
        let dir = claim.path();
        if entries(&beside(&dir, SUFFIX))?.into_iter().next().is_some() {
            tracing::warn!(path = %dir.display(), "discarding the files of an interrupted task");
            Marker::remove(&dir)?;
        }
    }
    Ok(())
}

fn remove(file: &Path) -> io::Result<()> {
    match fs::remove_file(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
