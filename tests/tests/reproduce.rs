//! A developer repeats a failed task of a cluster on their own machine.

use std::fs;
use std::process::Command;

use serde_json::Value;
use tenon_tests::process::Process;
use tenon_tests::terminal::Terminal;
use tenon_tests::{Tenon, finish};

use crate::repositories::world::{World, runs};
use crate::resolvers::git::run as git;
use crate::support::secured::SecuredCluster;

/// The task `test` damages the workspace, and a `finally` task then changes it again.
const PULL_REQUEST: &str = "apiVersion: tekton.dev/v1
kind: PipelineRun
metadata:
  name: ci
  annotations:
    pipelinesascode.tekton.dev/on-event: '[pull_request]'
    pipelinesascode.tekton.dev/on-target-branch: '[main]'
    tenon.dev/checkout: source
spec:
  taskRunTemplate: {podTemplate: {hostNetwork: true}}
  workspaces: [{name: source, volumeClaimTemplate: {spec: {}}}]
  pipelineSpec:
    workspaces: [{name: source}]
    tasks:
    - name: build
      workspaces: [{name: source}]
      taskSpec:
        workspaces: [{name: source}]
        results: [{name: id}]
        steps:
        - image: busybox
          script: cat /proc/sys/kernel/random/uuid | tee /workspace/source/built $(results.id.path)
    - name: test
      retries: 1
      workspaces: [{name: source}]
      params: [{name: id, value: $(tasks.build.results.id)}]
      matrix: {params: [{name: currency, value: [euro]}]}
      taskSpec:
        params: [{name: id}, {name: currency}]
        workspaces: [{name: source}]
        stepTemplate: {image: busybox, workingDir: /workspace/source}
        steps:
        - name: check
          env: [{name: ID, value: $(params.id)}]
          script: |
            echo \"price $(cat price*) $(params.currency), build $(cat built), result $ID\"
            rm built
            test $(cat price) = 10
    finally:
    - name: clean
      workspaces: [{name: source}]
      taskSpec:
        workspaces: [{name: source}]
        steps: [{image: busybox, script: rm /workspace/source/price}]
";

#[test]
fn a_red_pull_request_is_reproduced_examined_and_fixed_in_the_checkout() {
    let tenon = Tenon::docker().with_env("TENON_AGENT_ALLOW_HOST_NETWORK", "true");
    let world = World::start_on(tenon);
    let files = [(".tekton/ci.yaml", PULL_REQUEST), ("price", "10")];
    let shop = world.repository("shop", &["--forge", "github"], &files);
    shop.commit("topic-1", &[("price", "12")], "Raise the price");
    let delivery = shop.changed("opened", &shop.request(1, "main", &[]));
    let id = runs(&delivery)[0].1;
    assert_eq!(world.ended(id)["status"], "failed");
    let log = world.log(id);
    let line = log.lines().find_map(|line| Some(&line[line.find("price 12 euro")?..])).unwrap();
    let shown = world.fleet.ask(&["runs", "show", id]).expect(0).stderr;
    assert!(shown.contains("tenon runs reproduce "), "{shown}");

    let server = world.fleet.servers();
    let command = |more: &[&str]| -> Command {
        let mut command =
            world.fleet.tenon.command(&["runs", "reproduce", id, "--server", &server]);
        command.args(more).current_dir(&shop.work);
        command
    };
    let reproduce = |more: &[&str]| finish(command(more).spawn().unwrap());

    // The agent's permissions do not apply to the developer's machine.
    let refused = reproduce(&[]).expect(5);
    assert!(refused.stdout.contains("--allow-host-network"), "{}", refused.stdout);
    assert!(refused.stderr.contains("ended here with the reason"), "{}", refused.stderr);

    // The files and the result are those of the cluster's build, which does not run again.
    let again = reproduce(&["--allow-host-network", "-o", "yaml"]).expect(5);
    assert!(again.stdout.contains("image: sha256:"), "{}", again.stdout);
    assert!(!again.stderr.contains("differs from"), "{}", again.stderr);
    let mut terminal = Terminal::start(command(&["--allow-host-network", "--shell"]));
    terminal.until("this shell has the same environment");
    terminal.type_in("echo \"in the shell: $(cat price)\"; exit\n");
    terminal.until("in the shell: 12");
    terminal.until("task test failed here too");
    assert!(terminal.seen().contains(line), "{line}\n{}", terminal.seen());
    terminal.finish().expect(5);

    fs::write(shop.work.join("price"), "10").unwrap();
    fs::write(shop.work.join("price-note"), " (new)").unwrap();
    let status = git(&shop.work, &["status", "--porcelain"]);
    let fixed = reproduce(&["--allow-host-network", "--changes"]).expect(0);
    assert!(fixed.stdout.contains(&line.replace("12 euro", "10 (new) euro")), "{}", fixed.stdout);
    assert!(fixed.stderr.contains("to 2 files: price, price-note"), "{}", fixed.stderr);
    assert_eq!(git(&shop.work, &["status", "--porcelain"]), status);
    let copies = world.fleet.tenon.state_dir().join("kept/copies");
    assert_eq!(fs::read_dir(copies).unwrap().count(), 0);
}

/// The second row of `test` fails. It gets a Secret directly, in a result, in a param and in a
/// propagated param.
const WITH_SECRETS: &str = "apiVersion: v1
kind: Secret
metadata: {name: npm}
stringData: {token: token-of-the-cluster, login: login-of-the-cluster, key: key-of-the-cluster, pin: pin-of-the-cluster}
---
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: ci}
spec:
  params: [{name: key, value: key-of-the-cluster}, {name: pin, value: pin-of-the-cluster}]
  workspaces: [{name: source, volumeClaimTemplate: {spec: {}}}]
  pipelineSpec:
    params: [{name: key}]
    workspaces: [{name: source}]
    tasks:
    - name: login
      workspaces: [{name: source}]
      taskSpec:
        workspaces: [{name: source}]
        results: [{name: login}]
        steps:
        - image: busybox
          env: [{name: LOGIN, valueFrom: {secretKeyRef: {name: npm, key: login}}}]
          script: printf %s $LOGIN >$(results.login.path); echo before >/workspace/source/state
    - name: test
      workspaces: [{name: source}]
      params: [{name: login, value: $(tasks.login.results.login)}, {name: key, value: $(params.key)}]
      matrix: {params: [{name: code, value: ['0', '3']}]}
      taskSpec:
        params: [{name: login}, {name: key}, {name: code}]
        workspaces: [{name: source, readOnly: true}]
        steps:
        - image: busybox
          env: [{name: TOKEN, valueFrom: {secretKeyRef: {name: npm, key: token}}}]
          script: |
            echo $TOKEN $(params.login) $(params.key) $(cat /workspace/source/state) | tr a-z- A-Z_
            echo $(params.pin) | tr a-z- A-Z_
            exit $(params.code)
    finally:
    - name: clean
      workspaces: [{name: source}]
      taskSpec:
        workspaces: [{name: source}]
        steps: [{image: busybox, script: echo after >/workspace/source/state}]
";

#[test]
fn a_submitter_reproduces_a_row_of_a_matrix_with_their_own_secrets() {
    let cluster = SecuredCluster::start(Tenon::docker());
    let join = cluster.ask(&["tokens", "join"]).expect(0).stdout;
    let mut agent = cluster.command(&["agent", "--name", "a1", "--backend", "docker"]);
    agent.env_remove("TENON_TOKEN").env("TENON_AGENT_JOIN", join.trim());
    let _agent = Process::start(agent, "a1", &cluster.tenon.dir().join("a1.log")).unwrap();
    cluster.tenon.file("ci.yaml", WITH_SECRETS);
    let failed = cluster.ask(&["run", "-f", "ci.yaml", "-n", "shop"]).expect(5);
    assert!(failed.stderr.contains("tenon runs reproduce "), "{}", failed.stderr);
    let listed = cluster.ask(&["runs", "list", "-o", "json"]).expect(0).stdout;
    let id = serde_json::from_str::<Value>(&listed).unwrap()[0]["id"].as_str().unwrap().to_owned();
    let create_token = |role: &str, namespace: &str| {
        let name = format!("{role}-{namespace}");
        let args = ["tokens", "create", &name, "--role", role, "--namespace", namespace];
        cluster.ask(&args).expect(0).stdout.trim().to_owned()
    };
    let reproduce = |token: &str, more: &[&str]| {
        let mut command = cluster.command(&["runs", "reproduce", &id]);
        command.args(more).env("TENON_TOKEN", token);
        command.envs([("A", "my-token"), ("B", "my-login"), ("C", "my-long-key"), ("D", "my-pin")]);
        finish(command.spawn().unwrap())
    };
    reproduce(&create_token("viewer", "shop"), &[]).expect(3);
    reproduce(&create_token("submitter", "other"), &[]).expect(2);

    let developer = create_token("submitter", "shop");
    let refused = reproduce(&developer, &[]).expect(2).stderr;
    let hint = "--secret npm:login=VARIABLE --secret npm:pin=VARIABLE --secret npm:token=VARIABLE";
    assert!(refused.contains("task test (ci-test-1) needs") && refused.contains(hint), "{refused}");

    let secrets = [
        "--secret=npm:token=A",
        "--secret=npm:login=B",
        "--secret=npm:key=C",
        "--secret=npm:pin=D",
    ];
    let again = reproduce(&developer, &secrets).expect(5).stdout;
    assert!(again.contains("MY_TOKEN MY_LOGIN MY_LONG_KEY BEFORE"), "{again}");
    assert!(again.contains("MY_PIN") && again.contains("exit code 3"), "{again}");
    let mut search = Command::new("grep");
    search.args(["-rlE", "my-login|my-long-key|of-the-cluster"]);
    let found = search.arg(cluster.tenon.state_dir().join("runs")).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&found.stdout), "");
}
