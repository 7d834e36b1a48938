//! The suites `control-plane` and `fleet`: measure a cluster of real processes.
//!
//! The program `tenon-bench` makes the measurements. It is not part of xtask, because its gRPC
//! client would make xtask slow to compile.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use serde_json::Value;

use super::measure::{Goal, Measure};
use crate::command::{Result, cargo, run as run_command, target_dir};
use crate::conda_packages::{RCLONE, SEAWEEDFS};
use crate::debian_packages;
use crate::release_package::PROFILE;

/// Builds Tenon and runs the cluster benchmark `suite` with `tenon-bench`. `options` are passed to
/// `tenon-bench`.
pub fn run(suite: &str, options: &[String], ask: bool) -> Result<Vec<Measure>> {
    let has_option = |name: &str| options.iter().any(|option| option == name);
    let mut programs = Vec::new();
    if suite == "fleet" && (has_option("files") || !has_option("--only")) {
        debian_packages::install_missing(ask, &[("curl", "curl"), ("zstd", "zstd")])?;
        for package in [SEAWEEDFS, RCLONE] {
            programs.push((package.variable, package.prepare_program(ask)?));
        }
    }
    if suite == "control-plane" && (has_option("events") || !has_option("--only")) {
        debian_packages::install_missing(ask, &[("jq", "jq")])?;
    }
    run_command(cargo(&[
        "build",
        "--profile",
        PROFILE,
        "--package",
        "tenon",
        "--package",
        "tenon-bench",
    ]))?;
    let release = target_dir().join(PROFILE);
    let mut bench = Command::new(release.join("tenon-bench"));
    bench.arg(suite).arg(release.join("tenon")).arg(target_dir()).args(options).envs(programs);
    read_measures(bench)
}

/// Runs a program that prints its measured values as lines of JSON, and returns these values.
pub(super) fn read_measures(mut bench: Command) -> Result<Vec<Measure>> {
    bench.stdin(Stdio::null()).stdout(Stdio::piped());
    let program = bench.get_program().display().to_string();
    let mut child = bench.spawn().map_err(|error| format!("cannot run {program}: {error}"))?;
    let mut measures = Vec::new();
    for line in child.stdout.take().into_iter().flat_map(|output| BufReader::new(output).lines()) {
        let line = line.map_err(|error| format!("cannot read from {program}: {error}"))?;
        let measure = parse_measure(&line)?;
        eprintln!("{}: {:.2} {}", measure.name, measure.value, measure.unit);
        measures.push(measure);
    }
    let status = child.wait().map_err(|error| format!("cannot wait for {program}: {error}"))?;
    if status.success() { Ok(measures) } else { Err(format!("{program} failed ({status})")) }
}

/// Parses a measured value from a line of JSON.
fn parse_measure(line: &str) -> Result<Measure> {
    let parse = || {
        let line: Value = serde_json::from_str(line).ok()?;
        let rival = &line["rival"];
        // A null value means that the measurement failed. NaN never meets a goal.
        let rival_value = rival["value"].as_f64().unwrap_or(f64::NAN);
        Some(Measure {
            name: line["name"].as_str()?.to_owned(),
            value: line["value"].as_f64().unwrap_or(f64::NAN),
            unit: line["unit"].as_str()?.to_owned().into(),
            rival: rival["name"].as_str().map(|name| (name.to_owned(), rival_value)),
            goal: match line["goal"].as_str()? {
                "atMost" => Goal::AtMost(line["limit"].as_f64()?),
                "atLeast" => Goal::AtLeast(line["limit"].as_f64()?),
                _ => Goal::None,
            },
        })
    };
    parse().ok_or_else(|| format!("unknown format of a measurement: {line}"))
}
