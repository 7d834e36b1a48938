//! Large values use disk space instead of memory, and databases of older versions still open.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use std::fs;
use std::path::Path;
use std::sync::Mutex;

use tenon_store::{Batch, SledStore, Store};

/// Held by the tests that use much memory, because one of them measures that of the whole process.
static MEMORY: Mutex<()> = Mutex::new(());

fn put(store: &SledStore, key: &str, value: Vec<u8>) {
    let mut batch = Batch::new();
    batch.put(key, value);
    store.write(batch).unwrap();
}

/// Runs `use_database` with the sled database of a closed store.
fn with_sled<T>(dir: &Path, use_database: impl FnOnce(&sled::Db) -> T) -> T {
    let config = sled::Config::new().path(dir.join("state-000001")).flush_every_ms(None);
    // A thread of sled can hold the lock for a moment after the store is closed.
    fs::File::open(dir.join("state-000001/db")).unwrap().lock().unwrap();
    let db = config.open().unwrap();
    let result = use_database(&db);
    db.flush().unwrap();
    result
}

fn resident_mebibytes() -> u64 {
    let status = fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
    line.trim_end_matches("kB").trim().parse::<u64>().unwrap() >> 10
}

#[test]
fn large_values_do_not_stay_in_memory() {
    let _alone = MEMORY.lock();
    let dir = tempfile::tempdir().unwrap();
    let before = resident_mebibytes();
    let store = SledStore::open(dir.path()).unwrap();
    for number in 0..=255 {
        put(&store, &format!("run/{number}"), vec![number; 1 << 20]);
    }
    store.sync().unwrap();
    drop(store);
    let store = SledStore::open(dir.path()).unwrap();
    for number in 0..=255 {
        let value = store.get(format!("run/{number}").as_bytes()).unwrap().unwrap();
        assert!(value == vec![number; 1 << 20], "value {number}");
    }
    let growth = resident_mebibytes().saturating_sub(before);
    assert!(growth < 100, "256 MiB of values use {growth} MiB of memory");
}

#[test]
fn rewriting_one_large_value_does_not_fill_the_disk() {
    let _alone = MEMORY.lock();
    let dir = tempfile::tempdir().unwrap();
    let store = SledStore::open(dir.path()).unwrap();
    let mut small = Batch::new();
    (0..1000).for_each(|number| small.put(format!("ended/{number}"), "small"));
    store.write(small).unwrap();
    put(&store, "large", vec![0; 20 << 20]);
    assert_eq!(store.free_unused_space().unwrap(), 0, "all data is needed");

    put(&store, "large", Vec::new());
    for round in 0..60 {
        put(&store, "active", vec![round; 1 << 20]);
        store.free_unused_space().unwrap();
        assert!(store.disk_bytes() < 20 << 20, "round {round}: {}", store.disk_bytes());
    }
    assert!(store.get(b"active").unwrap().unwrap() == vec![59; 1 << 20]);
}

#[test]
fn a_value_that_looks_like_a_reference_is_returned_unchanged() {
    let dir = tempfile::tempdir().unwrap();
    let store = SledStore::open(dir.path()).unwrap();
    put(&store, "large", vec![7; 5000]);
    store.sync().unwrap();
    drop(store);
    let reference = with_sled(dir.path(), |db| db.get(b"\x01large").unwrap().unwrap().to_vec());
    assert!(reference.len() < 100);

    let store = SledStore::open(dir.path()).unwrap();
    put(&store, "copy", reference.clone());
    assert_eq!(store.get(b"copy").unwrap().unwrap(), reference);
}

#[test]
fn a_changed_or_missing_large_value_is_reported_as_damage() {
    let dir = tempfile::tempdir().unwrap();
    let store = SledStore::open(dir.path()).unwrap();
    put(&store, "large", vec![7; 5000]);
    store.sync().unwrap();
    drop(store);
    for (content, problem) in [(vec![8; 5000], "wrong checksum"), (vec![7; 4999], "incomplete")] {
        fs::write(dir.path().join("state-000001/values"), content).unwrap();
        let error = SledStore::open(dir.path()).err().unwrap();
        assert_eq!(error.code(), "store/damaged");
        assert!(error.to_string().contains(problem), "{error}");
    }
}

#[test]
fn an_older_database_opens_and_keeps_its_format_until_the_first_write() {
    let dir = tempfile::tempdir().unwrap();
    drop(SledStore::open(dir.path()).unwrap());
    fs::remove_file(dir.path().join("state-000001/values")).unwrap();
    with_sled(dir.path(), |db| {
        db.clear().unwrap();
        db.insert(b"\0batch", &7u64.to_be_bytes()).unwrap();
        db.insert(b"\x01old", vec![1; 200_000]).unwrap();
    });
    let older_versions_can_open = || with_sled(dir.path(), |db| db.contains_key(b"\0batch"));

    let old = SledStore::open(dir.path()).unwrap().get(b"old").unwrap();
    assert!(old == Some(vec![1; 200_000]));
    assert!(older_versions_can_open().unwrap());

    let store = SledStore::open(dir.path()).unwrap();
    put(&store, "new", vec![2; 200_000]);
    store.sync().unwrap();
    drop(store);
    assert!(!older_versions_can_open().unwrap());
    let store = SledStore::open(dir.path()).unwrap();
    assert!(store.get(b"old").unwrap() == old);
    assert!(store.get(b"new").unwrap() == Some(vec![2; 200_000]));

    // Once the store is large enough to be copied, the copy moves the old value out of sled.
    put(&store, "filler", vec![3; 16 << 20]);
    store.free_unused_space().unwrap();
    let values = fs::metadata(dir.path().join("state-000002/values")).unwrap();
    assert_eq!(values.len(), 400_000 + (16 << 20));
    assert!(store.get(b"old").unwrap() == old);
}
