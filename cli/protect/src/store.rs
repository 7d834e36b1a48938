//! Stores the directories that were saved before runs, in `kept/` in the state directory. Only the
//! owner can access it.
//!
//! | path | content |
//! |---|---|
//! | `packs/` | the contents of all saved files as chunks; only one process can open this store at a time |
//! | `runs/RUN.json` | the [`Record`] of a run |
//! | `runs/RUN.alive` | the heartbeat file of a run, whose modification time shows when its process was last alive |
//! | `copies/RUN/WORKSPACE/` | the copy of a workspace that a run has used (`-w NAME=DIR:copy`) |
//!
//! A record is deleted together with its run. A process closes the store of chunks only after its
//! run is stored. Therefore, a process that has opened the store can delete all records without a
//! run.

use std::collections::HashSet;
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rustix::fs::{Mode, OFlags};
use tenon_blobs::{
    ChunkId, Error, IndexDirectory, LocalStore, SnapshotId, SnapshotIndex, chunks_of, shared_bytes,
};
use tenon_confined::ConfinedDir;
use tenon_engine::{RunId, Time};
use tenon_history::{RunStatus, Store};
use tenon_process::exit::{Exit, Failure};
use tenon_process::machine;

use crate::record::Record;
use crate::scan::FileTime;

/// The interval between attempts to open the store while another process has locked it.
const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// The store for copies of the user's directories, which are saved before each run so that they can
/// be restored.
#[derive(Clone)]
pub struct ProtectionStore {
    root: PathBuf,
    runs: Store,
    indexes: IndexDirectory,
}

impl ProtectionStore {
    /// Creates the store for a state directory. This does not access the disk yet.
    pub fn new(state_dir: &Path) -> ProtectionStore {
        ProtectionStore {
            root: state_dir.join("kept"),
            runs: Store::new(state_dir),
            indexes: indexes(state_dir),
        }
    }

    /// Opens the store for the contents of saved files. If another process has opened it, waits
    /// until that process closes it, or until `cancel` is set.
    pub fn open_chunks(&self, cancel: &AtomicBool) -> tenon_blobs::Result<LocalStore> {
        let packs = self.root.join("packs");
        for dir in [&packs, &self.root.join("runs")] {
            create_private(dir).map_err(|source| Error::Io {
                action: "create",
                path: dir.clone(),
                source,
            })?;
        }
        machine::raise_open_file_limit();
        loop {
            match LocalStore::open(&packs, 0) {
                Err(Error::Locked { .. }) if !cancel.load(Ordering::Relaxed) => {
                    #[expect(
                        clippy::disallowed_methods,
                        reason = "a released file lock wakes no waiter that can be cancelled"
                    )]
                    std::thread::sleep(LOCK_RETRY_INTERVAL);
                }
                Err(Error::Locked { .. }) => {
                    return Err(Error::Cancelled);
                }
                opened => return opened,
            }
        }
    }

    /// Returns the index of a directory, with which its unchanged files need not be read again.
    pub fn index(&self, directory: &Path) -> SnapshotIndex {
        self.indexes.load(directory)
    }

    /// Returns the directory with the workspace copies that a run has used instead of the original
    /// directories.
    pub fn copies(&self, run: RunId) -> PathBuf {
        self.root.join("copies").join(run.to_string())
    }

    /// Creates the directory for the copies of a run that is not stored yet. It is not deleted as an
    /// orphan while the returned file is open.
    pub fn reserve_copies(&self, run: RunId) -> Result<File, Failure> {
        let copies = self.copies(run);
        let directory = create_private(&copies).and_then(|()| File::open(&copies));
        let locked = directory.and_then(|directory| directory.lock().map(|()| directory));
        locked.map_err(|error| io_failure("create", &copies, &error))
    }

    fn file(&self, run: RunId) -> PathBuf {
        self.root.join("runs").join(format!("{run}.json"))
    }

    /// Stores the record of a run, which lists the directories that were saved before the run.
    pub fn write_record(&self, record: &Record) -> Result<(), Failure> {
        let file = self.file(record.run);
        let json = serde_json::to_vec(record)
            .map_err(|error| Failure::new(Exit::Internal, format!("cannot write JSON: {error}")))?;
        let write = || {
            let new = file.with_extension("new");
            let mut options = OpenOptions::new();
            let mut opened =
                options.write(true).create(true).truncate(true).mode(0o600).open(&new)?;
            opened.write_all(&json)?;
            opened.sync_all()?;
            fs::rename(&new, &file)?;
            sync_directory(&self.root.join("runs"))
        };
        write().map_err(|error| io_failure("write", &file, &error))
    }

    /// Returns the record of the directories that were saved before a run, or `None` if none were
    /// saved.
    pub fn read_record(&self, run: RunId) -> Result<Option<Record>, Failure> {
        let file = self.file(run);
        match fs::read(&file) {
            Ok(json) => serde_json::from_slice(&json).map(Some).map_err(|error| {
                Failure::new(Exit::Internal, format!("{}: {error}", file.display()))
            }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(io_failure("read", &file, &error)),
        }
    }

    /// Returns the IDs of all runs with saved directories, newest first.
    pub fn ids(&self) -> Vec<RunId> {
        let mut ids: Vec<RunId> = list_names(&self.root.join("runs"))
            .iter()
            .filter_map(|name| name.strip_suffix(".json")?.parse().ok())
            .collect();
        ids.sort_unstable_by(|one, other| other.cmp(one));
        ids
    }

    /// Deletes the files that were saved for runs that have since been removed.
    pub fn delete_orphans(&self) -> Result<(), Failure> {
        let copies = self.root.join("copies");
        let has_copies = list_names(&copies).iter().any(|name| self.is_orphan(name));
        if !has_copies && !self.ids().iter().any(|run| self.is_orphan(&run.to_string())) {
            return Ok(());
        }
        let packs = self.open_chunks(&AtomicBool::new(false))?;
        for run in self.ids() {
            if self.is_orphan(&run.to_string()) {
                self.delete_record(run)?;
            }
        }
        // A copy that cannot be removed must not keep the others on the disk.
        let mut result = Ok(());
        for name in list_names(&copies).iter().filter(|name| self.is_orphan(name)) {
            let removed = ConfinedDir::open(&copies).and_then(|copies| copies.remove_tree(name));
            result = result.and(removed.map_err(|error| {
                io_failure("remove", &copies.join(name), &error)
                    .hint("containers may have left files that only root can remove")
            }));
        }
        self.compact(&packs)?;
        packs.close()?;
        result
    }

    /// Deletes the saved files of the oldest runs if all saved files together take more than
    /// `limit` bytes.
    pub fn enforce_limit(&self, limit: u64) -> Result<(), Failure> {
        let packs = self.root.join("packs");
        if disk_usage(&packs) <= limit {
            return Ok(());
        }
        let packs = self.open_chunks(&AtomicBool::new(false))?;
        let mut needed = NeededChunks::default();
        let mut bytes = 0;
        for (position, run) in self.ids().into_iter().enumerate() {
            let Some(record) = self.read_record(run)? else { continue };
            bytes += packs.bytes_of(&needed.add(&record, &packs)?);
            // The newest run is kept, because its directories have just been saved.
            if bytes > usable_limit(limit) && position > 0 && !self.is_running(run) {
                self.delete_record(run)?;
            }
        }
        self.compact(&packs)?;
        Ok(packs.close()?)
    }

    /// Returns the bytes freed by removing each run, assuming that all `runs` are removed together.
    /// Shared files are counted once.
    pub fn sizes(&self, runs: &[RunId]) -> Result<Vec<u64>, Failure> {
        let copies = |run: &RunId| disk_usage(&self.copies(*run)) + disk_usage(&self.file(*run));
        let mut sizes: Vec<u64> = runs.iter().map(copies).collect();
        if !runs.iter().any(|run| self.file(*run).exists()) {
            return Ok(sizes);
        }
        let packs = self.open_chunks(&AtomicBool::new(false))?;
        let mut needed = NeededChunks::default();
        for run in self.ids().into_iter().filter(|run| !runs.contains(run)) {
            if let Some(record) = self.read_record(run)? {
                needed.add(&record, &packs)?;
            }
        }
        let mut rest = packs.reclaimable(&|id| needed.chunks.contains(id));
        for (run, size) in runs.iter().zip(&mut sizes) {
            let Some(record) = self.read_record(*run)? else { continue };
            // A chunk that several runs share counts for the first of them.
            let bytes = packs.bytes_of(&needed.add(&record, &packs)?).min(rest);
            *size += bytes;
            rest -= bytes;
        }
        // The rest consists of chunks that no run has needed for some time.
        if let Some(last) = sizes.last_mut() {
            *last += rest;
        }
        packs.close()?;
        Ok(sizes)
    }

    /// Returns the disk space that all saved files take, in bytes.
    pub fn usage(&self) -> u64 {
        disk_usage(&self.root)
    }

    /// Returns whether a run is still in progress, so that its steps may write files.
    pub fn is_running(&self, run: RunId) -> bool {
        self.runs.summary(run).is_ok_and(|run| run.status == RunStatus::Running)
    }

    /// Returns whether a run has ended without starting any task.
    pub fn has_started_nothing(&self, run: RunId) -> bool {
        self.runs.summary(run).is_ok_and(|run| {
            run.status != RunStatus::Running && run.tasks.succeeded + run.tasks.failed == 0
        })
    }

    /// Returns whether `run` is the ID of a run that has been removed.
    fn is_orphan(&self, run: &str) -> bool {
        let is_reserved = |run| {
            File::open(self.copies(run))
                .is_ok_and(|copies| matches!(copies.try_lock(), Err(fs::TryLockError::WouldBlock)))
        };
        run.parse().is_ok_and(|run| !self.runs.run_dir(run).exists() && !is_reserved(run))
    }

    fn delete_record(&self, run: RunId) -> Result<(), Failure> {
        // The heartbeat file only exists if the process of the run was killed.
        let _ = fs::remove_file(self.heartbeat(run));
        let file = self.file(run);
        fs::remove_file(&file).map_err(|error| io_failure("remove", &file, &error))
    }

    /// Returns the path of the heartbeat file of a run. Its modification time shows when the
    /// process of the run was last alive.
    pub fn heartbeat(&self, run: RunId) -> PathBuf {
        self.root.join("runs").join(format!("{run}.alive"))
    }

    /// Returns the last time a run's steps were known to be running, or `None` if unknown.
    pub fn last_sign_of(&self, run: RunId) -> Option<FileTime> {
        let modified = |file: &Path| {
            let meta = file.metadata().ok()?;
            Some((meta.mtime(), meta.mtime_nsec()))
        };
        if let Some(time) = modified(&self.heartbeat(run)) {
            return Some(time);
        }
        // Older releases did not write a heartbeat file.
        let summary = self.runs.summary(run).ok()?;
        match (summary.status, summary.ended) {
            (RunStatus::Interrupted, _) => {
                let events = self.runs.run_dir(run).join("events");
                list_names(&events).iter().filter_map(|name| modified(&events.join(name))).max()
            }
            // For a killed run, the recorded end is only the time at which another process has
            // noticed it.
            (RunStatus::InfraFailed, _) | (_, None) => None,
            (_, Some(Time(ended))) => {
                Some((ended.div_euclid(1000), ended.rem_euclid(1000) * 1_000_000))
            }
        }
    }

    /// Deletes stored file contents that are no longer needed to restore any run.
    fn compact(&self, packs: &LocalStore) -> Result<(), Failure> {
        let mut needed = NeededChunks::default();
        for run in self.ids() {
            let Some(record) = self.read_record(run)? else { continue };
            needed.add(&record, packs)?;
        }
        // Older releases kept their indexes here.
        let _ = fs::remove_dir_all(self.root.join("index"));
        packs.compact(&|id| needed.chunks.contains(id))?;
        Ok(())
    }
}

/// Returns the indexes of local directories, which their protection, uploads and inputs share.
pub fn indexes(state_dir: &Path) -> IndexDirectory {
    IndexDirectory::of_agent(&state_dir.join("agent"))
}

/// Returns the portion of the size limit that is available for live backups. The rest is reserved
/// for deleted data that has not been reclaimed yet.
pub fn usable_limit(limit: u64) -> u64 {
    limit - limit / 10
}

/// The stored file contents and snapshots that are still needed to restore runs.
#[derive(Default)]
struct NeededChunks {
    chunks: HashSet<ChunkId>,
    snapshots: HashSet<SnapshotId>,
}

impl NeededChunks {
    /// Marks all chunks referenced by a backup record as live, and returns the newly marked chunks.
    fn add(&mut self, record: &Record, packs: &LocalStore) -> Result<Vec<ChunkId>, Failure> {
        let mut new = Vec::new();
        for snapshot in record.snapshots() {
            if !self.snapshots.insert(snapshot) {
                continue;
            }
            let read = chunks_of(snapshot, packs, &mut |id| {
                if self.chunks.insert(id) {
                    new.push(id);
                }
            });
            match read {
                // An unreadable snapshot needs no chunks.
                Err(Error::Missing { .. } | Error::Damaged { .. }) => {}
                read => read?,
            }
        }
        Ok(new)
    }
}

/// Returns the disk usage of a file or directory in bytes. Ignores unreadable files, and blocks
/// that are shared with other files (reflinks).
pub fn disk_usage(path: &Path) -> u64 {
    /// Files below this size are not checked for shared blocks, because they never share any.
    const MIN_SHARED_BYTES: u64 = 1 << 20;
    let Ok(meta) = path.symlink_metadata() else { return 0 };
    let own = meta.blocks() * 512;
    if meta.is_dir() {
        let inside = fs::read_dir(path).into_iter().flatten().flatten();
        return own + inside.map(|entry| disk_usage(&entry.path())).sum::<u64>();
    }
    if !meta.is_file() || own < MIN_SHARED_BYTES {
        return own;
    }
    // A running step can replace the file with a link, or with a named pipe that blocks its reader.
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = rustix::fs::open(path, flags, Mode::empty()).map(File::from);
    file.map_or(own, |file| own.saturating_sub(shared_bytes(&file)))
}

/// Creates a directory that only its owner can access, and flushes it to the disk.
pub fn create_private(dir: &Path) -> io::Result<()> {
    if dir.is_dir() {
        return Ok(());
    }
    DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    dir.ancestors().skip(1).take(3).try_for_each(sync_directory)
}

fn sync_directory(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

/// Returns the names of all entries in a directory, or none if it does not exist.
pub fn list_names(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().into_string().ok()).collect()
}

/// Creates the error message for a failed file operation. `what` is the operation, such as
/// "remove".
pub fn io_failure(what: &str, path: &Path, error: &io::Error) -> Failure {
    Failure::new(Exit::Environment, format!("cannot {what} {}: {error}", path.display()))
}
