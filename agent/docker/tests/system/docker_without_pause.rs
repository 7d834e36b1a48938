//! Tests the agent with a Docker daemon that cannot pause containers, such as some rootless
//! daemons.

use std::time::Duration;

use crate::support::{self, IMAGE, docker};
use tenon_docker_backend::endpoint::{self, Endpoint};
use tenon_docker_backend::freeze_all;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{UnixListener, UnixStream};
use tokio::task::JoinSet;

const DAEMON: &str = "/var/run/docker.sock";
const REFUSAL: &[u8] = b"HTTP/1.1 500 Internal Server Error\r\nContent-Type: application/json\r\n\
    Content-Length: 30\r\nConnection: close\r\n\r\n{\"message\":\"no freezer there\"}";

/// Forwards a request to the Docker daemon. A request to pause a container gets `response` instead.
/// If that is `None`, the request is delayed until the container `id` has ended.
async fn pass_on(mut here: UnixStream, id: String, response: Option<&[u8]>) {
    let mut request = vec![0; 4096];
    let length = here.read(&mut request).await.unwrap();
    if String::from_utf8_lossy(&request[..length]).lines().next().unwrap().contains("/pause") {
        if let Some(response) = response {
            return here.write_all(response).await.unwrap();
        }
        tokio::task::spawn_blocking(move || docker(&["wait", &id])).await.unwrap();
    }
    let mut there = UnixStream::connect(DAEMON).await.unwrap();
    there.write_all(&request[..length]).await.unwrap();
    let _ = tokio::io::copy_bidirectional(&mut here, &mut there).await;
}

#[tokio::test]
async fn containers_that_cannot_be_paused_are_killed() {
    assert_freezing_kills(Some(REFUSAL)).await;
}

#[tokio::test]
async fn containers_for_which_docker_does_not_respond_are_killed() {
    assert_freezing_kills(None).await;
}

async fn assert_freezing_kills(response: Option<&'static [u8]>) {
    support::images();
    let data = tempfile::tempdir().unwrap();
    let owner = format!("agent:life:{}", data.path().display());
    let label = format!("tenon.owner={owner}");
    let args = ["run", "-d", "--label", &label, "--label", "tenon.key=k", IMAGE, "sleep", "3000"];
    let id = docker(&args);
    let socket = data.path().join("docker.sock");
    let listener = UnixListener::bind(&socket).unwrap();
    let (mut connections, container) = (JoinSet::new(), id.clone());
    connections.spawn(async move {
        let mut open = JoinSet::new();
        while let Ok((here, _)) = listener.accept().await {
            open.spawn(pass_on(here, container.clone(), response));
        }
    });
    let proxy = endpoint::connect(&Endpoint::Unix(socket)).await.unwrap();
    let daemon = format!("unix://{DAEMON}");
    let frozen = tokio::time::timeout(Duration::from_secs(120), freeze_all(&proxy, &owner, false));
    let frozen = frozen.await;
    let state = docker(&["-H", &daemon, "inspect", "-f", "{{.State.Status}}", &id]);
    docker(&["-H", &daemon, "rm", "-f", &id]);
    assert_eq!((frozen.unwrap().unwrap(), state.as_str()), (1, "exited"));
}
