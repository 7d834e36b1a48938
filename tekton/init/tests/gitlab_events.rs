//! Tests that the rules of a GitLab CI file select the same events as on GitLab.

use tenon_intake::as_code::PlaceholderFiller;
use tenon_tekton::load::{Source, parse_tree};

use crate::triggers::{assert_events, to_event};
use crate::{Created, create};

fn import(text: &str) -> Created {
    let head = (".git/refs/remotes/origin/HEAD", "ref: refs/remotes/origin/main\n");
    create(&[(".gitlab-ci.yml", text), head])
}

/// Returns whether the task `job` runs for an event.
fn runs_job(created: &Created, description: &str) -> bool {
    let event = to_event(description);
    let mut values = event.values();
    values.insert("revision".to_owned(), "0".repeat(40));
    let source = Source { name: "run.yaml".into(), text: created.plan.triggers.as_str().into() };
    let filled = PlaceholderFiller::new(values, event, Vec::new()).fill(&source);
    let run = parse_tree(&filled.text).unwrap();
    created.task("job")["when"].as_array().into_iter().flatten().all(|when| {
        let mut params = run["spec"]["params"].as_array().unwrap().iter();
        let is_read = |name: &str| when["input"] == format!("$(params.{name})");
        let value =
            &params.find(|param| is_read(param["name"].as_str().unwrap())).unwrap()["value"];
        assert_ne!(value, "", "{}", created.plan.triggers);
        !when["values"].as_array().unwrap().contains(value)
    })
}

#[test]
fn the_rules_of_the_workflow_decide_which_events_start_a_run() {
    let main = "{if: $CI_COMMIT_BRANCH == $CI_DEFAULT_BRANCH}";
    for (rules, events) in [
        (main, &["push main", "no push topic", "no pull main", "no push refs/tags/main"][..]),
        (
            &format!("{{if: $CI_MERGE_REQUEST_IID}}, {main}, {{if: $CI_COMMIT_TAG =~ /^v\\d/}}"),
            &["pull main", "push main", "no push a", "push refs/tags/v1", "no push refs/tags/av1"],
        ),
        (
            "{if: $CI_COMMIT_BRANCH =~ /^wip/, when: never}, {if: $CI_COMMIT_BRANCH}",
            &["push topic", "pull main", "no push wip/a", "no push refs/tags/v1"],
        ),
        ("{if: $CI_PIPELINE_SOURCE == 'schedule'}", &["no push main", "no pull main"]),
    ] {
        let created = import(&format!("workflow: {{rules: [{rules}]}}\nsite: {{script: [make]}}"));
        assert_eq!(created.plan.gaps, []);
        assert_events(&created, events);
    }
}

#[test]
fn an_event_that_starts_no_job_starts_no_run() {
    let created = import("test: {script: [make], only: [merge_requests]}");
    assert_events(&created, &["pull main", "no push main", "no push refs/tags/v1"]);
}

#[test]
fn each_job_keeps_its_events_branches_and_paths() {
    for (key, events) in [
        ("only: [merge_requests]", &["pull main", "no push main"][..]),
        (
            "except: [main, tags]",
            &["push topic", "pull main", "no push main", "no push refs/tags/a"],
        ),
        (
            "rules: [{changes: ['docs/**/*.{md,txt}']}]",
            &["pull main docs/a/b.md", "no pull main src/a.md", "push refs/tags/a src/a.md"],
        ),
        ("only: {changes: ['*.c']}", &["push main a.c", "no push main src/a.c"]),
        (
            "rules: [{if: $CI_MERGE_REQUEST_TARGET_BRANCH_NAME == 'main'}]",
            &["pull main", "no pull next", "no push main"],
        ),
    ] {
        let created = import(&format!("test: {{script: [make]}}\njob: {{script: [make], {key}}}"));
        assert_eq!(created.plan.gaps, [], "{key}");
        for event in events {
            let runs = runs_job(&created, event.trim_start_matches("no "));
            assert_eq!(runs, !event.starts_with("no "), "{event}\n{}", created.plan.triggers);
        }
    }
}

#[test]
fn a_skipped_job_passes_on_no_files_of_an_earlier_run() {
    let created = import("build: {script: [make], except: [main], artifacts: {paths: [out]}}");
    assert!(created.commands("build-skipped").contains("forget_job build"));
}

#[test]
fn unknown_rules_of_the_workflow_only_let_checks_run() {
    let created = import(
        "workflow: {rules: [{if: $CI_COMMIT_REF_PROTECTED == 'true'}]}
site: {script: [make]}
unit: {script: [make test]}",
    );
    assert_eq!(created.enabled(), ["unit", "not-imported"]);
}
