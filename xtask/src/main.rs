//! Developer tasks: `cargo xtask <TASK>`. CI and the Justfile use the same tasks.
//!
//! - Each task prints its steps and their durations.
//! - A task asks before it installs packages, unless `--yes` or `CI=true` is set.
//! - A task stops all processes that it started.
//! - This crate has almost no dependencies, so that it compiles within seconds.

mod backends;
mod bench;
mod changes;
mod chaos;
mod command;
mod conda_packages;
mod debian_packages;
mod dependencies;
mod docker_daemon;
mod engines;
mod features;
mod files;
mod heartbeat;
mod images;
mod journeys;
mod lints;
mod python;
mod registry;
mod release_package;
mod rules;
mod scope;
mod scripts;
mod simulation;
mod system_tests;
mod test;
mod test_environment;
mod test_programs;
mod test_results;
mod test_sandbox;
mod test_selection;
mod timings;
mod upgrade;
mod verify;
mod web;
mod workspace;

use std::process::ExitCode;

const HELP: &str = include_str!("help.txt");

/// The exit code if the user calls an unknown task.
const USAGE_ERROR: u8 = 2;

fn main() -> ExitCode {
    let mut args: Vec<String> = std::env::args().skip(1).collect();
    let is_ci = std::env::var("CI").as_deref() == Ok("true");
    let ask = !is_ci && args.iter().all(|arg| arg != "--yes");
    args.retain(|arg| arg != "--yes");
    // Arguments after `--` belong to another program.
    let mut own_args = args.iter().take_while(|arg| *arg != "--");
    let is_help = own_args.any(|arg| arg == "--help" || arg == "-h");
    let (task, args) = match args.split_first() {
        Some((task, args)) if !is_help && task != "help" => (task.as_str(), args),
        _ => {
            print!("{HELP}");
            return ExitCode::SUCCESS;
        }
    };
    let result = match task {
        "test" => test::test(args, ask),
        "ci" => system_tests::check_machine()
            .and_then(|()| verify::verify(&[], ask))
            .and_then(|()| test::test(&[args, &["--all".to_owned()]].concat(), ask)),
        "build" => check_options(args, &[]).and_then(|()| features::build(&["tenon"])),
        "verify" => verify::verify(args, ask),
        "fix" => check_options(args, &[]).and_then(|()| verify::fix()),
        "images" => check_options(args, &["--force"])
            .and_then(|()| docker_daemon::ensure_running(ask))
            .and_then(|_daemon| images::build(!args.is_empty())),
        "registry" => check_options(args, &[]).and_then(|()| registry::serve(ask)),
        "package" => release_package::package(args, ask),
        "python" => check_options(args, &["--fix"]).and_then(|()| python::python(args, ask)),
        "web" => web::web(args, ask),
        "simulate" => return simulation::simulate(args),
        "chaos" => chaos::chaos(args, ask),
        "engines" => engines::run(args, ask),
        engines::trial::TASK => engines::trial::run_in_namespace(args),
        "journeys" => journeys::run(args, ask),
        "upgrade" => upgrade::test_upgrade(args, ask),
        "traces-backend" => check_options(args, &[]).and_then(|()| backends::test_traces()),
        "blobs-backend" => check_options(args, &[]).and_then(|()| backends::test_blobs()),
        "bench" => return bench::run(args, ask),
        _ => {
            eprintln!("unknown task \"{task}\"; `cargo xtask` lists all tasks");
            return ExitCode::from(USAGE_ERROR);
        }
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("xtask {task}: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Returns an error if the command line contains an argument that the task does not support.
fn check_options(args: &[String], known: &[&str]) -> command::Result {
    match args.iter().find(|arg| !known.contains(&arg.as_str())) {
        Some(unknown) => {
            Err(format!("unexpected argument \"{unknown}\"; `cargo xtask` lists the options"))
        }
        None => Ok(()),
    }
}
