//! Measures how real agents save and restore a workspace of 1 GB in SeaweedFS. The baseline sends an
//! archive of the same files to the same server, with `tar`, `zstd` and `rclone`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Instant;

use serde_json::{Value, json};
use tenon_proto::control::v1::SubscribeRequest;
use tenon_tests::seaweedfs::{BUCKET, SeaweedFs, client_variables};
use tenon_tests::sum_metric;
use tokio::time::{Duration, timeout};

use crate::cluster::Cluster;
use crate::figure::{Figure, Goal, median};
use crate::load::submit_request;
use crate::setting::Setting;
use crate::{Result, http, real};

const FILE_BYTES: usize = 50_000;
/// The requests in which a coordinator receives or sends the content of files.
const RELAYING_OPERATIONS: [&str; 4] = ["packs_read", "packs_write", "chunks_get", "chunks_put"];
/// The maximum size of such a request or its response.
const MAX_RELAYED_BYTES: f64 = (20 << 20) as f64;
const RUN_TIMEOUT: Duration = Duration::from_secs(900);

/// The cost of saving or restoring the files.
#[derive(Clone, Copy)]
struct Transfer {
    seconds: f64,
    /// The number of requests that the store has received.
    requests: f64,
}

/// One measurement of each transfer.
struct Round {
    save: Transfer,
    save_unchanged: Transfer,
    restore: Transfer,
    save_changed: Transfer,
    restore_changed_seconds: f64,
    /// The upper bound for the percentage of bytes that have passed through coordinators.
    relayed: f64,
    baseline_save: Transfer,
    baseline_restore: Transfer,
    /// The time to sync the files of the baseline. Tenon's restore includes this step.
    baseline_sync_seconds: f64,
}

pub async fn measure(setting: &Setting) -> Result<Vec<Figure>> {
    let count = setting.scale(20_000);
    let source = setting.dir("files-source")?;
    write_files(&source.join("all"), 0..count, FILE_BYTES, 1)?;
    write_files(&source.join("changed"), (0..count).step_by(100), FILE_BYTES, 2)?;
    let mut rounds = Vec::new();
    for _ in 0..setting.count(3, 1) {
        rounds.push(measure_round(setting, &source).await?);
    }

    let subject = format!("{} MB in {count} files", count * FILE_BYTES / 1_000_000);
    let of = |value: &dyn Fn(&Round) -> f64| median(rounds.iter().map(value).collect());
    let requests = |name: &str, transfer: fn(&Round) -> Transfer, limit| {
        let value = of(&|round| transfer(round).requests);
        Figure::new(format!("{subject}: {name}"), value, "requests", Goal::AtMost(limit))
            .beside("rclone", of(&|round| round.baseline_save.requests))
    };
    let duration = |name: &str, seconds: fn(&Round) -> [f64; 2], factor: f64| {
        let [own, baseline] = [0, 1].map(|index| of(&|round| seconds(round)[index]));
        Figure::new(format!("{subject}: {name}"), own, "s", Goal::AtMost(factor * baseline))
            .beside("tar, zstd and rclone", baseline)
    };
    let relayed = rounds.iter().map(|round| round.relayed).fold(0.0, f64::max);
    Ok(vec![
        Figure::new("file bytes through coordinators, at most", relayed, "%", Goal::AtMost(1.0)),
        requests("save", |round| round.save, 400.0),
        requests("save unchanged", |round| round.save_unchanged, 10.0),
        duration("save", |it| [it.save.seconds, it.baseline_save.seconds], 1.0),
        duration("restore", |it| [it.restore.seconds, it.baseline_restore.seconds], 1.0),
        Figure::new(
            format!("{subject}: sync after tar"),
            of(&|round| round.baseline_sync_seconds),
            "s",
            Goal::None,
        ),
        duration(
            "save, 1 % changed",
            |it| [it.save_changed.seconds, it.baseline_save.seconds],
            0.2,
        ),
        duration(
            "restore, 1 % changed",
            |it| [it.restore_changed_seconds, it.baseline_restore.seconds],
            0.2,
        ),
    ])
}

async fn measure_round(setting: &Setting, source: &Path) -> Result<Round> {
    let store = SeaweedFs::start(&setting.dir("files-store")?);
    let options = [&format!("--blobs=s3://{BUCKET}/blobs")[..]];
    let variables = client_variables(&store.address());
    let cluster = Cluster::start_with_variables(setting, "files", 3, &options, &variables).await?;
    let servers = cluster.urls().join(",");
    let start_agent = |name| {
        real::host_agent(
            setting,
            name,
            &servers,
            &[&format!("--allow-host-path={}", source.display())],
        )
    };
    let _agents = [start_agent("files-a")?, start_agent("files-b")?];
    real::ask(setting, &["claims", "create", "data", "--server", &servers], &[])?;

    let transfer = async |agent: &str, script: &str, direction: &str| {
        rustix::fs::sync();
        let before = store.traffic().requests;
        let claim = json!({"name": "w", "persistentVolumeClaim": {"claimName": "data"}});
        let run = pipeline_run(&claim, source, &[(agent, script)]);
        let seconds = execute(&cluster, run, direction).await?;
        Result::<_>::Ok(Transfer { seconds, requests: store.traffic().requests - before })
    };
    let save = transfer("files-a", "cp -r /source/all/. .; sync", "saved").await?;
    let save_unchanged = transfer("files-a", "true", "saved").await?;
    let restore = transfer("files-b", "diff -r /source/all .", "restored").await?;
    let save_changed = transfer("files-b", "cp -r /source/changed/. .; sync", "saved").await?;
    // An agent deletes its copy of a shared claim that has moved, but keeps that of a run's claim.
    let there_and_back = [
        ("files-a", "cp -r /source/all/. .; sync"),
        ("files-b", "cp -r /source/changed/. .; sync"),
        ("files-a", "cmp /source/changed/0/0 0/0"),
    ];
    let claim = json!({"name": "w", "volumeClaimTemplate": {"spec": {}}});
    let run = pipeline_run(&claim, source, &there_and_back);
    let restore_changed_seconds = execute(&cluster, run, "restored").await?;
    let relayed_bytes = count_relaying_requests(&cluster).await? * MAX_RELAYED_BYTES;
    let relayed = (100.0 * relayed_bytes / store.traffic().bytes).min(100.0);

    let archive = format!("store:{BUCKET}/baseline.tar.zst");
    let upload = format!(r#"tar -c . | zstd -q -T0 | "$0" rcat {archive}"#);
    let download = format!(r#""$0" cat {archive} | zstd -q -d | tar -x"#);
    let baseline_save = run_baseline(&store, &source.join("all"), &upload)?;
    let baseline_restore = run_baseline(&store, &setting.dir("files-baseline")?, &download)?;
    let began = Instant::now();
    rustix::fs::sync();
    Ok(Round {
        save,
        save_unchanged,
        restore,
        save_changed,
        restore_changed_seconds,
        relayed,
        baseline_save,
        baseline_restore,
        baseline_sync_seconds: began.elapsed().as_secs_f64(),
    })
}

/// Writes files that compress to about half of their size. Their content depends on `seed`.
pub fn write_files(
    dir: &Path,
    numbers: impl Iterator<Item = usize>,
    file_bytes: usize,
    seed: u64,
) -> Result<()> {
    let mut random = seed;
    for number in numbers {
        let mut content = Vec::with_capacity(file_bytes);
        while content.len() < file_bytes {
            random ^= random << 13;
            random ^= random >> 7;
            random ^= random << 17;
            content.extend((random & 0x0f0f_0f0f_0f0f_0f0f).to_le_bytes());
        }
        let file = file_path(dir, number);
        fs::create_dir_all(file.parent().unwrap_or(dir))
            .and_then(|()| fs::write(&file, content))
            .map_err(|error| format!("write {}: {error}", file.display()))?;
    }
    Ok(())
}

/// Returns the path of a file that [`write_files`] writes.
pub fn file_path(dir: &Path, number: usize) -> PathBuf {
    dir.join((number / 100).to_string()).join(number.to_string())
}

/// Returns a run that executes each script on its agent, one after the other. The scripts execute in
/// the claim, and see `source` as `/source`.
fn pipeline_run(claim: &Value, source: &Path, scripts: &[(&str, &str)]) -> String {
    let (mut tasks, mut places) = (Vec::new(), Vec::new());
    for (number, (agent, script)) in scripts.iter().enumerate() {
        let step = json!({
            "image": "busybox",
            "workingDir": "$(workspaces.w.path)",
            "volumeMounts": [{"name": "source", "mountPath": "/source", "readOnly": true}],
            "script": script,
        });
        tasks.push(json!({
            "name": format!("t{number}"),
            "runAfter": (0..number).map(|earlier| format!("t{earlier}")).collect::<Value>(),
            "workspaces": [{"name": "w"}],
            "taskSpec": {
                "workspaces": [{"name": "w"}],
                "volumes": [{"name": "source", "hostPath": {"path": source}}],
                "steps": [step],
            },
        }));
        places.push(json!({
            "pipelineTaskName": format!("t{number}"),
            "podTemplate": {"nodeSelector": {"kubernetes.io/hostname": agent}},
        }));
    }
    json!({
        "apiVersion": "tekton.dev/v1",
        "kind": "PipelineRun",
        "metadata": {"generateName": "files-"},
        "spec": {
            "workspaces": [claim],
            "taskRunSpecs": places,
            "pipelineSpec": {"workspaces": [{"name": "w"}], "tasks": tasks},
        },
    })
    .to_string()
}

/// Executes a run, and returns after how many seconds the claim of its last task was `saved` or
/// `restored`.
async fn execute(cluster: &Cluster, manifest: String, direction: &str) -> Result<f64> {
    let client = cluster.client()?;
    let ended = async {
        let run = client.submit(submit_request(manifest)).await?.run.unwrap_or_default().id;
        client.wait(&run).await?;
        let kinds = vec!["task-end".to_owned()];
        let mut events = client.events(SubscribeRequest { run, kinds, ..Default::default() });
        let mut last = None;
        while let Some(batch) = events.next().await? {
            last = batch.lines.into_iter().next_back().or(last);
        }
        Ok::<_, tenon_client::Error>(last)
    };
    let line = timeout(RUN_TIMEOUT, ended).await.map_err(|_| "a run does not end")?;
    let line = line.map_err(|error| error.to_string())?.ok_or("a run has no task-end")?;
    let event: Value = serde_json::from_slice(&line).map_err(|error| error.to_string())?;
    if event["status"] != "succeeded" {
        return Err(format!("a task has failed: {event}"));
    }
    let millis = event["workspaces"][0][direction]["durationMs"].as_f64();
    Ok(millis.ok_or_else(|| format!("the claim was not {direction}: {event}"))? / 1e3)
}

async fn count_relaying_requests(cluster: &Cluster) -> Result<f64> {
    let mut count = 0.0;
    for number in 0..cluster.size() {
        let metrics = http::fetch(cluster.port(number), "/metrics", "*/*").await;
        let metrics = metrics.map_err(|error| error.to_string())?;
        for operation in RELAYING_OPERATIONS {
            count += sum_metric(&metrics, "tenon_requests_total", &format!("\"{operation}\""));
        }
    }
    Ok(count)
}

/// Executes a shell script in `dir`. `$0` is rclone, which knows the server as `store`.
fn run_baseline(store: &SeaweedFs, dir: &Path, script: &str) -> Result<Transfer> {
    let mut shell = Command::new("bash");
    shell.args(["-o", "pipefail", "-c", script]).current_dir(dir).stdin(Stdio::null());
    shell.arg(std::env::var_os("TENON_RCLONE").unwrap_or_else(|| "rclone".into()));
    shell.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
    shell.env("RCLONE_CONFIG", "/dev/null").env("RCLONE_CONFIG_STORE_TYPE", "s3");
    shell.env("RCLONE_S3_PROVIDER", "SeaweedFS").env("RCLONE_S3_NO_CHECK_BUCKET", "true");
    for (name, value) in client_variables(&store.address()) {
        shell.env(name.replace("AWS_", "RCLONE_S3_").replace("ENDPOINT_URL", "ENDPOINT"), value);
    }
    rustix::fs::sync();
    let (before, began) = (store.traffic().requests, Instant::now());
    let output = shell.output().map_err(|error| format!("run bash: {error}"))?;
    let seconds = began.elapsed().as_secs_f64();
    if !output.status.success() {
        return Err(format!("{script}: {}", String::from_utf8_lossy(&output.stderr).trim()));
    }
    Ok(Transfer { seconds, requests: store.traffic().requests - before })
}
