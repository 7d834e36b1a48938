//! Transfers snapshots between this agent and the cluster's store.
//!
//! If the cluster has an object store, the agent reads and writes [`packs`] there. Otherwise, it
//! exchanges single [`chunks`] with a coordinator. Each transfer starts at another coordinator, and
//! continues with the next one if that fails ([`requests`]).

mod chunks;
mod object_store;
mod packs;
mod requests;

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tenon_blobs::{
    ChunkId, ChunkStore, Description, EncodedChunk, Error, Result, SnapshotId, sorted_chunks_of,
};
use tenon_task::transfers::Patience;

use crate::serve_options::ServeOptions;
use object_store::ObjectStoreClient;
use packs::{OpenSnapshot, PackTransport, PackUpload};
use requests::{Connections, Failure, Requests};

/// The number of times that a transfer saves all files again because its packs were refused.
const MAX_RESTARTS: u32 = 2;

/// Creates the store for one transfer. The store remembers the progress, so that a repeated save or
/// restore continues where it has stopped. Its methods block the thread.
pub(crate) type ClusterStore = Arc<dyn Fn(&Patience) -> Arc<dyn ChunkStore> + Send + Sync>;

/// Returns the store of the cluster. It sends its requests on the current Tokio runtime.
pub(crate) fn connect(options: &ServeOptions) -> ClusterStore {
    let connections = Arc::new(Connections::new(options));
    let object_store = Arc::new(ObjectStoreClient::new());
    Arc::new(move |patience| {
        let requests = Requests::new(connections.clone(), patience.clone());
        Arc::new(Transfer {
            transport: PackTransport { requests, object_store: object_store.clone() },
            selected: Mutex::default(),
            upload: Mutex::default(),
            restarts: AtomicU32::new(0),
        })
    })
}

struct Transfer {
    transport: PackTransport,
    /// The snapshot that is being read, with its packs if it has any.
    selected: Mutex<Option<(SnapshotId, Option<Arc<OpenSnapshot>>)>>,
    /// The save in progress, if it writes packs.
    upload: Mutex<Option<Arc<PackUpload>>>,
    restarts: AtomicU32,
}

impl Transfer {
    fn selected_packs(&self) -> Option<Arc<OpenSnapshot>> {
        lock(&self.selected).as_ref()?.1.clone()
    }

    fn upload(&self) -> Option<Arc<PackUpload>> {
        lock(&self.upload).clone()
    }

    /// Converts an error of an upload. If the cluster cannot use the packs so far, the next attempt
    /// saves all files again, without the previous snapshot.
    fn restart_if_needed(&self, upload: &Arc<PackUpload>, error: Error) -> Error {
        if error.is_transient() {
            return error;
        }
        if lock(&self.upload).take_if(|current| Arc::ptr_eq(current, upload)).is_some() {
            self.restarts.fetch_add(1, Ordering::Relaxed);
        }
        if self.restarts.load(Ordering::Relaxed) > MAX_RESTARTS {
            return error;
        }
        Error::Remote { action: "save the files in packs".to_owned(), reason: error.to_string() }
    }

    /// Fails if chunks that an earlier coordinator has accepted are gone, for example because all
    /// coordinators were replaced during the save. The next attempt sends them again.
    fn check_chunks_after_failover(&self, root: ChunkId, manifest: &Description) -> Result<()> {
        if !self.transport.requests.has_failed_over() {
            return Ok(());
        }
        let mut ids = sorted_chunks_of(SnapshotId(root), manifest)?;
        ids.retain(|id| *id != root);
        match chunks::find_missing(&self.transport.requests, &ids)?.len() {
            0 => Ok(()),
            count => Err(Error::Remote {
                action: "complete the snapshot".to_owned(),
                reason: format!("the coordinators lack {count} of its chunks"),
            }),
        }
    }
}

impl ChunkStore for Transfer {
    fn select_snapshot(&self, id: SnapshotId) -> Result<()> {
        let mut selected = lock(&self.selected);
        if selected.as_ref().is_none_or(|(known, _)| *known != id) {
            *selected = Some((id, self.transport.open(id)?.map(Arc::new)));
        }
        Ok(())
    }

    fn get(&self, ids: &[ChunkId]) -> Result<Vec<EncodedChunk>> {
        if let Some(snapshot) = self.selected_packs() {
            match snapshot.read(&self.transport, ids) {
                Ok(chunks) if chunks.len() == ids.len() => return Ok(chunks),
                Err(error) if error.is_transient() => return Err(error),
                // A coordinator may have another copy, for example from a backup.
                Ok(_) | Err(_) => {}
            }
        }
        chunks::get(&self.transport.requests, ids)
    }

    fn begin_save(&self, previous: Option<SnapshotId>) -> Result<()> {
        *lock(&self.selected) = None;
        let mut upload = lock(&self.upload);
        if upload.is_none() {
            let base = previous.filter(|_| self.restarts.load(Ordering::Relaxed) == 0);
            *upload = PackUpload::begin(&self.transport, base)?.map(Arc::new);
        }
        Ok(())
    }

    fn missing(&self, ids: &[ChunkId]) -> Result<Vec<ChunkId>> {
        if let Some(upload) = self.upload() {
            return Ok(upload.missing(ids));
        }
        let mut unknown = ids.to_vec();
        if let Some(snapshot) = self.selected_packs() {
            unknown.retain(|id| !snapshot.contains(id));
        }
        chunks::find_missing(&self.transport.requests, &unknown)
    }

    fn put(&self, chunks: &[EncodedChunk]) -> Result<()> {
        let Some(upload) = self.upload() else {
            return chunks::put(&self.transport.requests, chunks);
        };
        upload.put(&self.transport, chunks).map_err(|error| self.restart_if_needed(&upload, error))
    }

    fn finish_save(&self, root: &EncodedChunk, manifest: &Description) -> Result<bool> {
        let Some(upload) = self.upload() else {
            return self.check_chunks_after_failover(root.id, manifest).map(|()| false);
        };
        let finished = upload.finish(&self.transport, root, manifest);
        finished.map_err(|error| self.restart_if_needed(&upload, error))?;
        *lock(&self.upload) = None;
        Ok(true)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
