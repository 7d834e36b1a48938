//! Finds the patterns of path filters that match no file of a repository, for example because of a
//! typo or a renamed directory. Such a pattern lets changes pass without their tests.

use std::collections::BTreeMap;

use tenon_cel::{CostBudget, Meter};

use super::annotations::{AnnotationError, get};
use super::expression::{self, find_literal_patterns};
use super::path_filter::{Effect, IGNORED_PATHS, PathFilter, WANTED_PATHS};

/// The maximum number of reported patterns of one run.
const MAX_UNMATCHED_PATTERNS: usize = 10;
/// The maximum number of characters of a pattern in a message. Forges cut the description of a status.
const MAX_SHOWN_CHARS: usize = 60;

/// A pattern that matches no file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnmatchedPattern {
    /// The warning about the annotation that contains the pattern.
    pub warning: AnnotationError,
    /// Whether the pattern is meant to start the run. Otherwise, it only fails to skip the run.
    pub may_skip_run: bool,
}

/// Compares the path filters of runs with the files of a repository.
pub struct PatternCheck<'a> {
    paths: &'a [&'a str],
    /// Limits the work for all runs together. Above the limit, no further patterns are reported.
    meter: Meter,
    /// Whether each pattern that was compared so far matches a file. Runs often share patterns.
    results: BTreeMap<(Effect, String), bool>,
}

impl<'a> PatternCheck<'a> {
    /// Creates the check for the paths of all files and submodules.
    pub fn new(paths: &'a [&'a str]) -> PatternCheck<'a> {
        PatternCheck { paths, meter: CostBudget::default().meter(), results: BTreeMap::new() }
    }

    /// Returns the patterns of a run that match no file. Invalid filters are left out.
    pub fn find_unmatched(
        &mut self,
        annotations: &BTreeMap<String, String>,
    ) -> Vec<UnmatchedPattern> {
        let mut unmatched = Vec::new();
        for (name, filter) in parse_filters(annotations, &self.meter).into_iter().flatten() {
            for pattern in filter.patterns {
                let key = (pattern.effect, pattern.text.clone());
                let compare = || pattern.names_any(self.paths, &self.meter) != Ok(false);
                if *self.results.entry(key).or_insert_with(compare) {
                    continue;
                }
                let mut shown: String = pattern.text.chars().take(MAX_SHOWN_CHARS).collect();
                shown.extend((shown.len() < pattern.text.len()).then_some('…'));
                let message = format!("the pattern {shown:?} matches no file");
                let help = "correct or remove it; paths begin at the top of the repository";
                unmatched.push(UnmatchedPattern {
                    warning: AnnotationError::new(name, message, help),
                    may_skip_run: pattern.effect == Effect::Starts,
                });
                if unmatched.len() == MAX_UNMATCHED_PATTERNS {
                    return unmatched;
                }
            }
        }
        unmatched
    }
}

/// Returns whether a run has patterns for paths.
pub fn has_path_filters(annotations: &BTreeMap<String, String>) -> bool {
    match get(annotations, expression::ANNOTATION) {
        Some(text) => text.contains(expression::PATH_CHANGED),
        None => [WANTED_PATHS, IGNORED_PATHS].iter().any(|name| get(annotations, name).is_some()),
    }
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
    let parse = |(pattern, effect)| match PathFilter::new(vec![pattern], effect, meter) {
        Ok(filter) => Ok((expression::ANNOTATION, filter)),
        Err(error) => Err(AnnotationError::invalid_path(expression::ANNOTATION, &error)),
    };
    find_literal_patterns(text).into_iter().map(parse).collect()
}
