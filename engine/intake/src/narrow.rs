//! Allows a request to run an object even if other documents contain errors, as long as the object
//! does not use them.

use std::collections::{BTreeSet, HashSet};

use tenon_tekton::load::{
    Diagnostic, Document, Severity, Source, Span, WrittenObject, remove_objects, written_object,
};
use tenon_tekton::references;

use super::documents::{LoadedDocuments, check};
use super::single_task::pipeline_tasks;
use super::{RunRequest, as_code};

/// Maximum number of errors for which unused objects are omitted. Each error causes a search of the
/// files.
const MAX_ERRORS: usize = 500;

/// A request's documents after dropping the invalid ones that the selected object does not need.
pub(super) struct NarrowedRequest {
    pub request: RunRequest,
    pub input: LoadedDocuments,
    /// The errors in the omitted documents. They are shown as warnings, because they do not affect
    /// the run.
    pub warnings: Vec<Diagnostic>,
}

/// Drops invalid documents that the selected Pipeline, Task or run does not need. Returns `None` if
/// the selected object is itself invalid or might use an invalid document.
pub(super) fn omit_unused_documents(
    request: &RunRequest,
    input: &LoadedDocuments,
) -> Option<NarrowedRequest> {
    if request.pipeline.is_none() && request.task.is_none() && request.run.is_none() {
        return None;
    }
    let errors: Vec<&Diagnostic> =
        input.diagnostics.iter().filter(|found| found.severity == Severity::Error).collect();
    if errors.len() > MAX_ERRORS {
        return None;
    }
    let valid_part = |source: &Source| {
        let own = errors.iter().filter(|found| *found.source == *source);
        remove_objects(source, &own.map(|found| found.span).collect::<Vec<Span>>())
    };
    let sources: Vec<Source> = request.sources.iter().map(valid_part).collect();
    let rest = check(&sources, &request.flags);
    if rest.has_errors() {
        return None;
    }
    let run = match request.run {
        Some(index) => Some(find_run(input, index, &rest)?),
        None => None,
    };
    let request = RunRequest { sources, run, ..request.clone() };
    let used = used_documents(&request, &rest);
    let used_words: HashSet<&str> = used.iter().flat_map(|it| words(text_of(it))).collect();
    let is_needed = |found: &&Diagnostic| {
        let WrittenObject { kind, name } = identify(input, found);
        let is_run = kind.is_some_and(|kind| kind.ends_with("Run"));
        !is_run && name.is_none_or(|name| words(&name).all(|word| used_words.contains(word)))
    };
    if used.is_empty() || errors.iter().any(is_needed) {
        return None;
    }
    let warning =
        |found: &&Diagnostic| Diagnostic { severity: Severity::Warning, ..(*found).clone() };
    let warnings = errors.iter().map(warning).collect();
    Some(NarrowedRequest { request, input: rest, warnings })
}

/// Maps a run's index in `all` to its index in `rest`, from which invalid documents were dropped.
/// The run is matched by its source position.
fn find_run(all: &LoadedDocuments, index: usize, rest: &LoadedDocuments) -> Option<usize> {
    let place =
        |run: &Document| (run.source.name.clone(), run.root.span.line, run.root.span.column);
    let mut runs = all.bundle.documents.iter().filter(|it| as_code::is_run(it));
    let wanted = place(runs.nth(index)?);
    let mut runs = rest.bundle.documents.iter().filter(|it| as_code::is_run(it));
    runs.position(|run| place(run) == wanted)
}

/// Returns the object that the request selects, and all documents to which it refers directly or
/// indirectly.
fn used_documents<'i>(request: &RunRequest, input: &'i LoadedDocuments) -> Vec<&'i Document> {
    let documents = &input.bundle.documents;
    let name = |document: &&Document| as_code::run_name(document).to_owned();
    let is_wanted = |name: &String| request.task.as_ref() == Some(name);
    let with_task = pipeline_tasks(&input.bundle, None).filter(|it| is_wanted(&it.task.name));
    let with_task: BTreeSet<&str> = with_task.map(|candidate| candidate.name).collect();
    let is_selected = |document: &&Document| match (&request.pipeline, &request.task) {
        (Some(pipeline), _) => name(document) == *pipeline,
        (None, Some(task)) if input.bundle.find("Task", task).is_some() => {
            document.object.kind() == "Task" && name(document) == *task
        }
        (None, Some(_)) => with_task.contains(&*name(document)),
        (None, None) => false,
    };
    let mut next: Vec<&Document> = match request.run {
        Some(index) => {
            documents.iter().filter(|it| as_code::is_run(it)).skip(index).take(1).collect()
        }
        None => documents.iter().filter(is_selected).collect(),
    };
    let (mut used, mut seen) = (Vec::new(), BTreeSet::new());
    while let Some(document) = next.pop() {
        if !seen.insert(std::ptr::from_ref(document)) {
            continue;
        }
        used.push(document);
        let references = references::referenced_objects(&document.object);
        next.extend(references.filter_map(|(kind, name)| input.bundle.find(kind, &name)));
    }
    used
}

/// Returns the kind and name of the document that contains an error.
fn identify(input: &LoadedDocuments, found: &Diagnostic) -> WrittenObject {
    let is_around = |document: &&Document| {
        let span = document.root.span;
        *document.source == *found.source && (span.start..=span.end).contains(&found.span.start)
    };
    match input.bundle.documents.iter().find(is_around) {
        Some(document) => WrittenObject {
            kind: Some(document.object.kind().to_owned()),
            name: Some(document.name().to_owned()).filter(|name| !name.is_empty()),
        },
        None => written_object(&found.source, found.span),
    }
}

fn text_of(document: &Document) -> &str {
    let span = document.root.span;
    document.source.text.get(span.start as usize..span.end as usize).unwrap_or_default()
}

/// Returns the words of a text that could be names of objects, such as `build-app`.
fn words(text: &str) -> impl Iterator<Item = &str> {
    let is_part_of_name = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '.';
    text.split(move |c| !is_part_of_name(c)).filter(|word| !word.is_empty())
}

#[cfg(test)]
mod tests {
    use tenon_tekton::flags::FeatureFlags;

    use super::*;

    const FILES: &str = "\
apiVersion: tekton.dev/v1
kind: Pipeline
metadata: {name: healthy}
spec: {tasks: [{name: a, taskRef: {name: build}}]}
---
apiVersion: tekton.dev/v1
kind: Task
metadata: {name: build}
spec: {steps: [{image: a}]}
---
apiVersion: tekton.dev/v1
kind: Pipeline
metadata: {name: refused}
spec: {tasks: [{name: A_b, taskRef: {name: lint}}]}
---
apiVersion: tekton.dev/v1
kind: Task
metadata: {name: lint}
spec: {stepps: []}
";

    fn narrowed(text: &str, change: &dyn Fn(&mut RunRequest)) -> Option<Vec<String>> {
        let source = Source { name: "a.yaml".to_owned(), text: text.into() };
        let mut request = RunRequest { sources: vec![source], ..RunRequest::default() };
        change(&mut request);
        let input = check(&request.sources, &FeatureFlags::default());
        let narrowed = omit_unused_documents(&request, &input)?;
        assert!(!narrowed.input.has_errors());
        Some(narrowed.warnings.iter().map(|it| format!("{}", it.span.line)).collect())
    }

    #[test]
    fn errors_in_documents_that_are_not_used_become_warnings() {
        let pipeline =
            |name: &'static str| move |it: &mut RunRequest| it.pipeline = Some(name.to_owned());
        let lines = ["19", "14"].map(str::to_owned).to_vec();
        assert_eq!(narrowed(FILES, &pipeline("healthy")), Some(lines.clone()));
        assert_eq!(narrowed(FILES, &|it| it.task = Some("build".to_owned())), Some(lines));
        assert_eq!(narrowed(FILES, &pipeline("refused")), None);
        assert_eq!(narrowed(FILES, &pipeline("unknown")), None);
        assert_eq!(narrowed(FILES, &|_| {}), None);
        // The Pipeline uses the Task that cannot be loaded.
        let uses_lint = FILES.replace("taskRef: {name: build}", "taskRef: {name: lint}");
        assert_eq!(narrowed(&uses_lint, &pipeline("healthy")), None);
    }

    #[test]
    fn the_selected_run_is_found_after_invalid_runs_were_omitted() {
        let run = |name: &str, task: &str| {
            format!(
                "apiVersion: tekton.dev/v1\nkind: PipelineRun\nmetadata: {{name: {name}}}\n\
                 spec: {{pipelineSpec: {{tasks: [{{name: {task}, taskRef: {{name: build}}}}]}}}}\n---\n"
            )
        };
        let text = run("bad", "A_b") + &run("good", "a");
        assert_eq!(narrowed(&text, &|it| it.run = Some(1)), Some(vec!["4".to_owned()]));
        assert_eq!(narrowed(&text, &|it| it.run = Some(0)), None);
    }
}
