//! Runs and validates files whose placeholders only have a value for some events, and checks that
//! each problem is reported once.

use serde_json::Value;

use super::{Project, TASK, git, run, tenon};

const ON_BOTH: [(&str, &str); 2] =
    [("on-event", "[push, pull_request]"), ("on-target-branch", "[*]")];

/// Returns the messages of all warnings of `tenon validate`.
fn warnings(project: &Project, exit_code: i32) -> Vec<String> {
    let output = project.tenon(&["validate", "-o", "json"]).expect(exit_code);
    let result: Value = serde_json::from_str(&output.stdout).unwrap();
    let message = |warning: &Value| warning["message"].as_str().unwrap().to_owned();
    result["warnings"].as_array().unwrap().iter().map(message).collect()
}

#[test]
fn a_run_for_pushes_and_pull_requests_can_use_the_values_of_both() {
    let text = "{{ headers[\"X-Github-Event\"] }} number={{ pull_request_number }} \
                base={{ body.pull_request.base.sha }} after={{ body.after }}";
    let project = Project::new(&[(".tekton/both.yaml", &run("both", &ON_BOTH, text))]);
    let base = git(&project.work, &["rev-parse", "HEAD"]);
    git(&project.work, &["checkout", "--quiet", "-b", "feature"]);
    project.commit(&[], "Add a feature");
    let head = git(&project.work, &["rev-parse", "HEAD"]);

    let push = project.event("push", &[]).expect(0);
    assert_eq!(push.log(), [format!("push number= base= after={head}")]);
    assert!(push.stderr.contains("{{ pull_request_number }} is empty"), "{}", push.stderr);
    let request = project.event("pull_request", &[]).expect(0);
    assert_eq!(request.log(), [format!("pull_request number=0 base={base} after=")]);
    let given = project.event("push", &["-p", "pull_request_number=7"]).expect(0);
    assert!(given.log()[0].contains("number=7"), "{:?}", given.log());
    assert_eq!(warnings(&project, 0), [""; 0]);
}

#[test]
fn a_field_that_only_the_forge_knows_is_not_guessed() {
    let file = run("both", &ON_BOTH, "{{ body.pull_request.html_url }}");
    let project = Project::new(&[(".tekton/both.yaml", &file)]);
    let errors = project.event("pull_request", &[]).expect(4).stderr;
    assert!(errors.contains("--payload FILE"), "{errors}");
}

#[test]
fn validate_follows_annotations_although_another_file_is_invalid() {
    let annotations = [ON_BOTH[0], ON_BOTH[1], ("task", "ci/hello.yaml")];
    let file = run("valid", &annotations, "");
    let (start, _) = file.split_once("    tasks:").unwrap();
    let valid = format!("{start}    tasks: [{{name: t, taskRef: {{name: hello}}}}]\n");
    let invalid = run("invalid", &ON_BOTH, "never").replace("name: t,", "name: T_t,");
    let files =
        [(".tekton/a.yaml", &*valid), (".tekton/b.yaml", &invalid), ("ci/hello.yaml", TASK)];
    assert_eq!(warnings(&Project::new(&files), 4), [""; 0]);
}

#[test]
fn a_missing_pipeline_of_an_annotation_is_reported_once() {
    let file = run("build", &[ON_BOTH[0], ON_BOTH[1], ("pipeline", "ci/shared.yaml")], "");
    let (start, _) = file.split_once("  pipelineSpec:").unwrap();
    let file = format!("{start}  pipelineRef: {{name: build}}\n");
    let warnings = warnings(&Project::new(&[(".tekton/build.yaml", &file)]), 0);
    assert!(warnings.len() == 1 && warnings[0].contains("ci/shared.yaml"), "{warnings:?}");
}

#[test]
fn the_advice_for_an_unbound_workspace_is_printed_once() {
    let pipeline = "apiVersion: tekton.dev/v1\nkind: Pipeline\nmetadata: {name: p}\nspec:\n  \
                    workspaces: [{name: source}]\n  tasks: [{name: t, taskRef: {name: hello}}]\n";
    let errors = tenon().run(&format!("{pipeline}---\n{TASK}"), &[]).expect(2).stderr;
    assert_eq!(errors.matches("-w source=.:copy").count(), 1, "{errors}");
}
