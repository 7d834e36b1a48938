//! Tests for the JSON form of messages, and for the conversion of errors.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use prost_types::value::Kind;
use prost_types::{Struct, Timestamp, Value};
use serde_json::json;
use tenon_proto::control::v1::{Error, ParamValue};
use tenon_proto::status::{CODE_KEY, from_status, to_status};
use tenon_proto::tekton::results::v1alpha2 as wire;
use tonic::{Code, Status};

#[test]
fn params_are_written_as_tekton_writes_them() {
    let value = |text: &str| {
        let text = format!("{{\"name\":\"p\",\"value\":{text}}}");
        serde_json::from_str::<ParamValue>(&text).map(|param| param.value)
    };
    assert_eq!(value("\"main\"").unwrap(), "main");
    assert_eq!(value("[\"a\",\"b\"]").unwrap(), "[\"a\",\"b\"]");
    assert_eq!(value("{\"k\":\"v\"}").unwrap(), "{\"k\":\"v\"}");
    assert!(value("7").unwrap_err().to_string().contains("put it in quotes"));
    assert!(value("null").is_err());
}

#[test]
fn messages_are_written_as_the_gateway_of_tekton_results_writes_them() {
    let time = Some(Timestamp { seconds: 1_677_742_014, nanos: 191_000_000 });
    let summary =
        wire::RecordSummary { status: 2, start_time: time, ..wire::RecordSummary::default() };
    let result = wire::Result {
        name: "default/results/u".to_owned(),
        create_time: time,
        summary: Some(summary),
        ..wire::Result::default()
    };
    let list = wire::ListResultsResponse { results: vec![result], ..Default::default() };
    let expected = json!({"results": [{
        "name": "default/results/u", "create_time": "2023-03-02T07:26:54.191Z",
        "summary": {"start_time": "2023-03-02T07:26:54.191Z", "status": "FAILURE"},
    }]});
    assert_eq!(serde_json::to_value(list).unwrap(), expected);
    let data = wire::Any { r#type: "t".to_owned(), value: b"{}".to_vec() };
    assert_eq!(serde_json::to_value(data).unwrap(), json!({"type": "t", "value": "e30="}));
    let number = |it| Value { kind: Some(Kind::NumberValue(it)) };
    let fields = [("total".to_owned(), number(3.0)), ("part".to_owned(), number(0.5))];
    let summary = wire::RecordListSummary { summary: vec![Struct { fields: fields.into() }] };
    let expected = json!({"summary": [{"total": 3, "part": 0.5}]});
    assert_eq!(serde_json::to_value(summary).unwrap(), expected);
}

#[test]
fn an_error_survives_its_travel() {
    let error = Error {
        code: "conflict/idempotency-key".to_owned(),
        message: "another request".to_owned(),
        hint: "use a new key".to_owned(),
        leader_url: "http://127.0.0.1:1".to_owned(),
        ..Error::default()
    };
    let status = to_status(&error);
    assert_eq!(status.code(), Code::AlreadyExists);
    assert_eq!(status.metadata().get(CODE_KEY).unwrap(), "conflict/idempotency-key");
    assert_eq!(from_status(&status), error);
}

#[test]
fn a_foreign_status_is_understood_as_far_as_possible() {
    let error = from_status(&Status::unavailable("no route"));
    assert_eq!((&*error.code, &*error.message), ("unavailable/transport", "no route"));
}
