//! Accepting the gaps of a pipeline.

use tenon_init::{ACCEPTED_PATH, Acceptance};

use crate::create;

const FILE: &str = ".github/workflows/ci.yml";
const WORKFLOW: &str = "\
on: push
jobs:
  test:
    steps:
    - uses: a/lint@v1
    - {uses: a/scan@v1, name: '$(params.x) {{ y }}: z'}
    - run: make
  shared: {uses: a/b/c.yml@v1}";

fn accept(pipeline: &str, selector: &str) -> Option<Acceptance> {
    tenon_init::accept(pipeline, &[selector.to_owned()])
}

#[test]
fn a_later_import_only_has_the_gaps_that_were_not_accepted() {
    let pipeline = create(&[(FILE, WORKFLOW)]).plan.pipeline;
    for (selector, remaining) in [("ci.yml:6", 2), ("ci.yml:8", 2), ("i.yml", 3), ("all", 0)] {
        let result = accept(&pipeline, selector).unwrap();
        assert_eq!(result.remaining.len(), remaining);
        let record: String = result.accepted.iter().map(|found| found.record() + "\n").collect();
        let import = |workflow: &str| create(&[(FILE, workflow), (ACCEPTED_PATH, &record)]).plan;
        assert_eq!(import(WORKFLOW).pipeline, result.text);
        let extended = format!("\n{WORKFLOW}\n  new: {{steps: [{{uses: a/lint@v1}}, {{run: a}}]}}");
        assert_eq!(import(&extended).gaps.len(), remaining + 1);
        let similar = WORKFLOW.replace("make", "make\n    - {uses: a/lint@v1, with: {all: true}}");
        assert_eq!(import(&similar).gaps.len(), remaining + 1);
    }
}

#[test]
fn the_edits_of_the_user_are_kept() {
    let pipeline = create(&[(FILE, WORKFLOW)]).plan.pipeline;
    let added = "      # Mine\n      - {name: mine, script: ./lint}\n";
    let edited =
        pipeline.replace("END\n          exit 1\n", &format!("END\n          exit 1\n{added}"));
    let text = accept(&edited.replace('\n', "\r\n"), "all").unwrap().text;
    assert_eq!(text.matches(&added.replace('\n', "\r\n")).count(), 2, "{text}");
    assert!(!text.contains("could not translate"));
    assert!(accept(&pipeline.replace("exit 1", "./lint"), "all").is_none());
}

#[test]
fn missing_programs_are_recognised() {
    let workflow = WORKFLOW.replace("make", "nvm use; docker ps");
    let accepted = accept(&create(&[(FILE, &workflow)]).plan.pipeline, "all").unwrap().accepted;
    assert_eq!(accepted.iter().filter(|found| found.is_missing_program()).count(), 2);
}
