//! Recognises jobs that only run for a fixed list of branches, which `when` can express.

use super::conditions::OTHER_EVENTS;
use crate::import::yaml::Node;
use crate::project::Project;
use crate::repository::is_plain;

/// Maximum number of entries in `only` or `rules` that are translated.
const MAX_ENTRIES: usize = 10;

/// Returns the values of the param `trigger-target-branch` for which a job runs, or `None` if its
/// condition is anything but a list of names.
pub fn find_targets(job: &Node, root: &Node, project: &Project<'_>) -> Option<Vec<String>> {
    let has_variables = root.get("workflow").is_some_and(|workflow| workflow.mentions("variables"));
    let entries = job.items_of(if job.has("rules") { "rules" } else { "only" });
    if has_variables
        || super::passes_files(job)
        || job.has("except")
        || !(1..=MAX_ENTRIES).contains(&entries.len())
    {
        return None;
    }
    let mut targets = Vec::new();
    for entry in entries {
        let name = entry.text().or_else(|| branch_of_rule(entry, project))?;
        let mut keywords =
            OTHER_EVENTS.split(' ').chain(["", "branches", "merge_requests", "pushes"]);
        if !is_plain(name) || name.starts_with('/') || keywords.any(|keyword| keyword == name) {
            return None;
        }
        targets.extend([name.to_owned(), format!("refs/heads/{name}")]);
        // `only` also matches the names of tags.
        targets.extend(entry.text().map(|name| format!("refs/tags/{name}")));
    }
    Some(targets)
}

/// Returns the branch in a rule of the form `if: $CI_COMMIT_BRANCH == "main"`.
fn branch_of_rule<'a>(rule: &'a Node, project: &'a Project<'_>) -> Option<&'a str> {
    let condition = rule.text_of("if").filter(|_| rule.entries().len() == 1)?;
    let (variable, value) = condition.split_once("==")?;
    match (variable.trim(), value.trim()) {
        ("$CI_COMMIT_BRANCH", "$CI_DEFAULT_BRANCH") => {
            project.repository().default_branch.as_deref()
        }
        ("$CI_COMMIT_BRANCH", text) => text.strip_prefix(['"', '\''])?.strip_suffix(['"', '\'']),
        _ => None,
    }
}
