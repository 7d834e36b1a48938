//! Translates the key `concurrency` of a workflow or a job.
//!
//! An unknown part of a group's name is omitted. The group then contains more runs, so it only makes
//! them wait.

use super::expression::{evaluate, split_template};
use super::value::{Value, to_text};
use crate::import::concurrency::{Cancels, Group, to_key};
use crate::import::yaml::Node;
use crate::project::Project;

/// The properties that identify a branch, a tag or a pull request.
const REFS: [&str; 2] = ["github.ref", "github.ref_name"];
/// The properties that identify a pull request, and are empty for other events.
const PULL_REQUESTS: [&str; 6] = [
    "github.head_ref",
    "github.event.number",
    "github.event.pull_request.head.label",
    "github.event.pull_request.head.ref",
    "github.event.pull_request.id",
    "github.event.pull_request.number",
];
/// The properties that differ for each commit.
const COMMITS: [&str; 4] =
    ["github.sha", "github.run_id", "github.run_number", "github.event.pull_request.head.sha"];
/// A placeholder for the commit, which is empty for a pull request.
const PUSHED_COMMIT: &str = "{{ cel: pac.event == 'pull_request' ? '' : '-' + pac.revision }}";

/// Returns the group of `owner`, which is the workflow `root` or its job `job_id`.
pub fn translate(project: &Project<'_>, root: &Node, owner: &Node, job_id: &str) -> Option<Group> {
    let node = owner.get("concurrency")?;
    let mut rest = node.text().or(node.text_of("group"))?;
    let mut group = Group { location: node.location.clone(), ..Group::default() };
    let (mut name, mut placeholders) = (String::new(), Vec::new());
    let mut is_exact = true;
    while let Some((before, expression, after)) = split_template(rest) {
        name.push_str(before);
        rest = after;
        let lowercase = expression.to_ascii_lowercase();
        let operands: Vec<&str> = lowercase.split("||").map(str::trim).collect();
        let is_ref = |operand: &&str| REFS.contains(operand) || PULL_REQUESTS.contains(operand);
        let is_commit = |operand: &&str| COMMITS.contains(operand);
        group.is_per_branch |= operands.iter().any(is_ref);
        match &operands[..] {
            ["github.workflow" | "github.workflow_ref"] => {
                let file = root.location.file.rsplit('/').next().unwrap_or_default();
                name.push_str(root.text_of("name").unwrap_or(&file.replace('.', "-")));
                group.is_private = true;
                group.is_per_branch |= lowercase.ends_with("_ref");
            }
            ["github.job"] => name.push_str(job_id),
            ["github.repository"] => {}
            ["github.event_name"] => placeholders.push("-{{ event }}"),
            [first, ..] if is_commit(first) => placeholders.push("-{{ revision }}"),
            [first, last] if PULL_REQUESTS.contains(first) && is_commit(last) => {
                placeholders.push(PUSHED_COMMIT);
            }
            _ if operands.iter().all(is_ref) => {}
            _ if lowercase.contains("matrix") || lowercase.contains("strategy.job-index") => {
                group.is_per_row = true;
            }
            _ => match evaluate(expression, &project.budget, &mut |_| Value::Unknown) {
                Value::Known(value) => name.push_str(&to_text(&value)),
                _ => is_exact = false,
            },
        }
        project.budget.charge_size(name.len()).ok()?;
    }
    placeholders.sort_unstable();
    placeholders.dedup();
    group.is_per_commit = placeholders.iter().any(|text| text.contains("revision"));
    group.key = to_key(&(name + rest)) + &placeholders.concat();
    group.cancels = match node.text_of("cancel-in-progress") {
        Some("true") if is_exact => Cancels::All,
        Some(text) if holds_for_pull_request(project, text) => Cancels::OlderCommits,
        _ => Cancels::Nothing,
    };
    Some(group)
}

fn holds_for_pull_request(project: &Project<'_>, text: &str) -> bool {
    let expression = split_template(text).map_or(text, |(_, expression, _)| expression);
    let mut lookup = |path: &[String]| match path.join(".").as_str() {
        "github.event_name" => Value::text("pull_request"),
        "github.ref" => Value::text("refs/pull/1/merge"),
        "github.ref_name" => Value::text("1/merge"),
        _ => Value::Unknown,
    };
    evaluate(expression, &project.budget, &mut lookup).truth() == Some(true)
}
