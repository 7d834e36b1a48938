//! Tests that invalid objects and unsupported features are refused with their position.

use tenon_tekton::load::{Severity, Source};
use tenon_triggers::{TriggerFiles, validate};

use crate::support::{assert_contains, echo_template, object};

#[track_caller]
fn assert_refused(kind: &str, spec: &str, expected: &str) {
    let problems = validate(&object(kind, "sample", spec));
    assert_eq!(problems.len(), 1, "{spec}: {problems:?}");
    assert_contains(&problems[0].to_string(), expected);
}

#[test]
fn an_invalid_literal_pattern_is_refused() {
    for filter in ["body.ref.matches('(a')", "body.ref.translate('(a', '') == ''"] {
        let spec = format!(
            "triggers: [{{template: {{ref: a}}, interceptors: [{{cel: {{filter: \"{filter}\"}}}}]}}]"
        );
        assert_refused(
            "EventListener",
            &spec,
            "\"(a\": invalid regular expression: unclosed group",
        );
    }
}

#[test]
fn invalid_listeners_and_bindings_are_refused() {
    for (spec, expected) in [
        ("{}", "spec: set triggers"),
        ("triggers: [{triggerRef: a, name: 'a b'}]", "spec.triggers[0].name: the name \"a b\""),
        ("triggers: [{triggerRef: a, template: {ref: b}}]", "spec.triggers[0].triggerRef: "),
        ("triggers: [{triggerRef: a, interceptor: []}]", "did you mean \"interceptors\"?"),
        ("triggers: [{name: a}]", "spec.triggers[0].template: "),
        (
            "triggers: [{template: {ref: a}, bindings: [{name: b}]}]",
            "bindings[0]: a binding with a name",
        ),
        (
            "triggerGroups: [{triggerSelector: {labelSelector: {}}}]",
            "triggerGroups[0].interceptors: ",
        ),
        ("labelSelector: {matchLabels: {a: 'b,c'}}", "matchLabels.a: invalid label"),
    ] {
        assert_refused("EventListener", spec, expected);
    }
    for (params, expected) in [
        ("{name: a, value: x}, {name: a, value: z}", "spec.params[1].name: "),
        ("{name: a, value: 5}", "spec.params[0].value: expected a string"),
        ("{name: a, value: '$(body.a[1)'}", "invalid JSONPath $(body.a[1): expected ']'"),
    ] {
        assert_refused("TriggerBinding", &format!("params: [{params}]"), expected);
    }
    let nested =
        object("TriggerBinding", "sample", "params: [{name: a, value: $(body.$(body.a))}]");
    assert_contains(&validate(&nested)[0].message, "cannot contain another");
    assert_contains(
        &validate(&object("EventListener", &"a".repeat(61), "labelSelector: {}"))[0].message,
        "60",
    );
}

#[test]
fn unsupported_interceptors_are_refused_by_name() {
    for (interceptor, expected) in [
        ("{ref: {name: slack}}", "ref.name: the interceptor \"slack\" is not supported"),
        ("{ref: {name: github, kind: NamespacedInterceptor}}", "NamespacedInterceptor \"github\""),
        ("{webhook: {objectRef: {name: check}}}", "the interceptor \"webhook\""),
        (
            "{ref: {name: github}, params: [{name: githubOwners, value: {enabled: true}}]}",
            "params[0].name: the param \"githubOwners\"",
        ),
        ("{gitlab: {secret: x}}", "gitlab.secret: the param \"secret\""),
        ("{github: {secretRef: {secretName: a}}}", "secretRef.secretKey: "),
        ("{github: {}, cel: {}}", "set only one"),
        ("{cel: {filter: 'body.a =='}}", "cel.filter: invalid CEL expression at line 1"),
        ("{cel: {filter: 'body.a.shout()'}}", "the CEL function \"shout\""),
        ("{cel: {filter: 'body.a.compareSecret(body.b, body.c)'}}", "string literals"),
    ] {
        assert_refused(
            "Trigger",
            &format!("{{interceptors: [{interceptor}], template: {{ref: a}}}}"),
            expected,
        );
    }
}

#[test]
fn a_template_cannot_let_a_param_change_its_structure() {
    assert_eq!(validate(&echo_template()), []);
    let run = "apiVersion: tekton.dev/v1, kind: TaskRun";
    for (resource, expected) in [
        (format!("{run}, spec: {{$(tt.params.a): x}}"), "cannot be the name of a field"),
        (
            format!("{run}, spec: {{timeout: $(tt.params.b)}}"),
            "[0].spec.timeout: undeclared param $(tt.params.b)",
        ),
        ("apiVersion: tekton.dev/v1, kind: $(tt.params.a)".to_owned(), "cannot select the kind"),
        ("apiVersion: batch/v1, kind: Job".to_owned(), "[0].kind: the kind Job of batch/v1"),
        ("apiVersion: v1, kind: ConfigMap".to_owned(), "a template with a ConfigMap"),
        ("kind: TaskRun".to_owned(), "[0].apiVersion: "),
    ] {
        assert_refused(
            "TriggerTemplate",
            &format!("{{params: [{{name: a}}], resourcetemplates: [{{{resource}}}]}}"),
            expected,
        );
    }
}

#[test]
fn problems_in_files_have_a_line_and_a_column() {
    let text = "\
apiVersion: triggers.tekton.dev/v1beta1
kind: Trigger
metadata: {name: push}
spec:
  template: {ref: build}
  interceptors:
    - ref: {name: slack}
---
apiVersion: triggers.tekton.dev/v1alpha1
kind: ClusterInterceptor
metadata: {name: slack}
---
apiVersion: triggers.tekton.dev/v1beta1
kind: TriggerBinding
spec: [}
";
    let files = TriggerFiles::load(&[Source { name: "hooks.yaml".into(), text: text.into() }]);
    let found: Vec<_> = files
        .diagnostics
        .iter()
        .map(|found| (found.severity, found.code, found.span.line))
        .collect();
    assert_eq!(
        found,
        [
            (Severity::Error, "yaml/syntax", 15),
            (Severity::Error, "triggers/unsupported", 7),
            (Severity::Warning, "triggers/ignored", 10)
        ]
    );
    assert_eq!(files.diagnostics[1].span.column, 19);
}
