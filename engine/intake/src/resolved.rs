//! Adds the Tasks, Pipelines and StepActions that were fetched from remote sources to the
//! submissions.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use tenon_engine::resolved::{Reference, ResolvedReference};
use tenon_engine::wording::NONE_STORED;
use tenon_engine::{RunObject, Submission, Time};
use tenon_tekton::budget::Budget;
use tenon_tekton::flags::FeatureFlags;
use tenon_tekton::load::{Document, Severity, Source};
use tenon_tekton::object::Object;
use tenon_tekton::{codes, ignored};

use super::documents::check_within;
use super::error::Result;
use super::{
    DocumentRuns, PreparedRun, RequestNotice, RequestOrigin, RunRequest, RunSeed, StoredObjects,
    checkout, cluster, native, params, prepare_documents, stored, unsupported,
};

/// How often the text of a stored object counts for the budget. Copying and parsing cost more
/// than its length.
const STORED_TEXT_COPIES: usize = 8;

/// A Task, Pipeline or StepAction that was fetched from a remote source, or the error.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct FetchedReference {
    /// A description of the remote object that is shown to users. It contains no credentials.
    pub what: String,
    /// The YAML text of the object, or the reason why it could not be fetched.
    pub text: std::result::Result<String, String>,
    /// The origin of the object for Tekton's provenance data (`refSource`), or null.
    pub source: Value,
    /// The time when the request to the remote source started.
    pub start: Time,
    /// How long it took to fetch the object, in milliseconds.
    pub duration_ms: i64,
}

/// The remote objects that were fetched, by [`Reference::key`].
pub type FetchedReferencesByKey = BTreeMap<String, FetchedReference>;

/// Creates all requested runs like [`super::prepare`], but also uses remote objects that were
/// fetched, and objects that are stored in the cluster. References to other remote objects remain
/// in [`Submission::unresolved`] of each run.
///
/// Each run keeps the warnings about its files, so that its log shows them however it was started.
pub fn prepare_with(
    request: &RunRequest,
    answers: &FetchedReferencesByKey,
    shelf: Option<&mut dyn StoredObjects>,
    chance: &mut RunSeed<'_>,
    remark: &mut dyn FnMut(RequestNotice),
) -> Result<Vec<PreparedRun>> {
    let mut shelf = shelf;
    let shelf_for_documents = shelf.as_mut().map(|shelf| &mut **shelf as &mut dyn StoredObjects);
    let mut warnings: Vec<(&str, String)> = Vec::new();
    let mut collect = |notice: RequestNotice| {
        if let RequestNotice::Warning(warning) = &notice {
            let is_on_cluster = matches!(request.front, RequestOrigin::Api);
            let is_missing = warning.code == codes::REFERENCE_MISSING;
            let addition = if is_on_cluster && is_missing { NONE_STORED } else { "" };
            warnings.push((warning.code, warning.located_text() + addition));
        }
        remark(notice);
    };
    let DocumentRuns { runs, bundle } =
        prepare_documents(request, answers, shelf_for_documents, chance, &mut collect)?;
    let mut prepared = Vec::new();
    for (mut run, object) in runs {
        let budget = Budget::new();
        let submission = &mut run.submission;
        for (code, message) in &warnings {
            submission.add_warning(code, message.clone());
        }
        if let Some(is_for_cluster) = request.for_cluster {
            submission.run.set_for_cluster(is_for_cluster);
        }
        let mut add_all = |submission: &mut Submission| {
            let shelf = shelf.as_mut().map(|shelf| &mut **shelf as &mut dyn StoredObjects);
            add_referenced(submission, answers, shelf, &budget);
            budget.check()
        };
        add_all(submission)?;
        apply_declared_types(request, submission)?;
        // The declared types can change the values of params, and thereby the references that
        // contain them.
        add_all(submission)?;
        checkout::add_task(request, submission)?;
        add_all(submission)?;
        if let Some(repository) = &request.repository {
            native::offer_repository_credentials(&repository.url, &run.materials, submission);
        }
        crate::host_lists::set_limits(request, submission);
        submission.check_expansion()?;
        cluster::mark_for_cluster(submission, remark)?;
        run.check_settings()?;
        unsupported::check_run(&bundle, &object, &run.submission)?;
        run.connect_service_accounts();
        prepared.push(run);
    }
    Ok(prepared)
}

/// Adds the available objects that the submission references, including objects that those
/// reference in turn. An object that was fetched takes precedence over a stored one.
///
/// Once `budget` is exceeded, fetched objects are recorded as errors, and stored ones are not read.
pub(super) fn add_referenced(
    submission: &mut Submission,
    answers: &FetchedReferencesByKey,
    mut shelf: Option<&mut dyn StoredObjects>,
    budget: &Budget,
) {
    loop {
        let resolved_before = submission.resolved.len();
        for reference in submission.unresolved_within(budget) {
            if native::is_native(&reference) {
                native::add(submission, &reference);
            } else if let Some(found) = answers.get(&reference.key()) {
                add_answer(submission, &reference, found, budget);
            } else if let Some(shelf) = shelf.as_mut().filter(|_| !budget.is_exceeded()) {
                add_stored(submission, &reference, &mut **shelf, budget);
            }
        }
        if submission.resolved.len() == resolved_before {
            return;
        }
    }
}

/// Adds the stored object of a reference that uses Tekton's `cluster` resolver. Ignores references
/// with other resolvers.
fn add_stored(
    submission: &mut Submission,
    reference: &Reference,
    shelf: &mut dyn StoredObjects,
    budget: &Budget,
) {
    let namespace = &submission.run.metadata().namespace;
    let Some(found) = stored::resolve_cluster_reference(reference, namespace, shelf) else {
        return;
    };
    // References that differ in any param get their own copy of the same object.
    if budget.charge_size(found.text.as_ref().map_or(0, String::len) * STORED_TEXT_COPIES).is_ok() {
        add_answer(submission, reference, &found, budget);
    }
}

/// Fails if the description of an object's source is too large. The status of each TaskRun and step
/// that uses the object repeats it.
fn check_source(source: &serde_json::Value) -> std::result::Result<(), String> {
    const MAX_BYTES: usize = 4 << 10;
    let size = tenon_tekton::budget::Budget::new().charge_reading(source);
    if size.is_ok_and(|size| size <= MAX_BYTES) {
        return Ok(());
    }
    Err(format!("the address of the object exceeds the limit of {} KiB", MAX_BYTES >> 10))
}

fn add_answer(
    submission: &mut Submission,
    reference: &Reference,
    found: &FetchedReference,
    budget: &Budget,
) {
    let key = reference.key();
    let checked = check_source(&found.source);
    let source = if checked.is_ok() { found.source.clone() } else { serde_json::Value::Null };
    let text = checked.and_then(|()| found.text.clone());
    let document =
        text.and_then(|text| parse_object(&found.what, &text, &submission.flags, budget));
    let object = document.and_then(|document| {
        let is_for_agents = !submission.run.is_for_cluster();
        match ignored::find_unsupported(&document).first().filter(|_| is_for_agents) {
            Some(error) => {
                Err(format!("{}, line {}: {}", document.name(), error.span.line, error.message))
            }
            None => Ok(document.object),
        }
    });
    let error = match (reference.kind, object) {
        ("Task", Ok(Object::Task(task))) => {
            submission.tasks.insert(key.clone(), *task);
            None
        }
        ("Pipeline", Ok(Object::Pipeline(pipeline))) => {
            submission.pipelines.insert(key.clone(), *pipeline);
            None
        }
        ("StepAction", Ok(Object::StepAction(action))) => {
            submission.step_actions.insert(key.clone(), *action);
            None
        }
        ("StepAction", Ok(_)) => Some("resource is not a StepAction".to_owned()),
        (kind, Ok(_)) => Some(format!("resource is not a {}", kind.to_lowercase())),
        (_, Err(why)) => Some(why),
    };
    let resolved = ResolvedReference {
        what: found.what.clone(),
        source,
        error,
        start: found.start,
        duration_ms: found.duration_ms,
    };
    submission.resolved.insert(key, resolved);
}

/// Converts the request's params to the types declared by the fetched Pipeline or Task. Before the
/// fetch, the types could only be guessed from the values.
fn apply_declared_types(request: &RunRequest, submission: &mut Submission) -> Result<()> {
    let reference = submission.run_reference();
    let Some(key) = reference.map(|reference| reference.key()) else { return Ok(()) };
    let (declared, given) = match &mut submission.run {
        RunObject::PipelineRun(run) => {
            (submission.pipelines.get(&key).map(|it| &it.spec.params), &mut run.spec.params)
        }
        RunObject::TaskRun(run) => {
            (submission.tasks.get(&key).map(|it| &it.spec.params), &mut run.spec.params)
        }
    };
    match declared {
        Some(declared) => params::apply(request, Some(declared), given),
        None => Ok(()),
    }
}

/// Loads the first object in a text with YAML documents. Like Tekton, this ignores all others.
fn parse_object(
    what: &str,
    text: &str,
    flags: &FeatureFlags,
    budget: &Budget,
) -> std::result::Result<Document, String> {
    let source = Source { name: what.to_owned(), text: first_document(text).into() };
    let input = check_within(&[source], flags, budget).map_err(|why| why.to_string())?;
    let name = input.bundle.documents.first().map(|document| document.name().to_owned());
    if let Some(diagnostic) = input.diagnostics.iter().find(|it| it.severity == Severity::Error) {
        let path = if diagnostic.path.is_empty() {
            String::new()
        } else {
            format!(": {}", diagnostic.path)
        };
        return Err(match name {
            Some(name) => {
                format!(
                    "validation failed for referenced object {name}: {}{path}",
                    diagnostic.message
                )
            }
            None => format!(
                "invalid runtime object: {} (line {})",
                diagnostic.message, diagnostic.span.line
            ),
        });
    }
    // Text without an object, for example a web page, only causes a warning.
    let why = input.diagnostics.first().map(|remark| remark.message.as_str());
    let document = input.bundle.documents.into_iter().next();
    document.ok_or_else(|| match why {
        Some(why) => format!("invalid runtime object: {why}"),
        None => "the document is empty".to_owned(),
    })
}

/// Returns only the first document of a text with several YAML documents.
pub(super) fn first_document(text: &str) -> &str {
    let mut at = 0;
    let mut has_content = false;
    for line in text.split_inclusive('\n') {
        let is_separator =
            line.starts_with("---") && line[3..].starts_with([' ', '\t', '\r', '\n']);
        let is_separator = is_separator || line == "---";
        if is_separator && has_content {
            return &text[..at];
        }
        let content = if is_separator { &line[3..] } else { line }.trim();
        has_content |= !content.is_empty() && !content.starts_with('#');
        at += line.len();
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_document_is_loaded() {
        for (text, first) in [
            ("a: 1\n", "a: 1\n"),
            ("# x\n---\na: 1\n---\nb: 2\n", "# x\n---\na: 1\n"),
            ("--- {a: 1}\n---\nb", "--- {a: 1}\n"),
            ("a: |\n  ---\n---", "a: |\n  ---\n"),
            ("", ""),
        ] {
            assert_eq!(first_document(text), first);
        }
    }

    #[test]
    fn errors_name_the_object_and_the_field() {
        let why = |text: &str| {
            parse_object("x", text, &FeatureFlags::default(), &Budget::new()).unwrap_err()
        };
        assert!(why("apiVersion: v1\nkind: [\n").contains("invalid runtime object"));
        let task = "apiVersion: tekton.dev/v1\nkind: Task\nmetadata: {name: t}\nspec: {x: 1}\n";
        assert!(why(task).contains("unknown field"), "{}", why(task));
        let task = "apiVersion: tekton.dev/v1\nkind: Task\nmetadata: {name: t}\nspec: {}\n";
        assert!(why(task).contains("referenced object t: missing field(s)"), "{}", why(task));
        assert!(why("").contains("empty"));
    }

    #[test]
    fn the_aliases_of_all_fetched_objects_share_a_limit() {
        let (long, aliases) = ("x".repeat(10_000), "*a,".repeat(300));
        let task = format!(
            "apiVersion: tekton.dev/v1\nkind: Task\nmetadata: {{name: t}}\n\
             spec: {{steps: [{{image: i, args: [&a {long}, {aliases}]}}]}}\n"
        );
        let (flags, budget) = (FeatureFlags::default(), Budget::new());
        assert!(parse_object("x", &task, &flags, &budget).is_ok());
        let why = (0..30).find_map(|_| parse_object("x", &task, &flags, &budget).err()).unwrap();
        assert!(why.contains("size limit of 64 MiB"), "{why}");
    }

    #[test]
    fn only_a_huge_source_is_refused() {
        use serde_json::json;
        let source =
            |path| json!({"uri": "u".repeat(2000), "digest": {"sha1": "0"}, "entryPoint": path});
        assert!(super::check_source(&source(json!("task/build.yaml"))).is_ok());
        assert!(super::check_source(&source(json!(vec![0; 200]))).is_err());
    }
}
