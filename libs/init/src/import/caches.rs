//! Decides what happens to the paths that a CI file caches.
//!
//! A cached directory of Tenon has no key, and belongs to one task. It is therefore only used for
//! directories whose tools check the files themselves. All other paths start empty in each run, as
//! they do after a cache miss. Within a run, a job passes them on to the jobs that wait for it.

use std::collections::BTreeMap;

use tenon_tekton::budget::Budget;

use super::exchange::directory_name;
use super::script::{JobScript, PROJECT_DIRECTORY};
use crate::pipeline::{CACHE, Task};
use crate::shell;

/// The usual directories for downloads and compiler caches, relative to the project or the home
/// directory. They contain no credentials, and later jobs do not depend on their files.
const TOOL_DIRECTORIES: [&str; 17] = [
    ".cache/go-build",
    ".cache/pip",
    ".cache/uv",
    ".cache/yarn",
    ".cargo/git",
    ".cargo/registry",
    ".ccache",
    ".composer-cache",
    ".composer/cache",
    ".go/pkg/mod",
    ".gradle/caches",
    ".gradle/wrapper",
    ".npm",
    ".pnpm-store",
    ".uv-cache",
    ".yarn-cache",
    "go/pkg/mod",
];
/// Maven's downloads. Later jobs may need the packages that `mvn install` adds to them.
const MAVEN_REPOSITORY: &str = ".m2/repository";
/// Cargo's build output.
const CARGO_TARGET: &str = "target";
/// The commands of Cargo that never change source files.
const READING_CARGO_COMMANDS: &str = "--version -V b bench build c check clippy doc fetch \
    generate-lockfile metadata miri nextest t test tree update version";
/// Other programs and shell words that never change source files. `end_step` is a generated function.
const READING_PROGRAMS: &str =
    "[ } : cd command echo end_step exit export false fi rustc rustup set true unset";
/// Directories that tasks move with environment variables, each with its name below [`CACHE`].
const MOVED_DIRECTORIES: [(&str, &str); 4] =
    [("~/.cache", ""), ("~/.cargo", "/cargo"), ("~/.m2/repository", "/maven"), ("~/.m2", "/maven")];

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
    !TOOL_DIRECTORIES.iter().any(|directory| is_within(path, directory))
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
        let mut known: Vec<&str> = TOOL_DIRECTORIES.into();
        known.push(MAVEN_REPOSITORY);
        known.retain(|directory| is_within(relative, directory) || is_within(directory, relative));
        if path == "~/.ccache" {
            script.task.add_cache_path(path.to_owned());
        } else if path == relative {
            // The job's languages already keep the directories in the home directory.
            script.linked_directories.extend(&known);
        }
        if known.is_empty() && path != CARGO_TARGET {
            others.push(format!("`{path}`"));
        }
    }
    (!others.is_empty()).then(|| {
        format!(
            "each run starts without {}, because Tenon's cached directories have no keys",
            others.join(", ")
        )
    })
}

/// Returns whether a script runs `npm ci` or `npm install` without naming a package.
pub fn installs_npm_packages(script: &str) -> bool {
    shell::commands(script).iter().any(|words| match &words[..] {
        [program, command, options @ ..] => {
            program == "npm"
                && ["ci", "i", "install"].contains(&command.as_str())
                && options.iter().all(|word| word.starts_with("--"))
        }
        _ => false,
    })
}

/// Returns whether a script only has commands that are known to leave source files unchanged.
///
/// Only the copy of such a job may keep the times of the files. The agent does not see edits of the
/// copy, so Cargo could otherwise reuse output that was built from other contents.
pub fn leaves_sources_unchanged(script: &str) -> bool {
    let is_listed = |list: &str, word: &str| list.split(' ').any(|it| it == word);
    let is_reading = |words: &Vec<String>| {
        let command = words.iter().skip(1).find(|word| !word.starts_with('+'));
        match (words[0].as_str(), command.map_or("", String::as_str)) {
            ("cargo", "fmt") => words.iter().any(|word| word == "--check" || word == "--version"),
            ("cargo", command) => {
                is_listed(READING_CARGO_COMMANDS, command) && !words.iter().any(|it| it == "--fix")
            }
            ("rustup", "run") => false,
            ("command", option) => option == "-v",
            // `2>&1` is split at the ampersand.
            (program, _) => is_listed(READING_PROGRAMS, program) || is_listed("1 2", program),
        }
    };
    let is_harmless = |target: &str| {
        let target = target.trim_start_matches([' ', '"']);
        ["&", "/dev/null", "$GITHUB_", "${GITHUB_"].iter().any(|start| target.starts_with(start))
            && !target.trim_start_matches(['$', '{']).starts_with("GITHUB_WORKSPACE")
    };
    shell::commands(script).iter().all(is_reading)
        && script.replace(">>", ">").split('>').skip(1).all(is_harmless)
}

/// Returns the commands that replace directories of the project with links into a cached directory.
/// Unlike a mount point, a link can be deleted or renamed by the job.
///
/// `text` is the job's script. `builds_crate` is true if it runs Cargo, and the project is a crate.
/// `keeps_times` is true if its copy of the project has the times of the original files.
pub fn link_directories(
    script: &mut JobScript,
    text: &str,
    builds_crate: bool,
    keeps_times: bool,
) -> Vec<String> {
    let Some(checkout) = &script.checkout else { return Vec::new() };
    let mut directories: Vec<String> =
        script.linked_directories.iter().map(|name| (*name).to_owned()).collect();
    // A script that reads Cargo's output could find a program that only an earlier commit had.
    if builds_crate && !text.contains("target/") {
        directories.push(normalize(&format!("{checkout}/{CARGO_TARGET}")).to_owned());
    }
    let receives_artifacts =
        ["receive_artifacts", "download_artifact"].iter().any(|function| text.contains(function));
    directories.retain(|directory| {
        let may_be_received = receives_artifacts && may_be_needed_later(directory);
        !may_be_received && !may_save_files_from(&script.task, directory)
    });
    if directories.is_empty() {
        return Vec::new();
    }
    // A task can start from the cache of another task with the same path, which may edit sources.
    let cache = format!("{CACHE}/{}", if keeps_times { "unchanged-project" } else { "project" });
    script.task.add_cache_path(cache.clone());
    let words: Vec<String> = directories.iter().map(|directory| shell::quote(directory)).collect();
    vec![
        format!("for _path in {}; do", words.join(" ")),
        "  [ ! -e \"$_path\" ] && [ ! -L \"$_path\" ] || continue".to_owned(),
        format!("  mkdir -p \"{cache}/$_path\" \"$(dirname \"$_path\")\""),
        format!("  ln -s \"{cache}/$_path\" \"$_path\""),
        "  [ ! -d .git/info ] || echo \"/$_path\" >> .git/info/exclude".to_owned(),
        "done".to_owned(),
    ]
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
