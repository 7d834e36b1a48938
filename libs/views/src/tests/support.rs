//! A pool with a source directory, and a description of everything that a step can see.

use std::collections::{BTreeMap, HashMap};
use std::fs::{self, File, Metadata, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use rustix::fs::{SeekFrom, lgetxattr, seek};
use tenon_blobs::{LocalStore, Options, SnapshotId, SnapshotIndex};
use tenon_confined::{SelectedContent, SelectedEntry, Selection};

use crate::{Access, Pool, Request, Result, Source, View};

/// The extended attributes that tests set.
pub const ATTRIBUTES: [&str; 2] = ["user.note", "system.posix_acl_default"];

pub struct World {
    pub pool: Pool,
    pub store: LocalStore,
    pub source: PathBuf,
    pub allows_overlay: bool,
    home: PathBuf,
    _temporary: tempfile::TempDir,
}

impl World {
    pub fn new(allows_overlay: bool) -> World {
        World::in_directory(&std::env::temp_dir(), allows_overlay)
    }

    pub fn in_directory(parent: &Path, allows_overlay: bool) -> World {
        let temporary = tempfile::Builder::new().prefix("a,b:c").tempdir_in(parent).unwrap();
        let home = temporary.path().canonicalize().unwrap();
        let (pool, source) = (Pool::new(home.join("pool")), home.join("source"));
        fs::create_dir(&source).unwrap();
        let store = LocalStore::open(&home.join("store"), 0).unwrap();
        World { pool, store, source, allows_overlay, home, _temporary: temporary }
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.home.join(name)
    }

    pub fn write(&self, path: &str, content: &str) {
        let path = self.source.join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }

    pub fn save(&self) -> SnapshotId {
        tenon_blobs::save(&self.source, &self.store, None, &Options::default()).unwrap().id
    }

    /// Selects all entries of the source with their modes, owners, times and hard links.
    pub fn select(&self) -> Selection {
        let mut first_paths: HashMap<u64, PathBuf> = HashMap::new();
        let entries = list(&self.source).into_iter().map(|(path, found)| {
            let mut entry = SelectedEntry::file(path.clone(), None, &found);
            (entry.mode, entry.owner) = (found.mode() & 0o7777, Some((found.uid(), found.gid())));
            let first = first_paths.entry(found.ino()).or_insert_with(|| path.clone());
            if found.is_dir() {
                entry.content = SelectedContent::Directory;
            } else if found.is_symlink() {
                entry.content = SelectedContent::Link(self.source.join(path).read_link().unwrap());
            } else if *first != path {
                entry.content = SelectedContent::HardLink(first.clone());
            }
            entry
        });
        let selection = Selection { root: self.source.clone(), entries: entries.collect() };
        selection.wait_for_later_time();
        selection
    }

    pub fn try_provide(&self, source: Source<'_>, name: &str) -> Result<View> {
        provide(&self.pool, source, self.allows_overlay, &self.path(name))
    }

    pub fn provide_snapshot(&self, name: &str) -> View {
        self.try_provide(Source::Snapshot { id: self.save(), store: &self.store }, name).unwrap()
    }

    pub fn release(&self, name: &str) {
        self.pool.release(&self.path(name)).unwrap();
        assert!(!self.path(name).exists());
    }

    pub fn tree_count(&self) -> usize {
        self.pool.clean_up().unwrap();
        fs::read_dir(self.path("pool/trees")).unwrap().count()
    }

    pub fn assert_equals_source(&self, name: &str) {
        assert_same(&describe(&self.path(name), true), &describe(&self.source, true));
    }
}

impl Drop for World {
    fn drop(&mut self) {
        let _ = self.pool.clean_up();
        let _ = crate::files::remove(&self.home);
    }
}

pub fn provide(pool: &Pool, source: Source<'_>, allows_overlay: bool, path: &Path) -> Result<View> {
    let (access, options) = (Access::default(), &Options { sync: false, ..Options::default() });
    pool.provide(&Request { family: "family", source, access, allows_overlay, options }, path)
}

/// Returns whether the index of a view takes an entry for an unchanged file.
pub fn is_indexed(view: &View, path: &Path, found: &Metadata) -> bool {
    SnapshotIndex::load(&view.index_file).unwrap().hash(path, &found.into()).is_some()
}

pub fn chmod(path: &Path, mode: u32) -> std::io::Result<()> {
    fs::set_permissions(path, Permissions::from_mode(mode))
}

/// Returns all entries of a directory, including itself.
pub fn list(dir: &Path) -> BTreeMap<PathBuf, Metadata> {
    let (mut entries, mut pending) = (BTreeMap::new(), vec![PathBuf::new()]);
    while let Some(path) = pending.pop() {
        let found = dir.join(&path).symlink_metadata().unwrap();
        if found.is_dir() {
            let names = fs::read_dir(dir.join(&path)).unwrap();
            pending.extend(names.map(|entry| path.join(entry.unwrap().file_name())));
        }
        entries.insert(path, found);
    }
    entries
}

pub fn describe(dir: &Path, has_times: bool) -> BTreeMap<PathBuf, String> {
    let mut first_paths: HashMap<u64, PathBuf> = HashMap::new();
    let described = list(dir).into_iter().map(|(path, found)| {
        let whole = dir.join(&path);
        let content = found.is_file().then(|| {
            let first = first_paths.entry(found.ino()).or_insert_with(|| path.clone()).clone();
            let hash = blake3::hash(&fs::read(&whole).unwrap());
            (hash, data_ranges(&whole), found.nlink(), first)
        });
        let attributes = ATTRIBUTES.map(|name| {
            let mut value = [0_u8; 64];
            lgetxattr(&whole, name, &mut value[..]).ok().map(|length| value[..length].to_vec())
        });
        let time = has_times.then(|| (found.mtime(), found.mtime_nsec()));
        let rest = (found.uid(), found.gid(), time, whole.read_link().ok(), content, attributes);
        (path, format!("{:o} {rest:?}", found.mode()))
    });
    described.collect()
}

fn data_ranges(path: &Path) -> Vec<(u64, u64)> {
    let (file, mut ranges, mut end) = (File::open(path).unwrap(), Vec::new(), 0);
    while let Ok(start) = seek(&file, SeekFrom::Data(end)) {
        end = seek(&file, SeekFrom::Hole(start)).unwrap();
        ranges.push((start, end));
    }
    ranges
}

#[track_caller]
pub fn assert_same(found: &BTreeMap<PathBuf, String>, expected: &BTreeMap<PathBuf, String>) {
    for path in found.keys().chain(expected.keys()) {
        assert_eq!(found.get(path), expected.get(path), "{path:?}");
    }
}
