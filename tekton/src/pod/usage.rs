//! Finds references to params that do not exist, after all values were applied.
//!
//! An embedded `taskSpec` can use the params of its Pipeline without declaring them, so this check
//! cannot run earlier. Other unknown variables are not errors, because they can belong to a shell.

use std::collections::{BTreeMap, BTreeSet};

use crate::resultref::variables_after;
use crate::v1::{Step, TaskSpec};

/// Returns an error message for each variable in a Task that refers to a missing param, on separate
/// lines. Returns `None` if there are none.
pub(super) fn unknown_params(spec: &TaskSpec) -> Option<String> {
    let declared: BTreeSet<&str> = spec.params.iter().map(|param| &*param.name).collect();
    let mut errors: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (i, step) in spec.steps.iter().enumerate() {
        for (field, text) in fields(step) {
            let Some(message) = check_text(text, &declared) else {
                continue;
            };
            errors.entry(message).or_default().push(format!("steps[{i}].{field}"));
        }
    }
    let lines: Vec<String> = errors
        .into_iter()
        .map(|(message, paths)| format!("{message}: {}", paths.join(", ")))
        .collect();
    (!lines.is_empty()).then(|| lines.join("\n"))
}

fn fields(step: &Step) -> Vec<(String, &str)> {
    let mut fields: Vec<(String, &str)> = vec![
        ("name".into(), &step.name),
        ("image".into(), &step.image),
        ("workingDir".into(), &step.working_dir),
        ("script".into(), &step.script),
        ("onError".into(), &step.on_error),
    ];
    let numbered = |name: &str, i: usize| format!("{name}[{i}]");
    for (i, text) in step.command.iter().enumerate() {
        fields.push((numbered("command", i), text));
    }
    for (i, text) in step.args.iter().enumerate() {
        fields.push((numbered("args", i), text));
    }
    for variable in &step.env {
        fields.push((format!("env[{}]", variable.name), &variable.value));
    }
    for (i, mount) in step.volume_mounts.iter().enumerate() {
        fields.push((format!("volumeMount[{i}].name"), &mount.name));
        fields.push((format!("volumeMount[{i}].MountPath"), &mount.mount_path));
        fields.push((format!("volumeMount[{i}].SubPath"), &mount.sub_path));
    }
    fields
}

fn check_text(text: &str, declared: &BTreeSet<&str>) -> Option<String> {
    for inner in variables_after(text, "$(params") {
        let name = if let Some(dotted) = inner.strip_prefix('.') {
            let mut parts = dotted.split('.');
            let name = parts.next().unwrap_or_default();
            if parts.count() > 1 {
                return Some(format!(
                    "Invalid referencing of parameters in \"{text}\"! Only two dot-separated components after the prefix \"params\" are allowed."
                ));
            }
            name
        } else {
            let quoted = |open: &str, close: &str| inner.strip_prefix(open)?.split_once(close);
            match quoted("[\"", "\"]").or_else(|| quoted("['", "']")) {
                Some((name, _)) => name,
                None => continue,
            }
        };
        let name = name.split('[').next().unwrap_or_default();
        if !declared.contains(name) {
            return Some(format!("non-existent variable in {text:?}"));
        }
    }
    None
}
