//! Finds the file of the repository and the line at which a test has failed.

use crate::check_output::FailedTest;

/// The directories with the code of dependencies, which stack traces also mention.
const DEPENDENCY_DIRECTORIES: [&str; 4] = ["node_modules", "site-packages", "vendor", ".cargo"];
/// The largest line number that GitHub stores.
const MAX_LINE: u32 = i32::MAX.unsigned_abs();

/// Returns the path and the line of a failed test. A place in the message takes precedence, because
/// it names the failed assertion, and many reports have no other.
pub(crate) fn locate_test(test: &FailedTest) -> Option<(&str, u32)> {
    let is_separator = |c: char| c.is_whitespace() || "()[]<>'\",".contains(c);
    let mut places = test.message.split(is_separator).filter_map(parse_place);
    let (path, line) = match test.file.as_deref().and_then(to_repository_path) {
        Some(file) => {
            places.find(|(path, _)| *path == file).unwrap_or((file, test.line.unwrap_or(1)))
        }
        // Without a directory, the word could be a host with a port.
        None => places.find(|(path, _)| path.contains('/'))?,
    };
    Some((path, line.clamp(1, MAX_LINE)))
}

/// Parses a word such as `src/cart.rs:12:5`.
fn parse_place(word: &str) -> Option<(&str, u32)> {
    let mut parts = word.trim_start_matches("file://").split(':');
    let path = to_repository_path(parts.next()?)?;
    let (_, extension) = path.rsplit_once('.')?;
    let line = parts.next()?.parse().ok()?;
    let is_source = extension.chars().all(|c| c.is_ascii_alphabetic())
        && !path.split('/').any(|part| DEPENDENCY_DIRECTORIES.contains(&part));
    is_source.then_some((path, line))
}

/// Converts a path in a step to a path in the repository, which is assumed to fill a workspace and
/// to be the working directory.
fn to_repository_path(path: &str) -> Option<&str> {
    let path = match path.strip_prefix("/workspace/") {
        Some(rest) => rest.split_once('/')?.1,
        None => path.trim_start_matches("./"),
    };
    let is_plain = path.split('/').all(|part| !matches!(part, "" | "." | ".."));
    (is_plain && !path.contains(char::is_control)).then_some(path)
}
