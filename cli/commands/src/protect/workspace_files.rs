//! Lists and copies the files in workspaces of local runs, for `tenon runs files`.
//!
//! A workspace is a directory of the user, or a copy of it (`-w NAME=DIR:copy`). The user owns the
//! copied files, and their permissions follow the umask.

use std::collections::HashMap;
use std::fs::{self, File, FileTimes, Metadata, Permissions};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom};
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt, symlink};
use std::path::{Component, Path, PathBuf};

use rustix::fs::{AtFlags, CWD, Mode, Timespec, Timestamps, UTIME_OMIT, mkfifoat, seek, utimensat};
use rustix::io::Errno;
use tenon_blobs::{Entry, MARKER, is_marked_unfinished, mark_unfinished};
use tenon_engine::RunId;

use super::store::{ProtectionStore, io_failure};
use crate::exit::{Exit, Failure};
use crate::input::ProjectDirectory;
use crate::machine;
use crate::runs::WorkspaceFiles;

/// Returns the directory that contains the workspace copies of a run. Each copy is in a
/// subdirectory with the name of the workspace.
pub fn copies_directory(state_dir: &Path, run: RunId) -> PathBuf {
    ProtectionStore::new(state_dir).copies(run)
}

/// Lists the workspace files under the path `only`. If `to` is set, copies them into that new
/// directory instead.
pub fn read_files(
    state_dir: &Path,
    from: &Path,
    only: &Path,
    to: Option<&Path>,
) -> Result<WorkspaceFiles, Failure> {
    if !from.is_dir() {
        let message = format!("{}: the directory does not exist", from.display());
        return Err(Failure::new(Exit::Usage, message));
    }
    let from = &from.canonicalize().map_err(io_failure_at("read", from))?;
    // The state directory contains files of Tenon, not of the run.
    let mut walker =
        DirectoryWalker { from, excluded: state_dir.canonicalize().into_iter().collect(), only };
    let Some(to) = to else {
        let mut entries = Vec::new();
        walker.walk(&mut |path, meta| {
            if !meta.is_dir() {
                entries.push(list_entry(from, path, meta)?);
            }
            Ok(())
        })?;
        return Ok(WorkspaceFiles::Listed(entries));
    };
    let mut copy = DirectoryCopy::start(from, to)?;
    walker.excluded.extend(to.canonicalize());
    walker.walk(&mut |path, meta| copy.copy_entry(path, meta))?;
    copy.finish()
}

fn list_entry(from: &Path, path: &Path, meta: &Metadata) -> Result<Entry, Failure> {
    let target = match meta.is_symlink() {
        true => {
            Some(fs::read_link(from.join(path)).map_err(io_failure_at("read", &from.join(path)))?)
        }
        false => None,
    };
    Ok(Entry {
        path: path.to_owned(),
        size: if meta.is_file() { meta.len() } else { 0 },
        modified_ms: meta
            .mtime()
            .saturating_mul(1000)
            .saturating_add(meta.mtime_nsec() / 1_000_000),
        target,
    })
}

fn io_failure_at(what: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Failure {
    let path = path.to_owned();
    move |error| io_failure(what, &path, &error)
}

/// Visits the files and subdirectories of a workspace, or those at a selected path.
struct DirectoryWalker<'a> {
    from: &'a Path,
    excluded: Vec<PathBuf>,
    only: &'a Path,
}

/// A function that is called for each file or directory. Its path is relative to the top directory
/// of the workspace.
type Visitor<'a> = dyn FnMut(&Path, &Metadata) -> Result<(), Failure> + 'a;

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
            path.push(name);
            let meta = self.from.join(&path).symlink_metadata().map_err(|_| absent())?;
            let is_last = number + 1 == parts.len();
            if self.is_left_out(&path) || !is_last && !meta.is_dir() {
                return Err(absent());
            }
            each(&path, &meta)?;
            if is_last && !meta.is_dir() {
                return Ok(());
            }
        }
        self.walk_directory(&path, each)
    }

    fn walk_directory(&self, directory: &Path, each: &mut Visitor<'_>) -> Result<(), Failure> {
        let here = self.from.join(directory);
        let names = fs::read_dir(&here).and_then(|entries| {
            entries.map(|entry| Ok(entry?.file_name())).collect::<io::Result<Vec<_>>>()
        });
        let mut names = names.map_err(io_failure_at("read", &here))?;
        names.sort_unstable();
        for name in names {
            let path = directory.join(name);
            if self.is_left_out(&path) {
                continue;
            }
            let meta = match self.from.join(&path).symlink_metadata() {
                // A run in progress can delete the entry at any time.
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                meta => meta.map_err(io_failure_at("look at", &self.from.join(&path)))?,
            };
            if meta.file_type().is_socket() {
                continue;
            }
            each(&path, &meta)?;
            if meta.is_dir() {
                self.walk_directory(&path, each)?;
            }
        }
        Ok(())
    }

    fn is_left_out(&self, path: &Path) -> bool {
        path == Path::new(MARKER) || self.excluded.contains(&self.from.join(path))
    }
}

/// Copies files into a new directory. A marker file in this directory shows that the copy is
/// incomplete, so that a later attempt can replace it.
struct DirectoryCopy<'a> {
    from: &'a Path,
    /// The open directory `from`, in which a running step can replace files with links.
    workspace: ProjectDirectory,
    to: &'a Path,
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
    fn start(from: &'a Path, to: &'a Path) -> Result<DirectoryCopy<'a>, Failure> {
        if is_marked_unfinished(to) {
            fs::remove_dir_all(to).map_err(io_failure_at("replace", to))?;
        }
        fs::create_dir_all(to).map_err(io_failure_at("create", to))?;
        mark_unfinished(to).map_err(io::Error::other).map_err(io_failure_at("write to", to))?;
        Ok(DirectoryCopy {
            from,
            workspace: ProjectDirectory::open(from).map_err(io_failure_at("read", from))?,
            to,
            umask: machine::umask().into(),
            files: 0,
            bytes: 0,
            skipped: 0,
            linked: HashMap::new(),
            directories: vec![(
                to.to_owned(),
                from.metadata().map_err(io_failure_at("look at", from))?,
            )],
        })
    }

    fn copy_entry(&mut self, path: &Path, meta: &Metadata) -> Result<(), Failure> {
        let (from, to) = (self.from.join(path), self.to.join(path));
        let kind = meta.file_type();
        let made = if kind.is_dir() {
            self.directories.push((to.clone(), meta.clone()));
            return fs::create_dir(&to).map_err(io_failure_at("create", &to));
        } else if kind.is_symlink() {
            let target = fs::read_link(&from).map_err(io_failure_at("read", &from))?;
            symlink(target, &to).and_then(|()| set_time_of_link(&to, meta))
        } else if kind.is_fifo() {
            create_fifo(&to)
        } else if !kind.is_file() {
            self.skipped += 1;
            return Ok(());
        } else if let Some(first) = self.linked.get(&(meta.dev(), meta.ino())) {
            fs::hard_link(first, &to)
        } else {
            if meta.nlink() > 1 {
                self.linked.insert((meta.dev(), meta.ino()), to.clone());
            }
            let source =
                self.workspace.open_without_links(path).map_err(io_failure_at("read", &from))?;
            let times = FileTimes::new()
                .set_modified(meta.modified().map_err(io_failure_at("look at", &from))?);
            File::create_new(&to).and_then(|mut file| {
                self.bytes += copy_data(source, &mut file, meta.len())?;
                file.set_permissions(self.permissions(meta))?;
                file.set_times(times)
            })
        };
        self.files += 1;
        made.map_err(io_failure_at("write", &to))
    }

    fn permissions(&self, meta: &Metadata) -> Permissions {
        Permissions::from_mode(meta.mode() & 0o777 & !self.umask)
    }

    fn finish(self) -> Result<WorkspaceFiles, Failure> {
        let mark = self.to.join(MARKER);
        fs::remove_file(&mark).map_err(io_failure_at("remove", &mark))?;
        for (path, meta) in self.directories.iter().rev() {
            let set = File::open(path).and_then(|directory| {
                directory.set_times(FileTimes::new().set_modified(meta.modified()?))?;
                directory.set_permissions(self.permissions(meta))
            });
            set.map_err(io_failure_at("set the permissions of", path))?;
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
