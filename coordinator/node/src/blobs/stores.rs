//! The stores in which one node keeps chunks.
//!
//! New chunks go to the current store, which `--blobs` selects. After a change of that option, the
//! previous stores stay readable until the current one has all needed chunks ([`super::copies`]).
//! All methods that access a store block the thread.

use std::collections::HashSet;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

use tenon_blobs::{
    ChunkId, ChunkStore, EncodedChunk, Error, LocalStore, ObjectStore, Result, SnapshotId,
};
use tenon_journal::disk::Disk;

use crate::NodeOptions;

/// The disk space, in bytes, reserved for the Raft log and the event log. Workspace chunks may not
/// use it.
pub(super) const MIN_FREE_BYTES: u64 = 1 << 30;
/// The folder of the local store in the data directory.
const LOCAL_STORE: &str = "blobs";
/// The file in the data directory that lists the current and the previous object stores, with one
/// URL in each line.
const OBJECT_STORE_LIST: &str = "object-stores";

/// A store for chunks.
#[derive(Clone)]
pub(crate) enum Store {
    /// A local store in the data directory.
    Own(Arc<LocalStore>),
    /// An object store that all nodes share.
    Shared(Arc<ObjectStore>),
}

impl Store {
    fn at_url(url: &str) -> Result<Store> {
        let store = ObjectStore::new(url, ObjectStore::options_of_environment())?;
        Ok(Store::Shared(Arc::new(store)))
    }

    pub fn chunks(&self) -> &dyn ChunkStore {
        match self {
            Store::Own(store) => store,
            Store::Shared(store) => store,
        }
    }

    fn url(&self) -> Option<&str> {
        match self {
            Store::Own(_) => None,
            Store::Shared(store) => Some(store.address()),
        }
    }

    /// Returns those of a few chunks that the store does not have, regardless of their age. Also
    /// searches the packs of `snapshot`.
    fn filter_absent(&self, snapshot: Option<SnapshotId>, ids: &[ChunkId]) -> Result<Vec<ChunkId>> {
        match (self, snapshot) {
            (Store::Own(store), _) => store.missing(ids),
            (Store::Shared(store), None) => store.absent_chunks(ids),
            (Store::Shared(store), Some(id)) => {
                store.absent_chunks(&store.filter_unpacked(id, ids)?)
            }
        }
    }

    /// Returns the requested chunks in any order, except those that are missing or damaged. Without
    /// `snapshot`, it searches the packs of the snapshots that were read recently.
    fn read_existing(
        &self,
        snapshot: Option<SnapshotId>,
        ids: &[ChunkId],
    ) -> Result<Vec<EncodedChunk>> {
        let Store::Shared(store) = self else { return self.read_unpacked(ids) };
        let absent_from = |found: &[EncodedChunk]| -> Vec<ChunkId> {
            ids.iter().filter(|id| found.iter().all(|chunk| chunk.id != **id)).copied().collect()
        };
        let mut found = store.read_recently_packed(snapshot, ids)?;
        found.extend(store.read_verified(&absent_from(&found))?);
        let left = absent_from(&found);
        // A download begins with a request for the root alone.
        let root = (ids.len() == 1).then(|| SnapshotId(ids[0]));
        if let Some(snapshot) = snapshot.or(root).filter(|_| !left.is_empty()) {
            found.extend(store.read_packed(snapshot, &left)?);
        }
        Ok(found)
    }

    fn read_unpacked(&self, ids: &[ChunkId]) -> Result<Vec<EncodedChunk>> {
        let mut wanted = ids.to_vec();
        loop {
            match self.chunks().get(&wanted) {
                Err(Error::Damaged { id, .. } | Error::Missing { id }) => {
                    let absent = self.filter_absent(None, &wanted)?;
                    wanted.retain(|other| *other != id && !absent.contains(other));
                }
                result => return result,
            }
        }
    }
}

/// The current and the previous stores of a node.
pub(crate) struct Stores {
    pub current: Store,
    /// The time at which the node stopped writing to the previous stores, at the latest.
    pub opened: Instant,
    previous: Mutex<Vec<Store>>,
    disk: Arc<dyn Disk>,
    data_dir: PathBuf,
}

impl Stores {
    pub fn open(options: &NodeOptions, disk: Arc<dyn Disk>) -> Result<Stores> {
        let data_dir = options.data_dir.clone();
        let local_dir = data_dir.join(LOCAL_STORE);
        let open_local =
            || LocalStore::open(&local_dir, MIN_FREE_BYTES).map(Arc::new).map(Store::Own);
        let current = options.blobs.as_deref().map_or_else(open_local, Store::at_url)?;
        let mut previous = Vec::new();
        if options.blobs.is_some() && local_dir.exists() {
            previous.push(open_local()?);
        }
        let path = data_dir.join(OBJECT_STORE_LIST);
        let list = if disk.exists(&path) { disk.read(&path) } else { Ok(Vec::new()) };
        let list = list.map_err(|source| Error::Io { action: "read", path, source })?;
        let list = String::from_utf8_lossy(&list);
        let mut stores =
            Stores { current, opened: Instant::now(), previous: Mutex::default(), disk, data_dir };
        for url in list.lines().filter(|url| !url.is_empty() && Some(*url) != stores.current.url())
        {
            previous.push(Store::at_url(url).map_err(|error| stores.explain_previous(error))?);
        }
        previous.retain(|store| !matches!(store, Store::Own(local) if local.size().chunks == 0));
        if stores.current.url().is_some_and(|url| list.lines().all(|listed| listed != url)) {
            stores.write_list(&previous)?;
        }
        stores.previous = Mutex::new(previous);
        Ok(stores)
    }

    /// Returns the current store if it is an object store.
    pub fn shared(&self) -> Option<&ObjectStore> {
        match &self.current {
            Store::Own(_) => None,
            Store::Shared(store) => Some(store),
        }
    }

    pub fn previous(&self) -> Vec<Store> {
        self.previous.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns the number of chunks on this node's disk, and their size in bytes.
    pub fn size(&self) -> (u64, u64) {
        for store in self.previous().iter().chain([&self.current]) {
            if let Store::Own(store) = store {
                let size = store.size();
                return (size.chunks, size.bytes);
            }
        }
        (0, 0)
    }

    /// Returns the requested chunks that one of the stores has, in any order. If a chunk was not
    /// found, and a store that may have it has failed, also returns the error of this store.
    pub fn read_existing(
        &self,
        snapshot: Option<SnapshotId>,
        ids: &[ChunkId],
    ) -> (Vec<EncodedChunk>, Option<Error>) {
        // The disk comes first, because a broken object store needs a long time to fail.
        let mut stores = self.previous();
        let position = stores.iter().take_while(|store| store.url().is_none()).count();
        stores.insert(position, self.current.clone());
        let mut found: Vec<EncodedChunk> = Vec::new();
        let mut left = ids.to_vec();
        let mut failure = None;
        for (index, store) in stores.iter().enumerate() {
            match store.read_existing(snapshot, &left) {
                Ok(chunks) if index == position => found.extend(chunks),
                // A damaged chunk must not be copied to the current store.
                Ok(chunks) => found.extend(
                    chunks
                        .into_iter()
                        .filter_map(|chunk| EncodedChunk::received(chunk.id, chunk.bytes).ok()),
                ),
                Err(error) if index == position => failure = Some(error),
                Err(error) => failure = failure.or(Some(self.explain_previous(error))),
            }
            left.retain(|id| found.iter().all(|chunk| chunk.id != *id));
            if left.is_empty() {
                return (found, None);
            }
        }
        (found, failure)
    }

    /// Returns the current store and the previous ones, as far as they are object stores.
    pub fn object_stores(&self) -> Vec<Arc<ObjectStore>> {
        let select = |store: Store| match store {
            Store::Own(_) => None,
            Store::Shared(store) => Some(store),
        };
        [self.current.clone()].into_iter().chain(self.previous()).filter_map(select).collect()
    }

    /// Fails if the bucket or the directory of an object store is not available.
    pub fn check_available(&self) -> Result<()> {
        for store in self.previous() {
            if let Store::Shared(store) = store {
                store.check_available().map_err(|error| self.explain_previous(error))?;
            }
        }
        self.shared().map_or(Ok(()), ObjectStore::check_available)
    }

    /// Fails if a previous object store should have had chunks that were not found. It may only seem
    /// empty, for example because its file system is not mounted.
    pub fn check_missing_chunks_are_lost(&self) -> Result<()> {
        let previous = self.previous();
        let Some(url) = previous.iter().find_map(Store::url) else { return Ok(()) };
        Err(self.explain_previous(Error::Remote {
            action: format!("move all files from {url}"),
            reason: "some of them are not there".to_owned(),
        }))
    }

    /// Returns those of a few chunks that none of the stores has.
    pub fn filter_unreadable(
        &self,
        snapshot: Option<SnapshotId>,
        ids: &[ChunkId],
    ) -> Result<Vec<ChunkId>> {
        let mut absent = self.current.filter_absent(snapshot, ids)?;
        for store in self.previous() {
            absent = store
                .filter_absent(snapshot, &absent)
                .map_err(|error| self.explain_previous(error))?;
        }
        Ok(absent)
    }

    /// Returns those of many chunks that the current store does not have outside of packs.
    pub fn find_uncopied(&self, needed: impl Iterator<Item = ChunkId>) -> Result<Vec<ChunkId>> {
        match &self.current {
            Store::Own(store) => store.missing(&Vec::from_iter(needed)),
            Store::Shared(store) => {
                let mut unlisted: HashSet<ChunkId> = needed.collect();
                if !unlisted.is_empty() {
                    store.visit_chunks(&mut |id| _ = unlisted.remove(&id))?;
                }
                Ok(Vec::from_iter(unlisted))
            }
        }
    }

    /// Stops using the previous stores, and returns their locations. They keep their content, because
    /// only the operator knows whether the current store is durable, and who else uses the others.
    pub fn release_previous(&self) -> Result<Vec<String>> {
        self.write_list(&[])?;
        let released =
            std::mem::take(&mut *self.previous.lock().unwrap_or_else(PoisonError::into_inner));
        let local_dir = self.data_dir.join(LOCAL_STORE).display().to_string();
        Ok(released.iter().map(|store| store.url().unwrap_or(&local_dir).to_owned()).collect())
    }

    fn write_list(&self, previous: &[Store]) -> Result<()> {
        let urls = previous.iter().chain([&self.current]).filter_map(Store::url);
        let list: String = urls.map(|url| format!("{url}\n")).collect();
        let path = self.data_dir.join(OBJECT_STORE_LIST);
        let written = self.disk.write_atomically(&path, list.as_bytes());
        written.map_err(|source| Error::Io { action: "write", path, source })
    }

    /// Adds to an error of a previous object store why the node still uses this store.
    fn explain_previous(&self, mut error: Error) -> Error {
        if let Error::Remote { reason, .. } | Error::Address { reason, .. } = &mut error {
            reason.push_str(&format!(
                "; this store was an earlier value of --blobs; to continue without its files, \
                 delete its line in {} and restart the coordinator",
                self.data_dir.join(OBJECT_STORE_LIST).display()
            ));
        }
        error
    }
}
