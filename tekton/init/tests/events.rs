//! Tests that imported jobs see the event that starts the run.

use crate::{Created, create};

fn import_steps(steps: &str) -> Created {
    let text = format!("on: [push, pull_request]\njobs:\n  test:\n    steps:{steps}");
    let created = create(&[(".github/workflows/ci.yml", &text)]);
    assert_eq!(created.plan.gaps, []);
    created
}

/// Executes a task for an event, which consists of its kind, its target and its source branch.
/// Returns the exit code and the printed lines, separated by spaces.
fn execute(created: &Created, task: &str, event: &str) -> String {
    let names = ["TRIGGER_EVENT", "TRIGGER_TARGET_BRANCH", "TRIGGER_SOURCE_BRANCH"];
    let mut env: Vec<(&str, &str)> = names.into_iter().zip(event.split(' ')).collect();
    env.push(("TRIGGER_PULL_REQUEST", "7"));
    let (code, lines) = created.execute(task, &env);
    format!("{code} {}", lines.join(" "))
}

#[test]
fn variables_expressions_and_conditions_of_github_follow_the_event() {
    let created = import_steps(
        r#"
    - run: echo $GITHUB_EVENT_NAME $GITHUB_REF_TYPE ${{ github.ref }}
    - run: echo "$NAME"
      env: {NAME: "${{ github.event.pull_request.head.ref || github.ref_name }}"}
    - {run: echo review, if: github.event_name == 'pull_request'}
    - {run: bash -c 'test -f CHANGELOG.md', if: github.ref == 'refs/heads/main'}"#,
    );
    for (event, expected) in [
        ("", "0 pull_request branch refs/pull/1/merge local review"),
        ("pull_request main fix/a", "0 pull_request branch refs/pull/7/merge fix/a review"),
        ("push fix/a", "0 push branch refs/heads/fix/a fix/a"),
        ("schedule a", "0 schedule branch refs/heads/a a"),
        ("manual a", "0 workflow_dispatch branch refs/heads/a a"),
        ("push refs/tags/v1", "0 push tag refs/tags/v1 v1"),
        ("push main", "1 push branch refs/heads/main main"),
    ] {
        assert_eq!(execute(&created, "test", event), expected);
    }
}

#[test]
fn the_name_of_a_branch_does_not_become_code() {
    let created = import_steps(
        r#"
    - run: echo "${{ github.head_ref }}"; echo "NAME=$GITHUB_HEAD_REF" >> $GITHUB_ENV
    - run: echo ${{ env.NAME }}"#,
    );
    assert_eq!(execute(&created, "test", "pull_request main fix/#1-é"), "0 fix/#1-é fix/#1-é");
    for name in ["$(pwd)", "a\";pwd;\"", "`pwd`", "#a"] {
        let event = format!("pull_request main {name}");
        assert_eq!(execute(&created, "test", &event), format!("1 {name}"));
    }
}

#[test]
fn variables_of_gitlab_follow_the_event() {
    let text = "\
branch:
  script:
  - echo $CI_PIPELINE_SOURCE $CI_COMMIT_REF_SLUG ${CI_COMMIT_BRANCH--} ${CI_COMMIT_TAG--} $CI_MERGE_REQUEST_IID
review: {extends: branch, rules: [{if: $CI}]}";
    let created = create(&[(".gitlab-ci.yml", text)]);
    assert_eq!(created.plan.gaps, []);
    for (task, event, expected) in [
        ("branch", "", "0 push local local -"),
        ("branch", "push main", "0 push main main -"),
        ("branch", "schedule main", "0 schedule main main -"),
        ("branch", "manual main", "0 web main main -"),
        ("branch", "push refs/tags/v1.0", "0 push v1-0 - v1.0"),
        ("branch", "pull_request main Fix/a", "0 push fix-a Fix/a -"),
        ("review", "pull_request main Fix/a", "0 merge_request_event fix-a - - 7"),
    ] {
        assert_eq!(execute(&created, task, event), expected);
    }
}

#[test]
fn the_commit_of_a_pull_request_is_its_merge() {
    let merge = "a".repeat(40);
    let created = import_steps(&format!(
        "
    - run: |
        mkdir .git; echo {merge} > .git/HEAD; read_github_event
        echo $GITHUB_SHA ${{{{ github.event.pull_request.head.sha }}}}"
    ));
    let env = [
        ("TRIGGER_EVENT", "pull_request"),
        ("TRIGGER_SOURCE_BRANCH", "b"),
        ("TRIGGER_COMMIT", "head"),
    ];
    assert_eq!(created.execute("test", &env).1, [format!("{merge} head")]);
}

#[test]
fn a_job_that_fetches_gets_the_history_and_a_note() {
    for (command, depth) in [("origin main", "depth: 0"), ("--unshallow", "depth: 1")] {
        let created = import_steps(&format!(" [{{run: git fetch {command}}}]"));
        created.assert_note(".github", "no Git credentials");
        assert!(created.plan.triggers.contains(depth));
    }
}
