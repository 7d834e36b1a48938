//! Validates the built-in custom tasks (`tenon.dev/v1`) in documents before a run starts. Each
//! error has a position in the document.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tenon_tekton::budget::Budget;
use tenon_tekton::flags::FeatureFlags;
use tenon_tekton::load::{Diagnostic, Document, Severity, Source, load, nearest};
use tenon_tekton::object::Object;
use tenon_tekton::pipelinerun::TENON_API_VERSION;
use tenon_tekton::v1::{ParamValue, PipelineSpec, PipelineTask};
use tenon_tekton::validate;

use crate::approval::ApprovalConditions;
use crate::codes;
use crate::fields::{FieldError, TaskFields, has_variables};
use crate::wait::WaitOptions;

const KINDS: [&str; 3] = ["Approval", "Run", "Wait"];
/// The check skips the remaining tasks after it has found this many errors.
const MAX_ERRORS: usize = 1_000;

/// Returns the errors and warnings about all built-in tasks of the documents. The specs that `Run`
/// tasks embed are charged to `budget`. If the budget is already exceeded, these specs are not checked.
pub fn check(documents: &[Document], flags: &FeatureFlags, budget: &Budget) -> Vec<Diagnostic> {
    let mut found = check_within(documents, flags, budget);
    found.extend(crate::approval_timeouts::check(documents, flags));
    found.extend(crate::ignored_rejections::check(documents));
    found
}

/// Checks documents with one budget for the validation of all `Run` tasks.
fn check_within(documents: &[Document], flags: &FeatureFlags, budget: &Budget) -> Vec<Diagnostic> {
    let (mut found, mut errors) = (Vec::new(), Vec::new());
    for document in documents {
        if found.len() >= MAX_ERRORS {
            break;
        }
        let (spec, path) = match &document.object {
            Object::Pipeline(pipeline) => (&pipeline.spec, "spec"),
            Object::PipelineRun(run) => match &run.spec.pipeline_spec {
                Some(spec) => (spec, "spec.pipelineSpec"),
                None => continue,
            },
            _ => continue,
        };
        check_spec(spec, path, flags, budget, &mut errors);
        found.extend(errors.drain(..).map(|LocatedError { path, error, code }| Diagnostic {
            help: error.help,
            ..document.diagnostic(code, error.message, path)
        }));
    }
    found
}

/// An error in a built-in task, and the path of the invalid field in the document.
struct LocatedError {
    path: String,
    error: FieldError,
    code: &'static str,
}

fn check_spec(
    spec: &PipelineSpec,
    path: &str,
    flags: &FeatureFlags,
    budget: &Budget,
    errors: &mut Vec<LocatedError>,
) {
    for (field, tasks) in [("tasks", &spec.tasks), ("finally", &spec.finally)] {
        for (index, task) in tasks.iter().enumerate() {
            if errors.len() >= MAX_ERRORS {
                return;
            }
            let path = format!("{path}.{field}[{index}]");
            check_task(task, &path, flags, budget, &mut |error| errors.push(error));
            if let Some(spec) = &task.pipeline_spec {
                check_spec(spec, &format!("{path}.pipelineSpec"), flags, budget, errors);
            }
        }
    }
}

fn check_task(
    task: &PipelineTask,
    path: &str,
    flags: &FeatureFlags,
    budget: &Budget,
    report: &mut dyn FnMut(LocatedError),
) {
    let reference =
        task.task_ref.as_ref().map(|it| ("taskRef", &it.api_version, &it.kind, it.name.as_str()));
    let embedded = task.task_spec.as_ref().map(|it| ("taskSpec", &it.api_version, &it.kind, ""));
    let Some((field, api_version, kind, name)) = reference.or(embedded) else { return };
    let group = TENON_API_VERSION.split('/').next().unwrap_or_default();
    if api_version.split('/').next() != Some(group) {
        return;
    }
    let mut report_at = |place: &str, error: FieldError| {
        report(LocatedError {
            path: format!("{path}.{place}"),
            error,
            code: codes::VALIDATE_BUILTIN_TASK,
        });
    };
    if api_version != TENON_API_VERSION {
        let message = format!("unknown version {api_version}");
        let error = FieldError::new("", message).help(format!("use {TENON_API_VERSION}"));
        return report_at(&format!("{field}.apiVersion"), error);
    }
    let embedded = task.task_spec.as_ref().map(|embedded| &embedded.spec);
    let errors = match kind.as_str() {
        "Approval" => ApprovalConditions::parse(&task_fields(task, embedded)).err(),
        "Wait" => WaitOptions::parse(&task_fields(task, embedded)).err(),
        "Run" => {
            return check_run_task(
                name,
                embedded,
                &format!("{path}.{field}"),
                flags,
                budget,
                report,
            );
        }
        _ => {
            let help = match nearest(kind, KINDS.into_iter()) {
                Some(suggestion) => format!("did you mean {suggestion}?"),
                None => format!("use one of {}", KINDS.join(", ")),
            };
            let error =
                FieldError::new("", format!("{TENON_API_VERSION} has no kind {kind:?}")).help(help);
            return report_at(&format!("{field}.kind"), error);
        }
    };
    let workspaces = task.workspaces.len();
    for error in errors.into_iter().flatten() {
        let place = match (embedded, error.field.as_str()) {
            (_, "") => field.to_owned(),
            (Some(_), field) => format!("taskSpec.spec.{field}"),
            (None, field) => {
                let param = task.params.iter().position(|param| param.name == field);
                param.map_or_else(|| "params".to_owned(), |index| format!("params[{index}]"))
            }
        };
        report_at(&place, error);
    }
    let waits_for_file = kind == "Wait" && task_fields(task, embedded).read().has("file");
    if waits_for_file && workspaces != 1 {
        let message = "a task that waits for a file needs exactly one workspace";
        report_at("workspaces", FieldError::new("", message).help("workspaces: [{name: NAME}]"));
    }
}

/// Returns a built-in task's fields as written in the document, with variables not yet substituted.
pub(crate) fn task_fields(task: &PipelineTask, embedded: Option<&Value>) -> TaskFields {
    if let Some(fields) = embedded {
        let fields = fields.as_object().cloned().unwrap_or_default();
        return TaskFields::from_document(fields.into_iter().collect());
    }
    let value = |value: &ParamValue| serde_json::to_value(value).unwrap_or_default();
    let params = task.params.iter().map(|it| (it.name.clone(), value(&it.value)));
    let rows = task.matrix.iter().flat_map(|matrix| {
        matrix.params.iter().chain(matrix.include.iter().flat_map(|row| &row.params))
    });
    // The value is different for each combination of the matrix, so it is not known yet.
    let rows = rows.map(|it| (it.name.clone(), json!("$(matrix)")));
    TaskFields::from_document(params.chain(rows).collect::<BTreeMap<_, _>>())
}

fn check_run_task(
    name: &str,
    embedded: Option<&Value>,
    path: &str,
    flags: &FeatureFlags,
    budget: &Budget,
    report: &mut dyn FnMut(LocatedError),
) {
    let Some(spec) = embedded else {
        if name.is_empty() {
            let message = "the name of the Pipeline is missing";
            let error = FieldError::new("", message).help("set taskRef.name");
            report(LocatedError {
                path: path.to_owned(),
                error,
                code: codes::VALIDATE_BUILTIN_TASK,
            });
        }
        return;
    };
    if budget.is_exceeded() {
        return;
    }
    if let Err(exceeded) = budget.charge_embedded_run(spec) {
        let error = FieldError::new("", exceeded.to_string())
            .help("an embedded spec counts four times per level: refer to a Pipeline by name");
        let code = tenon_tekton::codes::TOO_LARGE_EXPANSION;
        return report(LocatedError { path: path.to_owned(), error, code });
    }
    if has_variables(&spec["pipelineRef"]) && spec["pipelineSpec"].is_null() {
        return;
    }
    // Validate the fields with the same rules as a PipelineRun.
    let run = json!({
        "apiVersion": "tekton.dev/v1",
        "kind": "PipelineRun",
        "metadata": {"name": "run"},
        "spec": spec,
    });
    let source = Source { name: String::new(), text: run.to_string().into() };
    drop(run);
    let loaded = load(&[source], flags);
    let documents = &loaded.bundle.documents;
    let more = validate::check_within(documents, flags, budget).into_iter();
    let more = more.chain(check_within(documents, flags, budget));
    for found in loaded.diagnostics.into_iter().chain(more) {
        if found.severity != Severity::Error {
            continue;
        }
        let first = found.path.split(", ").next().unwrap_or_default();
        let path = format!("{path}.{first}").trim_end_matches('.').to_owned();
        let mut message = found.message;
        if !found.details.is_empty() {
            message = format!("{message}: {}", found.details);
        }
        let error = FieldError { field: String::new(), message, help: found.help };
        report(LocatedError { path, error, code: found.code });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(tasks: &str) -> Vec<String> {
        let text = format!(
            "apiVersion: tekton.dev/v1\nkind: Pipeline\nmetadata: {{name: p}}\nspec:\n  tasks:\n{tasks}"
        );
        let flags = FeatureFlags::default();
        let loaded = load(&[Source { name: "p.yaml".to_owned(), text: text.into() }], &flags);
        assert!(!loaded.has_errors(), "{:?}", loaded.diagnostics);
        let found = check(&loaded.bundle.documents, &flags, &Budget::new());
        found
            .iter()
            .map(|it| format!("{}:{} {} ({})", it.span.line, it.span.column, it.message, it.path))
            .collect()
    }

    #[test]
    fn errors_have_the_position_of_their_field() {
        let tasks = "  - name: a
    taskRef: {apiVersion: tenon.dev/v1, kind: Approval}
    params:
    - {name: approvers, value: [ana]}
    - {name: approvals, value: two}
  - name: b
    taskSpec:
      apiVersion: tenon.dev/v1
      kind: Wait
      spec:
        until: tomorow
  - name: c
    taskRef: {apiVersion: tenon.dev/v1, kind: Aproval}
  - name: d
    taskRef: {apiVersion: tenon.dev/v2, kind: Wait}
  - name: e
    taskRef: {apiVersion: tenon.dev/v1, kind: Run}
  - name: f
    taskRef: {apiVersion: tenon.dev/v1, kind: Wait}
    params: [{name: file, value: x}]
";
        assert_eq!(
            found(tasks),
            [
                "10:7 \"two\" is not a valid number (spec.tasks[0].params[1])",
                "16:16 \"tomorow\" is neither a duration such as 1h30m nor a time such as 2027-01-01T08:00:00Z (spec.tasks[1].taskSpec.spec.until)",
                "18:47 tenon.dev/v1 has no kind \"Aproval\" (spec.tasks[2].taskRef.kind)",
                "20:27 unknown version tenon.dev/v2 (spec.tasks[3].taskRef.apiVersion)",
                "22:5 the name of the Pipeline is missing (spec.tasks[4].taskRef)",
                "23:5 a task that waits for a file needs exactly one workspace (spec.tasks[5].workspaces)",
            ]
        );
    }

    #[test]
    fn values_with_variables_are_not_validated() {
        let tasks = "  - name: a
    taskRef: {apiVersion: tenon.dev/v1, kind: Approval}
    params: [{name: approvals, value: $(params.people)}]
  - name: b
    taskRef: {apiVersion: tenon.dev/v1, kind: Wait}
    matrix: {params: [{name: until, value: [1m, 2m]}]}
  - name: c
    taskRef: {apiVersion: tenon.dev/v1, kind: Run, name: $(params.what)}
  - name: d
    taskRef: {apiVersion: example.com/v1, kind: Wait}
";
        assert_eq!(found(tasks), [""; 0]);
    }

    #[test]
    fn every_level_of_embedded_runs_counts_towards_the_size_limit() {
        let nested = |levels: usize| {
            let step = json!({"image": "i", "script": "x".repeat(3_000_000)});
            let mut task = json!({"name": "t", "taskSpec": {"steps": [step]}});
            for _ in 0..levels {
                let spec = json!({"pipelineSpec": {"tasks": [task]}});
                let run = json!({"apiVersion": "tenon.dev/v1", "kind": "Run", "spec": spec});
                task = json!({"name": "t", "taskSpec": run});
            }
            found(&format!("  - {task}\n"))
        };
        assert_eq!(nested(2), [""; 0]);
        let found = nested(10);
        assert!(matches!(&found[..], [error] if error.contains("limit of 64 MiB")), "{found:?}");
    }

    #[test]
    fn lists_and_nulls_in_an_embedded_run_count_as_objects() {
        for item in ["[]", "null"] {
            let tasks = vec![item; 50_000].join(",");
            let spec = format!(
                "{{pipelineRef: {{name: $(params.p)}}, pipelineSpec: {{tasks: [{tasks}]}}}}"
            );
            let run = format!("{{apiVersion: tenon.dev/v1, kind: Run, spec: {spec}}}");
            let found = found(&format!("  - {{name: t, taskSpec: {run}}}\n"));
            assert!(
                matches!(&found[..], [error] if error.contains("limit of 64 MiB")),
                "{found:?}"
            );
        }
    }

    #[test]
    fn an_embedded_run_is_validated_like_a_pipeline_run() {
        let tasks = "  - name: a
    taskSpec:
      apiVersion: tenon.dev/v1
      kind: Run
      spec:
        pipelineSpec:
          tasks:
          - name: x
            taskSpec:
              steps:
              - {image: busybox, script: echo $(params.nope)}
";
        let found = found(tasks);
        assert_eq!(found.len(), 1, "{found:?}");
        assert!(
            found[0].starts_with("10:7 ") && found[0].contains("non-existent variable"),
            "{found:?}"
        );
    }
}
