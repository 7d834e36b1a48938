//! Tests of the permissions that depend on the content of a request: the Secrets of repositories,
//! permanent approvals of contributors, and tokens that are limited to a namespace.

use std::sync::{Arc, Mutex};

use axum::http::Request;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tonic::body::Body;
use tower::ServiceExt;

use super::Limits;
use super::permissions::Secured;
use crate::support::forge::Repository;

/// Sends an HTTP request as one of the test's clients, and returns the JSON response. A request with
/// a body is a POST request.
async fn send(secured: &Secured, client: char, path: &str, body: Option<Value>) -> Value {
    let access = &secured.callers[&client];
    let request = Request::builder()
        .method(if body.is_some() { "POST" } else { "GET" })
        .uri(path)
        .header("authorization", access.header().unwrap().to_str().unwrap())
        .header("content-type", "application/json")
        .body(Body::new(body.map(|body| body.to_string()).unwrap_or_default()))
        .unwrap();
    let response = secured.dial(access).await.unwrap().oneshot(request).await.unwrap();
    let body = axum::body::to_bytes(axum::body::Body::new(response.into_body()), 1 << 20);
    serde_json::from_slice(&body.await.unwrap()).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn secrets_and_reviews_respect_the_role_and_the_namespaces_of_the_caller() {
    let secured = Secured::start(Limits::default()).await;
    let post = async |client, path, body| send(&secured, client, path, Some(body)).await;
    let repository =
        json!({"url": "file:///nonexistent/app.git", "namespace": "shop", "poll": "0"});
    post('O', "/v1/repositories", repository).await;

    // The clients `s` and `d` are a submitter and an admin of the namespace `team`.
    for (client, namespace, repository, code) in [
        ('S', "", "app", Some("denied/role")),
        ('d', "", "app", Some("not-found/repository")),
        ('s', "shop", "", Some("denied/namespace")),
        ('O', "team", "app", Some("invalid/namespace")),
        ('O', "", "app", None),
        ('S', "shop", "", None),
        ('s', "", "", None),
    ] {
        let request = json!({"namespace": namespace, "repository": repository, "name": "deploy",
            "key": "token", "value": "hunter2"});
        let response = post(client, "/v1/secrets", request).await;
        assert_eq!(response["code"].as_str(), code, "{client}: {response}");
    }
    for (client, expected) in [('V', &["shop", "shop", "team"][..]), ('s', &["team"])] {
        let list = send(&secured, client, "/v1/secrets", None).await;
        let secrets = list["secrets"].as_array().unwrap().iter();
        assert_eq!(secrets.map(|it| it["namespace"].clone()).collect::<Vec<_>>(), expected);
    }

    for (client, always, code) in [
        ('S', true, "denied/role"),
        ('s', false, "not-found/repository"),
        ('S', false, "not-found/pull-request"),
        ('O', true, "not-found/pull-request"),
    ] {
        let request = json!({"repository": "app", "number": 7, "commit": "5f0c1d2",
            "approved": true, "always": always});
        assert_eq!(post(client, "/v1/reviews", request).await["code"], code, "{client}");
    }
    secured.server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn private_addresses_of_repositories_require_a_role_for_the_whole_cluster() {
    let secured = Secured::start(Limits::default()).await;
    let post = async |client, path, body| send(&secured, client, path, Some(body)).await;
    let add = |url: &str| json!({"url": url, "name": "app", "namespace": "team", "poll": "0"});
    let local = "file:///nonexistent/app.git";
    for url in [
        local,
        "/nonexistent/app.git",
        "git@localhost:app.git",
        "ssh://localhost/app.git",
        "git://localhost/app.git",
        "http://localhost:1/o/app",
        "http://127.1:1/o/app",
        "http://[::1]:1/o/app",
    ] {
        // The client `x` is an admin of the namespace `team`, and a viewer everywhere.
        assert_eq!(
            post('x', "/v1/repositories", add(url)).await["code"],
            "denied/address",
            "{url}"
        );
    }
    assert!(post('O', "/v1/repositories", add(local)).await["code"].is_null());
    assert!(post('d', "/v1/repositories", add(local)).await["code"].is_null());
    let mut with_api = add(local);
    with_api["api"] = "http://127.0.0.1:1".into();
    assert_eq!(post('d', "/v1/repositories", with_api).await["code"], "denied/address");
    assert_eq!(post('d', "/v1/repositories/app/test", json!({})).await["code"], "denied/address");
    let connected = post('d', "/v1/repositories/app/connect", json!({})).await;
    assert_eq!(connected["code"], "denied/address");

    // The name of another namespace's repository cannot be taken over.
    let other = json!({"url": local, "name": "other", "namespace": "shop", "poll": "0"});
    post('O', "/v1/repositories", other).await;
    let taken = json!({"url": local, "name": "other", "namespace": "team"});
    let refused = post('d', "/v1/repositories", taken).await;
    assert_eq!(refused["code"], "denied/namespace");
    let refused = refused.to_string();
    assert!(refused.contains("--name") && !refused.contains("shop"), "{refused}");
    secured.server.stop().await;
}

/// Serves an API that only accepts tokens with the prefix `good-`. Records the head of each request.
async fn serve_api(listener: TcpListener, requests: Arc<Mutex<Vec<String>>>) {
    while let Ok((stream, _)) = listener.accept().await {
        let mut stream = BufReader::new(stream);
        let mut head = String::new();
        while stream.read_line(&mut head).await.unwrap() > "\r\n".len() {}
        let status = if head.contains("good-") { "200 OK" } else { "401 Unauthorized" };
        requests.lock().unwrap().push(head);
        let response =
            format!("HTTP/1.1 {status}\r\ncontent-length: 2\r\nconnection: close\r\n\r\n{{}}");
        stream.write_all(response.as_bytes()).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_token_for_a_private_server_is_refused_without_details() {
    let secured = Secured::start(Limits::default()).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let api = format!("http://{}", listener.local_addr().unwrap());
    let requests: Arc<Mutex<Vec<String>>> = Arc::default();
    let mut server = JoinSet::new();
    server.spawn(serve_api(listener, Arc::clone(&requests)));
    let repository = Repository::new(&[("README", "text")]);
    let url = repository.url();
    let add = async |client: char, token: &str, forge: &str| {
        let body = json!({"url": url, "api": api, "namespace": "team", "poll": "0",
            "token": token, "forge": forge, "requireAccess": true});
        send(&secured, client, "/v1/repositories", Some(body)).await
    };
    assert_eq!(add('O', "good-first", "gitlab").await["code"], Value::Null);

    // The client `d` is an admin of the namespace `team`. Its type of forge selects no other path.
    let refused = add('d', "mistyped", "gitea").await;
    assert_eq!(refused["code"], "invalid/repository-access");
    let heads = requests.lock().unwrap().clone();
    assert!(heads.iter().any(|head| head.contains("mistyped")), "{heads:?}");
    assert!(heads.iter().all(|head| head.starts_with("GET /projects/team%2Fapp ")), "{heads:?}");

    // The stored settings are unchanged, so repeating them needs no check.
    assert_eq!(add('d', "good-first", "gitlab").await["code"], Value::Null);
    assert_eq!(*requests.lock().unwrap(), heads);
    assert_eq!(add('d', "good-second", "gitlab").await["code"], Value::Null);

    // Only an operator of the whole cluster learns why the access fails.
    drop(repository);
    assert_eq!(add('d', "good-third", "gitlab").await, refused);
    let explained = add('O', "good-third", "gitlab").await.to_string();
    assert!(explained.contains("git cannot read"), "{explained}");
    secured.server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stored_token_does_not_follow_the_api_to_another_server() {
    let secured = Secured::start(Limits::default()).await;
    // Without polling and `requireAccess`, the coordinator contacts none of these servers.
    let add = async |client: char, mut body: Value| {
        body["url"] = "http://127.0.0.1:1/team/app".into();
        (body["namespace"], body["poll"]) = ("team".into(), "0".into());
        send(&secured, client, "/v1/repositories", Some(body)).await["code"].clone()
    };
    assert_eq!(add('O', json!({"forge": "gitea", "token": "first"})).await, Value::Null);

    for client in ['d', 'O'] {
        assert_eq!(add(client, json!({"forge": "bitbucket"})).await, "denied/credentials");
    }
    let elsewhere = "http://127.0.0.1:2";
    assert_eq!(add('O', json!({"api": elsewhere})).await, "denied/credentials");
    let stored = send(&secured, 'O', "/v1/repositories/app", None).await;
    assert_eq!((&stored["forge"], &stored["hasToken"]), (&json!("gitea"), &json!(true)));

    assert_eq!(add('d', json!({"forge": "gitlab"})).await, Value::Null);
    assert_eq!(add('O', json!({"api": "http://127.0.0.1:1/api/v4"})).await, Value::Null);
    assert_eq!(add('O', json!({"api": elsewhere, "token": "second"})).await, Value::Null);
    secured.server.stop().await;
}
