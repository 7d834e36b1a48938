//! Restores and saves the directory of one claim.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use tenon_blobs::{
    ChunkStore, Error, Filter, Ignore, MetaEditor, Options, SaveResult, SnapshotId, SnapshotIndex,
};
use tenon_proto::agent::v1::claim_use::{From, Kind};
use tenon_proto::agent::v1::{ClaimUse, Transfer};
use tenon_task::access_grants;
use tenon_task::backend::Sink;
use tenon_task::cancel::Cancel;
use tenon_task::directories::{make_dir, remove_tree_async, user};
use tenon_task::private_files::restore_attributes;
use tenon_task::transfers::{Patience, Purpose, millis};
use tenon_views::{Access, Pool, Request, Source, View};

use super::downloads::CachedSource;
use super::owners::{MAX_PORTABLE_ID, Owners};
use super::trees::Trees;
use super::{ClaimError, ClaimStore, marker, writers};

const OWNERS_NEEDED: &str = "some files are private to a user whose ID only exists on this agent";

/// The directory that a restore fills.
pub(super) struct Target {
    pub dir: PathBuf,
    pub kind: Kind,
    /// `None` if the directory is updated in place.
    pub trees: Option<Trees>,
    pub syncs: bool,
}

impl Target {
    /// Returns the total size of the files.
    fn write(
        &self,
        id: SnapshotId,
        store: &dyn ChunkStore,
        options: &Options,
    ) -> Result<u64, Error> {
        let (dir, file) = (&self.dir, marker::index(&self.dir));
        let Some(Trees { pool, family, allows_overlay }) = &self.trees else {
            let index = writers::load_certain_index(dir);
            let restored = tenon_blobs::restore(id, dir, store, index.as_ref(), options)?;
            return restored.index.store(&file).map(|()| restored.bytes);
        };
        let (source, access) = (Source::Snapshot { id, store }, Access::default());
        let request = Request { family, source, access, allows_overlay: *allows_overlay, options };
        let view = pool.provide(&request, dir)?;
        if self.kind != Kind::Copy {
            view.index().map_or(Ok(()), |index| index.store(&file))?;
            pool.detach(dir)?;
        }
        Ok(view.bytes())
    }
}

impl ClaimStore {
    fn open_transfer(&self, patience: &Patience) -> Arc<CachedSource> {
        Arc::new(CachedSource::new(self.downloads.clone(), (self.chunks)(patience)))
    }

    /// Makes a directory equal to a snapshot. Also returns the owners in a home that the agent has not
    /// been allowed to set.
    pub(super) async fn restore(
        &self,
        id: SnapshotId,
        target: Target,
        sink: &dyn Sink,
        cancel: &Cancel,
    ) -> Result<(Transfer, Owners), ClaimError> {
        let began = Instant::now();
        // The agent cannot change files of other users, so the directory is created again.
        if user() != 0 {
            self.remove_or_move(&target.dir).await?;
        }
        make_dir(&target.dir, 0o777)?;
        let patience = Patience::new(Purpose::Restore, cancel);
        let source = self.open_transfer(&patience);
        let (chunks, lacks_space) = (source.clone(), self.lacks_space.clone());
        let restored = patience.retry(Some(sink), move |options| {
            let options = Options { sync: target.syncs, ..options.clone() };
            let bytes = target.write(id, &*chunks, &options).inspect_err(|error| {
                lacks_space.fetch_or(matches!(error, Error::NoSpace { .. }), Ordering::Relaxed);
            })?;
            if user() == 0 || target.kind == Kind::Copy {
                return Ok((bytes, Vec::new()));
            }
            Ok((bytes, tenon_blobs::list_other_owners(id, &*chunks, &options)?))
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
        let target = Target { dir: new.clone(), kind: Kind::Home, trees: None, syncs: true };
        let restored = self.restore(id, target, sink, cancel).await;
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
        pool: Option<Pool>,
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
            let (file, is_last) = (marker::index(&from), writers::have_finished(&from));
            let saved = match claim.kind() {
                Kind::Home | Kind::RepairedHome => {
                    let index = if is_last {
                        writers::load_certain_index(&from)
                    } else {
                        SnapshotIndex::load(&file)
                    };
                    let index = index.filter(|_| claim.kind() == Kind::Home);
                    let saved = tenon_blobs::save(&from, &*chunks, index.as_ref(), options)?;
                    check_complete(&saved.unreadable)?;
                    saved
                }
                Kind::Copy => {
                    let view = pool.as_ref().map(|pool| pool.open(&from)).transpose()?.flatten();
                    let saved = save_copy(&from, &claim, view.as_ref(), &*chunks, options)?;
                    // The files of an overlay do not outlive it.
                    if view.is_some_and(|view| view.is_overlay()) {
                        return Ok(saved);
                    }
                    saved
                }
            };
            // The index only speeds up the next save, and the task may have filled the disk.
            match saved.index.store(&file) {
                Ok(()) if is_last => {
                    writers::confirm_index(&from);
                    Ok(saved)
                }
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

/// Saves the changes of a copy as a layer. An overlay names them, so that no other file is examined.
fn save_copy(
    dir: &Path,
    claim: &ClaimUse,
    view: Option<&View>,
    store: &dyn ChunkStore,
    options: &Options,
) -> Result<SaveResult, Error> {
    if marker::Marker::is_of_earlier_boot(dir) {
        let source = std::io::Error::other("the machine has restarted, and may have lost files");
        return Err(Error::Io { action: "save", path: dir.to_owned(), source });
    }
    let index = view.map_or_else(|| SnapshotIndex::load(&marker::index(dir)), View::index);
    let filter = view.and_then(View::touched_paths).map_or_else(Filter::default, |touched| {
        Filter::new(move |found| touched.may_differ(found.path))
    });
    let (ignore, grants) = (private_paths(claim)?, access_grants::load(dir));
    let options = Options { ignore, grants, filter, ..options.clone() };
    tenon_blobs::save_layer(dir, start_of(claim), store, index.as_ref(), &options)
}

/// Writes a home to the disk, because it has become the only copy of its files.
pub(super) async fn sync(dir: &Path) {
    let dir = dir.to_owned();
    if let Ok(Err(error)) = tokio::task::spawn_blocking(move || marker::sync_all(&dir)).await {
        tracing::warn!(%error, "cannot write a workspace to the disk");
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
