//! Tests that every implementation of a store must pass.
//!
//! [`check`] runs fixed scenarios. [`Model`] is a simple map, with which a store is compared after
//! random operations. Both panic if the store is wrong.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};

use tenon_store::{Batch, Range, Store, is_empty, prefix};

/// An implementation of a store that is tested.
pub trait TestedStore {
    /// Returns the store.
    fn store(&self) -> &dyn Store;

    /// Closes the store and opens it again. All synced batches remain. The latest unsynced ones can
    /// be lost.
    fn reopen(&mut self);
}

/// Runs all scenarios, each with a new, empty store.
pub fn check(make: &mut dyn FnMut() -> Box<dyn TestedStore>) {
    keys_are_sorted_by_bytes(&*make());
    scans_respect_bounds(&*make());
    scan_stops_on_request(&*make());
    later_change_of_a_key_wins(&*make());
    keys_and_values_can_contain_any_bytes(&*make());
    batches_become_visible_as_a_whole(&*make());
    synced_batches_survive_reopening(&mut *make());
    replacement_replaces_all_content(&mut *make());
    dropped_replacement_changes_nothing(&mut *make());
    several_threads_can_use_the_store(&*make());
}

fn batch(changes: &[(&str, Option<&str>)]) -> Batch {
    let mut batch = Batch::new();
    for (key, value) in changes {
        match value {
            Some(value) => batch.put(*key, *value),
            None => batch.delete(*key),
        }
    }
    batch
}

/// Returns all keys and values in a range.
pub fn entries(store: &dyn Store, range: Range, reverse: bool) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut found = Vec::new();
    let visited = store.scan(range, reverse, &mut |key, value| {
        found.push((key.to_vec(), value.to_vec()));
        ControlFlow::Continue(())
    });
    visited.unwrap();
    found
}

fn all() -> Range {
    (Bound::Unbounded, Bound::Unbounded)
}

fn keys(store: &dyn Store, range: Range, reverse: bool) -> Vec<String> {
    let entries = entries(store, range, reverse);
    entries.into_iter().map(|(key, _)| String::from_utf8(key).unwrap()).collect()
}

fn keys_are_sorted_by_bytes(subject: &dyn TestedStore) {
    let store = subject.store();
    let mut batch = Batch::new();
    for key in [&b"b"[..], b"", b"a", b"a\0", b"\xff", b"aa", b"a\xff", b"B"] {
        batch.put(key, key);
    }
    store.write(batch).unwrap();
    let sorted = [&b""[..], b"B", b"a", b"a\0", b"aa", b"a\xff", b"b", b"\xff"];
    let forward: Vec<_> = entries(store, all(), false).into_iter().map(|(key, _)| key).collect();
    assert_eq!(forward, sorted);
    let mut backward: Vec<_> =
        entries(store, all(), true).into_iter().map(|(key, _)| key).collect();
    backward.reverse();
    assert_eq!(backward, sorted);
}

fn scans_respect_bounds(subject: &dyn TestedStore) {
    let store = subject.store();
    let names = ["a", "b", "c", "d", "e"];
    store.write(batch(&names.map(|name| (name, Some("value"))))).unwrap();
    let bounds = |name: &str| {
        let name = name.as_bytes().to_vec();
        [Bound::Included(name.clone()), Bound::Excluded(name), Bound::Unbounded]
    };
    for start in ["", "a", "b", "bb", "e", "f"].into_iter().flat_map(bounds) {
        for end in ["", "a", "bb", "d", "e", "f"].into_iter().flat_map(bounds) {
            let range = (start.clone(), end);
            let inside = |name: &&str| {
                let key = name.as_bytes().to_vec();
                std::ops::RangeBounds::contains(&range, &key)
            };
            let wanted: Vec<_> = names.iter().copied().filter(inside).collect();
            assert_eq!(keys(store, range.clone(), false), wanted, "{range:?}");
            let backward: Vec<_> = wanted.iter().rev().copied().collect();
            assert_eq!(keys(store, range.clone(), true), backward, "{range:?} backward");
        }
    }
    let mut more = Batch::new();
    more.put(&b"c\xff\xff"[..], "x");
    store.write(more).unwrap();
    assert_eq!(entries(store, prefix(b"c"), false).len(), 2);
    assert_eq!(entries(store, prefix(b"c\xff"), true).len(), 1);
    assert_eq!(entries(store, prefix(b"\xff\xff"), false).len(), 0);
    assert_eq!(entries(store, prefix(b""), false).len(), 6);
}

fn scan_stops_on_request(subject: &dyn TestedStore) {
    let store = subject.store();
    store.write(batch(&[("a", Some("1")), ("b", Some("2")), ("c", Some("3"))])).unwrap();
    for (reverse, wanted) in [(false, ["a", "b"]), (true, ["c", "b"])] {
        let mut seen = Vec::new();
        let visited = store.scan(all(), reverse, &mut |key, _| {
            seen.push(String::from_utf8(key.to_vec()).unwrap());
            if seen.len() == 2 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        visited.unwrap();
        assert_eq!(seen, wanted);
    }
}

fn later_change_of_a_key_wins(subject: &dyn TestedStore) {
    let store = subject.store();
    store
        .write(batch(&[("a", Some("1")), ("a", Some("2")), ("b", Some("1")), ("b", None)]))
        .unwrap();
    store.write(batch(&[("c", None), ("c", Some("3")), ("never", None)])).unwrap();
    assert_eq!(store.get(b"a").unwrap().unwrap(), b"2");
    assert_eq!(store.get(b"b").unwrap(), None);
    assert_eq!(store.get(b"c").unwrap().unwrap(), b"3");
    store.write(Batch::new()).unwrap();
    store.write(batch(&[("a", None)])).unwrap();
    assert_eq!(keys(store, all(), false), ["c"]);
}

fn keys_and_values_can_contain_any_bytes(subject: &dyn TestedStore) {
    let store = subject.store();
    let long: Vec<u8> =
        (0..3_000_000u32).map(|at| (at.wrapping_mul(2_654_435_761) >> 24) as u8).collect();
    let mut batch = Batch::new();
    batch.put("empty", "");
    batch.put("long", long.clone());
    batch.put(vec![0; 500], vec![0; 500]);
    for number in 0..40 {
        batch.put(format!("many/{number:03}"), &long[number..number + 60_000]);
    }
    store.write(batch).unwrap();
    store.sync().unwrap();
    assert_eq!(store.get(b"empty").unwrap().unwrap(), b"");
    assert!(store.get(b"long").unwrap().unwrap() == long);
    assert_eq!(store.get(&[0; 500]).unwrap().unwrap(), [0; 500]);
    assert!(store.get(b"many/039").unwrap().unwrap() == long[39..60_039]);
}

fn batches_become_visible_as_a_whole(subject: &dyn TestedStore) {
    let store = subject.store();
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for round in 0..200 {
                let value = round.to_string();
                store.write(batch(&[("x", Some(&value)), ("y", Some(&value))])).unwrap();
            }
        });
        // `y` is read first. If a batch could be partly visible, `x` could be older than `y`.
        while !writer.is_finished() {
            let y = store.get(b"y").unwrap().map(|value| number(&value));
            let x = store.get(b"x").unwrap().map(|value| number(&value));
            assert!(x >= y, "{x:?} and {y:?}");
        }
    });
}

fn number(value: &[u8]) -> u64 {
    std::str::from_utf8(value).unwrap().parse().unwrap()
}

fn synced_batches_survive_reopening(subject: &mut dyn TestedStore) {
    for round in 0..5 {
        let value = round.to_string();
        subject
            .store()
            .write(batch(&[("last", Some(&value)), (&format!("round-{round}"), Some("x"))]))
            .unwrap();
        subject.store().sync().unwrap();
        subject.reopen();
        assert_eq!(subject.store().get(b"last").unwrap().unwrap(), value.as_bytes());
        assert_eq!(entries(subject.store(), prefix(b"round-"), false).len(), round + 1);
    }
    assert!(subject.store().disk_bytes() > 0);
}

fn replacement_replaces_all_content(subject: &mut dyn TestedStore) {
    for round in 0..3 {
        let store = subject.store();
        store.write(batch(&[("old", Some("1")), ("both", Some("1"))])).unwrap();
        store.sync().unwrap();
        let mut replacement = store.begin_replacement().unwrap();
        replacement.write(batch(&[("both", Some("2")), ("new", Some("2"))])).unwrap();
        replacement.write(batch(&[("gone", Some("2")), ("newer", Some("2"))])).unwrap();
        replacement.write(batch(&[("gone", None)])).unwrap();
        // The new content is not visible before the commit, and the old content can still be
        // changed.
        assert_eq!(store.get(b"both").unwrap().unwrap(), b"1");
        store.write(batch(&[("late", Some("1"))])).unwrap();
        assert_eq!(store.get(b"late").unwrap().unwrap(), b"1");
        replacement.commit().unwrap();
        assert_eq!(keys(store, all(), false), ["both", "new", "newer"], "round {round}");
        assert_eq!(store.get(b"both").unwrap().unwrap(), b"2");
        // No sync is necessary after a commit.
        subject.reopen();
        assert_eq!(keys(subject.store(), all(), false), ["both", "new", "newer"]);
        subject.store().write(batch(&[("after", Some("3"))])).unwrap();
        subject.store().sync().unwrap();
        subject.reopen();
        assert_eq!(keys(subject.store(), all(), false), ["after", "both", "new", "newer"]);
        subject.store().write(batch(&[("after", None)])).unwrap();
    }
}

fn dropped_replacement_changes_nothing(subject: &mut dyn TestedStore) {
    subject.store().write(batch(&[("old", Some("1"))])).unwrap();
    subject.store().sync().unwrap();
    for _ in 0..3 {
        let mut replacement = subject.store().begin_replacement().unwrap();
        replacement.write(batch(&[("new", Some("2"))])).unwrap();
        drop(replacement);
        assert_eq!(keys(subject.store(), all(), false), ["old"]);
    }
    subject.reopen();
    assert_eq!(keys(subject.store(), all(), true), ["old"]);
}

fn several_threads_can_use_the_store(subject: &dyn TestedStore) {
    let store = subject.store();
    std::thread::scope(|scope| {
        for thread in 0..4 {
            scope.spawn(move || {
                for round in 0..50 {
                    let mut batch = Batch::new();
                    batch.put(format!("{thread}/{round:03}"), round.to_string());
                    store.write(batch).unwrap();
                    if round % 10 == 0 {
                        store.sync().unwrap();
                    }
                    let found = entries(store, prefix(format!("{thread}/").as_bytes()), true);
                    assert_eq!(found.len(), round + 1);
                }
            });
        }
    });
    assert_eq!(entries(store, all(), false).len(), 200);
}

/// An operation of a random test.
#[derive(Clone, Debug)]
pub enum Operation {
    /// Writes a batch. A value of `None` deletes the key.
    Write(Vec<tenon_store::Change>),
    /// Syncs the store.
    Sync,
    /// Reads the value of a key.
    Get(Vec<u8>),
    /// Scans a range. The second field reverses the order, and the third one limits the number of
    /// keys.
    Scan(Range, bool, usize),
    /// Syncs the store, closes it and opens it again.
    Reopen,
    /// Replaces the whole content of the store. Contains the batches with the new content.
    Replace(Vec<Vec<tenon_store::Change>>),
}

/// A map with the expected content of a store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Model {
    content: BTreeMap<Vec<u8>, Vec<u8>>,
}

impl Model {
    /// Applies an operation to the store and to the map, and compares the results.
    pub fn step(&mut self, subject: &mut dyn TestedStore, operation: Operation) {
        match operation {
            Operation::Write(changes) => {
                subject.store().write(batch_of(changes.clone())).unwrap();
                self.apply(changes);
            }
            Operation::Sync => subject.store().sync().unwrap(),
            Operation::Get(key) => {
                assert_eq!(subject.store().get(&key).unwrap().as_ref(), self.content.get(&key));
            }
            Operation::Scan(range, reverse, most) => {
                let mut found = Vec::new();
                let visited = subject.store().scan(range.clone(), reverse, &mut |key, value| {
                    found.push((key.to_vec(), value.to_vec()));
                    if found.len() < most {
                        ControlFlow::Continue(())
                    } else {
                        ControlFlow::Break(())
                    }
                });
                visited.unwrap();
                assert_eq!(found, self.scan(range, reverse, most.max(1)));
            }
            Operation::Reopen => {
                subject.store().sync().unwrap();
                subject.reopen();
            }
            Operation::Replace(batches) => {
                let mut replacement = subject.store().begin_replacement().unwrap();
                self.content.clear();
                for changes in batches {
                    replacement.write(batch_of(changes.clone())).unwrap();
                    self.apply(changes);
                }
                replacement.commit().unwrap();
            }
        }
    }

    /// Compares the complete content of the store with the map.
    pub fn compare(&self, store: &dyn Store) {
        let wanted: Vec<_> = self.content.clone().into_iter().collect();
        assert_eq!(entries(store, all(), false), wanted);
    }

    fn apply(&mut self, changes: Vec<tenon_store::Change>) {
        for (key, value) in changes {
            match value {
                Some(value) => drop(self.content.insert(key, value)),
                None => drop(self.content.remove(&key)),
            }
        }
    }

    fn scan(&self, range: Range, reverse: bool, most: usize) -> Vec<(Vec<u8>, Vec<u8>)> {
        if is_empty(&range) {
            return Vec::new();
        }
        let entries = self.content.range(range).map(|(key, value)| (key.clone(), value.clone()));
        if reverse { entries.rev().take(most).collect() } else { entries.take(most).collect() }
    }
}

fn batch_of(changes: Vec<tenon_store::Change>) -> Batch {
    let mut batch = Batch::new();
    for (key, value) in changes {
        match value {
            Some(value) => batch.put(key, value),
            None => batch.delete(key),
        }
    }
    batch
}
