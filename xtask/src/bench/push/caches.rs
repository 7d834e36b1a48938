//! The measurements with generated pipelines: skipped tasks, a large cache, and parallel tasks.

use std::path::Path;
use std::time::Instant;

use serde_json::{Value, json};

use super::cluster::{AGENTS, Cluster};
use super::project::{Project, Push};
use super::{Effort, compare};
use crate::bench::measure::{Goal, Measure, median};
use crate::command::{Result, command, read_output};
use crate::files::create_dir;
use crate::release_package::remove_dir;

const FILE_BYTES: u32 = 40_000;
const PARALLEL_TASKS: usize = 6;

/// Measures a commit that changes no input of ten tasks: one task, eight parallel ones, and a last
/// one.
pub fn change_of_readme(cluster: &Cluster<'_>, effort: Effort) -> Result<Vec<Measure>> {
    let workspaces = json!([{"name": "source"}]);
    let task = |name: &str, after: &[String], inputs: &str| {
        let script =
            format!("mkdir -p out && find {inputs} -type f | sort | xargs cat > out/{name}");
        json!({"name": name, "runAfter": after, "workspaces": workspaces, "taskSpec": {
            "metadata": {"annotations": {"tenon.dev/inputs": inputs.replace(' ', ", ")}},
            "workspaces": workspaces,
            "steps": [{
                "name": "run",
                "image": "busybox:1.37",
                "workingDir": "$(workspaces.source.path)",
                "script": script,
            }],
        }})
    };
    let checks: Vec<String> = (1..=8).map(|number| format!("check-{number}")).collect();
    let reports: Vec<String> = checks.iter().map(|name| format!("out/{name}")).collect();
    let mut tasks = vec![task("build", &[], "src")];
    tasks.extend(checks.iter().map(|name| task(name, &["build".to_owned()], "src out/build")));
    tasks.push(task("report", &checks, &reports.join(" ")));
    let spec = json!({"pipelineSpec": {"workspaces": workspaces, "tasks": tasks}});
    let mut project =
        Project::create(cluster, "readme", cluster.testbed.path("readme"), spec, true)?;
    for number in 0..200 {
        project.write(&format!("src/{number}.txt"), &format!("line {number}\n").repeat(200))?;
    }
    project.push("warm-up")?;

    project.measures_first_status = true;
    let mut times = Vec::new();
    let mut first_statuses = Vec::new();
    let mut most_steps = 0;
    for revision in 0..effort.repetitions {
        project.write("README.md", &format!("Revision {revision}\n"))?;
        let push = project.push("change of the README")?;
        let steps = push.events.iter().filter(|event| event["kind"] == "step-start");
        most_steps = most_steps.max(steps.filter(|event| event["task"] != "checkout").count());
        times.push(push.seconds);
        first_statuses.push(push.first_status_seconds);
    }
    let name = "change of only the README, in a pipeline of ten tasks";
    Ok(vec![
        measure(name, median(times), "s", Goal::AtMost(3.0)),
        measure(
            "first commit status after the webhook",
            median(first_statuses),
            "s",
            Goal::AtMost(1.0),
        ),
        measure("steps after that checkout", most_steps as f64, "steps", Goal::AtMost(0.0)),
    ])
}

/// Measures how long an agent takes to provide a large cache that it has used before.
pub fn large_cache(cluster: &Cluster<'_>, effort: Effort) -> Result<Vec<Measure>> {
    let files = effort.thousands_of_files * 1000;
    let bytes = u64::from(files) * u64::from(FILE_BYTES);
    // Each directory gets 1,000 files with numbers that occur nowhere else.
    let generate = format!(
        "for dir in $(seq {}); do mkdir $dir && seq ${{dir}}00000000 ${{dir}}99999999 \
         | head -c {FILE_BYTES}000 | split -a 3 -b {FILE_BYTES} - $dir/; done",
        effort.thousands_of_files
    );
    let tar_seconds = measure_tar(&cluster.testbed.path("tar"), &generate)?;

    let script = format!(
        "cd /cache\nif [ ! -d 1 ]; then {generate}; fi\ntest $(find . -type f | wc -l) = {files}"
    );
    let tasks = [create_task_with_cache("use", "debian:bookworm", &script)];
    let spec = json!({"pipelineSpec": {"tasks": tasks}});
    let project = Project::create(cluster, "large", cluster.testbed.path("large"), spec, false)?;
    cluster.use_agents(&AGENTS[..1])?;
    project.push("warm-up")?;
    let mut times = Vec::new();
    for _ in 0..effort.repetitions {
        let push = project.push("use of the cache")?;
        let hit = push.cached_directories().find(|cached| cached["status"] == "hit");
        let milliseconds = hit.and_then(|cached| cached["durationMs"].as_f64());
        times.push(milliseconds.ok_or("the task has not got its cache")? / 1000.0);
    }
    let gigabytes = bytes as f64 / 1e9;
    let name = format!("cache of {gigabytes} GB in {files} files is ready on a warm agent");
    let seconds = median(times);
    let rival = ("tar --zstd", tar_seconds);
    Ok(vec![
        measure(&name, seconds, "s", Goal::AtMost(1.0)),
        compare("the same, compared with unpacking it".to_owned(), seconds, rival, 0.1, 0.0),
    ])
}

/// Returns the seconds in which `tar` unpacks the files that the script `generate` creates.
fn measure_tar(dir: &Path, generate: &str) -> Result<f64> {
    let files = dir.join("files");
    let run = |script: &str| {
        create_dir(&files)?;
        let mut shell = command("sh", ["-ec", script]);
        shell.current_dir(&files);
        let start = Instant::now();
        read_output(shell)?;
        let seconds = start.elapsed().as_secs_f64();
        remove_dir(&files).map(|()| seconds)
    };
    run(&format!("{generate}; tar --create --zstd --file ../files.tar.zst ."))?;
    let seconds = run("tar --extract --zstd --file ../files.tar.zst")?;
    remove_dir(dir).map(|()| seconds)
}

/// Counts how many tasks with the same cached directory run at the same time.
pub fn parallel_tasks(cluster: &Cluster<'_>, _: Effort) -> Result<Vec<Measure>> {
    let script = "date >> /cache/uses && sleep 3";
    let names = (1..=PARALLEL_TASKS).map(|number| format!("task-{number}"));
    let tasks: Vec<Value> =
        names.map(|name| create_task_with_cache(&name, "busybox:1.37", script)).collect();
    let spec = json!({"pipelineSpec": {"tasks": tasks}});
    let dir = cluster.testbed.path("parallel");
    let project = Project::create(cluster, "parallel", dir, spec, false)?;
    project.push("warm-up")?;
    let push = project.push("use of the cache")?;
    let hits = push.cached_directories().filter(|cached| cached["status"] == "hit").count();
    if hits < PARALLEL_TASKS {
        return Err(format!("only {hits} of {PARALLEL_TASKS} tasks have got their cache"));
    }
    let name = "tasks with one cached path that run at once, on three agents with two slots";
    let goal = Goal::AtLeast(PARALLEL_TASKS as f64);
    Ok(vec![measure(name, count_simultaneous_steps(&push).into(), "tasks", goal)])
}

fn count_simultaneous_steps(push: &Push) -> i32 {
    let running = push.events.iter().scan(0, |running, event| {
        *running +=
            i32::from(event["kind"] == "step-start") - i32::from(event["kind"] == "step-end");
        Some(*running)
    });
    running.max().unwrap_or_default()
}

fn create_task_with_cache(name: &str, image: &str, script: &str) -> Value {
    json!({"name": name, "taskSpec": {
        "metadata": {"annotations": {"tenon.dev/cache-paths": "/cache"}},
        "steps": [{"name": "run", "image": image, "script": script}],
    }})
}

fn measure(name: &str, value: f64, unit: &'static str, goal: Goal) -> Measure {
    Measure { name: name.to_owned(), value, unit: unit.into(), rival: None, goal }
}
