//! Finds secret texts in which some characters are escaped. The possible escapes of each character
//! come from [`spellings`].
//!
//! There are too many combinations for a list of all escaped forms: a shell alone can escape a
//! character in five ways, which depend on the locale and on the other characters of the word.
//! Therefore only the possible first bytes of each text are searched, and the rest is compared
//! character by character.

use std::collections::{BTreeMap, BTreeSet};

use super::match_scope::MatchScope;
use super::spelling::{is_always_plain, spellings};
use super::{Charge, ENTRY_BYTES};

/// Maximum length in bytes of a secret for which escaped forms are detected. For longer secrets,
/// the individual lines and values are matched instead.
const MAX_TEXT_LENGTH: usize = 4 << 10;
/// Maximum length in bytes of the escaped form of a secret. This bounds how much output is buffered
/// while a possible match is incomplete.
const MAX_SPELLING_LENGTH: usize = 64 << 10;
/// Minimum length in bytes of the secret prefixes used by the fast prefilter. Shorter prefixes
/// would often match normal output.
const PREFIX_LENGTH: usize = 6;
/// Maximum length in bytes of the secret prefixes used by the fast prefilter.
const MAX_PREFIX_LENGTH: usize = 12;
/// Limit on the number of escaped prefix variants per secret. Above it, the prefixes are not
/// extended, because each added character multiplies the variants.
const MAX_PREFIXES: usize = 400;
/// Limit on the number of escaped prefix variants of all secrets together. Each secret gets an equal
/// share of it.
const MAX_TOTAL_PREFIXES: usize = 100_000;
/// Maximum number of candidate end positions tracked during a partial match. There can be several
/// because a character has multiple escaped forms.
const MAX_ENDS: usize = 16;
/// The fixed cost, in budget operations, of comparing output with one part of a secret text.
const PART_OPERATIONS: usize = 256;
/// The fixed cost, in budget operations, of comparing output with one spelling of such a part.
const SPELLING_OPERATIONS: usize = 32;

/// A search index that finds secrets in output even when their characters are escaped.
#[derive(Default)]
pub struct EscapedTexts {
    /// The secret texts without duplicates, in the order of their numbers.
    texts: Vec<SecretText>,
    /// A sorted list of the possible escaped prefixes of each secret, paired with the secret's
    /// index in `texts`.
    prefixes: Vec<(Box<[u8]>, usize)>,
    spellings: BTreeMap<char, Vec<Box<str>>>,
    /// The length in bytes of the longest secret text in escaped form, plus one byte to detect the
    /// end of a word.
    longest: usize,
}

struct SecretText {
    parts: Vec<TextPart>,
    scope: MatchScope,
}

enum TextPart {
    /// Characters that no program escapes.
    Plain(Box<str>),
    Special(char),
}

/// The result of comparing some output with a secret text.
struct Comparison {
    /// The candidate end positions in the output for each part of the secret. There can be several
    /// because a character has multiple escaped forms.
    ends: Vec<Vec<usize>>,
    /// True if the output matches so far, but ends before the secret text does.
    is_open: bool,
    operations: usize,
}

impl EscapedTexts {
    /// Creates the search index for secret texts. Texts without characters that programs escape are
    /// omitted. The texts of the first [batch](super::Batch) get the lower numbers.
    pub fn new([first, second]: [BTreeSet<(Box<str>, MatchScope)>; 2]) -> EscapedTexts {
        let texts: Vec<_> = first.iter().chain(second.difference(&first)).collect();
        let mut escaped = EscapedTexts::default();
        let max_prefixes = MAX_PREFIXES.min(MAX_TOTAL_PREFIXES.div_ceil(texts.len().max(1)));
        let mut texts = texts.into_iter().peekable();
        while let Some((text, scope)) = texts.next() {
            // If a text occurs twice, the scope `Anywhere` is used, because it is sorted first.
            while texts.next_if(|(next, _)| next == text).is_some() {}
            if text.len() <= MAX_TEXT_LENGTH && !text.chars().all(is_always_plain) {
                escaped.add(text, *scope, max_prefixes);
            }
        }
        escaped.prefixes.sort_unstable();
        escaped.prefixes.dedup();
        escaped
    }

    fn add(&mut self, text: &str, scope: MatchScope, max_prefixes: usize) {
        let mut parts = Vec::new();
        let mut rest = text;
        while let Some(first) = rest.chars().next() {
            let plain = rest.find(|c| !is_always_plain(c)).unwrap_or(rest.len());
            let length = if plain == 0 { first.len_utf8() } else { plain };
            let (part, after) = rest.split_at(length);
            if plain == 0 {
                self.spellings.entry(first).or_insert_with(|| spellings(first));
            }
            parts.push(if plain == 0 {
                TextPart::Special(first)
            } else {
                TextPart::Plain(part.into())
            });
            rest = after;
        }
        let longest = |part: &TextPart| self.spell(part).map(str::len).max().unwrap_or_default();
        let longest: usize = parts.iter().map(longest).sum();
        if longest > MAX_SPELLING_LENGTH {
            return;
        }
        self.longest = self.longest.max(longest + 1);
        let number = self.texts.len();
        let prefixes = self.prefixes_of(&parts, max_prefixes);
        self.prefixes.extend(prefixes.into_iter().map(|it| (it.into(), number)));
        self.texts.push(SecretText { parts, scope });
    }

    /// Returns all forms in which programs write a part of a secret text: unchanged or escaped.
    fn spell<'a>(&'a self, part: &'a TextPart) -> impl Iterator<Item = &'a str> {
        let (plain, special) = match part {
            TextPart::Plain(text) => (Some(&**text), None),
            TextPart::Special(c) => (None, self.spellings.get(c)),
        };
        plain.into_iter().chain(special.into_iter().flatten().map(|it| &**it))
    }

    fn prefixes_of(&self, parts: &[TextPart], max_prefixes: usize) -> BTreeSet<Vec<u8>> {
        let mut prefixes = BTreeSet::from([Vec::new()]);
        for part in parts {
            let is_short = |it: &Vec<u8>| it.len() < PREFIX_LENGTH;
            if prefixes.len() > max_prefixes || !prefixes.iter().any(is_short) {
                break;
            }
            let longer = prefixes.into_iter().flat_map(|prefix| {
                let more = if is_short(&prefix) { self.spell(part).collect() } else { vec![""] };
                more.into_iter().map(move |more| {
                    let mut longer = [&prefix, more.as_bytes()].concat();
                    longer.truncate(MAX_PREFIX_LENGTH);
                    longer
                })
            });
            prefixes = longer.collect();
        }
        prefixes
    }

    /// Returns all possible escaped prefixes of the secrets. A fast prefilter uses them to find
    /// positions that need a full comparison.
    pub fn prefixes(&self) -> impl Iterator<Item = &[u8]> {
        self.prefixes.iter().map(|(prefix, _)| &**prefix)
    }

    /// Returns the maximum length in bytes of an escaped secret, plus one byte of lookahead to
    /// detect a word boundary.
    pub fn longest(&self) -> usize {
        self.longest
    }

    /// Estimates the memory of this index in bytes.
    pub fn size(&self) -> usize {
        let parts = self.texts.iter().flat_map(|text| &text.parts).map(|part| match part {
            TextPart::Plain(text) => text.len(),
            TextPart::Special(_) => 0,
        });
        let spellings = self.spellings.values().flatten().map(|spelling| spelling.len());
        let lengths = parts.chain(spellings).chain(self.prefixes().map(<[u8]>::len));
        lengths.map(|length| ENTRY_BYTES + length).sum()
    }

    /// Finds the longest secret that begins at `start` in the output. Returns its end position and
    /// its index.
    pub fn longest_at(
        &self,
        before: Option<u8>,
        bytes: &[u8],
        start: usize,
        charge: Charge<'_>,
    ) -> Option<(usize, usize)> {
        let compared = self
            .texts_starting_with(&bytes[start..])
            .map(|number| (number, self.compare(&self.texts[number], &bytes[start..])))
            .take_while(|(_, comparison)| charge(comparison.operations));
        let found = compared.filter_map(|(number, mut comparison)| {
            let text = &self.texts[number];
            let ends = comparison.ends.pop()?;
            let ends = ends.into_iter().map(|end| start + end);
            let end =
                ends.filter(|&end| text.scope.allows_match(before, bytes, start, end)).max()?;
            Some((end, number))
        });
        found.max()
    }

    /// Returns true if `bytes` may be the start of an escaped secret text that is not complete yet.
    pub fn is_open(&self, bytes: &[u8]) -> bool {
        let next = self.prefixes.partition_point(|(prefix, _)| **prefix < *bytes);
        let is_short = self.prefixes.get(next).is_some_and(|(it, _)| it.starts_with(bytes));
        is_short
            || self.texts_starting_with(bytes).any(|number| {
                let text = &self.texts[number];
                let comparison = self.compare(text, bytes);
                let ends_here =
                    || comparison.ends.last().is_some_and(|ends| ends.contains(&bytes.len()));
                comparison.is_open || text.scope == MatchScope::WholeWord && ends_here()
            })
    }

    /// Returns the indexes of the secrets that could match at the start of `bytes`.
    fn texts_starting_with(&self, bytes: &[u8]) -> impl Iterator<Item = usize> {
        (1..=bytes.len().min(MAX_PREFIX_LENGTH)).flat_map(move |length| {
            let first = &bytes[..length];
            let from = self.prefixes.partition_point(|(prefix, _)| **prefix < *first);
            let same = self.prefixes[from..].iter().take_while(move |(it, _)| **it == *first);
            same.map(|(_, number)| *number)
        })
    }

    fn compare(&self, text: &SecretText, bytes: &[u8]) -> Comparison {
        let mut comparison = Comparison { ends: vec![vec![0]], is_open: false, operations: 0 };
        for part in &text.parts {
            comparison.operations += PART_OPERATIONS;
            let mut ends = Vec::new();
            for &at in comparison.ends.last().into_iter().flatten() {
                let rest = &bytes[at..];
                for spelling in self.spell(part).map(str::as_bytes) {
                    comparison.operations += SPELLING_OPERATIONS + spelling.len();
                    if rest.starts_with(spelling) {
                        let end = at + spelling.len();
                        if ends.len() < MAX_ENDS && !ends.contains(&end) {
                            ends.push(end);
                        }
                    } else {
                        comparison.is_open |= spelling.starts_with(rest);
                    }
                }
            }
            let is_over = ends.is_empty();
            comparison.ends.push(ends);
            if is_over {
                break;
            }
        }
        comparison
    }

    /// Describes how the characters of a secret text were escaped, without revealing the text.
    /// [`EscapedTexts::restore`] converts the description back to `written`.
    pub fn describe(&self, number: usize, written: &[u8]) -> Option<String> {
        let text = self.texts.get(number)?;
        let comparison = self.compare(text, written);
        let mut end = written.len();
        let mut positions = Vec::new();
        for (part, ends) in text.parts.iter().zip(&comparison.ends).rev() {
            let (from, position) = ends.iter().find_map(|&from| {
                let spelled = written.get(from..end)?;
                let position = self.spell(part).position(|it| it.as_bytes() == spelled)?;
                Some((from, position))
            })?;
            end = from;
            if let TextPart::Special(_) = part {
                positions.push(position.to_string());
            }
        }
        positions.reverse();
        Some(format!("{number}:{}", positions.join(".")))
    }

    /// Reconstructs an escaped secret from a description produced by [`EscapedTexts::describe`].
    pub fn restore(&self, description: &str) -> Option<String> {
        let (number, positions) = description.split_once(':')?;
        let text = self.texts.get(number.parse::<usize>().ok()?)?;
        let mut positions = positions.split('.');
        let mut written = String::new();
        for part in &text.parts {
            let position = match part {
                TextPart::Plain(_) => 0,
                TextPart::Special(_) => positions.next()?.parse().ok()?,
            };
            written.push_str(self.spell(part).nth(position)?);
        }
        Some(written)
    }
}
