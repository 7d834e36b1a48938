//! Patterns for entries that a save leaves out, with the syntax of `.gitignore`.

use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use crate::glob::{Globs, SearchCost, TooManyPatterns};

/// Patterns for entries that a save leaves out. If several patterns match, the last one decides. If
/// a directory is left out, its content is left out too.
///
/// The syntax is that of `.gitignore`:
/// - `*`, `?` and `[…]` match characters within a name, and `**` matches any number of directories.
/// - A pattern with a `/` before its end is relative to the saved directory.
/// - A pattern that ends with `/` only matches directories.
/// - A pattern that starts with `!` includes an entry again.
/// - A line that starts with `#` is a comment, and `\` escapes the next character.
#[derive(Clone, Debug, Default)]
pub struct Ignore {
    globs: Globs,
    /// The rule for each of the globs.
    rules: Vec<Rule>,
    always_ignored: Vec<Vec<u8>>,
}

#[derive(Clone, Debug)]
struct Rule {
    includes: bool,
    only_directories: bool,
}

impl Ignore {
    /// Parses the content of a `.gitignore` file.
    pub fn parse(text: &[u8]) -> Result<Ignore, TooManyPatterns> {
        Ignore::from_lines(text.split(|byte| *byte == b'\n'))
    }

    /// Parses the lines of a `.gitignore` file.
    pub fn from_lines(
        lines: impl Iterator<Item = impl AsRef<[u8]>>,
    ) -> Result<Ignore, TooManyPatterns> {
        let mut rules = Vec::new();
        let globs = Globs::new(lines.filter_map(|line| {
            let (rule, glob) = parse_line(line.as_ref())?;
            rules.push(rule);
            Some(glob)
        }))?;
        Ok(Ignore { globs, rules, always_ignored: Vec::new() })
    }

    /// Returns the estimated memory of the patterns, in bytes.
    pub fn memory_bytes(&self) -> usize {
        self.globs.memory_bytes()
    }

    /// Adds a path that is always ignored, even if an earlier negated pattern re-includes it. The
    /// path is relative to the saved directory.
    #[must_use]
    pub fn and(mut self, path: &Path) -> Ignore {
        let names: Vec<&[u8]> = path.iter().map(OsStrExt::as_bytes).collect();
        self.always_ignored.extend((!names.is_empty()).then(|| names.join(&b'/')));
        self
    }

    /// Returns `Some(true)` if the path is ignored, `Some(false)` if it is re-included, and `None`
    /// if no pattern matches. The last matching pattern wins. Patterns that match only a parent
    /// directory are not considered.
    pub fn decide(&self, path: &Path, is_directory: bool, cost: &mut SearchCost) -> Option<bool> {
        self.decide_bytes(path.as_os_str().as_bytes(), is_directory, cost)
    }

    /// Returns whether an entry is ignored. Its path is relative to the saved directory.
    pub(crate) fn leaves_out(
        &self,
        path: &Path,
        is_directory: bool,
        cost: &mut SearchCost,
    ) -> bool {
        !(self.rules.is_empty() && self.always_ignored.is_empty())
            && self.decide(path, is_directory, cost) == Some(true)
    }

    fn decide_bytes(&self, path: &[u8], is_directory: bool, cost: &mut SearchCost) -> Option<bool> {
        if self.always_ignored.iter().any(|ignored| ignored == path) {
            return Some(true);
        }
        let applies = |position: &usize| is_directory || !self.rules[*position].only_directories;
        let last = self.globs.matching(path, cost).into_iter().filter(applies).max()?;
        Some(!self.rules[last].includes)
    }
}

/// Returns the rule of a line, and its pattern for whole paths.
fn parse_line(line: &[u8]) -> Option<(Rule, Vec<u8>)> {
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
    let prefix: &[u8] = if from_top { b"" } else { b"**/" };
    Some((Rule { includes, only_directories }, [prefix, line].concat()))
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
            let found = Ignore::parse(patterns.as_bytes()).unwrap().leaves_out(
                Path::new(path),
                is_directory,
                &mut SearchCost::default(),
            );
            assert_eq!(found, left_out, "{patterns:?} {path:?}");
        }
    }

    #[test]
    fn added_paths_are_literal_and_cannot_be_included_again() {
        let ignore = Ignore::parse(b"!*").unwrap().and(Path::new("keys//[a]*/"));
        assert!(ignore.leaves_out(Path::new("keys/[a]*"), false, &mut SearchCost::default()));
        assert!(!ignore.leaves_out(Path::new("keys/a"), false, &mut SearchCost::default()));
    }
}
