//! Tests that a run on a Kubernetes cluster cannot name the Secrets of concurrent runs.

use std::time::Duration;

use serde_json::{Value, json};
use tenon_agent::backend::Backend;
use tenon_agent::backends::kubernetes::ClusterBackend;
use tenon_agent::cancel::Cancel;
use tenon_proto::agent::v1::RunSpec;

use crate::cluster::{backend, owner, run, task};
use crate::host_support::Reports;
use crate::playback::{SimulatedCluster, SimulatedProblems};

/// Returns a run that mounts the Secret `login`. With a password, the run brings this Secret.
fn run_with_login(id: &str, password: Option<&str>) -> RunSpec {
    let mut spec = run("no-such-task", id);
    let delegation = spec.delegation.as_mut().unwrap();
    let mut object: Value = serde_json::from_str(&delegation.run_json).unwrap();
    object["spec"]["workspaces"] = json!([{ "name": "w", "secret": { "secretName": "login" } }]);
    delegation.run_json = object.to_string();
    let secret = password.map(|it| delegation.secrets_json[0].replace("s3cr3t-word", it));
    delegation.secrets_json = secret.into_iter().collect();
    spec
}

/// Creates a run in the cluster, and returns the name of the Secret that it mounts there.
async fn create(played: &SimulatedCluster, backend: &ClusterBackend, spec: &RunSpec) -> String {
    backend.prepare(spec).await.unwrap();
    let task = task(spec, "a", None, 1, &["s"]);
    let outcome = backend.run_task(&task, &Reports::default(), &Cancel::default()).await;
    backend.forget(task.attempt.as_ref().unwrap()).await;
    let run = played.object("pipelineruns", &format!("{}-{}", spec.name, spec.run_id));
    let run = run.unwrap_or_else(|| panic!("{outcome:?}"));
    run["spec"]["workspaces"][0]["secret"]["secretName"].as_str().unwrap().to_owned()
}

#[tokio::test]
async fn a_run_only_mounts_the_secret_that_it_has_brought() {
    let pace = Duration::from_millis(10);
    let played = SimulatedCluster::start(SimulatedProblems::default(), pace, false).await;
    let homes = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let first = backend(&played, &homes[0], owner()).await;
    let password =
        |name: &str| Some(played.object("secrets", name)?["stringData"]["password"].take());
    let main = run_with_login("01main", Some("token-of-main"));
    let name = create(&played, &first, &main).await;
    assert_eq!(password(&name), Some("token-of-main".into()));

    let manual = create(&played, &first, &run_with_login("01manual", None)).await;
    assert_eq!(password(&manual), None);
    let other = create(&played, &first, &run_with_login("01other", Some("other-token"))).await;
    assert_eq!(password(&other), Some("other-token".into()));
    // Runs can mount ConfigMaps too, so these must not reveal the name.
    for map in played.object_names("configmaps") {
        let data = played.object("configmaps", &map).unwrap()["data"].to_string();
        assert!(!data.contains(&name), "{data}");
    }

    // An agent that takes the run over finds the same Secret.
    let second = backend(&played, &homes[1], owner()).await;
    create(&played, &second, &main).await;
    assert_eq!(played.object_names("secrets").len(), 2);
    second.cleanup(&main.run_id, false).await.unwrap();
    assert_eq!(played.object_names("secrets"), [other]);
}
