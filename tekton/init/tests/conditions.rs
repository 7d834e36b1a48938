//! Which imported jobs run, and which values they know.

use serde_json::json;

use crate::{Created, create};

const FILE: &str = ".github/workflows/ci.yml";
const CONFIG: (&str, &str) = (".git/config", "[remote \"origin\"]\nurl = git@host:team/app.git");
const HEAD: (&str, &str) = (".git/refs/remotes/origin/HEAD", "ref: refs/remotes/origin/trunk\n");

fn import(jobs: &str) -> Created {
    let start = "on: [push, pull_request]\njobs:\n  first: {steps: [{run: make}]}";
    create(&[(FILE, &format!("{start}\n  {jobs}")), CONFIG, HEAD])
}

#[test]
fn jobs_and_steps_run_if_their_condition_reads_an_untranslated_output() {
    for gate in [
        "uses: a/b/c.yml@v1",
        "runs-on: macos-15, steps: [{id: a, run: a}]",
        "steps: [{id: a, uses: dorny/paths-filter@v3}, {run: a}]",
        "steps: [{uses: a/b@v1}, {id: a, run: a}]",
    ] {
        let created = import(&format!(
            "gate: {{outputs: {{go: '${{{{ steps.a.outputs.go }}}}'}}, {gate}}}
  test:
    needs: gate
    if: needs.gate.outputs.go
    steps:
    - {{if: needs.gate.outputs.go == 'true', run: echo a}}
    - {{id: b, uses: a/b@v1}}
    - {{if: steps.b.outputs.go, run: echo b}}
    - {{if: env.GO, run: echo c}}"
        ));
        assert!(created.enabled().contains(&"test"), "{gate}");
        assert_eq!(created.execute("test", &[]).1, ["a", "b", "c"], "{gate}");
    }
}

#[test]
fn conditions_of_jobs_skip_their_tasks_and_those_that_need_them() {
    let created = import(
        "a: {if: github.event_name != 'pull_request', steps: [{run: a}]}
  e2e: {if: github.ref_name == 'trunk', steps: [{run: a}]}
  next: {needs: e2e, steps: [{run: a}]}
  last: {needs: e2e, if: always(), steps: [{run: a}]}
  fork: {if: github.repository == 'upstream/app', steps: [{run: make test}]}",
    );
    assert_eq!(created.plan.gaps, []);
    assert_eq!(created.enabled(), ["first", "e2e-if", "last", "fork"]);
    assert_eq!(
        created.task("a")["when"],
        json!([{"input": "$(params.trigger-event)", "operator": "notin", "values": ["pull_request"]}])
    );
    for task in ["e2e", "next"] {
        assert_eq!(created.task(task)["when"][0]["input"], "$(tasks.e2e-if.results.holds)");
    }
}

#[test]
fn an_unknown_condition_disables_a_job_unless_it_is_a_check() {
    let created = import(
        "reset: {if: github.actor == 'bot', steps: [{run: ./drop-database}]}
  unit: {if: github.actor != 'bot', steps: [{run: npm test}]}
  seed: {needs: unit, steps: [{run: ./fill-database}]}
  test-data: {if: github.actor == 'bot', steps: [{run: './drop ${{ secrets.KEY }}'}]}
  docs: {if: '!github.event.pull_request.draft', steps: [{run: make}]}",
    );
    assert_eq!(created.enabled(), ["first", "unit", "docs", "not-imported"]);
    assert_eq!(created.plan.gaps.len(), 3);
}

#[test]
fn the_known_part_of_a_condition_still_excludes_events() {
    let created = import(
        "unit:
    if: github.event_name == 'push' && github.actor != 'bot'
    steps: [{run: npm test}]
  steps:
    steps:
    - {if: github.event_name == 'pull_request' && !github.event.pull_request.draft, run: echo a}",
    );
    assert_eq!(created.task("unit")["when"][0]["input"], "$(tasks.unit-if.results.holds)");
    assert!(created.commands("unit-if").contains("equals \"pull_request\""));
    for (event, expected) in [("pull_request", "a"), ("push", "")] {
        let env = [("TRIGGER_EVENT", event), ("TRIGGER_TARGET_BRANCH", "main")];
        assert_eq!(created.execute("steps", &env).1.concat(), expected);
    }
}

#[test]
fn the_task_that_evaluates_a_condition_is_never_skipped() {
    let created = import(
        "a: {if: github.event_name == 'push', steps: [{run: a}]}
  b: {needs: a, if: github.head_ref != 'docs', steps: [{run: a}]}
  c: {uses: a/b/c.yml@v1}",
    );
    // A missing result would skip all later tasks, including the one that reports the gap.
    assert_eq!(created.enabled(), ["first", "b-if", "not-imported"]);
    assert_eq!(created.task("b")["when"].as_array().unwrap().len(), 2);
}

#[test]
fn other_systems_and_releases_are_skipped_without_a_gap() {
    let github = import(
        "mac: {runs-on: macos-15, steps: [{run: make test}]}
  pypi: {if: github.ref_type == 'tag', steps: [{run: pytest}, {run: twine upload}]}",
    );
    let gitlab = "\
first: {script: [make]}
mac: {tags: [macos], script: [make test]}
pypi: {only: [tags], script: [pytest, twine upload]}";
    for created in [github, create(&[(".gitlab-ci.yml", gitlab)])] {
        assert_eq!(created.enabled(), ["first"]);
        assert_eq!(created.task("mac")["displayName"], "Skipped: it needs macOS");
    }
}

#[test]
fn a_workflow_whose_jobs_are_all_skipped_is_a_gap() {
    for key in ["runs-on: windows-2025", "if: github.ref_name == 'main'"] {
        let workflow = format!("on: push\njobs: {{test: {{{key}, steps: [{{run: a}}]}}}}");
        assert_eq!(create(&[(FILE, &workflow), ("go.mod", "")]).plan.gaps.len(), 1, "{key}");
    }
}

#[test]
fn values_of_the_repository_and_constants_are_known() {
    let github = import(
        "test:
    env: {a-b: app}
    steps: [{run: 'echo ${{ github.repository }} ${{ env.a-b }} $GITHUB_BASE_REF'}]",
    );
    let gitlab = "test: {script: [echo $CI_PROJECT_PATH $CI_PROJECT_NAME $CI_DEFAULT_BRANCH]}";
    for created in [github, create(&[(".gitlab-ci.yml", gitlab), CONFIG, HEAD])] {
        assert_eq!(created.plan.gaps, []);
        assert_eq!(created.execute("test", &[]).1, ["team/app app trunk"]);
    }
}

#[test]
fn gitlab_checks_for_named_branches_run_for_these_branches() {
    for filter in [
        "only: [trunk]",
        "rules: [{if: $CI_COMMIT_BRANCH == $CI_DEFAULT_BRANCH}]",
        "rules: [{if: $CI_COMMIT_BRANCH == 'trunk'}]",
    ] {
        let text = format!("first: {{script: [make]}}\ne2e: {{script: [make], {filter}}}");
        let created = create(&[(".gitlab-ci.yml", &text), HEAD]);
        assert_eq!(created.plan.gaps, []);
        let when = &created.task("e2e")["when"];
        assert_eq!([&when[0]["values"][0], &when[1]["values"][0]], ["trunk", "pull_request"]);
    }
}
