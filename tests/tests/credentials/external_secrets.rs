//! Tests that agents fetch external secrets with a command, and that the audit log records it.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use serde_json::{Value, json};
use tenon_tests::process::{self, Process};
use tenon_tests::{CommandOutput, Tenon, finish, wait_until};

const PASSWORD: &str = "correct-horse-battery";

/// A secret store. It appends each request to a file, and responds according to the key.
const STORE: &str = r#"#!/bin/sh
read -r request
echo "$request" >> "$0.requests"
case $request in
  *'"key":"db"'*) echo '{"value": "correct-horse-battery", "ttlSeconds": 300}' ;;
  *'"key":"slow"'*) sleep 100 ;;
  *'"key":"garbage"'*) echo correct-horse-battery ;;
  *) echo '{"error": "no such entry"}'; exit 1 ;;
esac
"#;

const TASK: &str = r#"
apiVersion: tekton.dev/v1
kind: Task
metadata: {name: migrate}
spec:
  results: [{name: copy}]
  steps:
  - name: s
    image: busybox
    env: [{name: PASSWORD, valueFrom: {secretKeyRef: {name: database, key: password}}}]
    script: echo "$PASSWORD has ${#PASSWORD} characters" | tee $(results.copy.path)
"#;

fn external_secret(key: &str) -> Value {
    json!({
        "apiVersion": "external-secrets.io/v1", "kind": "ExternalSecret",
        "metadata": {"name": "from-vault"},
        "spec": {
            "secretStoreRef": {"name": "vault"}, "target": {"name": "database"},
            "data": [{"secretKey": "password", "remoteRef": {"key": key, "version": "3"}}],
        },
    })
}

fn manifest(external_secret: &Value) -> String {
    format!("{external_secret}\n---{TASK}")
}

/// A secured cluster with one agent that uses [`STORE`].
struct Cluster {
    agent: Option<Process>,
    coordinator: Process,
    admin: String,
    tenon: Tenon,
}

impl Cluster {
    fn start() -> Cluster {
        let tenon = Tenon::host();
        let mut command = tenon.command(&[]);
        process::coordinator(&mut command, "c1", "127.0.0.1:0", &tenon.dir().join("c1"));
        command.args(["--bootstrap", "--tls"]);
        let coordinator = Process::listening(command, "c1", &tenon.dir().join("c1.log")).unwrap();
        let token_file = tenon.dir().join("c1/admin.token");
        wait_until("the first token", || token_file.exists());
        let admin = fs::read_to_string(token_file).unwrap().trim().to_owned();
        let mut cluster = Cluster { agent: None, coordinator, admin, tenon };

        let store = cluster.tenon.file("store", STORE);
        fs::set_permissions(&store, fs::Permissions::from_mode(0o755)).unwrap();
        cluster.agent = Some(cluster.start_agent("a1"));
        cluster
    }

    fn start_agent(&self, name: &str) -> Process {
        let mut command = self.tenon.command(&[]);
        process::agent(&mut command, name, "host", &self.coordinator.url);
        command.env("TENON_AGENT_JOIN", self.ask(&["tokens", "join"]).expect(0).stdout.trim());
        command.arg("--external-secrets-command").arg(self.tenon.dir().join("store"));
        let log = self.tenon.dir().join(format!("{name}.log"));
        let agent = Process::start(command, name, &log).unwrap();
        wait_until("the agent", || fs::read_to_string(&log).unwrap().contains("connected to c1"));
        agent
    }

    /// Requests the identity of the first attempt of the TaskRun `waits` with the certificate of an
    /// agent. Returns the headers and the body of the response.
    fn authorize_as(&self, agent: &str, run: &str) -> String {
        // The gRPC frame contains an `AttemptId` with the attempt 1 and the placement 1.
        let message = format!("\x0a\x1a{run}\x12\x05waits\x18\x01\x20\x01");
        let frame = format!("\0\0\0\0{}{message}", char::from(message.len() as u8));
        let body = format!("@{}", self.tenon.file("request", &frame).display());
        let mut curl = Command::new("curl");
        curl.current_dir(self.tenon.state_dir().join("agents").join(agent).join("tls"));
        curl.args(["--include", "--http2", "--insecure", "--noproxy", "*", "--data-binary", &body]);
        curl.args([
            "--cert",
            "own.crt",
            "--key",
            "own.key",
            "-H",
            "content-type: application/grpc",
        ]);
        curl.arg(format!("{}/tenon.agent.v1.Credentials/AuthorizeSecrets", self.coordinator.url));
        String::from_utf8_lossy(&curl.output().unwrap().stdout).into_owned()
    }

    fn ask(&self, args: &[&str]) -> CommandOutput {
        let mut command = self.tenon.command(args);
        command.env("TENON_SERVER", &self.coordinator.url).env("TENON_TOKEN", &self.admin);
        finish(command.spawn().unwrap())
    }

    fn run(&self, yaml: &str) -> CommandOutput {
        self.ask(&["run", "-f", self.tenon.file("run.yaml", yaml).to_str().unwrap(), "-o", "json"])
    }

    /// Sends an HTTP request as the admin, and asserts that it succeeds.
    fn curl(&self, path: &str, args: &[&str]) {
        let mut curl = Command::new("curl");
        curl.args([
            "--fail-with-body",
            "--insecure",
            "--noproxy",
            "*",
            "--oauth2-bearer",
            &self.admin,
        ]);
        let output = curl.args(args).arg(format!("{}{path}", self.coordinator.url)).output();
        assert!(output.as_ref().unwrap().status.success(), "{output:?}");
    }

    /// Returns the details of the audit log entries that contain `what`.
    fn audit(&self, what: &str) -> Vec<String> {
        let log = self.ask(&["audit", "--reads", "--what", what, "-o", "json"]).expect(0).stdout;
        let log: Value = serde_json::from_str(&log).unwrap();
        let entries = log["entries"].as_array().into_iter().flatten();
        entries.map(|entry| entry["about"].as_str().unwrap().to_owned()).collect()
    }
}

#[test]
fn an_agent_fetches_caches_masks_and_audits_an_external_secret() {
    let cluster = Cluster::start();
    cluster.ask(&["id-tokens", "set", "--issuer", "https://ci.example.com"]).expect(0);
    let from_file = cluster.run(&manifest(&external_secret("db"))).expect(0);
    assert_eq!(from_file.log(), ["*** has 21 characters"]);
    assert!(!from_file.stdout.contains(PASSWORD) && !from_file.stderr.contains("warning"));

    let path = "/apis/external-secrets.io/v1/namespaces/default/externalsecrets";
    cluster.curl(path, &["--json", &external_secret("db").to_string()]);
    assert_eq!(cluster.run(TASK).expect(0).log(), ["*** has 21 characters"]);

    let requests = fs::read_to_string(cluster.tenon.dir().join("store.requests")).unwrap();
    let request: Value = serde_json::from_str(&requests).expect("the command ran only once");
    assert_eq!([&request["store"], &request["version"]], ["vault", "3"]);
    assert_eq!(request["claims"]["sub"], "ns:default:manual");
    assert!(request["idToken"].as_str().unwrap().starts_with("eyJ"));
    let reads = cluster.audit("RecordSecretRead");
    assert!(reads[0].ends_with("store vault, key db, version 3, outcome fetched"), "{reads:?}");
    assert!(reads[1].ends_with("outcome cached"), "{reads:?}");
    let mut grep = Command::new("grep");
    grep.args(["-rl", PASSWORD, "c1", "c1.log", "a1.log"]).current_dir(cluster.tenon.dir());
    assert_eq!(grep.status().unwrap().code(), Some(1), "the password was stored");
}

#[test]
fn problems_of_the_command_fail_the_task_without_revealing_its_output() {
    let cluster = Cluster::start();
    for (key, problem) in [
        ("unknown", "reported an error: no such entry"),
        ("garbage", "did not print a JSON object"),
        ("slow", "did not finish within 10 seconds"),
    ] {
        let failed = cluster.run(&manifest(&external_secret(key))).expect(5);
        assert!(failed.stdout.contains(problem) && !failed.stdout.contains(PASSWORD), "{failed:?}");
    }
    assert_eq!(cluster.audit("outcome failed").len(), 3);
}

#[test]
fn only_the_agent_that_runs_an_attempt_gets_its_identity() {
    let cluster = Cluster::start();
    let waits = "{apiVersion: tekton.dev/v1, kind: TaskRun, metadata: {name: waits}, \
                 spec: {taskSpec: {steps: [{name: s, image: busybox, script: sleep 600}]}}}";
    let file = cluster.tenon.file("waits.yaml", waits);
    let started = cluster.ask(&["run", "-f", file.to_str().unwrap(), "--detach"]).expect(0);
    let run = started.stdout.trim();
    wait_until("the identity", || cluster.authorize_as("a1", run).contains("ns:default:manual"));

    let _other = cluster.start_agent("a2");
    assert!(cluster.authorize_as("a2", run).contains("denied/attempt"));
    cluster.ask(&["runs", "cancel", run]).expect(0);
    wait_until("the end", || cluster.authorize_as("a1", run).contains("denied/attempt"));
}

#[test]
fn the_audit_log_records_reads_through_the_kubernetes_api() {
    let cluster = Cluster::start();
    for path in ["/apis/tekton.dev/v1/taskruns", "/api/v1/namespaces/default/configmaps"] {
        cluster.curl(path, &[]);
        cluster.curl(path, &[]);
        assert_eq!(cluster.audit(path), [path]);
    }
}

#[test]
fn a_local_run_needs_the_value_as_an_ordinary_secret() {
    let (tenon, mut external) = (Tenon::host(), external_secret("db"));
    let missing = tenon.run(&manifest(&external), &["-o", "json"]).expect(5);
    assert!(missing.stdout.contains("pass the values with --secret"), "{missing:?}");

    let secret = "{apiVersion: v1, kind: Secret, metadata: {name: database}, \
                  stringData: {password: local-password}}";
    let with_secret = |external: &Value| format!("{}---\n{secret}", manifest(external));
    let replaced = tenon.run(&with_secret(&external), &["-o", "json"]).expect(0);
    assert_eq!(replaced.log(), ["*** has 14 characters"]);

    external["spec"]["dataFrom"] = json!([]);
    let ignored = tenon.run(&with_secret(&external), &["-o", "json"]).expect(0);
    assert!(ignored.stderr.contains("does not support the field \"dataFrom\""), "{ignored:?}");
}

#[test]
fn only_a_reference_to_an_unavailable_external_secret_is_blamed_on_it() {
    let (tenon, external) = (Tenon::host(), external_secret("db"));
    let run = |task: Value| {
        let run = json!({
            "apiVersion": "tekton.dev/v1", "kind": "TaskRun", "metadata": {"name": "r"},
            "spec": {"taskSpec": task},
        });
        tenon.run(&format!("{external}\n---\n{run}\n"), &["-o", "json"]).expect(5).stdout
    };
    let step =
        |env_from: Value| json!([{"image": "busybox", "script": "true", "envFrom": env_from}]);
    let volume = json!({"name": "v", "secret": {"secretName": "database"}});
    let secret = json!({"secretRef": {"name": "database"}});
    for task in [
        json!({"steps": step(json!([])), "volumes": [volume]}),
        json!({"steps": step(json!([secret]))}),
    ] {
        let output = run(task);
        assert!(output.contains("pass the values with --secret"), "{output}");
    }

    // The missing ConfigMap has the same name as the Secret, which is optional here.
    let optional = json!({"secretRef": {"name": "database", "optional": true}});
    let output =
        run(json!({"steps": step(json!([optional, {"configMapRef": {"name": "database"}}]))}));
    assert!(output.contains(r#"configmap \"database\" not found"#), "{output}");
}

#[test]
fn a_step_masks_a_value_that_it_has_fetched_itself() {
    let run = r#"
apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {name: login}
spec:
  taskSpec:
    results: [{name: copy}]
    steps:
    - name: login
      image: busybox
      script: |
        echo session-$((6 * 7))-token | tee -a "$TENON_MASK_FILE" > /workspace/token
        cat /workspace/token
    - name: use
      image: busybox
      script: tee $(results.copy.path) < /workspace/token >&2
"#;
    for tenon in [Tenon::host(), Tenon::docker()] {
        let output = tenon.run(run, &["-o", "json"]).expect(0);
        assert_eq!(output.log(), ["***", "***"]);
        assert!(!output.stdout.contains("session-42-token"), "{}", output.stdout);
    }
}
