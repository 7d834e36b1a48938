//! Checks the external dependencies with cargo-deny. The rules are in `deny.toml`.

use std::path::PathBuf;

use crate::command::{Result, cargo, command, is_installed, read_output, run, target_dir};

/// The version of cargo-deny that is installed if the machine has none.
const VERSION: &str = "0.19.0";

/// Checks the licences and sources of all dependencies, and searches for banned crates.
pub fn check() -> Result {
    run_checks(&["bans", "licenses", "sources"])
}

/// Searches for dependencies with known vulnerabilities. Downloads their list from GitHub.
pub fn check_advisories() -> Result {
    run_checks(&["advisories"])
}

fn run_checks(checks: &[&str]) -> Result {
    let options = ["--locked", "--log-level", "error", "check"];
    run(command(&find_or_install()?.to_string_lossy(), options.iter().chain(checks)))
}

/// Returns the path of cargo-deny. If it is not in `PATH`, it is installed in the target directory.
fn find_or_install() -> Result<PathBuf> {
    if is_installed("cargo-deny") {
        return Ok("cargo-deny".into());
    }
    let dir = target_dir().join(format!("cargo-deny-{VERSION}"));
    let program = dir.join("bin/cargo-deny");
    if !program.exists() && is_installed("micromamba") {
        let mut create = command("micromamba", ["create", "--yes", "--channel", "conda-forge"]);
        create.arg("--prefix").arg(&dir).arg(format!("cargo-deny={VERSION}"));
        if let Err(error) = read_output(create) {
            println!("    {error}");
        }
    }
    if !program.exists() {
        println!("    compiling cargo-deny {VERSION}, which takes some minutes");
        let mut install = cargo(&["install", "--locked", "--debug", "cargo-deny"]);
        install.args(["--version", VERSION, "--root"]).arg(&dir);
        read_output(install)?;
    }
    Ok(program)
}
