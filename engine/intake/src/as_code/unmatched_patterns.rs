//! Finds the patterns of path filters that match no file of a repository, for example because of a
//! typo or a renamed directory. Such a filter cannot tell whether a change needs its run.

use std::collections::BTreeMap;

use tenon_cel::{CostBudget, LimitExceeded, Meter, Pattern};

use super::annotations::{AnnotationError, get};
use super::expression;
use super::path_filter::{
    Effect, IGNORED_PATHS, PathFilter, PathPattern, WANTED_PATHS, select_by_prefix,
};
use super::path_literals::{Comparison, PathLiteral, find_path_literals};

/// The maximum number of reported patterns of one run.
const MAX_UNMATCHED_PATTERNS: usize = 10;
/// The maximum number of characters of a pattern in a message.
const MAX_SHOWN_CHARS: usize = 60;

/// Compares the path filters of runs with the files of a repository.
pub struct PatternCheck<'a> {
    /// The sorted paths of all files and submodules.
    paths: Vec<&'a str>,
    /// Limits the work for all runs together.
    meter: Meter,
    /// Whether each pattern that was compared so far matches a file. Runs often share patterns.
    results: BTreeMap<PathLiteral, bool>,
}

impl<'a> PatternCheck<'a> {
    /// Creates the check for the paths of all files and submodules.
    pub fn new(paths: &[&'a str]) -> PatternCheck<'a> {
        let mut paths = paths.to_vec();
        paths.sort_unstable();
        PatternCheck { paths, meter: CostBudget::default().meter(), results: BTreeMap::new() }
    }

    /// Returns a warning for each pattern of a run that matches no file. Invalid filters are left out,
    /// and so are all patterns after the limit for the work.
    pub fn find_unmatched(
        &mut self,
        annotations: &BTreeMap<String, String>,
    ) -> Vec<AnnotationError> {
        let mut warnings = Vec::new();
        for (name, pattern) in list_patterns(annotations, &self.meter) {
            if warnings.len() < MAX_UNMATCHED_PATTERNS
                && let Ok(Some(message)) = self.describe_unmatched(&pattern)
            {
                let help = match pattern.effect {
                    Effect::Starts => "correct or remove it; until then, the filter skips no run",
                    Effect::Skips => {
                        "correct or remove it; paths begin at the top of the repository"
                    }
                };
                warnings.push(AnnotationError::new(name, message, help));
            }
        }
        warnings
    }

    /// Returns the reason why the path filters of a run may miss a change that needs it, if there is one.
    pub fn find_doubt(&mut self, annotations: &BTreeMap<String, String>) -> Option<String> {
        self.try_to_find_doubt(annotations).unwrap_or_else(|limit| {
            Some(format!("its patterns could not be compared with all files: {limit}"))
        })
    }

    fn try_to_find_doubt(
        &mut self,
        annotations: &BTreeMap<String, String>,
    ) -> Result<Option<String>, LimitExceeded> {
        for (_, pattern) in list_patterns(annotations, &self.meter) {
            if pattern.effect == Effect::Starts
                && let Some(message) = self.describe_unmatched(&pattern)?
            {
                return Ok(Some(message));
            }
        }
        let is_excluded = self.excludes_all_matches(annotations)?;
        // The limit also makes filters look invalid.
        self.meter.check()?;
        Ok(is_excluded.then(|| format!("all files that match its {WANTED_PATHS} are excluded")))
    }

    /// Returns whether the exclusions of a run leave no file of its `on-path-change`.
    fn excludes_all_matches(
        &self,
        annotations: &BTreeMap<String, String>,
    ) -> Result<bool, LimitExceeded> {
        let meter = &self.meter;
        let filters: BTreeMap<_, _> =
            parse_filters(annotations, meter).into_iter().flatten().collect();
        let Some(wanted) = filters.get(WANTED_PATHS) else { return Ok(false) };
        let patterns = || wanted.patterns.iter();
        let starts = |pattern: &&PathPattern| pattern.effect == Effect::Starts;
        let has_exclusions =
            filters.contains_key(IGNORED_PATHS) || patterns().any(|pattern| !starts(&pattern));
        if !has_exclusions || !patterns().any(|pattern| starts(&pattern)) {
            return Ok(false);
        }
        let starts_run = |path: &str| -> Result<bool, LimitExceeded> {
            let ignored = filters.get(IGNORED_PATHS);
            let is_ignored = ignored.map_or(Ok(false), |ignored| ignored.matches(path, meter))?;
            Ok(!is_ignored && wanted.matches(path, meter)?)
        };
        for pattern in patterns().filter(starts) {
            if pattern.names_any(&self.paths, &starts_run, meter)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns a message if a pattern, or one of its alternatives, matches no file.
    fn describe_unmatched(
        &mut self,
        pattern: &PathLiteral,
    ) -> Result<Option<String>, LimitExceeded> {
        for text in split_alternatives(pattern, &self.meter)? {
            let alternative = PathLiteral { text, ..*pattern };
            let is_match = match self.results.get(&alternative) {
                Some(is_match) => *is_match,
                None => self.matches_any_file(&alternative)?,
            };
            self.results.insert(alternative.clone(), is_match);
            if !is_match {
                let mut shown: String = alternative.text.chars().take(MAX_SHOWN_CHARS).collect();
                shown.extend((shown.len() < alternative.text.len()).then_some('…'));
                return Ok(Some(format!("the pattern {shown:?} matches no file")));
            }
        }
        Ok(None)
    }

    /// Compares a pattern with the files. An invalid one counts as a match, because it fails its run.
    fn matches_any_file(&self, pattern: &PathLiteral) -> Result<bool, LimitExceeded> {
        let (text, paths, meter) = (pattern.text.as_str(), &self.paths[..], &self.meter);
        let invalid = || meter.check().map(|()| true);
        match pattern.comparison {
            Comparison::Equal => Ok(paths.binary_search(&text).is_ok()),
            Comparison::Prefix => Ok(!select_by_prefix(paths, text).is_empty()),
            Comparison::Suffix => {
                search(paths, |path| meter.charge(text.len() + 1).map(|()| path.ends_with(text)))
            }
            Comparison::Substring => {
                search(paths, |path| meter.charge(path.len() + 1).map(|()| path.contains(text)))
            }
            Comparison::Regex => {
                let Ok(mut regex) = Pattern::from_go(text, meter) else { return invalid() };
                let candidates = select_by_prefix(paths, find_fixed_start(text));
                search(candidates, |path| regex.is_match(path, meter))
            }
            Comparison::Glob => {
                // With a leading `!`, a pattern has the opposite effect of its list.
                let is_negated = text.trim_start_matches(['"', '\'']).starts_with('!');
                let starts = (pattern.effect == Effect::Starts) != is_negated;
                let of_list = if starts { Effect::Starts } else { Effect::Skips };
                let filter = PathFilter::new(vec![text.to_owned()], of_list, meter).ok();
                match filter.as_ref().and_then(|filter| filter.patterns.first()) {
                    Some(glob) => glob.names_any(paths, &|_| Ok(true), meter),
                    None => invalid(),
                }
            }
        }
    }
}

fn search(
    paths: &[&str],
    mut matches: impl FnMut(&str) -> Result<bool, LimitExceeded>,
) -> Result<bool, LimitExceeded> {
    paths.iter().map(|path| matches(path)).find(|found| *found != Ok(false)).unwrap_or(Ok(false))
}

/// Returns a text with which all paths begin that match a regular expression.
fn find_fixed_start(regex: &str) -> &str {
    let Some(rest) = regex.strip_prefix('^').filter(|rest| !rest.contains('|')) else { return "" };
    let is_plain = |character: char| character.is_ascii_alphanumeric() || "/_-".contains(character);
    // A repetition can make the last character optional.
    let length = rest.len() - rest.trim_start_matches(is_plain).len();
    rest.split_at(length.saturating_sub(1)).0
}

/// Splits a pattern that stands for a list of directories or files, such as `{api,web}/**` or
/// `^(api|web)/`. Alternatives after a wildcard, as in `*.{js,ts}`, need not all exist.
fn split_alternatives(pattern: &PathLiteral, meter: &Meter) -> Result<Vec<String>, LimitExceeded> {
    let text = pattern.text.as_str();
    let parts = match pattern.comparison {
        Comparison::Glob if pattern.effect == Effect::Starts => split_group(text, ['{', ',', '}']),
        Comparison::Regex => match split_at_top_level(text, ['(', '|', ')']) {
            (alternatives, _) if alternatives.len() > 1 => Some(("", alternatives, "")),
            _ => split_group(text, ['(', '|', ')'])
                .filter(|(.., rest)| !rest.starts_with(['?', '*', '+', '{'])),
        },
        _ => None,
    };
    let Some((start, alternatives, rest)) = parts else { return Ok(vec![text.to_owned()]) };
    meter.charge(text.len().saturating_mul(alternatives.len()))?;
    Ok(alternatives.iter().map(|alternative| format!("{start}{alternative}{rest}")).collect())
}

/// Returns the text before the first group, its alternatives, and the text after it. Returns `None` if
/// a wildcard precedes the group.
fn split_group(text: &str, marks: [char; 3]) -> Option<(&str, Vec<&str>, &str)> {
    let (start, inside) = text.split_once(marks[0])?;
    let inside = inside.strip_prefix("?:").unwrap_or(inside);
    if start.contains(['*', '?', '+', '[', '\\']) || inside.starts_with('?') {
        return None;
    }
    let (alternatives, rest) = split_at_top_level(inside, marks);
    Some((start, alternatives, rest?))
}

/// Splits a text at the separators outside of groups and classes, until a group ends that has not begun
/// in it. Also returns the text after that end.
fn split_at_top_level(
    text: &str,
    [open, separator, close]: [char; 3],
) -> (Vec<&str>, Option<&str>) {
    let (mut parts, mut start, mut depth) = (Vec::new(), 0, 0_usize);
    let mut chars = text.char_indices();
    while let Some((at, character)) = chars.next() {
        if character == '\\' {
            chars.next();
        } else if character == '[' {
            chars.find(|(_, next)| *next == ']');
        } else if character == open {
            depth += 1;
        } else if character == close && depth > 0 {
            depth -= 1;
        } else if depth == 0 && (character == separator || character == close) {
            parts.extend(text.get(start..at));
            start = at + 1;
            if character == close {
                return (parts, text.get(start..));
            }
        }
    }
    parts.extend(text.get(start..));
    (parts, None)
}

/// Returns whether the changed files can decide whether a run starts.
pub fn has_path_filters(annotations: &BTreeMap<String, String>) -> bool {
    match get(annotations, expression::ANNOTATION) {
        Some(text) => text.contains(expression::PATH_CHANGED) || text.contains("files."),
        None => [WANTED_PATHS, IGNORED_PATHS].iter().any(|name| get(annotations, name).is_some()),
    }
}

/// Returns the valid patterns of a run, each with the name of its annotation.
fn list_patterns(
    annotations: &BTreeMap<String, String>,
    meter: &Meter,
) -> Vec<(&'static str, PathLiteral)> {
    let mut patterns = Vec::new();
    for (name, filter) in parse_filters(annotations, meter).into_iter().flatten() {
        patterns.extend(filter.patterns.into_iter().map(|pattern| {
            let (effect, text) = (pattern.effect, pattern.text);
            (name, PathLiteral { comparison: Comparison::Glob, effect, text })
        }));
    }
    let literals =
        get(annotations, expression::ANNOTATION).into_iter().flat_map(find_path_literals);
    let others = literals.filter(|literal| {
        literal.comparison != Comparison::Glob && literal.effect == Effect::Starts
    });
    patterns.extend(others.map(|literal| (expression::ANNOTATION, literal)));
    patterns
}

/// Returns the first error in the path filters of a run. On a cluster, it fails the run's status.
pub fn find_invalid_path_filter(annotations: &BTreeMap<String, String>) -> Option<AnnotationError> {
    parse_filters(annotations, &CostBudget::default().meter()).into_iter().find_map(Result::err)
}

/// Parses the filters that apply to a run, each with the name of its annotation. An expression
/// replaces the other annotations.
fn parse_filters(
    annotations: &BTreeMap<String, String>,
    meter: &Meter,
) -> Vec<Result<(&'static str, PathFilter), AnnotationError>> {
    let Some(text) = get(annotations, expression::ANNOTATION) else {
        let parse = |name| {
            let filter = PathFilter::parse(annotations, name, meter).transpose()?;
            Some(filter.map(|filter| (name, filter)))
        };
        return [WANTED_PATHS, IGNORED_PATHS].into_iter().filter_map(parse).collect();
    };
    let parse = |PathLiteral { text, effect, .. }| match PathFilter::new(vec![text], effect, meter)
    {
        Ok(filter) => Ok((expression::ANNOTATION, filter)),
        Err(error) => Err(AnnotationError::invalid_path(expression::ANNOTATION, &error)),
    };
    let literals = find_path_literals(text).into_iter();
    literals.filter(|literal| literal.comparison == Comparison::Glob).map(parse).collect()
}
