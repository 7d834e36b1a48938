//! Tests that `git push` to a self-hosted server starts a run, and that the forge receives the
//! commit status.

mod checkout;
mod checks;
mod connect;
mod developers;
mod forges;
mod gitea;
mod gitea_server;
mod limited_secrets;
mod manual_start;
pub mod namespaces;
mod organisations;
pub mod reviews;
mod run_names;
mod same_names;
mod secrets;
mod service_accounts;
mod shapes;
mod status;
pub mod world;

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};

use axum::body::Bytes;
use axum::extract::State;
use axum::http::{StatusCode, Uri};
use serde_json::Value;
use tenon_tests::fleet::Fleet;
use tenon_tests::wait_until;

const RUN: &str = "apiVersion: tekton.dev/v1
kind: PipelineRun
metadata:
  name: build
  annotations:
    pipelinesascode.tekton.dev/on-event: '[push]'
    pipelinesascode.tekton.dev/on-target-branch: '[main]'
spec:
  params: [{name: commit, value: '{{ revision }}'}]
  pipelineRef: {name: build}
";

const PIPELINE: &str = "apiVersion: tekton.dev/v1
kind: Pipeline
metadata: {name: build}
spec:
  params: [{name: commit}]
  tasks:
  - name: say
    taskSpec: {steps: [{name: s, image: busybox, script: 'echo built $(params.commit)'}]}
";

type Heard = Arc<Mutex<Vec<(String, Value)>>>;

/// Starts a server that accepts commit statuses like the API of Gitea.
fn gitea(runtime: &tokio::runtime::Runtime) -> (Heard, String) {
    let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let heard = Heard::default();
    let take = async |State(heard): State<Heard>, uri: Uri, body: Bytes| {
        let body = serde_json::from_slice(&body).unwrap_or_default();
        heard.lock().unwrap().push((uri.path().to_owned(), body));
        StatusCode::CREATED
    };
    let router = axum::Router::new().fallback(take).with_state(heard.clone());
    runtime.spawn(axum::serve(listener, router).into_future());
    (heard, url)
}

fn git(dir: &Path, args: &[&str]) -> String {
    let output = Command::new("git")
        .current_dir(dir)
        .args(["-c", "user.name=Ann", "-c", "user.email=ann@test", "-c", "commit.gpgsign=false"])
        .args(args)
        .env("GIT_CONFIG_GLOBAL", "/dev/null")
        .stdin(Stdio::null())
        .output()
        .unwrap();
    assert!(output.status.success(), "git {args:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

#[test]
fn a_push_to_a_git_server_runs_and_its_commit_shows_that() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let (heard, api) = gitea(&runtime);
    let fleet = Fleet::start(1);
    let server = fleet.servers();
    let tenon = |args: &[&str]| {
        fleet.tenon.tenon(&[args, &["--server", &server]].concat()).expect(0).stdout
    };

    let served = fleet.tenon.dir().join("team/app.git");
    std::fs::create_dir_all(&served).unwrap();
    git(&served, &["init", "--quiet", "--bare", "--initial-branch=main", "."]);
    let url = format!("file://{}", served.display());
    let secret = fleet.tenon.file("secret", "open-sesame\n");
    let token = fleet.tenon.file("token", "token-of-gitea\n");
    let (secret, token) = (secret.to_str().unwrap(), token.to_str().unwrap());
    let added = tenon(&[
        "repos",
        "add",
        &url,
        "--forge",
        "gitea",
        "--api",
        &api,
        "--token-file",
        token,
        "--secret-file",
        secret,
        "--poll",
        "1s",
    ]);
    assert!(added.contains("/v1/hooks/app") && !added.contains("open-sesame"), "{added}");
    let hook = served.join("hooks/post-receive");
    std::fs::write(&hook, tenon(&["repos", "hook", "app"])).unwrap();
    std::fs::set_permissions(&hook, std::fs::Permissions::from_mode(0o755)).unwrap();
    std::fs::copy(secret, served.join("hooks/tenon-secret")).unwrap();

    let work = fleet.tenon.dir().join("work");
    std::fs::create_dir_all(work.join(".tekton")).unwrap();
    git(&work, &["init", "--quiet", "--initial-branch=main", "."]);
    std::fs::write(work.join(".tekton/run.yaml"), RUN).unwrap();
    std::fs::write(work.join(".tekton/pipeline.yaml"), PIPELINE).unwrap();
    git(&work, &["add", "--all"]);
    git(&work, &["commit", "--quiet", "--message=Build it"]);
    git(&work, &["push", "--quiet", &url, "main"]);
    let commit = git(&work, &["rev-parse", "HEAD"]);

    let path = format!("/repos/team/app/statuses/{commit}");
    let states = || -> Vec<Value> {
        let heard = heard.lock().unwrap();
        heard.iter().filter(|(at, _)| *at == path).map(|(_, body)| body.clone()).collect()
    };
    wait_until("the commit to be good", || states().iter().any(|it| it["state"] == "success"));
    let last = states().into_iter().find(|status| status["state"] == "success").unwrap();
    assert_eq!(last["context"], "Pipelines as Code CI / build");
    let runs: Value = serde_json::from_str(&tenon(&["runs", "list", "-o", "json"])).unwrap();
    let runs = runs.as_array().unwrap();
    assert_eq!(runs.len(), 1, "the hook and the look tell of one commit: {runs:#?}");
    let id = runs[0]["id"].as_str().unwrap();
    assert!(last["target_url"].as_str().unwrap().ends_with(&format!("/runs/{id}")), "{last}");
    assert!(tenon(&["logs", id]).contains(&format!("built {commit}")));
    let deliveries = tenon(&["repos", "deliveries", "app"]);
    assert!(deliveries.contains("push to main") && deliveries.contains(id), "{deliveries}");

    // Resetting a branch also counts as a push.
    let count = || {
        let runs: Value = serde_json::from_str(&tenon(&["runs", "list", "-o", "json"])).unwrap();
        runs.as_array().unwrap().len()
    };
    git(&work, &["commit", "--quiet", "--allow-empty", "--message=Change it"]);
    git(&work, &["push", "--quiet", &url, "main"]);
    wait_until("a run of the next commit", || count() == 2);
    git(&work, &["push", "--quiet", "--force", &url, "HEAD^:main"]);
    wait_until("another run of the first commit", || count() == 3);

    // A schedule starts the same files.
    let files = work.join(".tekton/pipeline.yaml").display().to_string();
    let nightly =
        ["schedules", "add", "0 3 * * *", "-f", &files, "-p", "commit=x", "--name", "nightly"];
    let made = tenon(&[&nightly[..], &["--zone", "Europe/Berlin"]].concat());
    assert!(made.contains("nightly  0 3 * * *  Europe/Berlin"), "{made}");
    tenon(&["schedules", "pause", "nightly"]);
    assert!(tenon(&["schedules", "list"]).contains("paused"));
    tenon(&["schedules", "remove", "nightly"]);
    let wrong = ["schedules", "add", "0 3 * *", "-f", &files, "--server", &server];
    let wrong = fleet.tenon.tenon(&wrong).expect(2);
    assert!(wrong.stderr.contains("invalid/cron"), "{}", wrong.stderr);
    assert_eq!(count(), 3, "each push was told of twice");
}
