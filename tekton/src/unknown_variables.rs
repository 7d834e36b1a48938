//! Refuses misspelt variables in the params, the matrix and the `when` expressions of a Pipeline's
//! tasks, as Tekton does.
//!
//! This is no part of [`crate::validate`], because the engine applies those rules to stored runs.

use crate::load::{Diagnostic, Document, Node, Span};
use crate::object::Object;
use crate::pipelinerun::has_foreign_spec;
use crate::{codes, resultref};

/// The maximum number of errors. The position of each one is searched in the text.
const MAX_ERRORS: usize = 100;
/// The maximum length in bytes of a variable's name. Longer texts are not treated as variables.
pub(crate) const MAX_VARIABLE_LENGTH: usize = 80;
/// The first parts of the variables that a Pipeline replaces, or passes on to its Tasks.
const PREFIXES: [&str; 10] = [
    "artifacts",
    "context",
    "credentials",
    "finally",
    "params",
    "results",
    "step",
    "steps",
    "tasks",
    "workspaces",
];

/// Returns an error for each variable with an unknown first part, such as `$(parms.url)`.
pub fn check(documents: &[Document]) -> Vec<Diagnostic> {
    let mut errors = Vec::new();
    for document in documents {
        if matches!(document.object, Object::Pipeline(_) | Object::PipelineRun(_))
            && let Some(spec) = document.root.get("spec")
        {
            check_spec(document, spec, &mut errors);
        }
    }
    errors
}

/// Returns the names of the unknown variables in a text. If a shell may get the text, a name without
/// a dot, such as `whoami`, is a command.
pub(crate) fn find(text: &str, allows_commands: bool) -> impl Iterator<Item = &str> {
    resultref::expressions(text).filter(move |name| {
        name.len() <= MAX_VARIABLE_LENGTH
            && name
                .split_once('.')
                .map_or(!allows_commands, |(first, _)| !PREFIXES.contains(&first))
    })
}

/// Checks the `spec` of a Pipeline or a PipelineRun.
fn check_spec(document: &Document, spec: &Node, errors: &mut Vec<Diagnostic>) {
    if let Some(inner) = spec.get("pipelineSpec") {
        check_spec(document, inner, errors);
    }
    let lists = ["tasks", "finally"].into_iter().filter_map(|field| spec.get(field)?.as_seq());
    for task in lists.flatten() {
        for field in ["params", "matrix", "when"] {
            if let Some(value) = task.get(field) {
                check_texts(document, value, field != "when", errors);
            }
        }
        let embedded = task.get("taskSpec").filter(|embedded| !has_foreign_spec(embedded));
        let nested_run = embedded.and_then(|embedded| embedded.get("spec"));
        for inner in task.get("pipelineSpec").into_iter().chain(nested_run) {
            check_spec(document, inner, errors);
        }
    }
}

fn check_texts(
    document: &Document,
    node: &Node,
    allows_commands: bool,
    errors: &mut Vec<Diagnostic>,
) {
    let values = node.as_map().unwrap_or_default().iter().map(|entry| &entry.value);
    for child in node.as_seq().unwrap_or_default().iter().chain(values) {
        check_texts(document, child, allows_commands, errors);
    }
    let room = MAX_ERRORS.saturating_sub(errors.len());
    for name in find(node.as_str().unwrap_or_default(), allows_commands).take(room) {
        let variable = format!("$({name})");
        let Span { start, end, .. } = node.span;
        let written = document.source.text.get(start as usize..end as usize).unwrap_or_default();
        let part = written.find(&variable).map(|at| node.span.part(written, at, variable.len()));
        let message = format!(
            "invalid value: invalid variable reference {variable:?}, must start with a valid prefix: \
             params, tasks, finally, context, workspaces, or results"
        );
        errors.push(Diagnostic {
            span: part.unwrap_or(node.span),
            help: allows_commands.then(|| format!("for a shell command, write `$( {name} )`")),
            ..document.diagnostic(codes::VALIDATE_UNKNOWN_VARIABLE, message, "")
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flags::FeatureFlags;
    use crate::load::{Source, load};

    #[test]
    fn a_misspelt_variable_is_refused_where_tekton_refuses_it() {
        let param = |value: &str| format!("params: [{{name: p, value: {value}}}]");
        let nested = format!("pipelineSpec: {{tasks: [{{name: b, {}}}]}}", param("$(parms.x)"));
        let custom = |kind: &str| {
            format!("taskSpec: {{apiVersion: tenon.dev/v1, kind: {kind}, spec: {{{nested}}}}}")
        };
        for (task, errors) in [
            (param("'a $(parms.x)'"), 1),
            (param("{key: $(task.a.results.b)}"), 1),
            (param("'$(whoami) $(params.x) $( version.sh ) $(cat a.txt)'"), 0),
            (format!("matrix: {{{}}}", param("[$(param.x)]")), 1),
            ("when: [{input: $(BRANCH), operator: in, values: [$(parms.x)]}]".to_owned(), 2),
            ("taskSpec: {steps: [{script: '$(version.sh)'}]}".to_owned(), 0),
            (nested.clone(), 1),
            (custom("Run"), 1),
            (custom("Other"), 0),
        ] {
            let text = format!(
                "{{apiVersion: tekton.dev/v1, kind: Pipeline, metadata: {{name: p}}, \
                 spec: {{finally: [{{name: a, {task}}}]}}}}"
            );
            let source = Source { name: "p.yaml".to_owned(), text: text.into() };
            let loaded = load(&[source], &FeatureFlags::default());
            assert!(!loaded.has_errors(), "{:?}", loaded.diagnostics);
            assert_eq!(check(&loaded.bundle.documents).len(), errors, "{task}");
        }
    }
}
