//! Parses test reports of the Test Anything Protocol (TAP): a plan, lines that start with `ok` or
//! `not ok`, and YAML details of failures.

use tenon_proto::agent::v1::{TestFailure, Tested};

use super::{MAX_CASES, ReportError, add_failure};

/// Parses a test report in TAP format. Indented lines are details of the previous test, or belong
/// to a nested report. Nested reports are skipped, because the next unindented line contains their
/// result.
pub fn parse(text: &str) -> Result<Tested, ReportError> {
    let mut tested = Tested::default();
    let mut planned = None;
    let mut points = 0;
    let mut last: Option<TestFailure> = None;
    for (number, line) in (1..).zip(text.lines()) {
        if line.starts_with([' ', '\t']) {
            if let Some(failure) = &mut last {
                read_detail(failure, line.trim());
            }
            continue;
        }
        if let Some(why) = line.strip_prefix("Bail out!") {
            return Err(ReportError { line: number, why: format!("the tests were aborted:{why}") });
        }
        if let Some(count) = line.strip_prefix("1..") {
            let count = count.split([' ', '#']).next().unwrap_or_default();
            let count = count.parse::<u32>();
            let wrong =
                |_| ReportError { line: number, why: "the plan is not a number".to_owned() };
            planned = Some(count.map_err(wrong)?);
            continue;
        }
        let (is_ok, rest) = match (line.strip_prefix("not ok"), line.strip_prefix("ok")) {
            (Some(rest), _) => (false, rest),
            (_, Some(rest)) => (true, rest),
            _ => continue,
        };
        if !(rest.is_empty() || rest.starts_with(' ')) {
            continue;
        }
        last.take().into_iter().for_each(|failure| add_failure(&mut tested, failure));
        points += 1;
        if points > MAX_CASES {
            tested.left_out += 1;
            continue;
        }
        let (name, directive) = rest.split_once(" #").unwrap_or((rest, ""));
        let directive = directive.trim().to_ascii_uppercase();
        // A test with the `TODO` directive is expected to fail.
        if directive.starts_with("SKIP") || directive.starts_with("TODO") && !is_ok {
            tested.skipped += 1;
        } else if is_ok {
            tested.passed += 1;
        } else {
            tested.failed += 1;
            let name = name.trim().trim_start_matches(|it: char| it.is_ascii_digit()).trim_start();
            let name = name.strip_prefix("- ").unwrap_or(name);
            let name = if name.is_empty() { format!("test {points}") } else { name.to_owned() };
            last = Some(TestFailure { name, ..TestFailure::default() });
        }
    }
    last.into_iter().for_each(|failure| add_failure(&mut tested, failure));
    match planned {
        None if points == 0 => Err(ReportError {
            line: 1,
            why: "the file contains neither a TAP plan nor a test result".to_owned(),
        }),
        Some(planned) if planned > points => {
            tested.failed += (planned - points).min(MAX_CASES);
            let message = format!("{planned} tests were planned, but {points} ran");
            add_failure(
                &mut tested,
                TestFailure { name: "the plan".to_owned(), message, ..TestFailure::default() },
            );
            Ok(tested)
        }
        _ => Ok(tested),
    }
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
        let tested = parse(report).unwrap();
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
        assert_eq!(parse("1..4294967295").unwrap().failed, MAX_CASES);
    }
}
