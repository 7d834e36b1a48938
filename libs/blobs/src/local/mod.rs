//! A store for chunks on a local disk, with append-only pack files and an index in memory.
//!
//! The directory contains a lock file and `pack-<number>` files of about 128 MiB. New chunks are
//! appended to the newest pack and synced. Only then are they added to the index. Therefore, chunks
//! survive a power failure after [`put`](ChunkStore::put) has returned, and the store never reports
//! a chunk that it could lose.
//!
//! A complete pack ends with a trailer that lists its chunks. When the store is opened, it reads
//! only these trailers, and the whole content of packs without one. Damaged chunks count as
//! missing, also after a restart, and are reported by [`LocalStore::damage`]. The index
//! needs about 64 bytes of memory for each chunk.
//!
//! `pack.rs` describes the format of packs, and `sweep.rs` the removal of unneeded chunks.

mod damage_list;
mod handles;
mod pack;
mod scan;
mod shared;
mod sweep;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fs::File;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU32;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};
use std::time::Instant;

use crate::{ChunkId, ChunkStore, EncodedChunk, Error, Result, SharedChunk, SharedFile};
use pack::Pack;
use shared::PLAIN;

pub use sweep::SweepResult;

/// Size limit of a pack file, in bytes. When a pack is larger, new chunks are written to another
/// one.
const MAX_PACK_SIZE: u64 = 128 << 20;

/// Minimum size in bytes of a pack file for `close` to write its trailer, the list of its chunks.
/// Smaller packs are quick to scan when the store is opened, so they need no trailer.
const MIN_SIZE_FOR_TRAILER: u64 = 32 << 20;

/// Maximum size of a single write, in bytes. Other threads can append their chunks between writes.
const MAX_WRITE_SIZE: usize = 8 << 20;

/// Maximum number of damage reports that the store buffers until the caller collects them.
const MAX_DAMAGE_ENTRIES: usize = 1000;

/// A chunk store on the local disk. It holds the data of directory snapshots.
pub struct LocalStore {
    dir: PathBuf,
    /// The number of free bytes that the store leaves on the disk. Writes that need more space
    /// fail.
    keep_free: u64,
    opened: Instant,
    /// The writer for new chunks. Lock order: acquire this lock before `index`.
    appender: Mutex<PackWriter>,
    index: Mutex<ChunkIndex>,
    sweeping: Mutex<()>,
    /// A lock that lets garbage collection wait until all written chunks are indexed. Threads hold
    /// it in read mode while they write and index a chunk. Garbage collection takes it in write
    /// mode.
    putting: RwLock<()>,
    damage: Mutex<Vec<DamagedArea>>,
    /// A counter for naming reflink copies of files.
    shared: AtomicU32,
    /// Whether dropping the store has the effect of [`LocalStore::close`].
    closes_on_drop: bool,
    _lock: File,
}

/// Appends new chunks to the newest pack file.
struct PackWriter {
    /// The newest pack, or `None` if the next chunk starts a new one.
    pack: Option<Arc<Pack>>,
    next_number: u32,
    /// The error message of an earlier failure. Once it is set, no more chunks can be appended.
    failed: Option<String>,
}

#[derive(Default)]
struct ChunkIndex {
    places: HashMap<ChunkId, ChunkLocation>,
    packs: BTreeMap<u32, Arc<Pack>>,
}

/// The location of a chunk in the pack files.
#[derive(Clone, Copy)]
struct ChunkLocation {
    pack: u32,
    /// The position of the chunk's record in the pack file, in bytes.
    offset: u32,
    /// The length of the encoded chunk in bytes.
    length: u32,
    /// The time when the chunk was last written or requested, in seconds since the store was
    /// opened.
    touched: u32,
    /// Whether the chunk is stored in a reflink copy of the saved file. Such chunks have no record
    /// header.
    is_plain: bool,
}

/// A damaged area of a pack file. The chunks in this area count as missing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DamagedArea {
    /// The path of the pack.
    pub file: PathBuf,
    /// The position of the damaged area in the pack, in bytes.
    pub offset: u64,
    /// The length of the damaged area in bytes.
    pub bytes: u64,
}

/// The size of a store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoreSize {
    /// The number of available chunks.
    pub chunks: u64,
    /// The number of pack files.
    pub packs: u64,
    /// The total size of the pack files in bytes, including unneeded chunks.
    pub bytes: u64,
}

impl LocalStore {
    /// Opens or creates the store in `dir`. [`put`](ChunkStore::put) fails with [`Error::NoSpace`]
    /// if it would leave less than `keep_free` bytes of free disk space.
    pub fn open(dir: &Path, keep_free: u64) -> Result<LocalStore> {
        std::fs::create_dir_all(dir).map_err(Error::io("create", dir))?;
        let lock_path = dir.join("lock");
        let lock = File::options().create(true).append(true).mode(0o600).open(&lock_path);
        let lock = lock.map_err(Error::io("create", &lock_path))?;
        lock.try_lock().map_err(|error| match error {
            std::fs::TryLockError::WouldBlock => Error::Locked { dir: dir.to_owned() },
            std::fs::TryLockError::Error(error) => Error::io("lock", &lock_path)(error),
        })?;
        let mut index = ChunkIndex::default();
        let mut damage = Vec::new();
        let mut pack_for_append = None;
        for number in pack_numbers(dir)? {
            let (pack, sealed) = scan::open(dir, number, &mut damage, |id, offset, length| {
                let is_plain = length & PLAIN != 0;
                let length = length & !PLAIN;
                index.places.insert(
                    id,
                    ChunkLocation { pack: number, offset, length, touched: 0, is_plain },
                );
            })?;
            let pack = Arc::new(pack);
            if !sealed && pack.length() < MAX_PACK_SIZE {
                pack_for_append = Some(pack.clone());
            }
            index.packs.insert(number, pack);
        }
        let next_number = index.packs.keys().last().map_or(1, |last| last + 1);
        damage.truncate(MAX_DAMAGE_ENTRIES);
        let store = LocalStore {
            dir: dir.to_owned(),
            keep_free,
            opened: Instant::now(),
            appender: Mutex::new(PackWriter { pack: pack_for_append, next_number, failed: None }),
            index: Mutex::new(index),
            sweeping: Mutex::new(()),
            putting: RwLock::new(()),
            damage: Mutex::new(damage),
            shared: AtomicU32::new(0),
            closes_on_drop: false,
            _lock: lock,
        };
        store.recheck_damage()?;
        Ok(store)
    }

    /// Closes the store. If the newest pack file is large, a list of its chunks is appended, so
    /// that the next start does not have to scan the whole file.
    pub fn close(self) -> Result<()> {
        self.seal_if_large()
    }

    fn seal_if_large(&self) -> Result<()> {
        let mut appender = lock(&self.appender);
        match &appender.pack {
            Some(pack) if pack.length() >= MIN_SIZE_FOR_TRAILER => self.seal(&mut appender),
            _ => Ok(()),
        }
    }

    /// Returns the damaged areas of pack files found since the last call. The first call also
    /// includes damage found while opening the store.
    pub fn damage(&self) -> Vec<DamagedArea> {
        std::mem::take(&mut *lock(&self.damage))
    }

    /// Returns the number of chunks and the size of their files.
    pub fn size(&self) -> StoreSize {
        let index = lock(&self.index);
        StoreSize {
            chunks: index.places.len() as u64,
            packs: index.packs.len() as u64,
            bytes: index.packs.values().map(|pack| pack.length()).sum(),
        }
    }

    /// Returns the free disk space available to the current user, in bytes.
    pub fn free(&self) -> Result<u64> {
        let disk =
            rustix::fs::statvfs(&self.dir).map_err(Error::io("read the metadata", &self.dir))?;
        Ok(disk.f_bavail.saturating_mul(disk.f_frsize))
    }

    fn now(&self) -> u32 {
        u32::try_from(self.opened.elapsed().as_secs()).unwrap_or(u32::MAX)
    }

    /// Appends chunks to the newest pack and syncs it. Returns the location of each chunk.
    fn append(&self, chunks: &[&EncodedChunk]) -> Result<Vec<ChunkLocation>> {
        let mut places = Vec::with_capacity(chunks.len());
        let mut written: Vec<(Arc<Pack>, u64)> = Vec::new();
        let mut rest = chunks;
        while !rest.is_empty() {
            let mut bytes = 0;
            let fits = rest.iter().take_while(|chunk| {
                bytes += pack::RECORD_HEADER_SIZE + chunk.bytes.len();
                bytes <= MAX_WRITE_SIZE
            });
            let (part, others) = rest.split_at(fits.count().max(1));
            rest = others;
            let records = pack::records(part);
            let mut appender = lock(&self.appender);
            let pack = self.pack_for_append(&mut appender)?;
            let start = pack.append(&records)?;
            drop(appender);
            let mut offset = start;
            for chunk in part {
                let length = chunk.bytes.len() as u32;
                let (pack, touched) = (pack.number, self.now());
                places.push(ChunkLocation { pack, offset, length, touched, is_plain: false });
                offset += pack::RECORD_HEADER_SIZE as u32 + length;
            }
            written.push((pack, u64::from(offset)));
        }
        for (pack, end) in written {
            if let Err(error) = pack.sync_to(end) {
                // It is unknown which of these chunks are on the disk. This becomes clear when the
                // store is opened again.
                lock(&self.appender).failed.get_or_insert(error.to_string());
                return Err(error);
            }
        }
        Ok(places)
    }

    /// Returns the pack to which chunks are appended. Creates a new one if there is none, or if the
    /// newest one is full.
    fn pack_for_append(&self, appender: &mut PackWriter) -> Result<Arc<Pack>> {
        if let Some(reason) = &appender.failed {
            return Err(Error::Failed { dir: self.dir.clone(), reason: reason.clone() });
        }
        if let Some(pack) = appender.pack.clone().filter(|pack| pack.length() < MAX_PACK_SIZE) {
            return Ok(pack);
        }
        self.seal(appender)?;
        let pack = Arc::new(Pack::create(&self.dir, appender.next_number)?);
        appender.next_number += 1;
        appender.pack = Some(pack.clone());
        lock(&self.index).packs.insert(pack.number, pack.clone());
        Ok(pack)
    }

    /// Completes the newest pack with a list of its chunks (the trailer). The next chunk is written
    /// to a new pack.
    fn seal(&self, appender: &mut PackWriter) -> Result<()> {
        let Some(pack) = appender.pack.clone() else { return Ok(()) };
        if let Err(error) = pack.seal() {
            // If the disk is full, the pack is unchanged and can still be used.
            if !matches!(error, Error::NoSpace { .. }) {
                appender.failed.get_or_insert(error.to_string());
            }
            return Err(error);
        }
        appender.pack = None;
        Ok(())
    }

    fn check_room(&self, bytes: usize) -> Result<()> {
        if self.keep_free == 0 {
            return Ok(());
        }
        match self.free()?.checked_sub(bytes as u64) {
            Some(left) if left >= self.keep_free => Ok(()),
            _ => Err(Error::NoSpace { path: self.dir.clone() }),
        }
    }

    /// Removes a damaged chunk from the index, and remembers the damage. If the chunk was written
    /// to another location in the meantime, it stays in the index.
    fn record_damage(&self, id: ChunkId, place: ChunkLocation, pack: &Pack) {
        let mut index = lock(&self.index);
        if index
            .places
            .get(&id)
            .is_some_and(|now| (now.pack, now.offset) == (place.pack, place.offset))
        {
            index.places.remove(&id);
        }
        drop(index);
        // If this fails, the first read after a restart finds the damage again.
        let _ = self.remember_damage(id);
        let mut damage = lock(&self.damage);
        if damage.len() < MAX_DAMAGE_ENTRIES {
            damage.push(DamagedArea {
                file: pack.path.clone(),
                offset: u64::from(place.offset),
                bytes: pack::RECORD_HEADER_SIZE as u64 + u64::from(place.length),
            });
        }
    }

    fn read(&self, id: ChunkId, place: ChunkLocation, pack: &Pack) -> Result<EncodedChunk> {
        let found = match place.is_plain {
            true => pack
                .read_plain(place.offset, place.length)?
                .map(|content| EncodedChunk::plain(id, &content).bytes.to_vec()),
            false => pack.read(id, place.offset, place.length)?,
        };
        match found {
            Some(bytes) => Ok(EncodedChunk { id, bytes: bytes.into() }),
            None => {
                self.record_damage(id, place, pack);
                Err(Error::Damaged { id, reason: "the pack file of the store is damaged" })
            }
        }
    }
}

impl ChunkStore for LocalStore {
    fn missing(&self, ids: &[ChunkId]) -> Result<Vec<ChunkId>> {
        let now = self.now();
        let mut index = lock(&self.index);
        let missing = ids.iter().filter(|id| !index.touch(id, now)).copied().collect();
        Ok(missing)
    }

    fn put(&self, chunks: &[EncodedChunk]) -> Result<()> {
        let now = self.now();
        let mut index = lock(&self.index);
        let mut seen = HashSet::new();
        let new: Vec<&EncodedChunk> = chunks
            .iter()
            .filter(|chunk| seen.insert(chunk.id) && !index.touch(&chunk.id, now))
            .collect();
        drop(index);
        if new.is_empty() {
            return Ok(());
        }
        if let Some(chunk) = new.iter().find(|chunk| chunk.bytes.len() > crate::MAX_PACKED) {
            return Err(Error::Damaged {
                id: chunk.id,
                reason: "it exceeds the size limit for chunks",
            });
        }
        self.check_room(
            new.iter().map(|chunk| chunk.bytes.len() + pack::RECORD_HEADER_SIZE).sum(),
        )?;
        let _putting = self.putting.read().unwrap_or_else(PoisonError::into_inner);
        let places = self.append(&new)?;
        let mut index = lock(&self.index);
        index.places.extend(new.iter().map(|chunk| chunk.id).zip(places));
        Ok(())
    }

    fn get(&self, ids: &[ChunkId]) -> Result<Vec<EncodedChunk>> {
        let index = lock(&self.index);
        let places: Vec<(ChunkId, ChunkLocation, Arc<Pack>)> = ids
            .iter()
            .map(|id| {
                let place = index.places.get(id).ok_or(Error::Missing { id: *id })?;
                let pack = index.packs.get(&place.pack).ok_or(Error::Missing { id: *id })?;
                Ok((*id, *place, pack.clone()))
            })
            .collect::<Result<_>>()?;
        drop(index);
        places.into_iter().map(|(id, place, pack)| self.read(id, place, &pack)).collect()
    }

    fn share(&self, file: &File) -> Result<Option<SharedFile>> {
        self.share_file(file)
    }

    fn keep_shared(&self, file: SharedFile, chunks: &[SharedChunk]) -> Result<()> {
        self.keep_shared_file(&file, chunks)
    }
}

impl ChunkIndex {
    /// Marks a chunk as recently requested. Returns whether the store has the chunk.
    fn touch(&mut self, id: &ChunkId, now: u32) -> bool {
        let place = self.places.get_mut(id);
        place.map(|place| place.touched = now).is_some()
    }
}

/// Lists the numbers of the pack files in `dir`, in ascending order. Also deletes incomplete file
/// copies left behind by an interrupted save.
fn pack_numbers(dir: &Path) -> Result<Vec<u32>> {
    let mut numbers = Vec::new();
    for entry in std::fs::read_dir(dir).map_err(Error::io("list", dir))? {
        let name = entry.map_err(Error::io("list", dir))?.file_name();
        if name.to_str().is_some_and(|name| name.ends_with(shared::UNFINISHED)) {
            let file = dir.join(&name);
            std::fs::remove_file(&file).map_err(Error::io("remove", &file))?;
        }
        let number = name.to_str().and_then(|name| name.strip_prefix("pack-"));
        numbers.extend(number.and_then(|number| number.parse::<u32>().ok()));
    }
    numbers.sort_unstable();
    Ok(numbers)
}

/// Locks a mutex, ignoring poisoning. This is safe because a panic never leaves the protected
/// values inconsistent.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
