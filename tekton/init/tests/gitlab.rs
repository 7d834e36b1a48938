//! Pipelines that are translated from GitLab CI files.

use serde_json::json;

use crate::{Created, create, import_error};

const FILE: &str = ".gitlab-ci.yml";

fn import(text: &str) -> Created {
    create(&[(FILE, text)])
}

#[test]
fn jobs_inherit_from_defaults_templates_anchors_and_included_files() {
    let main = "
include: [{local: /ci/base.yml}, {template: Security/SAST.gitlab-ci.yml}]
default: {image: 'debian:13', before_script: [echo before]}
variables: {TEXT: '$GREETING, $$USER `id` $(id)', GREETING: '${WORD}!', WORD: hi}
.shared: &shared {variables: {WORD: hello}}
unit tests:
  <<: *shared
  extends: .base
  script: [!reference [.base, script], 'echo \"$TEXT $LEVEL\"']";
    let base = "include: .gitlab-ci.yml\n.base: {variables: {LEVEL: '3.10'}, script: [echo base]}";
    let created = create(&[(FILE, main), ("ci/base.yml", base)]);
    assert_eq!(created.image("unit-tests"), "debian:13");
    assert_eq!(
        created.execute("unit-tests", &[]).1,
        ["before", "base", "hello!, $USER `id` $(id) 3.10"]
    );
    created.assert_note(".gitlab-ci.yml:2:", "include is ignored");
}

#[test]
fn stages_and_needs_order_the_tasks() {
    let created = import(
        "
stages: [build, test, report]
summary: {stage: report, script: [ls]}
compile: {stage: build, script: [make], artifacts: {paths: [out/]}}
unit: {script: [make test]}
lint: {needs: [], script: [make lint]}",
    );
    assert_eq!(created.task("unit")["runAfter"], json!(["compile"]));
    assert_eq!(created.task("lint")["runAfter"], json!(null));
    assert_eq!(created.task("summary")["runAfter"], json!(["lint", "unit"]));
    assert!(created.commands("unit").contains("\nreceive_artifacts compile\n"));
    assert!(!created.commands("lint").contains("receive_artifacts"));
}

#[test]
fn a_parallel_matrix_selects_images_and_services_get_the_variables() {
    let created = import(
        "
test:
  image: node:$NODE
  services: [{name: 'postgres:17', alias: db}]
  variables: {POSTGRES_PASSWORD: test}
  parallel: {matrix: [{NODE: [20, 22]}, {NODE: 24}]}
  timeout: 1h 30m
  script: [npm test -- $API_TOKEN]",
    );
    let task = created.task("test");
    assert_eq!(
        task["matrix"]["include"][2]["params"][0],
        json!({"name": "image", "value": "node:24"})
    );
    assert_eq!(task["taskSpec"]["sidecars"][0]["env"][0]["name"], "POSTGRES_PASSWORD");
    assert_eq!(task["timeout"], "90m");
    assert!(created.script("test", "name-services").contains("127.0.0.1 db postgres"));
    assert_eq!(task["taskSpec"]["steps"][0]["securityContext"]["runAsUser"], 0);
    assert_eq!(created.plan.secrets, ["API_TOKEN"]);
}

#[test]
fn after_script_runs_after_a_failure_and_keeps_the_exit_code() {
    let created =
        import("test: {script: [sh -c 'exit 4', echo never], after_script: [echo end, 'false']}");
    assert_eq!(created.execute("test", &[]), (4, vec!["end".to_owned()]));
}

#[test]
fn only_jobs_for_branches_and_merge_requests_run_by_default() {
    let created = import(
        r#"
branch: {script: [ls], except: [tags]}
review: {script: [ls], rules: [{if: '$CI_COMMIT_TAG || ($CI_PIPELINE_SOURCE =~ /^merge|x/ && $A == null)'}]}
tagged: {script: [ls], only: [tags]}
main: {script: [ls], rules: [{if: $CI_COMMIT_BRANCH == $CI_DEFAULT_BRANCH}]}
manual: {script: [ls], when: manual}
live: {script: [ls], stage: deploy}
image: busybox
upload: {variables: {TOOL: kubectl}, script: [$TOOL apply -f .]}
pages: {script: [ls]}"#,
    );
    assert_eq!(
        (created.enabled(), created.names().len()),
        (vec!["branch", "review", "not-imported"], 9)
    );
}

#[test]
fn a_blocking_manual_job_holds_back_the_later_stages_except_for_checks() {
    for (manual, blocks) in [
        ("when: manual, allow_failure: false", true),
        ("rules: [{when: manual}]", true),
        ("rules: [{when: manual, allow_failure: true}]", false),
        ("when: manual", false),
    ] {
        let created = import(&format!(
            "
stages: [one, two]
approve: {{stage: one, script: [ls], {manual}}}
wipe: {{stage: two, script: [./wipe.sh]}}
early: {{stage: two, script: [ls], needs: []}}
unit: {{stage: two, script: [pytest]}}"
        ));
        let enabled = created.enabled();
        assert_eq!(enabled.contains(&"wipe"), !blocks, "{manual}");
        assert!(enabled.contains(&"early") && enabled.contains(&"unit"), "{enabled:?}");
    }
}

#[test]
fn invalid_files_are_rejected_with_the_cause() {
    for (text, expected) in [
        ("a: {extends: b}\nb: {extends: a}", "form a cycle"),
        ("a: {script: [!reference [a, script]]}", "form a cycle"),
        ("a: {script: [ls], needs: [a]}", "form a cycle"),
        ("a: {script: [ls], parallel: 99999999999}", "1 to 256 jobs"),
        ("a:\n  script:\n  - echo a: b", "needs quotes"),
        ("a: {script: [ls]}\n---\nb: {script: [ls]}", "several YAML documents"),
        ("include: missing.yml", "missing.yml:1: cannot read"),
        ("include: ../outside.yml", "include is ignored"),
    ] {
        let error = import_error(FILE, text);
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn artifacts_and_reports_become_annotations() {
    let file = "\
unit:
  script: [make]
  variables: {OUT: out}
  artifacts:
    paths: [$OUT/, $CI_PROJECT_DIR/log.txt, $UNKNOWN/x]
    exclude: ['out/**/*.o']
    expire_in: 1 week
    when: on_failure
    reports:
      junit: report.xml
      coverage_report: {coverage_format: cobertura, path: coverage.xml}
";
    let created = create(&[(".gitlab-ci.yml", file)]);
    let annotations = &created.task("unit")["taskSpec"]["metadata"]["annotations"];
    let expected = "\
- name: unit
  path: [out/, log.txt, \"!out/**/*.o\"]
  when: on-failure
  include-hidden-files: true
  retention-days: 7
- name: unit-coverage
  path: [coverage.xml]
  retention-days: 7
";
    assert_eq!(annotations["tenon.dev/artifacts"], expected);
    assert_eq!(annotations["tenon.dev/test-reports"], "report.xml");
    created.assert_note(".gitlab-ci.yml:5", "unknown variable");
}

#[test]
fn a_timeout_is_not_rounded() {
    assert_eq!(import("a: {script: [make], timeout: 1m 5s}").task("a")["timeout"], "65s");
}

#[test]
fn only_a_job_that_names_its_own_report_must_write_it() {
    let created = import(
        "\
.template: &template
  artifacts: {reports: {junit: report.xml}}
own:
  script: [make test]
  artifacts: {reports: {junit: report.xml}}
extended: {extends: .template, script: [make lint]}
aliased:
  <<: *template
  script: [make lint]
",
    );
    let settings = ["own", "extended", "aliased"]
        .map(|task| created.annotation(task, "tenon.dev/incomplete-test-reports"));
    assert_eq!(settings, ["", "warn", "warn"]);
}

#[test]
fn braces_and_directories_in_the_paths_of_reports_become_patterns() {
    let created = import("a: {script: [make], artifacts: {reports: {junit: ['{a,b}/r.xml', c/]}}}");
    assert_eq!(created.annotation("a", "tenon.dev/test-reports"), "a/r.xml, b/r.xml, c/**/*.xml");
    assert_eq!(created.annotation("a", "tenon.dev/incomplete-test-reports"), "");
}
