//! Matches paths with the wildcards of `.gitignore`, for ignore files, artifacts and test reports.
//!
//! `*`, `?` and `[…]` match bytes within a name, including a leading dot. `**` matches any number of
//! directories, and `\` escapes the next character. No pattern is invalid: braces, an unclosed `[`
//! and a final `\` are normal characters. The crate `globset` does the matching, after the patterns
//! were translated to its syntax.

use std::collections::BTreeMap;

use globset::{Candidate, Glob, GlobBuilder, GlobSet};

/// The limit for the total cost of a set of patterns. A literal pattern costs its length in bytes.
const MAX_COST: usize = 1 << 20;
/// The cost of each byte of a pattern with wildcards, which becomes a regular expression.
const WILDCARD_BYTE_COST: usize = 32;
/// The minimum cost of a pattern with wildcards.
const MIN_WILDCARD_COST: usize = 1 << 10;
/// The number of patterns that share one regular expression. Its memory grows with the square of
/// this number, but each expression also has a cache of up to 10 MiB.
const BATCH_SIZE: usize = 64;

/// The error for patterns that would need too much time or memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "too many or too long patterns: the limit is 1 MiB, or 1,024 patterns and 32 KiB with wildcards"
)]
pub struct TooManyPatterns;

/// A list of compiled patterns.
#[derive(Clone, Debug, Default)]
pub struct Globs {
    batches: Vec<Batch>,
    cost: usize,
}

#[derive(Clone, Debug)]
struct Batch {
    globs: GlobSet,
    /// The position of each glob in the list of all patterns.
    positions: Vec<usize>,
    /// True if the patterns are not valid UTF-8. `globset` only accepts UTF-8, so these patterns and
    /// the paths that they are compared with are decoded as Latin-1.
    is_latin1: bool,
}

impl Globs {
    /// Compiles patterns, each of which must match a whole path.
    pub fn new(
        patterns: impl IntoIterator<Item = impl AsRef<[u8]>>,
    ) -> Result<Globs, TooManyPatterns> {
        let mut kinds: BTreeMap<(bool, bool), Vec<(usize, Glob)>> = BTreeMap::new();
        let mut budget = MAX_COST;
        for (position, pattern) in patterns.into_iter().enumerate() {
            let pattern = pattern.as_ref();
            let is_literal = is_literal(pattern);
            let wildcard_cost = (pattern.len() * WILDCARD_BYTE_COST).max(MIN_WILDCARD_COST);
            let cost = if is_literal { pattern.len() } else { wildcard_cost };
            budget = budget.checked_sub(cost).ok_or(TooManyPatterns)?;
            let utf8 = str::from_utf8(pattern);
            let mut text = utf8.map_or_else(|_| translate(&decode_latin1(pattern)), translate);
            if !is_literal {
                // Otherwise, each pattern with a file extension gets its own regular expression.
                text.push_str("{}");
            }
            let glob = GlobBuilder::new(&text).literal_separator(true).build();
            let glob = glob.map_err(|_| TooManyPatterns)?;
            kinds.entry((is_literal, utf8.is_err())).or_default().push((position, glob));
        }
        let mut batches = Vec::new();
        for ((is_literal, is_latin1), globs) in kinds {
            for batch in globs.chunks(if is_literal { usize::MAX } else { BATCH_SIZE }) {
                let globs = GlobSet::new(batch.iter().map(|(_, glob)| glob));
                let positions = batch.iter().map(|(position, _)| *position).collect();
                batches.push(Batch {
                    globs: globs.map_err(|_| TooManyPatterns)?,
                    positions,
                    is_latin1,
                });
            }
        }
        Ok(Globs { batches, cost: MAX_COST - budget })
    }

    /// Returns the cost of the patterns, which roughly follows their memory. It is at most 1 MiB.
    pub fn cost(&self) -> usize {
        self.cost
    }

    /// Returns the positions of the patterns that match a path, in any order.
    pub fn matching(&self, path: &[u8]) -> impl Iterator<Item = usize> {
        self.batches.iter().flat_map(move |batch| {
            let decoded = batch.is_latin1.then(|| decode_latin1(path));
            let path = Candidate::from_bytes(decoded.as_ref().map_or(path, String::as_bytes));
            batch.globs.matches_candidate(&path).into_iter().map(|index| batch.positions[index])
        })
    }
}

/// Returns whether a pattern is a fixed path, or a fixed name in any directory.
fn is_literal(pattern: &[u8]) -> bool {
    let name =
        pattern.strip_prefix(b"**/").filter(|name| !name.is_empty() && !name.contains(&b'/'));
    !pattern.is_empty() && !name.unwrap_or(pattern).iter().any(|byte| b"*?[".contains(byte))
}

fn decode_latin1(bytes: &[u8]) -> String {
    bytes.iter().copied().map(char::from).collect()
}

/// Translates a pattern to a valid glob of `globset`.
fn translate(pattern: &str) -> String {
    let mut names: Vec<String> = pattern.split('/').map(translate_name).collect();
    // A final `**` matches the content of a directory, but not the directory itself.
    if names.last().is_some_and(|name| name == "**") {
        names.push("*".to_owned());
    }
    names.join("/")
}

fn translate_name(name: &str) -> String {
    let name: Vec<char> = name.chars().collect();
    let mut rest = &name[..];
    let mut glob = String::new();
    while let [first, after @ ..] = rest {
        rest = after;
        match (first, after) {
            ('*' | '?', _) => glob.push(*first),
            ('\\', [escaped, after @ ..]) => {
                glob.extend(['\\', *escaped]);
                rest = after;
            }
            ('[', _) => {
                let (class, after) = translate_class(after).unwrap_or(("\\[".to_owned(), after));
                glob.push_str(&class);
                rest = after;
            }
            _ => glob.extend(['\\', *first]),
        }
    }
    glob
}

/// Translates the character class after a `[`, and returns it with the rest of the name. Returns
/// `None` if the class is not closed.
///
/// The result lists the members, because `globset` rejects classes such as `[a-z-_]` and `[z-a0]`.
fn translate_class(text: &[char]) -> Option<(String, &[char])> {
    let (start, text) = match text {
        ['!' | '^', rest @ ..] => ("[!", rest),
        _ => ("[", text),
    };
    // A bracket that comes first in a class is a member.
    let end = text.iter().skip(1).position(|c| *c == ']')? + 1;
    let mut members = &text[..end];
    let mut ranges = Vec::new();
    while let [first, '-', last, rest @ ..] | [first @ last, rest @ ..] = members {
        ranges.push(*first..=*last);
        members = rest;
    }
    let is_member = |c: &char| ranges.iter().any(|range| range.contains(c));
    let mut class = start.to_owned();
    // `]` must be first, and `-` last. The slash never matches, and keeps `!` from being first.
    class.extend(Some(']').filter(is_member).into_iter().chain(['/']));
    class.extend(('\x01'..='\x7f').filter(|c| !matches!(c, ']' | '-')).filter(is_member));
    for range in ranges.iter().filter(|range| !range.is_empty() && !range.end().is_ascii()) {
        class.extend(['\u{80}'.max(*range.start()), '-', *range.end()]);
    }
    class.extend(Some('-').filter(is_member).into_iter().chain([']']));
    Some((class, &text[end + 1..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_match(pattern: impl AsRef<[u8]>, path: impl AsRef<[u8]>) -> bool {
        Globs::new([pattern]).unwrap().matching(path.as_ref()).next().is_some()
    }

    #[test]
    fn unusual_patterns_are_valid() {
        for (pattern, matching, other) in [
            ("{a,b}", "{a,b}", "a"),
            ("*}", "a}", "a"),
            ("a\\", "a\\", "a"),
            ("a\\/*", "a\\/b", "a/b"),
            ("\\*", "*", "a"),
            ("*", ".hidden", "a/b"),
            ("a**b", "a.b", "a/b"),
            ("a/**", "a/b/c", "a"),
            ("[a/b]", "[a/b]", "a"),
            ("a[!b]c", "a-c", "a/c"),
            ("[a-z-_]", "-", "A"),
            ("[z-a0]", "0", "z"),
            ("[z-a!]", "!", "b"),
            ("[]-]", "]", "a"),
            ("[\\]", "\\", "]"),
            ("[é][é]", "é", "ee"),
            ("*.é", "a\n.é", "a.e"),
        ] {
            assert!(is_match(pattern, matching), "{pattern} {matching}");
            assert!(!is_match(pattern, other), "{pattern} {other}");
        }
    }

    #[test]
    fn names_and_patterns_need_not_be_utf8() {
        assert!(is_match("caf?.*", b"caf\xe9.\xff"));
        assert!(is_match(b"**/caf\xe9*", b"\xff/caf\xe9.txt"));
        assert!(!is_match(b"caf\xe9", b"caf\xe8") && !is_match(b"caf\xe9", "café"));
    }

    #[test]
    fn the_number_and_the_length_of_patterns_are_limited() {
        let numbered =
            |count, end| Globs::new((0..count).map(|number| format!("**/{number}{end}")));
        assert_eq!(numbered(1024, ".*").unwrap().matching(b"a/1000.o").collect::<Vec<_>>(), [1000]);
        assert_eq!(numbered(1025, ".*").unwrap_err(), TooManyPatterns);
        assert_eq!(numbered(5000, ".o").unwrap().matching(b"4000.o").collect::<Vec<_>>(), [4000]);
        assert!(!is_match("?".repeat(32 << 10), "a"));
        assert!(Globs::new(["?".repeat(33 << 10)]).is_err());
        assert!(Globs::new(std::iter::repeat("a".repeat(100_000))).is_err());
    }

    #[test]
    fn repeated_wildcards_do_not_take_exponential_time() {
        assert!(!is_match("**/a/".repeat(40) + "b", "a/".repeat(100) + "c"));
    }
}
