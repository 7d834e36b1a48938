//! Tests with a directory whose links, pipes and depth somebody else has chosen.

use std::os::unix::fs::symlink;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::fs::{CWD, FileType, RenameFlags};
use tempfile::TempDir;

use super::*;

/// Creates `outside/file`, and the directory `volume` with a file and several links.
fn volume() -> (TempDir, ConfinedDir) {
    let base = tempfile::tempdir().unwrap();
    let path = |name: &str| base.path().join(name);
    for (directory, content) in [("outside", "secret"), ("volume/inner", "public")] {
        fs::create_dir_all(path(directory)).unwrap();
        fs::write(path(directory).join("file"), content).unwrap();
    }
    symlink(path("outside"), path("volume/absolute")).unwrap();
    symlink("../outside", path("volume/relative")).unwrap();
    symlink("../outside/new", path("volume/dangling")).unwrap();
    symlink("loop", path("volume/loop")).unwrap();
    symlink("../inner", path("volume/inner/same")).unwrap();
    let volume = ConfinedDir::open(&path("volume")).unwrap();
    (base, volume)
}

fn assert_outside_is_unchanged(base: &TempDir) {
    assert_eq!(fs::read_dir(base.path().join("outside")).unwrap().count(), 1);
    assert_eq!(fs::read(base.path().join("outside/file")).unwrap(), b"secret");
}

#[test]
fn links_are_followed_only_inside_of_the_directory() {
    let (base, volume) = volume();
    assert_eq!(volume.find("/inner/same/./file").unwrap().path, Path::new("inner/file"));
    assert_eq!(volume.find_or_create("inner/same/a/b").unwrap().path, Path::new("inner/a/b"));
    for path in ["absolute/file", "relative/file", "dangling/file", "../outside/file", "loop/file"]
    {
        let errors = [
            volume.read(path, 100).unwrap_err(),
            volume.find_or_create_shared(path).unwrap_err(),
            volume.write(path, b"changed", 0o644).unwrap_err(),
            volume.remove_tree(path).unwrap_err(),
        ];
        assert!(errors.iter().all(|error| error.kind() == ErrorKind::InvalidInput), "{errors:?}");
    }
    assert_outside_is_unchanged(&base);
}

#[test]
fn writing_replaces_a_link_instead_of_its_target() {
    let (base, volume) = volume();
    assert_eq!(volume.create_new("dangling", 0o644).unwrap_err().kind(), ErrorKind::AlreadyExists);
    for name in ["dangling", "absolute", "inner"] {
        volume.write(name, b"new", 0o644).unwrap();
        assert_eq!(volume.read(name, 3).unwrap(), b"new");
    }
    assert_outside_is_unchanged(&base);
}

#[test]
fn pipes_and_large_files_are_not_read() {
    let (base, volume) = volume();
    let pipe = base.path().join("volume/pipe");
    rustix::fs::mknodat(CWD, pipe, FileType::Fifo, Mode::RWXU, 0).unwrap();
    assert_eq!(volume.read("pipe", 100).unwrap_err().kind(), ErrorKind::InvalidInput);
    assert_eq!(volume.open_writable("pipe").unwrap_err().kind(), ErrorKind::InvalidInput);
    volume.create_new("endless", 0o644).unwrap().set_len(1 << 36).unwrap();
    // The second limit exceeds the memory, so the file must be refused before it is read.
    for limit in [100, 1 << 35] {
        assert_eq!(volume.read("endless", limit).unwrap_err().kind(), ErrorKind::FileTooLarge);
    }
}

#[test]
fn links_cannot_make_a_lookup_visit_thousands_of_names() {
    let (_base, volume) = volume();
    volume.find_or_create("a").unwrap();
    for (name, repeats) in [("short", 100), ("long", 800)] {
        rustix::fs::symlinkat("a/../".repeat(repeats), &volume, name).unwrap();
    }
    assert!(volume.find("short").is_ok());
    assert_eq!(volume.find("long").err().unwrap().kind(), ErrorKind::InvalidInput);
}

#[test]
fn a_directory_that_is_swapped_with_a_link_never_leads_outside() {
    let (_base, volume) = volume();
    let is_done = AtomicBool::new(false);
    let contents: Vec<Vec<u8>> = std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                let swap = RenameFlags::EXCHANGE;
                rustix::fs::renameat_with(&volume, "inner", &volume, "absolute", swap).unwrap();
            }
        });
        let paths = ["inner/file", "absolute/file"].into_iter().cycle().take(5_000);
        let contents = paths.filter_map(|path| volume.read(path, 100).ok()).collect();
        is_done.store(true, Ordering::Relaxed);
        contents
    });
    assert!(!contents.is_empty() && contents.iter().all(|content| content == b"public"));
}

#[test]
fn a_very_deep_tree_is_removed_without_the_targets_of_its_links() {
    let (base, volume) = volume();
    (0..3_000).fold(volume, |parent, _| {
        parent.find_or_create("deeper").unwrap().into_directory().unwrap()
    });
    ConfinedDir::open(base.path()).unwrap().remove_tree("volume").unwrap();
    assert!(!base.path().join("volume").exists());
    assert_outside_is_unchanged(&base);
}

#[test]
fn a_deep_tree_cannot_occupy_the_names_that_its_removal_needs() {
    use std::os::unix::fs::MetadataExt as _;

    let (base, volume) = volume();
    let deepest = volume.find_or_create(format!("top{}", "/deeper".repeat(64))).unwrap();
    volume.rename("top", format!(".removed-{}", deepest.metadata.ino())).unwrap();
    ConfinedDir::open(base.path()).unwrap().remove_tree("volume").unwrap();
    assert!(!base.path().join("volume").exists());
}

#[test]
fn the_size_of_a_tree_counts_each_file_once() {
    let (base, volume) = volume();
    fs::write(base.path().join("outside/large"), vec![1; 4 << 20]).unwrap();
    let mut file = volume.create_new("inner/data", 0o644).unwrap();
    let noise: Vec<u8> = (0..1_u32 << 18).flat_map(u32::to_le_bytes).collect();
    file.write_all(&noise).unwrap();
    volume.hard_link(&volume.find("inner/data").unwrap(), "again").unwrap();
    assert_eq!(volume.used_bytes() >> 20, 1);
}

#[test]
fn files_cannot_hide_in_a_tree_that_is_too_deep_to_measure() {
    let (_base, volume) = volume();
    volume.find_or_create("deeper/".repeat(130)).unwrap();
    assert_eq!(volume.used_bytes(), u64::MAX);
}

#[test]
fn a_path_without_links_is_checked_in_every_part() {
    let temporary = tempfile::tempdir().unwrap();
    let root = temporary.path().canonicalize().unwrap();
    ConfinedDir::create_without_links(&root.join("real/inner")).unwrap();
    std::os::unix::fs::symlink("real", root.join("link")).unwrap();
    assert!(ConfinedDir::open_without_links(&root.join("real/inner")).is_ok());
    for path in ["link", "link/inner", "link/new"] {
        assert!(ConfinedDir::create_without_links(&root.join(path)).is_err(), "{path}");
    }
    assert!(!root.join("real/new").exists());
}

#[test]
fn empty_files_and_hard_links_can_be_charged() {
    let base = tempfile::tempdir().unwrap();
    let volume = ConfinedDir::open(base.path()).unwrap();
    volume.create_new("empty", 0o644).unwrap();
    volume.hard_link(&volume.find("empty").unwrap(), "again").unwrap();
    assert_eq!(volume.charged_bytes(1 << 20), 2 << 20);
}
