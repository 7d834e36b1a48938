//! Measures the duration of a run whose only task has a cached result, from the request until a
//! subscriber sees the end of the run.

use std::time::Instant;

use tokio::time::timeout;

use crate::Result;
use crate::agent::Fleet;
use crate::cluster::{Cluster, PATIENCE};
use crate::figure::{Figure, Goal, quantile};
use crate::load::{STEP, submit_request};
use crate::setting::Setting;
use crate::watch::Watch;

/// An image with a digest, so that the coordinator does not have to ask an agent for the digest.
pub const IMAGE: &str =
    "busybox@sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

pub async fn measure(setting: &Setting) -> Result<Vec<Figure>> {
    let cluster = Cluster::start(setting, "cached", 3).await?;
    let fleet = Fleet::start(&cluster.urls(), 1, 16);
    let client = cluster.client()?;
    let leader = cluster.leader().await?;
    let mut watch = Watch::begin(cluster.connect(leader).await?, 0, &["run-end"]).await?;
    let mut times = Vec::new();
    for round in 0..=setting.count(1000, 100) {
        let at = Instant::now();
        let run = client.submit(submit_request(task_run(&format!("cached-{round}")))).await;
        let run = run.map_err(|error| format!("submit a run: {error}"))?.run.unwrap_or_default().id;
        let ended = loop {
            let seen = timeout(PATIENCE, watch.events.recv()).await;
            let seen = seen.map_err(|_| format!("run {run} does not end"))?;
            let seen = seen.ok_or("the subscription ended")?;
            if seen.run == run {
                break seen.at;
            }
        };
        // The first round fills the cache, and is not measured.
        if round > 0 {
            times.push(ended.duration_since(at).as_secs_f64() * 1000.0);
        }
    }
    let ran = fleet.board().tasks();
    if ran != 1 {
        return Err(format!("{ran} tasks ran, and one should have"));
    }
    let (half, most) = (quantile(times.clone(), 0.5), quantile(times, 0.99));
    let name = "run of one cached task, submit → run-end, 3 nodes";
    Ok(vec![
        Figure::new(format!("{name}, p50"), half, "ms", Goal::AtMost(20.0)),
        Figure::new(format!("{name}, p99"), most, "ms", Goal::AtMost(50.0)),
    ])
}

fn task_run(name: &str) -> String {
    format!(
        "apiVersion: tekton.dev/v1\nkind: TaskRun\n\
         metadata: {{name: {name}, annotations: {{tenon.dev/cache: \"true\"}}}}\nspec:\n  taskSpec:\n    \
         steps:\n    - name: {STEP}\n      image: {IMAGE}\n      script: exit 0\n"
    )
}
