//! Finds the file of the repository and the line at which a test has failed.
//!
//! A wrong place is worse than none, so only stack frames count. Other text can quote any path.

/// The directories with the code of dependencies, which stack traces also mention.
const DEPENDENCY_DIRECTORIES: [&str; 5] =
    ["node_modules", "site-packages", "dist-packages", "vendor", ".cargo"];
/// The words before the place in the stack frames of Node.js, Vitest, `RSpec`, Ruby and Testify.
const FRAME_PREFIXES: [&str; 5] = ["at ", "\u{276f} ", "# ", "from ", "Error Trace:"];
/// The maximum length in bytes of a path in a message.
const MAX_PATH_BYTES: usize = 400;

/// Returns the path in the repository and the line of the first stack frame in the message of a failed
/// test. If the report names the test's `file`, only frames in this file count. It is otherwise empty.
pub fn locate_failure<'a>(file: &str, message: &'a str) -> Option<(&'a str, u32)> {
    let mut places = message.lines().filter_map(parse_frame);
    if file.is_empty() {
        places.find(Place::is_unambiguous)
    } else {
        let file = to_repository_path(file)?;
        places.find(|place| place.path == file)
    }
    .map(|place| (place.path, place.line))
}

/// Converts a path in a step to a path in the repository, which is assumed to fill a workspace and
/// to be the working directory.
pub fn to_repository_path(path: &str) -> Option<&str> {
    let path = match path.strip_prefix("/workspace/") {
        Some(rest) => rest.split_once('/')?.1,
        None => path.trim_start_matches("./"),
    };
    let is_plain = path.split('/').all(|part| !matches!(part, "" | "." | ".."));
    (is_plain && !path.contains(char::is_control)).then_some(path)
}

/// A place such as `src/cart.rs:12:5`.
struct Place<'a> {
    path: &'a str,
    line: u32,
    /// Whether the message gives the path with a directory.
    has_directory: bool,
    /// The text after the colon that follows the line number.
    rest: Option<&'a str>,
}

impl Place<'_> {
    /// Returns whether the path starts in the working directory. A name without a directory could be a
    /// host with a port, and Go and Java omit the directory of every file.
    fn is_unambiguous(&self) -> bool {
        let Some((stem, extension)) = self.path.rsplit_once('.') else { return false };
        if self.has_directory {
            return extension.chars().all(|c| c.is_ascii_alphabetic());
        }
        match extension {
            "py" | "rb" => self.rest.is_some() && !stem.contains('.'),
            "rs" => self.rest.is_some_and(|rest| rest.starts_with(|c: char| c.is_ascii_digit())),
            // Other names can be modules of the runtime, such as `events.js`.
            "js" | "jsx" | "mjs" | "cjs" | "ts" | "tsx" => {
                matches!(stem.rsplit_once('.'), Some((_, "test" | "spec")))
            }
            _ => false,
        }
    }
}

/// Parses a line that begins with a place, or that has one where a stack frame does.
fn parse_frame(text: &str) -> Option<Place<'_>> {
    let text = text.trim_start();
    let text = match FRAME_PREFIXES.iter().find_map(|prefix| text.strip_prefix(prefix)) {
        Some(frame) if text.starts_with("at ") => {
            frame.split_once(" (").map_or(frame, |(_, place)| place)
        }
        Some(frame) => frame,
        None if text.starts_with("thread '") => text.split_once(" panicked at ")?.1,
        None => text,
    };
    let mut parts = text.trim().trim_start_matches("file://").splitn(3, ':');
    let written = parts.next().filter(|path| path.len() <= MAX_PATH_BYTES)?;
    let line = parts.next()?.trim_end_matches(')').parse().ok()?;
    let path = to_repository_path(written)?;
    let is_source = path.chars().all(|c| c.is_alphanumeric() || "/._-@+".contains(c))
        && !path.split('/').any(|part| DEPENDENCY_DIRECTORIES.contains(&part));
    let has_directory = written.contains('/');
    is_source.then(|| Place { path, line, has_directory, rest: parts.next() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_frame_in_the_repository_is_the_place() {
        let node = "at f (/workspace/s/node_modules/a/b.js:1:2)\nat file:///workspace/s/a.js:5:13";
        for (message, expected) in [
            (node, ("a.js", 5)),
            ("  at Object.<anonymous> (sum.test.js:4:21)", ("sum.test.js", 4)),
            (" \u{276f} src/sum.test.ts:4:21", ("src/sum.test.ts", 4)),
            ("thread 'a' panicked at src/lib.rs:10:5:", ("src/lib.rs", 10)),
            ("E  assert 'src/a.c:1: x' == ''\n\ntest_top.py:2: AssertionError", ("test_top.py", 2)),
            ("tests/a.py:10: \n/usr/lib/json/decoder.py:353: Error", ("tests/a.py", 10)),
            ("# ./spec/a_spec.rb:7:in `block (2 levels)'", ("spec/a_spec.rb", 7)),
            ("a_test.go:9:\n\tError Trace:\t/workspace/s/b/a_test.go:9", ("b/a_test.go", 9)),
        ] {
            assert_eq!(locate_failure("", message), Some(expected), "{message}");
        }
    }

    #[test]
    fn an_uncertain_place_is_ignored() {
        for message in [
            "    cart_test.go:14: got 1, want 2",
            "\tat com.acme.CartTest.total(CartTest.java:12)",
            "\tat java.base/java.util.ArrayList.forEach(ArrayList.java:1511)",
            "    at emit (events.js:198:13)",
            "    at f (/workspace/s/my tests/a.js:1:2)",
            "expected the output src/a.c:3: error",
            "shop.rs:443: refused\ndb.com.py:5432: refused\nhttp://db.test:80/a",
            "../b/c.py:4: in f\ntests/***.py:4: in f",
        ] {
            assert_eq!(locate_failure("", message), None, "{message}");
        }
    }

    #[test]
    fn the_file_of_the_report_selects_the_frame() {
        let message = "lib/b.py:7: in f\na.py:9: AssertionError";
        assert_eq!(locate_failure("/workspace/source/a.py", message), Some(("a.py", 9)));
        assert_eq!(locate_failure("c.py", message), None);
        assert_eq!(locate_failure("/usr/lib/a.py", message), None);
    }
}
