//! The suite `build`: measures an installation from source, as in docs/start/install.md.

use std::fs;

use super::measure::{Goal, Measure};
use crate::command::{Result, cargo, run as run_command, target_dir};
use crate::release_package::remove_dir;
use crate::timings::processor_seconds;

/// Compiles Tenon and all of its dependencies, and measures the CPU time and the program's size.
/// The program remains in `target/bench-build/bin`.
pub fn run() -> Result<Vec<Measure>> {
    let root = target_dir().join("bench-build");
    remove_dir(&root)?;
    let build_dir = root.join("target");
    let mut install = cargo(&["install", "--locked", "--path", "cli", "--root"]);
    install.arg(&root).arg("--target-dir").arg(&build_dir);
    // A compiler cache would skip a part of the work. An empty value also overrides Cargo's
    // configuration files.
    install.env("RUSTC_WRAPPER", "");

    let cpu_seconds = || processor_seconds().ok_or("cannot read the CPU time of this process");
    let before = cpu_seconds()?;
    run_command(install)?;
    let cpu_minutes = (cpu_seconds()? - before) / 60.0;
    remove_dir(&build_dir)?;

    let program = root.join("bin/tenon");
    let file = fs::metadata(&program).map_err(|error| format!("{}: {error}", program.display()))?;
    Ok(vec![
        Measure {
            name: "CPU time of `cargo install`".to_owned(),
            value: cpu_minutes,
            unit: "min".into(),
            rival: None,
            goal: Goal::None,
        },
        Measure {
            name: "size of the installed program".to_owned(),
            value: file.len() as f64 / 1e6,
            unit: "MB".into(),
            rival: None,
            goal: Goal::None,
        },
    ])
}
