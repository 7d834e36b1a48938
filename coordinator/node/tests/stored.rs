//! Tests of runs that refer to stored objects by name.

use serde_json::{Value, json};
use tenon_engine::RunId;
use tenon_fault::Result;
use tenon_node::NodeOptions;
use tenon_node::policies::add_cluster_policies;
use tenon_proto::agent::v1::coordinator_message::Message;
use tenon_replica::replica::{ChangedSubject, ObjectKey, StoredObject};
use tenon_replica::seal::SealKey;
use tenon_service::ObjectChange;
use tokio::task::block_in_place;
use tokio::time::Instant;

use crate::local::assert_text_in_no_file;
use crate::support::agent::{TestAgent, hello};
use crate::support::{TEST_TIMEOUT, TestNode, cluster_with, find_leader, stop, text, wait_until};

const RUN: &str = "{apiVersion: tekton.dev/v1, kind: PipelineRun, metadata: {name: all}, \
                   spec: {pipelineRef: {name: greetings}, params: [{name: from, value: token}]}}";

async fn change(
    node: &TestNode,
    key: &ObjectKey,
    expected: Option<u64>,
    content: Option<Value>,
) -> Result<StoredObject> {
    let change = ObjectChange { key: key.clone(), content, expected };
    node.handle().change_object(change, Instant::now() + TEST_TIMEOUT).await
}

fn key(kind: &str, name: &str) -> ObjectKey {
    ObjectKey::new(kind, "team", name)
}

fn object(kind: &str, name: &str, more: Value) -> (ObjectKey, Value) {
    let version = if matches!(kind, "Task" | "Pipeline") { "tekton.dev/v1" } else { "v1" };
    let mut object = more;
    object["apiVersion"] = json!(version);
    object["kind"] = json!(kind);
    object["metadata"] = json!({"name": name, "namespace": "team"});
    (key(kind, name), object)
}

fn greet(image: &str) -> (ObjectKey, Value) {
    let from = json!({"secretKeyRef": {"name": "$(params.from)", "key": "value"}});
    let step =
        json!({"name": "say", "image": image, "env": [{"name": "TOKEN", "valueFrom": from}]});
    object("Task", "greet", json!({"spec": {"params": [{"name": "from"}], "steps": [step]}}))
}

fn with_key(options: &mut NodeOptions) {
    options.key = Some(SealKey::new([7; 32]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_uses_the_objects_stored_at_its_submission() {
    let mut nodes = cluster_with(2, with_key).await;
    let params = json!([{"name": "from", "value": "$(params.from)"}]);
    let task = json!({"name": "first", "taskRef": {"name": "greet"}, "params": params});
    let spec = json!({"params": [{"name": "from"}], "tasks": [task]});
    let token = json!({"stringData": {"value": "swordfish"}});
    for (key, content) in [
        greet("one"),
        object("Pipeline", "greetings", json!({"spec": spec})),
        object("Secret", "token", token),
    ] {
        let stored = change(&nodes[0], &key, Some(0), Some(content.clone())).await.unwrap();
        assert_eq!((&stored.key, &*stored.content), (&key, &content));
        let again = change(&nodes[0], &key, Some(0), Some(content)).await.unwrap_err();
        assert_eq!(again.code(), "conflict/object-exists");
    }

    // The other node can use the objects immediately.
    let answer = nodes[1].post("/v1/runs", json!({"manifest": RUN, "namespace": "team"})).await;
    assert_eq!((answer.status, &answer.json()["warnings"]), (201, &json!([])), "{answer:?}");
    let run = text(&answer.json()["run"]["id"]);
    let (greet_key, newer) = greet("two");
    change(&nodes[1], &greet_key, None, Some(newer)).await.unwrap();

    let leads = find_leader(&nodes).await;
    let mut agent = TestAgent::dial(&nodes[leads].url, hello("a1", "x")).await.unwrap();
    let start = loop {
        if let Message::Start(start) = agent.hear().await.unwrap() {
            break start;
        }
    };
    assert!(start.pod_json.contains("\"image\":\"one\""), "{}", start.pod_json);
    assert!(start.secrets_json.iter().any(|it| it.contains("swordfish")), "it has its Secret");
    agent.succeed(&start.attempt.unwrap()).await;
    nodes[0].wait_for_run_status(&run, "succeeded").await;

    // Each object of a run can be found by its name in Kubernetes.
    let run: RunId = run.parse().unwrap();
    let handle = nodes[0].handle();
    for (kind, name) in [("PipelineRun", "all"), ("TaskRun", "all-first"), ("Pod", "all-first-pod")]
    {
        let found = block_in_place(|| handle.find_run_of_object(&key(kind, name)));
        assert_eq!(found.unwrap(), Some(run), "{kind}");
        let elsewhere = ObjectKey::new(kind, "other", name);
        assert_eq!(block_in_place(|| handle.find_run_of_object(&elsewhere)).unwrap(), None);
    }
    let other = block_in_place(|| handle.find_run_of_object(&key("TaskRun", "all-second")));
    assert_eq!(other.unwrap(), None);
    let objects = block_in_place(|| handle.run_objects(run)).unwrap().unwrap();
    let changed = handle.changes().since(objects.version - 1).unwrap();
    assert!(changed.contains(&(objects.version, ChangedSubject::Run(run))), "{changed:?}");

    // Secrets and Tasks of other namespaces cannot be used.
    let answer = nodes[1].post("/v1/runs", json!({"manifest": RUN, "namespace": "other"})).await;
    assert_eq!(answer.status, 201, "{answer:?}");
    assert!(answer.text().contains("Pipeline \\\"greetings\\\" is not in the files"), "{answer:?}");
    nodes[1].wait_for_run_status(&text(&answer.json()["run"]["id"]), "failed").await;

    let dirs = [nodes[0].dir.path().to_owned(), nodes[1].dir.path().to_owned()];
    stop(&mut nodes).await;
    dirs.iter().for_each(|dir| assert_text_in_no_file(dir, "swordfish"));
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_are_only_changed_if_their_version_is_current() {
    let mut nodes = cluster_with(1, |_| {}).await;
    let node = &nodes[0];
    let (key, content) = greet("one");
    let code = |result: Result<StoredObject>| result.unwrap_err().code().to_owned();
    assert_eq!(code(change(node, &key, None, None).await), "not-found/object");
    assert_eq!(code(change(node, &key, Some(7), Some(json!({}))).await), "not-found/object");
    let made = change(node, &key, None, Some(content)).await.unwrap();
    let changed = change(node, &key, Some(made.version), Some(json!({"a": 1}))).await.unwrap();
    assert_eq!((&changed.uid, changed.created), (&made.uid, made.created));
    assert_eq!(node.handle().stored_object(&key).unwrap(), Some(changed.clone()));
    let old = change(node, &key, Some(made.version), Some(json!({"a": 2}))).await;
    assert_eq!(code(old), "conflict/object-changed");
    assert_eq!(code(change(node, &key, Some(made.version), None).await), "conflict/object-changed");
    assert_eq!(change(node, &key, Some(changed.version), None).await.unwrap(), changed);
    assert_eq!(node.handle().stored_object(&key).unwrap(), None);

    let large = json!("x".repeat(3 << 20));
    assert_eq!(code(change(node, &key, None, Some(large)).await), "too-large/object");
    let (key, secret) = object("Secret", "token", json!({}));
    // The node has no secrets key to encrypt the Secret.
    assert_eq!(code(change(node, &key, None, Some(secret)).await), "invalid/no-secrets-key");
    let nothing = ObjectKey::default();
    assert_eq!(code(change(node, &nothing, None, Some(json!({}))).await), "invalid/object");
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_discarded_run_is_deleted_when_it_has_ended() {
    let mut nodes = cluster_with(1, |_| {}).await;
    let handle = nodes[0].handle();
    let late = || Instant::now() + TEST_TIMEOUT;
    let mut agent = TestAgent::dial(&nodes[0].url, hello("a1", "x")).await.unwrap();
    let run: RunId = nodes[0].submit().await.parse().unwrap();
    let attempt = loop {
        if let Message::Start(start) = agent.hear().await.unwrap() {
            break start.attempt.unwrap();
        }
    };
    handle.discard_run(run, "ann", late()).await.unwrap();
    // The run is in progress until the agent has reported that the task was stopped.
    let objects = block_in_place(|| handle.run_objects(run)).unwrap().unwrap();
    assert!(objects.deletion_requested_at.is_some());
    agent.end(&attempt, 1).await;
    wait_until("the run to go", async || handle.get_run(run).unwrap().is_none().then_some(()))
        .await;
    assert_eq!(handle.discard_run(run, "ann", late()).await.unwrap_err().code(), "not-found/run");
    let over: RunId = nodes[0].submit().await.parse().unwrap();
    let start = async || match agent.hear().await.unwrap() {
        Message::Start(start) => start.attempt,
        _ => None,
    };
    let attempt = wait_until("a start", start).await;
    agent.succeed(&attempt).await;
    nodes[0].wait_for_run_status(&over.to_string(), "succeeded").await;
    handle.discard_run(over, "ann", late()).await.unwrap();
    assert_eq!(handle.get_run(over).unwrap(), None);
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_only_gets_the_verification_policies_of_its_namespace() {
    let mut nodes = cluster_with(1, |_| {}).await;
    let pem = "-----BEGIN PUBLIC KEY-----\nMCowBQYDK2VwAyEAatwjDlWrv7REqUkLqt6Ux/MFjc8LDN3nbFv5gv8nAJU=\n-----END PUBLIC KEY-----\n";
    let spec = json!({
        "resources": [{"pattern": ".*"}],
        "authorities": [{"name": "we", "key": {"data": pem}}],
    });
    let policy = json!({"metadata": {"name": "ours", "namespace": "team"}, "spec": spec});
    change(&nodes[0], &key("VerificationPolicy", "ours"), None, Some(policy)).await.unwrap();

    let count_policies = |namespace| {
        let mut flags = tenon_tekton::flags::FeatureFlags::default();
        block_in_place(|| add_cluster_policies(&nodes[0].handle(), namespace, &mut flags)).unwrap();
        flags.defaults.verification_policies.unwrap_or_default().len()
    };
    assert_eq!([count_policies("team"), count_policies("other")], [1, 0]);
    stop(&mut nodes).await;
}
