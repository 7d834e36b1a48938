//! Tests that the list of hosts of an external secret follows its store and its key.

use tenon_proto::agent::v1::Hello;
use tenon_proto::agent::v1::coordinator_message::Message;

use super::*;

const OBJECTS: &str = "/apis/external-secrets.io/v1/namespaces/default/externalsecrets";

fn external_secret(name: &str, store: &str, remote: &Value) -> String {
    let data = json!([{"secretKey": "token", "remoteRef": remote}]);
    json!({"apiVersion": "external-secrets.io/v1", "kind": "ExternalSecret",
        "metadata": {"name": name}, "spec": {"secretStoreRef": {"name": store}, "data": data}})
    .to_string()
}

async fn store_registry_secret(server: &Server) {
    let object = external_secret("registry", "vault", &json!({"key": "ci/registry"}));
    assert_eq!(server.post(OBJECTS, &object).await.status, 201);
}

async fn set_list(server: &Server) {
    let list = json!({"secret": "registry", "hosts": ["upload.test"]});
    assert_eq!(server.post("/v1/host-lists", &list.to_string()).await.status, 200);
}

async fn connect_agent(server: &Server) -> TestAgent {
    let hello = Hello { limits_hosts: true, ..hello("a1", "first") };
    TestAgent::dial(&server.node.url, hello).await.unwrap()
}

/// Returns whether a task gets the list if its files request an entry under another name.
async fn is_limited(server: &Server, agent: &mut TestAgent, store: &str, remote: Value) -> bool {
    let env =
        json!([{"name": "A", "valueFrom": {"secretKeyRef": {"name": "other", "key": "token"}}}]);
    let run = json!({"apiVersion": "tekton.dev/v1", "kind": "TaskRun",
        "metadata": {"generateName": "publish-"},
        "spec": {"taskSpec": {"steps": [{"image": "x", "script": "true", "env": env}]}}});
    let manifest = format!("{}\n---\n{run}", external_secret("other", store, &remote));
    let started = server.post("/v1/runs", &json!({"manifest": manifest}).to_string()).await;
    assert_eq!(started.status, 201, "{started:?}");
    loop {
        if let Message::Start(start) = agent.hear().await.unwrap() {
            return start.host_limits_json.contains("upload.test");
        }
    }
}

#[tokio::test]
async fn the_list_applies_to_its_key_even_after_the_object_is_deleted() {
    let server = Server::start(Limits::default()).await;
    let mut agent = connect_agent(&server).await;
    store_registry_secret(&server).await;
    set_list(&server).await;
    assert_eq!(server.ask("DELETE", &format!("{OBJECTS}/registry"), "", "").await.status, 200);
    for (store, remote, expected) in [
        ("vault", json!({"key": "ci/registry", "property": "user", "version": "2"}), true),
        ("vault", json!({"key": "/ci//x/../Registry/"}), true),
        ("vault", json!({"key": "ci/database"}), false),
        ("aws", json!({"key": "ci/registry"}), false),
    ] {
        assert_eq!(
            is_limited(&server, &mut agent, store, remote.clone()).await,
            expected,
            "{remote}"
        );
    }
    server.stop().await;
}

#[tokio::test]
async fn a_list_applies_to_all_unknown_keys_until_its_secret_is_stored() {
    let server = Server::start(Limits::default()).await;
    let mut agent = connect_agent(&server).await;
    set_list(&server).await;
    assert!(is_limited(&server, &mut agent, "vault", json!({"key": "ci/database"})).await);

    store_registry_secret(&server).await;
    assert!(!is_limited(&server, &mut agent, "vault", json!({"key": "ci/database"})).await);
    assert!(is_limited(&server, &mut agent, "vault", json!({"key": "ci/registry"})).await);
    server.stop().await;
}
