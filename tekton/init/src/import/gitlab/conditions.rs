//! Evaluates the conditions of GitLab CI: `if`, `exists`, `changes`, `only` and `except`.
//!
//! A result is `None` if it depends on something that is only known on GitLab.

use std::collections::BTreeMap;

use regex_lite::RegexBuilder;
use tenon_tekton::budget::Budget;

use super::known::{UNKNOWN_VALUES, predefined_variables};
use super::rules::Scenario;
use crate::import::predefined::{BRANCH, Predefined};
use crate::import::yaml::Node;
use crate::project::{Project, is_inside};
use crate::shell;

/// Maximum nesting depth of the parentheses in a condition.
pub const MAX_NESTING: usize = 32;
/// Maximum size of a compiled regular expression, in bytes.
const MAX_PATTERN_SIZE: usize = 64 << 10;
/// Values that only conditions see. The commit message contains no keywords, and the name of the
/// default branch only matters because it differs from that of the current branch.
const ASSUMED_VARIABLES: [(&str, &str); 7] = [
    ("CI", "true"),
    ("CI_COMMIT_DESCRIPTION", ""),
    ("CI_COMMIT_MESSAGE", "Change"),
    ("CI_COMMIT_TITLE", "Change"),
    ("CI_DEFAULT_BRANCH", "main"),
    ("CI_MERGE_REQUEST_DRAFT", "false"),
    ("CI_MERGE_REQUEST_TITLE", "Change"),
];

/// The variables that contain the name of the branch or tag.
const BRANCH_VARIABLES: [&str; 5] = [
    "CI_COMMIT_TAG",
    "CI_COMMIT_BRANCH",
    "CI_COMMIT_REF_NAME",
    "CI_COMMIT_REF_SLUG",
    "CI_MERGE_REQUEST_SOURCE_BRANCH_NAME",
];
/// The entries of `only` and `except` that select other events than pushes and merge requests.
pub const OTHER_EVENTS: &str = "api chat external external_pull_requests pipelines schedules tags \
    triggers web";

pub struct Evaluator<'a> {
    /// True if the name of the branch or tag, and the other details of the event, are unknown.
    is_any_branch: bool,
    is_tag: bool,
    project: &'a Project<'a>,
    own: BTreeMap<&'a str, &'a str>,
    predefined: Predefined,
    is_merge_request: bool,
}

/// Combines results with "or" if `deciding` is true, and with "and" otherwise.
fn combine(results: impl IntoIterator<Item = Option<bool>>, deciding: bool) -> Option<bool> {
    let mut combined = Some(!deciding);
    for result in results {
        match result {
            Some(result) if result == deciding => return Some(deciding),
            Some(_) => {}
            None => combined = None,
        }
    }
    combined
}

impl<'a> Evaluator<'a> {
    /// Creates an evaluator for the variables `own`, which the CI file defines.
    pub fn new(
        project: &'a Project<'a>,
        own: BTreeMap<&'a str, &'a str>,
        scenario: &Scenario<'_>,
    ) -> Evaluator<'a> {
        let Scenario { is_merge_request, is_any_branch, is_tag, .. } = *scenario;
        Evaluator {
            is_any_branch,
            is_tag,
            project,
            own,
            predefined: predefined_variables(is_merge_request),
            is_merge_request,
        }
    }

    /// Returns whether an entry of `rules` applies.
    pub fn matches_rule(&self, rule: &Node) -> Option<bool> {
        let results = [
            rule.text_of("if").map(|condition| self.evaluate(condition, 0)),
            rule.get("exists").map(|_| self.any_exists(rule)),
            rule.get("changes").map(|_| None),
        ];
        combine(results.into_iter().flatten(), false)
    }

    pub fn any_exists(&self, rule: &Node) -> Option<bool> {
        let exists = |node: &Node| {
            let path = node.text().filter(|path| is_inside(path) && !path.ends_with('/'))?;
            let is_literal = !path.contains(['*', '?', '[', '{', '$']);
            self.project.budget.charge_operations(self.project.paths().count()).ok()?;
            // The list of files omits hidden and deeply nested directories.
            let is_listed = self.project.has(path);
            (is_listed || is_literal && !path.contains('/')).then_some(is_listed)
        };
        combine(rule.items_of("exists").into_iter().map(exists), true)
    }

    /// Evaluates the older keywords `only` and `except`.
    pub fn matches_filters(&self, job: &Node) -> Option<bool> {
        let matches_ref = |name: &&str| match *name {
            "branches" => Some(!self.is_merge_request && !self.is_tag),
            "pushes" => Some(!self.is_merge_request),
            "tags" => Some(self.is_tag),
            _ if self.is_tag && name.starts_with("tags@") => None,
            "merge_requests" => Some(self.is_merge_request),
            _ if name.starts_with("branches@") => None,
            _ if OTHER_EVENTS.split(' ').any(|event| name.split('@').next() == Some(event)) => {
                Some(false)
            }
            _ if self.is_any_branch => None,
            _ if name.starts_with('/') => matches_pattern(BRANCH, name, &self.project.budget),
            _ => Some(false),
        };
        let results = |key: &str| {
            let Some(filter) = job.get(key) else { return Vec::new() };
            let refs = [job.texts_of(key), filter.texts_of("refs")].concat();
            let conditions = filter.texts_of("variables");
            let by_ref = (!refs.is_empty()).then(|| combine(refs.iter().map(matches_ref), true));
            let by_variable = (!conditions.is_empty())
                .then(|| combine(conditions.iter().map(|text| self.evaluate(text, 0)), true));
            by_ref.into_iter().chain(by_variable).collect()
        };
        let is_excluded = combine(results("except"), true);
        combine([combine(results("only"), false), is_excluded.map(|excluded| !excluded)], false)
    }

    /// Evaluates a condition such as `$A == "b" && ($C || $D =~ /e/)`.
    fn evaluate(&self, condition: &str, depth: usize) -> Option<bool> {
        let condition = condition.trim();
        let budget = &self.project.budget;
        if depth > MAX_NESTING || budget.charge_operations(condition.len()).is_err() {
            return None;
        }
        for (operator, deciding) in [("||", true), ("&&", false)] {
            let parts = split(condition, operator);
            if parts.len() > 1 {
                return combine(parts.iter().map(|part| self.evaluate(part, depth + 1)), deciding);
            }
        }
        for operator in ["==", "!=", "=~", "!~"] {
            if let [left, right] = split(condition, operator)[..] {
                let has_branch =
                    BRANCH_VARIABLES.iter().any(|name| left.contains(name) || right.contains(name));
                let (left, right) = (self.operand(left)?, self.operand(right)?);
                let has_values =
                    [left, right].iter().all(|value| value.is_some_and(|text| !text.is_empty()));
                if self.is_any_branch && has_branch && has_values {
                    return None;
                }
                let is_match = if operator.ends_with('~') {
                    matches_pattern(left.unwrap_or_default(), right?, budget)?
                } else {
                    left == right
                };
                return Some(is_match != operator.starts_with('!'));
            }
        }
        match condition.strip_prefix('(').and_then(|rest| rest.strip_suffix(')')) {
            Some(inner) => self.evaluate(inner, depth + 1),
            None => Some(self.operand(condition)?.is_some_and(|value| !value.is_empty())),
        }
    }

    /// Returns the value of an operand. The inner `None` is the value `null`.
    pub fn operand<'s>(&'s self, text: &'s str) -> Option<Option<&'s str>> {
        let text = text.trim();
        match text.chars().next()? {
            '$' => self.variable(text[1..].trim_matches(['{', '}'])),
            '/' => Some(Some(text)),
            quote @ ('"' | '\'') => text[1..].strip_suffix(quote).map(Some),
            _ => (text == "null").then_some(None),
        }
    }

    fn variable(&self, name: &str) -> Option<Option<&str>> {
        if self.is_any_branch && !self.own.contains_key(name) {
            let is_assumed = ASSUMED_VARIABLES.iter().any(|(other, _)| *other == name);
            match name {
                "CI" | "CI_DEFAULT_BRANCH" => {}
                "CI_COMMIT_BRANCH" if self.is_tag => return Some(None),
                "CI_COMMIT_TAG" if self.is_tag => return Some(Some(BRANCH)),
                _ if name.starts_with("CI_MERGE_REQUEST_") && !self.is_merge_request => {}
                _ if is_assumed || UNKNOWN_VALUES.contains(&name) => return None,
                _ => {}
            }
        }
        let predefined = self.predefined.values.iter().map(|(name, value)| (*name, value.as_str()));
        let assumed = ASSUMED_VARIABLES
            .into_iter()
            .filter(|(name, _)| self.is_merge_request || !name.starts_with("CI_MERGE_REQUEST_"));
        let mut known = predefined.chain(assumed);
        let own = self.own.get(name).copied();
        match own.or_else(|| Some(known.find(|(other, _)| *other == name)?.1)) {
            Some(value) => {
                self.project.budget.charge_operations(value.len()).ok()?;
                (value.starts_with('/') || !value.contains('$')).then_some(Some(value))
            }
            None => {
                (shell::is_variable_name(name) && !self.predefined.is_unknown(name)).then_some(None)
            }
        }
    }
}

/// Splits a condition at an operator, except inside parentheses, strings and regular expressions.
pub fn split<'a>(condition: &'a str, operator: &str) -> Vec<&'a str> {
    let (mut parts, mut start, mut depth, mut quote) = (Vec::new(), 0, 0, None);
    let mut characters = condition.char_indices();
    while let Some((at, c)) = characters.next() {
        match (quote, c) {
            (Some('/'), '\\') => drop(characters.next()),
            (Some(end), _) => quote = quote.filter(|_| c != end),
            (None, '"' | '\'' | '/') => quote = Some(c),
            (None, '(') => depth += 1,
            (None, ')') => depth -= 1,
            _ if depth == 0 && at >= start && condition[at..].starts_with(operator) => {
                parts.push(&condition[start..at]);
                start = at + operator.len();
            }
            _ => {}
        }
    }
    parts.push(&condition[start..]);
    parts
}

/// Returns whether a text matches a regular expression in the notation `/pattern/flags`.
pub fn matches_pattern(text: &str, pattern: &str, budget: &Budget) -> Option<bool> {
    let (pattern, flags) = pattern.strip_prefix('/')?.rsplit_once('/')?;
    let prefix = match flags {
        "" => "",
        "i" => "(?i)",
        _ => return None,
    };
    // Only a counted repetition creates more states than the pattern has characters.
    let states = if pattern.contains('{') { MAX_PATTERN_SIZE / 32 } else { pattern.len() };
    let groups = pattern.matches('(').count();
    budget.charge_operations((8 * states).saturating_mul(text.len() + groups + 16)).ok()?;
    let mut builder = RegexBuilder::new(&format!("{prefix}{pattern}"));
    Some(builder.size_limit(MAX_PATTERN_SIZE).build().ok()?.is_match(text))
}
