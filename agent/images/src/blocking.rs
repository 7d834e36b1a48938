//! Runs slow file operations outside of the async runtime, and cancels them if nobody waits for
//! their result.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::{Error, ErrorKind, Result};

/// Tells a blocking operation whether it should stop.
#[derive(Clone, Default)]
pub(crate) struct Cancellation(Arc<AtomicBool>);

impl Cancellation {
    /// Returns an error if the operation was cancelled.
    pub(crate) fn check(&self) -> Result<()> {
        match self.0.load(Ordering::Relaxed) {
            true => Err(Error::new(ErrorKind::Store, "the operation was cancelled")),
            false => Ok(()),
        }
    }
}

struct CancelOnDrop(Cancellation);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.0.store(true, Ordering::Relaxed);
    }
}

/// Runs an operation in another thread. Dropping the future cancels the operation.
pub(crate) async fn run_blocking<T: Send + 'static>(
    operation: impl FnOnce(&Cancellation) -> Result<T> + Send + 'static,
) -> Result<T> {
    let cancellation = Cancellation::default();
    let _guard = CancelOnDrop(cancellation.clone());
    let result = tokio::task::spawn_blocking(move || operation(&cancellation)).await;
    result.map_err(|error| Error::new(ErrorKind::Store, error))?
}
