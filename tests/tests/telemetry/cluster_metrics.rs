//! The metrics that show problems of backends and sinks, and those of the semantic conventions.

use std::collections::BTreeSet;
use std::net::TcpListener;

use opentelemetry_proto::tonic::common::v1::KeyValue;
use opentelemetry_proto::tonic::metrics::v1::metric::Data;
use opentelemetry_proto::tonic::metrics::v1::{Metric, number_data_point};
use serde_json::json;
use tenon_tests::fleet::Fleet;
use tenon_tests::{Tenon, wait_until};

use super::backend::{Backend, sample};
use super::text;

fn pipeline_run(pipeline: &str, script: &str) -> String {
    let step = json!({"name": "only-step", "image": "busybox", "script": script});
    let run = json!({
        "apiVersion": "tekton.dev/v1",
        "kind": "PipelineRun",
        "metadata": {"generateName": format!("{pipeline}-")},
        "spec": {"pipelineSpec": {"tasks": [{"name": "t", "taskSpec": {"steps": [step]}}]}},
    });
    run.to_string()
}

#[test]
fn a_backend_that_is_down_has_a_backlog_and_rejected_spans_are_lost() {
    for protocol in ["grpc", "http/protobuf"] {
        let backend = Backend::start();
        backend.contents().is_down = true;
        backend.contents().rejected_name = Some("only-step");
        let fleet = Fleet::start_on(backend.configure(Tenon::host(), protocol), 1, &[]);
        let value = |series: &str| sample(&fleet.coordinators[0].url, series).unwrap();
        // The export begins at the end of the event log, shortly after the election.
        wait_until("a backlog", || {
            fleet.run(&pipeline_run("build", "true"), &[]).expect(0);
            value("tenon_span_backlog_records") > 0
        });
        fleet.run(&pipeline_run("build", "true"), &[]).expect(0);
        wait_until("a failed request", || value("tenon_span_failures_total") > 0);
        assert_eq!((value("tenon_spans_total"), value("tenon_spans_lost_total")), (0, 0));

        backend.contents().is_down = false;
        wait_until("the backlog to be sent", || value("tenon_span_backlog_records") == 0);
        assert_eq!(value("tenon_spans_total"), backend.contents().spans.len() as u64);
        assert!(value("tenon_spans_lost_total") > 0, "{protocol}");
    }
}

#[test]
fn metrics_name_failing_sinks_and_pipelines() {
    let fleet = Fleet::start(1);
    // Coordinators refuse to send to this address, because it is not public.
    let receiver = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", receiver.local_addr().unwrap());
    fleet.ask(&["sinks", "add", "hook", "--url", &url]).expect(0);
    fleet.run(&pipeline_run("broken", "false"), &[]).expect(5);
    fleet.run(&pipeline_run("broken", "false"), &[]).expect(5);

    let value = |series: &str| sample(&fleet.coordinators[0].url, series);
    let broken = r#"tenon_pipeline_recent_failures{namespace="default",pipeline="broken"}"#;
    wait_until("both failures", || value(broken) == Some(2));
    wait_until("the sink to fail", || value(r#"tenon_sink_failing{sink="hook"}"#) == Some(1));
    assert!(value(r#"tenon_sink_backlog_records{sink="hook"}"#) > Some(0));
    assert!(value(r#"tenon_fleet_slots{agent="a1",pool=""}"#) > Some(0));
    fleet.ask(&["sinks", "remove", "hook"]).expect(0);
    wait_until("its metrics to end", || value(r#"tenon_sink_failing{sink="hook"}"#).is_none());
}

/// Describes each data point of a metric as `name instrument unit attributes value`. The value of
/// a histogram is its count.
fn describe(metric: &Metric) -> Vec<String> {
    let line = |instrument: &str, attributes: &[KeyValue], value: String| {
        let pair = |it: &KeyValue| format!("{}={}", it.key, text(attributes, &it.key));
        let mut pairs: Vec<String> = attributes.iter().map(pair).collect();
        pairs.sort();
        format!("{} {instrument} {} {} {value}", metric.name, metric.unit, pairs.join(","))
    };
    match &metric.data {
        Some(Data::Histogram(histogram)) => {
            let points = histogram.data_points.iter();
            points.map(|it| line("histogram", &it.attributes, it.count.to_string())).collect()
        }
        Some(Data::Sum(sum)) => {
            let instrument = if sum.is_monotonic { "counter" } else { "updowncounter" };
            let points = sum.data_points.iter().filter_map(|point| match point.value {
                Some(number_data_point::Value::AsInt(value)) => {
                    Some(line(instrument, &point.attributes, value.to_string()))
                }
                _ => None,
            });
            points.collect()
        }
        _ => Vec::new(),
    }
}

#[test]
fn a_backend_gets_the_metrics_of_the_semantic_conventions() {
    let backend = Backend::start();
    backend.contents().is_down = true;
    let tenon = backend
        .configure(Tenon::host(), "http/protobuf")
        .with_env("OTEL_METRICS_EXPORTER", "otlp")
        .with_env("OTEL_METRIC_EXPORT_INTERVAL", "200");
    let fleet = Fleet::start_on(tenon, 1, &[]);
    fleet.run(&pipeline_run("broken", "false"), &[]).expect(5);
    fleet.run(&pipeline_run("long", "sleep 600"), &["--detach"]).expect(0);
    let expected = [
        "cicd.pipeline.run.duration histogram s cicd.pipeline.name=broken,\
         cicd.pipeline.run.state=pending 1",
        "cicd.pipeline.run.duration histogram s cicd.pipeline.name=broken,\
         cicd.pipeline.result=failure,cicd.pipeline.run.state=executing,error.type=Failed 1",
        "cicd.pipeline.run.errors counter {error} cicd.pipeline.name=broken,error.type=",
        "cicd.pipeline.run.active updowncounter {run} cicd.pipeline.name=long,\
         cicd.pipeline.run.state=executing 1",
        "cicd.worker.count updowncounter {count} cicd.worker.state=busy 1",
        "cicd.worker.count updowncounter {count} cicd.worker.state=offline 0",
        "cicd.system.errors counter {error} cicd.system.component=coordinator,\
         error.type=span-export",
    ];
    wait_until("all metrics", || {
        // A run whose spans cannot be sent causes a system error.
        fleet.run(&pipeline_run("quick", "true"), &[]).expect(0);
        let received: BTreeSet<String> =
            backend.contents().metrics.iter().flat_map(describe).collect();
        let is_missing = |line: &&str| !received.iter().any(|it| it.starts_with(*line));
        let missing: Vec<&str> = expected.into_iter().filter(is_missing).collect();
        println!("missing: {missing:?}");
        missing.is_empty()
    });
}
