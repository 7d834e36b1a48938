//! The file system operations that a journal and other stores need. In tests, a simulated file
//! system replaces the real one.
//!
//! The content of a file is durable after [`DiskFile::sync_data`]. A created, renamed or removed
//! file is durable after [`Disk::sync_dir`] for its directory.
//!
//! [`real`] returns the file system of the operating system. The module `sim` (only in builds with
//! debug assertions) contains a file system in memory that can lose power, run out of space and
//! return errors.

use std::any::Any;
use std::fmt::Debug;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

mod real;
mod reserve;
#[cfg(debug_assertions)]
pub mod sim;
mod space;

pub use reserve::Reserve;
pub use space::Space;

/// Size of a write when a file is filled with zeros, in bytes.
const ZERO_BLOCK_SIZE: usize = 1 << 20;

/// An abstraction over the file system, so that tests can replace the real disk with a simulation.
pub trait Disk: Send + Sync + Debug {
    /// Creates a directory and its missing parents.
    fn create_dir_all(&self, dir: &Path) -> io::Result<()>;
    /// Returns the paths of all entries of a directory, sorted by name.
    fn read_dir(&self, dir: &Path) -> io::Result<Vec<PathBuf>>;
    /// Creates an empty file for reading and writing. Only its owner can access it. An existing
    /// file is truncated.
    fn create(&self, path: &Path) -> io::Result<Box<dyn DiskFile>>;
    /// Creates an empty file like [`Disk::create`], but returns [`io::ErrorKind::AlreadyExists`] if
    /// the file exists.
    fn create_new(&self, path: &Path) -> io::Result<Box<dyn DiskFile>>;
    /// Opens a file for reading.
    fn open_read(&self, path: &Path) -> io::Result<Box<dyn DiskFile>>;
    /// Opens an existing file for reading and writing.
    fn open_write(&self, path: &Path) -> io::Result<Box<dyn DiskFile>>;
    /// Renames a file or directory. Replaces an existing file with the new name.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Removes a file from its directory.
    fn remove_file(&self, path: &Path) -> io::Result<()>;
    /// Removes a directory and its content.
    fn remove_dir_all(&self, dir: &Path) -> io::Result<()>;
    /// Syncs a directory, so that files that were created, renamed or removed in it survive a power
    /// failure.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;
    /// Returns whether a file or directory exists.
    fn exists(&self, path: &Path) -> bool;
    /// Returns the length of a file in bytes.
    fn length(&self, path: &Path) -> io::Result<u64>;
    /// Locks a directory exclusively until the returned value is dropped. Returns `None` if it is
    /// already locked.
    fn lock_dir(&self, dir: &Path) -> io::Result<Option<DirectoryLock>>;
    /// Returns a random number.
    fn entropy(&self) -> u64;

    /// Returns the whole content of a file.
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let file = self.open_read(path)?;
        let mut bytes = vec![0; usize::try_from(file.len()?).map_err(io::Error::other)?];
        let read = file.read_full_at(&mut bytes, 0)?;
        bytes.truncate(read);
        Ok(bytes)
    }

    /// Replaces the content of a file atomically and syncs it. After a crash, the file has either
    /// the old or the new content. The new content is first written to a temporary file with the
    /// suffix `.tmp`.
    fn write_atomically(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        self.fill_atomically(path, &mut |file| file.write_all_at(bytes, 0))
    }

    /// Replaces the content of a file atomically and syncs it. `fill` writes the new content to an
    /// empty temporary file, so the content does not have to fit in memory.
    fn fill_atomically(
        &self,
        path: &Path,
        fill: &mut dyn FnMut(&dyn DiskFile) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut name = path.file_name().unwrap_or_default().to_owned();
        name.push(".tmp");
        let temporary = path.with_file_name(name);
        let mut complete = || {
            let file = self.create(&temporary)?;
            fill(&*file)?;
            file.sync_data()?;
            drop(file);
            self.rename(&temporary, path)
        };
        complete().inspect_err(|_| drop(self.remove_file(&temporary)))?;
        self.sync_dir(parent(path))
    }
}

/// A guard that releases the lock on a directory when it is dropped.
pub type DirectoryLock = Box<dyn Any + Send + Sync>;

/// An open file.
#[expect(clippy::len_without_is_empty, reason = "nobody would ask that of a file")]
pub trait DiskFile: Send + Sync {
    /// Reads bytes at an offset and returns their number, which may be smaller than the buffer. 0
    /// means the end of the file.
    fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<usize>;
    /// Writes all bytes at an offset. After an error, any part of them may have been written.
    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;
    /// Truncates the file, or extends it with zeros.
    fn set_len(&self, length: u64) -> io::Result<()>;
    /// Syncs the file's content and length to disk. After a failure, the unsynced bytes must be
    /// written again, because even a later successful sync does not guarantee that they are on
    /// disk.
    fn sync_data(&self) -> io::Result<()>;
    /// Returns the length of the file in bytes.
    fn len(&self) -> io::Result<u64>;

    /// Extends the file to `length` bytes and reserves the disk space for them.
    fn allocate(&self, length: u64) -> io::Result<()> {
        extend_with_zeros(self, length)
    }

    /// Reads until the buffer is full or the file ends. Returns the number of bytes read.
    fn read_full_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut have = 0;
        while have < bytes.len() {
            match self.read_at(&mut bytes[have..], offset + have as u64) {
                Ok(0) => break,
                Ok(read) => have += read,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(have)
    }
}

fn extend_with_zeros(file: &(impl DiskFile + ?Sized), length: u64) -> io::Result<()> {
    let mut end = file.len()?;
    let zeros = vec![0; ZERO_BLOCK_SIZE];
    while end < length {
        let piece = usize::try_from(length - end).unwrap_or(ZERO_BLOCK_SIZE).min(ZERO_BLOCK_SIZE);
        file.write_all_at(&zeros[..piece], end)?;
        end += piece as u64;
    }
    Ok(())
}

/// Returns the implementation that uses the real file system.
pub fn real() -> Arc<dyn Disk> {
    Arc::new(real::RealDisk)
}

/// Returns the parent directory of a path.
pub(crate) fn parent(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    }
}

/// Writes a file from its beginning, in large blocks.
pub(crate) struct FileWriter {
    file: Box<dyn DiskFile>,
    buffer: Vec<u8>,
    offset: u64,
}

impl FileWriter {
    const BUFFER_SIZE: usize = 256 << 10;

    pub fn new(file: Box<dyn DiskFile>) -> FileWriter {
        FileWriter { file, buffer: Vec::with_capacity(Self::BUFFER_SIZE), offset: 0 }
    }

    pub fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.buffer.extend_from_slice(bytes);
        if self.buffer.len() >= Self::BUFFER_SIZE { self.flush() } else { Ok(()) }
    }

    /// Writes the remaining bytes and syncs the file.
    pub fn finish(mut self) -> io::Result<()> {
        self.flush()?;
        self.file.sync_data()
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.write_all_at(&self.buffer, self.offset)?;
        self.offset += self.buffer.len() as u64;
        self.buffer.clear();
        Ok(())
    }
}
