//! Lets a pipeline fail if a project is added after `tenon init`, and no task tests it.

use std::collections::BTreeSet;

use tenon_job_shell::{is_auxiliary_directory, is_build_file};

use super::directories::{FoundProject, FoundProjects, is_below, matches_glob};
use crate::pipeline::{SOURCE, Task};
use crate::project::Project;
use crate::shell;
use crate::toolchain::Language;

/// Starts a task with the job shell's function `reject_new_projects`, which gets the patterns of all
/// current projects.
pub(super) fn add_check(project: &Project<'_>, found: &FoundProjects<'_>, task: &mut Task) {
    let (roots, services): (Vec<_>, Vec<_>) =
        found.iter().partition(|found| found.directory.is_empty());
    // Beside a single project, build files without tests usually belong to helper scripts.
    let needs_tests = services.is_empty();
    let members: BTreeSet<String> =
        roots.iter().flat_map(|root| member_patterns(project, root)).collect();
    let is_known = |path: &str| {
        // The shell's `*` also matches slashes.
        members.iter().any(|pattern| matches_glob(&pattern.replace('*', "**"), path))
            || services.iter().any(|service| is_below(path, service.directory))
    };
    let tested = if needs_tests { find_tested_directories(project) } else { BTreeSet::new() };
    let is_omitted_project = |path: &&str| {
        path.rsplit_once('/').is_some_and(|(directory, name)| {
            is_build_file(name)
                && !is_auxiliary(directory)
                && !is_known(path)
                && (!needs_tests || name == "Cargo.toml" || tested.contains(directory))
        })
    };
    let paths = services.iter().map(|service| service.directory);
    let paths = paths.chain(project.paths().filter(is_omitted_project));
    let mut patterns = members.clone();
    patterns.extend(paths.map(|path| path.replace(is_pattern_character, "?")));

    let mut words = vec!["reject_new_projects".to_owned()];
    words.extend(needs_tests.then(|| "--with-tests".to_owned()));
    words.push(if task.working_dir == SOURCE { ".".to_owned() } else { format!("\"{SOURCE}\"") });
    words.extend(patterns.iter().map(|pattern| shell::quote(pattern)));
    if let Some(step) = task.steps.iter_mut().find(|step| step.image.is_none()) {
        step.script.insert_str(0, &(words.join(" ") + "\n"));
    }
}

/// Returns the patterns of the build files whose projects the task of the root also tests.
fn member_patterns(project: &Project<'_>, root: &FoundProject<'_>) -> Vec<String> {
    let file = match root.language {
        _ if !root.includes_subprojects => return Vec::new(),
        Some(Language::Python) if project.text(root.file).contains("[tool.uv.workspace]") => {
            root.file
        }
        // pytest lacks the dependencies of other packages.
        Some(Language::Python) => "requirements.txt",
        _ if root.file.contains(".gradle") => "build.gradle*",
        _ => root.file,
    };
    let to_pattern = |member: &String| {
        let member = member.trim_start_matches("./").trim_end_matches('/').replace("**", "*");
        let member = member.replace(|c| c != '*' && is_pattern_character(c), "*");
        format!("{member}/{file}")
    };
    if root.members.is_empty() {
        return vec![format!("*/{file}")];
    }
    root.members.iter().filter(|member| !member.starts_with('!')).map(to_pattern).collect()
}

/// Returns the directories that may contain tests. They include all for which the job shell finds some.
fn find_tested_directories<'p>(project: &'p Project<'_>) -> BTreeSet<&'p str> {
    let mut directories = BTreeSet::new();
    for path in project.paths() {
        let lowercase = path.to_ascii_lowercase();
        let last_word = lowercase.rfind("test").max(lowercase.rfind("spec")).unwrap_or(0);
        directories.extend(path[..last_word].match_indices('/').map(|(end, _)| &path[..end]));
    }
    directories
}

/// Returns whether the job shell ignores the build files in a directory.
fn is_auxiliary(directory: &str) -> bool {
    let is_service =
        ["apps/", "packages/", "services/"].iter().any(|top| directory.starts_with(top));
    directory.split('/').skip(if is_service { 2 } else { 0 }).any(is_auxiliary_directory)
}

fn is_pattern_character(character: char) -> bool {
    "*?[]\\".contains(character) || character.is_control()
}
