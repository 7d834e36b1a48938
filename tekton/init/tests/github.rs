//! Pipelines that are translated from GitHub Actions workflows.

use serde_json::json;

use crate::{Created, create, import_error};

const FILE: &str = ".github/workflows/ci.yml";

/// Translates a workflow whose first job is in line 3.
fn import(jobs: &str) -> Created {
    create(&[(FILE, &format!("on: [push, pull_request]\njobs:{jobs}"))])
}

#[test]
fn a_matrix_with_include_and_exclude_keeps_its_linux_combinations() {
    let created = import(
        "
  test:
    runs-on: ${{ matrix.os }}
    strategy:
      matrix:
        os: [ubuntu-latest, windows-latest]
        python: [3.9, '3.10', '3.11']
        exclude: [{python: 3.9}]
        include: [{python: '3.11', flags: -x}, {os: ubuntu-latest, python: pypy-3.10}]
    steps:
    - uses: actions/checkout@v4
    - uses: actions/setup-python@v5
      with: {python-version: '${{ matrix.python }}'}
    - run: pytest ${{ matrix.flags }}",
    );
    let combinations = created.task("test")["matrix"]["include"].as_array().unwrap();
    let values: Vec<_> = combinations
        .iter()
        .map(|it| json!([it["params"][0]["value"], it["params"][1]["value"]]))
        .collect();
    assert_eq!(
        json!(values),
        json!([["", "python:3.10"], ["-x", "python:3.11"], ["", "pypy:3.10"]])
    );
    assert!(created.commands("test").contains("pytest $(params.flags)\n"));
    created.assert_note(&format!("{FILE}:6:"), "2 of 5 combinations, because it needs Windows");
}

#[test]
fn equal_rows_of_a_matrix_all_run() {
    for (matrix, rows) in [
        ("{repetition: [1, 2, 3]}", json!(["1", "2", "3"])),
        ("{os: [ubuntu-22.04, ubuntu-24.04, macos-15]}", json!(["1", "2"])),
    ] {
        let created = import(&format!(
            "
  test:
    runs-on: ${{{{ matrix.os || 'ubuntu-latest' }}}}
    strategy: {{matrix: {matrix}}}
    steps: [{{run: make}}]"
        ));
        assert_eq!(created.task("test")["matrix"]["params"][0]["value"], rows);
    }
}

#[test]
fn a_list_of_endpoints_limits_the_hosts_of_a_task() {
    for (inputs, hosts, first_step) in [
        (
            "egress-policy: block, allowed-endpoints: 'a.test:22 b.test:22'",
            "a.test:22, b.test:22",
            "prepare",
        ),
        ("egress-policy: audit", "", "prepare"),
        ("", "none", "prepare"),
        ("allowed-endpoints: '${{ vars.HOSTS }}'", "", "not-imported"),
        ("egress-policy: audit, policy: stored", "", "not-imported"),
    ] {
        let step = format!("{{uses: step-security/harden-runner@v2, with: {{{inputs}}}}}");
        let created = import(&format!("\n  test: {{steps: [{step}, {{run: make}}]}}"));
        assert_eq!(created.annotation("test", "tenon.dev/allowed-hosts"), hosts);
        assert_eq!(created.steps("test")[0]["name"], first_step, "{inputs}");
    }
}

#[test]
fn a_matrix_fails_fast_unless_its_strategy_says_otherwise() {
    for (setting, expected) in [
        ("", json!("true")),
        ("fail-fast: true, ", json!("true")),
        ("fail-fast: false, ", json!(null)),
        ("fail-fast: '${{ vars.FAST }}', ", json!(null)),
    ] {
        let created = import(&format!(
            "
  test:
    strategy: {{{setting}matrix: {{shard: [1, 2]}}}}
    steps: [{{run: 'make test-${{{{ matrix.shard }}}}'}}]
  lint:
    steps: [{{run: make lint}}]"
        ));
        let annotation = |task: &str| {
            created.task(task)["taskSpec"]["metadata"]["annotations"]["tenon.dev/fail-fast"].clone()
        };
        assert_eq!((annotation("test"), annotation("lint")), (expected, json!(null)), "{setting}");
    }
}

#[test]
fn combinations_with_different_steps_become_separate_tasks() {
    let created = import(
        "
  test:
    strategy: {matrix: {mode: [fast, normal, full]}}
    steps:
    - run: echo ${{ matrix.mode }}
    - {run: echo more, if: matrix.mode == 'full'}
  windows: {runs-on: windows-latest, needs: test, steps: [{run: dir}]}
  report: {needs: windows, steps: [{run: echo done}]}",
    );
    assert_eq!(created.names(), ["test", "test-full", "report", "windows"]);
    assert_eq!(created.task("test")["matrix"]["params"][0]["value"], json!(["fast", "normal"]));
    assert_eq!(created.execute("test-full", &[]).1, ["full", "more"]);
    assert_eq!(created.task("report")["runAfter"], json!(["test", "test-full"]));
}

#[test]
fn steps_pass_on_variables_and_outputs_but_not_their_shell() {
    let created = import(
        r#"
  test:
    env: {MODE: first, TOKEN: "${{ secrets.token }}"}
    steps:
    - id: find-it
      run: |
        mkdir sub; cd sub; LOCAL=1
        echo MODE=second >> $GITHUB_ENV
        printf 'two-lines<<END\na=1\nb\nEND\n' >> "$GITHUB_OUTPUT"
        exit 0
    - run: echo "${{ env.MODE }} $LOCAL $TOKEN" *
      working-directory: sub
    - if: steps.find-it.outputs.two-lines != ''
      run: echo '${{ steps.find-it.outputs.two-lines }}'
    - {if: env.MODE == 'first', run: echo never}"#,
    );
    let (code, lines) = created.execute("test", &[("SECRET_TOKEN", "s3")]);
    assert_eq!((code, json!(lines)), (0, json!(["second  s3 *", "a=1", "b"])));
    assert_eq!(created.plan.secrets, ["TOKEN"]);
}

#[test]
fn a_failure_skips_all_steps_except_those_that_ask_for_it() {
    let steps = "
  test:
    steps:
    - {run: 'false; echo never', continue-on-error: true}
    - run: sh -c 'exit 3' && echo never
    - run: echo never";
    assert_eq!(import(steps).execute("test", &[]), (3, vec![]));
    let cleanup =
        "\n    - {run: echo failed, if: failure()}\n    - {run: echo end, if: '${{ always() }}'}";
    let (code, lines) = import(&format!("{steps}{cleanup}")).execute("test", &[]);
    assert_eq!((code, json!(lines)), (3, json!(["failed", "end"])));
}

#[test]
fn text_from_the_workflow_stays_text() {
    let created = import(
        r#"
  test:
    env: {A: 'it''s "$(echo no)" `id` $$ \', B: $(params.x), C: "no: #\t\e"}
    steps:
    - name: "'; echo no; '"
      run: |
        printf '%s\n' "$A" "$B" "$C" "$(echo yes)"
        cat <<END
          indented
        END
        results.sh() { echo called; }; echo $(results.sh)"#,
    );
    let expected = [
        r#"it's "$(echo no)" `id` $$ \"#,
        "$(params.x)",
        "no: #\t\x1b",
        "yes",
        "  indented",
        "called",
    ];
    assert_eq!(created.execute("test", &[]).1, expected);
    assert!(!created.commands("test").contains("$(params."));
    created.assert_note(&format!("{FILE}:3:"), "a space is inserted");
}

#[test]
fn deployments_do_not_run_by_default() {
    let created = import(
        "
  test:
    steps:
    - run: echo tested
    - run: npm publish
    - {run: ./ship, if: \"startsWith(github.ref, 'refs/tags/')\"}
  production: {environment: live, steps: [{run: ./ship}]}
  publish_docs: {steps: [{run: ./ship}]}
  on-main: {if: \"github.ref == 'refs/heads/main'\", steps: [{run: ./ship}]}
  smoke: {needs: production, steps: [{run: ./smoke}]}",
    );
    assert_eq!((created.enabled(), created.names().len()), (vec!["test", "not-imported"], 6));
    assert_eq!(created.execute("test", &[]), (0, vec!["tested".to_owned()]));
    created.assert_note(&format!("{FILE}:6:"), "`npm publish` may deploy");
    created.assert_note(&format!("{FILE}:8:"), "-p enable=production");

    let release = "on: {push: {tags: ['v*']}}\njobs: {build: {steps: [{run: ./ship}]}}";
    let created = create(&[(FILE, release), ("go.mod", "")]);
    assert_eq!(created.names(), ["go"]);
    created.assert_note(&format!("{FILE}:1:"), "not imported");
}

#[test]
fn services_become_sidecars_with_a_probe() {
    let created = import(
        "
  test:
    services:
      db: {image: 'postgres:17', env: {PASSWORD: a$$b}, options: --health-cmd \"pg_isready -q\" --health-retries 5}
      Key_Store: {image: redis, ports: ['6380:6379']}
    steps: [{run: make}]",
    );
    let sidecars = &created.task("test")["taskSpec"]["sidecars"];
    assert_eq!(sidecars[0]["readinessProbe"]["exec"]["command"][2], "pg_isready -q");
    assert_eq!(sidecars[0]["env"][0]["value"], "a$$$$b");
    assert_eq!(sidecars[1]["readinessProbe"]["tcpSocket"]["port"], 6379);
    created.assert_note(&format!("{FILE}:6:"), "port 6379 instead of 6380");
}

#[test]
fn untranslated_parts_are_listed_with_their_line_in_any_line_ending() {
    let text = "on: push\njobs:\n  test:\n    steps:\n    - uses: codecov/codecov-action@v5\n    - run: rm -r ${{ github.actor }}/\n    - run: echo ok\n  other: {uses: a/b/c.yml@v1}\n";
    let created = create(&[(FILE, text)]);
    created.assert_note(&format!("{FILE}:5:"), "codecov/codecov-action");
    created.assert_note(&format!("{FILE}:6:"), "`github.actor`");
    created.assert_note(&format!("{FILE}:8:"), "calls the workflow");
    assert_eq!(created.execute("test", &[]), (0, vec!["ok".to_owned()]));
    let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    assert_eq!(create(&[(FILE, &windows)]).plan.pipeline, created.plan.pipeline);
}

#[test]
fn invalid_workflows_are_rejected_with_the_cause() {
    let dimensions: String = (0..40).map(|it| format!("d{it}: [1, 2, 3], ")).collect();
    let aliases: String =
        (0..40).map(|it| format!("a{}: &a{0} [*a{it}, *a{it}]\n", it + 1)).collect();
    for (text, expected) in [
        ("on: push\njobs:\n\ta: b".to_owned(), ":3: the file is not valid YAML"),
        ("jobs:\n  a: {steps: [{run: a, run: b}]}".to_owned(), ":2: the key `run` occurs twice"),
        (String::new(), "does not contain a YAML mapping"),
        ("on: push\njobs: 1".to_owned(), "no mapping `jobs`"),
        ("on: push\njobs: {a: {needs: b}, b: {needs: a}}".to_owned(), "form a cycle"),
        ("jobs: &a {b: *a}".to_owned(), "alias"),
        (format!("a0: &a0 x\n{aliases}"), "too many values"),
        ("[".repeat(10_000), ":1:"),
        (
            format!("on: push\njobs: {{a: {{strategy: {{matrix: {{{dimensions}}}}}}}}}"),
            "more than 256 combinations",
        ),
    ] {
        let error = import_error(FILE, &text);
        assert!(error.contains(expected), "{error}");
        assert_eq!(create(&[(FILE, &text), ("go.mod", "")]).names(), ["go", "not-imported"]);
    }
}

#[test]
fn upload_steps_become_artifacts() {
    let file = "\
on: push
jobs:
  build:
    strategy: {matrix: {os: [a, b]}}
    steps:
    - run: make
    - uses: actions/upload-artifact@v4
      with:
        name: app-${{ matrix.os }}
        path: \"dist\\n!dist/*.map\"
        retention-days: 5
        if-no-files-found: error
    - {uses: actions/upload-artifact@v4, if: failure(), with: {path: '*.log'}}
    - {uses: actions/upload-artifact@v4, with: {name: outside, path: /tmp/x}}
";
    let created = create(&[(".github/workflows/ci.yml", file)]);
    let annotations = &created.task("build")["taskSpec"]["metadata"]["annotations"];
    let expected = "\
- name: app-$(params.os)
  path: [dist, \"!dist/*.map\"]
  when: on-success
  retention-days: 5
  if-no-files-found: error
- name: artifact
  path: [\"*.log\"]
  when: on-failure
";
    assert_eq!(annotations["tenon.dev/artifacts"], expected);
    created.assert_note(".github/workflows/ci.yml:14", "outside of the project");
}
