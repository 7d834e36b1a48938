//! Real agents: `tenon agent` processes that run steps in Docker.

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
