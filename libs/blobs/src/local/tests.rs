//! Tests of the local store: crashes, damage, full disks and garbage collection.

use std::collections::HashSet;
use std::fs::OpenOptions;
use std::os::unix::fs::FileExt;
use std::time::Duration;

use super::*;

fn chunk(number: u32) -> EncodedChunk {
    // About one kilobyte that cannot be compressed.
    let mut content = vec![0; 1000 + number as usize % 100];
    blake3::Hasher::new().update(&number.to_le_bytes()).finalize_xof().fill(&mut content);
    EncodedChunk::new(&content).unwrap()
}

fn chunks(numbers: std::ops::Range<u32>) -> Vec<EncodedChunk> {
    numbers.map(chunk).collect()
}

fn ids(chunks: &[EncodedChunk]) -> Vec<ChunkId> {
    chunks.iter().map(|chunk| chunk.id).collect()
}

fn pack_files(dir: &Path) -> Vec<PathBuf> {
    pack_numbers(dir).unwrap().iter().map(|n| dir.join(format!("pack-{n:08}"))).collect()
}

#[test]
fn stored_chunks_survive_reopening() {
    let dir = tempfile::tempdir().unwrap();
    let all = chunks(0..100);
    let store = LocalStore::open(dir.path(), 0).unwrap();
    store.put(&all[..50]).unwrap();
    store.put(&all[25..75]).unwrap();
    assert_eq!(store.missing(&ids(&all)).unwrap(), ids(&all[75..]));
    assert_eq!(LocalStore::open(dir.path(), 0).err().unwrap().code(), "blobs/locked");
    drop(store);
    for _ in 0..2 {
        let store = LocalStore::open(dir.path(), 0).unwrap();
        assert_eq!(store.size().chunks, 75);
        assert_eq!(store.get(&ids(&all[..75])).unwrap(), all[..75]);
        assert_eq!(store.get(&ids(&all[74..76])).unwrap_err().code(), "blobs/missing-chunk");
        assert_eq!(store.damage(), []);
    }
    // The existing pack is continued.
    let store = LocalStore::open(dir.path(), 0).unwrap();
    store.put(&all).unwrap();
    assert_eq!((store.size().chunks, store.size().packs), (100, 1));
}

#[test]
fn incomplete_record_at_the_end_is_removed() {
    let dir = tempfile::tempdir().unwrap();
    let all = chunks(0..3);
    let store = LocalStore::open(dir.path(), 0).unwrap();
    store.put(&all).unwrap();
    drop(store);
    let file = &pack_files(dir.path())[0];
    let whole = std::fs::read(file).unwrap();
    for length in (0..whole.len()).step_by(13) {
        std::fs::write(file, &whole[..length]).unwrap();
        let store = LocalStore::open(dir.path(), 0).unwrap();
        assert_eq!(store.damage(), []);
        store.put(&all).unwrap();
        assert_eq!(store.get(&ids(&all)).unwrap(), all);
        drop(store);
        assert_eq!(std::fs::read(file).unwrap(), whole, "cut at {length}");
    }
}

#[test]
fn changed_byte_damages_at_most_one_chunk() {
    let dir = tempfile::tempdir().unwrap();
    let all = chunks(0..3);
    for sealed in [false, true] {
        let dir = dir.path().join(sealed.to_string());
        let store = LocalStore::open(&dir, 0).unwrap();
        store.put(&all).unwrap();
        if sealed {
            store.seal(&mut lock(&store.appender)).unwrap();
        }
        drop(store);
        let file = &pack_files(&dir)[0];
        let whole = std::fs::read(file).unwrap();
        let records =
            8 + all.iter().map(|chunk| pack::RECORD_HEADER_SIZE + chunk.bytes.len()).sum::<usize>();
        for at in (8..whole.len()).step_by(7) {
            let mut bytes = whole.clone();
            bytes[at] ^= 0x10;
            pack_files(&dir)[1..].iter().for_each(|file| std::fs::remove_file(file).unwrap());
            std::fs::write(file, &bytes).unwrap();
            let store = LocalStore::open(&dir, 0).unwrap();
            let lost: Vec<_> =
                all.iter().filter(|chunk| store.get(&[chunk.id]).is_err()).cloned().collect();
            let expected = usize::from(at < records);
            assert_eq!(lost.len(), expected, "byte {at}, sealed {sealed}");
            // Damage to the header of the last record looks like an incomplete write. All other
            // damage is reported.
            let last = at >= records - pack::RECORD_HEADER_SIZE - all[2].bytes.len();
            assert!(store.damage().len() == expected || last && !sealed, "byte {at}");
            assert_eq!(store.missing(&ids(&all)).unwrap(), ids(&lost));
            store.put(&lost).unwrap();
            assert_eq!(store.get(&ids(&all)).unwrap(), all);
        }
    }
}

#[test]
fn sweep_removes_unneeded_chunks() {
    let dir = tempfile::tempdir().unwrap();
    let all = chunks(0..300);
    let store = LocalStore::open(dir.path(), 0).unwrap();
    for part in all.chunks(100) {
        store.put(part).unwrap();
        store.seal(&mut lock(&store.appender)).unwrap();
    }
    // All chunks of the first pack are unneeded, four fifths of the second, and none of the third.
    let live: HashSet<ChunkId> = ids(&all[180..]).into_iter().collect();
    let is_live = |id: &ChunkId| live.contains(id);
    assert_eq!(store.sweep(&is_live, Duration::from_secs(3600)).unwrap(), SweepResult::default());
    let before = store.size().bytes;
    let swept = store.sweep(&is_live, Duration::ZERO).unwrap();
    assert_eq!((swept.packs, swept.chunks), (2, 180));
    assert!(store.size().bytes < before / 2);
    assert_eq!(store.sweep(&is_live, Duration::ZERO).unwrap(), SweepResult::default());
    assert_eq!(store.missing(&ids(&all)).unwrap(), ids(&all[..180]));
    drop(store);
    let store = LocalStore::open(dir.path(), 0).unwrap();
    assert_eq!(store.missing(&ids(&all)).unwrap(), ids(&all[..180]));
    assert_eq!(store.get(&ids(&all[180..])).unwrap(), all[180..]);
}

#[test]
fn concurrent_sweep_keeps_requested_chunks() {
    let dir = tempfile::tempdir().unwrap();
    let store = LocalStore::open(dir.path(), 0).unwrap();
    let done = std::sync::atomic::AtomicBool::new(false);
    let live: Mutex<HashSet<ChunkId>> = Mutex::default();
    std::thread::scope(|scope| {
        let sweeper = scope.spawn(|| {
            let mut sweeps = 0;
            while !done.load(std::sync::atomic::Ordering::Relaxed) || sweeps < 3 {
                // Needed chunks are marked before they are written, as if a save had requested
                // them.
                store.sweep(&|id| lock(&live).contains(id), Duration::ZERO).unwrap();
                sweeps += 1;
            }
        });
        let writers: Vec<_> = (0..3)
            .map(|writer| {
                let (store, live) = (&store, &live);
                scope.spawn(move || {
                    for round in 0..40 {
                        let start = (writer * 40 + round) * 10;
                        let some = chunks(start..start + 10);
                        lock(live).extend(some.iter().step_by(3).map(|chunk| chunk.id));
                        store.put(&some).unwrap();
                        let kept: Vec<_> = some.iter().step_by(3).cloned().collect();
                        assert_eq!(store.get(&ids(&kept)).unwrap(), kept);
                    }
                })
            })
            .collect();
        writers.into_iter().for_each(|writer| writer.join().unwrap());
        done.store(true, std::sync::atomic::Ordering::Relaxed);
        sweeper.join().unwrap();
    });
    let live: Vec<ChunkId> = lock(&live).iter().copied().collect();
    assert_eq!(store.missing(&live).unwrap(), []);
    drop(store);
    let store = LocalStore::open(dir.path(), 0).unwrap();
    assert_eq!(store.get(&live).unwrap().len(), live.len());
    assert_eq!(store.damage(), []);
}

#[test]
fn sweep_reports_damaged_chunk_and_keeps_the_others() {
    let dir = tempfile::tempdir().unwrap();
    let all = chunks(0..100);
    let store = LocalStore::open(dir.path(), 0).unwrap();
    store.put(&all).unwrap();
    let place = lock(&store.index).places[&all[3].id];
    let file = OpenOptions::new().write(true).open(&pack_files(dir.path())[0]).unwrap();
    file.write_all_at(b"?", u64::from(place.offset) + 60).unwrap();
    let live: HashSet<ChunkId> = ids(&all[..10]).into_iter().collect();
    store.sweep(&|id| live.contains(id), Duration::ZERO).unwrap();
    assert_eq!(store.missing(&ids(&all[..10])).unwrap(), [all[3].id]);
    assert_eq!(store.damage().len(), 1);
}

#[test]
fn put_fails_without_free_space() {
    let dir = tempfile::tempdir().unwrap();
    let store = LocalStore::open(dir.path(), 0).unwrap();
    store.put(&chunks(0..10)).unwrap();
    drop(store);
    let store = LocalStore::open(dir.path(), u64::MAX).unwrap();
    assert_eq!(store.put(&chunks(5..15)).unwrap_err().code(), "blobs/no-space");
    assert_eq!(store.get(&ids(&chunks(0..10))).unwrap(), chunks(0..10));
    assert_eq!(store.missing(&ids(&chunks(10..15))).unwrap().len(), 5);
}

/// A file system with a limited size, which is unmounted when this value is dropped.
struct SmallDisk(tempfile::TempDir);

impl SmallDisk {
    fn mounted(size: &str) -> SmallDisk {
        let dir = tempfile::tempdir().unwrap();
        let mount = std::process::Command::new("mount")
            .args(["-t", "tmpfs", "-o", &format!("size={size}"), "tmpfs"])
            .arg(dir.path())
            .status();
        assert!(mount.unwrap().success(), "only root may mount");
        SmallDisk(dir)
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let umount = std::process::Command::new("umount").arg("-l").arg(self.0.path()).status();
        assert!(umount.unwrap().success());
    }
}

#[test]
#[ignore = "system test: needs root"]
fn full_disk_loses_no_stored_chunk() {
    let disk = SmallDisk::mounted("3m");
    let dir = disk.0.path().join("store");
    let store = LocalStore::open(&dir, 0).unwrap();
    let mut kept = Vec::new();
    let refused = loop {
        let number = kept.len() as u32;
        let batch = chunks(number..number + 50);
        match store.put(&batch) {
            Ok(()) => kept.extend(batch),
            Err(error) => {
                assert_eq!(error.code(), "blobs/no-space");
                break batch;
            }
        }
    };
    assert!(kept.len() > 500);
    // Another program fills the rest of the disk.
    let rest = dir.join("../rest");
    let mut file = File::create(&rest).unwrap();
    while std::io::Write::write_all(&mut file, &[7; 100]).is_ok() {}
    assert_eq!(store.missing(&ids(&refused)).unwrap(), ids(&refused));
    assert_eq!(store.get(&ids(&kept)).unwrap(), kept);
    drop(store);
    let store = LocalStore::open(&dir, 0).unwrap();
    assert_eq!(store.damage(), []);
    assert_eq!(store.get(&ids(&kept)).unwrap(), kept);
    assert_eq!(store.put(&refused).unwrap_err().code(), "blobs/no-space");

    let swept = store.sweep(&|_| false, Duration::ZERO).unwrap();
    assert_eq!((swept.chunks, store.size().chunks), (kept.len() as u64, 0));
    store.put(&refused).unwrap();
    drop(store);
    let store = LocalStore::open(&dir, 0).unwrap();
    assert_eq!(store.get(&ids(&refused)).unwrap(), refused);
}

#[test]
fn damaged_chunk_stays_missing_after_reopening_until_it_is_stored_again() {
    let dir = tempfile::tempdir().unwrap();
    let all = chunks(0..10);
    let store = LocalStore::open(dir.path(), 0).unwrap();
    store.put(&all).unwrap();
    store.seal(&mut lock(&store.appender)).unwrap();
    let place = lock(&store.index).places[&all[3].id];
    let file = OpenOptions::new().write(true).open(&pack_files(dir.path())[0]).unwrap();
    file.write_all_at(b"????", u64::from(place.offset) + 60).unwrap();
    assert_eq!(store.get(&ids(&all)).unwrap_err().code(), "blobs/damaged-chunk");
    drop(store);
    for _ in 0..2 {
        let store = LocalStore::open(dir.path(), 0).unwrap();
        assert_eq!(store.missing(&ids(&all)).unwrap(), [all[3].id]);
    }
    LocalStore::open(dir.path(), 0).unwrap().put(&all).unwrap();
    assert_eq!(LocalStore::open(dir.path(), 0).unwrap().get(&ids(&all)).unwrap(), all);
}
