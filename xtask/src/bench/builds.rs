//! The suite `builds`: measures a real build and a task with its own user namespace, compared with
//! `docker run`. It uses the images and the registry of the journeys.

use std::path::Path;
use std::process::Command;

use super::local::{in_turn, millis};
use super::measure::{Goal, Measure};
use crate::command::{Result, command};
use crate::docker_daemon;
use crate::files::write_file;
use crate::journeys::cases::{Account, Backend};
use crate::journeys::testbed::{Testbed, cache_dir, find_or_build_tenon};
use crate::release_package::PROFILE;

/// The commands of the steps in `examples/node`.
const NODE_COMMANDS: [&str; 3] =
    ["npm ci --prefer-offline --no-audit", "npm run build", "npm test"];

const USER_NAMESPACE_RUN: &str = "\
apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {name: bench}
spec:
  podTemplate: {hostUsers: false}
  taskSpec:
    steps: [{image: 'busybox:1.37', script: 'true'}]
";

/// Runs all measurements with the program in `TENON`, or with a new build.
pub fn run(ask: bool) -> Result<Vec<Measure>> {
    let tenon = find_or_build_tenon(PROFILE)?;
    let _daemon = docker_daemon::ensure_running(ask)?;
    let testbed = Testbed::start(&cache_dir()?, &["busybox", "node"], ask)?;
    testbed.install(&tenon)?;
    Ok(vec![
        node_build(&testbed, Backend::Containers, 1.05)?,
        node_build(&testbed, Backend::Docker, 1.15)?,
        user_namespace_start(&testbed)?,
    ])
}

fn node_build(testbed: &Testbed, backend: Backend, goal: f64) -> Result<Measure> {
    let project = testbed.copy_example("node", Account::Root, backend.name())?;
    let mut baseline = docker_run(testbed);
    for (source, target) in [
        (testbed.copy_example("node", Account::Root, "baseline")?, "/project"),
        (testbed.path("npm-cache"), "/root/.npm"),
        (testbed.certificates_file(), "/certificates.pem"),
    ] {
        baseline.arg("--volume").arg(format!("{}:{target}", source.display()));
    }
    baseline.args(["--env", "NODE_EXTRA_CA_CERTS=/certificates.pem", "--workdir", "/project"]);
    baseline.arg(format!("{}/library/node:26", testbed.registry().address));
    baseline.args(["sh", "-c", &NODE_COMMANDS.join(" && ")]);
    let name = format!("warm build of the Node.js example on `{}`", backend.name());
    compare(&name, tenon_run(testbed, backend, &project), baseline, goal)
}

fn user_namespace_start(testbed: &Testbed) -> Result<Measure> {
    let project = testbed.path("user-namespace");
    write_file(&project.join(".tekton/run.yaml"), USER_NAMESPACE_RUN)?;
    let mut baseline = docker_run(testbed);
    baseline.arg(format!("{}/library/busybox:1.37", testbed.registry().address)).arg("true");
    let name = "one-step TaskRun with `hostUsers: false` on `containers`";
    compare(name, tenon_run(testbed, Backend::Containers, &project), baseline, 0.2)
}

fn tenon_run(testbed: &Testbed, backend: Backend, project: &Path) -> Command {
    let mut tenon = testbed.tenon(Account::Root, backend);
    tenon.current_dir(project).args(["run", "--backend", backend.name()]);
    tenon
}

fn docker_run(testbed: &Testbed) -> Command {
    let mut docker = command("docker", ["run", "--rm"]);
    docker.envs(testbed.variables());
    docker
}

/// Measures the duration of `tenon` relative to that of `baseline`.
fn compare(name: &str, mut tenon: Command, mut baseline: Command, goal: f64) -> Result<Measure> {
    // The first runs pull the image and fill the caches, so they are not measured.
    millis(&mut tenon)?;
    millis(&mut baseline)?;
    let (measured, reference) = in_turn(|| millis(&mut tenon), || millis(&mut baseline))?;
    eprintln!("{name}: {measured:.0} ms; `docker run`: {reference:.0} ms");
    Ok(Measure {
        name: format!("{name}, relative to `docker run`"),
        value: measured / reference,
        unit: "×".into(),
        rival: Some(("docker run".to_owned(), 1.0)),
        goal: Goal::AtMost(goal),
    })
}

#[cfg(test)]
mod tests {
    use super::NODE_COMMANDS;
    use crate::command::repository;

    #[test]
    fn the_baseline_runs_the_commands_of_the_example() {
        let file = repository().join("examples/node/.tekton/pipeline.yaml");
        let pipeline = std::fs::read_to_string(file).unwrap();
        let scripts = pipeline.lines().filter_map(|line| line.trim().strip_prefix("script: "));
        assert_eq!(scripts.collect::<Vec<_>>(), NODE_COMMANDS);
    }
}
