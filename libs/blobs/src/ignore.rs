//! Patterns for entries that a save leaves out, with the syntax of `.gitignore`.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use crate::save::join_path;

/// Patterns for entries that a save leaves out. If several patterns match, the last one decides. If
/// a directory is left out, its content is left out too.
///
/// The syntax is that of `.gitignore`:
/// - `*`, `?` and `[…]` match characters within a name, and `**` matches any number of directories.
/// - A pattern with a `/` before its end is relative to the saved directory.
/// - A pattern that ends with `/` only matches directories.
/// - A pattern that starts with `!` includes an entry again.
/// - A line that starts with `#` is a comment, and `\` escapes the next character.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ignore(Vec<Pattern>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Pattern {
    includes: bool,
    only_directories: bool,
    /// The pattern split into path components, one glob each. `**` counts as a component.
    names: Vec<Vec<u8>>,
}

impl Ignore {
    /// Parses the content of a `.gitignore` file.
    pub fn parse(text: &[u8]) -> Ignore {
        Ignore(text.split(|byte| *byte == b'\n').filter_map(parse_pattern).collect())
    }

    /// Adds a path that is always ignored, even if an earlier negated pattern re-includes it. The
    /// path is relative to the saved directory.
    #[must_use]
    pub fn and(mut self, path: &Path) -> Ignore {
        let plain = |name: &OsStr| {
            let escaped =
                |byte: &u8| if b"*?[]\\".contains(byte) { vec![b'\\', *byte] } else { vec![*byte] };
            name.as_encoded_bytes().iter().flat_map(escaped).collect()
        };
        let names: Vec<Vec<u8>> = path.iter().map(plain).collect();
        if !names.is_empty() {
            self.0.push(Pattern { includes: false, only_directories: false, names });
        }
        self
    }

    /// Returns `Some(true)` if the path is ignored, `Some(false)` if it is re-included, and `None`
    /// if no pattern matches. The last matching pattern wins. Patterns that match only a parent
    /// directory are not considered.
    pub fn decide(&self, path: &Path, is_directory: bool) -> Option<bool> {
        self.last_match(path.as_os_str().as_bytes(), is_directory).map(|pattern| !pattern.includes)
    }

    /// Returns whether the entry `name` is ignored. `dir` is the path of its parent, relative to
    /// the saved directory.
    pub(crate) fn leaves_out(&self, dir: &[u8], name: &[u8], is_directory: bool) -> bool {
        let path = || join_path(dir, name);
        !self.0.is_empty()
            && self.last_match(&path(), is_directory).is_some_and(|pattern| !pattern.includes)
    }

    fn last_match(&self, path: &[u8], is_directory: bool) -> Option<&Pattern> {
        if self.0.is_empty() {
            return None;
        }
        let path: Vec<&[u8]> = path.split(|byte| *byte == b'/').collect();
        let is_matching = |it: &&Pattern| {
            (is_directory || !it.only_directories) && matches_path(&it.names, &path)
        };
        self.0.iter().rev().find(is_matching)
    }
}

fn parse_pattern(line: &[u8]) -> Option<Pattern> {
    let mut line = line.strip_suffix(b"\r").unwrap_or(line);
    while let Some(shorter) = line.strip_suffix(b" ").filter(|it| !it.ends_with(b"\\")) {
        line = shorter;
    }
    if line.starts_with(b"#") {
        return None;
    }
    let (includes, line) = line.strip_prefix(b"!").map_or((false, line), |rest| (true, rest));
    let (only_directories, line) = line.strip_suffix(b"/").map_or((false, line), |it| (true, it));
    let from_top = line.contains(&b'/');
    let line = line.strip_prefix(b"/").unwrap_or(line);
    if line.is_empty() {
        return None;
    }
    let anywhere = (!from_top).then(|| b"**".to_vec());
    let names = line.split(|byte| *byte == b'/').map(<[u8]>::to_vec);
    Some(Pattern { includes, only_directories, names: anywhere.into_iter().chain(names).collect() })
}

fn matches_path(names: &[Vec<u8>], path: &[&[u8]]) -> bool {
    match names.split_first() {
        None => path.is_empty(),
        // At the end of a pattern, `**` matches the content of a directory, but not the directory
        // itself.
        Some((any, [])) if any == b"**" => !path.is_empty(),
        Some((any, rest)) if any == b"**" => {
            (0..=path.len()).any(|skipped| matches_path(rest, &path[skipped..]))
        }
        Some((name, rest)) => path
            .split_first()
            .is_some_and(|(first, left)| matches_name(name, first) && matches_path(rest, left)),
    }
}

fn matches_name(mut pattern: &[u8], mut name: &[u8]) -> bool {
    // The state after the last `*`: the rest of the pattern, and the rest of the name from which
    // the `*` may match one more byte.
    let mut star: Option<(&[u8], &[u8])> = None;
    loop {
        if let Some(rest) = pattern.strip_prefix(b"*") {
            pattern = rest;
            star = Some((rest, name));
            continue;
        }
        let next = match (name.split_first(), pattern.is_empty()) {
            (None, true) => return true,
            (Some((byte, left)), false) => match_byte(pattern, *byte).map(|rest| (rest, left)),
            _ => None,
        };
        (pattern, name) = match (next, star) {
            (Some(next), _) => next,
            (None, Some((rest, [_, left @ ..]))) => {
                star = Some((rest, left));
                (rest, left)
            }
            (None, _) => return false,
        };
    }
}

/// Matches a byte with the first element of a pattern. Returns the rest of the pattern, or `None`
/// if the byte does not match.
fn match_byte(pattern: &[u8], byte: u8) -> Option<&[u8]> {
    match pattern {
        [b'?', rest @ ..] => Some(rest),
        [b'\\', wanted, rest @ ..] => (*wanted == byte).then_some(rest),
        [b'[', class @ ..] if class.iter().skip(1).any(|it| *it == b']') => {
            let (not, class) = match class {
                [b'!' | b'^', rest @ ..] => (true, rest),
                _ => (false, class),
            };
            // A bracket that comes first in a class is a normal character.
            let end = class.iter().skip(1).position(|it| *it == b']')? + 1;
            let (mut set, rest) = (&class[..end], &class[end + 1..]);
            let mut found = false;
            while let Some((first, left)) = set.split_first() {
                let (last, left) = match left {
                    [b'-', last, left @ ..] => (last, left),
                    _ => (first, left),
                };
                found |= (*first..=*last).contains(&byte);
                set = left;
            }
            (found != not).then_some(rest)
        }
        [wanted, rest @ ..] => (*wanted == byte).then_some(rest),
        [] => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_like_in_git() {
        for (patterns, path, left_out) in [
            ("target", "target/", true),
            ("target", "deep/er/target", true),
            ("target/", "target", false),
            ("/target/", "deep/target/", false),
            ("/target/", "target/", true),
            ("deep/*.o", "deep/a.o", true),
            ("deep/*.o", "deep/er/a.o", false),
            ("deep/*.o", "more/deep/a.o", false),
            ("deep/**/a.o", "deep/a.o", true),
            ("deep/**/a.o", "deep/x/y/a.o", true),
            ("**/er/a", "deep/er/a", true),
            ("deep/**", "deep/", false),
            ("deep/**", "deep/er", true),
            ("*.log\n!keep.log", "a/keep.log", false),
            ("*.log\n!keep.log", "a/other.log", true),
            ("!keep.log\n*.log", "keep.log", true),
            ("# a\n\n  \n/\n!", "a", false),
            ("\\#a", "#a", true),
            ("a?c", "abc", true),
            ("a?c", "ac", false),
            ("*a*b*c", "xxaxxbxbxc", true),
            ("*a*b*c", "xxaxxbxbx", false),
            ("[a-c]x", "bx", true),
            ("[!a-c]x", "bx", false),
            ("[]x]", "]", true),
            ("[", "[", true),
            ("[]", "[]", true),
            ("a \r", "a", true),
            ("a\\ ", "a ", true),
        ] {
            let (path, is_directory) =
                path.strip_suffix('/').map_or((path, false), |path| (path, true));
            let (dir, name) = path.rsplit_once('/').unwrap_or(("", path));
            let found = Ignore::parse(patterns.as_bytes()).leaves_out(
                dir.as_bytes(),
                name.as_bytes(),
                is_directory,
            );
            assert_eq!(found, left_out, "{patterns:?} {path:?}");
        }
    }
}
