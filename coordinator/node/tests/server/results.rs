//! Tests the API of Tekton Results: permissions, grouping of runs, and filters.

use std::collections::BTreeMap;
use std::sync::mpsc;

use tenon_proto::tekton::results::v1alpha2::results_client::ResultsClient;
use tenon_proto::tekton::results::v1alpha2::{
    DeleteResultRequest, GetResultRequest, ListRecordsRequest, ListResultsRequest,
    RecordListSummaryRequest,
};
use tonic::{Code, Request};

use super::permissions::Secured;
use super::{Limits, Server, pending_run};

/// Creates a run that has ended. `event` is the ID of the event of Tekton Triggers that has started
/// the run. Returns the name of the result that the run has without such an event.
async fn add_run(server: &Server, namespace: &str, name: &str, event: Option<&str>) -> String {
    let mut run = pending_run(name);
    if let Some(event) = event {
        run["metadata"]["labels"]["triggers.tekton.dev/triggers-eventid"] = event.into();
    }
    let id = server.add_cancelled_run(namespace, &run).await;
    format!("{namespace}/results/{}", id.object_uid("PipelineRun", name))
}

#[tokio::test]
async fn objects_in_other_namespaces_are_invisible() {
    let secured = Secured::start(Limits::default()).await;
    let names = [
        add_run(&secured.server, "team", "run-1", None).await,
        add_run(&secured.server, "other", "run-2", None).await,
    ];
    let mut seen = BTreeMap::new();
    for who in ['V', 's', 'd'] {
        let access = &secured.callers[&who];
        let mut client = ResultsClient::new(secured.dial(access).await.unwrap());
        fn with<T>(access: &tenon_client::Access, message: T) -> Request<T> {
            let mut request = Request::new(message);
            request.metadata_mut().insert("authorization", access.header().unwrap().clone());
            request
        }
        let mut lists = Vec::new();
        for parent in ["-", "team", "other", "nowhere"] {
            let request = ListResultsRequest { parent: parent.to_owned(), ..Default::default() };
            let found = client.list_results(with(access, request)).await.unwrap().into_inner();
            let parent = format!("{parent}/results/-");
            let request = ListRecordsRequest { parent: parent.clone(), ..Default::default() };
            let records = client.list_records(with(access, request)).await.unwrap().into_inner();
            // Each run has two records: its object and its output.
            assert_eq!(records.records.len(), 2 * found.results.len());
            let filter = "data_type == PIPELINE_RUN".to_owned();
            let request = RecordListSummaryRequest { parent, filter, ..Default::default() };
            let counted = client.get_record_list_summary(with(access, request)).await.unwrap();
            let counted = serde_json::to_value(counted.into_inner()).unwrap();
            assert_eq!(counted["summary"][0]["total"], found.results.len());
            lists.push(found.results.len());
        }
        seen.insert(who, lists);
        let nobody = "other/results/00000000-0000-0000-0000-000000000000";
        let mut answers = Vec::new();
        for name in [&names[0], &names[1], nobody] {
            let request = GetResultRequest { name: name.to_owned() };
            let got = client.get_result(with(access, request)).await;
            answers.push(got.map_or_else(|status| status.code(), |_| Code::Ok));
        }
        let other = if who == 'V' { Code::Ok } else { Code::NotFound };
        assert_eq!(answers, [Code::Ok, other, Code::NotFound], "{who}");
        if who == 'd' {
            let request = DeleteResultRequest { name: names[1].clone() };
            let refused = client.delete_result(with(access, request)).await.unwrap_err();
            assert_eq!(refused.code(), Code::NotFound);
            let request = DeleteResultRequest { name: names[0].clone() };
            client.delete_result(with(access, request)).await.unwrap();
        }
    }
    let expected = [('V', vec![2, 1, 1, 0]), ('d', vec![1, 1, 0, 0]), ('s', vec![1, 1, 0, 0])];
    assert_eq!(seen, BTreeMap::from(expected));
    assert_eq!(secured.server.count_runs(), 1);
    secured.server.stop().await;
}

#[tokio::test]
async fn runs_that_were_started_by_the_same_event_form_one_result() {
    let server = Server::start(Limits::default()).await;
    let names = [
        add_run(&server, "team", "run-1", Some("push-7")).await,
        add_run(&server, "team", "run-2", Some("push-7")).await,
        add_run(&server, "team", "run-3", None).await,
    ];
    let ask = async |name: &str, list: &str| {
        let path = format!("/apis/results.tekton.dev/v1alpha2/parents/{name}");
        let found = server.get(&path).await.json()[list].clone();
        let found = found.as_array().cloned().unwrap_or_default().into_iter();
        found.map(|it| it["name"].as_str().unwrap().to_owned()).collect::<Vec<_>>()
    };
    assert_eq!(ask("team/results", "results").await, [&*names[2], "team/results/push-7"]);
    // The result contains two runs, each with a record for its object and one for its output.
    let records = ask("team/results/push-7/records", "records").await;
    assert!(records.len() == 4 && records[0].starts_with("team/results/push-7/records/"));
    // A run can also be found under the result name that it would have if it were alone.
    let records = ask(&format!("{}/records", names[0]), "records").await;
    assert!(records.len() == 2 && records[0].starts_with(&names[0]), "{records:?}");
    server.stop().await;
}

/// Checks that only the filters that read all documents are refused, in a namespace with 2,100 runs.
pub async fn assert_only_expensive_filters_are_refused(server: &Server, namespace: &str) {
    let ask = async |filter: &str| {
        server.get(&format!("/v1/runs?namespace={namespace}&filter={filter}")).await
    };
    let refused = ask("data.spec.secret%20==%20'x'").await;
    assert_eq!(refused.fault(), (400, "invalid/filter-cost".to_owned()));
    let message = refused.json()["message"].as_str().unwrap().to_owned();
    assert!(
        message.contains("data.spec.secret") && message.contains("data.metadata.name"),
        "{message}"
    );
    // Fields that the index contains do not make a filter expensive.
    let found =
        ask("data.metadata.name%20==%20'run-7'%20%26%26%20data.spec.secret%20==%20null").await;
    assert_eq!(found.json()["runs"].as_array().unwrap().len(), 1, "{found:?}");

    // The index also answers the common filters of clients of Tekton Results.
    let oldest = ask("data.metadata.name%20==%20'run-0'").await.json();
    let id: tenon_engine::RunId = oldest["runs"][0]["id"].as_str().unwrap().parse().unwrap();
    let uid = id.object_uid("PipelineRun", "run-0");
    let records =
        format!("/apis/results.tekton.dev/v1alpha2/parents/{namespace}/results/-/records");
    for (filter, count) in [
        ("data.metadata.name=='run-0'".to_owned(), 1),
        (format!("data.metadata.uid=='{uid}'"), 1),
        // The run was cancelled before its start, so it has no TaskRuns with this label.
        ("data.metadata.labels['tekton.dev/pipelineRun']=='run-0'".to_owned(), 0),
    ] {
        let found = server.get(&format!("{records}?filter={filter}")).await;
        assert_eq!(found.status, 200, "{filter}: {}", found.text());
        assert_eq!(found.json()["records"].as_array().map_or(0, Vec::len), count, "{filter}");
    }
    let total = server.get(&format!("{records}/summary")).await.json();
    assert!(total["summary"][0]["total"].as_f64() >= Some(2100.0), "{total}");
}

#[test]
fn requests_fail_while_the_index_is_created() {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_all().max_blocking_threads(1).build().unwrap().block_on(async {
        let server = Server::start(Limits::default()).await;
        add_run(&server, "team", "run-1", None).await;
        // The index cannot be created while the only thread for blocking work is occupied.
        let (release, released) = mpsc::channel::<()>();
        let occupied = tokio::task::spawn_blocking(move || released.recv().unwrap());
        let path = "/apis/results.tekton.dev/v1alpha2/parents/team/results";
        let answer = server.ask("GET", path, "request-timeout: 1s\r\n", "").await;
        assert_eq!(answer.status, 503, "{}", answer.text());
        assert!(answer.text().contains("index of its runs"), "{}", answer.text());
        release.send(()).unwrap();
        occupied.await.unwrap();
        assert_eq!(server.get(path).await.json()["results"].as_array().unwrap().len(), 1);
        server.stop().await;
    });
}
