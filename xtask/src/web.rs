//! `cargo xtask web check`: checks the types of the web page and tests it in Chromium.
//!
//! Building Tenon and running its other tests does not require Node.js or a browser.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::Command;

use crate::command::{Result, command, is_installed, read_output, repository, run, target_dir};
use crate::debian_packages;
use crate::features;
use crate::timings::Step;
use crate::workspace::crate_folder;

/// The type checker, relative to [`test_folder`]. The package `typescript` stays at version 5, because
/// openapi-typescript uses its API.
pub const TYPE_CHECKER: &str = "node_modules/typescript-7/bin/tsc";

/// Returns the folder that contains the tests of the web page.
pub fn test_folder() -> Result<PathBuf> {
    Ok(crate_folder("tenon-tests")?.join("web"))
}

/// Creates a command that runs in the folder with the tests of the web page.
pub fn create_test_command<const N: usize>(program: &str, args: [&str; N]) -> Result<Command> {
    let mut test = command(program, args);
    test.current_dir(test_folder()?);
    Ok(test)
}

/// Installs the tools for testing the web page: Chromium and npm packages. Installed tools
/// are kept.
pub fn install_test_tools(ask: bool) -> Result {
    // The headless shell needs much less processor time than the full browser.
    let shell = "chromium-headless-shell";
    // If apt lacks the package, an installed full browser is used without another attempt.
    let keeps_full_browser = !is_installed(shell)
        && is_installed("chromium")
        && read_output(command("apt-cache", ["show", shell])).is_err();
    if !keeps_full_browser
        && let Err(error) = debian_packages::install_missing(ask, &[(shell, shell)])
    {
        eprintln!("cannot install {shell}, so the tests use chromium: {error}");
        debian_packages::install_missing(ask, &[("chromium", "chromium")])?;
    }
    install_npm_packages()
}

/// Installs the npm packages for tests and lints, unless they are up to date.
pub fn install_npm_packages() -> Result {
    if !is_installed("npm") {
        return Err("cannot find npm; install Node.js 26 or later".to_owned());
    }
    let folder = test_folder()?;
    let lock_file = folder.join("package-lock.json");
    let lock = std::fs::read(&lock_file)
        .map_err(|error| format!("cannot read {}: {error}", lock_file.display()))?;
    // A copy of the lock file from the last installation.
    let installed_file = folder.join("node_modules/installed");
    if std::fs::read(&installed_file).is_ok_and(|installed| installed == lock) {
        return Ok(());
    }
    let step = Step::start("npm packages");
    read_output(create_test_command("npm", ["ci", "--engine-strict"])?)?;
    std::fs::write(&installed_file, lock)
        .map_err(|error| format!("cannot write {}: {error}", installed_file.display()))?;
    step.finish();
    Ok(())
}

/// Type-checks the web UI and runs its tests. Requires [`install_test_tools`] and a debug build of
/// Tenon. The tests get `variables` in their environment.
pub fn check(variables: &[(&str, OsString)]) -> Result {
    let openapi = repository().join("docs/openapi.json").display().to_string();
    let generator = "node_modules/openapi-typescript/bin/cli.js";
    read_output(create_test_command("node", [generator, &openapi, "--output", "openapi.d.ts"])?)?;
    run(create_test_command("node", [TYPE_CHECKER, "--project", "."])?)?;
    // The tests mostly wait for the browser, so two files run at the same time. The timeout for
    // each file is ten minutes.
    let options =
        ["--test", "--test-concurrency=2", "--test-timeout=600000", "--test-reporter=spec"];
    let mut tests = create_test_command("node", options)?;
    tests.args(find_test_files()?);
    tests.env("TENON", target_dir().join("debug/tenon")).envs(variables.iter().cloned());
    run(tests)
}

/// Returns the paths of all files `*.test.js` in the folder with the tests of the web page.
fn find_test_files() -> Result<Vec<PathBuf>> {
    let folder = test_folder()?;
    let entries = std::fs::read_dir(&folder)
        .map_err(|error| format!("cannot list {}: {error}", folder.display()))?;
    let paths = entries.flatten().map(|entry| entry.path());
    Ok(paths.filter(|path| path.to_string_lossy().ends_with(".test.js")).collect())
}

/// Builds Tenon, and then checks the types of the web page and runs its tests.
pub fn web(args: &[String], ask: bool) -> Result {
    if args != ["check"] {
        return Err("unknown arguments; usage: cargo xtask web check".to_owned());
    }
    install_test_tools(ask)?;
    features::build(&["tenon"])?;
    let step = Step::start("web page");
    check(&[])?;
    step.finish();
    Ok(())
}
