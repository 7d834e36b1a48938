//! Reserved disk space, with which a program can still write when the disk is full.
//!
//! The reserve is a file that occupies the space. If a write through [`Reserve::mount`] finds the
//! disk full, the file is shortened and the write is repeated immediately. The space is thus
//! available even if other programs have filled the disk.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::{DirectoryLock, Disk, DiskFile, Space};

/// Minimum number of bytes to release from the reserve file at a time when the disk is full.
const MIN_RELEASE: u64 = 256 << 10;

/// An emergency reserve of disk space. A placeholder file holds the space, and is shrunk to make
/// room when the disk is full.
#[derive(Debug)]
pub struct Reserve {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    size: u64,
    /// The current length of the reserve file.
    left: Mutex<u64>,
}

impl Reserve {
    /// Opens the reserve in the file `path`, or creates an empty one. `size` is the intended size
    /// in bytes. [`Reserve::refill`] extends the file to this size.
    pub fn open(disk: Arc<dyn Disk>, path: PathBuf, size: u64) -> io::Result<Arc<Reserve>> {
        let mut left = if disk.exists(&path) { disk.length(&path)? } else { 0 };
        if left > size {
            disk.open_write(&path)?.set_len(size)?;
            left = size;
        }
        Ok(Arc::new(Reserve { disk, path, size, left: Mutex::new(left) }))
    }

    /// Returns the intended size of the reserve in bytes.
    pub fn size(&self) -> u64 {
        self.size
    }

    /// Returns the current size of the reserve in bytes.
    pub fn left(&self) -> u64 {
        *self.lock()
    }

    /// Extends the reserve by up to `bytes` bytes. If an error occurs, its size does not change.
    pub fn refill(&self, bytes: u64) -> io::Result<()> {
        let mut left = self.lock();
        let length = self.size.min(left.saturating_add(bytes));
        if length <= *left {
            return Ok(());
        }
        let file = match self.disk.exists(&self.path) {
            true => self.disk.open_write(&self.path)?,
            false => self.disk.create(&self.path)?,
        };
        file.allocate(length).inspect_err(|_| drop(file.set_len(*left)))?;
        *left = length;
        Ok(())
    }

    /// Frees at least `bytes` bytes by shrinking the reserve file. Returns `false` if the reserve
    /// is empty or cannot be shrunk.
    pub fn release(&self, bytes: u64) -> bool {
        let mut left = self.lock();
        let length = left.saturating_sub(bytes.max(MIN_RELEASE));
        let shortened = *left > 0
            && self.disk.open_write(&self.path).is_ok_and(|file| {
                // Some file systems make the space available only after a sync.
                file.set_len(length).and_then(|()| file.sync_data()).is_ok()
            });
        if shortened {
            *left = length;
        }
        shortened
    }

    /// Ensures that `bytes` bytes of disk space are free, shrinking the reserve file if necessary.
    /// Use it before writes that bypass [`Reserve::mount`].
    pub fn ensure_free(&self, bytes: u64) {
        let dir = super::parent(&self.path);
        if let Ok(space) = Space::for_path(dir)
            && space.free < bytes
        {
            self.release(bytes - space.free);
        }
    }

    /// Returns a file system whose writes use the reserve when the disk is full.
    pub fn mount(self: &Arc<Self>) -> Arc<dyn Disk> {
        Arc::new(DiskWithReserve { reserve: self.clone() })
    }

    fn lock(&self) -> MutexGuard<'_, u64> {
        self.left.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Retries an operation that fails on a full disk, releasing reserved space until it succeeds
    /// or the reserve is empty. `bytes` is an estimate of the space it needs.
    fn retry_with_reserve<T>(
        &self,
        bytes: u64,
        operation: impl Fn() -> io::Result<T>,
    ) -> io::Result<T> {
        loop {
            match operation() {
                Err(error) if error.kind() == ErrorKind::StorageFull && self.release(bytes) => {}
                result => return result,
            }
        }
    }
}

/// A file system whose writes use the reserve when the disk is full.
#[derive(Debug)]
struct DiskWithReserve {
    reserve: Arc<Reserve>,
}

impl DiskWithReserve {
    fn disk(&self) -> &dyn Disk {
        &*self.reserve.disk
    }

    fn open(
        &self,
        open: impl Fn() -> io::Result<Box<dyn DiskFile>>,
    ) -> io::Result<Box<dyn DiskFile>> {
        let file = self.reserve.retry_with_reserve(0, open)?;
        Ok(Box::new(FileWithReserve { file, reserve: self.reserve.clone() }))
    }
}

impl Disk for DiskWithReserve {
    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        self.reserve.retry_with_reserve(0, || self.disk().create_dir_all(dir))
    }

    fn read_dir(&self, dir: &Path) -> io::Result<Vec<PathBuf>> {
        self.disk().read_dir(dir)
    }

    fn create(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        self.open(|| self.disk().create(path))
    }

    fn create_new(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        self.open(|| self.disk().create_new(path))
    }

    fn open_read(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        self.disk().open_read(path)
    }

    fn open_write(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        self.open(|| self.disk().open_write(path))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.reserve.retry_with_reserve(0, || self.disk().rename(from, to))
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.disk().remove_file(path)
    }

    fn remove_dir_all(&self, dir: &Path) -> io::Result<()> {
        self.disk().remove_dir_all(dir)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.disk().sync_dir(dir)
    }

    fn exists(&self, path: &Path) -> bool {
        self.disk().exists(path)
    }

    fn length(&self, path: &Path) -> io::Result<u64> {
        self.disk().length(path)
    }

    fn lock_dir(&self, dir: &Path) -> io::Result<Option<DirectoryLock>> {
        self.disk().lock_dir(dir)
    }

    fn entropy(&self) -> u64 {
        self.disk().entropy()
    }
}

struct FileWithReserve {
    file: Box<dyn DiskFile>,
    reserve: Arc<Reserve>,
}

impl DiskFile for FileWithReserve {
    fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<usize> {
        self.file.read_at(bytes, offset)
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.reserve
            .retry_with_reserve(bytes.len() as u64, || self.file.write_all_at(bytes, offset))
    }

    fn set_len(&self, length: u64) -> io::Result<()> {
        self.reserve.retry_with_reserve(0, || self.file.set_len(length))
    }

    fn allocate(&self, length: u64) -> io::Result<()> {
        self.file.allocate(length)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::sim::SimDisk;
    use crate::{Error, Journal, Options};

    const SIZE: u64 = 4 << 20;

    fn reserve_on(disk: &SimDisk) -> Arc<Reserve> {
        let mount = disk.mount();
        mount.create_dir_all(Path::new("/data")).unwrap();
        Reserve::open(mount, PathBuf::from("/data/reserve"), SIZE).unwrap()
    }

    #[test]
    fn journal_uses_reserve_when_disk_is_full() {
        let disk = SimDisk::new(1);
        let reserve = reserve_on(&disk);
        reserve.refill(u64::MAX).unwrap();
        assert_eq!((reserve.left(), disk.used()), (SIZE, SIZE));
        let options = Options { disk: reserve.mount(), ..Options::default() };
        let (journal, _) = Journal::open("/data/journal", options).unwrap();
        disk.set_capacity(Some(disk.used()));
        let record = vec![7; 100_000];
        let mut written = 0;
        let full = loop {
            journal.append(&[&record]).unwrap();
            match journal.sync() {
                Ok(last) => written = last,
                Err(error) => break error,
            }
        };
        assert!(matches!(full, Error::NoSpace { .. }), "{full}");
        assert!(written >= 39, "only {written} records");
        assert_eq!(reserve.left(), 0);

        disk.set_capacity(None);
        reserve.refill(SIZE / 2).unwrap();
        assert_eq!(journal.sync().unwrap(), written + 1);
        drop(reserve);
        assert_eq!(reserve_on(&disk).left(), SIZE / 2, "another process finds it");
    }

    #[test]
    fn failed_refill_keeps_reserve_size() {
        let disk = SimDisk::new(1);
        let reserve = reserve_on(&disk);
        reserve.refill(SIZE / 4).unwrap();
        disk.set_capacity(Some(SIZE / 2));
        assert!(reserve.refill(u64::MAX).is_err());
        assert_eq!((reserve.left(), disk.used()), (SIZE / 4, SIZE / 4));
        let smaller = Reserve::open(disk.mount(), PathBuf::from("/data/reserve"), 10).unwrap();
        assert_eq!((smaller.left(), disk.used()), (10, 10));
        assert!(smaller.release(1) && !smaller.release(1));
    }
}
