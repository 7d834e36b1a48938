//! The suite `planning`: measures how long the engine needs to place tasks on agents.

use super::clusters::read_measures;
use super::measure::Measure;
use crate::command::{Result, cargo};
use crate::release_package::PROFILE;

/// Measures how long the engine needs to place tasks on agents. The example `planning` of the crate
/// `tenon-engine` does the work.
pub fn run() -> Result<Vec<Measure>> {
    read_measures(cargo(&[
        "run",
        "--profile",
        PROFILE,
        "--package",
        "tenon-engine",
        "--example",
        "planning",
    ]))
}
