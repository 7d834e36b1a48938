//! The error codes of this crate. The comments become `docs/reference/errors.md`.

pub const STORE_DAMAGED: &str = "store/damaged"; // The coordinator's store is damaged.
pub const STORE_FAILED: &str = "store/failed"; // The store refuses all operations after an error.
pub const STORE_IO: &str = "store/io"; // A file of the store cannot be accessed.
pub const STORE_LOCKED: &str = "store/locked"; // Another process uses the store.
pub const STORE_NO_SPACE: &str = "store/no-space"; // The disk with the store is full.
