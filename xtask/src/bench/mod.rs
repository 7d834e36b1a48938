//! `cargo xtask bench`: measures the values in docs/operate/performance.md.
//!
//! Most measurements include a baseline, such as `docker run`, that is measured at the same time on
//! the same machine. A missed goal is part of the output, but not an error.

mod backup;
mod build;
mod builds;
mod changes;
mod clusters;
mod hosts;
mod http;
mod local;
mod measure;
mod planning;
mod protect;
mod push;
mod watch;
mod web;
mod workspace;

use std::process::ExitCode;

const USAGE: &str = "\
Usage: cargo xtask bench <SUITE> [--json] [OPTIONS]

Suites:
  backup         A backup of 2 GB of files of which 5 % have changed, compared with the first one
  build          The CPU time of `cargo install`, and the size of the program
  builds         The Node.js example and a task with a user namespace, compared with `docker run`
  changes        Uploads, jobs and cache hits in a project with 5,000 and 50,000 files, compared with
                 `git status`, `cp -a` and act; lists, waits, logs and `tenon validate`
    --only NAME    Only upload, checkout, inputs, outputs, everyday, act, lists, waits, logs or
                   validate; can be repeated
    --files COUNT  Only a project with this number of files
  hosts          Tasks with a list of hosts, compared with the same tasks without one
  local          `tenon run` on this machine, compared with `docker run`
    --catalog DIR  Directory for the measurement of `tenon validate` [default: generated Tasks]
  control-plane  A cluster with simulated agents
  fleet          A cluster with real agents, or with many simulated ones
    --quick        Measure for a shorter time (control-plane and fleet)
    --only NAME    Only this measurement; can be repeated (control-plane and fleet)
    --size PERCENT Size of the loads of files, readers, writers, commit, merge, backlog,
                   neighbour, agents and output (fleet), and of events (control-plane)
                   [default: 100, or 10 with --quick]
  planning       The placement of tasks on agents, without a cluster
  push           From `git push` to the commit status, compared with a fresh local clone
    --quick        Measure only once, and with a smaller cache
    --only NAME    Only start, rust, node, readme, image, large-cache or parallel; can be repeated
    --baseline FILE  Another build of Tenon to compare with
  web            The web page in Chromium
    --quick        Measure for a shorter time, and with less data
    --only NAME    Only this measurement, such as `repositories`; can be repeated
  workspace      Saving and restoring a workspace, compared with `tar | zstd`
";

/// Runs the measurements that the user has selected, and prints the values as a table, or as JSON
/// with the option `--json`.
pub fn run(args: &[String], ask: bool) -> ExitCode {
    let json = args.iter().any(|arg| arg == "--json");
    let catalog = args.iter().position(|arg| arg == "--catalog").and_then(|at| args.get(at + 1));
    let options: Vec<String> =
        args.iter().skip(1).filter(|arg| *arg != "--json").cloned().collect();
    let result = match args.first().map(String::as_str) {
        Some("backup") => backup::run(),
        Some("build") => build::run(),
        Some("builds") => builds::run(ask),
        Some("changes") => changes::run(&options, ask),
        Some("hosts") => hosts::run(ask),
        Some("local") => local::run(catalog.map(String::as_str)),
        Some(suite @ ("control-plane" | "fleet")) => clusters::run(suite, &options, ask),
        Some("web") => web::run(&options),
        Some("planning") => planning::run(),
        Some("push") => push::run(&options, ask),
        Some("workspace") => workspace::run(),
        _ => {
            eprint!("{USAGE}");
            return ExitCode::from(crate::USAGE_ERROR);
        }
    };
    match result {
        Ok(measures) => {
            if json {
                println!("{}", measure::to_json(&measures));
            } else {
                print!("{}", measure::to_table(&measures));
            }
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("xtask bench: {error}");
            ExitCode::FAILURE
        }
    }
}
