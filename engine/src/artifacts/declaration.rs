//! Parses the declaration of a task's artifacts.
//!
//! The short form is a list of paths, separated by commas or line breaks. The long form is a YAML
//! list whose entries have the same keys as the inputs of `actions/upload-artifact`.

use serde::Serialize;
use serde_json::Value;
use tenon_tekton::load::parse_embedded_tree;

/// The maximum number of artifacts of one task.
pub const MAX_ARTIFACTS: usize = 50;
/// The keys of an entry in the long form of the declaration.
const KEYS: [&str; 6] =
    ["name", "path", "retention-days", "if-no-files-found", "when", "include-hidden-files"];

/// The declaration of one artifact. Its JSON form is part of cache keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ArtifactSpec {
    /// The name of the artifact. Empty if the declaration contains no name.
    pub name: String,
    /// Paths or glob patterns. A pattern that starts with `!` excludes files.
    pub paths: Vec<String>,
    /// The number of days for which the artifact is kept. 0 selects the default of the cluster.
    pub retention_days: u32,
    pub if_no_files_found: MissingFiles,
    pub when: SaveCondition,
    /// Whether files and directories whose names start with a dot are included.
    pub include_hidden_files: bool,
}

/// The reaction to an artifact whose paths match no file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub enum MissingFiles {
    /// The list of artifacts contains a warning.
    #[default]
    Warn,
    /// The task fails.
    Error,
    /// The artifact is omitted without a warning.
    Ignore,
}

/// The outcomes of a task's steps after which an artifact is saved.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub enum SaveCondition {
    #[default]
    Always,
    OnSuccess,
    OnFailure,
}

/// Parses a declaration of artifacts. Returns an error message for the user if it is invalid.
pub fn parse(text: &str) -> Result<Vec<ArtifactSpec>, String> {
    let first = lines(text).next().unwrap_or_default();
    if !is_yaml(&first) {
        let paths: Vec<String> = lines(text).flat_map(|line| split_commas(&line)).collect();
        let spec = (!paths.is_empty()).then(|| ArtifactSpec { paths, ..ArtifactSpec::default() });
        return Ok(spec.into_iter().collect());
    }
    let specs = match parse_embedded_tree(text)? {
        Value::Array(entries) => entries.iter().map(parse_entry).collect::<Result<_, _>>()?,
        entry => vec![parse_entry(&entry)?],
    };
    check_list(&specs)?;
    Ok(specs)
}

/// Returns whether the first line of a declaration starts a YAML list or mapping.
fn is_yaml(line: &str) -> bool {
    line == "-"
        || line.ends_with(':')
        || line.contains(": ")
        || ["- ", "[{", "{"].iter().any(|start| line.starts_with(start))
}

/// Returns the trimmed lines of a text, without empty lines and comments.
pub(super) fn lines(text: &str) -> impl Iterator<Item = String> {
    let lines = text.lines().map(str::trim);
    lines.filter(|line| !line.is_empty() && !line.starts_with('#')).map(str::to_owned)
}

fn split_commas(line: &str) -> Vec<String> {
    line.split(',').map(str::trim).filter(|path| !path.is_empty()).map(str::to_owned).collect()
}

/// Fails if a task has too many artifacts, or several with the same name.
pub(super) fn check_list(specs: &[ArtifactSpec]) -> Result<(), String> {
    if specs.len() > MAX_ARTIFACTS {
        return Err(format!("a task can have at most {MAX_ARTIFACTS} artifacts"));
    }
    for (index, spec) in specs.iter().enumerate() {
        if specs[..index].iter().any(|other| other.name == spec.name) {
            let name = &spec.name;
            return Err(format!("two artifacts have the name {name:?}; give each its own name"));
        }
    }
    Ok(())
}

fn parse_entry(entry: &Value) -> Result<ArtifactSpec, String> {
    let Value::Object(fields) = entry else {
        return Err("each entry of the list needs keys, such as `- path: dist`".to_owned());
    };
    let mut spec = ArtifactSpec::default();
    for (key, value) in fields {
        set_field(&mut spec, key, value)?;
    }
    if spec.paths.iter().all(|path| path.starts_with('!')) {
        return Err("each artifact needs a `path` that selects files".to_owned());
    }
    Ok(spec)
}

fn set_field(spec: &mut ArtifactSpec, key: &str, value: &Value) -> Result<(), String> {
    let text = to_text(value);
    let invalid = |allowed: &str| format!("`{key}` cannot be {text:?}; use {allowed}");
    match (key, text.as_str()) {
        ("name", _) => spec.name.clone_from(&text),
        ("path", _) => spec.paths = lines(&text).collect(),
        ("retention-days", days) => {
            spec.retention_days = days.parse().map_err(|_| invalid("a whole number of days"))?;
        }
        ("if-no-files-found", "warn") => spec.if_no_files_found = MissingFiles::Warn,
        ("if-no-files-found", "error") => spec.if_no_files_found = MissingFiles::Error,
        ("if-no-files-found", "ignore") => spec.if_no_files_found = MissingFiles::Ignore,
        ("if-no-files-found", _) => return Err(invalid("warn, error or ignore")),
        ("when", "always") => spec.when = SaveCondition::Always,
        ("when", "on-success") => spec.when = SaveCondition::OnSuccess,
        ("when", "on-failure") => spec.when = SaveCondition::OnFailure,
        ("when", _) => return Err(invalid("always, on-success or on-failure")),
        ("include-hidden-files", flag) => {
            spec.include_hidden_files = flag.parse().map_err(|_| invalid("true or false"))?;
        }
        _ => return Err(format!("unknown key {key:?}; the keys are {}", KEYS.join(", "))),
    }
    Ok(())
}

/// Converts a YAML value to text. The items of a list become separate lines.
fn to_text(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        Value::Array(items) => items.iter().map(to_text).collect::<Vec<_>>().join("\n"),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_short_form_lists_the_paths_of_one_artifact() {
        let specs = parse("*.tar.gz, my report.html\n# comment\n!old.tar.gz").unwrap();
        assert_eq!(specs.len(), 1);
        assert_eq!(specs[0].paths, ["*.tar.gz", "my report.html", "!old.tar.gz"]);
        assert_eq!(parse(" \n"), Ok(Vec::new()));
    }

    #[test]
    fn the_long_form_has_the_inputs_of_upload_artifact() {
        let text = "- name: site\n  path: [public, '!public/tmp']\n  retention-days: 7\n  \
                    if-no-files-found: error\n  when: on-failure\n  include-hidden-files: true\n\
                    - path: |\n    a\n    b\n";
        let site = ArtifactSpec {
            name: "site".to_owned(),
            paths: vec!["public".to_owned(), "!public/tmp".to_owned()],
            retention_days: 7,
            if_no_files_found: MissingFiles::Error,
            when: SaveCondition::OnFailure,
            include_hidden_files: true,
        };
        let specs = parse(text).unwrap();
        assert_eq!((&specs[0], specs[1].paths.len()), (&site, 2));
        assert_eq!(parse("name: 12\npath: dist").unwrap()[0].name, "12");
    }

    #[test]
    fn aliases_can_repeat_paths_but_not_multiply_them() {
        let specs = parse("- {name: a, path: &p [x, z]}\n- {name: b, path: *p}").unwrap();
        assert_eq!(specs[1].paths, ["x", "z"]);
        let (items, aliases) = ("x,".repeat(100), "*a,".repeat(100));
        let nested = format!("- path: {}{items}{}", "&a [".repeat(50), "]".repeat(50));
        for text in [format!("- path: [&a [{items}], {aliases}]"), nested] {
            assert!(parse(&text).unwrap_err().contains("16 times its size"), "{text}");
        }
    }

    #[test]
    fn errors_name_the_invalid_part() {
        for (text, expected) in [
            ("- paths: a", "unknown key \"paths\""),
            ("- name: a", "needs a `path`"),
            ("- dist", "such as `- path: dist`"),
            ("- {path: a, when: never}", "`when` cannot be \"never\""),
            ("- {path: a, retention-days: -1}", "a whole number of days"),
            ("- {path: a}\n- {path: b}", "two artifacts have the name"),
        ] {
            assert!(parse(text).unwrap_err().contains(expected), "{text}");
        }
        assert!(parse("- {path: [a").is_err());
    }
}
