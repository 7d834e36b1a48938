//! Tests of the event archive: old events are moved from a node's disk to an object store, and can
//! still be read.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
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
    *oldest_file(node) > *"00000000000000001000"
}

/// Returns the name of the oldest file of the event log, which is the index of its first record.
fn oldest_file(node: &TestNode) -> String {
    let files = fs::read_dir(node.dir.path().join("events")).unwrap();
    let names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
    names.filter(|name| name.ends_with(".log")).min().unwrap()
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
    // An empty mount point does not mean that the events are lost.
    fs::create_dir(&shelf).unwrap();
    assert_eq!(read_stream(node, "/v1/events").await.1["code"], "unavailable/archive");
    fs::remove_dir(&shelf).unwrap();
    assert_eq!(node.get("/v1/cluster").await.status, 200);
    let other = node.submit().await;
    node.post(&format!("/v1/runs/{other}/cancel"), json!({})).await;
    node.wait_for_run_status(&other, "cancelled").await;
    fs::rename(&away, &shelf).unwrap();
    assert_eq!(line(node, &run, 7).await, Ok("line 7".to_owned()));
    stop(&mut nodes).await;
}

/// Restarts a node whose oldest events are only in the archive, after `change` has changed the
/// object of the part `number`.
async fn restart_with_changed_part(node: &mut TestNode, number: u64, change: fn(&Path)) {
    node.stop().await;
    let shelf = fs::read_dir(node.dir.path().join("shelf/events")).unwrap().next().unwrap();
    change(&shelf.unwrap().path().join(format!("{number:016}")));
    node.restart().await;
    wait_until("a leader", async || (node.get("/readyz").await.status == 200).then_some(())).await;
}

/// Returns the sequence numbers in an event stream, and the error with which it has ended.
async fn read_stream(node: &TestNode, path: &str) -> (Vec<u64>, Value) {
    let response = node.get(path).await;
    let lines: Vec<Value> =
        response.text().lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let error = lines.last().map_or(Value::Null, |last| last["error"].clone());
    (lines.iter().filter_map(|line| line["seq"].as_u64()).collect(), error)
}

#[tokio::test(flavor = "multi_thread")]
async fn events_continue_after_objects_that_the_archive_has_lost() {
    let mut nodes = cluster_with(1, short_intervals).await;
    let node = &mut nodes[0];
    let mut agent = TestAgent::dial(&node.url, hello("a1", "x")).await.unwrap();
    let run = execute_run_on(node, &mut agent).await;
    wait_until("two parts to leave the disk", async || {
        (*oldest_file(node) > *"00000000000000001500").then_some(())
    })
    .await;
    drop(agent);
    let (all, _) = read_stream(node, "/v1/events?kind=step-log").await;

    // A stream stops at a damaged object, and says where it continues.
    restart_with_changed_part(node, 1, |part| fs::write(part, "damaged").unwrap()).await;
    let (before, error) = read_stream(node, "/v1/events?kind=step-log").await;
    assert_eq!(error["code"], "gone/events", "{error}");
    assert!(before.len() > 1000 && all.starts_with(&before), "{before:?}");
    let next = error["nextSince"].as_u64().unwrap();
    let rest = format!("/v1/events?kind=step-log&since={next}");
    let after: Vec<u64> = all.iter().copied().filter(|seq| *seq > next).collect();
    assert_eq!(read_stream(node, &rest).await, (after.clone(), Value::Null));
    let inside = node.get(&format!("/v1/events?since={}", next - 1)).await;
    assert_eq!(inside.fault(), (410, "gone/events".to_owned()));
    assert!(inside.text().contains(&format!("since={next}")), "{inside:?}");

    // A new consumer starts after an expired object, but the readers of its run get an error.
    restart_with_changed_part(node, 0, |part| fs::remove_file(part).unwrap()).await;
    assert_eq!(read_stream(node, "/v1/events?kind=step-log").await, (after.clone(), Value::Null));
    assert_eq!(read_stream(node, &rest).await, (after, Value::Null));
    assert_eq!(line(node, &run, 7).await, Err((410, "gone/events".to_owned())));
    let (_, error) = read_stream(node, &format!("/v1/runs/{run}/events")).await;
    assert_eq!(error["code"], "gone/events", "{error}");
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
