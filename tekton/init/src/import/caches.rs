//! Decides what happens to the paths that a CI file caches.
//!
//! Only the directories of known package managers are kept between runs. All other paths may contain
//! the project's own output, so they start empty in each run, as they do after a cache miss. Within a
//! run, a job passes them on to the jobs that wait for it.

use std::collections::BTreeMap;

use tenon_tekton::budget::Budget;

use super::exchange::directory_name;
use super::script::{JobScript, PROJECT_DIRECTORY};
use crate::pipeline::{CACHE, Step, Task};
use crate::project::Project;
use crate::toolchain::Language;
use crate::{shell, tool_caches};

/// The usual directories of package managers, relative to the project or the home directory. Each has
/// its directory below [`CACHE`], whose first part is the name of the tool.
const TOOL_DIRECTORIES: [(&str, &str); 16] = [
    (".cache/go-build", "go/build"),
    (".cache/pip", "pip"),
    (".cache/uv", "uv"),
    (".cache/yarn", "yarn"),
    (".cargo/registry", "cargo/registry"),
    (".composer-cache", "composer"),
    (".composer/cache", "composer"),
    (".go/pkg/mod", "go/modules"),
    (".gradle/caches", "gradle/caches"),
    (".gradle/wrapper", "gradle/wrapper"),
    (MAVEN_REPOSITORY, "maven"),
    (".npm", "npm"),
    (".pnpm-store", "pnpm"),
    (".uv-cache", "uv"),
    (".yarn-cache", "yarn"),
    ("go/pkg/mod", "go/modules"),
];
/// Maven's downloads. Later jobs may need the packages that `mvn install` adds to them.
const MAVEN_REPOSITORY: &str = ".m2/repository";
/// Cargo's build output.
const CARGO_TARGET: &str = "target";
/// Directories that tasks move with environment variables, each with its name below [`CACHE`].
const MOVED_DIRECTORIES: [(&str, &str); 6] = [
    ("~/.cache/Cypress", "/cypress"),
    ("~/.cache/pypoetry", "/poetry"),
    ("~/.cache", ""),
    ("~/.cargo", "/cargo"),
    ("~/.m2/repository", "/maven"),
    ("~/.m2", "/maven"),
];

/// Makes a path relative to the project if possible, and removes wildcards for all files at its end.
fn normalize(path: &str) -> &str {
    let prefixes = ["$CI_PROJECT_DIR/", "${CI_PROJECT_DIR}/", "${{ github.workspace }}/"];
    let relative = (prefixes.iter().find_map(|prefix| path.strip_prefix(prefix)))
        .or_else(|| path.strip_prefix(PROJECT_DIRECTORY)?.strip_prefix('/'));
    let path = relative.unwrap_or(path).trim_start_matches("./");
    path.trim_end_matches("/*").trim_end_matches("/**").trim_end_matches('/')
}

/// Returns whether `path` is `directory` or is located below it.
fn is_within(path: &str, directory: &str) -> bool {
    path.strip_prefix(directory).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Returns whether a later job may depend on the files at a cached path.
pub fn may_be_needed_later(path: &str) -> bool {
    let path = normalize(path).trim_start_matches("~/");
    is_within(path, MAVEN_REPOSITORY)
        || !TOOL_DIRECTORIES.iter().any(|(directory, _)| is_within(path, directory))
}

/// Returns the paths that a job passes on for a cached path.
pub fn locations(path: &str) -> Vec<String> {
    let path = normalize(path);
    let moved = MOVED_DIRECTORIES.iter().find(|(original, _)| is_within(path, original));
    let moved = moved.map(|(original, name)| format!("{CACHE}{name}{}", &path[original.len()..]));
    [path.to_owned()].into_iter().chain(moved).collect()
}

/// Keeps the directories of known tools at these paths between runs. Returns a message that names
/// the other paths, if there are any.
pub fn keep_known_directories(paths: &[&str], script: &mut JobScript) -> Option<String> {
    let mut others = Vec::new();
    for path in paths.iter().map(|path| normalize(path)) {
        let relative = path.trim_start_matches("~/");
        let mut known = TOOL_DIRECTORIES.map(|(directory, _)| directory).to_vec();
        known.retain(|directory| is_within(relative, directory) || is_within(directory, relative));
        if path == relative {
            // The job's languages already keep the directories in the home directory.
            script.linked_directories.extend(&known);
        }
        if known.is_empty() && path != CARGO_TARGET {
            others.push(format!("`{path}`"));
        }
    }
    (!others.is_empty()).then(|| {
        format!(
            "each run starts without {}, because only downloads and compiled dependencies are cached",
            others.join(", ")
        )
    })
}

/// Declares the caches of a job, and returns the commands that must run before its steps. `text`
/// contains all commands of the job.
pub fn prepare(
    script: &mut JobScript,
    project: &Project<'_>,
    languages: &[Language],
    text: &str,
) -> Vec<String> {
    let receives_artifacts =
        ["receive_artifacts", "download_artifact"].iter().any(|function| text.contains(function));
    // Unlike a directory, a link cannot be saved as an artifact or be merged with one.
    let can_link = |directory: &str| {
        let may_be_received = receives_artifacts && may_be_needed_later(directory);
        script.checkout.is_some()
            && !may_be_received
            && !may_save_files_from(&script.task, directory)
    };
    let mut links = TOOL_DIRECTORIES.to_vec();
    links.retain(|(path, _)| script.linked_directories.contains(path) && can_link(path));
    let target = format!("{}/{CARGO_TARGET}", script.checkout.as_deref().unwrap_or("."));
    let target = normalize(&target);
    let keeps_crates = languages.contains(&Language::Rust)
        && project.has("Cargo.toml")
        && can_link(target)
        && !reads_directory(text, CARGO_TARGET);

    let mut tools = tool_caches::find_tools(languages, text);
    tools.extend(links.iter().filter_map(|(_, directory)| directory.split('/').next()));
    // rustup cannot update itself if CARGO_HOME differs from its installation directory.
    if updates_rustup(text) {
        tools.retain(|tool| *tool != "cargo");
    }
    tools.sort_unstable();
    tools.dedup();
    tool_caches::keep_directories(&mut script.task, &tools);
    // The shell cannot distinguish the job's own value from that of the image.
    tools.retain(|tool| *tool != "cargo" || !script.task.has_env("CARGO_HOME"));
    let mut commands =
        Vec::from_iter((!tools.is_empty()).then(|| format!("use_cache {}", tools.join(" "))));
    commands.extend(links.iter().map(|(path, directory)| format!("link_cache {path} {directory}")));
    if keeps_crates {
        tool_caches::keep_compiled_crates(&mut script.task);
        commands.push(format!("use_compiled_crates {}", shell::quote(target)));
        // This step only saves space, and inherits shell options such as `pipefail` from the job.
        script.add_step(Step::new("trim-cache", &["remove_own_crates || true"]));
    }
    commands
}

fn updates_rustup(script: &str) -> bool {
    script.lines().any(|line| {
        line.contains("rustup")
            && (line.contains(" update") || line.contains(" install"))
            && !line.contains("--no-self-update")
    })
}

/// Returns whether a script passes a directory to a program that would not follow a link.
fn reads_directory(script: &str, directory: &str) -> bool {
    shell::commands(script).iter().any(|words| {
        ["cp", "find", "grcov", "mkdir", "rsync", "tar"].contains(&words[0].as_str())
            && words.iter().any(|word| word == "." || word.trim_start_matches("./") == directory)
    })
}

/// Returns whether the artifacts or test reports of a task may be in a directory. Tenon does not
/// follow links when it collects them.
fn may_save_files_from(task: &Task, directory: &str) -> bool {
    let artifacts = task.artifacts.iter().flat_map(|artifact| &artifact.paths);
    artifacts.chain(&task.test_reports).map(|path| normalize(path)).any(|path| {
        let is_anywhere = ["", ".", "*"].contains(&path) || path.starts_with("**");
        is_anywhere || is_within(path, directory) || is_within(directory, path)
    })
}

/// A job's use of cached paths that later jobs may need.
pub struct CacheUse<'a> {
    pub job: &'a str,
    /// The positions of the jobs for which this job waits directly.
    pub predecessors: Vec<usize>,
    pub saves: bool,
    pub restores: bool,
}

/// The jobs of a file that pass cached paths on to other jobs.
#[derive(Default)]
pub struct Transfers {
    /// For each receiving job, the jobs from which it may receive files, starting with the latest.
    sources: BTreeMap<String, Vec<String>>,
}

impl Transfers {
    /// Finds the transfers between jobs. The result is incomplete if the budget is exceeded, which
    /// ends the import.
    pub fn find(jobs: &[CacheUse<'_>], budget: &Budget) -> Transfers {
        let edges: usize = jobs.iter().map(|job| job.predecessors.len()).sum();
        let users = jobs.iter().enumerate().filter(|(_, job)| job.saves || job.restores);
        let ancestors: BTreeMap<usize, Vec<usize>> = users
            .take_while(|_| budget.charge_operations(jobs.len() + edges / 64).is_ok())
            .map(|(index, _)| (index, find_ancestors(jobs, index)))
            .collect();
        let mut sources = BTreeMap::new();
        for (index, earlier) in ancestors.iter().filter(|(index, _)| jobs[**index].restores) {
            let mut saving: Vec<usize> =
                earlier.iter().copied().filter(|other| jobs[*other].saves).collect();
            // A job has more ancestors than each job for which it waits.
            saving.sort_by_key(|other| ancestors.get(other).map(Vec::len));
            let names = saving.iter().rev().map(|other| jobs[*other].job.to_owned());
            sources.insert(jobs[*index].job.to_owned(), names.collect());
        }
        Transfers { sources }
    }

    /// Returns whether a later job may receive files from this job.
    pub fn has_receiver(&self, job: &str) -> bool {
        self.sources.values().flatten().any(|source| source == job)
    }

    /// Returns the last arguments of `receive_files` for a job, or `None` if it has no sources.
    pub fn source_arguments(&self, job: &str) -> Option<String> {
        let sources = self.sources.get(job).filter(|sources| !sources.is_empty())?;
        let names: Vec<String> = sources.iter().map(|source| directory_name(source)).collect();
        Some(names.join(" "))
    }
}

/// Returns the positions of all jobs that end before the job at `index` starts.
fn find_ancestors(jobs: &[CacheUse<'_>], index: usize) -> Vec<usize> {
    let mut is_found = vec![false; jobs.len()];
    let mut pending = vec![index];
    while let Some(next) = pending.pop() {
        for &predecessor in &jobs[next].predecessors {
            if !std::mem::replace(&mut is_found[predecessor], true) {
                pending.push(predecessor);
            }
        }
    }
    (0..jobs.len()).filter(|other| is_found[*other]).collect()
}
