//! Creates the name, labels, annotations and owner of a run that belongs to a PipelineRun. As in
//! Tekton, the order of precedence is: `taskRunSpecs`, the PipelineRun, the embedded `taskSpec`,
//! the referenced Task.

use std::collections::BTreeMap;

use super::ChildInput;
use crate::budget::Exceeded;
use crate::hosts::narrow_hosts;
use crate::k8s::{ObjectMeta, OwnerReference};
use crate::v1::PipelineTaskRunSpec;

type Map = BTreeMap<String, String>;

/// Adds the entries of `from` to a map, except those whose key the map already contains.
fn add_missing(to: &mut Map, from: &Map) {
    for (key, value) in from {
        to.entry(key.clone()).or_insert_with(|| value.clone());
    }
}

/// Returns true if the annotation is reserved for Tekton. Reserved annotations are silently removed
/// from user-supplied objects.
fn is_reserved(key: &str) -> bool {
    key.contains("chains.tekton.dev/")
}

fn base(input: &ChildInput<'_>) -> ObjectMeta {
    ObjectMeta {
        name: input.name.to_owned(),
        namespace: input.run.metadata.namespace.clone(),
        owner_references: vec![OwnerReference {
            api_version: "tekton.dev/v1".into(),
            kind: "PipelineRun".into(),
            name: input.run.metadata.name.clone(),
            uid: input.run.metadata.uid.clone(),
            controller: true,
            block_owner_deletion: true,
        }],
        ..ObjectMeta::default()
    }
}

/// Returns the labels for a child run of a PipelineRun: a TaskRun, CustomRun or nested PipelineRun.
fn child_labels(input: &ChildInput<'_>) -> Map {
    let run = &input.run.metadata;
    let mut labels = run.labels.clone();
    let member_of = if input.is_finally { "finally" } else { "tasks" };
    for (key, value) in [
        ("tekton.dev/pipelineRun", run.name.as_str()),
        ("tekton.dev/pipelineRunUID", run.uid.as_str()),
        ("tekton.dev/pipelineTask", input.task.name.as_str()),
        ("tekton.dev/memberOf", member_of),
    ] {
        labels.insert(key.to_owned(), value.to_owned());
    }
    labels
}

fn child_annotations(input: &ChildInput<'_>) -> Map {
    let mut annotations = input.run.metadata.annotations.clone();
    annotations.retain(|key, _| !is_reserved(key));
    annotations
}

/// Returns the name, labels and other metadata for a new TaskRun of a PipelineRun.
pub(super) fn task_run_metadata(
    input: &ChildInput<'_>,
    settings: &PipelineTaskRunSpec,
) -> ObjectMeta {
    let mut metadata = base(input);
    let (mut labels, mut annotations) = match &settings.metadata {
        Some(own) => (own.labels.clone(), own.annotations.clone()),
        None => (Map::new(), Map::new()),
    };
    add_missing(&mut labels, &child_labels(input));
    add_missing(&mut annotations, &child_annotations(input));
    if let Some(embedded) = &input.task.task_spec {
        add_missing(&mut labels, &embedded.metadata.labels);
        add_missing(&mut annotations, &embedded.metadata.annotations);
    }
    if input.task.on_error == "continue" {
        annotations.insert("pipeline.tekton.dev/pipeline-task-on-error".into(), "continue".into());
    }
    annotations.retain(|key, _| !is_reserved(key));
    labels
        .entry("app.kubernetes.io/managed-by".into())
        .or_insert_with(|| input.flags.defaults.default_managed_by_label_value.clone());
    if let Some(resolved) = input.resolved {
        let mut of_task = resolved.annotations.clone();
        of_task.remove("kubectl.kubernetes.io/last-applied-configuration");
        add_missing(&mut annotations, &of_task);
        add_missing(&mut labels, &resolved.labels);
        if let Some(name) = &resolved.name {
            labels.insert("tekton.dev/task".into(), name.clone());
        }
    }
    metadata.labels = labels;
    metadata.annotations = annotations;
    metadata
}

impl ChildInput<'_> {
    /// Narrows the list of hosts in a child's `metadata` to the hosts that its PipelineRun, its Task
    /// and its entry in `taskRunSpecs` all allow.
    pub fn narrow_hosts(&self, metadata: &mut ObjectMeta) -> Result<(), Exceeded> {
        let settings = self.run.spec.task_run_specs.iter();
        let settings = settings.filter(|settings| settings.pipeline_task_name == self.task.name);
        let of_settings = settings.filter_map(|settings| settings.metadata.as_ref());
        of_settings
            .map(|metadata| &metadata.annotations)
            .chain([&self.run.metadata.annotations])
            .chain(self.task.task_spec.as_ref().map(|embedded| &embedded.metadata.annotations))
            .chain(self.resolved.map(|resolved| &resolved.annotations))
            .try_for_each(|other| narrow_hosts(&mut metadata.annotations, other, self.budget))
    }
}

/// Returns the name, labels and other metadata for a new CustomRun or PipelineRun that belongs to a
/// PipelineRun.
pub(super) fn custom_run_metadata(input: &ChildInput<'_>) -> ObjectMeta {
    ObjectMeta { labels: child_labels(input), annotations: child_annotations(input), ..base(input) }
}
