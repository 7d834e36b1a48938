//! `cargo xtask chaos`: builds Tenon and the program `tenon-chaos`, which runs the tests.
//!
//! The first test kills and disconnects the processes of a cluster. The second one breaks the
//! infrastructure below it: Docker, the disks of agents and the object store.

use std::path::{Path, PathBuf};

use crate::command::{Result, cargo, command, run, target_dir};
use crate::conda_packages::SEAWEEDFS;
use crate::{debian_packages, docker_daemon, features, images, test_sandbox};

/// The options that only the test of processes has.
const PROCESS_OPTIONS: [&str; 6] =
    ["--kills", "--agent-faults", "--partitions", "--around", "--calm", "--conformance"];
/// The number of correct runs in the test of the infrastructure, unless `--runs` is set.
const DEFAULT_RUNS: &str = "200";
/// The images of the pipelines in the test of the infrastructure.
const IMAGES: [&str; 1] = ["busybox"];

#[derive(Debug, Default)]
struct Arguments {
    /// An existing program to test instead of a new build.
    tenon: Option<PathBuf>,
    is_release: bool,
    /// Whether the conformance tests run during the failures.
    has_conformance: bool,
    uses_host: bool,
    tests_processes: bool,
    /// The number of runs in the test of the infrastructure, or `None` to leave this test out.
    runs: Option<String>,
    /// The remaining options, which are for `tenon-chaos`.
    forwarded: Vec<String>,
}

/// Installs the tools with which the test creates network namespaces and disconnects them.
pub fn install_network_tools(ask: bool) -> Result {
    debian_packages::install_missing(ask, &[("ip", "iproute2"), ("iptables", "iptables")])
}

/// Tests a cluster while parts of it fail. Runs both tests, unless the options select one.
pub fn chaos(options: &[String], ask: bool) -> Result {
    let arguments = parse_arguments(options)?;
    test_sandbox::require_root("the chaos tests create networks and mount file systems")?;
    install_network_tools(ask)?;
    let tenon = if arguments.is_release {
        run(cargo(&["build", "--locked", "--release", "--package", "tenon"]))?;
        target_dir().join("release/tenon")
    } else {
        features::find_or_build_tenon(arguments.tenon.as_deref())?
    };
    features::build(&["tenon-chaos"])?;
    let processes =
        if arguments.tests_processes { test_processes(&arguments, &tenon, ask) } else { Ok(()) };
    // This test comes last, because the thread cannot leave its sandbox.
    let infrastructure = arguments
        .runs
        .as_ref()
        .map_or(Ok(()), |runs| test_infrastructure(runs, &arguments.forwarded, &tenon, ask));
    processes.and(infrastructure)
}

fn parse_arguments(options: &[String]) -> Result<Arguments> {
    let mut arguments = Arguments::default();
    let mut options = options.iter().cloned();
    while let Some(option) = options.next() {
        arguments.tests_processes |= PROCESS_OPTIONS.contains(&option.as_str());
        let mut value = || options.next().ok_or_else(|| format!("{option} needs a value"));
        match option.as_str() {
            "--release" => arguments.is_release = true,
            "--conformance" => arguments.has_conformance = true,
            "--tenon" => arguments.tenon = Some(value()?.into()),
            "--runs" => arguments.runs = Some(value()?),
            "--backend" => {
                let backend = value()?;
                arguments.uses_host = backend == "host";
                arguments.tests_processes |= arguments.uses_host;
                arguments.forwarded.extend([option, backend]);
            }
            "--" => arguments.forwarded.extend(std::iter::once(option).chain(options.by_ref())),
            _ => arguments.forwarded.push(option),
        }
    }
    if arguments.is_release && arguments.tenon.is_some() {
        return Err("--release and --tenon both select the program; use only one".to_owned());
    }
    if arguments.tests_processes && arguments.runs.is_some() {
        return Err("--runs selects the test of the infrastructure, which only has the options \
             --seed, --users, --keep, --tenon and --release"
            .to_owned());
    }
    if !arguments.tests_processes && arguments.runs.is_none() {
        arguments.tests_processes = true;
        arguments.runs = Some(DEFAULT_RUNS.to_owned());
    }
    Ok(arguments)
}

fn program() -> PathBuf {
    target_dir().join("debug/tenon-chaos")
}

fn test_processes(arguments: &Arguments, tenon: &Path, ask: bool) -> Result {
    let _daemon = if arguments.uses_host {
        None
    } else {
        let daemon = docker_daemon::ensure_running(ask)?;
        images::build(false)?;
        daemon
    };
    let mut chaos = command(&program().display().to_string(), ["--tenon"]);
    chaos.arg(tenon).args(&arguments.forwarded);
    if arguments.has_conformance {
        let test =
            if arguments.uses_host { "conformance::on_the_host" } else { "conformance::on_docker" };
        // The tests use the cluster whose address is in TENON_SERVER.
        let tests = features::cargo_for(&["test"], &["tenon-tests"]);
        chaos.args(["--around", "--"]).arg(tests.get_program()).args(tests.get_args());
        chaos.args(["--tests", "--", test, "--nocapture"]).env("TENON_BIN", tenon);
    }
    run(chaos)
}

/// Runs the test in the sandbox of the system tests, where it cannot reach the machine's Docker.
fn test_infrastructure(runs: &str, options: &[String], tenon: &Path, ask: bool) -> Result {
    if let Some(name) =
        ["DOCKER_HOST", "DOCKER_CONTEXT"].iter().find(|name| std::env::var_os(name).is_some())
    {
        return Err(format!("{name} is set, but the test has its own Docker; unset the variable"));
    }
    docker_daemon::install(ask)?;
    debian_packages::install_missing(ask, &[("curl", "curl")])?;
    let weed = SEAWEEDFS.prepare_program(ask)?;
    images::download_packages_only(&IMAGES)?;
    test_sandbox::enter()?;
    // The agents have daemons of their own, which copy their images from this one.
    let _daemon = docker_daemon::start_in_sandbox()?;
    images::build_only(&IMAGES)?;
    let mut chaos = test_sandbox::command_in_pid_namespace(&program());
    chaos.arg("--tenon").arg(tenon).args(["--runs", runs]).args(options);
    chaos.env(SEAWEEDFS.variable, weed);
    run(chaos).map_err(|_| "the test of the infrastructure failed".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Arguments> {
        parse_arguments(&line.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn both_tests_run_unless_an_option_selects_one() {
        let select = |line| parse(line).map(|parsed| (parsed.tests_processes, parsed.runs));
        assert_eq!(select("--seed 3"), Ok((true, Some("200".to_owned()))));
        assert_eq!(select("--runs 20 --seed 3"), Ok((false, Some("20".to_owned()))));
        for line in ["--kills 3", "--backend host", "--conformance", "--around -- test --runs 2"] {
            assert_eq!(select(line), Ok((true, None)), "{line}");
        }
        assert!(select("--runs 20 --kills 3").is_err());
    }
}
