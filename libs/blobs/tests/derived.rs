//! Snapshots that are derived from edits are compared with those that a save gives.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use tenon_blobs::{
    ChunkId, Derivation, DerivedSnapshot, Edit, Error, Ignore, LocalStore, Meta, Options, Origin,
    Scan, ScanEntry, ScanKind, SnapshotId, restore, save, save_layer,
};

const PROJECT: &str =
    "mkdir -p a/b c/d e; echo 1 >a/b/f; echo 2 >a-b; echo 3 >c/d/g; echo 4 >h; ln -s h link";

/// A directory before and after a script. Each state is in a store of its own.
struct Example {
    home: tempfile::TempDir,
    states: [(SnapshotId, Scan, LocalStore); 2],
}

fn options() -> Options {
    Options { sync: false, ..Options::default() }
}

impl Example {
    fn new(before: &str, script: &str) -> Example {
        let home = tempfile::tempdir().unwrap();
        let dir = home.path().join("files");
        std::fs::create_dir(&dir).unwrap();
        // With old times, each change of an entry also changes its time.
        let before = format!("{before}; find . -exec touch -h -d 2020-01-01 {{}} +");
        let states = [("before", &*before), ("after", script)].map(|(name, script)| {
            let status = Command::new("sh").args(["-ec", script]).current_dir(&dir).status();
            assert!(status.unwrap().success(), "{script}");
            let store = LocalStore::open(&home.path().join(name), 0).unwrap();
            let id = save(&dir, &store, None, &options()).unwrap().id;
            (id, Scan::of_snapshot(id, &store).unwrap(), store)
        });
        Example { home, states }
    }

    /// Returns the differences, except for the times of existing directories.
    fn edits(&self) -> Vec<Edit> {
        let [(_, before, _), (_, after, _)] = &self.states;
        let entries = before.entries.iter().chain(&after.entries);
        let paths: BTreeSet<&Path> = entries.map(|entry| &*entry.path).collect();
        let edits = paths.into_iter().filter_map(|path| {
            let edit = Edit {
                path: path.to_owned(),
                entry: after.get(path).cloned(),
                is_append: path == Path::new("h"),
            };
            (before.get(path).map(describe) != after.get(path).map(describe)).then_some(edit)
        });
        edits.collect()
    }

    fn origins(&self) -> [Origin<'_>; 2] {
        self.states.each_ref().map(|(id, scan, store)| Origin { id: *id, scan, store })
    }

    /// Derives a snapshot, and returns its entries after a restore from a third store has succeeded.
    fn derive(&self, kind: Derivation<'_>) -> Scan {
        let derived = DerivedSnapshot::new(&self.states[0].1, &self.edits(), kind).unwrap();
        let target = tempfile::tempdir().unwrap();
        let store = LocalStore::open(&target.path().join("store"), 0).unwrap();
        derived.store(&self.origins(), &store).unwrap();
        tenon_blobs::copy_snapshot(derived.id, &store, &store).unwrap();
        if matches!(kind, Derivation::Whole) {
            restore(derived.id, &target.path().join("files"), &store, None, &options()).unwrap();
        }
        Scan::of_snapshot(derived.id, &store).unwrap()
    }

    fn save_layer(&self, start: Option<SnapshotId>, ignore: &Ignore) -> Scan {
        let (dir, store) = (self.home.path().join("files"), &self.states[0].2);
        let options = Options { ignore: ignore.clone(), ..options() };
        let id = save_layer(&dir, start, store, None, &options).unwrap().id;
        Scan::of_snapshot(id, store).unwrap()
    }
}

fn describe(entry: &ScanEntry) -> (PathBuf, ScanKind, Meta, Option<ChunkId>, u64) {
    let mtime = if entry.is_directory() { (0, 0) } else { entry.meta.mtime };
    let meta = Meta { mtime, ..entry.meta.clone() };
    (entry.path.clone(), entry.kind.clone(), meta, entry.hash(), entry.links)
}

fn assert_equal(derived: &Scan, saved: &Scan, script: &str) {
    let list = |scan: &Scan| scan.entries.iter().map(describe).collect::<Vec<_>>();
    assert_eq!(list(derived), list(saved), "{script}");
}

#[test]
fn edits_give_the_layer_and_the_snapshot_of_a_save() {
    let private = Ignore::parse(b"private\n/c/d/g").unwrap();
    for script in [
        "true",
        "mkdir -p new/deep; seq 200000 >new/deep/large; : >new/empty; ln -s x a/b/other",
        "echo more >>h; echo new >n; mv n a/b/f; chmod 600 a-b; chmod 700 e; ln -sfn a link",
        "rm -r c a-b; rmdir e; touch a/b/f",
        "rm -r a/b; echo file >a/b; rm a-b; mkdir a-b; echo 6 >a-b/one; ln a-b/one two",
        "mkdir a/private; echo 1 >a/private/f; rm c/d/g; echo 2 >public",
    ] {
        let example = Example::new(PROJECT, script);
        assert_equal(&example.derive(Derivation::Whole), &example.states[1].1, script);
        let saved = example.save_layer(Some(example.states[0].0), &private);
        assert_equal(&example.derive(Derivation::Layer(&private)), &saved, script);
    }
    let example = Example::new("true", PROJECT);
    let saved = example.save_layer(None, &private);
    assert_equal(&example.derive(Derivation::FirstLayer(&private)), &saved, PROJECT);
}

#[test]
fn edits_that_need_a_directory_are_refused() {
    let example = Example::new("mkdir d; echo 1 >a; ln a b; echo 2 >d/f", "true");
    let base = &example.states[0].1;
    let file = base.get(Path::new("d/f")).cloned();
    for (path, entry) in [("a", None), ("d", None), ("missing/f", file)] {
        let edit = Edit { path: path.into(), entry, is_append: false };
        assert!(DerivedSnapshot::new(base, &[edit], Derivation::Whole).is_err(), "{path}");
    }
}

#[test]
fn a_snapshot_with_a_lost_chunk_is_not_stored() {
    let example = Example::new(PROJECT, "seq 1000 >new");
    let [before, after] = example.origins();
    let lost = Origin { store: before.store, ..after };
    assert!(after.verify().is_ok());
    assert!(matches!(lost.verify(), Err(Error::Missing { .. })));
    let derived = DerivedSnapshot::new(before.scan, &example.edits(), Derivation::Whole).unwrap();
    assert!(matches!(derived.store(&[before, lost], before.store), Err(Error::Missing { .. })));
    assert!(Scan::of_snapshot(derived.id, before.store).is_err());
}
