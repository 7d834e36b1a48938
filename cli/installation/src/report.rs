//! The content of the report, which is also its JSON format.

use std::collections::BTreeSet;

use serde::Serialize;
use tenon_reporter::pretty::escape_controls;

use crate::command_line::CommandLine;
use crate::objects::Object;

/// The maximum number of names in a sentence or list for people. JSON has all objects.
pub const MAX_LISTED: usize = 5;
/// The maximum number of details in a step about tasks.
const MAX_DETAILS: usize = 50;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    /// The objects that Tenon uses without a change.
    pub works: Vec<ObjectName>,
    pub not_needed: Vec<Finding>,
    pub steps: Vec<Finding>,
    /// The files that kubectl can apply as they are.
    pub files_to_apply: Vec<String>,
}

/// A statement about some objects. Its texts contain no control characters.
#[derive(Serialize)]
pub struct Finding {
    /// A stable identifier, such as `cron-job`.
    pub topic: &'static str,
    pub message: String,
    pub details: Vec<String>,
    pub commands: Vec<CommandLine>,
    pub objects: Vec<ObjectName>,
    /// Whether the objects do not work as they are.
    #[serde(skip)]
    pub is_blocking: bool,
}

impl Finding {
    pub fn new(topic: &'static str, message: &str) -> Finding {
        Finding {
            topic,
            message: escape_controls(message).into_owned(),
            details: Vec::new(),
            commands: Vec::new(),
            objects: Vec::new(),
            is_blocking: false,
        }
    }

    pub fn about<'a>(mut self, objects: impl IntoIterator<Item = &'a Object>) -> Finding {
        self.objects.extend(objects.into_iter().map(ObjectName::new));
        self.objects.sort_by_key(|object| object.index);
        self.objects.dedup_by_key(|object| object.index);
        self
    }

    pub fn details(mut self, details: impl IntoIterator<Item = String>) -> Finding {
        self.details.extend(details.into_iter().map(|line| escape_controls(&line).into_owned()));
        self
    }

    /// Adds the first [`MAX_DETAILS`] different details, and counts the others.
    pub fn limited_details(self, details: impl IntoIterator<Item = String>) -> Finding {
        let mut seen = BTreeSet::new();
        let mut details = details.into_iter().filter(|line| seen.insert(line.clone()));
        let listed: Vec<String> = details.by_ref().take(MAX_DETAILS).collect();
        let more = details.count();
        self.details(listed).details((more > 0).then(|| format!("and {more} more")))
    }

    pub fn commands(mut self, commands: impl IntoIterator<Item = CommandLine>) -> Finding {
        self.commands.extend(commands);
        self
    }

    /// Keeps the objects out of [`Report::works`].
    pub fn blocking(self) -> Finding {
        Finding { is_blocking: true, ..self }
    }
}

/// Removes the findings that concern no object.
pub fn with_objects(findings: impl IntoIterator<Item = Finding>) -> Vec<Finding> {
    findings.into_iter().filter(|finding| !finding.objects.is_empty()).collect()
}

/// Joins the first [`MAX_LISTED`] names, and counts the others.
pub fn list_names<'a>(names: impl IntoIterator<Item = &'a str>) -> String {
    let mut names = names.into_iter();
    let listed = names.by_ref().take(MAX_LISTED).collect::<Vec<_>>().join(", ");
    match names.count() {
        0 => listed,
        more => format!("{listed} and {more} more"),
    }
}

/// The name and position of an object.
#[derive(Serialize)]
pub struct ObjectName {
    #[serde(skip)]
    pub index: usize,
    pub kind: String,
    pub name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    pub file: String,
    pub line: u32,
}

impl ObjectName {
    pub fn new(object: &Object) -> ObjectName {
        let escape = |text: &str| escape_controls(text).into_owned();
        ObjectName {
            index: object.index,
            kind: escape(&object.kind),
            name: escape(&object.name),
            namespace: object.namespace.as_deref().map(escape),
            file: escape(&object.file),
            line: object.position.0,
        }
    }
}
