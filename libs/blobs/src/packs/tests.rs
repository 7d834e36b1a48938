//! Tests of saving and restoring with packs, and of their garbage collection.

mod damage;

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use tempfile::TempDir;

use super::*;
use crate::{
    ChunkId, ChunkStore, Description, EncodedChunk, Error, KnownPacks, ObjectStore, Options,
    Registration, SaveResult, SnapshotId, restore, save,
};

/// An object store that is used like an agent does, and counts the transfers of packs.
struct Bucket {
    dir: TempDir,
    store: ObjectStore,
    writer: Mutex<Option<Arc<PackWriter>>>,
    selected: Mutex<Option<Arc<PackedSnapshot>>>,
    reads: AtomicU64,
    writes: AtomicU64,
    /// The value of `writes` from which all writes fail.
    write_limit: AtomicU64,
}

impl Bucket {
    fn new() -> Bucket {
        let dir = TempDir::new().unwrap();
        Bucket {
            store: ObjectStore::in_directory(dir.path()).unwrap(),
            dir,
            writer: Mutex::default(),
            selected: Mutex::default(),
            reads: AtomicU64::new(0),
            writes: AtomicU64::new(0),
            write_limit: AtomicU64::new(u64::MAX),
        }
    }

    fn read(&self, name: PackName, range: Range<u32>) -> Result<Option<Bytes>> {
        self.reads.fetch_add(1, Relaxed);
        self.store.read_pack(name, range)
    }

    fn write(&self, content: Bytes) -> Result<PackName> {
        let count = |writes| (writes < self.write_limit.load(Relaxed)).then_some(writes + 1);
        if self.writes.try_update(Relaxed, Relaxed, count).is_err() {
            return Err(Error::Remote { action: "write".into(), reason: "it is down".into() });
        }
        assert!(content.len() <= MAX_PACK_BYTES);
        let name = new_name();
        self.store.write_pack(name, content).map(|()| name)
    }

    fn open(&self, id: SnapshotId) -> Result<Arc<PackedSnapshot>> {
        let stored = self.store.read_list(id)?.ok_or(Error::Missing { id: id.0 })?;
        PackedSnapshot::open(stored.list.clone(), &|name, range| self.read(name, range))
            .map(Arc::new)
    }

    fn writer(&self) -> Arc<PackWriter> {
        self.writer.lock().unwrap().clone().unwrap()
    }

    fn save(&self, dir: &Path, previous: Option<&SaveResult>) -> SaveResult {
        save(dir, self, previous.map(|it| &it.index), &Options::default()).unwrap()
    }

    fn stored_bytes(&self, id: SnapshotId) -> u32 {
        self.open(id).unwrap().list().packs().iter().map(|pack| pack.size).sum()
    }

    fn assert_restores(&self, id: SnapshotId, original: &Path) {
        let copy = TempDir::new().unwrap();
        let options = Options { sync: false, ..Options::default() };
        restore(id, copy.path(), self, None, &options).unwrap();
        for entry in fs::read_dir(original).unwrap().map(|entry| entry.unwrap()) {
            let restored = fs::read(copy.path().join(entry.file_name())).unwrap();
            assert!(restored == fs::read(entry.path()).unwrap(), "{entry:?}");
        }
    }

    fn is_complete(&self, id: SnapshotId) -> bool {
        self.store.has_all_packs(id, &mut KnownPacks::default()).unwrap()
    }

    fn let_days_pass(&self, days: u64) {
        let mut paths = vec![self.dir.path().to_owned()];
        while let Some(path) = paths.pop() {
            if path.is_dir() {
                paths.extend(fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path()));
            } else {
                let file = fs::File::open(path).unwrap();
                let written = file.metadata().unwrap().modified().unwrap();
                file.set_modified(written - Duration::from_hours(days * 24)).unwrap();
            }
        }
    }

    fn sweep(&self, needed: &[SnapshotId]) -> u64 {
        self.store.sweep("own", needed.iter().copied().collect()).unwrap().deleted
    }
}

impl ChunkStore for Bucket {
    fn missing(&self, ids: &[ChunkId]) -> Result<Vec<ChunkId>> {
        Ok(self.writer().missing(ids))
    }

    fn put(&self, chunks: &[EncodedChunk]) -> Result<()> {
        self.writer().put(chunks, &|content| self.write(content))
    }

    fn get(&self, ids: &[ChunkId]) -> Result<Vec<EncodedChunk>> {
        let selected = self.selected.lock().unwrap().clone().unwrap();
        let chunks = selected.read(ids, &|name, range| self.read(name, range))?;
        if chunks.len() == ids.len() { Ok(chunks) } else { Err(Error::Missing { id: ids[0] }) }
    }

    fn select_snapshot(&self, id: SnapshotId) -> Result<()> {
        *self.selected.lock().unwrap() = Some(self.open(id)?);
        Ok(())
    }

    fn begin_save(&self, previous: Option<SnapshotId>) -> Result<()> {
        let base = previous.map(|id| self.open(id)).transpose()?;
        self.writer.lock().unwrap().get_or_insert_with(|| Arc::new(PackWriter::new(base)));
        Ok(())
    }

    fn finish_save(&self, root: &EncodedChunk, manifest: &Description) -> Result<bool> {
        let read = |name, range| self.read(name, range);
        let list = self.writer().finish(root, manifest, &read, &|content| self.write(content))?;
        self.store.write_list(&list, new_name())?;
        *self.writer.lock().unwrap() = None;
        Ok(true)
    }
}

fn new_name() -> PackName {
    static COUNT: AtomicU64 = AtomicU64::new(0);
    PackName(u128::from(COUNT.fetch_add(1, Relaxed)).to_be_bytes())
}

/// Writes files of 100 kB that cannot be compressed.
fn write_files(dir: &Path, numbers: Range<usize>, version: &str) {
    for number in numbers {
        let mut content = vec![0; 100_000];
        let seed = format!("{number} {version}");
        blake3::Hasher::new().update(seed.as_bytes()).finalize_xof().fill(&mut content);
        fs::write(dir.join(format!("{number:04}")), content).unwrap();
    }
}

fn directory_with(files: usize) -> TempDir {
    let dir = TempDir::new().unwrap();
    write_files(dir.path(), 0..files, "first");
    dir
}

#[test]
fn a_directory_needs_few_requests_and_later_saves_only_send_changes() {
    let (bucket, dir) = (Bucket::new(), directory_with(200));
    let first = bucket.save(dir.path(), None);
    assert_eq!(bucket.writes.load(Relaxed), 3);
    bucket.assert_restores(first.id, dir.path());
    assert!(bucket.reads.load(Relaxed) < 60, "{:?}", bucket.reads);

    assert_eq!(bucket.save(dir.path(), Some(&first)).id, first.id);
    assert_eq!(bucket.writes.load(Relaxed), 3);

    write_files(dir.path(), 7..9, "second");
    let second = bucket.save(dir.path(), Some(&first));
    assert_eq!(bucket.writes.load(Relaxed), 4);
    assert!(second.new_bytes < 300_000, "{}", second.new_bytes);
    bucket.assert_restores(second.id, dir.path());
}

#[test]
fn a_save_continues_after_the_store_has_failed() {
    let (bucket, dir) = (Bucket::new(), directory_with(200));
    for limit in [1, 1, 2] {
        bucket.write_limit.store(limit, Relaxed);
        assert!(save(dir.path(), &bucket, None, &Options::default()).unwrap_err().is_transient());
    }
    bucket.write_limit.store(u64::MAX, Relaxed);
    let saved = bucket.save(dir.path(), None);
    assert_eq!(bucket.writes.load(Relaxed), 3);
    bucket.assert_restores(saved.id, dir.path());
}

#[test]
fn a_directory_that_changes_often_keeps_few_packs_and_little_old_data() {
    let (bucket, dir) = (Bucket::new(), directory_with(40));
    let mut saved = bucket.save(dir.path(), None);
    for number in 0..30 {
        write_files(dir.path(), number..number + 1, "changed");
        saved = bucket.save(dir.path(), Some(&saved));
        assert!(bucket.open(saved.id).unwrap().list().packs().len() < 20);
        assert!(bucket.stored_bytes(saved.id) < 2 * 4_100_000);
    }
    assert!(bucket.stored_bytes(saved.id) < 5_500_000);
    bucket.assert_restores(saved.id, dir.path());
}

#[test]
fn the_garbage_collection_keeps_the_old_packs_of_needed_and_new_snapshots() {
    let (bucket, dir, other) = (Bucket::new(), directory_with(5), directory_with(1));
    let (first, unneeded) = (bucket.save(dir.path(), None), bucket.save(other.path(), None));
    bucket.let_days_pass(1);
    assert_eq!(bucket.sweep(&[]), 0);

    bucket.let_days_pass(30);
    write_files(dir.path(), 0..1, "second");
    let second = bucket.save(dir.path(), Some(&first));
    assert_eq!(bucket.sweep(&[]), 3, "two lists and one pack");
    assert!(!bucket.is_complete(first.id) && !bucket.is_complete(unneeded.id));
    bucket.assert_restores(second.id, dir.path());

    bucket.save(dir.path(), Some(&second));
    bucket.let_days_pass(30);
    assert_eq!(bucket.sweep(&[second.id]), 1, "the older list");
    bucket.assert_restores(second.id, dir.path());
    assert_eq!(bucket.sweep(&[]), 3);
    assert!(bucket.store.list_files("packs").unwrap().is_empty());
}

#[test]
fn the_garbage_collection_keeps_the_packs_of_another_cluster() {
    let (bucket, dir) = (Bucket::new(), directory_with(1));
    let saved = bucket.save(dir.path(), None);
    bucket.let_days_pass(30);
    let (cluster, snapshots) = ("other".to_owned(), BTreeSet::from([saved.id]));
    bucket
        .store
        .register(&Registration { cluster, created: SystemTime::now(), snapshots })
        .unwrap();
    bucket.let_days_pass(30);
    assert_eq!(bucket.sweep(&[]), 0);
    assert!(bucket.is_complete(saved.id));
}

#[test]
fn a_lost_or_truncated_pack_is_noticed() {
    let (bucket, dir) = (Bucket::new(), directory_with(1));
    let saved = bucket.save(dir.path(), None);
    let name = bucket.open(saved.id).unwrap().list().packs()[0].name.to_string();
    let file = bucket.dir.path().join("packs").join(&name[..2]).join(&name);
    fs::write(&file, "truncated").unwrap();
    assert!(!bucket.is_complete(saved.id));
    assert!(bucket.open(saved.id).unwrap_err().is_broken_snapshot());
    fs::remove_file(file).unwrap();
    assert!(bucket.store.read_packed(saved.id, &[saved.id.0]).unwrap().is_empty());
}

#[test]
fn a_list_is_only_accepted_unchanged_and_for_its_own_snapshot() {
    let (bucket, dir) = (Bucket::new(), directory_with(1));
    let id = bucket.save(dir.path(), None).id;
    let list = bucket.open(id).unwrap().list().clone();
    let bytes = list.encode();
    assert_eq!(PackList::decode(id, &bytes).unwrap(), list);
    assert!(PackList::decode(SnapshotId(ChunkId::of(b"other")), &bytes).is_err());
    for length in 0..bytes.len() {
        assert!(PackList::decode(id, &bytes[..length]).is_err());
    }
    let mut outside = list;
    outside.table[0].1.offset = u32::MAX;
    assert!(PackList::decode(id, &outside.encode()).is_err());
}
