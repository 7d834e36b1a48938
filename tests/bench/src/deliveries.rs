//! Measures how much later a signed request to an EventListener reaches `task-start` than a direct
//! submission of the same run. Also counts the runs of many requests while the leader is killed.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use hmac::{Hmac, KeyInit, Mac};
use serde_json::{Value, json};
use sha2::Sha256;
use tokio::time::{sleep, timeout};

use crate::agent::Fleet;
use crate::cluster::{Cluster, PATIENCE};
use crate::figure::{Figure, Goal, median};
use crate::latency::warm_up;
use crate::load::{STEP, submit_request};
use crate::setting::Setting;
use crate::watch::Watch;
use crate::{Result, http};

const SECRET: &str = "benchmark";
const LISTENER: &str = "/v1/listeners/default/bench";
/// The size of the text that makes a payload as large as a typical one of GitHub.
const PADDING_BYTES: usize = 20_000;
/// The time without a new run after which no further one is expected.
const QUIET_PERIOD: Duration = Duration::from_secs(10);

pub async fn measure(setting: &Setting) -> Result<Vec<Figure>> {
    let mut cluster = Cluster::start_with_secrets(setting, "deliveries", 3).await?;
    let _fleet = Fleet::start(&cluster.urls(), 1, 1024);
    create_listener(cluster.port(0)).await?;
    warm_up(&cluster).await?;
    let leader = cluster.leader().await?;
    let follower = (leader + 1) % cluster.size();
    let mut watch = Watch::begin(cluster.connect(follower).await?, 0, &["task-start"]).await?;
    let mut started = BTreeSet::new();
    receive_until_quiet(&mut watch, &mut started, Duration::from_secs(1)).await;

    let (client, mut direct, mut delivered) = (cluster.client()?, Vec::new(), Vec::new());
    for round in 0..setting.count(300, 30) {
        let start = Instant::now();
        let submitted = client.submit(submit_request(create_run("c0").to_string())).await;
        submitted.map_err(|error| format!("submit a run: {error}"))?;
        direct.push(wait_for_start(&mut watch, &mut started, start).await?);
        let start = Instant::now();
        deliver(cluster.port(follower), &format!("timed-{round}")).await?;
        delivered.push(wait_for_start(&mut watch, &mut started, start).await?);
    }
    let (direct, delivered) = (median(direct), median(delivered));

    let (count, earlier) = (setting.count(1000, 100), started.len());
    for number in 0..count {
        if number == count / 2 {
            cluster.kill(leader);
        }
        deliver_with_retries(&cluster, number).await?;
    }
    receive_until_quiet(&mut watch, &mut started, QUIET_PERIOD).await;
    let runs = started.len() - earlier;
    if runs != count {
        return Err(format!("{count} deliveries with a leader kill have started {runs} runs"));
    }
    eprintln!("{count} deliveries with a leader kill have started {runs} runs");
    let name = "delivery → task-start, added to a direct submission, p50";
    let added = Figure::new(name, delivered - direct, "ms", Goal::AtMost(50.0));
    Ok(vec![added.beside("direct submission", direct)])
}

fn create_run(commit: &str) -> Value {
    let step = json!({"name": STEP, "image": "busybox", "script": "exit 0"});
    json!({
        "apiVersion": "tekton.dev/v1", "kind": "TaskRun", "metadata": {"generateName": "push-"},
        "spec": {"params": [{"name": "commit", "value": commit}], "taskSpec": {"steps": [step]}},
    })
}

async fn create_listener(port: u16) -> Result<()> {
    let secret = json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": {"name": "webhook"},
        "stringData": {"token": SECRET},
    });
    let reference = json!({"secretName": "webhook", "secretKey": "token"});
    let filter = "body.ref == 'refs/heads/main'";
    let trigger = json!({
        "interceptors": [
            {"ref": {"name": "github"}, "params": [{"name": "secretRef", "value": reference}]},
            {"ref": {"name": "cel"}, "params": [{"name": "filter", "value": filter}]},
        ],
        "bindings": [{"name": "commit", "value": "$(body.after)"}],
        "template": {"spec": {
            "params": [{"name": "commit"}],
            "resourcetemplates": [create_run("$(tt.params.commit)")],
        }},
    });
    let listener = json!({
        "apiVersion": "triggers.tekton.dev/v1beta1", "kind": "EventListener",
        "metadata": {"name": "bench"}, "spec": {"triggers": [trigger]},
    });
    for (path, object) in [
        ("/api/v1/namespaces/default/secrets", secret),
        ("/apis/triggers.tekton.dev/v1beta1/namespaces/default/eventlisteners", listener),
    ] {
        http::post(port, path, "", &object.to_string()).await.map_err(|error| error.to_string())?;
    }
    Ok(())
}

async fn deliver(port: u16, id: &str) -> Result<()> {
    let body = json!({"ref": "refs/heads/main", "after": "c0", "text": "x".repeat(PADDING_BYTES)});
    let body = body.to_string();
    let mac =
        Hmac::<Sha256>::new_from_slice(SECRET.as_bytes()).map_err(|error| error.to_string())?;
    let signature = hex::encode(mac.chain_update(&body).finalize().into_bytes());
    let headers = format!(
        "X-GitHub-Event: push\r\nX-GitHub-Delivery: {id}\r\nX-Hub-Signature-256: sha256={signature}\r\n"
    );
    http::post(port, LISTENER, &headers, &body).await.map_err(|error| error.to_string())
}

/// Sends a delivery to one coordinator after the other, until one has acknowledged it.
async fn deliver_with_retries(cluster: &Cluster, number: usize) -> Result<()> {
    let (start, mut node) = (Instant::now(), number);
    loop {
        match deliver(cluster.port(node % cluster.size()), &format!("counted-{number}")).await {
            Err(_) if start.elapsed() < PATIENCE => sleep(Duration::from_millis(1)).await,
            result => return result,
        }
        node += 1;
    }
}

/// Returns the milliseconds from `start` until the next run starts.
async fn wait_for_start(
    watch: &mut Watch,
    started: &mut BTreeSet<String>,
    start: Instant,
) -> Result<f64> {
    let event = timeout(PATIENCE, watch.events.recv()).await.map_err(|_| "a run did not start")?;
    let event = event.ok_or("the subscription ended")?;
    started.insert(event.run);
    Ok(event.at.duration_since(start).as_secs_f64() * 1000.0)
}

async fn receive_until_quiet(watch: &mut Watch, started: &mut BTreeSet<String>, quiet: Duration) {
    while let Ok(Some(event)) = timeout(quiet, watch.events.recv()).await {
        started.insert(event.run);
    }
}
