//! Tests of the parallel walk.

use std::fs;
use std::os::unix::fs::symlink;

use super::*;
use crate::{
    AttributeChange, IndexDirectory, LocalStore, Options, SnapshotIndex, hash_file, hash_files,
    save_scan,
};

fn scan(dir: &Path, selector: &impl Selector<State = ()>) -> Scan {
    Scan::of(File::open(dir).unwrap(), dir, selector, (), ScanLimits::default()).unwrap()
}

#[test]
fn entries_are_sorted_and_links_are_not_followed() {
    let dir = tempfile::tempdir().unwrap();
    let many = (0..600).map(|number| format!("many/{}/{number}", number % 40));
    for path in ["a-b", "a/b/c", "skipped/d"].map(String::from).into_iter().chain(many) {
        let path = dir.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, "").unwrap();
    }
    symlink("a", dir.path().join("link")).unwrap();
    let found = scan(dir.path(), &|entry: &ScanEntry| entry.name() != "skipped");
    let paths: Vec<&str> = found.entries.iter().map(|it| it.path.to_str().unwrap()).collect();
    assert_eq!(paths[..7], ["", "a", "a/b", "a/b/c", "a-b", "link", "many"]);
    assert_eq!(paths.len(), 647);
    assert!(found.entries.is_sorted_by_key(|entry| &entry.path));
    assert_eq!(found.left_out, [Path::new("skipped")]);
    assert_eq!(found.get(Path::new("link")).unwrap().kind, ScanKind::Symlink("a".into()));
}

/// Hashes the files that `is_selected` chooses, and returns the number of bytes that were read.
fn read_bytes(dir: &Path, index: &mut SnapshotIndex, is_selected: fn(&ScanEntry) -> bool) -> u64 {
    let mut found = scan(dir, &is_selected);
    found.settle();
    hash_files(&mut found, index, &Options::default()).unwrap()
}

#[test]
fn a_file_has_one_hash_in_a_directory_in_a_snapshot_and_in_memory() {
    let (dir, home) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let store = LocalStore::open(home.path(), 0).unwrap();
    let mut generated = vec![ScanEntry::new("made".into(), ScanKind::Directory, Meta::default())];
    for length in [0, 1, 100, 20_000, 2_000_000] {
        let (name, mut bytes) = (length.to_string(), vec![0; length]);
        blake3::Hasher::new().finalize_xof().fill(&mut bytes);
        fs::write(dir.path().join(&name), &bytes).unwrap();
        generated.push(ScanEntry::generated(Path::new("made").join(name), bytes, Meta::default()));
    }
    let mut selection = scan(dir.path(), &|_: &ScanEntry| true);
    selection.entries.extend(generated);
    selection.sort();
    let saved = save_scan(&mut selection, &store, None, &Options::default()).unwrap();
    let snapshot = Scan::of_snapshot(saved.id, &store).unwrap();
    assert_eq!(saved.files, 10);
    for file in snapshot.entries.iter().filter(|entry| entry.is_file()) {
        let opened = File::open(dir.path().join(file.name())).unwrap();
        assert_eq!(file.hash(), hash_file(file.name(), &opened, file.state.size).ok());
        assert_eq!(file.hash(), selection.get(&file.path).unwrap().hash());
    }
    selection.entries.retain(|entry| entry.path != Path::new("made"));
    assert!(save_scan(&mut selection, &store, None, &Options::default()).is_err());
}

#[test]
fn an_index_serves_several_selections_and_processes() {
    let (dir, home) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (dir, indexes) = (dir.path(), IndexDirectory::of_agent(home.path()));
    fs::create_dir(dir.join("a")).unwrap();
    fs::write(dir.join("a/one"), "1").unwrap();
    fs::write(dir.join("b"), "22").unwrap();
    let (mut first, mut second) = (indexes.load(dir), indexes.load(dir));
    assert_eq!(read_bytes(dir, &mut first, |entry| entry.name() != "b"), 1);
    assert_eq!(read_bytes(dir, &mut second, |entry| entry.name() != "a"), 2);
    indexes.store(dir, &first).unwrap();
    indexes.store(dir, &second).unwrap();

    let mut index = indexes.load(dir);
    assert_eq!(read_bytes(dir, &mut index, |entry| entry.name() != "a"), 0);
    assert_eq!(read_bytes(dir, &mut index, |_| true), 0);
    fs::remove_dir_all(home.path().join("indexes")).unwrap();
    indexes.store(dir, &index).unwrap();
    assert!(!home.path().join("indexes").exists(), "an unchanged index is not written");
}

#[test]
fn an_index_accepts_a_new_attribute_only_for_a_file_without_other_changes() {
    let (dir, home) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (dir, indexes) = (dir.path(), IndexDirectory::of_agent(home.path()));
    let state = |name: &str| FileState::from(&dir.join(name).metadata().unwrap());
    let rewrite = |name: &str, text: &str| {
        fs::write(dir.join(name), text).unwrap();
        File::open(dir.join(name)).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
    };
    let files = [("same", "1"), ("before", "22"), ("after", "4444")];
    files.iter().for_each(|(name, text)| rewrite(name, text));
    let mut index = SnapshotIndex::default();
    read_bytes(dir, &mut index, |_| true);
    indexes.for_purpose("upload").store(dir, &index).unwrap();

    rewrite("before", "xx");
    let changes = files.map(|(name, _)| {
        let FileState { inode, ctime: before, .. } = state(name);
        let flags = rustix::fs::XattrFlags::empty();
        rustix::fs::setxattr(dir.join(name), "user.a", b"b", flags).unwrap();
        let after = state(name).ctime;
        AttributeChange { inode, before, after, name: b"user.a", value: Some(b"b") }
    });
    indexes.accept(dir, &changes).unwrap();
    rewrite("after", "xxxx");
    let mut index = indexes.for_purpose("upload").load(dir);
    assert_eq!(index.get(b"same").unwrap().xattrs, [(b"user.a".to_vec(), b"b".to_vec())]);
    assert_eq!(read_bytes(dir, &mut index, |_| true), 6);
}

#[test]
fn a_state_is_settled_after_the_tick_of_its_file_system() {
    for (ctime, moment, expected) in [
        ((5, 7), (5, 7), false),
        ((5, 7), (5, 8), true),
        ((5, 10_000_000), (5, 15_000_000), false),
        ((4, 0), (5, 900_000_000), false),
        ((4, 0), (6, 0), true),
    ] {
        assert_eq!(FileState { ctime, ..FileState::default() }.is_settled(moment), expected);
    }
}

#[test]
fn names_link_targets_and_attributes_are_charged_while_they_are_read() {
    let (text, flags) = ("x".repeat(200), rustix::fs::XattrFlags::empty());
    let fill: [&dyn Fn(&Path); 3] = [
        &|dir| fs::write(dir.join(&text), "").unwrap(),
        &|dir| symlink(&text, dir.join("link")).unwrap(),
        &|dir| rustix::fs::setxattr(dir, "user.note", text.as_bytes(), flags).unwrap(),
    ];
    for fill in fill {
        let dir = tempfile::tempdir().unwrap();
        fill(dir.path());
        let memory = Arc::new(MemoryBudget::with_room(1_700));
        let walk = || {
            let root = Arc::new((sys::open_top(dir.path(), false).unwrap(), PathBuf::new()));
            walk::walk(root, &|_: &ScanEntry| true, (), ScanLimits::default(), memory.clone())
        };
        assert!(walk().is_ok());
        assert!(matches!(walk(), Err(Error::TooLarge { .. })));
    }
}
