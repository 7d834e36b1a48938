//! Tests of the JSONPaths in bindings.

use proptest::prelude::*;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use serde_json::{Value, json};
use tenon_triggers::TriggerResult;

use crate::support::{
    assert_contains, describe, echo_listener, listener, object, request, results,
};

const BODY: &str = r#"{
    "title": "Say \"hi\"\n", "id": 7.0, "huge": 1e21, "draft": null, "app.io/x-y": "dotted",
    "jobs": [{"name": "lint", "tries": 1}, {"name": "a)b", "tries": 3, "slow": true}]
}"#;

fn bind(value: &str, body: &str) -> TriggerResult {
    let request = request(&[("x-trace", "a"), ("X-TRACE", "b")], body);
    results(&echo_listener(&json!([]), value), request).remove(0)
}

#[test]
fn paths_select_values() {
    for (value, expected) in [
        ("$(body.title)", "Say \"hi\"\n"),
        ("#$(body.id) $(.body.huge) $({body.draft})", "#7 1e+21 null"),
        (r"$(body.app\.io/x-y) $(body['app\.io/x-y'])", "dotted dotted"),
        ("$(body.jobs[0])", r#"{"name":"lint","tries":1}"#),
        ("$(body.jobs[-1].tries) $(body.jobs[-1:].tries) $(body.jobs[::2].tries)", "3 3 1"),
        ("$(body.jobs[*].tries) $(body..tries) $(body.jobs[1,0].tries)", "[1,3] [1,3] [3,1]"),
        ("$(body.jobs[0].*)", r#"["lint",1]"#),
        ("$(body.jobs[?(@.name == \"lint\")].tries) $(body.jobs[?(@.tries>=2)].name)", "1 a)b"),
        ("$(body.jobs[?(@.slow)].tries) $(body.jobs[?(@.name=='none')].tries)", "3 []"),
        ("$(header.X-trace) $(header['x-trace']) $(context.eventID)", "a,b a,b event-1"),
        (r"tab\t and $(unclosed", "tab\t and $$(unclosed"),
        (r#"{"bare": "\quotes"}"#, r#"{"bare": "\quotes"}"#),
    ] {
        assert_eq!(describe(&bind(value, BODY)), expected, "{value}");
    }
}

#[test]
fn a_failing_path_names_what_is_missing() {
    for (value, reason) in [
        (
            "$(body.pull_request.id)",
            "$(body.pull_request.id) fails: the field \"pull_request\" is missing",
        ),
        ("$(body.jobs[2])", "outside a list of length 2"),
        ("$(body.title[0])", "is not a list"),
        ("$(header.Authorization)", "removes headers with credentials"),
        ("$(params.x)", "a path begins with body"),
        ("$(body.jobs[x])", "invalid JSONPath"),
    ] {
        assert_contains(&describe(&bind(value, BODY)), reason);
    }
}

#[test]
fn a_default_replaces_only_the_failing_path() {
    let mut template = crate::support::echo_template();
    template["spec"]["params"][0]["default"] = "main".into();
    let binding =
        object("TriggerBinding", "ref", "params: [{name: text, value: '$(body.id)/$(body.ref)'}]");
    let spec =
        "triggers: [{bindings: [{ref: ref}], template: {ref: echo}}, {template: {ref: echo}}]";
    let found = results(&listener(spec, &[template, binding]), request(&[], BODY));
    assert_eq!(found.iter().map(describe).collect::<Vec<_>>(), ["7/main", "main"]);
}

#[test]
fn a_form_becomes_a_map_of_lists() {
    let form = request(&[("Content-Type", "application/x-www-form-urlencoded")], "a=x+y&a=%21&b");
    let found = results(&echo_listener(&json!([]), "$(body)"), form);
    assert_eq!(describe(&found[0]), r#"{"a":["x y","!"],"b":[""]}"#);
}

#[test]
fn expensive_paths_and_bodies_exceed_a_limit() {
    let nested = format!("{{\"a\":{}1{}}}", "[".repeat(100), "]".repeat(100));
    let doubling = format!("$(body.a{})", "[0,0]".repeat(60));
    assert_contains(&describe(&bind(&doubling, &nested)), "operations");
    let many = format!("{{\"a\":[{}0]}}", "0,".repeat(1_000_000));
    assert_contains(&describe(&bind("$(body.a[0])", &many)), "1,000,000 values");
}

/// `tests/fuzz/targets/trigger_binding.rs` checks the same property.
#[test]
fn a_random_binding_only_changes_the_text_of_its_param() {
    let seed = std::env::var("SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or(1_u64);
    println!("SEED={seed}");
    let random = TestRng::from_seed(RngAlgorithm::ChaCha, &seed.to_le_bytes().repeat(4));
    let words = |all: &'static str, count| {
        let word = prop::sample::select(all.split(' ').collect::<Vec<_>>());
        prop::collection::vec(word, 0..count).prop_map(|words| words.concat())
    };
    let path = words(
        r".text .text .list .list [0] [-1] [1:] [*] [0,1] .. .* [?(@.a)] [?(@.a=='é')] ['text'] [ ' \ ) $( é",
        4,
    );
    let text = words(r#"" ", \ } { : é $ ( ) $(uid) $(tt.params.text) "kind":"Pod""#, 8);
    let without_param = |result: TriggerResult| match result {
        TriggerResult::Matched { mut runs, companions } => {
            assert!(runs[0]["spec"]["params"][0]["value"].take().is_string());
            Some((runs, companions))
        }
        _ => None,
    };
    let expected: Option<(Vec<Value>, Vec<Value>)> = without_param(bind("", "{}"));
    let property = |(path, constant, text): (String, String, String)| {
        let value = format!("$(body{path}){constant}");
        let body = json!({"text": text, "list": [{"a": "é", "text": text}, [text]]}).to_string();
        let result = bind(&value, &body);
        prop_assert_eq!(&result, &bind(&value, &body));
        let rest = without_param(result);
        prop_assert!(rest.is_none() || rest == expected);
        Ok(())
    };
    let config = Config { cases: 1_000, failure_persistence: None, ..Config::default() };
    TestRunner::new_with_rng(config, random)
        .run(&(path, words(r#"" \ \n } é $"#, 3), text), property)
        .unwrap();
}
