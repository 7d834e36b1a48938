//! Parses test reports of the Test Anything Protocol (TAP): a plan, lines that start with `ok` or
//! `not ok`, and YAML details of failures.

use tenon_proto::agent::v1::TestFailure;
use tenon_proto::test_names::UNFINISHED_PLAN;

use super::results::{ReportError, TestResults};

/// The maximum number of failures that are counted for planned tests which did not run.
const MAX_MISSING_TESTS: u32 = 10_000;

#[derive(PartialEq)]
enum Directive {
    Skip,
    /// The test is expected to fail.
    Todo,
}

#[derive(Default)]
struct Parser {
    results: TestResults,
    /// The sum of all plans, because a file can contain the output of several programs.
    planned: Option<u32>,
    has_version: bool,
    tests: u32,
    /// The latest test, if it has failed. Its details can still follow.
    failure: Option<TestFailure>,
}

/// Parses a test report in TAP format. Indented lines are details of the previous test, or belong
/// to a nested report. Nested reports are skipped, because the next unindented line contains their
/// result.
pub fn parse(text: &str) -> Result<TestResults, ReportError> {
    let mut parser = Parser::default();
    let mut first_error = None;
    for (number, line) in (1..).zip(text.lines()) {
        if let Err(why) = parser.read_line(line) {
            first_error.get_or_insert((number, why));
        }
    }
    parser.end_test();
    let Parser { mut results, planned, has_version, tests, .. } = parser;
    if let Some((line, why)) = first_error {
        return Err(results.into_error(line, why, true));
    }
    let Some(planned) = planned else {
        let why = if tests == 0 && !has_version {
            "the file is neither JUnit XML nor TAP"
        } else {
            "there is no plan such as `1..5`, so the report may be cut off"
        };
        // Scripts often omit the plan, but programs that declare a version do not.
        return Err(results.into_error(1, why.to_owned(), has_version));
    };
    if planned != tests {
        let message = format!("{planned} tests were planned, but {tests} ran");
        let count = planned.saturating_sub(tests).clamp(1, MAX_MISSING_TESTS);
        results.add_placeholder(UNFINISHED_PLAN, message.clone(), count);
        if tests < planned {
            return Err(results.into_error(text.lines().count(), message, true));
        }
    }
    Ok(results)
}

impl Parser {
    fn read_line(&mut self, line: &str) -> Result<(), String> {
        let after = |word: &str| {
            line.strip_prefix(word).filter(|rest| rest.is_empty() || rest.starts_with([' ', '\t']))
        };
        if let Some(why) = line.trim_start().strip_prefix("Bail out!") {
            return Err(format!("the tests were aborted:{why}"));
        } else if let Some(count) = line.strip_prefix("1..") {
            let count = count.split([' ', '#']).next().unwrap_or_default();
            let count: u32 = count.parse().map_err(|_| "the plan is not a number")?;
            self.planned = Some(self.planned.unwrap_or(0).saturating_add(count));
        } else if let Some(rest) = after("ok") {
            self.read_test(rest, true);
        } else if let Some(rest) = after("not ok") {
            self.read_test(rest, false);
        } else if after("TAP version").is_some() {
            self.has_version = true;
        } else if let Some(failure) =
            self.failure.as_mut().filter(|_| line.starts_with([' ', '\t']))
        {
            read_detail(failure, line.trim());
        }
        Ok(())
    }

    fn read_test(&mut self, text: &str, is_ok: bool) {
        self.end_test();
        self.tests += 1;
        let (name, directive) = split_directive(text, is_ok);
        let name = name.trim().trim_start_matches(|next: char| next.is_ascii_digit()).trim_start();
        let name = name.strip_prefix("- ").unwrap_or(name).replace("\\#", "#");
        let name = if name.is_empty() { format!("test {}", self.tests) } else { name };
        if directive == Some(Directive::Skip) || directive == Some(Directive::Todo) && !is_ok {
            self.results.skipped += 1;
        } else if is_ok {
            self.results.add_passed(&name);
        } else {
            self.results.failed += 1;
            self.failure = Some(TestFailure { name, ..TestFailure::default() });
        }
    }

    fn end_test(&mut self) {
        if let Some(failure) = self.failure.take() {
            self.results.list_failure(failure);
        }
    }
}

/// Separates the name of a test from its directive and its duration. Any other `#` is part of the
/// name, as in `fixes #12` or `Array #skip`.
fn split_directive(text: &str, is_ok: bool) -> (&str, Option<Directive>) {
    let mut end = text.len();
    for (at, _) in text.match_indices('#').filter(|(at, _)| text[..*at].ends_with([' ', '\t'])) {
        let rest = &text[at + 1..];
        if [" time=", " in ", " timeout after "].iter().any(|start| rest.starts_with(start)) {
            end = end.min(at);
        }
        let word = rest.trim_start().split([' ', '\t', ':', ',', '.']).next().unwrap_or_default();
        let directive = match &*word.to_ascii_lowercase() {
            _ if !is_ok && rest.starts_with(char::is_lowercase) => continue,
            "skip" | "skipped" | "skipping" => Directive::Skip,
            "todo" => Directive::Todo,
            _ => continue,
        };
        return (&text[..end.min(at)], Some(directive));
    }
    (&text[..end], None)
}

/// Parses one line of the YAML details of a failed test.
fn read_detail(failure: &mut TestFailure, line: &str) {
    let Some((key, value)) = line.split_once(':') else { return };
    let value = value.trim().trim_matches(['"', '\'']);
    match key {
        "message" if failure.message.is_empty() => value.clone_into(&mut failure.message),
        "file" => value.clone_into(&mut failure.file),
        "line" => failure.line = value.parse().ok(),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tap_results_are_counted() {
        let report = "TAP version 14\n1..7\nok 1 - adds\nnot ok 2 - divides\n  ---\n  message: 'by zero'\n  \
                      file: math.sh\n  line: 9\n  ...\nok 3 # SKIP no network\nnot ok 4 later # TODO\n    \
                      not ok 1 - inner\nnot ok 5\nokay then\nok\n";
        let tested = parse(report).unwrap_err().results;
        assert_eq!((tested.passed, tested.failed, tested.skipped), (2, 3, 2));
        let shown =
            |it: &TestFailure| format!("{}:{}:{:?}:{}", it.name, it.file, it.line, it.message);
        assert_eq!(
            tested.failures.iter().map(shown).collect::<Vec<_>>(),
            [
                "divides:math.sh:Some(9):by zero",
                "test 5::None:",
                "the plan::None:7 tests were planned, but 6 ran",
            ]
        );
        assert_eq!(parse("ok 1\nBail out! no disk").unwrap_err().line, 2);
        assert_eq!(parse("1..x").unwrap_err().line, 1);
        assert!(parse("hello").is_err());
        assert_eq!(parse("1..4294967295").unwrap_err().results.failed, MAX_MISSING_TESTS);
    }

    #[test]
    fn only_directives_and_durations_end_a_name() {
        for (text, name) in [
            ("fixes #12", Some("fixes #12")),
            ("Array #skipWhile", Some("Array #skipWhile")),
            ("Array #skip", Some("Array #skip")),
            (r"a \# SKIP", Some("a # SKIP")),
            ("fixes #12 # time=3ms", Some("fixes #12")),
            ("fixes #12 # todo: later", None),
            ("a #SKIP", None),
        ] {
            let results = parse(&format!("1..1\nnot ok 1 - {text}")).unwrap();
            assert_eq!(results.failures.first().map(|test| &*test.name), name);
        }
    }
}
