//! The async runtime in which commands wait for clusters, backends and signals.

use crate::exit::{Exit, Failure};

/// Creates an async runtime that uses only the current thread.
pub fn runtime() -> Result<tokio::runtime::Runtime, Failure> {
    tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(|error| {
        Failure::new(Exit::Environment, format!("cannot start the async runtime: {error}"))
    })
}
