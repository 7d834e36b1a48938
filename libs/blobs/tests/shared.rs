//! On a file system with reflinks, a store needs no disk space for large files until they change.

use std::collections::HashSet;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use tenon_blobs::{LocalStore, Options, SnapshotId, chunks_of, restore, save};

/// A file system with reflinks. It is unmounted when this value is dropped.
struct ReflinkDisk {
    dir: PathBuf,
    _home: tempfile::TempDir,
}

impl ReflinkDisk {
    /// Creates and mounts the file system. Returns `None` if this is not possible on this machine.
    fn mounted() -> Option<ReflinkDisk> {
        let home = tempfile::tempdir().unwrap();
        let (image, dir) = (home.path().join("image"), home.path().join("mounted"));
        File::create(&image).unwrap().set_len(400 << 20).unwrap();
        fs::create_dir(&dir).unwrap();
        let succeeds = |command: &mut Command| command.output().is_ok_and(|it| it.status.success());
        let is_made =
            ["mkfs.xfs", "mkfs.btrfs"].iter().any(|it| succeeds(Command::new(it).arg(&image)));
        let is_mounted =
            is_made && succeeds(Command::new("mount").args(["-o", "loop"]).arg(&image).arg(&dir));
        // Dropping the value unmounts the directory, so it must only be created after a mount.
        is_mounted.then(|| ReflinkDisk { dir, _home: home })
    }

    fn used(&self) -> u64 {
        let disk = rustix::fs::statvfs(&self.dir).unwrap();
        rustix::fs::syncfs(File::open(&self.dir).unwrap()).unwrap();
        (disk.f_blocks - rustix::fs::statvfs(&self.dir).unwrap().f_bfree) * disk.f_frsize
    }
}

impl Drop for ReflinkDisk {
    fn drop(&mut self) {
        assert!(Command::new("umount").arg("-l").arg(&self.dir).status().unwrap().success());
    }
}

fn noise(length: usize, mut state: u64) -> Vec<u8> {
    let next = || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state >> 56) as u8
    };
    std::iter::repeat_with(next).take(length).collect()
}

#[test]
#[ignore = "system test: needs root"]
fn large_files_share_their_blocks_with_the_store() {
    let disk =
        ReflinkDisk::mounted().expect("this test needs root, loop devices, and XFS or Btrfs");
    let (dir, packs) = (disk.dir.join("project"), disk.dir.join("store"));
    fs::create_dir(&dir).unwrap();
    let large = noise(30_000_000, 1);
    fs::write(dir.join("large"), &large).unwrap();
    fs::write(dir.join("small"), "small").unwrap();
    let store = LocalStore::open(&packs, 0).unwrap();
    let options = Options::default();
    let used = disk.used();
    let first = save(&dir, &store, None, &options).unwrap();
    assert!(disk.used() < used + 3_000_000, "{} more bytes", disk.used() - used);
    let chunks = |id: SnapshotId, store: &LocalStore| {
        let mut chunks = HashSet::new();
        let mut add = |id| {
            chunks.insert(id);
        };
        chunks_of(id, store, &mut add).unwrap();
        chunks
    };
    let all = chunks(first.id, &store);
    assert!(store.bytes_of(&all) < 1_000_000, "{} bytes", store.bytes_of(&all));

    // The store keeps the old content after the file was changed, also after a restart.
    let file = File::options().write(true).open(dir.join("large")).unwrap();
    file.write_all_at(&noise(5_000_000, 2), 10_000_000).unwrap();
    let second = save(&dir, &store, Some(&first.index), &options).unwrap();
    drop(store);
    let store = LocalStore::open(&packs, 0).unwrap();
    let restored = |id, name: &str| {
        let to: PathBuf = disk.dir.join(name);
        restore(id, &to, &store, None, &options).unwrap();
        assert_eq!(fs::read_to_string(to.join("small")).unwrap(), "small");
        let content = fs::read(to.join("large")).unwrap();
        fs::remove_dir_all(to).unwrap();
        content
    };
    assert!(restored(first.id, "first") == large);
    assert!(restored(second.id, "second") == fs::read(dir.join("large")).unwrap());
    assert!(store.bytes_of(&all).abs_diff(5_000_000) < 2_000_000, "{}", store.bytes_of(&all));

    // A shared file is removed when none of its chunks is needed any more.
    let live = chunks(second.id, &store);
    store.compact(&|id| live.contains(id)).unwrap();
    assert!(restored(second.id, "second") == fs::read(dir.join("large")).unwrap());
    store.compact(&|_| false).unwrap();
    let shared =
        |path: &Path| fs::read_dir(path).unwrap().flatten().map(|it| it.metadata().unwrap().len());
    assert!(shared(&packs).sum::<u64>() < 100_000);
    assert_eq!(store.damage(), []);
}
