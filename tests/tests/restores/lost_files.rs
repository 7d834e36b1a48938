//! Tests of claims, artifacts and cached tasks whose files are lost.

use std::fs;

use axum::http::StatusCode;
use serde_json::Value;
use tenon_tests::fleet::Fleet;
use tenon_tests::{Tenon, wait_until};

use super::{SHORT_LEASES, restore, start_again};

/// A run that appends its name to a file in a claim, prints the file, and saves it as an artifact.
const BUILD: &str = "
apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {name: NAME, annotations: {tenon.dev/artifacts: builds}}
spec:
  workspaces: [{name: w, persistentVolumeClaim: {claimName: cache}}]
  taskSpec:
    workspaces: [{name: w}]
    steps:
    - name: s
      image: busybox
      workingDir: $(workspaces.w.path)
      script: echo NAME >> builds; echo builds $(cat builds)
";

const CACHED: &str = "
apiVersion: tekton.dev/v1
kind: Pipeline
metadata: {name: cached}
spec:
  workspaces: [{name: w}]
  tasks:
  - name: make
    workspaces: [{name: w}]
    taskSpec:
      metadata: {annotations: {tenon.dev/cache: 'true'}}
      workspaces: [{name: w}]
      steps: [{name: s, image: busybox, script: echo built > $(workspaces.w.path)/app}]
  - name: use
    runAfter: [make]
    workspaces: [{name: w}]
    taskSpec:
      workspaces: [{name: w}]
      steps: [{name: s, image: busybox, script: cat $(workspaces.w.path)/app}]
";

/// Starts a cluster whose claim `cache` contains the build `one`.
fn start_with_claim(tenon: Tenon, options: &[&str], snapshots: &str) -> Fleet {
    let fleet = Fleet::start_on(tenon, 1, &[&SHORT_LEASES[..], options].concat());
    fleet.ask(&["claims", "create", "cache", "--snapshots", snapshots]).expect(0);
    assert_eq!(build(&fleet, "one"), ["builds one"]);
    fleet
}

fn build(fleet: &Fleet, name: &str) -> Vec<String> {
    fleet.run(&BUILD.replace("NAME", name), &["-o", "json"]).expect(0).log()
}

/// Checks that no build starts until the claim is removed and created again.
fn assert_must_be_given_up(fleet: &Fleet, name: &str) {
    let output = fleet.run(&BUILD.replace("NAME", "refused"), &["-o", "json", "--timeout", "20s"]);
    let end = output.events().pop().unwrap();
    assert_eq!((&end["status"], &end["reason"]), (&"infrafailed".into(), &"claim/lost".into()));
    assert_eq!(claim_state(fleet), "lost");
    fleet.ask(&["claims", "remove", "cache"]).expect(0);
    fleet.ask(&["claims", "create", "cache"]).expect(0);
    assert_eq!(build(fleet, name), [format!("builds {name}")]);
}

fn claim_state(fleet: &Fleet) -> Value {
    fleet.json(&["claims", "show", "cache"])["state"].clone()
}

/// Kills the agent, and starts one with another name and an empty disk.
fn replace_agent(fleet: &mut Fleet, name: &str) {
    fleet.agent = None;
    fleet.agent = Some(fleet.agent(name));
}

#[test]
fn files_that_a_backup_lacks_are_lost_until_somebody_copies_them() {
    let mut fleet = start_with_claim(Tenon::host(), &[], "task-end");
    fleet.ask(&["cluster", "backup", "saved"]).expect(0);
    let (blobs, kept) = (fleet.tenon.dir().join("c1/blobs"), fleet.tenon.dir().join("kept"));
    fs::rename(&blobs, &kept).unwrap();
    fleet.agent = None;
    restore(&mut fleet, "saved");

    assert_eq!(claim_state(&fleet), "lost");
    assert_eq!(fleet.json(&["artifacts", "list"])[0]["lost"], true);
    assert!(fleet.ask(&["artifacts", "list"]).stdout.contains(" lost "));
    let refused = fleet.ask(&["artifacts", "download", "one"]);
    assert!(refused.stderr.contains("tenon runs rerun"), "{refused:?}");

    fleet.coordinators[0].kill();
    fs::remove_dir_all(&blobs).unwrap();
    fs::rename(&kept, &blobs).unwrap();
    start_again(&mut fleet);
    assert_eq!(claim_state(&fleet), "saved");
    fleet.ask(&["artifacts", "download", "one"]).expect(0);
    replace_agent(&mut fleet, "a2");
    assert_eq!(build(&fleet, "two"), ["builds one two"]);
}

#[test]
fn an_agent_that_still_has_a_lost_claim_saves_it_again() {
    let mut fleet = start_with_claim(Tenon::host(), &[], "task-end");
    fleet.ask(&["cluster", "backup", "saved"]).expect(0);
    restore(&mut fleet, "saved");
    assert_eq!(claim_state(&fleet), "lost");
    assert_eq!(build(&fleet, "two"), ["builds one two"]);
    assert_eq!(claim_state(&fleet), "saved");
    replace_agent(&mut fleet, "a2");
    assert_eq!(build(&fleet, "three"), ["builds one two three"]);

    // Without that agent, nothing has the files.
    restore(&mut fleet, "saved");
    assert_must_be_given_up(&fleet, "four");
}

#[test]
fn no_task_starts_if_the_only_copy_of_its_claim_is_gone() {
    let mut fleet = start_with_claim(Tenon::host(), &[], "never");
    fleet.agent = None;
    fs::remove_dir_all(fleet.tenon.state_dir().join("agents/a1/runs")).unwrap();
    fleet.agent = Some(fleet.agent("a1"));
    assert_must_be_given_up(&fleet, "two");
    assert_eq!(build(&fleet, "three"), ["builds two three"]);
}

#[test]
fn a_task_notices_that_the_object_store_has_lost_its_claim() {
    let tenon = Tenon::host();
    let store = tenon.dir().join("store");
    let url = format!("file://{}", store.display());
    let mut fleet = start_with_claim(tenon, &["--blobs", &url], "task-end");
    fs::remove_dir_all(store.join("packs")).unwrap();

    // The task is the first to notice the loss.
    replace_agent(&mut fleet, "a2");
    assert_must_be_given_up(&fleet, "two");
    assert_eq!(claim_state(&fleet), "saved");

    assert_ne!(fleet.ask(&["artifacts", "download", "one"]).code, 0);
    wait_until("the mark", || fleet.json(&["artifacts", "list", "one"])[0]["lost"] == true);
}

#[test]
fn a_cached_task_without_its_files_runs_again() {
    let mut fleet = Fleet::start_on(Tenon::docker(), 1, &SHORT_LEASES);
    let cache_status = |fleet: &Fleet| {
        let events = fleet.run(CACHED, &["-w", "w=claim", "-o", "json"]).expect(0).events();
        let end = events.iter().find(|event| event["kind"] == "task-end").unwrap();
        end["cache"]["status"].clone()
    };
    assert_eq!(cache_status(&fleet), "stored");
    fleet.ask(&["cluster", "backup", "saved"]).expect(0);
    restore(&mut fleet, "saved");
    assert_eq!(cache_status(&fleet), "stored");
    assert_eq!(cache_status(&fleet), "hit");
}

#[test]
fn a_new_coordinator_takes_over_the_claims_and_artifacts_of_the_old_one() {
    let mut fleet = start_with_claim(Tenon::host(), &[], "task-end");
    fleet.coordinators.push(fleet.coordinator("c2", "127.0.0.1:0"));
    fleet.ask(&["cluster", "add", &fleet.coordinators[1].url]).expect(0);
    fleet.ask(&["cluster", "transfer", "c2"]).expect(0);
    wait_until("the agent to follow", || fleet.said_by("a1").contains(&fleet.coordinators[1].url));
    fleet.ask(&["cluster", "remove", "c1"]).expect(0);
    fleet.coordinators.remove(0).kill();
    fleet.ask(&["artifacts", "download", "one"]).expect(0);

    // The agent was only started with the address of the old coordinator.
    assert_eq!(build(&fleet, "two"), ["builds one two"]);
    fleet.ask(&["artifacts", "download", "two"]).expect(0);

    fleet.agent = None;
    fleet.coordinators[0].end(rustix::process::Signal::TERM);
    start_again(&mut fleet);
    assert_eq!(fleet.json(&["cluster", "status"])["members"].as_array().unwrap().len(), 1);
    replace_agent(&mut fleet, "a2");
    assert_eq!(build(&fleet, "three"), ["builds one two three"]);
}

#[test]
fn credentials_that_cannot_list_the_bucket_are_reported_at_the_start() {
    // Without the right to list, S3 accepts uploads, but denies requests for missing objects.
    let s3 = axum::routing::put(async || [("etag", "1")]).fallback(async || StatusCode::FORBIDDEN);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
    let tenon = Tenon::host()
        .with_env("AWS_ENDPOINT_URL", &format!("http://{}", listener.local_addr().unwrap()))
        .with_env("AWS_ALLOW_HTTP", "true")
        .with_env("AWS_ACCESS_KEY_ID", "id")
        .with_env("AWS_SECRET_ACCESS_KEY", "secret");
    runtime.spawn(axum::serve(listener, axum::Router::new().route("/{*key}", s3)).into_future());

    let fleet = Fleet::start_on(tenon, 1, &["--blobs", "s3://bucket/tenon"]);
    let advice = "check --blobs, and that its credentials can list";
    wait_until("the warning", || fleet.said_by("c1").contains(advice));
    let status = fleet.ask(&["cluster", "status"]).expect(0).stdout;
    assert!(status.contains("cannot store files") && status.contains(advice), "{status}");
}
