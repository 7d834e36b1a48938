//! A restored directory is equal to the saved one, for every kind of entry and for random trees.
use std::os::unix::fs::{FileExt, MetadataExt, symlink};
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;

use crate::common::{self, assert_same, chmod, list_tree, name, noise, write};
use proptest::prelude::*;
use tenon_blobs::{
    ChunkStore, Error, Ignore, LocalStore, ObjectStore, Options, SnapshotIndex, list, restore, save,
};

fn is_root() -> bool {
    std::fs::metadata("/proc/self").unwrap().uid() == 0
}

#[test]
fn scattered_changes_of_a_git_pack_need_few_new_bytes() {
    let home = tempfile::tempdir().unwrap();
    let (dir, options) = (home.path().join("a"), Options::default());
    let store = LocalStore::open(&home.path().join("store"), 0).unwrap();
    let mut pack = noise(1, 6_000_000);
    write(&dir.join("pack-1.pack"), &pack);
    save(&dir, &store, None, &options).unwrap();

    for change in 0..10 {
        pack.insert(300_000 + change * 600_000, 0);
    }
    std::fs::remove_file(dir.join("pack-1.pack")).unwrap();
    write(&dir.join("pack-2.pack"), &pack);
    let saved = save(&dir, &store, None, &options).unwrap();
    assert!(saved.new_bytes < 800_000, "{}", saved.new_bytes);
    restore(saved.id, &home.path().join("b"), &store, None, &options).unwrap();
    assert_same(&list_tree(&dir), &list_tree(&home.path().join("b")));
}

#[test]
#[ignore = "system test: needs root"]
fn every_kind_of_entry_is_restored() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path().join("a");
    write(&dir.join("empty"), b"");
    write(&dir.join("small"), b"hello");
    write(&dir.join("middle"), &noise(1, 100_000));
    write(&dir.join("large"), &noise(2, 20_000_000));
    write(&dir.join("text"), &b"all work and no play\n".repeat(200_000));
    write(&dir.join(name(b"not \xff utf-8 \n")), b"x");
    write(&dir.join("n".repeat(255)), b"long");
    write(&dir.join("d/e/f/deep"), b"deep");
    std::fs::create_dir_all(dir.join("empty-dir/inner")).unwrap();
    symlink("../nowhere", dir.join("dangling")).unwrap();
    symlink("/etc/passwd", dir.join("absolute")).unwrap();
    symlink("t".repeat(4000), dir.join("long-link")).unwrap();
    std::fs::hard_link(dir.join("small"), dir.join("another-name")).unwrap();
    std::fs::hard_link(dir.join("small"), dir.join("d/third-name")).unwrap();
    let sparse = std::fs::File::create(dir.join("sparse")).unwrap();
    sparse.set_len(50_000_000).unwrap();
    sparse.write_all_at(b"in the middle", 20_000_000).unwrap();
    let hole = std::fs::File::create(dir.join("hole")).unwrap();
    hole.set_len(10_000_000).unwrap();
    let small_hole = std::fs::File::create(dir.join("small-hole")).unwrap();
    small_hole.set_len(8192).unwrap();
    let huge = std::fs::File::create(dir.join("huge")).unwrap();
    huge.set_len((5 << 30) + 7).unwrap();
    huge.write_all_at(b"beyond four gigabytes", (4 << 30) + 5).unwrap();
    drop((sparse, hole, small_hole, huge));
    rustix::fs::mknodat(
        rustix::fs::CWD,
        dir.join("fifo"),
        rustix::fs::FileType::Fifo,
        0o640.into(),
        0,
    )
    .unwrap();
    let _socket = UnixListener::bind(dir.join("socket")).unwrap();
    chmod(&dir.join("text"), 0o4755);
    chmod(&dir.join("empty"), 0o000);
    chmod(&dir.join("d/e"), 0o1777);
    chmod(&dir.join("empty-dir"), 0o555);
    let value = &b"\0any\xff"[..];
    for path in ["small", "d", "middle"] {
        let flags = rustix::fs::XattrFlags::empty();
        rustix::fs::setxattr(dir.join(path), "user.kept", value, flags).unwrap();
    }
    let old = std::fs::File::open(dir.join("middle")).unwrap();
    let before_epoch = std::time::UNIX_EPOCH - std::time::Duration::from_nanos(1_500_000_001);
    old.set_modified(before_epoch).unwrap();
    if is_root() {
        std::os::unix::fs::lchown(dir.join("text"), Some(12345), Some(54321)).unwrap();
        chmod(&dir.join("text"), 0o4755);
        std::os::unix::fs::lchown(dir.join("dangling"), Some(1), Some(2)).unwrap();
        // The capability cap_net_raw+ep.
        let capability = b"\x01\0\0\x02\0\x20\0\0\0\0\0\0\0\0\0\0\0\0\0\0";
        let flags = rustix::fs::XattrFlags::empty();
        rustix::fs::setxattr(dir.join("middle"), "security.capability", capability, flags).unwrap();
        let (device, node) = (rustix::fs::makedev(1, 3), dir.join("null"));
        let kind = rustix::fs::FileType::CharacterDevice;
        rustix::fs::mknodat(rustix::fs::CWD, node, kind, 0o666.into(), device).unwrap();
    }
    let before = look_without_huge(&dir);
    let store = LocalStore::open(&home.path().join("store"), 0).unwrap();
    let saved = save(&dir, &store, None, &Options::default()).unwrap();
    assert_eq!(saved.skipped, 1, "the socket");
    assert_eq!(saved.changed, 0);
    let copy = home.path().join("b");
    let restored = restore(saved.id, &copy, &store, None, &Options::default()).unwrap();
    assert_eq!((restored.files, restored.directories), (saved.files, saved.directories));
    assert_eq!(restored.bytes, saved.bytes);
    std::fs::remove_file(dir.join("socket")).unwrap();
    std::fs::File::open(&dir)
        .unwrap()
        .set_modified(copy.metadata().unwrap().modified().unwrap())
        .unwrap();
    assert_same(&before, &look_without_huge(&copy));
    let huge = copy.join("huge").metadata().unwrap();
    assert_eq!(huge.len(), (5 << 30) + 7);
    assert!(huge.blocks() < 100, "{} blocks", huge.blocks());
    let mut end = [0; 21];
    let file = std::fs::File::open(copy.join("huge")).unwrap();
    file.read_exact_at(&mut end, (4 << 30) + 5).unwrap();
    assert_eq!(&end, b"beyond four gigabytes");
    // A save of the copy returns the same snapshot.
    let again = save(&copy, &store, None, &Options::default()).unwrap();
    assert_eq!((again.id, again.new_chunks), (saved.id, 0));
}

/// Lists the directory without the file `huge`. Reading its five gigabytes of zeros would take too
/// long.
fn look_without_huge(
    dir: &Path,
) -> std::collections::BTreeMap<std::path::PathBuf, common::EntryState> {
    let away = dir.with_extension("huge");
    let modified = dir.metadata().unwrap().modified().unwrap();
    std::fs::rename(dir.join("huge"), &away).unwrap();
    std::fs::File::open(dir).unwrap().set_modified(modified).unwrap();
    let seen = list_tree(dir);
    std::fs::rename(&away, dir.join("huge")).unwrap();
    std::fs::File::open(dir).unwrap().set_modified(modified).unwrap();
    seen
}

#[test]
fn directory_with_many_entries_is_restored() {
    // The directory is in memory if possible, because deleting so many files on a disk takes
    // minutes.
    let home = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
    let dir = home.path().join("a");
    std::fs::create_dir(&dir).unwrap();
    for number in 0..100_000 {
        // Only some files have content, because deleting files with content takes longer.
        let content = if number % 20 == 0 { number.to_string() } else { String::new() };
        std::fs::write(dir.join(number.to_string()), content).unwrap();
    }
    let store = LocalStore::open(&home.path().join("store"), 0).unwrap();
    let saved = save(&dir, &store, None, &Options::default()).unwrap();
    assert_eq!(saved.files, 100_000);
    assert!(saved.new_chunks < 2000, "{} chunks", saved.new_chunks);
    let copy = home.path().join("b");
    restore(saved.id, &copy, &store, None, &Options::default()).unwrap();
    assert_same(&list_tree(&dir), &list_tree(&copy));
}

#[test]
fn file_that_becomes_sparse_frees_its_last_block() {
    let home = tempfile::tempdir().unwrap();
    let (dir, copy) = (home.path().join("a"), home.path().join("b"));
    std::fs::create_dir(&dir).unwrap();
    std::fs::File::create(dir.join("n")).unwrap().set_len(22_421).unwrap();
    write(&copy.join("n"), &noise(1, 30_000));
    let store = LocalStore::open(&home.path().join("store"), 0).unwrap();
    let saved = save(&dir, &store, None, &Options::default()).unwrap();
    restore(saved.id, &copy, &store, None, &Options::default()).unwrap();
    assert_same(&list_tree(&dir), &list_tree(&copy));
}

/// An entry of a random tree.
#[derive(Clone, Debug)]
enum Entry {
    File {
        seed: u64,
        length: usize,
        mode: u32,
    },
    Sparse {
        seed: u64,
        at: u64,
        length: u64,
    },
    Directory {
        entries: Vec<(u8, Entry)>,
        mode: u32,
    },
    Symlink(String),
    /// A further hard link to an earlier file. The number counts files back from the latest one.
    Link(usize),
    Fifo,
}

fn entry() -> impl Strategy<Value = Entry> {
    let length = prop_oneof![4 => 0..20_000_usize, 1 => 20_000..700_000_usize, 1 => Just(0_usize)];
    let mode = prop_oneof![Just(0o644_u32), Just(0o755), Just(0o600), Just(0o4711), Just(0o444)];
    let leaf = prop_oneof![
        // There are few seeds, so that some files have the same content.
        6 => (0..6_u64, length, mode).prop_map(|(seed, length, mode)| Entry::File { seed, length, mode }),
        1 => (0..6_u64, 0..1_000_000_u64, 0..2_000_000_u64)
            .prop_map(|(seed, at, length)| Entry::Sparse { seed, at, length }),
        1 => "[a-z/.]{1,20}".prop_map(Entry::Symlink),
        1 => (0..4_usize).prop_map(Entry::Link),
        1 => Just(Entry::Fifo),
    ];
    let mode = prop_oneof![Just(0o755_u32), Just(0o700), Just(0o1777), Just(0o2750), Just(0o555)];
    leaf.prop_recursive(4, 40, 8, move |inner| {
        (proptest::collection::vec((any::<u8>(), inner), 0..8), mode.clone())
            .prop_map(|(entries, mode)| Entry::Directory { entries, mode })
    })
}

fn tree() -> impl Strategy<Value = Vec<(u8, Entry)>> {
    proptest::collection::vec((any::<u8>(), entry()), 0..12)
}

fn make(dir: &Path, entries: &[(u8, Entry)], files: &mut Vec<std::path::PathBuf>) {
    for (label, entry) in entries {
        // There are few names, so that two trees often have the same ones. One in eight is not
        // valid UTF-8.
        let label = label % 16;
        let path = dir.join(name(&if label % 8 == 0 {
            vec![0xfe, label + 1]
        } else {
            vec![b'a' + label]
        }));
        if path.symlink_metadata().is_ok() {
            continue;
        }
        match entry {
            Entry::File { seed, length, mode } => {
                std::fs::write(&path, noise(*seed, *length)).unwrap();
                chmod(&path, *mode);
                files.push(path);
            }
            Entry::Sparse { seed, at, length } => {
                let file = std::fs::File::create(&path).unwrap();
                file.write_all_at(&noise(*seed, 5000), *at).unwrap();
                file.set_len(*length).unwrap();
            }
            Entry::Directory { entries, mode } => {
                std::fs::create_dir(&path).unwrap();
                make(&path, entries, files);
                chmod(&path, *mode);
            }
            Entry::Symlink(target) => symlink(target, &path).unwrap(),
            Entry::Link(back) => {
                let first = files.len().checked_sub(back + 1).map(|at| files[at].clone());
                if let Some(first) = first {
                    // Root can write to every directory, but other users cannot write to a
                    // read-only one.
                    let _ = std::fs::hard_link(first, &path);
                }
            }
            Entry::Fifo => {
                let kind = rustix::fs::FileType::Fifo;
                rustix::fs::mknodat(rustix::fs::CWD, &path, kind, 0o600.into(), 0).unwrap();
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, max_shrink_iters: 200, failure_persistence: None, ..Default::default() })]

    #[test]
    #[ignore = "system test: needs root"]
    fn any_tree_can_replace_any_other(one in tree(), two in tree()) {
        let home = tempfile::tempdir().unwrap();
        let local = LocalStore::open(&home.path().join("store"), 0).unwrap();
        let objects = ObjectStore::new("memory:///x", []).unwrap();
        let trees = [home.path().join("one"), home.path().join("two")];
        for (dir, entries) in trees.iter().zip([&one, &two]) {
            std::fs::create_dir(dir).unwrap();
            make(dir, entries, &mut Vec::new());
        }
        let options = Options::default();
        let expected = trees.each_ref().map(|dir| list_tree(dir));
        for store in [&local as &dyn ChunkStore, &objects] {
            let saved = trees.clone().map(|dir| save(&dir, store, None, &options).unwrap());
            let copy = home.path().join("copy");
            // The steps: restore into a new directory, over another tree without an index, over
            // other trees with an index, and over the same tree.
            let mut index: Option<SnapshotIndex> = None;
            for (step, at) in [0, 1, 0, 0, 1, 1].into_iter().enumerate() {
                let known = index.as_ref().filter(|_| step != 1);
                let restored = restore(saved[at].id, &copy, store, known, &options).unwrap();
                assert_same(&expected[at], &list_tree(&copy));
                let again = save(&copy, store, Some(&restored.index), &options).unwrap();
                index = Some(again.index);
                // The ID can differ, because the distribution of small files to chunks depends on
                // earlier saves.
                let third = home.path().join("third");
                restore(again.id, &third, store, None, &options).unwrap();
                assert_same(&expected[at], &list_tree(&third));
                std::fs::remove_dir_all(third).unwrap();
            }
            std::fs::remove_dir_all(copy).unwrap();
        }
    }
}

#[test]
fn directory_saved_for_others_has_no_owner() {
    let (home, away) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let at = |name: &str| home.path().join(name);
    write(&at("private/key"), b"secret");
    write(&at("program"), b"#!/bin/sh");
    write(&at("kept"), b"as it is");
    symlink("/etc/passwd", at("link")).unwrap();
    if is_root() {
        std::os::unix::fs::chown(at("program"), Some(1000), Some(1000)).unwrap();
    }
    for (name, mode) in
        [("private/key", 0o600), ("private", 0o700), ("program", 0o4750), ("kept", 0o444)]
    {
        chmod(&at(name), mode);
    }
    let store = ObjectStore::new("memory:///", []).unwrap();
    let options = Options { shared: true, ..Options::default() };
    let saved = save(home.path(), &store, None, &options).unwrap();
    let progress = &options.progress;
    let told = [&progress.files, &progress.bytes, &progress.read].map(|it| it.load(Relaxed));
    assert_eq!(told, [4, 23, 23]);
    restore(saved.id, away.path(), &store, None, &Options::default()).unwrap();
    for (name, mode) in
        [("private", 0o777), ("private/key", 0o666), ("program", 0o777), ("kept", 0o444)]
    {
        let found = std::fs::metadata(away.path().join(name)).unwrap();
        assert_eq!(found.mode() & 0o7777, mode, "{name}");
        let user = std::fs::metadata("/proc/self").unwrap();
        assert_eq!((found.uid(), found.gid()), (user.uid(), user.gid()), "{name}");
    }
    assert_eq!(std::fs::read_link(away.path().join("link")).unwrap(), Path::new("/etc/passwd"));
}

#[test]
fn restore_with_umask_changes_owner_and_permissions() {
    let (home, away) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    write(&home.path().join("program"), b"#!/bin/sh");
    write(&home.path().join("shared/text"), b"");
    if is_root() {
        std::os::unix::fs::chown(home.path().join("program"), Some(1000), Some(1000)).unwrap();
    }
    for (name, mode) in [("program", 0o4777), ("shared/text", 0o666), ("shared", 0o1777)] {
        chmod(&home.path().join(name), mode);
    }
    let store = ObjectStore::new("memory:///", []).unwrap();
    let saved = save(home.path(), &store, None, &Options::default()).unwrap();
    let options = Options { umask: Some(0o027), ..Options::default() };
    restore(saved.id, away.path(), &store, None, &options).unwrap();
    for (name, mode) in [("program", 0o750), ("shared/text", 0o640), ("shared", 0o750)] {
        let found = std::fs::metadata(away.path().join(name)).unwrap();
        assert_eq!(found.mode() & 0o7777, mode, "{name}");
        assert_eq!(found.uid(), std::fs::metadata(away.path()).unwrap().uid(), "{name}");
    }
}

#[test]
fn the_deepest_allowed_tree_is_restored_and_a_deeper_one_is_refused() {
    let (home, away) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let deepest = "d/".repeat(511);
    write(&home.path().join(&deepest).join("file"), b"deep");
    let (store, options) = (ObjectStore::new("memory:///", []).unwrap(), Options::default());
    let saved = save(home.path(), &store, None, &options).unwrap();
    restore(saved.id, away.path(), &store, None, &options).unwrap();
    assert_eq!(std::fs::read(away.path().join(&deepest).join("file")).unwrap(), b"deep");

    std::fs::create_dir(home.path().join(&deepest).join("d")).unwrap();
    assert!(matches!(save(home.path(), &store, None, &options), Err(Error::TooDeep { .. })));
}

#[test]
fn single_path_can_be_restored() {
    let home = tempfile::tempdir().unwrap();
    for name in ["a/first", "b/c/deep", "b/c/other", "b/c0", "b/d", "c/deep", "top"] {
        write(&home.path().join(name), name.as_bytes());
    }
    std::fs::hard_link(home.path().join("a/first"), home.path().join("b/c/second")).unwrap();
    std::fs::hard_link(home.path().join("b/c/deep"), home.path().join("b/c/third")).unwrap();
    let store = ObjectStore::new("memory:///", []).unwrap();
    let saved = save(home.path(), &store, None, &Options::default()).unwrap();
    let part = |only: &str| {
        let away = tempfile::tempdir().unwrap();
        let options = Options { only: only.into(), ..Options::default() };
        let restored = restore(saved.id, away.path(), &store, None, &options)?;
        let mut names: Vec<String> = list_tree(away.path())
            .keys()
            .filter(|path| away.path().join(path).is_file())
            .map(|path| path.display().to_string())
            .collect();
        names.sort();
        if let Ok(second) = std::fs::read(away.path().join("b/c/second")) {
            assert_eq!(second, b"a/first");
        }
        let entries = list(saved.id, &store, &options)?;
        let mut listed: Vec<_> = entries.iter().map(|it| it.path.display().to_string()).collect();
        listed.sort();
        assert_eq!(listed, names, "in the list, and restored");
        Ok::<_, Error>((names.join(" "), restored.skipped))
    };
    // If the first hard link to a file is not restored, the second one still has the content.
    let names = "b/c/deep b/c/other b/c/second b/c/third";
    assert_eq!(part("b/c").unwrap(), (names.to_owned(), 0));
    assert_eq!(part("./b/c/deep").unwrap(), ("b/c/deep".to_owned(), 0));
    assert_eq!(part("top").unwrap(), ("top".to_owned(), 0));
    assert_eq!(part("").unwrap().0.split(' ').count(), 9);
    for missing in ["b/c/d", "deep", "top/deep"] {
        assert!(matches!(part(missing), Err(Error::NoSuchPath { .. })), "{missing}");
    }
}

/// Runs a function as a user other than root.
fn as_nobody<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    let thread = std::thread::spawn(|| {
        // The call only affects this thread and its child threads.
        let changed =
            rustix::thread::set_thread_res_uid(None, rustix::fs::Uid::from_raw(65534), None);
        assert!(changed.is_ok() || !is_root());
        work()
    });
    thread.join().unwrap()
}

#[test]
fn unreadable_file_is_skipped_or_reported() {
    let home = tempfile::tempdir().unwrap();
    chmod(home.path(), 0o755);
    write(&home.path().join("deep/closed"), b"secret");
    write(&home.path().join("open"), b"");
    chmod(&home.path().join("open"), 0o644);
    chmod(&home.path().join("deep"), 0o755);
    chmod(&home.path().join("deep/closed"), 0);
    let save_it = |for_others| {
        let home = home.path().to_owned();
        as_nobody(move || {
            let store = ObjectStore::new("memory:///", []).unwrap();
            save(&home, &store, None, &Options { shared: for_others, ..Options::default() })
        })
    };
    let saved = save_it(false).unwrap();
    assert_eq!((saved.files, saved.skipped), (1, 1));
    let error = save_it(true).unwrap_err().to_string();
    assert!(error.contains("deep/closed: cannot open: Permission denied"), "{error}");
    chmod(&home.path().join("deep"), 0);
    let error = save_it(true).unwrap_err().to_string();
    assert!(error.contains("deep: cannot open: Permission denied"), "{error}");
}

#[test]
fn ignored_directories_are_not_read() {
    let (home, away) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    for file in ["target/debug/a", "src/target", "src/a.o", "src/a.c"] {
        write(&home.path().join(file), b"x");
    }
    let store = ObjectStore::new("memory:///", []).unwrap();
    let ignore = Ignore::parse(b"/target/\n*.o\n").unwrap();
    let saved = save(home.path(), &store, None, &Options { ignore, ..Options::default() }).unwrap();
    assert_eq!((saved.files, saved.ignored, saved.skipped), (2, 2, 0));
    restore(saved.id, away.path(), &store, None, &Options::default()).unwrap();
    assert!(away.path().join("src/target").exists() && !away.path().join("target").exists());
}
