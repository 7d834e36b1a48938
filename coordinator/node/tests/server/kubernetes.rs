//! Tests the Kubernetes API: errors, watches, clients that stop reading, and permissions.

use axum::http::Request;
use tonic::body::Body;
use tower::ServiceExt;

use super::permissions::Secured;
use super::*;

const RUNS: &str = "/apis/tekton.dev/v1/namespaces/default/pipelineruns";
const MAPS: &str = "/api/v1/namespaces/default/configmaps";

fn run(name: &str) -> String {
    json!({
        "apiVersion": "tekton.dev/v1",
        "kind": "PipelineRun",
        "metadata": {"name": name, "labels": {"team": name}},
        "spec": {"pipelineSpec": {"tasks": [{"name": "t", "taskSpec": {"steps": [{"image": "x", "script": "true"}]}}]}},
    })
    .to_string()
}

fn map(name: &str, value: &str) -> String {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"key": value}})
        .to_string()
}

/// Returns the code, the reason and the message of a Kubernetes `Status`.
fn status(answer: &Response) -> (u16, String, String) {
    let status = answer.json();
    assert_eq!((&status["kind"], &status["code"]), (&"Status".into(), &answer.status.into()));
    let text = |name: &str| status[name].as_str().unwrap_or_default().to_owned();
    (answer.status, text("reason"), text("message"))
}

#[tokio::test]
async fn errors_have_the_format_of_kubernetes() {
    let server = Server::start(Limits::default()).await;
    assert_eq!(server.post(RUNS, &run("a")).await.status, 201);
    let json = "content-type: application/json\r\n";
    let patch = "content-type: application/json-patch+json\r\n";
    let cancel = r#"[{"op": "replace", "path": "/spec/status", "value": "Cancelled"}]"#;
    let one = format!("{RUNS}/a");
    let none = format!("{RUNS}/none");
    let strict = format!("{RUNS}?fieldValidation=Strict");
    let unknown = run("b").replace("pipelineSpec", "pipelnSpec");
    let large = map("large", &"x".repeat(3 << 20));
    let exact = format!("{RUNS}?resourceVersion=1&resourceVersionMatch=Exact");
    for (method, path, headers, body, code, reason, says) in [
        ("GET", "/apis/none", "", "", 404, "NotFound", "could not find the requested resource"),
        ("GET", "/api/v1/namespaces/default/podtemplates", "", "", 404, "NotFound", ""),
        ("GET", &*none, "", "", 404, "NotFound", "pipelineruns.tekton.dev \"none\" not found"),
        ("PATCH", &none, patch, cancel, 404, "NotFound", "not found"),
        ("DELETE", RUNS, "", "", 405, "MethodNotAllowed", ""),
        ("POST", "/api/v1/namespaces/default/pods", json, "{}", 405, "MethodNotAllowed", ""),
        ("GET", RUNS, "accept: text/html\r\n", "", 406, "NotAcceptable", ""),
        ("POST", RUNS, "content-type: text/csv\r\n", "a,b", 415, "UnsupportedMediaType", ""),
        (
            "PATCH",
            &one,
            "content-type: application/strategic-merge-patch+json\r\n",
            "{}",
            415,
            "UnsupportedMediaType",
            "",
        ),
        ("POST", RUNS, json, &run("a"), 409, "AlreadyExists", "\"a\" already exists"),
        ("POST", &strict, json, &unknown, 400, "BadRequest", "unknown field"),
        ("POST", RUNS, json, "{", 400, "BadRequest", ""),
        ("POST", MAPS, json, &large, 413, "RequestEntityTooLarge", ""),
        (
            "GET",
            &format!("{RUNS}?labelSelector=a%20b"),
            "",
            "",
            400,
            "BadRequest",
            "label selector",
        ),
        (
            "GET",
            &format!("{RUNS}?fieldSelector=spec.x%3Dy"),
            "",
            "",
            400,
            "BadRequest",
            "field label not supported",
        ),
        ("GET", &format!("{RUNS}?continue=x"), "", "", 400, "BadRequest", "continue"),
        ("GET", &format!("{RUNS}?resourceVersion=x"), "", "", 400, "BadRequest", ""),
        ("GET", &exact, "", "", 410, "Expired", "too old"),
        (
            "PATCH",
            &one,
            "content-type: application/merge-patch+json\r\n",
            r#"{"spec":{"timeouts":{"pipeline":"1s"}}}"#,
            400,
            "BadRequest",
            "only status updates",
        ),
        (
            "PATCH",
            &one,
            "content-type: application/merge-patch+json\r\n",
            r#"{"metadata":{"labels":{"a":"b c"}}}"#,
            422,
            "Invalid",
            "metadata.labels",
        ),
        (
            "POST",
            "/api/v1/namespaces/default/pods/a-t-pod/exec?command=ls",
            "",
            "",
            405,
            "MethodNotAllowed",
            "tenon shell",
        ),
        ("PUT", &one, json, &run("a"), 422, "Invalid", "must be specified for an update"),
    ] {
        let answer = server.ask(method, path, headers, body).await;
        let (found, word, message) = status(&answer);
        assert_eq!((found, &*word), (code, reason), "{method} {path}: {answer:?}");
        assert!(message.contains(says), "{method} {path}: {message}");
    }
    // A change with an outdated or unknown `resourceVersion` is a conflict.
    assert_eq!(server.post(MAPS, &map("m", "1")).await.status, 201);
    let mut old = server.get(&format!("{MAPS}/m")).await.json();
    old["data"]["key"] = "2".into();
    let put = |body: String| {
        let server = &server;
        async move { server.ask("PUT", &format!("{MAPS}/m"), json, &body).await }
    };
    assert_eq!(put(old.to_string()).await.status, 200);
    assert_eq!(status(&put(old.to_string()).await).1, "Conflict");
    old["metadata"]["resourceVersion"] = "99999999".into();
    assert_eq!(status(&put(old.to_string()).await).1, "Conflict");
    server.stop().await;
}

/// Returns the events of a `watch` request that ends after its timeout.
async fn watch(server: &Server, path: &str) -> Vec<Value> {
    let answer = server.get(path).await;
    assert_eq!(answer.status, 200, "{answer:?}");
    answer.text().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn kinds(events: &[Value]) -> Vec<&str> {
    events.iter().map(|event| event["type"].as_str().unwrap()).collect()
}

#[tokio::test]
async fn a_watch_continues_after_a_list() {
    let server = Server::start(Limits::default()).await;
    let list = server.get(RUNS).await.json();
    let version = list["metadata"]["resourceVersion"].as_str().unwrap().to_owned();
    for name in ["a", "b"] {
        // A pending run creates no other objects, so its version completes a log entry.
        let mut run = pending_run(name);
        run["metadata"]["labels"] = json!({"team": name});
        assert_eq!(server.post(RUNS, &run.to_string()).await.status, 201);
    }
    let from = |more: &str| format!("{RUNS}?watch=true&timeoutSeconds=1&resourceVersion={more}");
    let events = watch(&server, &from(&version)).await;
    assert_eq!(kinds(&events), ["ADDED", "ADDED"]);
    let seen = events[1]["object"]["metadata"]["resourceVersion"].as_str().unwrap();
    assert_eq!(watch(&server, &from(seen)).await, Vec::<Value>::new());
    let events = watch(&server, &from(&format!("{version}&labelSelector=team%3Db"))).await;
    assert_eq!((events.len(), &events[0]["object"]["metadata"]["name"]), (1, &"b".into()));
    // Without a `resourceVersion`, or with `sendInitialEvents`, a watch begins with all existing
    // objects.
    let events = watch(&server, &format!("{RUNS}?watch=1&timeoutSeconds=1")).await;
    assert_eq!(kinds(&events), ["ADDED", "ADDED"]);
    let marked =
        from("&sendInitialEvents=true&allowWatchBookmarks=true&resourceVersionMatch=NotOlderThan");
    let events = watch(&server, &marked).await;
    assert_eq!(kinds(&events), ["ADDED", "ADDED", "BOOKMARK"]);
    assert_eq!(events[2]["object"]["metadata"]["annotations"]["k8s.io/initial-events-end"], "true");
    // Version 5 is older than the oldest known change, and the other version comes from another
    // cluster.
    for version in ["5", "99999999999"] {
        let events = watch(&server, &from(version)).await;
        assert_eq!((kinds(&events), &events[0]["object"]["code"]), (vec!["ERROR"], &410.into()));
    }
    // A list can be read in pages.
    let first = server.get(&format!("{RUNS}?limit=1")).await.json();
    let next = first["metadata"]["continue"].as_str().unwrap();
    let second = server.get(&format!("{RUNS}?limit=1&continue={next}")).await.json();
    let name = |list: &Value| list["items"][0]["metadata"]["name"].as_str().unwrap().to_owned();
    assert_eq!((name(&first), name(&second)), ("b".to_owned(), "a".to_owned()));
    server.stop().await;
}

#[tokio::test]
async fn an_object_that_no_longer_matches_the_selector_appears_deleted() {
    let server = Server::start(Limits::default()).await;
    let labelled = |label: &str| {
        let mut map: Value = serde_json::from_str(&map("m", "1")).unwrap();
        map["metadata"]["labels"] = json!({"color": label});
        map.to_string()
    };
    assert_eq!(server.post(MAPS, &labelled("red")).await.status, 201);
    let version = server.get(MAPS).await.json()["metadata"]["resourceVersion"].clone();
    let json = "content-type: application/json\r\n";
    for color in ["blue", "blue", "red"] {
        let changed = labelled(color).replace("\"1\"", &format!("\"{color}\""));
        assert_eq!(server.ask("PUT", &format!("{MAPS}/m"), json, &changed).await.status, 200);
    }
    let version = version.as_str().unwrap();
    for (color, wanted) in [("red", ["DELETED", "ADDED"]), ("blue", ["ADDED", "DELETED"])] {
        let path = format!(
            "{MAPS}?watch=1&timeoutSeconds=1&resourceVersion={version}&labelSelector=color%3D{color}"
        );
        assert_eq!(kinds(&watch(&server, &path).await), wanted, "{color}");
    }
    server.stop().await;
}

#[tokio::test]
async fn watches_that_are_not_read_are_ended() {
    let limits = Limits { stall_timeout: Duration::from_millis(50), ..Limits::default() };
    let server = Server::start(limits).await;
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(64 << 10).unwrap();
    let mut stream = socket.connect(server.address).await.unwrap();
    let tasks = "/apis/tekton.dev/v1/namespaces/default/tasks";
    let request =
        format!("GET {tasks}?watch=true HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut begin = [0; 12];
    stream.read_exact(&mut begin).await.unwrap();
    assert_eq!(&begin, b"HTTP/1.1 200");
    // The data is larger than the buffers of both ends of the connection.
    for number in 0..16 {
        let large = json!({
            "apiVersion": "tekton.dev/v1",
            "kind": "Task",
            "metadata": {"name": format!("t{number}")},
            "spec": {"description": "x".repeat(1 << 20), "steps": [{"image": "x", "script": "true"}]},
        });
        assert_eq!(server.post(tasks, &large.to_string()).await.status, 201);
    }
    // Without the timeout, the watch would never end.
    let mut rest = Vec::new();
    tokio::time::sleep(limits.stall_timeout * 2).await;
    let read = stream.read_to_end(&mut rest);
    tokio::time::timeout(TEST_TIMEOUT, read).await.unwrap().unwrap();
    server.stop().await;
}

#[tokio::test]
async fn only_own_pages_can_open_web_sockets() {
    let server = Server::start(Limits::default()).await;
    let own = server.address.to_string();
    for (host, headers, code) in [
        (&*own, String::new(), 101),
        (&own, format!("origin: http://{own}\r\n"), 101),
        (&own, "origin: http://evil.example\r\n".to_owned(), 403),
        ("evil.example", "origin: http://evil.example\r\n".to_owned(), 403),
    ] {
        let request = format!(
            "GET {RUNS}/?watch=true&timeoutSeconds=1 HTTP/1.1\r\nhost: {host}\r\nconnection: upgrade\r\n\
             upgrade: websocket\r\nsec-websocket-version: 13\r\n\
             sec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n{headers}\r\n"
        );
        let mut stream = TcpStream::connect(server.address).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut begin = [0; 12];
        stream.read_exact(&mut begin).await.unwrap();
        assert_eq!(String::from_utf8_lossy(&begin), format!("HTTP/1.1 {code}"), "{host} {headers}");
    }
    server.stop().await;
}

#[tokio::test]
async fn tokens_only_have_access_to_their_namespaces() {
    let secured = Secured::start(Limits::default()).await;
    let make = |namespace: &str, who: char, verb: &'static str, path: String, body: String| {
        let namespace = namespace.to_owned();
        let access = &secured.callers[&who];
        let header = access.header().map(|it| it.to_str().unwrap().to_owned()).unwrap_or_default();
        let dial = secured.dial(access);
        async move {
            let request = Request::builder()
                .method(verb)
                .uri(path.replace("default", &namespace))
                .header("authorization", header)
                .header("content-type", "application/json")
                .body(Body::new(axum::body::Body::from(body)))
                .unwrap();
            let answer = dial.await.unwrap().oneshot(request).await.unwrap();
            let status = answer.status().as_u16();
            let body = axum::body::Body::new(answer.into_body());
            let body = axum::body::to_bytes(body, 1 << 20).await.unwrap();
            (status, serde_json::from_slice::<Value>(&body).unwrap())
        }
    };
    for (namespace, name) in [("default", "a"), ("team", "b")] {
        let (status, answer) = make(namespace, 'S', "POST", RUNS.to_owned(), run(name)).await;
        assert_eq!(status, 201, "{answer}");
    }
    let all = "/apis/tekton.dev/v1/pipelineruns".to_owned();
    let (_, list) = make("", 's', "GET", all.clone(), String::new()).await;
    let names = |list: &Value| {
        let items = list["items"].as_array().unwrap().iter();
        items.map(|it| it["metadata"]["name"].as_str().unwrap().to_owned()).collect::<Vec<_>>()
    };
    assert_eq!(names(&list), ["b"]);
    assert_eq!(names(&make("", 'V', "GET", all, String::new()).await.1), ["b", "a"]);
    let (status, refused) = make("default", 's', "GET", RUNS.to_owned(), String::new()).await;
    assert_eq!(status, 403);
    let wanted = "pipelineruns.tekton.dev is forbidden: User \"s\" cannot list resource \"pipelineruns\" in API group \"tekton.dev\" in the namespace \"default\"";
    assert_eq!(refused["message"], wanted);
    let (status, refused) = make("default", '0', "GET", RUNS.to_owned(), String::new()).await;
    assert_eq!((status, &refused["message"]), (401, &"Unauthorized".into()));
    // The access review must agree with the real permissions.
    for (who, verb, resource, allowed) in [
        ('V', "create", "pipelineruns", false),
        ('S', "create", "pipelineruns", true),
        ('S', "delete", "pipelineruns", false),
        ('O', "delete", "tasks", true),
    ] {
        let group = json!({"verb": verb, "resource": resource, "group": "tekton.dev", "namespace": "default"});
        let review = json!({
            "apiVersion": "authorization.k8s.io/v1",
            "kind": "SelfSubjectAccessReview",
            "spec": {"resourceAttributes": group},
        });
        let path = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews".to_owned();
        let (_, answer) = make("default", who, "POST", path, review.to_string()).await;
        assert_eq!(answer["status"]["allowed"], allowed, "{who} {verb} {resource}: {answer}");
    }
    secured.server.stop().await;
}

#[tokio::test]
async fn a_watch_receives_the_changes_of_a_run() {
    let server = Server::start(Limits::default()).await;
    assert_eq!(server.post(RUNS, &run("a")).await.status, 201);
    let version = server.get(RUNS).await.json()["metadata"]["resourceVersion"].clone();
    for step in ["0", "1", "2"] {
        let patch = json!({"metadata": {"annotations": {"step": step}}}).to_string();
        let headers = "content-type: application/merge-patch+json\r\n";
        assert_eq!(server.ask("PATCH", &format!("{RUNS}/a"), headers, &patch).await.status, 200);
    }
    let path =
        format!("{RUNS}?watch=1&timeoutSeconds=2&resourceVersion={}", version.as_str().unwrap());
    let events = watch(&server, &path).await;
    let last = &events.last().unwrap()["object"]["metadata"]["annotations"]["step"];
    assert_eq!(last, "2", "{events:?}");
    assert!(kinds(&events).iter().all(|kind| *kind == "MODIFIED"));
    server.stop().await;
}

#[tokio::test]
async fn old_events_and_cheap_filters_still_work_after_thousands_of_runs() {
    let server = Server::start(Limits::default()).await;
    let mut agent = server.connect_agent().await;
    server.execute_run(&mut agent, "early", 0).await;
    let path = "/api/v1/namespaces/default/events";
    let before = server.get(path).await.json()["items"].clone();
    let reasons = before.as_array().unwrap().iter().map(|event| &event["reason"]);
    assert_eq!(reasons.filter(|reason| *reason == "Succeeded").count(), 2, "{before}");

    server.submit_many("other", 2100).await;
    let uids = |events: &Value| {
        let uids = events.as_array().unwrap().iter().map(|it| it["metadata"]["uid"].to_string());
        uids.collect::<std::collections::BTreeSet<_>>()
    };
    assert_eq!(uids(&server.get(path).await.json()["items"]), uids(&before));
    super::results::assert_only_expensive_filters_are_refused(&server, "other").await;
    server.stop().await;
}

#[tokio::test]
async fn the_log_of_a_pod_and_the_overview_of_a_run_are_read_from_its_events() {
    let server = Server::start(Limits::default()).await;
    let mut agent = server.connect_agent().await;
    let run = server.execute_run(&mut agent, "build", 3).await;
    for (query, expected) in [
        ("", "one\ntwo\nthree\n"),
        ("tailLines=2", "two\nthree\n"),
        ("tailLines=1&timestamps=true", "1970-01-01T00:00:01.000000000Z three\n"),
        ("limitBytes=5", "one\nt"),
        ("sinceSeconds=60", ""),
    ] {
        let path = format!("/api/v1/namespaces/default/pods/build-t-pod/log?{query}");
        assert_eq!(server.get(&path).await.text(), expected, "{query}");
    }
    let overview = server.get(&format!("/v1/runs/{run}/tasks")).await.json();
    let attempt = &overview["tasks"][0]["runs"][0]["attempts"][0];
    assert_eq!([&attempt["agent"], &attempt["status"]], ["a1", "failed"], "{overview}");
    assert_eq!(attempt["steps"][0]["exitCode"], 3, "{overview}");
    assert_eq!(overview["seq"], overview["run"]["lastSeq"]);
    server.stop().await;
}

#[tokio::test]
async fn a_patch_cannot_reveal_the_value_of_a_secret() {
    let server = Server::start(Limits::default()).await;
    let secrets = "/api/v1/namespaces/default/secrets";
    let secret =
        json!({"metadata": {"name": "s", "labels": {"a": "b"}}, "data": {"token": "bWFya2Vy"}});
    assert_eq!(server.post(secrets, &secret.to_string()).await.status, 201);
    let try_patch = async |operation: Value| {
        let (path, patch) = (format!("{secrets}/s?dryRun=All"), json!([operation]).to_string());
        server.ask("PATCH", &path, "content-type: application/json-patch+json\r\n", &patch).await
    };
    for operation in [
        json!({"op": "copy", "from": "/data", "path": "/metadata/annotations"}),
        json!({"op": "move", "from": "/data/token", "path": "/metadata/labels/a"}),
        json!({"op": "test", "path": "/data/token", "value": "bWFya2Vy"}),
    ] {
        let refused = try_patch(operation).await;
        assert!(refused.status == 422 && !refused.text().contains("bWFya2Vy"), "{refused:?}");
    }
    let guess = |value| try_patch(json!({"op": "replace", "path": "/data/token", "value": value}));
    let (right, wrong) = (guess("bWFya2Vy").await, guess("b3RoZXI=").await);
    assert_eq!((right.status, right.text()), (200, wrong.text()));
    server.stop().await;
}

#[tokio::test]
async fn a_repository_of_pipelines_as_code_is_refused_but_a_stored_one_can_be_deleted() {
    use tenon_replica::replica::ObjectKey;

    let server = Server::start(Limits::default()).await;
    let group = "/apis/pipelinesascode.tekton.dev/v1alpha1";
    let path = format!("{group}/namespaces/ci/repositories");
    let object = json!({"apiVersion": "pipelinesascode.tekton.dev/v1alpha1", "kind": "Repository",
        "metadata": {"name": "foreign", "namespace": "ci"}});
    let (code, _, message) = status(&server.post(&path, &object.to_string()).await);
    assert!(code == 403 && message.contains("tenon repos add"), "{message}");

    // Tenon's own repositories have the same kind, but must stay hidden.
    for (key, content) in [
        (ObjectKey::new("PipelinesAsCodeRepository", "ci", "foreign"), object),
        (tenon_service::object_keys::repository_key("own"), json!({})),
    ] {
        let change = tenon_service::ObjectChange { key, content: Some(content), expected: None };
        server.handle().change_object(change, deadline()).await.unwrap();
    }
    let list = server.get(&format!("{group}/repositories")).await.json();
    assert_eq!(list["items"].as_array().map(Vec::len), Some(1), "{list}");
    assert_eq!(server.ask("DELETE", &format!("{path}/foreign"), "", "").await.status, 200);
    server.stop().await;
}

#[tokio::test]
async fn patches_cannot_grow_the_labels_of_a_run_without_a_limit() {
    let server = Server::start(Limits::default()).await;
    assert_eq!(server.post(RUNS, &run("a")).await.status, 201);
    let replace_labels = async |round: usize, count: usize| {
        let prefix = vec!["x".repeat(60); 4].join(".");
        let label = |number| (format!("{prefix}/{round}-{number}"), json!(""));
        let labels: Value = (0..count).map(label).collect();
        let patch = json!([{"op": "replace", "path": "/metadata/labels", "value": labels}]);
        let content_type = "content-type: application/json-patch+json\r\n";
        server.ask("PATCH", &format!("{RUNS}/a"), content_type, &patch.to_string()).await
    };
    assert!(status(&replace_labels(0, 1001).await).2.contains("at most 1000 items"));
    for round in 0..4 {
        assert_eq!(replace_labels(round, 1000).await.status, 200);
    }
    let (code, _, message) = status(&replace_labels(4, 1000).await);
    assert!(code == 413 && message.contains("limit of 1 MiB"), "{code} {message}");
    server.stop().await;
}

#[tokio::test]
async fn the_active_runs_of_a_namespace_share_a_limit_for_large_annotations() {
    let server =
        Server::start(Limits { namespace_object_bytes: 100_000, ..Limits::default() }).await;
    for name in ["a", "b"] {
        assert_eq!(server.post(RUNS, &run(name)).await.status, 201);
    }
    let annotate = async |name: &str, bytes: usize| {
        let patch = json!({"metadata": {"annotations": {"note": "x".repeat(bytes)}}});
        let content_type = "content-type: application/merge-patch+json\r\n";
        server.ask("PATCH", &format!("{RUNS}/{name}"), content_type, &patch.to_string()).await
    };
    assert_eq!(annotate("a", 95_000).await.status, 200);
    let (code, _, message) = status(&annotate("b", 60_000).await);
    assert!(code == 413 && message.contains("limit of 100000 bytes"), "{code} {message}");
    assert_eq!(annotate("b", 10_000).await.status, 200);
    assert_eq!(annotate("b", 20_000).await.status, 413);

    assert_eq!(annotate("a", 20_000).await.status, 200);
    assert_eq!(annotate("b", 60_000).await.status, 200);

    // There is room for one of these concurrent changes.
    assert_eq!(annotate("b", 20_000).await.status, 200);
    let (a, b) = tokio::join!(annotate("a", 60_000), annotate("b", 60_000));
    assert_eq!((a.status.min(b.status), a.status.max(b.status)), (200, 413));
    server.stop().await;
}

#[tokio::test]
async fn many_small_changes_of_annotations_add_up_to_a_large_one() {
    let server =
        Server::start(Limits { namespace_object_bytes: 10_000, ..Limits::default() }).await;
    assert_eq!(server.post(RUNS, &run("a")).await.status, 201);
    // The text of these annotations is short, but each needs about 80 bytes of memory.
    for (keys, expected) in [(0..150, 200), (150..300, 413)] {
        let annotations: Value = keys.map(|key| (key.to_string(), "")).collect();
        let patch = json!({"metadata": {"annotations": annotations}}).to_string();
        let content_type = "content-type: application/merge-patch+json\r\n";
        let response = server.ask("PATCH", &format!("{RUNS}/a"), content_type, &patch).await;
        assert_eq!(response.status, expected, "{response:?}");
    }
    server.stop().await;
}

#[tokio::test]
async fn a_full_namespace_only_accepts_changes_that_do_not_grow_it() {
    let server =
        Server::start(Limits { namespace_object_bytes: 280_000, ..Limits::default() }).await;
    let value = "x".repeat(100_000);
    for name in ["a", "b"] {
        assert_eq!(server.post(MAPS, &map(name, &value)).await.status, 201);
    }
    let (code, _, message) = status(&server.post(MAPS, &map("c", &value)).await);
    assert!(code == 413 && message.contains("the limit is 280000"), "{code} {message}");
    let other = "/api/v1/namespaces/other/configmaps";
    assert_eq!(server.post(other, &map("c", &value)).await.status, 201);

    let (path, json) = (format!("{MAPS}/a"), "content-type: application/json\r\n");
    assert_eq!(server.ask("PUT", &path, json, &map("a", "short")).await.status, 200);
    assert_eq!(server.post(MAPS, &map("c", &value)).await.status, 201);
    server.stop().await;
}

#[tokio::test]
async fn all_namespaces_share_the_room_of_sixteen_full_ones() {
    let server =
        Server::start(Limits { namespace_object_bytes: 18_000, ..Limits::default() }).await;
    let maps = |number: usize| format!("/api/v1/namespaces/team-{number}/configmaps");
    let large = map("a", &"x".repeat(10_000));
    let mut accepted = 0;
    let refusal = loop {
        let response = server.post(&maps(accepted), &large).await;
        if response.status != 201 || accepted > 32 {
            break response;
        }
        accepted += 1;
    };
    let (code, _, message) = status(&refusal);
    assert!(code == 413 && message.contains("the cluster"), "{code} {message}");
    assert!(accepted >= 16, "{accepted}");

    assert_eq!(server.ask("DELETE", &format!("{}/a", maps(0)), "", "").await.status, 200);
    assert_eq!(server.post(&maps(accepted), &large).await.status, 201);
    server.stop().await;
}

#[tokio::test]
async fn an_encrypted_object_counts_with_the_memory_of_its_fields() {
    let server =
        Server::start(Limits { namespace_object_bytes: 150_000, ..Limits::default() }).await;
    for (name, expected) in [("a", 201), ("b", 413)] {
        let metadata = json!({"name": name, "ownerReferences": vec![json!({"uid": "u"}); 100]});
        let object = json!({"metadata": metadata}).to_string();
        assert_eq!(server.post(MAPS, &object).await.status, expected, "{name}");
    }
    // Separators in a value need no memory.
    assert_eq!(server.post(MAPS, &map("c", &"{},".repeat(5000))).await.status, 201);
    server.stop().await;
}

#[tokio::test]
async fn long_lists_and_watches_are_read_in_parts_without_gaps() {
    let server = Server::start(Limits::default()).await;
    // Each run fills a part, because its status repeats the description.
    for name in ["a", "b", "c"] {
        let mut large = pipeline_run(name, &["t"]);
        large["spec"]["pipelineSpec"]["description"] = "x".repeat(2200 << 10).into();
        server.add_cancelled_run("default", &large).await;
    }
    let name = |object: &Value| object["metadata"]["name"].as_str().unwrap().to_owned();
    let names =
        |list: &Value| list["items"].as_array().unwrap().iter().map(name).collect::<String>();
    assert_eq!(names(&server.get(RUNS).await.json()), "cba");
    let first = server.get(&format!("{RUNS}?limit=2")).await.json();
    let next = first["metadata"]["continue"].as_str().unwrap();
    let second = server.get(&format!("{RUNS}?limit=2&continue={next}")).await.json();
    assert_eq!([names(&first), names(&second)], ["cb", "a"]);

    let events = watch(&server, &format!("{RUNS}?watch=1&timeoutSeconds=1")).await;
    assert_eq!(events.iter().map(|event| name(&event["object"])).collect::<String>(), "cba");
    server.stop().await;
}

#[tokio::test]
async fn definitions_are_listed_in_pages_watched_changed_and_run() {
    let server = Server::start(Limits::default()).await;
    let pipelines = "/apis/tekton.dev/v1/namespaces/default/pipelines";
    // Two of these Pipelines fill a part of a list.
    for (name, team) in [("a", "x"), ("b", "y"), ("c", "x")] {
        let mut spec = pipeline_run(name, &["t"])["spec"]["pipelineSpec"].take();
        spec["description"] = "x".repeat(2100 << 10).into();
        let pipeline = json!({"metadata": {"name": name, "labels": {"team": team}}, "spec": spec});
        assert_eq!(server.post(pipelines, &pipeline.to_string()).await.status, 201);
    }
    let name = |object: &Value| {
        assert_eq!(object["spec"]["tasks"][0]["name"], "t");
        object["metadata"]["name"].as_str().unwrap().to_owned()
    };
    let names =
        |list: &Value| list["items"].as_array().unwrap().iter().map(name).collect::<String>();
    let list = async |query: &str| server.get(&format!("{pipelines}?{query}")).await;
    assert_eq!(names(&list("").await.json()), "abc");
    let first = list("labelSelector=team%3Dx&limit=1").await.json();
    let next = first["metadata"]["continue"].as_str().unwrap();
    let second = list(&format!("labelSelector=team%3Dx&limit=1&continue={next}")).await.json();
    assert_eq!([names(&first), names(&second)], ["a", "c"]);
    assert!(second["metadata"].get("continue").is_none());
    assert_eq!(list("continue=x").await.status, 400);

    let (path, merge) =
        (format!("{pipelines}/a"), "content-type: application/merge-patch+json\r\n");
    let patch = r#"{"spec": {"description": "short"}}"#;
    assert_eq!(server.ask("PATCH", &path, merge, patch).await.status, 200);
    let version = first["metadata"]["resourceVersion"].as_str().unwrap();
    let changes = format!("{pipelines}?watch=1&timeoutSeconds=1&resourceVersion={version}");
    let events = watch(&server, &changes).await;
    assert_eq!(kinds(&events), ["MODIFIED"]);
    assert_eq!(events[0]["object"], server.get(&path).await.json());

    let run = json!({"metadata": {"name": "r"}, "spec": {"pipelineRef": {"name": "a"}}});
    assert_eq!(server.post(RUNS, &run.to_string()).await.status, 201);
    server.stop().await;
}

#[tokio::test]
async fn deleting_a_namespace_frees_the_room_of_its_objects() {
    let server =
        Server::start(Limits { namespace_object_bytes: 18_000, ..Limits::default() }).await;
    let (maps, value) = ("/api/v1/namespaces/team/configmaps", "x".repeat(10_000));
    assert_eq!(server.post(maps, &map("a", &value)).await.status, 201);
    assert_eq!(server.post(maps, &map("b", &value)).await.status, 413);
    assert_eq!(server.ask("DELETE", "/api/v1/namespaces/team", "", "").await.status, 200);
    assert_eq!(server.post(maps, &map("b", &value)).await.status, 201);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_an_operator_can_set_the_defaults_of_a_namespace() {
    let secured = Secured::start(Limits::default()).await;
    let metadata = json!({"name": "web", "annotations": {"tenon.dev/separate-workspaces": "true"}});
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata});
    for (grant, expected) in [("submitter", 403), ("operator:web", 403), ("operator", 201)] {
        let user = secured.add_user(grant).await;
        let (status, body) = secured.send(&user, "POST", "/api/v1/namespaces", &namespace).await;
        assert_eq!(status, expected, "{grant}: {body}");
    }
}
