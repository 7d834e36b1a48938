//! Measures the Kubernetes API of a coordinator with many runs: the time to the first page of a
//! list, and the cost of 1,000 watches compared with 1,000 event subscribers.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use tokio::io::AsyncReadExt;
use tokio::task::JoinSet;
use tokio::time::{Duration, sleep};

use crate::Result;
use crate::agent::Fleet;
use crate::cluster::{Cluster, PATIENCE};
use crate::figure::{Figure, Goal, median};
use crate::footprint::finish_runs;
use crate::http::{ask, fetch};
use crate::load::{Load, task_run};
use crate::setting::Setting;
use crate::watch::Watch;

/// The request that kubectl sends: a table with pages of 500 objects.
const LIST: &str = "/apis/tekton.dev/v1/taskruns?limit=500";
const TABLE: &str = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json";
const WATCH: &str = "/apis/tekton.dev/v1/taskruns?watch=true&resourceVersion=";
/// The number of runs that are in progress at the same time while watches are measured.
const RUNS: usize = 16;

pub async fn measure(setting: &Setting) -> Result<Vec<Figure>> {
    let mut cluster = Cluster::start(setting, "objects", 1).await?;
    let runs = setting.count(10_000, 1_000);
    let fleet = finish_runs(&cluster, runs).await?;
    let mut figures = Vec::new();
    let mut first = Vec::new();
    for _ in 0..setting.count(3, 1) {
        cluster.kill(0);
        cluster.spawn(0)?;
        cluster.wait_until_ready(0).await?;
        first.push(list(&cluster, "application/json").await?);
    }
    for (what, accept) in [("", "application/json"), (", as a table", TABLE)] {
        let mut times = Vec::new();
        for _ in 0..setting.count(20, 5) {
            times.push(list(&cluster, accept).await?);
        }
        let name = format!("first page of {runs} TaskRuns through Kubernetes' API{what}");
        figures.push(Figure::new(name, median(times), "ms", Goal::AtMost(200.0)));
    }
    let name = format!("first page of {runs} TaskRuns, first request after a start");
    figures.push(Figure::new(name, median(first), "ms", Goal::AtMost(200.0)));
    figures.push(watches(setting, &cluster, &fleet).await?);
    Ok(figures)
}

/// Returns the time to fetch one page, in milliseconds.
async fn list(cluster: &Cluster, accept: &str) -> Result<f64> {
    let began = Instant::now();
    let answer = fetch(cluster.port(0), LIST, accept).await.map_err(|error| error.to_string())?;
    let took = began.elapsed().as_secs_f64() * 1000.0;
    match answer.matches("\"kind\":\"TaskRun\"").count() + answer.matches("\"cells\"").count() {
        0 => Err(format!("no TaskRuns in {} bytes", answer.len())),
        _ => Ok(took),
    }
}

/// Measures the CPU time of the coordinator with many watches, and with the same number of event
/// subscribers.
async fn watches(setting: &Setting, cluster: &Cluster, fleet: &Fleet) -> Result<Figure> {
    let (count, runs) = (setting.count(1_000, 100), setting.count(400, 50));
    let seen = Arc::new(AtomicUsize::new(0));
    let mut watching = JoinSet::new();
    let path = format!("{WATCH}{}", version(cluster).await?);
    for _ in 0..count {
        let stream = ask(cluster.port(0), &path, "application/json").await;
        let (mut stream, seen) = (stream.map_err(|error| error.to_string())?, seen.clone());
        watching.spawn(async move {
            let mut buffer = vec![0; 1 << 16];
            while let Ok(read @ 1..) = stream.read(&mut buffer).await {
                let lines = buffer[..read].iter().filter(|byte| **byte == b'\n').count();
                seen.fetch_add(lines, Ordering::Relaxed);
            }
        });
    }
    let before = cluster.processor_time(0)?;
    run(cluster, fleet, "watched", runs).await?;
    let began = Instant::now();
    while seen.load(Ordering::Relaxed) < count * runs {
        if began.elapsed() > PATIENCE {
            return Err(format!("{count} watches were told {seen:?} changes of {runs} runs"));
        }
        sleep(Duration::from_millis(50)).await;
    }
    let watched = cluster.processor_time(0)? - before;
    watching.shutdown().await;
    let since = cluster.status(0).await?.last_seq;
    let mut subscribed = Vec::new();
    for _ in 0..count {
        subscribed.push(Watch::begin(cluster.connect(0).await?, since, &[]).await?);
    }
    let before = cluster.processor_time(0)?;
    run(cluster, fleet, "subscribed", runs).await?;
    let beside = cluster.processor_time(0)? - before;
    let name = format!("processor time for {runs} runs with {count} watches");
    Ok(Figure::new(name, watched, "s", Goal::AtMost(beside)).beside("event subscribers", beside))
}

/// Returns the resource version at which a watch starts.
async fn version(cluster: &Cluster) -> Result<String> {
    let list = fetch(cluster.port(0), LIST, "application/json").await;
    let list = list.map_err(|error| error.to_string())?;
    let list: serde_json::Value = serde_json::from_str(&list).map_err(|it| it.to_string())?;
    let version = list["metadata"]["resourceVersion"].as_str();
    version.map(str::to_owned).ok_or("a list without a version".to_owned())
}

async fn run(cluster: &Cluster, fleet: &Fleet, name: &'static str, runs: usize) -> Result<()> {
    let all = fleet.board().runs() + runs;
    let client = cluster.client()?;
    let mut load = Load::start(&client, fleet.board(), RUNS, RUNS, runs, move |number| {
        task_run(&format!("{name}-{number}"))
    });
    let began = Instant::now();
    while fleet.board().runs() < all {
        if let Some(failure) = load.failure() {
            return Err(failure);
        }
        if began.elapsed() > PATIENCE {
            return Err(format!("{} of {all} runs ended in time", fleet.board().runs()));
        }
        sleep(Duration::from_millis(50)).await;
    }
    // Include the work for events that are delivered late.
    sleep(Duration::from_secs(3)).await;
    Ok(())
}
