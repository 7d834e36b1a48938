//! Tests which runs get the credentials of a ServiceAccount, and where their steps find them.

use serde_json::{Value, json};

use super::reviews::push_to_fork;
use super::world::{World, runs};

const TOKEN: &str = "token-of-the-deployer";
const CONNECTED: &str = "<api.example.test:6443 shop *** 21 3>";
const NOT_CONNECTED: &str = "<: nothing>";

/// Returns a Pipeline whose task prints the address, the namespace, the token and its length, and
/// the number of lines of the CA.
fn probe() -> Value {
    let script = r#"d=/var/run/secrets/kubernetes.io/serviceaccount
        found=nothing
        [ -s $d/token ] && found="$(cat $d/namespace) $(cat $d/token) $(wc -c < $d/token) $(wc -l < $d/ca.crt)"
        echo "<$KUBERNETES_SERVICE_HOST:$KUBERNETES_SERVICE_PORT $found>""#;
    json!({"tasks": [{"name": "t", "taskSpec": {"steps": [{"image": "busybox", "script": script}]}}]})
}

fn pipeline_run(template: &Value) -> String {
    let annotations = json!({
        "pipelinesascode.tekton.dev/on-event": "[push, pull_request]",
        "pipelinesascode.tekton.dev/on-target-branch": "[refs/heads/*]",
    });
    json!({"apiVersion": "tekton.dev/v1", "kind": "PipelineRun",
        "metadata": {"generateName": "deploy-", "annotations": annotations},
        "spec": {"taskRunTemplate": template, "pipelineSpec": probe()}})
    .to_string()
}

fn connect(world: &World, options: &[&str]) {
    let kubeconfig = json!({
        "current-context": "shop",
        "contexts": [{"name": "shop", "context": {"cluster": "c", "user": "u", "namespace": "shop"}}],
        "clusters": [{"name": "c", "cluster":
            {"server": "https://api.example.test:6443", "certificate-authority": "ca.crt"}}],
        "users": [{"name": "u", "user": {"token": TOKEN}}],
    });
    world
        .fleet
        .tenon
        .file("ca.crt", "-----BEGIN CERTIFICATE-----\nAA\n-----END CERTIFICATE-----\n");
    world.fleet.tenon.file("kubeconfig", &kubeconfig.to_string());
    let connect = ["service-accounts", "connect", "deployer", "--kubeconfig", "kubeconfig"];
    world.fleet.ask(&[&connect, options].concat()).expect(0);
}

/// Creates an object through the Kubernetes API, as `kubectl create` does.
fn create(world: &World, path: &str, object: &Value) {
    let headers = "Content-Type: application/json\r\n";
    let created = world.client.ask("POST", path, headers, &object.to_string()).json();
    assert_eq!(created["kind"], object["kind"], "{created}");
}

#[track_caller]
fn assert_prints(world: &World, run: &str, expected: &str) {
    let (ended, log) = (world.ended(run), world.log(run));
    assert!(log.contains(expected) && !log.contains(TOKEN), "{log}\n{ended}");
}

#[test]
fn steps_find_the_connection_of_their_service_account_where_a_pod_has_it() {
    let world = World::start();
    let prints = |template: Value, expected: &str| {
        let log = world.fleet.run(&pipeline_run(&template), &["-o", "json"]).expect(0).log();
        assert!(log.iter().any(|line| line.contains(expected)), "{template}: {log:?}");
    };
    let deployer = json!({"serviceAccountName": "deployer"});
    let with_automount = |automount: bool| {
        let pod = json!({"automountServiceAccountToken": automount});
        json!({"serviceAccountName": "deployer", "podTemplate": pod})
    };
    connect(&world, &[]);
    assert_eq!(world.fleet.json(&["service-accounts", "list"])[0]["name"], "deployer");
    prints(deployer.clone(), CONNECTED);
    prints(json!({}), NOT_CONNECTED);
    prints(with_automount(false), NOT_CONNECTED);

    let account = json!({"apiVersion": "v1", "kind": "ServiceAccount",
        "metadata": {"name": "deployer"}, "automountServiceAccountToken": false});
    create(&world, "/api/v1/namespaces/default/serviceaccounts", &account);
    prints(deployer, NOT_CONNECTED);
    prints(with_automount(true), CONNECTED);

    world.fleet.ask(&["service-accounts", "disconnect", "deployer"]).expect(0);
    prints(with_automount(true), NOT_CONNECTED);
}

#[test]
fn forks_and_other_branches_do_not_get_a_connection() {
    let world = World::start();
    let file = pipeline_run(&json!({"serviceAccountName": "deployer"}));
    let app = world.repository("app", &["--forge", "github"], &[(".tekton/run.yaml", &file)]);
    connect(&world, &[]);
    push_to_fork(&world, &app, 1, ("eve", 42));
    let approved = app.said(1, "MEMBER", "/ok-to-test", "created");
    assert_prints(&world, runs(&approved)[0].1, NOT_CONNECTED);

    connect(&world, &["--repository", "app", "--branch", "main"]);
    app.commit("topic-2", &[], "Try it");
    for (branch, expected) in [("main", CONNECTED), ("topic-2", NOT_CONNECTED)] {
        let run = world.fleet.json(&["repos", "start", "app", "--branch", branch]);
        assert_prints(&world, run["id"].as_str().unwrap(), expected);
    }
}

#[test]
fn a_stored_disable_creds_init_withholds_git_credentials_from_all_runs() {
    let world = World::start();
    let files = r#"
{apiVersion: v1, kind: Secret, type: kubernetes.io/basic-auth, stringData: {username: someone, password: a-password},
 metadata: {name: git, annotations: {tekton.dev/git-0: "https://git.example.test"}}}
---
{apiVersion: v1, kind: ServiceAccount, metadata: {name: default}, secrets: [{name: git}]}
---
{apiVersion: tekton.dev/v1, kind: TaskRun, metadata: {generateName: clone-},
 spec: {taskSpec: {steps: [{image: busybox, script: "test -e /tekton/creds/.git-credentials"}]}}}
"#;
    world.fleet.run(files, &[]).expect(0);

    // The flag of an older Tekton release does not invalidate the others.
    let flags = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "feature-flags"},
        "data": {"disable-creds-init": "true", "disable-affinity-assistant": "false"}});
    let path = "/api/v1/namespaces/tekton-pipelines/configmaps/feature-flags";
    let headers = "Content-Type: application/merge-patch+json\r\n";
    let stored = world.client.ask("PATCH", path, headers, &flags.to_string()).json();
    assert_eq!(stored["data"]["disable-creds-init"], "true", "{stored}");
    world.fleet.run(files, &[]).expect(5);
}

#[test]
fn a_stored_coschedule_lets_the_tasks_of_all_runs_bind_several_claims() {
    let world = World::start();
    let run = r#"
{apiVersion: tekton.dev/v1, kind: TaskRun, metadata: {generateName: two-}, spec: {
 workspaces: [{name: a, volumeClaimTemplate: {spec: {}}}, {name: b, volumeClaimTemplate: {spec: {}}}],
 taskSpec: {workspaces: [{name: a}, {name: b}],
  steps: [{image: busybox, script: "touch $(workspaces.a.path)/a $(workspaces.b.path)/b"}]}}}
"#;
    world.fleet.run(run, &[]).expect(4);
    world.fleet.run(run, &["--feature-flag", "coschedule=disabled"]).expect(0);

    let flags = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "feature-flags"},
        "data": {"coschedule": "pipelineruns"}});
    let path = "/api/v1/namespaces/tekton-pipelines/configmaps/feature-flags";
    let headers = "Content-Type: application/merge-patch+json\r\n";
    world.client.ask("PATCH", path, headers, &flags.to_string());
    world.fleet.run(run, &[]).expect(0);
}
