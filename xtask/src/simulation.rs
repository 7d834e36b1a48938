//! `cargo xtask simulate`: runs schedules of the simulated cluster.

use std::process::{Command, ExitCode};

use crate::command::{run, target_dir};
use crate::features::cargo_for;

/// Tests a simulated cluster with the program `simulate`, and returns the exit code of this
/// program.
///
/// `--optimised` compiles the workspace with optimisations. This build takes minutes, but more than
/// doubles the number of schedules per second. Assertions remain enabled.
pub fn simulate(args: &[String]) -> ExitCode {
    let mut build = cargo_for(&["build"], &["tenon-simulation"]);
    if args.iter().any(|arg| arg == "--optimised") {
        build.args(["--config", "profile.dev.opt-level=2"]);
    }
    if let Err(error) = run(build) {
        eprintln!("xtask simulate: {error}");
        return ExitCode::FAILURE;
    }
    let mut simulate = Command::new(target_dir().join("debug/simulate"));
    simulate.args(args.iter().filter(|arg| *arg != "--optimised"));
    match simulate.status() {
        Ok(status) => {
            ExitCode::from(status.code().and_then(|code| code.try_into().ok()).unwrap_or(1))
        }
        Err(error) => {
            eprintln!("xtask simulate: cannot start the simulation: {error}");
            ExitCode::FAILURE
        }
    }
}
