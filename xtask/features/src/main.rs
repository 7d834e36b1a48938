//! Gives a build of a few crates the same features as a build of the whole workspace, so that both
//! use the same compiled dependencies.
//!
//! Cargo combines the features of all packages that a command selects. `cargo xtask` therefore adds
//! this package to each selection. No crate depends on it, so it does not affect release builds.

fn main() {}
