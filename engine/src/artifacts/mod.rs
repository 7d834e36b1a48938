//! Artifacts: files that a task saves at its end, so that users can download them later.
//!
//! This module determines which artifacts an attempt declares. Tekton also uses the word
//! "artifacts", for the digests that steps record for provenance. Those are unrelated; see
//! [`crate::report::ArtifactFiles`].

mod declaration;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tenon_tekton::budget::{Budget, ELEMENT_SIZE};
use tenon_tekton::params::task_replacements;
use tenon_tekton::substitute::Replacements;
use tenon_tekton::v1::ParamValue;

use crate::taskrun::TaskRunState;
use crate::test_summary::TEST_REPORTS;
use crate::{AttemptId, Engine};
pub use declaration::{ArtifactSpec, MAX_ARTIFACTS, MissingFiles, SaveCondition, parse};

/// The annotation of a Task or TaskRun that declares its artifacts.
pub const ANNOTATION: &str = "tenon.dev/artifacts";
/// The param that declares artifacts in the same format as [`ANNOTATION`]. A Pipeline can pass it to
/// any Task.
pub const PARAM: &str = "tenon-artifacts";
/// The maximum length of an artifact's name, in bytes.
pub const MAX_NAME_LENGTH: usize = 200;
/// The maximum size in bytes that variables and separate paths add to the artifacts of a task.
const MAX_EXPANSION_BYTES: usize = 4 << 20;
/// The number of operations to parse one byte of a declaration.
const OPERATIONS_PER_DECLARED_BYTE: usize = 64;

/// An artifact that an agent has saved, or tried to save.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SavedArtifact {
    pub name: String,
    /// The ID of the snapshot with the files, or `None` if the files were not saved.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<String>,
    /// The total size of the files in bytes.
    pub bytes: u64,
    /// The number of files.
    pub files: u64,
    /// The retention that the task has specified, in days. 0 selects the default of the cluster.
    pub retention_days: u32,
    /// The path of the start page, if the artifact contains an HTML report.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub page: Option<String>,
    /// The numbers of executed and of executable lines, if the artifact contains a coverage report.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub coverage: Option<(u64, u64)>,
    /// The reason why the files were not saved.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

impl Engine {
    /// Returns the artifacts that an attempt declares, with unique names and without variables. If
    /// the declaration is invalid, returns an error message for the user.
    pub fn declared_artifacts(&self, attempt: &AttemptId) -> Result<Vec<ArtifactSpec>, String> {
        let Some(task_run) = self.task_run_of(attempt) else { return Ok(Vec::new()) };
        resolve_declarations(task_run, &Budget::new())
    }

    /// Returns the name that the task of an attempt has in events.
    pub fn task_name(&self, attempt: &AttemptId) -> Option<&str> {
        self.task_run_of(attempt).map(|task_run| task_run.task.as_str())
    }

    fn task_run_of(&self, attempt: &AttemptId) -> Option<&TaskRunState> {
        self.runs.get(&attempt.run)?.task_run(&attempt.task_run)
    }
}

/// Returns whether a TaskRun declares artifacts or test reports. Does not parse the declarations.
pub(crate) fn has_artifacts_or_reports(task_run: &TaskRunState) -> bool {
    let annotations = &task_run.object.metadata.annotations;
    let is_set = |key: &str| annotations.get(key).is_some_and(|text| !text.is_empty());
    let has_param = find_param(task_run).is_some_and(|value| match value {
        ParamValue::String(text) => !text.is_empty(),
        ParamValue::Array(paths) => !paths.is_empty(),
        ParamValue::Object(_) => true,
    });
    is_set(ANNOTATION) || is_set(TEST_REPORTS) || has_param
}

/// Returns the value of the param [`PARAM`].
fn find_param(task_run: &TaskRunState) -> Option<&ParamValue> {
    let given = task_run.object.spec.params.iter().find(|param| param.name == PARAM);
    let declared = task_run.resolved.spec.params.iter().find(|param| param.name == PARAM);
    given.map(|param| &param.value).or(declared.and_then(|param| param.default.as_ref()))
}

/// See [`Engine::declared_artifacts`]. `budget` cannot be used for anything else afterwards.
pub(crate) fn resolve_declarations(
    task_run: &TaskRunState,
    budget: &Budget,
) -> Result<Vec<ArtifactSpec>, String> {
    let mut specs = parse_declarations(task_run, budget)?;
    if specs.is_empty() {
        return Ok(specs);
    }
    let variables = variables(task_run, budget);
    budget.check().map_err(|exceeded| exceeded.to_string())?;
    budget.limit_room(MAX_EXPANSION_BYTES);
    for spec in &mut specs {
        spec.name = resolve_name(&spec.name, task_run, &variables);
        variables.apply_to_list(&mut spec.paths);
        let lines = spec.paths.iter().map(|paths| paths.lines().count());
        let charged = budget.charge_size(ELEMENT_SIZE.saturating_mul(lines.sum()));
        charged.map_err(|_| {
            let limit = MAX_EXPANSION_BYTES >> 20;
            format!("the names and paths of the artifacts exceed the limit of {limit} MiB")
        })?;
        spec.paths = spec.paths.iter().flat_map(|paths| declaration::lines(paths)).collect();
    }
    // A param with an empty default value turns an artifact off.
    specs.retain(|spec| !spec.paths.is_empty());
    declaration::check_list(&specs)?;
    Ok(specs)
}

/// Parses the annotation and the param of a TaskRun that declare artifacts.
fn parse_declarations(
    task_run: &TaskRunState,
    budget: &Budget,
) -> Result<Vec<ArtifactSpec>, String> {
    let parse = |text: &str| {
        let charged = budget.charge_operations(text.len() * OPERATIONS_PER_DECLARED_BYTE);
        charged.map_err(|exceeded| exceeded.to_string())?;
        declaration::parse(text)
    };
    let mut specs = Vec::new();
    if let Some(text) = task_run.object.metadata.annotations.get(ANNOTATION) {
        specs = parse(text).map_err(|why| format!("invalid annotation {ANNOTATION}: {why}"))?;
    }
    let parsed = match find_param(task_run) {
        None => return Ok(specs),
        Some(ParamValue::String(text)) => parse(text),
        Some(ParamValue::Array(paths)) => parse(&paths.join("\n")),
        Some(ParamValue::Object(_)) => Err("use a string or an array, not an object".to_owned()),
    };
    specs.extend(parsed.map_err(|why| format!("invalid param {PARAM}: {why}"))?);
    Ok(specs)
}

/// Returns the variables that the names and paths of artifacts can contain.
pub(crate) fn variables<'b>(task_run: &TaskRunState, budget: &'b Budget) -> Replacements<'b> {
    let spec = &task_run.resolved.spec;
    let mut variables = task_replacements(&spec.params, &task_run.object.spec.params, budget);
    let declared = spec.workspaces.iter().rev();
    let mount_paths: BTreeMap<&str, &str> =
        declared.map(|it| (it.name.as_str(), it.mount_path.as_str())).collect();
    for binding in &task_run.object.spec.workspaces {
        let path = match mount_paths.get(binding.name.as_str()).copied() {
            None | Some("") => format!("/workspace/{}", binding.name),
            Some(path) => path.to_owned(),
        };
        variables.set(format!("workspaces.{}.path", binding.name), path);
    }
    variables
}

/// Returns the final name of an artifact, which is safe to use as a file name.
///
/// The default name is that of the task. In a matrix, a name without variables gets the values of
/// the combination as a suffix, so that the combinations have different names.
fn resolve_name(declared: &str, task_run: &TaskRunState, variables: &Replacements<'_>) -> String {
    let default = task_run.matrix.as_ref().map_or(&task_run.task, |cell| &cell.parent);
    let mut name = variables.apply(declared).into_owned();
    if name.trim().is_empty() {
        name.clone_from(default);
    }
    if let Some(cell) = task_run.matrix.as_ref().filter(|_| !declared.contains("$(")) {
        for value in cell.params.values().take(MAX_NAME_LENGTH) {
            if let ParamValue::String(value) = value {
                name.push('-');
                name.extend(value.chars().take(MAX_NAME_LENGTH));
            }
        }
    }
    sanitize_name(&name)
}

/// Converts a text to the name of an artifact. Replaces the characters that are unsafe in file names
/// and terminals with dashes, and limits the length.
pub fn sanitize_name(text: &str) -> String {
    let is_safe = |c: char| c.is_alphanumeric() || "._+=@, ".contains(c);
    let safe = text.trim().trim_start_matches('.').chars();
    let mut name: String = safe.map(|c| if is_safe(c) { c } else { '-' }).collect();
    name.truncate(name.floor_char_boundary(MAX_NAME_LENGTH));
    if name.is_empty() { "artifact".to_owned() } else { name }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_safe_as_file_names() {
        assert_eq!(sanitize_name("app-linux/arm64 (ü)"), "app-linux-arm64 -ü-");
        assert_eq!(sanitize_name("../x\u{1b}[2J"), "-x--2J");
        assert_eq!(sanitize_name(".."), "artifact");
        assert_eq!(sanitize_name(&"ü".repeat(300)).len(), MAX_NAME_LENGTH);
    }
}
