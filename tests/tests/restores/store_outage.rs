//! Tests of a cluster whose object store is unavailable for a while.

use std::fs;

use serde_json::{Value, json};
use tenon_tests::fleet::Fleet;
use tenon_tests::{Tenon, http_get, wait_until};

/// Returns a TaskRun with these annotations that mounts the claim `data` with this access, if any.
fn task_run(name: &str, annotations: &Value, is_read_only: Option<bool>) -> String {
    let script = "touch $(workspaces.w.path)/file";
    let script = if is_read_only == Some(false) { script } else { "true" };
    let mut spec = json!({"taskSpec": {"steps": [{"image": "busybox", "script": script}]}});
    if let Some(is_read_only) = is_read_only {
        spec["workspaces"] = json!([{"name": "w", "persistentVolumeClaim": {"claimName": "data"}}]);
        spec["taskSpec"]["workspaces"] = json!([{"name": "w", "readOnly": is_read_only}]);
    }
    let metadata = json!({"name": name, "annotations": annotations});
    json!({"apiVersion": "tekton.dev/v1", "kind": "TaskRun", "metadata": metadata, "spec": spec})
        .to_string()
}

fn get(fleet: &Fleet, path: &str) -> String {
    let address = fleet.coordinators[fleet.leader()].url.strip_prefix("http://").unwrap();
    http_get(address, path).unwrap_or_default()
}

fn wait_until_held(fleet: &Fleet, run: &str) {
    wait_until(&format!("{run} to wait for the store"), || {
        fleet.json(&["runs", "explain", run])["tasks"][0]["waitReason"] == "infra/no-store"
    });
}

#[test]
fn tasks_that_need_the_store_wait_for_it_even_after_the_leader_has_changed() {
    let tenon = Tenon::host();
    let (bucket, away) = (tenon.dir().join("bucket"), tenon.dir().join("away"));
    fs::create_dir(&bucket).unwrap();
    let fleet = Fleet::start_on(tenon, 2, &["--blobs", &format!("file://{}", bucket.display())]);
    let (none, artifacts) = (json!({}), json!({"tenon.dev/artifacts": "file"}));
    fleet.ask(&["claims", "create", "data"]).expect(0);
    fleet.run(&task_run("before", &none, Some(false)), &[]).expect(0);

    fs::rename(&bucket, &away).unwrap();
    wait_until("the outage", || {
        fleet.json(&["cluster", "status"])["storage"]["state"] == "unavailable"
    });
    assert!(get(&fleet, "/metrics").contains("tenon_storage_reads_failing 1"));
    fleet.run(&task_run("reader", &none, Some(true)), &[]).expect(0);
    fleet.run(&task_run("writer", &none, Some(false)), &["--detach"]).expect(0);
    fleet.run(&task_run("artifact", &artifacts, Some(true)), &["--detach"]).expect(0);
    fleet.run(&task_run("plain", &none, None), &[]).expect(0);
    wait_until_held(&fleet, "artifact");
    assert!(get(&fleet, "/v1/queue").contains(r#""waitsFor":"storage""#));
    wait_until("the demand to end", || get(&fleet, "/v1/demand").contains(r#""waitingTasks":0"#));

    let follower = &fleet.coordinators[1 - fleet.leader()];
    wait_until("the follower to notice", || {
        fleet.status(&follower.url)["storage"]["state"] == "unavailable"
    });
    fleet.ask(&["cluster", "transfer", &follower.name]).expect(0);
    fleet.run(&task_run("plain-again", &none, None), &[]).expect(0);
    wait_until_held(&fleet, "writer");

    fs::rename(&away, &bucket).unwrap();
    for run in ["writer", "artifact"] {
        wait_until(&format!("{run} to succeed"), || {
            fleet.json(&["runs", "explain", run])["run"]["status"] == "succeeded"
        });
    }
    let status = fleet.json(&["cluster", "status"]);
    assert_eq!(status["storage"]["lost"]["claims"], 0, "{status}");
    assert!(status["agents"][0]["diskTotalBytes"].as_u64() > Some(0), "{status}");
}
