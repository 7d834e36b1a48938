//! Decides whether GitLab would run a job for a merge request, or for a push to a branch other than
//! the default one.

use std::collections::BTreeMap;

use regex_lite::RegexBuilder;
use tenon_tekton::budget::Budget;

use crate::import::yaml::Node;

/// Maximum nesting depth of the parentheses in a condition.
const MAX_NESTING: usize = 32;
/// Maximum size of a compiled regular expression, in bytes.
const MAX_PATTERN_SIZE: usize = 64 << 10;
const BRANCH: &str = "local";

/// The predefined variables of a branch pipeline and of a merge request pipeline.
const PIPELINES: [&[(&str, &str)]; 2] = [
    &[("CI_PIPELINE_SOURCE", "push"), ("CI_COMMIT_BRANCH", BRANCH)],
    &[
        ("CI_PIPELINE_SOURCE", "merge_request_event"),
        ("CI_MERGE_REQUEST_ID", "1"),
        ("CI_MERGE_REQUEST_IID", "1"),
        ("CI_MERGE_REQUEST_SOURCE_BRANCH_NAME", BRANCH),
        ("CI_MERGE_REQUEST_TARGET_BRANCH_NAME", "main"),
    ],
];

type Variables<'a> = BTreeMap<&'a str, &'a str>;

/// Returns the rule that triggers a GitLab job, or the job itself if it has no rules. The error
/// explains why the job does not start automatically.
pub fn find_active_rule<'a>(
    job: &'a Node,
    own: &Variables<'_>,
    budget: &Budget,
) -> Result<&'a Node, &'static str> {
    let mut reason =
        "its rules exclude merge requests and pushes to branches other than the default one";
    for predefined in PIPELINES {
        let mut variables = own.clone();
        variables.extend(predefined.iter().copied());
        variables.extend([
            ("CI", "true"),
            ("CI_COMMIT_REF_NAME", BRANCH),
            ("CI_DEFAULT_BRANCH", "main"),
        ]);
        let is_match =
            |rule: &&Node| rule.text_of("if").is_none_or(|it| evaluate(it, &variables, 0, budget));
        let rule = match job.get("rules") {
            Some(_) => job.items_of("rules").into_iter().find(is_match),
            None => Some(job).filter(|_| is_selected_by_refs(job, &variables, budget)),
        };
        let Some(rule) = rule else { continue };
        match rule.text_of("when").or(job.text_of("when")) {
            Some("never") => {}
            Some("manual") => reason = "it is started manually",
            Some("on_failure") => reason = "it runs only after a failure",
            _ => return Ok(rule),
        }
    }
    Err(reason)
}

/// Evaluates the older keywords `only` and `except`.
fn is_selected_by_refs(job: &Node, variables: &Variables<'_>, budget: &Budget) -> bool {
    let is_push = variables.contains_key("CI_COMMIT_BRANCH");
    let matches_ref = |name: &&str| match *name {
        "branches" | "pushes" => is_push,
        "merge_requests" => !is_push,
        _ => matches_pattern(BRANCH, name, budget),
    };
    let results = |key: &str| {
        let Some(filter) = job.get(key) else { return Vec::new() };
        let refs = [job.texts_of(key), filter.texts_of("refs")].concat();
        let conditions = filter.texts_of("variables");
        let by_ref = (!refs.is_empty()).then(|| refs.iter().any(matches_ref));
        let by_variable = (!conditions.is_empty())
            .then(|| conditions.iter().any(|it| evaluate(it, variables, 0, budget)));
        by_ref.into_iter().chain(by_variable).collect()
    };
    (is_push || job.has("only"))
        && !results("only").contains(&false)
        && !results("except").contains(&true)
}

/// Evaluates a condition such as `$A == "b" && ($C || $D =~ /e/)`. Invalid syntax counts as false.
fn evaluate(condition: &str, variables: &Variables<'_>, depth: usize, budget: &Budget) -> bool {
    let condition = condition.trim();
    if depth > MAX_NESTING || budget.charge_operations(condition.len()).is_err() {
        return false;
    }
    let is_true = |part: &&str| evaluate(part, variables, depth + 1, budget);
    let (alternatives, requirements) = (split(condition, "||"), split(condition, "&&"));
    if alternatives.len() > 1 {
        return alternatives.iter().any(is_true);
    }
    if requirements.len() > 1 {
        return requirements.iter().all(is_true);
    }
    if let Some(inner) = condition.strip_prefix('(').and_then(|it| it.strip_suffix(')')) {
        return is_true(&inner);
    }
    let value = |operand: &str| match operand.trim() {
        "null" => None,
        text => match text.strip_prefix('$') {
            Some(name) => variables
                .get(name.trim_matches(['{', '}']))
                .copied()
                .filter(|value| budget.charge_operations(value.len()).is_ok())
                .map(str::to_owned),
            None => Some(text.trim_matches(['"', '\'']).to_owned()),
        },
    };
    for operator in ["==", "!=", "=~", "!~"] {
        if let [left, right] = split(condition, operator)[..] {
            let (left, right) = (value(left), value(right));
            let is_match = match operator.ends_with('~') {
                true => {
                    matches_pattern(&left.unwrap_or_default(), &right.unwrap_or_default(), budget)
                }
                false => left == right,
            };
            return is_match != operator.starts_with('!');
        }
    }
    condition.starts_with('$') && value(condition).is_some_and(|it| !it.is_empty())
}

/// Splits a condition at an operator, except inside parentheses, strings and regular expressions.
fn split<'a>(condition: &'a str, operator: &str) -> Vec<&'a str> {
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
fn matches_pattern(text: &str, pattern: &str, budget: &Budget) -> bool {
    let Some((pattern, flags)) = pattern.strip_prefix('/').and_then(|it| it.rsplit_once('/'))
    else {
        return false;
    };
    let prefix = if flags.contains('i') { "(?i)" } else { "" };
    // Only a counted repetition creates more states than the pattern has characters.
    let states = if pattern.contains('{') { MAX_PATTERN_SIZE / 32 } else { pattern.len() };
    let groups = pattern.matches('(').count();
    let mut builder = RegexBuilder::new(&format!("{prefix}{pattern}"));
    budget.charge_operations((8 * states).saturating_mul(text.len() + groups + 16)).is_ok()
        && builder.size_limit(MAX_PATTERN_SIZE).build().is_ok_and(|regex| regex.is_match(text))
}
