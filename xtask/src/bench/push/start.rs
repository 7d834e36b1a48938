//! Measures Tenon's own part of a push: the time from the webhook to the first command of a task.

use serde_json::json;

use super::Effort;
use super::cluster::{AGENTS, Cluster};
use super::project::{Project, Push};
use super::timeline::seconds_between;
use crate::bench::measure::{Goal, Measure, median};
use crate::command::Result;

/// Pushes changes of a project with one short task to a warm agent.
pub fn measure(cluster: &Cluster<'_>, effort: Effort) -> Result<Vec<Measure>> {
    let workspaces = json!([{"name": "source"}]);
    let step = json!({"name": "test", "image": "busybox:1.37", "script": "true"});
    let task = json!({"name": "test", "workspaces": workspaces,
        "taskSpec": {"workspaces": workspaces, "steps": [step]}});
    let spec = json!({"pipelineSpec": {"workspaces": workspaces, "tasks": [task]}});
    let project = Project::create(cluster, "start", cluster.testbed.path("start"), spec, true)?;
    for number in 0..200 {
        project.write(&format!("src/{number}.txt"), &format!("line {number}\n").repeat(200))?;
    }
    cluster.use_agents(&AGENTS[..1])?;
    project.push("warm-up")?;
    let mut parts = Vec::new();
    for revision in 0..effort.repetitions {
        project.write("src/0.txt", &format!("Revision {revision}\n"))?;
        let push = project.push("change of one file")?;
        parts.push(split(&push).ok_or("the events of the run lack a task")?);
    }
    let names = ["webhook to first command", "  start of the run", "  checkout", "  preparation"];
    let to_measure = |(position, name): (usize, &str)| Measure {
        name: name.to_owned(),
        value: median(parts.iter().map(|seconds| seconds[position]).collect()),
        unit: "s".into(),
        rival: None,
        goal: Goal::None,
    };
    Ok(names.into_iter().enumerate().map(to_measure).collect())
}

/// Returns the seconds from the webhook to the first command, followed by their three parts.
fn split(push: &Push) -> Option<[f64; 4]> {
    let time_of = |kind: &str, task: Option<&str>| {
        let mut events = push.events.iter().filter(|event| event["kind"] == kind);
        let event = events.find(|event| task.is_none_or(|task| event["task"] == task))?;
        seconds_between(&push.received_at, &event["time"])
    };
    let run = time_of("run-start", None)?;
    let checkout = time_of("task-end", Some("checkout"))?;
    let command = time_of("step-start", Some("test"))?;
    Some([command, run, checkout - run, command - checkout])
}
