//! Lists the files of the workspaces from which a cached directory is built.

use std::collections::{HashMap, HashSet};
use std::fs::Metadata;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use prost::Message as _;
use tenon_blobs::ChunkId;
use tenon_confined::{ConfinedDir, Visit, Visitor, WalkEntry, WalkLimits};
use tenon_entrypoint::cache_job::modified_ns;
use tenon_task::pod::paths::clean;
use tenon_task::pod::{Bind, PodPlan, runs_dir};
use tenon_task::running_attempt::Attempt;
use tenon_tekton::k8s::Volume;
use tenon_tekton::pod::{DIRECTORY_DRIVER, Pod};
use tenon_tekton::v1::Step;

/// The maximum number of files and directories that are listed in one workspace.
const MAX_SOURCES: usize = 500_000;
/// After the steps, the directories also have new entries, which are not sources.
const WALK_LIMITS: WalkLimits = WalkLimits { depth: 128, entries: 4 * MAX_SOURCES };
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
    /// While the inode and its change time stay the same, the file is not read again.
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
    by_path(RecordList::decode(bytes).unwrap_or_default().records)
}

fn by_path(records: impl IntoIterator<Item = Record>) -> Records {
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
                found.push(Workspace { bind: bind.clone(), is_own, hidden, sources: Vec::new() });
            }
        }
        found
    }

    /// Lists the current sources. Files that `known` describes are not read. Returns `None` if
    /// there are too many.
    pub fn scan(&self, known: &Records) -> Option<Vec<Source>> {
        let max_hashed = if self.is_own { MAX_HASHED_BYTES } else { MAX_HASHED_FOREIGN_BYTES };
        Scan::new(self, known, max_hashed).run()
    }

    /// Lists the sources again after the steps, which have started after `ready_ns`. Only reads the
    /// files that may have changed.
    pub fn scan_again(&self, ready_ns: i64) -> Vec<Source> {
        let known = by_path(self.sources.iter().map(|source| source.record.clone()));
        if !self.is_own {
            return self.scan(&known).unwrap_or_default();
        }
        let scan = Scan::new(self, &known, MAX_HASHED_BYTES);
        Scan { only_known: true, known_until_ns: ready_ns, ..scan }.run().unwrap_or_default()
    }
}

struct Scan<'a> {
    workspace: &'a Workspace,
    known: &'a Records,
    max_hashed: u64,
    only_known: bool,
    /// A known file is not read if its status has last changed before this time.
    known_until_ns: i64,
    found: Vec<Source>,
    /// The names in each directory that contains the current entry, starting with the root.
    names: Vec<Vec<u8>>,
    /// The positions of the links in `found`.
    links: Vec<usize>,
    path_bytes: usize,
    read_bytes: u64,
}

impl<'a> Scan<'a> {
    fn new(workspace: &'a Workspace, known: &'a Records, max_hashed: u64) -> Scan<'a> {
        let found = Vec::new();
        Scan {
            workspace,
            known,
            max_hashed,
            only_known: false,
            known_until_ns: i64::MIN,
            found,
            names: vec![Vec::new()],
            links: Vec::new(),
            path_bytes: 0,
            read_bytes: 0,
        }
    }

    fn run(mut self) -> Option<Vec<Source>> {
        // The mount of a single file has no sources.
        let Ok(root) = self.workspace.bind.open_directory() else { return Some(Vec::new()) };
        let top = root.find(".").ok()?.metadata;
        root.walk(WALK_LIMITS, &mut self).ok()?;
        self.add_directory(Path::new(""), &top);
        self.resolve_links(&root)
    }

    fn resolve_links(mut self, root: &ConfinedDir) -> Option<Vec<Source>> {
        for index in self.links {
            let link = &mut self.found[index];
            link.leads_to = root.find(&link.path).ok().map(|entry| entry.path);
            self.path_bytes += link.leads_to.as_ref().map_or(0, |path| path.as_os_str().len());
            if self.path_bytes > MAX_PATH_BYTES {
                return None;
            }
        }
        Some(self.found)
    }

    fn add_directory(&mut self, path: &Path, metadata: &Metadata) {
        let names = self.names.pop().unwrap_or_default();
        self.add(path.to_owned(), metadata, fingerprint(metadata, &names));
    }

    fn add_file(&mut self, entry: &WalkEntry<'_>) {
        let metadata = entry.metadata;
        let path = entry.path.to_owned();
        if metadata.is_symlink() {
            let target = entry.read_link().unwrap_or_default();
            self.links.push(self.found.len());
            return self.add(path, metadata, fingerprint(metadata, target.as_os_str().as_bytes()));
        }
        let changed = changed_ns(metadata);
        let known = self.known.get(&self.path_in_steps(&path));
        let known = known.filter(|known| {
            known.inode == metadata.ino()
                && (known.changed_ns == changed || changed <= self.known_until_ns)
        });
        let digest = known.map(|known| known.fingerprint.clone()).unwrap_or_else(|| {
            let is_read = metadata.len() < self.max_hashed && self.read_bytes < MAX_READ_BYTES;
            self.read_bytes += if is_read { metadata.len() } else { 0 };
            let file = is_read.then(|| entry.open_file());
            match file.map(|file| ChunkId::of_stream(io::Read::take(file?, metadata.len()))) {
                Some(Ok(hash)) => fingerprint(metadata, &hash.0),
                _ => {
                    let status = format!("{} {}", metadata.len(), modified_ns(metadata));
                    fingerprint(metadata, status.as_bytes())
                }
            }
        });
        self.add(path, metadata, digest);
    }

    fn add(&mut self, path: PathBuf, found: &Metadata, digest: Vec<u8>) {
        let record = Record {
            path: self.path_in_steps(&path),
            fingerprint: digest,
            modified_ns: modified_ns(found),
            inode: found.ino(),
            changed_ns: changed_ns(found),
        };
        self.path_bytes += record.path.len();
        let is_directory = found.is_dir();
        // A file with several names can also have a name outside of the workspace.
        let is_movable = self.workspace.is_own && (is_directory || found.nlink() == 1);
        self.found.push(Source {
            path,
            record,
            size: found.len(),
            attributes: (found.uid(), found.gid(), found.mode(), found.nlink()),
            is_directory,
            is_movable,
            leads_to: None,
        });
    }

    fn path_in_steps(&self, path: &Path) -> Vec<u8> {
        [self.workspace.bind.target.as_bytes(), b"/", path.as_os_str().as_bytes()].concat()
    }
}

impl Visitor for Scan<'_> {
    fn enter(&mut self, entry: &WalkEntry<'_>) -> io::Result<Visit> {
        // No build depends on the times of Git's objects.
        if self.workspace.hidden.contains(entry.path) || entry.path.ends_with(".git/objects") {
            return Ok(Visit::Skip);
        }
        if let Some(names) = self.names.last_mut() {
            names.extend_from_slice(entry.name.as_bytes());
            names.push(0);
        }
        if self.only_known && !self.known.contains_key(&self.path_in_steps(entry.path)) {
            return Ok(Visit::Skip);
        }
        if self.found.len() >= MAX_SOURCES || self.path_bytes > MAX_PATH_BYTES {
            return Err(io::ErrorKind::QuotaExceeded.into());
        }
        if entry.metadata.is_dir() {
            self.names.push(Vec::new());
        } else {
            self.add_file(entry);
        }
        Ok(Visit::Enter)
    }

    fn leave(&mut self, directory: &WalkEntry<'_>) -> io::Result<()> {
        self.add_directory(directory.path, directory.metadata);
        Ok(())
    }

    fn unreadable(&mut self, _path: &Path, _error: io::Error) -> io::Result<()> {
        Ok(())
    }
}

/// Hashes the content of a file together with its type, and with whether it is executable.
fn fingerprint(metadata: &Metadata, content: &[u8]) -> Vec<u8> {
    let kind = (metadata.mode() & 0o170_100).to_le_bytes();
    ChunkId::of(&[&kind[..], content].concat()).0[..16].to_vec()
}

fn changed_ns(metadata: &Metadata) -> i64 {
    metadata.ctime().saturating_mul(1_000_000_000).saturating_add(metadata.ctime_nsec())
}
