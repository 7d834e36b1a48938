//! Tests of the interceptors, and of the functions that CEL expressions can call.

use serde_json::{Value, json};
use tenon_triggers::validate;

use crate::support::{
    assert_contains, describe, echo_listener, listener, object, request, results,
};

const BODY: &str = r#"{
    "ref": "refs/heads/Fix/Été", "count": 2, "labels": ["ci", "docs"],
    "commits": [{"added": ["a"], "modified": ["b"], "removed": []}, {"added": [], "modified": [], "removed": ["c"]}]
}"#;

fn intercept(interceptors: &Value, value: &str, event_type: &str) -> String {
    let request = request(&[("x-github-event", event_type)], BODY);
    describe(&results(&echo_listener(interceptors, value), request)[0])
}

fn overlay(expression: &str) -> Value {
    json!([{"cel": {"overlays": [{"key": "result", "expression": expression}]}}])
}

#[test]
fn expressions_have_the_functions_of_tekton() {
    for (expression, expected) in [
        (
            "[header.canonical('X-GITHUB-EVENT'), header.canonical('None'), header['X-Github-Event']]",
            r#"["push","",["push"]]"#,
        ),
        (
            "header.match('X-GitHub-Event', 'push') && body.ref.matches('^refs/') && body.count == 2",
            "true",
        ),
        (
            "[body.ref.split('/').last().truncate(4), body.labels.first(), [].first()]",
            r#"["Ét","ci",null]"#,
        ),
        ("body.ref.lowerAscii().translate('^refs/heads/([a-z]+).*', '$1-')", "fix-"),
        (
            "[body.count + 0.5, int(body.count) + 1, math.greatest(body.count, 5), math.abs(-1)]",
            "[2.5,3,5,1]",
        ),
        (
            "[base64.encode(b'hi'), string(base64.decode('aGk=')), b'hi', strings.quote('a')]",
            r#"["aGk=","hi","aGk=","\"a\""]"#,
        ),
        (
            "[sets.contains(body.labels, ['ci']), sets.intersects([1], [2]), sets.equivalent([1, 1], [1.0])]",
            "[true,false,true]",
        ),
        ("{'b': body.count, 'a': lists.range(2)}.marshalJSON()", r#"{"a":[0,1],"b":2}"#),
        (
            r#"'{"a": 1}'.parseJSON().a + 'a: 2'.parseYAML().a + body.?none.orValue(optional.of(4.0).value())"#,
            "7",
        ),
        ("requestURL.parseURL().query.env", "test"),
        (
            "['https://me:pw@git.test:8443/a%20b?x=1&x=2#top'.parseURL()].map(u, [u.auth.username, u.host, u.path, u.query.x, u.fragment])[0].join('|')",
            "me|git.test:8443|/a b|1,2|top",
        ),
    ] {
        let mut trigger = object("Trigger", "check", "template: {ref: echo}");
        trigger["spec"]["interceptors"] = overlay(expression);
        assert_eq!(validate(&trigger), [], "{expression}");
        assert_eq!(intercept(&overlay(expression), "$(extensions.result)", "push"), expected);
    }
}

#[test]
fn regular_expressions_have_the_syntax_of_go() {
    let expression = r"[body.ref.matches(r'^[\w-/]+Ét'), body.ref.translate(r'\W', '-')]";
    assert_eq!(
        intercept(&overlay(expression), "$(extensions.result)", "push"),
        r#"[true,"refs-heads-Fix--t-"]"#
    );
}

#[test]
fn later_interceptors_replace_extensions_by_their_first_key() {
    let overlays = |pairs: &[(&str, &str)]| {
        let overlays: Vec<_> =
            pairs.iter().map(|(key, text)| json!({"key": key, "expression": text})).collect();
        json!({"ref": {"name": "cel"}, "params": [{"name": "overlays", "value": overlays}]})
    };
    let first = overlays(&[("git.a", "1"), ("git.b", "2"), ("alone", "size(extensions)")]);
    let second = overlays(&[("git.sum", "extensions.git.a + extensions.git.b")]);
    assert_eq!(
        intercept(&json!([first, second]), "$(extensions)", ""),
        r#"{"alone":0,"git":{"sum":3}}"#
    );
}

#[test]
fn the_reason_names_the_interceptor_that_refused() {
    let github = json!({"github": {"eventTypes": ["push"]}});
    let with_filter = |filter: &str, event_type| {
        intercept(&json!([github, {"cel": {"filter": filter}}]), "ok", event_type)
    };
    assert_eq!(with_filter("true", "push"), "ok");
    assert_eq!(
        with_filter("true", "ping"),
        "not matched: interceptor 1 (github): the event type \"ping\" is not in eventTypes [push]"
    );
    assert_eq!(
        with_filter("body.count >\n  5", "push"),
        "not matched: interceptor 2 (cel): the filter is false: body.count > 5"
    );
    assert_contains(
        &with_filter("body.action == 'x'", "push"),
        "not matched: interceptor 2 (cel): the field \"action\" is missing",
    );
    assert_contains(&with_filter("header.match('X-Token', 'x')", "push"), "only compareSecret");
    assert_contains(
        &with_filter("body.ref", "push"),
        "failed: interceptor 2 (cel): the filter is not a condition",
    );
    assert_contains(
        &with_filter("body.ref = 1", "push"),
        "failed: interceptor 2 (cel): invalid CEL expression at line 1",
    );
    assert_contains(
        &with_filter("body.labels.truncate(1)", "push"),
        "truncate: cannot be applied to (list, int)",
    );
}

#[test]
fn changed_files_come_only_from_a_push() {
    let github = json!([{"github": {"addChangedFiles": {"enabled": true}}}]);
    assert_eq!(intercept(&github, "$(extensions.changed_files)", "push"), "a,b,c");
    assert_contains(
        &intercept(&github, "ok", "pull_request"),
        "failed: interceptor 1 (github): addChangedFiles",
    );
}

#[test]
fn an_expensive_trigger_does_not_stop_the_next_one() {
    let listener = listener(
        "triggers:
        - interceptors: [{cel: {filter: 'sets.contains(lists.range(9000), lists.range(9000))'}}]
          template: {ref: echo}
        - interceptors: [{cel: {filter: 'has(body.ref)'}}]
          bindings: [{name: text, value: ok}]
          template: {ref: echo}",
        &[],
    );
    let found = results(&listener, request(&[], BODY));
    assert_contains(&describe(&found[0]), "operations");
    assert_eq!(describe(&found[1]), "ok");
}
