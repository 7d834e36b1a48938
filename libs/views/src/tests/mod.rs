//! Tests of the pool and its views.

mod random;
mod support;

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};

use rustix::fs::{CWD, FileType, Mode, mknodat};
use rustix::mount::{UnmountFlags, unmount};
use tenon_blobs::{Description, MARKER, Options, Scan, ScanEntry, ScanLimits, SnapshotIndex};

use crate::files::remove;
use crate::{Access, Error, Request, Source};
use support::{World, chmod};

/// Returns a value that differs for a file that was created again, even with the same inode.
fn identity(path: &Path) -> (u64, Option<std::time::SystemTime>) {
    let found = path.symlink_metadata().unwrap();
    (found.ino(), found.created().ok())
}

#[test]
fn the_next_checkout_only_writes_the_changed_files() {
    for is_snapshot in [true, false] {
        let world = World::new(false);
        let check_out = |text: &str| {
            remove(&world.source).unwrap();
            for (path, text) in [("d/same", "1"), ("d/edited", text), ("object", "2")] {
                world.write(path, text);
            }
            chmod(&world.source.join("object"), 0o444).unwrap();
            fs::hard_link(world.source.join("object"), world.source.join("second")).unwrap();
            if is_snapshot {
                world.provide_snapshot("v");
            } else {
                world.try_provide(Source::Selection(&world.select()), "v").unwrap();
            }
            world.assert_equals_source("v");
            let kept = ["v/d/same", "v/object"].map(|path| identity(&world.path(path)));
            fs::write(world.path("v/d/secret"), "").unwrap();
            world.release("v");
            kept
        };
        assert_eq!(check_out("old"), check_out("new"));
        assert_eq!(world.tree_count(), 1);
        assert!(support::list(&world.path("pool")).keys().all(|path| !path.ends_with("secret")));
    }
}

#[test]
fn a_file_with_a_name_outside_of_the_view_is_not_used_again() {
    let world = World::new(false);
    world.write("file", "old");
    world.provide_snapshot("v");
    fs::hard_link(world.path("v/file"), world.path("outside")).unwrap();
    let saved = tenon_blobs::save(&world.path("v"), &world.store, None, &Options::default());
    let mut index = saved.unwrap().index;
    index.settle();
    world.pool.adopt("family", &world.path("v"), &index).unwrap();
    world.write("file", "new");
    fs::hard_link(world.source.join("file"), world.source.join("link")).unwrap();
    world.provide_snapshot("v");
    world.assert_equals_source("v");
    assert_eq!(fs::read(world.path("outside")).unwrap(), b"old");
    assert_eq!(world.tree_count(), 1);
}

#[test]
fn no_index_hides_a_change_in_memory() {
    let world = World::in_directory(Path::new("/dev/shm"), false);
    world.write("file", "old");
    world.provide_snapshot("v");
    fs::write(world.path("v/file"), "new").unwrap();
    // A write through a memory map leaves such an index, with the current state and the old content.
    let selector = |entry: &ScanEntry| entry.is_file();
    let top = fs::File::open(&world.source).unwrap();
    let mut scan = Scan::of(top, &world.source, &selector, (), ScanLimits::default()).unwrap();
    let mut index = SnapshotIndex::default();
    tenon_blobs::hash_files(&mut scan, &mut SnapshotIndex::default(), &Options::default()).unwrap();
    let (name, found) = (Path::new("file"), world.path("v/file").metadata().unwrap());
    index.insert_copy(name, (&found).into(), scan.get(name).unwrap());
    let saved =
        tenon_blobs::save(&world.path("v"), &world.store, Some(&index), &Options::default());
    assert_eq!(saved.unwrap().read_bytes, 3);
    world.pool.adopt("family", &world.path("v"), &index).unwrap();
    world.provide_snapshot("v");
    world.assert_equals_source("v");
}

#[test]
fn a_detached_view_is_an_ordinary_directory() {
    let world = World::new(false);
    world.write("file", "text");
    let (view, path) = (world.provide_snapshot("v"), world.path("v"));
    let (index, before) = (view.index().unwrap(), identity(&path.join("file")));
    assert!(world.pool.open(&path).unwrap().is_some());
    world.pool.detach(&path).unwrap();
    world.pool.release(&path).unwrap();
    assert!(world.pool.open(&path).unwrap().is_none());
    assert_eq!(world.tree_count(), 0);
    world.assert_equals_source("v");
    world.pool.adopt("family", &path, &index).unwrap();
    world.provide_snapshot("w");
    assert_eq!(identity(&world.path("w/file")), before);
    assert!(!world.pool.evict_oldest().unwrap());
    world.release("w");
    assert_eq!(world.pool.clear().unwrap(), 1);
    assert_eq!(world.tree_count(), 0);
}

#[test]
fn a_selection_can_contain_the_name_of_the_marker() {
    let world = World::new(false);
    world.write(MARKER, "text");
    world.try_provide(Source::Selection(&world.select()), "v").unwrap();
    world.assert_equals_source("v");
    world.release("v");
    remove(&world.source.join(MARKER)).unwrap();
    world.try_provide(Source::Selection(&world.select()), "v").unwrap();
    world.assert_equals_source("v");
}

#[test]
fn originals_that_change_after_their_selection_are_reported() {
    let world = World::new(false);
    for name in ["edited", "removed", "same"] {
        world.write(name, "old");
    }
    let selection = world.select();
    world.write("edited", "longer");
    remove(&world.source.join("removed")).unwrap();
    let view = world.try_provide(Source::Selection(&selection), "v").unwrap();
    assert_eq!(view.changed_originals(), ["edited", "removed"].map(Path::new));
    assert_eq!(fs::read(world.path("v/edited")).unwrap(), b"longer");
    let found = support::list(&world.path("v"));
    let known = found.iter().filter(|(path, found)| support::is_indexed(&view, path, found));
    assert_eq!(Vec::from_iter(known.map(|(path, _)| path)), [Path::new("same")]);
    assert_eq!(found.len(), 3);
}

#[test]
fn a_failed_request_leaves_no_view() {
    let world = World::new(false);
    world.write("file", "text");
    let source = Source::Snapshot { id: world.save(), store: &Description::default() };
    assert!(matches!(world.try_provide(source, "v"), Err(Error::Missing { .. })));
    assert!(!world.path("v").exists());
    world.provide_snapshot("v");
    world.assert_equals_source("v");
}

#[test]
fn no_tree_is_trusted_after_a_reboot_or_without_its_files() {
    let world = World::new(false);
    for name in ["removed", "released"] {
        world.provide_snapshot(name);
    }
    remove(&world.path("removed")).unwrap();
    world.release("released");
    assert_eq!(world.tree_count(), 1);
    let mut locked = world.pool.lock_state().unwrap();
    locked.state.boot_id = "earlier".to_owned();
    locked.save().unwrap();
    drop(locked);
    assert_eq!(world.tree_count(), 0);
}

#[test]
#[ignore = "system test: needs root"]
fn overlays_share_one_tree_that_outlives_them() {
    let world = World::new(true);
    world.write("d/file", "old");
    let selections = AtomicUsize::new(0);
    let provide = |name: &str| {
        let select = || -> io::Result<_> {
            selections.fetch_add(1, Ordering::Relaxed);
            Ok(world.select())
        };
        world.try_provide(Source::Named { version: "1", select: &select }, name).unwrap()
    };
    fs::create_dir(world.path("run")).unwrap();
    std::thread::scope(|scope| {
        for name in ["run/a", "b", "c", "d"] {
            scope.spawn(move || assert!(provide(name).is_overlay()));
        }
    });
    assert_eq!((selections.load(Ordering::Relaxed), world.tree_count()), (1, 1));
    let touched = world.pool.open(&world.path("b")).unwrap().unwrap().touched_paths().unwrap();
    assert!(!touched.may_differ(Path::new("d")));

    unmount(world.path("c"), UnmountFlags::empty()).unwrap();
    assert!(world.pool.open(&world.path("c")).is_err());
    for name in ["b", "c", "d"] {
        world.release(name);
    }
    fs::rename(world.path("run"), world.path("renamed")).unwrap();
    assert_eq!(world.pool.clear().unwrap(), 0);
    world.assert_equals_source("renamed/a");
    remove(&world.path("renamed")).unwrap();
    provide("e");
    world.assert_equals_source("e");
    assert_eq!(selections.load(Ordering::Relaxed), 1);
    world.release("e");
    assert_eq!(world.pool.clear().unwrap(), 1);
    assert_eq!(fs::read_dir(world.path("pool/overlays")).unwrap().count(), 0);
}

#[test]
#[ignore = "system test: needs root"]
fn overlays_have_the_requested_owner_and_only_suitable_files() {
    let world = World::new(true);
    world.write("file", "text");
    let source = Source::Snapshot { id: world.save(), store: &world.store };
    let access = Access { owner: Some((7, 8)), is_writable_by_all: true };
    let options = &Options { sync: false, ..Options::default() };
    let request = Request { family: "family", source, access, allows_overlay: true, options };
    assert!(world.pool.provide(&request, &world.path("v")).unwrap().is_overlay());
    for found in support::list(&world.path("v")).values() {
        assert_eq!((found.uid(), found.gid(), found.mode() & 0o222), (7, 8, 0o222));
    }
    mknodat(CWD, world.source.join("whiteout"), FileType::CharacterDevice, Mode::RUSR, 0).unwrap();
    assert!(!world.provide_snapshot("w").is_overlay());
    world.assert_equals_source("w");
    fs::rename(world.source.join("file"), world.source.join("test.sqlite")).unwrap();
    remove(&world.source.join("whiteout")).unwrap();
    assert!(!world.provide_snapshot("w").is_overlay());
    remove(&world.source.join("test.sqlite")).unwrap();
    for (length, is_overlay) in [(253, true), (254, false)] {
        let path = format!("d/{}", "x".repeat(length));
        world.write(&path, "text");
        assert_eq!(world.provide_snapshot("w").is_overlay(), is_overlay);
        fs::rename(world.path("w").join(path), world.path("w/moved")).unwrap();
    }
}
