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

    /// Returns a file with the same artifacts as `text`, and nothing else. It is empty if `text` is
    /// invalid or has no artifacts.
    pub fn normalize(text: &str) -> String {
        let artifacts = Some(Artifacts::read(text)).filter(|it| *it != Artifacts::default());
        artifacts.and_then(|it| serde_json::to_string(&it).ok()).unwrap_or_default()
    }

    /// Combines the artifacts of several steps or TaskRuns. If an artifact's name occurs again, its
    /// new values are added to the first artifact with that name.
    pub fn merge(parts: impl IntoIterator<Item = Artifacts>) -> Artifacts {
        let (mut inputs, mut outputs) = (Vec::new(), Vec::new());
        for part in parts {
            inputs.extend(part.inputs);
            outputs.extend(part.outputs);
        }
        let mut all = Artifacts::default();
        (all.inputs, all.outputs) = (merge_list(inputs), merge_list(outputs));
        all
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

fn merge_list(artifacts: Vec<Artifact>) -> Vec<Artifact> {
    let key = |value: &ArtifactValue| (value.uri.clone(), value.digest.clone());
    let mut merged: Vec<Artifact> = Vec::new();
    let mut positions: BTreeMap<String, usize> = BTreeMap::new();
    let mut values: BTreeMap<usize, BTreeSet<_>> = BTreeMap::new();
    for artifact in artifacts {
        let at = *positions.entry(artifact.name.clone()).or_insert(merged.len());
        let Some(known) = merged.get_mut(at) else {
            merged.push(artifact);
            continue;
        };
        known.build_output |= artifact.build_output;
        let seen = values.entry(at).or_insert_with(|| known.values.iter().map(key).collect());
        let mut new = artifact.values;
        new.retain(|value| !seen.contains(&key(value)));
        seen.extend(new.iter().map(key));
        known.values.extend(new);
    }
    merged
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
        let files =
            [&image("1", ""), &image("1", r#""buildOutput": true,"#), &image("2", ""), "no JSON"];
        let all = Artifacts::merge(files.map(Artifacts::read));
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
