//! Measures the CPU time and memory that a coordinator needs to serve a million events, with and
//! without filters. The baseline is the CPU time of `jq -c .` for the unfiltered events.
//!
//! The runs print nothing. This is the most expensive case for filters, which examine each event
//! but only one header for many log lines.

use std::io::{self, BufRead, BufReader, Write};
use std::net::TcpStream;
use std::process::{Command, Stdio};

use tokio::task::block_in_place;
use tokio::time::sleep;

use crate::Result;
use crate::cluster::{Cluster, PATIENCE};
use crate::figure::{Figure, Goal, median};
use crate::footprint::{PERSIST, finish_runs_of};
use crate::load::pipeline_run;
use crate::process::children_processor_time;
use crate::setting::Setting;

const TASKS: usize = 20;
/// A run has two events of its own, and four for each task.
const EVENTS_PER_RUN: usize = 2 + 4 * TASKS;
/// The measured queries, and whether they select any events.
const QUERIES: [(&str, bool); 7] = [
    ("since=0", true),
    ("pipeline=build", true),
    ("repository=shop", false),
    ("label=team=shop", true),
    ("label=team", true),
    ("status=succeeded", true),
    ("pipeline=build&label=team=shop&status=succeeded", true),
];
/// The highest acceptable ratio between the CPU times of the coordinator and of `jq`.
const MAX_SHARE: f64 = 0.25;
const MAX_MEGABYTES: f64 = 70.0;

pub async fn measure(setting: &Setting) -> Result<Vec<Figure>> {
    let mut cluster =
        Cluster::start_with(setting, "events", 1, &["--keep-runs", "2000000"]).await?;
    let runs = setting.scale(1_000_000).div_ceil(EVENTS_PER_RUN);
    drop(finish_runs_of(&cluster, runs, manifest).await?);
    // After a restart, the peak memory no longer includes the execution of the runs.
    sleep(PERSIST).await;
    cluster.kill(0);
    cluster.spawn(0)?;
    cluster.wait_until_ready(0).await?;
    let (port, peak_of_start) = (cluster.port(0), cluster.peak_resident(0)?);
    let (events, jq_seconds) = block_in_place(|| measure_jq(port))?;
    eprintln!("jq needs {jq_seconds:.2} s for {events} events");
    let mut figures = Vec::new();
    for (query, selects_events) in QUERIES {
        let mut times = Vec::new();
        for _ in 0..setting.count(3, 1) {
            let before = cluster.processor_time(0)?;
            let served = block_in_place(|| copy_events(port, query, &mut io::sink()))?;
            times.push(cluster.processor_time(0)? - before);
            if (served > 0) != selects_events {
                return Err(format!("{query} has selected {served} events"));
            }
        }
        let name = format!("{events} events, {query}: CPU time relative to jq");
        figures.push(Figure::new(name, median(times) / jq_seconds, "×", Goal::AtMost(MAX_SHARE)));
    }
    let name = format!("peak resident memory of the start with {runs} runs");
    figures.push(Figure::new(name, peak_of_start, "MB", Goal::None));
    let name = format!("peak resident memory while serving {events} events");
    figures.push(Figure::new(name, cluster.peak_resident(0)?, "MB", Goal::AtMost(MAX_MEGABYTES)));
    Ok(figures)
}

/// Returns a run of one of two pipelines and one of three teams.
fn manifest(number: usize) -> String {
    let (pipeline, team) = (["build", "deploy"][number % 2], ["shop", "web", "data"][number % 3]);
    let metadata = format!("{{generateName: {pipeline}-, labels: {{team: {team}}}}}");
    pipeline_run("run", TASKS).replacen("{name: run}", &metadata, 1)
}

/// Passes all events to `jq`. Returns their number, and the CPU time of `jq` in seconds.
fn measure_jq(port: u16) -> Result<(usize, f64)> {
    let before = children_processor_time()?;
    let jq =
        Command::new("jq").args(["-c", "."]).stdin(Stdio::piped()).stdout(Stdio::null()).spawn();
    let mut jq = jq.map_err(|error| format!("run jq: {error}"))?;
    let input = jq.stdin.take().ok_or("jq has no input")?;
    let events = copy_events(port, "since=0", &mut io::BufWriter::new(input));
    let status = jq.wait().map_err(|error| format!("wait for jq: {error}"))?;
    if !status.success() {
        return Err(format!("jq ended with {status}"));
    }
    Ok((events?, children_processor_time()? - before))
}

/// Writes the events that a query selects to `output`, and returns their number.
fn copy_events(port: u16, query: &str, output: &mut impl Write) -> Result<usize> {
    let mut copy = || -> io::Result<usize> {
        let mut stream = TcpStream::connect(("127.0.0.1", port))?;
        stream.set_read_timeout(Some(PATIENCE))?;
        let request = format!("GET /v1/events?{query} HTTP/1.0\r\nHost: 127.0.0.1\r\n\r\n");
        stream.write_all(request.as_bytes())?;
        let mut lines = BufReader::with_capacity(1 << 20, stream).lines();
        let status = lines.next().transpose()?.unwrap_or_default();
        if !status.contains(" 200 ") {
            return Err(io::Error::other(status));
        }
        let mut events = 0;
        for line in lines {
            let line = line?;
            if line.starts_with(r#"{"kind":"stream-error""#) {
                return Err(io::Error::other(line));
            }
            // The other lines are the headers of the response.
            if line.starts_with('{') {
                writeln!(output, "{line}")?;
                events += 1;
            }
        }
        output.flush().map(|()| events)
    };
    copy().map_err(|error| format!("read the events of {query}: {error}"))
}
