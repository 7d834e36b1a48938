//! Tasks on Docker and Podman cannot reach each other.

use std::io::{BufRead as _, BufReader};
use std::process::Command;

use serde_json::{Value, json};
use tenon_tests::{Tenon, wait_until};

fn task_run(spec: &Value) -> String {
    let (metadata, spec) = (json!({"generateName": "isolated-"}), json!({"taskSpec": spec}));
    json!({"apiVersion": "tekton.dev/v1", "kind": "TaskRun", "metadata": metadata, "spec": spec})
        .to_string()
}

fn list_networks_of(run: &str) -> String {
    let args = ["network", "ls", "--quiet", "--filter", &format!("label=tenon.run={run}")];
    let listed = Command::new("docker").args(args).output().unwrap();
    assert!(listed.status.success(), "{listed:?}");
    String::from_utf8(listed.stdout).unwrap()
}

#[test]
fn a_step_reaches_its_own_sidecar_but_not_that_of_another_task() {
    let tenon = Tenon::docker();
    let sidecar = json!({
        "name": "database",
        "image": "busybox",
        "script": "echo marker > /tmp/index.html; exec httpd -f -p 8099 -h /tmp",
        "readinessProbe": {"httpGet": {"port": 8099}, "periodSeconds": 1},
    });
    let script = "address=$(ip -4 -o addr show eth0 | sed 's/.*inet //; s,/.*,,')
        echo $(wget -qO- $address:8099) at $address; sleep 600";
    let steps = json!([{"image": "busybox", "script": script}]);
    tenon.file("owner.yaml", &task_run(&json!({"sidecars": [sidecar], "steps": steps})));
    let mut owner = tenon.command(&["run", "-f", "owner.yaml", "-o", "json"]).spawn().unwrap();
    let mut events = BufReader::new(owner.stdout.take().unwrap()).lines().map_while(Result::ok);
    let parse = |line: String| serde_json::from_str::<Value>(&line).unwrap();
    let event = events.by_ref().map(parse).find(|event| event["kind"] == "step-log").unwrap();
    let address = event["line"].as_str().unwrap().strip_prefix("marker at ").unwrap();

    let script = format!("timeout 2 wget -qO- {address}:8099 2>/dev/null || echo unreachable");
    let other = task_run(&json!({"steps": [{"image": "busybox", "script": script}]}));
    let output = tenon.run(&other, &["-o", "json"]);
    owner.kill().unwrap();
    owner.wait().unwrap();
    let output = output.expect(0);
    assert_eq!(output.log().last().unwrap(), "unreachable");
    assert_eq!(list_networks_of(output.events()[0]["runId"].as_str().unwrap()), "");

    // The next run removes what the killed one has left.
    let next = task_run(&json!({"steps": [{"image": "busybox", "script": "true"}]}));
    wait_until("the removal of the killed run's network", || {
        tenon.run(&next, &[]).expect(0);
        list_networks_of(event["runId"].as_str().unwrap()).is_empty()
    });
}
