//! `cargo xtask chaos`: builds Tenon and the program `tenon-chaos`, which runs the test.

use crate::command::{Result, cargo, command, run, target_dir};
use crate::{debian_packages, docker_daemon, features, images};

/// Options of `cargo xtask chaos` that are handled here, and not passed to the program
/// `tenon-chaos`.
const OWN_OPTIONS: [&str; 2] = ["--release", "--conformance"];

/// Installs the tools with which the test creates network namespaces and disconnects them.
pub fn install_network_tools(ask: bool) -> Result {
    debian_packages::install_missing(ask, &[("ip", "iproute2"), ("iptables", "iptables")])
}

/// Tests a cluster while parts of it fail. The program `tenon-chaos` runs the test.
///
/// Two options are handled here: `--release` tests a release build, and `--conformance` runs the
/// conformance tests while the failures happen.
pub fn chaos(options: &[String], ask: bool) -> Result {
    install_network_tools(ask)?;
    let uses_host = options.windows(2).any(|pair| pair[0] == "--backend" && pair[1] == "host");
    let _daemon = if uses_host {
        None
    } else {
        let daemon = docker_daemon::ensure_running(ask)?;
        images::build(false)?;
        daemon
    };
    let has_option = |name: &str| options.iter().any(|option| option == name);
    let is_release = has_option("--release");
    if is_release {
        run(cargo(&["build", "--locked", "--release", "--package", "tenon"]))?;
    } else {
        features::build(&["tenon"])?;
    }
    features::build(&["tenon-chaos"])?;
    let tenon = target_dir().join(if is_release { "release" } else { "debug" }).join("tenon");
    let program = target_dir().join("debug/tenon-chaos");
    let mut chaos = command(&program.display().to_string(), ["--tenon"]);
    chaos.arg(tenon);
    chaos.args(options.iter().filter(|option| !OWN_OPTIONS.contains(&option.as_str())));
    if has_option("--conformance") {
        let test = if uses_host { "conformance::on_the_host" } else { "conformance::on_docker" };
        // The tests use the cluster whose address is in TENON_SERVER.
        let tests = features::cargo_for(&["test"], &["tenon-tests"]);
        chaos.args(["--around", "--"]).arg(tests.get_program()).args(tests.get_args());
        chaos.args(["--tests", "--", test, "--nocapture"]);
    }
    run(chaos)
}
