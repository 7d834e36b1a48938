//! Restores and saves the directory of one claim.

use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use tenon_blobs::{Error, Ignore, Options, SnapshotId, SnapshotIndex};
use tenon_proto::agent::v1::claim_use::{From, Kind};
use tenon_proto::agent::v1::{ClaimUse, Transfer};
use tenon_task::backend::Sink;
use tenon_task::cancel::Cancel;
use tenon_task::directories::{make_dir, remove_tree_async, user};
use tenon_task::transfers::{Patience, Purpose, millis};

use super::downloads::CachedSource;
use super::{ClaimError, ClaimStore, marker};

impl ClaimStore {
    fn open_transfer(&self, patience: &Patience) -> Arc<CachedSource> {
        Arc::new(CachedSource::new(self.downloads.clone(), (self.chunks)(patience)))
    }

    /// Makes a directory equal to a snapshot. A copy is not synced, because no task uses it after a
    /// reboot.
    pub(super) async fn restore(
        &self,
        id: SnapshotId,
        (dir, kind): (&Path, Kind),
        sink: &dyn Sink,
        cancel: &Cancel,
    ) -> Result<Transfer, ClaimError> {
        let began = Instant::now();
        // The agent cannot change files of other users, so the directory is created again.
        if user() != 0 {
            self.remove_or_move(dir).await?;
        }
        make_dir(dir, 0o777)?;
        let patience = Patience::new(Purpose::Restore, cancel);
        let (source, to) = (self.open_transfer(&patience), dir.to_owned());
        let chunks = source.clone();
        let restored = patience.retry(Some(sink), move |options| {
            let (file, options) =
                (marker::index(&to), Options { sync: kind != Kind::Copy, ..options.clone() });
            let index = SnapshotIndex::load(&file);
            let restored = tenon_blobs::restore(id, &to, &*chunks, index.as_ref(), &options)?;
            restored.index.store(&file)?;
            Ok(restored.bytes)
        });
        let bytes = restored.await.map_err(|error| match error {
            Error::Cancelled => ClaimError::Stopped,
            error => ClaimError::Restore(error),
        })?;
        let (snapshot, new_bytes) = (id.to_string(), source.downloaded_bytes());
        Ok(Transfer { snapshot, bytes, new_bytes, duration_ms: millis(began) })
    }

    /// Like [`ClaimStore::restore`], but leaves the directory unchanged if the restore fails.
    #[expect(clippy::disallowed_methods, reason = "steps cannot replace the root of a claim")]
    pub(super) async fn restore_beside(
        &self,
        id: SnapshotId,
        dir: &Path,
        sink: &dyn Sink,
        cancel: &Cancel,
    ) -> Result<Transfer, ClaimError> {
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

    /// Saves a home as a whole, and a copy as a layer. The text names files that a home's snapshot lacks.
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
        let saved = patience.retry(sink, move |options| {
            let file = marker::index(&from);
            let index = SnapshotIndex::load(&file).filter(|_| claim.kind() != Kind::RepairedHome);
            let saved = match claim.kind() {
                Kind::Home | Kind::RepairedHome => {
                    tenon_blobs::save(&from, &*chunks, index.as_ref(), options)?
                }
                Kind::Copy => {
                    let options = Options { ignore: private_paths(&claim)?, ..options.clone() };
                    tenon_blobs::save_layer(
                        &from,
                        start_of(&claim),
                        &*chunks,
                        index.as_ref(),
                        &options,
                    )?
                }
            };
            saved.index.store(&file)?;
            Ok(saved)
        });
        let saved = saved.await?;
        let omission = match saved.unreadable.len() {
            count @ 1.. if is_home => {
                format!("the snapshot lacks files that the agent cannot read ({count})")
            }
            _ => String::new(),
        };
        let (snapshot, duration_ms) = (saved.id.to_string(), millis(began));
        Ok((
            Transfer { snapshot, bytes: saved.bytes, new_bytes: saved.new_bytes, duration_ms },
            omission,
        ))
    }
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
