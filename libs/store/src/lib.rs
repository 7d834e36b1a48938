//! A key-value store with sorted keys and atomic batches.
//!
//! Keys and values are byte strings. All changes of a batch become visible at the same time, and
//! survive a crash after [`Store::sync`] has returned. A crash before that can lose the latest
//! batches, but always as a whole.
//!
//! [`SledStore`] stores its data on the disk. [`MemoryStore`] is for simulations and tests.

mod batch;
pub mod codes;
mod error;
mod memory;
#[cfg(feature = "sled")]
mod sled_store;

use std::ops::{Bound, ControlFlow};

pub use batch::{Batch, Change};
pub use error::{Error, Result};
pub use memory::{MemoryStore, StoreFault};
#[cfg(feature = "sled")]
pub use sled_store::SledStore;

/// The keys that a scan visits, from a lower to an upper bound.
pub type Range = (Bound<Vec<u8>>, Bound<Vec<u8>>);

/// A function that a scan calls with each key and value. It returns whether the scan continues.
pub type Visit<'a> = dyn FnMut(&[u8], &[u8]) -> ControlFlow<()> + 'a;

/// A key-value store with sorted keys. Several threads can use it at the same time.
pub trait Store: Send + Sync {
    /// Returns the value of a key, or `None` if the key does not exist.
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>>;

    /// Calls `visit` for each key in a range, in ascending order of the bytes, or in descending
    /// order if `reverse` is true. Concurrent changes may or may not be visible.
    fn scan(&self, range: Range, reverse: bool, visit: &mut Visit<'_>) -> Result<()>;

    /// Applies all changes of a batch, or none. They survive a crash only after the next `sync`.
    fn write(&self, batch: Batch) -> Result<()>;

    /// Writes all earlier changes to the disk, so that they survive a crash.
    fn sync(&self) -> Result<()>;

    /// Begins replacing the entire content of the store. The current content stays readable and
    /// writable until the replacement is committed. Dropping the returned value without committing
    /// leaves the store unchanged.
    fn begin_replacement(&self) -> Result<Box<dyn Replacement>>;

    /// Reclaims the disk space of deleted data, if there is enough to be worthwhile. Returns the
    /// number of bytes freed.
    ///
    /// This can take several seconds. Meanwhile, other threads may read, but must not write or
    /// replace the content.
    fn free_unused_space(&self) -> Result<u64>;

    /// Returns the disk usage in bytes. For a store in memory, this is the size of all keys and
    /// values.
    fn disk_bytes(&self) -> u64;
}

/// New content for a store, which replaces the current content when it is committed.
pub trait Replacement: Send {
    /// Applies a batch to the new content.
    fn write(&mut self, batch: Batch) -> Result<()>;

    /// Syncs the new content, and atomically replaces the current content of the store. After a
    /// crash during the commit, the store contains either the old or the new content.
    fn commit(self: Box<Self>) -> Result<()>;
}

/// Returns the range of all keys with a prefix.
pub fn prefix(prefix: &[u8]) -> Range {
    let start = Bound::Included(prefix.to_vec());
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if last < u8::MAX {
            end.push(last + 1);
            return (start, Bound::Excluded(end));
        }
    }
    (start, Bound::Unbounded)
}

/// Returns whether no key can be in the range. Scanning such a range is not an error.
pub fn is_empty(range: &Range) -> bool {
    match range {
        (Bound::Unbounded, _) | (_, Bound::Unbounded) => false,
        (Bound::Included(start), Bound::Included(end)) => start > end,
        (Bound::Excluded(start), Bound::Excluded(end))
        | (Bound::Included(start), Bound::Excluded(end))
        | (Bound::Excluded(start), Bound::Included(end)) => start >= end,
    }
}
