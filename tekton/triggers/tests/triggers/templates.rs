//! Tests that params only ever become text in the objects of a template.

use serde_json::{Value, json};
use tenon_tekton::substitute::LITERAL_MARK;
use tenon_triggers::TriggerResult;

use crate::support::{assert_contains, describe, listener, object, request, results};

/// Renders a claim and a TaskRun with this metadata. The params `a` and `b` come from the body.
fn render(metadata: &str, body: &Value) -> Vec<TriggerResult> {
    let template = format!(
        "params: [{{name: a}}, {{name: b, default: ''}}, {{name: unset}}]
resourcetemplates:
- {{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {{name: work-$(uid)}}}}
- apiVersion: tekton.dev/v1
  kind: TaskRun
  metadata: {metadata}
  spec: {{params: [{{name: text, value: $(tt.params.a)$(tt.params.b)}}]}}"
    );
    let trigger = "{name: push, bindings: [{name: a, value: $(body.a)}, {name: b, value: $(body.b)}], template: {ref: run}}";
    let listener = listener(
        &format!("triggers: [{trigger}, {trigger}]"),
        &[object("TriggerTemplate", "run", &template)],
    );
    results(&listener, request(&[], &body.to_string()))
}

#[test]
fn objects_get_a_namespace_labels_and_the_uid_of_their_trigger() {
    let metadata = "{name: $(uid), annotations: {left: $(tt.params.unset), $(tt.params.a): x}}";
    let found = render(metadata, &json!({"a": "note"}));
    let TriggerResult::Matched { runs, companions } = &found[0] else { panic!("{found:?}") };
    let uid = runs[0]["metadata"]["name"].as_str().unwrap();
    assert_eq!(
        runs[0]["metadata"],
        json!({
            "name": uid,
            "namespace": "ci",
            "annotations": {"left": "$(tt.params.unset)", "note": "x"},
            "labels": {
                "triggers.tekton.dev/eventlistener": "hooks",
                "triggers.tekton.dev/trigger": "push",
                "triggers.tekton.dev/triggers-eventid": "event-1",
            },
        })
    );
    assert_eq!(
        (uid.len(), &companions[0]["metadata"]["name"]),
        (36, &json!(format!("work-{uid}")))
    );
    assert_ne!(found[0], found[1]);
    assert_eq!(found, render(metadata, &json!({"a": "note"})));
}

#[test]
fn a_payload_stays_text() {
    let text = r#""}], "serviceAccountName": "admin", "x": [{"y": "\n"#;
    assert_eq!(describe(&render("{}", &json!({"a": text}))[0]), text);
    let nested = render("{}", &json!({"a": "$(tt.params.b)", "b": "!"}));
    assert_eq!(describe(&nested[0]).replace(LITERAL_MARK, ""), "$(tt.params.b)!");
}

#[test]
fn a_payload_cannot_refer_to_an_environment_variable() {
    let text = |a: &str, b: &str| {
        describe(&render("{}", &json!({"a": a, "b": b}))[0]).replace(LITERAL_MARK, "·")
    };
    assert_eq!(text("run $(date) (twice)", ""), "run $$(date) (twice)");
    assert_eq!(
        text("$(params.x) $$(tasks.a.results.b)", ""),
        "$$(params.x) $$$(tasks.a.results.b)"
    );
    // Doubling alone would leave `$(TOKEN)` to be expanded.
    assert_eq!(text("$$(TOKEN)", ""), "$·$·(TOKEN)");
    assert_eq!(text("$", "(TOKEN)"), "$·(TOKEN)");
    assert_eq!(text("$(params.empty)(TOKEN)", ""), "$·(params.empty)(TOKEN)");
}

#[test]
fn a_payload_cannot_select_a_setting_or_another_namespace() {
    let failure = |metadata: &str, a: &str| describe(&render(metadata, &json!({"a": a}))[0]);
    assert_contains(
        &failure("{labels: {$(tt.params.a): cluster}}", "tenon.dev/backend"),
        "a reserved key",
    );
    assert_contains(&failure("{labels: {$(tt.params.a): x, team: web}}", "team"), "another key");
    assert_contains(&failure("{namespace: $(tt.params.a)}", "prod"), "in the namespace \"prod\"");
    assert_eq!(failure("{namespace: $(tt.params.a)}", "ci"), "ci");
}

#[test]
fn the_objects_of_a_trigger_have_a_size_limit() {
    let metadata = format!("{{annotations: {{a: {}}}}}", "$(tt.params.a)".repeat(100));
    assert_contains(&describe(&render(&metadata, &json!({"a": "x".repeat(50_000)}))[0]), "4 MiB");
}
