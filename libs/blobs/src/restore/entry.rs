//! Processes the records of a manifest: removes entries that are not in the snapshot, creates
//! missing ones, and passes the content of files to worker threads.

use std::collections::HashSet;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::SyncSender;
use std::sync::{Arc, Mutex};

use rustix::fs::{self, AtFlags, FileType, Gid, Mode, Stat, Uid};
use rustix::io::Errno;
use tenon_confined::SelectedEntry;

use super::FilePart;
use super::shared::{RestoreContext, lock, split_path};
use super::target::{DirectoryTarget, RestoredFile};
use crate::manifest::{Meta, Record, Segment};
use crate::memory_budget::MemoryBudget;
use crate::{Error, Result, sys};

/// Size in bytes of one job for a worker thread. A job covers part of a large file, or several
/// small files.
const JOB_BYTES: u64 = 4 << 20;
/// Maximum number of file segments in one job for a worker thread.
const JOB_SEGMENTS: usize = 256;
/// Maximum number of segments per file that a restore records in its index.
const MAX_INDEXED_SEGMENTS: usize = 1 << 20;
/// The endings of the usual names for the files of SQLite, LMDB and similar databases.
const DATABASE_ENDINGS: [&[u8]; 4] = [b".db", b".mdb", b".sqlite", b".sqlite3"];

/// Returns the maximum number of files in one job. A worker thread keeps all files of its job open,
/// and all workers together use at most a quarter of the process's file descriptors.
fn max_job_files(threads: usize) -> usize {
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
    let limit = limit.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX);
    (limit / 4 / threads.max(1)).max(1)
}

/// Creates the entries of a snapshot in a directory.
pub(super) struct EntryWriter<'a> {
    shared: &'a RestoreContext<'a>,
    jobs: SyncSender<Vec<FilePart<'a>>>,
    /// The stack of open directories, from the root of the restore to the current directory.
    open: Vec<OpenDirectory<'a>>,
    file: Option<CurrentFile<'a>>,
    /// The file parts collected for the next worker job.
    job: Vec<FilePart<'a>>,
    job_bytes: u64,
    job_segments: usize,
    max_job_files: usize,
    /// The paths of the restored files with several hard links.
    linked: Vec<Vec<u8>>,
    /// The inodes of the existing files that have stayed for one of these paths.
    kept_inodes: HashSet<u64>,
    memory: MemoryBudget,
    pub counts: Counts,
}

/// The numbers of entries that a restore has processed.
#[derive(Clone, Copy, Default)]
pub(super) struct Counts {
    pub files: u64,
    pub directories: u64,
    pub skipped: u64,
    /// An upper bound for the length of the paths, in bytes.
    pub longest_path: usize,
    /// Whether a file has one of the [`DATABASE_ENDINGS`].
    pub has_database: bool,
}

struct OpenDirectory<'a> {
    directory: Arc<DirectoryTarget<'a>>,
    /// The names of the directory's existing entries that have yet to be compared with the
    /// snapshot, in reverse order.
    present: Vec<Vec<u8>>,
}

/// The file currently being restored. The next segment records in the manifest belong to it.
struct CurrentFile<'a> {
    target: Arc<RestoredFile<'a>>,
    /// The position of the next segment in the file.
    offset: u64,
    /// The segments that were not given to a worker thread yet.
    segments: Vec<Segment>,
    bytes: u64,
    /// The number of leading segments that match the file already on disk. `None` once a segment
    /// differs.
    passed: Option<usize>,
}

impl<'a> EntryWriter<'a> {
    pub fn new(
        shared: &'a RestoreContext<'a>,
        jobs: SyncSender<Vec<FilePart<'a>>>,
    ) -> Result<EntryWriter<'a>> {
        let fd = sys::open_dir(shared.top, b".").map_err(Error::io("open", shared.root))?;
        let memory = MemoryBudget::default();
        let mut present = memory.list(&fd, |error| Error::io("list", shared.root)(error))?;
        present.retain(|name| shared.is_tree || name != super::MARKER.as_bytes());
        remove_default_acl(shared, &fd);
        present.reverse();
        let directory =
            Arc::new(DirectoryTarget { shared, fd, path: Vec::new(), meta: None, _parent: None });
        Ok(EntryWriter {
            shared,
            jobs,
            open: vec![OpenDirectory { directory, present }],
            file: None,
            job: Vec::new(),
            job_bytes: 0,
            job_segments: 0,
            max_job_files: max_job_files(shared.options.threads),
            linked: Vec::new(),
            kept_inodes: HashSet::new(),
            memory,
            counts: Counts { directories: 1, ..Counts::default() },
        })
    }

    /// Processes the next record. The record of the root directory is left out, but not its end.
    pub fn push(&mut self, record: Record) -> Result<()> {
        self.shared.check()?;
        match record {
            Record::Segment(segment) => self.segment(segment),
            record => self.end_file().and_then(|()| self.entry(record)),
        }
    }

    /// Adds a file with the content of a selected entry. `linked` says whether hard links follow.
    pub fn push_selected(
        &mut self,
        name: Vec<u8>,
        meta: Meta,
        linked: bool,
        entry: &'a SelectedEntry,
    ) -> Result<()> {
        self.shared.check()?;
        self.end_file()?;
        let (size, content) = (entry.bytes(), vec![super::copy::identity(entry)]);
        self.shared.bytes.fetch_add(size, Ordering::Relaxed);
        let target = self.begin_file(name, meta, size, linked, Some(entry))?;
        let is_current = target.known.as_ref().is_some_and(|known| known.content == content);
        *lock(&target.content) = content;
        target.complete.store(true, Ordering::Release);
        if is_current {
            self.shared.count_kept(size);
            return Ok(());
        }
        self.queue(FilePart { target, offset: 0, segments: Vec::new() }, size)
    }

    /// Passes the remaining files to the worker threads.
    pub fn finish(&mut self) -> Result<()> {
        self.end_file()?;
        self.send_job()
    }

    fn entry(&mut self, record: Record) -> Result<()> {
        match record {
            Record::Segment(_) => Ok(()),
            Record::End => self.end_directory(),
            Record::Directory { name, meta } => self.directory(&name, meta),
            Record::File { name, meta, size, linked } => self.file(name, meta, size, linked),
            Record::Symlink { name, meta, target } => self.symlink(&name, &meta, &target),
            Record::Link { name, to } => self.link(&name, to),
            Record::Fifo { name, meta } => self.node(&name, &meta, FileType::Fifo, 0),
            Record::Device { name, meta, block, device } => {
                let kind = if block { FileType::BlockDevice } else { FileType::CharacterDevice };
                self.node(&name, &meta, kind, device)
            }
        }
    }

    /// Advances to the entry `name` in the current directory, deleting existing entries that the
    /// snapshot skipped over. Returns the directory, and the metadata of `name` if it already
    /// exists on disk.
    fn advance(&mut self, name: &[u8]) -> Result<(Arc<DirectoryTarget<'a>>, Option<Stat>)> {
        let Some(level) = self.open.last_mut() else {
            // This cannot happen: `ManifestReader` returns no records after the end of the restored
            // directory.
            return Err(Error::Cancelled);
        };
        let directory = level.directory.clone();
        let length = directory.path.len() + 1 + name.len();
        self.counts.longest_path = self.counts.longest_path.max(length);
        let mut here = false;
        while let Some(next) = level.present.pop_if(|next| next.as_slice() <= name) {
            if next == name {
                here = true;
            } else if self.shared.options.only_paths.is_none() {
                remove(&directory, &next)?;
            }
        }
        let present = match here {
            false => None,
            true => match sys::stat(&directory.fd, name) {
                Ok(stat) => Some(stat),
                Err(Errno::NOENT) => None,
                Err(error) => return Err(failed(&directory, name, "read the metadata", error)),
            },
        };
        Ok((directory, present))
    }

    fn directory(&mut self, name: &[u8], meta: Meta) -> Result<()> {
        let (parent, present) = self.advance(name)?;
        let is_there = present.is_some_and(|stat| is(&stat, FileType::Directory));
        if !is_there {
            if present.is_some() {
                remove(&parent, name)?;
            }
            fs::mkdirat(&parent.fd, name, Mode::RWXU)
                .map_err(|error| failed(&parent, name, "create", error))?;
        }
        let fd = sys::open_own_dir(&parent.fd, name)
            .map_err(|error| failed(&parent, name, "open", error))?;
        let mut names = Vec::new();
        if is_there {
            names = self.memory.list(&fd, |error| failed(&parent, name, "list", error))?;
            names.reverse();
            remove_default_acl(self.shared, &fd);
        }
        let path = crate::save::join_path(&parent.path, name);
        let shared = self.shared;
        let directory =
            DirectoryTarget { shared, fd, path, meta: Some(meta), _parent: Some(parent) };
        self.open.push(OpenDirectory { directory: Arc::new(directory), present: names });
        self.counts.directories += 1;
        Ok(())
    }

    fn end_directory(&mut self) -> Result<()> {
        let Some(level) = self.open.pop() else { return Ok(()) };
        if self.shared.options.only_paths.is_some() {
            return Ok(());
        }
        level.present.iter().try_for_each(|name| remove(&level.directory, name))
    }

    fn file(&mut self, name: Vec<u8>, meta: Meta, size: u64, linked: bool) -> Result<()> {
        let target = self.begin_file(name, meta, size, linked, None)?;
        let passed = target.known.is_some().then_some(0);
        self.file = Some(CurrentFile { target, offset: 0, segments: Vec::new(), bytes: 0, passed });
        Ok(())
    }

    fn begin_file(
        &mut self,
        name: Vec<u8>,
        meta: Meta,
        size: u64,
        linked: bool,
        selected: Option<&'a SelectedEntry>,
    ) -> Result<Arc<RestoredFile<'a>>> {
        let (directory, present) = self.advance(&name)?;
        self.counts.files += 1;
        self.counts.has_database |= DATABASE_ENDINGS.iter().any(|ending| name.ends_with(ending));
        let path = crate::save::join_path(&directory.path, &name);
        let may_stay = present.as_ref().is_some_and(|stat| self.may_stay(stat, linked));
        if present.is_some() && !may_stay {
            remove(&directory, &name)?;
        }
        let present = present.filter(|_| may_stay);
        let known = present.as_ref().and_then(|stat| {
            let known = self.shared.previous?.get(&path)?;
            (known.seen == sys::file_state(stat) && known.seen.size == size).then_some(known)
        });
        let target = Arc::new(RestoredFile {
            directory,
            name,
            path,
            meta,
            size,
            linked,
            selected,
            present,
            known,
            content: Mutex::default(),
            file: Mutex::default(),
            complete: AtomicBool::new(false),
        });
        if linked {
            if target.present.is_none() {
                // The next record may be a hard link to this file.
                target.open()?;
            }
            self.linked.push(target.path.clone());
        }
        Ok(target)
    }

    /// Returns whether an existing entry can become the next file.
    fn may_stay(&mut self, stat: &Stat, linked: bool) -> bool {
        if !is(stat, FileType::RegularFile) {
            return false;
        }
        if self.shared.is_tree {
            return if linked { self.kept_inodes.insert(stat.st_ino) } else { stat.st_nlink == 1 };
        }
        // A file with several hard links may also belong to another directory. A file that its
        // owner cannot write needs root.
        stat.st_nlink == 1 && !linked && (sys::is_root() || stat.st_mode & 0o600 == 0o600)
    }

    fn segment(&mut self, segment: Segment) -> Result<()> {
        let Some(current) = &mut self.file else { return Ok(()) };
        if segment.chunk().is_some() {
            self.shared.bytes.fetch_add(segment.length(), Ordering::Relaxed);
            current.bytes += segment.length();
        }
        current.segments.push(segment);
        match current.bytes >= JOB_BYTES || current.segments.len() >= JOB_SEGMENTS {
            true => self.finish_part(false),
            false => Ok(()),
        }
    }

    fn end_file(&mut self) -> Result<()> {
        if self.file.is_none() {
            return Ok(());
        }
        self.finish_part(true)?;
        if let Some(current) = self.file.take() {
            current.target.complete.store(true, Ordering::Release);
            // If the file needed no changes, its metadata is set now.
            drop(current);
        }
        Ok(())
    }

    /// Queues the collected segments for a worker thread to write. Skips them if the file on disk
    /// already has this content.
    fn finish_part(&mut self, last: bool) -> Result<()> {
        let Some(current) = &mut self.file else { return Ok(()) };
        let segments = std::mem::take(&mut current.segments);
        let bytes = std::mem::take(&mut current.bytes);
        let offset = current.offset;
        current.offset += segments.iter().map(Segment::length).sum::<u64>();
        let target = &current.target;
        let mut content = lock(&target.content);
        if content.len() < MAX_INDEXED_SEGMENTS {
            content.extend_from_slice(&segments);
        }
        drop(content);
        if let (Some(passed), Some(known)) = (current.passed, &target.known) {
            let end = passed + segments.len();
            // Equal small files can be parts of different chunks.
            let describe = |segment: &Segment| (segment.length(), segment.hash());
            let is_equal =
                |old: &[Segment]| old.iter().map(describe).eq(segments.iter().map(describe));
            if known.content.get(passed..end).is_some_and(is_equal) {
                current.passed = Some(end);
                self.shared.count_kept(bytes);
                return Ok(());
            }
            current.passed = None;
        }
        // Empty files must also be created. The last segments of other files are already part of a
        // job.
        if segments.is_empty() && (!last || offset > 0) {
            return Ok(());
        }
        let part = FilePart { target: target.clone(), offset, segments };
        self.queue(part, bytes)
    }

    fn queue(&mut self, part: FilePart<'a>, bytes: u64) -> Result<()> {
        self.job_bytes += bytes;
        self.job_segments += part.segments.len() + 1;
        self.job.push(part);
        let is_full = self.job_segments >= JOB_SEGMENTS || self.job.len() >= self.max_job_files;
        match is_full || self.job_bytes >= JOB_BYTES {
            true => self.send_job(),
            false => Ok(()),
        }
    }

    fn send_job(&mut self) -> Result<()> {
        let job = std::mem::take(&mut self.job);
        (self.job_bytes, self.job_segments) = (0, 0);
        match job.is_empty() {
            true => Ok(()),
            // The worker threads have stopped, and have already reported the reason.
            false => self.jobs.send(job).map_err(|_| Error::Cancelled),
        }
    }

    fn symlink(&mut self, name: &[u8], meta: &Meta, target: &[u8]) -> Result<()> {
        let (directory, present) = self.advance(name)?;
        self.counts.files += 1;
        let fd = &directory.fd;
        let is_there = present.is_some_and(|stat| {
            is(&stat, FileType::Symlink)
                && fs::readlinkat(fd, name, Vec::new())
                    .is_ok_and(|there| there.as_bytes() == target)
        });
        if !is_there {
            if present.is_some() {
                remove(&directory, name)?;
            }
            fs::symlinkat(target, fd, name)
                .map_err(|error| failed(&directory, name, "create", error))?;
        }
        self.own_meta(&directory, name, meta)
    }

    fn node(&mut self, name: &[u8], meta: &Meta, kind: FileType, device: u64) -> Result<()> {
        let (directory, present) = self.advance(name)?;
        if present.is_some() {
            remove(&directory, name)?;
        }
        if kind != FileType::Fifo && !sys::is_root() {
            self.counts.skipped += 1;
            return Ok(());
        }
        match fs::mknodat(&directory.fd, name, kind, Mode::RUSR | Mode::WUSR, device as _) {
            Ok(()) => {}
            // Root of a user namespace may not create device nodes.
            Err(Errno::PERM) if kind != FileType::Fifo => {
                self.counts.skipped += 1;
                return Ok(());
            }
            Err(error) => return Err(failed(&directory, name, "create", error)),
        }
        self.counts.files += 1;
        self.own_meta(&directory, name, meta)?;
        sys::set_mode(&directory.fd, name, Mode::from_raw_mode(meta.mode.into()))
            .map_err(|error| failed(&directory, name, "set the permissions", error))
    }

    /// Sets the owner and modification time of an entry without opening it.
    fn own_meta(&self, directory: &DirectoryTarget<'_>, name: &[u8], meta: &Meta) -> Result<()> {
        let nofollow = AtFlags::SYMLINK_NOFOLLOW;
        if sys::is_root() {
            let owner = (Some(Uid::from_raw(meta.uid)), Some(Gid::from_raw(meta.gid)));
            fs::chownat(&directory.fd, name, owner.0, owner.1, nofollow)
                .map_err(|error| failed(directory, name, "set the owner", error))?;
        }
        fs::utimensat(&directory.fd, name, &sys::times(meta), nofollow)
            .map_err(|error| failed(directory, name, "set the modification time", error))
    }

    fn link(&mut self, name: &[u8], to: u64) -> Result<()> {
        let (directory, present) = self.advance(name)?;
        self.counts.files += 1;
        // `ManifestReader` has checked that the file exists.
        let Some(path) = self.linked.get(to as usize) else { return Err(Error::Cancelled) };
        let (dir, first) = split_path(path);
        let failed = |error| failed(&directory, name, "create the hard link", error);
        let dir = sys::open_beneath(self.shared.top.as_fd(), dir).map_err(failed)?;
        if let Some(present) = present {
            let first = sys::stat(&dir, first).map_err(failed)?;
            if (present.st_dev, present.st_ino) == (first.st_dev, first.st_ino) {
                return Ok(());
            }
            remove(&directory, name)?;
        }
        fs::linkat(&dir, first, &directory.fd, name, AtFlags::empty()).map_err(failed)
    }
}

/// Keeps new entries from inheriting the ACL of an existing directory. The directory gets its
/// attributes after its entries.
fn remove_default_acl(shared: &RestoreContext<'_>, directory: &OwnedFd) {
    if shared.is_tree {
        // Most directories have none.
        let _ = fs::fremovexattr(directory, "system.posix_acl_default");
    }
}

pub(super) fn is(stat: &Stat, kind: FileType) -> bool {
    FileType::from_raw_mode(stat.st_mode) == kind
}

fn remove(directory: &DirectoryTarget<'_>, name: &[u8]) -> Result<()> {
    sys::remove(&directory.fd, name).map_err(|error| failed(directory, name, "remove", error))
}

fn failed(
    directory: &DirectoryTarget<'_>,
    name: &[u8],
    action: &'static str,
    error: Errno,
) -> Error {
    let path = directory.shared.path(&crate::save::join_path(&directory.path, name));
    Error::io(action, &path)(error)
}
