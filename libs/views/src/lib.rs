//! Gives each attempt its own directory with a version of some files, at the cost of the changes.
//!
//! A [`Pool`] keeps *trees*: complete directories, each with an index. To provide a version, it takes
//! a tree that has it, or updates an idle tree of the same *family* by the difference, or creates
//! one. The [`View`] appears at a path that the caller names, in one of two ways:
//!
//! - An overlay is mounted on it. Any number of overlays share a tree, which does not change meanwhile.
//! - The tree itself is moved there. When it returns, it loses all files that the index does not show
//!   to be unchanged.
//!
//! In both cases, a view equals a fresh copy, and no change of it reaches another view. All state is
//! on the disk, so several processes can share a pool, and views outlive their process. Nothing in a
//! pool is synced, and nothing in it is trusted after a reboot. All functions block the thread.

#![forbid(unsafe_code)]

mod clean_up;
mod files;
mod overlay;
mod pool;
mod provide;
mod release;
mod request;
mod state;
#[cfg(test)]
mod tests;
mod view;

pub use overlay::TouchedPaths;
pub use pool::Pool;
pub use request::{Request, Source};
pub use tenon_blobs::trees::Access;
pub use tenon_blobs::{Error, Result};
pub use view::View;
