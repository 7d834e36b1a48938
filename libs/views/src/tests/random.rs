//! Changes sources and views at random, and compares each new view with a fresh copy.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, lchown, symlink};
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, FileType, Mode, XattrFlags, lsetxattr, mknodat};

use super::support::{ATTRIBUTES, World, assert_same, chmod, describe, is_indexed, list, provide};
use crate::{Pool, Source};

const NAMES: [&str; 7] = ["a", "a.b", "b", "c", ".wh.a", ".wh..wh..opq", "index"];
/// A default ACL with all permissions for the owner, the group and others.
const ACL: &[u8] = b"\x02\0\0\0\x01\0\x07\0\xff\xff\xff\xff\x04\0\x07\0\xff\xff\xff\xff\x20\0\x07\0\xff\xff\xff\xff";
/// The number of kinds of changes whose results a selection can describe, and that of all kinds.
const SELECTABLE_CHANGES: usize = 15;
const ALL_CHANGES: usize = 18;

#[derive(Clone)]
struct Random(u64);

impl Random {
    fn below(&mut self, limit: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.0 >> 33) as usize % limit
    }

    fn pick<T: Clone>(&mut self, items: &[T]) -> Option<T> {
        items.get(self.below(items.len().max(1))).cloned()
    }

    /// Makes some changes, and returns their errors.
    fn change(&mut self, dir: &Path, count: usize, kinds: usize) -> Vec<Option<i32>> {
        let results = (0..count).map(|_| self.change_once(dir, kinds));
        results.map(|result| result.err().and_then(|error| error.raw_os_error())).collect()
    }

    fn change_once(&mut self, dir: &Path, kinds: usize) -> io::Result<()> {
        let entries = list(dir);
        let mut pick = |is_wanted: &dyn Fn(&Path, &fs::Metadata) -> bool| {
            let wanted = entries.iter().filter(|(path, found)| is_wanted(path, found));
            let paths = Vec::from_iter(wanted.map(|(path, _)| dir.join(path)));
            self.pick(&paths).unwrap_or_else(|| dir.join("missing"))
        };
        let parent = pick(&|_, found| found.is_dir());
        let file = pick(&|_, found| found.is_file());
        let any = pick(&|path, _| path != Path::new(""));
        let new = parent.join(NAMES[self.below(NAMES.len())]);
        let length = [0, 5, 5, 9_000, 70_000][self.below(5)];
        let content = vec![self.below(3) as u8; length];
        let open = || File::options().write(true).open(&file);
        match self.below(kinds) {
            0..=2 => File::create_new(new)?.write_all_at(&content, 0),
            3 | 4 => fs::create_dir(new),
            5 => symlink("../b", new),
            6 => fs::hard_link(&file, new),
            7 => fs::rename(any, new),
            8 if any.symlink_metadata()?.is_dir() => {
                fs::remove_dir_all(&any).and_then(|()| symlink("c", any))
            }
            8 => fs::remove_file(any),
            9 => open()?.write_all_at(&content, 0),
            10 => {
                let (file, before) = (open()?, file.metadata()?);
                file.write_all_at(&b"?"[..usize::from(before.len() > 0)], 0)?;
                file.set_modified(before.modified()?)
            }
            // Holes are rare, because they rule out an overlay.
            11 => open()?.set_len(if self.below(4) == 0 { 1 << 20 } else { 3 }),
            12 if length == 0 => File::open(&file)?.set_modified(std::time::UNIX_EPOCH),
            12 => chmod(&file, [0o444, 0o600, 0o4755][self.below(3)]),
            13 => chmod(&parent, [0o555, 0o700, 0o3777][self.below(3)]),
            14 => lchown(any, Some(1234), Some(1234)),
            15 => {
                Ok(lsetxattr(any, ATTRIBUTES[0], &content[..length.min(5)], XattrFlags::empty())?)
            }
            16 => Ok(lsetxattr(parent, ATTRIBUTES[1], ACL, XattrFlags::empty())?),
            _ => Ok(mknodat(CWD, new, FileType::Fifo, Mode::RUSR, 0)?),
        }
    }
}

fn compare_views_with_fresh_copies(seed: u64, allows_overlay: bool) {
    println!("SEED={seed}");
    let (world, mut random) = (World::new(allows_overlay), Random(seed));
    let is_snapshot = seed.is_multiple_of(2);
    let source_changes = if is_snapshot { ALL_CHANGES } else { SELECTABLE_CHANGES };
    random.change(&world.source, 30, source_changes);
    let mut previous: Option<(String, _)> = None;
    for round in 0..8 {
        let count = [0, 1, 6][random.below(3)];
        random.change(&world.source, count, source_changes);
        let selection = if is_snapshot { None } else { Some(world.select()) };
        let source = match &selection {
            Some(selection) => Source::Selection(selection),
            None => Source::Snapshot { id: world.save(), store: &world.store },
        };
        let name = format!("view-{round}");
        let (path, view) = (world.path(&name), world.try_provide(source, &name).unwrap());
        let is_sparse =
            |found: &fs::Metadata| found.is_file() && found.blocks() * 512 < found.len();
        assert_eq!(
            view.is_overlay(),
            allows_overlay && !list(&world.source).values().any(is_sparse)
        );
        world.assert_equals_source(&name);

        let (other_pool, fresh) = (Pool::new(world.path("other")), world.path("fresh"));
        crate::files::remove(&fresh).unwrap();
        provide(&other_pool, source, false, &fresh).unwrap();
        let before = describe(&path, true);
        let expected_errors = random.clone().change(&fresh, 10, ALL_CHANGES);
        assert_eq!(random.change(&path, 10, ALL_CHANGES), expected_errors);
        assert_same(&describe(&path, false), &describe(&fresh, false));

        let after = describe(&path, true);
        let (touched, found) = (view.touched_paths(), list(&path));
        let changed =
            before.keys().chain(after.keys()).filter(|it| before.get(*it) != after.get(*it));
        for changed in changed {
            assert!(touched.as_ref().is_none_or(|it| it.may_differ(changed)), "{changed:?}");
            assert!(!found.get(changed).is_some_and(|it| is_indexed(&view, changed, it)));
        }

        let is_kept = random.below(3) == 0;
        for (name, described) in previous.take().into_iter().chain(Some((name, after))) {
            let path = world.path(&name);
            assert_same(&describe(&path, true), &described);
            if is_kept && name.ends_with(&round.to_string()) {
                previous = Some((name, described));
                continue;
            }
            let closed = list(&path).into_iter().rev().filter(|(_, found)| !found.is_symlink());
            let closed: Vec<PathBuf> = closed.map(|(entry, _)| path.join(entry)).collect();
            chmod(&random.pick(&closed).unwrap(), 0).unwrap();
            world.release(&name);
        }
    }
}

fn run(allows_overlay: bool) {
    let number = |name| std::env::var(name).ok().map(|value| value.parse::<u64>().unwrap());
    let seeds = number("SEED").map_or(0..number("SEEDS").unwrap_or(12), |seed| seed..seed + 1);
    seeds.for_each(|seed| compare_views_with_fresh_copies(seed, allows_overlay));
}

#[test]
fn moved_trees_equal_fresh_copies() {
    run(false);
}

#[test]
#[ignore = "system test: needs root"]
fn overlays_equal_fresh_copies() {
    run(true);
}
