//! Tests the validation of Tenon's annotations and labels.

use super::*;
use crate::flags::FeatureFlags;
use crate::load::load;

fn find_errors(text: &str) -> Vec<Diagnostic> {
    let sources = [Source { name: "ci.yaml".to_owned(), text: text.into() }];
    let loaded = load(&sources, &FeatureFlags::default());
    assert!(!loaded.has_errors(), "{:?}", loaded.diagnostics);
    [check(&loaded.bundle.documents), check_other_kinds(&sources)].concat()
}

fn messages(text: &str) -> String {
    find_errors(text).into_iter().map(|error| error.message).collect::<Vec<_>>().join("\n")
}

fn object(kind: &str, metadata: &str, spec: &str) -> String {
    match kind {
        "Secret" | "Namespace" => {
            format!("{{apiVersion: v1, kind: {kind}, metadata: {{name: a, {metadata}}}}}")
        }
        _ => format!(
            "{{apiVersion: tekton.dev/v1, kind: {kind}, metadata: {{name: a, {metadata}}}, spec: {{{spec}}}}}"
        ),
    }
}

#[test]
fn a_key_without_an_effect_is_an_error_with_a_remedy() {
    for (kind, metadata, remedy) in [
        ("Task", "annotations: {tenon.dev/test-report: a}", "did you mean tenon.dev/test-reports?"),
        ("Task", "annotations: {tekton.dev/allowed-hosts: a}", "mean tenon.dev/allowed-hosts?"),
        ("Task", "labels: {tenon.dev/colour: red}", "annotations.md lists all keys"),
        ("Task", "annotations: {tenon.dev/cache-key: v1}", "Tenon sets it itself, so remove it"),
        ("Task", "labels: {tenon.dev/allowed-hosts: none}", "move it to metadata.annotations"),
        ("Task", "annotations: {tenon.dev/job: 'yes'}", "use `true` or `false`"),
        ("TaskRun", "annotations: {tenon.dev/backend: cluster}", "move it to metadata.labels"),
        ("TaskRun", "annotations: {tenon.dev/priority: '101'}", "number from 0 to 100"),
        ("TaskRun", "labels: {tenon.dev/concurrency-limit: '1'}", "add tenon.dev/concurrency-key"),
        ("Pipeline", "annotations: {tenon.dev/concurrency-key: a}", "a PipelineRun or TaskRun"),
        ("Secret", "annotations: {tenon.dev/allowed-hosts: a.test}", "set --secret NAME`"),
        ("Namespace", "labels: {tenon.dev/separate-workspace: 'true'}", "separate-workspaces?"),
    ] {
        let found = messages(&object(kind, metadata, ""));
        assert!(found.ends_with(remedy) && found.lines().count() == 1, "{metadata}: {found}");
    }
}

#[test]
fn keys_that_have_an_effect_or_belong_to_others_are_accepted() {
    let group =
        "labels: {tenon.dev/concurrency-key: a}, annotations: {tenon.dev/concurrency-limit: '2'}";
    let exported = "labels: {tekton.dev/pipelineRun: ci, tenon.dev/main-branch: 'true'}, \
        annotations: {tenon.dev/separate-workspaces: 'true', tenon.dev/cache-status: hit}";
    let selector = "podTemplate: {nodeSelector: {tenon.dev/backend-docker: 'true'}}";
    for (kind, metadata, spec) in [
        ("PipelineRun", group, ""),
        ("TaskRun", exported, selector),
        ("Pipeline", "annotations: {tenon.dev/test-reports: a.xml, example.com/cache: a}", ""),
        ("Task", "annotations: {tenon.dev/fail-fast: 'true', tekton.dev/tags: a}", ""),
        ("Namespace", "labels: {tenon.dev/separate-workspaces: 'true'}", ""),
    ] {
        assert_eq!(messages(&object(kind, metadata, spec)), "");
    }
}

#[test]
fn the_parts_of_a_run_are_checked() {
    let metadata = |key: &str| format!("metadata: {{annotations: {{tenon.dev/{key}: 'true'}}}}");
    let tasks = |task: &str| format!("pipelineSpec: {{tasks: [{{name: a, {task}}}]}}");
    let embedded = |key: &str| format!("taskSpec: {{{}}}", metadata(key));
    let custom = |kind: &str, fields: &str| {
        tasks(&format!("taskSpec: {{apiVersion: tenon.dev/v1, kind: {kind}, {fields}}}"))
    };
    let inner = format!("spec: {{{}}}", tasks(&embedded("jobs")));
    let claim =
        format!("workspaces: [{{name: w, volumeClaimTemplate: {{{}}}}}]", metadata("cache"));
    for (spec, errors) in [
        (tasks(&embedded("job")), 0),
        (tasks(&embedded("record-hosts")), 1),
        (tasks(&embedded("fail-fast")), 1),
        (tasks(&format!("matrix: {{params: []}}, {}", embedded("fail-fast"))), 0),
        (tasks(&tasks(&embedded("jobs"))), 1),
        (custom("Run", &metadata("concurrency-key")), 1),
        (custom("Run", &inner), 1),
        (custom("Other", &inner), 0),
        (format!("taskRunSpecs: [{{pipelineTaskName: a, {}}}]", metadata("priority")), 1),
        (claim, 1),
    ] {
        assert_eq!(find_errors(&object("PipelineRun", "", &spec)).len(), errors, "{spec}");
    }
}

#[test]
fn the_params_of_a_trigger_template_are_checked_later() {
    let run = "annotations: {tenon.dev/priority: $(tt.params.p), tenon.dev/failfast: 'true'}";
    let template = format!(
        "{{apiVersion: triggers.tekton.dev/v1beta1, kind: TriggerTemplate, metadata: {{name: t}}, \
         spec: {{resourcetemplates: [{}]}}}}",
        object("PipelineRun", run, "")
    );
    assert_eq!(
        messages(&template),
        "Tenon has no annotation tenon.dev/failfast: did you mean tenon.dev/fail-fast?"
    );
}

#[test]
fn an_invalid_host_has_its_own_position() {
    let text = "apiVersion: tekton.dev/v1
kind: Task
metadata:
  name: build
  annotations:
    tenon.dev/allowed-hosts: |
      pypi.org
      a.test, https://b.test
";
    let [error] = &find_errors(text)[..] else { panic!("expected one error") };
    assert_eq!((error.span.line, error.span.column), (8, 15));
    assert!(error.message.starts_with("tenon.dev/allowed-hosts: invalid entry"), "{error:?}");
}
