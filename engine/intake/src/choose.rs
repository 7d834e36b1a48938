//! Selects the runs to start: the run objects of the documents, or a new run of a Pipeline or Task.
//!
//! A new run is created as text and loaded like the other documents. It is therefore validated in
//! the same way, and gets the same default values.

use serde_json::{Value, json};
use tenon_tekton::load::{Bundle, Document, Node, Source};
use tenon_tekton::object::Object;

use super::documents::{LoadedDocuments, check};
use super::error::{Error, Result};
use super::single_task::pipeline_tasks;
use super::{RequestNotice, RequestOrigin, RunRequest, check_diagnostics, did_you_mean};
use crate::codes;

/// Selects the run objects to start, in order. If the request names a Pipeline or Task instead, a
/// new run is created and added to `bundle`.
pub(super) fn select_runs(
    request: &RunRequest,
    bundle: &mut Bundle,
    remark: &mut dyn FnMut(RequestNotice),
) -> Result<Vec<Object>> {
    let target = match (&request.pipeline, &request.task) {
        (pipeline, Some(name)) if pipeline.is_some() || bundle.find("Task", name).is_none() => {
            return Ok(vec![create_single_task_run(request, bundle, name, remark)?]);
        }
        (_, Some(name)) => Some(("Task", name.clone())),
        (Some(name), None) => Some(("Pipeline", name.clone())),
        (None, None) => None,
    };
    if let Some((kind, name)) = target {
        if bundle.find(kind, &name).is_none() {
            return Err(not_found(bundle, kind, &name));
        }
        return Ok(vec![create_run(request, bundle, kind, &name)?]);
    }
    let mut runs: Vec<&Document> = bundle
        .documents
        .iter()
        .filter(|document| matches!(document.object, Object::PipelineRun(_) | Object::TaskRun(_)))
        .collect();
    if let Some(index) = request.run {
        if index >= runs.len() {
            let message = format!(
                "there is no run {index}: the documents contain {} run objects, counted from 0",
                runs.len()
            );
            return Err(Error::request("run", codes::INVALID_CHOICE, message));
        }
        runs = vec![runs[index]];
    }
    // The runs in a repository are templates, even if they were copied from an earlier run.
    if request.repository.is_none() {
        runs.iter().try_for_each(|run| check_not_started(request.front, run))?;
    }
    if runs.len() > 1 && request.front == RequestOrigin::Api {
        let count = runs.len();
        let message =
            format!("the manifest contains {count} runs, but a request can only start one");
        return Err(Error::request("run", codes::INVALID_SEVERAL_RUNS, message)
            .hint("select a run with the field \"run\"; 0 is the first one"));
    }
    if !runs.is_empty() {
        return Ok(runs.iter().map(|run| run.object.clone()).collect());
    }
    let (pipelines, tasks) =
        (LoadedDocuments::names(bundle, "Pipeline"), LoadedDocuments::names(bundle, "Task"));
    let (kind, name) = match (&pipelines[..], &tasks[..]) {
        // There is only one Pipeline, so it is the one to run. Tasks in the same files belong to
        // it.
        ([name], _) => ("Pipeline", name),
        ([], [name]) => ("Task", name),
        ([], []) => return Err(Error::NothingToRun),
        ([], tasks) => return Err(ambiguous_choice(request.front, "Task", tasks)),
        (pipelines, _) => return Err(ambiguous_choice(request.front, "Pipeline", pipelines)),
    };
    remark(RequestNotice::Note(format!("no run object in the files: running {kind} \"{name}\"")));
    Ok(vec![create_run(request, bundle, kind, name)?])
}

/// Rejects a run from an export. Its status shows that it has already been executed, and a new run
/// would repeat its effects, such as a deployment.
fn check_not_started(front: RequestOrigin, run: &Document) -> Result<()> {
    let Some(status) = run.root.get("status") else { return Ok(()) };
    let has =
        |field| status.get(field).is_some_and(|time| !time.is_null() && time.as_str() != Some(""));
    let conditions = status.get("conditions").and_then(Node::as_seq).unwrap_or_default();
    let has_ended = has("completionTime")
        || conditions.iter().any(|condition| {
            let text = |field| condition.get(field).and_then(Node::as_str);
            text("type") == Some("Succeeded") && matches!(text("status"), Some("True" | "False"))
        });
    if !has_ended && !has("startTime") {
        return Ok(());
    }
    let (kind, state) = (run.object.kind(), if has_ended { "finished" } else { "started" });
    let message = format!(
        "{kind} \"{}\" in {} has already {state}, and would be executed again",
        run.name(),
        run.source.name
    );
    let target = kind.trim_end_matches("Run");
    let hint = format!(
        "leave runs out of an export, or remove `status` to repeat the run; to run a {target} of the files instead, {}",
        front.choose(target, "NAME"),
    );
    Err(Error::request("manifest", codes::INVALID_RUN_EXECUTED, message).hint(hint))
}

fn ambiguous_choice(front: RequestOrigin, kind: &str, names: &[String]) -> Error {
    let message = format!(
        "the files contain no PipelineRun or TaskRun, but {} {kind}s: {}",
        names.len(),
        names.join(", ")
    );
    let field = if kind == "Pipeline" { "pipeline" } else { "task" };
    Error::request(field, codes::INVALID_AMBIGUOUS, message).hint(front.choose(kind, &names[0]))
}

/// Creates a run that executes only a single task of a Pipeline.
fn create_single_task_run(
    request: &RunRequest,
    bundle: &mut Bundle,
    name: &str,
    remark: &mut dyn FnMut(RequestNotice),
) -> Result<Object> {
    let pipeline = request.pipeline.as_deref();
    if let Some(pipeline) = pipeline
        && pipeline_tasks(bundle, Some(pipeline)).next().is_none()
    {
        return Err(not_found(bundle, "Pipeline", pipeline));
    }
    let candidates: Vec<_> =
        pipeline_tasks(bundle, pipeline).filter(|candidate| candidate.task.name == name).collect();
    let (spec, note) = match &candidates[..] {
        [] => return Err(not_found(bundle, "Task", name)),
        [candidate] => {
            let note = format!(
                "running task \"{name}\" of {} \"{}\" alone",
                candidate.kind, candidate.name
            );
            (candidate.single_task_spec(request)?, note)
        }
        several => {
            let names: Vec<&str> = several.iter().map(|candidate| candidate.name).collect();
            let message = format!("task \"{name}\" is in several Pipelines: {}", names.join(", "));
            return Err(Error::request("task", codes::INVALID_AMBIGUOUS, message)
                .hint(request.front.choose("Pipeline", names[0])));
        }
    };
    remark(RequestNotice::Note(note));
    add_run(request, bundle, "PipelineRun", name, &spec)
}

/// Returns the valid values for a request's `task` field: the names of all Tasks and of all tasks
/// inside Pipelines.
pub fn task_names(bundle: &Bundle) -> Vec<String> {
    let mut names = LoadedDocuments::names(bundle, "Task");
    names.extend(pipeline_tasks(bundle, None).map(|candidate| candidate.task.name.clone()));
    names.sort();
    names.dedup();
    names
}

fn not_found(bundle: &Bundle, kind: &str, name: &str) -> Error {
    let names =
        if kind == "Task" { task_names(bundle) } else { LoadedDocuments::names(bundle, kind) };
    let field = if kind == "Pipeline" { "pipeline" } else { "task" };
    if bundle.documents.is_empty() {
        let message = format!("the namespace contains no {kind} \"{name}\"");
        return Error::request(field, codes::INVALID_NO_SUCH_DOCUMENT, message).hint(
            "store it with `kubectl apply -f FILE`, or run it from a file with `tenon run -f FILE`",
        );
    }
    let message = format!("no {kind} \"{name}\" in the files");
    let error = Error::request(field, codes::INVALID_NO_SUCH_DOCUMENT, message);
    let known: Vec<&str> = names.iter().map(String::as_str).collect();
    match did_you_mean(name, &known) {
        Some(help) => error.hint(help),
        None if names.is_empty() => error.hint(format!("the files define no {kind}")),
        None => error.hint(format!("the files define: {}", names.join(", "))),
    }
}

/// Creates a run of the Pipeline or Task with this name.
fn create_run(request: &RunRequest, bundle: &mut Bundle, kind: &str, name: &str) -> Result<Object> {
    let reference = match kind {
        "Pipeline" => "pipelineRef",
        _ => "taskRef",
    };
    let spec = json!({reference: {"name": name}});
    add_run(request, bundle, &format!("{kind}Run"), name, &spec)
}

/// Adds a new run object to the documents of the request.
fn add_run(
    request: &RunRequest,
    bundle: &mut Bundle,
    kind: &str,
    name: &str,
    spec: &Value,
) -> Result<Object> {
    // Names of objects have at most 63 characters. The rest is needed for the generated suffix.
    let prefix = &name[..name.floor_char_boundary(52)];
    let object = json!({
        "apiVersion": "tekton.dev/v1",
        "kind": kind,
        "metadata": {"generateName": format!("{prefix}-run-")},
        "spec": spec,
    });
    let source = Source { name: "<command line>".to_owned(), text: object.to_string().into() };
    let mut sources = request.sources.clone();
    sources.push(source);
    let input = check(&sources, &request.flags);
    // The warnings were already reported before the run was created.
    check_diagnostics(&input)?;
    *bundle = input.bundle;
    match bundle.of_kind(kind).last() {
        Some(document) => Ok(document.object.clone()),
        None => Err(Error::Internal("the new run could not be loaded".to_owned())),
    }
}
