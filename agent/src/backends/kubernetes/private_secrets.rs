//! Gives the Secrets of a run names that other runs cannot guess.
//!
//! A Pod can mount every Secret of its namespace whose name it knows. Therefore the names get the UID
//! of the run's note as a suffix. Kubernetes chooses it at random, and every agent can read it, but a
//! Pod that mounts the note only sees its data.

use std::collections::BTreeSet;

use serde_json::Value;

/// The key in the data of a run's note that lists the original names of its private Secrets.
pub(super) const NOTE_KEY: &str = "private-secrets";
/// The maximum length of a name that can get a suffix. Kubernetes allows 253 characters.
const MAX_NAME_LENGTH: usize = 200;

/// Selects the Secrets that can be renamed, and returns their names, one per line.
///
/// A Secret keeps its name if the run does not refer to it, because a ServiceAccount may do so. If a
/// reference contains a variable, it can mean any Secret, so all keep their names.
pub(super) fn select<'a>(run: &mut Value, own_secrets: impl Iterator<Item = &'a str>) -> String {
    let mut used = BTreeSet::new();
    visit_references(&mut run["spec"], &mut |name| used.extend([name.clone()]));
    if used.iter().any(|name| name.contains("$(")) {
        return String::new();
    }
    let selected = own_secrets.filter(|name| used.contains(*name) && name.len() <= MAX_NAME_LENGTH);
    selected.collect::<Vec<_>>().join("\n")
}

/// The Secrets of a run that have a suffix in the cluster.
pub(super) struct PrivateSecrets<'a> {
    names: BTreeSet<&'a str>,
    suffix: &'a str,
}

impl<'a> PrivateSecrets<'a> {
    /// Reads the names from a run's note. The notes of older agents contain none.
    pub fn of(note: &'a Value) -> PrivateSecrets<'a> {
        PrivateSecrets {
            names: note["data"][NOTE_KEY].as_str().unwrap_or_default().lines().collect(),
            suffix: note["metadata"]["uid"].as_str().unwrap_or_default(),
        }
    }

    /// Returns the name that a Secret has in the cluster.
    pub fn cluster_name(&self, name: &str) -> String {
        if self.names.contains(name) { format!("{name}-{}", self.suffix) } else { name.to_owned() }
    }

    /// Makes a run refer to the names in the cluster.
    pub fn rename_references(&self, run: &mut Value) {
        visit_references(&mut run["spec"], &mut |name| *name = self.cluster_name(name));
    }
}

/// Calls `visit` for each field that names a Secret.
fn visit_references(value: &mut Value, visit: &mut dyn FnMut(&mut String)) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| visit_references(item, visit)),
        Value::Object(fields) => {
            for (key, value) in fields {
                match key.as_str() {
                    "secret"
                    | "secretRef"
                    | "secretKeyRef"
                    | "nodePublishSecretRef"
                    | "azureFile"
                    | "imagePullSecrets" => visit_names(value, visit),
                    _ => visit_references(value, visit),
                }
            }
        }
        _ => {}
    }
}

/// Calls `visit` for the name in a reference, or in each reference of a list.
fn visit_names(references: &mut Value, visit: &mut dyn FnMut(&mut String)) {
    if let Value::Array(items) = references {
        return items.iter_mut().for_each(|item| visit_names(item, visit));
    }
    for key in ["name", "secretName"] {
        if let Some(Value::String(name)) = references.get_mut(key) {
            visit(name);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn run_with(name: &str, other: &str) -> Value {
        let step = json!({
            "name": "login",
            "env": [{ "name": "A", "valueFrom": { "secretKeyRef": { "name": name, "key": "login" } } }],
            "envFrom": [{ "secretRef": { "name": name } }, { "secretRef": { "name": other } }],
        });
        json!({ "spec": {
            "podTemplate": { "imagePullSecrets": [{ "name": name }] },
            "taskSpec": { "steps": [step] },
            "workspaces": [
                { "name": "login", "secret": { "secretName": name } },
                { "name": "all", "projected": { "sources": [{ "secret": { "name": name } }] } },
            ],
        } })
    }

    #[test]
    fn only_the_references_to_own_secrets_are_renamed() {
        let mut run = run_with("login", "of-cluster");
        let names = select(&mut run, ["login", "of-account"].into_iter());
        assert_eq!(names, "login");
        let note = json!({ "metadata": { "uid": "1f" }, "data": { NOTE_KEY: names } });
        PrivateSecrets::of(&note).rename_references(&mut run);
        assert_eq!(run, run_with("login-1f", "of-cluster"));
    }

    #[test]
    fn a_reference_with_a_variable_keeps_all_names() {
        assert_eq!(select(&mut run_with("login", "$(params.name)"), ["login"].into_iter()), "");
    }
}
