//! Decides from the annotations of a run whether an event starts it.

use std::collections::BTreeMap;

use tenon_cel::{CostBudget, Meter, Pattern};

use super::annotations::{
    AnnotationError, full_branch_name, get, parse_branch_patterns, parse_list,
};
use super::event::{TriggerEvent, TriggerKind};
use super::expression;
use super::path_filter::{IGNORED_PATHS, PathFilter, WANTED_PATHS};

/// The cost of copying and splitting one byte of an annotation.
const ANNOTATION_BYTE_COST: usize = 32;

/// Whether an event starts a run, and if not, why.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TriggerDecision {
    /// The event starts the run.
    Starts,
    /// The run's conditions match the event, but the named annotation is missing, so
    /// Pipelines-as-Code would not start the run.
    Lacks(&'static str),
    /// The event does not start the run. Contains the reason for users.
    Waits(String),
}

/// Decides whether an event starts a run with these annotations.
pub fn answer(
    annotations: &BTreeMap<String, String>,
    event: &TriggerEvent,
) -> Result<TriggerDecision, AnnotationError> {
    decide(annotations, event, true)
}

/// Like [`answer`], but assumes that the changed files pass the path filters of the run.
pub fn answer_for_any_files(
    annotations: &BTreeMap<String, String>,
    event: &TriggerEvent,
) -> Result<TriggerDecision, AnnotationError> {
    decide(annotations, event, false)
}

fn decide(
    annotations: &BTreeMap<String, String>,
    event: &TriggerEvent,
    filters_paths: bool,
) -> Result<TriggerDecision, AnnotationError> {
    let not_started = |reason: String| Ok(TriggerDecision::Waits(reason));
    if let Some(comment) = &event.comment {
        let Some(expected) = get(annotations, "on-comment") else {
            return not_started("comments do not start it".to_owned());
        };
        let meter = event.budget.meter();
        let is_match = parse_comment_pattern(expected, &meter)?.is_match(comment.trim(), &meter);
        return match is_match.map_err(|limit| AnnotationError::limit("on-comment", limit))? {
            true => Ok(TriggerDecision::Starts),
            false => not_started(format!("it waits for a comment that matches {expected}")),
        };
    }
    if let Some(text) = get(annotations, "on-cel-expression") {
        let evaluate =
            if filters_paths { expression::evaluate } else { expression::evaluate_for_any_files };
        if evaluate(text, event)? {
            return Ok(TriggerDecision::Starts);
        }
        return not_started("its on-cel-expression is not true for this event".to_owned());
    }
    let labels = parse_list(annotations, "on-label")?;
    if event.is_label() && labels.is_none() {
        return not_started("it is not triggered by labels".to_owned());
    }
    let events = parse_list(annotations, "on-event")?;
    if let Some(events) = &events
        && !events.iter().any(|name| name == event.kind.as_str())
    {
        return not_started(format!("it waits for {}", events.join(", ")));
    }
    let branches = match_target_branch(annotations, event)?;
    if branches == Some(false) {
        let expected = parse_list(annotations, "on-target-branch")?.unwrap_or_default();
        return not_started(format!("it only runs for the branch {}", expected.join(", ")));
    }
    if filters_paths && !wants_any_change(annotations, event)? {
        return not_started("none of the files that it waits for has changed".to_owned());
    }
    if let Some(labels) = labels
        && !labels.iter().any(|label| event.labels.contains(label))
    {
        return not_started(format!("it waits for the label {}", labels.join(", ")));
    }
    if filters_paths && ignores_all_changes(annotations, event)? {
        return not_started("its on-path-change-ignore excludes the changed files".to_owned());
    }
    Ok(match (events, branches) {
        (Some(_), Some(_)) => TriggerDecision::Starts,
        (Some(_), None) => TriggerDecision::Lacks("on-target-branch"),
        (None, Some(_)) => TriggerDecision::Lacks("on-event"),
        (None, None) if super::is_only_scheduled(annotations) => {
            TriggerDecision::Waits("it waits for its schedule".to_owned())
        }
        (None, None) => TriggerDecision::Waits("no event starts it".to_owned()),
    })
}

/// Returns whether a pattern of `on-target-branch` matches, or `None` if the annotation is missing.
fn match_target_branch(
    annotations: &BTreeMap<String, String>,
    event: &TriggerEvent,
) -> Result<Option<bool>, AnnotationError> {
    let meter = event.budget.meter();
    let Some(patterns) = parse_branch_patterns(annotations, &meter)? else { return Ok(None) };
    let target = full_branch_name(&event.target_branch);
    for pattern in patterns {
        let is_match = pattern.matches_any(std::iter::once(&*target), &meter);
        if is_match.map_err(|limit| AnnotationError::limit("on-target-branch", limit))? {
            return Ok(Some(true));
        }
    }
    Ok(Some(false))
}

/// Returns whether `on-path-change` is missing, or matches a changed file.
fn wants_any_change(
    annotations: &BTreeMap<String, String>,
    event: &TriggerEvent,
) -> Result<bool, AnnotationError> {
    let meter = &event.budget.meter();
    let Some(wanted) = PathFilter::parse(annotations, WANTED_PATHS, meter)? else {
        return Ok(true);
    };
    let is_match = wanted.matches_any(event.files.all(), meter);
    is_match.map_err(|limit| AnnotationError::limit(WANTED_PATHS, limit))
}

/// Returns whether `on-path-change-ignore` matches all changed files that pass `on-path-change`.
fn ignores_all_changes(
    annotations: &BTreeMap<String, String>,
    event: &TriggerEvent,
) -> Result<bool, AnnotationError> {
    let meter = &event.budget.meter();
    let Some(ignored) = PathFilter::parse(annotations, IGNORED_PATHS, meter)? else {
        return Ok(false);
    };
    let wanted = PathFilter::parse(annotations, WANTED_PATHS, meter)?;
    for path in event.files.all() {
        let matches = |filter: &PathFilter| filter.matches(path, meter);
        // A file counts as relevant if the cost limit prevents its comparison.
        if wanted.as_ref().map(matches) != Some(Ok(false)) && matches(&ignored) != Ok(true) {
            return Ok(false);
        }
    }
    Ok(event.files.all().next().is_some())
}

/// Parses the regular expression in the annotation `on-comment`.
pub(super) fn parse_comment_pattern(text: &str, meter: &Meter) -> Result<Pattern, AnnotationError> {
    Pattern::from_go(text, meter).map_err(|error| {
        AnnotationError::new("on-comment", error.to_string(), "for example ^/deploy")
    })
}

/// Finds a kind of event that could trigger all of these runs, or `None` if there is none.
/// Conditions on changed files and labels are ignored, so runs that differ only in those conditions
/// count as triggered together.
pub fn common(runs: &[&BTreeMap<String, String>]) -> Option<TriggerKind> {
    find_common_kind(runs, &example_refs(runs))
}

/// Returns whether an event would start a run if it had the files and labels that the run needs.
pub fn can_start(
    annotations: &BTreeMap<String, String>,
    event: &TriggerEvent,
) -> Result<bool, AnnotationError> {
    let labels = parse_list(annotations, "on-label")?.unwrap_or_default();
    let decision = answer_for_any_files(annotations, &TriggerEvent { labels, ..event.clone() })?;
    Ok(!matches!(decision, TriggerDecision::Waits(_)))
}

/// Returns whether the conditions of a run name tags, and accept neither `main` nor any branch that
/// they name.
pub fn is_only_for_tags(annotations: &BTreeMap<String, String>) -> bool {
    let (tags, branches): (Vec<String>, Vec<String>) = example_refs(&[annotations])
        .into_iter()
        .partition(|name| name.contains("tags/") || name.ends_with("/tags"));
    !tags.is_empty() && find_common_kind(&[annotations], &branches).is_none()
}

/// Returns the names of branches and tags that the conditions of the runs may accept.
fn example_refs(runs: &[&BTreeMap<String, String>]) -> Vec<String> {
    let mut names = vec!["main".to_owned()];
    for &annotations in runs {
        let patterns = parse_list(annotations, "on-target-branch").ok().flatten();
        names.extend(patterns.iter().flatten().map(|pattern| pattern.replace(['*', '?'], "x")));
        // The values that an expression uses in comparisons are in quotes.
        let expression = get(annotations, "on-cel-expression").unwrap_or_default();
        names.extend(expression.split(['"', '\'']).skip(1).step_by(2).map(str::to_owned));
    }
    names
}

fn find_common_kind(
    runs: &[&BTreeMap<String, String>],
    branches: &[String],
) -> Option<TriggerKind> {
    let budget = CostBudget::default();
    let all = runs.iter().flat_map(|annotations| annotations.iter());
    let bytes: usize = all.map(|(key, value)| key.len() + value.len()).sum();
    let is_affordable = |branch: &&String| {
        budget.meter().charge(ANNOTATION_BYTE_COST * bytes + branch.len() * runs.len()).is_ok()
    };
    [TriggerKind::Push, TriggerKind::PullRequest].into_iter().find(|kind| {
        branches.iter().take_while(is_affordable).any(|branch| {
            let event = TriggerEvent { budget: budget.clone(), ..TriggerEvent::new(*kind, branch) };
            runs.iter().all(|&annotations| can_start(annotations, &event) == Ok(true))
        })
    })
}
