//! Determines which files Git ignores and tracks.
//!
//! This module reads the files of the repository itself, because the `git` program may not be
//! installed.

mod budget;
mod ignore;
mod index;
mod repository;

pub use ignore::IgnoreRules;
