//! Tests of the API of Tekton Results, which gives its clients access to the runs of a cluster.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use tenon_proto::tekton::results::v1alpha2::logs_client::LogsClient;
use tenon_proto::tekton::results::v1alpha2::results_client::ResultsClient;
use tenon_proto::tekton::results::v1alpha2::{
    CreateResultRequest, GetLogRequest, ListRecordsRequest, ListResultsRequest,
    RecordListSummaryRequest,
};
use tokio::task::JoinSet;
use tonic::{Code, Request};

use crate::support::agent::{TestAgent, hello};
use crate::support::http::{Response, ask};
use crate::support::{TestNode, cluster, find_leader, stop, text};

const BUILD: &str = "{apiVersion: tekton.dev/v1, kind: PipelineRun, \
    metadata: {name: build, labels: {team: web}, \
      annotations: {results.tekton.dev/resultAnnotations: '{\"repo\": \"tenon\"}'}}, \
    spec: {pipelineSpec: {tasks: [{name: unit, taskSpec: {steps: [{name: say, image: i, script: s}]}}]}}}";
const TASK: &str = "{apiVersion: tekton.dev/v1, kind: TaskRun, metadata: {name: lint, namespace: docs}, \
    spec: {taskSpec: {steps: [{name: say, image: i, script: s}]}}}";
const ROOT: &str = "/apis/results.tekton.dev/v1alpha2/parents";

/// Sends a request like `tkn-results`: a GET request with a body, whose parameters are in the
/// query.
async fn get(node: &TestNode, path: &str, query: &[(&str, &str)]) -> Response {
    let encode = |text: &str| text.bytes().map(|it| format!("%{it:02X}")).collect::<String>();
    let query = query.iter().map(|(name, value)| format!("{name}={}", encode(value)));
    let path = format!("{ROOT}/{path}?{}", query.collect::<Vec<_>>().join("&"));
    ask(&node.url, "GET", &path, "content-type: application/json\r\n", "{\"parent\":\"x\"}").await
}

fn data(record: &Value) -> Value {
    let value = STANDARD.decode(record["data"]["value"].as_str().unwrap()).unwrap();
    serde_json::from_slice(&value).unwrap()
}

/// Starts a cluster, and executes both test runs. The first node is a follower. Also returns the
/// IDs of the runs.
async fn start_cluster_with_runs() -> (Vec<TestNode>, JoinSet<()>, [String; 2]) {
    let nodes = cluster(2).await;
    let leads = find_leader(&nodes).await;
    let mut agents = JoinSet::new();
    agents.spawn(TestAgent::dial(&nodes[leads].url, hello("a1", "x")).await.unwrap().work());
    let mut ids = [String::new(), String::new()];
    for (id, manifest) in ids.iter_mut().zip([BUILD, TASK]) {
        let submitted = nodes[leads].post("/v1/runs", json!({"manifest": manifest})).await;
        assert_eq!(submitted.status, 201, "{submitted:?}");
        *id = text(&submitted.json()["run"]["id"]);
        nodes[leads].wait_for_run_status(id, "succeeded").await;
    }
    let mut nodes = nodes;
    nodes.swap(0, 1 - leads);
    (nodes, agents, ids)
}

#[tokio::test(flavor = "multi_thread")]
async fn tekton_results_clients_can_use_http() {
    let (mut nodes, _agents, ids) = start_cluster_with_runs().await;
    let node = &nodes[0];
    let fields = "records.name,records.uid,records.data.value.metadata,records.data.value.status,next_page_token";
    let filter = "(data_type==\"tekton.dev/v1.PipelineRun\" || data_type==\"tekton.dev/v1beta1.PipelineRun\") && \
                  data.metadata.labels[\"team\"]==\"web\" && data.metadata.name.contains(\"uil\")";
    let query = [
        ("filter", filter),
        ("order_by", "create_time desc"),
        ("page_size", "5"),
        ("fields", fields),
    ];
    let list = get(node, "default/results/-/records", &query).await.json();
    let records = list["records"].as_array().unwrap();
    assert_eq!(records.len(), 1, "{list}");
    let (run, uid) = (data(&records[0]), text(&records[0]["uid"]));
    assert_eq!((&run["metadata"]["name"], run.get("spec")), (&"build".into(), None), "{run}");
    assert_eq!(run["status"]["conditions"][0]["reason"], "Succeeded");
    assert_eq!(records[0]["name"], format!("default/results/{uid}/records/{uid}"));

    let whole = get(node, &format!("default/results/{uid}/records/{uid}"), &[]).await.json();
    assert_eq!(
        (&whole["data"]["type"], &data(&whole)["metadata"]["uid"]),
        (&"tekton.dev/v1.PipelineRun".into(), &(&*uid).into())
    );
    let log = get(node, &format!("default/results/{uid}/logs/{uid}"), &[]).await;
    assert_eq!(log.text(), "[unit : say] one\n[unit : say] two\n[unit : say] three\n");

    // Searches for a TaskRun by its name. The index contains the runs that may have such a TaskRun.
    let filter = "data_type==\"tekton.dev/v1.TaskRun\" && data.metadata.name==\"build-unit\"";
    let found = get(node, "default/results/-/records", &[("filter", filter)]).await.json();
    let task_run = &found["records"][0];
    assert!(
        task_run["name"].as_str().unwrap().starts_with(&format!("default/results/{uid}/")),
        "{found}"
    );
    let log =
        get(node, &format!("default/results/{uid}/logs/{}", text(&task_run["uid"])), &[]).await;
    assert_eq!(log.text(), "[say] one\n[say] two\n[say] three\n");

    // There is a log record for the PipelineRun and for its TaskRun.
    let records = get(node, &format!("default/results/{uid}/records"), &[]).await.json();
    let records = records["records"].as_array().unwrap().iter().map(data);
    let sizes = records.filter(|it| it["kind"] == "Log").map(|it| it["status"]["size"].clone());
    let whole = "[unit : say] one\n[unit : say] two\n[unit : say] three\n".len();
    assert_eq!(sizes.collect::<Vec<_>>(), [whole, log.text().len()]);

    let wrong = get(node, "-/results", &[("filter", "summary.status = SUCCESS")]).await;
    let message = text(&wrong.json()["message"]);
    assert_eq!((wrong.status, &wrong.json()["code"]), (400, &3.into()), "{message}");
    assert!(message.starts_with("error compiling CEL filters: ERROR: <input>:1:16: "), "{message}");
    for (method, path, status, code) in [
        ("GET", "default/results/nobody", 404, 5),
        ("POST", "default/results", 501, 12),
        ("PATCH", "default/results/x/records/y", 501, 12),
    ] {
        let answer = node.ask(method, &format!("{ROOT}/{path}"), &Value::Null).await;
        assert_eq!((answer.status, &answer.json()["code"]), (status, &code.into()), "{answer:?}");
    }

    let path = "/v1/runs?filter=data.metadata.name%20%3D%3D%20'lint'%20%26%26%20data.spec.taskSpec%20!%3D%20null";
    let runs = node.get(path).await.json();
    assert_eq!(
        (runs["runs"].as_array().unwrap().len(), &runs["runs"][0]["id"]),
        (1, &(&*ids[1]).into()),
        "{runs}"
    );
    assert_eq!(
        node.get("/v1/runs?filter=nme=='x'").await.fault(),
        (400, "invalid/filter".to_owned())
    );

    // Labels that Tekton adds to a run can be used in filters too.
    let runs = node.get("/v1/runs?labels=team=web,tekton.dev/pipeline=build").await.json();
    assert_eq!(runs["runs"].as_array().unwrap().len(), 1, "{runs}");

    let deleted = node.ask("DELETE", &format!("{ROOT}/default/results/{uid}"), &Value::Null).await;
    assert_eq!(deleted.status, 200, "{deleted:?}");
    assert_eq!(node.get(&format!("/v1/runs/{}", ids[0])).await.status, 404);
    assert_eq!(get(node, "default/results", &[]).await.json(), json!({}));
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tekton_results_clients_can_use_grpc() {
    let (mut nodes, _agents, _) = start_cluster_with_runs().await;
    let mut client = ResultsClient::connect(nodes[0].url.clone()).await.unwrap();
    let mut request = ListResultsRequest {
        parent: "-".to_owned(),
        page_size: 1,
        order_by: "summary.end_time asc".to_owned(),
        filter: "summary.status == SUCCESS".to_owned(),
        ..ListResultsRequest::default()
    };
    let mut names = Vec::new();
    loop {
        let page = client.list_results(request.clone()).await.unwrap().into_inner();
        names.extend(page.results.iter().map(|it| it.annotations["object.metadata.name"].clone()));
        request.page_token = page.next_page_token;
        if request.page_token.is_empty() {
            break;
        }
        let other = ListResultsRequest { filter: String::new(), ..request.clone() };
        let refused = client.list_results(other).await.unwrap_err();
        assert_eq!(refused.code(), Code::InvalidArgument, "{refused}");
    }
    assert_eq!(names, ["build", "lint"]);

    // Filters by an annotation of the result itself.
    let filter = "annotations[\"repo\"] == \"tenon\"".to_owned();
    let request = ListResultsRequest { parent: "default".to_owned(), filter, ..Default::default() };
    let found = client.list_results(request).await.unwrap().into_inner().results;
    assert_eq!((found.len(), &*found[0].annotations["repo"]), (1, "tenon"));

    let parent = "-/results/-".to_owned();
    let mut request =
        Request::new(ListRecordsRequest { parent: parent.clone(), ..Default::default() });
    request.metadata_mut().insert("fields", "records.data.type".parse().unwrap());
    let records = client.list_records(request).await.unwrap().into_inner().records;
    let kinds: Vec<String> = records.into_iter().map(|it| it.data.unwrap().r#type).collect();
    let log = "results.tekton.dev/v1alpha3.Log";
    let (run, task) = ("tekton.dev/v1.PipelineRun", "tekton.dev/v1.TaskRun");
    assert_eq!(kinds, [task, log, run, log, task, log]);

    let summary = |summary: &str, filter: &str, group_by: &str| RecordListSummaryRequest {
        parent: parent.clone(),
        summary: summary.to_owned(),
        filter: filter.to_owned(),
        group_by: group_by.to_owned(),
        order_by: String::new(),
    };
    let counted = client.get_record_list_summary(summary(
        "total,succeeded",
        "data_type == TASK_RUN",
        "namespace",
    ));
    let counted = serde_json::to_value(counted.await.unwrap().into_inner()).unwrap();
    let expected = json!({"summary": [
        {"group_value": "default", "total": 1, "succeeded": 1},
        {"group_value": "docs", "total": 1, "succeeded": 1},
    ]});
    assert_eq!(counted, expected);
    let refused = client.get_record_list_summary(summary("sum", "", "")).await.unwrap_err();
    assert_eq!(refused.code(), Code::InvalidArgument);
    let refused = client.create_result(CreateResultRequest::default()).await.unwrap_err();
    assert_eq!(refused.code(), Code::Unimplemented);

    let mut logs = LogsClient::connect(nodes[0].url.clone()).await.unwrap();
    let request = ListRecordsRequest { parent: "docs/results/-".to_owned(), ..Default::default() };
    let found = logs.list_logs(request).await.unwrap().into_inner().records.remove(0);
    let mut log = logs.get_log(GetLogRequest { name: found.name }).await.unwrap().into_inner();
    let piece = log.message().await.unwrap().unwrap();
    assert_eq!((&*piece.content_type, &piece.data[..10]), ("text/plain", &b"[say] one\n"[..]));
    stop(&mut nodes).await;
}
