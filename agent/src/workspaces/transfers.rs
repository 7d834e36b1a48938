//! Restores and saves the directory of one claim.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use tenon_blobs::{Error, Ignore, MetaEditor, Options, SnapshotId, SnapshotIndex};
use tenon_proto::agent::v1::claim_use::{From, Kind};
use tenon_proto::agent::v1::{ClaimUse, Transfer};
use tenon_task::access_grants;
use tenon_task::backend::Sink;
use tenon_task::cancel::Cancel;
use tenon_task::directories::{make_dir, remove_tree_async, user};
use tenon_task::private_files::restore_attributes;
use tenon_task::transfers::{Patience, Purpose, millis};

use super::downloads::CachedSource;
use super::owners::{MAX_PORTABLE_ID, Owners};
use super::{ClaimError, ClaimStore, marker};

const OWNERS_NEEDED: &str = "some files are private to a user whose ID only exists on this agent";

impl ClaimStore {
    fn open_transfer(&self, patience: &Patience) -> Arc<CachedSource> {
        Arc::new(CachedSource::new(self.downloads.clone(), (self.chunks)(patience)))
    }

    /// Makes a directory equal to a snapshot. A copy is not synced, because no task uses it after a
    /// reboot. Also returns the owners in a home that the agent has not been allowed to set.
    pub(super) async fn restore(
        &self,
        id: SnapshotId,
        (dir, kind): (&Path, Kind),
        sink: &dyn Sink,
        cancel: &Cancel,
    ) -> Result<(Transfer, Owners), ClaimError> {
        let began = Instant::now();
        // The agent cannot change files of other users, so the directory is created again.
        if user() != 0 {
            self.remove_or_move(dir).await?;
        }
        make_dir(dir, 0o777)?;
        let patience = Patience::new(Purpose::Restore, cancel);
        let (source, to) = (self.open_transfer(&patience), dir.to_owned());
        let (chunks, lacks_space) = (source.clone(), self.lacks_space.clone());
        let restored = patience.retry(Some(sink), move |options| {
            let (file, options) =
                (marker::index(&to), Options { sync: kind != Kind::Copy, ..options.clone() });
            let index = SnapshotIndex::load(&file);
            let restored = tenon_blobs::restore(id, &to, &*chunks, index.as_ref(), &options);
            if matches!(restored, Err(Error::NoSpace { .. })) {
                lacks_space.store(true, Ordering::Relaxed);
            }
            let restored = restored?;
            restored.index.store(&file)?;
            if user() == 0 || kind == Kind::Copy {
                return Ok((restored.bytes, Vec::new()));
            }
            Ok((restored.bytes, tenon_blobs::list_other_owners(id, &*chunks, &options)?))
        });
        let (bytes, owners) = restored.await.map_err(|error| match error {
            Error::Cancelled => ClaimError::Stopped,
            error => ClaimError::Restore(error),
        })?;
        let (snapshot, new_bytes) = (id.to_string(), source.downloaded_bytes());
        Ok((Transfer { snapshot, bytes, new_bytes, duration_ms: millis(began) }, owners))
    }

    /// Like [`ClaimStore::restore`], but leaves the directory unchanged if the restore fails.
    #[expect(clippy::disallowed_methods, reason = "steps cannot replace the root of a claim")]
    pub(super) async fn restore_beside(
        &self,
        id: SnapshotId,
        dir: &Path,
        sink: &dyn Sink,
        cancel: &Cancel,
    ) -> Result<(Transfer, Owners), ClaimError> {
        let new = marker::beside(dir, "new");
        let restored = self.restore(id, (&new, Kind::Home), sink, cancel).await;
        if restored.is_err() {
            remove_tree_async(&new).await?;
            return restored;
        }
        marker::Marker::remove(dir)?;
        self.remove_or_move(dir).await?;
        std::fs::rename(&new, dir)?;
        std::fs::rename(marker::index(&new), marker::index(dir))?;
        restored
    }

    /// Saves a home as a whole, and a copy as a layer. A text says why the next tasks should use
    /// the home itself rather than its snapshot.
    pub(super) async fn save(
        &self,
        dir: &Path,
        claim: &ClaimUse,
        sink: Option<&dyn Sink>,
        cancel: &Cancel,
    ) -> Result<(Transfer, String), Error> {
        let (began, is_home) = (Instant::now(), claim.kind() != Kind::Copy);
        let patience = Patience::new(Purpose::Save, cancel);
        let (chunks, from, claim) = (self.open_transfer(&patience), dir.to_owned(), claim.clone());
        let needs_owners = Arc::new(AtomicBool::new(false));
        let meta_editor = private_attributes(needs_owners.clone());
        let saved = patience.retry(sink, move |options| {
            let options = &Options { meta_editor: meta_editor.clone(), ..options.clone() };
            let file = marker::index(&from);
            let index = SnapshotIndex::load(&file).filter(|_| claim.kind() != Kind::RepairedHome);
            let saved = match claim.kind() {
                Kind::Home | Kind::RepairedHome => {
                    let saved = tenon_blobs::save(&from, &*chunks, index.as_ref(), options)?;
                    check_complete(&saved.unreadable)?;
                    saved
                }
                Kind::Copy => {
                    let (ignore, grants) = (private_paths(&claim)?, access_grants::load(&from));
                    let options = Options { ignore, grants, ..options.clone() };
                    tenon_blobs::save_layer(
                        &from,
                        start_of(&claim),
                        &*chunks,
                        index.as_ref(),
                        &options,
                    )?
                }
            };
            // The index only speeds up the next save, and the task may have filled the disk.
            match saved.index.store(&file) {
                Ok(()) | Err(Error::NoSpace { .. }) => Ok(saved),
                Err(error) => Err(error),
            }
        });
        let saved = saved.await?;
        let omission =
            if is_home && needs_owners.load(Ordering::Relaxed) { OWNERS_NEEDED } else { "" };
        let (snapshot, duration_ms) = (saved.id.to_string(), millis(began));
        Ok((
            Transfer { snapshot, bytes: saved.bytes, new_bytes: saved.new_bytes, duration_ms },
            omission.to_owned(),
        ))
    }
}

/// Fails if a save has skipped files. Later tasks would otherwise restore the claim without them.
fn check_complete(unreadable: &[PathBuf]) -> Result<(), Error> {
    let Some(first) = unreadable.first() else { return Ok(()) };
    let advice = format!(
        "the agent may not read {} of the files; change their permissions in the step, or run the \
         agent as root",
        unreadable.len()
    );
    Err(Error::Io {
        action: "read",
        path: first.to_string_lossy().replace(char::is_control, "?").into(),
        source: std::io::Error::new(std::io::ErrorKind::PermissionDenied, advice),
    })
}

/// Returns the editor that saves private files as the steps have left them. It sets `needs_owners` if
/// no other agent could restore the owner of such a file.
fn private_attributes(needs_owners: Arc<AtomicBool>) -> MetaEditor {
    MetaEditor::new(move |meta, is_directory| {
        if restore_attributes(meta, is_directory)
            && meta.uid > MAX_PORTABLE_ID
            && meta.uid != user()
        {
            needs_owners.store(true, Ordering::Relaxed);
        }
    })
}

/// Returns the snapshot with which a claim starts, or `None` if it starts without one. An invalid ID
/// also gives `None`, but the restore has already refused such a claim.
fn start_of(claim: &ClaimUse) -> Option<SnapshotId> {
    let Some(From::Snapshot(id)) = &claim.from else { return None };
    id.parse().ok()
}

fn private_paths(claim: &ClaimUse) -> Result<Ignore, Error> {
    Ignore::from_lines(claim.private_paths.iter()).map_err(|error| Error::Io {
        action: "use the patterns",
        path: tenon_tekton::pod::PRIVATE_PATHS.into(),
        source: std::io::Error::other(error.to_string()),
    })
}
