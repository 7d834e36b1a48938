//! Tests CI files that grow when their variables, matrices and templates are expanded.

use super::*;

const WORKFLOW: &str = ".github/workflows/ci.yml";
const GITLAB: &str = ".gitlab-ci.yml";

fn lines(count: usize, line: impl Fn(usize) -> String) -> String {
    (0..count).map(line).collect()
}

#[track_caller]
fn exceeds_a_limit(file: &str, text: &str) {
    let error = import_error(file, text);
    assert!(error.contains("templates of the CI files exceeds the"), "{error:.500}");
}

#[test]
fn workflow_variables_that_double_each_other() {
    let env = lines(60, |n| format!("  V{}: ${{{{ env.V{n} }}}}${{{{ env.V{n} }}}}\n", n + 1));
    let text = format!("on: push\nenv:\n  V0: x\n{env}jobs: {{a: {{steps: [{{run: make}}]}}}}");
    // As on GitHub, these variables cannot refer to each other.
    let created = create(&[(WORKFLOW, &text)]);
    assert_eq!(created.plan.gaps.len(), 60);
    assert!(created.plan.pipeline.len() < 1 << 20);
    let (large, uses) = ("x".repeat(100_000), "${{ env.A }}".repeat(1_000));
    let text =
        format!("on: push\nenv: {{A: {large}}}\njobs: {{a: {{steps: [{{run: '{uses}'}}]}}}}");
    exceeds_a_limit(WORKFLOW, &text);
    assert_eq!(create(&[(WORKFLOW, &text), ("go.mod", "")]).names(), ["go", "not-imported"]);
}

#[test]
fn a_large_value_in_each_combination_of_a_matrix() {
    let (large, numbers) = ("x".repeat(300_000), lines(64, |n| format!("{n}, ")));
    let matrix = format!("{{a: [{large}], b: [{numbers}], c: [{numbers}]}}");
    exceeds_a_limit(
        WORKFLOW,
        &format!("on: push\njobs: {{a: {{strategy: {{matrix: {matrix}}}}}}}"),
    );
    let jobs = lines(100, |n| format!("job{n}: {{script: [make], parallel: 200}}\n"));
    exceeds_a_limit(GITLAB, &format!("variables: {{A: {large}}}\n{jobs}"));
}

#[test]
fn gitlab_variables_that_are_used_many_times() {
    let (large, uses) = ("x".repeat(100_000), "$A".repeat(30_000));
    let created =
        create(&[(GITLAB, &format!("a: {{variables: {{A: {large}}}, script: ['{uses}']}}"))]);
    assert!(created.plan.pipeline.len() < 1 << 20);
    let variables = lines(2_000, |n| format!("V{n}: $A, "));
    let job = format!(
        "{{variables: {{A: {}, {variables}}}, services: [redis], script: [make]}}",
        &large[..60_000]
    );
    exceeds_a_limit(GITLAB, &format!("a: {job}"));
}

#[test]
fn work_that_leaves_no_large_result() {
    let workflow = |job: &str| format!("on: push\njobs: {{a: {{{job}}}}}");
    let (items, text) = ("1,".repeat(20_000), "x".repeat(60_000));
    let search = format!("${{{{ contains(fromJSON('[{items}1]'), '{text}') }}}}");
    exceeds_a_limit(WORKFLOW, &workflow(&format!("steps: [{{run: \"echo {search}\"}}]")));
    let numbers = lines(64, |n| format!("{n}, "));
    let matrix = format!("{{a: [{numbers}], b: [{numbers}], exclude: [{{a: [{items}1]}}]}}");
    exceeds_a_limit(WORKFLOW, &workflow(&format!("strategy: {{matrix: {matrix}}}")));
    let keys = lines(10_000, |n| format!("k{n}: [], "));
    exceeds_a_limit(GITLAB, &format!("a: {{script: [make], parallel: {{matrix: [{{{keys}}}]}}}}"));
}

#[test]
fn templates_that_repeat_their_gaps() {
    let (missing, uses) = ("z, ".repeat(1_000), ".t, ".repeat(380));
    let missing = missing.replace('z', &"z".repeat(5));
    let text = format!(".t: {{extends: [{missing}]}}\na: {{script: [make], extends: [{uses}]}}");
    assert!(import_error(GITLAB, &text).contains("limit"));
}

#[test]
fn expensive_patterns_in_rules() {
    let rules = "{if: '$A =~ /(x?){900}y/'}, ".repeat(100);
    let job =
        format!("{{variables: {{A: {}}}, script: [make], rules: [{rules}]}}", "x".repeat(100_000));
    exceeds_a_limit(GITLAB, &format!("a: {job}"));
}

#[test]
fn a_script_with_too_many_commands() {
    let text =
        format!("on: push\njobs: {{a: {{steps: [{{run: '{}'}}]}}}}", "${{ env.A }}".repeat(50));
    exceeds_a_limit(WORKFLOW, &format!("env: {{A: {}}}\n{text}", "a;".repeat(20_000)));
}
