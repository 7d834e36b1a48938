//! The suite `workspace`: measures saving and restoring a workspace, compared with `tar | zstd`.

use super::clusters::read_measures;
use super::measure::Measure;
use crate::command::{Result, cargo, target_dir};
use crate::release_package::PROFILE;

/// Measures how long saving and restoring a workspace takes. The example `workspace` of the crate
/// `tenon-blobs` does the work.
///
/// The example creates its files in the target directory, because the directory for temporary files
/// may be in memory.
pub fn run() -> Result<Vec<Measure>> {
    let example =
        ["run", "--profile", PROFILE, "--package", "tenon-blobs", "--example", "workspace", "--"];
    let mut example = cargo(&example);
    example.arg(target_dir());
    read_measures(example)
}
