//! Tests valid and invalid requests to the HTTP API.

use tenon_webclient::AllowedHosts;

use super::*;

const MANIFEST: &str = "apiVersion: tekton.dev/v1\nkind: TaskRun\nmetadata: {name: one}\nspec:\n  \
    taskSpec:\n    steps: [{name: s, image: busybox, script: 'true'}]\n";

fn submit(manifest: &str, more: &str) -> String {
    format!("{{\"manifest\":{}{more}}}", serde_json::Value::from(manifest))
}

#[tokio::test]
async fn a_run_can_be_submitted_as_json_and_as_yaml() {
    let server = Server::start(Limits::default()).await;
    let answer = server.post("/v1/runs", &submit(MANIFEST, "")).await;
    assert_eq!(answer.status, 201, "{answer:?}");
    let id = answer.json()["run"]["id"].as_str().unwrap().to_owned();
    assert_eq!(server.get(&format!("/v1/runs/{id}")).await.json()["id"], *id);
    let yaml = "content-type: application/yaml\r\n";
    let answer = server.ask("POST", "/v1/runs?namespace=team&timeout=90s", yaml, MANIFEST).await;
    assert_eq!(answer.status, 201, "{answer:?}");
    server.stop().await;
}

#[tokio::test]
async fn invalid_submissions_are_rejected_with_a_specific_error() {
    let server = Server::start(Limits { manifest_bytes: 4096, ..Limits::default() }).await;
    let broken = submit("kind: [", "");
    let typo = submit(&MANIFEST.replace("script", "scirpt"), "");
    let large = submit(&"#".repeat(5000), "");
    let cases = [
        ("{\"manifest\": 7}", 400, "invalid/field"),
        ("{\"manifst\": \"x\"}", 400, "invalid/field"),
        ("[\"kind: Task\"]", 400, "invalid/field"),
        ("{", 400, "invalid/json"),
        ("{}", 400, "invalid/nothing-to-run"),
        (&*broken, 400, "invalid/manifest"),
        (&*typo, 400, "invalid/manifest"),
        (&*large, 413, "too-large/manifest"),
    ];
    for (body, status, code) in cases {
        let answer = server.post("/v1/runs", body).await;
        assert_eq!(answer.fault(), (status, code.to_owned()), "{body}: {answer:?}");
    }
    let detail = &server.post("/v1/runs", &typo).await.json()["details"][0];
    assert_eq!((&detail["file"], &detail["line"]), (&"manifest".into(), &6.into()), "{detail}");
    let answer = server.ask("POST", "/v1/runs", "content-type: text/html\r\n", "<p>").await;
    assert_eq!(answer.fault(), (415, "unsupported/media-type".to_owned()));
    // `curl -d` sends this content type.
    let form = "content-type: application/x-www-form-urlencoded\r\n";
    let answer = server.ask("POST", "/v1/runs", form, "{}").await;
    assert!(answer.json()["hint"].as_str().unwrap().contains("--json"), "{answer:?}");
    let answer = server.post("/v1/runs", &" ".repeat(9000)).await;
    assert_eq!(answer.fault(), (413, "too-large/body".to_owned()));
    assert_eq!(server.count_runs(), 0);
    server.stop().await;
}

#[tokio::test]
async fn paths_methods_ids_and_parameters_are_checked() {
    let server = Server::start(Limits::default()).await;
    let run = server.submit("default", &pipeline_run("run-1", &["t"])).await;
    for (path, status, code) in [
        ("/v2/runs", 404, "not-found/path"),
        ("/v1/runs/nonsense", 400, "invalid/run-id"),
        ("/v1/runs/%2e%2e%2fetc", 400, "invalid/run-id"),
        ("/v1/runs/01JD3ZQ2T9F8V6K4M1N7P5R3S0", 404, "not-found/run"),
        ("/v1/runs?pageToken=abc", 400, "invalid/page-token"),
        ("/v1/runs?pageSize=-1", 400, "invalid/parameter"),
        ("/v1/runs?namespce=x", 400, "invalid/parameter"),
        ("/v1/runs?status=done", 400, "invalid/status"),
        ("/v1/events?kind=step", 400, "invalid/kind"),
        ("/v1/events?since=-1", 400, "invalid/parameter"),
        ("/v1/events?format=xml", 400, "invalid/format"),
    ] {
        assert_eq!(server.get(path).await.fault(), (status, code.to_owned()), "{path}");
    }
    let answer = server.ask("DELETE", "/v1/runs", "", "").await;
    assert_eq!(answer.fault(), (405, "invalid/method".to_owned()));
    assert!(answer.head.contains("allow: "), "{answer:?}");
    let cancel = format!("/v1/runs/{run}/cancel");
    let answer = server.post(&cancel, "{\"mode\":\"Paused\"}").await;
    assert_eq!(answer.fault(), (400, "invalid/mode".to_owned()));
    let answer = server.ask("GET", "/v1/runs", "request-timeout: soon\r\n", "").await;
    assert_eq!(answer.fault(), (400, "invalid/timeout".to_owned()));
    assert_eq!(server.get(&format!("/v1/runs/{run}")).await.json()["status"], "running");
    assert_eq!(server.ask("POST", &cancel, "", "").await.json()["status"], "cancelled");
    server.stop().await;
}

#[tokio::test]
async fn an_idempotency_key_belongs_to_one_request() {
    let server = Server::start(Limits::default()).await;
    let headers = "content-type: application/json\r\nidempotency-key: k1\r\n";
    let body = submit(MANIFEST, "");
    let first = server.ask("POST", "/v1/runs", headers, &body).await;
    let again = server.ask("POST", "/v1/runs", headers, &body).await;
    assert_eq!((first.status, again.status), (201, 200));
    assert_eq!(first.json()["run"]["id"], again.json()["run"]["id"]);
    let other = submit(MANIFEST, ",\"timeout\":\"90s\"");
    let answer = server.ask("POST", "/v1/runs", headers, &other).await;
    assert_eq!(answer.fault(), (409, "conflict/idempotency-key".to_owned()));
    let torn = submit(MANIFEST, ",\"idempotencyKey\":\"k2\"");
    let answer = server.ask("POST", "/v1/runs", headers, &torn).await;
    assert_eq!(answer.fault(), (400, "invalid/idempotency-key".to_owned()));
    server.stop().await;
}

#[tokio::test]
async fn without_a_quorum_requests_fail_before_their_deadline() {
    let server = Server::start(Limits::default()).await;
    let run = server.submit("default", &pipeline_run("run-1", &["t"])).await;
    server.lose_quorum().await;
    let headers = "content-type: application/json\r\nrequest-timeout: 100ms\r\n";
    for (method, path, body) in [
        ("POST", "/v1/runs".to_owned(), submit(MANIFEST, "")),
        ("GET", "/v1/runs".to_owned(), String::new()),
        ("GET", format!("/v1/runs/{run}"), String::new()),
        ("POST", format!("/v1/runs/{run}/cancel"), "{}".to_owned()),
    ] {
        let answer = server.ask(method, &path, headers, &body).await;
        assert_eq!(answer.fault(), (503, "unavailable/no-quorum".to_owned()), "{path}");
        assert!(answer.head.contains("retry-after: 1"), "{answer:?}");
    }
    let transfer = server.ask("POST", "/v1/cluster/transfer", headers, "{}").await;
    assert_eq!(transfer.status, 503, "{transfer:?}");
    // These requests need no quorum.
    assert_eq!(server.get("/v1/runs?stale=true").await.status, 200);
    assert_eq!(server.get("/healthz").await.status, 200);
    assert_eq!(server.get("/v1/cluster").await.json()["nodeName"], "n1");
    assert_eq!(server.get("/readyz").await.fault(), (503, "unavailable/not-ready".to_owned()));
    server.stop().await;
}

#[tokio::test]
async fn a_request_is_filled_from_the_path_the_query_and_the_body() {
    let server = Server::start(Limits::default()).await;
    let run = server.add_cancelled_run("default", &pending_run("run-1")).await;
    let other = server.add_cancelled_run("default", &pending_run("run-2")).await;
    // The variable `id` of this path sets the field `run`.
    let pin = format!("/v1/runs/{run}/pin");
    let conflict = server.post(&pin, &json!({"run": other.to_string()}).to_string()).await;
    assert_eq!(conflict.fault(), (400, "invalid/run-id".to_owned()));
    let pinned = server.post(&pin, r#"{"message": "release 1"}"#).await;
    assert!(pinned.status == 200 && pinned.text().contains(&run.to_string()), "{pinned:?}");
    assert!(pinned.text().contains("release 1"), "{pinned:?}");

    let listed = server.get("/v1/runs?status=failed,cancelled&name=run-2").await.json();
    assert_eq!(listed["runs"].as_array().unwrap().len(), 1, "{listed}");
    assert_eq!(listed["runs"][0]["id"], other.to_string());
    assert_eq!(server.get("/v1/runs?pullRequest=0").await.json()["runs"], json!([]));
    // The last field exists only in gRPC.
    for path in ["/v1/runs?pageSize=-1", "/v1/audit?local=maybe", "/v1/audit?tokenUses=true"] {
        assert_eq!(server.get(path).await.fault(), (400, "invalid/parameter".to_owned()), "{path}");
    }
    server.stop().await;
}

#[tokio::test]
async fn runs_are_listed_in_pages() {
    let server = Server::start(Limits::default()).await;
    let mut agent = server.connect_agent().await;
    for number in 0..25 {
        server.execute_run(&mut agent, &format!("run-{number}"), i32::from(number % 5 == 0)).await;
    }
    let last_seq = server.get("/v1/events").await.seqs().pop().unwrap();
    let mut names = Vec::new();
    let mut token = String::new();
    loop {
        let path = format!("/v1/runs?status=succeeded&pageSize=8&pageToken={token}");
        let page = server.get(&path).await.json();
        assert_eq!(page["lastSeq"], last_seq, "the list contains the position in the event stream");
        let runs = page["runs"].as_array().unwrap();
        names.extend(runs.iter().map(|run| run["name"].as_str().unwrap().to_owned()));
        token = page["nextPageToken"].as_str().unwrap().to_owned();
        if token.is_empty() {
            break;
        }
    }
    let want: Vec<String> =
        (0..25).rev().filter(|it| it % 5 != 0).map(|it| format!("run-{it}")).collect();
    assert_eq!(names, want);
    server.stop().await;
}

#[tokio::test]
async fn pipeline_statistics_include_the_latest_runs() {
    let server = Server::start(Limits::default()).await;
    let ask = async |query: &str| {
        let answer = server.get(&format!("/v1/pipelines{query}")).await.json();
        let found = answer["pipelines"].as_array().unwrap().iter();
        found.map(|it| it["name"].as_str().unwrap().to_owned()).collect::<Vec<_>>()
    };
    let mut agent = server.connect_agent().await;
    let first = server.execute_run(&mut agent, "run-1", 1).await;
    server.execute_run(&mut agent, "run-2", 0).await;
    assert_eq!(ask("").await, ["run-1", "run-2"]);
    assert_eq!(ask("?broken=true").await, ["run-1"]);
    assert_eq!(ask(&format!("?run={first}")).await, ["run-1"]);
    server.execute_run(&mut agent, "run-1", 0).await;
    server.execute_run(&mut agent, "run-3", 1).await;
    assert_eq!(ask("?broken=true").await, ["run-3"]);
    server.stop().await;
}

#[tokio::test]
async fn metrics_documents_and_backups_are_served() {
    let server = Server::start(Limits::default()).await;
    server.get("/v1/runs").await;
    let metrics = server.get("/metrics").await.text().to_owned();
    let term = server.handle().status().await.term;
    assert!(metrics.contains(&format!("tenon_raft_term {term}\n")), "{metrics}");
    let counted = "tenon_requests_total{code=\"ok\",operation=\"listRuns\",protocol=\"http\"} 1";
    assert!(metrics.contains(counted), "{metrics}");
    assert_eq!(server.get("/openapi.json").await.json()["openapi"], "3.1.0");
    let backup = server.get("/v1/cluster/backup").await;
    let key = tenon_replica::seal::key_of(&mut &backup.body[..]);
    assert_eq!(key, Some(server.handle().key_fingerprint()));
    let run = server.add_cancelled_run("default", &pending_run("run-1")).await;
    let objects = server.get(&format!("/v1/runs/{run}/objects")).await;
    assert!(objects.head.contains("application/yaml"), "{objects:?}");
    server.stop().await;
}

#[tokio::test]
async fn invalid_bytes_only_end_their_own_connection() {
    let server = Server::start(Limits::default()).await;
    for nonsense in [&b"\x16\x03\x01\x00\xff\x01"[..], b"GET\r\n\r\n", b"\0\0\0\0\0\0\0\0\r\n\r\n"]
    {
        let mut stream = TcpStream::connect(server.address).await.unwrap();
        stream.write_all(nonsense).await.unwrap();
        drop(stream);
    }
    assert_eq!(server.get("/healthz").await.status, 200);
    server.stop().await;
}

#[tokio::test]
async fn a_stopping_server_finishes_requests_in_progress() {
    let server = Server::start(Limits::default()).await;
    // The request adds a coordinator, and stays in progress until the test closes its address.
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let body = json!({"url": format!("http://{}", silent.local_addr().unwrap())}).to_string();
    let stop_during_request = async {
        let connection = silent.accept().await.unwrap();
        server.node.shutdown.cancel();
        let refused = server.get("/v1/runs").await;
        assert_eq!(refused.fault(), (503, "unavailable/stopping".to_owned()));
        assert_eq!(server.get("/readyz").await.status, 503);
        assert_eq!(server.get("/healthz").await.status, 200);
        drop((connection, silent));
    };
    let (answer, ()) = tokio::join!(server.post("/v1/cluster/members", &body), stop_during_request);
    // The request gets its own error, because the other coordinator has closed the connection.
    assert!(answer.status >= 500, "{}", answer.text());
    assert_ne!(answer.fault().1, "unavailable/stopping");
    server.stop().await;
}

#[test]
fn public_addresses_need_the_insecure_option() {
    use tenon_server::check_address;
    let check = |address: &str, insecure| check_address(address.parse().unwrap(), insecure);
    assert!(check("127.0.0.1:1", false).is_ok());
    assert!(check("[::1]:1", false).is_ok());
    assert_eq!(check("0.0.0.0:1", false).unwrap_err().code(), "denied/insecure");
    assert!(check("0.0.0.0:1", true).is_ok());
}

#[tokio::test]
async fn custom_tasks_can_be_approved_and_executors_are_listed() {
    let server = Server::start(Limits::default()).await;
    server.handle().run_builtin_tasks(AllowedHosts::Only(Vec::new()));
    let mut run = pipeline_run("deploy", &[]);
    let approval = json!({"apiVersion": "tenon.dev/v1", "kind": "Approval"});
    run["spec"]["pipelineSpec"]["tasks"] = json!([{"name": "approve", "taskRef": approval}]);
    let run = server.submit("default", &run).await;
    server.wait_for_events(run, "task-start", 1).await;
    let listed = server.get("/v1/executors").await.json();
    assert!(listed["executors"][0].to_string().contains("Approval"), "{listed}");

    // The server determines the name of the caller; the request cannot set it.
    let path = format!("/v1/runs/{run}/decisions");
    let forged = r#"{"task": "approve", "approved": true, "by": "the boss"}"#;
    assert_eq!(server.post(&path, forged).await.fault(), (400, "invalid/field".to_owned()));
    let answer = server.post(&path, r#"{"task": "approve", "approved": true}"#).await;
    assert_eq!(answer.status, 200, "{answer:?}");
    server.wait_for_end(run).await;
    let end = server.get(&format!("/v1/runs/{run}/events?kind=task-end")).await;
    assert_eq!(end.json()["status"], "succeeded");
    assert!(end.text().contains("anybody"), "{}", end.text());
    server.stop().await;
}

#[tokio::test]
async fn reflection_returns_the_imports_of_a_service() {
    use prost::Message;
    use tonic_reflection::pb::v1::ServerReflectionRequest;
    use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;
    use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;
    use tonic_reflection::pb::v1::server_reflection_response::MessageResponse;

    let server = Server::start(Limits::default()).await;
    let endpoint = tonic::transport::Endpoint::new(format!("http://{}", server.address)).unwrap();
    let mut client = ServerReflectionClient::new(endpoint.connect().await.unwrap());
    let service = "tenon.control.v1.Quotas".to_owned();
    let mut missing = vec![MessageRequest::FileContainingSymbol(service)];
    let mut received = Vec::new();
    while let Some(wanted) = missing.pop() {
        let request =
            ServerReflectionRequest { host: String::new(), message_request: Some(wanted) };
        let responses = client.server_reflection_info(futures_util::stream::iter([request])).await;
        let response = responses.unwrap().into_inner().message().await.unwrap().unwrap();
        let Some(MessageResponse::FileDescriptorResponse(files)) = response.message_response else {
            panic!("{response:?}");
        };
        let file =
            prost_types::FileDescriptorProto::decode(&*files.file_descriptor_proto[0]).unwrap();
        received.push(file.name().to_owned());
        missing.extend(file.dependency.into_iter().map(MessageRequest::FileByFilename));
    }
    let expected = [
        "tenon/control/v1/quotas.proto",
        "tenon/options.proto",
        "google/protobuf/descriptor.proto",
    ];
    assert_eq!(received, expected);
    drop(client);
    server.stop().await;
}
