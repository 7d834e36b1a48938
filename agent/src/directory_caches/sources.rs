//! Lists the files of the workspaces from which a cached directory is built.
//!
//! Files that Git ignores are sources too: generated code and installed packages can change with old
//! modification times, and a build would then keep its stale output.

use std::collections::{HashMap, HashSet};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use prost::Message as _;
use rustix::fs::FileType;
use tenon_blobs::{
    ChunkId, Options, Scan, ScanEntry, ScanKind, ScanLimits, SnapshotIndex, hash_files,
};
use tenon_task::inputs::DirectoryIndex;
use tenon_task::pod::paths::clean;
use tenon_task::pod::{Bind, PodPlan, runs_dir};
use tenon_task::running_attempt::Attempt;
use tenon_tekton::k8s::Volume;
use tenon_tekton::pod::{DIRECTORY_DRIVER, Pod};
use tenon_tekton::v1::Step;

/// The maximum number of files and directories that are listed in one workspace.
const MAX_SOURCES: usize = 500_000;
/// After the steps, the directories also have new entries, which are not sources.
const MAX_SEARCHED_ENTRIES: usize = 4 * MAX_SOURCES;
const MAX_DEPTH: usize = 128;
/// The maximum total length of the paths that are listed in one workspace, in bytes.
const MAX_PATH_BYTES: usize = 32 << 20;
/// The number of bytes after which a scan identifies all further files by their sizes and times.
const MAX_READ_BYTES: u64 = 2 << 30;
/// The size in bytes above which a file is identified by its size and time instead of its content.
const MAX_HASHED_BYTES: u64 = 64 << 20;
/// The size in bytes above which a file in a user's directory or a shared claim is not hashed. It
/// is low because such files keep their modification times between runs.
const MAX_HASHED_FOREIGN_BYTES: u64 = 1 << 20;

/// A claim or a directory that the steps mount.
pub struct Workspace {
    pub bind: Bind,
    /// The directory of the agent, which contains the indexes.
    pub data_dir: PathBuf,
    /// Whether the files belong to the run, so that the agent may change their times.
    pub is_own: bool,
    /// The mount points of caches and of other volumes.
    pub hidden: HashSet<PathBuf>,
    /// The files and directories that the workspace had before the first step.
    pub sources: Vec<Source>,
}

/// A file, link or directory of a workspace.
pub struct Source {
    /// The path relative to the workspace.
    pub path: PathBuf,
    pub record: Record,
    pub size: u64,
    /// The owner, group and mode, and the number of hard links.
    pub attributes: (u32, u32, u32, u64),
    pub is_directory: bool,
    /// Whether the agent may change its time.
    pub is_movable: bool,
    /// For a link, the path of the file in the workspace to which it leads.
    pub leads_to: Option<PathBuf>,
}

/// What a cache stores about a source.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Record {
    /// The path of the file in the containers of the steps.
    #[prost(bytes = "vec", tag = "1")]
    pub path: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    pub fingerprint: Vec<u8>,
    #[prost(int64, tag = "3")]
    pub modified_ns: i64,
    /// The inode and its change time show whether the steps have touched the file.
    #[prost(uint64, tag = "4")]
    pub inode: u64,
    #[prost(int64, tag = "5")]
    pub changed_ns: i64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct RecordList {
    #[prost(message, repeated, tag = "1")]
    records: Vec<Record>,
}

/// Records by their paths.
pub type Records = HashMap<Vec<u8>, Record>;

pub fn encode(records: Vec<Record>) -> Vec<u8> {
    RecordList { records }.encode_to_vec()
}

/// Decodes records. If they are damaged, there are none, so all files count as changed.
pub fn decode(bytes: &[u8]) -> Records {
    let records = RecordList::decode(bytes).unwrap_or_default().records;
    records.into_iter().map(|record| (record.path.clone(), record)).collect()
}

/// Returns for each step the paths at which it mounts claims and directories.
pub fn workspace_paths(pod: &Pod) -> Vec<Vec<String>> {
    let has_sources = |volume: &&Volume| {
        volume.persistent_volume_claim.is_some()
            || volume.csi.as_ref().is_some_and(|csi| csi.driver == DIRECTORY_DRIVER)
    };
    let volumes: Vec<&String> = pod.volumes.iter().filter(has_sources).map(|it| &it.name).collect();
    let paths = |step: &Step| {
        let mounts = step.volume_mounts.iter().filter(|mount| volumes.contains(&&mount.name));
        mounts.map(|mount| clean(&mount.mount_path)).collect::<Vec<_>>()
    };
    pod.steps.iter().map(paths).collect()
}

impl Workspace {
    /// Returns the workspaces that the steps really mount at the result of [`workspace_paths`].
    /// Their sources are not listed yet.
    pub fn all(attempt: &Attempt<'_>, plan: &PodPlan, paths: &[Vec<String>]) -> Vec<Workspace> {
        let run_dir = runs_dir(&attempt.options.data_dir).join(&attempt.id.run_id);
        let mut found: Vec<Workspace> = Vec::new();
        for (step, paths) in plan.steps.iter().zip(paths) {
            for bind in step.binds.iter().filter(|bind| paths.contains(&bind.target)) {
                let below = |it: &Bind| {
                    Some(Path::new(&it.target).strip_prefix(&bind.target).ok()?.to_owned())
                };
                let hidden: HashSet<PathBuf> = step.binds.iter().filter_map(below).collect();
                if let Some(known) = found.iter_mut().find(|it| it.bind.source == bind.source) {
                    // A directory is a source as long as one step sees it.
                    known.hidden.retain(|path| hidden.contains(path));
                    continue;
                }
                let is_own = bind.source.starts_with(&run_dir)
                    || bind.source.starts_with(attempt.dir.root());
                let (bind, data_dir) = (bind.clone(), attempt.options.data_dir.clone());
                found.push(Workspace { bind, data_dir, is_own, hidden, sources: Vec::new() });
            }
        }
        found
    }

    /// Lists the current sources, and only reads files that the index of the workspace does not know.
    /// Returns `None` if there are too many.
    pub fn scan(&self) -> Option<Vec<Source>> {
        // The agent is about to change the times of its own files, so their hashes would be outdated.
        let key = (!self.is_own).then(|| self.bind.source.clone());
        let mut known = DirectoryIndex::load(&self.data_dir, &self.bind.source, key);
        let sources = self.list(|_| true, |_| None, &mut known.index);
        known.store();
        sources
    }

    /// Lists the sources again after the steps, which have started after `ready_ns`. Only reads the
    /// files that may have changed.
    pub fn scan_again(&self, ready_ns: i64) -> Vec<Source> {
        if !self.is_own {
            return self.scan().unwrap_or_default();
        }
        let known: HashMap<&OsStr, &Record> =
            self.sources.iter().map(|source| (source.path.as_os_str(), &source.record)).collect();
        let known_fingerprint = |entry: &ScanEntry| {
            let (known, changed_ns) =
                (known.get(entry.path.as_os_str())?, to_ns(entry.state.ctime));
            let is_unchanged = known.inode == entry.state.inode
                && (known.changed_ns == changed_ns || changed_ns <= ready_ns);
            is_unchanged.then(|| known.fingerprint.clone())
        };
        let is_known = |path: &Path| known.contains_key(path.as_os_str());
        self.list(is_known, known_fingerprint, &mut SnapshotIndex::default()).unwrap_or_default()
    }

    fn list(
        &self,
        is_wanted: impl Fn(&Path) -> bool + Sync,
        known_fingerprint: impl Fn(&ScanEntry) -> Option<Vec<u8>>,
        index: &mut SnapshotIndex,
    ) -> Option<Vec<Source>> {
        // The mount of a single file has no sources.
        let Ok(root) = self.bind.open_directory() else { return Some(Vec::new()) };
        let is_selected =
            |entry: &ScanEntry| !self.is_hidden(&entry.path) && is_wanted(&entry.path);
        let limits =
            ScanLimits { depth: MAX_DEPTH, entries: MAX_SEARCHED_ENTRIES, ..ScanLimits::default() };
        let mut scan = Scan::of(&root, &self.bind.source, &is_selected, (), limits).ok()?;
        let prefix_bytes = self.bind.target.len() + 1;
        let mut path_bytes: usize =
            scan.entries.iter().map(|entry| prefix_bytes + entry.path.as_os_str().len()).sum();
        if scan.entries.len() > MAX_SOURCES || path_bytes > MAX_PATH_BYTES {
            return None;
        }
        let mut names = self.names_by_directory(&scan);
        let max_hashed = if self.is_own { MAX_HASHED_BYTES } else { MAX_HASHED_FOREIGN_BYTES };
        let (mut sources, mut read_bytes) = (Vec::new(), 0);
        for entry in std::mem::take(&mut scan.entries) {
            let digest = match &entry.kind {
                ScanKind::Directory => {
                    fingerprint(&entry, &names.remove(&entry.path).unwrap_or_default())
                }
                ScanKind::Symlink(target) => fingerprint(&entry, target.as_os_str().as_bytes()),
                _ if let Some(known) = known_fingerprint(&entry) => known,
                ScanKind::File if entry.state.size < max_hashed => {
                    let is_indexed = index.hash(&entry.path, &entry.state).is_some();
                    if is_indexed || read_bytes < MAX_READ_BYTES {
                        read_bytes += if is_indexed { 0 } else { entry.state.size };
                        scan.entries.push(entry);
                        continue;
                    }
                    fingerprint_of_file(&entry)
                }
                _ => fingerprint_of_file(&entry),
            };
            let mut source = self.describe(&entry, digest);
            if matches!(entry.kind, ScanKind::Symlink(_)) {
                source.leads_to = root.find(&entry.path).ok().map(|target| target.path);
                path_bytes += source.leads_to.as_ref().map_or(0, |path| path.as_os_str().len());
                if path_bytes > MAX_PATH_BYTES {
                    return None;
                }
            } else if entry.is_file() {
                // The index keeps what it knows about these files.
                scan.left_out.push(entry.path);
            }
            sources.push(source);
        }
        hash_files(&mut scan, index, &Options::default()).ok()?;
        sources.extend(scan.entries.iter().map(|it| self.describe(it, fingerprint_of_file(it))));
        Some(sources)
    }

    fn is_hidden(&self, path: &Path) -> bool {
        // No build depends on the times of Git's objects.
        self.hidden.contains(path) || path.ends_with(".git/objects")
    }

    /// Returns the sorted names in each directory, also of entries that the scan has not selected.
    fn names_by_directory(&self, scan: &Scan) -> HashMap<PathBuf, Vec<u8>> {
        let others = scan.left_out.iter().chain(&scan.unreadable).filter(|it| !self.is_hidden(it));
        let mut names: HashMap<&OsStr, Vec<&OsStr>> = HashMap::new();
        for path in scan.entries.iter().map(|entry| &entry.path).chain(others) {
            if let Some((parent, name)) = path.parent().zip(path.file_name()) {
                names.entry(parent.as_os_str()).or_default().push(name);
            }
        }
        let join = |(parent, mut names): (&OsStr, Vec<&OsStr>)| {
            names.sort_unstable();
            let bytes = names.iter().flat_map(|name| name.as_bytes().iter().copied().chain([0]));
            (PathBuf::from(parent), bytes.collect::<Vec<u8>>())
        };
        names.into_iter().map(join).collect()
    }

    fn describe(&self, entry: &ScanEntry, fingerprint: Vec<u8>) -> Source {
        let record = Record {
            path: [self.bind.target.as_bytes(), b"/", entry.path.as_os_str().as_bytes()].concat(),
            fingerprint,
            modified_ns: to_ns(entry.state.mtime),
            inode: entry.state.inode,
            changed_ns: to_ns(entry.state.ctime),
        };
        Source {
            path: entry.path.clone(),
            record,
            size: entry.state.size,
            attributes: (entry.meta.uid, entry.meta.gid, full_mode(entry), entry.links),
            is_directory: entry.is_directory(),
            // A file with several names can also have a name outside of the workspace.
            is_movable: self.is_own && (entry.is_directory() || entry.links == 1),
            leads_to: None,
        }
    }
}

/// Identifies a file by its hash, or by its size and time if it was not read.
fn fingerprint_of_file(entry: &ScanEntry) -> Vec<u8> {
    let status = || format!("{} {}", entry.state.size, to_ns(entry.state.mtime)).into_bytes();
    fingerprint(entry, &entry.hash().map_or_else(status, |hash| hash.0.to_vec()))
}

/// Hashes the content of a file together with its type, and with whether it is executable.
fn fingerprint(entry: &ScanEntry, content: &[u8]) -> Vec<u8> {
    let kind = (full_mode(entry) & 0o170_100).to_le_bytes();
    ChunkId::of(&[&kind[..], content].concat()).0[..16].to_vec()
}

/// Returns the permissions with the bits for the type.
fn full_mode(entry: &ScanEntry) -> u32 {
    let kind = match entry.kind {
        ScanKind::Directory => FileType::Directory,
        ScanKind::File => FileType::RegularFile,
        ScanKind::Symlink(_) => FileType::Symlink,
        _ => FileType::Fifo,
    };
    kind.as_raw_mode() | u32::from(entry.meta.mode)
}

fn to_ns((seconds, nanoseconds): (i64, u32)) -> i64 {
    seconds.saturating_mul(1_000_000_000).saturating_add(nanoseconds.into())
}
