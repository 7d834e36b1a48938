//! Replaces references to artifacts of earlier steps, such as `$(steps.S.outputs.A)` and
//! `$(steps.S.inputs.A)`. Each step describes its inputs and outputs in a file.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use super::json::Parser;
use super::substitute::StepResults;

/// The name of the file in which artifacts are described. Each step and the TaskRun have such a
/// file.
pub const FILE_NAME: &str = "provenance.json";

/// An artifact that a step has used or created, with its name and values. Each value consists of
/// digests and a URI.
#[derive(Debug, Default)]
struct Artifact {
    name: String,
    values: Vec<(BTreeMap<String, String>, String)>,
}

/// Returns whether a text contains references to artifacts of earlier steps.
pub fn has_references(text: &str) -> bool {
    references(text).next().is_some()
}

/// Finds all references to artifacts of earlier steps in `text`. Each match includes the
/// surrounding `$(` and `)`.
fn references(text: &str) -> impl Iterator<Item = &str> {
    const START: &str = "$(steps.";
    text.match_indices(START).filter_map(|(start, _)| {
        let (step, kind) = text[start + START.len()..].split_once('.')?;
        let name = kind.strip_prefix("inputs.").or_else(|| kind.strip_prefix("outputs."))?;
        let length = name.find(['.', ')'])?;
        let is_whole = !step.is_empty() && length > 0 && name[length..].starts_with(')');
        let end = text.len() - name.len() + length + 1;
        is_whole.then(|| &text[start..end])
    })
}

/// Replaces the references to artifacts of earlier steps in a text.
pub fn replace_references(text: &str, steps: &StepResults<'_>) -> Result<String, String> {
    let mut replaced = text.to_owned();
    for reference in references(text) {
        let values = look_up(reference, steps)?;
        replaced = replaced.replace(reference, &values);
    }
    Ok(replaced)
}

/// Writes a copy of a script in which the references to artifacts of earlier steps are replaced.
/// Returns the path of the copy.
pub fn fill_script(script: &str, steps: &StepResults<'_>, copy: &Path) -> Result<String, String> {
    let failed =
        |error: std::io::Error| format!("{script}: {}", crate::sys::describe_error(&error));
    let text = replace_references(&fs::read_to_string(script).map_err(failed)?, steps)?;
    fs::write(copy, text).map_err(failed)?;
    fs::set_permissions(copy, fs::Permissions::from_mode(0o755)).map_err(failed)?;
    Ok(copy.display().to_string())
}

fn look_up(reference: &str, steps: &StepResults<'_>) -> Result<String, String> {
    let not_found = |why: &str| format!("values for template {reference} not found{why}");
    let inner = reference.strip_prefix("$(steps.").and_then(|it| it.strip_suffix(')'));
    let parts: Vec<&str> = inner.unwrap_or_default().split('.').collect();
    let [step, kind, name] = parts[..] else { return Err(not_found("")) };
    let bytes = steps.read_file(step, &Path::new("artifacts").join(FILE_NAME));
    let bytes = bytes.map_err(|why| not_found(&format!(": {why}")))?;
    let all = parse_artifacts(&String::from_utf8_lossy(&bytes), kind)
        .ok_or_else(|| not_found(": the file has an invalid format"))?;
    let found = all.iter().find(|artifact| artifact.name == name);
    found.map(|artifact| values_to_json(&artifact.values)).ok_or_else(|| not_found(""))
}

/// Parses the file in which a step describes its artifacts. `kind` selects the inputs or the
/// outputs.
fn parse_artifacts(text: &str, kind: &str) -> Option<Vec<Artifact>> {
    Parser::new(text).parse_all(|file| {
        let mut all = Vec::new();
        file.fields(|file, key| {
            if key != kind {
                return file.skip();
            }
            file.items(|file| {
                all.push(parse_artifact(file)?);
                Some(())
            })
        })?;
        Some(all)
    })
}

fn parse_artifact(file: &mut Parser<'_>) -> Option<Artifact> {
    let mut artifact = Artifact::default();
    file.fields(|file, key| {
        match key {
            "name" => artifact.name = file.string_or_null()?,
            "values" => file.items(|file| {
                let (mut digest, mut uri) = (BTreeMap::new(), String::new());
                file.fields(|file, key| {
                    match key {
                        "digest" => digest = file.object()?,
                        "uri" => uri = file.string_or_null()?,
                        _ => file.skip()?,
                    }
                    Some(())
                })?;
                artifact.values.push((digest, uri));
                Some(())
            })?,
            _ => file.skip()?,
        }
        Some(())
    })?;
    Some(artifact)
}

/// Formats the values of an artifact as JSON, in the same way as Tekton.
fn values_to_json(values: &[(BTreeMap<String, String>, String)]) -> String {
    let value = |(digest, uri): &(BTreeMap<String, String>, String)| {
        let digests: Vec<String> =
            digest.iter().map(|(key, value)| format!("{}:{}", quote(key), quote(value))).collect();
        let digest = (!digests.is_empty()).then(|| format!("\"digest\":{{{}}}", digests.join(",")));
        let uri = (!uri.is_empty()).then(|| format!("\"uri\":{}", quote(uri)));
        let fields: Vec<String> = digest.into_iter().chain(uri).collect();
        format!("{{{}}}", fields.join(","))
    };
    let values: Vec<String> = values.iter().map(value).collect();
    format!("[{}]", values.join(","))
}

fn quote(text: &str) -> String {
    let mut quoted = String::from("\"");
    for letter in text.chars() {
        match letter {
            '"' | '\\' => quoted.extend(['\\', letter]),
            '\n' => quoted.push_str("\\n"),
            '\r' => quoted.push_str("\\r"),
            '\t' => quoted.push_str("\\t"),
            '<' | '>' | '&' | '\u{2028}' | '\u{2029}' | '\0'..' ' => {
                quoted.push_str(&format!("\\u{:04x}", u32::from(letter)));
            }
            letter => quoted.push(letter),
        }
    }
    quoted.push('"');
    quoted
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_are_replaced_with_artifacts() {
        let directory = tempfile::tempdir().unwrap();
        let artifacts = directory.path().join("step-a/artifacts");
        fs::create_dir_all(&artifacts).unwrap();
        let file = r#"{"more": [{"x": "]"}, 1.5], "outputs": [{"name": "image", "buildOutput": true,
            "values": [{"uri": "pkg:oci/a&b", "digest": {"sha256": "2", "sha1": "1"}}, {"uri": "x"}]}], "inputs": null}"#;
        fs::write(artifacts.join(FILE_NAME), file).unwrap();
        let steps = StepResults { steps_dir: directory.path(), is_confined: false };
        let text = "echo '$(steps.a.outputs.image)' $(date)";
        assert!(has_references(text) && !has_references("$(steps.a.results.outputs)"));
        assert_eq!(
            replace_references(text, &steps).unwrap(),
            r#"echo '[{"digest":{"sha1":"1","sha256":"2"},"uri":"pkg:oci/a\u0026b"},{"uri":"x"}]' $(date)"#
        );
        for absent in
            ["$(steps.a.outputs.x)", "$(steps.a.inputs.image)", "$(steps.b.outputs.image)"]
        {
            assert!(
                replace_references(absent, &steps).unwrap_err().contains("not found"),
                "{absent}"
            );
        }
        let script = directory.path().join("script");
        fs::write(&script, text).unwrap();
        let copy = directory.path().join("copy");
        let path = fill_script(script.to_str().unwrap(), &steps, &copy).unwrap();
        assert!(fs::read_to_string(path).unwrap().contains("sha256"));
    }
}
