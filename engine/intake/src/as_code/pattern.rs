//! Patterns for branches and paths in the annotations of Pipelines-as-Code. They support `*` for
//! any text (including `/`), `?`, `[a-z]`, `[!a]` and `{one,other}`. In paths, `**/` also matches no
//! directory.
//!
//! A pattern is matched against all changed files of an event, so each step is charged to a meter.

use std::iter::Peekable;
use std::ops::RangeInclusive;
use std::str::Chars;

use tenon_cel::{LimitExceeded, Meter};

/// The cost of parsing one byte of a pattern.
const PARSE_COST: usize = 256;
/// The cost of visiting one element of a pattern for one character of a text.
const STEP_COST: usize = 2;

/// The reason why a pattern cannot be parsed.
#[derive(Debug, thiserror::Error)]
pub enum InvalidPattern {
    #[error("the `{0}` of the pattern {1:?} is not closed")]
    NotClosed(char, String),
    #[error("{0:?} is not a valid pattern")]
    EmptyClass(String),
    #[error("the pattern is empty, so it can never match")]
    Empty,
    #[error(transparent)]
    Limit(#[from] LimitExceeded),
}

/// A pattern for branches or paths. It must match the whole text, not only a part.
#[derive(Debug)]
pub struct AnnotationPattern {
    elements: Vec<Element>,
    /// The text with which each match begins. It rules out most paths without a search.
    prefix: String,
    /// The text with which each match ends.
    suffix: String,
    /// `suffix` followed by `/`. Only set if the pattern also matches the paths below a directory.
    directory_suffix: Option<String>,
}

/// The variable rules of a pattern for paths.
#[derive(Clone, Copy)]
pub(super) struct PathSyntax {
    /// Whether a pattern that matches a directory also matches all paths below it.
    pub matches_directories: bool,
    /// Whether a single `*` matches `/`, as `**` always does.
    pub star_matches_slash: bool,
}

#[derive(Debug)]
enum Element {
    Character(char),
    /// One character that is in one of the ranges, or in none of them if the class is negated.
    Class {
        ranges: Vec<RangeInclusive<char>>,
        is_negated: bool,
    },
    AnyText,
    /// Any text without `/`.
    AnyName,
    /// Continues at each of these indexes without reading a character.
    Branches(Vec<usize>),
}

impl AnnotationPattern {
    /// Parses a pattern in which `/` has no special meaning, as for branches.
    pub fn new(pattern: &str, meter: &Meter) -> Result<AnnotationPattern, InvalidPattern> {
        AnnotationPattern::parse(pattern, None, meter)
    }

    /// Parses a pattern for paths.
    pub(super) fn for_paths(
        pattern: &str,
        syntax: PathSyntax,
        meter: &Meter,
    ) -> Result<AnnotationPattern, InvalidPattern> {
        AnnotationPattern::parse(pattern, Some(syntax), meter)
    }

    fn parse(
        pattern: &str,
        syntax: Option<PathSyntax>,
        meter: &Meter,
    ) -> Result<AnnotationPattern, InvalidPattern> {
        meter.charge(PARSE_COST.saturating_mul(pattern.len() + 1))?;
        let mut elements = Vec::new();
        let mut suffix = String::new();
        let mut begins_name = true;
        // For each open `{`, the indexes of the `{` and of its commas.
        let mut groups: Vec<Vec<usize>> = Vec::new();
        let mut chars = pattern.chars().peekable();
        while let Some(c) = chars.next() {
            let index = elements.len();
            let element = match (c, groups.last_mut()) {
                ('*', _) => {
                    let is_double = std::iter::from_fn(|| chars.next_if_eq(&'*')).count() > 0;
                    if syntax.is_some()
                        && is_double
                        && begins_name
                        && chars.next_if_eq(&'/').is_some()
                    {
                        let optional = Element::Branches(vec![index + 1, index + 3]);
                        elements.extend([optional, Element::AnyText, Element::Character('/')]);
                        suffix.clear();
                        continue;
                    }
                    if is_double || syntax.is_none_or(|syntax| syntax.star_matches_slash) {
                        Element::AnyText
                    } else {
                        Element::AnyName
                    }
                }
                ('?', _) => Element::Class { ranges: Vec::new(), is_negated: true },
                ('[', _) => parse_class(&mut chars, pattern)?,
                ('{', _) => {
                    groups.push(vec![index]);
                    Element::Branches(Vec::new())
                }
                (',', Some(group)) => {
                    group.push(index);
                    Element::Branches(Vec::new())
                }
                ('}', Some(group)) => {
                    // The `{` leads to each alternative, and each comma leads to the `}`.
                    elements[group[0]] = Element::Branches(group.iter().map(|at| at + 1).collect());
                    group[1..]
                        .iter()
                        .for_each(|comma| elements[*comma] = Element::Branches(vec![index]));
                    groups.pop();
                    Element::Branches(vec![index + 1])
                }
                ('\\', _) => Element::Character(chars.next().unwrap_or('\\')),
                (c, _) => Element::Character(c),
            };
            match element {
                Element::Character(c) => suffix.push(c),
                _ => suffix.clear(),
            }
            begins_name = c == '/' || matches!(element, Element::Branches(_)) && c != '}';
            elements.push(element);
        }
        if !groups.is_empty() {
            return Err(InvalidPattern::NotClosed('{', pattern.to_owned()));
        }
        let as_character = |element: &Element| match element {
            Element::Character(c) => Some(*c),
            _ => None,
        };
        let prefix = elements.iter().map_while(as_character).collect();
        let directory_suffix =
            syntax.is_some_and(|syntax| syntax.matches_directories).then(|| format!("{suffix}/"));
        Ok(AnnotationPattern { elements, prefix, suffix, directory_suffix })
    }

    /// Returns whether the pattern matches one of the texts completely.
    pub fn matches_any<'t>(
        &self,
        texts: impl Iterator<Item = &'t str>,
        meter: &Meter,
    ) -> Result<bool, LimitExceeded> {
        for text in texts {
            if self.may_match(text, meter)? && Search::new(self, meter)?.matches(text, meter)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the literal start of the pattern. Every matching path begins with it.
    pub(super) fn prefix(&self) -> &str {
        &self.prefix
    }

    /// Compares a text with the fixed beginning and end of the pattern.
    fn may_match(&self, text: &str, meter: &Meter) -> Result<bool, LimitExceeded> {
        meter
            .charge(4 * STEP_COST + (self.prefix.len() + self.suffix.len()).min(text.len()) / 8)?;
        if !text.starts_with(&self.prefix) {
            return Ok(false);
        }
        if text.ends_with(&self.suffix) {
            return Ok(true);
        }
        let Some(directory) = &self.directory_suffix else { return Ok(false) };
        meter.charge(text.len() / 8)?;
        Ok(text.contains(directory))
    }
}

/// Returns whether a name matches one of the patterns. An invalid pattern matches only itself.
pub fn matches_any_pattern(patterns: &[String], name: &str) -> bool {
    let meter = &tenon_cel::CostBudget::default().meter();
    let matches =
        |pattern: &AnnotationPattern| pattern.matches_any([name].into_iter(), meter) == Ok(true);
    patterns
        .iter()
        .any(|text| text == name || AnnotationPattern::new(text, meter).as_ref().is_ok_and(matches))
}

/// Parses a class of characters after its `[`.
fn parse_class(chars: &mut Peekable<Chars<'_>>, pattern: &str) -> Result<Element, InvalidPattern> {
    let is_negated = chars.next_if_eq(&'!').is_some();
    let content: Vec<char> = std::iter::from_fn(|| chars.next_if(|c| *c != ']')).collect();
    chars.next().ok_or_else(|| InvalidPattern::NotClosed('[', pattern.to_owned()))?;
    let mut ranges = Vec::new();
    let mut rest = &content[..];
    while let [first, '-', last, others @ ..] | [first @ last, others @ ..] = rest {
        ranges.push(*first..=*last);
        rest = others;
    }
    if ranges.is_empty() || ranges.iter().any(RangeInclusive::is_empty) {
        return Err(InvalidPattern::EmptyClass(pattern.to_owned()));
    }
    Ok(Element::Class { ranges, is_negated })
}

/// Follows all possible paths through a pattern at once, so that it reads each character once.
struct Search<'p> {
    elements: &'p [Element],
    matches_directories: bool,
    /// For each element and for the end of the pattern, the last round that has reached it.
    visited: Vec<usize>,
    round: usize,
    /// The indexes that the previous character leads to.
    pending: Vec<usize>,
    /// The indexes of the elements that can read the next character.
    active: Vec<usize>,
}

impl<'p> Search<'p> {
    fn new(pattern: &'p AnnotationPattern, meter: &Meter) -> Result<Search<'p>, LimitExceeded> {
        meter.charge(STEP_COST * pattern.elements.len())?;
        Ok(Search {
            elements: &pattern.elements,
            matches_directories: pattern.directory_suffix.is_some(),
            visited: vec![0; pattern.elements.len() + 1],
            round: 0,
            pending: Vec::new(),
            active: Vec::new(),
        })
    }

    fn matches(&mut self, text: &str, meter: &Meter) -> Result<bool, LimitExceeded> {
        self.pending.push(0);
        meter.charge(STEP_COST * self.follow_branches())?;
        for c in text.chars() {
            if c == '/' && self.matches_directories && self.has_reached_end() {
                return Ok(true);
            }
            for &index in &self.active {
                self.pending.extend(match &self.elements[index] {
                    Element::Character(expected) => (*expected == c).then_some(index + 1),
                    Element::Class { ranges, is_negated } => {
                        (ranges.iter().any(|range| range.contains(&c)) != *is_negated)
                            .then_some(index + 1)
                    }
                    Element::AnyText => Some(index),
                    Element::AnyName => (c != '/').then_some(index),
                    Element::Branches(_) => None,
                });
            }
            if self.pending.is_empty() {
                return Ok(false);
            }
            meter.charge(STEP_COST * self.follow_branches())?;
        }
        Ok(self.has_reached_end())
    }

    fn has_reached_end(&self) -> bool {
        self.visited.last() == Some(&self.round)
    }

    /// Computes `active` from `pending`, and returns the number of steps.
    fn follow_branches(&mut self) -> usize {
        self.round += 1;
        self.active.clear();
        let mut steps = 0;
        while let Some(index) = self.pending.pop() {
            steps += 1;
            if std::mem::replace(&mut self.visited[index], self.round) == self.round {
                continue;
            }
            let Some(element) = self.elements.get(index) else { continue };
            self.active.push(index);
            match element {
                Element::Character(_) => {}
                Element::Class { ranges, .. } => steps += ranges.len(),
                Element::AnyText | Element::AnyName => self.pending.push(index + 1),
                Element::Branches(targets) => self.pending.extend(targets),
            }
        }
        steps
    }
}

#[cfg(test)]
mod tests {
    use tenon_cel::CostBudget;

    use super::*;

    #[test]
    fn patterns_match_branches_and_paths() {
        let meter = CostBudget::default().meter();
        for (pattern, text, matches) in [
            ("main", "main", true),
            ("main", "maintenance", false),
            ("docs/**", "docs/a/b.md", true),
            ("*.md", "src/a.md", true),
            ("api/***", "api/a", true),
            ("api/***", "api", false),
            // The limits of Secrets use these rules for branches.
            ("**/main", "main", false),
            ("main", "main/topic", false),
            ("v?", "v1", true),
            ("v[0-9]", "v1", true),
            ("v[!0-9]", "v1", false),
            ("{a,b/*}", "b/c", true),
            ("a.b", "axb", false),
            ("a+(b)", "a+(b)", true),
            ("\\*", "*", true),
            ("\\*", "a", false),
            ("}", "}", true),
            ("*.{js,{c,h}pp,}", "a.b.hpp", true),
            ("*.{js,{c,h}pp,}", "a.", true),
            ("{a,b}c", "abc", false),
            ("[a-]é?", "-éü", true),
        ] {
            assert_eq!(
                AnnotationPattern::new(pattern, &meter)
                    .unwrap()
                    .matches_any([text].into_iter(), &meter),
                Ok(matches),
                "{pattern} {text}"
            );
        }
        for broken in ["[a", "{a", "[]", "[z-a]", "["] {
            assert!(AnnotationPattern::new(broken, &meter).is_err(), "{broken}");
        }
    }
}
