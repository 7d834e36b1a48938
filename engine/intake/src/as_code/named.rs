//! Parses the references to Tasks and Pipelines in the annotations of Pipelines-as-Code, and
//! determines where these objects are.

use std::collections::BTreeMap;

use tenon_tekton::load::PIPELINES_AS_CODE_PREFIX;

use super::annotations::{AnnotationError, parse_list};

/// The maximum number of Tasks and Pipelines in the annotations of one object.
const MAX_REFERENCES: usize = 1_000;
/// The maximum length of a reference in bytes. Each Task of a Pipeline repeats the Pipeline's path.
const MAX_REFERENCE_BYTES: usize = 4 << 10;

/// A reference to a Task or Pipeline in an annotation.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AnnotationReference {
    /// The kind of the object: `Task` or `Pipeline`.
    pub kind: &'static str,
    /// The name of the annotation without the common prefix of Pipelines-as-Code.
    pub key: String,
    /// The text with which the annotation refers to the Task or Pipeline, such as a path or a URL.
    pub text: String,
}

/// The location of a Task or Pipeline to which an annotation refers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ObjectLocation {
    /// The path of a file in the Git repository, relative to its root.
    File(String),
    /// A remote source: the name of the Tekton resolver that can fetch the object, and its params.
    Remote(&'static str, BTreeMap<String, String>),
}

/// Whether the annotation with this name refers to a Task. Such annotations are named `task`,
/// `task-1`, and so on.
pub(super) fn is_task(name: &str) -> bool {
    name.strip_prefix("task").is_some_and(|rest| {
        let number = rest.strip_prefix('-').unwrap_or_default();
        rest.is_empty() || !number.is_empty() && number.bytes().all(|c| c.is_ascii_digit())
    })
}

/// Returns all references to Tasks and Pipelines in the annotations of a run, sorted by the names
/// of the annotations.
pub fn named(
    annotations: &BTreeMap<String, String>,
) -> Result<Vec<AnnotationReference>, AnnotationError> {
    let mut all = Vec::new();
    for name in annotations.keys().filter_map(|key| key.strip_prefix(PIPELINES_AS_CODE_PREFIX)) {
        let kind = match name {
            "pipeline" => "Pipeline",
            name if is_task(name) => "Task",
            _ => continue,
        };
        let items = parse_list(annotations, name)?.unwrap_or_default();
        if kind == "Pipeline" && items.len() > 1 {
            let help = "specify only one Pipeline";
            return Err(AnnotationError::new(
                name,
                format!("the list contains {} Pipelines", items.len()),
                help,
            ));
        }
        if items.iter().any(|text| text.len() > MAX_REFERENCE_BYTES) {
            let message = format!("a reference exceeds the limit of {MAX_REFERENCE_BYTES} bytes");
            return Err(AnnotationError::new(name, message, "use a shorter path or URL"));
        }
        let own = |text| AnnotationReference { kind, key: name.to_owned(), text };
        let items = items.into_iter().filter(|text| !text.is_empty());
        all.extend(items.take(MAX_REFERENCES + 1).map(own));
        if all.len() > MAX_REFERENCES {
            let message =
                format!("the annotations exceed the limit of {MAX_REFERENCES} references");
            return Err(AnnotationError::new(
                name,
                message,
                "list only the Tasks that the run uses",
            ));
        }
    }
    Ok(all)
}

/// Resolves the location of a referenced Task or Pipeline. If the reference is inside a Pipeline,
/// `beside` is that Pipeline's location, which is the base for relative paths.
pub fn place(named: &AnnotationReference, beside: Option<&str>) -> ObjectLocation {
    let text = match beside {
        Some(pipeline) if !named.text.contains("://") && pipeline.contains('/') => {
            let dir = pipeline.rsplit_once('/').map_or("", |(dir, _)| dir);
            join(dir, &named.text)
        }
        _ => named.text.clone(),
    };
    let remote = |resolver, params: &[(&str, &str)]| {
        let own = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        ObjectLocation::Remote(resolver, params.iter().map(own).collect())
    };
    if text.starts_with("https://") || text.starts_with("http://") {
        return match parse_file_page_url(&text) {
            Some((url, revision, path)) => {
                remote("git", &[("url", url), ("revision", revision), ("pathInRepo", path)])
            }
            None => remote("http", &[("url", &text)]),
        };
    }
    let (catalog, package) = match text.split_once("://") {
        Some((catalog, package)) => (Some(catalog), package),
        None if text.contains('/') => return ObjectLocation::File(text),
        None => (None, text.as_str()),
    };
    let (name, version) = package.split_once(':').unwrap_or((package, ">= 0"));
    let kind = named.kind.to_lowercase();
    let mut params = vec![("name", name), ("version", version), ("kind", kind.as_str())];
    params.extend(catalog.map(|catalog| ("catalog", catalog)));
    remote("hub", &params)
}

/// Joins the path of a directory and a relative path, and resolves `.` and `..`.
fn join(dir: &str, path: &str) -> String {
    let mut parts: Vec<&str> = dir.split('/').collect();
    for part in path.split('/') {
        match part {
            "." => {}
            ".." => drop(parts.pop()),
            part => parts.push(part),
        }
    }
    parts.join("/")
}

/// Parses the URL of a file's page on a Git server into repository, revision and path. The URL
/// cannot be fetched directly, because it returns HTML instead of YAML.
fn parse_file_page_url(url: &str) -> Option<(&str, &str, &str)> {
    let (repository, rest) = ["/-/blob/", "/blob/", "/src/branch/", "/src/tag/", "/src/commit/"]
        .iter()
        .find_map(|separator| url.split_once(separator))?;
    let rest = rest.split(['?', '#']).next()?;
    let (revision, path) = rest.split_once('/')?;
    Some((repository, revision, path))
}
