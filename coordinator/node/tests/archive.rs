//! Tests of the event archive: old events are moved from a node's disk to an object store, and can
//! still be read.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::OnceLock;
use std::time::Duration;

use serde_json::{Value, json};
use tenon_blobs::ChunkId;
use tenon_journal::output::{ChunkBuilder, Stream};
use tenon_node::NodeOptions;
use tenon_proto::agent::v1::Output;
use tenon_proto::agent::v1::report::What;
use tenon_replica::PersistPoints;
use tenon_replica::archive::SEGMENT_BYTES;

use crate::support::agent::{TestAgent, hello};
use crate::support::{TestNode, cluster_with, stop, text, wait_until};

/// The number of output lines of a test run. The resulting records fill more than two parts of the
/// archive.
const OUTPUT_LINES: usize = 2300;

fn short_intervals(options: &mut NodeOptions) {
    options.archive = Some(format!("file://{}/shelf", options.data_dir.display()));
    options.events_on_disk = Some(1);
    options.tidy_every = Duration::from_millis(50);
    options.persist = PersistPoints { bytes: 16 << 10, after_ms: 50 };
    options.history_segment_bytes = 64 << 10;
}

/// Like [`short_intervals`], but with an S3 bucket as the archive.
fn short_intervals_with_bucket(options: &mut NodeOptions) {
    short_intervals(options);
    let bucket = std::env::var("TENON_BUCKET").expect("`cargo xtask blobs-backend` sets it");
    options.archive = Some(format!("s3://{bucket}/history"));
}

/// The URL of the object store that [`start_faulty_store`] starts.
static FAULTY_STORE_URL: OnceLock<String> = OnceLock::new();

fn short_intervals_with_faulty_store(options: &mut NodeOptions) {
    short_intervals(options);
    options.archive = Some(FAULTY_STORE_URL.get_or_init(start_faulty_store).clone());
}

/// Starts an object store that confirms every upload, but only stores half of each new object.
fn start_faulty_store() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        let mut objects = BTreeMap::new();
        for connection in listener.incoming() {
            // After a connection error, the client repeats the request.
            let _ = connection.and_then(|connection| serve(connection, &mut objects));
        }
    });
    format!("http://{address}/history")
}

fn serve(mut connection: TcpStream, objects: &mut BTreeMap<String, Vec<u8>>) -> io::Result<()> {
    let mut reader = BufReader::new(connection.try_clone()?);
    let (mut first, mut length) = (String::new(), 0);
    reader.read_line(&mut first)?;
    loop {
        let mut line = String::new();
        reader.read_line(&mut line)?;
        let line = line.trim().to_ascii_lowercase();
        if line.is_empty() {
            break;
        }
        if let Some(value) = line.strip_prefix("content-length:") {
            length = value.trim().parse().unwrap();
        }
    }
    let mut body = vec![0; length];
    reader.read_exact(&mut body)?;
    let mut words = first.split(' ').map(str::to_owned);
    let (method, path) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
    let (status, answer) = match (&*method, objects.get(&path)) {
        ("PUT", known) => {
            let kept = if known.is_some() { length } else { length / 2 };
            objects.insert(path, body[..kept].to_vec());
            ("201 Created", Vec::new())
        }
        ("GET", Some(object)) => ("200 OK", object.clone()),
        _ => ("404 Not Found", Vec::new()),
    };
    let length = answer.len();
    write!(
        connection,
        "HTTP/1.1 {status}\r\ncontent-length: {length}\r\nconnection: close\r\n\r\n"
    )?;
    connection.write_all(&answer)
}

async fn line(node: &TestNode, run: &str, number: usize) -> Result<String, (u16, String)> {
    let answer = node.get(&format!("/v1/runs/{run}/logs?from={number}&lines=1")).await;
    match answer.status {
        200 => Ok(text(&answer.json()["lines"][0]["text"])),
        _ => Err(answer.fault()),
    }
}

/// Returns whether the oldest events were deleted from the disk.
fn are_old_events_deleted(node: &TestNode) -> bool {
    let files = fs::read_dir(node.dir.path().join("events")).unwrap();
    let names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
    let oldest = names.filter(|name| name.ends_with(".log")).min().unwrap();
    *oldest > *"00000000000000001000"
}

/// Executes a run whose output fills more than two parts of the archive.
async fn execute_run_with_output(node: &TestNode) -> String {
    let mut agent = TestAgent::dial(&node.url, hello("a1", "x")).await.unwrap();
    execute_run_on(node, &mut agent).await
}

/// Like [`execute_run_with_output`], with an agent that is already connected.
async fn execute_run_on(node: &TestNode, agent: &mut TestAgent) -> String {
    let run = node.submit().await;
    let attempt = agent.next_attempt().await;
    agent.begin(&attempt).await;
    for number in 1..=OUTPUT_LINES {
        agent.print(&attempt, &format!("line {number}")).await;
    }
    agent.end(&attempt, 0).await;
    node.wait_for_run_status(&run, "succeeded").await;
    run
}

/// Checks that all events of the run can be read after the oldest ones were deleted from the disk.
async fn assert_events_readable(node: &TestNode, run: &str) {
    wait_until("old events to leave the disk", async || are_old_events_deleted(node).then_some(()))
        .await;
    let whole = node.get(&format!("/v1/runs/{run}/events")).await;
    let number = |line: &str| {
        let event: Value = serde_json::from_str(line).unwrap();
        event["runSeq"].as_u64().unwrap()
    };
    let numbers: Vec<u64> = whole.text().lines().map(number).collect();
    assert!(numbers.iter().copied().eq(1..=numbers.len() as u64), "{numbers:?}");
    assert!(numbers.len() > OUTPUT_LINES);
    assert_eq!(line(node, run, 7).await, Ok("line 7".to_owned()));
    assert_eq!(node.get(&format!("/v1/runs/{run}/objects")).await.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn archived_events_can_be_read() {
    let mut nodes = cluster_with(1, short_intervals).await;
    let shelf = nodes[0].dir.path().join("shelf");
    // While the archive cannot be written, the node continues to work.
    fs::write(&shelf, "in the way").unwrap();
    let run = execute_run_with_output(&nodes[0]).await;
    assert!(!are_old_events_deleted(&nodes[0]));
    fs::remove_file(&shelf).unwrap();
    assert_events_readable(&nodes[0], &run).await;

    // While the archive cannot be read, only archived events are unavailable.
    nodes[0].stop().await;
    let away = shelf.with_extension("away");
    fs::rename(&shelf, &away).unwrap();
    nodes[0].restart().await;
    let node = &nodes[0];
    wait_until("a leader", async || (node.get("/readyz").await.status == 200).then_some(())).await;
    let refused = line(node, &run, 7).await.unwrap_err();
    assert_eq!(refused, (503, "unavailable/archive".to_owned()));
    assert_eq!(node.get("/v1/cluster").await.status, 200);
    let other = node.submit().await;
    node.post(&format!("/v1/runs/{other}/cancel"), json!({})).await;
    node.wait_for_run_status(&other, "cancelled").await;
    fs::rename(&away, &shelf).unwrap();
    assert_eq!(line(node, &run, 7).await, Ok("line 7".to_owned()));
    stop(&mut nodes).await;
}

/// Returns the names of all objects in the node's archive.
fn archived_names(node: &TestNode) -> Vec<String> {
    let shelves = fs::read_dir(node.dir.path().join("shelf/events")).into_iter().flatten();
    let files = shelves.flatten().flat_map(|shelf| fs::read_dir(shelf.path())).flatten();
    files.flatten().map(|file| file.file_name().into_string().unwrap()).collect()
}

/// Returns lines that cannot be compressed much, and a report that contains them.
fn large_output() -> (Vec<String>, Output) {
    let hashes: Vec<String> =
        (0..16_000_u32).map(|at| ChunkId::of(&at.to_le_bytes()).to_string()).collect();
    let texts: Vec<String> = hashes.chunks(16).map(<[String]>::concat).collect();
    let mut chunk = ChunkBuilder::new();
    for text in &texts {
        chunk.push(1_000, Stream::Stdout, false, text).unwrap();
    }
    let (lines, chunk) = chunk.finish();
    (texts, Output { container: "say".to_owned(), sidecar: false, lines, chunk })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_part_is_archived_in_segments_and_deleted_with_them() {
    let mut nodes = cluster_with(1, short_intervals).await;
    let node = &nodes[0];
    // Output is the cheapest way to fill segments, because the node stores it without parsing it.
    let (texts, output) = large_output();
    let reports_per_run = (SEGMENT_BYTES / 4).div_ceil(output.chunk.len());
    let mut agent = TestAgent::dial(&node.url, hello("a1", "x")).await.unwrap();
    let mut runs = Vec::new();
    for _ in 0..9 {
        let run = node.submit().await;
        let attempt = agent.next_attempt().await;
        agent.begin(&attempt).await;
        for _ in 0..reports_per_run {
            agent.report(&attempt, What::Output(output.clone())).await;
        }
        agent.finish(&attempt, 0, Vec::new()).await;
        node.wait_for_run_status(&run, "succeeded").await;
        let objects = node.get(&format!("/v1/runs/{run}/objects")).await;
        assert_eq!(objects.status, 200);
        runs.push((run, objects));
    }
    let last = execute_run_on(node, &mut agent).await;
    assert_events_readable(node, &last).await;
    let segments = || archived_names(node).into_iter().filter(|name| name.contains('.')).count();
    assert!(segments() >= 3, "{:?}", archived_names(node));
    for (run, objects) in &runs {
        assert_eq!(node.get(&format!("/v1/runs/{run}/objects")).await.text(), objects.text());
        assert_eq!(line(node, run, 7).await.as_ref(), Ok(&texts[6]));
    }

    for run in runs.iter().map(|(run, _)| run).chain([&last]) {
        assert_eq!(node.ask("DELETE", &format!("/v1/runs/{run}"), &Value::Null).await.status, 200);
    }
    wait_until("the deletion of the segments", async || (segments() == 0).then_some(())).await;
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_events_are_lost_if_the_archive_truncates_uploads() {
    let mut nodes = cluster_with(1, short_intervals_with_faulty_store).await;
    let run = execute_run_with_output(&nodes[0]).await;
    assert_events_readable(&nodes[0], &run).await;
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a server: `cargo xtask blobs-backend` starts one"]
async fn events_go_through_a_bucket() {
    let mut nodes = cluster_with(1, short_intervals_with_bucket).await;
    let run = execute_run_with_output(&nodes[0]).await;
    assert_events_readable(&nodes[0], &run).await;
    stop(&mut nodes).await;
}
