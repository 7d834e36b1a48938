//! The packs in an object store, and the lists that assign them to snapshots.
//!
//! A pack is the object `packs/<first two digits>/<name>`, and a list is `snapshots/<ID>/<name>`.
//! Each name is new, so no object is ever replaced, and a deletion cannot remove newer data. If a
//! snapshot has several lists, the newest one applies.

mod cache;

use std::collections::{BTreeSet, HashSet};
use std::ops::Range;
use std::sync::{Arc, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::try_join_all;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use object_store::path::Path;
use object_store::signer::Method;
use object_store::{ObjectMeta, ObjectStoreExt as _};

pub(super) use cache::SnapshotCache;

use super::{MAX_CONCURRENT_REQUESTS, ObjectStore, is_not_found, now};
use crate::{ChunkId, EncodedChunk, Pack, PackList, PackName, PackedSnapshot, Result, SnapshotId};

pub(super) const PACKS: &str = "packs";
pub(super) const LISTS: &str = "snapshots";
/// The number of URLs that are signed in sequence. Google's store can need a request for each.
const URLS_PER_SIGNING_CALL: usize = 4;
/// The time for which no URLs are signed after an error, which is usually a missing right.
const SIGNING_PAUSE: Duration = Duration::from_secs(60);

/// The newest list of a snapshot.
#[derive(Debug)]
pub struct StoredList {
    /// The content of the list.
    pub list: PackList,
    /// The time of the write, in seconds since 1970 by the clock of the store.
    pub(super) written: i64,
}

impl StoredList {
    /// Returns the time since the list was written.
    pub fn age(&self) -> Duration {
        Duration::from_secs(u64::try_from(now() - self.written).unwrap_or(0))
    }
}

/// The operation that a presigned URL permits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PackAccess {
    /// A `GET` request.
    Read,
    /// A `PUT` request.
    Write,
}

/// Returns the snapshot to which a list belongs, or `None` for an object that is no list.
pub(super) fn snapshot_of(list: &Path) -> Option<SnapshotId> {
    let parts: Vec<_> = list.parts().collect();
    let [.., snapshot, name] = &parts[..] else { return None };
    PackName::parse(name.as_ref()).and(snapshot.as_ref().parse().ok())
}

/// Returns the key by which the lists of one snapshot are ordered from old to new.
pub(super) fn list_order(list: &ObjectMeta) -> (i64, Path) {
    (list.last_modified.timestamp_micros(), list.location.clone())
}

impl ObjectStore {
    /// Returns a URL for each pack, with which anybody can access it until `lifetime` has passed.
    /// Returns `None` if the store has no such URLs, and for a while after an error.
    pub fn sign_packs(
        &self,
        names: &[PackName],
        access: PackAccess,
        lifetime: Duration,
    ) -> Result<Option<Vec<String>>> {
        let lock = || self.signing_failed.lock().unwrap_or_else(PoisonError::into_inner);
        let is_paused = lock().is_some_and(|time| time.elapsed() < SIGNING_PAUSE);
        let Some(signer) = self.signer.clone().filter(|_| !is_paused) else { return Ok(None) };
        let method = if access == PackAccess::Read { Method::GET } else { Method::PUT };
        let mut requests = Vec::new();
        for names in names.chunks(URLS_PER_SIGNING_CALL) {
            let paths: Vec<Path> = names.iter().map(|name| self.pack_path(*name)).collect();
            let (signer, method) = (signer.clone(), method.clone());
            requests.push(async move { signer.signed_urls(method, &paths, lifetime).await });
        }
        let urls = self.wait("sign URLs", try_join_all(requests));
        let urls = urls.inspect_err(|_| *lock() = Some(Instant::now()))?;
        Ok(Some(urls.into_iter().flatten().map(String::from).collect()))
    }

    /// Stores a pack.
    pub fn write_pack(&self, name: PackName, content: Bytes) -> Result<()> {
        let (objects, path) = (self.objects.clone(), self.pack_path(name));
        self.wait("write a pack", async move { objects.put(&path, content.into()).await.map(drop) })
    }

    /// Returns a range of a pack, or `None` if the pack does not exist.
    pub fn read_pack(&self, name: PackName, range: Range<u32>) -> Result<Option<Bytes>> {
        let (objects, path) = (self.objects.clone(), self.pack_path(name));
        self.wait("read a pack", async move {
            match objects.get_range(&path, range.start.into()..range.end.into()).await {
                Ok(content) => Ok(Some(content)),
                Err(error) if is_not_found(&error) => Ok(None),
                // Stores have various errors for a range beyond the end of a truncated object.
                Err(error) => match objects.head(&path).await {
                    Ok(object) if object.size < range.end.into() => Ok(None),
                    _ => Err(error),
                },
            }
        })
    }

    /// Returns those of the packs that do not exist, or have another size. Needs a request for each.
    pub fn absent_packs(&self, packs: &[Pack]) -> Result<HashSet<Pack>> {
        let paths: Vec<_> = packs.iter().map(|pack| (*pack, self.pack_path(pack.name))).collect();
        let objects = self.objects.clone();
        self.wait("find existing packs", async move {
            let requests = stream::iter(paths).map(|(pack, path)| {
                let objects = objects.clone();
                async move {
                    match objects.head(&path).await {
                        Ok(object) => Ok((object.size != u64::from(pack.size)).then_some(pack)),
                        Err(error) if is_not_found(&error) => Ok(Some(pack)),
                        Err(error) => Err(error),
                    }
                }
            });
            let responses = requests.buffer_unordered(MAX_CONCURRENT_REQUESTS);
            responses.try_filter_map(|absent| std::future::ready(Ok(absent))).try_collect().await
        })
    }

    /// Completes a snapshot whose packs are stored. `unique` must be a new random name.
    pub fn write_list(&self, list: &PackList, unique: PackName) -> Result<()> {
        let snapshot = list.snapshot();
        self.put_file(&format!("{LISTS}/{snapshot}/{unique}"), list.encode().into())?;
        self.snapshots.insert(Arc::new(StoredList { list: list.clone(), written: now() }));
        Ok(())
    }

    /// Returns the newest list of a snapshot, or `None` if the snapshot is not stored in packs. The
    /// result can be a minute old.
    pub fn find_list(&self, snapshot: SnapshotId) -> Result<Option<Arc<StoredList>>> {
        self.snapshots
            .find_list(snapshot)
            .map_or_else(|| self.read_list(snapshot), |it| Ok(Some(it)))
    }

    /// Like [`ObjectStore::find_list`], but always asks the store. Ignores damaged lists.
    pub fn read_list(&self, snapshot: SnapshotId) -> Result<Option<Arc<StoredList>>> {
        let (objects, folder) = (self.objects.clone(), self.file(&format!("{LISTS}/{snapshot}")));
        let found = self.wait("read the list of a snapshot", async move {
            let mut lists: Vec<ObjectMeta> = objects.list(Some(&folder)).try_collect().await?;
            lists.retain(|list| snapshot_of(&list.location).is_some());
            lists.sort_by_key(list_order);
            while let Some(newest) = lists.pop() {
                let content = match objects.get(&newest.location).await {
                    Ok(object) => object.bytes().await?,
                    Err(error) if is_not_found(&error) => continue,
                    Err(error) => return Err(error),
                };
                if let Ok(list) = PackList::decode(snapshot, &content) {
                    let written = newest.last_modified.timestamp();
                    return Ok(Some(Arc::new(StoredList { list, written })));
                }
            }
            Ok(None)
        })?;
        match &found {
            Some(list) => self.snapshots.insert(list.clone()),
            None => self.snapshots.remove(snapshot),
        }
        Ok(found)
    }

    /// Deletes the lists of a snapshot that has lost packs, and that was stored again as single chunks.
    pub fn remove_lists(&self, snapshot: SnapshotId) -> Result<()> {
        for page in self.list_pages(&format!("{LISTS}/{snapshot}")) {
            self.remove_paths(page?.into_iter().map(|list| list.location).collect())?;
        }
        self.snapshots.remove(snapshot);
        Ok(())
    }

    /// Removes the snapshots that have a list of packs from `snapshots`.
    pub fn retain_unpacked(&self, snapshots: &mut BTreeSet<SnapshotId>) -> Result<()> {
        if snapshots.is_empty() {
            return Ok(());
        }
        for page in self.list_pages(LISTS) {
            for snapshot in page?.iter().filter_map(|list| snapshot_of(&list.location)) {
                snapshots.remove(&snapshot);
            }
        }
        Ok(())
    }

    /// Returns those of the requested chunks that are intact in the packs of `snapshot`.
    pub fn read_packed(&self, snapshot: SnapshotId, ids: &[ChunkId]) -> Result<Vec<EncodedChunk>> {
        let Some(packed) = self.open_packed(snapshot)? else { return Ok(Vec::new()) };
        let found = self.read_intact(&packed, ids)?;
        let is_found = |id: &ChunkId| found.iter().any(|chunk| chunk.id == *id);
        if ids.iter().all(|id| is_found(id) || !packed.contains(id)) {
            return Ok(found);
        }
        // Another process may have repaired the snapshot since its list was cached.
        if self.read_list(snapshot)?.is_none_or(|stored| stored.list == *packed.list()) {
            return Ok(found);
        }
        self.open_packed(snapshot)?.map_or(Ok(found), |packed| self.read_intact(&packed, ids))
    }

    /// Like [`ObjectStore::read_packed`], but only searches the snapshots that were read recently.
    /// With `only`, it searches at most this one.
    pub fn read_recently_packed(
        &self,
        only: Option<SnapshotId>,
        ids: &[ChunkId],
    ) -> Result<Vec<EncodedChunk>> {
        let (mut left, mut found) = (ids.to_vec(), Vec::new());
        for packed in self.snapshots.find_containing(only, ids) {
            found.extend(self.read_intact(&packed, &left)?);
            left.retain(|id| found.iter().all(|chunk| chunk.id != *id));
            if left.is_empty() {
                break;
            }
        }
        Ok(found)
    }

    /// Returns those of the requested chunks that are not in an existing pack of `snapshot`, or that
    /// are known to be damaged there. Without an intact table, this applies to all chunks.
    pub fn filter_unpacked(&self, snapshot: SnapshotId, ids: &[ChunkId]) -> Result<Vec<ChunkId>> {
        // The cache would hide that the stored list is damaged.
        if self.read_list(snapshot)?.is_none() {
            return Ok(ids.to_vec());
        }
        let Some(packed) = self.open_packed(snapshot)? else { return Ok(ids.to_vec()) };
        let mut packs: HashSet<Pack> = ids.iter().filter_map(|id| packed.find_pack(id)).collect();
        packs.extend(packed.list().table_chunks().map(|(_, pack)| pack));
        let packs = Vec::from_iter(packs);
        let mut damage = self.find_damage(&packs)?;
        damage.absent.extend(self.absent_packs(&packs)?);
        if damage.affects_table(packed.list()) {
            return Ok(ids.to_vec());
        }
        let is_lost =
            |id: &ChunkId| packed.find_pack(id).is_some_and(|pack| damage.affects(id, &pack));
        Ok(ids.iter().filter(|id| !packed.contains(id) || is_lost(id)).copied().collect())
    }

    /// Reads the table of a snapshot. Returns `None` if the snapshot has none, or if it is lost.
    pub(super) fn open_packed(&self, snapshot: SnapshotId) -> Result<Option<Arc<PackedSnapshot>>> {
        let Some(stored) = self.find_list(snapshot)? else { return Ok(None) };
        if let Some(packed) = self.snapshots.find_table(snapshot) {
            return Ok(Some(packed));
        }
        let read = |name: PackName, range: Range<u32>| self.read_pack(name, range);
        match PackedSnapshot::open(stored.list.clone(), &read) {
            Ok(packed) => Ok(Some(self.snapshots.insert_table(stored, packed))),
            Err(error) if error.is_broken_snapshot() => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Verifies the chunks, because agents have written the packs.
    fn read_intact(&self, packed: &PackedSnapshot, ids: &[ChunkId]) -> Result<Vec<EncodedChunk>> {
        let mut chunks = packed.read(ids, &|name, range| self.read_pack(name, range))?;
        let mut buffer = Vec::new();
        chunks.retain(|chunk| chunk.unpack(&mut buffer).is_ok());
        Ok(chunks)
    }

    pub(super) fn pack_path(&self, name: PackName) -> Path {
        let name = name.to_string();
        self.root.clone().join(PACKS).join(&name[..2]).join(name.as_str())
    }
}
