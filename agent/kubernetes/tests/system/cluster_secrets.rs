//! Tests of how the Secrets of a run on a Kubernetes cluster are copied, renamed and masked.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use tenon_kubernetes_backend::ClusterBackend;
use tenon_proto::agent::v1::RunSpec;
use tenon_task::backend::Backend;
use tenon_task::cancel::Cancel;

use crate::cluster::{backend, follow, observer, owner, run, task};
use crate::playback::{LINES, SimulatedCluster, SimulatedProblems};
use crate::reports::{Reports, TIMEOUT};

/// Returns a run that mounts the Secret `login`. With a password, the run brings this Secret.
fn run_with_login(id: &str, password: Option<&str>) -> RunSpec {
    let mut spec = run("no-such-task", id);
    let delegation = spec.delegation.as_mut().unwrap();
    let mut object: Value = serde_json::from_str(&delegation.run_json).unwrap();
    object["spec"]["workspaces"] = json!([{ "name": "w", "secret": { "secretName": "login" } }]);
    delegation.run_json = object.to_string();
    let secret = password.map(|it| delegation.secrets_json[0].replace("s3cr3t-word", it));
    delegation.secrets_json = secret.into_iter().collect();
    delegation.service_accounts_json.clear();
    spec
}

/// Creates a run in the cluster, and returns the name of the Secret that it mounts there.
async fn create(played: &SimulatedCluster, backend: &ClusterBackend, spec: &RunSpec) -> String {
    backend.prepare(spec).await.unwrap();
    let task = observer(spec);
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

/// Changes the run object of a specification.
pub fn edit_run(spec: &mut RunSpec, edit: impl FnOnce(&mut Value)) {
    let delegation = spec.delegation.as_mut().unwrap();
    let mut object: Value = serde_json::from_str(&delegation.run_json).unwrap();
    edit(&mut object);
    delegation.run_json = object.to_string();
}

pub async fn start_cluster() -> std::sync::Arc<SimulatedCluster> {
    SimulatedCluster::start(SimulatedProblems::default(), Duration::from_millis(10), false).await
}

fn account(name: &str, secret: &str) -> Value {
    json!({ "metadata": { "name": name }, "secrets": [{ "name": secret }] })
}

#[tokio::test]
async fn only_the_secret_that_a_param_selects_is_copied() {
    let (played, home) = (start_cluster().await, tempfile::tempdir().unwrap());
    let mut spec = run_with_login("01param", Some("token"));
    edit_run(&mut spec, |run| {
        run["spec"]["params"] = json!([{ "name": "which", "value": "login" }]);
        run["spec"]["workspaces"][0]["secret"]["secretName"] = "$(params.which)".into();
    });
    let secrets = &mut spec.delegation.as_mut().unwrap().secrets_json;
    secrets.push(secrets[0].replace("login", "unrelated"));

    let reference = create(&played, &backend(&played, &home, owner()).await, &spec).await;

    assert!(reference.starts_with("$(params.which)-uid-"), "{reference}");
    assert_eq!(played.object_names("secrets"), [reference.replace("$(params.which)", "login")]);
}

#[tokio::test]
async fn a_secret_keeps_the_name_under_which_an_account_of_the_cluster_lists_it() {
    let (played, home) = (start_cluster().await, tempfile::tempdir().unwrap());
    played.insert("serviceaccounts", "web", account("bot", "login"));
    let mut spec = run_with_login("01account", Some("token"));
    edit_run(&mut spec, |run| run["spec"]["taskRunTemplate"]["serviceAccountName"] = "bot".into());

    assert_eq!(create(&played, &backend(&played, &home, owner()).await, &spec).await, "login");
    assert_eq!(played.object_names("secrets"), ["login"]);
}

#[tokio::test]
async fn secrets_of_the_cluster_are_masked_in_the_output_and_results_of_all_tasks() {
    let (played, home) = (start_cluster().await, tempfile::tempdir().unwrap());
    played.insert("serviceaccounts", "web", account("default", "git"));
    for (name, value) in [("git", "s3cr3t-word"), ("greeting", "hello world")] {
        let data = json!({ "key": STANDARD.encode(value) });
        played.insert("secrets", "web", json!({ "metadata": { "name": name }, "data": data }));
    }
    let mut spec = run("full", "01masked");
    spec.delegation.as_mut().unwrap().secrets_json.clear();
    edit_run(&mut spec, |run| {
        let step = json!({ "envFrom": [{ "secretRef": { "name": "greeting" } }] });
        let other = json!({ "name": "other", "taskSpec": { "steps": [step] } });
        run["spec"]["pipelineSpec"]["tasks"] = json!([other]);
    });
    let backend = backend(&played, &home, owner()).await;
    backend.prepare(&spec).await.unwrap();

    // `follow` requires that each line is masked.
    let reported = follow(&backend, &task(&spec, "greet", 1, &["write"])).await;

    assert_eq!(reported, "Succeeded +write 12345 -write text=***");
}

#[tokio::test]
async fn without_the_permission_to_read_accounts_the_submitted_ones_count() {
    let (played, home) = (start_cluster().await, tempfile::tempdir().unwrap());
    let spec = RunSpec { namespace: "strict".to_owned(), ..run("failing", "01strict") };
    let (backend, reports) = (backend(&played, &home, owner()).await, Reports::default());
    backend.prepare(&spec).await.unwrap();
    let task = task(&spec, "slow", 1, &["s"]);
    backend.run_task(&task, &reports, &Cancel::default()).await;
    backend.forget(task.attempt.as_ref().unwrap()).await;

    assert_eq!(played.object_names("secrets"), ["login"]);
    let notes = reports.said.lock().unwrap().join("\n");
    assert!(notes.contains("warning: cannot read ServiceAccount default"), "{notes}");
}

#[tokio::test]
async fn secrets_that_only_the_real_pod_names_are_masked() {
    let (played, home) = (start_cluster().await, tempfile::tempdir().unwrap());
    for (name, value) in [("web-creds", "s3cr3t-word"), ("greeting", "hello world")] {
        let data = json!({ "key": STANDARD.encode(value) });
        played.insert("secrets", "web", json!({ "metadata": { "name": name }, "data": data }));
    }
    let pod = json!({
        "containers": [{ "envFrom": [{ "secretRef": { "name": "web-creds" } }] }],
        "volumes": [{ "secret": { "secretName": "greeting" } }],
    });
    let metadata = json!({ "name": "full-01real-greet-pod" });
    played.insert("pods", "web", json!({ "metadata": metadata, "spec": pod }));
    let mut spec = run("full", "01real");
    spec.delegation.as_mut().unwrap().secrets_json.clear();
    let backend = backend(&played, &home, owner()).await;
    backend.prepare(&spec).await.unwrap();

    // `follow` requires that each line is masked.
    let reported = follow(&backend, &task(&spec, "greet", 1, &["write"])).await;
    assert_eq!(reported, "Succeeded +write 12345 -write text=***");

    // The observer of another agent masks the result in the params of later tasks.
    let other_home = tempfile::tempdir().unwrap();
    let other = crate::cluster::backend(&played, &other_home, owner()).await;
    other.prepare(&spec).await.unwrap();
    let observer = observer(&spec);
    let (reports, cancel) = (Reports::default(), Cancel::default());
    tokio::time::timeout(TIMEOUT, other.run_task(&observer, &reports, &cancel)).await.unwrap();
    let reported = format!("{:?}", reports.seen.lock().unwrap());
    assert!(reported.contains("***") && !reported.contains("hello world"), "{reported}");
}

#[tokio::test]
async fn a_value_stays_masked_after_its_secret_and_the_agent_have_changed() {
    let played = start_cluster().await;
    let set_secret = |value: &str| {
        let metadata =
            json!({ "name": "login", "managedFields": [{ "time": "2999-01-01T00:00:00Z" }] });
        let data = json!({ "key": STANDARD.encode(value) });
        played.insert("secrets", "web", json!({ "metadata": metadata, "data": data }));
    };
    let mut spec = RunSpec { name: "full".to_owned(), ..run_with_login("01rotate", None) };
    edit_run(&mut spec, |run| run["metadata"]["name"] = "full".into());
    let homes = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let read = async |agent: &ClusterBackend, name: &str, step: &str| {
        agent.prepare(&spec).await.unwrap();
        let (task, reports) = (task(&spec, name, 1, &[step]), Reports::default());
        agent.run_task(&task, &reports, &Cancel::default()).await;
        agent.forget(task.attempt.as_ref().unwrap()).await;
        assert_eq!(reports.log().matches("not ***").count(), LINES, "{}", reports.log());
        reports.said.into_inner().unwrap().join("\n")
    };
    set_secret("s3cr3t-word");
    let first = backend(&played, &homes[0], owner()).await;
    read(&first, "greet", "write").await;

    set_secret("another-word");
    read(&first, "after-greet", "show").await;
    let notes = read(&backend(&played, &homes[1], owner()).await, "after-greet", "show").await;
    assert!(notes.contains("Secret login has changed"), "{notes}");

    played.remove("secrets", "web", "login");
    let last = backend(&played, &homes[2], owner()).await;
    let notes = read(&last, "after-greet", "show").await;
    assert!(notes.contains("Secret login does not exist"), "{notes}");
    last.cleanup(&spec.run_id, false).await.unwrap();
    assert_eq!(played.object_names("secrets"), Vec::<String>::new());
}
