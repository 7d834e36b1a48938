//! Determines which files of a working tree Git tracks and ignores, and copies them.
//!
//! A step can control `.git`, and Git would start the programs in its configuration. Git may also be
//! missing. This crate therefore reads the files of a repository itself, and never runs Git.

#![forbid(unsafe_code)]

mod budget;
mod clean_copy;
mod config;
mod copier;
mod directories;
mod ignore;
mod index;
mod index_times;
mod objects;
mod references;
mod repository;

pub use clean_copy::{CleanCopy, CopiedFiles};
pub use config::GitConfig;
pub use copier::{Copier, CopyLimits};
pub use directories::{GitDirectories, Scope};
pub use ignore::IgnoreRules;
pub use index_times::{TimeChange, read_index_times, update_index_times};
pub use objects::check_objects;
pub use references::copy_references;
