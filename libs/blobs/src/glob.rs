//! Matches paths with the wildcards of `.gitignore`, for ignore files, artifacts and test reports.
//!
//! `*`, `?` and `[…]` match bytes within a name, including a leading dot. `**` matches any number of
//! directories, and `\` escapes the next character. No pattern is invalid: braces, an unclosed `[`
//! and a final `\` are normal characters.
//!
//! Steps and cloned repositories control both the patterns and the paths. The crate `globset` is not
//! used, because it neither reports its work nor limits the total size of its caches.

use std::collections::HashMap;

use tenon_limits::{Bytes, Count, Limit, LimitExceeded};

/// The limit for the total size of a set of patterns.
const MAX_SIZE: usize = 1 << 20;
/// The minimum size of a literal pattern, which otherwise counts with its length in bytes.
const MIN_LITERAL_SIZE: usize = 16;
/// The size of each byte of a pattern with wildcards, which can be compared with each byte of a path.
const WILDCARD_BYTE_SIZE: usize = 32;
/// The minimum size of a pattern with wildcards.
const MIN_WILDCARD_SIZE: usize = 1 << 10;
/// The distance in bytes up to which the `]` of a class is searched.
const MAX_CLASS_BYTES: usize = 512;
/// The estimated memory in bytes of a compiled pattern, and of each of its bytes.
const PATTERN_MEMORY: usize = 256;
const PATTERN_BYTE_MEMORY: usize = 48;

/// The error for patterns that would need too much time or memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "too many or too long patterns: the limit is {}, or {} patterns and {} with wildcards",
    Bytes(MAX_SIZE as u64),
    Count((MAX_SIZE / MIN_WILDCARD_SIZE) as u64),
    Bytes((MAX_SIZE / WILDCARD_BYTE_SIZE) as u64)
)]
pub struct TooManyPatterns;

pub const MAX_SEARCH_COST: Limit = Limit::count("a search", 1_000_000_000, "comparisons")
    .with_advice("use fewer or simpler patterns, or fewer files");

/// Counts the work of a search with patterns. One unit is the comparison of one byte.
#[derive(Clone, Copy, Debug, Default)]
pub struct SearchCost(pub(crate) u64);

impl SearchCost {
    /// Adds other work of the search.
    pub fn add(&mut self, units: u64) {
        self.0 += units;
    }

    /// Fails if the search must end.
    pub fn check(self) -> Result<(), LimitExceeded> {
        MAX_SEARCH_COST.check(self.0)
    }
}

/// A list of compiled patterns.
#[derive(Clone, Debug, Default)]
pub struct Globs {
    patterns: Vec<Box<[Name]>>,
    /// The positions of the patterns that end with a literal name, by this name.
    by_last_name: HashMap<Vec<u8>, Vec<usize>>,
    /// The positions of all other patterns.
    others: Vec<usize>,
    memory_bytes: usize,
}

/// The part of a pattern between two slashes.
#[derive(Clone, Debug, PartialEq)]
enum Name {
    AnyDirectories,
    Tokens(Box<[Token]>),
}

#[derive(Clone, Debug, PartialEq)]
enum Token {
    Byte(u8),
    AnyByte,
    AnyBytes,
    /// Says for each byte whether it matches.
    Class(Box<[bool; 256]>),
}

impl Globs {
    /// Compiles patterns, each of which must match a whole path.
    pub fn new(
        patterns: impl IntoIterator<Item = impl AsRef<[u8]>>,
    ) -> Result<Globs, TooManyPatterns> {
        let (mut globs, mut room) = (Globs::default(), MAX_SIZE);
        for (position, pattern) in patterns.into_iter().enumerate() {
            let pattern = pattern.as_ref();
            let size = if is_literal(pattern) {
                pattern.len().max(MIN_LITERAL_SIZE)
            } else {
                (pattern.len() * WILDCARD_BYTE_SIZE).max(MIN_WILDCARD_SIZE)
            };
            room = room.checked_sub(size).ok_or(TooManyPatterns)?;
            let names = parse_pattern(pattern);
            match names.last().and_then(Name::to_literal) {
                Some(name) => globs.by_last_name.entry(name).or_default().push(position),
                None => globs.others.push(position),
            }
            globs.patterns.push(names);
            globs.memory_bytes += PATTERN_MEMORY + PATTERN_BYTE_MEMORY * pattern.len();
        }
        Ok(globs)
    }

    /// Returns the estimated memory of the compiled patterns, in bytes.
    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    /// Returns the positions of the patterns that match a path, in any order. Adds the work to `cost`.
    pub fn matching(&self, path: &[u8], cost: &mut SearchCost) -> Vec<usize> {
        if self.patterns.is_empty() {
            return Vec::new();
        }
        cost.add(path.len() as u64);
        let names: Vec<&[u8]> = path.split(|byte| *byte == b'/').collect();
        let by_name = names.last().and_then(|name| self.by_last_name.get(*name));
        let candidates = by_name.into_iter().flatten().chain(&self.others).copied();
        let is_match = |position: &usize| {
            let is_name = |name: &Name, text: &&[u8]| name.matches(text, cost);
            matches_sequence(&self.patterns[*position], &Name::AnyDirectories, &names, is_name)
        };
        candidates.filter(is_match).collect()
    }
}

impl Name {
    fn matches(&self, text: &[u8], cost: &mut SearchCost) -> bool {
        let Name::Tokens(tokens) = self else { return false };
        cost.add(1);
        matches_sequence(tokens, &Token::AnyBytes, text, |token, byte| {
            cost.add(1);
            match token {
                Token::Byte(own) => own == byte,
                Token::Class(members) => members[usize::from(*byte)],
                Token::AnyByte | Token::AnyBytes => true,
            }
        })
    }

    /// Returns the only name that matches, or `None` if there are wildcards.
    fn to_literal(&self) -> Option<Vec<u8>> {
        let Name::Tokens(tokens) = self else { return None };
        tokens
            .iter()
            .map(|it| if let Token::Byte(byte) = it { Some(*byte) } else { None })
            .collect()
    }
}

/// Returns whether a pattern matches a whole text. `star` stands for any number of items.
///
/// The comparison begins at the end, where paths differ most. After a mismatch, only the latest star
/// takes another item, so the work is at most the product of both lengths.
fn matches_sequence<P: PartialEq, T>(
    mut pattern: &[P],
    star: &P,
    mut text: &[T],
    mut is_match: impl FnMut(&P, &T) -> bool,
) -> bool {
    let mut retry: Option<(&[P], &[T])> = None;
    loop {
        (pattern, text) = match (pattern, text) {
            ([], []) => return true,
            ([only], _) if only == star => return true,
            ([before @ .., last], _) if last == star => *retry.insert((before, text)),
            ([before @ .., last], [rest @ .., item]) if is_match(last, item) => (before, rest),
            _ => match retry {
                Some((before, [rest @ .., _])) => *retry.insert((before, rest)),
                _ => return false,
            },
        };
    }
}

/// Returns whether a pattern is a fixed path, or a fixed name in any directory.
fn is_literal(pattern: &[u8]) -> bool {
    let name =
        pattern.strip_prefix(b"**/").filter(|name| !name.is_empty() && !name.contains(&b'/'));
    !pattern.is_empty() && !name.unwrap_or(pattern).iter().any(|byte| b"*?[".contains(byte))
}

fn parse_pattern(pattern: &[u8]) -> Box<[Name]> {
    let mut names: Vec<Name> = pattern.split(|byte| *byte == b'/').map(parse_name).collect();
    // A final `**` matches the content of a directory, but not the directory itself.
    if names.last() == Some(&Name::AnyDirectories) {
        names.push(parse_name(b"*"));
    }
    // Stars cost no comparison, so their repetitions must not remain.
    names.dedup_by(|one, other| *one == Name::AnyDirectories && one == other);
    names.into()
}

fn parse_name(mut text: &[u8]) -> Name {
    if text == b"**" {
        return Name::AnyDirectories;
    }
    let mut tokens = Vec::new();
    while let [first, after @ ..] = text {
        let literal = (Token::Byte(*first), after);
        let (token, rest) = match (first, after) {
            (b'*', _) => (Token::AnyBytes, after),
            (b'?', _) => (Token::AnyByte, after),
            (b'\\', [escaped, rest @ ..]) => (Token::Byte(*escaped), rest),
            (b'[', _) => parse_class(after).unwrap_or(literal),
            _ => literal,
        };
        tokens.push(token);
        text = rest;
    }
    tokens.dedup_by(|one, other| *one == Token::AnyBytes && one == other);
    Name::Tokens(tokens.into())
}

/// Parses a character class such as `[a-z]`. `text` begins after the `[`. Returns the class and the
/// text after it, or `None` if the closing `]` is missing.
fn parse_class(text: &[u8]) -> Option<(Token, &[u8])> {
    let (is_negated, text) = match text {
        [b'!' | b'^', rest @ ..] => (true, rest),
        _ => (false, text),
    };
    // A bracket that comes first in a class is a member.
    let end = text.iter().skip(1).take(MAX_CLASS_BYTES).position(|byte| *byte == b']')? + 1;
    let (mut listed, mut members) = (&text[..end], Box::new([is_negated; 256]));
    while let [first, b'-', last, rest @ ..] | [first @ last, rest @ ..] = listed {
        (*first..=*last).for_each(|byte| members[usize::from(byte)] = !is_negated);
        listed = rest;
    }
    Some((Token::Class(members), &text[end + 1..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_match(pattern: impl AsRef<[u8]>, path: impl AsRef<[u8]>) -> bool {
        !matching(&Globs::new([pattern]).unwrap(), path.as_ref()).is_empty()
    }

    fn matching(globs: &Globs, path: &[u8]) -> Vec<usize> {
        globs.matching(path, &mut SearchCost::default())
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
        assert_eq!(matching(&numbered(1024, ".*").unwrap(), b"a/1000.o"), [1000]);
        assert_eq!(numbered(1025, ".*").unwrap_err(), TooManyPatterns);
        assert_eq!(matching(&numbered(5000, ".o").unwrap(), b"4000.o"), [4000]);
        assert!(!is_match("?".repeat(32 << 10), "a"));
        assert!(Globs::new(["?".repeat(33 << 10)]).is_err());
        assert!(Globs::new(std::iter::repeat("a".repeat(100_000))).is_err());
        assert!(Globs::new(std::iter::repeat_n("a", 100_000)).is_err());
    }

    #[test]
    fn the_cost_follows_the_comparisons() {
        let cost = |pattern: &str| {
            let mut cost = SearchCost::default();
            Globs::new([pattern; 100]).unwrap().matching(&[b'a'; 250], &mut cost);
            cost.0
        };
        assert!(cost("**/*.o") < 500);
        assert!(cost("**/*b????????????????????*") > 100 * 200 * 20);
    }

    #[test]
    fn repeated_wildcards_do_not_take_exponential_time() {
        assert!(!is_match("**/a/".repeat(40) + "b", "a/".repeat(100) + "c"));
    }
}
