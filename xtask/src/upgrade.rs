//! `cargo xtask upgrade`: builds an earlier release, and tests a rolling upgrade from it.

use std::fs;
use std::path::PathBuf;

use crate::backends::create_ignored_test;
use crate::command::{Result, cargo, command, read_output, run, target_dir};
use crate::timings::Step;

/// The commit of the previous release.
const PREVIOUS_RELEASE: &str = "e992198";

/// Tests the upgrade from the commit in `args`, or from the previous release.
pub fn test_upgrade(args: &[String]) -> Result {
    let commit = match args {
        [] => PREVIOUS_RELEASE,
        [commit] if !commit.starts_with('-') => commit,
        _ => return Err("unknown arguments; usage: cargo xtask upgrade [COMMIT]".to_owned()),
    };
    let previous = build_commit(commit)?;
    run(cargo(&["build", "--locked", "--package", "tenon"]))?;
    let mut test = create_ignored_test("tenon-tests", "rolling_upgrade::");
    test.env("TENON_PREVIOUS", previous);
    run(test)
}

/// Builds `tenon` from a commit of this repository, and returns the path of the program. The
/// program is kept for later calls.
fn build_commit(commit: &str) -> Result<PathBuf> {
    let revision = format!("{commit}^{{commit}}");
    let hash = read_output(command("git", ["rev-parse", "--verify", &revision]))?;
    let dir = target_dir().join("upgrade").join(hash.trim());
    let program = dir.join("target/debug/tenon");
    if program.is_file() {
        return Ok(program);
    }
    let step = Step::start(&format!("build of {commit}"));
    fs::create_dir_all(&dir)
        .map_err(|error| format!("cannot create {}: {error}", dir.display()))?;
    let mut archive = command("git", ["archive", hash.trim(), "--output"]);
    archive.arg(dir.join("source.tar"));
    run(archive)?;
    let mut extract = command("tar", ["--extract", "--file", "source.tar"]);
    extract.current_dir(&dir);
    run(extract)?;
    let mut build = cargo(&["build", "--locked", "--package", "tenon"]);
    build.current_dir(&dir).env("CARGO_TARGET_DIR", dir.join("target"));
    run(build)?;
    step.finish();
    Ok(program)
}
