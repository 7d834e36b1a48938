//! The job that replaces the placeholders in the files of one run, and adds the Tasks and Pipelines
//! that its annotations refer to.

use std::cell::Cell;
use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use tenon_intake::as_code::{
    AnnotationResolver, FetchedSource, FileProvider, PlaceholderFiller, PlaceholderValues,
    ResolverRequest, is_run, requests_merge,
};
use tenon_service::parser::{Job, Worker};
use tenon_tekton::flags::FeatureFlags;
use tenon_tekton::load::{Bundle, Diagnostic, LoadResult, Source, load};
use tenon_tekton::object::Object;
use tenon_tekton::references;

use super::outcome::{MAX_REASONS, shorten};
use super::pull_request_text::has_unsafe_text;
use super::selection::{LoadedCommit, format_diagnostic};

/// The ratio between the parsed size of a YAML file and the length of its text. Files without
/// aliases usually have a lower ratio.
const YAML_SIZE_PER_BYTE: usize = 4;
/// The error for a question without an answer.
const NO_ANSWER: &str = "the coordinator has not answered";

/// Expands a run that the parser has selected before.
#[derive(Serialize, Deserialize)]
pub struct ExpandRun {
    /// The position of the run among the documents of the files.
    pub position: usize,
    /// The values of placeholders, which take precedence over those of the event.
    pub values: PlaceholderValues,
}

#[derive(Serialize, Deserialize)]
pub enum ExpansionQuestion {
    /// A call of [`FileProvider::file`].
    File(String),
    /// A call of [`FileProvider::remote`].
    Remote(Vec<ResolverRequest>),
    /// Whether the run's namespace has this object.
    IsStored { kind: String, name: String },
}

/// The expanded files of a run, and the work that the expansion has taken even if it has failed.
#[derive(Serialize, Deserialize)]
pub struct Expansion {
    pub files: Result<ExpandedFiles, ExpansionError>,
    /// The placeholders that were replaced.
    pub placeholders: BTreeSet<String>,
    /// The size of the run's own files with the values of their placeholders.
    pub own_bytes: usize,
    /// The work for parsing all files, in bytes of text.
    pub parsed_bytes: usize,
    /// The work for evaluating the placeholders.
    pub operations: usize,
}

#[derive(Serialize, Deserialize)]
pub struct ExpandedFiles {
    pub sources: Vec<Source>,
    pub uses_git_clone: bool,
    /// Whether the run checks out the merge of a pull request.
    pub requests_merge: bool,
    /// Whether the files contain text of a pull request that only a trusted author may supply.
    pub has_unsafe_text: bool,
}

#[derive(Serialize, Deserialize)]
pub enum ExpansionError {
    /// The errors in the repository's files.
    Invalid(Vec<String>),
    /// A server is temporarily unavailable.
    Unavailable(String),
}

/// Expands the files of one run, and measures them.
struct Expander<'a> {
    worker: &'a Worker,
    filler: PlaceholderFiller,
    filled_bytes: Cell<usize>,
    yaml_size: Cell<usize>,
}

impl Job for ExpandRun {
    const NAME: &str = "expand";
    type Question = ExpansionQuestion;
    type Output = Option<Expansion>;

    fn execute(self, worker: &Worker) -> Option<Expansion> {
        let commit = worker.commit.get()?.downcast_ref::<LoadedCommit>()?;
        let event = &commit.trigger_event;
        let earlier_operations = event.budget.spent();
        let values = event.values().into_iter().chain(self.values).collect();
        let filler = PlaceholderFiller::new(values, event.clone(), Vec::new());
        let expander =
            Expander { worker, filler, filled_bytes: Cell::new(0), yaml_size: Cell::new(0) };
        let sources = commit.files.sources_of(self.position)?;
        let sources: Vec<Source> = sources.iter().map(|source| expander.fill(source)).collect();
        let own_bytes = expander.filled_bytes.get();
        let files =
            expander.add_referenced_files(&sources).map(|(sources, bundle)| ExpandedFiles {
                sources,
                uses_git_clone: bundle.documents.iter().any(tenon_intake::uses_git_clone),
                requests_merge: bundle.documents.iter().any(requests_merge),
                has_unsafe_text: has_unsafe_text(&commit.event, &expander.filler.computed.borrow()),
            });
        let yaml_bytes = expander.yaml_size.get() / YAML_SIZE_PER_BYTE;
        Some(Expansion {
            files,
            placeholders: expander.filler.used.take(),
            own_bytes,
            parsed_bytes: expander.filled_bytes.get().max(yaml_bytes),
            operations: event.budget.spent() - earlier_operations,
        })
    }
}

impl Expander<'_> {
    fn fill(&self, source: &Source) -> Source {
        let filled = self.filler.fill(source);
        self.filled_bytes.update(|bytes| bytes + filled.text.len());
        filled
    }

    /// Returns all files of the run, and their documents.
    #[expect(clippy::disallowed_methods, reason = "this runs in a parser")]
    fn add_referenced_files(
        &self,
        own_sources: &[Source],
    ) -> Result<(Vec<Source>, Bundle), ExpansionError> {
        let invalid = |why: &str| ExpansionError::Invalid(vec![shorten(why)]);
        let flags = FeatureFlags::default();
        let LoadResult { mut bundle, yaml_size, .. } = load(own_sources, &flags);
        self.yaml_size.set(yaml_size);
        if bundle.documents.iter().filter(|document| is_run(document)).count() > 1 {
            // Such runs would escape the limits for the runs of a commit.
            return Err(invalid(
                "placeholders must not create further runs; write apiVersion and kind as plain text",
            ));
        }
        let fill = |source: &Source| self.fill(source);
        let resolver = AnnotationResolver { flags: &flags, library: self, fill: &fill };
        let found = resolver.find(&bundle).map_err(ExpansionError::Unavailable)?;
        self.yaml_size.set(yaml_size + found.yaml_size);
        let has_no_errors = reject(found.missing.iter().chain(&self.filler.faults.take()));
        let sources = found.over(own_sources, &bundle).map_err(|error| invalid(&error.message))?;
        has_no_errors?;
        if sources != own_sources {
            drop(bundle);
            bundle = load(&sources, &flags).bundle;
        }
        reject(self.find_missing_references(&bundle).iter())?;
        Ok((sources, bundle))
    }

    /// Returns an error for each object that the run refers to, but that exists neither in the
    /// files nor in the namespace.
    fn find_missing_references(&self, bundle: &Bundle) -> Vec<Diagnostic> {
        let runs = bundle.documents.iter().filter(|document| is_run(document));
        let runs: Vec<Object> = runs.map(|run| run.object.clone()).collect();
        let to_json = |run: &Object| match run {
            Object::PipelineRun(run) => serde_json::to_string(run).ok(),
            Object::TaskRun(run) => serde_json::to_string(run).ok(),
            _ => None,
        };
        let texts: Vec<String> = runs.iter().filter_map(to_json).collect();
        let relevant =
            references::select_relevant(bundle, references::check(bundle), &runs, &texts);
        let is_missing = |warning: &Diagnostic| {
            let Some((kind, name)) = &warning.missing else { return false };
            let question =
                ExpansionQuestion::IsStored { kind: kind.to_string(), name: name.clone() };
            self.worker.ask(&question) != Some(true)
        };
        relevant.warnings.into_iter().filter(is_missing).collect()
    }
}

impl FileProvider for Expander<'_> {
    type Error = String;

    fn file(&self, path: &str) -> FetchedSource {
        let answer = self.worker.ask(&ExpansionQuestion::File(path.to_owned()));
        answer.unwrap_or_else(|| Err((NO_ANSWER.to_owned(), None)))
    }

    fn remote(&self, requests: Vec<ResolverRequest>) -> Result<Vec<FetchedSource>, String> {
        let answer = self.worker.ask(&ExpansionQuestion::Remote(requests));
        answer.unwrap_or_else(|| Err(NO_ANSWER.to_owned()))
    }
}

/// Fails if there are any errors.
fn reject<'a>(errors: impl Iterator<Item = &'a Diagnostic>) -> Result<(), ExpansionError> {
    let reasons: Vec<String> =
        errors.take(MAX_REASONS).map(|error| shorten(&format_diagnostic(error))).collect();
    if reasons.is_empty() { Ok(()) } else { Err(ExpansionError::Invalid(reasons)) }
}
