//! Tests of Tekton Triggers on a cluster with authentication, with kubectl and curl.

use std::process::{Command, Stdio};

use hmac::{Hmac, KeyInit, Mac};
use serde_json::Value;
use sha2::Sha256;
use tenon_tests::{Tenon, finish, wait_until};

use crate::support::secured::SecuredCluster;

const EXAMPLE: &str = include_str!("../../examples/triggers/listener.yaml");
const PUSH: &str = include_str!("../../examples/triggers/push.json");
const UNSIGNED: &str = "---
apiVersion: v1
kind: Secret
metadata: {name: webhook}
stringData: {token: open-sesame}
---
apiVersion: triggers.tekton.dev/v1beta1
kind: EventListener
metadata: {name: plain}
spec:
  triggers: [{name: any, bindings: [{name: commit, value: $(body.after)}], template: {ref: build}}]
";

fn output_of(command: &mut Command) -> String {
    let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    finish(child).expect(0).stdout
}

/// Posts a push to a listener, and returns the HTTP status.
fn post(cluster: &SecuredCluster, listener: &str, header: &str) -> String {
    let mut curl = Command::new("curl");
    curl.args(["-sS", "--noproxy", "*", "-o", "/dev/null", "-w", "%{http_code}", "--cacert"]);
    curl.arg(cluster.tenon.dir().join("c1/tls/ca.crt"));
    curl.args(["-H", "Content-Type: application/json"]);
    curl.args(["-H", "X-GitHub-Event: push", "-H", header, "--data-binary", PUSH]);
    output_of(curl.arg(format!("{}/v1/listeners/default/{listener}?from=test", cluster.node.url)))
}

fn create_token(cluster: &SecuredCluster, role: &str, namespace: &str) -> String {
    let name = format!("{role}-{namespace}");
    let args = ["tokens", "create", &name, "--role", role, "--namespace", namespace];
    cluster.ask(&args).expect(0).stdout.trim().to_owned()
}

#[test]
fn a_listener_needs_a_signature_or_a_token_until_an_operator_opens_it() {
    let cluster = SecuredCluster::start(Tenon::host());
    let config = cluster.ask(&["cluster", "kubeconfig"]).expect(0).stdout;
    let kubectl = |args: &[&str]| {
        let mut command = Command::new("kubectl");
        command.env("HOME", cluster.tenon.dir()).env("NO_PROXY", "*");
        output_of(
            command.arg("--kubeconfig").arg(cluster.tenon.file("kubeconfig", &config)).args(args),
        )
    };
    let objects = cluster.tenon.file("objects.yaml", &format!("{EXAMPLE}{UNSIGNED}"));
    kubectl(&["apply", "-f", objects.to_str().unwrap()]);
    let defaults = r#"{"data": {"default-service-account": "builder"}}"#;
    kubectl(&["-ntekton-pipelines", "patch", "cm/config-defaults", "--type=merge", "-p", defaults]);
    let url = kubectl(&["get", "el", "github", "-o", "jsonpath={.status.address.url}"]);
    assert_eq!(url, format!("{}/v1/listeners/default/github", cluster.node.url));
    let listed = cluster.ask(&["listeners", "list"]).expect(0).stdout;
    assert!(listed.contains(&url) && listed.matches("token").count() == 1, "{listed}");

    let bearer = |role, namespace| {
        format!("Authorization: Bearer {}", create_token(&cluster, role, namespace))
    };
    let submitter = bearer("submitter", "default");
    let mac = Hmac::<Sha256>::new_from_slice(b"open-sesame").unwrap().chain_update(PUSH);
    let signature =
        format!("X-Hub-Signature-256: sha256={}", hex::encode(mac.finalize().into_bytes()));
    for (listener, header, status) in [
        ("github", &*signature, "202"),
        ("github", &submitter, "401"),
        ("plain", &signature, "401"),
        ("plain", &bearer("viewer", "default"), "401"),
        ("plain", &bearer("submitter", "other"), "401"),
        ("plain", &submitter, "202"),
        ("missing", &signature, "401"),
        ("missing", &submitter, "404"),
    ] {
        assert_eq!(post(&cluster, listener, header), status, "{listener} with {header}");
    }

    let operator = create_token(&cluster, "operator", "default");
    let change = |args: &[&str]| {
        finish(cluster.command(args).env("TENON_TOKEN", &operator).spawn().unwrap())
    };
    let refused = change(&["listeners", "allow", "plain", "--other-namespaces"]);
    assert!(refused.stderr.contains("operator of the whole cluster"), "{refused:?}");
    change(&["listeners", "allow", "plain", "--anonymous"]).expect(0);
    assert_eq!(post(&cluster, "plain", "X-From: anybody"), "202");
    change(&["listeners", "deny", "plain", "--anonymous"]).expect(0);
    assert_eq!(post(&cluster, "plain", "X-From: anybody"), "401");

    wait_until("three runs", || {
        let runs = cluster.ask(&["runs", "list", "-o", "json"]).expect(0).stdout;
        serde_json::from_str::<Value>(&runs).unwrap().as_array().unwrap().len() == 3
    });
    let account = "jsonpath={.items[0].spec.serviceAccountName}";
    assert_eq!(kubectl(&["get", "taskruns", "-o", account]), "builder");
    wait_until("the result of the delivery", || {
        cluster.ask(&["listeners", "deliveries", "github"]).expect(0).stdout.contains("main  run ")
    });
}
