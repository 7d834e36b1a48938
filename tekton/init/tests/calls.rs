//! Reusable workflows and composite actions of the same repository.

use serde_json::json;

use crate::create;

const FILE: &str = ".github/workflows/ci.yml";
const CALLED: &str = ".github/workflows/all.yml";

#[test]
fn a_called_workflow_gets_its_inputs_and_secrets_but_not_the_variables_of_its_caller() {
    let caller = "\
on: {push: {branches: [trunk]}}
env: {OUTER: outer}
jobs:
  all:
    strategy: {matrix: {n: [1]}}
    uses: ./.github/workflows/all.yml
    with: {mode: 'v${{ matrix.n }}'}
    secrets: {key: '${{ secrets.REAL }}'}
  last: {needs: all, steps: [{run: echo $OUTER $INNER}]}";
    let called = "\
on: {workflow_call: {inputs: {mode: {type: string}, slow: {type: boolean}}}}
env: {INNER: inner}
jobs:
  a: {steps: [{run: 'echo ${{ inputs.mode }} $OUTER $INNER ${{ secrets.key }} ${{ secrets.REAL }}'}]}
  b: {needs: a, if: inputs.mode == 'v1', steps: [{run: 'echo ${{ needs.a.result }}'}]}
  c: {if: inputs.slow, steps: [{run: a}]}";
    let created = create(&[(FILE, caller), (CALLED, called)]);
    assert_eq!(created.enabled(), ["all-a", "all-b", "last"]);
    assert_eq!(created.execute("all-a", &[("SECRET_REAL", "s")]).1, ["v1 inner s"]);
    assert_eq!(created.execute("all-b", &[]).1, ["success"]);
    assert_eq!(created.execute("last", &[]).1, ["outer"]);
    assert_eq!(created.task("last")["runAfter"], json!(["all-b", "all-c"]));
    assert!(created.plan.triggers.contains("trunk"));
}

#[test]
fn a_composite_action_has_its_own_step_ids() {
    let caller = "\
on: push
jobs:
  test:
    steps:
    - {id: a, run: echo v=outer >> $GITHUB_OUTPUT}
    - {uses: ./setup, with: {Word: inner}}
    - {uses: ./setup, if: false}
    - run: echo ${{ steps.a.outputs.v }}";
    let action = "\
inputs: {word: {}, loud: {type: boolean, default: true}}
runs:
  using: composite
  steps:
  - {id: a, shell: bash, run: 'echo v=${{ inputs.word }} >> $GITHUB_OUTPUT'}
  - {if: inputs.loud == 'true', shell: bash, run: 'echo ${{ steps.a.outputs.v }}'}";
    let created = create(&[(FILE, caller), ("setup/action.yml", action)]);
    assert_eq!(created.plan.gaps, []);
    assert_eq!(created.execute("test", &[]).1, ["inner", "outer"]);
}

#[test]
fn recursive_calls_are_gaps() {
    let action = ("action.yml", "runs: {using: composite, steps: [{uses: ./}, {uses: ./}]}");
    for job in ["uses: ./.github/workflows/ci.yml", "steps: [{uses: ./}]"] {
        let workflow = format!("on: [push, workflow_call]\njobs: {{a: {{{job}}}}}");
        assert_ne!(create(&[(FILE, &workflow), action]).plan.gaps, []);
    }
}

#[test]
fn a_call_that_cannot_be_copied_names_the_cause() {
    let action = "inputs: {a: {}}\nruns: {using: composite, steps: [{run: env > $GITHUB_ENV}]}";
    for (key, cause) in [
        ("continue-on-error: true", "`continue-on-error`"),
        ("with: {a: '${{ env.A }}'}", "may change the variables"),
    ] {
        let workflow = format!("on: push\njobs: {{a: {{steps: [{{uses: ./, {key}}}]}}}}");
        create(&[(FILE, &workflow), ("action.yml", action)]).assert_note(FILE, cause);
    }
}
