//! The annotations in which a task lists paths: its cached directories and its inputs.
//!
//! They are lists that are separated by commas or line breaks.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tenon_tekton::budget::{Budget, Exceeded};
use tenon_tekton::params::task_replacements;
use tenon_tekton::pod::NATIVE_IMAGE;
use tenon_tekton::pod::PRIVATE_PATHS;
use tenon_tekton::v1::{Param, ParamSpec};

use crate::build_key::build_key;
use crate::run::Run;
use crate::task_cache::HIDDEN_SECRET_MARK;
use crate::taskrun::{TaskRunState, find_step_actions};
use crate::test_summary::{INCOMPLETE_TEST_REPORTS, TEST_REPORTS};

/// The annotation that lists the directories which stay warm between runs.
pub const CACHE_PATHS: &str = "tenon.dev/cache-paths";
/// Like [`CACHE_PATHS`], but the directories start empty after a change of the task or its images.
pub const BUILD_CACHE_PATHS: &str = "tenon.dev/build-cache-paths";
/// The annotation that lists the workspaces of which the agent gives a task its own clean copy.
pub const CLEAN_COPY: &str = "tenon.dev/clean-copy";
/// The annotation that lists the files of its workspaces that a task reads.
pub const INPUTS: &str = "tenon.dev/inputs";
/// The maximum number of cached directories of one task.
pub const MAX_CACHE_PATHS: usize = 16;
/// The maximum number of patterns in [`INPUTS`].
const MAX_INPUT_PATTERNS: usize = 256;
/// The maximum length of one path or pattern, in bytes.
pub(crate) const MAX_PATH_BYTES: usize = 512;
/// The maximum length of an annotation in bytes, before and after the substitution of variables.
const MAX_ANNOTATION_BYTES: usize = 16 << 10;
/// The maximum size of the inserted values, in bytes. Each item of an array also has a fixed size.
const MAX_SUBSTITUTION_BYTES: usize = 4 * MAX_ANNOTATION_BYTES;
/// The number of operations to split and check one byte of an annotation.
const OPERATIONS_PER_BYTE: usize = 32;
/// The directories of a container that belong to the kernel or to Tekton.
const RESERVED_DIRECTORIES: [&str; 4] = ["/dev", "/proc", "/sys", "/tekton"];
/// The directory below `/tekton` that tasks use as their home.
const TEKTON_HOME: &str = "/tekton/home";
pub(crate) const GIT_CLONE: &str = "git-clone";

/// The entries of the annotations of a TaskRun, without variables. They are computed once, when the
/// TaskRun first leaves the queue of its run. An error explains an invalid annotation.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct PathLists {
    cache_paths: Result<Vec<String>, String>,
    inputs: Result<Vec<String>, String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    build: Option<BuildCaches>,
}

/// The cached directories of a task that have an automatic key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BuildCaches {
    pub key: String,
    /// A subset of the task's cached directories.
    pub paths: Vec<String>,
}

/// The annotations with lists of paths.
const LIST_ANNOTATIONS: [&str; 3] = [CACHE_PATHS, INPUTS, BUILD_CACHE_PATHS];

/// Splits the value of an annotation into its entries. Lines that start with `#` are comments.
pub(crate) fn split(text: &str) -> Result<Vec<String>, String> {
    if text.len() > MAX_ANNOTATION_BYTES {
        return Err(too_long());
    }
    let lines = text.lines().map(str::trim).filter(|line| !line.starts_with('#'));
    let entries = lines.flat_map(|line| line.split(',')).map(str::trim);
    Ok(entries.filter(|entry| !entry.is_empty()).map(str::to_owned).collect())
}

fn charge_text(text: &str, budget: &Budget) -> Result<(), Exceeded> {
    budget.charge_operations(text.len().min(MAX_ANNOTATION_BYTES) * OPERATIONS_PER_BYTE)
}

fn too_long() -> String {
    format!("the value must have at most {} KiB", MAX_ANNOTATION_BYTES >> 10)
}

/// Checks the rules that paths and patterns have in common. `instead_of_parent` is the advice for
/// an entry with `..`.
fn check_entry(entry: &str, instead_of_parent: &str) -> Result<(), String> {
    if entry.len() > MAX_PATH_BYTES {
        return Err(format!("an entry must have at most {MAX_PATH_BYTES} bytes"));
    }
    let why = if entry.contains(char::is_control) {
        "contains a control character"
    } else if ["- ", "\"", "[\""].iter().any(|start| entry.starts_with(start)) {
        "is written in YAML or JSON: separate plain paths with commas or line breaks"
    } else if entry.starts_with('[') && !entry.contains(']') {
        "has no closing bracket: separate plain paths with commas or line breaks"
    } else if entry.contains('{') != entry.contains('}') {
        "has alternatives in braces, which are not supported: list each of them separately"
    } else if entry.trim_start_matches('!').split('/').any(|part| part == "..") {
        &format!("contains `..`: {instead_of_parent}")
    } else {
        return Ok(());
    };
    Err(format!("{entry:?} {why}"))
}

/// Checks the entries of [`CACHE_PATHS`], and returns them in a normal form. Directories inside
/// other listed directories are omitted, because these already contain them.
pub(crate) fn parse_cache_paths(entries: &[String]) -> Result<Vec<String>, String> {
    check_cache_count(entries)?;
    let mut paths: Vec<String> = Vec::new();
    for entry in entries {
        let path = parse_cache_path(entry)?;
        if !paths.iter().any(|other| is_within(&path, other)) {
            paths.retain(|other| !is_within(other, &path));
            paths.push(path);
        }
    }
    Ok(paths)
}

/// Adds the entries of [`BUILD_CACHE_PATHS`] to the other cached directories, and returns them.
fn add_build_paths(paths: &mut Vec<String>, entries: &[String]) -> Result<Vec<String>, String> {
    let build = parse_cache_paths(entries)?;
    paths.retain(|path| !build.contains(path));
    paths.extend_from_slice(&build);
    check_cache_count(paths).map(|()| build)
}

fn check_cache_count(paths: &[String]) -> Result<(), String> {
    if paths.len() > MAX_CACHE_PATHS {
        return Err(format!("a task can have at most {MAX_CACHE_PATHS} cached directories"));
    }
    Ok(())
}

fn parse_cache_path(entry: &str) -> Result<String, String> {
    check_entry(entry, "use an absolute path")?;
    let parts: Vec<&str> = entry.split('/').filter(|part| !matches!(*part, "" | ".")).collect();
    let root = if entry.starts_with('/') { "/" } else { "" };
    let path = format!("{root}{}", parts.join("/"));
    let is_reserved = RESERVED_DIRECTORIES.iter().any(|reserved| is_within(&path, reserved));
    let why = if parts.is_empty() || path == "~" || path == TEKTON_HOME {
        "is too general: name a directory inside it"
    } else if entry.starts_with('!') || entry.contains(['*', '?']) {
        "is a pattern: list whole directories"
    } else if path.starts_with('~') && !entry.starts_with("~/") {
        "starts with `~`, but only `~/` stands for the home directory"
    } else if entry.starts_with('$') && !entry.starts_with("$(") {
        "starts with an environment variable: write `~/` for the home directory, or use a param"
    } else if is_reserved && !is_within(&path, TEKTON_HOME) {
        "is reserved for the system"
    } else {
        return Ok(path);
    };
    Err(format!("{entry:?} {why}"))
}

/// Returns whether `path` is `directory` or below it.
fn is_within(path: &str, directory: &str) -> bool {
    path.strip_prefix(directory).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Checks the entries of [`INPUTS`].
pub(crate) fn check_inputs(patterns: &[String]) -> Result<(), String> {
    if patterns.len() > MAX_INPUT_PATTERNS {
        return Err(format!("a task can have at most {MAX_INPUT_PATTERNS} patterns"));
    }
    let advice = "write the path from the root of its workspace";
    patterns.iter().try_for_each(|pattern| check_entry(pattern, advice))?;
    if patterns.iter().any(|pattern| pattern == "!") {
        return Err("`!` needs a pattern for the files that it excludes".to_owned());
    }
    Ok(())
}

/// Returns whether a pattern has a `[` that is neither closed nor escaped. The pattern is valid, and
/// this bracket matches itself, but it is probably a mistake.
pub(crate) fn has_unclosed_bracket(pattern: &str) -> bool {
    pattern.split('/').any(|name| {
        let mut rest = name.chars();
        while let Some(character) = rest.next() {
            if character == '\\' {
                rest.next();
            } else if character == '[' {
                // The first member of a class can be `]`.
                if matches!(rest.next(), Some('!' | '^')) {
                    rest.next();
                }
                if !rest.any(|member| member == ']') {
                    return true;
                }
            }
        }
        false
    })
}

/// Checks a list of cached directories or inputs before the values of its variables are known.
/// Returns whether it has any entries.
pub(crate) fn check_annotation(key: &str, text: &str) -> Result<bool, String> {
    let entries = split(text)?;
    let is_known = |rest: &str| {
        rest.split_once(')').is_some_and(|(name, _)| {
            let is_path =
                name.starts_with("workspaces.") && name.rsplit('.').next() == Some("path");
            is_path || name.starts_with("params.") || name.starts_with("params[")
        })
    };
    if let Some(entry) = entries.iter().find(|entry| !entry.split("$(").skip(1).all(is_known)) {
        return Err(unknown_variable(entry));
    }
    // The `[*]` of an array is not a wildcard.
    let entries: Vec<String> = entries.iter().map(|entry| entry.replace("[*])", ")")).collect();
    match key {
        INPUTS => check_inputs(&entries)?,
        _ => drop(parse_cache_paths(&entries)?),
    }
    Ok(!entries.is_empty())
}

fn unknown_variable(entry: &str) -> String {
    format!(
        "{entry:?} has an unknown variable: use params of the task or `$(workspaces.NAME.path)`"
    )
}

/// Removes the entries that refer to an optional workspace without a binding.
fn remove_unbound(task_run: &TaskRunState, entries: &mut Vec<String>) {
    let optional = task_run.resolved.spec.workspaces.iter().filter(|it| it.optional);
    let mut unbound: BTreeSet<&str> = optional.map(|it| it.name.as_str()).collect();
    for binding in &task_run.object.spec.workspaces {
        unbound.remove(binding.name.as_str());
    }
    let is_unbound =
        |rest: &str| rest.split_once(".path)").is_some_and(|(name, _)| unbound.contains(name));
    entries.retain(|entry| !entry.split("$(workspaces.").skip(1).any(is_unbound));
}

/// Returns the entries of an annotation of a TaskRun, with all variables substituted. `budget`
/// cannot be used for anything else afterwards.
pub(crate) fn resolve_entries(
    task_run: &TaskRunState,
    text: &str,
    budget: &Budget,
) -> Result<Vec<String>, String> {
    charge_text(text, budget).map_err(|exceeded| exceeded.to_string())?;
    let mut entries = split(text)?;
    if text.contains("$(") {
        remove_unbound(task_run, &mut entries);
        let variables = crate::artifacts::variables(task_run, budget);
        budget.check().map_err(|exceeded| exceeded.to_string())?;
        budget.limit_room(MAX_SUBSTITUTION_BYTES);
        variables.apply_to_list(&mut entries);
        let text = entries.join("\n");
        charge_text(&text, budget).map_err(|_| too_long())?;
        entries = split(&text)?;
    }
    if entries.iter().any(|entry| entry.contains(HIDDEN_SECRET_MARK)) {
        return Err("an entry contains a part of a Secret".to_owned());
    }
    match entries.iter().find(|entry| entry.contains("$(") && entry.len() <= MAX_PATH_BYTES) {
        Some(entry) => Err(unknown_variable(entry)),
        None => Ok(entries),
    }
}

impl TaskRunState {
    /// Returns the cached directories. The error explains an invalid annotation.
    pub(crate) fn cache_paths(&self) -> Result<&[String], &String> {
        self.path_lists.as_ref().map_or(Ok(&[][..]), |lists| lists.cache_paths.as_deref())
    }

    pub(crate) fn build_caches(&self) -> Option<&BuildCaches> {
        self.path_lists.as_ref()?.build.as_ref()
    }

    /// Returns the patterns for the inputs, if the task declares any. The error explains an invalid
    /// annotation.
    pub(crate) fn input_patterns(&self) -> Result<&[String], &String> {
        self.path_lists.as_ref().map_or(Ok(&[][..]), |lists| lists.inputs.as_deref())
    }

    /// Lets the Task's own lists of paths replace those that the TaskRun has inherited.
    pub(crate) fn prefer_own_paths(&mut self, embedded: Option<&BTreeMap<String, String>>) {
        let own = embedded.unwrap_or(&self.resolved.annotations);
        // A path that the run keeps private must stay so.
        if let Some(value) = own.get(PRIVATE_PATHS) {
            let all = self.object.metadata.annotations.entry(PRIVATE_PATHS.to_owned()).or_default();
            if all != value {
                *all = format!("{all}\n{value}");
            }
        }
        for key in
            LIST_ANNOTATIONS.into_iter().chain([CLEAN_COPY, TEST_REPORTS, INCOMPLETE_TEST_REPORTS])
        {
            if let Some(value) = own.get(key) {
                self.object.metadata.annotations.insert(key.to_owned(), value.clone());
            }
        }
    }

    /// Substitutes the params of the Pipeline in the lists of paths that are part of the Pipeline or
    /// its run. Params of the task take precedence, and are substituted later.
    pub(crate) fn propagate_params_to_paths(
        &mut self,
        declared: &[ParamSpec],
        given: &[Param],
        budget: &Budget,
    ) {
        let (own_declared, own_given) = (&self.resolved.spec.params, &self.object.spec.params);
        let is_own = |name: &String| {
            own_given.iter().any(|param| param.name == *name)
                || own_declared.iter().any(|param| param.name == *name && param.default.is_some())
        };
        for key in LIST_ANNOTATIONS.into_iter().chain([TEST_REPORTS]) {
            let Some(text) = self.object.metadata.annotations.get_mut(key) else { continue };
            if !text.contains("$(params") || self.resolved.annotations.contains_key(key) {
                continue;
            }
            let pairs = (declared.len() + given.len()) * (1 + own_declared.len() + own_given.len());
            if budget.charge_operations(pairs).and_then(|()| charge_text(text, budget)).is_err() {
                return;
            }
            let Ok(mut entries) = split(text) else { continue };
            // Only the defaults are charged, so the other fields must not be copied.
            let inherited = declared.iter().filter(|it| it.default.is_some() && !is_own(&it.name));
            let only_default = |param: &ParamSpec| ParamSpec {
                name: param.name.clone(),
                default: param.default.clone(),
                ..ParamSpec::default()
            };
            let declared: Vec<_> = inherited.map(only_default).collect();
            let given: Vec<_> =
                given.iter().filter(|param| !is_own(&param.name)).cloned().collect();
            task_replacements(&declared, &given, budget).apply_to_list(&mut entries);
            *text = entries.join("\n");
        }
    }
}

impl Run {
    /// Computes the lists of paths of a TaskRun, unless it already has them. If this exceeds the
    /// budget of the run, the TaskRun fails when its Pod is created.
    pub(crate) fn resolve_path_lists(&mut self, index: usize) {
        let task_run = &self.task_runs[index];
        let annotations = &task_run.object.metadata.annotations;
        let has_lists = LIST_ANNOTATIONS.iter().any(|key| annotations.contains_key(*key));
        if !self.materials.delegated && has_lists && task_run.path_lists.is_none() {
            let lists = self.create_path_lists(task_run);
            self.task_runs[index].path_lists = lists.ok().map(Box::new);
        }
    }

    fn create_path_lists(&self, task_run: &TaskRunState) -> Result<PathLists, Exceeded> {
        let budget = &self.materials.budget;
        let native = budget.with_temporary(|budget| self.native_steps(task_run, budget))?;
        let resolve = |key: &str, is_ignored: bool| {
            let text = task_run.object.metadata.annotations.get(key).filter(|_| !is_ignored);
            budget.with_temporary(|budget| {
                text.map_or(Ok(Vec::new()), |text| resolve_entries(task_run, text, budget))
            })
        };
        // Native steps have no use for the directories that a whole Pipeline lists.
        let is_native = native.len() == task_run.resolved.spec.steps.len();
        let paths = resolve(CACHE_PATHS, is_native)?;
        let paths = paths.and_then(|entries| parse_cache_paths(&entries));
        // The result of a clone depends on the Git server.
        let patterns = resolve(INPUTS, native.iter().any(|name| name == GIT_CLONE))?;
        let patterns = patterns.and_then(|patterns| check_inputs(&patterns).map(|()| patterns));
        let mut lists = PathLists {
            cache_paths: paths.map_err(|why| format!("invalid annotation {CACHE_PATHS}: {why}")),
            inputs: patterns.map_err(|why| format!("invalid annotation {INPUTS}: {why}")),
            build: None,
        };
        if let Ok(all) = &mut lists.cache_paths {
            let entries = resolve(BUILD_CACHE_PATHS, is_native)?;
            match entries.and_then(|entries| add_build_paths(all, &entries)) {
                Ok(paths) if paths.is_empty() => {}
                Ok(paths) => {
                    let key = build_key(task_run, &self.materials)?;
                    budget.charge(&*lists.build.insert(BuildCaches { key, paths }))?;
                }
                Err(why) => {
                    lists.cache_paths =
                        Err(format!("invalid annotation {BUILD_CACHE_PATHS}: {why}"));
                }
            }
        }
        budget.charge(&(lists.cache_paths.as_ref().ok(), lists.inputs.as_ref().ok()))?;
        Ok(lists)
    }

    /// Returns the kind of each native step of a TaskRun, such as `git-clone`.
    fn native_steps(&self, task_run: &TaskRunState, budget: &Budget) -> Vec<String> {
        let known = (&self.materials.step_actions, &self.materials.resolved);
        let (spec, params) = (&task_run.resolved.spec, &task_run.object.spec.params);
        // A TaskRun whose StepActions are missing fails before it starts.
        let actions = find_step_actions(spec, params, known, budget).into_iter().flatten();
        let native = actions.map(|(_, action)| action).filter(|it| it.image == NATIVE_IMAGE);
        native.filter_map(|mut action| action.command.pop()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cache_paths(text: &str) -> Result<Vec<String>, String> {
        parse_cache_paths(&split(text)?)
    }

    #[test]
    fn cache_paths_get_a_normal_form() {
        let paths =
            cache_paths("./target/debug, ~/.cargo/\n# comment, more\n/a//b, target, target");
        assert_eq!(paths.unwrap(), ["~/.cargo", "/a/b", "target"]);
        assert_eq!(cache_paths("/tekton/home/.m2, /system").unwrap().len(), 2);
        assert_eq!(cache_paths(" \n"), Ok(Vec::new()));
    }

    #[test]
    fn errors_name_the_invalid_cache_path() {
        for (text, expected) in [
            ("target, /", "\"/\" is too general"),
            (".", "too general"),
            ("~/", "too general"),
            ("../target", "contains `..`: use an absolute path"),
            ("**/node_modules", "is a pattern"),
            ("~root/.npm", "only `~/`"),
            ("$HOME/.npm", "environment variable"),
            ("/tekton/results", "reserved"),
            ("- target", "YAML or JSON"),
            ("[a, b]", "no closing bracket"),
            ("[\"a\"]", "YAML or JSON"),
            ("a,".repeat(17).as_str(), "at most 16"),
            ("a".repeat(513).as_str(), "at most 512 bytes"),
            (" ".repeat(20_000).as_str(), "at most 16 KiB"),
        ] {
            assert!(cache_paths(text).unwrap_err().contains(expected), "{text}");
        }
    }

    #[test]
    fn brackets_are_closed_within_one_name() {
        for pattern in ["src/[a", "![a", "[a/b]", "[a]b[", "a[]", "a[!]"] {
            assert!(has_unclosed_bracket(pattern), "{pattern}");
        }
        for pattern in ["app/[id]", "app/[[...all]]", r"src/\[a", "[[]a", "[]]", r"[\]", "a]"] {
            assert!(!has_unclosed_bracket(pattern), "{pattern}");
        }
    }

    #[test]
    fn errors_name_the_invalid_pattern() {
        let check = |text| check_inputs(&split(text).unwrap());
        assert_eq!(check("., src/**, !**/*.md, [ab].rs, app/[id], /workspace/source/go.*"), Ok(()));
        for (text, expected) in [
            ("src, !", "needs a pattern"),
            ("src, !../a", "contains `..`: write the path from the root of its workspace"),
            ("*.{js,ts}", "list each of them"),
        ] {
            assert!(check(text).unwrap_err().contains(expected), "{text}");
        }
    }
}
