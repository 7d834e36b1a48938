//! Tests for parsing and evaluating filters.

use serde_json::json;

use super::*;

/// Whether a filter matches a PipelineRun that took 32 seconds.
fn admits(filter: &str) -> bool {
    let data = json!({
        "apiVersion": "tekton.dev/v1",
        "kind": "PipelineRun",
        "metadata": {
            "name": "hello", "namespace": "default", "labels": {"tekton.dev/pipeline": "greet"},
            "annotations": {"note": "by hand"},
        },
        "spec": {"timeout": 7, "ratio": 1.5, "params": [{"name": "who", "value": "you"}]},
        "status": {
            "startTime": "2023-08-22T09:08:59Z",
            "completionTime": "2023-08-22T09:09:31Z",
            "conditions": [{"type": "Succeeded", "status": "True", "reason": "Succeeded"}],
            "pipelineSpec": {"tasks": [{"name": "a"}, {"name": "b"}]},
        },
    });
    let document = FilteredRecord {
        parent: "default",
        result: "u1",
        name: "u1",
        kind: "tekton.dev/v1.PipelineRun",
        data: &data,
        annotations: &json!({"repo": "tektoncd/results"}),
        summary: &json!({"status": 1, "type": "tekton.dev/v1.PipelineRun", "annotations": {"branch": "main"}}),
        created: Time(1_692_695_339_000),
        updated: Time(1_692_695_371_000),
    };
    Filter::new(filter).unwrap_or_else(|error| panic!("{filter}: {error}")).admits(&document)
}

#[test]
fn examples_from_the_manual_of_tekton_results_work() {
    for filter in [
        "",
        "data.metadata.name == 'hello'",
        "data.metadata.labels['tekton.dev/pipeline'] == 'greet' && data_type == PIPELINE_RUN",
        "data.metadata.name.startsWith('he') && data.metadata.name.endsWith(\"lo\")",
        "data.metadata.name in ['hello', 'foo', 'bar']",
        "!(data.status.name in ['hello']) || parent == 'default'",
        "data.status.completionTime - data.status.startTime > duration('30s')",
        "data.status.completionTime > data.status.startTime",
        "data.status.startTime > timestamp(\"2021-02-02T22:37:32Z\")",
        "data.status.completionTime.getDate() == 22 && data.status.completionTime.getDayOfMonth() == 21",
        "data.status.startTime.getFullYear() == 2023 && data.status.startTime.getDayOfWeek() == 2",
        "data.status.completionTime.getHours() >= 9 && data.status.startTime.getMonth() == 7",
        "string(data.status.completionTime) == \"2023-08-22T09:09:31Z\"",
        "data.metadata.name.matches(\"^h.*o$\")",
        "data.metadata.annotations.contains('hand')",
        "data.status.conditions[0].status == 'True'",
        "size(data.status.pipelineSpec.tasks) >= 2",
        "annotations[\"repo\"] == \"tektoncd/results\"",
        "summary.status == SUCCESS && summary.type == PIPELINE_RUN",
        "summary.annotations[\"branch\"] == \"main\"",
        "create_time < update_time && uid == result_name && name == 'u1'",
        "data['spec'][\"params\"][0].value + '!' == 'you!'",
        "data.spec.timeout % 4 == 3 && data.spec.ratio * 2 == 3.0 && -data.spec.timeout < 0",
        "has(data.status.startTime) && !has(data.status.gone) && data.status.gone == null",
        "'note' in data.metadata.annotations",
    ] {
        assert!(admits(filter), "{filter}");
    }
}

#[test]
fn comparisons_with_missing_fields_are_never_true() {
    for filter in [
        "data.metadata.gone == 'x'",
        "data.metadata.gone != 'x'",
        "!(data.metadata.gone == 'x')",
        "data.metadata.gone == 'x' || data_type == TASK_RUN",
        "data.metadata.gone.contains('x')",
        "data.metadata.name > 7",
        "data.metadata.name",
        "data.status.completionTime - data.status.startTime > duration('1m')",
        "data.spec.timeout / 0 == 1",
    ] {
        assert!(!admits(filter), "{filter}");
    }
}

#[test]
fn errors_contain_the_position_in_the_filter() {
    for (filter, line, column, message) in [
        ("data_type ==", 1, 13, ""),
        ("data_type == 'x' &&\n  dat_type == 'x'", 2, 3, "undeclared reference to 'dat_type'"),
        ("parent", 1, 1, "expected boolean expression, but got string"),
        ("'é' == 'e' && (1 || true)", 1, 16, "expected boolean expression, but got int"),
        ("summary.state == SUCCESS", 1, 8, "undefined field 'state'"),
        ("parent.name == 'x'", 1, 7, "undefined field 'name'"),
        ("data.x.lowerAscii() == 'x'", 1, 18, "unsupported CEL `lowerAscii` function"),
        ("data.x.exists(y, y == 1)", 1, 14, "unsupported CEL: filters cannot use all, exists"),
        ("data.x.matches('(')", 1, 16, "invalid regular expression"),
        ("create_time > timestamp('yesterday')", 1, 24, "a time must have the form"),
        ("create_time - create_time > duration('1 day')", 1, 37, "a duration must have the form"),
        ("data[parent] == 'x'", 1, 6, "unsupported CEL: an index"),
    ] {
        let error = Filter::new(filter).expect_err(filter);
        assert!(error.message.contains(message), "{filter}: {error}");
        assert_eq!((error.line, error.column), (line, column), "{filter}: {error}");
    }
    for hostile in [
        "(".repeat(tenon_cel::MAX_EXPRESSION_BYTES),
        "!".repeat(tenon_cel::MAX_EXPRESSION_BYTES),
        format!("{}true", "true && ".repeat(500)),
        format!("{}1 == 1", "1+".repeat(2000)),
        format!("data{} == 1", ".a".repeat(2000)),
        "x".repeat(tenon_cel::MAX_EXPRESSION_BYTES + 1),
    ] {
        // Some of these filters are valid. The test only checks that the process does not crash.
        let _ = Filter::new(&hostile).map(|filter| filter.is_empty());
    }
}

#[test]
fn expensive_filters_are_refused() {
    for (filter, limit) in [
        (vec!["string(data)"; 100].join(", "), "limit of 32 calls"),
        (r"name.matches('(\\pL{100}){100}')".to_owned(), "limit of 1048576 bytes"),
        (vec![r"name.matches('(?u)\\w{30}')"; 30].join(", "), "limit of 100,000,000 operations"),
    ] {
        let error = Filter::new(&format!("name in [{filter}]")).unwrap_err();
        assert!(error.message.contains(limit), "{error}");
    }
}

#[test]
fn slow_searches_in_all_records_share_one_limit() {
    // A Unicode word boundary next to a character that is not ASCII needs the slow search.
    let filter = Filter::new(r"name.matches('(?u)\\bx{2000}')").unwrap();
    let name = "ü".repeat(1_000);
    let record = plain_record(&name, &Json::Null);
    assert!(!filter.admits(&record) && filter.check_cost().is_ok());
    assert!((0..20).all(|_| !filter.admits(&record)));
    assert_eq!(filter.check_cost(), Err(tenon_cel::MAX_COST.exceeded()));
}

#[test]
fn a_filter_cannot_copy_or_compare_a_large_record_many_times() {
    let data = json!({"items": vec!["x".repeat(1_000_000); 5]});
    for part in ["string(data)", "data.contains('y')", "data.items[0] + ''", "data == data"] {
        for (count, expected) in [(1, Ok(())), (32, Err(tenon_cel::MAX_COST.exceeded()))] {
            let filter =
                Filter::new(&format!("name in [{}]", vec![part; count].join(","))).unwrap();
            assert!(!filter.admits(&plain_record("build", &data)));
            assert_eq!(filter.check_cost(), expected, "{part}");
        }
    }
}

fn plain_record<'a>(name: &'a str, data: &'a Json) -> FilteredRecord<'a> {
    FilteredRecord {
        parent: "default",
        result: "u1",
        name,
        kind: "tekton.dev/v1.PipelineRun",
        data,
        annotations: &Json::Null,
        summary: &Json::Null,
        created: Time(0),
        updated: Time(0),
    }
}
