//! Parts of CI files that are not translated exactly, and therefore make the pipeline fail.

use crate::{Created, create};

const WORKFLOW: &str = ".github/workflows/ci.yml";
const GITLAB: &str = ".gitlab-ci.yml";

/// Translates a workflow with a job that succeeds, and with another job in line 4.
fn import_job(job: &str) -> Created {
    let text =
        format!("on: [push, pull_request]\njobs:\n  first: {{steps: [{{run: make}}]}}\n  {job}");
    create(&[(WORKFLOW, &text)])
}

/// Asserts that a step that runs by default names the location and the cause, and then fails.
#[track_caller]
fn assert_fails(created: &Created, location: &str, cause: &str) {
    let mut scripts =
        created.enabled().into_iter().map(|task| created.script(task, "not-imported"));
    let is_listed = |line: &str| line.trim().starts_with(location) && line.contains(cause);
    assert!(
        scripts.any(|script| script.lines().any(is_listed) && script.ends_with("\nexit 1\n")),
        "{cause}: {:#?}",
        created.plan.notes
    );
    assert!(created.plan.gaps.iter().any(|gap| is_listed(&gap.to_string())));
}

#[test]
fn unknown_parts_of_a_step_fail_the_task() {
    for (step, cause) in [
        ("uses: example/lint@v1", "action example/lint"),
        ("uses: ./.github/actions/check", "action ./.github"),
        ("uses: mheap/github-action-required-labels@v5", "required-labels"),
        ("uses: amannn/action-semantic-pull-request@v5", "semantic-pull-request"),
        ("run: make, retries: 2", "key `retries`"),
        ("run: 'make ${{ github.actor }}'", "`github.actor`"),
        ("run: make, if: github.event.pull_request.commits > 1", "pull_request.commits"),
        ("run: make, if: \"hashFiles('a') != ''\"", "hashFiles"),
        ("run: make, if: github.event_name == 'push'", "only for some branches"),
        ("run: make, env: {A: '${{ github.actor }}'}", "A is not set"),
        ("run: make, if: vars.FULL", "the params that replace `vars`"),
        ("run: ./ship, if: github.ref_name == 'main'", "only for some branches"),
        ("uses: a/b@v1, if: \"startsWith(github.ref, 'refs/tags')\"", "only for some branches"),
        ("run: make, if: github.event.pull_request.draft", "only for some branches"),
        ("run: 'make ${{ github.run_number }}'", "`github.run_number`"),
        ("run: make $GITHUB_RUN_NUMBER", "$GITHUB_RUN_NUMBER"),
        ("run: \"make '${{ github.head_ref }}'\"", "would become code"),
        ("run: make, continue-on-error: '${{ !github.head_ref }}'", "is not constant"),
        ("run: nvm install 18", "`nvm`"),
        ("run: docker run app", "no Docker daemon"),
        ("run: make, shell: pwsh", "shell pwsh"),
        ("run: make $GITHUB_REPOSITORY", "$GITHUB_REPOSITORY"),
        ("run: make GITHUB_ACTOR=$GITHUB_ACTOR", "$GITHUB_ACTOR"),
        ("run: make test && coveralls", "may deploy"),
        ("run: npx jest --coverage && npx codecov", "may deploy"),
        ("uses: actions/checkout@v4, with: {ref: stable}", "`ref` is ignored"),
        ("uses: actions/cache@v4, with: {path: a, key: a, fail-on-cache-miss: true}", "cache-miss"),
    ] {
        let created = import_job(&format!("a: {{steps: [{{{step}}}, {{run: make}}]}}"));
        assert_fails(&created, &format!("{WORKFLOW}:4:"), cause);
        assert_eq!(created.names(), ["first", "a"]);
    }
    let workflow = "on: push\njobs: {a: {steps: [{run: sh ./pages.sh}]}}";
    let created = create(&[(WORKFLOW, workflow), ("pages.sh", "\necho $GITHUB_ACTOR")]);
    assert_fails(&created, "pages.sh:2:", "$GITHUB_ACTOR");
}

#[test]
fn unknown_parts_of_a_job_fail_the_pipeline() {
    for (job, cause) in [
        ("a: {uses: ./.github/workflows/b.yml", "calls the workflow"),
        ("a: {snapshot: x", "key `snapshot`"),
        ("a: {runs-on: ubuntu-24.04-arm", "runner `ubuntu-24.04-arm`"),
        ("a: {runs-on: {group: large}", "key `group`"),
        ("a: {needs: missing", "unknown job"),
        ("a: {strategy: {matrix: '${{ fromJSON(vars.M) }}'}", "computed at run time"),
        ("a: {container: {image: debian, options: --user 1}", "key `options`"),
        ("a: {services: {db: {image: redis, options: --read-only}}", "`--read-only`"),
        ("a: {services: {db: {image: redis, env: {A: '{{ revision }}'}}}", "double braces"),
        ("a: {if: vars.RUN_TESTS == 'true'", "the params that replace `vars`"),
        ("a: {if: \"startsWith(github.ref, 'refs/tags/')\"", "only for some branches"),
        ("test: {environment: staging", "-p enable=test"),
        ("ci: {name: Test and publish", "-p enable=ci"),
    ] {
        let created = import_job(&format!("{job}, steps: [{{run: make}}]}}"));
        assert_fails(&created, &format!("{WORKFLOW}:4:"), cause);
    }
}

#[test]
fn build_files_do_not_hide_a_workflow_that_cannot_be_translated() {
    let created =
        create(&[(WORKFLOW, "on: push\njobs: {a: {steps: [{uses: a/b@v1}]}}"), ("go.mod", "")]);
    assert_fails(&created, &format!("{WORKFLOW}:2:"), "action a/b");
    assert_eq!(created.task("not-imported")["runAfter"][0], "go");
}

#[test]
fn omitted_workflows_and_jobs_that_may_check_the_project_fail_the_pipeline() {
    let target = "on: pull_request_target\njobs: {a: {steps: [{uses: actions/checkout@v4}]}}";
    assert_fails(&create(&[(WORKFLOW, target)]), WORKFLOW, "pull_request_target");
    let labels = "uses: mheap/github-action-required-labels@v5";
    let labels = format!("on: pull_request_target\njobs: {{a: {{steps: [{{{labels}}}]}}}}");
    assert_fails(&create(&[(WORKFLOW, &labels)]), WORKFLOW, "checks the labels");
    let codeql = "a: {steps: [{uses: github/codeql-action/init@v3}, {uses: a/lint@v1}]}";
    assert_fails(&import_job(codeql), WORKFLOW, "action a/lint");
    let main_only = "test: {script: [make], only: [main]}";
    assert_fails(&create(&[(GITLAB, main_only)]), GITLAB, "job test is omitted");
}

#[test]
fn a_script_that_prints_outputs_fails_the_task() {
    let workflow = "on: push\njobs: {a: {steps: [{run: sh plan.sh}]}}";
    let created = create(&[(WORKFLOW, workflow), ("plan.sh", "echo ::set-output name=a::b")]);
    assert_fails(&created, "plan.sh:1:", "::set-output");
}

#[test]
fn unknown_variables_are_found_in_the_files_that_a_job_runs() {
    let files = [
        ("ci/check", "test -z \"$GITHUB_REPOSITORY\""),
        ("sub/Makefile", "test:\n\t@python3 -u check.py\n\ttest -z '$(GITHUB_ACTOR)'"),
        ("check.py", "GITHUB_REPOSITORY = os.environ.get('GITHUB_REPOSITORY')"),
        ("package.json", r#"{"scripts": {"test": "lint --since $GITHUB_BASE_REF"}}"#),
        ("Makefile", "RUNNER_FLAGS ?= -v\ntest:\n\trun ${RUNNER_FLAGS} $(GITHUB_ORG)"),
        ("web/package.json", r#"{"scripts": {"test": "node since.js", "a": "b"}}"#),
        ("web/since.js", "check(process.env.GITHUB_EVENT_PATH)"),
        ("conftest.py", "number = os.getenv('GITHUB_RUN_NUMBER')"),
        ("README.md", "Set $GITHUB_ACTOR."),
    ];
    let import = |command: &str| {
        let workflow = format!("on: pull_request\njobs: {{a: {{steps: [{{run: {command}}}]}}}}");
        create(&[&files[..], &[(WORKFLOW, workflow.as_str())]].concat())
    };
    for (command, location, name) in [
        ("sh ci/check", "ci/check:1:", "$GITHUB_REPOSITORY"),
        ("$GITHUB_WORKSPACE/ci/check", "ci/check:1:", "$GITHUB_REPOSITORY"),
        ("cd sub; make", "sub/Makefile:3:", "$GITHUB_ACTOR"),
        ("make -C sub", "check.py:1:", "$GITHUB_REPOSITORY"),
        ("npm test", "package.json:1:", "$GITHUB_BASE_REF"),
        ("cd web; npm test", "web/since.js:1:", "$GITHUB_EVENT_PATH"),
        ("uv run check.py", "check.py:1:", "$GITHUB_REPOSITORY"),
        ("pytest", "conftest.py:1:", "$GITHUB_RUN_NUMBER"),
        ("printenv GITHUB_ACTOR", WORKFLOW, "$GITHUB_ACTOR"),
    ] {
        assert_fails(&import(command), location, name);
    }
    assert_eq!(import("make test; cat README.md").plan.gaps, []);
}

#[test]
fn unknown_variables_are_found_in_code_that_no_job_names() {
    let gitlab = (GITLAB, "test: {script: [./run]}");
    let github =
        (WORKFLOW, "on: push\njobs: {a: {steps: [{uses: actions/checkout@v4}, {run: ./run}]}}");
    for (ci_file, path, text, name) in [
        (gitlab, "ci/a.sh", "\n[ $CI_COMMIT_BRANCH = $CI_DEFAULT_BRANCH ]", "$CI_DEFAULT_BRANCH"),
        (
            gitlab,
            "ci/a",
            "#!/bin/sh\n[ $CI_PIPELINE_IID ] || CI_PIPELINE_IID=1",
            "$CI_PIPELINE_IID",
        ),
        (gitlab, "a.py", "import os\nos.getenv('CI_COMMIT_MESSAGE')", "$CI_COMMIT_MESSAGE"),
        (github, "a.test.ts", "\nread(process.env.GITHUB_EVENT_PATH)", "$GITHUB_EVENT_PATH"),
        (github, "rules.mk", "\nGITHUB_RUN_NUMBER ?= 0", "$GITHUB_RUN_NUMBER"),
    ] {
        assert_fails(&create(&[ci_file, (path, text)]), &format!("{path}:2:"), name);
    }
    let named = create(&[gitlab, ("run", "#!/bin/sh\necho $CI_DEFAULT_BRANCH")]);
    assert_eq!((named.names(), named.plan.gaps.len()), (vec!["test"], 1));
}

#[test]
fn harmless_mentions_of_variables_are_accepted() {
    let created = create(&[
        (GITLAB, "test: {script: [./run], variables: {CI_PROJECT_NAME: shop}}"),
        ("README.md", "$CI_DEFAULT_BRANCH"),
        ("NOTES", "$CI_DEFAULT_BRANCH"),
        ("release.sh", "echo $CI_DEFAULT_BRANCH"),
        ("a.js", "// CI_DEFAULT_BRANCH\nconst CI_JOB_LIMIT = 3\nuse(CI_JOB_LIMIT)"),
        ("a.sh", "echo $CI_COMMIT_SHA $CI_PROJECT_NAME $CI_FLAGS $CI_JOB_TOKEN $GITHUB_ACTOR"),
    ]);
    assert_eq!(created.plan.gaps, []);
}

#[test]
fn a_project_beyond_the_limit_of_the_search_only_fails_for_the_files_that_a_job_names() {
    let paths: Vec<String> = (0..20_000).map(|number| format!("{number}.txt")).collect();
    let mut files = vec![(GITLAB, "test: {script: [./run]}")];
    files.extend(paths.iter().map(|path| (path.as_str(), "")));
    let created = create(&files);
    assert_eq!(created.plan.gaps, []);
    created.assert_note("19999.txt:1:", "search for CI variables ends");
    files.push(("run", "echo $CI_PIPELINE_IID"));
    assert_fails(&create(&files), "run:1:", "$CI_PIPELINE_IID");
}

#[test]
fn parts_that_cannot_affect_the_result_are_accepted() {
    for job in [
        "a: {permissions: {contents: read}, concurrency: a, steps: [{run: make}]}",
        "a: {if: github.actor != 'bot', steps: [{run: make test}]}",
        "a: {steps: [{run: make}, {uses: codecov/codecov-action@v5, if: github.actor}]}",
        "a: {steps: [{run: make}, {run: pip install coveralls; coveralls --service=github}]}",
        "a: {steps: [{run: make}, {uses: a/release@v1, if: github.ref_type == 'tag'}]}",
        "a: {steps: [{run: make}, {uses: a/b@v1, if: github.event_name == 'schedule'}]}",
        "a: {steps: [{uses: actions/checkout@v4, with: {fetch-depth: 0, lfs: false}}, {run: make}]}",
        "a: {if: vars.SKIP != 'true', steps: [{run: make}]}",
        "release: {if: \"startsWith(github.ref, 'refs/tags/')\", steps: [{run: make}]}",
        "a: {steps: [{uses: pre-commit-ci/lite-action@v1}, {uses: autofix-ci/action@v1}]}",
        "deploy: {steps: [{uses: a/b@v1}]}",
    ] {
        let created = import_job(job);
        assert!(!created.plan.pipeline.contains("not-imported"), "{:#?}", created.plan.gaps);
    }
}

#[test]
fn unknown_parts_of_a_gitlab_file_fail_the_pipeline() {
    for (line, cause) in [
        ("include: [{remote: 'https://example.invalid/ci.yml'}]", "include is ignored"),
        ("a: {trigger: {include: child.yml}}", "another pipeline"),
        ("a: {script: [make], extends: .missing}", "template .missing"),
        ("a: {script: [make], tags: [linux-arm64]}", "runner `linux-arm64`"),
        ("a: {script: [make], hooks: {}}", "key `hooks`"),
        ("a: {script: [make], stage: missing}", "not listed in `stages`"),
        ("a: {script: [make], artifacts: {untracked: true}}", "key `untracked`"),
        ("a: {script: [make], image: {name: debian, entrypoint: [/start]}}", "`entrypoint`"),
        ("a: {script: [make], services: ['docker:dind']}", "service docker:dind"),
        ("a: {script: [make], rules: [{changes: [a], allow_failure: false}]}", "several rules"),
        ("variables: {A: '$[[ inputs.a ]]'}", "is not replaced"),
        ("variables: {AFTER_SCRIPT_IGNORE_ERRORS: 'false'}", "AFTER_SCRIPT"),
        ("a: {script: [make $CI_PROJECT_PATH]}", "$CI_PROJECT_PATH"),
        ("a: {script: [make, aws s3 ls]}", "-p enable=a"),
        ("a: {script: [npm test], environment: staging}", "-p enable=a"),
        ("a: {script: [npm test], only: [/^feature/]}", "only for some branches"),
        ("test: {script: [a], rules: [{if: $CI_COMMIT_BRANCH =~ /b/}]}", "only for some branches"),
        ("a: {script: [make], only: [tags]}", "only for some branches"),
        ("a: {script: [make], rules: [{if: $CI_COMMIT_TITLE =~ /e2e/}]}", "only for some branches"),
        ("a: {script: [make $CI_PIPELINE_IID]}", "$CI_PIPELINE_IID"),
        ("a: {script: [make], variables: {CI_COMMIT_TAG: v1}}", "CI_COMMIT_TAG is replaced"),
        (
            "a: {script: [a], rules: [{if: $CI_COMMIT_TAG, variables: {A: b}}, {if: $CI}]}",
            "several",
        ),
        ("a: {script: [make $CI_MERGE_REQUEST_TITLE], rules: [{if: $CI}]}", "REQUEST_TITLE"),
        (
            "a: {script: [a], parallel: {matrix: [{A: [b, c]}]}, rules: [{if: $CI_COMMIT_TAG || $A == 'b'}]}",
            "1 of 2 combinations",
        ),
        ("a: {script: [npm test], only: [main, tags]}", "only for some branches"),
    ] {
        let created = create(&[(GITLAB, &format!("first: {{script: [make]}}\n{line}"))]);
        assert_fails(&created, &format!("{GITLAB}:2:"), cause);
    }
}

#[test]
fn variables_that_differ_for_merge_requests_fail_the_task() {
    let text = "\
workflow: {rules: [{if: $CI_MERGE_REQUEST_IID, variables: {A: b}}, {if: $CI_COMMIT_BRANCH}]}
test: {script: [make]}";
    assert_fails(&create(&[(GITLAB, text)]), GITLAB, "several rules");
}

#[test]
fn releases_and_scheduled_checks_are_accepted() {
    let text = "\
unit-test: {script: [make]}
release: {script: [make], only: [tags]}
weekly-test: {script: [make], only: [schedules]}
nightly-test: {script: [make], rules: [{if: $CI_COMMIT_BRANCH && $NIGHTLY}]}";
    assert_eq!(create(&[(GITLAB, text)]).plan.gaps, []);
}

#[test]
fn the_result_of_a_job_that_github_may_skip_is_unknown() {
    let jobs = "\
a: {if: github.head_ref != 'docs', steps: [{run: make}]}
  b: {needs: a, if: always(), steps: [{run: 'test ${{ needs.a.result }} = success'}]}";
    assert_fails(&import_job(jobs), &format!("{WORKFLOW}:5:"), "`needs.a.result`");
}

#[test]
fn a_gate_that_fails_after_a_skipped_job_is_a_gap_instead_of_always_failing() {
    let skipped = "contains(needs.*.result, 'skipped')";
    for gate in [
        format!("if: always(), steps: [{{run: make}}, {{if: \"{skipped}\", run: exit 7}}]"),
        format!("if: \"always() && {skipped}\", steps: [{{run: exit 7}}]"),
    ] {
        let created = import_job(&format!(
            "a: {{if: github.head_ref != 'docs', steps: [{{run: make}}]}}
  check: {{needs: a, {gate}}}"
        ));
        assert_eq!(created.plan.gaps.len(), 1, "{gate}");
        let is_failing = |task: &&str| created.commands(task).lines().any(|line| line == "exit 7");
        assert!(!created.enabled().iter().any(is_failing), "{gate}");
    }
}

#[test]
fn a_gate_never_takes_a_skipped_job_for_a_successful_one() {
    let import_gate = |value: &str| {
        import_job(&format!(
            "a: {{if: github.head_ref != 'docs', steps: [{{run: make}}]}}
  b: {{needs: a, steps: [{{run: make test}}]}}
  gate: {{needs: b, if: always(), steps: [{{run: \"test ${{{{ {value} }}}} = false\"}}]}}"
        ))
    };
    for value in ["needs.b.result != 'success'", "contains(needs.*.result, 'skipped')"] {
        assert_fails(&import_gate(value), &format!("{WORKFLOW}:6:"), ".result");
    }
    for value in ["needs.b.result == 'failure'", "contains(needs.*.result, 'cancelled')"] {
        assert_eq!(import_gate(value).plan.gaps, []);
    }
}

#[test]
fn rules_with_the_same_settings_are_accepted() {
    let text = "\
test:
  script: [make]
  rules:
  - {if: $CI_MERGE_REQUEST_IID, allow_failure: false}
  - {if: $CI_COMMIT_BRANCH, allow_failure: false}";
    assert_eq!(create(&[(GITLAB, text)]).plan.gaps, []);
}

#[test]
fn only_a_check_runs_if_its_gitlab_rules_cannot_be_evaluated() {
    let text = "\
a: {script: [make test], rules: [{if: $CI_PROJECT_PATH == \"a/b\"}]}
b: {script: [make], rules: [{if: $GITLAB_USER_LOGIN == \"bot\"}]}";
    let created = create(&[(GITLAB, text)]);
    assert_eq!(created.enabled(), ["a", "not-imported"]);
    created.assert_note(".gitlab-ci.yml:1:", "counts as true");
    assert_fails(&created, ".gitlab-ci.yml:2:", "cannot be evaluated");
}

#[test]
fn tests_without_a_known_command_fail_the_pipeline() {
    assert_fails(&create(&[("app_test.sh", "")]), "app_test.sh:1:", "seems to have tests");
    assert_eq!(create(&[("go.mod", ""), ("app_test.go", "")]).plan.gaps, []);
}

#[test]
fn directories_beyond_the_limit_fail_the_pipeline() {
    let paths: Vec<String> = (100..=300).map(|number| format!("d{number}/go.mod")).collect();
    let files: Vec<(&str, &str)> = paths.iter().map(|path| (path.as_str(), "")).collect();
    assert_fails(&create(&files), "d300:1:", "limit is 200 tasks");
}

#[test]
fn a_project_without_tests_is_reported() {
    for file in ["notes.txt", "Dockerfile"] {
        create(&[(file, "")]).assert_note(".tekton/pipeline.yaml", "no tests were found");
    }
    let created = create(&[("package.json", "{}")]);
    assert!(created.script("node", "test").contains("No tests have run"));
}
