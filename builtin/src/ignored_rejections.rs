//! Warns about `Approval` tasks with `onError: continue`, whose rejection does not stop other tasks.

use tenon_tekton::load::{Diagnostic, Document, Severity};
use tenon_tekton::object::Object;
use tenon_tekton::pipelinerun::TENON_API_VERSION;
use tenon_tekton::v1::{PipelineSpec, PipelineTask};

use crate::codes;

/// The maximum number of warnings.
const MAX_WARNINGS: usize = 100;

/// Returns a warning for each such approval that another task names in `runAfter`.
pub(crate) fn check(documents: &[Document]) -> Vec<Diagnostic> {
    let mut found = Vec::new();
    for document in documents {
        match &document.object {
            Object::Pipeline(pipeline) => check_spec(document, &pipeline.spec, "spec", &mut found),
            Object::PipelineRun(run) => {
                if let Some(spec) = &run.spec.pipeline_spec {
                    check_spec(document, spec, "spec.pipelineSpec", &mut found);
                }
            }
            _ => {}
        }
    }
    found
}

fn check_spec(document: &Document, spec: &PipelineSpec, path: &str, found: &mut Vec<Diagnostic>) {
    for (index, task) in spec.tasks.iter().enumerate() {
        if found.len() >= MAX_WARNINGS {
            return;
        }
        if let Some(inner) = &task.pipeline_spec {
            check_spec(document, inner, &format!("{path}.tasks[{index}].pipelineSpec"), found);
        }
        if task.on_error == "continue"
            && is_approval(task)
            && let Some(next) = spec.tasks.iter().find(|next| next.run_after.contains(&task.name))
        {
            let (name, next) = (&task.name, &next.name);
            let message = format!(
                "with `onError: continue`, the task {next} also runs if the approval {name} is \
                 rejected or misses its deadline"
            );
            let help = format!(
                "move {next} to `finally`, with `when: [{{input: $(tasks.{name}.status), operator: \
                 in, values: [Succeeded]}}]`"
            );
            let path = format!("{path}.tasks[{index}].onError");
            found.push(Diagnostic {
                severity: Severity::Warning,
                help: Some(help),
                ..document.diagnostic(codes::VALIDATE_APPROVAL_IGNORED, message, path)
            });
        }
    }
}

/// Returns whether a task is an `Approval`.
pub(crate) fn is_approval(task: &PipelineTask) -> bool {
    let reference = task.task_ref.as_ref().map(|task| (&*task.api_version, &*task.kind));
    let embedded = task.task_spec.as_ref().map(|task| (&*task.api_version, &*task.kind));
    reference.or(embedded) == Some((TENON_API_VERSION, "Approval"))
}

#[cfg(test)]
mod tests {
    use tenon_tekton::flags::FeatureFlags;
    use tenon_tekton::load::{Source, load};

    use super::*;

    #[test]
    fn only_a_task_after_an_optional_approval_causes_a_warning() {
        let after = "  - {name: deploy, runAfter: [ask], taskRef: {name: deploy}}";
        let finally = "  finally: [{name: deploy, taskRef: {name: deploy}}]";
        for (on_error, rest, expected) in
            [("continue", after, 1), ("stopAndFail", after, 0), ("continue", finally, 0)]
        {
            let text = format!(
                "apiVersion: tekton.dev/v1
kind: Pipeline
metadata: {{name: release}}
spec:
  tasks:
  - {{name: ask, onError: {on_error}, taskRef: {{apiVersion: tenon.dev/v1, kind: Approval}}}}
{rest}
"
            );
            let source = Source { name: "release.yaml".to_owned(), text: text.into() };
            let loaded = load(&[source], &FeatureFlags::default());
            assert!(!loaded.has_errors(), "{:?}", loaded.diagnostics);
            assert_eq!(check(&loaded.bundle.documents).len(), expected, "{on_error} {rest}");
        }
    }
}
