//! Translates the key `artifacts` of a GitLab job into downloadable artifacts and test reports.

use super::variables::Variables;
use crate::import::yaml::Node;
use crate::pipeline::{Artifact, Task};
use crate::project::is_inside;
use crate::{Note, codes};

/// The maximum number of patterns for one path with braces.
const MAX_ALTERNATIVES: usize = 16;
const DAY_SECONDS: u64 = 86_400;
/// The retention that replaces `expire_in: never`. The cluster reduces it to its own maximum.
const FOREVER_DAYS: u64 = 36_500;

/// Adds the artifacts and test reports of the GitLab job `id` to its task.
pub fn declare(
    id: &str,
    job: &Node,
    variables: &Variables,
    task: &mut Task,
    notes: &mut Vec<Note>,
) {
    let Some(artifacts) = job.get("artifacts") else { return };
    let mut paths = |owner: Option<&Node>, key: &str| -> Vec<String> {
        let nodes = owner.map(|owner| owner.items_of(key)).unwrap_or_default();
        nodes.into_iter().filter_map(|node| to_path(node, variables, notes)).collect()
    };
    let days = artifacts.text_of("expire_in").and_then(parse_days);
    let retention = days.map(|days| ("retention-days", days.to_string()));
    let mut included = paths(Some(artifacts), "paths");
    if !included.is_empty() {
        included.extend(paths(Some(artifacts), "exclude").iter().map(|path| format!("!{path}")));
        let when = match artifacts.text_of("when") {
            Some("always") => "always",
            Some("on_failure") => "on-failure",
            _ => "on-success",
        };
        let mut options =
            vec![("when", when.to_owned()), ("include-hidden-files", "true".to_owned())];
        options.extend(retention.clone());
        let name = artifacts.text_of("name").map(|name| variables.expand(name));
        let name = name.filter(|name| !name.contains('$')).unwrap_or_else(|| id.to_owned());
        task.add_artifact(Artifact { name, paths: included, options });
    }
    let reports = artifacts.get("reports");
    task.test_reports = paths(reports, "junit").iter().flat_map(|path| to_patterns(path)).collect();
    // These paths cannot be translated, because Tenon's patterns have no alternatives and no spaces.
    task.may_lack_reports = task.test_reports.iter().any(|path| path.contains(['{', ' ']));
    let coverage = paths(reports.and_then(|it| it.get("coverage_report")), "path");
    if !coverage.is_empty() {
        let (name, options) = (format!("{id}-coverage"), retention.into_iter().collect());
        task.add_artifact(Artifact { name, paths: coverage, options });
    }
}

/// Converts the path of test reports to patterns. Only its first pair of braces is expanded.
fn to_patterns(path: &str) -> Vec<String> {
    let path = if path.ends_with('/') { format!("{path}**/*.xml") } else { path.to_owned() };
    let parts = path.split_once('{').and_then(|(start, rest)| Some((start, rest.split_once('}')?)));
    match parts {
        Some((start, (names, end))) if names.split(',').count() <= MAX_ALTERNATIVES => {
            names.split(',').map(|name| format!("{start}{name}{end}")).collect()
        }
        _ => vec![path],
    }
}

/// Returns whether the test reports of the job `id` come from a template, an anchor or `default`. These
/// often also apply to jobs without tests.
pub fn inherits_reports(root: &Node, id: &str) -> bool {
    let Some(job) = root.get(id) else { return true };
    let reports = job.get("artifacts").and_then(|artifacts| artifacts.get("reports"));
    // An anchor precedes its aliases.
    reports.is_none_or(|reports| reports.location.line < job.location.line)
}

/// Returns a path relative to the project, or `None` if it is outside of the project or contains a
/// variable that is only known when the task runs.
fn to_path(node: &Node, variables: &Variables, notes: &mut Vec<Note>) -> Option<String> {
    let path = node.text()?;
    let prefixes = ["$CI_PROJECT_DIR/", "${CI_PROJECT_DIR}/"];
    let path =
        variables.expand(prefixes.iter().find_map(|it| path.strip_prefix(it)).unwrap_or(path));
    if path.contains('$') {
        let message =
            "these files cannot be downloaded, because their path has an unknown variable";
        notes.push(node.location.note(codes::INIT_FIELD, message));
        return None;
    }
    is_inside(&path).then_some(path)
}

/// Converts a duration such as `1 week` or `3 mins 4 sec` to days, rounded up.
fn parse_days(text: &str) -> Option<u64> {
    let text = text.trim().to_ascii_lowercase().replace("and", " ").replace(',', " ");
    if text == "never" {
        return Some(FOREVER_DAYS);
    }
    let (mut seconds, mut rest) = (0_u64, text.as_str());
    while !rest.is_empty() {
        let (number, after) =
            rest.split_at(rest.find(|c: char| !c.is_ascii_digit()).unwrap_or(rest.len()));
        let (unit, after) =
            after.split_at(after.find(|c: char| c.is_ascii_digit()).unwrap_or(after.len()));
        let unit_seconds = match unit.trim().as_bytes() {
            [] | [b's', ..] => 1,
            [b'm', b'o', ..] => 30 * DAY_SECONDS,
            [b'm', ..] => 60,
            [b'h', ..] => 3600,
            [b'd', ..] => DAY_SECONDS,
            [b'w', ..] => 7 * DAY_SECONDS,
            [b'y', ..] => 365 * DAY_SECONDS,
            _ => return None,
        };
        seconds = seconds.saturating_add(number.parse::<u64>().ok()?.saturating_mul(unit_seconds));
        rest = after;
    }
    Some(seconds.div_ceil(DAY_SECONDS).clamp(1, FOREVER_DAYS))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_rounded_up_to_days() {
        let texts =
            ["42", "2h20min", "3 weeks and 2 days", "6 mos 1 day", "never", "soon", "1.5 d"];
        let expected = [Some(1), Some(1), Some(23), Some(181), Some(FOREVER_DAYS), None, None];
        assert_eq!(texts.map(parse_days), expected);
    }
}
