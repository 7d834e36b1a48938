//! Measures how much the load of another namespace delays a small run that has an agent of its own.
//! The cluster is secured, because a coordinator distinguishes its clients by their tokens.

use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use serde_json::{Value, json};
use tenon_client::{Access, Client};
use tenon_proto::control::v1::{GetRunRequest, SubmitRequest, SubscribeRequest};
use tenon_tests::process::{Process, coordinator};
use tokio::runtime::{Builder, Runtime};
use tokio::time::{Duration, sleep, timeout};

use crate::cluster::PATIENCE;
use crate::figure::{Figure, Goal, median, quantile};
use crate::process::free_ports;
use crate::secured::{admin_client, client};
use crate::setting::Setting;
use crate::{Result, real};

/// The namespace with the load, and the name of its agent.
const BUSY: &str = "busy";
/// The namespace with the small runs, and the name of its agent.
const SMALL: &str = "small";
/// The number of lines of 100 bytes that each follower receives.
const LINES: usize = 100_000;
/// The maximum number of small runs in one measurement.
const ROUNDS: usize = 15;
const RUN_TIMEOUT: Duration = Duration::from_secs(600);

pub async fn measure(setting: &Setting) -> Result<Vec<Figure>> {
    let dir = setting.dir("neighbour")?;
    let address = format!("127.0.0.1:{}", free_ports(1)?[0]);
    let url = format!("https://{address}");
    let mut command = Command::new(&setting.tenon);
    coordinator(&mut command, "c1", &address, &dir);
    command.args(["--tls", "--bootstrap"]);
    let _coordinator = Process::start(command, "c1", &dir.with_extension("log"))?;
    admin_client(&url, &dir).await?;
    let admin = std::fs::read_to_string(dir.join("admin.token")).map_err(|it| it.to_string())?;
    let ask = |args: &[&str]| {
        real::ask(setting, args, &[("TENON_SERVER", &url), ("TENON_TOKEN", admin.trim())])
    };
    let start_agent =
        |name| real::host_agent(setting, name, &url, &["--join", &ask(&["tokens", "join"])?]);
    let _agents = [start_agent(BUSY)?, start_agent(SMALL)?];
    let create_token = |role: &str, namespace: &str| {
        let name = format!("{namespace}-{role}");
        let token = ask(&["tokens", "create", &name, "--role", role, "--namespace", namespace])?;
        Access::of_user(Some(&token), None).map_err(|error| error.to_string())
    };
    let small = client(&url, create_token("submitter", SMALL)?)?;
    let busy = client(&url, create_token("submitter", BUSY)?)?;
    let idle = median(time_small_runs(&small, async || Ok(true)).await?);

    let count = setting.scale(36);
    let parent = submit(&busy, BUSY, nested_runs(count)).await?;
    let is_running = async || {
        let run = busy.get_run(GetRunRequest { id: parent.clone() }).await;
        Ok(run.map_err(|error| error.to_string())?.ended_at.is_none())
    };
    let durations = time_small_runs(&small, is_running).await?;
    wait_for_success(&busy, &parent).await?;
    let mut figures = compare(&format!("{count} costly nested runs"), durations, idle);

    let count = setting.scale(200);
    let followers = Followers::start(&url, &create_token("viewer", BUSY)?, count)?;
    // One line shows that all followers are connected.
    submit(&busy, BUSY, task_run(BUSY, "echo ready")).await?;
    followers.wait_for_lines(count).await?;
    let print = format!("seq -f '[%08.0f] {}' {LINES}", "compiling ".repeat(9));
    submit(&busy, BUSY, task_run(BUSY, &print)).await?;
    followers.wait_for_lines(count * LINES / 100).await?;
    let durations = time_small_runs(&small, async || Ok(followers.lines() < count * LINES)).await?;
    figures.extend(compare(&format!("{count} followers"), durations, idle));
    Ok(figures)
}

fn compare(load: &str, durations: Vec<f64>, idle: f64) -> Vec<Figure> {
    let name = format!("small run beside {load}");
    let slowest = format!("{name}, slowest of {}", durations.len());
    let figures = [
        Figure::new(
            format!("{name}, p50"),
            median(durations.clone()),
            "ms",
            Goal::AtMost(2.0 * idle),
        ),
        Figure::new(slowest, quantile(durations, 1.0), "ms", Goal::None),
    ];
    figures.map(|figure| figure.beside("idle cluster", idle)).into()
}

/// Executes small runs one after another while the load lasts. Returns their durations in milliseconds.
async fn time_small_runs(
    client: &Client,
    has_load: impl AsyncFn() -> Result<bool>,
) -> Result<Vec<f64>> {
    let mut durations = Vec::new();
    loop {
        let began = Instant::now();
        wait_for_success(client, &submit(client, SMALL, task_run(SMALL, "echo hi")).await?).await?;
        durations.push(began.elapsed().as_secs_f64() * 1e3);
        if durations.len() == ROUNDS || !has_load().await? {
            return Ok(durations);
        }
    }
}

async fn submit(client: &Client, namespace: &str, manifest: String) -> Result<String> {
    let request = SubmitRequest {
        manifest,
        namespace: namespace.to_owned(),
        feature_flags: [("enable-cel-in-whenexpression".to_owned(), "true".to_owned())].into(),
        ..SubmitRequest::default()
    };
    let response =
        client.submit(request).await.map_err(|error| format!("submit a run: {error}"))?;
    Ok(response.run.unwrap_or_default().id)
}

async fn wait_for_success(client: &Client, id: &str) -> Result<()> {
    let ended = timeout(RUN_TIMEOUT, client.wait(id)).await.map_err(|_| "a run does not end")?;
    match ended.map_err(|error| error.to_string())? {
        run if run.status == "succeeded" => Ok(()),
        run => Err(format!("run {id} has ended with {}", run.reason)),
    }
}

fn document(kind: &str, metadata: &Value, spec: &Value) -> String {
    json!({"apiVersion": "tekton.dev/v1", "kind": kind, "metadata": metadata, "spec": spec})
        .to_string()
}

fn task_run(agent: &str, script: &str) -> String {
    let spec = json!({
        "podTemplate": {"nodeSelector": {"kubernetes.io/hostname": agent}},
        "taskSpec": {"steps": [{"image": "busybox", "script": script}]},
    });
    document("TaskRun", &json!({"generateName": "run-"}), &spec)
}

/// Returns a run that starts `count` others. Each of them spends its time in the engine, where it
/// evaluates expensive conditions and then skips its tasks.
fn nested_runs(count: usize) -> String {
    let list = format!("{:?}", Vec::from_iter(0..30));
    let condition = format!("!{list}.all(a, {list}.all(b, {list}.all(c, a + b + c >= 0)))");
    let skipped = |number| {
        let spec = json!({"steps": [{"image": "busybox"}]});
        json!({"name": format!("t{number}"), "when": [{"cel": condition}], "taskSpec": spec})
    };
    let reference = json!({"apiVersion": "tenon.dev/v1", "kind": "Run", "name": "costly"});
    let nested = |number| json!({"name": format!("n{number}"), "taskRef": reference});
    let costly = json!({"tasks": (0..2).map(skipped).collect::<Value>()});
    let parent = json!({"pipelineSpec": {"tasks": (0..count).map(nested).collect::<Value>()}});
    [
        document("Pipeline", &json!({"name": "costly"}), &costly),
        document("PipelineRun", &json!({"name": "parent"}), &parent),
    ]
    .join("\n---\n")
}

/// Subscribers of the output of [`BUSY`]. They have their own thread, so that they do not delay the
/// client of the small runs.
struct Followers {
    runtime: Option<Runtime>,
    lines: Arc<AtomicUsize>,
}

impl Followers {
    fn start(url: &str, access: &Access, count: usize) -> Result<Followers> {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.map_err(|error| format!("start the followers: {error}"))?;
        let handle = runtime.handle().clone();
        let followers = Followers { runtime: Some(runtime), lines: Arc::default() };
        for _ in 0..count {
            let (client, lines) = (client(url, access.clone())?, followers.lines.clone());
            handle.spawn(async move {
                let (namespace, kinds) = (BUSY.to_owned(), vec!["step-log".to_owned()]);
                let request =
                    SubscribeRequest { follow: true, namespace, kinds, ..Default::default() };
                let mut events = client.events(request);
                loop {
                    match events.next().await {
                        Ok(Some(batch)) => lines.fetch_add(batch.lines.len(), Ordering::Relaxed),
                        end => return eprintln!("a follower has stopped: {end:?}"),
                    };
                }
            });
        }
        Ok(followers)
    }

    /// Returns the number of lines that all followers have received together.
    fn lines(&self) -> usize {
        self.lines.load(Ordering::Relaxed)
    }

    async fn wait_for_lines(&self, count: usize) -> Result<()> {
        let received = async {
            while self.lines() < count {
                sleep(Duration::from_millis(5)).await;
            }
        };
        let late = |_| format!("the followers have received {} of {count} lines", self.lines());
        timeout(PATIENCE, received).await.map_err(late)
    }
}

impl Drop for Followers {
    fn drop(&mut self) {
        // Dropping a runtime blocks, which async code must not do.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
