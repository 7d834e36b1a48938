//! Measures the leader's memory while 200 runs of 500 tasks wait for agents, and are then executed.

use std::time::Instant;

use serde_json::{Value, json};
use tenon_client::Access;
use tokio::time::{Duration, timeout};

use crate::Result;
use crate::agent::{Fleet, Work};
use crate::cluster::Cluster;
use crate::figure::{Figure, Goal};
use crate::load::submit_request;
use crate::setting::Setting;

const TASKS_PER_RUN: usize = 500;
const STEPS: &[&str] = &["s0", "s1", "s2", "s3", "s4"];
/// Timeout for the end of each run. The first one can take as long as all runs together.
const RUN_TIMEOUT: Duration = Duration::from_secs(1800);

pub async fn measure(setting: &Setting) -> Result<Vec<Figure>> {
    let count = setting.scale(200);
    let cluster = Cluster::start(setting, "backlog", 3).await?;
    let (client, leader) = (cluster.client()?, cluster.leader().await?);
    let idle = cluster.resident(leader)?;
    let mut runs = Vec::new();
    for _ in 0..count {
        match client.submit(submit_request(monorepo_run())).await {
            Ok(response) => runs.push(response.run.unwrap_or_default().id),
            Err(error) => eprintln!("a run was refused: {error}"),
        }
    }
    let waiting = cluster.peak_resident(leader)?;

    let began = Instant::now();
    let work = Work { steps: STEPS, seconds: 0 };
    let _fleet = Fleet::with_work(&cluster.urls(), vec![Access::default(); 50], 4, work);
    let mut succeeded = 0;
    for id in &runs {
        let ended = timeout(RUN_TIMEOUT, client.wait(id)).await;
        let run = ended.map_err(|_| "a run does not end")?.map_err(|error| error.to_string())?;
        if run.status == "succeeded" {
            succeeded += 1;
        } else {
            eprintln!("run {id} has ended with {}", run.reason);
        }
    }
    let seconds = began.elapsed().as_secs_f64();
    // Another coordinator may have become the leader.
    let mut peak = waiting;
    for number in [leader, cluster.leader().await?] {
        peak = peak.max(cluster.peak_resident(number)?);
    }
    let figure = |name: &str, value, unit, goal| {
        Figure::new(
            format!("{count} waiting runs of {TASKS_PER_RUN} tasks: {name}"),
            value,
            unit,
            goal,
        )
    };
    Ok(vec![
        figure("successful", f64::from(succeeded), "runs", Goal::AtLeast(count as f64)),
        figure("leader's memory while they wait", waiting, "MB", Goal::AtMost(500.0))
            .beside("idle", idle),
        figure("leader's peak memory", peak, "MB", Goal::AtMost(500.0)).beside("idle", idle),
        figure("execution in 200 slots", seconds, "s", Goal::None),
    ])
}

/// Returns documents of 30 kB, in which all tasks of a run refer to one Task.
fn monorepo_run() -> String {
    let script = ": build a package with some flags --out directory\n".repeat(6);
    let step = |name| json!({"name": name, "image": "busybox", "script": script});
    let variable = |number| json!({"name": format!("VAR_{number}"), "value": "some value"});
    let task = |number| json!({"name": format!("package{number}"), "taskRef": {"name": "build"}});
    let shared = json!({
        "apiVersion": "tekton.dev/v1",
        "kind": "Task",
        "metadata": {"name": "build"},
        "spec": {
            "stepTemplate": {"env": (0..10).map(variable).collect::<Value>()},
            "steps": STEPS.iter().map(step).collect::<Value>(),
        },
    });
    let run = json!({
        "apiVersion": "tekton.dev/v1",
        "kind": "PipelineRun",
        "metadata": {"generateName": "monorepo-"},
        "spec": {"pipelineSpec": {"tasks": (0..TASKS_PER_RUN).map(task).collect::<Value>()}},
    });
    format!("{shared}\n---\n{run}")
}
