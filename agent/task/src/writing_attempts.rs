//! Counts the attempts that may have changed a workspace, so that a run without any needs no search for
//! its changes.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The number of attempts that a backend has begun, except those that have certainly changed no files.
/// Clones share it.
#[derive(Clone, Debug, Default)]
pub struct WritingAttempts(Arc<AtomicU64>);

impl WritingAttempts {
    pub fn count(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    pub(crate) fn add(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    /// Takes back [`WritingAttempts::add`] for an attempt that ends without a step and without a change.
    pub(crate) fn remove(&self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}
