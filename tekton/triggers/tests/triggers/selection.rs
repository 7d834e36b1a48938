//! Tests of references, selectors and trigger groups.

use serde_json::{Value, json};
use tenon_triggers::{Listener, Reach, SecretKey, TriggerResult, resolve};

use crate::support::{
    EVENT_ID, assert_contains, describe, echo_template, listener, object, request, results,
};

fn trigger(namespace: &str, name: &str, team: &str) -> Value {
    let mut trigger = object(
        "Trigger",
        name,
        "{bindings: [{name: text, value: $(extensions)}], template: {ref: echo}}",
    );
    trigger["metadata"]["namespace"] = namespace.into();
    trigger["metadata"]["labels"] = json!({"team": team});
    trigger
}

fn select(spec: &str, reach: Reach) -> Listener {
    let mut other_template = echo_template();
    other_template["metadata"]["namespace"] = "prod".into();
    let triggers =
        [trigger("ci", "web", "a"), trigger("ci", "api", "b"), trigger("prod", "deploy", "a")];
    let objects = [&triggers[..], &[echo_template(), other_template]].concat();
    resolve(&object("EventListener", "hooks", spec), &objects, reach)
}

/// Returns the namespace and trigger of each run, and the other results.
fn started(listener: &Listener) -> Vec<String> {
    let event = listener.assume_signed(request(&[], "{}"), &Vec::new());
    let outcomes = listener.evaluate(&event, EVENT_ID, &Vec::new()).into_iter();
    outcomes
        .map(|outcome| match &outcome.result {
            TriggerResult::Matched { runs, .. } => {
                format!(
                    "{}/{}",
                    runs[0]["metadata"]["namespace"].as_str().unwrap(),
                    outcome.trigger
                )
            }
            other => describe(other),
        })
        .collect()
}

#[test]
fn selectors_find_triggers_by_labels_and_namespaces() {
    for (spec, expected) in [
        ("labelSelector: {matchLabels: {team: a}}", &["ci/web"][..]),
        (
            "labelSelector: {matchExpressions: [{key: team, operator: NotIn, values: [a]}]}",
            &["ci/api"],
        ),
        ("namespaceSelector: {matchNames: [prod]}", &["prod/deploy"]),
        (
            "{namespaceSelector: {matchNames: ['*']}, labelSelector: {matchLabels: {team: a}}}",
            &["ci/web", "prod/deploy"],
        ),
        ("{triggers: [{triggerRef: web}], labelSelector: {}}", &["ci/web", "ci/api", "ci/web"]),
    ] {
        assert_eq!(started(&select(spec, Reach::AllNamespaces)), expected, "{spec}");
    }
}

#[test]
fn other_namespaces_are_left_out_with_a_reason() {
    let found = started(&select("namespaceSelector: {matchNames: ['*']}", Reach::OwnNamespace));
    assert_eq!(found[..2], ["ci/api", "ci/web"]);
    assert_contains(&found[2], "other namespaces (*) are left out");
    assert_eq!(found.len(), 3);
}

#[test]
fn a_trigger_of_another_namespace_starts_runs_only_there() {
    let objects = ["ci", "team"].map(|namespace| {
        let mut template = echo_template();
        template["metadata"]["namespace"] = namespace.into();
        template["spec"]["resourceTemplates"][0]["metadata"]["namespace"] = "prod".into();
        [template, trigger(namespace, "deploy", "a")]
    });
    let listener = object("EventListener", "hooks", "namespaceSelector: {matchNames: ['*']}");
    let found = started(&resolve(&listener, &objects.concat(), Reach::AllNamespaces));
    assert_eq!(found[0], "prod/deploy");
    assert_contains(&found[1], "can only use its own");
}

#[test]
fn a_secret_that_equals_an_event_type_neither_hides_it_nor_authenticates() {
    let filter = "header.canonical('X-GitHub-Event').compareSecret('value', 'hook')";
    let spec = format!(
        "triggers: [{{interceptors: [{{cel: {{filter: \"{filter}\"}}}}], template: {{ref: echo}}}}]"
    );
    let key = SecretKey { namespace: "ci".into(), name: "hook".into(), key: "value".into() };
    let (push, secrets) =
        (request(&[("X-GitHub-Event", "push")], "{}"), vec![(key, "push".into())]);
    let listener = select(&spec, Reach::OwnNamespace);
    assert_eq!(listener.assume_signed(push.clone(), &secrets).request, push);
    assert_eq!(listener.authenticate(push, &secrets, false), None);
}

#[test]
fn a_group_passes_its_secret_and_extensions_to_its_triggers() {
    let spec = "triggerGroups:
        - name: gitlab
          interceptors:
          - gitlab: {secretRef: {secretName: hook, secretKey: value}}
          - cel: {filter: has(body.id), overlays: [{key: id, expression: body.id}]}
          triggerSelector: {namespaceSelector: {matchNames: [prod]}}";
    let listener = select(spec, Reach::AllNamespaces);
    let key = SecretKey { namespace: "ci".into(), name: "hook".into(), key: "value".into() };
    let secrets = vec![(key, b"pass".to_vec())];
    let deliver = |token, body| {
        let event =
            listener.authenticate(request(&[("X-Gitlab-Token", token)], body), &secrets, true)?;
        Some(describe(&listener.evaluate(&event, EVENT_ID, &secrets)[0].result))
    };
    assert_eq!(deliver("pass", r#"{"id": 1}"#).unwrap(), r#"{"id":1}"#);
    assert_contains(&deliver("pass", "{}").unwrap(), "group \"gitlab\": interceptor 2 (cel)");
    assert_eq!(deliver("guess", r#"{"id": 1}"#), None);
}

#[test]
fn a_broken_trigger_fails_alone() {
    let spec = "triggers:
        - triggerRef: gone
        - template: {ref: gone}
        - {bindings: [{ref: shared}], template: {ref: echo}}
        - {interceptors: [{ref: {name: allow-list}}], template: {ref: echo}}
        - {bindings: [{ref: shared, kind: ClusterTriggerBinding}, {name: text, value: b}], template: {ref: echo}}
        - {bindings: [{ref: shared, kind: ClusterTriggerBinding}], template: {ref: echo}}";
    let listener = listener(
        spec,
        &[object("ClusterTriggerBinding", "shared", "params: [{name: text, value: a}]")],
    );
    let expected = [
        "failed: the Trigger \"gone\" does not exist",
        "failed: the TriggerTemplate \"gone\" does not exist",
        "failed: the TriggerBinding \"shared\" does not exist",
        "spec.triggers[3].interceptors[0].ref.name: the interceptor \"allow-list\" is not supported",
        "failed: two bindings set the param \"text\"",
    ];
    let found = results(&listener, request(&[], "{}"));
    found.iter().zip(expected).for_each(|(result, part)| assert_contains(&describe(result), part));
    assert_eq!(describe(&found[5]), "a");
    assert_eq!(listener.defects().len(), 5);
}

#[test]
fn an_invalid_selector_starts_nothing() {
    let spec = "labelSelector: {matchExpressions: [{key: team, operator: Is, values: [a]}]}";
    for result in started(&select(spec, Reach::OwnNamespace)) {
        assert_contains(&result, "failed: EventListener \"hooks\": spec.labelSelector");
    }
}

#[test]
fn a_listener_has_a_limited_number_of_triggers() {
    let triggers: Vec<_> =
        (0..1_001).map(|number| trigger("ci", &format!("t{number}"), "a")).collect();
    let listener = listener("labelSelector: {}", &triggers);
    assert_eq!(listener.trigger_count(), 1_000);
    assert_contains(&describe(&listener.defects()[0].result), "further Triggers are left out");
}
