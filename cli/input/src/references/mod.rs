//! Resolves remote references in pipeline files, such as a Task in a Git repository. `tenon run`
//! needs their content before it submits the runs, and `tenon validate` checks them.

pub mod assumed_objects;
mod hub_tasks;
mod reference_warnings;
pub mod resolver_options;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::Value;
use tenon_common::references::{question, secrets};
use tenon_engine::Submission;
use tenon_engine::resolved::Reference;
use tenon_intake::{
    self as intake, FetchedReference, FetchedReferencesByKey, LoadedDocuments, PreparedRun,
    RequestDraft, RequestNotice, RunRequest, StoredObjects,
};
use tenon_process::exit::{Exit, Failure};
use tenon_process::random::random;
use tenon_process::signals::Signals;
use tenon_process::{runtime, terminal};
use tenon_resolve as resolve;
use tenon_tekton::load::{Bundle, Diagnostic};
use tokio::task::JoinSet;

use crate::codes;

pub use hub_tasks::{fetch_missing_tasks, offer_missing_tasks};
pub use resolver_options::FetchOptions;

/// How long fetching may take before the pending references are shown to the user.
const PROGRESS_DELAY: Duration = Duration::from_secs(2);

/// Prints warnings and notes about runs, but each text only once.
#[derive(Default)]
pub struct RemarkPrinter(BTreeSet<String>);

impl RemarkPrinter {
    fn print(&mut self, remark: RequestNotice) {
        match remark {
            RequestNotice::Warning(warning) => {
                let text = warning.render(terminal::stderr_style().has_color());
                if self.0.insert(text.clone()) {
                    terminal::remark(&text);
                }
            }
            RequestNotice::Note(note) => {
                if self.0.insert(note.clone()) {
                    terminal::note(&note);
                }
            }
        }
    }
}

/// Builds the submission for each run in a request and fetches its remote references.
///
/// An unresolved reference only prints a warning with its location. The run is still submitted and
/// then fails with Tekton's message.
///
/// Runs for a cluster may use Secrets and ConfigMaps that are not in the files, because the cluster
/// may provide them.
pub fn prepare_runs(
    request: &RunRequest,
    is_remote: bool,
    resolvers: &FetchOptions,
    state_dir: &std::path::Path,
    printer: &mut RemarkPrinter,
) -> Result<(Vec<PreparedRun>, FetchedReferencesByKey), Failure> {
    let mut draft = RequestDraft::new(request.clone(), terminal::now());
    let mut fetching = ReferenceFetcher::default();
    loop {
        draft.answers.append(&mut fetching.answers);
        let mut remarks = Vec::new();
        let mut elsewhere = assumed_objects::AssumedObjects;
        let shelf = is_remote.then_some(&mut elsewhere as &mut dyn StoredObjects);
        let prepared = draft.prepare(shelf, &mut random, &mut |remark| {
            let is_stored = |it: &Diagnostic| is_remote && it.code == codes::REFERENCE_MISSING;
            if !matches!(&remark, RequestNotice::Warning(warning) if is_stored(warning)) {
                remarks.push(remark);
            }
        });
        let runs = prepared.as_deref().unwrap_or_default();
        let wanted: Vec<Reference> =
            runs.iter().flat_map(|run| run.submission.unresolved()).collect();
        if wanted.is_empty() {
            remarks.iter().for_each(|remark| printer.print(remark.clone()));
            let mut prepared = prepared?;
            fetching.find_unusable(prepared.iter().map(|run| &run.submission));
            if !fetching.failed.is_empty() {
                let bundle = intake::check(&request.sources, &request.flags).bundle;
                for warning in fetching.warnings(&bundle) {
                    for run in &mut prepared {
                        run.submission.add_warning(warning.code, warning.located_text());
                    }
                    printer.print(RequestNotice::Warning(Box::new(warning)));
                }
            }
            return Ok((prepared, draft.answers));
        }
        let secrets = secrets(runs.iter().map(|run| (&run.submission, &run.materials.secrets)));
        let known = runs.first().map(|run| &run.submission);
        fetching
            .fetch(wanted, known, || resolver_options::options(resolvers, state_dir, secrets))?;
    }
}

/// Returns the errors of all remote references that could not be resolved. The user has already
/// seen them, because [`prepare_runs`] prints them with their positions.
pub fn reference_errors(runs: &[PreparedRun]) -> Vec<String> {
    let resolved = runs.iter().flat_map(|run| run.submission.resolved.values());
    resolved.filter_map(|found| found.error.clone()).collect()
}

/// Shortens the error message of a run if it repeats an error that has already been printed.
pub fn omit_reported_errors<'m>(message: &'m str, reported: &[String]) -> &'m str {
    let start = reported.iter().filter_map(|why| message.find(why)).min();
    let summary = start.and_then(|start| Some(message[..start].rsplit_once(": ")?.0));
    summary.unwrap_or(message)
}

/// Tries to resolve the remote references in the documents, and returns a warning for each one that
/// fails, and the responses. Skips references that depend on params without a value.
pub fn check_references(
    input: &LoadedDocuments,
    flags: &tenon_tekton::flags::FeatureFlags,
    resolvers: &FetchOptions,
    state_dir: &std::path::Path,
) -> Result<(Vec<Diagnostic>, FetchedReferencesByKey), Failure> {
    let mut fetching = ReferenceFetcher::default();
    loop {
        let probes = intake::probes(&input.bundle, flags, &fetching.answers);
        let wanted: Vec<Reference> = probes
            .iter()
            .flat_map(|(submission, _)| submission.unresolved())
            .filter(|reference| reference.open_variable().is_none())
            .collect();
        if wanted.is_empty() {
            fetching.find_unusable(probes.iter().map(|(submission, _)| submission));
            return Ok((fetching.warnings(&input.bundle), fetching.answers));
        }
        let secrets = secrets(probes.iter().map(|(submission, secrets)| (submission, secrets)));
        let known = probes.first().map(|(submission, _)| submission);
        fetching
            .fetch(wanted, known, || resolver_options::options(resolvers, state_dir, secrets))?;
    }
}

/// A remote reference that could not be resolved, with the error.
struct FailedReference {
    resolver: String,
    params: BTreeMap<String, String>,
    message: String,
    help: Option<String>,
    code: &'static str,
}

impl FailedReference {
    /// Creates the error for a remote document that was fetched but cannot be used for its
    /// reference.
    fn unusable(key: &str, what: &str, error: &str) -> FailedReference {
        let (_, resolver, params): (String, String, BTreeMap<String, Value>) =
            serde_json::from_str(key).unwrap_or_default();
        let reference = resolve::Reference::new(&resolver, params);
        FailedReference {
            resolver,
            params: reference.params,
            message: format!("{what}: {error}"),
            help: None,
            code: tenon_resolve::codes::RESOLVE_UNUSABLE,
        }
    }
}

/// Fetches remote references, and collects their content and errors.
#[derive(Default)]
struct ReferenceFetcher {
    answers: FetchedReferencesByKey,
    failed: BTreeMap<String, FailedReference>,
}

impl ReferenceFetcher {
    /// Fetches the content of references in parallel.
    fn fetch(
        &mut self,
        wanted: Vec<Reference>,
        known: Option<&Submission>,
        options: impl FnOnce() -> Result<resolve::Options, Failure>,
    ) -> Result<(), Failure> {
        let mut asked = Vec::new();
        for reference in wanted {
            let question = question(&reference);
            asked.push((reference, question));
        }
        asked.sort_by_key(|(reference, _)| reference.key());
        asked.dedup_by_key(|(reference, _)| reference.key());
        let start = terminal::now();
        let (open, asked): (Vec<_>, Vec<_>) =
            asked.into_iter().partition(|(reference, _)| reference.open_variable().is_some());
        for (reference, question) in open {
            let variable = reference.open_variable().unwrap_or_default();
            let message = format!(
                "{variable} is not known before the run, but references are resolved before any task runs"
            );
            let error = resolve::Error::not_known(&message);
            self.store_response(&reference, &question, Err(error), known, (start, 0));
        }
        if asked.is_empty() {
            return Ok(());
        }
        let questions = asked.iter().map(|(_, question)| question.clone()).collect();
        for ((reference, question), (answer, time)) in
            asked.iter().zip(fetch_all(options()?, questions)?)
        {
            self.store_response(reference, question, answer, known, time);
        }
        Ok(())
    }

    fn store_response(
        &mut self,
        reference: &Reference,
        question: &resolve::Reference,
        answer: resolve::Result<resolve::ResolvedObject>,
        known: Option<&Submission>,
        (start, duration_ms): (tenon_engine::Time, i64),
    ) {
        let key = reference.key();
        let (text, source) = match answer {
            Ok(answer) => {
                (Ok(answer.text), serde_json::to_value(answer.source).unwrap_or_default())
            }
            Err(error) => {
                let namespace = known.map_or("default", |known| &known.run.metadata().namespace);
                let failed = FailedReference {
                    resolver: question.resolver.clone(),
                    params: question.params.clone(),
                    message: format!("{} {question}: {error}", reference.kind),
                    help: error.help.clone(),
                    code: error.code(),
                };
                self.failed.insert(key.clone(), failed);
                (Err(error.in_tektons_words(question, namespace)), Value::Null)
            }
        };
        let what = question.to_string();
        self.answers.insert(key, FetchedReference { what, text, source, start, duration_ms });
    }

    /// Records an error for each fetched document that cannot be used for its reference.
    fn find_unusable<'a>(&mut self, submissions: impl Iterator<Item = &'a Submission>) {
        for (key, found) in submissions.flat_map(|submission| &submission.resolved) {
            if let (Some(error), None) = (&found.error, self.failed.get(key)) {
                self.failed.insert(key.clone(), FailedReference::unusable(key, &found.what, error));
            }
        }
    }

    /// Returns a warning for each place in the documents that contains an unresolved reference.
    fn warnings(&self, bundle: &Bundle) -> Vec<Diagnostic> {
        let warnings = self
            .failed
            .values()
            .flat_map(|failed| reference_warnings::find_warnings(bundle, failed));
        let mut warnings: Vec<Diagnostic> = warnings.collect();
        warnings.sort_by(|one, other| {
            (&one.source.name, one.span.start).cmp(&(&other.source.name, other.span.start))
        });
        warnings
    }
}

/// Fetches remote documents that are referenced outside a run's spec, for example in its
/// annotations.
pub fn fetch_texts(
    resolvers: &FetchOptions,
    state_dir: &std::path::Path,
    questions: Vec<resolve::Reference>,
) -> Result<Vec<resolve::Result<resolve::ResolvedObject>>, Failure> {
    if questions.is_empty() {
        return Ok(Vec::new());
    }
    let options = resolver_options::options(resolvers, state_dir, resolve::Secrets::default())?;
    Ok(fetch_all(options, questions)?.into_iter().map(|(answer, _)| answer).collect())
}

type TimedResponse = (resolve::Result<resolve::ResolvedObject>, (tenon_engine::Time, i64));

/// Fetches all given references in parallel. The user can cancel this with Ctrl-C.
fn fetch_all(
    options: resolve::Options,
    questions: Vec<resolve::Reference>,
) -> Result<Vec<TimedResponse>, Failure> {
    let all: Vec<String> = questions.iter().map(ToString::to_string).collect();
    runtime()?.block_on(async {
        let mut signals = Signals::listen()?;
        let resolver = std::sync::Arc::new(resolve::Resolver::new(options));
        let mut tasks = JoinSet::new();
        for (at, question) in questions.into_iter().enumerate() {
            let resolver = std::sync::Arc::clone(&resolver);
            tasks.spawn(async move {
                let start = terminal::now();
                let answer = resolver.fetch(&question).await;
                (at, (answer, (start, terminal::now().0 - start.0)))
            });
        }
        let told = tokio::time::sleep(PROGRESS_DELAY);
        tokio::pin!(told);
        let mut silent = true;
        let mut answers = BTreeMap::new();
        loop {
            tokio::select! {
                done = tasks.join_next() => match done {
                    Some(Ok((at, answer))) => { answers.insert(at, answer); }
                    Some(Err(error)) => return Err(Failure::new(Exit::Internal, error)),
                    None => return Ok(answers.into_values().collect()),
                },
                _ = signals.next() => return Err(Failure::silent(Exit::Cancelled)),
                () = &mut told, if silent => {
                    silent = false;
                    let waiting = all.iter().enumerate().filter(|(at, _)| !answers.contains_key(at));
                    let waiting: Vec<&str> = waiting.map(|(_, question)| question.as_str()).collect();
                    terminal::note(&format!("waiting for {}", waiting.join("; ")));
                }
            }
        }
    })
}
