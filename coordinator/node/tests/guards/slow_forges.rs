//! The slow forge of one namespace gets few requests at once, and does not delay other namespaces.

use std::sync::Arc;

use axum::Router;
use axum::http::Uri;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use crate::repositories::{ON_PUSH, ON_REQUEST, add, process_repositories, run, with_key};
use crate::support::forge::{Repository, SECRET, TestForge, push, request, tell};
use crate::support::{cluster_with, stop, wait_until};

/// The number of repositories for which a namespace can wait at the same time.
const NAMESPACE_SLOTS: usize = 16;

/// Sends an event to more repositories than their namespace has slots. Their forge never answers
/// the requests whose path contains `slow_path`.
async fn check_slots(slow_path: &'static str, event_for: fn(&str) -> (&'static str, Value)) {
    // Each open request holds a clone of this value.
    let open_requests = Arc::new(());
    let counter = Arc::downgrade(&open_requests);
    let answer = async move |uri: Uri| {
        if uri.path().contains(slow_path) {
            let _open = counter.upgrade();
            std::future::pending::<()>().await;
        }
        "{}"
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let slow_api = format!("http://{}", listener.local_addr().unwrap());
    let mut server = JoinSet::new();
    server.spawn(async move { axum::serve(listener, Router::new().fallback(answer)).await });
    let wait_for_full_slots = async || {
        let are_full =
            async || (Arc::strong_count(&open_requests) - 1 == NAMESPACE_SLOTS).then_some(());
        wait_until("one open request for each slot", are_full).await;
    };

    let repository = Repository::new(&[
        (".tekton/build.yaml", &run("build", &ON_PUSH)),
        (".tekton/check.yaml", &run("check", &ON_REQUEST)),
    ]);
    let commit = repository.git(&["rev-parse", "HEAD"]);
    let mut nodes = cluster_with(1, with_key).await;
    let mut workers = process_repositories(&nodes);
    let node = &nodes[0];
    for number in 0..NAMESPACE_SLOTS + 4 {
        let name = format!("slow-{number}");
        let settings = json!({"url": repository.url(), "name": name, "namespace": "slow",
            "forge": "gitlab", "api": slow_api, "token": "token-of-the-forge", "secret": SECRET});
        let added = node.post("/v1/repositories", settings).await;
        assert_eq!(added.status, 200, "{added:?}");
        assert_eq!(tell(&node.url, &name, "event", &event_for(&commit)).await.status, 202);
    }
    wait_for_full_slots().await;

    let forge = TestForge::start().await;
    add(node, "app", &repository, &forge).await;
    tell(&node.url, "app", "push", &push("refs/heads/main", "", &commit)).await;
    wait_until("a status in the other namespace", async || forge.statuses(&commit).pop()).await;
    wait_for_full_slots().await;
    workers.shutdown().await;
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deliveries_that_wait_for_their_forge_are_limited() {
    check_slots("/members/", |commit| request(commit, 7, "open", true)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn commit_statuses_that_wait_for_their_forge_are_limited() {
    check_slots("/statuses/", |commit| push("refs/heads/main", "", commit)).await;
}
