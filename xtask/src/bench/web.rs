//! The suite `web`: measures the web page in Chromium, with a cluster of release builds.

use super::clusters::read_measures;
use super::measure::Measure;
use crate::command::{Result, cargo, command, run as run_command, target_dir};
use crate::release_package::PROFILE;
use crate::web;

/// Builds Tenon, and measures the web page with the script `bench.js`, which is next to the tests
/// of the web page. `options` are passed to this script.
pub fn run(options: &[String]) -> Result<Vec<Measure>> {
    web::install_test_tools(true)?;
    run_command(cargo(&["build", "--profile", PROFILE, "--package", "tenon"]))?;
    let mut bench = command("node", ["bench.js"]);
    bench.args(options).current_dir(web::test_folder()?);
    bench.env("TENON", target_dir().join(PROFILE).join("tenon"));
    read_measures(bench)
}
