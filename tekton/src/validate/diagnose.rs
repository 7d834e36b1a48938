//! Converts Tekton's validation errors to diagnostics with source positions and help texts.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::field_error::FieldError;
use super::{help_texts, validate_document_within};
use crate::budget::Budget;
use crate::codes;
use crate::flags::FeatureFlags;
use crate::load::{
    Diagnostic, Document, Node, RelatedPosition, Span, Value, limit_length, nearest,
};

/// Maximum number of validation errors that are shown for a document.
const MAX_ERRORS: usize = 100;
/// Validation skips the remaining documents after it has found this many errors. An error counts
/// once for each of its fields.
const MAX_TOTAL_ERRORS: usize = 1_000;
/// Maximum number of additional source positions that are shown for a validation error.
const MAX_POSITIONS: usize = 20;

/// Validates documents like Tekton's webhook. Returns errors with source positions and help texts,
/// in the order of the documents. All documents share one [`Budget`].
pub fn check<'a>(
    documents: impl IntoIterator<Item = &'a Document>,
    flags: &FeatureFlags,
) -> Vec<Diagnostic> {
    check_within(documents, flags, &Budget::new())
}

/// Like [`check`], for callers that validate many parts of one request.
pub fn check_within<'a>(
    documents: impl IntoIterator<Item = &'a Document>,
    flags: &FeatureFlags,
    budget: &Budget,
) -> Vec<Diagnostic> {
    let (mut found, mut total) = (Vec::new(), 0);
    let documents: Vec<&Document> = documents.into_iter().collect();
    for document in &documents {
        if total >= MAX_TOTAL_ERRORS {
            let message = format!("after {MAX_TOTAL_ERRORS} errors, the rest was not checked");
            found.push(document.diagnostic(codes::VALIDATE_MORE, message, ""));
            break;
        }
        let errors = match validate_document_within(document, flags, budget) {
            Ok(errors) => errors,
            Err(exceeded) => {
                found.push(document.diagnostic(
                    codes::TOO_LARGE_EXPANSION,
                    exceeded.to_string(),
                    "spec",
                ));
                break;
            }
        };
        total += errors.iter().map(|error| error.paths.len().max(1)).sum::<usize>();
        let more = errors.len().saturating_sub(MAX_ERRORS);
        let told = errors.into_iter().take(MAX_ERRORS);
        found.extend(told.map(|error| locate(document, &documents, error)));
        if more > 0 {
            let message = format!("{more} more errors in this document");
            found.push(document.diagnostic(codes::VALIDATE_MORE, message, ""));
        }
    }
    found
}

fn locate(document: &Document, all: &[&Document], error: FieldError) -> Diagnostic {
    let help = suggest_name(&document.root, &error.subject)
        .or_else(|| error.may_be_cluster_task.then(|| cluster_task_help(document, all))?)
        .or_else(|| help_texts::find(&error));
    let FieldError { code, message, paths, details, place, subject, .. } = error;
    let shown = place.as_ref().or(paths.first());
    let shown = shown.map(|path| without_repeated_steps(path)).unwrap_or_default();
    let mut diagnostic = document.diagnostic(code, message, shown);
    if place.is_none() {
        add_related_positions(document, &paths, &mut diagnostic);
    }
    if !subject.is_empty() {
        let text = &document.source.text;
        diagnostic.span = find_subject(&document.root, text, diagnostic.span, &subject)
            .unwrap_or(diagnostic.span);
    }
    Diagnostic { path: limit_length(paths.join(", ")), details, help, ..diagnostic }
}

/// Adds the source positions of the other fields if a validation error is about several fields.
fn add_related_positions(document: &Document, paths: &[String], diagnostic: &mut Diagnostic) {
    for path in paths.iter().skip(1).take(MAX_POSITIONS) {
        let span = document.locate(&without_repeated_steps(path));
        let is_new = span != diagnostic.span && diagnostic.related.iter().all(|it| it.span != span);
        if is_new {
            diagnostic.related.push(RelatedPosition {
                message: "and here".to_owned(),
                source: Arc::clone(&document.source),
                span,
            });
        }
    }
}

fn cluster_task_help(document: &Document, all: &[&Document]) -> Option<String> {
    let mut names = Vec::new();
    collect_cluster_tasks(&document.root, &mut names);
    let first = names.first()?;
    let tasks = all.iter().filter(|other| other.object.kind() == "Task");
    let mut known: BTreeSet<&str> = tasks.map(|task| task.name()).collect();
    let missing: Vec<&str> = names.iter().copied().filter(|name| known.insert(name)).collect();
    let then = match missing[..] {
        [] => format!("the Task {first:?} in the files is then used"),
        _ => format!(
            "add the files that define these Tasks, or fetch them from Artifact Hub with --fetch-tasks: {}",
            limit_length(missing.join(", "))
        ),
    };
    Some(format!("Tekton no longer has ClusterTasks; remove `kind: ClusterTask`; {then}"))
}

/// Finds all references with `kind: ClusterTask`, which Tekton no longer supports, and adds their
/// names to `names`.
fn collect_cluster_tasks<'n>(node: &'n Node, names: &mut Vec<&'n str>) {
    match &node.value {
        Value::Seq(items) => items.iter().for_each(|item| collect_cluster_tasks(item, names)),
        Value::Map(entries) => {
            if node.get("kind").and_then(Node::as_str) == Some("ClusterTask")
                && let Some(name) = node.get("name").and_then(Node::as_str)
            {
                names.push(name);
            }
            entries.iter().for_each(|entry| collect_cluster_tasks(&entry.value, names));
        }
        _ => {}
    }
}

/// Collapses repeated `steps[i]` segments in an error path to the last one. Tekton produces paths
/// such as `steps[1].steps[0].script`, where only the last index is meaningful.
fn without_repeated_steps(path: &str) -> String {
    let mut kept: Vec<&str> = Vec::new();
    for part in path.split('.') {
        if part.starts_with("steps[") && kept.last().is_some_and(|last| last.starts_with("steps["))
        {
            kept.pop();
        }
        kept.push(part);
    }
    kept.join(".")
}

/// Finds the span of the word `subject`, so that an error can highlight exactly that word.
///
/// The search starts at `around`. It prefers a `runAfter` item, then a variable that names the
/// task, then any other string.
fn find_subject(root: &Node, text: &str, around: Span, subject: &str) -> Option<Span> {
    let variable = format!("tasks.{subject}.");
    let mut best: Option<(u8, Span)> = None;
    visit_strings(root, "", &mut |key, node, string| {
        let Span { start, end, .. } = node.span;
        if start < around.start || !string.contains(subject) {
            return;
        }
        let rank = match key {
            "runAfter" if string == subject => 0,
            _ if string.contains(&variable) => 1,
            _ => 2,
        };
        if best.is_some_and(|(known, _)| known <= rank) {
            return;
        }
        let written = text.get(start as usize..end as usize).unwrap_or_default();
        if let Some(at) = find_word(written, subject) {
            best = Some((rank, node.span.part(written, at, subject.len())));
        }
    });
    best.map(|(_, span)| span)
}

fn find_word(text: &str, word: &str) -> Option<usize> {
    let is_part_of_word = |c: char| c.is_alphanumeric() || matches!(c, '-' | '_');
    let mut places = text.match_indices(word).map(|(at, _)| at);
    places.find(|&at| {
        !text[..at].ends_with(is_part_of_word)
            && !text[at + word.len()..].starts_with(is_part_of_word)
    })
}

/// Calls `visit` with each string in a YAML tree, and with the nearest key above the string.
fn visit_strings<'n>(node: &'n Node, key: &'n str, visit: &mut dyn FnMut(&str, &Node, &str)) {
    match &node.value {
        Value::Seq(items) => items.iter().for_each(|item| visit_strings(item, key, visit)),
        Value::Map(entries) => {
            entries.iter().for_each(|entry| visit_strings(&entry.value, &entry.key, visit));
        }
        Value::String(text) => visit(key, node, text),
        _ => {}
    }
}

/// Returns a help text with a similar name from the document, if `subject` refers to a param or
/// task that does not exist.
fn suggest_name(root: &Node, subject: &str) -> Option<String> {
    let mut names = Vec::new();
    let meant = match subject.strip_prefix("$(params") {
        Some(reference) => {
            let wanted =
                reference.trim_matches(|c| matches!(c, '.' | '[' | ']' | '"' | '\'' | ')'));
            let wanted = wanted.split(['.', '[']).next().unwrap_or_default();
            collect_names(root, &["params"], &mut names);
            names.retain(|name| *name != wanted);
            nearest(wanted, names.into_iter())
        }
        // Only params and tasks get suggestions, and the name of a task is never a variable.
        None if subject.is_empty() || subject.starts_with("$(") => None,
        None => {
            collect_names(root, &["tasks"], &mut names);
            nearest(subject, names.into_iter())
        }
    };
    meant.map(|meant| format!("did you mean `{meant}`?"))
}

/// Finds all lists below one of these `keys`, such as `params`, and adds the `name` of each item to
/// `names`.
fn collect_names<'n>(node: &'n Node, keys: &[&str], names: &mut Vec<&'n str>) {
    match &node.value {
        Value::Seq(items) => items.iter().for_each(|item| collect_names(item, keys, names)),
        Value::Map(entries) => {
            for entry in entries {
                if keys.contains(&&*entry.key) {
                    let items = entry.value.as_seq().unwrap_or_default();
                    names.extend(items.iter().filter_map(|item| item.get("name")?.as_str()));
                }
                collect_names(&entry.value, keys, names);
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::load::{Source, load};

    fn rendered(text: &str) -> Vec<String> {
        let flags = FeatureFlags::default();
        let source = Source { name: "p.yaml".to_owned(), text: Arc::from(text) };
        let loaded = load(&[source], &flags);
        assert!(!loaded.has_errors(), "{:?}", loaded.diagnostics);
        let found = check(&loaded.bundle.documents, &flags);
        found
            .iter()
            .map(|it| format!("{}:{} {} {:?}", it.span.line, it.span.column, it.text(), it.help))
            .collect()
    }

    #[test]
    fn errors_have_the_position_of_the_variable() {
        let text = "\
apiVersion: tekton.dev/v1
kind: Task
metadata: {name: t}
spec:
  params:
    - name: message
  steps:
    - image: x
      script: |
        set -e
        echo $(params.mesage)
    - image: x
";
        assert_eq!(
            rendered(text),
            [
                "11:14 non-existent variable in \"set -e\\necho $(params.mesage)\\n\": spec.steps[0].script Some(\"did you mean `message`?\")"
            ]
        );
    }

    #[test]
    fn errors_have_the_position_of_the_missing_task() {
        let text = "\
apiVersion: tekton.dev/v1
kind: Pipeline
metadata: {name: p}
spec:
  tasks:
    - name: build
      taskRef: {name: t}
    - name: test
      runAfter: [biuld]
      taskRef: {name: t}
";
        assert_eq!(
            rendered(text),
            [
                "9:18 invalid value: couldn't add link between test and biuld: task test depends on biuld but biuld wasn't present in Pipeline: spec.tasks Some(\"did you mean `build`?\")"
            ]
        );
    }

    #[test]
    fn comments_and_other_fields_with_the_same_word_are_skipped() {
        let text = "\
apiVersion: tekton.dev/v1
kind: Pipeline
metadata: {name: p}
spec:
  tasks:
    # - name: lint
    - name: build
      description: after lint
      taskRef: {name: lint}
      runAfter:
        - lint
";
        let found = rendered(text);
        assert!(found[0].starts_with("11:11 invalid value: couldn't add link"), "{found:?}");
    }

    #[test]
    fn replacements_for_removed_features_are_suggested() {
        let text = "\
apiVersion: tekton.dev/v1beta1
kind: Pipeline
metadata: {name: p}
spec:
  resources: []
  tasks:
    - name: a
      taskRef: {name: git-clone, kind: ClusterTask}
    - name: b
      taskRef: {name: buildah, kind: ClusterTask}
    - name: c
      taskRef: {name: x, bundle: r/x}
---
apiVersion: tekton.dev/v1
kind: Task
metadata: {name: git-clone}
spec: {steps: [{image: a}]}
";
        let flags = FeatureFlags::default();
        let source = Source { name: "p.yaml".to_owned(), text: Arc::from(text) };
        let found = check(&load(&[source], &flags).bundle.documents, &flags);
        let places = |it: &Diagnostic| {
            let others = it.related.iter().map(|other| other.span.line);
            std::iter::once(it.span.line).chain(others).collect::<Vec<_>>()
        };
        let [tasks, fields] = &found[..] else { panic!("{found:?}") };
        assert_eq!(places(tasks), [8, 10]);
        assert_eq!(
            tasks.help.as_deref(),
            Some(
                "Tekton no longer has ClusterTasks; remove `kind: ClusterTask`; add the files that define these Tasks, or fetch them from Artifact Hub with --fetch-tasks: buildah"
            )
        );
        assert_eq!(places(fields), [5, 12]);
        let help = fields.help.clone().unwrap_or_default();
        assert!(help.contains("resolver: bundles") && help.contains("PipelineResources"), "{help}");
    }

    #[test]
    fn errors_have_a_position_even_if_tekton_names_no_field() {
        let text = "\
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: p}
spec:
  pipelineSpec:
    tasks:
      - name: a
        taskSpec:
          steps:
            - image: x
              stdoutConfig: {path: /x}
              script: echo $(params.nope)
";
        assert_eq!(
            rendered(text),
            [
                "12:28 non-existent variable in \"echo $(params.nope)\": spec.steps[0].script Some(\"declare the param: `params: [{name: NAME}]`\")",
                "11:15 step stdout stream support requires \"enable-api-fields\" feature gate to be \"alpha\" but it is \"beta\" Some(\"enable it with `--feature-flag enable-api-fields=alpha`\")",
            ]
        );
    }

    #[test]
    fn the_number_of_errors_is_limited() {
        let steps = "    - {}\n".repeat(MAX_ERRORS * 2);
        let names: String = (0..MAX_ERRORS * 2)
            .map(|index| format!("    - {{image: x, script: {index} $(params.nope)}}\n"))
            .collect();
        let text = format!(
            "apiVersion: tekton.dev/v1\nkind: Task\nmetadata: {{name: t}}\nspec:\n  steps:\n{steps}{names}"
        );
        let found = rendered(&text);
        assert_eq!(found.len(), MAX_ERRORS + 1);
        assert_eq!(found[MAX_ERRORS], "1:1 101 more errors in this document None");
    }

    #[test]
    fn places() {
        assert_eq!(
            without_repeated_steps("spec.steps[2].steps[1].steps[0].script"),
            "spec.steps[0].script"
        );
        assert_eq!(
            without_repeated_steps("spec.tasks[0].steps[1].script"),
            "spec.tasks[0].steps[1].script"
        );
    }
}
