//! Tests that steps get ID tokens which an independent library accepts.

use std::fs;
use std::process::Command;

use serde_json::{Value, json};
use tenon_tests::fleet::Fleet;
use tenon_tests::{Tenon, http_get, wait_until};

use super::verify;
use crate::repositories::world::{World, runs};

/// Fails if the token is empty, and otherwise prints it in a form that is not masked.
const REVEAL: &str = "test -s /id/token; echo \"token=$(sed 's/./&,/g' /id/token)\"";

fn task_spec(script: &str, lifetime: u32) -> Value {
    let token = json!({"audience": "vault", "path": "token", "expirationSeconds": lifetime});
    json!({
        "results": [{"name": "copy"}],
        "volumes": [{"name": "id", "projected": {"sources": [{"serviceAccountToken": token}]}}],
        "steps": [{"name": "s", "image": "busybox", "script": script,
            "volumeMounts": [{"name": "id", "mountPath": "/id"}]}],
    })
}

/// Returns a TaskRun whose metadata falsely claims that it is a task of a push's pipeline.
fn task_run(script: &str, lifetime: u32) -> String {
    let forged = json!({
        "pipelinesascode.tekton.dev/repository": "app", "pipelinesascode.tekton.dev/branch": "main",
    });
    let run = json!({
        "apiVersion": "tekton.dev/v1", "kind": "TaskRun",
        "metadata": {"generateName": "deploy-", "annotations": forged,
            "labels": {"tekton.dev/pipelineTask": "deploy"}},
        "spec": {"taskSpec": task_spec(script, lifetime)},
    });
    run.to_string()
}

/// Returns the tokens that [`REVEAL`] has printed.
fn revealed_tokens(log: &str) -> Vec<String> {
    let tokens = log.lines().filter_map(|line| line.split_once("token=e,y,"));
    tokens.map(|(_, rest)| format!("ey{}", rest.replace(',', ""))).collect()
}

fn enable(fleet: &Fleet) -> String {
    let issuer = fleet.coordinators[0].url.clone();
    fleet.ask(&["id-tokens", "set", "--issuer", &issuer]).expect(0);
    issuer
}

fn issue_token(fleet: &Fleet) -> String {
    let log = fleet.run(&task_run(REVEAL, 600), &["-o", "json"]).expect(0).log();
    revealed_tokens(&log.join("\n")).remove(0)
}

#[test]
fn a_token_is_valid_masked_and_renewed_even_after_a_restart_of_the_agent() {
    let mut fleet = Fleet::start(1);
    let issuer = enable(&fleet);
    let wait = "last=$(cat /id/token); while [ $last = $(cat /id/token) ]; do sleep 0.2; done";
    let script = format!(
        "first=$(cat /id/token); {REVEAL}; {wait}; echo renewed; {wait}; {REVEAL}
         echo first $first, last $last, current $(cat /id/token)
         cp /id/token $(results.copy.path)"
    );
    fleet.run(&task_run(&script, 10), &["--detach"]).expect(0);
    let run = fleet.json(&["runs", "list"])[0]["id"].as_str().unwrap().to_owned();
    wait_until("the first renewal", || fleet.ask(&["logs", &run]).stdout.contains("renewed"));
    fleet.restart_agent();
    let log = fleet.ask(&["logs", &run, "--follow"]).expect(0).stdout;

    assert!(log.contains("first ***, last ***, current ***"), "{log}");
    let objects = fleet.ask(&["runs", "show", &run, "-o", "yaml"]).expect(0).stdout;
    assert!(objects.contains("***") && !objects.contains("eyJ"), "{objects}");
    let tokens = revealed_tokens(&log);
    let [first, last] = [0, 1].map(|index| verify(&tokens[index], &issuer, "vault").unwrap());
    assert_ne!(first["jti"], last["jti"]);
    assert_eq!(first["exp"].as_i64().unwrap() - first["iat"].as_i64().unwrap(), 10);
    assert_eq!([&last["sub"], &last["run_id"], &last["alg"]], ["ns:default:manual", &run, "ES256"]);
    assert!(["repository", "ref", "task"].iter().all(|claim| last[claim].is_null()), "{last}");
    assert_eq!(verify(&tokens[0], &issuer, "another-audience"), None);
}

#[test]
fn an_admin_rotates_and_exports_the_keys() {
    let fleet = Fleet::start(1);
    let issuer = enable(&fleet);
    let rotated = fleet.json(&["id-tokens", "rotate"]);
    assert_eq!([&rotated["keys"][0]["state"], &rotated["keys"][1]["state"]], ["current", "next"]);
    let old_token = issue_token(&fleet);
    assert!(verify(&old_token, &issuer, "vault").is_some());

    let key = fleet.tenon.file("rsa.pem", "not a key").display().to_string();
    let rotate = ["id-tokens", "rotate", "--now", "--key-file", &key];
    assert!(fleet.ask(&rotate).expect(2).stderr.contains("invalid/key"));
    let generated = Command::new("openssl").args(["genrsa", "-out", &key, "2048"]).output();
    assert!(generated.unwrap().status.success());
    fleet.ask(&rotate).expect(0);
    assert_eq!(verify(&issue_token(&fleet), &issuer, "vault").unwrap()["alg"], "RS256");
    assert_eq!(verify(&old_token, &issuer, "vault"), None);
    assert!(fleet.ask(&["id-tokens", "rotate"]).expect(2).stderr.contains("--key-file"));

    let public = fleet.tenon.dir().join("public");
    let outside = fleet.tenon.file("outside", "private");
    fs::create_dir_all(public.join(".well-known")).unwrap();
    std::os::unix::fs::symlink(&outside, public.join(".well-known/jwks.json")).unwrap();
    fleet.ask(&["id-tokens", "export", public.to_str().unwrap()]).expect(0);
    assert_eq!(fs::read_to_string(outside).unwrap(), "private");
    for path in [".well-known/openid-configuration", ".well-known/jwks.json"] {
        let served = http_get(issuer.strip_prefix("http://").unwrap(), &format!("/{path}"));
        assert!(served.unwrap().contains(&fs::read_to_string(public.join(path)).unwrap()));
    }
}

#[test]
fn a_failed_step_explains_why_its_token_is_missing() {
    let run = task_run(REVEAL, 600);
    let local = Tenon::host().run(&run, &["-o", "json"]).expect(5);
    assert!(local.stdout.contains("only a cluster can issue ID tokens"), "{local:?}");
    let on_cluster = Fleet::start(1).run(&run, &["-o", "json"]).expect(5);
    assert!(on_cluster.stdout.contains("tenon id-tokens set --issuer"), "{on_cluster:?}");
}

/// Returns a PipelineRun for pushes and pull requests. Its Task is a remote reference.
fn pipeline_run(world: &World) -> String {
    let task = json!({
        "apiVersion": "tekton.dev/v1", "kind": "Task", "metadata": {"name": "reveal"},
        "spec": task_spec(REVEAL, 600),
    });
    world.knows("/task.yaml", task.to_string());
    let url = format!("{}/task.yaml", world.forge.url);
    let reference = json!({"resolver": "http", "params": [{"name": "url", "value": url}]});
    let run = json!({
        "apiVersion": "tekton.dev/v1", "kind": "PipelineRun",
        "metadata": {"name": "release", "annotations": {
            "pipelinesascode.tekton.dev/on-event": "[push, pull_request]",
            "pipelinesascode.tekton.dev/on-target-branch": "[main]",
        }},
        "spec": {
            "pipelineSpec": {"tasks": [{"name": "deploy", "taskRef": reference}]},
            "taskRunSpecs": [{"pipelineTaskName": "deploy",
                "metadata": {"labels": {"tekton.dev/pipelineTask": "forged"}}}],
        },
    });
    serde_json::to_string_pretty(&run).unwrap()
}

#[test]
fn the_subject_names_the_verified_event_and_forks_need_permission() {
    let world = World::start();
    let issuer = enable(&world.fleet);
    let app = world.repository("app", &[], &[(".tekton/release.yaml", &pipeline_run(&world))]);
    let prefix = format!("ns:default:repo:{}/o/app@1", world.forge.address().replace(':', "%3A"));
    let claims_of = |run: &str| {
        world.ended(run);
        verify(revealed_tokens(&world.log(run)).first()?, &issuer, "vault")
    };
    let claims_after = |delivery: Value| claims_of(runs(&delivery)[0].1);

    let commit = app.commit("main", &[], "Release");
    let push = claims_after(app.tells("push", &app.push("main", "0000", &commit))).unwrap();
    assert_eq!(push["sub"], format!("{prefix}:ref:refs/heads/main"));
    assert_eq!([&push["commit"], &push["pipeline"], &push["task"]], [&commit, "release", "deploy"]);
    let path = format!("/v1/runs/{}/rerun", push["run_id"].as_str().unwrap());
    let rerun = world.client.ask("POST", &path, "", "").json();
    assert_eq!(claims_of(rerun["run"]["id"].as_str().unwrap()).unwrap()["sub"], push["sub"]);

    app.commit("topic-1", &[], "Change by a member");
    let request = claims_after(app.changed("opened", &app.request(1, "main", &[]))).unwrap();
    assert_eq!(request["sub"], format!("{prefix}:pull_request"));
    let retest = claims_after(app.said(1, "MEMBER", "/test", "created")).unwrap();
    assert_eq!(retest["sub"], request["sub"]);

    app.commit("topic-2", &[], "Change in a fork");
    let mut from_fork = app.request(2, "main", &[]);
    let authors_fork = format!("{}/octocat/app", world.forge.url);
    from_fork["head"]["repo"] = json!({"id": 2, "html_url": authors_fork});
    assert_eq!(claims_after(app.changed("opened", &from_fork)), None);
    world.fleet.ask(&["id-tokens", "set", "--allow-forks", "app"]).expect(0);
    let allowed = claims_after(app.changed("reopened", &from_fork)).unwrap();
    assert_eq!(allowed["sub"], format!("{prefix}:fork_pull_request"));

    world.fleet.ask(&["repos", "remove", "app"]).expect(0);
    let rerun = world.client.ask("POST", &path, "", "").json();
    assert_eq!(claims_of(rerun["run"]["id"].as_str().unwrap()), None);
}

#[test]
fn a_push_that_was_found_by_polling_has_the_same_subject() {
    let world = World::start();
    let issuer = enable(&world.fleet);
    world.knows("/api/v3/repos/o/app", r#"{"id": 1}"#);
    let options = ["--forge", "github", "--poll", "1s"];
    let app = world.repository("app", &options, &[(".tekton/run.yaml", &pipeline_run(&world))]);
    let first_run = || world.fleet.json(&["runs", "list"])[0]["id"].as_str().map(str::to_owned);
    // The first poll only records the branches, so the test pushes until a poll finds a change.
    wait_until("a run for a push without a webhook", || {
        app.commit("main", &[], "Release");
        std::thread::park_timeout(std::time::Duration::from_millis(500));
        first_run().is_some()
    });
    let run = first_run().unwrap();
    world.ended(&run);
    let claims = verify(&revealed_tokens(&world.log(&run))[0], &issuer, "vault").unwrap();
    assert!(claims["sub"].as_str().unwrap().ends_with("/o/app@1:ref:refs/heads/main"), "{claims}");
}
