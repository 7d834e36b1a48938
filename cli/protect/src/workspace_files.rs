//! Lists and copies the files in workspaces of local runs, for `tenon runs files`.
//!
//! A workspace is a directory of the user, or a copy of it (`-w NAME=DIR:copy`). The user owns the
//! copied files, and their permissions follow the umask.
//!
//! A running step can replace files with links in both directories, so all access uses their handles.

use std::collections::HashMap;
use std::fs::{self, File, FileTimes, Metadata, Permissions};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt, symlink};
use std::path::{Component, Path, PathBuf};

use rustix::fs::{AtFlags, CWD, Mode, Timespec, Timestamps, UTIME_OMIT, mkfifoat, seek, utimensat};
use rustix::io::Errno;
use tenon_blobs::{Entry, MARKER, mark_unfinished};
use tenon_confined::{ConfinedDir, Visit, WalkEntry, WalkLimits, descriptor_path};
use tenon_engine::RunId;
use tenon_process::exit::{Exit, Failure};
use tenon_process::machine;

use crate::Destination;
use crate::store::{ProtectionStore, io_failure};

const WALK_LIMITS: WalkLimits = WalkLimits { depth: 256, entries: 100_000_000 };

/// Returns the directory that contains the workspace copies of a run. Each copy is in a
/// subdirectory with the name of the workspace.
///
/// Symbolic links in the returned path are resolved, even if the directory does not exist yet.
pub fn copies_directory(state_dir: &Path, run: RunId) -> PathBuf {
    let copies = ProtectionStore::new(state_dir).copies(run);
    let real = copies.ancestors().find_map(|parent| {
        let mut real = parent.canonicalize().ok()?;
        real.extend(copies.strip_prefix(parent).ok()?);
        Some(real)
    });
    real.unwrap_or(copies)
}

/// Lists the workspace files under the path `only`. If `to` is set, copies them into that new
/// directory instead. `from` must be absolute and contain no links.
pub fn read_files(
    state_dir: &Path,
    from: &Path,
    only: &Path,
    to: Option<&Destination>,
) -> Result<WorkspaceFiles, Failure> {
    if !from.is_dir() {
        let message = format!("{}: the directory does not exist", from.display());
        return Err(Failure::new(Exit::Usage, message));
    }
    let top = &ConfinedDir::open_without_links(from).map_err(io_failure_at("read", from))?;
    // The state directory contains files of Tenon, not of the run.
    let excluded = state_dir.canonicalize().into_iter().collect();
    let mut walker = DirectoryWalker { from, top, excluded, only };
    let Some(to) = to else {
        let mut entries = Vec::new();
        walker.walk(&mut |found| {
            if !found.metadata.is_dir() {
                entries.push(list_entry(from, found)?);
            }
            Ok(())
        })?;
        return Ok(WorkspaceFiles::Listed(entries));
    };
    let mut copy = DirectoryCopy::start(from, to)?;
    walker.excluded.extend(to.path().canonicalize());
    walker.walk(&mut |found| copy.copy_entry(found))?;
    copy.finish()
}

fn list_entry(from: &Path, found: &WalkEntry<'_>) -> Result<Entry, Failure> {
    let WalkEntry { path, metadata: meta, .. } = found;
    let target = meta.is_symlink().then(|| found.read_link()).transpose();
    Ok(Entry {
        path: path.to_path_buf(),
        size: if meta.is_file() { meta.len() } else { 0 },
        modified_ms: meta
            .mtime()
            .saturating_mul(1000)
            .saturating_add(meta.mtime_nsec() / 1_000_000),
        target: target.map_err(io_failure_at("read", &from.join(path)))?,
    })
}

fn io_failure_at(what: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Failure {
    let path = path.to_owned();
    move |error| io_failure(what, &path, &error)
}

/// Visits the files and subdirectories of a workspace, or those at a selected path.
struct DirectoryWalker<'a> {
    from: &'a Path,
    /// The open directory `from`.
    top: &'a ConfinedDir,
    excluded: Vec<PathBuf>,
    only: &'a Path,
}

type Visitor<'a> = dyn FnMut(&WalkEntry<'_>) -> Result<(), Failure> + 'a;

impl DirectoryWalker<'_> {
    /// Visits the selected path's parent directories, then the path itself and its contents in
    /// alphabetical order.
    fn walk(&self, each: &mut Visitor<'_>) -> Result<(), Failure> {
        let absent = || {
            let message = format!("there is no {} in {}", self.only.display(), self.from.display());
            Failure::new(Exit::Usage, message)
        };
        let parts: Vec<_> = self.only.components().filter(|it| *it != Component::CurDir).collect();
        let mut path = PathBuf::new();
        for (number, part) in parts.iter().enumerate() {
            let Component::Normal(name) = part else { return Err(absent()) };
            let parent = &self.top.subdirectory(&path).map_err(|_| absent())?;
            path.push(name);
            let meta = parent.metadata(name).map_err(|_| absent())?;
            let is_last = number + 1 == parts.len();
            if self.is_left_out(&path) || !is_last && !meta.is_dir() {
                return Err(absent());
            }
            each(&WalkEntry { parent, name, path: &path, depth: number, metadata: &meta })?;
            if is_last && !meta.is_dir() {
                return Ok(());
            }
        }
        self.walk_directory(&path, each)
    }

    fn walk_directory(&self, directory: &Path, each: &mut Visitor<'_>) -> Result<(), Failure> {
        let here = self.from.join(directory);
        let start = self.top.subdirectory(directory).map_err(io_failure_at("read", &here))?;
        let mut failure = None;
        let walked = start.walk(WALK_LIMITS, &mut |entry: &WalkEntry<'_>| {
            let path = &directory.join(entry.path);
            if self.is_left_out(path) || entry.metadata.file_type().is_socket() {
                return Ok(Visit::Skip);
            }
            failure = each(&WalkEntry { path, ..*entry }).err();
            if failure.is_some() { Err(io::Error::other("stopped")) } else { Ok(Visit::Enter) }
        });
        walked.map_err(|error| failure.unwrap_or_else(|| io_failure("read", &here, &error)))
    }

    fn is_left_out(&self, path: &Path) -> bool {
        path == Path::new(MARKER) || self.excluded.contains(&self.from.join(path))
    }
}

/// Copies files into a new directory. A marker file in this directory shows that the copy is
/// incomplete, so that a later attempt can replace it.
struct DirectoryCopy<'a> {
    from: &'a Path,
    to: &'a Path,
    /// The open directory `to`.
    target: ConfinedDir,
    umask: u32,
    files: u64,
    bytes: u64,
    skipped: u64,
    /// The already copied files that have multiple hard links, keyed by device and inode. Used to
    /// preserve hard links in the copy.
    linked: HashMap<(u64, u64), PathBuf>,
    /// The directories that have been copied. Their permissions and times are set at the end,
    /// because copying files into them would change the times.
    directories: Vec<(PathBuf, Metadata)>,
}

impl<'a> DirectoryCopy<'a> {
    fn start(from: &'a Path, to: &'a Destination) -> Result<DirectoryCopy<'a>, Failure> {
        let (target, to) = (to.create()?, to.path());
        // These files remain from an interrupted copy.
        let names = target.entries().map_err(io_failure_at("read", to))?.map(|(name, _)| name);
        for name in names.filter(|name| name != MARKER).collect::<Vec<_>>() {
            target.remove_tree(name).map_err(io_failure_at("replace", to))?;
        }
        let marked = mark_unfinished(&descriptor_path(&target)).map_err(io::Error::other);
        marked.map_err(io_failure_at("write to", to))?;
        Ok(DirectoryCopy {
            from,
            to,
            target,
            umask: machine::umask().into(),
            files: 0,
            bytes: 0,
            skipped: 0,
            linked: HashMap::new(),
            directories: vec![(
                PathBuf::new(),
                from.metadata().map_err(io_failure_at("look at", from))?,
            )],
        })
    }

    fn copy_entry(&mut self, found: &WalkEntry<'_>) -> Result<(), Failure> {
        let WalkEntry { name, path, metadata: meta, .. } = *found;
        let (from, shown) = (self.from.join(path), self.to.join(path));
        let parent = self.target.subdirectory(path.parent().unwrap_or(path));
        let parent = parent.map_err(io_failure_at("write", &shown))?;
        // None of the calls below follows a link in the last part of this path.
        let to = descriptor_path(&parent).join(name);
        let kind = meta.file_type();
        let made = if kind.is_dir() {
            self.directories.push((path.to_owned(), meta.clone()));
            return fs::create_dir(&to).map_err(io_failure_at("create", &shown));
        } else if kind.is_symlink() {
            let target = found.read_link().map_err(io_failure_at("read", &from))?;
            symlink(target, &to).and_then(|()| set_time_of_link(&to, meta))
        } else if kind.is_fifo() {
            create_fifo(&to)
        } else if !kind.is_file() {
            self.skipped += 1;
            return Ok(());
        } else if let Some(first) = self.linked.get(&(meta.dev(), meta.ino())) {
            self.target.find(first).and_then(|first| parent.hard_link(&first, name))
        } else {
            if meta.nlink() > 1 {
                self.linked.insert((meta.dev(), meta.ino()), path.to_owned());
            }
            let source = found.open_file().map_err(io_failure_at("read", &from))?;
            let times = FileTimes::new()
                .set_modified(meta.modified().map_err(io_failure_at("look at", &from))?);
            File::create_new(&to).and_then(|mut file| {
                self.bytes += copy_data(source, &mut file, meta.len())?;
                file.set_permissions(self.permissions(meta))?;
                file.set_times(times)
            })
        };
        self.files += 1;
        made.map_err(io_failure_at("write", &shown))
    }

    fn permissions(&self, meta: &Metadata) -> Permissions {
        Permissions::from_mode(meta.mode() & 0o777 & !self.umask)
    }

    fn finish(self) -> Result<WorkspaceFiles, Failure> {
        self.target.remove_tree(MARKER).map_err(io_failure_at("remove", &self.to.join(MARKER)))?;
        for (path, meta) in self.directories.iter().rev() {
            let set = self.target.subdirectory(path).and_then(|handle| {
                let directory = File::open(descriptor_path(&handle))?;
                directory.set_times(FileTimes::new().set_modified(meta.modified()?))?;
                directory.set_permissions(self.permissions(meta))
            });
            set.map_err(io_failure_at("set the permissions of", &self.to.join(path)))?;
        }
        let DirectoryCopy { files, bytes, skipped, .. } = self;
        Ok(WorkspaceFiles::Fetched { files, bytes, fetched: bytes, skipped })
    }
}

/// Copies a sparse file without its holes, so that the copy does not need more disk space. Returns
/// the number of copied bytes.
fn copy_data(mut from: File, to: &mut File, size: u64) -> io::Result<u64> {
    to.set_len(size)?;
    let (mut offset, mut copied) = (0, 0);
    while offset < size {
        let (start, end) = next_data(&from, offset, size)?;
        from.seek(SeekFrom::Start(start))?;
        to.seek(SeekFrom::Start(start))?;
        copied += io::copy(&mut (&from).take(end - start), to)?;
        offset = end;
    }
    Ok(copied)
}

/// Returns the next range of a sparse file that contains data. The range is empty at the end of the
/// file. If the file system does not support holes, returns the rest of the file.
fn next_data(file: &File, offset: u64, size: u64) -> io::Result<(u64, u64)> {
    use rustix::fs::SeekFrom::{Data, Hole};
    match seek(file, Data(offset)) {
        Ok(start) => Ok((start, seek(file, Hole(start))?.min(size).max(start))),
        Err(Errno::NXIO) => Ok((size, size)),
        Err(Errno::INVAL) => Ok((offset, size)),
        Err(error) => Err(error.into()),
    }
}

fn create_fifo(path: &Path) -> io::Result<()> {
    Ok(mkfifoat(CWD, path, Mode::from_raw_mode(0o666))?)
}

fn set_time_of_link(path: &Path, meta: &Metadata) -> io::Result<()> {
    let times = Timestamps {
        last_access: Timespec { tv_sec: 0, tv_nsec: UTIME_OMIT },
        last_modification: Timespec { tv_sec: meta.mtime(), tv_nsec: meta.mtime_nsec() },
    };
    Ok(utimensat(CWD, path, &times, AtFlags::SYMLINK_NOFOLLOW)?)
}

pub enum WorkspaceFiles {
    Listed(Vec<Entry>),
    /// The files were copied to the new directory. `fetched` is the number of transferred bytes.
    /// `skipped` is the number of device nodes and links that were not copied.
    Fetched {
        files: u64,
        bytes: u64,
        fetched: u64,
        skipped: u64,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_that_replaces_a_copied_directory_with_a_link_cannot_redirect_the_copy() {
        let root = tempfile::tempdir().unwrap();
        let [from, to, outside] = ["from", "to", "outside"].map(|name| root.path().join(name));
        fs::create_dir_all(from.join("data/inner")).unwrap();
        fs::create_dir(&outside).unwrap();
        fs::set_permissions(&outside, Permissions::from_mode(0o700)).unwrap();
        let destination = Destination::new(&to, None).unwrap();
        let mut copy = DirectoryCopy::start(&from, &destination).unwrap();
        let top = &ConfinedDir::open(&from).unwrap();
        let walker = DirectoryWalker { from: &from, top, excluded: vec![], only: Path::new("") };

        let copied = walker.walk(&mut |found| {
            copy.copy_entry(found)?;
            fs::remove_dir(to.join("data")).unwrap();
            symlink(&outside, to.join("data")).unwrap();
            Ok(())
        });
        assert!(copied.is_err() && copy.finish().is_err());
        assert_eq!(fs::read_dir(&outside).unwrap().count(), 0);
        assert_eq!(outside.metadata().unwrap().mode() & 0o777, 0o700);
    }
}
