//! A file system in memory that simulates power failures, full disks and I/O errors. A seed
//! determines its behaviour.
//!
//! The simulation owns a [`SimDisk`], and the simulated programs use the result of
//! [`SimDisk::mount`]. After [`SimDisk::crash`] (power failure) or [`SimDisk::kill`] (killed
//! process), all earlier mounts return errors, so that remains of the old process have no effect.
//!
//! A power failure keeps everything that the traits [`Disk`] and
//! [`DiskFile`](crate::disk::DiskFile) guarantee, but not more: any part of an unsynced write can
//! be lost, and so can the latest changes of a directory that was not synced.
//!
//! The same calls with the same seeds always have the same result.

mod fault;
mod file;
mod mount;
mod random;
mod tree;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

pub use fault::{Fault, Operation, OperationCosts, OperationKind};
pub use random::Random;

use self::mount::Mount;
use self::tree::Tree;
use crate::disk::Disk;

/// A simulated disk. Clones refer to the same disk.
#[derive(Clone)]
pub struct SimDisk {
    inner: Arc<Mutex<Inner>>,
}

/// A copy of the complete state of a simulated disk, including changes that were not synced.
#[derive(Clone)]
pub struct DiskImage {
    tree: Tree,
    random: Random,
    capacity: Option<u64>,
}

struct Inner {
    tree: Tree,
    random: Random,
    /// The number of simulated restarts. Mounts from before the last restart return errors.
    start: u64,
    used: u64,
    capacity: Option<u64>,
    faults: Vec<Fault>,
    costs: OperationCosts,
    cost: u64,
    operations: Option<Vec<Operation>>,
    locks: BTreeSet<u64>,
    open: BTreeMap<u64, usize>,
}

fn lock(inner: &Mutex<Inner>) -> MutexGuard<'_, Inner> {
    inner.lock().unwrap_or_else(PoisonError::into_inner)
}

impl SimDisk {
    /// Creates an empty disk without a size limit.
    pub fn new(seed: u64) -> SimDisk {
        SimDisk::from_image(DiskImage {
            tree: Tree::new(),
            random: Random::new(seed),
            capacity: None,
        })
    }

    /// Creates a disk from a copied state.
    pub fn from_image(image: DiskImage) -> SimDisk {
        let inner = Inner {
            used: image.tree.used(),
            tree: image.tree,
            random: image.random,
            start: 0,
            capacity: image.capacity,
            faults: Vec::new(),
            costs: OperationCosts::default(),
            cost: 0,
            operations: None,
            locks: BTreeSet::new(),
            open: BTreeMap::new(),
        };
        SimDisk { inner: Arc::new(Mutex::new(inner)) }
    }

    /// Returns a copy of the complete state.
    pub fn image(&self) -> DiskImage {
        let inner = lock(&self.inner);
        DiskImage {
            tree: inner.tree.clone(),
            random: inner.random.clone(),
            capacity: inner.capacity,
        }
    }

    /// Returns the file system for simulated programs. It works until the next crash.
    pub fn mount(&self) -> Arc<dyn Disk> {
        Arc::new(Mount::of(self))
    }

    /// Simulates a power failure and clears all injected faults. `random` decides which unsynced
    /// changes are lost.
    pub fn crash(&self, random: &mut Random) {
        let mut inner = lock(&self.inner);
        inner.restart();
        inner.faults.clear();
        inner.tree.lose_power(random);
        inner.used = inner.tree.used();
    }

    /// Simulates killing the process, which closes all of its mounts, files and locks. No data is
    /// lost, and injected faults stay active.
    pub fn kill(&self) {
        let mut inner = lock(&self.inner);
        inner.restart();
        inner.tree.remove_unreachable(&BTreeSet::new());
    }

    /// Limits the total size of all files in bytes. If they are already larger, no file can grow.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        lock(&self.inner).capacity = bytes;
    }

    /// Returns the total size of all files in bytes.
    pub fn used(&self) -> u64 {
        lock(&self.inner).used
    }

    /// Injects a fault that makes future operations fail. Each fault keeps its own operation count.
    ///
    /// A failed write may be partially applied. A failed sync may lose unsynced bytes, even if a
    /// later sync succeeds.
    pub fn inject(&self, fault: Fault) {
        lock(&self.inner).faults.push(fault);
    }

    /// Removes all faults.
    pub fn clear_faults(&self) {
        lock(&self.inner).faults.clear();
    }

    /// Sets the simulated duration of future operations.
    pub fn set_costs(&self, costs: OperationCosts) {
        lock(&self.inner).costs = costs;
    }

    /// Returns the duration of all operations since the last call, in nanoseconds of simulated
    /// time.
    pub fn take_cost(&self) -> u64 {
        std::mem::take(&mut lock(&self.inner).cost)
    }

    /// Starts or stops recording all operations.
    pub fn record_operations(&self, on: bool) {
        lock(&self.inner).operations = on.then(Vec::new);
    }

    /// Returns the operations that were recorded since the last call.
    pub fn take_operations(&self) -> Vec<Operation> {
        lock(&self.inner).operations.as_mut().map(std::mem::take).unwrap_or_default()
    }

    /// Returns all files with their lengths, sorted by path.
    pub fn files(&self) -> Vec<(PathBuf, u64)> {
        let inner = lock(&self.inner);
        let length = |node| inner.tree.file(node).map_or(0, |file| file.len() as u64);
        inner.tree.files().into_iter().map(|(path, node)| (path, length(node))).collect()
    }

    /// Returns the content of a file as programs see it, or `None` if it does not exist.
    pub fn content(&self, path: &Path) -> Option<Vec<u8>> {
        let inner = lock(&self.inner);
        let node = inner.tree.find_file(path).ok()?;
        Some(inner.tree.file(node).ok()?.bytes().to_vec())
    }

    /// Flips one bit of a file, in both the cached and the durable content. Returns `false` if the
    /// file does not exist.
    pub fn flip_bit(&self, path: &Path, bit: u64) -> bool {
        let mut inner = lock(&self.inner);
        let found = inner.tree.find_file(path);
        found.and_then(|node| inner.tree.file_mut(node).map(|file| file.flip(bit))).is_ok()
    }

    /// Flips a random bit of a random file that is not empty. Returns the path and the number of
    /// the bit.
    pub fn flip_random_bit(&self, random: &mut Random) -> Option<(PathBuf, u64)> {
        let files: Vec<_> = self.files().into_iter().filter(|(_, length)| *length > 0).collect();
        let (path, length) = files.get(random.below(files.len() as u64) as usize)?;
        let bit = random.below(length * 8);
        self.flip_bit(path, bit).then(|| (path.clone(), bit))
    }

    /// Returns whether all data is durable, so that a power failure would lose nothing.
    pub fn is_settled(&self) -> bool {
        lock(&self.inner).tree.is_settled()
    }
}

impl Inner {
    fn restart(&mut self) {
        self.start += 1;
        self.locks.clear();
        self.open.clear();
    }

    /// Records an operation and its duration. Returns an error if an injected fault affects it.
    /// Every operation calls this function first.
    fn begin(
        &mut self,
        kind: OperationKind,
        path: &Path,
        offset: u64,
        bytes: u64,
    ) -> io::Result<()> {
        let cost = self.costs.total(kind, bytes);
        self.cost += cost;
        let mut error = None;
        for fault in &mut self.faults {
            if fault.affects(kind) {
                error = Some(fault.error);
            }
        }
        self.faults.retain(|fault| fault.times > 0);
        if let Some(operations) = &mut self.operations {
            let path = path.to_owned();
            operations.push(Operation { kind, path, offset, bytes, failed: error.is_some(), cost });
        }
        match error {
            Some(error) => Err(io::Error::new(error, "simulated fault")),
            None => Ok(()),
        }
    }

    /// Writes as many bytes as fit on the simulated disk. Returns an error if not all of them fit.
    fn write(&mut self, node: u64, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let file = self.tree.file_mut(node)?;
        let length = file.len() as u64;
        let grown = (offset + bytes.len() as u64).saturating_sub(length);
        let room = self.capacity.map_or(u64::MAX, |capacity| capacity.saturating_sub(self.used));
        let missing = grown.saturating_sub(room).min(bytes.len() as u64);
        let fits = &bytes[..bytes.len() - missing as usize];
        if !fits.is_empty() {
            file.write(offset as usize, fits);
        }
        self.used += file.len() as u64 - length;
        if missing > 0 {
            return Err(io::Error::new(ErrorKind::StorageFull, "no space left (simulated)"));
        }
        Ok(())
    }

    fn set_length(&mut self, node: u64, length: u64) -> io::Result<()> {
        let file = self.tree.file_mut(node)?;
        let before = file.len() as u64;
        if before == length {
            return Ok(());
        }
        file.set_length(length as usize);
        self.used = (self.used + length).saturating_sub(before);
        Ok(())
    }
}
