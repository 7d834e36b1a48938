//! Finds params, values and workspaces of a request that no run uses. They are probably misspelled.

use std::collections::BTreeSet;

use serde_json::Value;
use tenon_engine::command::{RunObject, Submission};
use tenon_tekton::v1::{ParamValue, PipelineSpec, TaskSpec};

use super::{PreparedRun, RunRequest, did_you_mean};

/// A param or workspace of a request that no run uses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnusedArgument {
    /// The field of the request that contains the name: `params` or `workspaces`.
    pub field: &'static str,
    /// A message for users with the unused name. If a similar name exists, the message suggests it.
    pub message: String,
}

/// Returns the params and workspaces of the request that none of the runs uses.
pub fn unasked(request: &RunRequest, prepared: &[PreparedRun]) -> Vec<UnusedArgument> {
    /// Maximum number of undeclared names to search in the whole run. Further names count as used.
    const MAX_SEARCHES: usize = 30;
    if request.params.is_empty() && request.workspaces.is_empty() {
        return Vec::new();
    }
    let for_each_run = |known_names: fn(&Submission) -> KnownNames| -> Vec<KnownNames> {
        prepared.iter().map(|run| known_names(&run.submission)).collect()
    };
    let mut all: Vec<UnusedArgument> = Vec::new();
    let mut searches = 0;
    let mut check_name = |runs: &[KnownNames], what: &str, name: &str, given: String| {
        if searches >= MAX_SEARCHES || runs.iter().any(|run| run.declares(name)) {
            return;
        }
        searches += 1;
        if runs.iter().any(|run| run.mentions(name)) {
            return;
        }
        let declared: Vec<&str> =
            runs.iter().flat_map(|run| &run.declared).map(String::as_str).collect();
        let help = did_you_mean(name, &declared).map(|help| format!("; {help}"));
        let field = if what == "param" { "params" } else { "workspaces" };
        let message = format!("{given}: no such {what} is declared{}", help.unwrap_or_default());
        let unasked = UnusedArgument { field, message };
        if !all.contains(&unasked) {
            all.push(unasked);
        }
    };
    let runs = for_each_run(known_params);
    let mut seen = BTreeSet::new();
    for (name, _) in request.params.iter().filter(|(name, _)| seen.insert(name)) {
        check_name(&runs, "param", name, request.front.param(name));
    }
    let runs = for_each_run(known_workspaces);
    for (name, source) in &request.workspaces {
        check_name(&runs, "workspace", name, request.front.workspace(name, source));
    }
    all
}

/// Describes each value that selects no task, although its array param selects tasks with `when`.
pub fn find_unmatched_values(request: &RunRequest, submission: &Submission) -> Vec<String> {
    let (RunObject::PipelineRun(run), Some(spec)) = (&submission.run, pipeline_of(submission))
    else {
        return Vec::new();
    };
    let conditions = || spec.tasks.iter().chain(&spec.finally).flat_map(|task| &task.when);
    let mut messages = Vec::new();
    for param in &run.spec.params {
        let ParamValue::Array(values) = &param.value else { continue };
        let variable = format!("$(params.{}[*])", param.name);
        let selectors = conditions().filter(|when| when.values.contains(&variable));
        let inputs: Vec<&str> = selectors.map(|when| when.input.as_str()).collect();
        let is_requested = request.params.iter().any(|(name, _)| *name == param.name);
        if !is_requested || inputs.is_empty() || inputs.iter().any(|input| input.contains("$(")) {
            continue;
        }
        messages.extend(values.iter().filter(|value| !inputs.contains(&value.as_str())).map(
            |value| {
                let given = request.front.param(&param.name);
                format!("{given}: {value:?} selects no task; the choices are {}", inputs.join(", "))
            },
        ));
    }
    messages
}

/// The names of the params or workspaces that a run can use.
#[derive(Default)]
struct KnownNames {
    declared: Vec<String>,
    /// The specification of the run. It can refer to params and workspaces that are not declared.
    spec: Option<Value>,
    /// The text that precedes the name in variables, for example `params.`.
    prefixes: &'static [&'static str],
    /// Whether every name must be accepted, because the specification of the run is not known yet.
    accepts_all: bool,
}

impl KnownNames {
    fn declares(&self, name: &str) -> bool {
        self.accepts_all || self.declared.iter().any(|declared| declared == name)
    }

    fn mentions(&self, name: &str) -> bool {
        self.spec.as_ref().is_some_and(|spec| mentions(spec, self.prefixes, name))
    }
}

/// Returns whether `value` references the param or workspace `name`. A reference is either a string
/// containing one of `prefixes` followed by `name`, or a task's workspace binding.
pub(super) fn mentions(value: &Value, prefixes: &[&str], name: &str) -> bool {
    match value {
        Value::String(text) => prefixes.iter().any(|before| {
            text.match_indices(before).any(|(at, _)| {
                let rest = text[at + before.len()..].strip_prefix(name);
                let is_part_of_name = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == '-';
                rest.is_some_and(|rest| !rest.starts_with(is_part_of_name))
            })
        }),
        Value::Array(items) => items.iter().any(|item| mentions(item, prefixes, name)),
        Value::Object(entries) => entries.iter().any(|(key, value)| {
            let is_binding = key == "workspace" && prefixes.contains(&"workspaces.");
            is_binding && value == name || mentions(value, prefixes, name)
        }),
        _ => false,
    }
}

fn known_params(submission: &Submission) -> KnownNames {
    let prefixes = &["params.", "params[\"", "params['"];
    let (declared, spec) = match (pipeline_of(submission), task_of(submission)) {
        (Some(spec), _) => (&spec.params, serde_json::to_value(spec).ok()),
        (_, Some(spec)) => (&spec.params, serde_json::to_value(spec).ok()),
        (None, None) => return KnownNames { accepts_all: true, ..KnownNames::default() },
    };
    let declared = declared.iter().map(|spec| spec.name.clone()).collect();
    KnownNames { declared, spec, prefixes, accepts_all: false }
}

fn known_workspaces(submission: &Submission) -> KnownNames {
    let prefixes = &["workspaces."];
    let (declared, spec) = match (pipeline_of(submission), task_of(submission)) {
        (Some(spec), _) => {
            let declared = spec.workspaces.iter().map(|one| one.name.clone()).collect();
            (declared, serde_json::to_value(spec).ok())
        }
        (_, Some(spec)) => {
            let declared = spec.workspaces.iter().map(|one| one.name.clone()).collect();
            (declared, serde_json::to_value(spec).ok())
        }
        (None, None) => return KnownNames { accepts_all: true, ..KnownNames::default() },
    };
    KnownNames { declared, spec, prefixes, accepts_all: false }
}

/// The specification of the Pipeline that the submission runs. `None` if it is not known yet, or if
/// the run has no Pipeline.
pub(super) fn pipeline_of(submission: &Submission) -> Option<&PipelineSpec> {
    let RunObject::PipelineRun(run) = &submission.run else { return None };
    let remote = submission.run_reference().map(|reference| reference.key());
    let by_name = run.spec.pipeline_ref.as_ref();
    let by_name =
        by_name.and_then(|by| submission.pipelines.get(remote.as_ref().unwrap_or(&by.name)));
    run.spec.pipeline_spec.as_ref().or(by_name.map(|found| &found.spec))
}

/// The specification of the Task that the submission runs. `None` if it is not known yet, or if the
/// run is not a TaskRun.
pub(super) fn task_of(submission: &Submission) -> Option<&TaskSpec> {
    let RunObject::TaskRun(run) = &submission.run else { return None };
    let remote = submission.run_reference().map(|reference| reference.key());
    let by_name = run.spec.task_ref.as_ref();
    let by_name = by_name.and_then(|by| submission.tasks.get(remote.as_ref().unwrap_or(&by.name)));
    run.spec.task_spec.as_ref().or(by_name.map(|found| &found.spec))
}
