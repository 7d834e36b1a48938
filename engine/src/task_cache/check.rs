//! Validation of the cache and artifact annotations in documents, before a run is submitted.

use std::collections::{BTreeMap, BTreeSet};

use tenon_tekton::Object;
use tenon_tekton::load::{Diagnostic, Document, Severity};
use tenon_tekton::v1::{PipelineSpec, Step, TaskSpec};

use super::recipe::{CACHE, check_spec};
use crate::declared_paths::{
    BUILD_CACHE_PATHS, CACHE_PATHS, CLEAN_COPY, GIT_CLONE, INPUTS, check_annotation,
    has_unclosed_bracket, split,
};
use crate::{artifacts, codes};

/// Returns warnings about cache and artifact annotations that are wrong or have no effect.
pub fn check(documents: &[Document]) -> Vec<Diagnostic> {
    let mut found = Vec::new();
    for document in documents {
        let Some(metadata) = document.object.metadata() else { continue };
        let mut add_warning = |(code, message, path): (&'static str, String, String)| {
            let diagnostic = document.diagnostic(code, message, path);
            found.push(Diagnostic { severity: Severity::Warning, ..diagnostic });
        };
        let annotations = &metadata.annotations;
        let (spec, pipeline) = match &document.object {
            Object::Task(task) => (Some(&task.spec), None),
            Object::TaskRun(run) => (run.spec.task_spec.as_ref(), None),
            Object::Pipeline(pipeline) => (None, Some(&pipeline.spec)),
            Object::PipelineRun(run) => (None, run.spec.pipeline_spec.as_ref()),
            _ => continue,
        };
        let at = match document.object {
            Object::TaskRun(_) => "spec.taskSpec",
            Object::PipelineRun(_) => "spec.pipelineSpec",
            _ => "spec",
        };
        check_task(annotations, "", spec, at, &mut add_warning);
        if let Object::PipelineRun(run) = &document.object {
            for (index, settings) in run.spec.task_run_specs.iter().enumerate() {
                let Some(metadata) = &settings.metadata else { continue };
                let before = format!("spec.taskRunSpecs[{index}].");
                check_path_lists(&metadata.annotations, &before, &mut add_warning);
            }
        }
        if let Some(pipeline) = pipeline {
            check_pipeline(pipeline, at, &mut add_warning);
        }
    }
    found
}

type AddWarning<'a> = dyn FnMut((&'static str, String, String)) + 'a;

fn check_pipeline(pipeline: &PipelineSpec, at: &str, add_warning: &mut AddWarning<'_>) {
    for (field, tasks) in [("tasks", &pipeline.tasks), ("finally", &pipeline.finally)] {
        for (index, task) in tasks.iter().enumerate() {
            let at = format!("{at}.{field}[{index}]");
            if let Some(embedded) = &task.task_spec {
                let at = format!("{at}.taskSpec");
                let annotations = &embedded.metadata.annotations;
                check_task(
                    annotations,
                    &format!("{at}."),
                    Some(&embedded.task_spec),
                    &at,
                    add_warning,
                );
            }
            if let Some(inner) = &task.pipeline_spec {
                check_pipeline(inner, &format!("{at}.pipelineSpec"), add_warning);
            }
        }
    }
}

fn check_task(
    annotations: &BTreeMap<String, String>,
    before: &str,
    spec: Option<&TaskSpec>,
    at: &str,
    add_warning: &mut AddWarning<'_>,
) {
    let key = artifacts::ANNOTATION;
    if let Some(Err(why)) = annotations.get(key).map(|text| artifacts::parse(text)) {
        let message = format!(
            "the annotation {key} is invalid, so the task cannot save its artifacts and will fail: {why}"
        );
        let path = format!("{before}metadata.annotations[{key}]");
        add_warning((codes::ARTIFACTS_ANNOTATION, message, path));
    }
    if let Some(name) = spec.and_then(|spec| find_undeclared_copy(annotations, spec)) {
        let message = format!(
            "the annotation {CLEAN_COPY} names {name:?}, but the task declares no such workspace: \
             use a name from its field `workspaces`"
        );
        let path = format!("{before}metadata.annotations[{CLEAN_COPY}]");
        add_warning((codes::CACHE_ANNOTATION, message, path));
    }
    let mut has_inputs = check_path_lists(annotations, before, add_warning);
    if has_inputs && spec.is_some_and(|spec| spec.steps.iter().any(is_git_clone)) {
        has_inputs = false;
        let message = format!(
            "the annotation {INPUTS} has no effect on a task with the step {GIT_CLONE}: move the \
             clone to a task of its own"
        );
        let path = format!("{before}metadata.annotations[{INPUTS}]");
        add_warning((codes::CACHE_ANNOTATION, message, path));
    }
    let is_cached = annotations.get(CACHE).map_or(has_inputs, |said| said.trim() == "true");
    if let Some(why) = spec.filter(|_| is_cached).and_then(|it| check_spec(it, annotations).err()) {
        let message = format!("the result of this task cannot be cached: {why}");
        add_warning((codes::CACHE_UNKNOWN_CONTENT, message, at.to_owned()));
    }
}

/// Checks the lists of cached directories and of inputs. Returns whether there are valid inputs.
fn check_path_lists(
    annotations: &BTreeMap<String, String>,
    before: &str,
    add_warning: &mut AddWarning<'_>,
) -> bool {
    let mut check = |key: &str, effect: &str| {
        let checked = annotations.get(key).map_or(Ok(false), |text| check_annotation(key, text));
        checked.unwrap_or_else(|why| {
            let message = format!("the annotation {key} is invalid, so {effect}: {why}");
            let path = format!("{before}metadata.annotations[{key}]");
            add_warning((codes::CACHE_ANNOTATION, message, path));
            false
        })
    };
    check(CACHE_PATHS, "no directory is cached");
    check(BUILD_CACHE_PATHS, "no directory is cached");
    let has_inputs = check(INPUTS, "the task always runs");
    let patterns = annotations.get(INPUTS).filter(|_| has_inputs).and_then(|text| split(text).ok());
    if let Some(pattern) = patterns.iter().flatten().find(|pattern| has_unclosed_bracket(pattern)) {
        let message = format!(
            "the pattern {pattern:?} in {INPUTS} has no closing bracket: add `]` before the next \
             comma or slash, or write `\\[` if the bracket is part of a file name"
        );
        let path = format!("{before}metadata.annotations[{INPUTS}]");
        add_warning((codes::CACHE_ANNOTATION, message, path));
    }
    has_inputs
}

/// Returns a name in [`CLEAN_COPY`] that is not a workspace of the task. A task that declares no
/// workspaces can get them from its run.
fn find_undeclared_copy(annotations: &BTreeMap<String, String>, spec: &TaskSpec) -> Option<String> {
    let declared: BTreeSet<&String> = spec.workspaces.iter().map(|own| &own.name).collect();
    let names = split(annotations.get(CLEAN_COPY)?).ok()?;
    names.into_iter().find(|name| !declared.is_empty() && !declared.contains(name))
}

fn is_git_clone(step: &Step) -> bool {
    let native = step.r#ref.as_ref().filter(|reference| reference.resolver == "native");
    let mut params = native.into_iter().flat_map(|reference| &reference.params);
    params.any(|param| param.name == "name" && param.value.as_str() == Some(GIT_CLONE))
}
