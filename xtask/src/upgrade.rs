//! `cargo xtask upgrade`: builds an earlier release, and tests a rolling upgrade from it.

use std::fs;
use std::path::PathBuf;

use crate::backends::create_ignored_test;
use crate::command::{Result, cargo, command, read_output, run, target_dir};
use crate::conda_packages::SEAWEEDFS;
use crate::features;
use crate::timings::Step;

/// The document whose table lists the format and the commit of each release.
const RELEASES: &str = include_str!("../../tests/stored-formats/README.md");

/// Tests the upgrade from the commit in `args`, or from the newest release.
pub fn test_upgrade(args: &[String], ask: bool) -> Result {
    let commit = match args {
        [] => find_newest_release().ok_or("tests/stored-formats/README.md lists no release")?.1,
        [commit] if !commit.starts_with('-') => commit,
        _ => return Err("unknown arguments; usage: cargo xtask upgrade [COMMIT]".to_owned()),
    };
    let object_store = SEAWEEDFS.prepare_program(ask)?;
    let previous = build_commit(commit)?;
    features::build(&["tenon"])?;
    let mut test = create_ignored_test("tenon-tests", "rolling_upgrade::");
    test.env("TENON_PREVIOUS", previous).env(SEAWEEDFS.variable, object_store);
    run(test)
}

/// Returns the format and the commit of the newest release.
fn find_newest_release() -> Option<(u32, &'static str)> {
    let releases = RELEASES.lines().filter_map(|row| {
        let (format, rest) = row.strip_prefix("| `")?.split_once("` | Stored by commit ")?;
        Some((format.parse().ok()?, rest.strip_suffix(" |")?))
    });
    releases.max()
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

#[cfg(test)]
mod tests {
    use super::find_newest_release;
    use crate::command::repository;

    #[test]
    fn the_upgrade_starts_from_the_newest_stored_format() {
        let (format, commit) = find_newest_release().unwrap();
        let exists = |format| repository().join(format!("tests/stored-formats/{format}")).is_dir();
        assert!(exists(format) && !exists(format + 1), "update the table of stored formats");
        assert!(commit.chars().all(|digit| digit.is_ascii_hexdigit()), "{commit}");
    }
}
