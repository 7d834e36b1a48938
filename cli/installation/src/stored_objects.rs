//! Serves the files as the stored objects of a cluster.
//!
//! A Task that is missing or remote gets a stand-in, so that the other tasks of its run are planned.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use tenon_engine::Submission;
use tenon_input::references::assumed_objects::AssumedObjects;
use tenon_intake::StoredObjects;
use tenon_tekton::load::Source;
use tenon_tekton::pipelinerun::ResolvedTask;
use tenon_tekton::resultref;
use tenon_tekton::v1::{Task, TaskResult, WorkspaceDeclaration};

use crate::category::Category;
use crate::objects::{Installation, fields, text};
use crate::planner::to_source;
use crate::samples::is_known;

/// The annotation of a stand-in, with the reason why the real Task is unknown.
const STAND_IN: &str = "report.tenon.dev/stand-in";

/// The objects that one run can read. All Secrets and ConfigMaps are assumed to exist.
pub struct ObjectsInFiles<'a> {
    installation: &'a Installation,
    /// The namespace of the run. Without one, objects of all namespaces match.
    namespace: Option<&'a str>,
    /// The indexes of the objects that the run has read, by kind and name.
    served: BTreeMap<(String, String), usize>,
    /// The other namespaces that the run has read.
    pub other_namespaces: BTreeSet<String>,
}

impl<'a> ObjectsInFiles<'a> {
    pub fn new(installation: &'a Installation, namespace: Option<&'a str>) -> ObjectsInFiles<'a> {
        let (served, other_namespaces) = (BTreeMap::new(), BTreeSet::new());
        ObjectsInFiles { installation, namespace, served, other_namespaces }
    }

    /// Returns the index of an object that the run has read.
    pub fn index_of(&self, kind: &str, name: &str) -> Option<usize> {
        self.served.get(&(kind.to_owned(), name.to_owned())).copied()
    }
}

impl StoredObjects for ObjectsInFiles<'_> {
    fn get(&mut self, namespace: &str, kind: &str, name: &str) -> Option<Source> {
        if let Some(assumed) = AssumedObjects.get(namespace, kind, name) {
            return Some(assumed);
        }
        let is_own = namespace == self.namespace.unwrap_or("default");
        if !is_own && is_known(namespace) {
            self.other_namespaces.insert(namespace.to_owned());
        }
        let namespace = if is_own { self.namespace } else { Some(namespace) };
        let found = self.installation.find(kind, name, namespace);
        if let Some(found) = found.filter(|object| object.category == Category::Supported) {
            self.served.insert((kind.to_owned(), name.to_owned()), found.index);
            return Some(to_source(&found.json));
        }
        let reason = if is_known(name) {
            format!("the Task {name} is not in the files")
        } else {
            "the name of its Task comes from a param".to_owned()
        };
        (kind == "Task").then(|| to_source(&stand_in(name, &reason)))
    }

    fn names(&mut self, _: &str, kind: &str) -> Vec<String> {
        self.installation.supported(kind).map(|object| object.name.clone()).collect()
    }
}

fn stand_in(name: &str, reason: &str) -> Value {
    json!({
        "apiVersion": "tekton.dev/v1",
        "kind": "Task",
        "metadata": {"name": name, "annotations": {STAND_IN: reason}},
        "spec": {"steps": [{"name": "unknown", "image": "unknown"}]},
    })
}

/// Returns why the real Task is unknown, if `task` is a stand-in.
pub fn stand_in_reason(task: &ResolvedTask) -> Option<&str> {
    task.annotations.get(STAND_IN).map(String::as_str)
}

/// Adds stand-ins for the remote Tasks, and lets all stand-ins declare each workspace and result that
/// the run could expect from them.
pub fn add_stand_ins(submission: &mut Submission) {
    for reference in submission.unresolved().iter().filter(|found| found.kind == "Task") {
        let name = reference.params.iter().find(|param| param.name == "name");
        let name = name.and_then(|param| param.value.as_str()).unwrap_or("remote");
        let reason = format!("its Task was not fetched by the resolver {}", reference.resolver);
        if let Ok(task) = serde_json::from_value(stand_in(name, &reason)) {
            submission.tasks.insert(reference.key(), task);
        }
    }
    let is_stand_in = |task: &Task| task.metadata.annotations.contains_key(STAND_IN);
    if !submission.tasks.values().any(is_stand_in) {
        return;
    }
    let users = json!([submission.run, submission.pipelines]);
    let (mut workspaces, mut results) = (BTreeSet::new(), BTreeSet::new());
    for (key, value) in fields(&users) {
        workspaces.extend(text(&value["name"]).filter(|_| key == "workspaces"));
        let references = resultref::in_text(text(value).unwrap_or_default());
        results.extend(references.map(|reference| reference.result));
    }
    for task in submission.tasks.values_mut().filter(|task| is_stand_in(task)) {
        task.spec.workspaces.extend(workspaces.iter().map(|&name| WorkspaceDeclaration {
            name: name.to_owned(),
            optional: true,
            ..WorkspaceDeclaration::default()
        }));
        let declare = |name: &String| TaskResult { name: name.clone(), ..TaskResult::default() };
        task.spec.results.extend(results.iter().map(declare));
    }
}
