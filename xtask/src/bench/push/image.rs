//! The measurement of an image build, with the project in `examples/image`.

use serde_json::{Value, json};

use super::cluster::{AGENTS, Cluster};
use super::project::Project;
use super::{Effort, compare};
use crate::bench::measure::{Measure, median};
use crate::command::{Result, read_output, repository};
use crate::files::{read_file, write_file};
use crate::journeys::cases::{Account, Backend};
use crate::journeys::testbed::{PIPELINE_FILE, address_in_steps, port};

const CACHE_PATHS: &str = "tenon.dev/cache-paths";
const CHANGED_FILE: &str = "size.py";
/// The number of agents that take turns. The first build of each is not measured.
const USED_AGENTS: usize = 2;

fn read_example(file: &str) -> Result<String> {
    read_file(&repository().join("examples/image").join(file))
}

/// Measures the task `build` of the image example on two agents in turn.
pub fn rebuild(cluster: &Cluster<'_>, effort: Effort) -> Result<Vec<Measure>> {
    let (cache_paths, script) = find_build_task(&read_example(PIPELINE_FILE)?)
        .ok_or("the image example has no task `build` with a script and cached directories")?;
    let registry = address_in_steps(&cluster.registry);
    // The builds push to different repositories, so that neither profits from the other.
    let step = |repository: &str| {
        json!({
            "name": "build-and-push",
            "image": "quay.io/buildah/stable:v1",
            "workingDir": "$(workspaces.source.path)",
            "securityContext": {"privileged": true},
            "env": [
                {"name": "IMAGE", "value": format!("{registry}/{repository}")},
                {"name": "MIRROR", "value": registry},
            ],
            "script": script,
        })
    };
    let workspaces = json!([{"name": "source"}]);
    let task = json!({"name": "build", "workspaces": workspaces, "taskSpec": {
        "metadata": {"annotations": {CACHE_PATHS: cache_paths}},
        "workspaces": workspaces,
        "steps": [step("pushed")],
    }});
    let spec = json!({"pipelineSpec": {"workspaces": workspaces, "tasks": [task]}});
    let dir = cluster.testbed.copy_example("image", Account::Root, "image")?;
    let project = Project::create(cluster, "image", dir, spec, true)?;

    let storage = cache_paths.split(',').next().unwrap_or_default();
    let source = read_example(CHANGED_FILE)?;
    let mut pushes = Vec::new();
    let mut local_runs = Vec::new();
    for revision in 0..USED_AGENTS + effort.repetitions {
        cluster.use_agents(&[AGENTS[revision % USED_AGENTS]])?;
        project.write(CHANGED_FILE, &format!("{source}REVISION = {revision}\n"))?;
        local_runs.push(run_builder(cluster, &project, &step("local"), storage)?);
        let purpose = if revision < USED_AGENTS { "warm-up" } else { "one-line change" };
        pushes.push(project.push(purpose)?.seconds);
    }
    let pushed = median(pushes.split_off(USED_AGENTS));
    let local = median(local_runs.split_off(USED_AGENTS));
    let name = "image rebuild after a one-line change, on another warm agent".to_owned();
    Ok(vec![compare(name, pushed, ("local rebuild", local), 1.2, 2.0)])
}

/// Returns the cached paths and the script of the task `build`, without the lines that write
/// results.
fn find_build_task(pipeline: &str) -> Option<(String, String)> {
    let (_, task) = pipeline.split_once("- name: build\n")?;
    let (_, paths) = task.split_once(&format!("{CACHE_PATHS}: "))?;
    let (_, script) = task.split_once("script: |\n")?;
    let lines = script.lines().take_while(|line| !line.is_empty()).map(str::trim);
    let lines: Vec<&str> = lines.filter(|line| !line.contains("$(results.")).collect();
    Some((paths.lines().next()?.to_owned(), lines.join("\n")))
}

/// Runs the step of an image build in the checkout of a project, and returns the duration of its
/// script in seconds. `tenon run` provides the user namespace, so that the benchmark needs no
/// privileged Docker container. The builder's directories are in a claim, which stays in place.
fn run_builder(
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_commands_and_caches_of_the_example_are_found() {
        let (paths, script) = find_build_task(&read_example(PIPELINE_FILE).unwrap()).unwrap();
        assert!(paths.starts_with('/'), "{paths}");
        assert!(script.contains(" build ") && script.contains(" push "), "{script}");
    }
}
