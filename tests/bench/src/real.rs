//! Real agents: `tenon agent` processes that run steps in Docker or on the host.

use std::process::Command;

use tenon_tests::process::{self, Process};

use crate::Result;
use crate::cluster::Cluster;
use crate::setting::Setting;

/// Starts real agents. They stop when the returned processes are dropped.
pub fn agents(setting: &Setting, cluster: &Cluster, count: usize) -> Result<Vec<Process>> {
    let start = |number: usize| {
        let name = format!("agent-{number}");
        let dir = setting.dir(&name)?;
        let mut command = Command::new(&setting.tenon);
        process::agent(&mut command, &name, "docker", &cluster.urls().join(","));
        command.arg("--data-dir").arg(&dir);
        Process::start(command, &name, &dir.with_extension("log"))
    };
    (1..=count).map(start).collect()
}

/// Starts a real agent that runs steps as processes of this machine.
pub fn host_agent(setting: &Setting, name: &str, servers: &str, args: &[&str]) -> Result<Process> {
    let dir = setting.dir(name)?;
    let mut command = Command::new(&setting.tenon);
    process::agent(&mut command, name, "host", servers);
    command.arg("--data-dir").arg(&dir).args(args);
    Process::start(command, name, &dir.with_extension("log"))
}

/// Runs a `tenon` command with additional environment variables, and returns its output.
pub fn ask(setting: &Setting, args: &[&str], variables: &[(&str, &str)]) -> Result<String> {
    let mut command = Command::new(&setting.tenon);
    command.args(args).envs(variables.iter().copied());
    command.env("TENON_STATE_DIR", setting.dir("client")?);
    let output = command.output().map_err(|error| format!("run tenon: {error}"))?;
    if !output.status.success() {
        let error = String::from_utf8_lossy(&output.stderr);
        return Err(format!("tenon {}: {}", args.join(" "), error.trim()));
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Returns an error if Docker is unavailable or does not have this image.
pub fn docker_has(image: &str) -> Result<()> {
    let mut inspect = Command::new("docker");
    inspect.args(["image", "inspect", "--format", "{{.Id}}", image]);
    let output = inspect.output().map_err(|error| format!("run docker: {error}"))?;
    match output.status.success() {
        true => Ok(()),
        false => Err(format!(
            "Docker has no image {image} (`cargo xtask images` builds it): {}",
            String::from_utf8_lossy(&output.stderr).trim()
        )),
    }
}

/// Returns a `docker run` command that executes `command` in a new container.
pub fn docker_run(image: &str, command: &[&str]) -> Command {
    let mut run = Command::new("docker");
    run.args(["run", "--rm", image]).args(command).stdin(std::process::Stdio::null());
    run
}
