//! Artifacts: the files and images that steps used and created, as they report them in
//! `provenance.json`.

use std::collections::{BTreeMap, BTreeSet};

use crate::object::object;
use crate::substitute::{Replacements, escape_markup};

object! {
    /// The files and images that a step or TaskRun has used (inputs) and created (outputs).
    pub struct Artifacts {
        inputs: Vec<Artifact>,
        outputs: Vec<Artifact>,
    }
}

object! {
    /// An input or output with a name, which can consist of several files or images.
    pub struct Artifact {
        name: String,
        values: Vec<ArtifactValue>,
        build_output: bool,
    }
}

object! {
    /// The address (URI) of a file or image, and its checksums by algorithm.
    pub struct ArtifactValue {
        digest: BTreeMap<String, String>,
        uri: String,
    }
}

impl Artifacts {
    /// Parses a file `provenance.json`, in which a step reports its artifacts. Returns no artifacts
    /// if the file is invalid.
    pub fn read(text: &str) -> Artifacts {
        serde_json::from_str(text).unwrap_or_default()
    }

    /// Adds the artifacts of another step or TaskRun. Artifacts with the same name are combined,
    /// without duplicates.
    pub fn merge(&mut self, other: Artifacts) {
        merge_list(&mut self.inputs, other.inputs);
        merge_list(&mut self.outputs, other.outputs);
    }

    /// Adds substitutions for references to these artifacts, such as `$(tasks.T.outputs.A)`, where
    /// `T` is `task`. A reference without the name `A` selects the first artifact.
    pub fn variables(&self, task: &str, to: &mut Replacements<'_>) {
        for (kind, all) in [("inputs", &self.inputs), ("outputs", &self.outputs)] {
            for (index, artifact) in all.iter().enumerate() {
                let values = serde_json::to_string(&artifact.values).unwrap_or_default();
                let values = escape_markup(&values);
                if index == 0 {
                    to.set(format!("tasks.{task}.{kind}"), values.clone());
                }
                to.set(format!("tasks.{task}.{kind}.{}", artifact.name), values);
            }
        }
    }
}

fn merge_list(own: &mut Vec<Artifact>, others: Vec<Artifact>) {
    if others.is_empty() {
        return;
    }
    let key = |value: &ArtifactValue| (value.uri.clone(), value.digest.clone());
    // In reverse order, the first artifact with a name replaces later ones.
    let names = own.iter().enumerate().rev().map(|(at, artifact)| (artifact.name.clone(), at));
    let mut positions: BTreeMap<String, usize> = BTreeMap::new();
    positions.extend(names);
    let mut values: BTreeMap<usize, BTreeSet<_>> = BTreeMap::new();
    for artifact in others {
        let at = *positions.entry(artifact.name.clone()).or_insert(own.len());
        let Some(known) = own.get_mut(at) else {
            own.push(artifact);
            continue;
        };
        known.build_output |= artifact.build_output;
        let seen = values.entry(at).or_insert_with(|| known.values.iter().map(key).collect());
        let mut new = artifact.values;
        new.retain(|value| !seen.contains(&key(value)));
        seen.extend(new.iter().map(key));
        known.values.extend(new);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn artifacts_are_merged_and_found_by_name() {
        let image = |digest: &str, more: &str| {
            format!(
                r#"{{"outputs": [{{"name": "image", {more} "values": [{{"uri": "pkg:oci/a&b", "digest": {{"sha256": "{digest}"}}}}]}}]}}"#
            )
        };
        let mut all = Artifacts::read(&image("1", ""));
        all.merge(Artifacts::read(&image("1", r#""buildOutput": true,"#)));
        all.merge(Artifacts::read(&image("2", "")));
        all.merge(Artifacts::read("no JSON"));
        assert!(all.outputs[0].build_output);
        let budget = crate::budget::Budget::new();
        let mut variables = Replacements::new(&budget);
        all.variables("build", &mut variables);
        let values = r#"[{"digest":{"sha256":"1"},"uri":"pkg:oci/a\u0026b"},{"digest":{"sha256":"2"},"uri":"pkg:oci/a\u0026b"}]"#;
        assert_eq!(variables.get("tasks.build.outputs.image"), Some(values));
        assert_eq!(variables.get("tasks.build.outputs"), Some(values));
        assert_eq!(variables.get("tasks.build.inputs"), None);
    }
}
