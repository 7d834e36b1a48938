//! Recognizes error messages and source locations in the output of compilers and test runners.

use std::borrow::Cow;
use std::sync::LazyLock;

use regex::Regex;

/// How certain it is that a line describes the cause of a failure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Confidence {
    /// The line does not look like an error.
    #[default]
    None,
    /// The line contains a word such as `ERROR` or `FAILED`. It may be a heading, a summary, or a
    /// log message of a successful test.
    Keyword,
    /// The line has the format in which a known compiler or test runner describes an error.
    Diagnostic,
    /// The step itself has marked the line as an error.
    Marked,
}

/// The role of a line in an error message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Role {
    /// Ordinary text with no special role in an error message.
    #[default]
    Text,
    /// The line is empty, or only contains a tool's prefix or metadata, such as a test's duration.
    Blank,
    /// The line shows the expected or the actual value of a failed assertion.
    Comparison,
    /// The line names a file and a line number in the user's code.
    Location,
    /// The `-->` line in which the Rust compiler gives the location of the preceding error.
    RustLocation,
    /// The line begins a frame of a Python traceback in the user's code.
    PythonFrame,
    /// The line names the type of an exception. In Python, such a line ends a traceback.
    Exception,
    /// The line introduces a failed test, whose exception follows.
    FailedTest,
    /// The line is a row of a coverage table.
    Coverage,
}

/// The properties of a log line that determine whether it becomes a part of an excerpt.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LineKind {
    pub(crate) confidence: Confidence,
    pub(crate) role: Role,
    /// Whether the line begins with the type of an exception, after any indentation.
    pub(crate) names_exception: bool,
}

impl LineKind {
    /// Determines the kind of a line from its text.
    pub fn from_text(line: &str) -> LineKind {
        let line = remove_escape_sequences(line);
        if COVERAGE.is_match(&line) {
            return LineKind { role: Role::Coverage, ..LineKind::default() };
        }
        LineKind {
            confidence: find_confidence(&line),
            role: find_role(&line),
            names_exception: TEST_EXCEPTION.is_match(&line),
        }
    }

    /// Classifies a line for a step that marks its own errors, for example with `::error::`. Only
    /// the mark counts, and the text of the line is ignored.
    pub fn from_mark(is_marked: bool) -> LineKind {
        let confidence = if is_marked { Confidence::Marked } else { Confidence::None };
        LineKind { confidence, ..LineKind::default() }
    }

    /// Returns whether the line probably reports an error.
    pub fn is_error(self) -> bool {
        self.confidence != Confidence::None
    }
}

#[expect(clippy::disallowed_methods, reason = "all patterns are constants")]
fn compile(pattern: &str) -> Regex {
    Regex::new(pattern).expect("the pattern is a valid regular expression")
}

// The patterns use ASCII classes (`-u`), which compile much faster than Unicode classes.

static DIAGNOSTIC: LazyLock<Regex> = LazyLock::new(|| {
    compile(
        r"(?x-u)
        # GCC, Clang, javac, mypy, TypeScript, C-sharp, and the linker
          [\w)] : \d+ (?: :\d+ )? (?: : | \x20- ) \x20 (?: fatal\x20 )? error \b
        | \( \d+ , \d+ \): \x20 error \x20 | undefined \x20 reference \x20 to
        # Native steps
        | \x20 \( step/ [a-z-]+ \) $
        # Rust
        | ^ error \[ E\d+ \]: | panicked \x20 at
        # Go
        | ^ [\w./-]+ \.go :\d+ :\d+ :\x20 | ^ \s* --- \x20 FAIL | ^ panic:
        # pytest
        | ^ E \x20{3,} [[:graph:]]
        # Jest
        | ^ \s+ (?u:●) \x20
        # Node.js
        | ^ \s* AssertionError \x20 \[ERR_ASSERTION\]:
        # uvu
        | ^ \x20{3} FAIL \x20{2} (?u:.*) \x22 $
        # Maven
        | ^ \[ERROR\] \x20 [[:graph:]]+ :\[ \d+ , \d+ \] | <<< \x20 (?: FAILURE | ERROR ) !
        # RSpec, PHPUnit, and the Test Anything Protocol
        | ^ \s* Failure/Error: | ^ Failed \x20 asserting | ^ \s* not \x20 ok \b",
    )
});

/// Matches headings in test output that look like errors but are not.
static HEADING: LazyLock<Regex> = LazyLock::new(|| {
    compile(r"● (?:Console|(?:Validation|Deprecation) Warning)|Tests run: |not ok .*# TODO")
});

static KEYWORD: LazyLock<Regex> = LazyLock::new(|| {
    compile(
        r"(?x-u)
        (?i: \b (?: error | fatal ) (?: \[ [a-z]*\d+ \] )? : (?: \s | \w | $ ) )
        | \b ERROR \b | \b FAILED \b | \b FATAL \b | \b FAIL \b
        | Traceback \x20 \( | \b \w* (?: Error | Exception ) : \x20
        | npm \x20 ERR! | Segmentation \x20 fault | core \x20 dumped | command \x20 not \x20 found",
    )
});

static SUCCESS: LazyLock<Regex> = LazyLock::new(|| {
    compile(
        r"(?x-u)
        (?i: \b (?: 0 | no ) \x20 (?: errors? | fail | failed | failures? | fatal ) \b
           | \b (?: errors? | fail | failed | failures? ) [:=] \x20* 0 \b )
        | \.\.\. \x20 ok $ | \b PASSED \b | ^ \s* (?: (?u:[✓✔]) | ok \x20 \d )",
    )
});

fn find_confidence(line: &str) -> Confidence {
    if DIAGNOSTIC.is_match(line) && !HEADING.is_match(line) {
        Confidence::Diagnostic
    } else if KEYWORD.is_match(line) && !SUCCESS.is_match(line) {
        Confidence::Keyword
    } else {
        Confidence::None
    }
}

static LOCATION: LazyLock<Regex> =
    LazyLock::new(|| compile(r"(?-u)\w\.[A-Za-z]{1,5}(?::\[?\d+|\(\d+,\d+\))"));

static PYTHON_FRAME: LazyLock<Regex> =
    LazyLock::new(|| compile(r#"^ +File ".+", line [0-9]+|^[^ ]+\.py:[0-9]+: in "#));

static EXCEPTION: LazyLock<Regex> =
    LazyLock::new(|| compile(r"(?-u)^(?:E {3,}|[\w.]*(?:Error|Exception)(?::|$))"));

static TEST_EXCEPTION: LazyLock<Regex> =
    LazyLock::new(|| compile(r"(?-u)^ *[\w.\\]*(?:Error|Exception)(?: \[\w+\])?: "));

static FAILED_TEST: LazyLock<Regex> = LazyLock::new(|| {
    compile(
        r"(?x-u)
        # Vitest, for a test and for a file. Jest's heading of a file has neither ending.
          ^ \x20 FAIL \x20{2} (?u:.*) \x20 [>\[] \x20
        # Mocha
        | ^ \x20{2} \d+ \x20 failing $
        # Node.js
        | ^ \s* (?u:✖ .*) \d ms \) $
        # PHPUnit
        | ^ \d+ \) \x20 [\w\\]+ :: \w",
    )
});

static COVERAGE: LazyLock<Regex> = LazyLock::new(|| {
    compile(
        r"(?x-u)
        # Istanbul (Jest, Vitest, c8 and nyc) and Node.js
          (?: \| \x20+ [\d.]+ \x20 ){3} \| | ^ -+ (?: \| -+ ){4,} $
        # coverage.py
        | ^ [[:graph:]]+ \.py (?: \x20+ \d+ ){2,4} \x20+ [\d.]+ %
        # Go
        | ^ [[:graph:]]+ \.go : \d+ : \t+ \w+ \t+ [\d.]+ % $",
    )
});

/// Matches stack frames that belong to a library or a language runtime.
static LIBRARY: LazyLock<Regex> = LazyLock::new(|| {
    compile(
        r"(?x-u)
        node_modules/ | node:internal | /lib/python\d | -packages/ | <frozen\x20 | /gems/ | /vendor/
        | /rustc/ | /go/src/(?: runtime | testing )/ | /pkg/mod/
        | at \x20 (?: org\.junit | junit | org\.opentest4j | org\.assertj | org\.hamcrest | java | jdk ) \.",
    )
});

/// Matches the lines of a YAML block in the Test Anything Protocol that do not describe the error,
/// and the legend of Vitest's diffs.
static METADATA: LazyLock<Regex> = LazyLock::new(|| {
    compile(
        r"^ +(?:---|\.\.\.|error: \|-|(?:duration_ms|failureType): .*|type: 'test')$|^(?:- Expected|\+ Received)$",
    )
});

static COMPARISON: LazyLock<Regex> = LazyLock::new(|| {
    compile(
        r"(?x-u)
          ^ \s* (?i: expected | actual | received | left | right | got | want ) \s* : \s
        | ^ \s* [[:graph:]]+ \x20 !==? \x20 [[:graph:]]+ $ | ' \x20 !==? \x20 '
        # A diff. The commands that a shell traces are not indented.
        | ^ \s+ [+-] \x20
        # The diffs of Mocha and uvu
        | ^ \x20{6,} (?: \+{1,2} | -{1,2} ) [[:graph:]--[+-]]",
    )
});

fn find_role(line: &str) -> Role {
    let text = line.trim();
    if text.is_empty() || text == "E" || METADATA.is_match(line) {
        Role::Blank
    } else if text.starts_with("--> ") {
        Role::RustLocation
    } else if EXCEPTION.is_match(line) {
        Role::Exception
    } else if FAILED_TEST.is_match(line) {
        Role::FailedTest
    } else if LIBRARY.is_match(line) {
        Role::Text
    } else if PYTHON_FRAME.is_match(line) {
        Role::PythonFrame
    } else if LOCATION.is_match(line) {
        Role::Location
    } else if COMPARISON.is_match(line) {
        Role::Comparison
    } else {
        Role::Text
    }
}

static ESCAPE_SEQUENCES: LazyLock<Regex> =
    LazyLock::new(|| compile(r"\x1b(?:\[[0-?]*[ -/]*[@-~]|\][^\x07\x1b]*(?:\x07|\x1b\\)?|.)"));

/// Removes escape sequences from a text, such as colours.
pub fn remove_escape_sequences(text: &str) -> Cow<'_, str> {
    if text.contains('\x1b') { ESCAPE_SEQUENCES.replace_all(text, "") } else { Cow::Borrowed(text) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_lines_are_recognized() {
        for line in [
            "error[E0308]: mismatched types",
            "\u{1b}[1m\u{1b}[91merror\u{1b}[0m: could not compile",
            "thread 'x' panicked at src/lib.rs:1:1:",
            "Traceback (most recent call last):",
            "ValueError: no",
            "FAILED tests/test_a.py::test_b",
            "--- FAIL: TestX (0.00s)",
            "shop:test: 3 FAIL sums prices",
            "[ERROR] Failed to execute goal",
            "fatal: not a git repository",
            "sh: 1: foo: command not found",
            "java.lang.IllegalStateException: no",
            "src/a.ts(3,7): error TS2322: Type 'string' is not assignable to type 'number'.",
        ] {
            assert!(LineKind::from_text(line).is_error(), "{line}");
        }
        for line in [
            "test result: ok. 12 passed; 0 failed; 0 ignored",
            "test error::is_shown ... ok",
            "error: 0, warnings: 3",
            "Build finished with 0 errors",
            "ERROR count: no errors",
            "not ok 4 - rounds # TODO",
            "# FAIL:  0",
            "ok 3 - prints FAIL for a wrong total",
            " ERROR.js |     100 |      100 |     100 |     100 |",
            "terrors: of the deep",
            "Downloading error-chain v0.12",
        ] {
            assert!(!LineKind::from_text(line).is_error(), "{line}");
        }
    }
}
