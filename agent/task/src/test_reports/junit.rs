//! Parses test reports in the XML format of JUnit. All `testcase` elements are counted, regardless
//! of their nesting. For security, only XML's five predefined entities and character references are
//! expanded.

use std::collections::HashMap;

use quick_xml::Reader;
use quick_xml::escape::unescape;
use quick_xml::events::{BytesStart, Event};
use tenon_proto::agent::v1::TestFailure;
use tenon_proto::test_names::FAILED_SUITE;

use super::results::{ReportError, TestResults};

/// The maximum number of nested elements.
const MAX_DEPTH: usize = 256;
/// The maximum length in bytes of a file name that a suite passes on to its test cases.
const MAX_INHERITED_BYTES: usize = 1 << 10;
/// The maximum number of failed tests that wait for a repetition in their suite.
const MAX_PENDING_FAILURES: usize = 1_000;

/// A test case in a JUnit report whose XML element has not ended yet.
#[derive(Default)]
struct TestCase {
    failure: TestFailure,
    /// Whether the test case has failed.
    failed: bool,
    skipped: bool,
    retried: bool,
    /// The text of the XML element that describes the failure.
    text: String,
}

/// A `testsuite` or `testsuites` element that has not ended yet.
struct Suite {
    /// The errors that belong to the suite itself, such as a failed import.
    own: TestCase,
    /// Whether its attributes count failures or errors.
    declares_failures: bool,
    /// Whether an element in it describes a failure.
    contains_failures: bool,
}

/// The name, file and line of a test.
type TestKey = (String, String, Option<u32>);

#[derive(Default)]
struct Parser {
    results: TestResults,
    suites: Vec<Suite>,
    case: Option<TestCase>,
    depth: usize,
    is_junit: bool,
    /// Only the text of the first failure of a test case is needed.
    wants_text: bool,
    /// The failures in the current suite. They become flaky if the same test then passes.
    pending: Vec<TestFailure>,
    /// The positions in `pending` of the tests that have not passed yet.
    failing: HashMap<TestKey, Vec<usize>>,
}

/// Parses a test report in JUnit format.
pub fn parse(text: &str) -> Result<TestResults, ReportError> {
    let mut reader = Reader::from_str(text);
    let mut parser = Parser::default();
    let read = parser.read(&mut reader);
    // If a report is cut off, its last test may have failed, but has not passed.
    parser.case.take_if(|case| !case.failed);
    parser.end_case();
    parser.list_pending();
    let Err(why) = read else { return Ok(parser.results) };
    let before = text.bytes().take(usize::try_from(reader.buffer_position()).unwrap_or(usize::MAX));
    let line = 1 + before.filter(|byte| *byte == b'\n').count();
    Err(parser.results.into_error(line, why, parser.is_junit))
}

impl Parser {
    fn read(&mut self, reader: &mut Reader<&[u8]>) -> Result<(), String> {
        reader.config_mut().expand_empty_elements = true;
        loop {
            match reader.read_event().map_err(|error| error.to_string())? {
                Event::Start(_) if self.depth == MAX_DEPTH => {
                    return Err(format!(
                        "the elements are nested deeper than the limit of {MAX_DEPTH} levels"
                    ));
                }
                Event::Start(tag) => self.start_element(&tag),
                Event::End(tag) => self.end_element(tag.local_name().as_ref()),
                Event::Text(part) => self.add_text(&part),
                Event::CData(part) => self.add_text(&part),
                Event::GeneralRef(name) if self.wants_text => {
                    let written = format!("&{};", &*name);
                    self.add_text(&unescape(&written).unwrap_or(written.as_str().into()));
                }
                Event::Eof if self.depth > 0 => return Err("the document is incomplete".to_owned()),
                Event::Eof if self.is_junit => return Ok(()),
                Event::Eof => {
                    let advice = "let the tests write JUnit XML or TAP";
                    return Err(format!("the format of this XML file is not JUnit; {advice}"));
                }
                _ => {}
            }
        }
    }

    /// Returns the test case or suite to which a failure at the current position belongs.
    fn current(&mut self) -> Option<&mut TestCase> {
        self.case.as_mut().or(self.suites.last_mut().map(|suite| &mut suite.own))
    }

    fn inherited_file(&self) -> String {
        self.suites.last().map(|suite| suite.own.failure.file.clone()).unwrap_or_default()
    }

    fn add_text(&mut self, text: &str) {
        if self.wants_text
            && let Some(case) = self.current()
        {
            case.text.push_str(text);
        }
    }

    fn start_element(&mut self, tag: &BytesStart<'_>) {
        self.depth += 1;
        match tag.local_name().as_ref() {
            "testsuite" | "testsuites" => self.start_suite(tag),
            "testcase" => {
                self.end_case();
                self.is_junit = true;
                self.case = Some(TestCase {
                    failure: named(tag, self.inherited_file()),
                    failed: has_value(tag, "status", &["fail", "failed", "failure", "error"]),
                    skipped: is_not_run(tag),
                    ..TestCase::default()
                });
            }
            name => self.start_outcome(name, tag),
        }
    }

    fn start_outcome(&mut self, name: &str, tag: &BytesStart<'_>) {
        let Some(case) = self.current() else { return };
        match name {
            "failure" | "error" => case.failed = true,
            "skipped" => case.skipped = true,
            "flakyFailure" | "flakyError" | "rerunFailure" | "rerunError" => {
                case.retried = true;
            }
            _ => return,
        }
        if name != "skipped" && case.failure.message.is_empty() && case.text.is_empty() {
            case.failure.message = attribute(tag, "message").unwrap_or_default();
            self.wants_text = true;
        }
    }

    fn start_suite(&mut self, tag: &BytesStart<'_>) {
        self.list_pending();
        self.is_junit = true;
        let mut failure = named(tag, self.inherited_file());
        failure.name = format!("{FAILED_SUITE} {}", failure.name).trim_end().to_owned();
        // A shortened name could end in the middle of a Secret, which would escape masking.
        if failure.file.len() > MAX_INHERITED_BYTES {
            failure.file.clear();
        }
        let count = |name: &str| attribute(tag, name)?.trim().parse::<u32>().ok();
        self.suites.push(Suite {
            own: TestCase { failure, ..TestCase::default() },
            declares_failures: count("failures").max(count("errors")) > Some(0),
            contains_failures: false,
        });
    }

    fn end_element(&mut self, name: &str) {
        self.depth = self.depth.saturating_sub(1);
        self.wants_text = false;
        match name {
            "testcase" => self.end_case(),
            "testsuite" | "testsuites" => self.end_suite(),
            _ => {}
        }
    }

    fn end_suite(&mut self) {
        let Some(Suite { mut own, declares_failures, contains_failures }) = self.suites.pop()
        else {
            return;
        };
        if declares_failures && !contains_failures && !own.failed {
            own.failed = true;
            own.text.push_str("the suite counts failures or errors, but does not name them");
        }
        if let Some(parent) = self.suites.last_mut() {
            parent.contains_failures |= contains_failures;
        }
        if own.failed {
            self.count(own);
        }
        self.list_pending();
    }

    fn end_case(&mut self) {
        if let Some(case) = self.case.take() {
            self.count(case);
        }
    }

    fn count(&mut self, case: TestCase) {
        let TestCase { mut failure, failed, skipped, retried, text } = case;
        let key = (failure.name.clone(), failure.file.clone(), failure.line);
        if let Some(suite) = self.suites.last_mut() {
            suite.contains_failures |= failed || retried;
        }
        if failed {
            self.results.failed += 1;
            self.failing.entry(key).or_default().push(self.pending.len());
        } else if skipped {
            self.results.skipped += 1;
        } else {
            self.results.add_passed(&failure.name);
            let earlier = self.failing.remove(&key).filter(|_| !failure.name.is_empty());
            for position in earlier.into_iter().flatten() {
                self.pending[position].flaky = true;
                self.results.failed -= 1;
            }
        }
        if failed || retried && !skipped {
            failure.flaky = !failed;
            failure.message = join_message(&failure.message, &text);
            self.pending.push(failure);
        }
        if self.pending.len() == MAX_PENDING_FAILURES {
            self.list_pending();
        }
    }

    fn list_pending(&mut self) {
        self.failing.clear();
        self.pending.drain(..).for_each(|failure| self.results.list_failure(failure));
    }
}

/// Combines the two descriptions of a failed test: the `message` attribute and the text of the
/// element. Test runners write the actual error in either of them, or in both.
fn join_message(message: &str, text: &str) -> String {
    let (message, text) = (message.trim(), text.trim());
    match (message.is_empty(), text.is_empty()) {
        (true, _) => text.to_owned(),
        (_, true) => message.to_owned(),
        _ if text.contains(message) => text.to_owned(),
        _ => format!("{message}\n{text}"),
    }
}

/// Returns whether a test case was disabled or skipped, according to its attributes. GoogleTest
/// reports such tests like this.
fn is_not_run(case: &BytesStart<'_>) -> bool {
    has_value(case, "status", &["notrun", "disabled", "skipped"])
        || has_value(case, "result", &["suppressed", "skipped"])
}

fn has_value(tag: &BytesStart<'_>, name: &str, values: &[&str]) -> bool {
    attribute(tag, name).is_some_and(|value| values.contains(&&*value.to_ascii_lowercase()))
}

fn named(tag: &BytesStart<'_>, suite_file: String) -> TestFailure {
    let name = attribute(tag, "name").unwrap_or_default();
    let class = attribute(tag, "classname").filter(|class| !class.is_empty());
    TestFailure {
        name: match class {
            Some(class) if !name.starts_with(&*class) => format!("{class}.{name}"),
            _ => name,
        },
        file: attribute(tag, "file").unwrap_or(suite_file),
        line: attribute(tag, "line").and_then(|line| line.trim().parse().ok()),
        ..TestFailure::default()
    }
}

fn attribute(tag: &BytesStart<'_>, name: &str) -> Option<String> {
    let mut attributes = tag.html_attributes();
    // The check for repeated names takes quadratic time.
    attributes.with_checks(false);
    let attribute = attributes.flatten().find(|it| it.key.local_name().as_ref() == name)?;
    let text = attribute.value;
    Some(unescape(&text).unwrap_or(text.as_ref().into()).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nested_test_cases_are_counted() {
        let report = r#"<?xml version="1.0"?>
<testsuites><testsuite name="a" file="a.py"><properties/>
  <testcase classname="m.A" name="one" line="3"/>
  <testcase classname="m.A" name="two" line="12"><failure message="1 &lt; 2&#10;more">long</failure></testcase>
  <testcase name="three"><error>boom
at line 7</error><system-out>noise</system-out></testcase>
  <testsuite><testcase name="four"><skipped message="no"/></testcase></testsuite>
  <testcase name="five" file="b.py"><flakyFailure message="once"/></testcase>
</testsuite></testsuites>"#;
        let tested = parse(report).unwrap();
        assert_eq!((tested.passed, tested.failed, tested.skipped), (2, 2, 1));
        let shown = |it: &TestFailure| {
            format!("{}:{}:{:?}:{}:{}", it.name, it.file, it.line, it.message, it.flaky)
        };
        assert_eq!(
            tested.failures.iter().map(shown).collect::<Vec<_>>(),
            [
                "m.A.two:a.py:Some(12):1 < 2\nmore\nlong:false",
                "three:a.py:None:boom\nat line 7:false",
                "five:b.py:None:once:true",
            ]
        );
    }

    #[test]
    fn attributes_are_not_compared_with_each_other() {
        // A check for repeated names would need 45 billion comparisons here.
        let others: String = (0..300_000).map(|number| format!("a{number}='' ")).collect();
        let report =
            format!("<testsuite><testcase {others} name='a'><error/></testcase></testsuite>");
        assert_eq!(parse(&report).unwrap().failures[0].name, "a");
    }

    #[test]
    fn the_message_and_the_text_of_a_failure_are_combined() {
        let message = |failure: &str| {
            let report = format!("<testsuite><testcase name='a'>{failure}</testcase></testsuite>");
            parse(&report).unwrap().failures.remove(0).message
        };
        for (failure, expected) in [
            // gotestsum and go-junit-report
            (
                "<failure message='Failed' type=''>=== RUN a\n    a_test.go:5: 1 != 2\n</failure>",
                "Failed\n=== RUN a\n    a_test.go:5: 1 != 2",
            ),
            ("<failure message='1 != 2'/>", "1 != 2"),
            (
                "<failure message='1 != 2'><![CDATA[1 != 2\nat a.js:3]]></failure>",
                "1 != 2\nat a.js:3",
            ),
            // Maven Surefire and Gradle put the type of the exception before the message.
            (
                "<failure message='1 != 2'>AssertionError: 1 != 2\n\tat A.b(A.java:3)</failure>",
                "AssertionError: 1 != 2\n\tat A.b(A.java:3)",
            ),
            ("<error>boom</error><failure message='more'>even more</failure>", "boom"),
        ] {
            assert_eq!(message(failure), expected);
        }
    }

    #[test]
    fn disabled_tests_of_googletest_are_skipped() {
        let report = "<testsuites><testsuite>
            <testcase name='a' status='run' result='completed' time='0.1'/>
            <testcase name='DISABLED_b' status='notrun' result='suppressed' time='0.'/>
            <testcase name='c' status='run' result='skipped' time='0.'/>
            <testcase name='d' status='run' result='completed'><failure message='no'/></testcase>
            </testsuite></testsuites>";
        let tested = parse(report).unwrap();
        assert_eq!((tested.passed, tested.failed, tested.skipped), (1, 1, 2));
    }

    #[test]
    fn invalid_report_has_an_error_with_line() {
        let line = |text: &str| parse(text).unwrap_err().line;
        assert_eq!(line("<testsuite>\n<testcase name=\"a\">\n</testsuite>"), 3);
        assert_eq!(line(""), 1);
        assert_eq!(line("<testsuite>\n<testcase name=\"a\"/>"), 2);
        // Entities that the document declares are not expanded.
        let bomb =
            "<!DOCTYPE x [<!ENTITY a \"aaaaaaaaaa\"><!ENTITY f SYSTEM \"file:///etc/passwd\">]>
            <testcase name=\"a\"><failure message=\"&a;&f;\"/></testcase>";
        assert_eq!(parse(bomb).unwrap().failures[0].message, "&a;&f;");
    }

    #[test]
    fn a_suite_cannot_multiply_its_file_name() {
        let report = |file_bytes, levels| {
            let (start, end) = ("<testsuite>".repeat(levels), "</testsuite>".repeat(levels));
            let (file, case) = ("f".repeat(file_bytes), "<testcase><failure/></testcase>");
            parse(&format!("<testsuite file='{file}'>{start}{case}{end}</testsuite>"))
        };
        assert_eq!(report(1_000, 200).unwrap().failures[0].file.len(), 1_000);
        assert_eq!(report(100_000, 200).unwrap().failures[0].file, "");
        assert!(report(10, 300).unwrap_err().why.contains("limit of 256 levels"));
    }

    #[test]
    fn a_late_failure_is_counted_and_named() {
        let flaky = "<testcase name='y'><flakyFailure/></testcase>".repeat(60);
        let passed = "<testcase/>".repeat(10_000);
        let last = "<testcase name='last'><failure/></testcase>";
        let tested = parse(&format!("<testsuite>{flaky}{passed}{last}</testsuite>")).unwrap();
        assert_eq!((tested.passed, tested.failed), (10_060, 1));
        assert!(tested.failures.iter().any(|test| test.name == "last"));
    }

    #[test]
    fn a_test_that_fails_and_then_passes_in_its_suite_is_flaky() {
        let (fails, passes) = ("<testcase name='a'><failure/></testcase>", "<testcase name='a'/>");
        for (cases, is_flaky) in [
            ([fails, fails, passes], true),
            ([passes, fails, ""], false),
            ([fails, "</testsuite><testsuite>", passes], false),
            ([fails, "<testcase name='a' line='9'/>", ""], false),
        ] {
            let report = format!("<testsuite failures='1'>{}</testsuite>", cases.concat());
            let tested = parse(&report).unwrap();
            assert_eq!((tested.failed == 0, tested.failures[0].flaky), (is_flaky, is_flaky));
        }
    }
}
