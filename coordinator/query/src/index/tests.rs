//! Tests with an index of generated runs.

use std::collections::BTreeSet;

use serde_json::{Value as Json, json};
use tenon_engine::{RunId, Time};

use super::*;
use crate::filter::{Filter, FilterResult, FilteredRecord};
use crate::run_facts::{LOG_TYPE, RecordRole, created, type_of};
use crate::summary::{RecordStatistics, StatisticsSample};

const BEGAN: u64 = 1_700_000_000_000;

/// Creates the run with this number. Every third run failed, every fifth is in progress, and every
/// tenth is a TaskRun.
fn facts(number: u64) -> RunFacts {
    let run = RunId(ulid::Ulid::from_parts(BEGAN + number * 1000, 0));
    let kind = if number.is_multiple_of(10) { "TaskRun" } else { "PipelineRun" };
    let name = format!("run-{number}");
    let started = created(run);
    let team = ("team".to_owned(), format!("t{}", number % 4));
    // From run 40 on, each event started two runs in each namespace.
    let event = format!("event-{}", number / 4);
    let uid = run.object_uid(kind, &name);
    RunFacts {
        key: tenon_engine::PipelineKey::default(),
        is_main_branch: true,
        is_from_repository: false,
        is_unrepresentative: false,
        agent_ms: None,
        run,
        result: if number < 40 { uid.clone() } else { event },
        uid,
        kind: kind.to_owned(),
        namespace: if number.is_multiple_of(2) { "even" } else { "odd" }.to_owned(),
        pipeline: if number.is_multiple_of(10) {
            String::new()
        } else {
            format!("p{}", number % 3)
        },
        status: [2, 1, 1][number as usize % 3] * i32::from(!number.is_multiple_of(5)),
        reason: match (number % 5, number % 3) {
            (0, _) => "Running",
            (_, 0) => "Failed",
            _ => "Succeeded",
        }
        .to_owned(),
        started,
        // Later runs have a shorter duration.
        ended: (!number.is_multiple_of(5))
            .then(|| started.plus_millis(1_000_000 - 3000 * number as i64)),
        labels: [team].into_iter().filter(|_| !number.is_multiple_of(7)).collect(),
        children: None,
        name,
    }
}

/// Creates the stored run object.
fn object(facts: &RunFacts) -> Json {
    let mut labels = json!(facts.labels);
    if !facts.pipeline.is_empty() {
        labels["tekton.dev/pipeline"] = facts.pipeline.as_str().into();
    }
    let condition = match (facts.status, facts.ended) {
        (1, _) => "True",
        (_, None) => "Unknown",
        _ => "False",
    };
    json!({
        "kind": facts.kind,
        "metadata": {
            "name": facts.name, "namespace": facts.namespace, "uid": facts.uid, "labels": labels,
            "creationTimestamp": created(facts.run).to_seconds_string(),
        },
        "status": {
            "startTime": facts.started.to_seconds_string(),
            "completionTime": facts.ended.map(Time::to_seconds_string),
            "conditions": [{"type": "Succeeded", "status": condition, "reason": facts.reason}],
        },
    })
}

fn index(numbers: impl Iterator<Item = u64>) -> Index {
    let mut index = Index::default();
    numbers.for_each(|number| index.put(&facts(number)));
    index
}

/// The numbers of the next runs, and whether their documents have to be read.
fn ask(
    index: &Index,
    filter: &str,
    roles: &[RecordRole],
    order: SortOrder,
    after: Option<ListPosition>,
) -> Vec<(u64, bool)> {
    let scope =
        SearchScope { parent: None, among: &BTreeSet::new(), runs: None, first_only: false, roles };
    let filter = Filter::new(filter).unwrap();
    let found = index.candidates(&filter, &scope, order, after, 5, &|| false).unwrap();
    let number = |run: RunId| (run.0.timestamp_ms() - BEGAN) / 1000;
    let is_open = |it: &CandidateRun| it.object == FilterResult::Unknown || it.others;
    found.iter().map(|it| (number(it.place.run), is_open(it))).collect()
}

#[test]
fn large_labels_are_left_to_the_documents() {
    let (mut index, large) = (index(1..3), "x".repeat(MAX_LABELS_BYTES));
    index.put(&RunFacts { labels: [("team".to_owned(), large.clone())].into(), ..facts(3) });
    assert_eq!(index.texts.find(&large), None);
    let filter = "data.metadata.labels.team == 't1'";
    let mut found = ask(&index, filter, &[RecordRole::Run], SortOrder::default(), None);
    found.sort_unstable();
    assert_eq!(found, [(1, false), (3, true)]);
}

#[test]
fn long_names_are_not_kept_in_memory() {
    let (mut index, long) = (index(1..3), "x".repeat(2 * MAX_NAME_BYTES));
    let mut run = RunFacts { result: long.clone(), pipeline: long.clone(), ..facts(3) };
    (run.key.branch, run.key.repository) = (long.clone(), long.clone());
    index.put(&run);
    assert_eq!(index.texts.find(&long), None);
}

#[test]
fn rows_and_documents_have_the_same_result() {
    let index = index(0..60);
    for filter in [
        "",
        "data_type == PIPELINE_RUN",
        "data_type == TASK_RUN && parent == 'even'",
        "data.metadata.name == 'run-7' || data.metadata.name.endsWith('3')",
        "data.metadata.labels['team'] == 't3'",
        "!(data.metadata.labels.team == 't3')",
        "data.metadata.labels['nobody'] != 't3'",
        "data.metadata.labels['tekton.dev/pipeline'] == 'p1' && data.kind == 'PipelineRun'",
        "data.status.completionTime - data.status.startTime > duration('14m')",
        "data.status.conditions[0].status == 'False'",
        "data.status.conditions[0].reason in ['Failed', 'Running']",
        "summary.status == FAILURE || summary.status == UNKNOWN",
        "data.status.completionTime == null",
        "data.status.startTime >= timestamp('2023-11-14T22:13:40Z') && data.metadata.namespace == 'odd'",
        "data.metadata.creationTimestamp.getSeconds() > 30",
        "string(data.status.startTime) == '2023-11-14T22:13:25Z'",
    ] {
        let read = Filter::new(filter).unwrap();
        let (roles, among) = ([RecordRole::Run], BTreeSet::new());
        let scope = SearchScope {
            parent: None,
            among: &among,
            runs: None,
            first_only: false,
            roles: &roles,
        };
        let found =
            index.candidates(&read, &scope, SortOrder::default(), None, 60, &|| false).unwrap();
        let by_rows: Vec<RunId> = found.iter().map(|it| it.place.run).collect();
        assert!(found.iter().all(|it| it.object == FilterResult::Yes), "{filter}: {found:?}");
        let by_documents = (0..60).map(facts).filter(|facts| {
            let document = FilteredRecord {
                parent: &facts.namespace,
                result: &facts.result,
                name: &facts.uid,
                kind: type_of(&facts.kind),
                data: &object(facts),
                annotations: &Json::Null,
                summary: &json!({"status": facts.status}),
                created: created(facts.run),
                updated: facts.updated(),
            };
            read.admits(&document)
        });
        assert_eq!(by_rows, by_documents.map(|facts| facts.run).collect::<Vec<_>>(), "{filter}");
    }
}

#[test]
fn each_page_continues_after_the_previous_one() {
    let mut index = index((0..30).rev());
    let latest = |by| SortOrder { by, descending: true };
    let place = |number, by| {
        let facts = facts(number);
        let time = match by {
            SortField::Ended => facts.ended.map_or(i64::MAX, |it| it.0),
            _ => created(facts.run).0,
        };
        Some(ListPosition { time, run: facts.run })
    };
    let numbers = |index: &Index, order, after| -> Vec<u64> {
        ask(index, "", &[RecordRole::Run], order, after).iter().map(|(number, _)| *number).collect()
    };
    assert_eq!(numbers(&index, SortOrder::default(), None), [0, 1, 2, 3, 4]);
    assert_eq!(numbers(&index, latest(SortField::Created), None), [29, 28, 27, 26, 25]);
    assert_eq!(
        numbers(&index, latest(SortField::Created), place(3, SortField::Created)),
        [2, 1, 0]
    );
    // Later runs end before earlier ones. Runs in progress come last.
    let ended = SortOrder { by: SortField::Ended, descending: false };
    assert_eq!(numbers(&index, ended, None), [29, 28, 27, 26, 24]);
    assert_eq!(numbers(&index, ended, place(3, SortField::Ended)), [2, 1, 0, 5, 10]);
    assert_eq!(numbers(&index, latest(SortField::Ended), None), [25, 20, 15, 10, 5]);
    index.remove(facts(28).run);
    index.remove(facts(28).run);
    index.put(&RunFacts { name: "another".to_owned(), ..facts(27) });
    assert_eq!(index.len(), 29);
    assert_eq!(numbers(&index, latest(SortField::Created), None), [29, 27, 26, 25, 24]);
    assert_eq!(
        ask(
            &index,
            "data.metadata.name == 'another'",
            &[RecordRole::Run],
            latest(SortField::Created),
            None
        ),
        [(27, false)]
    );
    assert_eq!(index.in_result(None, &facts(3).uid), [facts(3).run]);
    assert_eq!(index.in_result(None, &facts(28).uid), []);
    assert_eq!(index.in_result(None, "+1"), []);
}

#[test]
fn runs_of_the_same_event_share_a_result() {
    let mut index = index(36..48);
    let runs = |numbers: &[u64]| numbers.iter().map(|it| facts(*it).run).collect::<Vec<_>>();
    assert_eq!(index.in_result(Some("odd"), "event-10"), runs(&[41, 43]));
    assert_eq!(index.in_result(None, "event-10"), runs(&[40, 41, 42, 43]));
    assert_eq!(index.in_result(Some("nowhere"), "event-10"), []);
    // The UID of a run selects only this run.
    assert_eq!(index.in_result(Some("odd"), &facts(43).uid), runs(&[43]));
    let ask = |index: &Index, by, runs: Option<&[RunId]>| {
        let (among, filter) = (&BTreeSet::new(), Filter::new("").unwrap());
        let roles = &[RecordRole::Run];
        let scope = SearchScope { parent: None, among, runs, first_only: runs.is_none(), roles };
        let order = SortOrder { by, descending: true };
        let found = index.candidates(&filter, &scope, order, None, 99, &|| false).unwrap();
        found.iter().map(|it| it.place.run).collect::<Vec<_>>()
    };
    assert_eq!(ask(&index, SortField::Created, None), runs(&[45, 44, 41, 40, 39, 38, 37, 36]));
    let of_event = runs(&[41, 43]);
    assert_eq!(ask(&index, SortField::Created, Some(&of_event)), runs(&[43, 41]));
    assert_eq!(ask(&index, SortField::Ended, Some(&of_event)), runs(&[41, 43]));
    index.remove(facts(41).run);
    assert_eq!(ask(&index, SortField::Created, None), runs(&[45, 44, 43, 40, 39, 38, 37, 36]));
}

#[test]
fn documents_are_only_read_if_a_record_can_match() {
    let index = index(0..30);
    let ask = |filter| ask(&index, filter, &RecordRole::ALL, SortOrder::default(), None);
    assert_eq!(
        ask("data_type == PIPELINE_RUN && parent == 'odd'"),
        [1, 3, 5, 7, 9].map(|it| (it, false))
    );
    // The run that is a TaskRun, and the runs that have TaskRuns.
    assert_eq!(
        ask("data_type == TASK_RUN"),
        [(0, false), (1, true), (2, true), (3, true), (4, true)]
    );
    assert_eq!(ask("data_type == TASK_RUN && data.metadata.name == 'run-7-unit'"), [(7, true)]);
    let of_run =
        "data.metadata.labels['tekton.dev/pipelineRun'] == 'run-7' && data_type == TASK_RUN";
    assert_eq!(ask(of_run), [(7, true)]);
    assert_eq!(ask("data_type == PIPELINE_RUN && data.spec.x == 1").len(), 5);
    assert_eq!(
        ask("data_type == 'results.tekton.dev/v1alpha3.Log' && parent == 'even'")[0],
        (0, true)
    );
    assert!(ask("data_type == 'nothing'").is_empty());
}

#[test]
fn runs_outside_of_the_scope_are_not_returned() {
    let index = index(0..30);
    let (open, even) = (BTreeSet::new(), BTreeSet::from(["even".to_owned()]));
    let filter = Filter::new("").unwrap();
    let count = |parent, among, run: Option<RunId>| {
        let runs = run.as_ref().map(std::slice::from_ref);
        let scope =
            SearchScope { parent, among, runs, first_only: false, roles: &[RecordRole::Run] };
        index.candidates(&filter, &scope, SortOrder::default(), None, 99, &|| false).unwrap().len()
    };
    assert_eq!(count(None, &open, None), 30);
    assert_eq!(count(Some("odd"), &open, None), 15);
    assert_eq!(count(None, &even, None), 15);
    assert_eq!(count(Some("odd"), &even, None), 0);
    assert_eq!(count(Some("none"), &open, None), 0);
    assert_eq!(count(None, &open, Some(facts(3).run)), 1);
    assert_eq!(count(None, &even, Some(facts(3).run)), 0);
    assert_eq!(count(None, &open, Some(facts(99).run)), 0);
}

#[test]
fn statistics_from_rows_and_from_documents_are_the_same() {
    let index = index(0..60);
    let survey = |filter: &str, most| {
        let mut counted = RecordStatistics::new(
            "total,failed,running,total_duration,last_runtime",
            "pipeline",
            "",
        )
        .unwrap();
        let among = BTreeSet::new();
        let scope = SearchScope {
            parent: None,
            among: &among,
            runs: None,
            first_only: false,
            roles: &RecordRole::ALL,
        };
        let filter = Filter::new(filter).unwrap();
        let left = index.survey(&filter, &scope, most, &|| false, &mut counted);
        (left.unwrap().len(), counted.finish())
    };
    let (left, by_rows) = survey("data_type == PIPELINE_RUN", 10);
    assert_eq!(left, 0);
    let mut by_documents =
        RecordStatistics::new("total,failed,running,total_duration,last_runtime", "pipeline", "")
            .unwrap();
    for facts in (0..60).map(facts).filter(|it| it.kind == "PipelineRun") {
        by_documents.add(&StatisticsSample::of(&object(&facts)));
    }
    assert_eq!(by_rows, by_documents.finish());
    assert_eq!(survey("", 10).0, 11);
}

#[test]
fn the_index_knows_the_names_of_all_records() {
    let mut index = Index::default();
    let with_children = |number: u64| {
        let facts = facts(number);
        let compact = match number {
            _ if facts.kind == "TaskRun" => "",
            7 => "P+-inner\nT+-unit\nT+-inner-lint\n",
            _ => "T+-unit\nC+-approval\nT=other\n",
        };
        RunFacts { children: Some(serde_json::from_value(json!(compact)).unwrap()), ..facts }
    };
    (0..30).for_each(|number| index.put(&with_children(number)));
    let found = |filter: &str| -> Vec<u64> {
        let found = ask(&index, filter, &RecordRole::ALL, SortOrder::default(), None);
        found.into_iter().map(|(number, _)| number).collect()
    };
    let run = facts(8).run;
    let uid = |kind: &str, name: &str| run.object_uid(kind, name);
    let log = |uid: &str| run.object_uid("Log", uid);
    for (filter, expected) in [
        ("data.metadata.name == 'run-8'".to_owned(), vec![8]),
        ("data.metadata.name == 'run-8-log'".to_owned(), vec![8]),
        ("data.metadata.name == 'run-8-approval'".to_owned(), vec![8]),
        ("data.metadata.name == 'run-8-other'".to_owned(), vec![]),
        ("data.metadata.name.endsWith('lint')".to_owned(), vec![7]),
        (format!("data.metadata.uid == '{}'", facts(8).uid), vec![8]),
        (format!("name == '{}'", uid("TaskRun", "run-8-unit")), vec![8]),
        (format!("name == '{}'", log(&uid("TaskRun", "run-8-unit"))), vec![8]),
        (format!("name == '{}'", log(&facts(8).uid)), vec![8]),
        (
            format!("data.spec.resource.uid == '{}' && data_type == '{LOG_TYPE}'", facts(8).uid),
            vec![8],
        ),
        (format!("data.metadata.uid == '{}'", uid("TaskRun", "run-8-none")), vec![]),
        ("data.metadata.labels['tekton.dev/pipelineRun'] == 'run-8'".to_owned(), vec![8]),
        ("data.metadata.labels['tekton.dev/pipelineRun'] == 'run-7-inner'".to_owned(), vec![7]),
    ] {
        assert_eq!(found(&filter), expected, "{filter}");
    }
    let total = |filter: &str, group_by: &str| {
        let mut counted = RecordStatistics::new("total", group_by, "").unwrap();
        let among = BTreeSet::new();
        let scope = SearchScope {
            parent: None,
            among: &among,
            runs: None,
            first_only: false,
            roles: &RecordRole::ALL,
        };
        let filter = Filter::new(filter).unwrap();
        let left = index.survey(&filter, &scope, 0, &|| false, &mut counted);
        assert_eq!(left, Ok(Vec::new()));
        json!(counted.finish())
    };
    // Each TaskRun has a log. Of the other 27 runs, all but one have five records of children.
    assert_eq!(total("", ""), json!([{"total": 3 * 2 + 27 * 2 + 26 * 5 + 6}]));
    assert_eq!(total("data_type == TASK_RUN", ""), json!([{"total": 3 + 27 * 2}]));
    let odd = json!([{"total": 15 * 2 + 14 * 5 + 6, "group_value": "odd"}]);
    assert_eq!(total("parent == 'odd'", "namespace"), odd);
}

#[test]
fn a_timeout_ends_the_search() {
    let index = index(0..3);
    let among = BTreeSet::new();
    let scope = SearchScope {
        parent: None,
        among: &among,
        runs: None,
        first_only: false,
        roles: &[RecordRole::Run],
    };
    let filter = Filter::new("").unwrap();
    for by in [SortField::Created, SortField::Ended] {
        let order = SortOrder { by, descending: false };
        assert_eq!(index.candidates(&filter, &scope, order, None, 9, &|| true), Err(SearchTimeout));
    }
}

#[test]
fn texts_of_removed_runs_are_deleted() {
    let mut index = index(0..5000);
    for number in 0..4900 {
        index.remove(facts(number).run);
    }
    assert_eq!(index.len(), 100);
    assert!(index.rows.len() < 2000);
    let latest = SortOrder { by: SortField::Created, descending: true };
    let found = ask(
        &index,
        "data.metadata.labels.team == 't3' && parent == 'odd'",
        &[RecordRole::Run],
        latest,
        None,
    );
    assert_eq!(found.first(), Some(&(4999, false)));
}

#[test]
fn the_texts_of_replaced_labels_are_freed() {
    let mut index = Index::default();
    for number in 0..3 * MIN_NEW_TEXTS {
        index.put(&RunFacts { labels: [("a".to_owned(), number.to_string())].into(), ..facts(1) });
    }
    assert!(index.texts.count() < MIN_NEW_TEXTS + 100, "{}", index.texts.count());
    let (_, value) = index.rows[0].labels[0];
    assert_eq!(index.texts.get(value), (3 * MIN_NEW_TEXTS - 1).to_string());
}

#[test]
fn a_large_annotation_for_results_is_not_parsed() {
    let is_parsed = |bytes: usize| {
        let text = json!({"note": "x".repeat(bytes)}).to_string();
        let run =
            json!({"metadata": {"annotations": {"results.tekton.dev/resultAnnotations": text}}});
        crate::RunDocuments::new(facts(1), vec![run]).annotations.get("note").is_some()
    };
    assert!(is_parsed(16_000) && !is_parsed(17_000));
}

#[test]
fn a_list_finds_its_candidates_by_status_label_name_and_id() {
    use tenon_proto::control::v1::ListRunsRequest;

    let mut index = index(1..=20);
    index.remove(facts(12).run);
    let find = |request: ListRunsRequest, before: Option<u64>| -> Vec<u64> {
        let query = crate::runs::RunQuery::new(request).unwrap();
        let found = index.find_runs(&|run| query.may_admit(run), before.map(|it| facts(it).run), 3);
        found.iter().map(|run| (run.0.timestamp_ms() - BEGAN) / 1000).collect()
    };
    let all = ListRunsRequest::default;
    let failed = || ListRunsRequest { status: vec!["infrafailed".into()], ..all() };
    assert_eq!(find(failed(), None), [18, 9, 6]);
    assert_eq!(find(failed(), Some(6)), [3]);
    assert_eq!(find(ListRunsRequest { labels: "!team".into(), ..all() }, None), [14, 7]);
    let labels = "team=t0".into();
    assert_eq!(find(ListRunsRequest { labels, kind: "TaskRun".into(), ..all() }, None), [20]);
    assert_eq!(find(ListRunsRequest { name: "n-2".into(), ..all() }, None), [20, 2]);
    let id_prefix = facts(4).run.to_string()[..10].to_ascii_lowercase();
    assert_eq!(find(ListRunsRequest { id_prefix, ..all() }, None), [4]);
    assert!(find(ListRunsRequest { id_prefix: "é!".into(), ..all() }, None).is_empty());
}
