//! Parses test reports in the XML format of JUnit. All `testcase` elements are counted, regardless
//! of their nesting. For security, only XML's five predefined entities and character references are
//! expanded.

use quick_xml::Reader;
use quick_xml::escape::unescape;
use quick_xml::events::{BytesStart, Event};
use tenon_proto::agent::v1::{TestFailure, Tested};

use super::{MAX_CASES, ReportError, add_failure};

/// The maximum number of nested elements.
const MAX_DEPTH: usize = 256;
/// The maximum length in bytes of a file name that a suite passes on to its test cases.
const MAX_INHERITED_BYTES: usize = 1 << 10;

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

/// Parses a test report in JUnit format.
pub fn parse(text: &str) -> Result<Tested, ReportError> {
    let mut reader = Reader::from_str(text);
    let mut tested = Tested::default();
    let mut case: Option<TestCase> = None;
    // For each open test suite, the file that it or a parent suite specifies.
    let mut suites: Vec<String> = Vec::new();
    let (mut has_root, mut depth) = (false, 0_usize);
    // Only the text of the first failure of a test case is needed.
    let mut wants_text = false;
    loop {
        let event = reader.read_event();
        let event =
            event.map_err(|why| error_at(text, reader.error_position(), why.to_string()))?;
        let (tag, is_empty) = match event {
            Event::Start(tag) => (tag, false),
            Event::Empty(tag) => (tag, true),
            Event::Text(part) if wants_text => {
                add_text(&mut case, &String::from_utf8_lossy(&part));
                continue;
            }
            Event::CData(part) if wants_text => {
                add_text(&mut case, &String::from_utf8_lossy(&part));
                continue;
            }
            Event::GeneralRef(name) if wants_text => {
                let written = format!("&{};", String::from_utf8_lossy(&name));
                add_text(&mut case, &unescape(&written).unwrap_or(written.as_str().into()));
                continue;
            }
            Event::End(tag) => {
                depth = depth.saturating_sub(1);
                match tag.local_name().as_ref() {
                    b"testcase" => close(&mut tested, case.take()),
                    b"testsuite" => _ = suites.pop(),
                    _ => {}
                }
                wants_text = false;
                continue;
            }
            Event::Eof => break,
            _ => continue,
        };
        has_root = true;
        depth += usize::from(!is_empty);
        if depth > MAX_DEPTH {
            let why =
                format!("the elements are nested deeper than the limit of {MAX_DEPTH} levels");
            return Err(error_at(text, reader.buffer_position(), why));
        }
        match tag.local_name().as_ref() {
            b"testsuite" if !is_empty => {
                let file = attribute(&tag, b"file").or_else(|| suites.last().cloned());
                // A shortened name could end in the middle of a Secret, which would escape masking.
                suites.push(file.filter(|it| it.len() <= MAX_INHERITED_BYTES).unwrap_or_default());
            }
            b"testcase" => {
                let file = suites.last().cloned().unwrap_or_default();
                let skipped = is_not_run(&tag);
                case =
                    Some(TestCase { failure: named(&tag, file), skipped, ..TestCase::default() });
                if is_empty {
                    close(&mut tested, case.take());
                }
            }
            name => {
                let Some(case) = &mut case else { continue };
                match name {
                    b"failure" | b"error" => case.failed = true,
                    b"skipped" => case.skipped = true,
                    b"flakyFailure" | b"flakyError" | b"rerunFailure" | b"rerunError" => {
                        case.retried = true;
                    }
                    _ => continue,
                }
                let has_failure = !case.failure.message.is_empty() || !case.text.is_empty();
                if !has_failure && name != b"skipped" {
                    case.failure.message = attribute(&tag, b"message").unwrap_or_default();
                    wants_text = !is_empty;
                }
            }
        }
    }
    if !has_root || depth > 0 {
        let why = if has_root { "the document is incomplete" } else { "there is no XML element" };
        return Err(ReportError { line: text.lines().count().max(1), why: why.to_owned() });
    }
    Ok(tested)
}

fn error_at(text: &str, position: u64, why: String) -> ReportError {
    let before = text.bytes().take(usize::try_from(position).unwrap_or(usize::MAX));
    ReportError { line: 1 + before.filter(|byte| *byte == b'\n').count(), why }
}

fn add_text(case: &mut Option<TestCase>, text: &str) {
    if let Some(case) = case {
        case.text.push_str(text);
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
    let has = |name: &[u8], values: &[&str]| {
        attribute(case, name).is_some_and(|value| values.contains(&&*value.to_ascii_lowercase()))
    };
    has(b"status", &["notrun", "disabled", "skipped"]) || has(b"result", &["suppressed", "skipped"])
}

fn close(tested: &mut Tested, case: Option<TestCase>) {
    let Some(TestCase { mut failure, failed, skipped, retried, text }) = case else { return };
    if tested.passed + tested.failed + tested.skipped >= MAX_CASES {
        tested.left_out += 1;
        return;
    }
    match (failed, skipped) {
        (true, _) => tested.failed += 1,
        (_, true) => tested.skipped += 1,
        _ => tested.passed += 1,
    }
    if failed || retried && !skipped {
        failure.flaky = !failed;
        failure.message = join_message(&failure.message, &text);
        add_failure(tested, failure);
    }
}

fn named(tag: &BytesStart<'_>, suite_file: String) -> TestFailure {
    let name = attribute(tag, b"name").unwrap_or_default();
    let class = attribute(tag, b"classname").filter(|class| !class.is_empty());
    TestFailure {
        name: match class {
            Some(class) if !name.starts_with(&*class) => format!("{class}.{name}"),
            _ => name,
        },
        file: attribute(tag, b"file").unwrap_or(suite_file),
        line: attribute(tag, b"line").and_then(|line| line.trim().parse().ok()),
        ..TestFailure::default()
    }
}

fn attribute(tag: &BytesStart<'_>, name: &[u8]) -> Option<String> {
    let mut attributes = tag.html_attributes();
    // The check for repeated names takes quadratic time.
    attributes.with_checks(false);
    let attribute = attributes.flatten().find(|it| it.key.local_name().as_ref() == name)?;
    let text = String::from_utf8_lossy(&attribute.value);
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
    fn excess_test_cases_are_only_counted() {
        let cases = "<testcase name=\"x\"/>".repeat(MAX_CASES as usize + 7);
        let tested = parse(&format!("<testsuite>{cases}</testsuite>")).unwrap();
        assert_eq!((tested.passed, tested.left_out), (MAX_CASES, 7));
    }
}
