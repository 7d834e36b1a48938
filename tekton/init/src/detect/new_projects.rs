//! Lets a pipeline fail if a project is added after `tenon init`, and no task tests it.

use std::collections::BTreeSet;

use regex_lite::Regex;
use tenon_job_shell::{TEST_FILES, is_auxiliary, is_build_file, is_service};

use super::directories::{FoundProject, FoundProjects, is_below, matches_glob};
use crate::pipeline::{SOURCE, Task};
use crate::project::{MAX_SOURCE_FILES, Project, is_generated_directory};
use crate::shell;
use crate::toolchain::Language;

/// The number of directory levels in which the job shell looks for build files.
const MAX_PROJECT_DEPTH: usize = 4;

/// Inserts a call of the job shell's function `reject_new_projects` at the start of tasks. Its arguments
/// are the patterns of the current projects.
///
/// The first task searches the whole repository, because no path filter ignores a new directory. The
/// task of a service cannot see the other services, so each of them also searches its own directory.
pub(super) fn add_checks(project: &Project<'_>, found: &FoundProjects<'_>, tasks: &mut [Task]) {
    let patterns = list_patterns(project, found);
    let Some((first, others)) = tasks.split_first_mut() else { return };
    add_check(first, &patterns);
    if first.working_dir == SOURCE {
        return;
    }
    let mut searched = BTreeSet::from([first.working_dir.clone()]);
    for task in others.iter_mut().filter(|task| searched.insert(task.working_dir.clone())) {
        let directory = task.working_dir.strip_prefix(SOURCE).unwrap_or_default();
        let directory = to_pattern(directory.trim_start_matches('/'));
        let applies = |pattern: &&String| match pattern.strip_prefix('!') {
            Some(excluded) => is_below(excluded, &directory),
            None => {
                let start = pattern.split('*').next().unwrap_or_default();
                is_below(pattern, &directory) || format!("{directory}/").starts_with(start)
            }
        };
        let mut own = vec!["**".to_owned(), format!("!{directory}/**")];
        own.extend(patterns.iter().filter(applies).cloned());
        add_check(task, &own);
    }
}

fn add_check(task: &mut Task, patterns: &[String]) {
    let root = if task.working_dir == SOURCE { ".".to_owned() } else { format!("\"{SOURCE}\"") };
    let patterns = patterns.iter().flat_map(|pattern| [" ".to_owned(), shell::quote(pattern)]);
    let command = format!("reject_new_projects {root}{}\n", patterns.collect::<String>());
    if let Some(step) = task.steps.iter_mut().find(|step| step.image.is_none()) {
        step.script.insert_str(0, &command);
    }
}

/// Returns the patterns of the current projects, and of the members that their workspaces can get.
fn list_patterns(project: &Project<'_>, found: &FoundProjects<'_>) -> Vec<String> {
    let mut patterns: Vec<String> =
        found.iter().flat_map(|found| member_patterns(project, found)).collect();
    let directories: BTreeSet<&str> = found.iter().map(|found| found.directory).collect();
    let is_member = |path: &str| {
        let last =
            patterns.iter().rfind(|pattern| matches_glob(pattern.trim_start_matches('!'), path));
        last.is_some_and(|pattern| !pattern.starts_with('!'))
    };
    let omitted = list_projects(project)
        .filter(|(directory, path)| !directories.contains(directory) && !is_member(path));
    let mut known: BTreeSet<&str> = omitted.map(|(_, path)| path).collect();
    known.extend(directories.iter().filter(|directory| !directory.is_empty()));
    patterns.extend(known.into_iter().map(to_pattern));
    patterns
}

/// Returns the patterns of the build files whose projects the task of `parent` also tests.
fn member_patterns(project: &Project<'_>, parent: &FoundProject<'_>) -> Vec<String> {
    let directory =
        if parent.directory.is_empty() { String::new() } else { format!("{}/", parent.directory) };
    let is_uv_workspace =
        || project.text(&format!("{directory}{}", parent.file)).contains("[tool.uv.workspace]");
    let file = match parent.language {
        _ if !parent.includes_subprojects => return Vec::new(),
        // pytest lacks the dependencies of other packages.
        Some(Language::Python) if !is_uv_workspace() => "requirements.txt",
        _ if parent.file.contains(".gradle") => "build.gradle*",
        _ if is_build_file(parent.file) => parent.file,
        _ => return Vec::new(),
    };
    let prefix = to_pattern(&directory);
    let for_member = |member: &String| {
        let (sign, path) = member.strip_prefix('!').map_or(("", &**member), |path| ("!", path));
        let path = path.trim_start_matches("./").trim_end_matches('/');
        format!("{sign}{prefix}{}/{file}", path.replace(char::is_control, "*"))
    };
    if parent.members.is_empty() {
        return vec![format!("{prefix}**/{file}")];
    }
    parent.members.iter().map(for_member).collect()
}

/// Returns the directory and the path of each build file that the job shell would take for a project.
fn list_projects<'p>(project: &'p Project<'_>) -> impl Iterator<Item = (&'p str, &'p str)> {
    // The two lists have different limits for the number and the depth of files.
    let sources = project.source_files().iter().map(String::as_str);
    let files: BTreeSet<&str> = project.paths().chain(sources).collect();
    let lacks_files = project.source_files().len() > MAX_SOURCE_FILES;
    let tested = find_tested_directories(&files);
    files.into_iter().filter_map(move |path| {
        let (directory, name) = path.rsplit_once('/')?;
        let is_project = is_build_file(name)
            && directory.split('/').count() <= MAX_PROJECT_DEPTH
            && !directory.split('/').any(is_generated_directory)
            && !is_auxiliary(directory);
        let needs_task =
            name == "Cargo.toml" || is_service(directory) || tested.contains(directory);
        (is_project && (needs_task || lacks_files)).then_some((directory, path))
    })
}

/// Returns the directories that contain tests at any depth.
fn find_tested_directories<'p>(files: &BTreeSet<&'p str>) -> BTreeSet<&'p str> {
    let test_files = Regex::new(TEST_FILES).expect("the pattern is a valid constant");
    let tests = files.iter().filter(|path| test_files.is_match(path));
    tests.flat_map(|path| path.match_indices('/').map(|(end, _)| &path[..end])).collect()
}

/// Returns a pattern that matches a path.
fn to_pattern(path: &str) -> String {
    path.replace(|character: char| character == '!' || character.is_control(), "*")
}
