//! Tests the agent with a Docker daemon that becomes unavailable while a step is running, and later
//! responds again.

use std::path::Path;
use std::time::Duration;

use serde_json::json;
use tenon_docker_backend::endpoint::Endpoint;
use tenon_proto::agent::v1::RunSpec;
use tenon_proto::agent::v1::ended::Outcome;
use tenon_task::backend::Backend;
use tenon_task::cancel::Cancel;
use tenon_task::policy::Policy;
use tokio::net::{UnixListener, UnixStream};
use tokio::task::JoinSet;

use crate::support::{self, Machine, StoredReports, docker, invocation};

const DAEMON: &str = "/var/run/docker.sock";

/// Forwards connections from `socket` to the Docker daemon until the returned value is dropped.
fn forward_to_daemon(socket: &Path) -> JoinSet<()> {
    let _ = std::fs::remove_file(socket);
    let listener = UnixListener::bind(socket).unwrap();
    let mut way = JoinSet::new();
    way.spawn(async move {
        let mut connections = JoinSet::new();
        while let Ok((mut here, _)) = listener.accept().await {
            connections.spawn(async move {
                let mut there = UnixStream::connect(DAEMON).await.unwrap();
                let _ = tokio::io::copy_bidirectional(&mut here, &mut there).await;
            });
        }
    });
    way
}

/// Returns the number of running processes that have this argument.
fn processes(argument: &str) -> usize {
    let all = std::fs::read_dir("/proc").unwrap().flatten();
    let lines = all.filter_map(|process| std::fs::read(process.path().join("cmdline")).ok());
    let is_it = |line: &Vec<u8>| line.split(|byte| *byte == 0).any(|it| it == argument.as_bytes());
    lines.filter(is_it).count()
}

#[tokio::test]
async fn processes_are_killed_before_the_attempt_fails() {
    // The images are created before the proxy starts, because `docker` blocks this thread.
    support::images();
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("docker.sock");
    let open = forward_to_daemon(&socket);
    let machine = Machine::connect_to(&Endpoint::Unix(socket.clone()), Policy::default()).await;
    let length = format!("{}.25", 100_000 + std::process::id());
    let script = format!("echo on; sleep {length} & exec sleep {length}");
    let task = invocation(json!({"steps": [{"script": script}]}), Vec::new(), Vec::new());
    let attempt = task.attempt.clone().unwrap();
    let run = RunSpec { run_id: attempt.run_id.clone(), ..RunSpec::default() };
    machine.backend.prepare(&run).await.unwrap();
    let (sink, cancel) = (StoredReports::default(), Cancel::default());
    let breaks = async {
        sink.1.notified().await;
        while processes(&length) < 2 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        drop(open);
    };
    let both = async { tokio::join!(machine.backend.run_task(&task, &sink, &cancel), breaks).0 };
    let outcome = tokio::time::timeout(Duration::from_secs(60), both).await.unwrap();
    assert_eq!(processes(&length), 0);
    let Outcome::Infra(infra) = outcome else { panic!("{outcome:?}") };
    assert_eq!(infra.reason, "infra/docker-gone");
    let health = machine.backend.health();
    assert!(health.trouble().starts_with("Docker does not respond"), "{}", health.trouble());

    let _open = forward_to_daemon(&socket);
    let mut changes = health.changes();
    let well = changes.wait_for(String::is_empty);
    tokio::time::timeout(Duration::from_secs(30), well).await.unwrap().unwrap();
    machine.backend.forget(&attempt).await;
    machine.backend.cleanup(&run.run_id, false).await.unwrap();
    let key = tenon_task::pod::attempt_key(&attempt);
    assert_eq!(
        docker(&[
            "-H",
            &format!("unix://{DAEMON}"),
            "ps",
            "-aq",
            "--filter",
            &format!("label=tenon.key={key}")
        ]),
        ""
    );
}
