//! Tests that only Tasks that satisfy a VerificationPolicy can run, locally and on a cluster.

use serde_json::{Value, json};
use tenon_tests::fleet::Fleet;
use tenon_tests::{CommandOutput, wait_until};

use super::server::{ReceivedRequest, Reply, Server, reply};
use super::tenon;
use crate::kubernetes_client::Client;

const SIGNED: &str = "apiVersion: tekton.dev/v1beta1\nkind: Task\nmetadata:\n  name: build\n  annotations: {tekton.dev/signature: K/ElKjGwK+WpkyvpIK77N+GtlqA3LbQADV9UnYgsgDFq3h09GzofRyT+QzQeMygVprdNmTjKkkpBOkr8qLrTDw==}\nspec: {steps: [{name: s, image: busybox, script: echo built}]}\n";
const POLICY: &str = r#"
apiVersion: tekton.dev/v1alpha1
kind: VerificationPolicy
metadata: {name: ours}
spec:
  resources: [{pattern: 'http://127\.0\.0\.1:\d+/.*'}]
  authorities: [{name: we, key: {secretRef: {name: key}}}]
---
apiVersion: v1
kind: Secret
metadata: {name: key}
stringData:
  key.pub: |
    -----BEGIN PUBLIC KEY-----
    MCowBQYDK2VwAyEAatwjDlWrv7REqUkLqt6Ux/MFjc8LDN3nbFv5gv8nAJU=
    -----END PUBLIC KEY-----
"#;

fn tasks(question: &ReceivedRequest) -> Reply {
    match question.path.as_str() {
        "/signed.yaml" => reply(200, SIGNED),
        "/changed.yaml" => reply(200, SIGNED.replace("echo built", "echo stolen")),
        _ => reply(404, ""),
    }
}

/// Returns a run that refers to its Task with Tekton's concise resolver syntax.
fn run_of(server: &Server, file: &str) -> String {
    let reference = format!("{{resolver: http, name: '{}/{file}.yaml'}}", server.url);
    format!(
        "apiVersion: tekton.dev/v1\nkind: PipelineRun\nmetadata: {{name: r}}\nspec:\n  pipelineSpec:\n    tasks: [{{name: t, taskRef: {reference}}}]\n"
    )
}

/// Returns a run together with a VerificationPolicy.
fn yaml(server: &Server, file: &str) -> String {
    format!("{POLICY}---\n{}", run_of(server, file))
}

#[test]
fn only_what_is_signed_runs() {
    let server = Server::start(tasks);
    let fleet = Fleet::start_on(tenon(), 1, &["--allow-reference-host", server.address()]);
    let args = ["-o", "yaml", "--feature-flag", "enable-concise-resolver-syntax=true"];
    let here = |yaml: &str| fleet.tenon.run(yaml, &args);
    let there = |yaml: &str| fleet.run(yaml, &args);
    let runs: [&dyn Fn(&str) -> CommandOutput; 2] = [&here, &there];
    for run in runs {
        let said = run(&yaml(&server, "signed")).expect(0);
        let is_true = "status: \"True\"\n    type: TrustedResourcesVerified";
        assert_eq!(said.stdout.matches(is_true).count(), 2, "{}", said.stdout);
        assert!(!said.stdout.contains("signed-sums"), "{}", said.stdout);

        let said = run(&yaml(&server, "changed")).expect(4);
        assert!(said.stdout.contains("reason: ResourceVerificationFailed"), "{}", said.stdout);
        let why = "referred resource t failed signature verification: resource verification failed";
        assert!(said.stderr.contains(why), "{}", said.stderr);
    }
    stored_policies_hold_too(&fleet, &server);

    // If no policy matches a Task, the feature flag decides.
    let other = yaml(&server, "signed").replace(r"127\.0", r"128\.0");
    let fail = "trusted-resources-verification-no-match-policy=fail";
    let said = fleet.tenon.run(&other, &[&args[..], &["--feature-flag", fail]].concat()).expect(4);
    assert!(said.stderr.contains("no matching policies are found"), "{}", said.stderr);
}

/// Checks policies that were stored with `kubectl apply`.
fn stored_policies_hold_too(fleet: &Fleet, server: &Server) {
    let client = Client::new(&fleet.coordinators[0].url);
    let create = |path: &str, object: &Value| {
        client.ask("POST", path, "Content-Type: application/json\r\n", &object.to_string())
    };
    let policies = "/apis/tekton.dev/v1alpha1/namespaces/default/verificationpolicies";
    let key = "-----BEGIN PUBLIC KEY-----\nMCowBQYDK2VwAyEAatwjDlWrv7REqUkLqt6Ux/MFjc8LDN3nbFv5gv8nAJU=\n-----END PUBLIC KEY-----\n";
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "key"}, "stringData": {"key.pub": key}});
    assert_eq!(create("/api/v1/namespaces/default/secrets", &secret).status, 201);
    let mut policy = json!({
        "apiVersion": "tekton.dev/v1alpha1", "kind": "VerificationPolicy", "metadata": {"name": "ours"},
        "spec": {"resources": [{"pattern": "http://127.*"}], "authorities": []},
    });
    let refused = create(policies, &policy);
    assert!(refused.status == 400 && refused.body.contains("authorities"), "{refused:?}");
    policy["spec"]["authorities"] = json!([{"name": "we", "key": {"secretRef": {"name": "key"}}}]);
    assert_eq!(create(policies, &policy).status, 201);

    let runs = "/apis/tekton.dev/v1/namespaces/default/taskruns";
    for (file, status) in [("signed", "True"), ("changed", "False")] {
        let params = json!([{"name": "url", "value": format!("{}/{file}.yaml", server.url)}]);
        let spec = json!({"taskRef": {"resolver": "http", "params": params}});
        let run = json!({"apiVersion": "tekton.dev/v1", "kind": "TaskRun", "metadata": {"name": file}, "spec": spec});
        let made = create(runs, &run);
        assert_eq!(made.status, 201, "{made:?}");
        let condition = || {
            let run = client.get(&format!("{runs}/{file}"));
            let all = run["status"]["conditions"].as_array().cloned().unwrap_or_default();
            all.into_iter().find(|it| it["type"] == "Succeeded").unwrap_or_default()
        };
        wait_until("the end of the run", || {
            ["True", "False"].iter().any(|it| condition()["status"] == *it)
        });
        assert_eq!(condition()["status"], status, "{:#}", condition());
    }

    // The policies apply whether the command line or the cluster fetches the Task.
    let concise = ["--feature-flag", "enable-concise-resolver-syntax=true"];
    fleet.run(&run_of(server, "signed"), &concise).expect(0);
    let said = fleet.run(&run_of(server, "changed"), &concise).expect(4);
    assert!(said.stderr.contains("failed signature verification"), "{}", said.stderr);
    let flags = json!({"enable-concise-resolver-syntax": "true"});
    let body = json!({"manifest": run_of(server, "changed"), "featureFlags": flags}).to_string();
    let made = client.ask("POST", "/v1/runs", "Content-Type: application/json\r\n", &body);
    let path = format!("/v1/runs/{}", made.json()["run"]["id"].as_str().unwrap());
    wait_until("the end of the run", || client.get(&path)["endedAt"].is_string());
    assert_eq!(client.get(&path)["reason"], "ResourceVerificationFailed");
    let removed = client.ask("DELETE", &format!("{policies}/ours"), "", "");
    assert_eq!(removed.status, 200, "{removed:?}");
}

#[test]
fn a_policy_that_repeats_a_large_key_only_refuses_the_runs_that_need_it() {
    let server = Server::start(tasks);
    let fleet = Fleet::start_on(tenon(), 1, &[]);
    let client = Client::new(&fleet.coordinators[0].url);
    let secret =
        json!({"metadata": {"name": "key"}, "stringData": {"key.pub": "x".repeat(500_000)}});
    let authorities = vec![json!({"name": "we", "key": {"secretRef": {"name": "key"}}}); 1_000];
    let spec = json!({"resources": [{"pattern": ".*"}], "authorities": authorities});
    let policy = json!({"metadata": {"name": "ours"}, "spec": spec});
    for (path, object) in [
        ("/api/v1/namespaces/default/secrets", secret),
        ("/apis/tekton.dev/v1alpha1/namespaces/default/verificationpolicies", policy),
    ] {
        let created =
            client.ask("POST", path, "Content-Type: application/json\r\n", &object.to_string());
        assert_eq!(created.status, 201, "{created:?}");
    }

    let concise = ["--feature-flag", "enable-concise-resolver-syntax=true"];
    let refused = fleet.run(&run_of(&server, "signed"), &concise);
    assert!(refused.stderr.contains("the VerificationPolicies exceeds"), "{}", refused.stderr);
    fleet.run(&run_of(&server, "signed"), &[&concise[..], &["-n", "other"]].concat()).expect(0);
}
