//! Measures how much step output a cluster of three coordinators accepts from real agents, compared
//! with a local run, and how long a small run on the same agents takes meanwhile.

use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use tenon_client::Client;

use crate::Result;
use crate::cluster::Cluster;
use crate::figure::{Figure, Goal, median};
use crate::load::submit_request;
use crate::real;
use crate::setting::Setting;

const AGENTS: usize = 2;
const LOUD_STEPS: usize = 4;
/// The size of the file that each loud step prints repeatedly.
const FILE_BYTES: usize = 1_000_000;
/// The pause between two small runs.
const PAUSE: Duration = Duration::from_millis(200);

pub async fn measure(setting: &Setting) -> Result<Vec<Figure>> {
    let cluster = Cluster::start_with(setting, "output", 3, &["--output-limit", "none"]).await?;
    let servers = cluster.urls().join(",");
    // Each agent has a free slot for the small run, however the loud steps are placed.
    let slots = (LOUD_STEPS + 1).to_string();
    let start =
        |number| real::host_agent(setting, &format!("a{number}"), &servers, &["--slots", &slots]);
    let _agents = (1..=AGENTS).map(start).collect::<Result<Vec<_>>>()?;
    let client = cluster.client()?;
    let small = pipeline("small", 1, "echo done");
    let mut idle = Vec::new();
    for _ in 0..7 {
        idle.push(run(&client, &small, 1).await?);
    }
    let (dir, copies) = (setting.dir("output-files")?, setting.scale(250));
    let megabytes = (LOUD_STEPS * copies * FILE_BYTES) as f64 / 1e6;
    let mut figures = Vec::new();
    for line_bytes in [20, 100, 5000] {
        let (log, manifest) = (dir.join("log"), dir.join("loud.json"));
        write(&log, &log_text(line_bytes))?;
        let script = format!("for copy in $(seq {copies}); do cat '{}'; done", log.display());
        let loud = pipeline("loud", LOUD_STEPS, &script);
        write(&manifest, &loud.to_string())?;
        let began = Instant::now();
        let file = manifest.to_string_lossy();
        real::ask(setting, &["run", "-q", "--backend", "host", "-f", &file], &[])?;
        let local = began.elapsed().as_secs_f64();
        let lines = LOUD_STEPS * copies * FILE_BYTES / line_bytes;
        let (seconds, delays) = run_beside(&client, (&loud, lines), &small).await?;
        let name =
            format!("output of {LOUD_STEPS} steps in lines of {line_bytes} bytes, 3 coordinators");
        figures.push(
            Figure::new(name, megabytes / seconds, "MB/s", Goal::None)
                .beside("a local run", megabytes / local),
        );
        let name = format!("a small run beside these lines of {line_bytes} bytes");
        figures.push(
            Figure::new(name, median(delays) * 1e3, "ms", Goal::AtMost(2000.0))
                .beside("on the idle cluster", median(idle.clone()) * 1e3),
        );
    }
    Ok(figures)
}

/// Repeats a small run until a loud one has ended. Returns the seconds of all of them.
async fn run_beside(
    client: &Client,
    (loud, lines): (&Value, usize),
    small: &Value,
) -> Result<(f64, Vec<f64>)> {
    let has_ended = std::cell::Cell::new(false);
    let loud = async {
        let seconds = run(client, loud, lines).await;
        has_ended.set(true);
        seconds
    };
    let repeat = async {
        let mut delays = Vec::new();
        while !has_ended.get() {
            tokio::time::sleep(PAUSE).await;
            delays.push(run(client, small, 1).await?);
        }
        Ok(delays)
    };
    tokio::try_join!(loud, repeat)
}

/// Returns the seconds from the submission of a run to its end. It must print at least `lines`.
async fn run(client: &Client, manifest: &Value, lines: usize) -> Result<f64> {
    let began = Instant::now();
    let submitted = client.submit(submit_request(manifest.to_string())).await;
    let run = submitted.map_err(|error| format!("submit a run: {error}"))?.run.unwrap_or_default();
    let ended = client.wait(&run.id).await.map_err(|error| format!("wait for a run: {error}"))?;
    let events = ended.last_seq.saturating_sub(run.last_seq);
    if ended.status != "succeeded" || lines > 1 && events < lines as u64 {
        return Err(format!("{} has ended as {} after {events} events", ended.name, ended.status));
    }
    Ok(began.elapsed().as_secs_f64())
}

/// Returns a PipelineRun in its own namespace, whose parallel tasks all run `script`.
fn pipeline(name: &str, tasks: usize, script: &str) -> Value {
    let step = json!({"name": "print", "image": "busybox", "script": script});
    let task = |number| json!({"name": format!("t{number}"), "taskSpec": {"steps": [step]}});
    json!({
        "apiVersion": "tekton.dev/v1",
        "kind": "PipelineRun",
        "metadata": {"generateName": format!("{name}-"), "namespace": name},
        "spec": {"pipelineSpec": {"tasks": Vec::from_iter((0..tasks).map(task))}},
    })
}

/// Returns lines of this length, in which two fifths of the text are random digits. Like the log of
/// a build, they compress to about a quarter.
fn log_text(line_bytes: usize) -> String {
    let mut text = String::new();
    for number in 0..FILE_BYTES / 20 {
        let digits = hex::encode(&Sha256::digest(number.to_le_bytes())[..4]);
        text += &format!("compiling: {digits}");
        text.push(if (text.len() + 1).is_multiple_of(line_bytes) { '\n' } else { ' ' });
    }
    text
}

fn write(path: &Path, text: &str) -> Result<()> {
    std::fs::write(path, text).map_err(|error| format!("write {}: {error}", path.display()))
}
