//! Finds the runs whose own definition an event changes. Path filters do not apply to them, because
//! a broken pipeline could otherwise be merged without having run.
//!
//! Files that annotations name are not read at this point, and deleted files are gone. If a run may
//! have used a changed file through them, it counts as changed for pull requests. A push can deploy,
//! so it only counts files that the run certainly uses.

use std::collections::{BTreeMap, BTreeSet};

use tenon_tekton::load::{Document, Node, Value};
use tenon_tekton::references::referenced_objects;

use super::annotations::AnnotationError;
use super::choose::{annotations, is_run};
use super::decide::{TriggerDecision, answer, answer_for_any_files};
use super::event::{TriggerEvent, TriggerKind};
use super::find::guess_name;
use super::named::{AnnotationReference, ObjectLocation, named, place};

const PIPELINE_DIRECTORY: &str = ".tekton/";

/// The documents that an event changes, directly or through the objects that they refer to.
pub struct ChangedDefinitions<'a> {
    event: &'a TriggerEvent,
    /// The file names and offsets of the changed documents.
    changed: BTreeSet<(&'a str, u32)>,
}

/// A document with its path in the repository and the references in its annotations.
struct Definition<'a> {
    document: &'a Document,
    path: String,
    references: Vec<AnnotationReference>,
}

impl<'a> ChangedDefinitions<'a> {
    /// Finds the changed documents. `to_path` converts the name of a file to its path in the
    /// repository.
    pub fn find(
        documents: &'a [Document],
        event: &'a TriggerEvent,
        to_path: &dyn Fn(&str) -> String,
    ) -> ChangedDefinitions<'a> {
        let mut changed = BTreeSet::new();
        let paths: BTreeSet<&str> = event.files.all().collect();
        if paths.is_empty() {
            return ChangedDefinitions { event, changed };
        }
        let describe = |document: &'a Document| Definition {
            document,
            path: to_path(&document.source.name),
            // An invalid annotation is reported when its run starts.
            references: named(annotations(document)).unwrap_or_default(),
        };
        let definitions: Vec<Definition<'a>> = documents.iter().map(describe).collect();
        let mut users: Users<'a> = BTreeMap::new();
        for document in documents {
            for object in referenced_objects(&document.object) {
                users.entry(object).or_default().push(document);
            }
        }
        let certain = definitions.iter().filter(|definition| definition.uses_any(&paths));
        let mut pending: Vec<&Document> = certain.map(|definition| definition.document).collect();
        if event.kind == TriggerKind::PullRequest {
            pending.extend(find_users_of_missing_objects(&definitions, &users, &paths));
            pending.extend(find_users_of_unread_pipelines(&definitions, &paths));
        }
        while let Some(document) = pending.pop() {
            changed.insert(position(document));
            let object = (document.object.kind(), document.name().to_owned());
            pending.extend(users.remove(&object).into_iter().flatten());
        }
        ChangedDefinitions { event, changed }
    }

    /// Decides whether the event starts a run. Path filters only apply if the run is unchanged.
    pub fn decide(&self, run: &Document) -> Result<TriggerDecision, AnnotationError> {
        match answer(annotations(run), self.event)? {
            TriggerDecision::Waits(_) if self.changed.contains(&position(run)) => {
                answer_for_any_files(annotations(run), self.event)
            }
            decision => Ok(decision),
        }
    }
}

/// The documents that refer to an object, by the kind and name of the object.
type Users<'a> = BTreeMap<(&'a str, String), Vec<&'a Document>>;

fn position(document: &Document) -> (&str, u32) {
    (&document.source.name, document.root.span.start)
}

impl Definition<'_> {
    /// Returns whether the document is in one of these files, or names one of them.
    fn uses_any(&self, paths: &BTreeSet<&str>) -> bool {
        // The paths in a Pipeline are relative to its file if an annotation loads it.
        let bases = [None, (!is_run(self.document)).then_some(self.path.as_str())];
        let mut locations =
            self.references.iter().flat_map(|reference| bases.map(|base| place(reference, base)));
        paths.contains(self.path.as_str())
            || locations.any(|location| matches!(location, ObjectLocation::File(path) if paths.contains(normalize(&path))))
            || resolves_any(&self.document.root, paths)
    }
}

/// Returns whether a reference to the resolver `git` names one of the paths in a repository that
/// depends on the event, such as `{{ repo_url }}`.
fn resolves_any(node: &Node, paths: &BTreeSet<&str>) -> bool {
    match &node.value {
        Value::Seq(items) => {
            let param = |name: &str| {
                let has_name = |item: &&Node| item.get("name").and_then(Node::as_str) == Some(name);
                items.iter().find(has_name)?.get("value")?.as_str()
            };
            let is_variable = |text: &str| text.contains("{{") || text.contains("$(");
            let is_match = param("pathInRepo").is_some_and(|path| paths.contains(normalize(path)))
                && ["url", "repo", "revision"].into_iter().filter_map(param).any(is_variable);
            is_match || items.iter().any(|item| resolves_any(item, paths))
        }
        Value::Map(entries) => entries.iter().any(|entry| resolves_any(&entry.value, paths)),
        _ => false,
    }
}

/// Returns the documents that refer to an object outside of the files, if a change in `.tekton` may
/// have removed this object, or may have changed a Task that it uses.
fn find_users_of_missing_objects<'a>(
    definitions: &[Definition<'a>],
    users: &Users<'a>,
    paths: &BTreeSet<&str>,
) -> Vec<&'a Document> {
    let references = || definitions.iter().flat_map(|definition| &definition.references);
    let mut suspects: BTreeSet<&str> =
        yaml_files(paths).filter(|path| path.starts_with(PIPELINE_DIRECTORY)).collect();
    if references().next().is_some() {
        // Annotations probably provide the objects, so the file of one run does not start the others.
        for definition in definitions.iter().filter(|definition| is_run(definition.document)) {
            suspects.remove(definition.path.as_str());
        }
    }
    if suspects.is_empty() {
        return Vec::new();
    }
    let tasks = references().filter(|reference| reference.kind == "Task");
    let mut known: BTreeSet<(&str, &str)> =
        tasks.map(|task| (task.kind, guess_name(&task.text))).collect();
    known.extend(
        definitions
            .iter()
            .map(|Definition { document, .. }| (document.object.kind(), document.name())),
    );
    let missing = users.iter().filter(|((kind, name), _)| !known.contains(&(*kind, name.as_str())));
    missing.flat_map(|(_, users)| users).copied().collect()
}

/// Returns the runs whose annotation names a Pipeline outside of `.tekton`, if a YAML file that may
/// be one of its Tasks has changed below the same top-level directory.
fn find_users_of_unread_pipelines<'a>(
    definitions: &[Definition<'a>],
    paths: &BTreeSet<&str>,
) -> Vec<&'a Document> {
    let pipelines: Vec<(&str, &Document)> = definitions
        .iter()
        .filter_map(|Definition { document, references, .. }| {
            let pipeline = references.iter().find(|reference| reference.kind == "Pipeline")?;
            Some((normalize(&pipeline.text), *document))
        })
        .collect();
    let pipeline_files: BTreeSet<&str> = pipelines.iter().map(|(path, _)| *path).collect();
    let directories: BTreeSet<&str> = yaml_files(paths)
        .filter(|path| !path.starts_with(PIPELINE_DIRECTORY) && !pipeline_files.contains(path))
        .filter_map(|path| Some(path.split_once('/')?.0))
        .collect();
    let is_affected =
        |path: &str| path.split_once('/').is_some_and(|(top, _)| directories.contains(top));
    pipelines.into_iter().filter(|(path, _)| is_affected(path)).map(|(_, run)| run).collect()
}

fn yaml_files<'a>(paths: &BTreeSet<&'a str>) -> impl Iterator<Item = &'a str> {
    paths.iter().copied().filter(|path| path.ends_with(".yaml") || path.ends_with(".yml"))
}

fn normalize(path: &str) -> &str {
    path.trim_start_matches("./").trim_start_matches('/')
}
