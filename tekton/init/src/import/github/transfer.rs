//! Translates the actions that pass artifacts from one job to another.

use std::collections::BTreeSet;

use super::actions::{Action, paths};
use super::context::JobContext;
use super::known::uses_action;
use super::steps::Omission;
use crate::import::exchange::directory_name;
use crate::import::script::{PROJECT_DIRECTORY, path_pattern};
use crate::import::yaml::Node;
use crate::project::is_inside;
use crate::{codes, shell};

const WILDCARDS: [char; 3] = ['*', '?', '['];

/// Returns the major version in a reference such as `v4.1`. A commit counts as the newest version.
fn major_version(reference: &str) -> u32 {
    let number = reference.strip_prefix('v').and_then(|version| version.split('.').next());
    number.and_then(|number| number.parse().ok()).unwrap_or(u32::MAX)
}

/// Translates `actions/upload-artifact`.
pub fn upload(
    context: &mut JobContext<'_>,
    inputs: &Node,
    reference: &str,
) -> Result<Action, Omission> {
    let is_required = context.setting(inputs, "if-no-files-found").as_deref() == Some("error");
    context.has_checking_action |= is_required;
    let mut options = vec![if is_required { "required" } else { "optional" }];
    options.extend(context.is_enabled(inputs, "overwrite").then_some("overwrite"));
    options.extend((major_version(reference) < 4).then_some("merge"));
    match upload_command(context, inputs, &options.join(",")) {
        Err(Omission::Gap(code, reason)) if !is_required && !context.workflow.has_downloads => {
            Err(Omission::Harmless(code, reason))
        }
        result => Ok(Action::Setup(vec![result?])),
    }
}

fn upload_command(
    context: &mut JobContext<'_>,
    inputs: &Node,
    options: &str,
) -> Result<String, Omission> {
    let name = context.word(inputs.text_of("name").unwrap_or("artifact"))?;
    let has_hidden_files = context.is_enabled(inputs, "include-hidden-files");
    let lines = paths(context, inputs)?;
    let excluded: Vec<&str> =
        lines.iter().filter_map(|line| line.strip_prefix('!')).map(normalize).collect();
    let paths: Vec<&str> =
        lines.iter().filter(|line| !line.starts_with('!')).map(|line| normalize(line)).collect();
    let base = common_directory(&paths);
    let is_below = |path: &&str| is_inside(&context.script.resolve(&path[base.len()..]));
    if paths.is_empty() || !paths.iter().all(is_below) {
        return Err(Omission::gap(codes::INIT_ACTION, "its paths have no common directory"));
    }
    let command = |base: &str, included: &[&str]| {
        let mut patterns: Vec<String> = included.iter().map(|path| shell::quote(path)).collect();
        for path in &excluded {
            let relative = path.strip_prefix(base).or(path.starts_with("**/").then_some(path));
            let Some(relative) = relative else {
                return Err(Omission::gap(
                    codes::INIT_ACTION,
                    format!("`!{path}` is not below {base}"),
                ));
            };
            patterns.push(shell::quote(&format!("!{relative}")));
        }
        patterns.extend((!has_hidden_files).then(|| "'!**/.*'".to_owned()));
        let directory = if base.is_empty() { ".".to_owned() } else { path_pattern(base) };
        Ok(format!("upload_artifact {name} {options} {directory} {}", patterns.join(" ")))
    };
    let patterns: Vec<&str> = paths.iter().map(|path| &path[base.len()..]).collect();
    let general = command(base, &patterns)?;
    // The content of a single directory is uploaded without the directory itself.
    Ok(match (&paths[..], &patterns[..]) {
        ([path], [file])
            if !path.contains(WILDCARDS) && (has_hidden_files || !file.starts_with('.')) =>
        {
            let content = command(&format!("{path}/"), &["."])?;
            format!("if [ -d {} ]; then {content}; else {general}; fi", path_pattern(path))
        }
        _ => general,
    })
}

/// Makes a path relative to the project if possible, and removes slashes at its end.
pub fn normalize(path: &str) -> &str {
    let in_project = path
        .strip_prefix(PROJECT_DIRECTORY)
        .filter(|rest| rest.is_empty() || rest.starts_with('/'));
    let path = in_project.map_or(path, |rest| rest.trim_start_matches('/'));
    let path = path.trim_start_matches("./").trim_end_matches('/');
    if path.is_empty() { "." } else { path }
}

/// Returns the deepest directory that contains all paths, with a slash at its end. As on GitHub, it
/// becomes the root of the artifact.
fn common_directory<'a>(paths: &[&'a str]) -> &'a str {
    let parent = |path: &'a str| &path[..path.rfind('/').map_or(0, |at| at + 1)];
    let first = paths.first().and_then(|path| path.split(WILDCARDS).next());
    let mut base = parent(first.unwrap_or_default());
    while !paths.iter().all(|path| path.starts_with(base)) {
        base = parent(&base[..base.len() - 1]);
    }
    base
}

/// Translates `actions/download-artifact`.
pub fn download(
    context: &mut JobContext<'_>,
    inputs: &Node,
    reference: &str,
) -> Result<Action, Omission> {
    if inputs.has("run-id") || inputs.has("artifact-ids") {
        return Err(Omission::gap(codes::INIT_ACTION, "it selects artifacts by an ID from GitHub"));
    }
    let name = inputs.text_of("name");
    let pattern = context.word(name.or(inputs.text_of("pattern")).unwrap_or("*"))?;
    let text = context.script.resolve(&pattern);
    if name.is_none() && (text.replace("${", "").contains(['{', '!']) || text.contains('|')) {
        return Err(Omission::gap(
            codes::INIT_ACTION,
            "its pattern has alternatives or a negation",
        ));
    }
    let directory = path_pattern(paths(context, inputs)?.first().map_or(".", String::as_str));
    let mode = match name {
        Some(_) => "named",
        None if context.is_enabled(inputs, "merge-multiple") => "merged",
        None if major_version(reference) >= 5 => "separate-if-several",
        None => "separate",
    };
    let jobs: Vec<String> = uploading_jobs(context).into_iter().map(directory_name).collect();
    let command = format!("download_artifact {mode} {pattern} {directory} {}", jobs.join(" "));
    Ok(Action::Setup(vec![command.trim_end().to_owned()]))
}

/// Returns the jobs that upload artifacts, among this job and all jobs that it waits for.
fn uploading_jobs<'a>(context: &JobContext<'a>) -> Vec<&'a str> {
    let workflow = context.workflow;
    let jobs = workflow.root.entries_of("jobs");
    let mut visited = BTreeSet::new();
    let mut pending = vec![context.id];
    let mut uploading = Vec::new();
    while let Some(id) = pending.pop() {
        if !visited.insert(id) {
            continue;
        }
        let Some((_, job)) = jobs.iter().find(|(other, _)| other == id) else { continue };
        if workflow.project.budget.charge_operations(jobs.len() + job.size() / 16).is_err() {
            break;
        }
        pending.extend(job.texts_of("needs"));
        // A skipped job leaves the files of an earlier run in its directory.
        let is_stale = workflow.skipped.contains(id) && !workflow.skipped.contains(context.id);
        if !is_stale && uses_action(job, "actions/upload-artifact") {
            uploading.push(id);
        }
    }
    uploading
}
