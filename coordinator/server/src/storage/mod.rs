//! The API for the data that runs leave behind, and for its retention.

pub(crate) mod cached_tasks;
pub(crate) mod claims;
pub(crate) mod directory_caches;
mod download;
pub(crate) mod download_slots;
pub(crate) mod files;
pub(crate) mod retention;
