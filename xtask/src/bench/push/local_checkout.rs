//! The baseline: commands in a developer's checkout, which keeps all files and caches.
//!
//! The commands run in the same image as the steps, so that the toolchains are equal. The time does
//! not include the start of the container.

use serde_json::{Value, json};

use super::cluster::Cluster;
use super::project::Project;
use crate::command::{Result, command, read_output};
use crate::files::write_file;
use crate::journeys::cases::{Account, Backend};
use crate::journeys::testbed::{Testbed, port};

/// The directories outside of the checkout in which the tools keep their caches.
const KEPT_DIRECTORIES: [&str; 2] = ["/root", "/usr/local/cargo/registry"];

/// Runs the script in its first argument, and prints the duration in microseconds.
const TIMER: &str = r#"set -e
cat /certificates.pem >> "$SSL_CERT_FILE"
start=$(date +%s%6N)
sh -ec "$1" >&2
echo $(($(date +%s%6N) - start))"#;

/// Runs a script in the checkout of a project with Docker, and returns its duration in seconds.
/// `image` is a repository and a tag in the testbed's registry.
pub fn run_script(
    testbed: &Testbed,
    project: &Project<'_>,
    image: &str,
    script: &str,
) -> Result<f64> {
    let mut docker = command("docker", ["run", "--rm", "--network=host", "--workdir=/project"]);
    docker.envs(testbed.variables());
    let kept = project.dir.with_extension("kept");
    let volumes = KEPT_DIRECTORIES.map(|path| (kept.join(&path[1..]), path));
    let files =
        [(project.dir.clone(), "/project"), (testbed.certificates_file(), "/certificates.pem")];
    for (source, target) in volumes.into_iter().chain(files) {
        docker.arg(format!("--volume={}:{target}", source.display()));
    }
    docker.arg("--env=SSL_CERT_FILE=/etc/ssl/certs/ca-certificates.crt");
    docker.arg("--env=NODE_EXTRA_CA_CERTS=/certificates.pem");
    docker.arg(format!("{}/{}", testbed.registry().address, image));
    docker.args(["sh", "-c", TIMER, "sh", script]);
    let output = read_output(docker)?;
    let microseconds: f64 =
        output.trim().parse().map_err(|_| format!("{output:?} is not a duration"))?;
    Ok(microseconds / 1e6)
}

/// Runs the step of an image build in the checkout of a project, and returns the duration of its
/// script in seconds. `tenon run` provides the user namespace, so that the benchmark needs no
/// privileged Docker container. The builder's directories are in a claim, which stays in place.
pub fn run_builder(
    cluster: &Cluster<'_>,
    project: &Project<'_>,
    step: &Value,
    storage: &str,
) -> Result<f64> {
    let mounts = [("storage", storage), ("digests", "/var/lib/containers")].map(|(name, path)| {
        json!({"name": "$(workspaces.kept.volume)", "subPath": name, "mountPath": path})
    });
    let run = json!({
        "apiVersion": "tekton.dev/v1",
        "kind": "TaskRun",
        "metadata": {"name": "local"},
        "spec": {"taskSpec": {
            "workspaces": [{"name": "source"}, {"name": "kept"}],
            "stepTemplate": {"volumeMounts": mounts},
            "steps": [step],
        }},
    });
    let file = cluster.testbed.path("local-build.yaml");
    write_file(&file, &run.to_string())?;
    let mut tenon = cluster.testbed.tenon(Account::Root, Backend::Containers);
    tenon.current_dir(&project.dir).args(["run", "--output", "json", "--file"]).arg(file);
    tenon.args(["--allow-user-namespaces", "--allow-host-port", port(&cluster.registry)]);
    tenon.args(["--workspace", "source=.", "--workspace", "kept=claim:kept"]);
    let output = read_output(tenon)?;
    let mut events = output.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let end = events.find(|event| event["kind"] == "step-end").unwrap_or_default();
    Ok(end["durationMs"].as_f64().ok_or("the local build has not reported its end")? / 1000.0)
}
