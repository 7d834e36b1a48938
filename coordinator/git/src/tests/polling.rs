//! Tests of repositories whose pushes no webhook reports.

use tenon_service::object_keys::{branches_key, repository_key};
use tokio::task::JoinSet;

use super::cluster::MemoryCluster;
use super::repository::Repository;
use super::wait_until;

const KEY: &str = "pipelinesascode.tekton.dev";
const ON_PUSH: &str = "apiVersion: tekton.dev/v1
kind: PipelineRun
metadata:
  name: build
  annotations:
    pipelinesascode.tekton.dev/on-event: '[push]'
    pipelinesascode.tekton.dev/on-target-branch: '[main]'
spec:
  pipelineSpec: {tasks: [{name: t, taskSpec: {steps: [{name: say, image: a, script: x}]}}]}
";

/// Adds the repository `app`, and returns when the first comparison has stored its branches.
async fn connect(cluster: &MemoryCluster) -> Repository {
    let repository = Repository::new(&[(".tekton/push.yaml", ON_PUSH)]);
    let settings = tenon_forge::Repository {
        name: "app".to_owned(),
        namespace: "default".to_owned(),
        url: repository.url(),
        poll_ms: Some(1000),
        ..tenon_forge::Repository::default()
    };
    cluster.store(repository_key("app"), &settings).await;
    wait_until("the first comparison", async || cluster.read(&branches_key("app"))).await;
    repository
}

#[tokio::test(flavor = "multi_thread")]
async fn branches_are_compared_without_a_webhook() {
    let cluster = MemoryCluster::new();
    let _duty = JoinSet::from_iter([cluster.git().process_repository_events()]);
    let repository = connect(&cluster).await;
    repository.commit(&[]);
    let run = wait_until("the push to start a run", async || cluster.runs("default").pop()).await;
    assert_eq!(run.labels[&format!("{KEY}/repository")], "app");
}

#[tokio::test(flavor = "multi_thread")]
async fn two_leaders_start_one_run_for_each_push() {
    let cluster = MemoryCluster::new();
    let leaders = [cluster.git(), cluster.add_leader().git()];
    let _duties = JoinSet::from_iter(leaders.map(|git| git.process_repository_events()));
    let repository = connect(&cluster).await;
    let commits = || Vec::from_iter(cluster.runs("default").into_iter().map(|run| run.commit));
    let mut pushed = Vec::new();
    for _ in 0..3 {
        pushed.insert(0, repository.commit(&[]));
        wait_until("a run", async || commits().contains(&pushed[0]).then_some(())).await;
    }
    assert_eq!(commits(), pushed);
}
