//! Measures requests of Tekton Results clients to a coordinator with very many runs: the time for a
//! page, a single run and statistics, and the memory that they need.

use std::time::Instant;

use tokio::time::{Duration, sleep};

use crate::Result;
use crate::cluster::Cluster;
use crate::figure::{Figure, Goal, median, quantile};
use crate::footprint::finish_runs;
use crate::http::fetch;
use crate::setting::Setting;

const ROOT: &str = "/apis/results.tekton.dev/v1alpha2/parents/-/results/-/records";
/// The measured requests. The search for a single run asks for the second oldest one, which is
/// found last.
const ASKED: [(&str, &str); 4] = [
    ("first page", "?order_by=create_time%20desc"),
    ("a run by its name", "?filter=data_type==TASK_RUN%26%26data.metadata.name=='old-1'"),
    ("trends of a pipeline", "/v1/trends?pipeline=old-1"),
    (
        "figures by day",
        "/summary?summary=total,succeeded,failed,avg_duration&group_by=day&filter=data_type==TASK_RUN",
    ),
];
/// The time to wait until the coordinator has saved its state.
const PERSIST: Duration = Duration::from_secs(12);
/// Timeout for the first request, which builds the index.
const MOST: Duration = Duration::from_secs(120);

pub async fn measure(setting: &Setting) -> Result<Vec<Figure>> {
    let mut cluster = Cluster::start_with(setting, "past", 1, &["--keep-runs", "2000000"]).await?;
    let runs = setting.count(1_000_000, 2_000);
    let began = Instant::now();
    drop(finish_runs(&cluster, runs).await?);
    eprintln!("{runs} runs finished in {:.1} s", began.elapsed().as_secs_f64());
    sleep(PERSIST).await;
    cluster.kill(0);
    cluster.spawn(0)?;
    cluster.wait_until_ready(0).await?;
    let mut figures = Vec::new();
    let began = Instant::now();
    // While the index is being built, the coordinator can ask the client to retry.
    while let Err(error) = ask(&cluster, ASKED[1].1).await {
        if began.elapsed() > MOST {
            return Err(error);
        }
    }
    let first = began.elapsed().as_secs_f64();
    let name = format!("history of {runs} runs: first question after a start");
    figures.push(Figure::new(name, first, "s", Goal::AtMost(10.0)));
    for (what, path) in ASKED {
        let mut times = Vec::new();
        for _ in 0..setting.count(300, 20) {
            times.push(ask(&cluster, path).await?);
        }
        eprintln!("{what}: median {:.1} ms", median(times.clone()));
        let name = format!("history of {runs} runs: {what}, p99");
        figures.push(Figure::new(name, quantile(times, 0.99), "ms", Goal::AtMost(100.0)));
    }
    let name = format!("resident memory with the history of {runs} runs");
    figures.push(Figure::new(name, cluster.resident(0)?, "MB", Goal::AtMost(1000.0)));
    Ok(figures)
}

/// Returns the duration of a request in milliseconds. An empty result is an error.
async fn ask(cluster: &Cluster, path: &str) -> Result<f64> {
    let began = Instant::now();
    let root = if path.starts_with("/v1/") { "" } else { ROOT };
    let answer = fetch(cluster.port(0), &format!("{root}{path}"), "application/json").await;
    let (answer, took) = (answer.map_err(|error| error.to_string())?, began.elapsed());
    match ["\"uid\"", "\"group_value\"", "\"weeks\""].iter().any(|key| answer.contains(key)) {
        true => Ok(took.as_secs_f64() * 1000.0),
        false => Err(format!("{path}: nothing was found: {answer}")),
    }
}
