//! Translates the key `on` of a GitHub Actions workflow.

use super::{Condition, PULL_REQUEST, PUSH, Start, TAG_PREFIX, Trigger, filter};
use crate::import::yaml::Node;
use crate::{Note, codes};

/// The activities of a pull request that start runs in Tenon.
const PULL_REQUEST_TYPES: [&str; 3] = ["opened", "synchronize", "reopened"];
/// The first and the last value of each field of a cron expression.
const CRON_RANGES: [(&str, u32); 5] = [("0", 59), ("0", 23), ("1", 31), ("1", 12), ("0", 7)];

/// Returns the triggers of a workflow for pushes and pull requests, and adds a note for each other
/// except for schedules.
pub fn translate(root: &Node, start: &mut Start) -> Vec<Trigger> {
    let listed = root.items_of("on").into_iter().filter_map(|node| Some((node.text()?, node)));
    let configured = root.entries_of("on").iter().map(|(name, node)| (name.as_str(), node));
    let mut triggers = Vec::new();
    for (name, node) in listed.chain(configured) {
        match name {
            "push" => triggers.extend(translate_push(node, start)),
            "pull_request" | "pull_request_target" => {
                triggers.extend(translate_pull_request(node, start));
            }
            "schedule" if !node.items().is_empty() => {}
            _ => {
                let message = format!(
                    "the trigger `{name}` is dropped; only pushes, pull requests and schedules start the pipeline"
                );
                start.notes.push(node.location.note(codes::INIT_EVENT, message));
            }
        }
    }
    triggers
}

/// Returns the schedules of a workflow as lines of the annotation `tenon.dev/schedule`, and adds a note
/// for each invalid one.
pub fn translate_schedules(root: &Node, notes: &mut Vec<Note>) -> Vec<String> {
    let schedule = root.get("on").filter(|_| root.is_workflow()).and_then(|on| on.get("schedule"));
    let mut lines = Vec::new();
    for entry in schedule.map(Node::items).unwrap_or_default() {
        let cron = translate_cron(entry.text_of("cron").unwrap_or_default());
        let zone = entry.text_of("timezone").unwrap_or_default();
        let is_zone = zone.chars().all(|c| c.is_ascii_alphanumeric() || "/_+-".contains(c));
        let problem = match tenon_schedule::check_cron(&cron, "") {
            Ok(()) if is_zone => {
                lines.push(format!("{cron} {zone}").trim_end().to_owned());
                continue;
            }
            Ok(()) => format!("{zone:?} is not a time zone"),
            Err(problem) => problem,
        };
        let message = format!("the schedule is dropped: {problem}");
        notes.push(entry.location.note(codes::INIT_EVENT, message));
    }
    lines
}

/// Rewrites the parts of a cron expression that only GitHub accepts: names in lower case, and steps
/// that exceed the range of their field, which select only the first value.
fn translate_cron(cron: &str) -> String {
    let fields: Vec<&str> = cron.split_whitespace().collect();
    let translate = |(position, field): (usize, &&str)| {
        // If both fields for days are restricted, a leading `*` changes how they are combined.
        let is_combined = matches!(position, 2 | 4) && fields.get(6 - position) != Some(&"*");
        let Some(&(first, last)) = CRON_RANGES.get(position).filter(|_| !is_combined) else {
            return (*field).to_owned();
        };
        let items = field.split(',').map(|item| match item.split_once('/') {
            Some((range, step)) if step.parse::<u32>().is_ok_and(|step| step > last) => {
                let start = range.split_once('-').map_or(range, |(start, _)| start);
                if start == "*" { first } else { start }
            }
            _ => item,
        });
        items.collect::<Vec<_>>().join(",")
    };
    fields.iter().enumerate().map(translate).collect::<Vec<_>>().join(" ").to_ascii_uppercase()
}

/// Returns whether a workflow tests the merge of a pull request. On GitHub, it does so unless a
/// checkout selects the head. Adds a note for each such checkout if other jobs need the merge.
pub fn needs_merge(root: &Node, notes: &mut Vec<Note>) -> bool {
    let jobs = root.entries_of("jobs").iter().filter(|_| root.is_workflow());
    let is_checkout = |step: &&Node| {
        step.text_of("uses")
            .is_some_and(|action| action.to_ascii_lowercase().starts_with("actions/checkout@"))
    };
    let selects_head = |step: &&Node| {
        let reference = step.get("with").and_then(|inputs| inputs.text_of("ref"));
        reference
            .is_some_and(|text| text.contains("head_ref") || text.contains("pull_request.head."))
    };
    let checkouts = jobs.flat_map(|(_, job)| job.items_of("steps")).filter(is_checkout);
    let (of_head, of_merge): (Vec<&Node>, Vec<&Node>) = checkouts.partition(selects_head);
    if of_merge.is_empty() {
        return false;
    }
    let message = "this job gets the merge of a pull request instead of its head, because all tasks share the checkout in .tekton/triggers.yaml";
    notes.extend(of_head.iter().map(|step| step.location.note(codes::INIT_EVENT, message)));
    true
}

fn translate_push(event: &Node, start: &mut Start) -> Vec<Trigger> {
    let has_filter = |key: &str| find_filter(event, key).is_some();
    let paths = translate_paths(event, start);
    if !has_filter("branches") && !has_filter("tags") && paths.is_none() {
        return vec![Trigger::unfiltered(PUSH)];
    }
    let is_tag = format!("target_branch.startsWith({TAG_PREFIX:?})");
    let mut triggers = Vec::new();
    // A filter for only one kind of ref excludes the other kind.
    if has_filter("branches") || !has_filter("tags") {
        let refs = match translate_filter(event, "branches", "target_branch", "", start) {
            Some(names) if filter::is_list_of_names(&names) => names,
            Some(patterns) => format!("!{is_tag} && {patterns}"),
            None => format!("!{is_tag}"),
        };
        triggers.push(Trigger { event: PUSH, refs: Some(refs), paths });
    }
    if has_filter("tags") || !has_filter("branches") {
        let refs = match translate_filter(event, "tags", "target_branch", TAG_PREFIX, start) {
            Some(patterns) => format!("{is_tag} && {patterns}"),
            None => is_tag,
        };
        // GitHub does not apply path filters to tags.
        triggers.push(Trigger { event: PUSH, refs: Some(refs), paths: None });
    }
    triggers
}

fn translate_pull_request(event: &Node, start: &mut Start) -> Option<Trigger> {
    let types = event.texts_of("types");
    let (kept, dropped): (Vec<&str>, Vec<&str>) =
        types.iter().copied().partition(|name| PULL_REQUEST_TYPES.contains(name));
    if !dropped.is_empty() {
        let message = format!(
            "the trigger `pull_request` is dropped for the types {}; only new pull requests and commits start the pipeline",
            dropped.join(", ")
        );
        start
            .notes
            .push(event.get("types").unwrap_or(event).location.note(codes::INIT_EVENT, message));
    }
    if !kept.is_empty() && !kept.contains(&"synchronize") {
        let message = "the filter `types` is ignored, so each new commit of a pull request starts the pipeline";
        start
            .gaps
            .push(event.get("types").unwrap_or(event).location.note(codes::INIT_EVENT, message));
    }
    (types.is_empty() || !kept.is_empty()).then(|| Trigger {
        event: PULL_REQUEST,
        refs: translate_filter(event, "branches", "target_branch", "", start),
        paths: translate_paths(event, start),
    })
}

/// Returns the condition for the changed files.
fn translate_paths(event: &Node, start: &mut Start) -> Option<String> {
    let is_match = translate_filter(event, "paths", "path", "", start)?;
    Some(format!("({}\n  || files.all.exists(path, {is_match}))", Condition::too_many_changes()))
}

/// Rewrites a pattern such as `./api/**` or `api/`, which matches no path that Git lists. Its tests
/// would otherwise always be skipped. Exclusions stay as they are.
fn repair_path(pattern: &str) -> String {
    let path = pattern.trim_start_matches("./").trim_start_matches('/');
    let is_directory = path.is_empty() || path.ends_with('/') && !path.starts_with('!');
    format!("{path}{}", if is_directory { "**" } else { "" })
}

/// Returns the key of a filter such as `paths` or `paths-ignore`, if the event has one of them.
fn find_filter(event: &Node, name: &str) -> Option<String> {
    [name.to_owned(), format!("{name}-ignore")].into_iter().find(|key| event.has(key))
}

/// Translates a filter to a condition for `variable`, whose values start with `prefix`. Returns
/// `None` if all values pass.
fn translate_filter(
    event: &Node,
    name: &str,
    variable: &str,
    prefix: &str,
    start: &mut Start,
) -> Option<String> {
    let key = find_filter(event, name)?;
    let repair = |text: &str| if key == "paths" { repair_path(text) } else { text.to_owned() };
    let patterns: Vec<String> = event.texts_of(&key).into_iter().map(repair).collect();
    let patterns: Vec<&str> = patterns.iter().map(String::as_str).collect();
    let Some(condition) = filter::to_condition(&patterns, variable, prefix) else {
        let message = format!(
            "the filter `{key}` is ignored, so the pipeline starts for all {name}; its patterns cannot be translated"
        );
        start.gaps.push(event.get(&key).unwrap_or(event).location.note(codes::INIT_EVENT, message));
        return None;
    };
    Some(if key == name { condition } else { format!("!({condition})") })
}
