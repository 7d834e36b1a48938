//! Runs blocking work, such as disk access, outside the async worker threads.

use std::any::Any;

use tenon_fault::{Fault, Result};

/// Runs a function that can block, such as disk access, on a separate thread. Returns the result of
/// the function.
///
/// # Errors
/// Returns the error of the function, or an internal error if the function has panicked.
pub async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    // `spawn_blocking` is generic. With these boxed types it is compiled only once, and not for
    // each result type.
    type Done = Box<dyn Any + Send>;
    let work: Box<dyn FnOnce() -> Done + Send> = Box::new(move || Box::new(work()));
    let done = tokio::task::spawn_blocking(work).await.map_err(Fault::internal)?;
    match done.downcast::<Result<T>>() {
        Ok(done) => *done,
        Err(_) => {
            Err(Fault::internal("a blocking function has returned a value of the wrong type"))
        }
    }
}
