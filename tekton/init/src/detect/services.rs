//! Gives each service of a monorepo its own pipeline.
//!
//! A service only ignores changes of those other services to which it does not refer. All other
//! files count as shared code. The search for references is only a guess, so the tasks of a service
//! cannot see the ignored directories. Their changes therefore cannot affect its result.

use std::collections::BTreeSet;

use super::directories::{is_below, is_listed};
use crate::pipeline::{Pipeline, SOURCE, Task, reserve_name, to_name};
use crate::project::{MAX_SOURCE_FILES, Project};
use crate::triggers::is_plain_name;

/// Maximum number of pipelines. More services share one pipeline.
const MAX_SERVICES: usize = 50;
/// Maximum number of bytes that are searched for references. Larger projects get no filters.
const MAX_SEARCHED_BYTES: usize = 64 << 20;
/// The directories whose projects are usually libraries of the other projects.
const SHARED_DIRECTORIES: &str =
    "common core crates internal lib libraries libs modules packages pkg proto shared";
/// The files with which projects can use each other without naming a path.
const WORKSPACE_FILES: [&str; 2] = ["go.work", "pnpm-workspace.yaml"];
const HIDDEN_SERVICES_COMMAND: &str = "echo 'Other services are hidden. To use one, remove it from volumeMounts, and from the filter in .tekton/triggers.yaml.'\n";
/// The texts after which code names another directory or a Python package.
const REFERENCE_PREFIXES: [&str; 8] =
    ["../", "..\",", "..',", "/ \"", "/ '", "/\"", "\nfrom ", "\nimport "];

pub struct Service {
    pub pipeline: Pipeline,
    /// The directories whose changes do not start the pipeline.
    pub ignored: Vec<String>,
}

/// Divides the tasks from build files by their directories. Returns nothing if they should remain one
/// pipeline.
pub fn split(project: &Project<'_>, pipeline: &Pipeline) -> Vec<Service> {
    let enabled = pipeline.tasks.iter().filter(|task| !task.is_disabled && !task.is_privileged);
    let mut directories: Vec<&str> = enabled.map(directory_of).collect();
    directories.sort_unstable();
    directories.dedup();
    if !(2..=MAX_SERVICES).contains(&directories.len()) || !pipeline.gaps.is_empty() {
        return Vec::new();
    }
    let references = find_references(project, &directories);
    let mut names = BTreeSet::new();
    let mut services = Vec::new();
    for (index, directory) in directories.iter().enumerate() {
        let ignored =
            references.as_ref().map(|references| find_ignored(directory, &directories, references));
        let ignored = ignored.unwrap_or_default();
        // The first pipeline also builds the Dockerfiles that belong to no service.
        let is_own = |task: &&Task| {
            directories.iter().position(|other| *other == directory_of(task)).unwrap_or(0) == index
        };
        let mut tasks: Vec<Task> = pipeline.tasks.iter().filter(is_own).cloned().collect();
        let own: Vec<String> = tasks.iter().map(|task| task.name.clone()).collect();
        tasks.iter_mut().for_each(|task| task.run_after.retain(|name| own.contains(name)));
        for task in tasks.iter_mut().filter(|task| directory_of(task) == *directory) {
            hide_directories(task, &ignored);
        }
        let name = Some(reserve_name(&to_name(last_name(directory), "ci"), &mut names));
        services
            .push(Service { pipeline: Pipeline { name, tasks, ..Pipeline::default() }, ignored });
    }
    if references.is_some() && services.iter().all(|service| service.ignored.is_empty()) {
        services.clear();
    }
    services
}

/// Mounts an empty directory over each of these. Deleting them would destroy the user's files after
/// an edit that removes the clean copy.
fn hide_directories(task: &mut Task, directories: &[String]) {
    let is_outermost = |path: &&String| !directories.iter().any(|other| is_below(path, other));
    let outermost = directories.iter().filter(is_outermost);
    task.hidden_paths = outermost.map(|path| format!("{SOURCE}/{path}")).collect();
    let first = task.steps.first_mut().filter(|step| !step.script.starts_with("#!"));
    if let Some(step) = first.filter(|_| !directories.is_empty()) {
        step.script.insert_str(0, HIDDEN_SERVICES_COMMAND);
    }
}

fn directory_of(task: &Task) -> &str {
    task.working_dir.strip_prefix(SOURCE).unwrap_or_default().trim_start_matches('/')
}

fn last_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or_default()
}

/// Pairs of a service and a service that it may use. An empty first name stands for shared code.
type References<'a> = BTreeSet<(&'a str, &'a str)>;

/// Searches the source files for the paths of services. Returns `None` if references may be missing.
fn find_references<'a>(project: &Project<'_>, services: &[&'a str]) -> Option<References<'a>> {
    let files = project.source_files();
    if !(1..=MAX_SOURCE_FILES).contains(&files.len()) || project.first(&WORKSPACE_FILES).is_some() {
        return None;
    }
    let modules: Vec<String> = services.iter().map(|path| path.replace('/', ".")).collect();
    let mut references = References::new();
    let mut remaining_bytes = MAX_SEARCHED_BYTES;
    for file in files.iter().filter(|file| !file.ends_with(".md")) {
        let owner =
            services.iter().rfind(|service| is_below(file, service)).map_or("", |path| path);
        // Deployment files name all services, without making them depend on each other.
        if owner.is_empty() && (file.ends_with(".yaml") || file.ends_with(".yml")) {
            continue;
        }
        let text = format!("\n{}", project.source_text(file));
        remaining_bytes = remaining_bytes.checked_sub(text.len())?;
        let rests = REFERENCE_PREFIXES.iter().flat_map(|prefix| text.split(prefix).skip(1));
        let relative_paths: Vec<&str> =
            rests.map(|rest| rest.trim_start_matches([' ', '"', '\''])).collect();
        // Shared settings can define an alias for the path of a service.
        let may_use_full_path = !owner.is_empty() || last_name(file).contains("config");
        for (service, module) in services.iter().zip(&modules) {
            let is_target = |path: &&str| {
                let mut rests = [*service, last_name(service)]
                    .into_iter()
                    .filter_map(|name| path.strip_prefix(name));
                rests.any(|rest| !rest.starts_with(char::is_alphanumeric))
            };
            let has_full_path = || text.contains(service) || text.contains(module);
            if relative_paths.iter().any(is_target)
                || may_use_full_path && service.contains('/') && has_full_path()
            {
                references.insert((owner, *service));
            }
        }
    }
    Some(references)
}

/// Returns the services that a service uses neither directly nor through other code.
fn find_ignored(service: &str, services: &[&str], references: &References<'_>) -> Vec<String> {
    if service.is_empty() {
        return Vec::new();
    }
    let is_shared = |path: &&str| {
        !is_plain_name(path) || path.split('/').any(|name| is_listed(SHARED_DIRECTORIES, name))
    };
    let mut pending: Vec<&str> = services.iter().copied().filter(is_shared).collect();
    pending.extend([service, ""]);
    let mut used = BTreeSet::new();
    while let Some(next) = pending.pop() {
        if used.insert(next) {
            let is_used = |other: &&str| {
                let is_nested = is_below(other, next) || is_below(next, other);
                references.contains(&(next, *other)) || is_nested && !next.is_empty()
            };
            pending.extend(services.iter().copied().filter(is_used));
        }
    }
    services.iter().filter(|other| !used.contains(*other)).map(|path| (*path).to_owned()).collect()
}
