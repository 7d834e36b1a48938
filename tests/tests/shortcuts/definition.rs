//! Writes the Tekton documents of a scenario.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde_json::{Value, json};

use super::operation::{Access, Action, FUNCTIONS, OBJECTS, Operation, Part, is_within};
use super::scenario::{RUN_NAME, Scenario, Setting, Skipping, Task};

/// The name of the run in the files of a plain run.
pub const PLAIN_RUN_NAME: &str = "THIS-RUN";
/// The service is down while its directory contains this file.
pub const OUTAGE_FILE: &str = "down";

/// Returns a Task with one step for each task of the scenario, and without any shortcut.
pub fn plain_task(scenario: &Scenario) -> String {
    let to_step = |(index, task): (usize, &Task)| {
        let mut step =
            step(&task_name(scenario, index), &script(task).replace(RUN_NAME, PLAIN_RUN_NAME));
        if task.has_ignored_failure {
            step["onError"] = "continue".into();
        }
        step
    };
    let steps: Vec<Value> = scenario.tasks.iter().enumerate().map(to_step).collect();
    let spec = json!({"workspaces": [{"name": "w"}], "steps": steps});
    let metadata = json!({"name": "plain"});
    json!({"apiVersion": "tekton.dev/v1", "kind": "Task", "metadata": metadata, "spec": spec})
        .to_string()
}

/// Returns the Pipeline with shortcuts. `service` is the directory for [`OUTAGE_FILE`].
pub fn pipeline(scenario: &Scenario, service: &Path) -> String {
    let to_task = |index| pipeline_task(scenario, index, service);
    let tasks: Vec<Value> = (0..scenario.tasks.len()).map(to_task).collect();
    let is_separate = scenario.has_separate_workspaces.to_string();
    let metadata = json!({
        "name": format!("seed-{}", scenario.seed),
        "annotations": {"tenon.dev/separate-workspaces": is_separate},
    });
    let spec = json!({"workspaces": [{"name": "w"}], "tasks": tasks});
    json!({"apiVersion": "tekton.dev/v1", "kind": "Pipeline", "metadata": metadata, "spec": spec})
        .to_string()
}

/// Describes the tasks for a person, in the order of a plain run.
pub fn describe(scenario: &Scenario) -> String {
    let mut lines = vec![format!("separate workspaces: {}", scenario.has_separate_workspaces)];
    for (index, task) in scenario.tasks.iter().enumerate() {
        let ancestors = ancestor_names(scenario, task).join(", ");
        lines.push(format!("{} after [{ancestors}]:", task_name(scenario, index)));
        let annotations = annotations(scenario, index);
        lines.extend(annotations.iter().map(|(key, value)| format!("  # {key}: {value}")));
        lines.extend(task.needs_service.then(|| "  # fails during the outage".to_owned()));
        lines.extend(task.has_ignored_failure.then(|| "  # onError: continue".to_owned()));
        let script = script(task);
        lines.extend(script[FUNCTIONS.len() + 1..].lines().map(|line| format!("  {line}")));
    }
    lines.join("\n")
}

/// Independent tasks start in the order of their names.
fn task_name(scenario: &Scenario, index: usize) -> String {
    let position = if scenario.starts_in_reverse { scenario.tasks.len() - index } else { index };
    format!("task-{position}")
}

fn ancestor_names(scenario: &Scenario, task: &Task) -> Vec<String> {
    task.ancestors.iter().map(|&index| task_name(scenario, index)).collect()
}

fn script(task: &Task) -> String {
    let mut lines = vec![FUNCTIONS.to_owned()];
    lines.extend(task.operations.iter().map(Operation::script));
    lines.push(format!("exit {}", u8::from(task.has_ignored_failure)));
    lines.join("\n")
}

fn step(name: &str, script: &str) -> Value {
    json!({"name": name, "image": "busybox", "workingDir": "$(workspaces.w.path)", "script": script})
}

fn pipeline_task(scenario: &Scenario, index: usize, service: &Path) -> Value {
    let task = &scenario.tasks[index];
    let mut spec = json!({
        "metadata": {"annotations": annotations(scenario, index)},
        "workspaces": [{"name": "w"}],
        "steps": [step("work", &script(task))],
    });
    if task.needs_service {
        let mut request = format!("[ ! -e /service/{OUTAGE_FILE} ] || exit 1");
        // On a cluster, the task fails after its changes, which a rerun must discard. A rerun does
        // not reset a user's directory.
        if scenario.setting != Setting::OwnDirectory {
            request = format!("trap '{request}' EXIT");
        }
        spec["steps"][0]["script"] = format!("{request}\n{}", script(task)).into();
        spec["steps"][0]["volumeMounts"] = json!([{"name": "service", "mountPath": "/service"}]);
        spec["volumes"] = json!([{"name": "service", "hostPath": {"path": service}}]);
    }
    json!({
        "name": task_name(scenario, index),
        "runAfter": ancestor_names(scenario, task),
        "onError": if task.has_ignored_failure { "continue" } else { "stopAndFail" },
        "workspaces": [{"name": "w"}],
        "taskSpec": spec,
    })
}

fn annotations(scenario: &Scenario, index: usize) -> BTreeMap<&'static str, String> {
    let task = &scenario.tasks[index];
    let mut annotations = BTreeMap::new();
    match task.skipping {
        Skipping::Never => {}
        Skipping::TaskCache => {
            annotations.insert("tenon.dev/cache", "true".to_owned());
        }
        Skipping::Inputs | Skipping::MisspeltInputs => {
            let typo = if task.skipping == Skipping::MisspeltInputs { "s" } else { "" };
            annotations.insert("tenon.dev/inputs", inputs(scenario, index).join(", ") + typo);
        }
    }
    if task.operations.iter().any(|operation| matches!(operation.action, Action::Compile { .. })) {
        annotations.insert("tenon.dev/build-cache-paths", OBJECTS.to_owned());
    }
    if let Some(directory) = task.cached_sources {
        annotations.insert("tenon.dev/cache-paths", directory.to_owned());
    }
    annotations
}

/// Returns the paths that a task uses and that can exist before it starts, except for its own
/// outputs of an earlier run.
fn inputs(scenario: &Scenario, index: usize) -> Vec<&str> {
    let task = &scenario.tasks[index];
    let may_have_run = |other: &usize| match scenario.setting {
        Setting::OwnDirectory => *other != index,
        _ => task.ancestors.contains(other),
    };
    let others = (0..scenario.tasks.len()).filter(may_have_run);
    let operations = others.flat_map(|other| &scenario.tasks[other].operations);
    let foreign: Vec<Access<'_>> = operations.flat_map(Operation::accesses).collect();
    let is_input = |access: &Access<'_>| {
        let is_source = scenario.rounds[0].sources.keys().any(|path| is_within(path, access.path));
        let is_written =
            foreign.iter().any(|other| other.is_write && is_within(other.path, access.path));
        access.part != Part::Directory && (is_source || is_written)
    };
    let accesses = task.operations.iter().flat_map(Operation::accesses);
    let mut paths: BTreeSet<&str> = accesses.filter(is_input).map(|access| access.path).collect();
    if paths.is_empty() {
        paths.insert("src/main");
    }
    paths.into_iter().collect()
}
