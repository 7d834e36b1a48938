//! Validates the annotations about hosts, and sets the limits that a request itself determines.

use std::collections::BTreeMap;

use tenon_engine::Submission;
use tenon_engine::task_cache::recipe::{MODE, OFF};
use tenon_tekton::hosts::{ALLOWED_HOSTS, HostList, RECORD_HOSTS};
use tenon_tekton::load::{Diagnostic, Document, Severity, nearest};
use tenon_tekton::object::Object;
use tenon_tekton::v1::PipelineSpec;

use crate::{RunRequest, codes};

type Annotations = BTreeMap<String, String>;

/// Sets the Git server of a new run, and whether the run records its hosts.
pub(crate) fn set_limits(request: &RunRequest, submission: &mut Submission) {
    if let Some(repository) = &request.repository {
        let target = repository.merge_target.iter().map(|target| target.url.as_str());
        submission.host_limits.forge = HostList::from_git_urls(target.chain([&*repository.url]));
    }
    let annotations = &mut submission.run.metadata_mut().annotations;
    if request.records_hosts || annotations.get(RECORD_HOSTS).is_some_and(|value| value == "true") {
        // A task with warm caches would not contact all hosts that it needs.
        annotations.insert(MODE.to_owned(), OFF.to_owned());
        submission.host_limits.is_recording = true;
    }
}

/// Returns the errors and warnings about the annotations for hosts.
pub(crate) fn check(documents: &[Document]) -> Vec<Diagnostic> {
    let mut found = Vec::new();
    for document in documents {
        for (parent, annotations) in find_annotations(document) {
            let check_entry = |(key, value)| check_annotation(document, &parent, key, value);
            let entries = annotations.iter().map(|(key, value)| (key.as_str(), value.as_str()));
            found.extend(entries.filter_map(check_entry));
        }
    }
    found
}

/// Returns all maps of annotations in a document, each with the path of the object that has it.
fn find_annotations(document: &Document) -> Vec<(String, &Annotations)> {
    let own = document.object.metadata().map(|metadata| (String::new(), &metadata.annotations));
    let mut found = Vec::from_iter(own);
    match &document.object {
        Object::Pipeline(pipeline) => add_embedded_tasks(&pipeline.spec, "spec", &mut found),
        Object::PipelineRun(run) => {
            for (index, settings) in run.spec.task_run_specs.iter().enumerate() {
                let path = format!("spec.taskRunSpecs[{index}].");
                found.extend(settings.metadata.as_ref().map(|own| (path, &own.annotations)));
            }
            if let Some(spec) = &run.spec.pipeline_spec {
                add_embedded_tasks(spec, "spec.pipelineSpec", &mut found);
            }
        }
        _ => {}
    }
    found
}

fn add_embedded_tasks<'a>(
    pipeline: &'a PipelineSpec,
    path: &str,
    found: &mut Vec<(String, &'a Annotations)>,
) {
    for (field, tasks) in [("tasks", &pipeline.tasks), ("finally", &pipeline.finally)] {
        for (index, task) in tasks.iter().enumerate() {
            let path = format!("{path}.{field}[{index}]");
            if let Some(embedded) = &task.task_spec {
                found.push((format!("{path}.taskSpec."), &embedded.metadata.annotations));
            }
            if let Some(inner) = &task.pipeline_spec {
                add_embedded_tasks(inner, &format!("{path}.pipelineSpec"), found);
            }
        }
    }
}

fn check_annotation(
    document: &Document,
    parent: &str,
    key: &str,
    value: &str,
) -> Option<Diagnostic> {
    let name = key.strip_prefix("tenon.dev/")?;
    let path = format!("{parent}metadata.annotations[{key}]");
    let error =
        |message: String| document.diagnostic(codes::ANNOTATION_HOSTS, message, path.clone());
    let kind = document.object.kind();
    let is_run = matches!(kind, "PipelineRun" | "TaskRun");
    match key {
        ALLOWED_HOSTS if !is_run && !matches!(kind, "Pipeline" | "Task") => {
            let help = match kind {
                "Secret" => {
                    "an operator ties a Secret to hosts with `tenon hosts set --secret NAME`"
                }
                _ => "move the annotation to a Task, a Pipeline or a run",
            };
            let found = error(format!("{key} has no effect on a {kind}"));
            Some(Diagnostic { help: Some(help.to_owned()), ..found })
        }
        ALLOWED_HOSTS => {
            let invalid = value.parse::<HostList>().err()?;
            let span = document.locate_in_text(&path, invalid.offset, invalid.entry.len());
            Some(Diagnostic { span, ..error(format!("{key}: {invalid}")) })
        }
        RECORD_HOSTS if !is_run || !parent.is_empty() => {
            Some(error(format!("{key} only applies to a whole run; move it to the run's metadata")))
        }
        RECORD_HOSTS => (!matches!(value, "true" | "false"))
            .then(|| error(format!("{key} must be \"true\" or \"false\""))),
        _ => {
            let similar = nearest(name, ["allowed-hosts", "record-hosts"].into_iter())?;
            Some(Diagnostic {
                severity: Severity::Warning,
                span: document.locate_key(&path),
                help: Some(format!("did you mean \"tenon.dev/{similar}\"?")),
                ..error(format!("the annotation {key} has no effect"))
            })
        }
    }
}

#[cfg(test)]
mod tests {
    use tenon_tekton::flags::FeatureFlags;
    use tenon_tekton::load::Source;

    use super::*;

    fn find_problems(text: &str) -> Vec<String> {
        let source = Source { name: "ci.yaml".to_owned(), text: text.to_owned().into() };
        let mut found = crate::check(&[source], &FeatureFlags::default()).diagnostics;
        found.retain(|found| found.code == codes::ANNOTATION_HOSTS);
        let describe =
            |it: &Diagnostic| format!("{}:{} {}", it.span.line, it.span.column, it.message);
        found.iter().map(describe).collect()
    }

    #[test]
    fn an_invalid_entry_has_its_own_position() {
        let text = "apiVersion: tekton.dev/v1
kind: Pipeline
metadata: {name: ci}
spec:
  tasks:
  - name: build
    taskSpec:
      metadata:
        annotations:
          tenon.dev/allowed-hosts: |
            pypi.org
            a.test, https://b.test
      steps: [{image: busybox}]
";
        let [problem] = &find_problems(text)[..] else { panic!("expected one problem") };
        assert!(problem.starts_with("12:21 tenon.dev/allowed-hosts: invalid entry"), "{problem}");
    }

    #[test]
    fn annotations_without_an_effect_are_reported() {
        for (kind, annotation, problem) in [
            ("v1\nkind: Secret", "allowed-hosts: a.test", "no effect on a Secret"),
            ("v1\nkind: ConfigMap", "record-hosts: 'true'", "only applies to a whole run"),
            ("v1\nkind: ConfigMap", "allowed-host: a.test", "has no effect"),
        ] {
            let metadata = format!("{{name: a, annotations: {{tenon.dev/{annotation}}}}}");
            let found = find_problems(&format!("apiVersion: {kind}\nmetadata: {metadata}"));
            assert!(found.len() == 1 && found[0].contains(problem), "{found:?}");
        }
    }
}
