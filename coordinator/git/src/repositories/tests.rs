//! Tests of functions that need neither a network nor a cluster.

use tenon_forge::{Delivery, Event, Stage};
use tenon_intake::as_code::{self, TriggerKind};
use tenon_service::StepError;
use tenon_tekton::load::Source;

use super::failures::record_failure;
use super::remote_refs::parse_ls_remote;
use super::selection::{RunFilter, select_runs};
use super::submit::{run_name_label, to_label_value};

fn run(name: &str, annotations: &str) -> String {
    format!(
        "apiVersion: tekton.dev/v1\nkind: PipelineRun\nmetadata:\n  name: {name}\n  annotations:\n{annotations}\
         spec: {{pipelineSpec: {{tasks: [{{name: t, taskSpec: {{steps: [{{image: a, script: x}}]}}}}]}}}}\n"
    )
}

fn on(event: &str, branch: &str) -> String {
    format!(
        "    pipelinesascode.tekton.dev/on-event: {event}\n    pipelinesascode.tekton.dev/on-target-branch: {branch}\n"
    )
}

fn source(name: &str, text: String) -> Source {
    Source { name: name.to_owned(), text: text.into() }
}

#[test]
fn an_error_in_one_file_does_not_affect_the_others() {
    let sources = [
        source(".tekton/good.yaml", run("good", &on("'[push]'", "'[main]'"))),
        source(".tekton/bad.yaml", run("bad", &on("'[push]'", "[main]"))),
        source(".tekton/no.yaml", "a: [\n".to_owned()),
        source(".tekton/words.yaml", run("words", &on("'push, pull_request'", "main"))),
        source(
            ".tekton/other.yaml",
            "apiVersion: kustomize.config.k8s.io/v1\nkind: Kustomization\n".to_owned(),
        ),
        source(".tekton/one.yaml", run("twice", &on("push", "main"))),
        source(".tekton/two.yaml", run("twice", &on("push", "x"))),
        source(
            ".tekton/quiet.yaml",
            run("quiet", "    pipelinesascode.tekton.dev/on-path-changed: '[a]'\n"),
        ),
    ];
    let event = as_code::TriggerEvent::new(TriggerKind::Push, "main");
    let selection = select_runs(&sources, &event, &RunFilter::Matching).unwrap().0;
    let started: Vec<&str> = selection.runs.iter().map(|run| &*run.name).collect();
    assert_eq!(started, ["good"]);
    let mut failed: Vec<&str> =
        selection.findings.iter().filter(|it| it.failed).map(|it| &*it.name).collect();
    failed.sort_unstable();
    let expected = [".tekton/bad.yaml", ".tekton/no.yaml", ".tekton/two.yaml", "words"];
    assert_eq!(failed, expected);
    let of = |name: &str| &*selection.findings.iter().find(|it| it.name == name).unwrap().why;
    assert!(of("words").starts_with(".tekton/words.yaml:6: "), "{}", of("words"));
    assert!(of("words").contains("write a list in brackets"), "{}", of("words"));
    assert!(of(".tekton/quiet.yaml").contains("did you mean on-path-change?"));
    // With its name, a PipelineRun starts even if it does not match the event.
    let named = select_runs(&sources, &event, &RunFilter::Named("quiet".into())).unwrap().0;
    assert_eq!(named.runs.len(), 1);
}

#[test]
fn a_branch_that_is_named_like_a_tag_starts_no_run_for_tags() {
    let expression = "    pipelinesascode.tekton.dev/on-cel-expression: target_branch.startsWith('refs/tags/')\n";
    let sources = [
        source(".tekton/a.yaml", run("by-pattern", &on("push", "refs/tags/*"))),
        source(".tekton/b.yaml", run("by-expression", expression)),
    ];
    for (name, count, tag) in [("refs/tags/v1", 2, "v1"), ("refs/heads/refs/tags/v1", 0, "")] {
        let branch = tenon_forge::parse_ref_name(name).unwrap();
        let event = as_code::TriggerEvent::new(TriggerKind::Push, &branch);
        let selection = select_runs(&sources, &event, &RunFilter::Matching).unwrap().0;
        assert_eq!(selection.runs.len(), count, "{name}");
        assert_eq!([&event.values()["git_tag"], &event.values()["target_branch"]], [tag, name]);
    }
}

#[test]
fn only_temporary_errors_are_retried() {
    let failed = |error: StepError, tries, received_ms| {
        let events = vec![Event::default()];
        let mut delivery = Delivery { events, tries, received_ms, ..Delivery::default() };
        record_failure(&mut delivery, &error, 90_000_000);
        assert_eq!((delivery.tries, &*delivery.message), (tries + 1, "why"));
        assert_eq!(delivery.has_failed(), delivery.stage == Stage::Done);
        (delivery.stage, delivery.next_ms)
    };
    let why = || "why".to_owned();
    assert_eq!(failed(StepError::Temporary(why()), 0, 89_000_000), (Stage::Waiting, 90_004_000));
    assert_eq!(failed(StepError::Temporary(why()), 30, 89_000_000), (Stage::Waiting, 90_600_000));
    assert_eq!(failed(StepError::Temporary(why()), 30, 0).0, Stage::Done);
    assert_eq!(
        failed(StepError::RateLimited(why(), 60), 0, 89_000_000),
        (Stage::Waiting, 90_060_000)
    );
    assert_eq!(
        failed(StepError::RateLimited(why(), 1), 0, 89_000_000),
        (Stage::Waiting, 90_004_000)
    );
    assert_eq!(failed(StepError::MissingCommit(why()), 0, 89_000_000).0, Stage::Waiting);
    assert_eq!(failed(StepError::MissingCommit(why()), 4, 89_000_000).0, Stage::Done);
    assert_eq!(failed(StepError::Permanent(why()), 0, 89_000_000).0, Stage::Done);
}

#[test]
fn git_output_and_label_values_are_converted() {
    let text = "a\trefs/heads/main\nt\trefs/tags/v1\nb\trefs/tags/v1^{}\nc\trefs/pull/1/head\n";
    let found: Vec<(String, String)> = parse_ls_remote(text).into_iter().collect();
    let pair = |name: &str, id: &str| (name.to_owned(), id.to_owned());
    assert_eq!(found, [pair("main", "a"), pair("refs/tags/v1", "b")]);
    assert_eq!(to_label_value("refs/tags/v1.2"), "refs-tags-v1.2");
    assert_eq!(to_label_value("/a b/"), "a-b");
    assert_eq!(to_label_value(&"x".repeat(80)).len(), 63);
}

#[test]
fn long_names_have_different_labels() {
    let prefix = "build-and-test-the-application-for-all-supported-operating-systems-";
    let labels = ["linux", "windows"].map(|name| run_name_label(&format!("{prefix}{name}")));
    assert_ne!(labels[0], labels[1]);
    assert!(labels.iter().all(|label| label.len() <= 63), "{labels:?}");
    assert_eq!(run_name_label("build"), "build");
}

#[test]
fn a_false_expression_is_shown_with_the_event_and_the_branch() {
    let annotation = "    pipelinesascode.tekton.dev/on-cel-expression: |\n      \
        event == 'push' && target_branch in ['main']\n      || event == 'pull_request'\n";
    let sources = [source(".tekton/ci.yaml", run("ci", annotation))];
    let event = as_code::TriggerEvent::new(TriggerKind::Push, "topic");
    let selection = select_runs(&sources, &event, &RunFilter::Matching).unwrap().0;
    assert_eq!(
        selection.findings[0].why,
        "its on-cel-expression is not true for event \"push\" and target_branch \"topic\": \
         event == 'push' && target_branch in ['main'] || event == 'pull_request'"
    );
}
