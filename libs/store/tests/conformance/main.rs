//! Runs the same tests with all implementations of a store, and compares them with a map for random
//! operations.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod suite;

use std::fs::File;
use std::ops::{Bound, ControlFlow};
use std::time::Duration;

use proptest::prelude::*;
use suite::{Model, Operation, TestedStore};
use tenon_store::{Batch, Change, MemoryStore, Range, SledStore, Store, StoreFault};

struct Sled {
    dir: tempfile::TempDir,
    store: Option<SledStore>,
}

impl Sled {
    fn new() -> Sled {
        let dir = tempfile::tempdir().unwrap();
        let store = SledStore::open(dir.path().join("store")).unwrap();
        Sled { dir, store: Some(store) }
    }
}

impl TestedStore for Sled {
    fn store(&self) -> &dyn Store {
        self.store.as_ref().unwrap()
    }

    fn reopen(&mut self) {
        self.store = None;
        self.store = Some(SledStore::open(self.dir.path().join("store")).unwrap());
    }
}

struct Memory(MemoryStore);

impl TestedStore for Memory {
    fn store(&self) -> &dyn Store {
        &self.0
    }

    fn reopen(&mut self) {
        self.0.crash(|_| 0);
    }
}

#[test]
fn sled_passes() {
    suite::check(&mut || Box::new(Sled::new()));
}

#[test]
fn memory_passes() {
    suite::check(&mut || Box::new(Memory(MemoryStore::new())));
}

fn key() -> impl Strategy<Value = Vec<u8>> {
    // There are few different keys, so that operations often affect the same one. Some are long and
    // have a common prefix.
    prop_oneof![
        prop::collection::vec(0u8..3, 0..4),
        (0u8..20).prop_map(|last| [&b"a long common beginning "[..], &[last]].concat()),
    ]
}

fn changes() -> impl Strategy<Value = Vec<Change>> {
    let value = prop_oneof![
        8 => prop::collection::vec(any::<u8>(), 0..50),
        1 => (any::<u8>(), 0usize..100_000).prop_map(|(byte, length)| vec![byte; length]),
    ];
    prop::collection::vec((key(), prop::option::weighted(0.7, value)), 0..8)
}

fn bound() -> impl Strategy<Value = Bound<Vec<u8>>> {
    prop_oneof![
        key().prop_map(Bound::Included),
        key().prop_map(Bound::Excluded),
        Just(Bound::Unbounded),
    ]
}

fn operation() -> impl Strategy<Value = Operation> {
    let range = (bound(), bound()).prop_map(|range| -> Range { range });
    prop_oneof![
        10 => changes().prop_map(Operation::Write),
        2 => Just(Operation::Sync),
        6 => key().prop_map(Operation::Get),
        6 => (range, any::<bool>(), 0usize..10)
            .prop_map(|(range, reverse, most)| Operation::Scan(range, reverse, most)),
        1 => Just(Operation::Reopen),
        1 => prop::collection::vec(changes(), 0..4).prop_map(Operation::Replace),
    ]
}

fn compare(subject: &mut dyn TestedStore, operations: Vec<Operation>) {
    let mut model = Model::default();
    for operation in operations {
        model.step(subject, operation);
    }
    model.compare(subject.store());
    subject.store().sync().unwrap();
    subject.reopen();
    model.compare(subject.store());
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, failure_persistence: None, ..ProptestConfig::default() })]
    #[test]
    fn sled_behaves_like_a_map(operations in prop::collection::vec(operation(), 1..60)) {
        compare(&mut Sled::new(), operations);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 256, failure_persistence: None, ..ProptestConfig::default() })]
    #[test]
    fn memory_behaves_like_a_map(operations in prop::collection::vec(operation(), 1..60)) {
        compare(&mut Memory(MemoryStore::new()), operations);
    }

    /// A crash loses only unsynced batches, always as a whole, and the latest ones first.
    #[test]
    fn crash_of_memory_store_loses_latest_batches(
        synced in prop::collection::vec(changes(), 0..6),
        unsynced in prop::collection::vec(changes(), 0..6),
        kept in 0usize..8,
    ) {
        let (store, wanted) = (MemoryStore::new(), MemoryStore::new());
        let write = |store: &MemoryStore, changes: &[Change]| {
            let mut batch = Batch::new();
            for (key, value) in changes.iter().cloned() {
                match value {
                    Some(value) => batch.put(key, value),
                    None => batch.delete(key),
                }
            }
            store.write(batch).unwrap();
        };
        synced.iter().for_each(|changes| write(&store, changes));
        store.sync().unwrap();
        unsynced.iter().for_each(|changes| write(&store, changes));
        store.crash(|batches| {
            assert_eq!(batches, unsynced.len());
            kept
        });
        synced.iter().chain(unsynced.iter().take(kept)).for_each(|changes| write(&wanted, changes));
        let all = || (Bound::Unbounded, Bound::Unbounded);
        prop_assert_eq!(
            suite::entries(&store, all(), false),
            suite::entries(&wanted, all(), false)
        );
        prop_assert_eq!(store.disk_bytes(), wanted.disk_bytes());
    }
}

#[test]
fn failing_memory_store_keeps_its_content() {
    let store = MemoryStore::new();
    let batch = |value: &str| {
        let mut batch = Batch::new();
        batch.put("key", value);
        batch
    };
    store.write(batch("1")).unwrap();
    for (fault, code) in [(StoreFault::NoSpace, "store/no-space"), (StoreFault::Io, "store/io")] {
        store.set_fault(Some(fault));
        assert_eq!(store.write(batch("2")).unwrap_err().code(), code);
        assert_eq!(store.sync().unwrap_err().code(), code);
        assert!(store.begin_replacement().is_err());
        assert_eq!(store.get(b"key").unwrap().unwrap(), b"1");
    }
    store.crash(|_| 0);
    assert_eq!(store.get(b"key").unwrap(), None);
    store.write(batch("3")).unwrap();
    store.sync().unwrap();
}

#[test]
fn space_of_deleted_data_is_freed() {
    let sled = Sled::new();
    let store = sled.store.as_ref().unwrap();
    for round in 0..300u32 {
        let mut batch = Batch::new();
        for number in 0..50 {
            batch.put(format!("{round}/{number}"), vec![round as u8; 2000]);
        }
        store.write(batch).unwrap();
    }
    store.sync().unwrap();
    assert_eq!(store.free_unused_space().unwrap(), 0, "all data is needed");
    for round in 1..300u32 {
        let mut batch = Batch::new();
        (0..50).for_each(|number| batch.delete(format!("{round}/{number}")));
        store.write(batch).unwrap();
    }
    store.sync().unwrap();
    let before = store.disk_bytes();
    assert!(before > 16 << 20, "sled frees space itself: {before}");
    let freed = store.free_unused_space().unwrap();
    let after = store.disk_bytes();
    assert!(after < 4 << 20 && freed == before - after, "{before} became {after}, freed {freed}");
    assert_eq!(store.free_unused_space().unwrap(), 0);
    assert_eq!(store.get(b"0/7").unwrap().unwrap(), vec![0; 2000]);
    assert_eq!(store.get(b"1/7").unwrap(), None);
}

#[test]
fn readers_continue_when_the_content_is_replaced() {
    const VALUES: u8 = 50;
    let mut sled = Sled::new();
    for value in 0..VALUES {
        let mut batch = Batch::new();
        // These values are stored outside sled, so the scan reads each one from the disk.
        batch.put(vec![value], vec![value; 1 << 20]);
        sled.store.as_ref().unwrap().write(batch).unwrap();
    }
    sled.store = None;
    let store = SledStore::open(sled.dir.path().join("store")).unwrap();
    let mut seen = 0;
    let mut visit = |key: &[u8], value: &[u8]| {
        if seen == 0 {
            store.begin_replacement().unwrap().commit().unwrap();
            assert_eq!(store.get(&[1]).unwrap(), None);
        }
        assert_eq!((key, value), ([seen].as_slice(), vec![seen; 1 << 20].as_slice()));
        seen += 1;
        ControlFlow::Continue(())
    };
    store.scan((Bound::Unbounded, Bound::Unbounded), false, &mut visit).unwrap();
    assert_eq!(seen, VALUES);
}

#[test]
fn second_process_gets_an_error() {
    let sled = Sled::new();
    let error = SledStore::open(sled.dir.path().join("store")).err().unwrap();
    assert_eq!(error.code(), "store/locked");
}

#[test]
fn closed_store_can_be_opened_immediately() {
    let dir = tempfile::tempdir().unwrap();
    drop(SledStore::open(dir.path()).unwrap());
    // A thread of sled may keep the file locked for a moment after the database was closed.
    let file = File::open(dir.path().join("state-000001/db")).unwrap();
    file.try_lock().unwrap();
    std::thread::scope(|scope| {
        let opened = scope.spawn(|| SledStore::open(dir.path()).map(drop));
        std::thread::park_timeout(Duration::from_millis(50));
        file.unlock().unwrap();
        opened.join().unwrap().unwrap();
    });
}
