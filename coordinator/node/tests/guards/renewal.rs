//! Reruns and late tasks get current credentials, within the rights of their origin.

use serde_json::{Value, json};
use tenon_engine::origin::Starter;
use tenon_git::repositories::StartRequest;
use tenon_proto::agent::v1::coordinator_message::Message;
use tenon_proto::agent::v1::{Hello, TaskInvocation};
use tenon_service::object_keys::repository_key;
use tenon_tekton::secrets::values;
use tokio::task::block_in_place;

use super::forks::{Project, WITH_SECRETS, maintainer_comment};
use crate::repositories::started;
use crate::support::agent::{TestAgent, hello};
use crate::support::forge::{push, request};

async fn execute_next(agent: &mut TestAgent) -> TaskInvocation {
    loop {
        if let Message::Start(task) = agent.hear().await.unwrap() {
            agent.succeed(task.attempt.as_ref().unwrap()).await;
            return task;
        }
    }
}

/// Returns the values of a task's stored Secrets and its token, sorted by the names of the Secrets.
fn credentials(task: &TaskInvocation) -> Vec<String> {
    let secrets = task.secrets_json.iter().map(|json| serde_json::from_str(json).unwrap());
    let entries = secrets.flat_map(|secret| values(&secret).unwrap());
    let entries = entries.filter(|(key, value)| !key.starts_with('.') && !value.is_empty());
    entries.map(|(_, value)| String::from_utf8(value).unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn reruns_and_queued_tasks_get_the_current_credentials_of_their_origin() {
    let mut project = Project::add(&[(".tekton/check.yaml", WITH_SECRETS)]).await.process();
    let store = async |mut secret: Value| {
        secret["key"] = "key".into();
        assert_eq!(project.node.post("/v1/secrets", secret).await.status, 200);
    };
    store(json!({"name": "account", "value": "old-account"})).await;
    let commit = project.repository.commit(&[]);
    let own = started(&project.deliver("push", push("refs/heads/main", "", &commit)).await);
    project.set_field(repository_key("app"), "token", "new-token".into()).await;
    let hello = Hello { masks_late_secrets: true, ..hello("a", "x") };
    let mut agent = TestAgent::dial(&project.node.url, hello).await.unwrap();
    let queued = execute_next(&mut agent).await;
    assert_eq!(credentials(&queued), ["old-account", "new-token"]);
    assert_eq!(queued.late_secrets, ["new-token"]);
    project.deliver("open", request(&commit, 7, "open", true)).await;
    let fork = started(&project.deliver("ok", maintainer_comment(&commit, "/ok-to-test")).await);
    assert!(credentials(&execute_next(&mut agent).await).is_empty());

    store(json!({"name": "account", "value": "new-account"})).await;
    store(json!({"name": "deploy", "value": "of-namespace"})).await;
    store(json!({"name": "deploy", "value": "of-repository", "repository": "app"})).await;
    let mut rerun = async |run: &str| {
        project.node.wait_for_run_status(run, "succeeded").await;
        let response = project.node.post(&format!("/v1/runs/{run}/rerun"), json!({})).await;
        assert_eq!(response.status, 201, "{response:?}");
        credentials(&execute_next(&mut agent).await)
    };
    assert_eq!(rerun(&own["check"]).await, ["new-account", "of-repository", "new-token"]);
    assert!(rerun(&fork["check"]).await.is_empty());
    project.set_field(repository_key("app"), "forkToken", "fork-token".into()).await;
    project.configure(json!({"allowForkSecrets": ["deploy"]})).await;
    assert_eq!(rerun(&fork["check"]).await, ["of-namespace", "fork-token"]);
    project.workers.shutdown().await;
    project.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_params_of_a_submitter_reach_no_later_credentials_of_the_repository() {
    let file =
        WITH_SECRETS.replace("    tasks:", "    params: [{name: p, default: a}]\n    tasks:");
    let mut project = Project::add(&[(".tekton/check.yaml", &file)]).await;
    project.repository.git(&["branch", "topic"]);
    project.set_field(repository_key("app"), "token", Value::Null).await;
    let handle = project.node.handle();
    let stored = block_in_place(|| handle.stored_object(&repository_key("app"))).unwrap().unwrap();
    let repository = serde_json::from_value((*stored.content).clone()).unwrap();
    let revision = project.node.git().fetch_revision(&repository, "topic").await.unwrap();
    let request = StartRequest {
        pipeline: String::new(),
        params: vec![("p".to_owned(), "b".to_owned())],
        is_operator: false,
        starter: Starter::default(),
        key: None,
    };
    let run = project.node.git().start_revision(&revision, &request).await.unwrap().run.id;

    project.set_field(repository_key("app"), "token", "new-token".into()).await;
    let secret = json!({"name": "deploy", "key": "key", "value": "a-value", "repository": "app"});
    assert_eq!(project.node.post("/v1/secrets", secret).await.status, 200);
    let hello = Hello { masks_late_secrets: true, ..hello("a", "x") };
    let mut agent = TestAgent::dial(&project.node.url, hello).await.unwrap();
    assert!(credentials(&execute_next(&mut agent).await).is_empty());
    project.node.wait_for_run_status(&run, "succeeded").await;
    assert_eq!(project.node.post(&format!("/v1/runs/{run}/rerun"), json!({})).await.status, 201);
    assert!(credentials(&execute_next(&mut agent).await).is_empty());
    project.node.stop().await;
}
