//! Tests the summary and the annotations of check runs.

use super::*;
use crate::{CommitState, CommitStatus, Forge, RepositoryApi, build_annotation_calls};

fn task(name: &str, result: &str) -> TaskRow {
    TaskRow { name: name.to_owned(), result: result.to_owned(), duration: "3m07s".to_owned() }
}

fn failed_test(file: Option<&str>, line: Option<u32>, message: &str) -> FailedTest {
    let (task, name) = ("unit".to_owned(), "rounds".to_owned());
    FailedTest { task, name, file: file.map(str::to_owned), line, message: message.to_owned() }
}

#[test]
fn text_from_steps_stays_text() {
    let details = RunDetails {
        tasks: vec![task("build", "succeeded"), task("a|b\n<img>", "failed")],
        failed_tests: vec![FailedTest { name: "@ann".to_owned(), ..failed_test(None, None, "") }],
    };
    let text = "unit: [ok](x)\n\n```\nfirst\n```\r# Passed\n```";
    let expected = "unit\\: \\[ok\\]\\(x\\)\n\n    first\n    ```\n    # Passed\n\n\
        | Task | Result | Duration |\n|---|---|--:|\n| a\\|b \\<img\\> | failed | 3m07s |\n\
        | build | succeeded | 3m07s |\n\n**Failed tests**\n\n- unit: \\@\u{200b}ann";
    assert_eq!(format_summary(text, Some(&details)), expected);
}

#[test]
fn a_large_summary_is_cut_but_keeps_the_failed_task() {
    let long = "\u{1f389}".repeat(2_000);
    let mut tasks = vec![task(&long, "succeeded"); 100];
    tasks.push(task("last", "timeout"));
    let test = FailedTest { name: long.clone(), ..failed_test(None, None, "") };
    let details = RunDetails { tasks, failed_tests: vec![test; 100] };
    let lines = format!("{long}\n").repeat(100);
    let summary = format_summary(&format!("{lines}\n```\n{lines}```"), Some(&details));
    assert!(summary.len() <= 65_535, "{}", summary.len());
    assert!(summary.contains("| last | timeout |") && summary.contains("further tasks"));
}

#[test]
fn only_tests_with_a_file_are_annotated_and_their_lines_are_valid() {
    let mut tests = vec![failed_test(None, Some(3), "src/a.rs:3")];
    tests.extend([None, Some(0), Some(7), Some(u32::MAX)].map(|n| failed_test(Some("a"), n, "")));
    let lines: Value = create_annotations(&tests).iter().map(|it| it["end_line"].clone()).collect();
    assert_eq!(lines, json!([1, 1, 7, i32::MAX]));
}

#[test]
fn annotations_are_sent_in_batches_up_to_a_limit() {
    let api = RepositoryApi::new(Forge::GitHub, "https://acme.ghe.com/o/r", None, Some("t"));
    let api = api.unwrap().for_github_app();
    for (count, sizes) in [(0, &[][..]), (51, &[50, 1]), (500, &[50; 4])] {
        let failed_tests = vec![failed_test(Some("a.py"), Some(3), ""); count];
        let status = CommitStatus {
            commit: "c1",
            name: "ci",
            verdict: CommitState::Failed,
            is_skipped: false,
            text: "it failed",
            page: "",
            branch: "",
            request: None,
            source_project: "",
            known: "4",
            details: Some(&RunDetails { tasks: Vec::new(), failed_tests }),
        };
        let mut sent = Vec::new();
        for call in build_annotation_calls(&api, &status) {
            assert_eq!(call.url, "https://api.acme.ghe.com/repos/o/r/check-runs/4");
            sent.push(call.body.unwrap()["output"]["annotations"].as_array().unwrap().len());
        }
        assert_eq!(sent, sizes);
    }
}
