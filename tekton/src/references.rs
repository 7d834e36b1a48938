//! Checks references by name between documents: to Tasks, Pipelines and StepActions.
//!
//! Tekton resolves references when a run starts. Tenon checks them earlier, and reports all errors
//! at once with their positions. For a run, only errors in the documents that it uses are reported.

mod params;

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};

use crate::budget::Budget;
use crate::codes;
use crate::load::{
    Bundle, Diagnostic, Document, Node, PIPELINES_AS_CODE_PREFIX, Severity, Source, Span, Value,
    nearest, with_annotations,
};
use crate::object::Object;
use crate::pipelinerun::TENON_API_VERSION;
use crate::v1::{EmbeddedTask, PipelineRef, PipelineSpec, PipelineTask, Step, TaskRef};

/// Maximum number of warnings about missing objects that suggest a similar name.
const MAX_SUGGESTIONS: usize = 100;
/// Maximum number of warnings for the runs of one request.
const MAX_WARNINGS: usize = 1_000;

/// A reference by name to a Task, Pipeline or StepAction.
#[derive(Clone, Debug, PartialEq)]
struct Reference<'o> {
    kind: &'static str,
    name: Cow<'o, str>,
    path: String,
}

/// Returns all references to Tasks, Pipelines and StepActions in an object. References to custom
/// tasks are omitted, unless the custom task runs a Pipeline.
fn find_references<'o>(object: &'o Object, budget: &Budget) -> Vec<Reference<'o>> {
    let mut found = Vec::new();
    match object {
        Object::Task(task) => add_step_references(&task.spec.steps, "spec", &mut found),
        Object::Pipeline(pipeline) => {
            add_pipeline_references(&pipeline.spec, "spec", budget, &mut found);
        }
        Object::TaskRun(run) => {
            found.extend(run.spec.task_ref.as_ref().map(|it| task_reference(it, "spec")));
            if let Some(spec) = &run.spec.task_spec {
                add_step_references(&spec.steps, "spec.taskSpec", &mut found);
            }
        }
        Object::PipelineRun(run) => {
            found.extend(run.spec.pipeline_ref.as_ref().map(|it| pipeline_reference(it, "spec")));
            if let Some(spec) = &run.spec.pipeline_spec {
                add_pipeline_references(spec, "spec.pipelineSpec", budget, &mut found);
            }
        }
        _ => {}
    }
    found
}

fn add_pipeline_references<'o>(
    spec: &'o PipelineSpec,
    path: &str,
    budget: &Budget,
    found: &mut Vec<Reference<'o>>,
) {
    for (field, tasks) in [("tasks", &spec.tasks), ("finally", &spec.finally)] {
        for (index, task) in tasks.iter().enumerate() {
            add_task_references(task, &format!("{path}.{field}[{index}]"), budget, found);
        }
    }
}

fn add_task_references<'o>(
    task: &'o PipelineTask,
    path: &str,
    budget: &Budget,
    found: &mut Vec<Reference<'o>>,
) {
    let is_regular = |it: &&TaskRef| it.api_version.is_empty() && matches!(&*it.kind, "" | "Task");
    found.extend(task.task_ref.as_ref().filter(is_regular).map(|it| task_reference(it, path)));
    found.extend(task.pipeline_ref.as_ref().map(|it| pipeline_reference(it, path)));
    let is_run = |api_version: &str, kind: &str| api_version == TENON_API_VERSION && kind == "Run";
    let runs = task.task_ref.as_ref().filter(|it| is_run(&it.api_version, &it.kind));
    found.extend(runs.map(|it| Reference { kind: "Pipeline", ..task_reference(it, path) }));
    if let Some(embedded) = &task.task_spec {
        add_step_references(&embedded.task_spec.steps, &format!("{path}.taskSpec"), found);
        if is_run(&embedded.api_version, &embedded.kind) {
            add_run_references(embedded, &format!("{path}.taskSpec.spec"), budget, found);
        }
    }
    if let Some(spec) = &task.pipeline_spec {
        add_pipeline_references(spec, &format!("{path}.pipelineSpec"), budget, found);
    }
}

/// Adds the references in a custom task that starts a PipelineRun. Its `spec` is untyped JSON, so
/// it is parsed here. A spec that exceeds the budget is skipped, because validation refuses it.
fn add_run_references(
    task: &EmbeddedTask,
    path: &str,
    budget: &Budget,
    found: &mut Vec<Reference<'_>>,
) {
    let Some(run) = budget.decode_embedded_run(&task.spec) else { return };
    let mut references: Vec<Reference<'_>> = Vec::new();
    references.extend(run.pipeline_ref.as_ref().map(|it| pipeline_reference(it, path)));
    if let Some(spec) = &run.pipeline_spec {
        add_pipeline_references(spec, &format!("{path}.pipelineSpec"), budget, &mut references);
    }
    let kept = references.into_iter().map(|Reference { kind, name, path }| Reference {
        kind,
        name: Cow::Owned(name.into_owned()),
        path,
    });
    found.extend(kept);
}

fn task_reference<'o>(reference: &'o TaskRef, path: &str) -> Reference<'o> {
    Reference { kind: "Task", name: (&*reference.name).into(), path: format!("{path}.taskRef") }
}

fn pipeline_reference<'o>(reference: &'o PipelineRef, path: &str) -> Reference<'o> {
    Reference {
        kind: "Pipeline",
        name: (&*reference.name).into(),
        path: format!("{path}.pipelineRef"),
    }
}

fn add_step_references<'o>(steps: &'o [Step], path: &str, found: &mut Vec<Reference<'o>>) {
    let references = steps.iter().enumerate().filter_map(|(index, step)| {
        let reference = step.r#ref.as_ref()?;
        Some(Reference {
            kind: "StepAction",
            name: (&*reference.name).into(),
            path: format!("{path}.steps[{index}].ref"),
        })
    });
    found.extend(references);
}

/// Returns the kind and name of all Tasks, Pipelines and StepActions that an object refers to.
pub fn referenced_objects(object: &Object) -> impl Iterator<Item = (&'static str, String)> {
    let references =
        find_references(object, &Budget::new()).into_iter().filter(|to| !is_unresolved(&to.name));
    references.map(|to| (to.kind, to.name.into_owned()))
}

/// Like [`referenced_objects`], but also returns the names that contain variables.
pub fn referenced_names(object: &Object) -> impl Iterator<Item = (&'static str, String)> {
    find_references(object, &Budget::new()).into_iter().map(|to| (to.kind, to.name.into_owned()))
}

/// Returns true if a reference cannot be checked by name: the name is empty, contains variables, or
/// is a URL for a resolver.
fn is_unresolved(name: &str) -> bool {
    name.is_empty() || name.contains("$(") || name.contains(":/")
}

/// Returns a warning for each reference to an object that no file defines, and for each required
/// param that is not set.
pub fn check(bundle: &Bundle) -> Vec<Diagnostic> {
    let (mut found, budget) = (params::check(bundle), Budget::new());
    for (document, is_annotated) in with_annotations(&bundle.documents) {
        for to in find_references(&document.object, &budget) {
            let suggests = found.len() < MAX_SUGGESTIONS;
            found.extend(check_reference(bundle, document, &to, is_annotated, suggests));
        }
    }
    found
}

fn check_reference(
    bundle: &Bundle,
    document: &Document,
    to: &Reference<'_>,
    is_annotated: bool,
    suggests: bool,
) -> Option<Diagnostic> {
    let Reference { kind, name, path } = to;
    // References with variables or resolvers are only known at run time. For references with a
    // `bundle`, there is already another warning.
    let has_bundle = || document.v1beta1_fields.binary_search(&format!("{path}.bundle")).is_ok();
    if is_unresolved(name) || has_bundle() || bundle.find(kind, name).is_some() {
        return None;
    }
    let known = bundle.of_kind(kind).map(Document::name);
    let help = match suggests.then(|| nearest(name, known)).flatten() {
        Some(near) => format!("did you mean {near:?}?"),
        None if is_annotated => {
            format!(
                "add it to the annotation {PIPELINES_AS_CODE_PREFIX}task, or add the file that defines it: -f FILE"
            )
        }
        None if *kind == "Task" => {
            "add the file that defines it: -f FILE; or fetch it from Artifact Hub: --fetch-tasks, or always with \
             `fetch-tasks = true` below `[run]` in tenon.toml"
                .to_owned()
        }
        None => "add the file that defines it: -f FILE".to_owned(),
    };
    let message = format!("{kind} {name:?} is not in the files");
    let mut found = document.diagnostic(codes::REFERENCE_MISSING, message, format!("{path}.name"));
    found.severity = Severity::Warning;
    found.help = Some(help);
    found.missing = Some((*kind, name.to_string()));
    Some(found)
}

/// The errors and warnings that concern the runs to be started.
#[derive(Debug, Default)]
pub struct RunDiagnostics {
    /// Problems that prevent the runs from starting.
    pub errors: Vec<Diagnostic>,
    /// Problems that do not prevent the runs from starting.
    pub warnings: Vec<Diagnostic>,
}

/// Selects the warnings that are relevant to the given runs. Warnings that would prevent a run from
/// starting become errors.
///
/// `texts` contains the runs as JSON, with params and other options applied.
pub fn select_relevant(
    bundle: &Bundle,
    warnings: Vec<Diagnostic>,
    runs: &[Object],
    texts: &[String],
) -> RunDiagnostics {
    let used = used_documents(bundle, runs, texts);
    // The order is reversed, so that the first copy of a file that was selected twice remains.
    let documents = bundle.documents.iter().enumerate().rev();
    let by_position: BTreeMap<(&str, u32), usize> =
        documents.map(|(at, it)| ((it.source.name.as_str(), it.root.span.start), at)).collect();
    let home = |source: &Source, span: Span| {
        let (_, &at) = by_position.range(..=(source.name.as_str(), span.start)).next_back()?;
        let document = &bundle.documents[at];
        (span.start <= document.root.span.end && *document.source == *source).then_some(at)
    };
    let mut relevant = RunDiagnostics::default();
    for mut found in warnings {
        let defined = found.related.first().filter(|_| found.code == codes::DECODE_DUPLICATE);
        let home = match defined {
            Some(first) => home(&first.source, first.span),
            None => home(&found.source, found.span),
        };
        // No run refers to Tekton's settings, but they are meant for all runs.
        if home.is_some_and(|home| !used[home]) && found.code != codes::IGNORED_SETTING {
            continue;
        }
        let is_error = defined.is_some()
            || found.code == codes::DECODE_PLACEHOLDER && {
                let is_run = home.is_some_and(|at| runs.contains(&bundle.documents[at].object));
                !is_run || texts.iter().any(|text| text.contains(source_text(&found)))
            };
        if is_error {
            found.severity = Severity::Error;
            relevant.errors.push(found);
        } else if found.code != codes::DECODE_PLACEHOLDER
            && relevant.warnings.len() < MAX_WARNINGS
            && !relevant.warnings.contains(&found)
        {
            relevant.warnings.push(found);
        }
    }
    relevant
}

/// Returns the text in the source file that an error or warning points to.
fn source_text(found: &Diagnostic) -> &str {
    let Span { start, end, .. } = found.span;
    found.source.text.get(start as usize..end as usize).unwrap_or_default()
}

/// Returns one flag per document, which is true if a run uses the document directly or indirectly.
/// A Secret or similar object counts as used if its name appears in a used document.
fn used_documents(bundle: &Bundle, runs: &[Object], texts: &[String]) -> Vec<bool> {
    let documents = &bundle.documents;
    let mut used = vec![false; documents.len()];
    // Entries are removed when they are found, so each document is added only once.
    let mut by_reference: HashMap<(&str, String), Vec<usize>> = HashMap::new();
    let mut by_name: HashMap<&str, Vec<usize>> = HashMap::new();
    let (mut next, budget) = (Vec::new(), Budget::new());
    for (at, document) in documents.iter().enumerate() {
        let (kind, name) = (document.object.kind(), document.name());
        if needs_explicit_reference(document) {
            by_reference.entry((kind, name.to_owned())).or_default().push(at);
        } else {
            by_name.entry(name).or_default().push(at);
        }
        if runs.contains(&document.object) {
            next.push(at);
        }
    }
    for text in texts.iter().flat_map(|text| text.split('"')) {
        next.extend(by_name.remove(text).unwrap_or_default());
    }
    while let Some(at) = next.pop() {
        if std::mem::replace(&mut used[at], true) {
            continue;
        }
        let document = &documents[at];
        for to in find_references(&document.object, &budget) {
            next.extend(by_reference.remove(&(to.kind, to.name.into_owned())).unwrap_or_default());
        }
        visit_strings(&document.root, &mut |text| {
            next.extend(by_name.remove(text).unwrap_or_default());
        });
    }
    used
}

/// Returns true if this kind of object can only be referenced through a dedicated field such as
/// `taskRef`. Other kinds, such as Secrets, can be named in many fields.
fn needs_explicit_reference(document: &Document) -> bool {
    matches!(
        document.object.kind(),
        "Task" | "Pipeline" | "StepAction" | "TaskRun" | "PipelineRun" | "CustomRun"
    )
}

fn visit_strings(node: &Node, visit: &mut dyn FnMut(&str)) {
    match &node.value {
        Value::String(text) => visit(text),
        Value::Seq(items) => items.iter().for_each(|item| visit_strings(item, visit)),
        Value::Map(entries) => entries.iter().for_each(|entry| visit_strings(&entry.value, visit)),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flags::FeatureFlags;
    use crate::load::{LoadResult, load};

    fn loaded(text: &str) -> LoadResult {
        let source = Source { name: "a.yaml".to_owned(), text: text.into() };
        let loaded = load(&[source], &FeatureFlags::default());
        assert!(!loaded.has_errors(), "{:?}", loaded.diagnostics);
        loaded
    }

    fn object(kind: &str, name: &str, spec: &str) -> String {
        format!(
            "---\napiVersion: tekton.dev/v1\nkind: {kind}\nmetadata: {{name: {name}}}\nspec: {spec}\n"
        )
    }

    fn shown(found: &[Diagnostic]) -> Vec<String> {
        found
            .iter()
            .map(|it| format!("{}:{} {}", it.span.line, it.span.column, it.message))
            .collect()
    }

    #[test]
    fn an_embedded_run_is_not_decoded_if_it_exceeds_the_budget() {
        let references = |steps: usize| {
            let task = format!("{{taskSpec: {{steps: [{}]}}}}", vec!["{}"; steps].join(","));
            let spec = format!("{{pipelineRef: {{name: a}}, pipelineSpec: {{tasks: [{task}]}}}}");
            let run = format!("{{apiVersion: tenon.dev/v1, kind: Run, spec: {spec}}}");
            let text = object("Pipeline", "p", &format!("{{tasks: [{{taskSpec: {run}}}]}}"));
            check(&loaded(&text).bundle).len()
        };
        assert_eq!([references(100), references(50_000)], [1, 0]);
    }

    #[test]
    fn the_embedded_runs_of_all_documents_share_the_limits() {
        let pipelines = |count: usize| -> String {
            let steps = vec!["{ref: {name: a}}"; 2_000].join(",");
            let spec = format!("{{pipelineSpec: {{tasks: [{{taskSpec: {{steps: [{steps}]}}}}]}}}}");
            let run = format!("{{apiVersion: tenon.dev/v1, kind: Run, spec: {spec}}}");
            let spec = format!("{{tasks: [{{taskSpec: {run}}}]}}");
            (0..count).map(|n| object("Pipeline", &format!("p{n}"), &spec)).collect()
        };
        assert!((10_000..20_000).contains(&check(&loaded(&pipelines(20)).bundle).len()));

        let source = Source { name: "a.yaml".to_owned(), text: pipelines(50).into() };
        let found = load(&[source], &FeatureFlags::default()).diagnostics;
        assert_eq!(found.last().map(|it| it.code), Some(codes::TOO_LARGE_EXPANSION));
    }

    #[test]
    fn missing_objects_are_reported_with_their_positions() {
        let text = [
            object("Task", "npm", "{steps: [{ref: {name: act}}]}"),
            object(
                "Pipeline",
                "p",
                "{tasks: [{name: a, taskRef: {name: gone}}, {name: b, taskRef: {name: nmp}}, {name: c, taskRef: {name: npm}}, {name: d, taskRef: {apiVersion: x/v1, kind: Wait}}], finally: [{name: e, taskRef: {resolver: bundles, params: [{name: name, value: init}]}}]}",
            ),
            object("PipelineRun", "r", "{pipelineRef: {name: other}}"),
        ];
        let found = check(&loaded(&text.concat()).bundle);
        assert_eq!(
            shown(&found),
            [
                "5:29 StepAction \"act\" is not in the files",
                "10:42 Task \"gone\" is not in the files",
                "10:76 Task \"nmp\" is not in the files",
                "15:28 Pipeline \"other\" is not in the files",
            ]
        );
        assert!(found.iter().all(|it| it.severity == Severity::Warning && it.help.is_some()));
        assert_eq!(found[2].help.as_deref(), Some("did you mean \"npm\"?"));
    }

    #[test]
    fn runs_only_get_diagnostics_of_documents_that_they_use() {
        let text = [
            object("Task", "lint", "{steps: [{image: a}]}"),
            object("Task", "lint", "{steps: [{image: b}]}"),
            object("Task", "greet", "{steps: [{image: a, ref: {name: act}}]}"),
            object("TaskRun", "greets", "{taskRef: {name: greet}}"),
            object("TaskRun", "lints", "{taskRef: {name: lint}}"),
            object("Pipeline", "far", "{tasks: [{name: a, taskRef: {name: gone}}]}"),
        ];
        let mut loaded = loaded(&text.concat());
        loaded.diagnostics.extend(check(&loaded.bundle));
        let concerns = |name: &str| {
            let run = loaded.bundle.find("TaskRun", name).map(|it| it.object.clone());
            select_relevant(&loaded.bundle, loaded.diagnostics.clone(), &[run.unwrap()], &[])
        };
        let greets = concerns("greets");
        assert_eq!(shown(&greets.errors), [""; 0]);
        assert_eq!(shown(&greets.warnings), ["15:39 StepAction \"act\" is not in the files"]);
        let lints = concerns("lints");
        assert_eq!(shown(&lints.errors), ["9:18 Task \"lint\" is defined twice"]);
        assert_eq!(shown(&lints.warnings), [""; 0]);
    }

    #[test]
    fn secrets_are_used_by_documents_that_contain_their_names() {
        let secret = |value: &str| {
            format!(
                "---\napiVersion: v1\nkind: Secret\nmetadata: {{name: s}}\nstringData: {{a: {value}}}\n"
            )
        };
        let run = |name: &str, spec: &str| object("TaskRun", name, spec);
        let text = [
            secret("x"),
            secret("z"),
            run("with", "{taskSpec: {steps: [{image: a, envFrom: [{secretRef: {name: s}}]}]}}"),
            run("without", "{taskSpec: {steps: [{image: a}]}}"),
        ];
        let loaded = loaded(&text.concat());
        for (name, given, errors) in
            [("with", "{}", 1), ("without", "{}", 0), ("without", r#"{"secretName":"s"}"#, 1)]
        {
            let run = loaded.bundle.find("TaskRun", name).map(|it| it.object.clone());
            let texts = [given.to_owned()];
            let found = select_relevant(
                &loaded.bundle,
                loaded.diagnostics.clone(),
                &[run.unwrap()],
                &texts,
            );
            assert_eq!(found.errors.len(), errors, "{name} {given}");
        }
    }

    #[test]
    fn runs_with_a_remaining_placeholder_are_rejected() {
        let text = "apiVersion: tekton.dev/v1\nkind: TaskRun\nmetadata: {name: r}\nspec:\n  params: [{name: rev, value: {{ revision }}}]\n  taskSpec: {params: [{name: rev}], steps: [{image: a}]}\n";
        let loaded = loaded(text);
        let run = [loaded.bundle.documents[0].object.clone()];
        for (json, errors) in [(r#"{"value":"{{ revision }}"}"#, 1), (r#"{"value":"main"}"#, 0)] {
            let texts = [json.to_owned()];
            let found = select_relevant(&loaded.bundle, loaded.diagnostics.clone(), &run, &texts);
            assert_eq!((found.errors.len(), found.warnings.len()), (errors, 0), "{json}");
        }
    }
}
