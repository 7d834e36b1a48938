//! Creates cargo commands that share their compiled dependencies, whichever crates they select.
//! `xtask/features/` explains how.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::command::{Result, cargo, read_output, run, target_dir};

/// The package that enables all features which the workspace uses.
pub const FEATURES_PACKAGE: &str = "tenon-features";

/// Creates a cargo command, such as `build`, for these packages.
pub fn cargo_for(subcommand: &[&str], packages: &[&str]) -> Command {
    let mut command = cargo(subcommand);
    command.args(["--locked", "--package", FEATURES_PACKAGE]);
    command.args(packages.iter().flat_map(|package| ["--package", package]));
    command
}

/// Builds the programs of these packages in `target/debug`.
pub fn build(packages: &[&str]) -> Result {
    run(cargo_for(&["build"], packages))
}

/// Returns the absolute path of the program to test: the `existing` one, or a new debug build.
pub fn find_or_build_tenon(existing: Option<&Path>) -> Result<PathBuf> {
    match existing {
        Some(path) => {
            path.canonicalize().map_err(|error| format!("cannot find {}: {error}", path.display()))
        }
        None => build(&["tenon"]).map(|()| target_dir().join("debug/tenon")),
    }
}

/// Fails if the workspace enables a feature that [`FEATURES_PACKAGE`] does not.
pub fn check() -> Result {
    let of_package = list_features(&["--package", FEATURES_PACKAGE])?;
    let of_workspace = list_features(&["--workspace"])?;
    let incomplete: BTreeSet<&String> =
        of_package.difference(&of_workspace).map(|(package, _)| package).collect();
    let needed =
        of_workspace.difference(&of_package).filter(|(package, _)| incomplete.contains(package));
    let lines: Vec<String> =
        needed.map(|(package, features)| format!("{package}: {features}")).collect();
    if incomplete.is_empty() {
        return Ok(());
    }
    Err(format!(
        "the tests of single crates would compile dependencies again; enable these features in \
         xtask/features/Cargo.toml:\n    {}",
        lines.join("\n    ")
    ))
}

/// Returns each package that a selection uses, with its enabled features.
fn list_features(selection: &[&str]) -> Result<BTreeSet<(String, String)>> {
    let mut tree = cargo(&["tree", "--locked", "--prefix", "none", "--format", "{p}|{f}|"]);
    tree.args(selection);
    let parse = |line: &str| {
        let mut parts = line.split('|').map(str::to_owned);
        parts.next().zip(parts.next())
    };
    Ok(read_output(tree)?.lines().filter_map(parse).collect())
}
