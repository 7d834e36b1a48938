//! Determines which files of a working tree Git tracks and ignores, and selects them for a copy.
//!
//! A step can control `.git`, and Git would start the programs in its configuration. Git may also be
//! missing. This crate therefore reads the files of a repository itself, and never runs Git.

#![forbid(unsafe_code)]

mod budget;
mod clean_copy;
mod config;
mod directories;
mod entry_list;
mod ignore;
mod index;
mod index_times;
mod objects;
mod packed_refs;
mod references;
mod repository;
mod write;

pub use clean_copy::{CleanFiles, CleanRules, select_repository, tracked_list};
pub use config::GitConfig;
pub use directories::{GitDirectories, Scope};
pub use entry_list::CopyLimits;
pub use ignore::{IgnoreRules, TrackedFiles};
pub use index_times::{TimeChange, read_index_times, update_index_times};
pub use objects::check_objects;
pub use references::copy_references;
pub use write::write_selection;
